//! Replication of the CIB: all directors have the same document after changes, restarts and failures.

use std::fs;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::wait::until;
use jiff::{SignedDuration, Timestamp};
use lvsd::status::cluster::Cib;
use nix::sys::signal::Signal;

const TWO_KEEPALIVES: SignedDuration = SignedDuration::from_secs(1);

/// Longer intervals than in other tests, which also suit an emulated guest.
fn slow_config() -> String {
    config(&CLUSTER.replace("\"200ms\"", "\"500ms\"").replace("\"1s\"", "\"3s\""), VIPS)
}

/// Returns the document of a director.
fn cib(cluster: &ThreeDirectors, index: usize) -> Cib {
    cluster.status(index).cluster.expect("a cluster").cib
}

/// Whether a node is in standby, according to the document that a director has saved.
fn is_standby(cluster: &ThreeDirectors, index: usize, node: usize) -> bool {
    let file = cluster.directors[index].state().with_file_name("cib-committed.toml");
    let text = fs::read_to_string(file).unwrap_or_default();
    let entry = text.split("[[node]]").skip(1).find(|entry| entry.contains(NAMES[node]));
    entry.is_some_and(|entry| entry.contains("standby = true"))
}

/// Returns the time of a director's latest event of this kind. All directors have the same clock.
fn last_event(cluster: &ThreeDirectors, index: usize, kind: &str) -> Timestamp {
    let events = cluster.directors[index].events();
    let last = events.iter().rev().find(|event| event.kind == kind);
    last.unwrap_or_else(|| panic!("{} reported no {kind}: {events:?}", NAMES[index])).at
}

#[track_caller]
fn until_all_agree(cluster: &ThreeDirectors, members: &[usize]) -> Cib {
    until("all directors have the same document", || {
        let all: Vec<Cib> = members.iter().map(|index| cib(cluster, *index)).collect();
        all.windows(2).all(|pair| pair[0].digest == pair[1].digest)
    });
    cib(cluster, members[0])
}

fn try_command(cluster: &ThreeDirectors, index: usize, word: [&str; 3]) -> (bool, String) {
    let output = cluster.directors[index].lvsd(word);
    let message = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&message).into_owned())
}

#[test]
fn changes_reach_all_directors_and_survive_restarts() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&slow_config());
    cluster.until_settled();
    let before = until_all_agree(&cluster, &[0, 1, 2]);

    cluster.run(1, ["node", "standby", NAMES[2]]);
    let message = last_event(&cluster, 1, "operator_command");
    until("all directors have the change", || {
        let reads = |index| cib(&cluster, index).version != before.version;
        (0..3).all(|index| reads(index) && last_event(&cluster, index, "cib_changed") > message)
    });
    let read = (0..3).map(|index| last_event(&cluster, index, "cib_changed")).max();
    let took = read.expect("three directors").duration_since(message);
    println!("a change reached all directors after {took:#}");
    assert!(took < TWO_KEEPALIVES, "{took:?}");
    until("all directors have the change on disk", || (0..3).all(|index| is_standby(&cluster, index, 2)));

    // All directors restart.
    cluster.restart_all(Signal::SIGKILL);
    cluster.until_owner(0);
    let kept = until_all_agree(&cluster, &[0, 1, 2]);
    assert!((0..3).all(|index| is_standby(&cluster, index, 2)), "{kept:?}");

    // One director misses a change, and the DC dies after it.
    cluster.stop(2, Signal::SIGKILL);
    let dc = cluster.until_dc(&[0, 1]);
    cluster.run(1, ["vip", "move", "web", NAMES[1]]);
    cluster.until_owner(1);
    let moved = until_all_agree(&cluster, &[0, 1]);
    cluster.start_again(2);
    cluster.stop(dc, Signal::SIGKILL);
    let left: Vec<usize> = (0..3).filter(|index| *index != dc).collect();
    cluster.until_dc(&left);
    assert_eq!(until_all_agree(&cluster, &left).digest, moved.digest);
    cluster.start_again(dc);
    assert_eq!(until_all_agree(&cluster, &[0, 1, 2]).digest, moved.digest);
    cluster.until_dc(&[0, 1, 2]);
    cluster.run(0, ["vip", "release", "web"]);
    cluster.until_owner(0);

    // A truncated file is renamed and reported. The next change writes a new one.
    cluster.stop(2, Signal::SIGTERM);
    let torn = cluster.directors[2].state().with_file_name("cib-accepted.toml");
    let whole = fs::read(&torn).expect("a document");
    fs::write(&torn, &whole[..whole.len() / 2]).expect("a truncated file");
    cluster.start_again(2);
    until("the truncated file is reported", || {
        cluster.has_event(2, "state_error", "cib-accepted.toml.refused")
    });
    until_all_agree(&cluster, &[0, 1, 2]);
    assert!(is_standby(&cluster, 2, 2));
    cluster.run(0, ["node", "online", NAMES[2]]);
    until("the file is written again", || torn.exists() && !is_standby(&cluster, 2, 2));
}

#[test]
fn concurrent_changes_are_merged_and_a_minority_cannot_write() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    std::thread::scope(|scope| {
        let cluster = &cluster;
        scope.spawn(move || cluster.run(1, ["node", "standby", NAMES[1]]));
        scope.spawn(move || cluster.run(2, ["vip", "move", "web", NAMES[2]]));
    });
    cluster.until_owner(2);
    let agreed = until_all_agree(&cluster, &[0, 1, 2]);
    until("the change is on disk", || is_standby(&cluster, 0, 1));

    cluster.cut_off(0);
    until("the isolated director has no quorum", || !cluster.status(0).cluster.expect("a cluster").quorate);
    assert_eq!(cib(&cluster, 0).digest, agreed.digest, "the isolated director must still read the document");
    let (done, message) = try_command(&cluster, 0, ["node", "online", NAMES[1]]);
    assert!(!done && message.contains("no quorum"), "{message}");
    cluster.until_dc(&[1, 2]);
    cluster.run(2, ["node", "online", NAMES[1]]);
    let changed = until_all_agree(&cluster, &[1, 2]);
    assert_ne!(changed.digest, agreed.digest);
    assert_eq!(cib(&cluster, 0).digest, agreed.digest, "the isolated director must keep its document");
    cluster.reconnect(0);
    assert_eq!(until_all_agree(&cluster, &[0, 1, 2]).digest, changed.digest);
}
