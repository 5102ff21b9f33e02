//! Directors that are also realservers, by direct routing.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use harness::background::BackgroundThread;
use harness::client::Connection;
use harness::client::Load;
use harness::network::Node;
use harness::repetitions;
use harness::responder::Responder;
use harness::three_directors::{
    BOTH_WAYS, CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, drop_packets, with_witness, without_third,
};
use harness::wait::{TIMEOUT, throughout, until};
use lvsd::status::Health;
use nix::sys::signal::Signal;

use super::next_owner::boot;
use crate::realservers::dead_realservers::connection_to;

const VIP6: &str = "fd00:71::205";
/// With `rr` and `wlc`, for each family.
const SERVICES: [&str; 4] =
    ["192.168.71.205:80", "[fd00:71::205]:80", "192.168.71.205:81", "[fd00:71::205]:81"];

/// The first machines are directors and realservers.
pub(super) struct Combined {
    pub(super) cluster: ThreeDirectors,
    servers: usize,
    _responders: Vec<Responder>,
}

/// A file in which these nodes are the realservers, by their number.
fn file(cluster: &str, servers: &[usize]) -> String {
    let addresses = servers.iter().map(|index| format!("'192.168.71.2{0}', 'fd00:71::2{0}'", index + 1));
    let addresses = addresses.collect::<Vec<_>>().join(", ");
    let service = |(port, scheduler)| {
        format!(
            "[[service]]\nname = '{scheduler}'\nvip = 'web'\nport = {port}\nscheduler = '{scheduler}'\nforward = 'dr'\n\
             realservers = [{addresses}]\nmonitor = {{ type = 'tcp', via = 'vip', interval = '1s', timeout = '1s', fall = 2 }}\n"
        )
    };
    let vips = VIPS.replace("/24\"]", &format!("/24\", '{VIP6}/64']"));
    format!("{cluster}{vips}{}", [(80, "rr"), (81, "wlc")].map(service).concat())
}

impl Combined {
    /// Starts so many nodes, of which the first ones are realservers.
    pub(super) fn start(cluster: &str, nodes: usize, servers: usize) -> Self {
        let mut this = Self::new(servers);
        this.cluster.start_first(nodes, &file(cluster, &(0..servers).collect::<Vec<_>>()));
        this.until_healthy();
        this
    }

    fn new(servers: usize) -> Self {
        let cluster = ThreeDirectors::new();
        let prepare = |node: &Node| {
            // As on Red Hat's systems.
            node.set_sysctl("ipv4/conf/all/rp_filter", "1");
            Responder::start(node, ["[::]:80", "[::]:81"])
        };
        let responders = cluster.nodes.iter().take(servers).map(prepare).collect();
        Self { cluster, servers, _responders: responders }
    }

    fn until_healthy(&self) {
        self.cluster.until_settled();
        until("there are no problems", || {
            (0..self.cluster.directors.len()).all(|index| self.cluster.status(index).health == Health::Ok)
        });
    }

    /// Opens connections to all services and machines, and waits until the second director has them.
    fn connections(&self) -> Vec<Connection> {
        let open = |server| self.cluster.client.connect(server).expect("a server that answers");
        let connections: Vec<_> = SERVICES.iter().flat_map(|server| [*server; 6]).map(open).collect();
        until("the connections are synchronised", || {
            let entries = self.cluster.nodes[1].run(["cat", "/proc/net/ip_vs_conn"]);
            entries.matches("ESTABLISHED").count() >= connections.len()
        });
        connections
    }

    /// Opens new connections to each service, of which each of these machines must get its share.
    #[track_caller]
    fn assert_shared(&self, servers: &[usize], connections: usize) {
        // `wlc` evens out earlier differences first.
        for &service in SERVICES.iter().take(if connections < 300 { 2 } else { 4 }) {
            let mut counts: BTreeMap<String, usize> = BTreeMap::new();
            for name in self.cluster.client.requests(service, connections) {
                *counts.entry(name).or_default() += 1;
            }
            let least = connections / servers.len() / 2;
            let is_shared =
                servers.iter().all(|index| counts.get(NAMES[*index]).is_some_and(|it| *it >= least));
            assert!(is_shared && counts.len() == servers.len(), "{service}: {counts:?}");
        }
    }

