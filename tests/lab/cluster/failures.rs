//! Failures of networks and directors: the VIP's owner afterwards, the time without an answer to clients, and whether
//! there were two owners.

use std::time::Duration;

use harness::network::Node;
use harness::three_directors::{BOTH_WAYS, ThreeDirectors, drop_packets};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

struct Case {
    name: &'static str,
    begin: fn(&mut ThreeDirectors),
    expected: ExpectedOwner,
    end: fn(&mut ThreeDirectors),
}

/// The owner of the VIP during a failure. The first director owned it before.
#[derive(Clone, Copy)]
enum ExpectedOwner {
    /// The VIP stays.
    Same,
    /// Another director takes the VIP over.
    Other,
    Nobody,
    /// Any director or nobody, for this long.
    Any(Duration),
}

/// How long to watch a case in which nothing should change.
const WATCHED: Duration = Duration::from_secs(4);

const NETWORK: &[Case] = &[
    Case {
        name: "all links of the owner cut",
        begin: |cluster| cluster.cut_off(0),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.reconnect(0),
    },
    Case {
        name: "power off: frozen, and its links cut",
        begin: |cluster| {
            cluster.directors[0].signal(Signal::SIGSTOP);
            cluster.cut_off(0);
        },
        expected: ExpectedOwner::Other,
        end: |cluster| {
            // After a power failure, a machine starts without the VIP.
            cluster.directors[0].signal(Signal::SIGCONT);
            until("the director has released the VIP", || !cluster.has_vip(0));
            cluster.reconnect(0);
        },
    },
    Case {
        name: "the owner's heartbeat link cut",
        begin: |cluster| cluster.nodes[0].eth(1).cut(),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.nodes[0].eth(1).restore(),
    },
    Case {
        name: "the owner's uplink cut",
        begin: |cluster| cluster.nodes[0].eth(0).cut(),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.nodes[0].eth(0).restore(),
    },
    Case {
        name: "the uplink of another cut",
        begin: |cluster| cluster.nodes[1].eth(0).cut(),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.nodes[1].eth(0).restore(),
    },
    Case {
        name: "all heartbeats to the owner lost",
        begin: |cluster| cluster.drop_heartbeats(0, &["input"]),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "all heartbeats from the owner lost",
        begin: |cluster| cluster.drop_heartbeats(0, &["output"]),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "the owner's heartbeats lost, clients reach everybody",
        begin: |cluster| cluster.drop_heartbeats(0, BOTH_WAYS),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "partition {1,2} | {3}",
        begin: |cluster| cluster.drop_heartbeats(2, BOTH_WAYS),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "partition {1} | {2} | {3}",
        begin: |cluster| (0..3).for_each(|index| cluster.drop_heartbeats(index, BOTH_WAYS)),
        expected: ExpectedOwner::Nobody,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "heartbeats from a follower to the owner lost",
        begin: |cluster| drop_packets(&cluster.nodes[0], "input", &heartbeats_from(follower(cluster))),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "heartbeats from the owner to a follower lost",
        begin: |cluster| drop_packets(&cluster.nodes[follower(cluster)], "input", &heartbeats_from(0)),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "the owner's heartbeats lost on its uplink alone",
        begin: |cluster| lose_heartbeats_on(&cluster.nodes[0], "eth0"),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.restore_heartbeats(),
    },
    Case {
        name: "the heartbeats of another lost on one link alone",
        begin: |cluster| lose_heartbeats_on(&cluster.nodes[1], "eth1"),
        expected: ExpectedOwner::Same,
        end: |cluster| cluster.restore_heartbeats(),
    },
];

