//! What this director needs to be a local node: a realserver of its own cluster, by direct routing.
//!
//! A local node has the served VIP addresses on its loopback interface, even while it owns the VIPs. So a move changes nothing here, and
//! the machine serves whatever happens to the daemon.
//!
//! The `takeover` thread sees the addresses on `lo`, and tells the [lease filter](crate::kernel::lease_filter). Without a valid lease, the
//! filter then tags forwarded packets with a priority instead of dropping them. [Rules](crate::kernel::nat) lead the tagged packets past
//! IPVS, which would schedule them again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Forward, ServiceId};

use crate::config::{Config, Interface};
use crate::kernel::{InterfaceAddress, KernelState};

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
        let (Some(_), Some(loopback)) = (&config.cluster, kernel.loopback()) else { return local_node };
        // The lease filter works only on Ethernet interfaces.
        let vips = config
            .vips
            .iter()
            .filter(|vip| kernel.links.get(&vip.interface).is_none_or(|it| it.mac.is_some()));
        let vips: BTreeSet<IpAddr> = vips.flat_map(|vip| &vip.addresses).map(IpNet::addr).collect();
        let mut own = &kernel.own_addresses() | &self.servers;
        own.retain(|address| !address.is_loopback() && config.vip_addresses().all(|vip| vip != *address));
        for service in &config.services {
            let direct = service.servers().filter(|(_, destination)| destination.forward == Forward::Route);
            for (server, _) in direct.filter(|(server, _)| own.contains(&server.address())) {
                for id in service.ids.iter().filter(|id| id.family() == server.family()) {
                    // A service with `fwmark` can get packets for any VIP of its address family.
                    let is_served = |vip: &&IpAddr| {
                        service
                            .entry_points(*id)
                            .find_map(ServiceId::endpoint)
                            .map_or_else(|| id.family() == (**vip).into(), |it| it.address() == **vip)
                    };
                    for vip in vips.iter().filter(is_served) {
                        local_node.servers.insert(server.address());
                        local_node.services.insert(*id);
                        local_node
                            .addresses
                            .insert(InterfaceAddress { interface: loopback.clone(), net: (*vip).into() });
                    }
                }
            }
        }
        if config.host.prepare_realserver == Some(false) {
            // The other directors must still know that their checks through the VIP cannot reach this server.
            return Self { servers: local_node.servers, ..Self::default() };
        }
        // Clients' packets arrive on the interface of the realserver address, although the route back to the clients leads elsewhere.
        let own = kernel
            .addresses
            .iter()
            .filter(|own| own.net.addr().is_ipv4() && local_node.servers.contains(&own.net.addr()));
        let others =
            own.map(|own| &own.interface).filter(|it| config.vips.iter().any(|vip| vip.interface != **it));
        local_node.other_interfaces = others.cloned().collect();
        local_node
    }

    pub(super) fn has_ipv4(&self) -> bool {
        self.addresses.iter().any(|address| address.net.addr().is_ipv4())
    }
}
