//! A realserver that alternates between up and down.

use std::{thread, time::Duration};

use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use lvsd::status::RealserverState;
use nix::sys::signal::Signal;

use super::server::{Behaviour, Server};
use super::table_writes::TableWrites;
use super::{event_kinds, realserver_status, until, until_realserver, until_saved, weights};

/// The number of failures, which take a minute.
const ROUNDS: usize = 30;

/// The duration of each state.
const PHASE: Duration = Duration::from_secs(1);

/// The interval between two checks.
const INTERVAL: Duration = Duration::from_millis(300);

/// The values of `rise` and `fall` of both services.
const SENSITIVE: u32 = 1;
const DAMPED: u32 = 20;

/// Returns how often a service can change the table at most. It changes only if a state lasts for `threshold` checks.
fn max_changes(threshold: u32) -> usize {
    if INTERVAL * (threshold - 1) < PHASE { 2 * ROUNDS } else { 0 }
}

/// Two services with the same realservers, of which the second can fail. One service reacts to each check, the other
/// only to many.
struct FlappingScenario {
    director: Director,
    flapping: Server,
    _realservers: [Realserver; 2],
    topology: Topology,
}

impl FlappingScenario {
    /// Waits until all realservers are up.
    fn new() -> Self {
        let topology = Topology::new();
        let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
        let [good, bad] = &realservers;
        let services = [("sensitive", 8001, SENSITIVE), ("damped", 8002, DAMPED)].map(|(name, port, threshold)| {
            format!(
                "[[service]]\nname = '{name}'\nvip = 'web'\nport = {port}\nscheduler = 'rr'\n\
                 monitor = {{ type = 'http', interval = '{}ms', timeout = '10s', rise = {threshold}, fall = {threshold} }}\n\
                 realservers = [{}, {}]\n",
                INTERVAL.as_millis(),
                good.at_port(80),
                bad.at_port(8001)
            )
        });
        let flapping = Server::start(&bad.node, 8001, Behaviour::Answer);
        let director = topology.start_director(&services.concat());
        until_realserver(&director, "sensitive", "rs2", RealserverState::Up);
        until_realserver(&director, "damped", "rs2", RealserverState::Up);
        Self { director, flapping, _realservers: realservers, topology }
    }

    fn fail(&self) {
        self.flapping.set_behaviour(Behaviour::Send(b"HTTP/1.1 500 Oops\r\n\r\n"));
    }

    fn restore(&self) {
        self.flapping.set_behaviour(Behaviour::Answer);
    }
}

#[test]
fn rise_and_fall_limit_table_changes() {
    let scenario = FlappingScenario::new();
    let director = &scenario.director;
    let writes = TableWrites::start(&scenario.topology.director);
    for _ in 0..ROUNDS {
        scenario.fail();
        thread::sleep(PHASE);
        scenario.restore();
        thread::sleep(PHASE);
    }
    until_realserver(director, "sensitive", "rs2", RealserverState::Up);
    until("the realserver is in the table", || weights(&scenario.topology.director)["8001"].len() == 2);
    let writes = writes.count();

    let sensitive = event_kinds(director, "sensitive/rs2");
    // The state alternates, and each change writes the table once.
    let kinds = ["realserver_up", "realserver_down"].into_iter().cycle();
    assert!(sensitive.iter().zip(kinds).all(|(kind, expected)| kind == expected), "{sensitive:?}");
    let changes = sensitive.len() - 1;
    println!("{writes} writes, {changes} of at most {} changes", max_changes(SENSITIVE));
    assert_eq!(writes, changes, "{:?}", director.events());
    assert!(
        (ROUNDS..=max_changes(SENSITIVE) + max_changes(DAMPED)).contains(&writes),
        "{writes}: {sensitive:?}"
    );
    let served = event_kinds(director, "sensitive");
    assert_eq!(served, vec!["service_changed"; changes], "{:?}", director.events());

    assert_eq!(event_kinds(director, "damped/rs2"), ["realserver_up"]);
    assert!(realserver_status(director, "damped", "rs2").in_kernel);
    assert!(scenario.topology.client.requests(&format!("{VIP}:8002"), 2).contains(&"rs2".to_owned()));
    let drift = director.events().into_iter().filter(|event| event.kind == "drift_repaired");
    assert_eq!(drift.count(), 0, "{:?}", director.events());
}

#[test]
fn the_last_checks_decide_after_restarts() {
    let mut scenario = FlappingScenario::new();
    until_saved(&scenario.director, "\"rs2\":true", 2);
    for signal in [Signal::SIGKILL, Signal::SIGTERM, Signal::SIGKILL] {
        scenario.fail();
        scenario.director.stop(signal);
        scenario.director.start_again();
        until_realserver(&scenario.director, "sensitive", "rs2", RealserverState::Down);
        let table = weights(&scenario.topology.director);
        assert_eq!((table["8001"].len(), table["8002"].len()), (1, 2), "{signal}: {table:?}");

        scenario.restore();
        scenario.director.stop(signal);
        scenario.director.start_again();
        until_realserver(&scenario.director, "sensitive", "rs2", RealserverState::Up);
        let table = weights(&scenario.topology.director);
        assert_eq!((table["8001"].len(), table["8002"].len()), (2, 2), "{signal}: {table:?}");
        assert!(
            !event_kinds(&scenario.director, "damped/rs2").contains(&"realserver_down".to_owned()),
            "{signal}"
        );
    }
}
