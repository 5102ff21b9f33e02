//! lvsd's gaps at a stop, a return and an isolation. Runs with the counted and with the real clock differ by what the emulator adds.

use std::time::{Duration, Instant};

use common::failover::cluster::Cluster;
use common::failover::daemon::{Program, Timing};
use common::failover::packet_filter;
use nix::sys::signal::Signal;

use crate::report;

const ROUNDS: usize = 3;

type Move = fn(&mut Cluster);

const MOVES: [(&str, Move); 3] = [
    ("stopped", |cluster| {
        cluster.signal(Signal::SIGTERM);
        cluster.until_moved();
    }),
    ("returned", Cluster::start_again),
    ("cut off", |cluster| {
        packet_filter::isolate(&cluster.first().node);
        cluster.until_moved();
    }),
];

/// The gaps of one kind of move.
#[derive(Default)]
struct Gaps {
    udp: Vec<Duration>,
    /// These also contain the client's timeout of 300 ms if a SYN is lost.
    http: Vec<Duration>,
}

pub(crate) fn run(timing: &Timing) {
    println!("\nlvsd with {}; gaps of {ROUNDS} rounds in ms", report::timers(timing));
    println!("  {:<12}{:<20}HTTP", "", "UDP");
    for ((name, _), gaps) in MOVES.into_iter().zip(measure(timing)) {
        let [udp, http] = [gaps.udp, gaps.http].map(|gaps| report::spread(&report::sorted(&gaps)));
        println!("  {name:<12}{udp:<20}{http}");
    }
}

fn measure(timing: &Timing) -> [Gaps; 3] {
    let mut cluster = Cluster::start(Program::Lvsd, timing);
    let mut all = <[Gaps; 3]>::default();
    for _ in 0..ROUNDS {
        for ((_, move_vip), gaps) in MOVES.into_iter().zip(&mut all) {
            let client = cluster.send_requests_with_short_timeout();
            client.wait_for_answers(1);
            let moment = Instant::now();
            move_vip(&mut cluster);
            client.wait_for_answers(1);
            gaps.http.push(client.stop().longest_gap());
            gaps.udp.push(cluster.probe.since(moment).gap);
        }
        packet_filter::reconnect(&cluster.first().node);
        cluster.until_settled();
    }
    cluster.stop();
    all
}