    fn share_and_move(&self) {
        let all: Vec<_> = (0..self.servers).collect();
        self.assert_shared(&all, repetitions(300, 10_000));
        let (mut idle, watcher) = (self.connections(), self.cluster.watch_arp());
        let loads = [SERVICES[0], SERVICES[3]].map(|server| Load::start(&self.cluster.client, server, 6));
        for owner in (1..self.cluster.directors.len()).chain([0]) {
            self.cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
            for load in &loads {
                load.wait_for_requests(30);
            }
            assert_continue(&mut idle);
        }
        for outcome in loads.map(Load::stop) {
            outcome.assert_no_failures();
        }
        watcher.assert_one_owner();
        self.until_healthy();
        assert!(!self.cluster.has_event(0, "vip_conflict", ""));
    }

    fn lose_the_owner(&self) {
        let mut connections = self.connections();
        connections.retain(|connection| connection.realserver == NAMES[1]);
        assert!(!connections.is_empty());
        self.cluster.cut_off(0);
        self.cluster.until_owner(1);
        assert_continue(&mut connections);
        until("the dead machine is removed", || {
            self.cluster.status(1).services.iter().all(|it| it.serving == 2)
        });
        self.assert_shared(&[1], 10);
    }
}

#[track_caller]
fn assert_continue(connections: &mut [Connection]) {
    for connection in connections {
        let answer = connection.request();
        let is_same = answer.as_ref().is_ok_and(|name| *name == connection.realserver);
        assert!(is_same, "a connection to {}: {answer:?}", connection.realserver);
    }
}

#[test]
fn three_machines_share_the_connections_and_keep_them_in_moves() {
    let combined = Combined::start(CLUSTER, 3, 3);
    combined.share_and_move();
    for (index, node) in combined.cluster.nodes.iter().enumerate() {
        assert!(node.has_address("lo", VIP) && node.has_address("lo", VIP6));
        for service in SERVICES {
            assert_eq!(node.requests(service, 3), [NAMES[index]; 3], "its own clients");
        }
        let diagnosis = combined.cluster.directors[index].expect_exit(0, "doctor");
        assert!(!diagnosis.contains("8848/udp"), "{diagnosis}");
    }
}

#[test]
fn a_pair_with_a_ping_host_shares_the_connections_and_survives_the_loss_of_one() {
    let cluster = without_third() + "tie_break = 'ping'\nping = { hosts = ['192.168.71.1'] }\n";
    let combined = Combined::start(&cluster, 2, 2);
    combined.share_and_move();
    combined.lose_the_owner();
}

#[test]
fn a_pair_with_a_witness_survives_the_loss_of_one() {
    Combined::start(&with_witness(), 3, 2).lose_the_owner();
}

/// Only the router is left to show that the owner's network works: the witness ignores probes there, and the owner is the other realserver.
#[test]
fn the_clients_of_a_dead_machine_get_a_reset_if_the_owner_is_the_only_other_realserver() {
    let combined = Combined::start(&with_witness(), 3, 2);
    let cluster = &combined.cluster;
    let mut waiting = connection_to(&cluster.client, SERVICES[1], NAMES[1]);
    let mut other = connection_to(&cluster.client, SERVICES[1], NAMES[0]);

    drop_packets(&cluster.nodes[2], "input", "ip daddr 192.168.71.23 meta l4proto tcp");
    cluster.cut_off(1);
    let end = waiting.wait_for_end(TIMEOUT).map_err(|error| error.kind());
    assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    assert_eq!(other.request().unwrap(), NAMES[0]);
}

#[test]
fn a_machine_serves_whatever_happens_to_its_daemon() {
    // The third director is no realserver.
    let mut combined = Combined::start(CLUSTER, 3, 2);
    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        let (mut connections, watcher) = (combined.connections(), combined.cluster.watch_arp());
        combined.cluster.stop(0, signal);
        until("another director has the VIP", || combined.cluster.has_vip(1) || combined.cluster.has_vip(2));
        assert_continue(&mut connections);
        combined.assert_shared(&[0, 1], 20);

        // As systemd does after each stop.
        combined.cluster.run(0, ["release", "--vips"]);
        assert!(!combined.cluster.has_vip(0));
        let other = if combined.cluster.has_vip(1) { 2 } else { 1 };
        combined.cluster.run(1, ["vip", "move", "web", NAMES[other]]);
        combined.assert_shared(&[0, 1], 20);
        combined.cluster.run(1, ["vip", "release", "web"]);

        let load = Load::start(&combined.cluster.client, SERVICES[0], 4);
        combined.cluster.start_again(0);
        combined.until_healthy();
        load.stop().assert_no_failures();
        assert_continue(&mut connections);
        watcher.assert_one_owner();
    }
}

