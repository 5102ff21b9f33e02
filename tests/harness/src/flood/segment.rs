//! TCP segments without data, in IPv4 packets. A generator needs millions, and test builds do not optimise etherparse.

use std::net::SocketAddrV4;

pub(super) const FIN: u8 = 0x01;
pub(super) const SYN: u8 = 0x02;
pub(super) const RST: u8 = 0x04;
pub(super) const ACK: u8 = 0x10;

const TCP: u8 = 6;
const TCP_LENGTH: u32 = 20;

pub(super) type Packet = [u8; 40];

/// Sources: RFC 791 and RFC 9293. Both initial sequence numbers are 0. The kernel adds the checksum of the IP header.
pub(super) fn packet(from: SocketAddrV4, to: SocketAddrV4, flags: u8) -> Packet {
    let sequence = u32::from(flags & SYN == 0);
    let acknowledgment = u32::from(flags & ACK != 0);
    let mut packet = [0; 40];
    packet[..10].copy_from_slice(&[0x45, 0, 0, 40, 0, 1, 0x40, 0, 64, TCP]);
    packet[12..16].copy_from_slice(&from.ip().octets());
    packet[16..20].copy_from_slice(&to.ip().octets());
    packet[20..22].copy_from_slice(&from.port().to_be_bytes());
    packet[22..24].copy_from_slice(&to.port().to_be_bytes());
    packet[24..28].copy_from_slice(&sequence.to_be_bytes());
    packet[28..32].copy_from_slice(&acknowledgment.to_be_bytes());
    packet[32..36].copy_from_slice(&[0x50, flags, 0xff, 0xff]);
    let checksum = tcp_checksum(&packet);
    packet[36..38].copy_from_slice(&checksum.to_be_bytes());
    packet
}

/// Sets the identification of the IP header. The kernel would replace 0.
pub(super) fn with_identification(mut packet: Packet, identification: u8) -> Packet {
    packet[5] = identification;
    packet
}

fn tcp_checksum(packet: &Packet) -> u16 {
    let mut sum = u32::from(TCP) + TCP_LENGTH;
    for word in packet[12..].as_chunks().0 {
        sum += u32::from(u16::from_be_bytes(*word));
    }
    // The remainder is the sum in ones' complement.
    !u16::try_from(sum % 0xffff).expect("16 bits")
}
