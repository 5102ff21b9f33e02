//! The rules of a release are replaced while clients are connected.

use std::path::Path;

use harness::director::{Director, LVSD, release_program};
use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIPS, config};
use harness::topology::{Topology, VIP};
use nix::sys::signal::Signal;

use crate::forwarding::saved_rules::{listing, load, with_ports};

#[test]
fn an_upgrade_replaces_rules_that_nft_cannot_load_and_keeps_connections() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let ports = [81, 444];
    let _server = Responder::start(&realserver.node, ports.map(|port| endpoint("0.0.0.0", port)));
    let mut director = Director::new(&topology.director, &with_ports(&realserver, "81, 444"));
    director.install(&release_program("777ffa7"));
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
    director.install(&release_program("777ffa7"));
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
    cluster.directors[2].install(&release_program("777ffa7"));
    cluster.launch();
    cluster.until_settled();
    cluster.allow_apply();
    cluster.stop(2, Signal::SIGTERM);
    cluster.until_dc(&[0, 1]);
    let changed = format!("{file}source_nat = true\nsource_addresses = '192.168.71.50'\n");
    cluster.directors[0].fail_to_apply(&changed, &["`source_addresses`; upgrade all nodes"]);
}
