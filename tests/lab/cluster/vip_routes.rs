//! `routes` and `rules` of a VIP.

use std::time::Duration;

use harness::director::Director;
use harness::network::Node;
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIPS, with_witness};
use harness::topology::Topology;
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use crate::alert::webhooks::Webhook;
use crate::status::status;

const DEFAULT_ROUTE: &str = "routes = [{ to = 'default', via = '192.168.71.1' }]\n";

/// The routes and rules of both families that have lvsd's protocol number.
fn entries(node: &Node) -> Vec<String> {
    let listing = node.run(["sh", "-c", "ip route show table all; ip -d rule; ip -6 -d rule"]);
    let own = listing.lines().filter(|line| line.contains("proto 108") && !line.starts_with("local "));
    own.map(str::to_owned).collect()
}

#[test]
fn routes_move_with_their_vips_and_are_repaired() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let mut servers = Vec::new();
    // Only VIPs are in the service network.
    for node in &cluster.nodes {
        node.run(["ip", "-4", "address", "flush", "eth0"]);
        servers.push(Responder::start(node, ["0.0.0.0:80".to_owned()]));
    }
    let mut nodes = with_witness();
    for number in 21..=23 {
        nodes = nodes.replace(&format!(", \"192.168.71.{number}\""), "");
    }
    let mail = VIPS.replace("web", "mail").replace(".205", ".206");
    let web = VIPS.replace("/24\"", "/24\", \"fd00:71::205/64\"");
    // The kernel keeps an IPv6 route when its source address leaves.
    let keys = "routes = [{ to = 'default', via = '192.168.71.1' }, { to = 'fd00:99::/64', source = 'fd00:71::205' }]\n\
                rules = [{ from = '192.168.71.205', table = 'main' }]\n";
    cluster.start_with(&format!("{nodes}{web}{keys}{mail}{DEFAULT_ROUTE}"));
    cluster.until_settled();
    let until_answered = |vip: &str, index: usize| {
        until("the owner answers", || {
            cluster.client.request(&format!("192.168.71.{vip}:80")).is_ok_and(|name| name == NAMES[index])
        });
    };
    until_answered("205", 0);
    assert_eq!(entries(&cluster.nodes[0]).len(), 3);
    assert_eq!(entries(&cluster.nodes[1]), [""; 0]);

    for damage in
        ["ip route delete default", "ip -4 address flush eth0 || true", "ip rule delete priority 16384"]
    {
        // A flush fails if lvsd restores the addresses faster than `ip` deletes them.
        cluster.nodes[0].run(["sh", "-c", damage]);
        until(&format!("`{damage}` is repaired"), || entries(&cluster.nodes[0]).len() == 3);
        until_answered("205", 0);
    }
    assert!(cluster.has_event(0, "drift_repaired", "the route 0.0.0.0/0 via 192.168.71.1"));
    assert!(cluster.has_event(0, "drift_repaired", "was missing, so lvsd added it again"));

    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    until_answered("205", 1);
    until("only the shared route stays", || entries(&cluster.nodes[0]).len() == 1);
    until_answered("206", 0);

    cluster.stop(1, Signal::SIGTERM);
    assert_eq!(entries(&cluster.nodes[1]), [""; 0]);
    until("all entries are back", || entries(&cluster.nodes[0]).len() == 3);

    cluster.stop(0, Signal::SIGKILL);
    until("the cleanup after a crash removes the entries", || {
        cluster.directors[0].lvsd(["release", "--vips"]);
        entries(&cluster.nodes[0]).is_empty()
    });
}

#[test]
fn routes_of_others_are_neither_replaced_nor_deleted() {
    let topology = Topology::new();
    let node = &topology.director;
    let foreign =
        ["10.1.0.0/16 via 192.168.71.7", "10.2.0.0/16 via 192.168.71.1", "10.9.0.0/16 dev eth0 proto 108"];
    for route in foreign {
        node.run(format!("ip route add {route}").split(' '));
    }
    let before = node.run(["ip", "route"]);
    let vip =
        "[[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24', 'fd00:71::205/64']\ninterface = 'eth0'\n";
    let director = Director::start(node, vip);
    let keys = "routes = [\n\
                  { to = '10.1.0.0/16', via = '192.168.71.1' },\n\
                  { to = '10.2.0.0/16', via = '192.168.71.1' },\n\
                  { to = 'default', via = '172.16.0.1', onlink = true, table = 1000, source = '192.168.71.205' },\n\
                  { to = 'fd00:99::/64', via = 'fe80::1' },\n\
                  { to = 'fd00:98::/64', metric = 5, table = 100 },\n\
                ]\n\
                rules = [{ fwmark = 7, table = 1000 }, { from = 'fd00:71::205', to = 'fd00:98::/64', table = 100, priority = 9 }]\n";
    director.write(&format!("{vip}{keys}"));
    let plan = String::from_utf8(director.plan().stdout).unwrap();
    assert!(plan.contains("add route fd00:99::/64 via fe80::1 dev eth0"), "{plan}");
    director.expect_exit(0, "reload");

    let problems = || status(&director).problems.into_iter().map(|problem| problem.what).collect::<Vec<_>>();
    until("the conflict is named", || !problems().is_empty());
    // Three routes, three rules, and the foreign route with the same protocol number.
    throughout(Duration::from_secs(2), "the entries stay", || entries(node).len() == 7);
    let [conflict] = &problems()[..] else { panic!("{:?}", problems()) };
    assert!(conflict.contains("10.1.0.0/16") && conflict.contains("another one has its place"), "{conflict}");
    assert!(director.events().iter().all(|event| event.kind != "drift_repaired"));

    node.run("ip -6 route replace fd00:99::/64 via fe80::2 dev eth0".split(' '));
    until("the replacement is named", || problems().len() == 2);
    node.run("ip -6 route delete fd00:99::/64".split(' '));
    until("the route is back", || entries(node).len() == 7);

    director.expect_exit(0, "release");
    assert_eq!(entries(node).len(), 1);
    assert_eq!(node.run(["ip", "route"]), before);
}

#[test]
fn the_incident_of_a_route_ends_with_its_failure() {
    let topology = Topology::new();
    let node = &topology.director;
    let receiver = Webhook::start(&topology.client, 9001, None);
    let file = "[[alert]]\non = ['kernel_error']\nwebhook = 'http://192.168.4.100:9001/lvsd'\nformat = 'pagerduty'\nrouting_key = 'key'\n\
                [[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24']\ninterface = 'eth0'\n";
    let director =
        Director::start(node, &format!("{file}routes = [{{ to = '10.1.0.0/16', via = '192.168.71.1' }}]"));
    let open_incident = || {
        until("lvsd has its route", || entries(node).len() == 1);
        node.run("ip route replace 10.1.0.0/16 via 192.168.71.7".split(' '));
        until("the incident is open", || receiver.open_incidents().len() == 1);
    };

    open_incident();
    throughout(Duration::from_secs(3), "the incident stays open", || receiver.open_incidents().len() == 1);
    node.run("ip route delete 10.1.0.0/16".split(' '));
    until("the return of the route resolves the incident", || receiver.open_incidents().is_empty());

    open_incident();
    assert!(director.reload(file).status.success());
    until("the removal of the route resolves the incident", || receiver.open_incidents().is_empty());
    let events = director.events();
    let recoveries =
        events.iter().filter(|event| event.kind == "kernel_recovered" && event.object == "vip web");
    assert_eq!(recoveries.count(), 2, "{events:?}");
}
