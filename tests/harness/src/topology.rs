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
use crate::network::{Lab, Node, Switch};
use crate::realserver::{Forward, Realserver};

/// The VIPs, in the network `lan`.
pub const VIP: &str = "192.168.71.205";
pub const VIP6: &str = "fd00:71::205";

pub struct Topology {
    pub lab: Lab,
    pub client: Node,
    pub router: Node,
    pub director: Node,
    lan: Switch,
    inside: Switch,
    remote: Switch,
    realservers: AtomicU8,
}

impl Topology {
    pub fn new() -> Self {
        let lab = Lab::new();
        let [outside, lan, inside, remote] = [(); 4].map(|()| lab.switch());
        let client = lab
            .node("client")
            .link(&outside, "192.168.4.100/24")
            .address("eth0", "fd00:4::100/64")
            .gateway("192.168.4.1")
            .gateway("fd00:4::1");
        let router = lab
            .node("router")
            .link(&outside, "192.168.4.1/24")
            .link(&lan, "192.168.71.1/24")
            .link(&remote, "192.168.72.1/24")
            .address("eth0", "fd00:4::1/64")
            .address("eth1", "fd00:71::1/64")
            .address("eth2", "fd00:72::1/64")
            .router();
        let director = lab
            .node("director")
            .link(&lan, "192.168.71.21/24")
            .link(&inside, "192.168.73.1/24")
            .address("eth0", "fd00:71::21/64")
            .address("eth1", "fd00:73::1/64")
            .gateway("192.168.71.1")
            .gateway("fd00:71::1");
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
        let number = 101 + self.realservers.fetch_add(1, Ordering::Relaxed);
        let name = format!("rs{}", number - 100);
        let (switch, network) = match forward {
            Forward::Nat => (&self.inside, 73),
            Forward::Dr => (&self.lan, 71),
            Forward::Ipip | Forward::Gre | Forward::Gue => (&self.remote, 72),
        };
        let address = format!("192.168.{network}.{number}");
        let address6 = format!("fd00:{network}::{number}");
        let node = self
            .lab
            .node(&name)
            .link(switch, &format!("{address}/24"))
            .address("eth0", &format!("{address6}/64"))
            .gateway(&format!("192.168.{network}.1"))
            .gateway(&format!("fd00:{network}::1"));
        (node, address, address6)
    }

    pub fn realservers<const N: usize>(&self, forward: Forward) -> [Realserver; N] {
        [(); N].map(|()| self.realserver(forward))
    }

    /// Adds a client in the network of the NAT realservers.
    pub fn local_client(&self) -> Node {
        self.lab
            .node("local-client")
            .link(&self.inside, "192.168.73.99/24")
            .address("eth0", "fd00:73::99/64")
            .gateway("192.168.73.1")
            .gateway("fd00:73::1")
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
