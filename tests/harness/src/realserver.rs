//! Realservers for each forwarding method, and their entries in the configuration.

use netlink_packet_route::link::InfoKind;

use crate::network::Node;
use crate::responder::Responder;
use crate::topology::{VIP, VIP6};

const GUE_PORT: u16 = 6080;

#[derive(Clone, Copy)]
pub enum Forward {
    Nat,
    Dr,
    Ipip,
    Gre,
    Gue,
}

/// A node that answers with its name on ports 80 and 443.
pub struct Realserver {
    pub node: Node,
    pub address: String,
    pub address6: String,
    forward: Forward,
    _responder: Responder,
}

impl Forward {
    /// Prepares a node to receive packets for the VIPs by this method.
    pub fn prepare(self, node: &Node, vips: &[&str]) {
        match self {
            // The node needs only the director as its default gateway.
            Self::Nat => {}
            Self::Dr => {
                // The node has the VIP, but must not answer ARP requests for it.
                node.set_sysctl("ipv4/conf/all/arp_ignore", "1");
                node.set_sysctl("ipv4/conf/all/arp_announce", "2");
                own(node, "lo", vips);
            }
            Self::Ipip => tunnel(node, "tunl0", InfoKind::IpIp, vips),
            Self::Gre => tunnel(node, "gre0", InfoKind::GreTun, vips),
            Self::Gue => {
                tunnel(node, "tunl0", InfoKind::IpIp, vips);
                node.run(["ip", "fou", "add", "port", &GUE_PORT.to_string(), "gue"]);
            }
        }
    }

    pub fn toml(self) -> String {
        match self {
            Self::Nat => "forward = 'nat'".to_owned(),
            Self::Dr => "forward = 'dr'".to_owned(),
            Self::Ipip => "forward = 'tun'".to_owned(),
            Self::Gre => "forward = 'tun', tunnel = { type = 'gre' }".to_owned(),
            Self::Gue => format!("forward = 'tun', tunnel = {{ type = 'gue', port = {GUE_PORT} }}"),
        }
    }
}

impl Realserver {
    pub fn new(node: Node, address: String, address6: String, forward: Forward) -> Self {
        let mut addresses = vec![address.as_str(), address6.as_str()];
        if !matches!(forward, Forward::Nat) {
            addresses.extend([VIP, VIP6]);
        }
        let endpoints = addresses.iter().flat_map(|address| [80, 443].map(|port| endpoint(address, port)));
        let responder = Responder::start(&node, endpoints);
        Self { node, address, address6, forward, _responder: responder }
    }

    pub const fn node(&self) -> &Node {
        &self.node
    }

    pub fn name(&self) -> &str {
        self.node.name()
    }

    /// Returns the entry in a service's `realservers`.
    pub fn toml(&self) -> String {
        self.entry(&self.address, "")
    }

    pub fn weighted(&self, weight: u32) -> String {
        self.entry(&self.address, &format!("weight = {weight}, "))
    }

    /// Returns an entry with a port that differs from the service's.
    pub fn at_port(&self, port: u16) -> String {
        self.entry(&self.address, &format!("port = {port}, "))
    }

    /// Returns an entry with the IPv6 address.
    pub fn toml6(&self) -> String {
        self.entry(&self.address6, "")
    }

    fn entry(&self, address: &str, keys: &str) -> String {
        let (name, forward) = (self.name(), self.forward.toml());
        format!("{{ name = '{name}', address = '{address}', {keys}{forward} }}")
    }
}

/// Prepares a node to receive packets for an IPv6 VIP through a tunnel that ends at its address `local`.
pub fn tunnel6(node: &Node, local: &str, vip: &str) {
    node.run(["ip", "link", "add", "tunl6", "up", "type", "ip6tnl", "mode", "ip6ip6", "local", local]);
    own(node, "tunl6", &[vip]);
}

fn tunnel(node: &Node, name: &str, kind: InfoKind, vips: &[&str]) {
    node.namespace().rtnl.add(name, kind);
    // Packets from the tunnel have the client's source address, whose route is via eth0.
    node.set_sysctl("ipv4/conf/all/rp_filter", "0");
    node.set_sysctl(&format!("ipv4/conf/{name}/rp_filter"), "0");
    own(node, name, vips);
}

/// Formats an endpoint as sockets and `ipvsadm` do.
pub fn endpoint(address: &str, port: u16) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

fn own(node: &Node, interface: &str, vips: &[&str]) {
    for vip in vips {
        let length = if vip.contains(':') { 128 } else { 32 };
        node.add_address(interface, &format!("{vip}/{length}"));
    }
}
