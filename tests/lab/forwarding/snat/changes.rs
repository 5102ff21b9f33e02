//! Clients that keep sending while their service changes.

use std::net::SocketAddr;
use std::time::Duration;

use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::topology::{Topology, VIP, VIP6, config, named_service};
use harness::wait::until;
use socket2::{Domain, Socket, Type};

/// A service for each family at this port of the first realserver.
fn services(port: u16, keys: &str) -> String {
    let service = |vip: &str, server: &str| {
        let keys = format!(
            "vip = '{vip}'\nport = {port}\nprotocol = ['tcp', 'udp']\nforward = 'nat'\nmonitor = 'none'\n{keys}"
        );
        named_service(&format!("{vip}-{port}"), &keys, [format!("'{server}'")])
    };
    [service("web", "192.168.73.101"), service("web6", "fd00:73::101")].concat()
}

#[test]
fn no_conntrack_entry_from_before_a_change_prevents_answers() {
    let topology = Topology::new();
    let client = &topology.client;
    let (server, address, address6) = topology.realserver_node(Forward::Nat);
    let _servers = [80, 81, 82]
        .map(|port| Responder::start(&server, [endpoint(&address, port), endpoint(&address6, port)]));
    // Without these routes, only source NAT brings answers back.
    server.run(["ip", "-4", "route", "delete", "default"]);
    server.run(["ip", "-6", "route", "delete", "default"]);
    let translated = |port| services(port, "source_nat = true\ndrain_timeout = '0s'");
    let director = topology.start_director(&[translated(80), services(81, "")].concat());
    until("IPv6 works", || client.request(&endpoint(VIP6, 80)).is_ok());
    let mut working = client.connect(&endpoint(VIP, 80)).unwrap();

    // Port 81 lacks its rule, and port 82 its service.
    let flows = [(VIP, 81), (VIP6, 81), (VIP, 82), (VIP6, 82)]
        .map(|(vip, port)| client.datagrams_to(&endpoint(vip, port)));
    for flow in &flows {
        flow.set_timeout(Duration::from_millis(300));
        flow.request().unwrap_err();
    }
    let connecting = client.enter(|| Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)).unwrap();
    let target: SocketAddr = endpoint(VIP, 81).parse().unwrap();
    connecting.connect(&target.into()).unwrap_err();
    let all_reach = |name: &str| flows.iter().all(|flow| flow.request().is_ok_and(|answer| answer == name));

    assert!(director.reload(&config(&[80, 81, 82].map(translated).concat())).status.success());
    until("the realserver answers the flows", || all_reach("rs1"));
    until("a repeated SYN is answered", || connecting.peer_addr().is_ok());

    let _successors = [81, 82]
        .map(|port| Responder::start(&topology.director, [endpoint(VIP, port), endpoint(VIP6, port)]));
    assert!(director.reload(&config(&translated(80))).status.success());
    until("the director's own servers answer the flows", || all_reach("director"));
    working.request().unwrap();
}

#[test]
fn the_first_source_nat_keeps_working_udp_flows_and_names_the_remedy_for_others() {
    let topology = Topology::new();
    let client = &topology.client;
    let (server, address, address6) = topology.realserver_node(Forward::Nat);
    let _server = Responder::start(&server, [endpoint(&address, 80), endpoint(&address6, 80)]);
    server.run(["ip", "-4", "route", "delete", "default"]);
    let director = topology.start_director(&services(80, ""));
    until("IPv6 works", || client.request(&endpoint(VIP6, 80)).is_ok());
    let working = client.datagrams_to(&endpoint(VIP6, 80));
    working.request().unwrap();
    let unanswered = client.datagrams_to(&endpoint(VIP, 80));
    unanswered.set_timeout(Duration::from_millis(300));
    unanswered.request().unwrap_err();

    let output = director.reload(&config(&services(80, "source_nat = true")));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("service web-80: present UDP flows keep"), "{text}");
    working.request().unwrap();

    for command in ["disable", "enable"] {
        assert!(director.lvsd(["realserver", command, "web-80", "192.168.73.101"]).status.success());
    }
    until("the flow is answered", || unanswered.request().is_ok());
    working.request().unwrap();
}

/// A reading of the counters can fall between the connection and the reload by chance, but not in each round.
#[test]
fn a_connection_that_the_cached_counters_lack_keeps_its_source_nat() {
    let topology = Topology::new();
    let (server, address, _) = topology.realserver_node(Forward::Nat);
    let director = topology.start_director(&services(80, ""));
    for port in 81..=84 {
        let _server = Responder::start(&server, [endpoint(&address, port)]);
        assert!(
            director
                .reload(&config(&services(port, "source_nat = true\ndrain_timeout = '2s'")))
                .status
                .success()
        );
        let mut connection = topology.client.connect(&endpoint(VIP, port)).unwrap();

        // The service loses its source NAT in two rounds, and is deleted in the others.
        let next_port = if port % 2 == 0 { port } else { 80 };
        assert!(director.reload(&config(&services(next_port, "drain_timeout = '2s'"))).status.success());
        connection.request().unwrap();
        until("the rules end with the drain", || {
            !topology.director.run(["nft", "list", "ruleset"]).contains("service ")
        });
    }
}

#[test]
fn translated_connections_drain_when_the_last_source_nat_is_removed() {
    let topology = Topology::new();
    let client = &topology.client;
    let (server, address, address6) = topology.realserver_node(Forward::Nat);
    let _servers =
        [80, 81].map(|port| Responder::start(&server, [endpoint(&address, port), endpoint(&address6, port)]));
    let director =
        topology.start_director(&[80, 81].map(|port| services(port, "source_nat = true")).concat());
    until("IPv6 works", || client.request(&endpoint(VIP6, 80)).is_ok());
    let mut connections = [(VIP, 80), (VIP6, 80), (VIP, 81), (VIP6, 81)]
        .map(|(vip, port)| client.connect(&endpoint(vip, port)).unwrap());

    let [plain, direct] = [80, 81].map(|port| services(port, "drain_timeout = '4s'"));
    let file = config(&[plain, direct.replace("'nat'", "'dr'")].concat());
    assert!(director.reload(&file).status.success());
    for connection in &mut connections {
        connection.request().unwrap();
    }
    let mut untranslated = client.connect(&endpoint(VIP, 80)).unwrap();

    until("the rules end with the drain", || {
        !topology.director.run(["nft", "list", "ruleset"]).contains("service ")
    });
    assert_eq!(topology.director.namespace().sysctl("ipv4/vs/conntrack").as_deref(), Some("0"));
    untranslated.request().unwrap();
}
