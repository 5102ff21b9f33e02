//! Services with several ports or protocols.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use etherparse::{Icmpv4Header, Icmpv4Type, PacketBuilder, icmpv4};
use harness::client::Load;
use harness::network::Node;
use harness::realserver::{Forward, Realserver, endpoint};
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS};
use harness::topology::{Topology, VIP, VIP6, config, service};
use harness::wait::until;
use lvsd::status::RealserverState;
use socket2::{Domain, Protocol, Socket, Type};

/// Deletes all rules, as a restart of the firewall does, and waits for their repair.
pub(super) fn flush_ruleset(director: &Node) {
    director.run(["nft", "flush", "ruleset"]);
    until("lvsd has repaired its table", || director.run(["nft", "list", "tables"]).contains("lvsd"));
}

#[test]
fn lists_and_ranges_survive_a_move_and_a_flush_of_the_rules() {
    const SERVICES: [&str; 3] = [
        "name = 'web'\nport = [80, 443]\npersistent = '10m'",
        "name = 'dns'\nport = 53\nprotocol = ['tcp', 'udp']",
        "name = 'range'\nport = '30000-32999'\nprotocol = ['tcp', 'udp']\nsource_nat = true",
    ];
    const COMMON: &str = "vip = 'web'\nscheduler = 'rr'\nforward = 'nat'\nmonitor = 'tcp'\nrealservers = ['192.168.71.220', '192.168.71.221']";
    const UNLISTED: [u16; 3] = [81, 29_999, 33_000];
    let mut cluster = ThreeDirectors::with_realservers(2);
    let endpoints =
        || [443, 53, 30_000, 31_500, 32_999].into_iter().chain(UNLISTED).map(|it| endpoint("0.0.0.0", it));
    let _servers: Vec<_> = cluster.realservers.iter().map(|it| Responder::start(it, endpoints())).collect();
    cluster.start_with(&format!(
        "{CLUSTER}{VIPS}{}",
        SERVICES.map(|it| format!("[[service]]\n{it}\n{COMMON}\n")).concat()
    ));
    cluster.until_settled();
    until("all realservers serve", || {
        (0..2).all(|it| cluster.status(it).services.iter().all(|it| it.serving == 2))
    });
    let (client, at) = (&cluster.client, |port| endpoint(VIP, port));

    // After this client, a new owner without the templates would choose the other realserver.
    cluster.router.connect_from("192.168.4.1:0", &at(80)).unwrap().request().unwrap();
    let sticky = client.request(&at(443)).unwrap();
    let mut held = [80, 443, 53, 31_500].map(|port| client.connect(&at(port)).unwrap());
    let flows = [53, 32_999].map(|port| client.datagrams_to(&at(port)));
    let mut answers = || -> Vec<_> {
        held.iter_mut().map(|it| it.request().ok()).chain(flows.iter().map(|it| it.request().ok())).collect()
    };
    let before = answers();
    assert!(before.iter().all(Option::is_some), "{before:?}");
    let mut verify = |when: &str| {
        let after = answers();
        assert_eq!(after, before, "{when}, the open connections have {after:?} instead of {before:?}");
        for port in [80, 443, 80] {
            assert_eq!(client.request(&at(port)).unwrap(), sticky, "{when}");
        }
        for port in [53, 30_000, 32_999] {
            let by_udp = [(); 2].map(|()| client.datagrams_to(&at(port)).request().unwrap());
            let by_tcp = client.requests(&at(port), 2);
            assert!(
                by_tcp[0] != by_tcp[1] && by_udp[0] != by_udp[1],
                "{when}, port {port}: {by_tcp:?}, {by_udp:?}"
            );
        }
        for port in UNLISTED {
            assert_eq!(
                client.request(&at(port)).unwrap_err().kind(),
                ErrorKind::ConnectionRefused,
                "{when}, port {port}"
            );
        }
        assert!(client.datagrams_to(&at(80)).request().is_err(), "{when}");
    };
    verify("at first");
    cluster.run(2, ["vip", "move", "web", NAMES[1]]);
    cluster.until_owner(1);
    verify("after the move");
    flush_ruleset(&cluster.nodes[1]);
    verify("after the flush");

    let status = cluster.status(1);
    let lines: Vec<_> =
        status.services.iter().map(|it| format!("{} {}", it.protocol, it.address).replace(VIP, "")).collect();
    assert_eq!(lines, ["tcp :80, :443", "tcp,udp :53", "tcp,udp :30000-32999"]);
    assert!(status.services.iter().all(|it| it.vip.as_deref() == Some("web") && it.realservers.len() == 2));
    cluster.run(1, ["doctor"]);
}

#[test]
fn other_programs_see_only_their_own_marks() {
    let topology = Topology::new();
    let realservers = [Forward::Nat, Forward::Dr].map(|it| topology.realserver(it));
    let chains = ["input", "output", "postrouting"].map(|hook| {
        format!("chain {hook} {{ type filter hook {hook} priority raw; tcp dport 443 meta mark != 5 drop; tcp dport 80 meta mark != 0 drop; }};")
    });
    let marking =
        "chain marks { type filter hook prerouting priority mangle; tcp dport 443 meta mark set 5; };";
    topology.director.run(["nft", &format!("table inet other {{ {marking} {} }}", chains.concat())]);
    let keys = |vip| format!("vip = '{vip}'\nport = [80, '400-500']\nscheduler = 'rr'");
    let ipv6 = service(&keys("web6"), realservers.iter().map(Realserver::toml6)).replacen(
        "name = ",
        "name = 'ipv6' # ",
        1,
    );
    let director =
        topology.start_director(&(service(&keys("web"), realservers.iter().map(Realserver::toml)) + &ipv6));

    for server in [VIP, VIP6].into_iter().flat_map(|vip| [80, 443].map(|port| endpoint(vip, port))) {
        assert_eq!(BTreeSet::from_iter(topology.client.requests(&server, 2)).len(), 2, "{server}");
    }
    let plan = String::from_utf8(director.plan().stdout).unwrap();
    assert!(plan.contains("nothing to change"), "{plan}");
}

