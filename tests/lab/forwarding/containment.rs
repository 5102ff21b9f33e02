//! What one service needs from the host changes no other service.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6, TcpListener, TcpStream, UdpSocket};

use harness::director::{Director, error_message};
use harness::firewall;
use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::shared_host::Way::{Dr, Nat, SourceNat, Tunnel};
use harness::shared_host::{SharedHost, TIMEOUT, read_source};
use harness::three_directors::{self, CLUSTER, ThreeDirectors, VIPS};
use harness::topology::{Topology, VIP, VIP6, config, service};
use harness::wait::until;
use nix::sys::signal::Signal;
use socket2::{Domain, Protocol, Socket, Type};

#[track_caller]
fn reload(director: &Director, file: &str) {
    let output = director.reload(file);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn source_nat_leaves_other_services_working_behind_a_firewall() {
    let ways = [Dr, Tunnel, SourceNat];
    let host = SharedHost::new(VIP, &ways);
    firewall::stateful(&host.topology.director, "tcp dport 8001-8004");
    let director = Director::start(&host.topology.director, &host.file(&[Dr, Tunnel]));
    assert_eq!(ways.map(|way| host.serves(way)), [true, true, false]);
    assert!(!host.topology.director.run(["nft", "list", "ruleset"]).contains("notrack"));
    reload(&director, &host.file(&ways));
    assert_eq!(ways.map(|way| host.serves(way)), [true; 3]);
    director.write(&host.file(&[Dr, Tunnel]));
    assert!(
        String::from_utf8(director.plan().stderr).unwrap().contains("vs.conntrack = 0: a stateful firewall")
    );
    // The removed service is still draining.
    reload(&director, &host.file(&[Dr, Tunnel]));
    assert_eq!(ways.map(|way| host.serves(way)), [true, true, false]);
}

#[test]
fn a_masquerade_rule_of_the_host_reaches_only_plain_nat() {
    for vip in [VIP, VIP6] {
        let host = SharedHost::new(vip, &[Dr, Nat, SourceNat]);
        firewall::masquerade(&host.topology.director);
        let director = Director::start(&host.topology.director, &host.file(&[Dr, Nat]));
        let keeps = || [Dr, Nat].map(|way| host.source(way).unwrap() == host.client());
        until("the neighbours are known", || host.serves(Dr) && host.serves(Nat));
        assert_eq!(keeps(), [true, true]);

        let file = host.file(&[Dr, Nat, SourceNat]);
        director.write(&file);
        let plan = String::from_utf8(director.plan().stderr).unwrap();
        reload(&director, &file);
        assert_eq!(keeps(), [true, false]);
        for text in [plan, String::from_utf8(director.lvsd(["doctor"]).stdout).unwrap()] {
            assert!(
                text.contains("masquerade` (table inet gateway, chain out)")
                    && text.contains("vs.conntrack = 1: "),
                "{text}"
            );
        }
        for keys in ["keep_source = true", "conntrack = true\nnotrack = false"] {
            reload(&director, &format!("{file}[host]\n{keys}"));
            assert_eq!(keeps(), [true, true], "{keys}");
        }
    }
}

/// After a takeover, the realserver of a download can send before conntrack knows the connection.
#[test]
fn a_masquerade_rule_of_the_host_spares_a_reply_that_conntrack_does_not_expect() {
    for (vip, name) in [(VIP, "web"), (VIP6, "web6")] {
        let topology = Topology::new();
        let realserver = topology.realserver(Forward::Nat);
        let listener = realserver.node.enter(|| TcpListener::bind(("::", 81))).unwrap();
        firewall::masquerade(&topology.director);
        let entry = if vip == VIP { realserver.toml() } else { realserver.toml6() };
        let file = config(&service(&format!("vip = '{name}'\nport = 81"), [entry]));
        let director = Director::start(&topology.director, &format!("{file}[host]\nconntrack = true\n"));
        let mut client = topology.client.enter(|| TcpStream::connect((vip, 81))).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        let (mut server, _) = listener.accept().unwrap();

        let mut exchange = || {
            firewall::flush_conntrack(&topology.director);
            server.write_all(b"data").unwrap();
            client.read_exact(&mut [0; 4]).expect(vip);
            client.write_all(b"more").unwrap();
            server.set_read_timeout(Some(TIMEOUT)).unwrap();
            server.read_exact(&mut [0; 4]).expect(vip);
        };
        exchange();

        // The deleted service drains.
        reload(&director, &format!("{}[host]\nconntrack = true\n", config("")));
        exchange();
    }
}

#[test]
fn a_service_that_mixes_methods_keeps_conntrack_for_nat_and_its_own_server() {
    let host = SharedHost::new(VIP, &[Dr, Tunnel, Nat, SourceNat]);
    let node = &host.topology.director;
    firewall::stateful(node, "tcp dport 80");
    firewall::masquerade(node);
    three_directors::drop_packets(node, "output", "tcp sport 80 ct state != established");
    let _own = Responder::start(node, ["0.0.0.0:80"]);
    let own = "{ address = '192.168.71.21', forward = 'dr' }".to_owned();
    let servers = [Dr, Tunnel, Nat].map(|way| host.realserver(way).toml()).into_iter().chain([own]);
    let _director = Director::start(node, &(host.file(&[SourceNat]) + &service(super::WEB, servers)));
    let open = [(); 4].map(|()| host.topology.client.connect(super::SERVER).unwrap());
    assert_eq!(open.iter().map(|it| &it.realserver).collect::<BTreeSet<_>>().len(), 4);
    assert!(host.realserver(Dr).node.run(["ss", "-tn"]).contains("192.168.4.100"));
}

#[test]
fn a_reused_port_does_not_wait_beside_source_nat() {
    let host = SharedHost::new(VIP, &[Dr, SourceNat]);
    // The replies to a client with the port of the other service arrive at that service's address and port.
    let file = format!("{}source_addresses = '{VIP}'", host.file(&[Dr, SourceNat]));
    let director = Director::start(&host.topology.director, &host.file(&[Dr, SourceNat]));
    let ask = |way| {
        let socket = host.topology.client.enter(|| Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap();
        until("the port is free", || socket.bind(&SocketAddr::new(host.client(), Dr as u16).into()).is_ok());
        socket.connect_timeout(&host.server(way).into(), TIMEOUT).unwrap();
        read_source(socket.into()).unwrap()
    };
    assert_eq!([Dr; 3].map(ask), [host.client(); 3]);
    reload(&director, &file);
    assert_eq!(ask(SourceNat).to_string(), VIP);
}

#[test]
fn plain_nat_survives_the_return_of_a_vip_beside_source_nat() {
    let mut cluster = ThreeDirectors::new();
    let other =
        service("vip = 'web'\nport = 81\nforward = 'nat'\nsource_nat = true", ["'192.168.71.220:80'".into()]);
    cluster.start_with(&(three_directors::config(CLUSTER, VIPS) + &other));
    cluster.until_settled();
    let mut open = Vec::new();
    for crashes in [false, true] {
        let mut connection = cluster.client.connect(super::SERVER).unwrap();
        if crashes {
            let count = |index: usize| {
                cluster.nodes[index].run(["ipvsadm", "-Lnc"]).matches("ESTABLISHED 192.168.4.100").count()
            };
            until("the peers know the connection", || [1, 2].map(count) == [open.len() + 1; 2]);
            cluster.stop(0, Signal::SIGKILL);
        } else {
            cluster.run(0, ["node", "standby"]);
        }
        until("the VIP has left", || cluster.has_vip(1) || cluster.has_vip(2));
        connection.request().unwrap();
        if crashes {
            cluster.start_again(0)
        } else {
            cluster.run(0, ["node", "online"])
        }
        cluster.until_settled();
        connection.request().unwrap();
        open.push(connection);
    }
}

/// The client is in the network of the realserver, and gets no answer without source NAT.
#[test]
fn a_deleted_service_keeps_its_source_nat_until_its_drain_ends() {
    const SERVER: &str = "192.168.71.205:81";
    let mut cluster = ThreeDirectors::new();
    let keys = "vip = 'web'\nport = 81\nforward = 'nat'\nsource_nat = true\npersistent = '60s'\ndrain_timeout = '20s'";
    let rest = three_directors::config(&three_directors::with_witness(), VIPS);
    cluster.start_with(&(rest.clone() + &service(keys, ["'192.168.71.220:80'".into()])));
    cluster.until_settled();
    let mut connection = cluster.station.connect(SERVER).unwrap();
    until("the standby has the connection", || {
        cluster.nodes[1].run(["ipvsadm", "-Lnc"]).contains("ESTABLISHED")
    });
    cluster.directors.iter().for_each(|director| reload(director, &rest));
    cluster.station.connect(SERVER).unwrap().request().unwrap();

    cluster.stop(1, Signal::SIGTERM);
    cluster.start_again(1);
    cluster.until_settled();
    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    connection.request().unwrap();
    cluster.station.connect(SERVER).unwrap().request().unwrap();

    for node in &cluster.nodes[..2] {
        until("the rules end with the drain", || !node.run(["nft", "list", "ruleset"]).contains("service "));
        assert_eq!(node.run(["cat", "/proc/sys/net/ipv4/vs/conntrack"]), "0\n");
    }
    assert!(!cluster.has_event(1, "drift_repaired", ""));
}

#[test]
fn source_nat_has_enough_ports_for_clients_with_a_low_port() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let server = realserver.node.enter(|| UdpSocket::bind("0.0.0.0:123")).unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    topology.client.run(["ip", "route", "add", "local", "10.9.0.0/16", "dev", "lo"]);
    let file = |keys: &str| {
        let keys = format!("vip = 'web'\nport = 123\nprotocol = 'udp'\nsource_nat = true\n{keys}");
        let further = "205/24\", '192.168.73.50/24', '192.168.73.51/24', 'fd00:73::50/64'";
        config(&service(&keys, [realserver.toml(), realserver.toml6().replace("rs1", "six")]))
            .replace("205/24\"", further)
    };
    let director = Director::start(&topology.director, &file(""));
    let source = |client: u32| {
        let socket =
            topology.client.enter(|| UdpSocket::bind((Ipv4Addr::from(0x0a09_0001 + client), 123))).unwrap();
        socket.send_to(b"?", (VIP, 123)).unwrap();
        server.recv_from(&mut [0]).unwrap_or_else(|error| panic!("client {client}: {error}")).1
    };
    assert_eq!(source(0).port(), 123);
    assert_eq!((0..700).map(source).collect::<BTreeSet<_>>().len(), 700);

    reload(&director, &file("source_addresses = ['192.168.73.50', '192.168.73.51', 'fd00:73::50']"));
    let sources: BTreeSet<_> = (700..720).map(|client| source(client).ip().to_string()).collect();
    assert_eq!(Vec::from_iter(sources), ["192.168.73.50", "192.168.73.51"]);
    let refusal = error_message(&director.reload(&file("source_addresses = '192.168.73.52'")));
    assert!(refusal.contains("192.168.73.52 is not an address of this service"), "{refusal}");
}

#[test]
fn ipv6_forwarding_keeps_an_advertised_default_route() {
    let host = SharedHost::new(VIP6, &[Nat]);
    let Topology { director: node, router, client, .. } = &host.topology;
    node.run(["ip", "-6", "route", "delete", "default"]);
    router.add_address("eth1", "fe80::1/64");
    let has_route = || node.run(["ip", "-6", "route", "show", "default"]).contains("proto ra");
    let advertise = || {
        router.enter(|| {
            let index = nix::net::if_::if_nametoindex("eth1").unwrap();
            let on_link = |address: &str| SocketAddrV6::new(address.parse().unwrap(), 0, 0, index).into();
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6)).unwrap();
            socket.set_multicast_hops_v6(255).and_then(|()| socket.bind(&on_link("fe80::1"))).unwrap();
            // RFC 4861, 4.2, with a lifetime of 2,048 s.
            socket
                .send_to(&[134, 0, 0, 0, 64, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0], &on_link("ff02::1"))
                .unwrap();
        });
        until("the director has a default route", has_route);
    };
    let accept_ra =
        || ["eth0", "eth1"].map(|it| node.namespace().sysctl(&format!("ipv6/conf/{it}/accept_ra")).unwrap());
    advertise();
    let file = config(&service(super::WEB6, [host.realserver(Nat).toml6()]));
    let mut director = Director::start(node, &file);
    assert!(has_route());
    director.stop(Signal::SIGKILL);
    director.start_again();
    client.requests(&endpoint(VIP6, 80), 1);
    assert_eq!(accept_ra(), ["2", "1"]);
    assert!(director.lvsd(["release"]).status.success());
    director.wait();
    assert!(accept_ra() == ["1", "1"] && has_route());

    // At boot, lvsd can be earlier than the first advertisement.
    node.run(["ip", "-6", "route", "delete", "default"]);
    director.start_again();
    advertise();
}

#[test]
fn path_mtu_discovery_passes_a_firewall_with_notrack() {
    let host = SharedHost::new(VIP, &[Dr]);
    let Topology { director: node, router, client, .. } = &host.topology;
    firewall::stateful(node, "meta l4proto { tcp, icmp }");
    router.run(["ip", "route", "add", "192.168.4.100", "dev", "eth0", "mtu", "lock", "1300"]);
    let _director =
        Director::start(node, &(host.file(&[Dr]).replace("8001", "81") + "[host]\nnotrack = true"));
    let listener = host.realserver(Dr).node.enter(|| TcpListener::bind((VIP, 81))).unwrap();
    let mut stream = client.enter(|| TcpStream::connect((VIP, 81))).unwrap();
    listener.accept().unwrap().0.write_all(&[0; 1400]).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), 1400);
}
