//! The waiting clients of a dead realserver get a reset, also among many other connections.

use std::io::ErrorKind;

use harness::firewall;
use harness::flood::{TrafficGenerator, Visit};
use harness::realserver::{Forward, Realserver};
use harness::three_directors::drop_packets;
use harness::topology::Topology;
use harness::wait::{TIMEOUT, until};

use super::dead_realservers::{connection_to, service, times, until_up};

const SERVER: &str = "192.168.71.205:80";

#[test]
fn a_client_is_told_beside_a_masquerade_rule_and_behind_a_strict_output_chain() {
    for has_masquerade in [true, false] {
        let topology = Topology::new();
        let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
        if has_masquerade {
            firewall::masquerade(&topology.director);
        } else {
            drop_packets(&topology.director, "output", "tcp sport 80 ct state invalid");
        }
        let keys = "vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = 'tcp'";
        let director =
            topology.start_director(&service("web", keys, &realservers.each_ref().map(Realserver::toml)));
        until_up(&director, 2);
        let mut waiting = connection_to(&topology.client, SERVER, "rs1");
        realservers[0].node.eth(0).cut();
        let end = waiting.wait_for_end(TIMEOUT).map_err(|error| error.kind());
        assert_eq!(end, Err(ErrorKind::ConnectionReset), "masquerade rule: {has_masquerade}");
    }
}

#[test]
fn all_are_told_among_ten_thousand_entries_and_through_a_slow_link() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let keys = "vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = 'tcp'";
    let director =
        topology.start_director(&service("web", keys, &realservers.each_ref().map(Realserver::toml)));
    until_up(&director, 2);
    let mut other = connection_to(&topology.client, SERVER, "rs2");
    let waiting: Vec<_> = (0..100).map(|_| connection_to(&topology.client, SERVER, "rs1")).collect();
    let generator = TrafficGenerator::new(&topology.router, realservers.iter().map(Realserver::node), SERVER);
    generator.fill(Visit::Idle, 10_000, 5_000);
    // The queue fills the buffer of lvsd's socket, unlike that of netem, which detaches packets from their socket.
    topology.director.run("tc qdisc replace dev eth0 root tbf rate 1mbit burst 2kb limit 1mb".split(' '));

    realservers[0].node.eth(0).cut();
    for mut connection in waiting {
        assert_eq!(
            connection.wait_for_end(TIMEOUT).map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
    until("the event is recorded", || !times(&director, "connections_expired", "").is_empty());
    assert!(director.events().iter().all(|event| !event.what.contains("no TCP reset")));
    assert_eq!(times(&director, "drift_repaired", ""), []);
    assert_eq!(other.request().unwrap(), "rs2");
}
