//! Looks up the routes to services and realservers, and detects routing problems.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use config::{Config, Interface, Name, Realserver, VirtualService};
use ipvs::{Endpoint, Forward, ServiceId};
use kernel::{KernelState, Route, Sysctl};

use super::local_node::LocalNode;
use super::path_checks::{self, Hops};
use crate::realservers::health::monitors;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// The services that `lvsd doctor` examines now. All their realservers are checked through the VIP.
    pub examined: BTreeSet<Name>,
    /// The interfaces that lead to IPv4 realservers.
    pub egress: BTreeSet<Interface>,
    pub routing_problems: Vec<RoutingProblem>,
    /// The egress interface and source address for each realserver that is checked through a VIP.
    pub(super) hops: Hops,
    /// The interfaces that need `accept_local`, because replies to checks through VIPs arrive there from an address of this machine.
    pub(super) accept_local: BTreeSet<Interface>,
    /// `accept_ra` of the interfaces that depend on router advertisements. They are found before IPv6 forwarding is switched on, and the
    /// state file remembers them afterwards.
    pub(super) accept_ra: BTreeSet<Sysctl>,
    /// This director's role as a local node. [`look_up`](Self::look_up) leaves it empty, since an IPv6 address gets its local route late.
    pub(super) local_node: LocalNode,
    /// The result of [`has_unlisted_services`], which needs the kernel's state.
    pub(super) has_unlisted_services: bool,
}

/// Whether the file has no service, but IPVS has one at a VIP. Such a service drains, or belongs to another program such as ldirectord.
pub(super) fn has_unlisted_services(config: &Config, kernel: &KernelState) -> bool {
    if !config.services.is_empty() {
        return false;
    }
    let vips: BTreeSet<_> = config.vip_addresses().collect();
    kernel.table.keys().any(|id| match id {
        ServiceId::Address { endpoint, .. } => vips.contains(&endpoint.address()),
        // A firewall mark can stand for any address.
        ServiceId::Mark { .. } => true,
    })
}

/// Why clients get no answer from a service, although its configuration is valid and its checks may pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutingProblem {
    pub service: Name,
    pub address: IpAddr,
    pub why: RoutingProblemKind,
}

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum RoutingProblemKind {
    /// The service has an address that is neither a VIP nor this machine's.
    NotLocal,
    /// A realserver for direct routing is behind this router, or is the router.
    Router(IpAddr),
    /// The kernel uses this VIP as the source of checks, and the realserver has it, too.
    SourceIsVip(IpAddr),
}

impl fmt::Display for RoutingProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address;
        match self.why {
            RoutingProblemKind::NotLocal => write!(
                f,
                "no interface of this machine has {address}, so no client reaches it; name a VIP instead \
                 of the address, or add the address"
            ),
            RoutingProblemKind::Router(router) => write!(
                f,
                "direct routing reaches only hosts in a network of this machine, but {address} is behind \
                 {router}; unless that is the realserver itself, use forward = \"tun\" or \"nat\""
            ),
            RoutingProblemKind::SourceIsVip(vip) => write!(
                f,
                "the checks of {address} get no answer, because this machine sends them from the VIP \
                 {vip}, which that realserver has too; give the interface an address of its own in the \
                 VIP's network"
            ),
        }
    }
}

impl Paths {
    pub(super) fn has_services(&self, config: &Config) -> bool {
        !config.services.is_empty() || self.has_unlisted_services
    }

    /// Finds the interfaces that lead to realservers, and any routing problems. `routes` must return the route to each given address, in
    /// the same order.
    pub fn look_up<E>(
        config: &Config,
        examined: BTreeSet<Name>,
        routes: impl FnOnce(&[IpAddr]) -> Result<Vec<Route<Interface>>, E>,
    ) -> Result<Self, E> {
        let services = || config.services.iter();
        let realservers: Vec<_> = services()
            .flat_map(|service| service.realservers.iter().map(move |realserver| (service, realserver)))
            .collect();
        let vips: BTreeSet<IpAddr> = config.vip_addresses().collect();
        let non_vip_addresses: Vec<_> = services()
            .flat_map(|service| addresses(service).map(move |address| (service, address)))
            .filter(|(_, address)| !vips.contains(address))
            .collect();

        let mut targets: Vec<IpAddr> =
            realservers.iter().map(|(_, realserver)| realserver.endpoint.address()).collect();
        targets.extend(non_vip_addresses.iter().map(|(_, address)| *address));
        let routes = routes(&targets)?;
        let (to_realservers, to_services) = routes.split_at(realservers.len().min(routes.len()));

        let mut paths = Self { examined, ..Self::default() };
        // The realservers that are checked through a VIP, each with whether any of its checks needs `accept_local`.
        let mut checked_via_vip: BTreeMap<IpAddr, bool> = BTreeMap::new();
        for check in path_checks::wanted(config, &paths.examined) {
            let needs_accept_local = checked_via_vip.entry(check.realserver.endpoint.address()).or_default();
            *needs_accept_local |= check.needs_accept_local();
        }
        for ((service, realserver), route) in realservers.into_iter().zip(to_realservers) {
            let Route::Egress { interface, source, gateway } = route else { continue };
            let address = realserver.endpoint.address();
            if address.is_ipv4() && !paths.egress.contains(interface) {
                paths.egress.insert(interface.clone());
            }
            if let Some(needs_accept_local) = checked_via_vip.remove(&address) {
                paths.hops.insert(address, (interface.clone(), *source));
                if needs_accept_local {
                    paths.accept_local.insert(interface.clone());
                }
            }

            let forward = realserver.destination.forward;
            let has_vip = matches!(forward, Forward::Route | Forward::Tunnel(_));
            let why = if forward == Forward::Route
                && let Some(gateway) = gateway
            {
                RoutingProblemKind::Router(*gateway)
            } else if has_vip
                && let Some(source) = source
                && vips.contains(source)
                && service.has_address(*source)
                && uses_own_address(service, realserver)
            {
                RoutingProblemKind::SourceIsVip(*source)
            } else {
                continue;
            };
            // Report one routing problem per service: one realserver is enough as an example.
            if paths.routing_problems.last().is_none_or(|last| last.service != service.name) {
                paths.routing_problems.push(RoutingProblem { service: service.name.clone(), address, why });
            }
        }

        for ((service, address), route) in non_vip_addresses.into_iter().zip(to_services) {
            if *route != Route::Local {
                let why = RoutingProblemKind::NotLocal;
                paths.routing_problems.push(RoutingProblem { service: service.name.clone(), address, why });
            }
        }
        Ok(paths)
    }
}

/// Whether a monitor sends from the address that the kernel selects.
fn uses_own_address(service: &VirtualService, realserver: &Realserver) -> bool {
    let monitors = monitors(service, realserver);
    monitors.iter().any(|monitor| monitor.address.is_none() && monitor.origin.address.is_none())
}

/// The distinct IP addresses of a virtual service.
fn addresses(service: &VirtualService) -> impl Iterator<Item = IpAddr> {
    service.endpoints().map(Endpoint::address).collect::<BTreeSet<_>>().into_iter()
}
