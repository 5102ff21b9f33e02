//! Resets TCP connections of this machine's servers, as `ss --kill` does. The messages are those of `linux/inet_diag.h`.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use ipvs::Endpoint;
use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::AddressFamily;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;

use super::netlink::NetlinkClient;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const NO_COOKIE: [u8; 8] = [0xff; 8];
/// The positions of a socket's state and cookie in `inet_diag_msg`.
const STATE: usize = 1;
const COOKIE: Range<usize> = 44..52;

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
    let results = netlink.request_each(SOCK_DESTROY, NLM_F_ACK, &resets.collect::<Vec<_>>())?;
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
    let (all_states, any_interface) = ([0xff; 4], [0; 4]);
    [
        &[family.into(), IPPROTO_TCP, 0, 0],
        &all_states,
        ports.as_flattened(),
        addresses.as_flattened(),
        &any_interface,
        cookie,
    ]
    .concat()
}
