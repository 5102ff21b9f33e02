//! Failures of realservers: the result of the check, and no requests until the realserver has recovered.

use std::time::Duration;

use harness::client::Load;
use harness::network::Node;
use harness::nginx;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use jiff::Timestamp;
use lvsd::status::RealserverState;

use super::failure_scenario::{self, FailureScenario, Family};
use super::faults::{self, Case};
use super::server::{Behaviour, Server};
use super::{all_up, monitored_service, service_with_monitor, until, until_realserver};

/// The interval between two requests to a service. TLS is expensive in an emulated guest.
const INTERVAL: Duration = Duration::from_secs(1);
const TLS_INTERVAL: Duration = Duration::from_secs(2);
/// For tests in which only one service has clients. Some of them must see the failure.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);

#[test]
fn each_http_failure_removes_only_the_failed_realservers() {
    // This test runs alone (.config/nextest.toml), since its load would disturb the requests of other tests.
    fail_and_recover(Topology::new(), &[Forward::Nat, Forward::Dr], Family::V4, INTERVAL, faults::of_http());
}

#[test]
fn a_bad_certificate_removes_a_realserver_from_https_only() {
    let topology = Topology::new();
    let cases = faults::of_tls(topology.director.directory());
    fail_and_recover(topology, &[Forward::Nat, Forward::Dr], Family::V4, TLS_INTERVAL, cases);
}

#[test]
fn each_monitor_type_works_over_ipv6() {
    fail_and_recover(Topology::new(), &[Forward::Nat], Family::V6, SHORT_INTERVAL, faults::of_each_type());
}

#[test]
fn each_monitor_type_works_through_a_tunnel() {
    fail_and_recover(Topology::new(), &[Forward::Ipip], Family::V4, SHORT_INTERVAL, faults::of_each_type());
}

/// Lets realservers fail and recover under load.
fn fail_and_recover(
    topology: Topology,
    forwards: &[Forward],
    family: Family,
    interval: Duration,
    cases: Vec<Case>,
) {
    let mut scenario = FailureScenario::new(topology, forwards, family, cases);
    let clients = scenario.clients(interval);
    clients.wait_for_requests(2);
    scenario.fail();
    scenario.until_removed();
    scenario.assert_removed_in_time();
    clients.wait_for_requests(5);
    scenario.restore();
    scenario.until_recovered();
    clients.wait_for_requests(failure_scenario::FINAL_REQUESTS);
    scenario.assert_served(clients);
}

#[test]
fn no_request_reaches_a_dead_machine_after_its_removal() {
    let server = format!("{VIP}:80");
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let entries = realservers.each_ref().map(Realserver::toml);
    let director = topology.start_director(&monitored_service("web", 80, "", "type = 'http'", &entries));
    until_realserver(&director, "web", "rs2", RealserverState::Up);

    let during = Load::start(&topology.client, &server, 0);
    realservers[1].node.eth(0).loss(100);
    let seen = until_realserver(&director, "web", "rs2", RealserverState::Down);
    assert_eq!(seen.check.unwrap().code, "L4TOUT");
    assert!(!seen.in_kernel);
    let after = Load::start(&topology.client, &server, 0);
    after.wait_for_requests(20);
    realservers[1].node.eth(0).restore();
    until_realserver(&director, "web", "rs2", RealserverState::Up);
    after.wait_for_requests(20);

    let (during, after) = (during.stop(), after.stop());
    after.assert_no_failures();
    assert!(during.answered() > 0, "{during}");
    let mut answers = topology.client.requests(&server, 3);
    answers.sort();
    assert_eq!(answers, ["rs1", "rs2", "rs3"]);
}

#[test]
fn a_host_that_is_off_fails_its_udp_checks() {
    // The longest time until the third failed check, with the default settings of the monitor.
    const LIMIT: Duration = Duration::from_secs(17);
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let entries =
        [realserver.toml(), "{ name = 'behind', address = '198.51.100.1', forward = 'nat' }".to_owned()];
    let keys = "protocol = 'udp'";
    let service = service_with_monitor("v4", 514, keys, "type = 'udp'", &entries);
    let service6 = service_with_monitor("v6", 514, keys, "type = 'udp'", &[realserver.toml6()]);
    topology.director.run(["ip", "route", "add", "198.51.100.0/24", "via", &realserver.address]);
    let _server = Server::start(&realserver.node, 514, Behaviour::Hang);
    let director =
        topology.start_director(&[service, service6.replace("vip = 'web'", "vip = 'web6'")].concat());
    until("all realservers are up", || all_up(&director));

    realserver.node.eth(0).cut();
    let cut = Timestamp::now();
    for (service, name) in [("v4", realserver.name()), ("v4", "behind"), ("v6", realserver.name())] {
        let check = until_realserver(&director, service, name, RealserverState::Down).check.unwrap();
        assert_eq!(check.code, "L4CON", "{service}/{name}: {}", check.detail);
    }
    for event in director.events().iter().filter(|event| event.kind == "realserver_down") {
        let took = event.at.duration_since(cut).unsigned_abs();
        assert!(took < LIMIT, "{}: {took:?}", event.object);
    }
}

#[test]
fn checks_reset_no_connection() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let _nginx = nginx::start(&realserver.node, 8001);
    let resets = tcp_counter(&realserver.node, "EstabResets");
    let monitors = [
        (80, "type = 'http', port = 8001, interval = '100ms'"),
        (81, "type = 'tcp', port = 8001, interval = '100ms'"),
    ];
    let services = monitors.map(|(port, monitor)| {
        service_with_monitor(&format!("s{port}"), port, "", monitor, &[realserver.toml()])
    });
    let director = topology.start_director(&services.concat());
    until("some checks were made", || tcp_counter(&topology.director, "ActiveOpens") > 20);
    assert!(all_up(&director));
    assert_eq!(tcp_counter(&realserver.node, "EstabResets"), resets);
    let sockets = topology.director.run(["cat", "/proc/net/sockstat"]);
    assert!(sockets.contains(" tw 0 "), "the director has connections in TIME_WAIT: {sockets}");
}

/// Returns a counter of a node's TCP connections (RFC 4022).
fn tcp_counter(node: &Node, name: &str) -> u64 {
    let counters = node.run(["cat", "/proc/net/snmp"]);
    let [names, values] =
        [0, 1].map(|line| counters.lines().filter(|it| it.starts_with("Tcp:")).nth(line).unwrap());
    let mut pairs = names.split(' ').zip(values.split(' '));
    pairs.find(|(key, _)| *key == name).unwrap().1.parse().unwrap()
}
