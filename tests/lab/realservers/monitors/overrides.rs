//! `lvsd realserver`: overrides take precedence over checks and survive restarts.

use harness::director::{Director, error_message};
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP};
use lvsd::status::RealserverState;
use nix::sys::signal::Signal;

use super::{monitored_service, until_realserver, weights};

#[track_caller]
fn set_override(director: &Director, word: &str, realserver: &str) -> String {
    let output = director.lvsd(["realserver", word, "web", realserver]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn killed(director: &mut Director) {
    director.stop(Signal::SIGKILL);
    director.start_again();
}

#[test]
fn overrides_survive_restarts() {
    const RS2: &str = "192.168.73.102:80";
    let topology = Topology::new();
    let server = format!("{VIP}:80");
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let entries = realservers.each_ref().map(Realserver::toml);
    let mut director = topology.start_director(&monitored_service("web", 80, "", "type = 'http'", &entries));
    for name in ["rs1", "rs2"] {
        until_realserver(&director, "web", name, RealserverState::Up);
    }
    let mut connections = (0..2).map(|_| topology.client.connect(&server).unwrap());
    let mut connection = connections.find(|connection| connection.realserver == "rs2").unwrap();

    let message = set_override(&director, "drain", "rs2");
    assert_eq!(
        message,
        "web/rs2: it gets no new connections; 1 connection is left; this applies only on this director, which has no cluster\n"
    );
    for round in ["drained", "drained and killed"] {
        assert_eq!(weights(&topology.director)["80"][RS2], 0, "{round}");
        until_realserver(&director, "web", "rs2", RealserverState::Draining);
        assert_eq!(topology.client.requests(&server, 4), ["rs1"; 4], "{round}");
        assert_eq!(connection.request().unwrap(), "rs2", "{round}");
        killed(&mut director);
    }

    set_override(&director, "disable", "rs2");
    for round in ["disabled", "disabled and killed"] {
        assert!(!weights(&topology.director)["80"].contains_key(RS2), "{round}");
        until_realserver(&director, "web", "rs2", RealserverState::Disabled);
        assert_eq!(topology.client.requests(&server, 4), ["rs1"; 4], "{round}");
        killed(&mut director);
    }

    assert!(
        set_override(&director, "enable", "rs2")
            .starts_with("web/rs2: it is enabled, so its checks decide whether it serves")
    );
    until_realserver(&director, "web", "rs2", RealserverState::Up);
    assert_eq!(weights(&topology.director)["80"][RS2], 1);
    let mut answers = topology.client.requests(&server, 2);
    answers.sort();
    assert_eq!(answers, ["rs1", "rs2"]);
    killed(&mut director);
    assert_eq!(weights(&topology.director)["80"][RS2], 1);

    let cases = [
        (["nobody", "rs1"], "there is no service \"nobody\"; the services are web\n"),
        (["web", "rs3"], "there is no realserver \"rs3\"; the realservers are rs1, rs2\n"),
    ];
    for ([service, realserver], expected) in cases {
        let output = director.lvsd(["realserver", "drain", service, realserver]);
        assert_eq!(error_message(&output), expected);
    }
}
