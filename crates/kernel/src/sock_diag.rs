//! Resets TCP connections of this machine's servers, as `ss --kill` does. The messages are those of `linux/inet_diag.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::{ControlFlow, Range};

use ipvs::Endpoint;
use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::AddressFamily;
use nix::libc::NETLINK_SOCK_DIAG;

use super::netlink::NetlinkClient;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const NO_COOKIE: [u8; 8] = [0xff; 8];
/// The positions of a socket's state and cookie in `inet_diag_msg`.
const STATE: usize = 1;
const COOKIE: Range<usize> = 44..52;

/// The size and the position of `inet_diag_sockid` in `inet_diag_msg`.
const ID_SIZE: usize = 48;
const ID: usize = 4;
/// A bit for each of `ESTABLISHED`, `SYN_RECV`, `FIN_WAIT1`, `FIN_WAIT2`, `CLOSE_WAIT`, `LAST_ACK` and `CLOSING`.
const CONNECTED_STATES: u32 = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11;

/// A connected TCP socket of this machine.
pub struct TcpSocket {
    pub local: Endpoint,
    pub remote: Endpoint,
    family: AddressFamily,
    id: [u8; ID_SIZE],
}

impl TcpSocket {
    fn parse(family: AddressFamily, message: &[u8]) -> Option<Self> {
        let id: [u8; ID_SIZE] = *message.get(ID..)?.first_chunk()?;
        let endpoint = |port_at: usize, address_at: usize| {
            let bytes = id.get(address_at..)?;
            let address = match family {
                AddressFamily::Inet => IpAddr::from(*bytes.first_chunk::<4>()?),
                _ => IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical(),
            };
            Endpoint::new(address, u16::from_be_bytes(*id.get(port_at..)?.first_chunk()?)).ok()
        };
        Some(Self { local: endpoint(0, 4)?, remote: endpoint(2, 20)?, family, id })
    }
}

/// The connected sockets with one of these local addresses.
pub fn list(addresses: &BTreeSet<IpAddr>) -> io::Result<Vec<TcpSocket>> {
    let mut netlink = NetlinkClient::open(NETLINK_SOCK_DIAG)?;
    let mut sockets = Vec::new();
    // A socket of IPv6 can also have an IPv4 address.
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        netlink.dump(SOCK_DIAG_BY_FAMILY, &request_with_id(family, &[0; ID_SIZE]), &mut |message| {
            let socket = TcpSocket::parse(family, &message);
            sockets.extend(socket.filter(|socket| addresses.contains(&socket.local.address())));
            ControlFlow::Continue(())
        })?;
    }
    Ok(sockets)
}

/// Ends these sockets, whose programs get `ECONNABORTED`. Needs `CONFIG_INET_DIAG_DESTROY`.
pub fn abort(sockets: &[TcpSocket]) -> io::Result<()> {
    let requests: Vec<_> = sockets.iter().map(|socket| request_with_id(socket.family, &socket.id)).collect();
    destroy(&mut NetlinkClient::open(NETLINK_SOCK_DIAG)?, &requests)
}

/// Resets the established connections between these clients and local endpoints. Needs `CONFIG_INET_DIAG_DESTROY`.
pub(super) fn reset(connections: &[(Endpoint, Endpoint)]) -> io::Result<()> {
    let mut netlink = NetlinkClient::open(NETLINK_SOCK_DIAG)?;
    let lookups: Vec<_> = connections.iter().map(|connection| request(*connection, &NO_COOKIE)).collect();
    let sockets = netlink.request_each(SOCK_DIAG_BY_FAMILY, 0, &lookups)?;
    // For a connection that has ended, the kernel finds the server's listening socket. The state and the cookie protect that socket.
    let resets = connections.iter().zip(sockets).filter_map(|(connection, socket)| {
        let socket = socket.ok().filter(|socket| socket.get(STATE) == Some(&TCP_ESTABLISHED))?;
        Some(request(*connection, socket.get(COOKIE)?))
    });
    destroy(&mut netlink, &resets.collect::<Vec<_>>())
}

fn destroy(netlink: &mut NetlinkClient, requests: &[Vec<u8>]) -> io::Result<()> {
    let results = netlink.request_each(SOCK_DESTROY, NLM_F_ACK, requests)?;
    results
        .into_iter()
        .filter_map(Result::err)
        .find(|error| error.kind() != io::ErrorKind::NotFound)
        .map_or(Ok(()), Err)
}

/// An `inet_diag_req_v2` for one socket.
fn request((client, local): (Endpoint, Endpoint), cookie: &[u8]) -> Vec<u8> {
    let family = if local.address().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let ports = [local, client].map(|endpoint| endpoint.port().to_be_bytes());
    let addresses = [local, client].map(|endpoint| match endpoint.address() {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    });
    let any_interface = [0; 4];
    request_with_id(
        family,
        &[ports.as_flattened(), addresses.as_flattened(), &any_interface, cookie].concat(),
    )
}

/// Only a dump considers the states.
fn request_with_id(family: AddressFamily, id: &[u8]) -> Vec<u8> {
    [&[family.into(), IPPROTO_TCP, 0, 0], &CONNECTED_STATES.to_ne_bytes(), id].concat()
}
