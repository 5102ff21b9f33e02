//! Ethernet frames with ARP for IPv4: RFC 826.
//!
//! ```text
//!  0         6         12      14                      20    22      28      32      38      42
//!  +---------+---------+-------+-----------------------+-----+-------+-------+-------+-------+
//!  | to      | from    | 08 06 | 00 01  08 00  06  04  | op  | mac   | addr  | mac   | addr  |
//!  |         | mac     | ARP   | Ethernet IPv4 lengths |     | of the sender | of the target |
//!  +---------+---------+-------+-----------------------+-----+-------+-------+-------+-------+
//! ```
//!
//! | frame   | op | sender           | target                        | purpose                                      |
//! |---------|----|------------------|-------------------------------|----------------------------------------------|
//! | probe   | 1  | MAC, 0.0.0.0     | zero, the address             | asks whether an address is in use (RFC 5227) |
//! | request | 1  | MAC, own address | zero, the neighbour's address | asks for a neighbour's MAC address           |
//! | reply   | 2  | MAC, own address | MAC and address of who asked  | answers a probe or a request                 |
//!
//! [`announcement_frames`](crate::announcement_frames) describes gratuitous ARP.

#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;

const BROADCAST: [u8; 6] = [0xff; 6];
const ETHERTYPE: [u8; 2] = [0x08, 0x06];
const ETHERNET_IPV4: [u8; 6] = [0, 1, 0x08, 0, 6, 4];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Request,
    Reply,
}

/// The content of an ARP frame. ARP has no authentication, so any host can send any content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arp {
    pub operation: Operation,
    pub sender_mac: [u8; 6],
    pub sender: Ipv4Addr,
    /// The target hardware address; zero in a request.
    pub target_mac: [u8; 6],
    pub target: Ipv4Addr,
}

impl Arp {
    /// Builds an ARP probe (RFC 5227), which asks who has `address` without changing the neighbours' ARP caches.
    #[must_use]
    pub const fn probe(mac: [u8; 6], address: Ipv4Addr) -> Self {
        Self::request(mac, Ipv4Addr::UNSPECIFIED, address)
    }

    /// Asks for the MAC address of `to`. Neighbours update their ARP cache for `from`; a reply shows that the neighbour did.
    #[must_use]
    pub const fn request(mac: [u8; 6], from: Ipv4Addr, to: Ipv4Addr) -> Self {
        Self { operation: Operation::Request, sender_mac: mac, sender: from, target_mac: [0; 6], target: to }
    }

    /// Encodes the ARP packet as an Ethernet broadcast frame.
    #[must_use]
    pub fn broadcast(&self) -> Vec<u8> {
        let operation = match self.operation {
            Operation::Request => [0, 1],
            Operation::Reply => [0, 2],
        };
        let (sender, target) = (self.sender.octets(), self.target.octets());
        let ethernet = [&BROADCAST[..], &self.sender_mac, &ETHERTYPE].concat();
        let body = [&self.sender_mac[..], &sender, &self.target_mac, &target].concat();
        [&ethernet[..], &ETHERNET_IPV4, &operation, &body].concat()
    }

    /// Parses an Ethernet frame, ignoring trailing padding. Returns `None` unless the frame is an ARP request or reply for IPv4.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let (_, rest) = frame.split_first_chunk::<12>()?;
        let rest = rest.strip_prefix(&ETHERTYPE)?.strip_prefix(&ETHERNET_IPV4)?;
        let (operation, rest) = rest.split_first_chunk()?;
        let operation = match operation {
            [0, 1] => Operation::Request,
            [0, 2] => Operation::Reply,
            _ => return None,
        };
        let (sender_mac, rest) = rest.split_first_chunk()?;
        let (sender, rest) = rest.split_first_chunk::<4>()?;
        let (target_mac, rest) = rest.split_first_chunk()?;
        let (target, _) = rest.split_first_chunk::<4>()?;
        Some(Self {
            operation,
            sender_mac: *sender_mac,
            sender: Ipv4Addr::from(*sender),
            target_mac: *target_mac,
            target: Ipv4Addr::from(*target),
        })
    }
}
