//! Ends the connections of deleted destinations, and tells their clients.
//!
//! IPVS has no command for this. But if a destination is deleted while `expire_nodest_conn` is 1, the kernel ends the connections and
//! persistence templates of all deleted destinations, one tick later (`ip_vs_expire_nodest_conn_flush`, since Linux 5.9).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use etherparse::TcpHeader;
use ipvs::{ConnectionEntry, Destination, Endpoint, Family, Forward, Op, Scheduler, Service, ServiceId};
use socket2::{Domain, Protocol, Socket, Type};

use super::connection_table::READ_SIZES;
use super::{Destinations, KernelState, sock_diag};

const CONNECTIONS: &str = "/proc/thread-self/net/ip_vs_conn";
/// The time limit for reading `/proc/net/ip_vs_conn`. In Linux 6.1, the time grows with the square of the number of connections.
const MAX_LISTING: Duration = Duration::from_millis(300);

/// The kernel does not report when it has finished expiring connections. These constants give a generous estimate of the time.
const START: Duration = Duration::from_millis(50);
const PER_BUCKET: Duration = Duration::from_nanos(20);
const PER_CONNECTION: Duration = Duration::from_micros(4);
const MAX_DURATION: Duration = Duration::from_secs(2);

/// IPVS operations that trigger the expiry of connections, by adding and deleting a dummy destination. They use a firewall mark without a
/// service. The kernel gets them in one system call, so that a crash leaves nothing behind.
pub(super) fn trigger(state: &KernelState) -> Option<[Op; 3]> {
    let marks = (0..=u32::MAX).rev().filter_map(NonZeroU32::new);
    let mut ids = marks.map(|mark| ServiceId::Mark { mark, family: Family::V4 });
    let service = ids.find(|id| !state.table.contains_key(id))?;
    let endpoint = Endpoint::new(Ipv4Addr::LOCALHOST.into(), 0).ok()?;
    Some([
        Op::AddService(service, Service::new(Scheduler::none())),
        Op::AddDestination { service, endpoint, destination: Destination::new(Forward::Route) },
        Op::DeleteService(service),
    ])
}

/// Estimates how long the kernel needs to expire the connections of deleted destinations.
pub(super) fn duration(state: &KernelState, buckets: u32) -> Duration {
    let connections = state.connections.values().fold(0, |sum: u32, count| sum.saturating_add(*count));
    (START + PER_BUCKET * buckets + PER_CONNECTION * connections).min(MAX_DURATION)
}

