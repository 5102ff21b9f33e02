//! The programs of a VIP run when a director has acquired or released it.

use std::fs;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::wait::until;
use nix::sys::signal::Signal;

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
