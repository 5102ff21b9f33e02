//! Nodes with 0.3.0, which has no mirror of the connections, and knows neither routes of VIPs nor changes of links.

use std::path::Path;

use harness::director::{Director, LVSD};
use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::topology::{Topology, VIP};
use nix::sys::signal::Signal;

use super::{
    Release, change_release_within_lease, deliver_alerts, move_source_nat, until_no_problems,
    upgrade_and_downgrade,
};
use crate::cluster::sync::move_source_nat_slowly;
use crate::forwarding::saved_rules::{listing, load, with_ports};

pub(super) const RELEASE: Release = Release { commit: "777ffa7", drain_answer: "on all directors" };

#[test]
fn an_upgrade_and_a_downgrade_lose_nothing() {
    upgrade_and_downgrade(&RELEASE);
}

#[test]
fn directors_of_two_releases_deliver_alerts_for_each_other() {
    deliver_alerts(&RELEASE);
}

#[test]
fn an_owner_that_changes_its_release_within_its_lease_keeps_the_vip() {
    change_release_within_lease(&RELEASE);
}

#[test]
fn a_member_of_0_3_0_prevents_a_change_of_links() {
    let mut cluster = ThreeDirectors::new();
    cluster.prepare(NAMES.len(), &config(CLUSTER, VIPS));
    cluster.directors[1].install(&RELEASE.program());
    cluster.launch();
    until_no_problems(&cluster);
    cluster.allow_apply();
    let refusal = cluster.directors[0].expect_exit(1, "cluster remove-link 2");
    assert!(refusal.contains("reads its links only at its start"), "{refusal}");
}

#[test]
fn source_nat_with_changed_ports_survives_moves_between_releases() {
    let cluster = move_source_nat(&RELEASE);
    assert_new_keys_are_refused(&cluster, &cluster.directors[0].file());
}

/// The first director has the current program, and another member 0.3.0.
fn assert_new_keys_are_refused(cluster: &ThreeDirectors, file: &str) {
    cluster.allow_apply();
    let with_vip_key = |line: &str| file.replace(VIPS, &format!("{VIPS}{line}\n"));
    for (key, changed) in [
        ("routes", with_vip_key("routes = [{ to = '10.99.0.0/16', via = '192.168.71.1' }]")),
        ("arp_probe", with_vip_key("arp_probe = false")),
        ("redundancy_timeout", with_vip_key("redundancy_timeout = '1h'")),
        ("interface", file.replace("interface = \"eth0\"", "interface = \"auto\"")),
        ("tcx", format!("{file}\n[host]\ntcx = true\n")),
        ("link", with_vip_key("monitor = { type = 'link', interface = 'lo' }")),
    ] {
        cluster.directors[0].fail_to_apply(&changed, &["a node has an earlier release", key]);
    }
    for director in &cluster.directors {
        assert_eq!(director.file(), file);
    }
}

#[test]
fn a_dump_that_outlasts_its_handover_harms_no_open_connection() {
    let cluster = move_source_nat_slowly(&RELEASE.program());
    assert!(cluster.has_event(0, "sync_failed", "not confirmed in time"));
}

#[test]
fn an_upgrade_replaces_rules_that_nft_cannot_load_and_keeps_connections() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let ports = [81, 444];
    let _server = Responder::start(&realserver.node, ports.map(|port| endpoint("0.0.0.0", port)));
    let mut director = Director::new(&topology.director, &with_ports(&realserver, "81, 444"));
    director.install(&RELEASE.program());
    director.start_again();
    let mut connections = ports.map(|port| topology.client.connect(&endpoint(VIP, port)).unwrap());

    director.stop(Signal::SIGINT);
    director.install(Path::new(LVSD));
    director.start_again();
    load(&topology.director, &format!("flush ruleset\n{}", listing(&topology.director)));
    for (connection, port) in connections.iter_mut().zip(ports) {
        connection.request().unwrap();
        topology.client.request(&endpoint(VIP, port)).unwrap();
    }

    assert!(listing(&topology.director).contains("ct timeout"));
    director.stop(Signal::SIGINT);
    director.install(&RELEASE.program());
    director.start_again();
    assert!(!listing(&topology.director).contains("ct timeout"), "a downgrade removes the timeouts");
    for connection in &mut connections {
        connection.request().unwrap();
    }
}

#[test]
fn a_release_that_is_down_gets_no_source_address_that_it_refuses() {
    let inner =
        "[[vip]]\nname = 'inner'\naddresses = ['192.168.71.50/24']\ninterface = 'eth0'\nwith = 'web'\n";
    let file = config(CLUSTER, &format!("{VIPS}{inner}"));
    let mut cluster = ThreeDirectors::new();
    cluster.prepare(3, &file);
    cluster.directors[2].install(&RELEASE.program());
    cluster.launch();
    cluster.until_settled();
    cluster.allow_apply();
    cluster.stop(2, Signal::SIGTERM);
    cluster.until_dc(&[0, 1]);
    let changed = format!("{file}source_nat = true\nsource_addresses = '192.168.71.50'\n");
    cluster.directors[0].fail_to_apply(&changed, &["`source_addresses`; upgrade all nodes"]);
}
