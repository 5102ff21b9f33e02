//! The status reports clients that are not served although all realservers are up.

use std::net::SocketAddr;
use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

use etherparse::PacketBuilder;
use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::{accept_all, drop_packets};
use harness::topology::{Topology, service};
use harness::wait::until;
use lvsd::status::{Health, ServiceState};
use socket2::{Domain, Protocol, Socket, Type};

use super::status;

const WEB: &str = "192.168.71.205:80";
const SECOND: Duration = Duration::from_secs(1);
/// The client's address. Its kernel resets the connections that it has not opened, like that of a scanner.
const CLIENT: [u8; 4] = [192, 168, 4, 100];
/// An address in the client's network that no host has.
const NOBODY: [u8; 4] = [192, 168, 4, 99];

/// Sends the service one SYN from each port.
fn send_syns(topology: &Topology, source: [u8; 4], ports: Range<u16>) {
    let raw = Protocol::from(nix::libc::IPPROTO_RAW);
    let socket = topology.client.enter(|| Socket::new(Domain::IPV4, Type::RAW, Some(raw))).unwrap();
    for port in ports {
        let (mut packet, vip) = (Vec::new(), [192, 168, 71, 205]);
        PacketBuilder::ipv4(source, vip, 64).tcp(port, 80, 1, 1024).syn().write(&mut packet, &[]).unwrap();
        socket.send_to(&packet, &SocketAddr::from((vip, 0)).into()).unwrap();
    }
}

/// Opens three connections a second until the status reports that their handshakes fail.
fn connect_until_reported(topology: &Topology, director: &Director) {
    let mut waiting = Vec::new();
    until("the status has a problem", || {
        for _ in 0..3 {
            let socket = topology
                .client
                .enter(|| Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None))
                .unwrap();
            socket.connect(&WEB.parse::<SocketAddr>().unwrap().into()).unwrap_err();
            waiting.push(socket);
        }
        sleep(SECOND);
        status(director).health != Health::Ok
    });
    let status = status(director);
    assert_eq!(status.problems.iter().map(|it| &it.command).collect::<Vec<_>>(), ["lvsd doctor web"]);
    assert_eq!(status.services[0].serving, 1);
}

#[test]
fn a_service_refuses_clients_from_the_upper_to_the_lower_threshold() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let limited =
        realservers.iter().map(|it| it.toml().replace('}', ", upper_threshold = 6, lower_threshold = 5 }"));
    let director = topology.start_director(&service("vip = 'web'\nport = 80\nscheduler = 'rr'", limited));
    let web = || status(&director).services.remove(0);
    let [first, second, third] = [(); 3].map(|()| topology.client.connect(WEB).unwrap());
    send_syns(&topology, NOBODY, 2000..2009);
    until("the service is down", || web().state == ServiceState::Down);
    for command in ["status", "explain service web", "doctor"] {
        let text = String::from_utf8(director.lvsd(command.split(' ')).stdout).unwrap();
        assert!(text.contains("refuses new clients"), "{command}: {text}");
    }

    first.reset();
    second.reset();
    until("both are at the lower threshold", || {
        web().realservers.iter().all(|it| it.active + it.inactive == 5)
    });
    topology.client.request(WEB).unwrap_err();
    assert_eq!((web().state, web().serving), (ServiceState::Down, 0));

    third.reset();
    until("the problem has ended", || status(&director).health == Health::Ok);
    topology.client.request(WEB).unwrap();
}

#[test]
fn lost_nat_replies_are_reported_but_neither_scans_nor_floods() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let director = topology.start_director(&service("vip = 'web'\nport = 80", [realserver.toml()]));
    let mut ports = (2000..3000).step_by(4);
    let mut is_healthy_with_syns = |source, clients: &mut dyn FnMut()| {
        for port in ports.by_ref().take(12) {
            send_syns(&topology, source, port..port + 4);
            clients();
            sleep(SECOND);
            assert_eq!(status(&director).problems, []);
        }
    };
    is_healthy_with_syns(CLIENT, &mut || {});
    let mut open = topology.client.connect(WEB).unwrap();
    is_healthy_with_syns(NOBODY, &mut || assert!((0..8).all(|_| open.request().is_ok())));
    is_healthy_with_syns(NOBODY, &mut || topology.client.connect(WEB).unwrap().reset());

    // IPVS handles replies at priority 100.
    for priority in [0, 200] {
        let chain = format!("type filter hook forward priority {priority}; policy drop;");
        topology
            .director
            .run(["nft", &format!("add table inet lab; add chain inet lab forward {{ {chain} }}")]);
        connect_until_reported(&topology, &director);
        accept_all(&topology.director);
        topology.client.request(WEB).unwrap();
        until("the problem has ended", || status(&director).health == Health::Ok);
    }
}

#[test]
fn passing_checks_through_the_vip_do_not_hide_failing_handshakes() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let monitor = "{ type = 'http', via = 'vip', interval = '1s', timeout = '1s' }";
    let web = service("vip = 'web'\nport = 80", [realserver.toml()]).replace("\"none\"", monitor);
    let director = topology.start_director(&web);
    until("the check passes", || status(&director).services[0].has_working_path());
    drop_packets(&topology.router, "forward", "tcp sport 80");
    connect_until_reported(&topology, &director);
}
