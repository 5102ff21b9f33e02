//! Routes of this machine that keep clients or checks from a realserver.

use std::collections::BTreeMap;
use std::net::IpAddr;

use balancer::reconcile::paths::{RoutingProblem, RoutingProblemKind};
use config::text::shell_word;
use config::{Interface, Vip, VirtualService};
use ipnet::IpNet;
use ipvs::Forward;
use kernel::host::{REMOTE, lacks_transit_route, next_hop, reverse_path_drops};
use kernel::routing::vrfs;
use status::{Code, Finding};
use support::object::Object;

use super::DoctorRun;
use crate::findings::edit;
use crate::findings::host::rp_filter;

pub(super) const fn remote_client(vip: IpAddr) -> IpAddr {
    let [ipv4, ipv6] = REMOTE;
    if vip.is_ipv4() { ipv4 } else { ipv6 }
}

impl DoctorRun {
    /// Finds the services by NAT whose VIP reaches remote clients by a routing rule, which their realservers lack. The kernel routes an
    /// answer before IPVS gives it the VIP as its source.
    pub(super) fn unrouted_answers(&self) -> impl Iterator<Item = Finding> {
        self.services().filter_map(|service| {
            service.endpoints().find_map(|vip| self.unrouted_answer(service, vip.address()))
        })
    }

    fn unrouted_answer(&self, service: &VirtualService, vip: IpAddr) -> Option<Finding> {
        let client = remote_client(vip);
        let hop_from_vip = next_hop(client, Some(vip))?;
        let nat_servers =
            service.servers().filter(|(_, destination)| destination.forward == Forward::Masquerade);
        let mut servers = nat_servers
            .map(|(server, _)| server.address())
            .filter(|server| server.is_ipv4() == vip.is_ipv4());
        let server = servers.find(|&server| {
            next_hop(server, None).is_some_and(|hop| lacks_transit_route(client, server, hop.interface))
        })?;

        let what = format!(
            "the answers of {server} have no route to remote clients, because the kernel routes them \
             before they get the source {vip}"
        );
        let object = Object::Service(service.name.to_string());
        if self.config.cluster.is_some() {
            let what = format!(
                "{what}; add an entry with from = \"{server}\" to `rules` of the VIP, or a default route \
                 to its `routes`"
            );
            return Some(Code::NatAnswersUnrouted.finding(object, what, edit(&self.config)));
        }
        let family = if vip.is_ipv4() { "" } else { " -6" };
        let gateway = hop_from_vip.gateway.map_or_default(|gateway| format!(" via {gateway}"));
        let interface = shell_word(self.kernel.interface(hop_from_vip.interface)?.as_str());
        let command = format!("ip{family} route add default{gateway} dev {interface}");
        Some(Code::NatAnswersUnrouted.finding(object, what, command))
    }

    /// Finds VIP interfaces whose strict `rp_filter` drops the packets of remote clients. Reports nothing until the kernel has counted a
    /// drop, since there may be no remote clients.
    pub(super) fn asymmetric_routes(&self) -> Vec<Finding> {
        let Some(drops @ 1..) = reverse_path_drops() else { return Vec::new() };
        let mut findings = BTreeMap::new();
        for vip in &self.config.vips {
            let is_strict = self.host.of_interface(&vip.interface, "rp_filter") == Some(1);
            if is_strict && let Some(other) = self.other_interface_to_clients(vip) {
                let packets = format!(
                    "the route to clients uses {other}; the kernel has dropped {drops} packets for such reasons"
                );
                findings.insert(&vip.interface, rp_filter(&vip.interface, &packets));
            }
        }
        findings.into_values().collect()
    }

    /// The interface by which the IPv4 services of a VIP answer remote clients, if it is not the VIP's own interface.
    fn other_interface_to_clients(&self, vip: &Vip) -> Option<&Interface> {
        for address in vip.addresses.iter().map(IpNet::addr).filter(IpAddr::is_ipv4) {
            if self.services().any(|service| service.has_address(address))
                && let Some(hop) = next_hop(remote_client(address), Some(address))
                && let Some(interface) = self.kernel.interface(hop.interface)
                && *interface != vip.interface
            {
                return Some(interface);
            }
        }
        None
    }

    /// Finds the interfaces in a VRF that lead to these services or their realservers. IPVS and the checks route outside of VRFs.
    pub(super) fn vrfs<'a>(&self, services: impl Iterator<Item = &'a VirtualService>) -> Vec<Finding> {
        let vrf_by_interface = vrfs().unwrap_or_default();
        if vrf_by_interface.is_empty() {
            return Vec::new();
        }

        let mut addresses = Vec::new();
        for service in services {
            addresses.extend(service.endpoints().map(ipvs::Endpoint::address));
            // Without IPVS services, lvsd only checks the realservers.
            if !service.ids.is_empty() {
                addresses.extend(service.servers().map(|(server, _)| server.address()));
            }
        }
        // Skip the addresses that the default VRF reaches: a management interface in a VRF can be in the same network.
        for local in &self.kernel.addresses {
            if let Some(link) = self.kernel.links.get(&local.interface)
                && !vrf_by_interface.contains_key(&link.index)
            {
                addresses.retain(|address| !local.net.contains(address));
            }
        }

        let finding = |(interface_index, vrf_index)| {
            let interface = self.kernel.interface(interface_index)?;
            let vrf = self.kernel.interface(vrf_index)?;
            let leads_to_service = self
                .kernel
                .addresses
                .iter()
                .filter(|local| local.interface == *interface)
                .any(|local| addresses.iter().any(|address| local.net.contains(address)));
            if !leads_to_service {
                return None;
            }
            let what = format!(
                "the interface is in the VRF {vrf}, whose routes IPVS does not use; keep the services in \
                 the default VRF, or use a network namespace"
            );
            let command = format!("ip link set dev {} nomaster", shell_word(interface.as_str()));
            Some(Code::InterfaceInVrf.finding(Object::Interface(interface.to_string()), what, command))
        };
        vrf_by_interface.into_iter().filter_map(finding).collect()
    }

    pub(super) fn routing_problems(&self) -> impl Iterator<Item = Finding> {
        let examined =
            self.routing_problems.iter().filter(|problem| self.examined.contains(&problem.service));
        examined.filter_map(|problem| {
            let RoutingProblem { service, address, why } = problem;
            let (code, command) = match why {
                // Do not suggest `ip address add` in a cluster, where every director would end up with the address.
                RoutingProblemKind::NotLocal if self.config.cluster.is_some() => {
                    (Code::AddressMissing, edit(&self.config))
                }
                RoutingProblemKind::NotLocal => {
                    let on_link = self.kernel.addresses.iter().find(|local| local.net.contains(address));
                    let interface = on_link.map_or("lo", |local| local.interface.as_str());
                    (Code::AddressMissing, format!("ip address add {address} dev {}", shell_word(interface)))
                }
                RoutingProblemKind::SourceIsVip(_) => {
                    (Code::ChecksFromVip, format!("ip route get {address}"))
                }
                // The next hop may be the realserver itself, which only a probe through the VIP can tell.
                RoutingProblemKind::Router(_) => return None,
            };
            Some(code.finding(Object::Service(service.to_string()), problem.to_string(), command))
        })
    }
}
