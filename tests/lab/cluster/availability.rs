//! Faults that last, or that hit all nodes: clients are served whenever a director could serve them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::slow_disk::SlowDisk;
use harness::threads::Stopped;
use harness::three_directors::{
    BOTH_WAYS, NAMES, ThreeDirectors, VIP, VIPS, config_with_realservers, with_witness,
};
use harness::wait::{throughout, until};
use lvsd::status::Health;
use lvsd::status::delivery::{Deliveries, Delivery};
use nix::sys::signal::Signal;

const VIP6: &str = "fd00:71::205";

fn file(vips: &str) -> String {
    // The service has only the IPv4 address of its VIP.
    config_with_realservers(&with_witness(), vips, 2).replace("vip = \"web\"", &format!("address = '{VIP}'"))
}

/// A pair with a witness, whose daemons do not run yet.
fn prepared(vips: &str) -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.prepare(NAMES.len(), &file(vips));
    cluster
}

fn started(vips: &str) -> ThreeDirectors {
    let mut cluster = prepared(vips);
    cluster.launch();
    cluster.until_settled();
    cluster
}

fn dual_stack() -> String {
    VIPS.replace("/24\"", &format!("/24\", \"{VIP6}/64\""))
}

#[track_caller]
fn until_served(cluster: &ThreeDirectors) {
    until("a client gets an answer", || cluster.client.request(&format!("{VIP}:80")).is_ok());
}

fn has_problem(cluster: &ThreeDirectors, index: usize, what: &str) -> bool {
    cluster.status(index).problems.iter().any(|problem| problem.what.contains(what))
}

fn delivery(cluster: &ThreeDirectors, index: usize) -> Delivery {
    let status = cluster.status(index);
    Deliveries::new(&status).of(&status.services[0])
}

fn set_ipv6(cluster: &ThreeDirectors, index: usize, is_enabled: bool) {
    cluster.nodes[index].set_sysctl("ipv6/conf/eth0/disable_ipv6", if is_enabled { "0" } else { "1" });
}

#[test]
fn nodes_with_slow_disks_elect_a_dc_after_a_failure_and_after_a_power_loss() {
    let mut cluster = prepared(VIPS);
    let disks = cluster.nodes.each_ref().map(SlowDisk::new);
    disks.iter().zip(&mut cluster.directors).for_each(|(disk, director)| disk.give_to(director));
    cluster.launch();
    cluster.until_settled();
    while cluster.until_dc(&[0, 1, 2]) != 0 {
        let dc = cluster.until_dc(&[0, 1, 2]);
        cluster.stop(dc, Signal::SIGTERM);
        cluster.start_again(dc);
        cluster.until_settled();
    }
    let watcher = cluster.watch_arp();

    // A vote takes two calls of `fdatasync`, and so twice as long as a candidate waits.
    for disk in &disks {
        disk.set_sync_time(Duration::from_secs(1));
    }
    cluster.cut_off(0);
    cluster.until_owner(1);
    until_served(&cluster);
    for index in [1, 2] {
        until("the status names the disk", || has_problem(&cluster, index, "is on a slow disk"));
    }

    for index in [1, 2] {
        cluster.stop(index, Signal::SIGKILL);
    }
    cluster.nodes[1].run(["ip", "address", "del", &format!("{VIP}/24"), "dev", "eth0"]);
    for index in [1, 2] {
        cluster.start_again(index);
    }
    cluster.until_owner(1);
    until_served(&cluster);
    watcher.assert_one_owner();
}

