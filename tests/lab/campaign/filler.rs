//! Gives some seeds a large connection table.
//!
//! The connections belong to a further service of the first VIP, which no step changes. Its realserver is the station, which is not
//! checked and discards the packets.

use std::time::Duration;

use harness::flood::{TrafficGenerator, Visit};
use harness::network::Node;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use ipvs::ConnectionEntry;
use jiff::Timestamp;

/// The first VIP of these seeds has an IPv4 address, and their directors do not track connections.
pub(super) const SEEDS: [u64; 7] = [2, 11, 15, 22, 28, 55, 119];
const CONNECTIONS: u32 = 20_000;
const PER_SECOND: u32 = 5000;
const PORT: u16 = 9900;
/// From `tcp_timeouts` in the kernel's `ip_vs_proto_tcp.c`.
const SYN_RECV_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn service() -> String {
    format!(
        "[[service]]\nname = 'filler'\naddress = '{VIP}'\nport = {PORT}\nforward = 'dr'\nmonitor = 'none'\n\
         realservers = ['192.168.71.99']"
    )
}

/// Opens the connections, and waits until all directors have them.
pub(super) fn fill(cluster: &ThreeDirectors, directors: usize) {
    let generator = TrafficGenerator::new(&cluster.router, [&cluster.station], &format!("{VIP}:{PORT}"));
    generator.fill(Visit::Idle, CONNECTIONS, PER_SECOND);
    until("each director has the filler's connections", || {
        cluster.nodes[..directors].iter().all(|node| connections(node) == CONNECTIONS)
    });
}

/// The number of the filler's connections in a director's kernel.
pub(super) fn connections(node: &Node) -> u32 {
    let destinations = node.ipvs_destinations();
    let station = destinations.iter().find(|destination| destination.endpoint.port() == PORT);
    station.map_or(0, |destination| destination.active)
}

/// When the oldest half-open connection of a client to the filler's VIP had its last packet. The checks of directors do not count.
pub(super) fn oldest_handshake(node: &Node) -> Option<Timestamp> {
    let now = Timestamp::now();
    let lines = node.ipvs_connections("SYN_RECV");
    let entries = lines.iter().filter_map(|line| ConnectionEntry::parse(line));
    let of_clients = entries.filter(|entry| {
        let is_check = entry.source.address().to_string().starts_with("192.168.71.");
        entry.virtual_.address().to_string() == VIP && !is_check
    });
    let expires = of_clients.map(|entry| entry.expires).min()?;
    Some(now + Duration::from_secs(expires.into()) - SYN_RECV_TIMEOUT)
}
