//! `min_serving` and `fallback`, when most realservers are down.

use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use lvsd::status::{RealserverState, Service, ServiceState};
use nix::sys::signal::Signal;

use super::server::{Behaviour, Server};
use super::{monitored_service, until, until_realserver, until_service, weights};

const REALSERVERS: [&str; 3] = ["rs1", "rs2", "rs3"];

/// Name, port and additional keys of each service. With NAT, each service needs its own port on the realservers.
const SERVICES: [(&str, u16, &str); 4] = [
    ("plain", 8001, ""),
    ("bound", 8002, "min_serving = 2"),
    ("fallback", 8003, "fallback = { address = '192.168.73.104', port = 80, forward = 'nat' }"),
    ("far", 8004, "fallback = { address = '192.168.72.105', forward = 'tun' }"),
];

/// Four services with the same three realservers.
struct FallbackScenario {
    director: Director,
    servers: [[Server; 3]; 4],
    _sorry: [Realserver; 2],
    _far: Server,
    _realservers: [Realserver; 3],
    topology: Topology,
}

impl FallbackScenario {
    /// Waits until all realservers are up.
    fn new() -> Self {
        let topology = Topology::new();
        let realservers: [Realserver; 3] = topology.realservers(Forward::Nat);
        let sorry = [Forward::Nat, Forward::Ipip].map(|forward| topology.realserver(forward));
        // A tunnel does not change the port.
        let far = Server::start(&sorry[1].node, 8004, Behaviour::Answer);
        let servers = SERVICES.map(|(_, port, _)| {
            realservers.each_ref().map(|realserver| Server::start(&realserver.node, port, Behaviour::Answer))
        });
        let entries = realservers.each_ref().map(Realserver::toml);
        let services =
            SERVICES.map(|(name, port, keys)| monitored_service(name, port, keys, "type = 'http'", &entries));
        let director = topology.start_director(&services.concat());
        let scenario =
            Self { director, servers, _sorry: sorry, _far: far, _realservers: realservers, topology };
        for name in REALSERVERS {
            scenario.until_up(name);
        }
        scenario
    }

    fn fail(&self) {
        let busy = Behaviour::Send(b"HTTP/1.1 503 Busy\r\n\r\n");
        self.servers.iter().flatten().for_each(|server| server.set_behaviour(busy.clone()));
    }

    /// Restores one realserver in all services.
    fn restore(&self, index: usize) {
        self.servers.iter().for_each(|servers| servers[index].set_behaviour(Behaviour::Answer));
    }

    fn restart(&mut self, signal: Signal) {
        self.director.stop(signal);
        self.director.start_again();
    }

    fn until_up(&self, realserver: &str) {
        for (service, ..) in SERVICES {
            until_realserver(&self.director, service, realserver, RealserverState::Up);
        }
    }

    /// Waits until all realservers are down and each service has reacted.
    fn until_failed(&self) {
        until_service(&self.director, "plain", ServiceState::Down);
        for (service, ..) in [SERVICES[0], SERVICES[2], SERVICES[3]] {
            for name in REALSERVERS {
                until_realserver(&self.director, service, name, RealserverState::Down);
            }
        }
        until("two failed realservers stay in the table", || {
            let bound = until_service(&self.director, "bound", ServiceState::Panic);
            states(&bound) == [RealserverState::Down, RealserverState::Held, RealserverState::Held]
        });
        self.assert_failed();
    }

    fn assert_failed(&self) {
        assert_eq!(until_service(&self.director, "plain", ServiceState::Down).serving, 0);
        let bound = until_service(&self.director, "bound", ServiceState::Panic);
        assert_eq!((bound.serving, bound.min_serving), (2, 2));
        for name in ["fallback", "far"] {
            until_service(&self.director, name, ServiceState::Fallback);
        }
        let table = weights(&self.topology.director);
        assert_eq!(table["8001"].len(), 0, "{table:?}");
        assert_eq!(table["8002"].len(), 2, "{table:?}");
        assert_eq!(table["8003"].keys().collect::<Vec<_>>(), ["192.168.73.104:80"]);
        assert_eq!(table["8004"].keys().collect::<Vec<_>>(), ["192.168.72.105:8004"]);
        self.topology.client.request(&format!("{VIP}:8001")).unwrap_err();
        for (port, sorry) in [(8003, "rs4"), (8004, "rs5")] {
            assert_eq!(self.topology.client.requests(&format!("{VIP}:{port}"), 3), [sorry; 3]);
        }
    }

    /// Asserts that the first `count` realservers have replaced the fallback.
    fn assert_back(&self, count: usize) {
        let table = weights(&self.topology.director);
        for port in ["8001", "8003", "8004"] {
            assert_eq!(table[port].len(), count, "{table:?}");
            let mut answers = self.topology.client.requests(&format!("{VIP}:{port}"), count);
            answers.sort();
            assert_eq!(answers, REALSERVERS[..count], "{port}");
        }
        assert!(table["8002"].len() >= 2, "{table:?}");
    }
}

fn states(service: &Service) -> Vec<RealserverState> {
    let mut states: Vec<_> = service.realservers.iter().map(|realserver| realserver.state).collect();
    states.sort();
    states
}

#[test]
fn all_realservers_fail_and_recover_one_by_one() {
    let scenario = FallbackScenario::new();
    scenario.fail();
    scenario.until_failed();
    for (index, name) in REALSERVERS.iter().enumerate() {
        scenario.restore(index);
        scenario.until_up(name);
        scenario.assert_back(index + 1);
    }
    for (service, ..) in SERVICES {
        assert_eq!(until_service(&scenario.director, service, ServiceState::Up).serving, 3);
    }
}

#[test]
fn the_daemon_restarts_while_all_realservers_are_down() {
    let mut scenario = FallbackScenario::new();
    for (first, second) in [(Signal::SIGKILL, Signal::SIGTERM), (Signal::SIGTERM, Signal::SIGKILL)] {
        scenario.fail();
        scenario.restart(first);
        scenario.until_failed();
        scenario.restart(second);
        scenario.until_failed();
        (0..REALSERVERS.len()).for_each(|index| scenario.restore(index));
        scenario.restart(first);
        for name in REALSERVERS {
            scenario.until_up(name);
        }
        scenario.assert_back(REALSERVERS.len());
    }
}
