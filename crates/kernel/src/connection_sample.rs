//! Summarises the TCP connections at the beginning of the IPVS connection table. The table is in hash order, so they are a random sample.

use std::collections::BTreeMap;
use std::time::Duration;

use healthcheck::NAT_SOURCES;
use ipvs::{ConnectionEntry, ConnectionState, Endpoint, TcpState, Timeouts};

use super::{KernelState, connections};

/// The maximum number of entries of the connection table that one sample reads.
const MAX_ENTRIES: usize = 10_000;

/// The sampled connections of clients, by virtual address and port.
pub type ConnectionSample = BTreeMap<Endpoint, SampledConnections>;

#[derive(Clone, Copy, Debug, Default)]
pub struct SampledConnections {
    /// The number of connections whose handshake is not complete.
    pub half_open: u64,
    pub established: u64,
    /// The time since the latest packet of any connection that is not half-open. `None` without such a connection.
    pub idle: Option<Duration>,
}

struct Entry {
    service: Endpoint,
    is_established: bool,
    idle: Option<Duration>,
}

/// Passes the first entries of the connection table to `select`, except the connections of this machine's own checks.
pub fn client_connections<T>(
    state: &KernelState,
    select: impl Fn(ConnectionEntry<'_>) -> Option<T>,
) -> impl Iterator<Item = T> {
    let own_addresses = state.own_addresses();
    let entries = connections(move |entry| {
        let source = entry.source.address();
        let is_check = own_addresses.contains(&source) || NAT_SOURCES.contains(&source);
        // The outer `Some` makes skipped entries count towards `MAX_ENTRIES`.
        Some(if is_check { None } else { select(entry) })
    });
    entries.take(MAX_ENTRIES).flatten()
}

/// Samples the TCP connections of clients, and calls `between` after each.
pub fn sample_connections(
    state: &KernelState,
    timeouts: Timeouts,
    mut between: impl FnMut(),
) -> ConnectionSample {
    let entries = client_connections(state, |entry| {
        // A persistence template has no source port.
        if entry.kind != "TCP" || entry.source.port() == 0 {
            return None;
        }
        Some(Entry {
            service: entry.virtual_,
            is_established: entry.state == ConnectionState::Tcp(TcpState::Established),
            idle: idle_time(&entry, timeouts),
        })
    });

    let mut sample = ConnectionSample::new();
    for Entry { service, is_established, idle } in entries {
        let sampled = sample.entry(service).or_default();
        if is_established {
            sampled.established += 1;
        }
        match idle {
            Some(idle) => sampled.idle = Some(sampled.idle.map_or(idle, |shortest| shortest.min(idle))),
            None => sampled.half_open += 1,
        }
        between();
    }
    sample
}

/// The time since a connection's last packet, which has restarted the timeout of its state (`tcp_timeouts` in `ip_vs_proto_tcp.c`). `None`
/// for a half-open connection.
fn idle_time(entry: &ConnectionEntry<'_>, timeouts: Timeouts) -> Option<Duration> {
    let seconds = match entry.state {
        ConnectionState::Tcp(state) if state.is_half_open() => return None,
        ConnectionState::Tcp(TcpState::Established) => timeouts.tcp,
        ConnectionState::Tcp(TcpState::FinWait) => timeouts.tcp_fin,
        ConnectionState::Tcp(TcpState::Close) => 10,
        ConnectionState::Tcp(TcpState::LastAck) => 30,
        ConnectionState::Tcp(TcpState::CloseWait) => 60,
        _ => 120,
    };
    // The kernel rounds the remaining time down, which must not make a packet look older.
    Some(Duration::from_secs(seconds.saturating_sub(entry.expires).saturating_sub(1).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_after_its_handshake_has_an_idle_time() {
        let timeouts = Timeouts { tcp: 900, tcp_fin: 120, udp: 300 };
        for (state, seconds) in [
            ("NONE 2", None),
            ("SYN_SENT 119", None),
            ("SYN_RECV 59", None),
            ("ESTABLISHED 889", Some(10)),
            ("ERR! 109", Some(10)),
        ] {
            let line = format!("TCP C6336401 03E8 C0000201 0050 C000020A 0050 {state}");
            let entry = ConnectionEntry::parse(&line).unwrap();
            assert_eq!(idle_time(&entry, timeouts), seconds.map(Duration::from_secs), "{state}");
        }
    }
}
