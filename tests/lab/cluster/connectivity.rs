//! The VIP moves to the director that reaches most ping hosts and realservers. It stays if nobody reaches them.

use std::fs;
use std::time::Duration;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, accept_all, config, drop_packets};
use harness::wait::{throughout, until};
use lvsd::status::cluster::{Cluster, Connectivity};

use crate::realservers::monitors::programs::Programs;

/// A VIP without a preferred director.
const VIPS: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24"]
interface = "eth0"
"#;

/// Longer than the difference between the times at which directors notice the same failure.
const DAMPEN: Duration = Duration::from_secs(3);

const ALL: Connectivity = Connectivity { pings: 1, realservers: 2 };

fn file() -> String {
    let ping = format!("ping = {{ hosts = [\"192.168.71.1\"], dampen = \"{}s\" }}\n", DAMPEN.as_secs());
    config(&format!("{CLUSTER}{ping}"), VIPS).replace("interval = \"2s\"", "interval = \"500ms\"")
}

fn cluster_status(cluster: &ThreeDirectors) -> Cluster {
    cluster.status(0).cluster.expect("a cluster")
}

fn until_all_reach(cluster: &ThreeDirectors, reach: Connectivity) {
    until(&format!("all nodes have {reach:?}"), || {
        cluster_status(cluster).nodes.iter().all(|node| node.connectivity == reach)
    });
}

/// Waits until another director owns the VIP. Connectivity must be the only reason.
fn until_moved(cluster: &ThreeDirectors, before: usize) -> usize {
    until("another director has the VIP", || matches!(cluster.owners()[..], [owner] if owner != before));
    let owner = cluster.owners()[0];
    let why = format!("moved from {} to {}, because {0} has worse connectivity", NAMES[before], NAMES[owner]);
    until(&why, || cluster.has_event(owner, "vip_moved", &why));
    assert!(!cluster.has_event(before, "vip_fault", ""), "{:?}", cluster.directors[before].events());
    assert!(!cluster.has_event(before, "lease_expired", ""), "{:?}", cluster.directors[before].events());
    owner
}

#[test]
fn the_vip_moves_to_the_best_connected_director() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&file());
    until("one director has the VIP", || cluster.owners().len() == 1);
    until_all_reach(&cluster, ALL);
    let first = cluster.owners()[0];
    let watcher = cluster.watch_arp();

    drop_packets(&cluster.nodes[first], "output", "ip daddr 192.168.71.1 meta l4proto icmp");
    let second = until_moved(&cluster, first);
    accept_all(&cluster.nodes[first]);
    until_all_reach(&cluster, ALL);

    drop_packets(&cluster.router, "input", "meta l4proto icmp");
    until_all_reach(&cluster, Connectivity { pings: 0, ..ALL });
    throughout(DAMPEN + Duration::from_secs(1), "the VIP stays while nobody reaches the router", || {
        cluster.owners() == [second]
    });
    accept_all(&cluster.router);
    until_all_reach(&cluster, ALL);
    assert_eq!(cluster.owners(), [second]);

    drop_packets(&cluster.nodes[second], "output", "tcp dport 80");
    until_moved(&cluster, second);
    watcher.assert_one_owner();

    let view = || cluster.status(second).cluster.expect("a cluster");
    cluster.drop_heartbeats(second, &["input", "output"]);
    until("the director hears no other node", || view().votes == 1);
    assert_eq!(view().cut_off, None, "the router answers");
    drop_packets(&cluster.router, "input", "meta l4proto icmp");
    until("the director knows that it is cut off", || {
        view().cut_off.is_some_and(|it| it.ping_hosts == 1 && it.realservers > 0)
    });
}

/// Fails on the directors whose addresses are the names of files.
const MONITOR: &str = r#"#!/bin/sh
own=$(ip -brief address show eth0 | grep -o '192\.168\.71\.2[123]/')
test ! -e "${0%/*}/results/${own%/}"
"#;

#[test]
fn the_vip_leaves_a_director_whose_monitor_fails() {
    let programs = Programs::new();
    let program = programs.add("monitor", MONITOR);
    let monitor = format!(
        "monitor = {{ type = 'exec', command = '{}', interval = '500ms', fall = 2 }}\n\n[[vip]]",
        program.display()
    );
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&file().replacen("\n[[vip]]", &monitor, 1));
    until("one director has the VIP", || cluster.owners().len() == 1);
    until_all_reach(&cluster, Connectivity { pings: 2, ..ALL });
    let first = cluster.owners()[0];
    let failures = [0, 1, 2].map(|index| programs.result(&format!("192.168.71.2{}", index + 1)));

    fs::write(&failures[first], "").unwrap();
    let second = until_moved(&cluster, first);
    assert!(cluster.has_event(first, "connectivity_changed", "EXEC_FAIL exit status 1"));

    for failure in &failures {
        fs::write(failure, "").unwrap();
    }
    until_all_reach(&cluster, ALL);
    throughout(DAMPEN + Duration::from_secs(1), "the VIP stays while the monitor fails everywhere", || {
        cluster.owners() == [second]
    });
}
