//! Chooses the hosts that test an interface, that confirm the new location of an address, and that the claims of a pair ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use config::{Interface, TieBreak};
use kernel::neighbour::gateway::{GatewayPath, Networks};
use kernel::{InterfaceAddress, Link};

use super::neighbours::link_probe::Segment;
use crate::settings::TakeoverConfig;

/// So many realservers of an interface are asked. Each costs a broadcast in each round without an answer.
const MAX_REALSERVERS: usize = 4;
/// So many fallbacks of an interface are asked. A further fallback counts as unreachable only if its interface has no carrier.
const MAX_FALLBACKS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Hosts {
    nodes: BTreeSet<IpAddr>,
    pinged: Vec<IpAddr>,
    tie_break: Option<TieBreak>,
    /// The gateways in the `routes` of VIPs.
    configured_gateways: BTreeSet<(Interface, IpAddr)>,
    /// The gateways of this machine's default routes.
    pub(super) default_gateways: Vec<(Interface, IpAddr)>,
    /// The first realservers in the networks of each interface's VIPs. Each interface with a VIP has an entry.
    realservers: BTreeMap<Interface, Vec<IpAddr>>,
    vips: BTreeSet<IpAddr>,
    fallbacks: BTreeSet<IpAddr>,
    /// The fallbacks of routed VIPs that are other hosts in a network of this machine, each with the interfaces of that network.
    neighbouring_fallbacks: BTreeMap<IpAddr, BTreeSet<Interface>>,
}

impl Hosts {
    pub(super) fn configure(&mut self, config: &TakeoverConfig) {
        let addresses = || config.vips.iter().flat_map(|(_, addresses)| addresses);
        self.nodes.clone_from(&config.nodes);
        self.pinged.clone_from(&config.ping_hosts);
        self.tie_break = config.tie_break;
        self.configured_gateways.clone_from(&config.gateways);
        self.fallbacks.clone_from(&config.fallbacks);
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

    /// Finds the interfaces that lead to the fallbacks.
    pub(super) fn locate_fallbacks(&mut self, own_addresses: &BTreeSet<InterfaceAddress>) {
        let mut located = BTreeMap::<IpAddr, BTreeSet<Interface>>::new();
        for InterfaceAddress { interface, net } in own_addresses {
            if self.vips.contains(&net.addr()) {
                continue;
            }
            for fallback in self.fallbacks.range(net.network()..=net.broadcast()) {
                located.entry(*fallback).or_default().insert(interface.clone());
            }
        }
        for address in own_addresses {
            located.remove(&address.net.addr());
        }
        located.retain(|fallback, _| !fallback.is_loopback());
        self.neighbouring_fallbacks = located;
    }

    pub(super) fn fallback_interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.neighbouring_fallbacks.values().flatten()
    }

    /// The fallbacks whose network this machine has lost on each interface of that network.
    pub(super) fn unreachable_fallbacks(
        &self,
        is_disconnected: impl Fn(&Interface, IpAddr) -> bool,
    ) -> BTreeSet<IpAddr> {
        let mut unreachable = BTreeSet::new();
        for (fallback, interfaces) in &self.neighbouring_fallbacks {
            if interfaces.iter().all(|interface| is_disconnected(interface, *fallback)) {
                unreachable.insert(*fallback);
            }
        }
        unreachable
    }

    /// Whom to ask on each interface with a VIP or a fallback. `own_addresses` has the addresses of this machine.
    pub(super) fn segments(
        &self,
        own_addresses: &BTreeSet<InterfaceAddress>,
    ) -> BTreeMap<Interface, Segment> {
        let local_ips: BTreeSet<IpAddr> = own_addresses.iter().map(|address| address.net.addr()).collect();
        let is_remote = |host: &IpAddr| !local_ips.contains(host) && !self.vips.contains(host);
        let interfaces: BTreeSet<_> = self.realservers.keys().chain(self.fallback_interfaces()).collect();

        let mut segments = BTreeMap::new();
        for interface in interfaces {
            let on_interface = own_addresses.iter().filter(|address| address.interface == *interface);
            let mut sources: Vec<_> = on_interface.map(|address| address.net).collect();
            sources.retain(|net| !self.vips.contains(&net.addr()));
            let is_in_network = |host: &IpAddr| sources.iter().any(|net| net.contains(host));
            // Without an own address in their network, a probe could disturb realservers that are starting.
            let realservers = self.realservers.get(interface).into_iter().flatten();
            let realservers = realservers.filter(|host| is_in_network(host));
            let fallbacks = self.neighbouring_fallbacks.iter();
            let fallbacks =
                fallbacks.filter(|(_, through)| through.contains(interface)).map(|(host, _)| host);
            let fallbacks = fallbacks.take(MAX_FALLBACKS);
            let others =
                self.nodes.iter().chain(realservers).chain(fallbacks).copied().filter(is_remote).collect();
            let routers = self.gateways(interface).chain(self.pinged.iter().copied());
            let routers = routers.filter(is_remote).collect();
            let has_vip = self.realservers.contains_key(interface);
            let mut near = self.gateways(interface).chain(self.pinged.iter().copied().filter(is_in_network));
            let has_source = |host: IpAddr| sources.iter().any(|net| net.addr().is_ipv4() == host.is_ipv4());
            let expects_router = near.any(|host| is_remote(&host) && has_source(host));
            segments.insert(interface.clone(), Segment { routers, expects_router, others, sources, has_vip });
        }
        segments
    }

    /// How the claims of a pair travel. `None` without a tie-break, or without a suitable interface.
    pub(super) fn claim_path(
        &self,
        links: &BTreeMap<Interface, Link>,
        own_addresses: &BTreeSet<InterfaceAddress>,
    ) -> Option<GatewayPath> {
        let tie_break = self.tie_break?;
        let gateways: Vec<_> =
            self.configured_gateways.iter().chain(&self.default_gateways).cloned().collect();
        let vip_interfaces = &self.realservers.keys().cloned().collect();
        let networks =
            Networks { links, own_addresses, vips: &self.vips, vip_interfaces, gateways: &gateways };
        if let TieBreak::Gateway(gateway) = tie_break {
            return networks.path_to(gateway);
        }

        // A veto needs no answers, so any host will do. It should travel where two owners would do harm.
        let hosts = self.pinged.iter().chain(gateways.iter().map(|(_, gateway)| gateway)).chain(&self.nodes);
        let paths = hosts.filter(|host| !self.vips.contains(host)).filter_map(|host| networks.path_to(*host));
        paths.min_by_key(|path| !vip_interfaces.contains(&path.interface))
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
