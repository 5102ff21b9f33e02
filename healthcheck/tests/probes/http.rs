//! HTTP requests and responses.

use std::net::SocketAddr;
use std::sync::Arc;

use healthcheck::{Check, Code, Credentials, Expected, Http, HttpVersion, Statuses, Tls};
use regex::bytes::Regex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::server::Step::{Bytes, Drip, Flood, Hang, Read, Reset, Write};
use crate::server::{Script, accept, serve};
use crate::tls::Authority;
use crate::{closed_port, contains};

pub(crate) fn http() -> Http {
    Http {
        tls: None,
        version: HttpVersion::Http11,
        method: "GET".to_owned(),
        path: "/".to_owned(),
        host: None,
        headers: Vec::new(),
        credentials: None,
        statuses: Statuses::default(),
        body: None,
        max_body: 64 * 1024,
        redirects: 0,
    }
}

fn matches(regex: &str) -> Expected {
    Expected::Matches(Arc::new(Regex::new(regex).unwrap()))
}

const NO_ANSWER: &str = "no answer within 700ms";
const NO_BODY: &str = "no complete body within 700ms";
const CUT: &str = "closed before the answer was complete";

/// A response without an expected body: name, script, code and detail.
type Case = (&'static str, Script, Code, &'static str);

async fn run(cases: &[Case]) {
    for &(name, script, code, detail) in cases {
        let outcome = crate::check(serve(script).await, Check::Http(Box::new(http())), code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
}

#[tokio::test]
async fn a_response_must_be_valid() {
    let cases: &[Case] = &[
        ("200", &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi")], Code::L7Ok, "200 OK"),
        (
            "another reason phrase",
            &[Read, Write("HTTP/1.1 200 Fine\r\nContent-Length: 0\r\n\r\n")],
            Code::L7Ok,
            "200 OK",
        ),
        ("HTTP/1.0", &[Read, Write("HTTP/1.0 200 OK\r\n\r\nhi")], Code::L7Ok, "200 OK"),
        (
            "redirection",
            &[Read, Write("HTTP/1.1 302 Found\r\nLocation: /x\r\n\r\n")],
            Code::L7Ok,
            "302 Found",
        ),
        (
            "100 first",
            &[Read, Write("HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 204 No\r\n\r\n")],
            Code::L7Ok,
            "204 No Content",
        ),
        ("large body", &[Read, Write("HTTP/1.1 200 OK\r\n\r\n"), Flood("x")], Code::L7Ok, "200 OK"),
        (
            "500",
            &[Read, Write("HTTP/1.1 500 Oops\r\n\r\n")],
            Code::L7Status,
            "status 500 Internal Server Error",
        ),
        ("599", &[Read, Write("HTTP/1.1 599 Oops\r\n\r\n")], Code::L7Status, "status 599"),
        ("garbage", &[Read, Bytes(b"\x00\xff\x1b[31m\r\n\r\n")], Code::L7Response, "invalid HTTP version"),
        ("garbage without end", &[Read, Flood("garbage")], Code::L7Response, "invalid HTTP version"),
        ("HTTP/0.9", &[Read, Write("<html>hi</html>")], Code::L7Response, "invalid HTTP version"),
        ("HTTP/2", &[Read, Write("HTTP/2.0 200 OK\r\n\r\n")], Code::L7Response, "invalid HTTP version"),
        ("no status", &[Read, Write("HTTP/1.1 x OK\r\n\r\n")], Code::L7Response, "invalid HTTP status"),
        ("closed", &[Read], Code::L7Response, CUT),
        ("closed inside the head", &[Read, Write("HTTP/1.1 200 OK\r\nA: b")], Code::L7Response, CUT),
        ("reset", &[Read, Reset], Code::L7Response, "connection reset by peer"),
        (
            "head without end",
            &[Read, Write("HTTP/1.1 200 OK\r\n"), Flood("A: b\r\n")],
            Code::L7Response,
            "message head is too large",
        ),
        (
            "header without end",
            &[Read, Write("HTTP/1.1 200 OK\r\nA: "), Flood("b")],
            Code::L7Response,
            "message head is too large",
        ),
        ("no answer", &[Hang], Code::L7Timeout, NO_ANSWER),
        ("drip", &[Read, Write("HTTP/1.1 200 OK\r\n"), Drip("A: b\r\n")], Code::L7Timeout, NO_ANSWER),
        ("only 100", &[Read, Flood("HTTP/1.1 100 Go\r\n\r\n")], Code::L7Timeout, NO_ANSWER),
    ];
    run(cases).await;
    let refused = crate::check(closed_port(), Check::Http(Box::new(http())), Code::L4Connection).await;
    assert_eq!((refused.code, refused.detail.as_str()), (Code::L4Connection, "connection refused"));
}

#[tokio::test]
async fn a_body_must_be_complete() {
    run(&[
        (
            "missing body",
            &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"), Hang],
            Code::L7Timeout,
            NO_BODY,
        ),
        (
            "body that stops",
            &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhi"), Hang],
            Code::L7Timeout,
            NO_BODY,
        ),
        (
            "chunk that stops",
            &[Read, Write("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\nhi"), Hang],
            Code::L7Timeout,
            NO_BODY,
        ),
        (
            "body that is cut short",
            &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhi")],
            Code::L7Response,
            CUT,
        ),
        ("body without end", &[Read, Write("HTTP/1.0 200 OK\r\n\r\nhi"), Hang], Code::L7Timeout, NO_BODY),
        (
            "body that is reset",
            &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhi"), Reset],
            Code::L7Response,
            "connection reset by peer",
        ),
        (
            "body without a length that is reset",
            &[Read, Write("HTTP/1.0 200 OK\r\n\r\nhi"), Reset],
            Code::L7Ok,
            "200 OK",
        ),
        (
            "304 with a length",
            &[Read, Write("HTTP/1.1 304 Same\r\nContent-Length: 9\r\n\r\n"), Hang],
            Code::L7Ok,
            "304 Not Modified",
        ),
        (
            "events without end",
            &[Read, Write("HTTP/1.1 200 OK\r\nContent-Type: Text/Event-Stream;charset=utf-8\r\n\r\n"), Hang],
            Code::L7Ok,
            "200 OK",
        ),
        (
            "chunked events without end",
            &[
                Read,
                Write(
                    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Type: text/event-stream\r\n\r\n",
                ),
                Hang,
            ],
            Code::L7Ok,
            "200 OK",
        ),
    ])
    .await;
}

#[tokio::test]
async fn the_body_must_have_what_is_expected() {
    const CHUNKED: Script = &[
        Read,
        Write("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nu\r\n1;x=y\r\np\r\n0\r\n\r\n"),
    ];
    const COUNTED: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nup"), Hang];
    const UNTIL_CLOSED: Script = &[Read, Write("HTTP/1.0 200 OK\r\n\r\nup")];
    const CUT_SHORT: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nup")];
    const STALLED: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nup"), Hang];
    const ENDLESS: Script = &[Read, Write("HTTP/1.1 200 OK\r\n\r\n"), Flood("up")];
    const DRIPPING: Script = &[Read, Write("HTTP/1.1 200 OK\r\n\r\n"), Drip("up")];
    const BAD_CHUNK: Script = &[Read, Write("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")];
    const EVENTS: Script =
        &[Read, Write("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: up\n\n"), Hang];
    const EMPTY: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")];
    // (name, script, expected, code, detail)
    let cases = [
        ("chunked", CHUNKED, contains("up"), Code::L7Ok, "200 OK"),
        ("chunked, a match", CHUNKED, matches("^up$"), Code::L7Ok, "200 OK"),
        ("counted", COUNTED, contains("up"), Code::L7Ok, "200 OK"),
        ("counted, a match", COUNTED, matches("^up$"), Code::L7Ok, "200 OK"),
        ("until it is closed", UNTIL_CLOSED, matches("^up$"), Code::L7Ok, "200 OK"),
        ("other text", COUNTED, contains("down"), Code::L7Status, "body has no \"down\""),
        ("no match", COUNTED, matches("^down$"), Code::L7Status, "body has no match of ^down$"),
        ("empty", EMPTY, contains("up"), Code::L7Status, "body has no \"up\""),
        ("found, but cut short", CUT_SHORT, contains("up"), Code::L7Response, CUT),
        ("cut short", CUT_SHORT, contains("down"), Code::L7Response, CUT),
        ("a match, but cut short", CUT_SHORT, matches("up"), Code::L7Response, CUT),
        ("found, but stalled", STALLED, contains("up"), Code::L7Timeout, NO_BODY),
        ("stalled", STALLED, matches("up"), Code::L7Timeout, NO_BODY),
        ("found in an endless body", ENDLESS, contains("up"), Code::L7Ok, "200 OK"),
        (
            "not found in an endless body",
            ENDLESS,
            contains("down"),
            Code::L7Status,
            "first 65536 bytes of the body (max_body) have no \"down\"",
        ),
        ("found in events", EVENTS, contains("up"), Code::L7Ok, "200 OK"),
        ("not found in events", EVENTS, contains("down"), Code::L7Timeout, NO_BODY),
        ("a match in an endless body", ENDLESS, matches("^(up)+$"), Code::L7Ok, "200 OK"),
        ("drip", DRIPPING, contains("down"), Code::L7Timeout, NO_BODY),
        ("not a chunk", BAD_CHUNK, contains("up"), Code::L7Response, "invalid chunk"),
    ];
    for (name, script, expected, code, detail) in cases {
        let check = Check::Http(Box::new(Http { body: Some(expected), ..http() }));
        let outcome = crate::check(serve(script).await, check, code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
}

#[tokio::test]
async fn head_has_no_body() {
    let target = serve(&[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"), Hang]).await;
    let check = Check::Http(Box::new(Http { method: "HEAD".to_owned(), ..http() }));
    assert_eq!(crate::check(target, check, Code::L7Ok).await.code, Code::L7Ok);
}

/// Starts a server that returns the requests it receives.
async fn record_requests(address: &str) -> (SocketAddr, mpsc::Receiver<String>) {
    let (sender, requests) = mpsc::channel(16);
    let target = accept(address, move |mut connection| {
        let sender = sender.clone();
        async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") && connection.read_buf(&mut request).await.unwrap_or(0) > 0
            {
            }
            let _ = connection.write_all(b"HTTP/1.1 204 No\r\n\r\n").await;
            let _ = sender.send(String::from_utf8(request).unwrap()).await;
        }
    })
    .await;
    (target, requests)
}

#[tokio::test]
async fn the_request_follows_the_settings() {
    let header = |name: &str, value: &str| (name.to_owned(), value.into());
    // (name, address of the server, settings, request, with PORT for the port)
    let cases = [
        (
            "default settings",
            "127.0.0.1:0",
            http(),
            "GET / HTTP/1.1\r\nHost: 127.0.0.1:PORT\r\nUser-Agent: lvsd\r\nConnection: close\r\n\r\n",
        ),
        (
            "IPv6, HTTP/1.0",
            "[::1]:0",
            Http { version: HttpVersion::Http10, ..http() },
            "GET / HTTP/1.0\r\nHost: [::1]:PORT\r\nUser-Agent: lvsd\r\nConnection: close\r\n\r\n",
        ),
        (
            "POST",
            "127.0.0.1:0",
            Http { method: "POST".to_owned(), ..http() },
            "POST / HTTP/1.1\r\nHost: 127.0.0.1:PORT\r\nUser-Agent: lvsd\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
        ),
        (
            "all settings",
            "127.0.0.1:0",
            Http {
                method: "HEAD".to_owned(),
                path: "/a/b?c=%20d".to_owned(),
                host: Some("www.example".to_owned()),
                headers: vec![header("X-A", "1"), header("User-Agent", "me"), header("X-A", "2")],
                credentials: Some(Credentials { user: "Aladdin".to_owned(), password: "open sesame".into() }),
                ..http()
            },
            "HEAD /a/b?c=%20d HTTP/1.1\r\nHost: www.example\r\nConnection: close\r\n\
             Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\nX-A: 1\r\nUser-Agent: me\r\nX-A: 2\r\n\r\n",
        ),
    ];
    for (name, listens, http, expected) in cases {
        let (target, mut requests) = record_requests(listens).await;
        let outcome = crate::check(target, Check::Http(Box::new(http)), Code::L7Ok).await;
        assert_eq!(outcome.code, Code::L7Ok, "{name}: {outcome:?}");
        let expected = expected.replace("PORT", &target.port().to_string());
        assert_eq!(requests.recv().await.unwrap(), expected, "{name}");
    }
}

#[tokio::test]
async fn settings_cannot_inject_other_parts_of_a_request() {
    let injected = "x\r\nX-Injected: 1";
    let cases = [
        ("method", Http { method: injected.to_owned(), ..http() }),
        ("path", Http { path: format!("/{injected}"), ..http() }),
        ("host", Http { host: Some(injected.to_owned()), ..http() }),
        ("header's name", Http { headers: vec![(injected.to_owned(), "1".into())], ..http() }),
        ("header's value", Http { headers: vec![("X-A".to_owned(), injected.into())], ..http() }),
    ];
    let target = accept("127.0.0.1:0", |_| async { panic!("there must be no connection") }).await;
    for (name, http) in cases {
        let outcome = crate::check(target, Check::Http(Box::new(http)), Code::L7Response).await;
        assert_eq!(outcome.code, Code::L7Response, "{name}");
        assert!(outcome.detail.starts_with("the request cannot be sent"), "{name}: {outcome:?}");
    }
}

#[tokio::test]
async fn https_checks_the_certificate_and_the_response() {
    const BODY: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nup"), Hang];
    let authority = Authority::new("ours");
    let good = authority.serve("www.example", BODY).await;
    let silent = authority.serve("www.example", &[Hang]).await;
    let plain = serve(BODY).await;
    // (name, target, server name, code, detail)
    let cases = [
        ("good", good, "www.example", Code::L7Ok, "200 OK"),
        (
            "another name",
            good,
            "other.example",
            Code::L6Response,
            "certificate is for www.example, not other.example; `sni` is set, but `host` is not",
        ),
        (
            "no TLS",
            plain,
            "www.example",
            Code::L6Response,
            "peer does not speak TLS; `sni` is set, but `host` is not",
        ),
        ("silent", silent, "www.example", Code::L7Timeout, NO_ANSWER),
    ];
    for (name, target, server_name, code, detail) in cases {
        let tls = Tls { server_name: Some(server_name.to_owned()), trust: authority.trust() };
        let check = Check::Http(Box::new(Http { tls: Some(tls), body: Some(contains("up")), ..http() }));
        let outcome = crate::check(target, check, code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
}

#[tokio::test]
async fn redirections_are_followed_at_the_same_server() {
    let other = serve(&[Read, Write("HTTP/1.1 200 OK\r\n\r\nready")]).await.port();
    let server = accept("127.0.0.1:0", move |mut connection| async move {
        let mut request = vec![0; 1024];
        let length = connection.read(&mut request).await.unwrap();
        let request = String::from_utf8_lossy(&request[..length]);
        let moved = |to: &str| format!("HTTP/1.1 302 Found\r\nLocation: {to}\r\n\r\n");
        let response = match request.split(' ').nth(1).unwrap() {
            "/a/relative" => moved("../named#top"),
            "/named" => moved("http://www.example/final?x=1"),
            "/final?x=1" if request.contains("Host: www.example\r\n") => {
                "HTTP/1.1 200 OK\r\n\r\nready".to_owned()
            }
            "/port" => moved(&format!("http://www.example:{other}/")),
            "/loop" => moved("/loop"),
            "/ftp" => moved("ftp://www.example/"),
            "/broken" => moved("/missing"),
            _ => "HTTP/1.1 404 Not Found\r\n\r\n".to_owned(),
        };
        connection.write_all(response.as_bytes()).await.unwrap();
    })
    .await;
    let table = [
        ("/a/relative", 2, Code::L7Ok, "200 OK"),
        ("/a/relative", 1, Code::L7Status, "more than 1 redirections"),
        ("/a/relative", 0, Code::L7Status, "body has no \"ready\""),
        ("/port", 1, Code::L7Ok, "200 OK"),
        ("/loop", 7, Code::L7Status, "more than 7 redirections"),
        ("/ftp", 7, Code::L7Response, "cannot follow the redirection to \"ftp://www.example/\""),
        ("/broken", 7, Code::L7Status, "status 404 Not Found"),
    ];
    for (path, redirects, code, detail) in table {
        let body = Some(Expected::Contains(b"ready".to_vec()));
        let check = Check::Http(Box::new(Http { path: path.to_owned(), redirects, body, ..http() }));
        let outcome = crate::check(server, check, code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{path}");
    }
}

#[tokio::test]
async fn headers_that_clients_accept_are_valid() {
    const RESPONSE: &str = "HTTP/1.1 200 OK\r\nX-Note: a\r\n b\r\nContent-Length : 0\r\n\r\n";
    run(&[("folded, and a blank before the colon", &[Read, Write(RESPONSE)], Code::L7Ok, "200 OK")]).await;
}
