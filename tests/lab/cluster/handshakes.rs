//! TCP handshakes that begin before a planned move and end after it.

use std::net::SocketAddr;
use std::thread;

use harness::responder::Responder;
use harness::three_directors::{ThreeDirectors, VIP, VIPS, accept_all, drop_packets, with_witness};
use harness::topology::named_service;
use harness::wait::until;
use socket2::{Domain, Socket, Type};

/// Sends a SYN from the client, whose kernel repeats the SYN until an answer arrives.
fn begin(cluster: &ThreeDirectors, client_port: u16, port: u16) -> Socket {
    let socket =
        cluster.client.enter(|| Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)).unwrap();
    socket.bind(&SocketAddr::from(([0; 4], client_port)).into()).unwrap();
    let error = socket.connect(&SocketAddr::new(VIP.parse().unwrap(), port).into()).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(nix::libc::EINPROGRESS));
    socket
}

#[test]
fn a_handshake_completes_although_the_next_owner_chooses_another_realserver() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let _servers =
        [0, 1].map(|index| Responder::start(&cluster.realservers[index], ["0.0.0.0:1080".to_owned()]));
    let services =
        [("plain", "port = 80"), ("translated", "port = 1080\nsource_nat = true")].map(|(name, keys)| {
            let keys = format!("vip = 'web'\nforward = 'nat'\nmonitor = 'none'\n{keys}");
            named_service(name, &keys, [220, 221].map(|host| format!("'192.168.71.{host}'")))
        });
    cluster.start_with(&(with_witness() + VIPS + &services.concat()));
    cluster.until_settled();
    cluster.run(0, ["realserver", "drain", "--local", "192.168.71.221"]);
    cluster.run(1, ["realserver", "drain", "--local", "192.168.71.220"]);
    // The SYN-ACKs are lost before they reach the owner, except for one that is lost after the owner has forwarded it.
    drop_packets(&cluster.realservers[0], "output", "tcp dport 20001-20020");
    drop_packets(&cluster.router, "forward", "tcp dport 20000");
    // The messages of the handover pass, but the list of half-open connections is late, as with a large table.
    drop_packets(&cluster.nodes[0], "output", "tcp sport 694 meta length > 600");
    let [answered, unanswered] = [20000, 20001].map(|port| begin(&cluster, port, 1080));
    let plain: Vec<_> = (20002..=20020).map(|port| begin(&cluster, port, 80)).collect();
    let [former, next, _] = &cluster.nodes;
    thread::scope(|scope| {
        scope.spawn(|| {
            until("the next owner has scheduled the repeated SYNs", || {
                next.run(["ipvsadm", "-Lnc"]).matches("192.168.71.221:1080").count() == 2
            });
            accept_all(former);
        });
        cluster.run(0, ["vip", "move", "web", "litsha22"]);
    });
    accept_all(&cluster.router);

    let is_connected = |socket: &Socket| socket.peer_addr().is_ok();
    until("the handshakes without source NAT complete", || plain.iter().all(is_connected));
    until("the answered handshake completes", || is_connected(&answered));
    until("the unanswered handshake completes", || is_connected(&unanswered));
}
