//! UDP services: the datagrams of one client port belong to one connection.

use std::net::UdpSocket;
use std::time::Duration;

use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, config, service};

use super::schedulers::assert_cycle;

const SERVER: &str = "192.168.71.205:80";
const DATAGRAMS: &str = "vip = 'web'\nport = 80\nprotocol = 'udp'\nscheduler = 'rr'";

#[test]
fn each_client_port_stays_at_one_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Nat);
    let _director = topology.start_director(&service(DATAGRAMS, realservers.iter().map(Realserver::toml)));

    let ports: Vec<_> = (0..6).map(|_| topology.client.datagrams_to(SERVER)).collect();
    let answers: Vec<_> = ports.iter().map(|port| port.request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);

    let again: Vec<_> = ports.iter().map(|port| port.request().unwrap()).collect();
    assert_eq!(again, answers);
}

#[test]
fn one_packet_scheduling_balances_each_datagram() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let one_packet = format!("{DATAGRAMS}\none_packet = true");
    let _director = topology.start_director(&service(&one_packet, realservers.iter().map(Realserver::toml)));

    let port = topology.client.datagrams_to(SERVER);
    let answers: Vec<_> = (0..6).map(|_| port.request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);
}

#[test]
fn one_packet_scheduling_is_ignored_with_nat() {
    let topology = Topology::new();
    let realservers = [Forward::Nat, Forward::Dr].map(|forward| topology.realserver(forward));
    let one_packet = format!("{DATAGRAMS}\none_packet = true");
    let director = topology.start_director(&service(&one_packet, realservers.iter().map(Realserver::toml)));

    let answers: Vec<_> = (0..4).map(|_| topology.client.datagrams_to(SERVER).request().unwrap()).collect();
    assert_cycle(&answers, &["rs1", "rs2"]);
    assert!(
        director.events().iter().any(|event| event.kind == "warned" && event.what.contains("one_packet"))
    );
}

#[test]
fn one_packet_scheduling_works_by_nat_for_sip_and_on_demand() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let director = topology.start_director("");
    let cases = [
        (5060, "one_packet = true\npersistent = { timeout = '5m', engine = 'sip' }"),
        (514, "one_packet = 'always'"),
        (515, "one_packet = 'always'\nsource_nat = true"),
    ];
    for (port, keys) in cases {
        let keys = format!("vip = 'web'\nport = {port}\nprotocol = 'udp'\nscheduler = 'rr'\n{keys}");
        assert!(
            director
                .reload(&config(&service(&keys, realservers.iter().map(Realserver::toml))))
                .status
                .success()
        );
        let [client, servers @ ..] =
            [&topology.client, &realservers[0].node, &realservers[1].node].map(|node| {
                let socket = node.enter(|| UdpSocket::bind(("0.0.0.0", port))).unwrap();
                socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
                socket
            });
        client.connect((VIP, port)).unwrap();
        for call in 0..4 {
            client
                .send(
                    format!("INVITE sip:a@example.com SIP/2.0\r\nCall-ID: {call}@example.com\r\n\r\n")
                        .as_bytes(),
                )
                .unwrap();
        }
        for server in servers.iter().chain(&servers) {
            let mut message = [0; 200];
            let (length, from) = server.recv_from(&mut message).expect(&keys);
            if port == 5060 {
                server.send_to(&message[..length], from).unwrap();
                assert_eq!(client.recv(&mut message).unwrap(), length);
            }
        }
    }
}
