//! The directors that stay keep their streams while other nodes join and leave.

use std::{fs, thread};

use harness::flood::{TrafficGenerator, Visit};
use harness::members::{ALONE, Machine};
use harness::three_directors::{NAMES, ThreeDirectors, VIP, with_witness};
use harness::wait::until;
use lvsd::status::Status;
use lvsd::status::cluster::SyncState;

use crate::cluster::sync::established;

fn has_connections_of(node: &str, status: Status) -> bool {
    let node = status.cluster.unwrap().nodes.into_iter().find(|it| it.name == node);
    node.and_then(|it| it.sync).is_some_and(|it| it.received.state == SyncState::Complete)
}

/// Gives the first director so many connections that their copy takes longer than a command.
fn add_connections(cluster: &ThreeDirectors) {
    cluster.until_owner(0);
    let service = format!("{VIP}:80");
    until("the service answers", || cluster.client.request(&service).is_ok());
    TrafficGenerator::new(&cluster.router, &cluster.realservers, &service).fill(Visit::Idle, 4096, 10_000);
}

#[test]
fn a_change_of_members_copies_no_connections_between_the_others() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let services = ALONE.replace("'eth0'", "'eth0'\nprefer = { litsha21 = 200 }");
    cluster.start_with(&(with_witness() + &services));
    cluster.until_settled();
    cluster.allow_apply();
    until("the directors are synchronised", || has_connections_of(NAMES[1], cluster.status(0)));
    let since = || cluster.status(0).cluster.unwrap().nodes[1].sync.as_ref().unwrap().received.since;
    let (before, director) = (since(), &cluster.directors[0]);
    let former_file = fs::read_to_string(director.config()).unwrap();
    let failures = || director.events().iter().filter(|it| it.kind == "sync_failed").count();
    let failures_before = failures();

    let mut new = Machine::new(&cluster, 4);
    new.join(director, "");
    until("the new director is synchronised", || {
        has_connections_of(&new.name, cluster.status(0)) && has_connections_of(NAMES[0], new.status())
    });
    cluster.run(0, ["cluster", "remove", NAMES[2]]);
    for kind in ["node_added", "voters_changed", "node_removed"] {
        assert!(cluster.has_event(0, kind, ""), "{kind}");
    }
    assert_eq!(since().duration_since(before).as_secs(), 0, "the stream has started again");

    add_connections(&cluster);
    let standby = &cluster.directors[1];
    let answer = thread::scope(|scope| {
        let command = scope.spawn(|| standby.expect_exit(0, "cluster rotate-key"));
        // Like an open status page, these requests leave a recent status from before the end of the copy.
        until("the command has ended", || {
            cluster.status(1);
            command.is_finished()
        });
        command.join().unwrap()
    });
    assert!(has_connections_of(NAMES[0], cluster.status(1)), "the command has not waited for the new copy");
    assert!(established(&cluster, 1).len() > 2000);
    assert_eq!(answer.lines().count(), 1, "{answer}");
    assert!(since().duration_since(before).as_secs() > 0, "the stream still has the former key");
    assert_eq!(failures(), failures_before);

    director.write(&former_file);
    let refusal = director.expect_exit(1, "reload");
    assert!(refusal.contains("lvsd cluster join"), "{refusal}");
}
