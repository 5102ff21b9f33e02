//! Routes of this machine that keep clients or checks from a realserver.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::Forward;

use super::DoctorRun;
use crate::config::VirtualService;
use crate::config::text::shell_word;
use crate::kernel::host::{REMOTE, lacks_transit_route, next_hop, reverse_path_drops};
use crate::kernel::routing::vrfs;
use crate::reconcile::paths::{RoutingProblem, RoutingProblemKind};
use crate::status::Finding;
use crate::status::findings::host::rp_filter;
use crate::status::findings::{Code, edit};
use crate::support::object::Object;

const fn remote_client(vip: IpAddr) -> IpAddr {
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
        let of_vip = next_hop(client, Some(vip))?;
        let by_nat = service.servers().filter(|(_, destination)| destination.forward == Forward::Masquerade);
        let mut servers =
            by_nat.map(|(server, _)| server.address()).filter(|server| server.is_ipv4() == vip.is_ipv4());
        let server = servers.find(|&server| {
            next_hop(server, None).is_some_and(|hop| lacks_transit_route(client, server, hop.interface))
        })?;

        let what = format!(
            "the answers of {server} have no route to remote clients: the kernel routes them before they get the source {vip}"
        );
        let object = Object::Service(service.name.to_string());
        if self.config.cluster.is_some() {
            let what = format!(
                "{what}; add an entry with from = \"{server}\" to `rules` of the vip, or a default route to its `routes`"
            );
            return Some(Code::NatAnswersUnrouted.finding(object, what, edit(&self.config)));
        }
        let family = if vip.is_ipv4() { "" } else { " -6" };
        let gateway = of_vip.gateway.map(|gateway| format!(" via {gateway}")).unwrap_or_default();
        let interface = shell_word(self.kernel.interface(of_vip.interface)?.as_str());
        let command = format!("ip{family} route add default{gateway} dev {interface}");
        Some(Code::NatAnswersUnrouted.finding(object, what, command))
    }

    /// Finds VIP interfaces whose strict `rp_filter` drops the packets of remote clients. Reports nothing until the kernel has counted a
    /// drop, since there may be no remote clients.
    pub(super) fn asymmetric_routes(&self) -> Vec<Finding> {
        let Some(drops @ 1..) = reverse_path_drops() else { return Vec::new() };
        let strict = self
            .config
            .vips
            .iter()
            .filter(|vip| self.host.of_interface(&vip.interface, "rp_filter") == Some(1));
        let findings = strict.filter_map(|vip| {
            let addresses = vip.addresses.iter().map(IpNet::addr).filter(IpAddr::is_ipv4);
            let served =
                addresses.filter(|address| self.services().any(|service| service.has_address(*address)));
            let hops = served.filter_map(|address| next_hop(remote_client(address), Some(address)));
            let other = hops
                .filter_map(|hop| self.kernel.interface(hop.interface))
                .find(|it| **it != vip.interface)?;
            let packets = format!(
                "the route to clients uses {other}; the kernel has dropped {drops} packets for such reasons"
            );
            Some((&vip.interface, rp_filter(&vip.interface, &packets)))
        });
        findings.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Finds the interfaces in a VRF that lead to these services or their realservers. IPVS and the checks route outside of VRFs.
    pub(super) fn vrfs<'a>(&self, services: impl Iterator<Item = &'a VirtualService>) -> Vec<Finding> {
        let endpoints = services.flat_map(|it| {
            it.endpoints().chain(it.servers().map(|(server, _)| server).filter(|_| !it.ids.is_empty()))
        });
        let vrfs = vrfs().unwrap_or_default();
        // A management interface in a VRF can be in the same network as the interface of the services.
        let outside = self.kernel.addresses.iter().filter(|own| {
            self.kernel.links.get(&own.interface).is_some_and(|it| !vrfs.contains_key(&it.index))
        });
        let addresses = endpoints
            .map(ipvs::Endpoint::address)
            .filter(|it| !vrfs.is_empty() && !outside.clone().any(|own| own.net.contains(it)));
        let addresses: Vec<IpAddr> = addresses.collect();
        let finding = |(index, vrf)| {
            let (interface, vrf) = (self.kernel.interface(index)?, self.kernel.interface(vrf)?);
            let mut own = self.kernel.addresses.iter().filter(|own| own.interface == *interface);
            own.find(|own| addresses.iter().any(|it| own.net.contains(it)))?;
            let what = format!(
                "it is in the VRF {vrf}, whose routes IPVS does not use; keep the services in the default VRF, or use a network namespace"
            );
            let command = format!("ip link set dev {} nomaster", shell_word(interface.as_str()));
            Some(Code::InterfaceInVrf.finding(Object::Interface(interface.to_string()), what, command))
        };
        vrfs.into_iter().filter_map(finding).collect()
    }

    pub(super) fn routing_problems(&self) -> impl Iterator<Item = Finding> {
        let examined = self.routing_problems.iter().filter(|it| self.examined.contains(&it.service));
        examined.filter_map(|problem @ RoutingProblem { service, address, why }| {
            let (code, command) = match why {
                // Do not suggest `ip address add` in a cluster, where every director would end up with the address.
                RoutingProblemKind::NotLocal if self.config.cluster.is_some() => {
                    (Code::AddressMissing, edit(&self.config))
                }
                RoutingProblemKind::NotLocal => {
                    let near = self.kernel.addresses.iter().find(|own| own.net.contains(address));
                    let interface = near.map_or("lo", |own| own.interface.as_str());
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
