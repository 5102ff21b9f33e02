//! The addresses of a VIP get another prefix length, interface or order while they receive packets.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::thread;
use std::time::Duration;

use harness::director::Director;
use harness::network::Node;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use crate::forwarding::saved_rules::{listing, load};

const VIP6: &str = "fd00:71::205";
/// The port of a program on the director.
const LOCAL_PORT: u16 = 4000;
/// The port of the services with source NAT.
const SERVICE_PORT: u16 = 4001;

const NETWORKS: [&str; 2] = ["192.168.71.205/24", "fd00:71::205/64"];
const HOSTS: [&str; 2] = ["192.168.71.205/32", "fd00:71::205/128"];

/// The destination of a route that belongs to the VIP with the IPv4 address.
const ROUTED: &str = "198.51.100.0/24";

fn standalone([ipv4, ipv6]: [&str; 2], interface: &str) -> String {
    let service = format!(
        "port = {SERVICE_PORT}\nprotocol = 'udp'\nforward = 'nat'\nsource_nat = true\nmonitor = 'none'\nscheduler = 'rr'"
    );
    format!(
        "[[vip]]\nname = 'four'\naddresses = ['{ipv4}']\ninterface = '{interface}'\n\
         routes = [{{ to = '{ROUTED}', via = '192.168.71.1', interface = 'eth0' }}]\n\
         [[vip]]\nname = 'six'\naddresses = ['{ipv6}']\ninterface = '{interface}'\n\
         [[service]]\nname = 'udp4'\nvip = 'four'\nrealservers = ['192.168.71.40']\n{service}\n\
         [[service]]\nname = 'udp6'\nvip = 'six'\nrealservers = ['fd00:71::40']\n{service}\n"
    )
}

fn clustered(nets: [&str; 2], interface: &str) -> String {
    CLUSTER.to_owned()
        + &standalone(nets, interface).replace("[[vip]]", "[[vip]]\nprefer = { litsha21 = 200 }")
}

/// The addresses of the VIPs that the kernel uses on an interface, with their prefix lengths.
fn addresses(node: &Node, interface: &str) -> Vec<String> {
    let listing = node.run(["ip", "-o", "address", "show", "dev", interface, "-tentative"]);
    listing.split_whitespace().filter(|word| word.contains("205/")).map(str::to_owned).collect()
}

fn has_only(node: &Node, nets: [&str; 2], interface: &str) -> bool {
    let other = if interface == "eth0" { "eth2" } else { "eth0" };
    addresses(node, interface) == nets && addresses(node, other).is_empty()
}

fn socket(node: &Node, port: u16) -> UdpSocket {
    let socket = node.enter(|| UdpSocket::bind(("::", port))).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket
}

