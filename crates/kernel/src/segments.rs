//! TCP segments that lvsd sends for connections of which it is not an end.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use etherparse::{PacketBuilder, TcpHeader};
use ipvs::Endpoint;
use nix::libc;
use socket2::{Domain, Protocol, Socket, Type};

/// The source ports of the doctor and the drill, below the kernel's ephemeral range.
pub const TEST_CLIENT_PORTS: RangeInclusive<u16> = 16_384..=32_767;

const HOP_LIMIT: u8 = 64;
/// The position of the data offset in a TCP header (RFC 9293, section 3.1).
const DATA_OFFSET: usize = 12;

/// Passes an ACK from each client to its service through this machine's IPVS, which then takes a half-open connection for established.
///
/// IPVS reads only the ports and the flags. The data offset and the checksum are invalid, so that conntrack ignores the segment and the
/// realserver discards it. Without an entry in IPVS, the segment ends on the loopback interface.
pub fn advance_handshakes(connections: impl Iterator<Item = (SocketAddr, SocketAddr)>) -> io::Result<()> {
    let mut sockets = BTreeMap::new();
    for (client, service) in connections {
        let loopback: IpAddr =
            if client.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        let route = SocketAddr::new(loopback, 0);
        let socket = match sockets.entry(route) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let protocol = Some(libc::IPPROTO_RAW.into());
                entry.insert(Socket::new(Domain::for_address(route), Type::RAW.nonblocking(), protocol)?)
            }
        };
        if let Some(packet) = invalid_acknowledgement(client, service) {
            // A firewall can drop the segment with an error, but only after IPVS has seen it.
            let _ = socket.send_to(&packet, &route.into());
        }
    }
    Ok(())
}

fn invalid_acknowledgement(from: SocketAddr, to: SocketAddr) -> Option<Vec<u8>> {
    let ip = match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => PacketBuilder::ipv4(from.octets(), to.octets(), HOP_LIMIT),
        (IpAddr::V6(from), IpAddr::V6(to)) => PacketBuilder::ipv6(from.octets(), to.octets(), HOP_LIMIT),
        _ => return None,
    };
    let mut packet = Vec::new();
    ip.tcp(from.port(), to.port(), 0, 0).ack(0).write(&mut packet, &[]).ok()?;
    packet.last_chunk_mut::<{ TcpHeader::MIN_LEN }>()?[DATA_OFFSET] = 0;
    Some(packet)
}

/// A socket for segments from a VIP. Fails unless this machine has the address.
pub(super) fn socket(vip: IpAddr) -> io::Result<Socket> {
    let address = SocketAddr::new(vip, 0);
    let socket = Socket::new(Domain::for_address(address), Type::RAW, Some(Protocol::TCP))?;
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// A segment that an established client answers with an ACK.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tickle {
    /// Conntrack creates an entry for this segment. That harms a connection that IPVS still forwards, and a masquerade rule applies.
    Ack,
    /// RFC 5961, section 4.2. Conntrack finds this segment invalid, and so no NAT rule applies, but a firewall can drop it.
    SynAck,
}

/// A TCP header with the flag ACK, in which both sequence numbers are 0 (RFC 9293, 3.1).
pub(super) fn acknowledgement(kind: Tickle, from: Endpoint, to: Endpoint) -> Vec<u8> {
    const WINDOW: u16 = 1024;
    let header = TcpHeader {
        ack: true,
        syn: kind == Tickle::SynAck,
        ..TcpHeader::new(from.port(), to.port(), 0, WINDOW)
    };
    // With leading zeros, IPv4 addresses have the same sum in the pseudo-header of IPv6 as in their own.
    let [from, to] = [from, to].map(|endpoint| match endpoint.address() {
        IpAddr::V4(address) => address.to_ipv6_compatible().octets(),
        IpAddr::V6(address) => address.octets(),
    });
    let checksum = header.calc_checksum_ipv6_raw(from, to, &[]).unwrap_or_default();
    TcpHeader { checksum, ..header }.to_bytes().to_vec()
}
