//! The connections that survive when a VIP moves, and the cost of synchronising them, for lvsd and keepalived in the
//! same network: `./scripts/bench sync`.

#![expect(clippy::indexing_slicing, reason = "the sizes are known")]

mod cluster;
mod heartbeats;
mod realserver;

use std::error::Error;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use common::failover::daemon::{Program, Timing};
use common::failover::packet_filter;
use harness::client::Load;

use cluster::Cluster;
use heartbeats::Heartbeats;
use realserver::{PORT, VIP};

const TIMING: Timing = Timing { heartbeat: Duration::from_millis(200), deadtime: Duration::from_secs(1) };
/// TCP connections that are open when the VIP moves.
const OPEN: usize = 200;
/// How long half of them are idle before that.
const IDLE: Duration = Duration::from_secs(12);
/// The connections of the owner when another director joins.
const TABLES: [u16; 3] = [1_000, 10_000, 30_000];
/// How long keepalived gets to synchronise them.
const JOIN: Duration = Duration::from_secs(10);
/// New connections while the network traffic is measured.
const NEW: u16 = 2_000;
/// The kernel sends new connections to other directors within this time.
const DELAY: Duration = Duration::from_secs(3);
/// The network traffic of lvsd and of the kernel. What lvsd exchanges with the kernel stays on another interface.
const SYNCHRONISATION: [&str; 3] =
    ["oifname \"eth*\" tcp sport 694", "oifname \"eth*\" tcp dport 694", "oifname \"eth*\" udp dport 8848"];

fn main() -> Result<(), Box<dyn Error>> {
    if std::env::var_os("LVSD_LAB").is_none() {
        return Err("this benchmark needs the guest: ./scripts/bench sync".into());
    }
    row("three directors, one VIP, NAT", "lvsd", "keepalived");
    let [ours, theirs] = Program::ALL.map(moves);
    for ((what, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
        row(what, &ours, &theirs);
    }
    for connections in TABLES {
        let (time, [copying, idle]) = join_lvsd(connections);
        let synchronised = join_keepalived(connections);
        row(
            &format!("another director joins and gets {connections} connections"),
            &format!("{:.2} s", time.as_secs_f64()),
            &format!("{synchronised} in {} s", JOIN.as_secs()),
        );
        let [copying, idle] = [copying, idle].map(|delay| format!("{:.1} ms", 1e3 * delay.as_secs_f64()));
        row("  greatest delay of the owner's heartbeats meanwhile", &copying, "");
        row("  the same in as much time without a copy", &idle, "");
    }
    Ok(())
}

fn row(what: &str, ours: &str, theirs: &str) {
    println!("{what:<64}{ours:>12}{theirs:>16}");
}

/// Moves the VIP with open connections, and measures the traffic for new ones.
fn moves(program: Program) -> [(&'static str, String); 5] {
    let mut cluster = Cluster::start(program, &[0, 1, 2]);
    let open = |cluster: &Cluster| {
        let connections = Load::connections(&cluster.client, &format!("{VIP}:{PORT}"), OPEN);
        sleep(IDLE);
        connections
    };
    let count = |connections: &Load| format!("{} of {OPEN}", connections.count_alive());

    packet_filter::count_sent(&cluster.directors[0], &SYNCHRONISATION);
    cluster.send_datagrams(NEW);
    sleep(DELAY);
    let bytes = packet_filter::sent_bytes(&cluster.directors[0]) / u64::from(NEW);

    let connections = open(&cluster);
    cluster.terminate(0);
    cluster.until_moved();
    let stopped = count(&connections);
    cluster.launch(0);
    cluster.until_settled();
    let returned = count(&connections);
    // This process may open 1024 files, and each connection has two.
    drop(connections);

    let connections = open(&cluster);
    packet_filter::isolate(&cluster.directors[0]);
    cluster.until_moved();
    let cut_off = count(&connections);
    drop(connections);
    let connections = open(&cluster);
    packet_filter::reconnect(&cluster.directors[0]);
    cluster.until_settled();
    let reconnected = count(&connections);
    cluster.stop();
    [
        ("connections survive: the owner is cut off", cut_off),
        ("connections survive: it is connected again and the VIP returns", reconnected),
        ("connections survive: the owner's daemon stops", stopped),
        ("connections survive: it starts again and the VIP returns", returned),
        ("bytes that the owner sends for a new connection", bytes.to_string()),
    ]
}

/// Starts a director while the owner has connections. Returns the time until it has all of them, and the greatest delay
/// of the owner's heartbeats in that time and in as much time afterwards.
fn join_lvsd(connections: u16) -> (Duration, [Duration; 2]) {
    let mut cluster = with_connections(Program::Lvsd, connections);
    let heartbeats = Heartbeats::capture(&cluster);
    let (begin, start) = (SystemTime::now(), Instant::now());
    cluster.launch(1);
    harness::wait::until("the director has all connections", || cluster.connections(1) >= connections.into());
    let time = start.elapsed();
    sleep(DELAY + time);
    let delays = [begin, begin + time + DELAY].map(|begin| {
        let interval = heartbeats.longest_interval(begin, begin + time);
        interval.saturating_sub(TIMING.heartbeat)
    });
    cluster.stop();
    (time, delays)
}

/// Starts a director while the owner has connections. Returns how many it has after a while.
fn join_keepalived(connections: u16) -> u32 {
    let mut cluster = with_connections(Program::Keepalived, connections);
    cluster.launch(1);
    sleep(JOIN);
    let synchronised = cluster.connections(1);
    cluster.stop();
    synchronised
}

/// Starts two directors, and creates connections.
fn with_connections(program: Program, connections: u16) -> Cluster {
    let cluster = Cluster::start(program, &[0, 2]);
    cluster.send_datagrams(connections);
    sleep(DELAY);
    cluster
}
