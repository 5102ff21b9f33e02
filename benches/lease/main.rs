//! The times with two owners and with none after a director is cut off, killed or frozen, for lvsd and keepalived in
//! the same network: `./scripts/bench lease`.
//!
//! `LVSD_ROUNDS=5` repeats each fault five times instead of twenty.

#![expect(clippy::indexing_slicing, reason = "the sizes are known")]

use std::error::Error;
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::failover::cluster::Cluster;
use common::failover::daemon::{Program, Timing};
use common::failover::packet_filter;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

const ROUNDS: u32 = 20;
const TIMING: Timing = Timing { heartbeat: Duration::from_millis(100), deadtime: Duration::from_millis(300) };

/// A fault of the owner.
struct Fault {
    name: &'static str,
    begin: fn(&mut Cluster),
    lasts: Duration,
    end: fn(&mut Cluster),
}

const FAULTS: [Fault; 5] = [
    Fault {
        name: "cut off",
        begin: |cluster| packet_filter::isolate(&cluster.first().node),
        lasts: Duration::from_secs(1),
        end: |cluster| packet_filter::reconnect(&cluster.first().node),
    },
    Fault {
        name: "SIGKILL, restarted after 2 s",
        begin: |cluster| signal(cluster, Signal::SIGKILL),
        lasts: Duration::from_secs(2),
        end: |cluster| cluster.start_again(),
    },
    Fault {
        name: "SIGSTOP for 0.2 s",
        begin: |cluster| signal(cluster, Signal::SIGSTOP),
        lasts: Duration::from_millis(200),
        end: |cluster| signal(cluster, Signal::SIGCONT),
    },
    Fault {
        name: "SIGSTOP for 2 s",
        begin: |cluster| signal(cluster, Signal::SIGSTOP),
        lasts: Duration::from_secs(2),
        end: |cluster| signal(cluster, Signal::SIGCONT),
    },
    Fault {
        name: "nft flush ruleset",
        begin: |cluster| drop(cluster.first().node.run(["nft", "flush", "ruleset"])),
        lasts: Duration::from_millis(200),
        end: |_| {},
    },
];

/// Sends a signal to all processes of the first director's daemon.
fn signal(cluster: &Cluster, signal: Signal) {
    killpg(Pid::from_raw(cluster.first().process().cast_signed()), signal).expect("a running daemon");
}

/// The results of one fault.
struct Figures {
    /// The time with two owners in all rounds.
    two_owners: Duration,
    /// The longest time without an answer in each round, sorted.
    gaps: Vec<Duration>,
}

fn main() -> Result<(), Box<dyn Error>> {
    if std::env::var_os("LVSD_LAB").is_none() {
        return Err("this benchmark needs the guest: ./scripts/bench lease".into());
    }
    let rounds = match std::env::var("LVSD_ROUNDS") {
        Ok(rounds) => rounds.parse()?,
        Err(_) => ROUNDS,
    };
    println!("three directors, one VIP, heartbeats every 100 ms, deadtime 300 ms; {rounds} rounds each\n");
    println!("{:<30}{:>26}{:>32}", "", "two owners, in all", "no answer: median, longest");
    println!("{:<30}{:>13}{:>13}{:>16}{:>16}", "", "lvsd", "keepalived", "lvsd", "keepalived");
    let [ours, theirs] = Program::ALL.map(|program| measure(program, rounds));
    for ((fault, ours), theirs) in FAULTS.iter().zip(ours).zip(theirs) {
        let two_owners = |figures: &Figures| format!("{} ms", figures.two_owners.as_millis());
        let gap = |Figures { gaps, .. }: &Figures| {
            let [median, longest] = [gaps.len() / 2, gaps.len() - 1].map(|index| gaps[index].as_millis());
            format!("{median}, {longest} ms")
        };
        println!(
            "{:<30}{:>13}{:>13}{:>16}{:>16}",
            fault.name,
            two_owners(&ours),
            two_owners(&theirs),
            gap(&ours),
            gap(&theirs)
        );
    }
    Ok(())
}

fn measure(program: Program, rounds: u32) -> Vec<Figures> {
    let mut cluster = Cluster::start(program, &TIMING);
    let figures = FAULTS.iter().map(|fault| {
        let mut figures = Figures { two_owners: Duration::ZERO, gaps: Vec::new() };
        for round in 0..rounds {
            // Each round begins at a different time after a heartbeat.
            sleep(TIMING.heartbeat * round / rounds);
            let (watcher, moment) = (cluster.watch_arp(), Instant::now());
            (fault.begin)(&mut cluster);
            sleep(fault.lasts);
            (fault.end)(&mut cluster);
            cluster.until_settled();
            figures.two_owners += watcher.stop().two_owners();
            figures.gaps.push(cluster.probe.since(moment).gap);
        }
        figures.gaps.sort_unstable();
        figures
    });
    let figures = figures.collect();
    cluster.stop();
    figures
}
