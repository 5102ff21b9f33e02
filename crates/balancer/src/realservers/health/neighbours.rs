//! The hosts beside the realservers whose answers show that this director's network works.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::sync::Arc;

use config::{Cluster, Config, Interface};
use healthcheck::{Check, Monitor, Neighbour};
use ipnet::IpNet;
use kernel::host::NextHop;
use kernel::{InterfaceAddress, KernelState};

use super::targets::ping;

/// The fallbacks, nodes and ping hosts.
///
/// Nodes and ping hosts count for all networks of the interface that leads to them. For example, heartbeats often use IPv4 on a link that
/// also has IPv6. No other host may be left there to confirm that the last realserver with IPv6 has died.
pub(crate) fn neighbours(config: &Config, kernel: &KernelState) -> Vec<Neighbour> {
    let mut hosts = BTreeMap::new();
    for fallback in config.services.iter().filter_map(|service| service.fallback) {
        let address = SocketAddr::from(fallback.endpoint);
        // A firewall may let only one of both pass, so a fallback gets a connection and a ping. Port 0 stands for a ping.
        hosts.insert(address, vec![address.ip()]);
        hosts.insert(SocketAddr::new(address.ip(), 0), vec![address.ip()]);
    }
    let own = own_addresses(config, kernel);
    for address in config.cluster.iter().flat_map(cluster_hosts) {
        hosts.insert(address, networks_beside(address.ip(), &own));
    }

    let tcp = Arc::new(Monitor { check: Check::Tcp, ..ping() });
    let ping = Arc::new(ping());
    let mut neighbours = Vec::new();
    for (address, networks) in hosts {
        let monitor = if address.port() == 0 { &ping } else { &tcp };
        for network in networks {
            neighbours.push(Neighbour { address, monitor: Arc::clone(monitor), network });
        }
    }
    neighbours
}

/// The links of the nodes, and the ping hosts with port 0.
fn cluster_hosts(cluster: &Cluster) -> impl Iterator<Item = SocketAddr> {
    let links = cluster.nodes.iter().flat_map(|node| &node.links);
    let links = links.map(|address| SocketAddr::new(*address, cluster.port));
    let ping_hosts = cluster.ping.iter().flat_map(|ping| &ping.hosts);
    links.chain(ping_hosts.map(|address| SocketAddr::new(*address, 0)))
}

/// The addresses of this machine, and the VIPs that it may get. A VIP can be its only address in a network.
fn own_addresses(config: &Config, kernel: &KernelState) -> Vec<InterfaceAddress> {
    let mut addresses: Vec<_> = kernel.addresses.iter().cloned().collect();
    for vip in &config.vips {
        let on_interface = |net: &IpNet| InterfaceAddress { interface: vip.interface.clone(), net: *net };
        addresses.extend(vip.addresses.iter().map(on_interface));
    }
    addresses
}

/// The network of a host, and the other networks of its interface. A host behind a router has only its own network.
fn networks_beside(host: IpAddr, own: &[InterfaceAddress]) -> Vec<IpAddr> {
    let interface = interface_to(host, own);
    let on_interface = own.iter().filter(|own| Some(&own.interface) == interface);
    networks(on_interface.map(|own| own.net.addr()).chain([host]))
}

/// The interface with the longest prefix that contains a host. `None` if there are several, because the answer may come through either.
fn interface_to(host: IpAddr, own: &[InterfaceAddress]) -> Option<&Interface> {
    let matching = || own.iter().filter(|own| own.net.contains(&host));
    let longest = matching().max_by_key(|own| own.net.prefix_len())?;
    let mut equal = matching().filter(|own| own.net.prefix_len() == longest.net.prefix_len());
    equal.all(|own| own.interface == longest.interface).then_some(&longest.interface)
}

/// The default routers, as neighbours for all networks of their interfaces.
///
/// A realserver on this director says nothing about the network. If the service's only other realserver dies, no host may be left to confirm
/// that, and its clients would never get the local one. A router can have a link-local address, or one of the other address family.
pub(crate) fn routers(hops: &[NextHop], kernel: &KernelState) -> Vec<Neighbour> {
    let monitor = Arc::new(ping());
    let mut routers = Vec::new();
    for hop in hops {
        let address = match hop.gateway {
            Some(IpAddr::V6(gateway)) if gateway.is_unicast_link_local() => {
                SocketAddrV6::new(gateway, 0, 0, hop.interface).into()
            }
            Some(gateway) => SocketAddr::new(gateway, 0),
            None => continue,
        };
        let interface = kernel.interface(hop.interface);
        let on_interface = kernel.addresses.iter().filter(|own| Some(&own.interface) == interface);
        for network in networks(on_interface.map(|own| own.net.addr())) {
            routers.push(Neighbour { address, monitor: Arc::clone(&monitor), network });
        }
    }
    routers
}

/// The distinct /24 and /64 of these addresses, as in [`Neighbour::network`]. The VIPs of a network must not multiply its probes.
fn networks(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let network_of = |address: IpAddr| {
        let length = if address.is_ipv4() { 24 } else { 64 };
        IpNet::new_assert(address, length).network()
    };
    let distinct: BTreeSet<_> = addresses.map(network_of).collect();
    distinct.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_host_counts_once_for_each_network_of_its_interface() {
        let vip =
            "[[vip]]\nname = 'web'\ninterface = 'eth0'\naddresses = ['10.0.0.205/32', '2001:db8::205/64']";
        let config = Config::parse(Path::new("lvsd.toml"), vip.as_bytes()).unwrap();
        let addresses = [
            "10.0.0.21/16 on eth0",
            "10.0.9.21/24 on eth1",
            "192.0.2.21/24 on eth0",
            "192.0.2.31/24 on eth2",
        ];
        let addresses = addresses.map(|text| text.parse().unwrap()).into();
        let own = own_addresses(&config, &KernelState { addresses, ..KernelState::default() });
        let networks_of = |host: &str| -> Vec<_> {
            networks_beside(host.parse().unwrap(), &own).iter().map(ToString::to_string).collect()
        };
        assert_eq!(networks_of("10.0.0.22"), ["10.0.0.0", "192.0.2.0", "2001:db8::"]);
        assert_eq!(networks_of("10.0.9.22"), ["10.0.9.0"], "the longer prefix");
        assert_eq!(networks_of("192.0.2.22"), ["192.0.2.0"], "two interfaces");
        assert_eq!(networks_of("198.51.100.1"), ["198.51.100.0"], "behind a router");
    }
}
