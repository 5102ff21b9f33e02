//! What this director needs to be a realserver by direct routing, too.
//!
//! It has the addresses of these VIPs on its loopback interface, also while it owns them. So a move changes nothing here, and the machine
//! serves whatever happens to the daemon. The [filter](crate::kernel::lease_filter) and some [rules](crate::kernel::nat) lead forwarded packets
//! past IPVS, which would schedule them again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Forward, ServiceId};

use crate::config::{Config, Interface};
use crate::kernel::{InterfaceAddress, KernelState};

/// Empty unless this director is a realserver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalNode {
    /// Its addresses as a realserver.
    pub(super) servers: BTreeSet<IpAddr>,
    pub(super) services: BTreeSet<ServiceId>,
    /// The addresses of their VIPs, on the loopback interface.
    pub(super) addresses: BTreeSet<InterfaceAddress>,
    /// The interfaces of `servers` that differ from that of a VIP, for IPv4.
    pub(super) other_interfaces: BTreeSet<Interface>,
}

impl LocalNode {
    /// A machine stays a realserver while its address is missing, as one of IPv6 is when its interface is down.
    pub(super) fn next(&self, config: &Config, kernel: &KernelState) -> Self {
        let mut local_node = Self::default();
        let (Some(_), Some(loopback)) = (&config.cluster, loopback(kernel)) else { return local_node };
        // The filter needs Ethernet.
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
                    // Any VIP can have a firewall mark.
                    let is_served = |vip: &&IpAddr| {
                        id.endpoint()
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
        // The packets of clients arrive there, although the route to them leads elsewhere.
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

fn loopback(kernel: &KernelState) -> Option<&Interface> {
    kernel.links.iter().find(|(_, link)| link.loopback).map(|(name, _)| name)
}
