//! Ethernet frames of neighbour discovery for IPv6: RFC 4861 sections 4.3 and 4.4.
//!
//! ```text
//!  0                    6         12      14                                             54
//!  +--------------------+---------+-------+----------------------------------------------+
//!  | to: 33 33 and the  | from    | 86 dd | IPv6: ICMPv6, hop limit 255, from the source |
//!  | end of the address | mac     | IPv6  | to a multicast address                       |
//!  +--------------------+---------+-------+----------------------------------------------+
//!  54    55   56         58      59         62        78                   86
//!  +-----+----+----------+-------+----------+---------+--------------------+
//!  | type| 0  | checksum | R S O | 00 00 00 | address | 02 01 mac          |
//!  |     |    |          | flags | reserved | target  | option with a MAC  |
//!  +-----+----+----------+-------+----------+---------+--------------------+
//! ```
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

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

const IPV6: [u8; 2] = [0x86, 0xdd];
const ICMPV6: u8 = 58;
const HOP_LIMIT: u8 = 255;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOURCE_LINK_LAYER_ADDRESS: [u8; 2] = [1, 1];
const TARGET_LINK_LAYER_ADDRESS: [u8; 2] = [2, 1];
const ROUTER: u8 = 0x80;
const OVERRIDE: u8 = 0x20;

/// Builds an unsolicited neighbour advertisement of `address` to all nodes. `router` says whether the interface forwards IPv6.
#[must_use]
pub fn advertisement(address: Ipv6Addr, mac: [u8; 6], router: bool) -> Vec<u8> {
    let flags = if router { OVERRIDE | ROUTER } else { OVERRIDE };
    let option = [&TARGET_LINK_LAYER_ADDRESS[..], &mac].concat();
    frame(mac, address, ALL_NODES, [ADVERTISEMENT, flags], address, &option)
}

/// Builds a neighbour solicitation for `address`, whose holder answers only to `source`. With an unspecified source, as in duplicate
/// address detection (RFC 4862), the holder would advertise to all nodes and so attract their traffic.
#[must_use]
pub fn solicitation(source: Ipv6Addr, mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = address.octets();
    let solicited_node =
        Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    let option = [&SOURCE_LINK_LAYER_ADDRESS[..], &mac].concat();
    frame(mac, source, solicited_node, [SOLICITATION, 0], address, &option)
}

/// Returns the target address and MAC address of a neighbour advertisement, or `None` for any other message. `message` begins after the
/// IPv6 header.
#[must_use]
pub fn parse_advertisement(message: &[u8]) -> Option<(Ipv6Addr, [u8; 6])> {
    let (&[ADVERTISEMENT, 0, _, _, _, _, _, _], rest) = message.split_first_chunk()? else { return None };
    let (target, rest) = rest.split_first_chunk::<16>()?;
    let (mac, _) = rest.strip_prefix(&TARGET_LINK_LAYER_ADDRESS)?.split_first_chunk()?;
    Some((Ipv6Addr::from(*target), *mac))
}

fn frame(
    mac: [u8; 6],
    source: Ipv6Addr,
    destination: Ipv6Addr,
    [kind, flags]: [u8; 2],
    target: Ipv6Addr,
    option: &[u8],
) -> Vec<u8> {
    let (source, destination) = (source.octets(), destination.octets());
    let message = |sum: [u8; 2]| [&[kind, 0][..], &sum, &[flags, 0, 0, 0], &target.octets(), option].concat();
    let length = [0, 32];
    let pseudo_header = [&source[..], &destination, &[0, 0], &length, &[0, 0, 0, ICMPV6]].concat();
    let message = message(internet_checksum(&[pseudo_header, message([0, 0])].concat()));

    let header = [0x60, 0, 0, 0, length[0], length[1], ICMPV6, HOP_LIMIT];
    // The multicast MAC address is 33:33 and the last four bytes of the destination: RFC 2464 section 7.
    let [.., a, b, c, d] = destination;
    let ethernet = [&[0x33, 0x33, a, b, c, d][..], &mac, &IPV6].concat();
    [&ethernet[..], &header, &source, &destination, &message].concat()
}

/// The Internet checksum of RFC 1071. The number of bytes has to be even, and below 128 KiB so that the sum cannot overflow.
fn internet_checksum(bytes: &[u8]) -> [u8; 2] {
    let (words, _) = bytes.as_chunks();
    let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    let folded = (folded & 0xffff) + (folded >> 16);
    let [_, _, high, low] = (!folded).to_be_bytes();
    [high, low]
}
