//! TCP connections, and where they come from.

use std::net::{IpAddr, SocketAddr};

use healthcheck::{Check, Code, Exchange, Monitor, Origin};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::server::{Step, accept, serve, serve_on};
use crate::{LONG, SHORT, closed_port, contains, monitor, probe};

#[tokio::test]
async fn an_open_connection_passes() {
    // (name, target, code, detail)
    let cases = [
        ("accepts", serve(&[Step::Hang]).await, Code::L4Ok, "connected"),
        ("accepts over IPv6", serve_on("[::1]:0", &[Step::Hang]).await, Code::L4Ok, "connected"),
        ("resets at once", serve(&[Step::Reset]).await, Code::L4Ok, "connected"),
        ("refuses", closed_port(), Code::L4Connection, "connection refused"),
        ("nowhere", "224.0.0.1:80".parse().unwrap(), Code::L4Connection, "network is unreachable"),
    ];
    for (name, target, code, detail) in cases {
        let outcome = crate::check(target, Check::Tcp, code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
}

#[tokio::test]
async fn a_connection_that_is_not_accepted_times_out() {
    // The kernel drops connection requests when the queue of the listening socket is full.
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    listener.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
    listener.listen(0).unwrap();
    let target = listener.local_addr().unwrap().as_socket().unwrap();
    let _first = TcpStream::connect(target).await.unwrap();

    let outcome = probe(target, &monitor(Check::Tcp, SHORT)).await;
    assert_eq!((outcome.code, outcome.detail.as_str()), (Code::L4Timeout, "no connection within 700ms"));
    assert!(outcome.took >= SHORT && outcome.took < LONG, "{outcome:?}");
}

#[tokio::test]
async fn the_server_does_not_notice_that_its_port_is_checked() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = listener.local_addr().unwrap();
    let outcome = probe(target, &monitor(Check::Tcp, LONG)).await;
    assert_eq!(outcome.code, Code::L4Ok, "{outcome:?}");
    let next = TcpStream::connect(target).await.unwrap();
    let (_, from) = listener.accept().await.unwrap();
    assert_eq!(from, next.local_addr().unwrap());
}

/// Starts a server that returns the source address of each connection.
async fn record_connections() -> (SocketAddr, mpsc::Receiver<IpAddr>) {
    let (seen, saw) = mpsc::channel(16);
    let target = accept("127.0.0.1:0", move |connection| {
        let seen = seen.clone();
        async move { seen.send(connection.peer_addr().unwrap().ip()).await.unwrap() }
    });
    (target.await, saw)
}

#[tokio::test]
async fn a_connection_comes_from_the_configured_origin() {
    let local: IpAddr = [127, 0, 0, 1].into();
    let other: IpAddr = [127, 0, 0, 2].into();
    let foreign: IpAddr = [203, 0, 113, 1].into();
    // (address, interface, source address or detail)
    let cases = [
        (None, None, Ok(local)),
        (Some(other), None, Ok(other)),
        (None, Some("lo"), Ok(local)),
        (Some(other), Some("lo"), Ok(other)),
        (None, Some("nowhere"), Err("cannot use the interface nowhere: no such device")),
        (Some(foreign), None, Err("cannot send from 203.0.113.1: cannot assign requested address")),
    ];
    let (target, mut saw) = record_connections().await;
    let check = Check::Exchange(Box::new(Exchange { tls: None, payload: "".into(), answer: contains("x") }));
    for (address, interface, expected) in cases {
        let origin = Origin { address, interface: interface.map(str::to_owned), ..Origin::default() };
        let outcome = probe(target, &Monitor { origin, ..monitor(check.clone(), LONG) }).await;
        match expected {
            Ok(from) => assert_eq!(saw.recv().await.unwrap(), from, "{outcome:?}"),
            Err(detail) => {
                assert_eq!((outcome.code, outcome.detail.as_str()), (Code::L4Connection, detail));
            }
        }
    }
}
