//! The ports that source NAT needs towards a realserver.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener, TcpStream};

use harness::director::Director;
use harness::flood::{TrafficGenerator, Visit};
use harness::limit::Limit;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::drop_packets;
use harness::topology::{Topology, VIP, named_service, service};
use harness::wait::until;
use lvsd::status::RealserverState;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::status::status;

const WEB: &str = "192.168.71.205:80";

fn file(realserver: &Realserver, more: &str) -> String {
    let monitor = "type = 'tcp', interval = '1s', timeout = '1s', fall = 2";
    let keys = format!(
        "vip = 'web'\nport = 80\nsource_nat = true\nmonitor = [{{ {monitor} }}, {{ {monitor}, via = 'vip' }}]\n{more}"
    );
    let service = named_service("web", &keys, [realserver.toml()]);
    format!(
        "[[vip]]\nname = 'web'\naddresses = ['{VIP}/24', '192.168.71.206/24']\ninterface = 'eth0'\n{service}"
    )
}

/// A socket whose packets take ports of the director's address towards the realserver, which is cheaper without IPVS.
fn masqueraded_socket(director: &Node, protocol: Protocol) -> Socket {
    let socket = director.enter(|| Socket::new(Domain::IPV4, Type::RAW, Some(protocol))).unwrap();
    socket.bind(&SocketAddr::from(([192, 168, 71, 21], 0)).into()).unwrap();
    let chain = "type nat hook postrouting priority 100; ip saddr 192.168.71.21 masquerade;";
    director.run(["nft", &format!("table ip lab {{ chain filler {{ {chain} }}; }}")]);
    socket
}

/// Sends a SYN from each port. The realserver ignores it for its wrong checksum.
fn fill_ports(director: &Node, realserver: &Realserver) {
    let socket = masqueraded_socket(director, Protocol::TCP);
    let server = SockAddr::from(SocketAddr::new(realserver.address.parse().unwrap(), 0));
    for port in 1024..=u16::MAX {
        let mut header = etherparse::TcpHeader::new(port, 80, 1, 1000);
        header.syn = true;
        // The last SYNs find no port, because other flows have some.
        let _ = socket.send_to(&header.to_bytes(), &server);
    }
}

#[test]
fn exhausted_ports_are_named_and_harm_only_new_clients() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let director = Director::start(&topology.director, &file(&realserver, ""));
    let _limit = Limit::set("netfilter/nf_conntrack_max", 200_000);
    topology.director.set_sysctl("netfilter/nf_conntrack_tcp_timeout_syn_sent", "600");
    let state = || status(&director).services[0].realservers[0].state;
    until("the realserver is up", || state() == RealserverState::Up);
    let mut open = topology.client.connect(WEB).unwrap();

    fill_ports(&topology.director, &realserver);
    TrafficGenerator::new(&topology.router, [&realserver.node], WEB).fill(Visit::HalfOpen, 1100, 2000);
    let is_named =
        || status(&director).problems.iter().any(|problem| problem.what.contains("ports towards rs1"));
    until("the status names the ports", is_named);
    let (_, metrics) = director.request("GET", "/metrics").unwrap();
    assert!(metrics.contains("lvsd_realserver_source_ports_used_ratio{"), "{metrics}");
    until("many checks have got no port", || status(&director).checks.made.get("L4TOUT") >= Some(&8));
    assert_eq!(state(), RealserverState::Up);
    open.request().unwrap();

    let output =
        director.reload(&file(&realserver, &format!("source_addresses = ['{VIP}', '192.168.71.206']")));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(topology.client.requests(WEB, 5).len(), 5);
    until("the problem has ended", || !is_named());
    open.request().unwrap();

    let output = director.reload(&file(&realserver, ""));
    assert!(output.status.success(), "{output:?}");
    realserver.node.run(["ip", "link", "set", "eth0", "down"]);
    until("a dead realserver is noticed without a free port", || {
        matches!(state(), RealserverState::Down | RealserverState::Held)
    });
}

#[test]
fn clients_that_take_all_ports_do_not_hide_a_dead_udp_server() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let keys = "vip = 'web'\nport = 80\nprotocol = 'udp'\nsource_nat = true\n\
                monitor = { type = 'udp', send = '?', matches = '.', via = 'vip', interval = '1s', timeout = '1s', fall = 8 }";
    let director = topology.start_director(&named_service("dns", keys, [realserver.toml()]));
    let _limit = Limit::set("netfilter/nf_conntrack_max", 200_000);
    topology.director.set_sysctl("netfilter/nf_conntrack_udp_timeout", "600");
    let state = || status(&director).services[0].realservers[0].state;
    until("the realserver is up", || state() == RealserverState::Up);

    let socket = masqueraded_socket(&topology.director, Protocol::UDP);
    let server = SockAddr::from(SocketAddr::new(realserver.address.parse().unwrap(), 0));
    let send_from = |source_port| {
        let header = etherparse::UdpHeader { source_port, destination_port: 80, length: 8, checksum: 0 };
        // Conntrack drops a datagram for which it finds no port.
        let _ = socket.send_to(&header.to_bytes(), &server);
    };
    drop_packets(&realserver.node, "input", "udp dport 80");
    (1024..=u16::MAX).for_each(send_from);
    assert_eq!(state(), RealserverState::Up, "the checks have failed too early for this test");
    until("the realserver is down", || matches!(state(), RealserverState::Down | RealserverState::Held));
}

#[test]
fn closed_connections_free_their_ports_early_and_other_timeouts_follow_the_host() {
    let topology = Topology::new();
    let node = &topology.director;
    let realserver = topology.realserver(Forward::Nat);
    let listener = realserver.node.enter(|| TcpListener::bind("0.0.0.0:81")).unwrap();
    let _director =
        topology.start_director(&service("vip = 'web'\nport = 81\nsource_nat = true", [realserver.toml()]));
    let rules = || node.run(["nft", "list", "ruleset"]);
    node.set_sysctl("netfilter/nf_conntrack_tcp_timeout_established", "50");
    until("the table has the host's timeout", || rules().contains("established : 50"));
    let seconds_left = |state: &str| -> Option<u32> {
        let flows = node.run(["cat", "/proc/net/nf_conntrack"]);
        let flow = flows.lines().find(|flow| flow.contains("dport=81 ") && flow.contains(state))?;
        flow.split_whitespace().nth(4)?.parse().ok()
    };

    let mut client = topology.client.enter(|| TcpStream::connect((VIP, 81))).unwrap();
    let (server, _) = listener.accept().unwrap();
    assert!(seconds_left("ESTABLISHED").unwrap() <= 50);
    drop(server);
    client.read_to_end(&mut Vec::new()).unwrap();
    drop(client);
    until("the connection has ended", || seconds_left("TIME_WAIT").is_some());
    assert!(seconds_left("TIME_WAIT").unwrap() <= 63);

    node.set_sysctl("netfilter/nf_conntrack_tcp_timeout_time_wait", "30");
    until("the host's shorter timeout applies", || !rules().contains("ct timeout"));
}
