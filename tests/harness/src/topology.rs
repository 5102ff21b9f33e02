//! The network of most packet tests, with realservers for every forwarding method.
//!
//! ```text
//! client --outside-- router --lan-- director --inside-- realservers by NAT
//!                      |       |
//!                    remote    +-- realservers by direct routing
//!                      |
//!                      +-- realservers by tunnel
//! ```

use std::sync::atomic::{AtomicU8, Ordering};

use crate::director::Director;
use crate::network::{Access, Lab, Node, Subnet};
use crate::realserver::{Forward, Realserver};

/// The VIPs, in the network `lan`.
pub const VIP: &str = "192.168.71.205";
pub const VIP6: &str = "fd00:71::205";

pub struct Topology {
    pub lab: Lab,
    pub client: Node,
    pub router: Node,
    pub director: Node,
    lan: Subnet,
    inside: Subnet,
    remote: Subnet,
    realservers: AtomicU8,
}

impl Topology {
    pub fn new() -> Self {
        let lab = Lab::new();
        let lan = lab.subnet("192.168.71", "fd00:71");
        let remote = lab.subnet("192.168.72", "fd00:72");
        let inside = lab.subnet("192.168.73", "fd00:73");
        let Access { client, router, .. } = lab.access_to(&[&lan, &remote]);
        let director = lab.node("director").join_with_gateway(&lan, 21).join(&inside, 1);
        Self { lab, client, router, director, lan, inside, remote, realservers: AtomicU8::new(0) }
    }

    /// Adds a realserver, named `rs1`, `rs2` and so on, which answers on ports 80 and 443.
    pub fn realserver(&self, forward: Forward) -> Realserver {
        let (node, address, address6) = self.realserver_node(forward);
        forward.prepare(&node, &[VIP, VIP6]);
        Realserver::new(node, address, address6, forward)
    }

    /// Adds a node to the network for this method. Returns it with its IPv4 and IPv6 address.
    pub fn realserver_node(&self, forward: Forward) -> (Node, String, String) {
        let number = 1 + self.realservers.fetch_add(1, Ordering::Relaxed);
        let subnet = match forward {
            Forward::Nat => &self.inside,
            Forward::Dr => &self.lan,
            Forward::Ipip | Forward::Gre | Forward::Gue => &self.remote,
        };
        let host = 100 + usize::from(number);
        let [address, address6] = subnet.addresses(host);
        (self.lab.node(&format!("rs{number}")).join_with_gateway(subnet, host), address, address6)
    }

    pub fn realservers<const N: usize>(&self, forward: Forward) -> [Realserver; N] {
        [(); N].map(|()| self.realserver(forward))
    }

    /// Adds a client in the network of the NAT realservers.
    pub fn local_client(&self) -> Node {
        self.lab.node("local-client").join_with_gateway(&self.inside, 99)
    }

    /// Starts lvsd with these services.
    pub fn start_director(&self, services: &str) -> Director {
        Director::start(&self.director, &config(services))
    }
}

/// Returns a configuration file with the VIPs `web` ([`VIP`]) and `web6` ([`VIP6`]) and these services.
pub fn config(services: &str) -> String {
    format!(
        r#"
        [[vip]]
        name = "web"
        addresses = ["{VIP}/24"]
        interface = "eth0"

        [[vip]]
        name = "web6"
        addresses = ["{VIP6}/64"]
        interface = "eth0"

        {services}
        "#
    )
}

/// Returns a `[[service]]` with these keys and realservers, which come from [`Realserver::toml`].
pub fn service(keys: &str, realservers: impl IntoIterator<Item = String>) -> String {
    named_service("web", &format!("monitor = \"none\"\n{keys}"), realservers)
}

/// Like [`service`], but with another name, and with `monitor` among the keys.
pub fn named_service(name: &str, keys: &str, realservers: impl IntoIterator<Item = String>) -> String {
    let realservers = realservers.into_iter().collect::<Vec<_>>().join(",\n  ");
    format!("[[service]]\nname = \"{name}\"\n{keys}\nrealservers = [\n  {realservers}\n]\n")
}
