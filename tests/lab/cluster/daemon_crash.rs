//! Directors that fail without handing over the VIP.

use std::fs;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::topology::service;
use harness::wait::until;
use nix::sys::signal::Signal;

#[test]
fn the_daemon_exits_when_its_cluster_thread_fails() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_owner(0);
    // `poll` fails if it gets more files than the process may open.
    let process = cluster.directors[0].id().to_string();
    cluster.nodes[0].run(["prlimit", "--nofile=4:4", "--pid", &process]);
    let status = cluster.directors[0].wait();
    assert_eq!(status.code(), Some(1));
    assert!(!cluster.has_vip(0), "{} kept the vip", NAMES[0]);
    let log = cluster.directors[0].log();
    assert!(
        log.contains("the cluster thread ended, so this director releases all VIPs and exits: cannot wait"),
        "{log}"
    );
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
}

type Action = fn(&mut ThreeDirectors);

/// Actions on the first director after it was killed. Each must remove the VIP there.
const AFTER_A_KILL: &[(&str, Action)] = &[
    ("a start with a broken file", |cluster| {
        cluster.directors[0].write("[cluster\n");
        let message = cluster.directors[0].startup_error(&[]);
        assert!(
            message.contains("removed 192.168.71.205/24 on eth0") && message.contains("lvsd.toml:1:"),
            "{message}"
        );
        assert!(message.contains("has loaded last is kept as"), "{message}");
    }),
    ("a start with invalid keys", |cluster| {
        let file = cluster.nodes[0].directory().join("authkeys");
        let keys = fs::read(&file).expect("keys");
        fs::write(&file, "auth 1\n1 crc\n").expect("a writable file");
        let message = cluster.directors[0].startup_error(&[]);
        assert!(message.contains("has no secret"), "{message}");
        fs::write(&file, keys).expect("a writable file");
    }),
    ("a start with a file without the cluster", |cluster| {
        let alone = "address = '192.168.71.21'\nport = 80\nforward = 'nat'";
        cluster.directors[0].write(&service(alone, ["'192.168.71.220'".to_owned()]));
        cluster.start_again(0);
        cluster.stop(0, Signal::SIGTERM);
    }),
    ("a release", |cluster| {
        let output = cluster.directors[0].lvsd(["release"]);
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 address removed"), "{output:?}");
    }),
];

#[test]
fn addresses_of_a_killed_owner_are_removed_by_any_next_start() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    for (name, action) in AFTER_A_KILL {
        cluster.until_settled();
        cluster.stop(0, Signal::SIGKILL);
        until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
        assert!(cluster.has_vip(0), "{name}: the kernel keeps the address of a killed daemon");
        action(&mut cluster);
        assert!(!cluster.has_vip(0), "{name}: {} still has the vip", NAMES[0]);

        let (watcher, probe) = (cluster.watch_arp(), cluster.probe());
        probe.wait_for_answers(20);
        let seen = watcher.stop();
        assert!(seen.two_owners().is_zero(), "{name}: {seen:?}");
        cluster.directors[0].write(&config(CLUSTER, VIPS));
        cluster.start_again(0);
    }
}
