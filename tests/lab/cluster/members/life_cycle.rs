//! A cluster grows, shrinks and replaces dead nodes, and its clients keep their connections.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::members::{ALONE, Machine};
use harness::responder::Responder;
use harness::slow_disk::SlowDisk;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, with_witness};
use harness::wait::{throughout, until};
use lvsd::status::Status;
use nix::sys::signal::Signal;

const COUNT: usize = 100;
const HELD: &str = "[[service]]\nname = 'held'\nvip = 'web'\nport = 1080\nforward = 'nat'\n\
                    realservers = ['192.168.71.220']\nmonitor = 'none'\n";

fn network() -> (ThreeDirectors, Responder) {
    let network = ThreeDirectors::with_realservers(2);
    let server = Responder::start(&network.realservers[0], ["0.0.0.0:1080".to_owned()]);
    (network, server)
}

#[track_caller]
fn until_ready(voters: usize, status: impl Fn() -> Status) {
    until(&format!("all nodes are ready, and {voters} vote"), || {
        let nodes = status().cluster.map_or_default(|it| it.nodes);
        nodes.iter().all(|it| it.state.is_heard() && it.not_ready.is_none())
            && nodes.iter().filter(|it| it.voter).count() == voters
    });
}

#[track_caller]
fn assert_refused(director: &Director, command: &str, remedy: &str) {
    let answer = director.expect_exit(1, command);
    assert!(answer.contains(remedy), "{answer}");
}

#[test]
fn a_single_director_grows_into_a_cluster_that_replaces_its_nodes() {
    let (network, _server) = network();
    let [mut first, mut second, mut third, mut witness, mut fifth] =
        [1, 2, 3, 4, 5].map(|it| Machine::new(&network, it));
    first.lvsd.write(&format!("{ALONE}{HELD}"));
    first.start();
    let (watcher, client) = (network.watch_arp(), network.probe());
    client.wait_for_answers(1);
    let connections = Load::connections(&network.client, &format!("{VIP}:1080"), COUNT);

    first.lvsd.expect_exit(0, "cluster init");
    second.join(&first.lvsd, "");
    until_ready(1, || first.status());
    assert!(first.lvsd.expect_exit(2, "status").contains("no failover yet"));
    third.join(&first.lvsd, "");
    until_ready(3, || second.status());
    witness.join(&second.lvsd, " --witness");
    until_ready(3, || second.status());
    assert_refused(&second.lvsd, "rollback", "lvsd cluster remove");
    assert_refused(&first.lvsd, "cluster remove lb1", "another director");

    second.lvsd.expect_exit(0, "cluster remove lb1");
    until("the former member knows why", || first.lvsd.log().contains("was removed") && !first.has_vip());
    until_ready(3, || second.status());
    connections.assert_alive("a change of the members");
    let planned = client.stop().longest_gap();

    let client = network.probe();
    client.wait_for_answers(1);
    let (dead, survivor) = if second.has_vip() { (&mut second, &third) } else { (&mut third, &second) };
    dead.lvsd.stop(Signal::SIGKILL);
    dead.node.eth(0).cut();
    until("the survivor owns the VIP", || survivor.has_vip());
    client.wait_for_answers(2);
    let (failover, client) = (client.stop().longest_gap(), network.probe());

    assert_refused(&survivor.lvsd, "cluster rotate-key", &dead.name);
    assert_refused(&survivor.lvsd, &format!("cluster remove {}", dead.name), "--force");
    survivor.lvsd.expect_exit(0, &format!("cluster remove {} --force", dead.name));
    fifth.join(&survivor.lvsd, "");
    until_ready(3, || fifth.status());
    fifth.lvsd.expect_exit(0, "cluster rotate-key");
    let keys = |it: &Machine| fs::read_to_string(it.node.directory().join("authkeys")).unwrap();
    assert_eq!((keys(survivor), keys(survivor).lines().count()), (keys(&fifth), 2));
    assert_ne!(keys(survivor), keys(dead));
    witness.lvsd.stop(Signal::SIGTERM);
    witness.start();
    until_ready(3, || witness.status());
    fifth.lvsd.expect_exit(0, "vip move web lb5");

    client.wait_for_answers(2);
    let planned = planned.max(client.stop().longest_gap());
    println!("longest gap: {failover:?} in the failover, {planned:?} otherwise");
    assert!(planned < failover);
    connections.assert_alive("a change of the members");
    watcher.assert_one_owner();
}

#[test]
fn a_dead_director_of_a_handwritten_cluster_is_replaced_and_returns_in_vain() {
    let (mut cluster, _server) = network();
    let vips = ALONE.replace("'eth0'", "'eth0'\nprefer = { litsha21 = 200 }");
    cluster.start_with(&format!("{}{vips}{HELD}", with_witness()));
    cluster.until_settled();
    cluster.stop(0, Signal::SIGKILL);
    cluster.until_owner(1);
    assert_refused(&cluster.directors[1], "cluster remove litsha21", "lvsd allow-apply");
    for index in [1, 2] {
        until("the node is dead", || !cluster.status(index).cluster.unwrap().nodes[0].state.is_heard());
        cluster.run(index, ["allow-apply", "--without", NAMES[0]]);
    }
    let watcher = cluster.watch_arp();
    let connections = Load::connections(&cluster.client, &format!("{VIP}:1080"), COUNT);
    assert_refused(&cluster.directors[1], "cluster remove litsha23 --force", NAMES[0]);

    let mut new = Machine::new(&cluster, 4);
    new.join(&cluster.directors[1], "");
    until("the new director is heard", || cluster.status(1).cluster.unwrap().nodes[3].state.is_heard());
    cluster.run(1, ["cluster", "remove", NAMES[0]]);
    until_ready(3, || new.status());
    assert!(!cluster.has_event(1, "lease_expired", ""));

    cluster.directors[0].launch(&["--node", NAMES[0]]);
    until("the former member knows why", || cluster.directors[0].log().contains("was removed"));
    cluster.stop(1, Signal::SIGKILL);
    until("the new director owns the VIP", || new.has_vip());
    throughout(Duration::from_secs(1), "the former member owns nothing", || !cluster.has_vip(0));
    connections.assert_alive("a change of the members");
    watcher.assert_one_owner();
}

#[test]
fn a_node_with_a_slow_disk_remembers_its_removal() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut witness] = [1, 2].map(|number| Machine::new(&network, number));
    let disk = SlowDisk::new(&witness.node);
    disk.give_to(&mut witness.lvsd);
    first.lvsd.write(ALONE);
    first.start();
    first.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    witness.join(&first.lvsd, " --witness");
    witness.lvsd.stop(Signal::SIGTERM);
    first.lvsd.expect_exit(0, "cluster remove lb2 --force");

    disk.set_sync_time(Duration::from_secs(4));
    witness.lvsd.launch(&["--node", "lb2"]);
    assert_eq!(witness.lvsd.wait().code(), Some(78));

    // No director can tell the witness again.
    first.lvsd.stop(Signal::SIGTERM);
    disk.set_sync_time(Duration::ZERO);
    witness.lvsd.launch(&["--node", "lb2"]);
    assert_eq!(witness.lvsd.wait().code(), Some(78));
}
