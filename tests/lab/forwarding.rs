//! Forwarding methods that `schedulers` does not cover.

pub(crate) mod containment;
pub(crate) mod ftp;
mod fwmark;
pub(crate) mod maglev;
pub(crate) mod persistence;
mod ports;
pub(crate) mod saved_rules;
pub(crate) mod schedulers;
pub(crate) mod snat;
pub(crate) mod udp;

use harness::nginx;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, service};

use schedulers::assert_cycle;

const SERVER: &str = "192.168.71.205:80";
const SERVER6: &str = "[fd00:71::205]:80";
const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'";
const WEB6: &str = "vip = 'web6'\nport = 80\nscheduler = 'rr'";

#[test]
fn gre() {
    every_realserver_answers(Forward::Gre);
}

#[test]
fn gue() {
    every_realserver_answers(Forward::Gue);
}

#[test]
fn nat_to_another_port() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Nat);
    let _servers = realservers.each_ref().map(|realserver| nginx::start(&realserver.node, 8080));
    let entries = realservers.iter().map(|realserver| realserver.at_port(8080));
    let _director = topology.start_director(&service(WEB, entries));

    let answers = topology.client.requests(SERVER, 6);
    assert_cycle(&answers, &["rs1 by nginx", "rs2 by nginx", "rs3 by nginx"]);
}

#[test]
fn one_service_with_all_forwarding_methods() {
    let topology = Topology::new();
    let methods = [Forward::Nat, Forward::Dr, Forward::Ipip];
    let realservers = methods.map(|forward| topology.realserver(forward));
    let _director = topology.start_director(&service(WEB, realservers.iter().map(Realserver::toml)));

    assert_cycle(&topology.client.requests(SERVER, 6), &["rs1", "rs2", "rs3"]);
}

#[test]
fn ipv6_by_nat() {
    every_realserver_answers_over_ipv6(Forward::Nat);
}

#[test]
fn ipv6_by_direct_routing() {
    every_realserver_answers_over_ipv6(Forward::Dr);
}

fn every_realserver_answers(forward: Forward) {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(forward);
    let _director = topology.start_director(&service(WEB, realservers.iter().map(Realserver::toml)));

    assert_cycle(&topology.client.requests(SERVER, 4), &["rs1", "rs2"]);
}

fn every_realserver_answers_over_ipv6(forward: Forward) {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(forward);
    let _director = topology.start_director(&service(WEB6, realservers.iter().map(Realserver::toml6)));

    assert_cycle(&topology.client.requests(SERVER6, 4), &["rs1", "rs2"]);
}
