//! The addresses of a VIP get other prefix lengths while they receive packets.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;
use std::thread;
use std::time::Duration;

use harness::director::Director;
use harness::network::Node;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIP};
use harness::wait::until;

const VIP6: &str = "fd00:71::205";
const PORT: u16 = 4000;

const NETWORKS: [&str; 2] = ["192.168.71.205/24", "fd00:71::205/64"];
const HOSTS: [&str; 2] = ["192.168.71.205/32", "fd00:71::205/128"];

/// The destination of a route that belongs to the VIP with the IPv4 address.
const ROUTED: &str = "198.51.100.0/24";

fn vips([ipv4, ipv6]: [&str; 2]) -> String {
    format!(
        "[[vip]]\nname = 'four'\naddresses = ['{ipv4}']\ninterface = 'eth0'\nroutes = [{{ to = '{ROUTED}', via = '192.168.71.1' }}]\n\
         [[vip]]\nname = 'six'\naddresses = ['{ipv6}']\ninterface = 'eth0'\n"
    )
}

/// The addresses of the VIP that the kernel uses, with their prefix lengths.
fn addresses(node: &Node) -> Vec<String> {
    let listing = node.run(["ip", "-o", "address", "show", "dev", "eth0", "-tentative"]);
    listing.split_whitespace().filter(|word| word.contains("205/")).map(str::to_owned).collect()
}

/// Sends datagrams to both addresses during `change`, and asserts that each arrives.
fn assert_no_loss(client: &Node, owner: &Node, change: impl FnOnce() + Send) {
    let server = owner.enter(|| UdpSocket::bind(("::", PORT))).unwrap();
    server.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let sender = client.enter(|| UdpSocket::bind("[::]:0")).unwrap();
    let send = || {
        for address in [VIP, VIP6] {
            sender.send_to(b"?", (address, PORT)).unwrap();
            server.recv(&mut [0]).unwrap_or_else(|error| panic!("a datagram to {address} is lost: {error}"));
        }
    };
    // The first datagrams wait for the resolution of neighbours.
    send();
    thread::scope(|scope| {
        let change = scope.spawn(change);
        while !change.is_finished() {
            send();
            thread::sleep(Duration::from_millis(1));
        }
    });
}

/// Asserts that both addresses always have a local route during `change`. Datagrams can miss a gap between two system calls.
fn assert_always_local(owner: &Node, change: impl FnOnce()) {
    let mut command = Command::new("ip");
    command.args(["monitor", "route"]);
    let _monitor = owner.spawn("routes", command);
    let log = || fs::read_to_string(owner.log("routes")).unwrap_or_default();
    let mark = |address: &str| {
        let start = log().len();
        until("ip has recorded the mark", || {
            owner.run(["ip", "route", "add", "blackhole", address]);
            owner.run(["ip", "route", "del", "blackhole", address]);
            log()[start..].contains(address)
        });
    };
    mark("203.0.113.1");
    change();
    mark("203.0.113.2");

    let log = log();
    let (_, changes) = log.rsplit_once("203.0.113.1").unwrap();
    assert!(!changes.contains(ROUTED), "the route of the VIP must stay:\n{changes}");
    for address in [VIP, VIP6] {
        let route = format!("local {address} ");
        assert!(changes.contains(&route), "{changes}");
        let mut routes = 1;
        for line in changes.lines().filter(|line| line.contains(&route)) {
            if !line.starts_with("Deleted") {
                routes += 1;
            } else if line.contains("proto kernel") {
                routes -= 1;
            }
            assert!(routes > 0, "{address} was not local:\n{changes}");
        }
    }
}

fn change_and_restore(client: &Node, owner: &Node, director: &Director, file: fn([&str; 2]) -> String) {
    until("the director has the VIP", || addresses(owner) == NETWORKS);
    until("the VIP has its route", || owner.run(["ip", "route"]).contains(ROUTED));
    for nets in [HOSTS, NETWORKS] {
        let reload = || {
            let output = director.reload(&file(nets));
            assert!(output.status.success(), "{output:?}");
            until("the addresses have only the new prefix lengths", || addresses(owner) == nets);
        };
        assert_always_local(owner, || assert_no_loss(client, owner, reload));
    }
    let events = director.events();
    assert!(events.iter().all(|event| event.kind != "drift_repaired"), "{events:?}");
}

fn assert_routes_leave_with_addresses(node: &Node) {
    until("the addresses have left", || addresses(node).is_empty());
    let routes = node.run(["ip", "route", "show", "table", "all"]);
    assert!(!routes.contains(VIP) && !routes.contains(VIP6), "{routes}");
}

#[test]
fn a_single_director_loses_no_packet() {
    let site = ThreeDirectors::with_realservers(0);
    let node = &site.nodes[0];
    let director = Director::start(node, &vips(NETWORKS));
    change_and_restore(&site.client, node, &director, vips);

    let output = director.reload(&vips(["192.168.71.206/24", "fd00:71::206/64"]));
    assert!(output.status.success(), "{output:?}");
    assert_routes_leave_with_addresses(node);
}

#[test]
fn the_owner_in_a_cluster_loses_no_packet() {
    let file = |nets: [&str; 2]| {
        CLUSTER.to_owned() + &vips(nets).replace("[[vip]]", "[[vip]]\nprefer = { litsha21 = 200 }")
    };
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&file(NETWORKS));
    cluster.until_dc(&[0, 1, 2]);
    change_and_restore(&cluster.client, &cluster.nodes[0], &cluster.directors[0], file);

    cluster.run(0, ["node", "standby"]);
    assert_routes_leave_with_addresses(&cluster.nodes[0]);
}
