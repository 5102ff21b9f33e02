//! What this director needs to be a local node: a realserver of its own cluster, by direct routing.
//!
//! A local node has the served VIP addresses on its loopback interface, even while it owns the VIPs. So a move changes nothing here, and
//! the machine serves whatever happens to the daemon.
//!
//! The `takeover` thread sees the addresses on `lo`, and tells the [lease filter](kernel::lease_filter). Without a valid lease, the
//! filter then tags forwarded packets with a priority instead of dropping them. [Rules](kernel::nat) lead the tagged packets past
//! IPVS, which would schedule them again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, Interface, VirtualService};
use ipnet::IpNet;
use ipvs::{Forward, ServiceId};
use kernel::{InterfaceAddress, KernelState};

/// This director's role as a local node. Empty unless the director is a realserver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalNode {
    /// The realserver addresses that belong to this machine.
    pub(super) servers: BTreeSet<IpAddr>,
    pub(super) services: BTreeSet<ServiceId>,
    /// The VIP addresses that this machine serves as a local node, on the loopback interface.
    pub(super) addresses: BTreeSet<InterfaceAddress>,
    /// The interfaces that have one of this machine's IPv4 realserver addresses and differ from the interface of some VIP.
    pub(super) other_interfaces: BTreeSet<Interface>,
}

impl LocalNode {
    /// Derives the new local-node role from the configuration and the kernel's addresses. A machine stays a realserver while its address is
    /// missing, as an IPv6 address is while its interface is down.
    pub(super) fn next(&self, config: &Config, kernel: &KernelState) -> Self {
        let mut local_node = Self::default();
        if config.cluster.is_none() {
            return local_node;
        }
        let Some(loopback) = kernel.loopback() else { return local_node };

        // The lease filter works only on Ethernet interfaces.
        let may_be_ethernet = |interface| kernel.links.get(interface).is_none_or(|link| link.mac.is_some());
        let vips = config.vips.iter().filter(|vip| may_be_ethernet(&vip.interface));
        let vip_addresses: BTreeSet<IpAddr> = vips.flat_map(|vip| &vip.addresses).map(IpNet::addr).collect();
        let mut own_addresses = &kernel.own_addresses() | &self.servers;
        own_addresses
            .retain(|address| !address.is_loopback() && config.vip_addresses().all(|vip| vip != *address));

        for service in &config.services {
            for (server, destination) in service.servers() {
                if destination.forward != Forward::Route || !own_addresses.contains(&server.address()) {
                    continue;
                }
                for &id in service.ids.iter().filter(|id| id.family() == server.family()) {
                    for &vip in vip_addresses.iter().filter(|vip| gets_packets_for(service, id, **vip)) {
                        local_node.servers.insert(server.address());
                        local_node.services.insert(id);
                        let on_loopback = InterfaceAddress { interface: loopback.clone(), net: vip.into() };
                        local_node.addresses.insert(on_loopback);
                    }
                }
            }
        }
        if config.host.prepare_realserver == Some(false) {
            // The other directors must still know that their checks through the VIP cannot reach this server.
            return Self { servers: local_node.servers, ..Self::default() };
        }

        // Clients' packets arrive on the interface of the realserver address, although the route back to the clients leads elsewhere.
        for InterfaceAddress { interface, net } in &kernel.addresses {
            let is_ipv4_realserver = net.addr().is_ipv4() && local_node.servers.contains(&net.addr());
            if is_ipv4_realserver && config.vips.iter().any(|vip| vip.interface != *interface) {
                local_node.other_interfaces.insert(interface.clone());
            }
        }
        local_node
    }

    pub(super) fn has_ipv4(&self) -> bool {
        self.addresses.iter().any(|address| address.net.addr().is_ipv4())
    }
}

/// Whether the IPVS service `id` of `service` can get packets that are sent to `vip`.
fn gets_packets_for(service: &VirtualService, id: ServiceId, vip: IpAddr) -> bool {
    match service.entry_points(id).find_map(ServiceId::endpoint) {
        Some(endpoint) => endpoint.address() == vip,
        // A service with `fwmark` can get packets for any VIP of its address family.
        None => id.family() == vip.into(),
    }
}
