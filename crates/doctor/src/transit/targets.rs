//! Decides which probes a service needs, and where they enter.

use std::net::{IpAddr, SocketAddr};

use balancer::realservers::health::Key;
use config::VirtualService;
use healthcheck::{Monitor, NAT_SOURCES};
use ipvs::{Family, Forward, Protocol, ServiceId, Weight};
use kernel::host::next_hop;
use kernel::neighbour::MacAddr;
use kernel::{ADVERTISED_INTERFACE, Link};

use super::table::{self, Mode};
use crate::DoctorRun;

/// Where and how probes enter. Probes with the same ingress share one nftables table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ingress {
    pub(super) interface: u32,
    pub(super) mac: MacAddr,
    pub(super) family: Family,
    pub(super) mode: Mode,
}

/// One address of a service, and one way of forwarding.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) service: &'a VirtualService,
    pub(super) id: ServiceId,
    pub(super) server: SocketAddr,
    pub(super) protocol: Protocol,
    pub(super) ingress: Ingress,
    pub(super) has_own_server: bool,
    /// The number of realservers that get new connections.
    pub(super) serving: usize,
}

/// A monitor that reaches a realserver through a VIP.
struct PathMonitor<'a> {
    vip: SocketAddr,
    monitor: &'a Monitor,
}

/// The via-VIP monitors at one entry point of a service, by the forwarding method of their realservers.
#[derive(Default)]
struct EntryMonitors<'a> {
    nat: Vec<PathMonitor<'a>>,
    /// The monitors of direct routing and of tunnels.
    direct: Vec<PathMonitor<'a>>,
}

impl EntryMonitors<'_> {
    /// The destination of the probes. The first monitor supplies what a firewall mark or port 0 leaves open.
    fn destination(&self, entry: ServiceId) -> Result<(SocketAddr, Protocol), &'static str> {
        let first_path = self.nat.first().or_else(|| self.direct.first());
        match (entry, first_path) {
            (ServiceId::Address { protocol: Protocol::Sctp, .. }, _) => Err("the probe does not speak SCTP"),
            (ServiceId::Address { protocol, endpoint }, _) if endpoint.port() != 0 => {
                Ok((endpoint.into(), protocol))
            }
            (ServiceId::Address { protocol, .. }, Some(path)) => Ok((path.vip, protocol)),
            (ServiceId::Mark { .. }, Some(path)) => {
                let protocol = if path.monitor.check.uses_udp() { Protocol::Udp } else { Protocol::Tcp };
                Ok((path.vip, protocol))
            }
            (_, None) => Err("its address or port is unknown; add a monitor with via = \"vip\""),
        }
    }

    /// The source address with which a probe leaves for a NAT realserver.
    fn nat_source(&self, service: &VirtualService, family: Family) -> Option<IpAddr> {
        let has_family = |address: &IpAddr| Family::from(*address) == family;
        let mut check_sources = self.nat.iter().filter_map(|path| path.monitor.origin.address);
        if !service.source_nat
            && let Some(source) = check_sources.find(has_family)
        {
            return Some(source);
        }
        NAT_SOURCES.into_iter().find(has_family)
    }
}

impl DoctorRun {
    /// The probes of an IPVS service at one of its entry points, or why there are none.
    pub(super) fn targets<'a>(
        &self,
        service: &'a VirtualService,
        id: ServiceId,
        entry: ServiceId,
    ) -> Result<Vec<Target<'a>>, &'static str> {
        let family = id.family();
        let monitors = self.entry_monitors(service, id, entry);
        let (server, protocol) = monitors.destination(entry)?;
        let link = self.link_of(server.ip())?;
        let mac = link.mac.ok_or("clients do not arrive by Ethernet")?;

        let destinations =
            self.kernel.table.get(&id).into_iter().flat_map(|ipvs_service| &ipvs_service.destinations);
        let serving = destinations.filter(|(_, destination)| destination.weight != Weight::QUIESCED);
        let (local, remote): (Vec<_>, Vec<_>) =
            serving.partition(|(endpoint, _)| self.is_own(endpoint.address()));
        let uses_nat = remote.iter().any(|(_, destination)| destination.forward == Forward::Masquerade);
        let uses_direct = remote.iter().any(|(_, destination)| destination.forward != Forward::Masquerade);

        let mut modes = Vec::new();
        if protocol == Protocol::Tcp {
            if uses_nat && let Some(source) = monitors.nat_source(service, family) {
                modes.push(Mode::Nat(source));
            }
            if uses_direct && let Some(source) = self.direct_source(service, &monitors, server.ip()) {
                modes.push(Mode::Direct(source));
            }
        }
        if modes.is_empty() {
            modes.push(Mode::Entry);
        }

        let target = |mode| Target {
            service,
            id,
            server,
            protocol,
            ingress: Ingress { interface: link.index, mac, family, mode },
            has_own_server: !local.is_empty(),
            serving: local.len() + remote.len(),
        };
        Ok(modes.into_iter().map(target).collect())
    }

    fn entry_monitors(&self, service: &VirtualService, id: ServiceId, entry: ServiceId) -> EntryMonitors<'_> {
        let mut monitors = EntryMonitors::default();
        for realserver in service.realservers_of(id) {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            for monitor in self.monitors.get(&key).into_iter().flatten() {
                let Some((vip, _)) = monitor.origin.through() else { continue };
                if entry.endpoint().is_some_and(|endpoint| endpoint.address() != vip.ip()) {
                    continue;
                }
                let path = PathMonitor { vip, monitor };
                if realserver.destination.forward == Forward::Masquerade {
                    monitors.nat.push(path);
                } else {
                    monitors.direct.push(path);
                }
            }
        }
        monitors
    }

    /// The source address for direct routing and tunnels: that of the checks, or else this director's own address in the VIP's network.
    fn direct_source(
        &self,
        service: &VirtualService,
        monitors: &EntryMonitors<'_>,
        vip: IpAddr,
    ) -> Option<IpAddr> {
        if let Some(source) = monitors.direct.iter().find_map(|path| path.monitor.origin.address) {
            return Some(source);
        }
        let is_virtual = |address| {
            service.has_address(address) || self.config.vip_addresses().any(|other| other == address)
        };
        let in_vip_network = self.kernel.addresses.iter().filter(|local| local.net.contains(&vip));
        in_vip_network.map(|local| local.net.addr()).find(|address| !is_virtual(*address))
    }

    /// The interface at which the clients of an address arrive. For a routed VIP or an address on `lo`, the default route decides.
    fn link_of(&self, address: IpAddr) -> Result<&Link, &'static str> {
        if !self.kernel.owns(&self.config, address) && !self.kernel.local_routes.contains(&address) {
            return Err("only the director that has its address can trace it");
        }

        let link_with_address = self
            .kernel
            .addresses
            .iter()
            .filter(|local| local.net.addr() == address && local.interface.as_str() != ADVERTISED_INTERFACE)
            .filter_map(|local| self.kernel.links.get(&local.interface))
            .find(|link| !link.loopback);
        let link = link_with_address.or_else(|| {
            let hop = next_hop(table::client(address.into()), None)?;
            self.kernel.links.values().find(|link| link.index == hop.interface)
        });
        let link = link.ok_or("neither its address nor a default route tells where clients arrive")?;
        if link.carrier { Ok(link) } else { Err("its interface is down") }
    }
}
