//! UDP services: the datagrams of one client port belong to one connection.

use super::schedulers::assert_cycle;
use crate::harness::realserver::{Forward, Realserver};
use crate::harness::topology::{Topology, service};

const SERVER: &str = "192.168.71.205:80";
const DATAGRAMS: &str = "vip = 'web'\nport = 80\nprotocol = 'udp'\nscheduler = 'rr'";

#[test]
fn each_client_port_stays_at_one_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Nat);
    let _director = topology.start_director(&service(DATAGRAMS, realservers.iter().map(Realserver::toml)));

    let ports: Vec<_> = (0..6).map(|_| topology.client.datagrams_to(SERVER)).collect();
    let answers: Vec<_> = ports.iter().map(|port| port.request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);

    let again: Vec<_> = ports.iter().map(|port| port.request().unwrap()).collect();
    assert_eq!(again, answers);
}

#[test]
fn one_packet_scheduling_balances_each_datagram() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let one_packet = format!("{DATAGRAMS}\none_packet = true");
    let _director = topology.start_director(&service(&one_packet, realservers.iter().map(Realserver::toml)));

    let port = topology.client.datagrams_to(SERVER);
    let answers: Vec<_> = (0..6).map(|_| port.request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);
}

#[test]
fn one_packet_scheduling_is_ignored_with_nat() {
    let topology = Topology::new();
    let realservers = [Forward::Nat, Forward::Dr].map(|forward| topology.realserver(forward));
    let one_packet = format!("{DATAGRAMS}\none_packet = true");
    let director = topology.start_director(&service(&one_packet, realservers.iter().map(Realserver::toml)));

    let answers: Vec<_> = (0..4).map(|_| topology.client.datagrams_to(SERVER).request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2"]);
    assert!(
        director.events().iter().any(|event| event.kind == "warned" && event.what.contains("one_packet"))
    );
}