/// Sends datagrams to both addresses during `change`. Asserts that the first director and the realserver receive each datagram, and that
/// the realserver's answers arrive.
fn assert_no_loss(site: &ThreeDirectors, change: impl FnOnce() + Send) {
    let program = socket(&site.nodes[0], LOCAL_PORT);
    let realserver = socket(&site.realservers[0], SERVICE_PORT);
    let client = socket(&site.client, 0);
    let exchange = || {
        for address in [VIP, VIP6] {
            let receive = |socket: &UdpSocket, name: &str| match socket.recv_from(&mut [0]) {
                Ok((_, sender)) => sender,
                Err(error) => panic!("a datagram through {address} did not reach the {name}: {error}"),
            };
            client.send_to(b"?", (address, LOCAL_PORT)).unwrap();
            receive(&program, "director");
            client.send_to(b"?", (address, SERVICE_PORT)).unwrap();
            let sender = receive(&realserver, "realserver");
            let source = sender.ip().to_canonical().to_string();
            assert!(source.contains("71"), "{source} is not in the directors' network");
            realserver.send_to(b"!", sender).unwrap();
            receive(&client, "client");
        }
    };
    // The first datagrams wait for the resolution of neighbours.
    exchange();
    thread::scope(|scope| {
        let change = scope.spawn(change);
        while !change.is_finished() {
            exchange();
            thread::sleep(Duration::from_millis(1));
        }
    });
    exchange();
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

/// Directors with two cards in the service network, and one realserver.
fn site() -> ThreeDirectors {
    let mut site = ThreeDirectors::with_realservers(0);
    for index in 0..site.nodes.len() {
        site.add_second_card(index, &format!("10.9.0.2{}/24", index + 1));
    }
    site.realservers.push(site.add_host("realserver", 40));
    site
}

fn reload(director: &Director, file: &str) {
    let output = director.reload(file);
    assert!(output.status.success(), "{output:?}");
}

fn until_served(owner: &Node) {
    until("the director has the VIPs", || has_only(owner, NETWORKS, "eth0"));
    until("the VIP has its route", || owner.run(["ip", "route"]).contains(ROUTED));
}

/// Calls `change` for other prefix lengths, another interface, and both.
fn change_under_traffic(site: &ThreeDirectors, change: impl Fn([&str; 2], &str) + Sync) {
    let owner = &site.nodes[0];
    until_served(owner);
    for (nets, interface) in [(HOSTS, "eth0"), (NETWORKS, "eth0"), (NETWORKS, "eth2"), (HOSTS, "eth0")] {
        assert_always_local(owner, || assert_no_loss(site, || change(nets, interface)));
    }
    let events = site.directors[0].events();
    assert!(events.iter().all(|event| event.kind != "drift_repaired"), "{events:?}");
}

fn assert_routes_leave_with_addresses(node: &Node) {
    until("the addresses have left", || addresses(node, "eth0").is_empty());
    let routes = node.run(["ip", "route", "show", "table", "all"]);
    assert!(!routes.contains(VIP) && !routes.contains(VIP6), "{routes}");
}

#[test]
fn a_single_director_loses_no_packet() {
    let mut site = site();
    site.directors.push(Director::start(&site.nodes[0], &standalone(NETWORKS, "eth0")));
    let (node, director) = (&site.nodes[0], &site.directors[0]);
    change_under_traffic(&site, |nets, interface| {
        reload(director, &standalone(nets, interface));
        let listing = node.run(["ip", "address", "show", "dev", interface]);
        assert!(nets.iter().all(|net| listing.contains(net)), "the reload has ended too early:\n{listing}");
        until("the kernel uses only the new addresses", || has_only(node, nets, interface));
    });

    reload(director, &standalone(["192.168.71.206/24", "fd00:71::206/64"], "eth0"));
    assert_routes_leave_with_addresses(node);
}

#[test]
fn the_owner_in_a_cluster_loses_no_packet() {
    let mut site = site();
    site.start_with(&clustered(NETWORKS, "eth0"));
    site.until_dc(&[0, 1, 2]);
    let (owner, director) = (&site.nodes[0], &site.directors[0]);
    change_under_traffic(&site, |nets, interface| {
        reload(director, &clustered(nets, interface));
        until("the kernel uses only the new addresses", || has_only(owner, nets, interface));
    });

    site.run(0, ["node", "standby"]);
    assert_routes_leave_with_addresses(owner);
}

#[test]
fn an_address_is_probed_on_its_new_interface() {
    let mut site = site();
    site.start_with(&clustered(NETWORKS, "eth0"));
    site.until_dc(&[0, 1, 2]);
    let owner = &site.nodes[0];
    until_served(owner);
    // Another director would take the VIP from an owner that has no address.
    for name in &NAMES[1..] {
        site.run(0, ["node", "standby", name]);
    }
    let stranger = site.add_machine("stranger", 9);
    stranger.run(["ip", "link", "set", "eth0", "down"]);
    stranger.add_address("eth1", HOSTS[0]);

    reload(&site.directors[0], &clustered(NETWORKS, "eth0").replacen("eth0", "eth1", 1));
    until("the owner reports the conflict", || site.has_event(0, "vip_conflict", "in use"));
    until("the address has left its former interface", || !owner.has_address("eth0", VIP));
    assert!(!owner.has_address("eth1", VIP));
    stranger.run(["ip", "link", "set", "eth1", "down"]);
    until("the new interface has the address", || owner.has_address("eth1", VIP));
}

#[test]
fn both_interfaces_fall_silent_with_the_lease() {
    let mut site = site();
    site.start_with(&clustered(NETWORKS, "eth0"));
    site.until_dc(&[0, 1, 2]);
    let owner = &site.nodes[0];
    until_served(owner);
    reload(&site.directors[0], &clustered(NETWORKS, "eth2"));
    until("the new interface has the addresses", || has_only(owner, NETWORKS, "eth2"));

    site.directors[0].signal(Signal::SIGSTOP);
    until("another director has the VIP", || site.has_vip(1) || site.has_vip(2));
    // The watcher would take the two cards of the next owner for two owners.
    for node in &site.nodes[1..] {
        node.set_sysctl("ipv4/conf/all/arp_ignore", "1");
    }
    let watcher = site.watch_arp();
    throughout(Duration::from_secs(1), "the address stays", || owner.has_address("eth2", VIP));
    watcher.assert_one_owner();

    site.directors[0].signal(Signal::SIGCONT);
}

/// Lets the VIP become the primary address, as a restart of the network does.
fn assert_order_is_repaired(site: &ThreeDirectors) {
    let owner = &site.nodes[0];
    until_served(owner);
    // The kernel removes this route if the machine lacks the source address for a moment.
    owner.run(["ip", "route", "add", "203.0.113.0/24", "dev", "eth1", "src", VIP]);
    owner.set_sysctl("ipv4/conf/eth0/promote_secondaries", "1");
    owner.run(["ip", "address", "del", "192.168.71.21/24", "dev", "eth0"]);
    until("a rule names the VIP as the source", || listing(owner).contains(&format!("snat ip to {VIP}")));
    assert_no_loss(site, || {
        owner.add_address("eth0", "192.168.71.21/24");
        until("the VIP is a secondary address", || {
            owner.run(["ip", "-4", "address", "show", "dev", "eth0", "secondary"]).contains(NETWORKS[0])
        });
        until_served(owner);
    });
    let routes = owner.run(["ip", "route"]);
    assert!(routes.contains("203.0.113.0/24"), "{routes}");
}

#[test]
fn a_single_director_keeps_an_address_while_it_repairs_the_order() {
    let site = site();
    let _director = Director::start(&site.nodes[0], &standalone(NETWORKS, "eth0"));
    assert_order_is_repaired(&site);
}

#[test]
fn a_connection_keeps_its_source_while_a_primary_vip_is_replaced() {
    let site = site();
    let node = &site.nodes[0];
    let file = |net| standalone([net, NETWORKS[1]], "eth0").replace("'udp'", "['tcp', 'udp']");
    node.run(["ip", "address", "del", "192.168.71.21/24", "dev", "eth0"]);
    let director = Director::start(node, &file("192.168.71.205/23"));
    // A reload returns after the rules are installed.
    reload(&director, &file("192.168.71.205/23"));

    let listener = site.realservers[0].enter(|| TcpListener::bind(("0.0.0.0", SERVICE_PORT))).unwrap();
    // The director's default route has left with its own address.
    let neighbour = site.add_host("neighbour", 41);
    let connect = || {
        let client = neighbour.enter(|| TcpStream::connect((VIP, SERVICE_PORT))).unwrap();
        let (server, source) = listener.accept().unwrap();
        (client, server, source.ip().to_string())
    };
    let (client, server, source) = connect();
    assert_eq!(source, VIP);
    // The realserver sends first, since a packet of the client could restore a deleted conntrack entry.
    let assert_open = || {
        for (mut sender, mut receiver) in [(&server, &client), (&client, &server)] {
            sender.write_all(b"?").unwrap();
            receiver.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            receiver.read_exact(&mut [0]).expect("the connection survives");
        }
    };

    reload(&director, &file(NETWORKS[0]));
    assert_open();
    until("the rules have the new network", || listing(node).contains("nexthop 192.168.71.0/24"));
    load(&site.nodes[1], &listing(node));

    node.add_address("eth0", "192.168.71.21/24");
    until("new connections have the director's own address", || connect().2 == "192.168.71.21");
    assert_open();
}

#[test]
fn the_owner_in_a_cluster_keeps_an_address_while_it_repairs_the_order() {
    let mut site = site();
    site.start_with(&clustered(NETWORKS, "eth0"));
    site.until_dc(&[0, 1, 2]);
    assert_order_is_repaired(&site);
}