#[test]
fn a_machine_serves_after_the_removal_of_its_director() {
    let mut combined = Combined::start(CLUSTER, 3, 2);
    combined.cluster.allow_apply();
    let mut connections = combined.connections();
    let watcher = combined.cluster.watch_arp();
    let load = Load::start(&combined.cluster.client, SERVICES[0], 4);

    combined.cluster.run(1, ["cluster", "remove", NAMES[0], "--force"]);
    let removed = &mut combined.cluster.directors[0];
    assert_eq!(removed.wait().code(), Some(78));
    removed.expect_exit(0, "release --vips");
    removed.launch(&["--node", NAMES[0]]);
    assert_eq!(removed.wait().code(), Some(78));
    assert_continue(&mut connections);
    load.stop().assert_no_failures();
    combined.assert_shared(&[0, 1], 20);
    watcher.assert_one_owner();

    combined.cluster.run(0, ["release"]);
    assert!(!combined.cluster.nodes[0].has_address("lo", VIP));
}

#[test]
fn transfers_and_datagrams_continue_in_moves_and_while_the_owner_hangs() {
    let mut cluster = ThreeDirectors::new();
    let service = |protocol| {
        format!(
            "[[service]]\nname = '{protocol}'\nvip = 'web'\nprotocol = '{protocol}'\nport = {}\nscheduler = 'rr'\nforward = 'dr'\n\
             realservers = ['192.168.71.21', '192.168.71.22', '192.168.71.23']\nmonitor = 'none'\n",
            if protocol == "tcp" { 80 } else { 53 }
        )
    };
    cluster.start_with(&format!("{CLUSTER}{VIPS}{}", ["tcp", "udp"].map(service).concat()));
    cluster.until_settled();
    // All machines can listen on the VIP itself.
    let _responders = cluster.nodes.each_ref().map(|node| Responder::start(node, [format!("{VIP}:53")]));
    let listeners =
        cluster.nodes.each_ref().map(|node| node.enter(|| TcpListener::bind(SERVICES[0]).unwrap()));
    let clients = [(); 3].map(|()| cluster.client.enter(|| TcpStream::connect(SERVICES[0]).unwrap()));
    let mut pairs = listeners.map(|listener| {
        let (server, from) = listener.accept().unwrap();
        let client = clients.iter().find(|client| client.local_addr().unwrap() == from).unwrap();
        [server, client.try_clone().unwrap()]
    });
    let flows = [(); 3].map(|()| cluster.client.datagrams_to(&format!("{VIP}:53")));
    let names = flows.each_ref().map(|flow| flow.request().unwrap());
    assert!(NAMES.iter().all(|name| names.iter().any(|it| it == name)), "{names:?}");

    let rounds = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&rounds);
    let transfers = BackgroundThread::start(move |stopped| {
        while !stopped.load(Ordering::Relaxed) {
            pairs.iter_mut().try_for_each(exchange)?;
            counter.fetch_add(1, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(5));
        }
        io::Result::Ok(())
    });
    let assert_progress = || {
        let enough = rounds.load(Ordering::Relaxed) + 10;
        until("the transfers go on", || rounds.load(Ordering::Relaxed) >= enough);
        let answers = flows.each_ref().map(|flow| flow.request().unwrap_or_default());
        assert_eq!(answers, names, "{answers:?}");
    };
    for owner in [1, 2, 0] {
        cluster.run(owner, ["vip", "move", "web", NAMES[owner]]);
        assert_progress();
    }
    cluster.directors[0].signal(Signal::SIGSTOP);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    assert_progress();
    cluster.directors[0].signal(Signal::SIGCONT);
    cluster.until_settled();
    assert_progress();
    transfers.stop().unwrap();
}

