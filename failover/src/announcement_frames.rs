//! Ethernet frames that announce the address of a VIP at this node to its neighbours.
//!
//! An IPv4 address is announced by gratuitous [ARP](crate::arp): RFC 826, RFC 5227 section 3, RFC 5944 section 4.6. There is
//! a request and a reply, because some neighbours ignore one of them:
//!
//! | field          | request         | reply                      |
//! |----------------|-----------------|----------------------------|
//! | operation      | 1               | 2                          |
//! | sender MAC     | the interface's | the interface's            |
//! | sender address | the VIP's       | the VIP's                  |
//! | target MAC     | zero (RFC 5227) | the interface's (RFC 5944) |
//! | target address | the VIP's       | the VIP's                  |
//!
//! An IPv6 address is announced by an unsolicited neighbour advertisement: RFC 4861 sections 4.4 and 7.2.6,
//! [`neighbour_discovery`](crate::neighbour_discovery).

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use crate::arp::{Arp, Operation};
use crate::neighbour_discovery::advertisement;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    pub address: IpAddr,
    /// The MAC address of the interface that has the VIP address.
    pub mac: [u8; 6],
    /// Whether the VIP's interface forwards IPv6 (`net.ipv6.conf.*.forwarding`). If not, neighbours stop using the address as their router:
    /// RFC 4861 section 7.2.5.
    pub router: bool,
}

impl Announcement {
    /// Returns the Ethernet frames that announce the VIP address, in the order in which they are to be sent.
    #[must_use]
    pub fn frames(&self) -> Vec<Vec<u8>> {
        match self.address {
            IpAddr::V4(address) => {
                let request = Arp::request(self.mac, address, address);
                let reply = Arp { operation: Operation::Reply, target_mac: self.mac, ..request };
                vec![request.broadcast(), reply.broadcast()]
            }
            IpAddr::V6(address) => vec![advertisement(address, self.mac, self.router)],
        }
    }
}
