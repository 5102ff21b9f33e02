//! A VIP waits for the copy of its connections. A slow link stands for a large table.

use std::time::Duration;

use harness::flood::{TrafficGenerator, Visit};
use harness::three_directors::{NAMES, ThreeDirectors, VIP, accept_all, drop_packets};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::sync::established;

/// Their records of 36 bytes take 22 s on the slow link. One message takes 0.8 s, and a stream fails after 3 s of silence.
const CONNECTIONS: u32 = 15_000;

/// Returns a cluster whose preferred director is stopped, and has none of the second director's connections.
fn start() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    cluster.run(0, ["node", "standby", NAMES[2]]);
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    let service = format!("{VIP}:80");
    until("the service answers", || cluster.client.request(&service).is_ok());
    TrafficGenerator::new(&cluster.router, &cluster.realservers, &service).fill(
        Visit::Idle,
        CONNECTIONS,
        5_000,
    );
    cluster.nodes[1].run("tc qdisc add dev eth1 root netem rate 200kbit".split(' '));
    drop_packets(&cluster.nodes[1], "input", "ip saddr 192.168.71.21 tcp dport 694");
    cluster
}

fn until_status_shows_progress(cluster: &ThreeDirectors) {
    until("the status shows the progress", || {
        let nodes = cluster.status(0).cluster.unwrap().nodes;
        nodes[0].not_ready.as_ref().is_some_and(|why| why.contains("connections copied"))
    });
}

#[test]
fn a_return_waits_for_more_than_a_minute_while_the_copy_advances() {
    let mut cluster = start();
    drop_packets(&cluster.nodes[0], "output", "tcp dport 694");
    cluster.start_again(0);
    throughout(Duration::from_secs(45), "the VIP stays without a stream", || cluster.has_vip(1));
    accept_all(&cluster.nodes[0]);
    throughout(Duration::from_secs(19), "the VIP stays during the copy", || cluster.has_vip(1));
    cluster.until_owner(0);
    // The rest of an unfinished copy must not arrive during the listing.
    drop_packets(&cluster.nodes[0], "input", "tcp sport 694");
    let copied = u32::try_from(established(&cluster, 0).len()).unwrap();
    assert!(copied >= CONNECTIONS, "the VIP has returned with {copied} connections");
}

#[test]
fn commands_wait_for_a_copy_and_show_its_progress() {
    let mut cluster = start();
    cluster.run(1, ["node", "standby", NAMES[0]]);
    cluster.start_again(0);
    until_status_shows_progress(&cluster);

    let online = cluster.directors[0].expect_exit(0, "node online");
    assert!(online.contains("web moves to litsha21 when that is ready ("), "{online}");
    assert!(cluster.has_vip(1));

    let standby = cluster.directors[0].expect_exit(0, "node standby litsha22");
    assert!(standby.contains("warning: litsha21 was not ready after 5 s ("), "{standby}");
    assert!(standby.contains("connections copied"), "{standby}");
    cluster.until_owner(0);
}