#[test]
fn reloads_change_between_ports_and_marks_while_clients_connect() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let web = |ports: &str| {
        service(
            &format!("vip = 'web'\nscheduler = 'rr'\nport = {ports}"),
            realservers.iter().map(Realserver::toml),
        )
    };
    let director = topology.start_director(&web("[80, 443]"));
    assert_eq!(topology.director.run(["nft", "list", "tables"]), "");
    let load = Load::start(&topology.client, &endpoint(VIP, 443), 2);
    for ports in ["[80, 443]\npersistent = '1m'", "'443-500'", "[80, 443]", "'443-500'", "443"] {
        load.wait_for_requests(3);
        let output = director.reload(&config(&web(ports)));
        assert!(output.status.success(), "{output:?}");
        assert!(
            topology.director.request(&endpoint(VIP, 443)).is_ok(),
            "the director is a client of {ports}"
        );
    }
    load.wait_for_requests(3);
    load.stop().assert_no_failures();
    assert!(topology.client.request(&endpoint(VIP, 80)).is_err());
}

#[test]
fn a_deleted_realserver_drains_as_one_at_all_ports() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let web = |index: usize| service("vip = 'web'\nport = [80, 443]", [realservers[index].toml()]);
    let director = topology.start_director(&web(0));
    let mut held = [80, 443].map(|port| topology.client.connect(&endpoint(VIP, port)).unwrap());
    assert!(director.reload(&config(&web(1))).status.success());

    assert_eq!(held.each_mut().map(|it| it.request().unwrap()), ["rs1"; 2]);
    assert_eq!([80, 443].map(|port| topology.client.request(&endpoint(VIP, port)).unwrap()), ["rs2"; 2]);
    until("the status has both connections in one line", || {
        let status: lvsd::status::Status =
            serde_json::from_str(&director.request("GET", "/v1/status").unwrap().1).unwrap();
        status.services[0]
            .realservers
            .iter()
            .filter(|it| it.state == RealserverState::Draining)
            .map(|it| it.active)
            .eq([2])
    });
}

#[test]
fn a_routed_vip_forwards_icmp_errors_of_connections_that_it_does_not_know() {
    const ROUTED: [&str; 2] = ["192.0.2.1", "2001:db8::1"];
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    Forward::Dr.prepare(&realserver.node, &ROUTED);
    let service = service(
        "vip = 'routed'\nport = [80, '400-600']",
        [realserver.toml(), realserver.toml6().replace("rs1", "ipv6")],
    );
    let _director = topology.start_director(&format!(
        "[[vip]]\nname = 'routed'\nrouted = true\naddresses = {ROUTED:?}\n{service}"
    ));

    for (vip, director) in ROUTED.into_iter().zip(["192.168.71.21", "fd00:71::21"]) {
        topology.router.run(["ip", "route", "add", vip, "via", director]);
        let vip = SocketAddr::new(vip.parse().unwrap(), 0);
        let too_big =
            Icmpv4Type::DestinationUnreachable(icmpv4::DestUnreachableHeader::FragmentationNeeded {
                next_hop_mtu: 1280,
            });
        let (protocol, builder) = match vip.ip() {
            IpAddr::V4(vip) => (Protocol::ICMPV4, PacketBuilder::ipv4(vip.octets(), [192, 168, 4, 100], 64)),
            IpAddr::V6(vip) => (Protocol::ICMPV6, PacketBuilder::ipv6(vip.octets(), [0xfd; 16], 64)),
        };
        let mut answer = Vec::new();
        builder.tcp(443, 40_000, 1, 1000).ack(1).write(&mut answer, &[]).unwrap();
        // The kernel adds the checksum of ICMPv6.
        let header = if vip.is_ipv4() {
            Icmpv4Header::with_checksum(too_big, &answer).to_bytes().to_vec()
        } else {
            vec![2, 0, 0, 0, 0, 0, 5, 0]
        };
        let [sender, mut receiver] = [&topology.router, &realserver.node].map(|node| {
            node.enter(|| Socket::new(Domain::for_address(vip), Type::RAW, Some(protocol))).unwrap()
        });
        receiver.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        until(&format!("the realserver gets the error for {vip}"), || {
            sender.send_to(&[&header[..], &answer].concat(), &vip.into()).unwrap();
            let mut packet = [0; 200];
            receiver.read(&mut packet).is_ok_and(|length| packet[..length].ends_with(&answer))
        });
    }
}

#[test]
fn ending_the_connections_of_a_mark_spares_other_services_of_the_realserver() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let [single, range] = ["80", "'400-500'"]
        .map(|port| service(&format!("vip = 'web'\nport = {port}\nsource_nat = true"), [realserver.toml()]));
    let director = topology.start_director(&(single + &range.replace("\"web\"", "'range'")));
    let [_spared, mut ended] = [80, 443].map(|port| topology.client.connect(&endpoint(VIP, port)).unwrap());

    assert_eq!(
        director.request("POST", "/v1/realserver?service=range&realserver=rs1&override=disable").unwrap().0,
        200
    );
    assert_eq!(ended.wait_for_end(Duration::from_secs(20)).unwrap_err().kind(), ErrorKind::ConnectionReset);
    let table = topology.director.run(["ipvsadm", "-Lcn"]);
    assert!(table.contains("ESTABLISHED"), "{table}");
}
