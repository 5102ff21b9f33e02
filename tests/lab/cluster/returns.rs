//! A director that returns takes its VIPs back without breaking anything.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, accept_all, config, drop_packets};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::sync::{established, raise_file_limit};

const MAIL: &str = "192.168.71.206";

/// The realservers reply through the VIP `web`, so `mail` has to be at the same director. Their ports differ, because a client can use
/// the same port for both VIPs.
const VIPS: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24"]
interface = "eth0"
prefer = { litsha21 = 200, litsha22 = 100 }

[[vip]]
name = "mail"
addresses = ["192.168.71.206/24"]
interface = "eth0"

[[service]]
name = "held-web"
vip = "web"
port = 1080
forward = "nat"
realservers = ["192.168.71.220", "192.168.71.221"]
monitor = { type = "tcp", interval = "2s", timeout = "1s" }

[[service]]
name = "held-mail"
vip = "mail"
port = 1080
forward = "nat"
realservers = ["192.168.71.220:1081", "192.168.71.221:1081"]
monitor = { type = "tcp", interval = "2s", timeout = "1s" }
"#;

const TOGETHER: &str =
    "\n[[colocation]]\nid = \"together\"\nvip = \"mail\"\nwith = \"web\"\nscore = \"always\"\n";

/// How a director leaves, and how it returns.
struct Case {
    name: &'static str,
    leave: fn(&mut ThreeDirectors),
    /// Returns when nothing keeps the VIPs from the director any more.
    return_: fn(&mut ThreeDirectors),
}

const CASES: [Case; 5] = [
    Case { name: "a disconnection", leave: |it| it.cut_off(0), return_: |it| it.reconnect(0) },
    Case { name: "kill -9", leave: |it| it.stop(0, Signal::SIGKILL), return_: |it| it.start_again(0) },
    Case {
        name: "a reboot",
        leave: |it| {
            it.stop(0, Signal::SIGKILL);
            it.nodes[0].run(["ip", "link", "delete", "lvsd-sync"]);
            it.nodes[0].run(["ipvsadm", "--clear"]);
            it.nodes[0].run(["ip", "address", "flush", "dev", "eth0", "to", "192.168.71.205/31"]);
        },
        return_: |it| it.start_again(0),
    },
    Case {
        name: "a port that forwards later",
        leave: |it| it.cut_off(0),
        return_: |it| {
            // The heartbeats arrive on the other link.
            it.reconnect(0);
            it.nodes[0].eth(0).loss(100);
            throughout(Duration::from_secs(30), "the VIP stays", || it.has_vip(1));
            it.nodes[0].eth(0).loss(0);
        },
    },
    Case {
        name: "realservers that it does not reach",
        leave: |it| it.cut_off(0),
        return_: |it| {
            drop_packets(&it.nodes[0], "output", "tcp dport { 80, 1080, 1081 }");
            it.reconnect(0);
            throughout(Duration::from_secs(10), "the VIP stays", || it.has_vip(1));
            accept_all(&it.nodes[0]);
        },
    },
];

#[test]
fn no_connection_and_no_request_fails_when_a_director_returns() {
    let (mut cluster, _servers) = start();
    for case in CASES {
        (case.leave)(&mut cluster);
        until("the next director has both VIPs", || cluster.has_vip(1) && cluster.has_address(1, MAIL));
        let connections =
            [VIP, MAIL].map(|vip| Load::connections(&cluster.client, &format!("{vip}:1080"), 100));
        let load = Load::at_rate(&cluster.client, &format!("{VIP}:80"), 20);
        (case.return_)(&mut cluster);
        let what = format!("the VIPs are back after {}", case.name);
        until(&what, || cluster.has_vip(0) && cluster.has_address(0, MAIL));
        for connections in &connections {
            connections.assert_alive(case.name);
        }
        let results = load.stop();
        println!("{}: {} answers", case.name, results.answered());
        results.assert_no_failures();
        cluster.until_settled();
        // Flap damping would delay the next return by 30 s or more, and hide a return that comes too early.
        cluster.run(1, ["vip", "cleanup", "web", NAMES[0]]);
    }
}

/// All realservers are down for this director, and come up one after the other.
#[test]
fn a_director_whose_cable_is_out_keeps_its_connections() {
    let (cluster, _servers) = start();
    let connections = Load::connections(&cluster.client, &format!("{VIP}:1080"), 100);
    let entries = |index: usize| established(&cluster, index).len();
    until("the next owner has the connections", || entries(1) == 100);

    cluster.cut_off(0);
    sleep(Duration::from_secs(20));
    assert!(cluster.has_event(0, "realserver_down", "removed"));
    assert_eq!(entries(0), 100);
    cluster.reconnect(0);
    cluster.until_settled();
    connections.assert_alive("the return of the VIP");
    assert!(!cluster.has_event(0, "connections_expired", ""));
}

/// A cable with a loose contact.
#[test]
fn a_director_that_fails_repeatedly_moves_the_vip_three_times() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let acquired = |cluster: &ThreeDirectors| {
        let events = cluster.directors.iter().flat_map(Director::events);
        events.filter(|event| event.kind == "vip_acquired").count()
    };
    let (before, probe) = (acquired(&cluster), cluster.probe());
    probe.wait_for_answers(10);
    // Ten times in two minutes.
    for _ in 0..10 {
        cluster.cut_off(0);
        sleep(Duration::from_secs(3));
        cluster.reconnect(0);
        sleep(Duration::from_secs(9));
    }
    let (moves, results) = (acquired(&cluster) - before, probe.stop());
    println!("{moves} moves; longest time without an answer: {:?}", results.longest_gap());
    assert!((1..=3).contains(&moves), "{moves} moves");
    // 1.3 times the deadtime, and the timeout of a request that was lost.
    assert!(results.longest_gap() < Duration::from_millis(1_600), "{:?}", results.longest_gap());
    let end = |index: usize| cluster.status(index).cluster.unwrap().nodes[0].distrusted_until.unwrap();
    // The DC is asked only once, since each request makes it send a new summary. Summaries have whole seconds.
    let dc = cluster.until_dc(&[0, 1, 2]);
    let expected = end(dc);
    throughout(Duration::from_secs(8), "another director shows the same end of the distrust", || {
        end((dc + 1) % 3).duration_since(expected).unsigned_abs() < Duration::from_secs(2)
    });
}

/// Returns the cluster with both VIPs at the first director, and the servers of the held connections.
fn start() -> (ThreeDirectors, Vec<Responder>) {
    raise_file_limit();
    let mut cluster = ThreeDirectors::new();
    let endpoints = ["0.0.0.0:1080", "0.0.0.0:1081"].map(str::to_owned);
    let servers = cluster.realservers[..2].iter().map(|node| Responder::start(node, &endpoints)).collect();
    cluster.start_with(&config(CLUSTER, VIPS));
    until("the document declares both VIPs", || {
        let query = cluster.directors[0].lvsd(["cib", "query"]);
        let file = cluster.nodes[0].directory().join("cib.toml");
        fs::write(&file, [&query.stdout[..], TOGETHER.as_bytes()].concat()).expect("a file");
        cluster.directors[0].lvsd(["cib", "replace", file.to_str().expect("a UTF-8 path")]).status.success()
    });
    cluster.until_settled();
    until("the first director has both VIPs", || cluster.has_address(0, MAIL));
    (cluster, servers)
}