/// Sends many packets in each direction.
fn exchange(ends: &mut [TcpStream; 2]) -> io::Result<()> {
    let mut bytes = vec![0; 32 << 10];
    for _ in 0..2 {
        ends[0].write_all(&bytes)?;
        ends[1].set_read_timeout(Some(Duration::from_secs(30)))?;
        ends[1].read_exact(&mut bytes)?;
        ends.reverse();
    }
    Ok(())
}

#[test]
fn without_an_owner_no_machine_answers() {
    let mut combined = Combined::start(&without_third(), 2, 2);
    let cluster = &mut combined.cluster;
    let mac = cluster.nodes[0].run(["sh", "-c", "set -- $(ip -br link show eth0); echo $3"]);
    cluster.router.run([
        "ip",
        "neighbour",
        "replace",
        VIP,
        "lladdr",
        mac.trim(),
        "dev",
        "eth1",
        "nud",
        "permanent",
    ]);
    cluster.drop_heartbeats(0, BOTH_WAYS);
    until("no director has the VIP", || cluster.owners().is_empty());
    throughout(Duration::from_secs(6), "clients get no answer", || {
        cluster.client.request(SERVICES[0]).is_err()
    });

    cluster.stop(0, Signal::SIGTERM);
    cluster.start_again(0);
    throughout(Duration::from_secs(3), "clients get no answer after a restart", || {
        cluster.client.request(SERVICES[0]).is_err()
    });
}

#[test]
fn an_owner_that_reboots_faster_than_the_failover_resets_no_connection_of_another_server() {
    // The router goes on sending to this address until the next owner announces the VIP.
    const MAC: [u8; 6] = [6, 0, 0, 0, 0, 21];
    let mut combined = Combined::new(2);
    combined.cluster.nodes[0].namespace().rtnl.set_mac("eth0", MAC);
    let file = file(&CLUSTER.replace("\"1s\"", "'4s'"), &[0, 1]);
    combined.cluster.start_with(&file);
    combined.until_healthy();
    let mut connections = combined.connections();
    connections.retain(|connection| connection.realserver == NAMES[1]);

    let cluster = &mut combined.cluster;
    cluster.stop(0, Signal::SIGKILL);
    cluster.cut_off(0);
    cluster.replace_node(0);
    cluster.nodes[0].namespace().rtnl.set_mac("eth0", MAC);
    let _server = Responder::start(&cluster.nodes[0], ["[::]:80", "[::]:81"]);
    boot(cluster, 0, &file);
    assert!(cluster.owners().is_empty(), "the failover was faster than the reboot");
    // The client repeats its request until the next owner has the VIP.
    if let Err(error) = connections[0].request() {
        assert_ne!(error.kind(), io::ErrorKind::ConnectionReset);
    }
    cluster.until_owner(0);
    assert_continue(&mut connections[1..]);
    combined.until_healthy();
    combined.assert_shared(&[0, 1], 20);
}

#[test]
fn the_servers_can_be_in_another_network_and_have_a_firewall_mark() {
    let mut combined = Combined::new(2);
    let rules = format!(
        "add table ip lab; add chain ip lab marks {{ type filter hook prerouting priority 0; }}; \
         add rule ip lab marks ip daddr {VIP} tcp dport 81 meta mark set 7; \
         add chain ip lab input {{ type filter hook input priority 0; }}; add rule ip lab input ct state invalid drop; \
         add chain ip lab nat {{ type nat hook input priority 100; }}"
    );
    // `links` lacks these addresses.
    for (number, node) in (1..).zip(&combined.cluster.nodes) {
        node.add_address("eth1", &format!("10.0.0.{number}/24"));
        node.run(["nft", &rules]);
    }
    let service = |(name, keys)| {
        format!(
            "[[service]]\nname = '{name}'\n{keys}\nscheduler = 'rr'\nforward = 'dr'\nrealservers = ['10.0.0.1', '10.0.0.2']\nmonitor = 'none'\n"
        )
    };
    let services = [("web", "vip = 'web'\nport = 80"), ("marked", "fwmark = 7")].map(service).concat();
    combined.cluster.start_with(&format!("{CLUSTER}{VIPS}{services}"));
    combined.until_healthy();
    for owner in [NAMES[0], NAMES[1], NAMES[2], NAMES[0]] {
        if combined.cluster.has_vip(2) {
            // It drains, while the others still have the former file.
            let file = format!("{CLUSTER}{VIPS}{}", services.replace(", '10.0.0.2'", ""));
            assert!(combined.cluster.directors[1].reload(&file).status.success());
        }
        combined.cluster.run(0, ["vip", "move", "web", owner]);
        for service in [SERVICES[0], SERVICES[2]] {
            let names = combined.cluster.client.requests(service, 10);
            assert_eq!(
                names.iter().filter(|name| *name == NAMES[0]).count(),
                5,
                "{owner}, {service}: {names:?}"
            );
        }
    }
}

