//! The answers of gRPC's health service that a healthy server does not give. `tests/host/servers` has a real server.

use std::net::SocketAddr;

use bytes::Bytes;
use healthcheck::{Check, Code, Grpc};
use http::{HeaderMap, Response};

use crate::check;
use crate::server::Step::{Flood, Hang, Read, Write};
use crate::server::{Script, accept, serve};

fn grpc() -> Check {
    Check::Grpc(Box::new(Grpc { tls: None, service: "shop".into(), host: Some("api.example".into()) }))
}

async fn respond(status: u16, body: &'static [u8], grpc_status: u16) -> SocketAddr {
    accept("127.0.0.1:0", move |connection| async move {
        let mut connection = h2::server::handshake(connection).await.unwrap();
        let (request, mut responder) = connection.accept().await.unwrap().unwrap();
        tokio::spawn(async move { connection.accept().await.is_none() });
        assert_eq!(request.uri(), "http://api.example/grpc.health.v1.Health/Check");
        assert_eq!(request.into_body().data().await.unwrap().unwrap(), "\0\0\0\0\x06\x0a\x04shop");
        let head = Response::builder().status(status).body(()).unwrap();
        let mut stream = responder.send_response(head, false).unwrap();
        stream.send_data(Bytes::from_static(body), false).unwrap();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", grpc_status.into());
        trailers.insert("grpc-message", "try%20later".parse().unwrap());
        stream.send_trailers(trailers).unwrap();
    })
    .await
}

#[tokio::test]
async fn only_serving_passes() {
    const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
    let cases = [
        (200, SERVING, 0, Code::L7Ok, "SERVING"),
        (200, b"\0\0\0\0\x04\x10\x02\x08\x01", 0, Code::L7Ok, "SERVING"),
        (200, b"\0\0\0\0\x02\x08\x02", 0, Code::L7Status, "NOT_SERVING"),
        (200, b"\0\0\0\0\0", 0, Code::L7Status, "UNKNOWN"),
        (200, b"\0\0\0\0\x03\x08\x01", 0, Code::L7Response, "not an answer of gRPC"),
        (200, b"", 12, Code::L7Status, "UNIMPLEMENTED: server has no health service"),
        (200, SERVING, 14, Code::L7Status, "gRPC status 14 try later"),
        (503, SERVING, 0, Code::L7Status, "HTTP status 503 Service Unavailable"),
    ];
    for (status, body, grpc_status, code, detail) in cases {
        let outcome = check(respond(status, body, grpc_status).await, grpc(), code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail));
    }
}

#[tokio::test]
async fn other_servers_fail() {
    let cases: [(Script, _, _); 4] = [
        (
            &[Read, Write("HTTP/1.1 400 Bad Request\r\n\r\n"), Hang],
            Code::L7Response,
            "not an answer of HTTP/2",
        ),
        (&[Hang], Code::L7Timeout, "no response"),
        (&[Read], Code::L7Response, ""),
        // Empty frames of an unknown type.
        (&[Flood("\0\0\0\x70\0\0\0\0\0")], Code::L7Response, ""),
    ];
    for (script, code, detail) in cases {
        let outcome = check(serve(script).await, grpc(), code).await;
        assert!(outcome.code == code && outcome.detail.contains(detail), "{script:?}: {outcome:?}");
    }
}
