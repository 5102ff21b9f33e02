//! All nodes lack something that a daemon usually has, and then the owner fails.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use harness::network::Node;
use harness::three_directors::{
    ThreeDirectors, VIP, VIPS, config_with_realservers, drop_packets, with_witness,
};
use harness::wait::{throughout, until};

/// Long enough for each realserver to fail its checks, and for Tokio to end its idle threads.
const LASTING: Duration = Duration::from_secs(12);

fn state_directory(node: &Node) -> PathBuf {
    node.directory().join("lib")
}

/// A pair with a witness.
fn started() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.prepare(cluster.nodes.len(), &config_with_realservers(&with_witness(), VIPS, 2));
    for (node, director) in cluster.nodes.iter().zip(&mut cluster.directors) {
        fs::create_dir(state_directory(node)).unwrap();
        director.set_env("STATE_DIRECTORY", &state_directory(node));
    }
    cluster.launch();
    cluster.until_settled();
    cluster
}

fn is_served(cluster: &ThreeDirectors) -> bool {
    cluster.client.request(&format!("{VIP}:80")).is_ok()
}

#[track_caller]
fn assert_service_and_failover(cluster: &ThreeDirectors) {
    let watcher = cluster.watch_arp();
    let load = cluster.probe();
    throughout(LASTING, "the VIP stays", || cluster.owners() == [0]);
    load.stop().assert_no_failures();

    cluster.cut_off(0);
    cluster.until_owner(1);
    until("a client gets an answer", || is_served(cluster));
    let load = cluster.probe();
    throughout(LASTING, "the next owner keeps the VIP", || cluster.owners() == [1]);
    load.stop().assert_no_failures();
    watcher.assert_one_owner();
}

#[test]
fn no_daemon_can_open_a_file_or_a_socket() {
    let cluster = started();
    for (node, director) in cluster.nodes.iter().zip(&cluster.directors) {
        let process = director.id().to_string();
        let is_free = |descriptor: &u32| fs::read_link(format!("/proc/{process}/fd/{descriptor}")).is_err();
        let limit = (0..10_000).find(is_free).unwrap();
        node.run(["prlimit", &format!("--nofile={limit}:"), "--pid", &process]);
    }
    assert_service_and_failover(&cluster);
}

#[test]
fn no_daemon_can_start_a_thread_or_a_process() {
    let cluster = started();
    let cgroup = "/sys/fs/cgroup/lvsd-without-tasks";
    fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+pids").unwrap();
    fs::create_dir_all(cgroup).unwrap();
    fs::write(format!("{cgroup}/pids.max"), "1").unwrap();
    for director in &cluster.directors {
        fs::write(format!("{cgroup}/cgroup.procs"), director.id().to_string()).unwrap();
    }
    assert_service_and_failover(&cluster);
}

#[test]
fn the_state_directories_of_all_running_daemons_are_deleted() {
    let cluster = started();
    for node in &cluster.nodes {
        fs::remove_dir_all(state_directory(node)).unwrap();
    }
    assert_service_and_failover(&cluster);
}

#[test]
fn all_links_lose_large_packets() {
    let cluster = started();
    for node in &cluster.nodes {
        drop_packets(node, "input", "th dport 694 meta length > 576");
        drop_packets(node, "input", "th sport 694 meta length > 576");
    }
    assert_service_and_failover(&cluster);
}

#[test]
fn all_links_lose_repeat_and_reorder_heartbeats() {
    let cluster = started();
    for node in &cluster.nodes {
        drop_packets(node, "input", "udp dport 694 numgen random mod 5 0");
        node.run("tc qdisc add dev eth1 root netem delay 30ms 30ms duplicate 20%".split(' '));
    }
    assert_service_and_failover(&cluster);
}