#[test]
fn ipv4_is_served_while_no_director_can_add_the_ipv6_address() {
    let mut cluster = started(&dual_stack());
    let load = cluster.probe();
    set_ipv6(&cluster, 1, false);
    until("the standby's fault is known", || {
        has_problem(&cluster, 0, "avoids litsha22, where IPv6 is turned off")
    });
    set_ipv6(&cluster, 0, false);
    for index in [0, 1] {
        until("the status names the address", || {
            has_problem(&cluster, index, &format!("cannot add {VIP6}/64"))
        });
        assert_eq!(delivery(&cluster, index), Delivery::Served, "the service has only IPv4");
    }
    until("the owner has failed too often", || cluster.status(0).vips[0].failed_on == [NAMES[0]]);

    // A restart keeps the address that the owner has.
    cluster.stop(0, Signal::SIGKILL);
    cluster.start_again(0);
    throughout(Duration::from_secs(3), "the VIP stays", || cluster.owners() == [0]);
    load.stop().assert_no_failures();

    // The next owner has the same fault, and serves too.
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    until_served(&cluster);
    cluster.start_again(0);
    until("both directors have failed too often", || cluster.status(1).vips[0].failed_on.len() == 2);
    throughout(Duration::from_secs(3), "the VIP stays", || cluster.owners() == [1]);

    set_ipv6(&cluster, 0, true);
    set_ipv6(&cluster, 1, true);
    until("the owner adds the IPv6 address", || cluster.has_address(1, VIP6));
    until("only the former failures remain", || {
        let has_failed = has_problem(&cluster, 1, "avoids litsha21, which has failed too often");
        has_failed && cluster.status(1).health == Health::Degraded
    });
    cluster.run(1, ["vip", "cleanup", "web"]);
    cluster.until_settled();
}

#[test]
fn a_vip_leaves_an_owner_that_loses_an_address_for_good() {
    let cluster = started(&dual_stack());
    set_ipv6(&cluster, 0, false);
    until("the standby has both addresses", || cluster.has_vip(1) && cluster.has_address(1, VIP6));
    until_served(&cluster);
}

#[test]
fn directors_that_all_fail_take_turns_until_one_is_repaired() {
    let mut cluster = prepared(&format!("{VIPS}snat = [ {{ out = 'eth0', protocol = 'udp' }} ]\n"));
    let faults = [0, 1].map(|index| cluster.nodes[index].directory().join("fault"));
    for (director, fault) in cluster.directors.iter_mut().zip(&faults) {
        let bin = fault.with_file_name("bin");
        fs::create_dir(&bin).unwrap();
        let script = format!("#!/bin/sh\n[ ! -e {} ] && exec /usr/sbin/nft \"$@\"\n", fault.display());
        fs::write(bin.join("nft"), script).unwrap();
        fs::set_permissions(bin.join("nft"), fs::Permissions::from_mode(0o755)).unwrap();
        director.set_env("PATH", format!("{}:/usr/sbin:/usr/bin", bin.display()).as_ref());
    }
    cluster.launch();
    cluster.until_settled();

    fs::write(&faults[1], "").unwrap();
    cluster.directors[0].lvsd(["node", "standby", NAMES[0]]);
    until("the first director has released the VIP", || !cluster.has_vip(0));
    fs::write(&faults[0], "").unwrap();
    cluster.directors[0].lvsd(["node", "online", NAMES[0]]);
    until("both directors have failed too often", || cluster.status(2).vips[0].failed_on.len() == 2);
    for index in 0..3 {
        until("the status is critical", || has_problem(&cluster, index, "has added no address"));
    }
    until("the service is not served", || (0..2).all(|index| delivery(&cluster, index).is_outage()));

    let waiting = usize::from(cluster.status(2).vips[0].owner.as_deref() == Some(NAMES[0]));
    fs::remove_file(&faults[waiting]).unwrap();
    cluster.until_owner(waiting);
    until_served(&cluster);
}

#[test]
fn an_owner_that_cannot_add_its_address_again_loses_the_vip() {
    let cluster = started(VIPS);
    let stopped = Stopped::new(&cluster.directors[0], "takeover");
    // Another program removes the address unnoticed, and the lease ends and begins again.
    cluster.nodes[0].run(["ip", "address", "del", &format!("{VIP}/24"), "dev", "eth0"]);
    cluster.drop_heartbeats(0, BOTH_WAYS);
    cluster.drop_heartbeats(2, BOTH_WAYS);
    until("the lease ends", || cluster.has_event(0, "lease_expired", ""));
    cluster.restore_heartbeats();

    cluster.until_owner(1);
    until_served(&cluster);
    assert!(cluster.has_event(0, "cluster_error", "has added no address yet"));
    until("the watchdog finds the thread", || {
        cluster.directors[0].log().contains("takeover makes no progress")
    });
    assert_eq!(cluster.owners(), [1]);
    drop(stopped);
    cluster.until_settled();
}

