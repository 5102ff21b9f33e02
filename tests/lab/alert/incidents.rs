//! The incidents of a service for the writers of a database, as `PagerDuty` would keep them.

use std::fs;
use std::time::Duration;

use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::{CLUSTER, ThreeDirectors, VIPS};
use harness::topology::Topology;
use harness::wait::throughout;
use lvsd::status::{Health, RealserverState};
use nix::sys::signal::Signal;

use super::webhooks::Webhook;
use crate::realservers::monitors::server::{Behaviour, Server};
use crate::realservers::monitors::{monitored_service, status, until, until_realserver};

/// The answers of Redis to `PING` and to two `INFO`.
const PRIMARY: Behaviour = Behaviour::Stall(b"+PONG\r\n+role:master\r\n+cluster_enabled:0\r\n");
const REPLICA: Behaviour = Behaviour::Stall(b"+PONG\r\n+role:slave\r\n+cluster_enabled:0\r\n");
const PORT: u16 = 6379;
const ALERT: &str = "[[alert]]\non = ['down']\nwebhook = 'http://192.168.4.100:9001/lvsd'\nformat = 'pagerduty'\nrouting_key = 'key'\n";

fn writer(realservers: &[String]) -> String {
    monitored_service("writer", PORT, "forward = 'nat'", "type = 'redis', role = 'primary'", realservers)
        + ALERT
}

#[track_caller]
fn until_open(receiver: &Webhook, expected: &[&str]) {
    until(&format!("the open incidents are {expected:?}"), || {
        let incidents = receiver.open_incidents();
        let mut open: Vec<_> = incidents.iter().filter_map(|incident| incident["class"].as_str()).collect();
        open.sort_unstable();
        open == expected
    });
}

#[track_caller]
fn assert_replica_is_no_problem(director: &Director, receiver: &Webhook) {
    until_realserver(director, "writer", "rs1", RealserverState::Up);
    until_realserver(director, "writer", "rs2", RealserverState::Down);
    assert_eq!(status(director).health, Health::Ok);
    throughout(Duration::from_secs(2), "nobody is notified", || receiver.messages().is_empty());
    assert!(director.events().iter().all(|event| event.kind != "realserver_down"));
}

#[test]
fn a_replica_is_no_incident_but_its_failure_and_the_loss_of_the_primary_are() {
    let topology = Topology::new();
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let receiver = Webhook::start(&topology.client, 9001, None);
    let primary = Server::start(&first.node, PORT, PRIMARY);
    let replica = Server::start(&second.node, PORT, REPLICA);
    let mut director = topology.start_director(&writer(&[first.at_port(PORT), second.at_port(PORT)]));
    assert_replica_is_no_problem(&director, &receiver);
    let (_, metrics) = director.request("GET", "/metrics").unwrap();
    assert!(metrics.contains("lvsd_realserver_other_role{service=\"writer\",realserver=\"rs2\"} 1"));

    // The new daemon remembers the role, and fewer timeouts than `fall` are no failure.
    director.stop(Signal::SIGINT);
    replica.set_behaviour(Behaviour::Hang);
    director.start_again();
    assert_replica_is_no_problem(&director, &receiver);
    until_open(&receiver, &["down"]);
    until("the dead replica is a problem", || status(&director).health == Health::Degraded);
    replica.set_behaviour(REPLICA);
    until_open(&receiver, &[]);

    primary.set_behaviour(REPLICA);
    until_open(&receiver, &["down", "service_down"]);
    // The problem ends during a stop that outlasts the saved verdicts.
    director.stop(Signal::SIGKILL);
    fs::remove_file(director.state().with_file_name("verdicts.json")).unwrap();
    replica.set_behaviour(PRIMARY);
    director.start_again();
    until_open(&receiver, &[]);
}

#[test]
fn a_cluster_has_one_incident_for_the_replica_and_one_for_the_service() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let receiver = Webhook::start(&cluster.client, 9001, None);
    let primary = Server::start(&cluster.realservers[0], PORT, PRIMARY);
    let replica = Server::start(&cluster.realservers[1], PORT, REPLICA);
    let service = writer(&["'192.168.71.220'", "'192.168.71.221'"].map(String::from));
    cluster.start_with(&format!("{CLUSTER}{VIPS}{service}"));
    cluster.until_settled();
    // The first director sends the alerts, now by the checks of another one.
    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    until("the replica is no problem", || cluster.status(0).health == Health::Ok);

    replica.set_behaviour(Behaviour::Reset);
    until_open(&receiver, &["down"]);
    primary.set_behaviour(Behaviour::Reset);
    until_open(&receiver, &["down", "service_down"]);
    replica.set_behaviour(PRIMARY);
    until_open(&receiver, &["down"]);
    primary.set_behaviour(REPLICA);
    until_open(&receiver, &[]);
}

#[test]
fn a_dead_replica_and_a_demoted_primary_without_a_successor_are_failed_realservers() {
    let topology = Topology::new();
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let receiver = Webhook::start(&topology.client, 9001, None);
    let primary = Server::start(&first.node, PORT, PRIMARY);
    let replica = Server::start(&second.node, PORT, REPLICA);
    let service = writer(&[first.at_port(PORT), second.at_port(PORT)]);
    let director = topology.start_director(&service.replace("['down']", "['realserver_down']"));
    until_realserver(&director, "writer", "rs1", RealserverState::Up);
    until_realserver(&director, "writer", "rs2", RealserverState::Down);

    replica.set_behaviour(Behaviour::Reset);
    until_open(&receiver, &["realserver_down"]);
    replica.set_behaviour(REPLICA);
    until_open(&receiver, &[]);

    primary.set_behaviour(REPLICA);
    until_open(&receiver, &["realserver_down"]);
    throughout(Duration::from_secs(2), "the incident stays open", || {
        receiver.messages().last().is_some_and(|message| message["event_action"] == "trigger")
    });
    replica.set_behaviour(PRIMARY);
    until_open(&receiver, &[]);
}
