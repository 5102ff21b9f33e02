//! Tests of the lab itself: impaired links and cleanup.

use std::{
    panic,
    process::Command,
    time::{Duration, Instant},
};

use netlink_packet_route::link::InfoKind;

use super::network::{Lab, Namespace, Node};
use super::responder::Responder;
use super::wait::until;

const SERVER: &str = "10.0.0.2:80";

fn pair(lab: &Lab) -> (Node, Node) {
    let lan = lab.switch();
    let client = lab.node("client").link(&lan, "10.0.0.1/24");
    let server = lab.node("server").link(&lan, "10.0.0.2/24");
    (client, server)
}

fn has_carrier(node: &Node) -> bool {
    node.run(["ip", "link", "show", "eth0"]).contains("LOWER_UP")
}

#[test]
fn a_cut_link_loses_everything_until_restored() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    assert_eq!(client.request(SERVER).unwrap(), "server");
    assert!(has_carrier(&server));

    server.eth(0).cut();
    client.request(SERVER).unwrap_err();
    assert!(!has_carrier(&server));

    server.eth(0).restore();
    assert_eq!(client.request(SERVER).unwrap(), "server");
    assert!(has_carrier(&server));
}

#[test]
fn a_slow_link_delays_both_directions() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    let mut connection = client.connect(SERVER).unwrap();
    let mut round_trip = || {
        let start = Instant::now();
        connection.request().unwrap();
        start.elapsed()
    };

    server.eth(0).delay(Duration::from_millis(300));
    assert!(round_trip() >= Duration::from_millis(600));

    server.eth(0).restore();
    assert!(round_trip() < Duration::from_millis(600));
}

#[test]
fn a_lossy_link_keeps_its_carrier() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    let datagrams = client.datagrams_to(SERVER);
    assert_eq!(datagrams.request().unwrap(), "server");

    client.eth(0).loss(100);
    datagrams.request().unwrap_err();
    assert!(has_carrier(&client));

    client.eth(0).restore();
    assert_eq!(datagrams.request().unwrap(), "server");
}

#[test]
fn a_panicking_test_leaves_nothing_behind() {
    // A link from here into the lab disappears when the lab's namespace is deleted.
    let outside = Namespace::new();
    outside.rtnl.add("br0", InfoKind::Bridge);
    let here = || outside.enter(|| Command::new("ip").args(["-brief", "link"]).output().unwrap().stdout);
    let is_cabled = || String::from_utf8_lossy(&here()).contains("cable");

    let (pid, directory) = {
        let story = panic::catch_unwind(|| {
            let lab = Lab::new();
            let (client, server) = pair(&lab);
            outside.rtnl.add_cable("cable", "br0", "outside", client.namespace());
            let _responder = Responder::start(&server, [SERVER]);
            let _connection = client.connect(SERVER).unwrap();
            let mut sleeper = Command::new("sleep");
            sleeper.arg("1000");
            let sleeper = client.spawn("sleep", sleeper);
            assert!(is_cabled());
            client.capture();
            panic::panic_any((sleeper.id(), client.directory().to_owned()));
        });
        *story.unwrap_err().downcast::<(u32, std::path::PathBuf)>().unwrap()
    };

    until("the client's namespace is deleted", || !is_cabled());
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    assert!(!directory.exists());
}
