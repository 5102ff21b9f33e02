//! Draining: a realserver that leaves the configuration gets no new connections. It is removed after its last
//! connection or at the drain timeout.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use harness::client::Connection;
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, config, service};
use harness::wait::until;
use nix::sys::signal::Signal;

const SERVER: &str = "192.168.71.205:80";

/// Two realservers, of which the second was removed from the file while a client had a connection to it.
struct DrainScenario {
    connection: Connection,
    director: Director,
    realservers: [Realserver; 2],
    timeout: &'static str,
    /// When the second realserver was removed from the file.
    started: Instant,
    topology: Topology,
}

impl DrainScenario {
    fn new(timeout: &'static str) -> Self {
        let topology = Topology::new();
        let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
        let director = topology.start_director(&web(timeout, &realservers));
        let connection = connect_to(&topology.client, "rs2");
        let reloaded = director.reload(&config(&web(timeout, &realservers[..1])));
        assert!(reloaded.status.success(), "{reloaded:?}");
        Self { connection, director, realservers, timeout, started: Instant::now(), topology }
    }

    fn is_draining(&self) -> bool {
        self.rules().contains(" -r 192.168.73.102:80 -m -w 0\n")
    }

    fn is_removed(&self) -> bool {
        !self.rules().contains("192.168.73.102")
    }

    /// Returns the saved state, which includes the end of the drain.
    fn state(&self) -> String {
        fs::read_to_string(self.director.state()).unwrap()
    }

    fn rules(&self) -> String {
        self.topology.director.run(["ipvsadm", "-S", "-n"])
    }
}

fn web(timeout: &str, realservers: &[Realserver]) -> String {
    let keys = format!("vip = 'web'\nport = 80\nscheduler = 'rr'\ndrain_timeout = '{timeout}'");
    service(&keys, realservers.iter().map(Realserver::toml))
}

fn connect_to(client: &Node, realserver: &str) -> Connection {
    let mut connections = (0..2).map(|_| client.connect(SERVER).unwrap());
    connections.find(|connection| connection.realserver == realserver).unwrap()
}

#[test]
fn a_drained_realserver_is_removed_after_its_last_connection() {
    let mut drain = DrainScenario::new("5m");
    assert!(drain.is_draining(), "{}", drain.rules());
    assert_eq!(drain.topology.client.requests(SERVER, 4), ["rs1"; 4]);
    assert_eq!(drain.connection.request().unwrap(), "rs2");
    // lvsd counts the connections several times in this period.
    thread::sleep(Duration::from_secs(2));
    assert!(drain.is_draining(), "{}", drain.rules());
    assert_eq!(drain.connection.request().unwrap(), "rs2");

    let DrainScenario { connection, director, topology, .. } = drain;
    // After an orderly close, the kernel would keep the connection for two minutes.
    connection.reset();
    until("the realserver is removed", || {
        !topology.director.run(["ipvsadm", "-S", "-n"]).contains("192.168.73.102")
    });

    until("the end of the drain is reported", || {
        director.events().iter().any(|event| event.kind == "drain_ended")
    });
    let events: Vec<_> = director
        .events()
        .into_iter()
        .filter(|event| event.kind.starts_with("drain"))
        .map(|event| format!("{} {}: {}", event.kind, event.object, event.what))
        .collect();
    let object = format!("web (tcp {VIP}:80)");
    assert_eq!(
        events,
        [
            format!("drain_started {object}: IPVS sends no new connections to 192.168.73.102:80"),
            format!("drain_ended {object}: the drain has ended, so lvsd removed 192.168.73.102:80"),
        ]
    );
}

#[test]
fn a_drain_ends_at_its_timeout() {
    let mut drain = DrainScenario::new("4s");
    assert_eq!(drain.connection.request().unwrap(), "rs2");
    until("the drain has ended", || drain.is_removed());
    let took = drain.started.elapsed();
    assert!(took >= Duration::from_secs(3), "{took:?}");
    drain.connection.request().unwrap_err();
}

#[test]
fn reload_now_ends_a_drain() {
    let mut drain = DrainScenario::new("5m");
    assert!(drain.is_draining(), "{}", drain.rules());
    let reloaded = drain.director.lvsd(["reload", "--now"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
    assert!(drain.is_removed(), "{}", drain.rules());
    drain.connection.request().unwrap_err();
}

#[test]
fn a_restart_keeps_the_end_of_a_drain() {
    let mut drain = DrainScenario::new("15s");
    let before = drain.state();
    drain.director.stop(Signal::SIGKILL);
    drain.director.start_again();
    assert!(drain.is_draining(), "{}", drain.rules());
    assert_eq!(drain.connection.request().unwrap(), "rs2");
    assert_eq!(drain.state(), before, "the end of the drain must not change");

    until("the drain has ended", || drain.is_removed());
    let took = drain.started.elapsed();
    assert!(took >= Duration::from_secs(14), "{took:?}");
    drain.connection.request().unwrap_err();
}

#[test]
fn a_realserver_can_return_during_its_drain() {
    let mut drain = DrainScenario::new("5s");
    let reloaded = drain.director.reload(&config(&web(drain.timeout, &drain.realservers)));
    assert!(reloaded.status.success(), "{reloaded:?}");
    assert!(drain.rules().contains(" -r 192.168.73.102:80 -m -w 1\n"), "{}", drain.rules());

    // The former end of the drain must have no effect.
    thread::sleep(Duration::from_secs(6));
    assert_eq!(drain.connection.request().unwrap(), "rs2");
    let mut answers = drain.topology.client.requests(SERVER, 2);
    answers.sort();
    assert_eq!(answers, ["rs1", "rs2"]);
}

#[test]
fn the_connections_of_a_deleted_service_continue() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let director = topology.start_director(&web("5m", &realservers));
    let mut connection = connect_to(&topology.client, "rs2");
    let reloaded = director.reload(&config(""));
    assert!(reloaded.status.success(), "{reloaded:?}");
    // Without forwarding, the answer would not pass the director.
    assert_eq!(connection.request().unwrap(), "rs2");
    until("the draining realserver is explained", || {
        let explained = director.lvsd(["explain", "realserver", "web/192.168.73.102"]);
        let text = String::from_utf8(explained.stdout).unwrap();
        text.contains("draining") && text.contains("1 active")
    });

    let reloaded = director.lvsd(["reload", "--now"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
    assert_eq!(topology.director.namespace().sysctl("ipv4/ip_forward").as_deref(), Some("0"));
}
