//! An owner that loses packets does not take the silence of a realserver for its death.

use std::time::Duration;

use harness::three_directors::{ThreeDirectors, VIPS, accept_all, config, drop_packets, with_witness};
use harness::wait::{throughout, until};

use crate::realservers::dead_realservers::connection_to;

/// Longer than the owner waits for an answer, or for a move of the VIP.
const WAIT: Duration = Duration::from_secs(12);

/// The owner loses the packets of one realserver, and those of the standby that match `lost`. The witness preserves its majority.
fn assert_connection_survives(lost: &str) {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness(), VIPS));
    cluster.until_settled();
    let mut connection = connection_to(&cluster.client, "192.168.71.205:80", "rs1");
    let owner = &cluster.nodes[0];
    for standby in ["192.168.68.202", "192.168.71.22"] {
        drop_packets(owner, "input", &format!("ip saddr {standby} {lost}"));
    }
    let is_kept = || !cluster.has_event(0, "connections_expired", "");
    throughout(WAIT / 2, "the loss alone ends nothing", is_kept);
    drop_packets(owner, "input", "ip saddr 192.168.71.220");
    until("the realserver is down", || cluster.has_event(0, "realserver_down", ""));
    throughout(WAIT, "its connections are kept", is_kept);
    accept_all(owner);
    cluster.until_settled();
    connection.request().unwrap();
}

#[test]
fn connections_are_kept_while_the_standby_cannot_be_asked() {
    assert_connection_survives("meta l4proto tcp");
}

#[test]
fn connections_are_kept_while_the_standby_looks_dead_now_and_then() {
    assert_connection_survives("udp dport 694 numgen inc mod 8 != 0");
}