/// Failures of machines and daemons, and operator commands.
const MACHINE: &[Case] = &[
    Case {
        name: "the clock an hour ahead",
        begin: |cluster| cluster.step_clock(3600),
        expected: ExpectedOwner::Same,
        end: ThreeDirectors::restore_clock,
    },
    Case {
        name: "the clock an hour back",
        begin: |cluster| cluster.step_clock(-3600),
        expected: ExpectedOwner::Same,
        end: ThreeDirectors::restore_clock,
    },
    Case {
        name: "30 % loss at the owner",
        begin: |cluster| (0..2).for_each(|link| cluster.nodes[0].eth(link).loss(30)),
        expected: ExpectedOwner::Any(WATCHED.saturating_mul(4)),
        end: |cluster| cluster.reconnect(0),
    },
    Case {
        name: "all directors stopped and started",
        begin: |cluster| cluster.restart_all(Signal::SIGTERM),
        expected: ExpectedOwner::Any(Duration::ZERO),
        end: |_| {},
    },
    // A killed daemon leaves its address behind until it starts again.
    Case {
        name: "all directors killed and started",
        begin: |cluster| cluster.restart_all(Signal::SIGKILL),
        expected: ExpectedOwner::Any(Duration::ZERO),
        end: |_| {},
    },
    Case {
        name: "standby and online",
        begin: |cluster| cluster.run(0, ["node", "standby"]),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.run(0, ["node", "online"]),
    },
    Case {
        name: "moved by hand and back",
        begin: |cluster| cluster.run(2, ["vip", "move", "web", "litsha22"]),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.run(1, ["vip", "release", "web"]),
    },
    Case {
        name: "graceful stop and fail-back",
        begin: |cluster| cluster.stop(0, Signal::SIGTERM),
        expected: ExpectedOwner::Other,
        end: |cluster| cluster.start_again(0),
    },
];

/// Returns a director that is neither the owner nor the DC. The owner needs traffic in both directions with the DC.
fn follower(cluster: &ThreeDirectors) -> usize {
    if cluster.until_dc(&[0, 1, 2]) == 1 { 2 } else { 1 }
}

/// Returns a filter for the heartbeats of one director.
fn heartbeats_from(index: usize) -> String {
    let number = index + 1;
    format!("ip saddr {{ 192.168.68.20{number}, 192.168.71.2{number} }} udp dport 694")
}

/// Drops a director's heartbeats on one link, which keeps its carrier.
fn lose_heartbeats_on(node: &Node, interface: &str) {
    drop_packets(node, "input", &format!("iifname {interface} udp dport 694"));
    drop_packets(node, "output", &format!("oifname {interface} udp dport 694"));
}

#[test]
fn the_vip_has_one_owner_despite_network_failures() {
    run(ThreeDirectors::new(), NETWORK);
}

#[test]
fn the_vip_has_one_owner_despite_director_failures() {
    // This test runs alone (.config/nextest.toml), since it changes the guest's clock.
    run(ThreeDirectors::new(), MACHINE);
}

fn run(mut cluster: ThreeDirectors, cases: &[Case]) {
    cluster.start();
    cluster.until_settled();
    let mut table = Vec::new();
    for case in cases {
        let (watcher, probe) = (cluster.watch_arp(), cluster.probe());
        probe.wait_for_answers(10);
        (case.begin)(&mut cluster);
        match case.expected {
            ExpectedOwner::Same => throughout(WATCHED, case.name, || cluster.has_vip(0)),
            // A frozen director keeps its address, but nobody reaches it.
            ExpectedOwner::Other => until(case.name, || cluster.has_vip(1) || cluster.has_vip(2)),
            ExpectedOwner::Nobody => until(case.name, || cluster.owners().is_empty()),
            ExpectedOwner::Any(duration) => throughout(duration, case.name, || cluster.owners().len() <= 1),
        }
        let served = matches!(case.expected, ExpectedOwner::Same | ExpectedOwner::Other);
        if served {
            probe.wait_for_answers(20);
        }
        let gap = probe.gap_so_far();
        (case.end)(&mut cluster);
        cluster.until_settled();
        probe.wait_for_answers(20);
        let (results, seen) = (probe.stop(), watcher.stop());
        let gap = if served { format!("{:>6} ms", gap.as_millis()) } else { "-".to_owned() };
        table.push(format!(
            "{:<55} {gap:>10} {:>7} ms {:>9} ms",
            case.name,
            results.longest_gap().as_millis(),
            seen.two_owners().as_millis()
        ));
        assert!(seen.two_owners().is_zero(), "{}: {seen:?}", case.name);
    }
    println!("{:<55} {:>10} {:>10} {:>12}", "", "gap", "in all", "two owners");
    for line in table {
        println!("{line}");
    }
}
