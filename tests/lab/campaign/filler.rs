//! Gives some seeds a large connection table.
//!
//! The connections belong to a further service of the first VIP, which no step changes. Its realserver is the station, which is not
//! checked and discards the packets.

use std::fs;

use harness::flood::{TrafficGenerator, Visit};
use harness::network::Node;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use ipvs::ConnectionEntry;

/// The first VIP of these seeds has an IPv4 address, and their directors do not track connections.
pub(super) const SEEDS: [u64; 7] = [2, 11, 15, 22, 28, 55, 119];
const CONNECTIONS: u32 = 20_000;
const PER_SECOND: u32 = 5000;
const PORT: u16 = 9900;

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

/// Whether a director's kernel has a half-open connection of a client to the filler's VIP. The checks of directors do not count.
pub(super) fn has_half_open(node: &Node) -> bool {
    let table = node.enter(|| fs::read_to_string("/proc/thread-self/net/ip_vs_conn")).unwrap();
    let lines = table.lines().filter(|line| line.contains("SYN_RECV"));
    lines.filter_map(ConnectionEntry::parse).any(|entry| {
        let is_check = entry.source.address().to_string().starts_with("192.168.71.");
        entry.virtual_.address().to_string() == VIP && !is_check
    })
}
