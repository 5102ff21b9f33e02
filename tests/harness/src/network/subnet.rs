//! Networks with IPv4 and IPv6, and the client and the router in front of them.

use super::{Lab, Node, Switch};

/// The host number of the gateway in each subnet.
const GATEWAY: usize = 1;

/// A switch with an IPv4 /24 and an IPv6 /64. Both addresses of a host end with the digits of its number.
pub struct Subnet {
    pub switch: Switch,
    ipv4: &'static str,
    ipv6: &'static str,
}

impl Subnet {
    /// Returns the IPv4 and the IPv6 address of a host.
    pub fn addresses(&self, host: usize) -> [String; 2] {
        [format!("{}.{host}", self.ipv4), format!("{}::{host}", self.ipv6)]
    }
}

/// A client, and the router through which it reaches the subnets of a test.
///
/// ```text
/// client 192.168.4.100 --outside-- 192.168.4.1 router --+-- first subnet, at eth1
///                                                       +-- second subnet, at eth2
/// ```
pub struct Access {
    pub client: Node,
    pub router: Node,
    pub outside: Subnet,
}

impl Lab {
    /// Adds a subnet whose addresses begin with these prefixes, such as `192.168.71` and `fd00:71`.
    pub fn subnet(&self, ipv4: &'static str, ipv6: &'static str) -> Subnet {
        Subnet { switch: self.switch(), ipv4, ipv6 }
    }

    /// Adds a client, and a router that is the gateway of each of these subnets.
    pub fn access_to(&self, subnets: &[&Subnet]) -> Access {
        let outside = self.subnet("192.168.4", "fd00:4");
        let client = self.node("client").join_with_gateway(&outside, 100);
        let router = self.node("router").join(&outside, GATEWAY);
        let router = subnets.iter().fold(router, |router, subnet| router.join(subnet, GATEWAY)).router();
        Access { client, router, outside }
    }
}

impl Node {
    /// Connects the next interface to a subnet, with both addresses of this host number.
    pub fn join(self, subnet: &Subnet, host: usize) -> Self {
        let [ipv4, ipv6] = subnet.addresses(host);
        let interface = self.next_interface();
        self.link(&subnet.switch, &format!("{ipv4}/24")).address(&interface, &format!("{ipv6}/64"))
    }

    /// Like [`Self::join`], and adds default routes through the gateway of the subnet.
    pub fn join_with_gateway(self, subnet: &Subnet, host: usize) -> Self {
        let [ipv4, ipv6] = subnet.addresses(GATEWAY);
        self.join(subnet, host).gateway(&ipv4).gateway(&ipv6)
    }
}