#[test]
fn a_machine_that_leaves_the_service_drains_and_keeps_nothing() {
    let mut combined = Combined::start(CLUSTER, 3, 3);
    let reload = |combined: &Combined, file: &str| {
        for director in &combined.cluster.directors {
            assert!(director.reload(file).status.success());
        }
    };
    let without_second = file(CLUSTER, &[0, 2]);
    // It has no connections, but the owner still has the former file.
    assert!(combined.cluster.directors[1].reload(&without_second).status.success());
    throughout(Duration::from_secs(2), "it stays prepared", || {
        combined.cluster.nodes[1].has_address("lo", VIP)
    });
    let mut connections = combined.connections();
    reload(&combined, &without_second);
    combined.assert_shared(&[0, 2], 10);
    assert_continue(&mut connections);

    let remains = |combined: &Combined, index: usize| {
        let show = "ip address show lo | grep 205; nft list tables | grep lvsd; tc filter show dev eth0 ingress; \
                    grep -H 2 /proc/sys/net/ipv4/conf/*/arp_announce /proc/sys/net/ipv4/conf/*/rp_filter; true";
        combined.cluster.nodes[index].run(["sh", "-c", show])
    };
    reload(
        &combined,
        &without_second.replace("forward", "drain_timeout = '0s'\nforward").replace(", via = 'vip'", ""),
    );
    until("the second machine is only a director", || remains(&combined, 1).is_empty());
    let with_second = file(CLUSTER, &[0, 1, 2]).replace(", via = 'vip'", "");
    assert!(combined.cluster.directors[1].reload(&with_second).status.success());
    assert!(combined.cluster.nodes[1].has_address("lo", VIP));
    let by_hand = with_second + "[host]\nprepare_realserver = false\n";
    assert!(combined.cluster.directors[1].reload(&by_hand).status.success());
    until("the preparation is left to the operator", || remains(&combined, 1).is_empty());
    assert!(!combined.cluster.has_event(1, "drift_repaired", ""));
    combined.cluster.run(2, ["release"]);
    assert_eq!(remains(&combined, 2), "");

    // The filter of a stopped daemon must not keep a single director from serving.
    combined.cluster.stop(1, Signal::SIGTERM);
    combined.cluster.stop(0, Signal::SIGTERM);
    combined.cluster.directors[0].write(&file("", &[0]).replace("prefer", "# prefer"));
    combined.cluster.start_again(0);
    until("it serves alone", || combined.cluster.client.request(SERVICES[0]).is_ok());
    assert!(!combined.cluster.nodes[0].has_address("lo", VIP));
}

#[test]
fn disabling_the_owners_own_server_ends_only_its_connections() {
    let combined = Combined::start(&with_witness(), 3, 2);
    let mut connections = combined.connections();
    let servers: Vec<_> = connections.iter_mut().map(|it| it.request().unwrap()).collect();
    for address in ["192.168.71.21", "fd00:71::21"] {
        combined.cluster.run(0, ["realserver", "disable", "rr", address]);
    }
    // The first half of the connections belongs to the service `rr`.
    for (index, (connection, server)) in connections.iter_mut().zip(&servers).enumerate() {
        if index < servers.len() / 2 && server == NAMES[0] {
            until("the client has a reset", || connection.request().is_err());
        } else {
            assert!(connection.request().is_ok(), "connection {index} to {server} is broken");
        }
    }
    assert_eq!(
        combined.cluster.nodes[1].request("192.168.71.21:80").unwrap(),
        NAMES[0],
        "the server still listens"
    );
}
