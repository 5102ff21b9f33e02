mod properties;

use etherparse::icmpv6::Icmpv6PayloadSlice;
use etherparse::{Icmpv6Type, NetSlice, SlicedPacket, TransportSlice};

use super::*;

const MAC: [u8; 6] = [0x02, 0, 0, 0, 0x02, 0x15];

#[test]
fn a_solicitation_asks_the_hosts_with_a_similar_address() {
    let address: Ipv6Addr = "2001:db8::12:3456".parse().unwrap();
    let source: Ipv6Addr = "fe80::215".parse().unwrap();
    let frame = solicitation(source, MAC, address);
    assert_eq!(frame[..6], [0x33, 0x33, 0xff, 0x12, 0x34, 0x56]);
    let packet = SlicedPacket::from_ethernet(&frame).unwrap();
    let Some(NetSlice::Ipv6(ip)) = packet.net else { panic!("{packet:?}") };
    assert_eq!(ip.header().source_addr(), source);
    assert_eq!(ip.header().destination_addr().to_string(), "ff02::1:ff12:3456");
    let Some(TransportSlice::Icmpv6(icmp)) = packet.transport else { panic!("no ICMPv6") };
    let source = ip.header().source_addr().octets();
    let destination = ip.header().destination_addr().octets();
    assert!(icmp.is_checksum_valid(source, destination));
    assert_eq!(icmp.icmp_type(), Icmpv6Type::NeighborSolicitation);
    let Ok(Icmpv6PayloadSlice::NeighborSolicitation(solicitation)) = icmp.payload_slice() else {
        panic!("another message")
    };
    assert_eq!(solicitation.target_address(), address);
}

#[test]
fn only_advertisements_are_parsed() {
    let address: Ipv6Addr = "2001:db8::7".parse().unwrap();
    let message = &advertisement(address, MAC, false)[54..];
    assert_eq!(parse_advertisement(message), Some((address, MAC, false)));
    assert_eq!(parse_advertisement(&solicitation(address, MAC, address)[54..]), None);
    for length in 0..message.len() {
        assert_eq!(parse_advertisement(&message[..length]), None, "{length} bytes");
    }
}

#[test]
fn the_mac_address_is_found_after_another_option() {
    let address: Ipv6Addr = "2001:db8::7".parse().unwrap();
    let frame = advertisement(address, MAC, false);
    // RFC 3971, section 5.3.2.
    let nonce = [14, 1, 1, 2, 3, 4, 5, 6];
    let message = [&frame[54..78], &nonce, &frame[78..]].concat();
    assert_eq!(parse_advertisement(&message), Some((address, MAC, false)));
}
