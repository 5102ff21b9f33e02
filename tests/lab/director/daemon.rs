//! Connections survive restarts and reloads of the daemon.

use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, config, service};
use harness::wait::until;
use nix::sys::signal::Signal;

const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'";

#[test]
fn connections_survive_a_daemon_restart() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let topology = Topology::new();
        let server = format!("{VIP}:80");
        let [only] = topology.realservers(Forward::Nat);
        let mut director = topology.start_director(&service(WEB, [only.toml()]));
        let mut connection = topology.client.connect(&server).unwrap();

        let status = director.stop(signal);
        assert_eq!(status.success(), signal == Signal::SIGTERM, "{status}");
        assert_eq!(connection.request().unwrap(), "rs1", "without lvsd");
        assert_eq!(topology.client.request(&server).unwrap(), "rs1", "without lvsd");

        director.start_again();
        assert_eq!(connection.request().unwrap(), "rs1", "after the restart");
        assert_eq!(topology.client.request(&server).unwrap(), "rs1", "after the restart");
    }
}

#[test]
fn a_reload_applies_a_valid_file_and_rejects_an_invalid_one() {
    let topology = Topology::new();
    let server = format!("{VIP}:80");
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let director = topology.start_director(&service(WEB, [first.toml()]));
    assert_eq!(topology.client.requests(&server, 2), ["rs1", "rs1"]);

    let refused = director.reload(&config("[[service]]\nname = 'web'"));
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(topology.client.requests(&server, 2), ["rs1", "rs1"]);

    let accepted = director.reload(&config(&service(WEB, [second.toml()])));
    assert!(accepted.status.success(), "{accepted:?}");
    assert_eq!(topology.client.requests(&server, 2), ["rs2", "rs2"]);

    let events = director.events_from_cli();
    let kinds = events.iter().filter(|event| event["cause"] == "reload").map(|event| &event["kind"]);
    assert_eq!(kinds.collect::<Vec<_>>(), ["refused", "drain_started", "applied"]);
    until("the log has the reason", || director.log().contains("has no `port`"));
}
