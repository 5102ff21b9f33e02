//! A director returns with outdated results of checks: those of its previous daemon, or the failures that it has seen without a cable.

use std::time::Duration;

use harness::three_directors::{BOTH_WAYS, CLUSTER, ThreeDirectors};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

const ROUTED: &str = "[[vip]]\nname = 'web'\naddresses = ['203.0.113.1']\nrouted = true\n\
    [[service]]\nname = 'http'\nvip = 'web'\nport = 80\nforward = 'dr'\nfallback = '192.168.71.99'\n\
    realservers = ['192.168.71.220', '192.168.71.221']\n\
    monitor = { type = 'tcp', via = 'realserver', interval = '500ms', timeout = '500ms' }\n";

#[test]
fn the_route_returns_after_the_realservers_even_with_a_fallback() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{ROUTED}"));
    let kinds = || -> Vec<String> { cluster.directors[1].events().into_iter().map(|it| it.kind).collect() };
    let count = |kind: &str| kinds().iter().filter(|it| *it == kind).count();
    until("the VIP is advertised", || count("vip_advertised") == 1);
    // The carrier returns before the first heartbeat.
    cluster.drop_heartbeats(1, BOTH_WAYS);
    cluster.cut_off(1);
    until("the VIP is withdrawn", || count("vip_withdrawn") == 1);
    let before = kinds().len();
    cluster.reconnect(1);
    until("the VIP is advertised again", || count("vip_advertised") == 2);
    let earlier = kinds().into_iter().skip(before).take_while(|it| it != "vip_advertised");
    assert_eq!(earlier.filter(|it| it == "realserver_up").count(), 2, "{:?}", kinds());
}

#[test]
fn a_director_that_loses_the_network_of_its_fallback_counts_as_cut_off_despite_a_second_link() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{ROUTED}"));
    until("the VIP is advertised", || (0..3).all(|index| cluster.has_event(index, "vip_advertised", "")));
    cluster.until_dc(&[0, 1, 2]);
    cluster.nodes[1].eth(0).loss(100);
    until("the VIP is withdrawn", || cluster.has_event(1, "vip_withdrawn", ""));
    // Only this reason withdraws the route without a delay.
    assert!(cluster.has_event(1, "vip_withdrawn", "reaches no realserver"));
}

#[test]
fn after_a_restart_the_route_returns_without_a_realserver_that_has_died_meanwhile() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{ROUTED}"));
    let is_advertised = |cluster: &ThreeDirectors, index| cluster.has_event(index, "vip_advertised", "");
    until("the VIP is advertised", || (0..3).all(|index| is_advertised(&cluster, index)));
    cluster.stop(1, Signal::SIGTERM);
    cluster.realservers[0].eth(0).cut();

    let earlier_log = cluster.directors[1].log().len();
    cluster.start_again(1);
    let log = || cluster.directors[1].log().split_off(earlier_log);
    until("the VIP is advertised again", || log().contains("vip_advertised"));
    let log = log();
    let (before, _) = log.split_once("vip_advertised").unwrap();
    assert!(before.contains("realserver_down"), "{log}");
}

#[test]
fn a_fallback_keeps_the_route_of_an_isolated_director_only_while_its_network_answers() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{ROUTED}"));
    let is_advertised = || cluster.nodes[1].has_address("lvsd-vips", "203.0.113.1");
    until("the VIP is advertised", is_advertised);

    // Only the fallback is left of the whole network.
    for node in cluster.realservers.iter().chain([&cluster.router]) {
        node.run(["ip", "address", "flush", "scope", "global"]);
    }
    cluster.cut_off(0);
    cluster.cut_off(2);
    until("the fallback serves", || cluster.has_event(1, "service_changed", "the fallback"));
    throughout(Duration::from_secs(5), "the last director advertises the VIP", is_advertised);

    // The port of the switch loses its VLAN, and keeps its carrier.
    cluster.nodes[1].eth(0).loss(100);
    until("the VIP is withdrawn", || !is_advertised());
    assert!(cluster.has_event(1, "vip_withdrawn", "reaches no realserver"));
    cluster.nodes[1].eth(0).restore();
    until("the VIP is advertised again", is_advertised);
}