/// Filters and maps the IPVS connection table with `select`. Entries that are not read within `MAX_LISTING` are skipped.
pub fn connections<T>(select: impl FnMut(ConnectionEntry<'_>) -> Option<T>) -> impl Iterator<Item = T> {
    list(READ_SIZES[0], select)
}

fn list<T>(
    read_size: usize,
    mut select: impl FnMut(ConnectionEntry<'_>) -> Option<T>,
) -> impl Iterator<Item = T> {
    let deadline = Instant::now() + MAX_LISTING;
    let lines = File::open(CONNECTIONS)
        .into_iter()
        .flat_map(move |file| BufReader::with_capacity(read_size, file).split(b'\n'));
    let lines = lines.map_while(Result::ok).take_while(move |_| {
        let is_in_time = Instant::now() < deadline;
        if !is_in_time {
            tracing::warn!(
                "listing the connections has reached the limit of {MAX_LISTING:?}; the rest is skipped"
            );
        }
        is_in_time
    });
    lines.filter_map(move |line| select(ConnectionEntry::parse_bytes(&line)?))
}

/// The established TCP connections that were listed within `MAX_LISTING`.
#[derive(Default)]
pub(super) struct Clients {
    /// The realserver's address for each pair of client and VIP.
    connections: BTreeMap<(Endpoint, Endpoint), IpAddr>,
    /// Whether some connections may belong to other services. The kernel lists neither the mark nor the service of a connection.
    is_ambiguous: bool,
}

impl Clients {
    /// Lists the clients of `destinations` only, not of other services: a client answers at most one [`tickle`](Self::tickle) in 500 ms.
    pub(super) fn of(destinations: &Destinations) -> Self {
        let with_vip = |&(service, realserver): &(ServiceId, Endpoint)| match service {
            ServiceId::Address { protocol: ipvs::Protocol::Tcp, endpoint } => {
                Some((Some(endpoint), realserver))
            }
            ServiceId::Address { .. } => None,
            ServiceId::Mark { .. } => Some((None, realserver)),
        };
        let wanted: BTreeSet<_> = destinations.iter().filter_map(with_vip).collect();
        if wanted.is_empty() {
            return Self::default();
        }
        let client = |entry: ConnectionEntry<'_>| {
            let (vip, realserver) = (entry.virtual_, entry.destination);
            let forms = [
                (Some(vip), realserver),
                (Some(vip.any_port()), realserver.any_port()),
                (None, realserver),
                (None, realserver.any_port()),
            ];
            let is_affected = forms.iter().any(|form| wanted.contains(form));
            (is_affected && entry.kind == "TCP" && entry.state == "ESTABLISHED")
                .then_some(((entry.source, vip), realserver.address()))
        };
        let is_ambiguous = wanted.iter().any(|(vip, _)| vip.is_none_or(|it| it.port() == 0));
        Self { connections: connections(client).collect(), is_ambiguous }
    }

    /// Makes sure that the clients get a reset, after the kernel has ended their connections.
    pub(super) fn reset(mut self, state: &KernelState) {
        // A connection that still exists must not even get a tickle ACK. With NAT, conntrack gives the segment another port, and the
        // client's reset then closes the connection in IPVS.
        if self.is_ambiguous && !self.connections.is_empty() {
            let start = Instant::now();
            // While other entries expire, the kernel can skip an entry in one listing.
            for read_size in READ_SIZES.into_iter().take(2) {
                for remaining in list(read_size, |entry| Some((entry.source, entry.virtual_))) {
                    self.connections.remove(&remaining);
                }
                if start.elapsed() >= MAX_LISTING {
                    return;
                }
            }
        }
        self.reset_local_node(state);
        self.tickle();
    }

    /// Without an entry in IPVS, packets for a VIP go to this machine's own server. So the clients of that server would stay connected.
    fn reset_local_node(&self, state: &KernelState) {
        let (own, loopback) = (state.own_addresses(), state.loopback());
        // A director that has the VIP only on `lo` has deleted mere copies, and the VIP's owner may still forward these connections.
        let owned: BTreeSet<_> = state
            .addresses
            .iter()
            .filter(|it| Some(&it.interface) != loopback)
            .map(|it| it.net.addr())
            .collect();
        let local = self
            .connections
            .iter()
            .filter(|((_, vip), realserver)| own.contains(realserver) && owned.contains(&vip.address()));
        let local: Vec<_> = local.map(|(connection, _)| *connection).collect();
        if !local.is_empty()
            && let Err(error) = sock_diag::reset(&local)
        {
            tracing::warn!(%error, "the clients of this director's own server stay connected");
        }
    }

    /// Sends each client a "tickle ACK", as CTDB does. A client that waits for an answer sends nothing, and only the client knows the
    /// sequence number that a reset needs. It replies to this segment with an ACK (RFC 9293, 3.10.7.4), and the kernel answers that with
    /// a reset.
    fn tickle(self) {
        let mut sockets = HashMap::new();
        for (client, vip) in self.connections.into_keys() {
            // Binding the socket succeeds only on the director that has the VIP.
            let socket = sockets.entry(vip.address()).or_insert_with(|| socket(vip.address()).ok());
            if let Some(socket) = socket {
                // If the tickle ACK cannot be sent, the client gets the reset after its next packet.
                drop(
                    socket
                        .send_to(&acknowledgement(vip, client), &SocketAddr::new(client.address(), 0).into()),
                );
            }
        }
    }
}

fn socket(vip: IpAddr) -> io::Result<Socket> {
    let address = SocketAddr::new(vip, 0);
    let socket = Socket::new(Domain::for_address(address), Type::RAW, Some(Protocol::TCP))?;
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// A TCP header with the flag ACK, in which both sequence numbers are 0 (RFC 9293, 3.1).
fn acknowledgement(from: Endpoint, to: Endpoint) -> Vec<u8> {
    const WINDOW: u16 = 1024;
    let header = TcpHeader { ack: true, ..TcpHeader::new(from.port(), to.port(), 0, WINDOW) };
    // With leading zeros, IPv4 addresses have the same sum in the pseudo-header of IPv6 as in their own.
    let [from, to] = [from, to].map(|endpoint| match endpoint.address() {
        IpAddr::V4(address) => address.to_ipv6_compatible().octets(),
        IpAddr::V6(address) => address.octets(),
    });
    let checksum = header.calc_checksum_ipv6_raw(from, to, &[]).unwrap_or_default();
    TcpHeader { checksum, ..header }.to_bytes().to_vec()
}
