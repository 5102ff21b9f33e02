//! The network of the failover benchmark, with the client behind a router.
//!
//! ```text
//!  client -- router --+-- service network 192.168.71.0/24 --+-- station
//!                     |                 |                   |
//!                 litsha21          litsha22        litsha23 (witness)
//!                     |                 |                   |
//!                     +- heartbeat network 192.168.68.0/24 -+
//! ```

use common::failover::cluster::STATION;
use harness::network::{Lab, Node, Switch};

pub(crate) const ROUTER: &str = "192.168.71.1";

/// How a node is connected to the service network.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uplink {
    Single,
    /// eth0 is the active member, and eth2 the backup.
    Bond,
}

impl Uplink {
    pub(crate) const fn interface(self) -> &'static str {
        match self {
            Self::Single => "eth0",
            Self::Bond => "bond0",
        }
    }
}

pub(crate) struct Network {
    pub(crate) client: Node,
    pub(crate) router: Node,
    /// Asks by ARP who has the VIP.
    pub(crate) station: Node,
    service: Switch,
    heartbeat: Switch,
    lab: Lab,
}

impl Network {
    pub(crate) fn new() -> Self {
        let lab = Lab::new();
        let [outside, service, heartbeat] = [(); 3].map(|()| lab.switch());
        let client = lab.node("client").link(&outside, "198.51.100.10/24").gateway("198.51.100.1");
        let station = lab.node("station").link(&service, &format!("{STATION}/24"));
        let router = lab.node("router").router();
        let router = router.link(&service, &format!("{ROUTER}/24")).link(&outside, "198.51.100.1/24");
        // By default, the router's entry for the VIP would expire at a random time during the measurement.
        router.set_sysctl("ipv4/neigh/eth0/base_reachable_time_ms", "1200000");
        Self { client, router, station, service, heartbeat, lab }
    }

    /// Adds a node without a route to the client. That route moves with the VIP.
    pub(crate) fn add_node(&self, name: &str, index: usize, uplink: Uplink) -> Node {
        let [service, heartbeat] = links(index).map(|address| format!("{address}/24"));
        let node = self.lab.node(name).link(&self.service, &service).link(&self.heartbeat, &heartbeat);
        if uplink == Uplink::Single {
            return node;
        }
        let node = node.link(&self.service, &service);
        ip(&node, "link add bond0 up type bond mode active-backup miimon 100");
        for member in ["eth0", "eth2"] {
            ip(&node, &format!("address flush dev {member}"));
            node.namespace().rtnl.set_down(member);
            ip(&node, &format!("link set {member} master bond0"));
        }
        ip(&node, "link set bond0 type bond primary eth0");
        node.address("bond0", &service)
    }
}

/// Returns the addresses of a node in the service network and in the heartbeat network.
pub(crate) fn links(index: usize) -> [String; 2] {
    [format!("192.168.71.{}", 21 + index), format!("192.168.68.{}", 201 + index)]
}

pub(crate) fn ip(node: &Node, arguments: &str) {
    node.run(["ip"].into_iter().chain(arguments.split(' ')));
}
