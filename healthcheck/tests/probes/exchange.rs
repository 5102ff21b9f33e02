//! Bytes over TCP and TLS, and the answers.

use std::sync::Arc;

use healthcheck::{Check, Code, Exchange, Expected, Tls};
use regex::bytes::Regex;

use crate::server::Step::{Drip, Flood, Hang, Read, Write};
use crate::server::{Script, serve};
use crate::tls::Authority;
use crate::{closed_port, contains};

fn exchange(payload: &str, answer: Expected) -> Check {
    Check::Exchange(Box::new(Exchange { tls: None, payload: payload.into(), answer }))
}

#[tokio::test]
async fn the_answer_decides() {
    let greeting = || Expected::Matches(Arc::new(Regex::new("(?m)^220 .*ready").unwrap()));
    // (name, script, payload, expected, code, detail)
    let cases: [(_, Script, _, _, _, _); 10] = [
        ("greeting", &[Write("220 ftp ready\r\n"), Hang], "", greeting(), Code::L7Ok, "220 ftp ready"),
        (
            "second line",
            &[Write("220-hello\r\n"), Write("220 ready\r\n"), Hang],
            "",
            greeting(),
            Code::L7Ok,
            "220-hello",
        ),
        ("slow", &[Drip("+PONG"), Hang], "PING\r\n", contains("PONG"), Code::L7Ok, "+PONG"),
        ("request first", &[Read, Write("+PONG\r\n")], "PING\r\n", contains("PONG"), Code::L7Ok, "+PONG"),
        (
            "another",
            &[Read, Write("-LOADING\r\n")],
            "PING\r\n",
            contains("PONG"),
            Code::L7Status,
            "answer has no \"PONG\": -LOADING",
        ),
        (
            "another, and it stays open",
            &[Write("421 too busy\r\n"), Hang],
            "",
            contains("220"),
            Code::L7Timeout,
            "no \"220\" within 700ms: 421 too busy",
        ),
        (
            "a wrong password, which the server repeats",
            &[Write("220 hello\r\n"), Read, Write("331 Password?\r\n530 sesame is wrong\r\n221 Bye\r\n")],
            "USER u\r\nPASS sesame\r\nQUIT\r\n",
            contains("230"),
            Code::L7Status,
            "answer has no \"230\": 331 Password? | 530 REDACTED is wrong | 221 Bye",
        ),
        ("none", &[Read], "PING\r\n", contains("PONG"), Code::L7Response, "closed without an answer"),
        ("silence", &[Hang], "PING\r\n", contains("PONG"), Code::L7Timeout, "no \"PONG\" within 700ms"),
        (
            "too much",
            &[Flood("x\n")],
            "",
            contains("PONG"),
            Code::L7Status,
            "first 4096 bytes of the answer have no \"PONG\": x",
        ),
    ];
    for (name, script, payload, expected, code, detail) in cases {
        let outcome = crate::check(serve(script).await, exchange(payload, expected), code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
    let refused = crate::check(closed_port(), exchange("", contains("x")), Code::L4Connection).await;
    assert_eq!(refused.detail, "connection refused");
}

#[tokio::test]
async fn the_exchange_can_be_encrypted() {
    let authority = Authority::new("ours");
    let target = authority.serve("imap.example", &[Write("* OK ready\r\n"), Read]).await;
    let check = |name: &str| {
        let tls = Tls { server_name: Some(name.to_owned()), trust: authority.trust() };
        Check::Exchange(Box::new(Exchange { tls: Some(tls), payload: "".into(), answer: contains("* OK") }))
    };
    let passed = crate::check(target, check("imap.example"), Code::L7Ok).await;
    assert_eq!((passed.code, passed.detail.as_str()), (Code::L7Ok, "* OK ready"));
    let failed = crate::check(target, check("other.example"), Code::L6Response).await;
    assert_eq!(failed.code, Code::L6Response, "{failed:?}");
}
