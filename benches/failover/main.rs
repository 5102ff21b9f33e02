//! The time without an answer when a director is cut off or stopped, and the time with two owners when heartbeats are
//! lost, for lvsd and keepalived in the same network: `./scripts/bench failover`.
//!
//! The directors themselves echo datagrams, so the results contain only the time in which the VIP moves.

#![expect(clippy::indexing_slicing, reason = "the sizes are known")]

mod cluster;
mod daemon;
#[path = "../../tests/lab/harness"]
#[expect(dead_code, reason = "the packet tests need more")]
mod harness {
    pub(crate) mod arp_watcher;
    pub(crate) mod background;
    pub(crate) mod network;
    pub(crate) mod probe_client;
    pub(crate) mod wait;
}
mod packet_filter;
#[path = "../common/process.rs"]
#[expect(dead_code, reason = "other benchmarks also measure memory")]
mod process;
mod realserver;
mod report;
mod udp_probe;

use std::error::Error;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use cluster::Cluster;
use daemon::{Program, Timing};
use process::{processor_time, with_descendants};
use udp_probe::Interruption;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Each cut happens at a different time after the latest heartbeat, up to one interval later.
const CUTS: u32 = 15;
const STOPS: usize = 5;
/// How long heartbeats are lost.
const HEARTBEAT_LOSS: Duration = Duration::from_secs(8);
/// The period in which heartbeats and processor time are measured without faults.
const IDLE: Duration = Duration::from_secs(10);

const TIMINGS: [Timing; 2] = [
    Timing { heartbeat: Duration::from_millis(100), deadtime: Duration::from_millis(300) },
    Timing { heartbeat: Duration::from_millis(30), deadtime: Duration::from_millis(90) },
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
    /// The share of a processor that the owner's daemon uses without faults.
    idle_cpu: f64,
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
    println!(
        "three directors, one VIP, a datagram every 2 ms; median of {CUTS} cuts and {STOPS} stops (least..most)\n"
    );
    for timing in &TIMINGS {
        let [ours, theirs] = Program::ALL.map(|program| measure(program, timing));
        report::print(timing, &ours?, &theirs?);
    }
    Ok(())
}

fn measure(program: Program, timing: &Timing) -> Outcome<Figures> {
    let mut cluster = Cluster::start(program, timing);
    let (heartbeat_bytes, idle_cpu) = idle(&cluster)?;
    let cut = (0..CUTS).map(|number| cut(&cluster, timing.heartbeat * number / CUTS)).collect();
    let (stop, requests) = stops(&mut cluster);
    let two_owners = lose_heartbeats(&cluster);
    cluster.stop();
    Ok(Figures { cut, stop, requests, two_owners, heartbeat_bytes, idle_cpu })
}

fn idle(cluster: &Cluster) -> Outcome<(f64, f64)> {
    let nodes = || cluster.directors.iter().map(|director| &director.node);
    let sent = || nodes().map(packet_filter::sent_bytes).sum::<u64>();
    let processes = with_descendants(cluster.first().process());
    let work = || processes.iter().copied().map(processor_time).sum::<Outcome<Duration>>();
    nodes().for_each(|node| packet_filter::count_sent(node, &packet_filter::HEARTBEATS));
    let (began, before, worked) = (Instant::now(), sent(), work()?);
    sleep(IDLE);
    let (worked, after, elapsed) = (work()?.saturating_sub(worked), sent(), began.elapsed().as_secs_f64());
    Ok((f64::from(u32::try_from(after - before)?) / elapsed, worked.div_duration_f64(IDLE)))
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
    (stops, Requests { answered: results.count(), failed: results.failed })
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

/// [`network`] needs this function to capture packets, which no benchmark does.
fn runtime() -> &'static tokio::runtime::Runtime {
    unreachable!("no packets are captured")
}
