//! Two directors: the one that reaches the ping host has quorum.

use harness::three_directors::{BOTH_WAYS, ThreeDirectors, VIPS, config, without_third};
use harness::wait::until;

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

    // The documentation warns of this case: both directors reach the ping host, but not each other.
    let watcher = cluster.watch_arp();
    cluster.drop_heartbeats(0, BOTH_WAYS);
    until("both directors have the VIP", || cluster.owners() == [0, 1]);
    until("both directors answer", || watcher.take_most_owners() == 2);
    cluster.restore_heartbeats();
    cluster.until_settled();
    until("one director has the VIP", || cluster.owners() == [0]);
    assert!(!watcher.stop().two_owners().is_zero());
}
