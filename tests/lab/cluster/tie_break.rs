//! Two directors: the one that reaches the ping host has quorum.

use std::time::Duration;

use harness::three_directors::{
    BOTH_WAYS, ThreeDirectors, VIPS, accept_all, config, drop_packets, without_third,
};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

/// The first two directors, with the router as their ping host.
fn two() -> String {
    without_third() + "tie_break = \"ping\"\nping = { hosts = [\"192.168.71.1\"] }\n"
}

#[test]
fn the_director_that_reaches_the_ping_host_keeps_quorum() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_first(2, &config(&two(), VIPS));
    cluster.until_settled();

    let watcher = cluster.watch_arp();
    cluster.cut_off(0);
    until("only the second director has the VIP", || cluster.owners() == [1]);
    cluster.reconnect(0);
    cluster.until_settled();
    watcher.assert_one_owner();

    cluster.cut_off(1);
    until("the first director has quorum alone", || {
        let view = cluster.status(0).cluster.expect("a cluster");
        view.quorate && view.votes == 1 && cluster.owners() == [0]
    });
    cluster.reconnect(1);
    cluster.until_settled();

    let watcher = cluster.watch_arp();
    cluster.drop_heartbeats(0, BOTH_WAYS);
    until("the standby decides alone", || decides_alone(&cluster, 1));
    throughout(Duration::from_secs(2), "the owner's claims are a veto", || cluster.owners() == [0]);
    assert!(cluster.status(1).cluster.unwrap().pair.unwrap().divided);
    watcher.assert_one_owner();

    // The documentation warns of this case: both directors reach the ping host, but nothing passes between them.
    let watcher = cluster.watch_arp();
    isolate_ports(&cluster, true);
    until("both directors have the VIP", || cluster.owners() == [0, 1]);
    until("both directors answer", || watcher.take_most_owners() == 2);
    isolate_ports(&cluster, false);
    until("one director gives way", || cluster.owners() == [0]);
    assert!(!watcher.stop().two_owners().is_zero());
}

/// A settled pair whose first director owns the VIP.
fn pair() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::new();
    cluster.start_first(2, &config(&two(), VIPS));
    cluster.until_settled();
    cluster
}

fn isolate_ports(cluster: &ThreeDirectors, is_isolated: bool) {
    cluster.nodes.iter().for_each(|node| node.eth(0).set_isolated(is_isolated));
}

fn decides_alone(cluster: &ThreeDirectors, index: usize) -> bool {
    cluster.status(index).cluster.is_some_and(|view| view.quorate && view.votes == 1)
}

#[test]
fn the_owner_keeps_the_vip_when_a_standby_returns_that_has_decided_alone() {
    let cluster = pair();
    let releases =
        || cluster.directors[0].events().iter().filter(|event| event.kind == "vip_released").count();
    let releases_before = releases();

    cluster.cut_off(1);
    until("the standby has missed its partner", || cluster.has_event(1, "node_dead", ""));
    cluster.reconnect(1);
    cluster.until_settled();
    assert_eq!(releases(), releases_before, "after a lost carrier");

    isolate_ports(&cluster, true);
    cluster.drop_heartbeats(1, BOTH_WAYS);
    until("both directors have the VIP", || cluster.owners() == [0, 1]);
    cluster.restore_heartbeats();
    until("one director has the VIP", || cluster.owners().len() == 1);
    isolate_ports(&cluster, false);
    cluster.until_settled();
    assert_eq!(releases(), releases_before, "after two owners");
}

#[test]
fn a_standby_that_starts_without_a_network_listens_before_it_decides_alone() {
    let mut cluster = pair();
    cluster.stop(1, Signal::SIGKILL);
    cluster.drop_heartbeats(0, BOTH_WAYS);
    drop_packets(&cluster.nodes[1], "output", "icmp type echo-request");
    cluster.start_again(1);
    until("the ping host is missing", || cluster.has_event(1, "connectivity_changed", "down"));

    accept_all(&cluster.nodes[1]);
    until("the standby decides alone", || decides_alone(&cluster, 1));
    let events = cluster.directors[1].events();
    let last = |kind| events.iter().filter(|event| event.kind == kind).map(|event| event.at).max().unwrap();
    let listened = last("dc_elected").duration_since(last("connectivity_changed"));
    assert!(listened.as_millis() >= 900, "{listened:?}");
}
