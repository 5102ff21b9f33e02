//! Leases on hosts with further interfaces, and with the filters of other programs.

use std::os::fd::AsRawFd;
use std::process;
use std::time::Duration;

use harness::three_directors::{ThreeDirectors, VIP, VIPS, with_witness};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::{VIP6, tcx};

fn has_tc_filter(cluster: &ThreeDirectors, interface: &str) -> bool {
    cluster.nodes[0].run(["tc", "filter", "show", "dev", interface, "ingress"]).contains("lvsd_lease")
}

/// Ends or freezes the first daemon, whose machine keeps the address.
fn assert_failover(cluster: &ThreeDirectors, signal: Signal, interface: &str) {
    cluster.directors[0].signal(signal);
    until("the standby has the VIP", || cluster.nodes[1].has_address(interface, VIP));
    let watcher = cluster.watch_arp();
    throughout(Duration::from_secs(1), "the address stays", || cluster.nodes[0].has_address(interface, VIP));
    watcher.assert_one_owner();
}

#[test]
fn a_second_card_in_the_same_switch_falls_silent_with_the_lease() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.add_second_card(0, "10.9.0.21/24");
    cluster.start_with(&(with_witness() + VIPS));
    cluster.until_settled();
    assert_failover(&cluster, Signal::SIGSTOP, "eth0");
    assert!(!has_tc_filter(&cluster, "eth1"), "the card in another switch needs no filter");

    cluster.directors[0].signal(Signal::SIGCONT);
    cluster.until_settled();
    cluster.stop(0, Signal::SIGTERM);
    assert!(!has_tc_filter(&cluster, "eth2"));
}

#[test]
fn the_parent_of_a_macvlan_falls_silent_with_the_lease() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    for node in &cluster.nodes[..2] {
        node.run("ip link add virtual up link eth0 type macvlan mode bridge".split(' '));
    }
    // The watcher would take the two interfaces of the next owner for two owners.
    cluster.nodes[1].set_sysctl("ipv4/conf/all/arp_ignore", "1");
    cluster.start_with(&(with_witness() + &VIPS.replace("eth0", "virtual")));
    until("the first director has the VIP", || cluster.nodes[0].has_address("virtual", VIP));
    cluster.until_dc(&[0, 1, 2]);
    assert_failover(&cluster, Signal::SIGSTOP, "virtual");

    let container = cluster.add_host("container", 40);
    container.run(["ip", "link", "delete", "eth0"]);
    let namespace = format!("/proc/{}/fd/{}", process::id(), container.namespace().as_raw_fd());
    cluster.nodes[0]
        .run(format!("ip link add sibling link eth0 netns {namespace} type macvlan mode bridge").split(' '));
    container.run(["ip", "link", "set", "sibling", "up"]);
    container.add_address("sibling", "192.168.71.40/24");
    container.run(["ping", "-c", "1", "-w", "3", VIP]);
}

#[test]
fn addresses_have_lifetimes_while_packets_can_bypass_the_filter() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&(with_witness().replace("\"1s\"", "\"6s\"") + VIPS + VIP6));
    cluster.until_settled();
    let owner = &cluster.nodes[0];
    let until_expiring = |count: usize| {
        until("the lifetimes fit", || {
            owner.run(["ip", "address", "show", "eth0"]).matches("dynamic").count() == count
        });
    };
    let add_filter = || {
        owner
            .run("tc|filter|add|dev|eth0|ingress|prio|1|handle|7|bpf|bytecode|1,6 0 0 4294967295,".split('|'))
    };
    add_filter();
    until_expiring(2);
    owner.run("tc filter del dev eth0 ingress prio 1 handle 7 bpf".split(' '));
    until_expiring(0);
    add_filter();
    until_expiring(2);

    cluster.directors[0].signal(Signal::SIGSTOP);
    cluster.until_owner(1);
    assert!(!cluster.has_vip(0) && !cluster.has_address(0, "fd00:71::205"));
    let route = owner.run(["ip", "-6", "route", "show", "fd00:71::/64"]);
    assert!(route.contains("eth0") && !route.contains("expires"), "{route}");
}

/// Kernels without tcx use `tc` instead.
#[test]
fn a_filter_by_tcx_outlives_a_killed_daemon_but_not_a_stop() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&format!("{}{VIPS}[host]\ntcx = true\n", with_witness()));
    cluster.until_settled();
    let owner = cluster.nodes[0].clone();
    let expected = tcx::count(&owner).map(|_| 1);
    assert_eq!(has_tc_filter(&cluster, "eth0"), expected.is_none());
    assert_failover(&cluster, Signal::SIGKILL, "eth0");

    cluster.directors[0].wait();
    cluster.start_again(0);
    cluster.until_settled();
    assert_eq!(tcx::count(&owner), expected);
    cluster.stop(0, Signal::SIGTERM);
    assert_eq!(tcx::count(&owner).unwrap_or_default(), 0);
    assert!(!has_tc_filter(&cluster, "eth0"));
}

#[test]
fn a_filter_without_its_pins_is_replaced_by_one_that_earlier_releases_know() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&format!("{}{VIPS}[host]\ntcx = true\n", with_witness().replace("\"1s\"", "\"3s\"")));
    cluster.until_settled();
    cluster.stop(0, Signal::SIGKILL);
    cluster.start_again(0);
    cluster.until_settled();
    assert!(!cluster.has_event(1, "vip_acquired", ""));
    assert!(matches!(tcx::count(&cluster.nodes[0]), None | Some(1)));

    cluster.nodes[0].run(["sh", "-c", "rm -f /sys/fs/bpf/lvsd/*/tcx-*"]);
    until("tcx is unused", || cluster.nodes.iter().all(|node| tcx::count(node).unwrap_or_default() == 0));
    assert_failover(&cluster, Signal::SIGKILL, "eth0");
}

#[test]
fn the_filter_runs_before_the_tcx_programs_of_others() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let owner = cluster.nodes[0].clone();
    cluster.start_with(&(with_witness() + VIPS));
    cluster.until_settled();
    for count in [2, 3] {
        tcx::attach_first(&owner);
        throughout(Duration::from_secs(3), "the VIP stays", || cluster.has_vip(0));
        assert_eq!(tcx::count(&owner), Some(count));
    }
    assert!(!has_tc_filter(&cluster, "eth0"));
    let problems = cluster.status(0).problems;
    assert!(problems.is_empty(), "{problems:?}");
    assert_failover(&cluster, Signal::SIGSTOP, "eth0");
}
