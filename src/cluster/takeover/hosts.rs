//! Chooses the hosts that test an interface, and that confirm the new location of an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::neighbours::link_probe::Segment;
use crate::cluster::settings::TakeoverConfig;
use crate::config::Interface;
use crate::kernel::InterfaceAddress;

/// So many realservers of an interface are asked. Each costs a broadcast in each round without an answer.
const MAX_REALSERVERS: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Hosts {
    nodes: BTreeSet<IpAddr>,
    pinged: Vec<IpAddr>,
    /// The gateways in the `routes` of VIPs.
    configured_gateways: BTreeSet<(Interface, IpAddr)>,
    /// The gateways of this machine's default routes.
    pub(super) default_gateways: Vec<(Interface, IpAddr)>,
    /// The first realservers in the networks of each interface's VIPs. Each interface with a VIP has an entry.
    realservers: BTreeMap<Interface, Vec<IpAddr>>,
    vips: BTreeSet<IpAddr>,
}

impl Hosts {
    pub(super) fn configure(&mut self, config: &TakeoverConfig) {
        let addresses = || config.vips.iter().flat_map(|(_, addresses)| addresses);
        self.nodes.clone_from(&config.nodes);
        self.pinged.clone_from(&config.ping_hosts);
        self.configured_gateways.clone_from(&config.gateways);
        self.vips = addresses().map(|address| address.net.addr()).collect();

        self.realservers.clear();
        for InterfaceAddress { interface, net } in addresses() {
            let chosen = self.realservers.entry(interface.clone()).or_default();
            for realserver in config.realservers.range(net.network()..=net.broadcast()).take(MAX_REALSERVERS)
            {
                if chosen.len() < MAX_REALSERVERS && !chosen.contains(realserver) {
                    chosen.push(*realserver);
                }
            }
        }
    }

    /// Whom to ask on each interface with a VIP. `own_addresses` has the addresses of this machine.
    pub(super) fn segments(
        &self,
        own_addresses: &BTreeSet<InterfaceAddress>,
    ) -> BTreeMap<Interface, Segment> {
        let local_ips: BTreeSet<IpAddr> = own_addresses.iter().map(|address| address.net.addr()).collect();
        let is_remote = |host: &IpAddr| !local_ips.contains(host) && !self.vips.contains(host);

        let mut segments = BTreeMap::new();
        for (interface, realservers) in &self.realservers {
            let on_interface = own_addresses.iter().filter(|address| address.interface == *interface);
            let mut sources: Vec<_> = on_interface.map(|address| address.net).collect();
            sources.retain(|net| !self.vips.contains(&net.addr()));
            // Without an own address in their network, a probe could disturb realservers that are starting.
            let realservers = realservers.iter().filter(|host| sources.iter().any(|net| net.contains(*host)));
            let others = self.nodes.iter().chain(realservers).copied().filter(is_remote).collect();
            let routers = self.gateways(interface).chain(self.pinged.iter().copied());
            let routers = routers.filter(is_remote).collect();
            segments.insert(interface.clone(), Segment { routers, others, sources });
        }
        segments
    }

    /// The hosts that must confirm the new location of an address.
    pub(super) fn confirming(&self, address: &InterfaceAddress) -> Vec<IpAddr> {
        let candidates = self.pinged.iter().chain(&self.nodes).copied();
        let mut hosts: BTreeSet<_> = candidates.filter(|host| address.net.contains(host)).collect();
        // The gateway of IPv6 is usually link-local, and thus outside the address's network.
        let is_ipv4 = address.net.addr().is_ipv4();
        hosts.extend(self.gateways(&address.interface).filter(|gateway| gateway.is_ipv4() == is_ipv4));
        hosts.difference(&self.vips).copied().collect()
    }

    fn gateways(&self, interface: &Interface) -> impl Iterator<Item = IpAddr> {
        let gateways = self.configured_gateways.iter().chain(&self.default_gateways);
        gateways.filter(move |(through, _)| through == interface).map(|(_, gateway)| *gateway)
    }
}
