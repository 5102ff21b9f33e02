//! Unmanaged VIPs: they stay where they are while the daemon there is stopped.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::three_directors::{ThreeDirectors, VIP, VIPS, config, without_third};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

#[test]
fn an_unmanaged_vip_stays_while_its_daemon_is_stopped() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let watcher = cluster.watch_arp();
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 4);
    cluster.run(1, ["vip", "unmanage", "web"]);
    until("all directors show the VIP as unmanaged", || {
        let vip = |index| cluster.status(index).vips.remove(0);
        (0..3).all(|index| vip(index).unmanaged_at.as_deref() == Some("litsha21"))
    });
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        cluster.stop(0, signal);
        let output = cluster.directors[0].lvsd(["release", "--vips"]);
        assert!(output.status.success(), "{output:?}");
        // systemd does not start lvsd again after this status.
        let (file, moved) = (cluster.directors[0].config(), cluster.nodes[0].directory().join("moved.toml"));
        fs::rename(&file, &moved).unwrap();
        let output = cluster.directors[0].failed_start(&[]);
        assert_eq!(output.status.code(), Some(78), "{output:?}");
        fs::rename(&moved, &file).unwrap();
        throughout(Duration::from_secs(4), "the VIP stays", || cluster.owners() == [0]);
        cluster.start_again(0);
        load.wait_for_requests(5);
        assert_eq!(cluster.owners(), [0]);
    }
    cluster.run(2, ["vip", "manage", "web"]);
    load.stop().assert_no_failures();
    cluster.stop(0, Signal::SIGTERM);
    until("another director has the VIP", || !cluster.has_vip(0) && cluster.owners().len() == 1);
    watcher.assert_one_owner();
}

/// The steps of `docs/runbooks/reboot.md`.
#[test]
fn one_of_two_directors_keeps_an_unmanaged_vip_while_the_other_reboots() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_first(2, &config(&without_third(), VIPS));
    cluster.until_settled();
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 1);
    cluster.run(0, ["node", "standby", "litsha22"]);
    cluster.run(0, ["vip", "unmanage", "web"]);
    cluster.stop(1, Signal::SIGTERM);
    until("the owner has no majority", || cluster.status(0).cluster.is_some_and(|cluster| !cluster.quorate));
    throughout(Duration::from_secs(2), "the VIP stays", || cluster.owners() == [0]);
    cluster.start_again(1);
    cluster.until_dc(&[0, 1]);
    cluster.run(0, ["vip", "manage", "web"]);
    cluster.run(0, ["node", "online", "litsha22"]);
    cluster.until_settled();
    load.wait_for_requests(5);
    load.stop().assert_no_failures();
}

#[test]
fn an_unmanaged_vip_of_a_dead_host_waits_for_an_operator() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    cluster.run(0, ["vip", "unmanage", "web"]);
    cluster.cut_off(0);
    throughout(Duration::from_secs(4), "nobody takes the VIP over", || cluster.owners() == [0]);
    let reports_reason = |index: usize| {
        let problems = cluster.status(index).problems;
        problems.iter().any(|problem| {
            problem.object.to_string() == "vip web" && problem.what.contains("lvsd vip manage web --force")
        })
    };
    until("the others report the reason", || reports_reason(1) && reports_reason(2));
    let output = cluster.directors[1].lvsd(["vip", "manage", "web"]);
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("litsha21 is not heard"), "{output:?}");
    cluster.run(1, ["vip", "manage", "web", "--force"]);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
}
