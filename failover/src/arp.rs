//! Ethernet frames with ARP for IPv4: RFC 826.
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

use etherparse::{ArpEthIpv4Packet, ArpOperation, ArpPacket, EtherType, Ethernet2Header};

const BROADCAST: [u8; 6] = [0xff; 6];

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
    /// The target hardware address; zero in a broadcast request.
    pub target_mac: [u8; 6],
    pub target: Ipv4Addr,
}

impl Arp {
    /// Builds an ARP probe (RFC 5227), which asks who has `address` without changing the neighbours' ARP caches.
    #[must_use]
    pub const fn probe(mac: [u8; 6], address: Ipv4Addr) -> Self {
        Self::request(mac, Ipv4Addr::UNSPECIFIED, address)
    }

    /// Builds an ARP request for the MAC address of `to`. Neighbours update their ARP cache for `from`; a reply shows that the neighbour
    /// did.
    #[must_use]
    pub const fn request(mac: [u8; 6], from: Ipv4Addr, to: Ipv4Addr) -> Self {
        Self { operation: Operation::Request, sender_mac: mac, sender: from, target_mac: [0; 6], target: to }
    }

    /// Encodes the ARP packet as an Ethernet broadcast frame.
    #[must_use]
    pub fn broadcast(&self) -> Vec<u8> {
        self.frame(BROADCAST)
    }

    /// Encodes the ARP packet as an Ethernet frame to its target hardware address.
    #[must_use]
    pub fn unicast(&self) -> Vec<u8> {
        self.frame(self.target_mac)
    }

    fn frame(&self, destination: [u8; 6]) -> Vec<u8> {
        let Self { operation, sender_mac, sender, target_mac, target } = *self;
        let operation =
            if operation == Operation::Reply { ArpOperation::REPLY } else { ArpOperation::REQUEST };
        let sender_ipv4 = sender.octets();
        let target_ipv4 = target.octets();
        let ethernet = Ethernet2Header { source: sender_mac, destination, ether_type: EtherType::ARP };
        let arp = ArpEthIpv4Packet { operation, sender_mac, sender_ipv4, target_mac, target_ipv4 };
        [&ethernet.to_bytes()[..], &arp.to_bytes()].concat()
    }

    /// Parses an Ethernet frame, ignoring trailing padding. Returns `None` unless the frame is an ARP request or reply for IPv4.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let (ethernet, payload) = Ethernet2Header::from_slice(frame).ok()?;
        let arp = ArpPacket::from_slice(payload).ok()?.try_eth_ipv4().ok()?;
        let operation = match (ethernet.ether_type, arp.operation) {
            (EtherType::ARP, ArpOperation::REQUEST) => Operation::Request,
            (EtherType::ARP, ArpOperation::REPLY) => Operation::Reply,
            _ => return None,
        };
        let sender = arp.sender_ipv4_addr();
        let target = arp.target_ipv4_addr();
        Some(Self { operation, sender_mac: arp.sender_mac, sender, target_mac: arp.target_mac, target })
    }
}
