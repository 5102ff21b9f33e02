//! The faults of disks.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use common::failover::packet_filter;
use nix::unistd::sync;

use crate::faults::Fault;
use crate::machine::{Machine, OnDisk};
use crate::site::{SETTLING, Site};

/// Longer than the client sends requests.
const HANG: Duration = Duration::from_secs(20);

pub(crate) const FAULTS: &[(&str, Fault)] = &[
    (
        "slow-disks",
        Fault::shared("each fdatasync takes 200 ms, and the owner loses power", |_| {})
            .after(|site| power_off_with_slow_disks(site, Duration::from_millis(200)))
            .with_disks(OnDisk::State),
    ),
    (
        "slower-disks",
        Fault::shared("each fdatasync takes 1 s, and the owner loses power", |_| {})
            .after(|site| power_off_with_slow_disks(site, Duration::from_secs(1)))
            .with_disks(OnDisk::State),
    ),
    (
        "hung-disk",
        Fault::shared("the owner's disk hangs, and all heartbeats are lost for 1.5 s", hang_disk)
            .after(drop_unused_code)
            .with_disks(OnDisk::StateAndProgram),
    ),
];

fn power_off_with_slow_disks(site: &mut Site, sync_time: Duration) {
    for machine in site.machines() {
        machine.disk().set_sync_time(sync_time);
    }
    site.owner.power_off();
}

/// Empties the page cache, as a lack of memory does. An owner that has resumed its lease has never run the code of a takeover.
fn drop_unused_code(site: &mut Site) {
    Machine::crash_all(&mut [&mut site.owner]);
    sleep(2 * SETTLING);
    site.assert_owner_serves();
    sync();
    fs::write("/proc/sys/vm/drop_caches", "3").expect("the guest allows this");
}

fn hang_disk(site: &mut Site) {
    site.owner.disk().hang();
    let nodes = || site.peers.iter().chain([&site.owner]).map(|machine| &machine.node);
    nodes().for_each(packet_filter::drop_heartbeats);
    sleep(Duration::from_millis(1500));
    nodes().for_each(packet_filter::accept_heartbeats);
    sleep(HANG);
    site.owner.disk().resume();
}
