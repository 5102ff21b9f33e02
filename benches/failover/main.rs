//! The time without an answer when a director is cut off or stopped, and the time with two owners when heartbeats are
//! lost, for lvsd and keepalived in the same network: `./scripts/bench failover [ROW...]`.
//!
//! The directors themselves echo datagrams, so the results contain only the time in which the VIP moves.

#![expect(clippy::indexing_slicing, reason = "the sizes are known")]

mod moves;
mod report;

use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::failover::cluster::Cluster;
use common::failover::daemon::{Program, Timing};
use common::failover::packet_filter;
use common::failover::udp_probe::Interruption;
use common::rows;
use nix::sys::signal::Signal;

/// Each cut happens at a different time after the latest heartbeat, up to one interval later.
const CUTS: u32 = 15;
const STOPS: usize = 5;
/// How long heartbeats are lost.
const HEARTBEAT_LOSS: Duration = Duration::from_secs(8);
/// The period in which heartbeats are counted without faults.
const IDLE: Duration = Duration::from_secs(10);

const FAST: Timing = Timing { heartbeat: Duration::from_millis(100), deadtime: Duration::from_millis(300) };
const FASTEST: Timing = Timing { heartbeat: Duration::from_millis(30), deadtime: Duration::from_millis(90) };
/// The defaults of `keepalive` and `deadtime`.
const LVSD_DEFAULT: Timing =
    Timing { heartbeat: Duration::from_millis(200), deadtime: Duration::from_secs(1) };
/// The default of `advert_int`.
const KEEPALIVED_DEFAULT: Timing = Timing { heartbeat: Duration::from_secs(1), ..LVSD_DEFAULT };

const ROWS: [(&str, fn()); 4] = [
    ("100ms", || with_same_timers(&FAST)),
    ("30ms", || with_same_timers(&FASTEST)),
    ("default", with_default_timers),
    ("moves", || moves::run(&FAST)),
];

/// The results of one program with one timing.
struct Figures {
    /// After the owner was cut off.
    cut: Vec<Interruption>,
    /// After the owner's daemon was stopped.
    stop: Vec<Interruption>,
    /// HTTP requests while daemons were stopped.
    requests: Requests,
    /// The time with two owners while heartbeats were lost.
    two_owners: Duration,
    /// The size of all heartbeats per second, without faults.
    heartbeat_bytes: f64,
}

#[derive(Clone, Copy, Debug)]
struct Requests {
    answered: usize,
    failed: usize,
}

fn main() -> Outcome<()> {
    if std::env::var_os("LVSD_LAB").is_none() {
        return Err("this benchmark needs the guest: ./scripts/bench failover".into());
    }
    let rows = rows::selected(&ROWS)?;
    let clock = if rows::counts_instructions() { "counted" } else { "real" };
    println!(
        "three directors, one VIP, a datagram every 2 ms, {clock} clock; gaps are medians (least..most)"
    );
    for (_, run) in rows {
        run();
    }
    Ok(())
}

fn with_same_timers(timing: &Timing) {
    let [ours, theirs] = Program::ALL.map(|program| measure(program, timing));
    report::head(&format!("{}; {CUTS} cuts, {STOPS} stops", report::timers(timing)));
    report::print(&ours, &theirs, ["not longer than keepalived's", "at most 50 ms"]);
}

fn with_default_timers() {
    let (ours, theirs) =
        (measure(Program::Lvsd, &LVSD_DEFAULT), measure(Program::Keepalived, &KEEPALIVED_DEFAULT));
    let (timers, interval) = (report::timers(&LVSD_DEFAULT), KEEPALIVED_DEFAULT.heartbeat);
    report::head(&format!(
        "defaults: {timers}; keepalived's heartbeat {interval:?}; {CUTS} cuts, {STOPS} stops"
    ));
    report::print(&ours, &theirs, ["", ""]);
}

fn measure(program: Program, timing: &Timing) -> Figures {
    let mut cluster = Cluster::start(program, timing);
    let heartbeat_bytes = heartbeat_bytes(&cluster);
    let cut = (0..CUTS).map(|number| cut(&cluster, timing.heartbeat * number / CUTS)).collect();
    let (stop, requests) = stops(&mut cluster);
    let two_owners = lose_heartbeats(&cluster);
    cluster.stop();
    Figures { cut, stop, requests, two_owners, heartbeat_bytes }
}

fn heartbeat_bytes(cluster: &Cluster) -> f64 {
    let nodes = || cluster.directors.iter().map(|director| &director.node);
    let sent = || nodes().map(packet_filter::sent_bytes).sum::<u64>();
    nodes().for_each(|node| packet_filter::count_sent(node, &packet_filter::HEARTBEATS));
    let (began, before) = (Instant::now(), sent());
    sleep(IDLE);
    f64::from(u32::try_from(sent() - before).expect("less than 4 GB")) / began.elapsed().as_secs_f64()
}

fn cut(cluster: &Cluster, delay: Duration) -> Interruption {
    sleep(delay);
    let moment = Instant::now();
    packet_filter::isolate(&cluster.first().node);
    cluster.until_moved();
    let interruption = cluster.probe.since(moment);
    packet_filter::reconnect(&cluster.first().node);
    cluster.until_settled();
    interruption
}

/// Stops the owner's daemon and starts it again, while a client sends HTTP requests.
fn stops(cluster: &mut Cluster) -> (Vec<Interruption>, Requests) {
    let client = cluster.send_requests();
    let stops = (0..STOPS).map(|_| {
        let moment = Instant::now();
        cluster.signal(Signal::SIGTERM);
        cluster.until_moved();
        let interruption = cluster.probe.since(moment);
        cluster.start_again();
        interruption
    });
    let stops = stops.collect();
    client.wait_for_answers(1);
    let results = client.stop();
    (stops, Requests { answered: results.answered(), failed: results.failed() })
}

fn lose_heartbeats(cluster: &Cluster) -> Duration {
    let watcher = cluster.watch_arp();
    packet_filter::drop_heartbeats(&cluster.first().node);
    sleep(HEARTBEAT_LOSS);
    packet_filter::accept_heartbeats(&cluster.first().node);
    let two_owners = watcher.stop().two_owners();
    cluster.until_settled();
    two_owners
}
