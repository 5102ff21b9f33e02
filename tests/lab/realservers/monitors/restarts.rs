//! Restarts of the daemon while realservers fail.

use harness::client::Load;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use lvsd::status::{RealserverState, ServiceState};
use nix::sys::signal::Signal;

use super::failure_scenario::{FailureScenario, Family};
use super::server::{Behaviour, Server};
use super::{
    event_kinds, faults, monitored_service, until, until_checked, until_realserver, until_saved,
    until_service, weights,
};

#[test]
fn a_failed_realserver_stays_out_after_a_restart() {
    let server = format!("{VIP}:8001");
    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        let topology = Topology::new();
        let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
        let [_good, bad] =
            realservers.each_ref().map(|realserver| Server::start(&realserver.node, 8001, Behaviour::Answer));
        let entries = realservers.each_ref().map(Realserver::toml);
        let mut director =
            topology.start_director(&monitored_service("web", 8001, "", "type = 'http'", &entries));
        for name in ["rs1", "rs2"] {
            until_realserver(&director, "web", name, RealserverState::Up);
        }

        bad.set_behaviour(Behaviour::Reset);
        until_realserver(&director, "web", "rs2", RealserverState::Down);
        if signal == Signal::SIGKILL {
            // A killed daemon cannot save its state.
            until_saved(&director, "\"rs2\":false", 1);
        }
        let table = weights(&topology.director);
        let load = Load::start(&topology.client, &server, 1);
        director.stop(signal);
        director.start_again();
        let service = until_service(&director, "web", ServiceState::Degraded);
        assert_eq!(service.realservers[1].state, RealserverState::Down, "{signal}");
        // The first check after the restart has the same result.
        until_checked(&director, "web", "rs2");
        load.wait_for_requests(10);
        load.stop().assert_no_failures();
        assert_eq!(weights(&topology.director), table, "{signal}");
        assert_eq!(event_kinds(&director, "web/rs2").len(), 0, "{signal}: {:?}", director.events());

        bad.set_behaviour(Behaviour::Answer);
        until_realserver(&director, "web", "rs2", RealserverState::Up);
        assert_eq!(weights(&topology.director)["8001"].len(), 2, "{signal}");
    }
}

#[test]
fn a_killed_daemon_finds_the_same_failures() {
    fail_and_recover(Signal::SIGKILL, Signal::SIGTERM);
}

#[test]
fn a_stopped_daemon_finds_the_same_failures() {
    fail_and_recover(Signal::SIGTERM, Signal::SIGKILL);
}

/// Restarts the daemon during the failures and again after them.
fn fail_and_recover(first: Signal, second: Signal) {
    let topology = Topology::new();
    let cases = faults::of_http().into_iter().chain(faults::of_tls(topology.director.directory())).collect();
    let mut scenario = FailureScenario::new(topology, &[Forward::Nat], Family::V4, cases);
    scenario.fail();
    // By now, some realservers are down, and others have failed only some of their checks.
    until("some realservers are down", || scenario.progress().0 > 0);
    let (out, all) = scenario.progress();
    assert!(out < all, "{out} of {all}");
    scenario.restart(first);
    scenario.until_removed();

    scenario.until_saved();
    scenario.restart(second);
    scenario.assert_removed();
    scenario.until_removed();

    scenario.restore();
    scenario.until_recovered();
}

#[test]
fn an_unchecked_realserver_is_used() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let entries = realservers.each_ref().map(|realserver| realserver.at_port(80)).join(", ");
    // The checks fail only after a long time.
    let director = topology.start_director(&format!(
        "[[service]]\nname = 'web'\nvip = 'web'\nport = 80\nscheduler = 'rr'\nrealservers = [{entries}]\n\
         monitor = {{ type = 'tcp', port = 9, fall = 100 }}\n"
    ));
    let seen = until_realserver(&director, "web", "rs1", RealserverState::Probing);
    assert!(seen.in_kernel, "{seen:?}");
    let mut answers = topology.client.requests(&format!("{VIP}:80"), 2);
    answers.sort();
    assert_eq!(answers, ["rs1", "rs2"]);
}