#[test]
fn no_director_waits_for_copies_from_a_thread_that_hangs() {
    let mut cluster = started(VIPS);
    let _stopped = Stopped::new(&cluster.directors[0], "sync");
    cluster.stop(1, Signal::SIGTERM);
    until("the watchdog finds the thread", || cluster.directors[0].log().contains("sync makes no progress"));
    cluster.start_again(1);
    cluster.until_owner(1);
    until_served(&cluster);
}

#[test]
fn the_watchdog_finds_each_thread_that_a_takeover_needs() {
    let cluster = started(VIPS);
    let stopped = ["rules", "relay"].map(|thread| (thread, Stopped::new(&cluster.directors[1], thread)));
    for (thread, _) in &stopped {
        until("the watchdog finds the thread", || {
            cluster.directors[1].log().contains(&format!("{thread} makes no progress"))
        });
    }
    until("the owner knows that the standby is not ready", || {
        cluster.status(0).cluster.unwrap().nodes[1].not_ready.is_some()
    });
    drop(stopped);
    cluster.until_settled();
}

#[test]
fn a_vip_leaves_an_owner_whose_lease_expires_again_and_again() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let nodes = with_witness().replace("200ms", "100ms").replace("\"1s\"", "\"4s\"");
    cluster.prepare(NAMES.len(), &config_with_realservers(&nodes, VIPS, 2));
    cluster.launch();
    cluster.until_settled();
    let watcher = cluster.watch_arp();

    // The lease ends after 3.56 s without an answer, but no node counts as dead.
    let interrupt = || {
        cluster.drop_heartbeats(0, &["input"]);
        until("the lease expires", || !cluster.has_vip(0));
        cluster.restore_heartbeats();
    };
    interrupt();
    cluster.until_owner(0);
    throughout(Duration::from_secs(3), "one loss moves no VIP", || cluster.owners() == [0]);
    interrupt();
    cluster.until_owner(1);
    until_served(&cluster);
    until("the status has the reason", || has_problem(&cluster, 1, "its leases expire again and again"));
    watcher.assert_one_owner();
}

#[test]
fn a_vip_in_the_file_of_most_nodes_is_served_although_the_dc_keeps_its_file() {
    const MAIL: &str = "192.168.71.206";
    let cluster = started(VIPS);
    let dc = cluster.until_dc(&[0, 1, 2]);
    let load = cluster.probe();
    let vips = format!("{VIPS}[[vip]]\nname = 'mail'\naddresses = ['{MAIL}/24']\ninterface = 'eth0'\n");
    for index in (0..3).filter(|index| *index != dc) {
        cluster.directors[index].write(&file(&vips));
        cluster.run(index, ["reload"]);
    }
    until("a director has the new VIP", || (0..2).any(|index| cluster.has_address(index, MAIL)));
    assert_ne!(cluster.until_dc(&[0, 1, 2]), dc);
    load.stop().assert_no_failures();
}

#[test]
fn a_director_keeps_its_whole_program_in_memory() {
    let cluster = started(VIPS);
    until("all mapped files are resident and locked", || {
        let smaps = fs::read_to_string(format!("/proc/{}/smaps", cluster.directors[1].id())).unwrap();
        let mut is_file = false;
        let mut sizes = Vec::new();
        for line in smaps.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["Size:" | "Rss:", size, "kB"] if is_file => sizes.push(size),
                [range, rights, .., path] if range.contains('-') => {
                    is_file = rights.starts_with('r') && path.starts_with('/')
                }
                _ => {}
            }
        }
        !sizes.is_empty() && sizes.chunks(2).all(|pair| pair[0] == pair[1])
    });
}
