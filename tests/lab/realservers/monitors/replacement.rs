//! Realservers are replaced or missing when lvsd reads its file. New ones serve after their first successful check.

use std::fs;

use harness::client::Load;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, config};
use lvsd::status::{RealserverState, ServiceState};
use nix::sys::signal::Signal;

use super::server::{Behaviour, Server};
use super::{monitored_service, realserver_status, until_realserver, until_service, weights};

#[test]
fn old_realservers_serve_until_a_new_one_is_up() {
    let topology = Topology::new();
    let server = format!("{VIP}:8001");
    let realservers: [Realserver; 4] = topology.realservers(Forward::Nat);
    let servers = realservers.each_ref().map(|it| Server::start(&it.node, 8001, Behaviour::Answer));
    // The new realservers have the names of the old ones.
    let file = |realservers: &[Realserver]| {
        let entry = |(name, it): (&str, &Realserver)| {
            format!("{{ name = '{name}', address = '{}', forward = 'nat' }}", it.address)
        };
        let entries: Vec<_> = ["a", "b"].into_iter().zip(realservers).map(entry).collect();
        monitored_service("web", 8001, "", "type = 'http'", &entries)
    };
    let director = topology.start_director(&file(&realservers[..2]));
    for name in ["a", "b"] {
        until_realserver(&director, "web", name, RealserverState::Up);
    }
    let load = Load::start(&topology.client, &server, 2);

    servers[2..].iter().for_each(|server| server.set_behaviour(Behaviour::Hang));
    let reloaded = director.reload(&config(&file(&realservers[2..])));
    assert!(reloaded.status.success(), "{reloaded:?}");
    for name in ["a", "b"] {
        until_realserver(&director, "web", name, RealserverState::Down);
    }
    let service = until_service(&director, "web", ServiceState::Degraded);
    assert_eq!((service.serving, service.configured().count()), (0, 2), "{service:?}");
    assert_eq!(realserver_status(&director, "web", "192.168.73.101").state, RealserverState::Up);
    load.wait_for_requests(10);

    servers[2].set_behaviour(Behaviour::Answer);
    until_realserver(&director, "web", "a", RealserverState::Up);
    let old = until_realserver(&director, "web", "192.168.73.101", RealserverState::Draining);
    assert!(old.active > 0 && old.reason.contains("removed after its last connection, or in 4m "), "{old:?}");
    assert_eq!(weights(&topology.director)["8001"]["192.168.73.103:8001"], 1);
    assert_eq!(topology.client.requests(&server, 3), ["rs3"; 3]);
    load.stop().assert_no_failures();
}

#[test]
fn a_start_without_verdicts_adds_no_failed_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let servers = realservers.each_ref().map(|it| Server::start(&it.node, 8001, Behaviour::Answer));
    let entries = realservers.each_ref().map(Realserver::toml);
    let mut director =
        topology.start_director(&monitored_service("web", 8001, "", "type = 'http'", &entries));
    servers[1].set_behaviour(Behaviour::Reset);
    until_realserver(&director, "web", "rs2", RealserverState::Down);
    let load = Load::start(&topology.client, &format!("{VIP}:8001"), 1);

    // After a minute, they would be too old.
    director.stop(Signal::SIGTERM);
    fs::remove_file(director.state().with_file_name("verdicts.json")).unwrap();
    director.start_again();
    until_realserver(&director, "web", "rs2", RealserverState::Down);
    load.wait_for_requests(10);
    load.stop().assert_no_failures();
}
