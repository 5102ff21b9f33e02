//! DNS queries.

use std::net::IpAddr;

use healthcheck::{Check, Code, Dns, Rdata};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::server::answer;

const A: (u16, &str) = (1, "A");
const AAAA: (u16, &str) = (28, "AAAA");

/// A response to a query, with a response code and records of the given types and data.
fn reply(query: &[u8], rcode: u8, records: &[(u16, &[u8])]) -> Vec<u8> {
    let mut answer = query.to_vec();
    answer[2] |= 0x80;
    answer[3] = rcode;
    answer[7] = u8::try_from(records.len()).unwrap();
    for (rtype, data) in records {
        answer.extend([0xc0, 12]);
        answer.extend(rtype.to_be_bytes());
        answer.extend([0, 1, 0, 0, 0, 60]);
        answer.extend(u16::try_from(data.len()).unwrap().to_be_bytes());
        answer.extend(*data);
    }
    answer
}

fn valid_response(query: &[u8]) -> Vec<u8> {
    reply(query, 0, &[(5, &[0xc0, 12]), (1, &[192, 0, 2, 1])])
}

/// A valid response that `change` has modified.
fn modified(query: &[u8], change: fn(&mut Vec<u8>)) -> Vec<u8> {
    let mut answer = valid_response(query);
    change(&mut answer);
    answer
}

fn wrong_id(query: &[u8]) -> Vec<u8> {
    modified(query, |it| it[0] = !it[0])
}

#[tokio::test]
async fn a_response_must_match_the_query_and_have_no_error() {
    /// The responses of a server to a query.
    type Answers = fn(&[u8]) -> Vec<Vec<u8>>;
    let v4: Option<IpAddr> = Some([192, 0, 2, 1].into());
    let v6: Option<IpAddr> = Some([0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1].into());
    // (name, type, expected address, answers, code, detail)
    let cases: [(_, _, _, Answers, _, _); 17] = [
        ("an answer", A, None, |q| vec![valid_response(q)], Code::L7Ok, "1 A records"),
        ("no records", A, None, |q| vec![reply(q, 0, &[])], Code::L7Ok, "0 A records"),
        ("the address", A, v4, |q| vec![valid_response(q)], Code::L7Ok, "1 A records"),
        (
            "the IPv6 address",
            AAAA,
            v6,
            |q| vec![reply(q, 0, &[(28, &[0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1])])],
            Code::L7Ok,
            "1 AAAA records",
        ),
        (
            "another address",
            A,
            v4,
            |q| vec![reply(q, 0, &[(1, &[192, 0, 2, 2])])],
            Code::L7Status,
            "answer has no 192.0.2.1",
        ),
        ("NXDOMAIN", A, v4, |q| vec![reply(q, 3, &[])], Code::L7Status, "NXDOMAIN"),
        ("SERVFAIL", A, None, |q| vec![reply(q, 2, &[])], Code::L7Status, "SERVFAIL"),
        (
            "REFUSED without the question",
            A,
            None,
            |q| vec![[&q[..2], &[0x80, 5, 0, 0, 0, 0, 0, 0, 0, 0]].concat()],
            Code::L7Status,
            "REFUSED",
        ),
        (
            "an answer to another query first",
            A,
            v4,
            |q| vec![wrong_id(q), valid_response(q)],
            Code::L7Ok,
            "1 A records",
        ),
        (
            "only an answer to another query",
            A,
            v4,
            |q| vec![wrong_id(q)],
            Code::L7Timeout,
            "no answer within 700ms",
        ),
        ("no answer", A, None, |_| Vec::new(), Code::L7Timeout, "no answer within 700ms"),
        (
            "an answer to another question",
            A,
            None,
            |q| vec![modified(q, |it| it[13] = b'x')],
            Code::L7Response,
            "answer to another question",
        ),
        ("the query itself", A, None, |q| vec![q.to_vec()], Code::L7Response, "answer is a query"),
        ("short", A, None, |q| vec![q[..11].to_vec()], Code::L7Response, "answer is shorter than a header"),
        ("empty", A, None, |_| vec![Vec::new()], Code::L7Response, "answer is shorter than a header"),
        (
            "cut",
            A,
            None,
            |q| vec![modified(q, |it| it.truncate(it.len() - 1))],
            Code::L7Response,
            "malformed answer: unexpected end of input",
        ),
        (
            "an address that is too long",
            A,
            v4,
            |q| vec![reply(q, 0, &[(1, &[192, 0, 2, 1, 0])])],
            Code::L7Response,
            "malformed answer: trailing data in option",
        ),
    ];
    for (name, record, address, answers, code, detail) in cases {
        let check =
            Check::Dns(Dns { name: "www.example".to_owned(), record, expect: address.map(Rdata::Address) });
        let outcome = crate::check(answer(answers).await, check, code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
}

#[tokio::test]
async fn a_compression_loop_in_a_name_is_malformed() {
    let target = answer(|query| {
        // The record's name is a pointer to itself.
        let mut answer = valid_response(query);
        let record = u8::try_from(query.len()).unwrap();
        answer[query.len()..query.len() + 2].copy_from_slice(&[0xc0, record]);
        vec![answer]
    })
    .await;
    let check = Check::Dns(Dns { name: "www.example".to_owned(), record: A, expect: None });
    assert_eq!(crate::check(target, check, Code::L7Response).await.code, Code::L7Response);
}

#[tokio::test]
async fn an_invalid_name_is_not_looked_up() {
    let name = format!("{}.example", "x".repeat(64));
    let check = Check::Dns(Dns { name, record: A, expect: None });
    let outcome = crate::check(crate::closed_port(), check, Code::L7Response).await;
    assert_eq!(outcome.code, Code::L7Response);
    assert!(outcome.detail.starts_with("cannot ask for the name"), "{}", outcome.detail);
}

#[tokio::test]
async fn a_pointer_must_have_the_expected_name() {
    let server = answer(|query| vec![reply(query, 0, &[(12, b"\x06Router\x07example\x00")])]).await;
    for (name, code) in [("router.example.", Code::L7Ok), ("switch.example", Code::L7Status)] {
        let expect = Some(Rdata::Name(name.to_owned()));
        let check =
            Check::Dns(Dns { name: "1.2.0.192.in-addr.arpa".to_owned(), record: (12, "PTR"), expect });
        assert_eq!(crate::check(server, check, code).await.code, code, "{name}");
    }
}

#[tokio::test]
async fn a_truncated_response_is_requested_again_over_tcp() {
    let truncated = |query: &[u8]| {
        let mut answer = reply(query, 0, &[]);
        answer[2] |= 0x02;
        vec![answer]
    };
    // Another test can have the port for TCP.
    let (server, listener) = loop {
        let server = answer(truncated).await;
        if let Ok(listener) = TcpListener::bind(server).await {
            break (server, listener);
        }
    };
    tokio::spawn(async move {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut query = vec![0; connection.read_u16().await.unwrap().into()];
        connection.read_exact(&mut query).await.unwrap();
        let response = valid_response(&query);
        connection.write_u16(response.len().try_into().unwrap()).await.unwrap();
        connection.write_all(&response).await.unwrap();
    });
    let expect = Some(Rdata::Address([192, 0, 2, 1].into()));
    let check = Check::Dns(Dns { name: "www.example".to_owned(), record: A, expect });
    assert_eq!(crate::check(server, check, Code::L7Ok).await.code, Code::L7Ok);
}
