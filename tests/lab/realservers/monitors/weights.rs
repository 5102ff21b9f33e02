//! Weights after failures and recoveries.

use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use lvsd::status::RealserverState;

use super::server::{Behaviour, Server};
use super::{monitored_service, realserver_status, until, until_realserver, weights};

#[test]
fn a_failure_removes_or_quiesces_and_slow_start_raises_the_weight() {
    const RS2: &str = "192.168.73.102:8001";
    let topology = Topology::new();
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _good = [8001, 8002].map(|port| Server::start(&first.node, port, Behaviour::Answer));
    let bad = Server::start(&second.node, 8001, Behaviour::Answer);
    let slow = "{ name = 'rs2', address = '192.168.73.102', port = 8001, weight = 10, forward = 'nat' }";
    let services = [
        monitored_service(
            "quiesced",
            8001,
            "on_failure = 'quiesce'",
            "type = 'http'",
            &[first.toml(), second.toml()],
        ),
        monitored_service(
            "removed",
            8002,
            "slow_start = '6s'",
            "type = 'http'",
            &[first.toml(), slow.to_owned()],
        ),
    ];
    let director = topology.start_director(&services.concat());
    for service in ["quiesced", "removed"] {
        until_realserver(&director, service, "rs2", RealserverState::Up);
    }
    assert_eq!(weights(&topology.director)["8002"][RS2], 10, "the first check must not cause a slow start");
    let mut connections = (0..2).map(|_| topology.client.connect(&format!("{VIP}:8001")).unwrap());
    let mut connection = connections.find(|connection| connection.realserver == "rs2").unwrap();

    bad.set_behaviour(Behaviour::Send(b"HTTP/1.1 500 Oops\r\n\r\n"));
    for service in ["quiesced", "removed"] {
        until_realserver(&director, service, "rs2", RealserverState::Down);
    }
    let table = weights(&topology.director);
    assert_eq!(table["8001"][RS2], 0, "{table:?}");
    assert!(!table["8002"].contains_key(RS2), "{table:?}");
    assert_eq!(topology.client.requests(&format!("{VIP}:8001"), 3), ["rs1"; 3]);
    assert_eq!(connection.request().unwrap(), "rs2", "existing connections must continue");

    bad.set_behaviour(Behaviour::Answer);
    let mut rise = Vec::new();
    until("the slow start has ended", || {
        let weight = realserver_status(&director, "removed", "rs2").effective_weight;
        if rise.last() != Some(&weight) {
            rise.push(weight);
        }
        weight == 10
    });
    assert!(rise.is_sorted() && rise.len() >= 4, "{rise:?}");
    assert_eq!(weights(&topology.director)["8001"][RS2], 1);
}
