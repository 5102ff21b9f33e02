//! Ethernet frames of neighbour discovery for IPv6: RFC 4861 sections 4.3 and 4.4.
//!
//! | frame         | type | source      | to                           | flags | MAC of the |
//! |---------------|------|-------------|------------------------------|-------|------------|
//! | advertisement | 136  | the address | all nodes                    | yes   | target     |
//! | solicitation  | 135  | any         | hosts with a similar address | no    | source     |
//!
//! | flag          | value                                                          |
//! |---------------|----------------------------------------------------------------|
//! | R (router)    | set if the interface forwards IPv6, as in the kernel's answers |
//! | S (solicited) | clear                                                          |
//! | O (override)  | set, so that neighbours replace the MAC address that they know |

#[cfg(test)]
mod tests;

use std::net::Ipv6Addr;

use etherparse::icmpv6::{NdpOptionSlice, NeighborAdvertisementHeader, NeighborAdvertisementPayloadSlice};
use etherparse::{Icmpv6Slice, Icmpv6Type, PacketBuilder};

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

const HOP_LIMIT: u8 = 255;
const SOURCE_LINK_LAYER_ADDRESS: [u8; 2] = [1, 1];
const TARGET_LINK_LAYER_ADDRESS: [u8; 2] = [2, 1];

/// Builds an unsolicited neighbour advertisement of `address` to all nodes. `router` says whether the interface forwards IPv6.
#[must_use]
pub fn advertisement(address: Ipv6Addr, mac: [u8; 6], router: bool) -> Vec<u8> {
    let flags = NeighborAdvertisementHeader { router, solicited: false, r#override: true };
    let payload = [&address.octets()[..], &TARGET_LINK_LAYER_ADDRESS, &mac].concat();
    frame(mac, address, ALL_NODES, Icmpv6Type::NeighborAdvertisement(flags), &payload)
}

/// Builds a neighbour solicitation for `address`, whose holder answers only to `source`. With an unspecified source, as in duplicate
/// address detection (RFC 4862), the holder would advertise to all nodes and so attract their traffic.
#[must_use]
pub fn solicitation(source: Ipv6Addr, mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = address.octets();
    let solicited_node =
        Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    let payload = [&address.octets()[..], &SOURCE_LINK_LAYER_ADDRESS, &mac].concat();
    frame(mac, source, solicited_node, Icmpv6Type::NeighborSolicitation, &payload)
}

/// Builds a neighbour solicitation that all nodes receive, with a further `option`.
pub(crate) fn solicitation_to_all(
    source: Ipv6Addr,
    mac: [u8; 6],
    address: Ipv6Addr,
    option: &[u8],
) -> Vec<u8> {
    let payload = [&address.octets()[..], &SOURCE_LINK_LAYER_ADDRESS, &mac, option].concat();
    frame(mac, source, ALL_NODES, Icmpv6Type::NeighborSolicitation, &payload)
}

/// Returns the target address, the MAC address and the "solicited" flag of a neighbour advertisement, or `None` for any other message.
/// `message` begins after the IPv6 header.
#[must_use]
pub fn parse_advertisement(message: &[u8]) -> Option<(Ipv6Addr, [u8; 6], bool)> {
    let icmp = Icmpv6Slice::from_slice(message).ok()?;
    let Icmpv6Type::NeighborAdvertisement(flags) = icmp.icmp_type() else { return None };
    let payload = NeighborAdvertisementPayloadSlice::from_slice(icmp.payload()).ok()?;
    let mac = payload.options_iterator().map_while(Result::ok).find_map(|option| match option {
        NdpOptionSlice::TargetLinkLayerAddress(option) => option.link_layer_address().try_into().ok(),
        _ => None,
    })?;
    Some((payload.target_address(), mac, flags.solicited))
}

fn frame(mac: [u8; 6], from: Ipv6Addr, to: Ipv6Addr, kind: Icmpv6Type, payload: &[u8]) -> Vec<u8> {
    // The multicast MAC address is 33:33 and the last four bytes of the destination: RFC 2464 section 7.
    let [.., a, b, c, d] = to.octets();
    let ethernet = PacketBuilder::ethernet2(mac, [0x33, 0x33, a, b, c, d]);
    let packet = ethernet.ipv6(from.octets(), to.octets(), HOP_LIMIT).icmpv6(kind);
    let mut frame = Vec::new();
    packet.write_to_vec(&mut frame, payload).expect("an address and an option fit into a packet");
    frame
}
