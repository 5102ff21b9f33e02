//! The checks that an input can name, and how the server talks to each.

use std::sync::{Arc, LazyLock};

use healthcheck::{
    Agent, Check, Credentials, Database, DatabaseRole, Dns, Exchange, Expected, Grpc, Http, HttpVersion,
    Rdata, Smtp, Statuses, Tls, Trust, Udp,
};
use regex::bytes::Regex;

use super::server::{Transport, authority};

/// All names that an input can have in its first line.
pub const NAMES: [&str; 23] = [
    "agent",
    "certificate",
    "dns",
    "dns-ptr",
    "dns-tcp",
    "expect",
    "expect-tls",
    "grpc",
    "grpc-tls",
    "http",
    "http-matches",
    "https",
    "idle",
    "mysql",
    "mysql-tls",
    "postgresql",
    "postgresql-tls",
    "redis",
    "redis-role",
    "smtp",
    "tcp",
    "tls",
    "udp",
];

const MYSQL_GREETING: &[u8] = b"\x49\0\0\0\x0a8.4.0\0\x01\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\xdf\x15\0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0caching_sha2_password\0";

/// The lengths of the requests for TLS, in bytes.
const MYSQL_REQUEST: usize = 36;
const POSTGRESQL_REQUEST: usize = 8;

static UP: LazyLock<Arc<Regex>> =
    LazyLock::new(|| Arc::new(Regex::new("is (up|ready)").expect("a valid expression")));

pub(super) fn named(name: &str, answer: &[u8]) -> Option<(Check, Transport)> {
    let tls = || Tls { server_name: None, trust: Trust::Anybody };
    let up = || Expected::Contains(b"is up".into());
    let encrypted = Transport::Tls { greeting: b"", request: 0 };
    Some(match name {
        "agent" => (Check::Agent(Agent { payload: "".into() }), Transport::Tcp),
        "certificate" => {
            let verified =
                Tls { server_name: Some("www.example".into()), trust: Trust::Authorities(authority()) };
            (Check::Tls(verified), Transport::Certificate)
        }
        "dns" => (dns((1, "A"), Rdata::Address([192, 0, 2, 1].into())), Transport::Dns),
        "dns-ptr" => (dns((12, "PTR"), Rdata::Name("www.example".into())), Transport::Dns),
        "dns-tcp" => (dns((1, "A"), Rdata::Address([192, 0, 2, 1].into())), Transport::DnsOverTcp),
        "expect" => (exchange(None, up()), Transport::Tcp),
        "expect-tls" => (exchange(Some(tls()), Expected::Matches(UP.clone())), encrypted),
        "grpc" => (Check::Grpc(Box::default()), Transport::Tcp),
        "grpc-tls" => (Check::Grpc(Box::new(Grpc { tls: Some(tls()), ..Grpc::default() })), encrypted),
        "http" => (http(None, up(), answer), Transport::Tcp),
        "http-matches" => (http(None, Expected::Matches(UP.clone()), answer), Transport::Tcp),
        "https" => (http(Some(tls()), up(), answer), encrypted),
        "idle" => (Check::Idle, Transport::AtOnce),
        "mysql" => (Check::Mysql(login(None)), Transport::Tcp),
        "mysql-tls" => (
            Check::Mysql(login(Some(tls()))),
            Transport::Tls { greeting: MYSQL_GREETING, request: MYSQL_REQUEST },
        ),
        "postgresql" => (Check::Postgresql(login(None)), Transport::Tcp),
        "postgresql-tls" => (
            Check::Postgresql(login(Some(tls()))),
            Transport::Tls { greeting: b"S", request: POSTGRESQL_REQUEST },
        ),
        "redis" => (Check::Redis(Box::default()), Transport::Tcp),
        "redis-role" => (Check::Redis(login(None)), Transport::Tcp),
        "smtp" => (Check::Smtp(Smtp { hello: "director.example".into() }), Transport::Tcp),
        "tcp" => (Check::Tcp, Transport::Tcp),
        // The answer takes the place of the server's handshake.
        "tls" => (Check::Tls(tls()), Transport::Tcp),
        "udp" => (Check::Udp(Udp { payload: "ping".into(), reply: Some(up()) }), Transport::Udp),
        _ => return None,
    })
}

fn dns(record: (u16, &'static str), expect: Rdata) -> Check {
    Check::Dns(Dns { name: "www.example".into(), record, expect: Some(expect) })
}

fn exchange(tls: Option<Tls>, answer: Expected) -> Check {
    Check::Exchange(Box::new(Exchange { tls, payload: "ping\r\n".into(), answer }))
}

fn http(tls: Option<Tls>, body: Expected, answer: &[u8]) -> Check {
    Check::Http(Box::new(Http {
        tls,
        version: HttpVersion::Http11,
        method: "GET".into(),
        path: "/".into(),
        host: None,
        headers: Vec::new(),
        credentials: Some(Credentials { user: "lvsd".into(), password: "opensesame".into() }),
        statuses: Statuses::default(),
        body: Some(body),
        max_body: 64 * 1024,
        redirects: if can_name_a_port(answer) { 0 } else { 2 },
    }))
}

/// Whether a redirection could lead to another server of this machine. A port or a scheme needs a colon, and so does each header. Markers
/// can split and repeat any text, so an answer with a marker gets no redirections either.
fn can_name_a_port(answer: &[u8]) -> bool {
    answer.contains(&b'<') || answer.split(|byte| *byte == b':').count() > 2
}

fn login(tls: Option<Tls>) -> Box<Database> {
    Box::new(Database {
        tls,
        user: Some("lvsd".into()),
        password: Some("opensesame".into()),
        role: Some(DatabaseRole::Primary),
        min_replicas: 1,
        synced_only: true,
        ..Database::default()
    })
}
