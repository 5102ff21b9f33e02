//! What directors tell each other and operators about a routed VIP.

use harness::realserver::Forward;
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, accept_all, drop_packets};
use harness::wait::until;
use lvsd::status::{RouteState, RoutedVip};
use nix::sys::signal::Signal;

const VIP: &str = r#"
[[vip]]
name = "anycast"
addresses = ["203.0.113.1/32"]
routed = true
withdraw_delay = "1s"
[[service]]
name = "http"
vip = "anycast"
port = 80
forward = "dr"
realservers = ["192.168.71.220", "192.168.71.221"]
monitor = { type = "tcp", interval = "1s", timeout = "1s" }
"#;

fn vip(cluster: &ThreeDirectors, index: usize) -> RoutedVip {
    cluster.status(index).routed_vips.remove(0)
}

/// Waits until all directors that run know who advertises the VIP.
#[track_caller]
fn until_advertised_by(cluster: &ThreeDirectors, observers: &[usize], expected: &[&str], what: &str) {
    until(what, || {
        observers.iter().all(|index| vip(cluster, *index).advertisers().eq(expected.iter().copied()))
    });
}

#[test]
fn all_directors_know_who_advertises_a_routed_vip() {
    let mut cluster = ThreeDirectors::new();
    let _responders = [0, 1].map(|index| {
        let node = &cluster.realservers[index];
        Forward::Dr.prepare(node, &["203.0.113.1"]);
        Responder::start(node, ["203.0.113.1:80"])
    });
    // This test measures no times, so a slow guest must not look dead.
    let patient = CLUSTER.replace("\"200ms\"", "\"400ms\"\nwarntime = \"3s\"").replace("\"1s\"", "\"5s\"");
    cluster.start_with(&format!("{patient}{VIP}"));
    until_advertised_by(&cluster, &[0, 1, 2], &NAMES, "all directors advertise it");
    until("there is no problem", || (0..3).all(|index| cluster.status(index).problems.is_empty()));

    drop_packets(&cluster.nodes[2], "output", "tcp dport 80");
    until_advertised_by(&cluster, &[0, 1, 2], &NAMES[..2], "the third one reaches no realserver");
    let seen = vip(&cluster, 0);
    assert_eq!(seen.directors[2].reason, "litsha21 can serve 1 of 1 services, and litsha23 only 0");
    let status = cluster.status(2);
    assert_ne!(status.routed_vips[0].state, RouteState::Advertised);
    let is_reported = |what: &str| {
        status.problems.iter().any(|it| it.object.to_string() == "vip anycast" && it.what.contains(what))
    };
    assert!(is_reported("this director does not advertise the VIP: litsha2"), "{:?}", status.problems);
    until("another director shows the service's problem there", || {
        let cluster = cluster.status(0).cluster.expect("a cluster");
        cluster.nodes[2].problems.iter().any(|problem| problem.object.to_string() == "service http")
    });
    accept_all(&cluster.nodes[2]);
    until_advertised_by(&cluster, &[0, 1, 2], &NAMES, "it reaches them again");

    let lvsd = |words: &[&str]| {
        let output = cluster.directors[0].lvsd(words.iter().copied());
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).expect("it is text"))
    };
    let (done, text) = lvsd(&["node", "standby", "litsha22"]);
    assert!(done && text.starts_with("node litsha22 is in standby and has no VIP; it took "), "{text}");
    let (done, text) = lvsd(&["vip", "explain", "anycast"]);
    assert!(done && text.starts_with("anycast is advertised by litsha21, litsha23\n"), "{text}");
    assert!(text.contains("is in standby"), "{text}");
    let (done, text) = lvsd(&["vip", "move", "anycast"]);
    assert!(!done && text.contains("vip anycast is routed"), "{text}");

    cluster.stop(2, Signal::SIGKILL);
    until_advertised_by(&cluster, &[0, 1], &NAMES[..1], "the third one is dead");
    assert_eq!(vip(&cluster, 0).directors[2].reason, "is not heard");
}
