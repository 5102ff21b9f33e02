//! The programs of a VIP run when a director has acquired or released it.

use std::fs;
use std::time::Duration;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config, with_witness};
use harness::wait::{throughout, until};
use lvsd::status::Health;
use nix::sys::signal::Signal;

use super::vip_monitors::{monitor, program, until_printed};
use crate::realservers::monitors::programs::Programs;

/// Writes a line with the address of the director, what has happened, and how often the address of the VIP is there.
const PROGRAM: &str = r#"#!/bin/sh
addresses=$(ip -brief address show "$LVSD_INTERFACE")
director=$(echo "$addresses" | grep -o '192\.168\.71\.2[123]/')
echo "$director $LVSD_OCCASION $(echo "$addresses" | grep -c "$LVSD_ADDRESSES")" >>"${0%/*}/results/log"
"#;

#[test]
fn programs_run_after_moves_stops_and_crashes() {
    let programs = Programs::new();
    let program = programs.add("record", PROGRAM);
    let keys =
        ["on_acquire", "on_release"].map(|key| format!("{key} = {{ run = '{}' }}\n", program.display()));
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(CLUSTER, &format!("{VIPS}{}", keys.concat())));

    let lines_of = |index: usize| -> Vec<String> {
        let log = fs::read_to_string(programs.result("log")).unwrap_or_default();
        let director = format!("192.168.71.2{}/ ", index + 1);
        log.lines().filter_map(|line| line.strip_prefix(&director)).map(str::to_owned).collect()
    };
    let (acquired, released) = ("vip_acquired 1", "vip_released 0");
    let until_last = |index: usize, expected: &str| {
        until(&format!("{}: {expected}", NAMES[index]), || {
            lines_of(index).last().is_some_and(|last| last == expected)
        });
    };
    until_last(0, acquired);
    until_last(1, released);
    until_last(2, released);

    cluster.run(2, ["vip", "move", "web", NAMES[1]]);
    until_last(1, acquired);
    until_last(0, released);

    // The daemon waits for the program.
    cluster.stop(1, Signal::SIGTERM);
    assert_eq!(lines_of(1).last().unwrap(), released);
    until_last(0, acquired);

    cluster.run(2, ["vip", "release", "web"]);
    cluster.start_again(1);
    cluster.until_settled();
    until_last(0, acquired);
    cluster.stop(0, Signal::SIGKILL);
    let mut owner = 0;
    // The address stays on the first director, but its kernel drops the traffic.
    until("another director has the VIP", || {
        owner = if cluster.has_vip(1) { 1 } else { 2 };
        cluster.has_vip(owner)
    });
    until_last(owner, acquired);
    assert_eq!(lines_of(0).last().unwrap(), acquired);
    cluster.run(owner, ["vip", "move", "web", NAMES[owner]]);
    cluster.start_again(0);
    until_last(0, released);

    // An unmanaged VIP stays when the daemon stops.
    cluster.run(owner, ["vip", "unmanage", "web"]);
    cluster.stop(owner, Signal::SIGTERM);
    assert_eq!(lines_of(owner).last().unwrap(), acquired);
    assert!(cluster.has_vip(owner));
}

#[test]
fn a_program_that_on_acquire_starts_moves_the_vip_but_not_for_ever() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let hooks = "on_acquire = { run = '/bin/true', args = ['start'] }\non_release = { run = '/bin/true', args = ['stop'] }\n";
    let file = |keys| [&with_witness(), VIPS, "failure_timeout = '1s'\n", hooks, &monitor(80, keys)].concat();
    cluster.prepare(3, &file("fall = 2"));
    let check = format!("check -c {}", cluster.directors[0].config().display());
    assert!(cluster.directors[0].expect_exit(0, &check).contains("add owner_only = true"));

    // The test starts and stops the programs in place of the hooks.
    let first = program(&cluster, 0, 80);
    cluster.start_with(&file("fall = 2, timeout = '500ms', owner_only = true"));
    cluster.until_settled();
    until("both directors are healthy", || (0..2).all(|index| cluster.status(index).problems.is_empty()));
    throughout(Duration::from_secs(4), "the other director needs no program", || {
        cluster.status(1).problems.is_empty()
    });
    assert!(!cluster.has_event(1, "vip_monitor_failed", ""));

    drop(first);
    cluster.until_owner(1);
    let second = program(&cluster, 1, 80);
    until_printed(&cluster, 1, "status", "avoids litsha21");
    assert!(cluster.has_event(0, "vip_monitor_failed", "which owns the VIP"));

    drop(second);
    until_printed(&cluster, 1, "status", "fails on litsha21, litsha22");
    until("the preferred director has had its turn", || {
        cluster.has_vip(0) && cluster.status(0).health == Health::Critical
    });
    let moves = cluster.status(0).vips[0].moves_total;
    throughout(Duration::from_secs(30), "the VIP stays", || cluster.has_vip(0));
    assert_eq!(cluster.status(0).vips[0].moves_total, moves);

    let _first = program(&cluster, 0, 80);
    cluster.run(0, ["vip", "cleanup", "web"]);
    until("both directors are healthy", || (0..2).all(|index| cluster.status(index).problems.is_empty()));
}
