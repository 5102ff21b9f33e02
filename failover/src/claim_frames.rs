//! The frames that carry a [`Claim`]: requests for the gateway's MAC address that the partner hears too.
//!
//! | family | request                                                 | the claim is in                      |
//! |--------|---------------------------------------------------------|--------------------------------------|
//! | IPv4   | ARP request                                             | the bytes after the ARP packet       |
//! | IPv6   | neighbour solicitation from the link-local address      | an option of the type 253 (RFC 4727) |
//!
//! The gateway ignores both places (RFC 826; RFC 4861, section 4.6). A solicitation goes to all nodes, because a switch with MLD snooping
//! would pass one to the usual group only to the gateway.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr};

use etherparse::icmpv6::{NdpOptionSlice, NeighborSolicitationPayloadSlice};
use etherparse::{Icmpv6Slice, Icmpv6Type};

use crate::arp::{Arp, Operation};
use crate::claim::{Claim, SenderTag};
use crate::neighbour_discovery::{parse_advertisement, solicitation_to_all};
use crate::wire::{decode_claim, encode_claim};

/// The offset of the claim in an Ethernet frame with ARP.
pub(crate) const OFFSET_IN_ARP: u8 = 42;
/// The offset of the claim in a solicitation: after the header, the target, the sender's MAC address, and the option's type and length.
pub(crate) const OFFSET_IN_SOLICITATION: u8 = 34;
const EXPERIMENTAL_OPTION: u8 = 253;
/// The length of an option is a multiple of this.
const OPTION_UNIT: usize = 8;

/// The addresses of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub mac: [u8; 6],
    pub source: IpAddr,
    pub gateway: IpAddr,
}

/// A frame that concerns the claims of a pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    Claim {
        sender: SenderTag,
        mac: [u8; 6],
        claim: Claim,
    },
    /// A host has answered a request. Only ARP says from which address the request came.
    Answer {
        host: IpAddr,
        to: Option<Ipv4Addr>,
    },
}

impl Request {
    /// Builds the frame for all hosts, or for the `receiver` alone. `None` if the addresses have different families.
    #[must_use]
    pub fn frame(&self, sender: SenderTag, claim: &Claim, receiver: Option<[u8; 6]>) -> Option<Vec<u8>> {
        let payload = encode_claim(sender, claim);
        let mut frame = match (self.source, self.gateway) {
            (IpAddr::V4(source), IpAddr::V4(gateway)) => {
                [Arp::request(self.mac, source, gateway).broadcast(), payload].concat()
            }
            (IpAddr::V6(source), IpAddr::V6(gateway)) => {
                solicitation_to_all(source, self.mac, gateway, &option(&payload)?)
            }
            _ => return None,
        };
        if let Some(receiver) = receiver {
            *frame.first_chunk_mut()? = receiver;
        }
        Some(frame)
    }
}

fn option(payload: &[u8]) -> Option<Vec<u8>> {
    let units = (2 + payload.len()).div_ceil(OPTION_UNIT);
    let mut option = [&[EXPERIMENTAL_OPTION, u8::try_from(units).ok()?], payload].concat();
    option.resize(units * OPTION_UNIT, 0);
    Some(option)
}

impl Received {
    /// Parses an Ethernet frame with ARP.
    #[must_use]
    pub fn from_arp(frame: &[u8]) -> Option<Self> {
        let arp = Arp::parse(frame)?;
        if arp.operation == Operation::Reply {
            return Some(Self::Answer { host: arp.sender.into(), to: Some(arp.target) });
        }
        let (sender, claim) = decode_claim(frame.get(OFFSET_IN_ARP.into()..)?).ok()?;
        Some(Self::Claim { sender, mac: arp.sender_mac, claim })
    }

    /// Parses an `ICMPv6` message without its IPv6 header.
    #[must_use]
    pub fn from_icmpv6(message: &[u8]) -> Option<Self> {
        if let Some((host, _, is_solicited)) = parse_advertisement(message) {
            return is_solicited.then_some(Self::Answer { host: host.into(), to: None });
        }

        let icmp = Icmpv6Slice::from_slice(message).ok()?;
        if icmp.icmp_type() != Icmpv6Type::NeighborSolicitation {
            return None;
        }
        let payload = NeighborSolicitationPayloadSlice::from_slice(icmp.payload()).ok()?;
        let mut options = payload.options_iterator().map_while(Result::ok);
        let NdpOptionSlice::SourceLinkLayerAddress(source) = options.next()? else { return None };
        let [EXPERIMENTAL_OPTION, _length, bytes @ ..] = options.next()?.as_bytes() else { return None };
        let (sender, claim) = decode_claim(bytes).ok()?;
        Some(Self::Claim { sender, mac: source.link_layer_address().try_into().ok()?, claim })
    }
}
