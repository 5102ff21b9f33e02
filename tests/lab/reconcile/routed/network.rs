//! Directors behind a router that distributes packets over them.
//!
//! ```text
//! client --outside-- router --+-- 10.0.1.0/24 --+-- directors, each with BIRD or FRR
//!                             |                 +-- rs1, rs2 and rs3, by direct routing
//!                             +-- 10.0.2.0/24 ----- rs4, rs5 and rs6, by tunnel
//! ```

use std::fs;

use harness::director::LVSD;
use harness::network::{Access, Lab, Node, Subnet};
use harness::wait::until;

use super::routing_daemon::{BFD_INTERVAL, Kind, RoutingDaemon};

pub(super) const VIP: &str = "192.0.2.1";
pub(super) const VIP6: &str = "2001:db8::1";

pub(super) struct RoutedNetwork {
    pub(super) client: Node,
    pub(super) router: Node,
    pub(super) directors: Vec<Node>,
    /// The routing daemons of the directors, and that of the router.
    pub(super) routing: Vec<RoutingDaemon>,
    lab: Lab,
    outside: Subnet,
    near: Subnet,
    remote: Subnet,
}

impl RoutedNetwork {
    pub(super) fn new(directors: usize) -> Self {
        let lab = Lab::new();
        let near = lab.subnet("10.0.1", "fd00:1");
        let remote = lab.subnet("10.0.2", "fd00:2");
        let Access { client, router, outside } = lab.access_to(&[&near, &remote]);
        for family in ["ipv4", "ipv6"] {
            router.set_sysctl(&format!("{family}/fib_multipath_hash_policy"), "1");
        }
        let director = |number| lab.node(&format!("director{number}")).join_with_gateway(&near, 10 + number);
        let directors = (1..=directors).map(director).collect();
        Self { client, router, directors, routing: Vec::new(), lab, outside, near, remote }
    }

    /// Adds the realservers.
    pub(super) fn realservers(&self) -> [Node; 6] {
        [1, 2, 3, 4, 5, 6].map(|number| {
            let subnet = if number <= 3 { &self.near } else { &self.remote };
            self.lab.node(&format!("rs{number}")).join_with_gateway(subnet, 100 + number)
        })
    }

    /// Adds a client behind another router, whose link to it has an MTU of 1280 bytes.
    pub(super) fn distant_client(&self) -> Node {
        let distant = self.lab.subnet("192.168.5", "fd00:5");
        let provider =
            self.lab.node("provider").join_with_gateway(&self.outside, 2).join(&distant, 1).router();
        provider.run(["ip", "link", "set", "eth1", "mtu", "1280"]);
        self.router.run(["ip", "route", "add", "192.168.5.0/24", "via", "192.168.4.2"]);
        self.router.run(["ip", "route", "add", "fd00:5::/64", "via", "fd00:4::2"]);
        self.lab.node("distant-client").join_with_gateway(&distant, 100)
    }

    /// Starts the routing daemons of the router and of all directors, which get the output of `lvsd route config`.
    pub(super) fn start_routing(&mut self, router: Kind, directors: &[Kind]) {
        let directors = self.directors.iter().zip(directors.iter().cycle());
        self.routing = directors.map(|(node, kind)| start_routing(node, *kind)).collect();
        self.routing.push(RoutingDaemon::start(router, &self.router, &router.router_config()));
    }

    /// Waits until the router has so many next hops for each VIP.
    #[track_caller]
    pub(super) fn until_next_hops(&self, count: usize, what: &str) {
        until(what, || self.next_hops() == [count; 2]);
    }

    /// Returns the number of next hops for each VIP.
    pub(super) fn next_hops(&self) -> [usize; 2] {
        [VIP, VIP6].map(|vip| self.router.namespace().rtnl.next_hops(vip.parse().expect("an address")))
    }
}

/// Starts the routing daemon of a director.
pub(super) fn start_routing(node: &Node, kind: Kind) -> RoutingDaemon {
    start_routing_in("65001", node, kind)
}

/// The router is in AS 65000.
pub(super) fn start_routing_in(local_as: &str, node: &Node, kind: Kind) -> RoutingDaemon {
    let file = node.directory().join("vips.toml");
    fs::write(&file, format!("[[vip]]\nname = 'web'\nrouted = true\naddresses = ['{VIP}', '{VIP6}']\n"))
        .expect("the lab's directory is writable");
    let file = file.to_str().expect("a UTF-8 path");
    let neighbors =
        ["--neighbor", "10.0.1.1=65000", "--neighbor", "fd00:1::1=65000", "--bfd-interval", BFD_INTERVAL];
    let command = [LVSD, "route", "config", kind.name(), file, "--local-as", local_as];
    RoutingDaemon::start(kind, node, &node.run(command.iter().chain(&neighbors)))
}
