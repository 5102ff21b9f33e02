//! The sources of `source_nat` in a cluster: for programs on directors, and for realservers in a second network.

use std::io::ErrorKind;
use std::time::Duration;

use harness::client::Load;
use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, with_witness};
use harness::topology::VIP6;
use harness::wait::{TIMEOUT, throughout, until};
use nix::sys::signal::Signal;

use crate::forwarding::saved_rules::{listing, load};

const INNER: &str =
    "[[vip]]\nname = 'inner'\naddresses = ['192.168.68.50/24']\ninterface = 'eth1'\nwith = 'web'\n";

fn service(name: &str, keys: &str) -> String {
    format!(
        "[[service]]\nname = '{name}'\nvip = 'web'\nprotocol = ['tcp', 'udp']\nscheduler = 'rr'\nforward = 'nat'\n\
         source_nat = true\nmonitor = 'none'\n{keys}\n"
    )
}

#[test]
fn programs_on_all_directors_are_served() {
    assert_programs_are_served("");
}

#[test]
fn programs_are_served_on_a_standby_that_has_the_vip_as_a_realserver() {
    assert_programs_are_served(
        "[[service]]\nname = 'direct'\nvip = 'web'\nport = 81\nforward = 'dr'\nmonitor = 'none'\n\
         realservers = ['192.168.71.22', 'fd00:71::22']\n",
    );
}

fn assert_programs_are_served(further_service: &str) {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let host = cluster.add_host("rs", 30);
    let mut servers = Vec::new();
    for (node, number) in [(&host, 30), (&cluster.nodes[1], 22)] {
        for address in [format!("192.168.71.{number}"), format!("fd00:71::{number}")] {
            servers.push(Responder::start(node, [80, 8000].map(|port| endpoint(&address, port))));
        }
    }
    let realservers = "realservers = ['192.168.71.30', 'fd00:71::30', '192.168.71.22', 'fd00:71::22']";
    let file = [
        with_witness(),
        VIPS.replace("/24\"", &format!("/24\", \"{VIP6}/64\"")),
        service("plain", &format!("port = 80\n{realservers}")),
        service("marked", &format!("port = '8000-8099'\n{realservers}")),
        further_service.to_owned(),
    ];
    cluster.start_with(&file.concat());
    cluster.until_settled();
    for node in [&cluster.nodes[1], &cluster.nodes[0]] {
        for (vip, port) in [(VIP, 80), (VIP6, 80), (VIP, 8000), (VIP6, 8000)] {
            let server = endpoint(vip, port);
            let mut answers = node.requests(&server, 2);
            answers.extend((0..2).map(|_| node.datagrams_to(&server).request().unwrap()));
            answers.sort();
            assert_eq!(answers, [NAMES[1], NAMES[1], "rs", "rs"], "from {} to {server}", node.name());
        }
    }
}

#[test]
fn only_a_realserver_that_has_the_vip_is_masqueraded() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    Forward::Dr.prepare(&cluster.realservers[0], &[VIP]);
    let direct = "[[service]]\nname = 'direct'\nvip = 'web'\nport = 81\nforward = 'dr'\nmonitor = 'none'\n\
                  realservers = ['192.168.71.220']\n";
    let translated = service("http", "port = 80\nrealservers = ['192.168.71.220', '192.168.71.221']");
    cluster.start_with(&format!("{}{VIPS}{direct}{translated}", with_witness()));
    cluster.until_settled();
    let mut connections = [(); 2].map(|()| cluster.client.connect(&endpoint(VIP, 80)).unwrap());
    let servers = connections.each_mut().map(|connection| connection.request().unwrap());
    assert_ne!(servers[0], servers[1]);

    let saved = listing(&cluster.nodes[1]);
    load(&cluster.station, &saved);
    assert_eq!(listing(&cluster.station), saved);

    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 1 of 2 connections survived"), "{output:?}");
    for (mut connection, server) in connections.into_iter().zip(servers) {
        if server == "rs1" {
            assert_eq!(connection.wait_for_end(TIMEOUT).unwrap_err().kind(), ErrorKind::ConnectionReset);
        } else {
            connection.request().unwrap();
        }
    }
}

#[test]
fn connections_to_a_second_network_survive_a_move_and_a_crash() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let _server = Responder::start(&cluster.station, ["192.168.68.99:80"]);
    let behind =
        service("behind", "port = 80\nrealservers = ['192.168.68.99']\nsource_addresses = '192.168.68.50'");
    cluster.start_with(&format!("{CLUSTER}{VIPS}{INNER}{behind}"));
    cluster.until_settled();
    until("the owner has the source address", || cluster.nodes[0].has_address("eth1", "192.168.68.50"));
    let first = Load::connections(&cluster.client, &endpoint(VIP, 80), 8);
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    cluster.until_owner(1);
    first.assert_alive("the move");

    // A crash may lose the connections of the last two seconds.
    let second = Load::connections(&cluster.client, &endpoint(VIP, 80), 8);
    throughout(Duration::from_secs(2), "the VIP stays", || cluster.has_vip(1));
    cluster.cut_off(1);
    cluster.stop(1, Signal::SIGKILL);
    cluster.until_owner(0);
    // The downloads must send before their clients do.
    throughout(Duration::from_secs(3), "the VIP stays", || cluster.has_vip(0));
    first.assert_alive("the move and the crash");
    second.assert_alive("the crash");
}
