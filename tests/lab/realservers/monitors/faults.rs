//! Faults of realservers, and the expected results of the checks.

use std::path::Path;

use tokio_rustls::TlsConnector;

use super::server::Behaviour;
use super::tls::{Authority, NAME};

pub(super) enum Fault {
    Behave(Behaviour),
    /// The server exits.
    Exit,
    /// The server is stopped by SIGSTOP. Its kernel still accepts connections.
    Freeze,
    /// nftables rules on the realserver. `PORT` stands for the port of the case.
    Filter(&'static [&'static str]),
}

/// A service whose realservers fail in one way.
pub(super) struct Case {
    pub(super) name: &'static str,
    /// Additional keys of the service.
    pub(super) keys: &'static str,
    pub(super) monitor: String,
    /// The behaviour before and after the fault.
    pub(super) healthy: Behaviour,
    pub(super) fault: Fault,
    /// The expected result of the check: code and detail.
    pub(super) expected: (&'static str, &'static str),
    /// The TLS configuration of the clients.
    pub(super) tls: Option<TlsConnector>,
}

impl Case {
    fn new(name: &'static str, monitor: &str, fault: Fault, expected: (&'static str, &'static str)) -> Self {
        let healthy = Behaviour::Answer;
        Self { name, keys: "", monitor: monitor.to_owned(), healthy, fault, expected, tls: None }
    }

    fn healthy(self, healthy: Behaviour) -> Self {
        Self { healthy, ..self }
    }

    /// Whether clients send HTTP requests to the service.
    pub(super) fn is_web(&self) -> bool {
        self.monitor.starts_with("type = 'http")
    }

    fn over_udp(self) -> Self {
        Self { keys: "protocol = 'udp'", ..self }
    }
}

/// Slow enough for this number of services.
const PACE: &str = "interval = '1s', timeout = '3s', rise = 1, fall = 2";

/// Slower, since each case has two realservers.
const HTTP_PACE: &str = "interval = '2s', timeout = '3s', rise = 1, fall = 2";

/// TLS handshakes are expensive in an emulated guest.
const TLS_PACE: &str = "interval = '3s', fast_interval = '3s', timeout = '6s', rise = 1, fall = 2";

const DROP: Fault = Fault::Filter(&["meta l4proto { tcp, udp } th dport PORT drop"]);

/// HTTP errors, and connections that fail.
pub(super) fn of_http() -> Vec<Case> {
    let any = &format!("type = 'http', {HTTP_PACE}");
    let body = &format!("type = 'http', contains = 'rs', {HTTP_PACE}");
    let send = |answer| Fault::Behave(Behaviour::Send(answer));
    vec![
        Case::new("stopped", any, Fault::Exit, ("L4CON", "connection refused")),
        Case::new("frozen", any, Fault::Freeze, ("L7TOUT", "no answer within 3s")),
        Case::new(
            "refused by a filter",
            any,
            Fault::Filter(&["tcp dport PORT reject with tcp reset"]),
            ("L4CON", "connection refused"),
        ),
        Case::new(
            "unreachable",
            any,
            Fault::Filter(&["tcp dport PORT reject with icmp host-unreachable"]),
            ("L4CON", "no route to host"),
        ),
        Case::new("dropped", any, DROP, ("L4TOUT", "no connection within 3s")),
        Case::new("reset", any, Fault::Behave(Behaviour::Reset), ("L7RSP", "connection reset by peer")),
        Case::new("silent", any, Fault::Behave(Behaviour::Hang), ("L7TOUT", "no answer within 3s")),
        Case::new(
            "status 500",
            any,
            send(b"HTTP/1.1 500 Oops\r\n\r\n"),
            ("L7STS", "status 500 Internal Server Error"),
        ),
        Case::new(
            "another body",
            body,
            send(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\noops"),
            ("L7STS", "body has no \"rs\""),
        ),
        Case::new(
            "100 MB",
            body,
            Fault::Behave(Behaviour::LargeAnswer),
            ("L7STS", "first 65536 bytes of the body (max_body) have no \"rs\""),
        ),
        Case::new(
            "stalled body",
            any,
            Fault::Behave(Behaviour::Stall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n<html>")),
            ("L7TOUT", "no complete body within 3s"),
        ),
        Case::new(
            "slow answer",
            any,
            Fault::Behave(Behaviour::SlowAnswer),
            ("L7TOUT", "no answer within 3s"),
        ),
        Case::new("garbage", any, send(b"\x00\xff\x1b[31m\r\n\r\n"), ("L7RSP", "invalid HTTP version")),
    ]
}

/// Errors that affect only HTTPS. The CA certificate is written to this directory.
pub(super) fn of_tls(directory: &Path) -> Vec<Case> {
    let (ours, ca) = Authority::new("ours", directory);
    let (others, _) = Authority::new("theirs", directory);
    let https =
        &format!("type = 'https', host = '{NAME}', sni = '{NAME}', ca = '{}', {TLS_PACE}", ca.display());
    let healthy = Behaviour::AnswerTls(ours.server(NAME));
    let over = |server| Fault::Behave(Behaviour::AnswerTls(server));
    let cases = [
        Case::new(
            "expired",
            https,
            over(ours.expired_server(NAME)),
            ("L6RSP", "certificate expired 3 days ago"),
        ),
        Case::new(
            "wrong name",
            https,
            over(ours.server("other.example")),
            ("L6RSP", "certificate is for other.example, not www.example"),
        ),
        Case::new("unknown authority", https, over(others.server(NAME)), ("L6RSP", "unknown authority")),
        Case::new(
            "no TLS",
            https,
            Fault::Behave(Behaviour::Send(b"HTTP/1.1 400 Bad Request\r\n\r\n")),
            ("L6RSP", "peer does not speak TLS"),
        ),
        Case::new(
            "no handshake",
            https,
            Fault::Behave(Behaviour::Hang),
            ("L6TOUT", "no TLS handshake within 6s"),
        ),
    ];
    let over = |case: Case| Case { tls: Some(ours.client()), ..case.healthy(healthy.clone()) };
    cases.map(over).into()
}

/// Some faults for each type of monitor.
pub(super) fn of_each_type() -> Vec<Case> {
    let [http, tcp, ping, idle, smtp] =
        &["http", "tcp", "ping", "idle", "smtp"].map(|name| format!("type = '{name}', {PACE}"));
    let dns = &format!("type = 'dns', name = 'www.example', expect = '192.0.2.1', {PACE}");
    let udp = &format!("type = 'udp', send = 'who?', contains = 'rs', {PACE}");
    let unanswered = &format!("type = 'udp', {PACE}");
    let echo: Fault = Fault::Filter(&["icmp type echo-request drop", "icmpv6 type echo-request drop"]);
    let send = |answer| Fault::Behave(Behaviour::Send(answer));
    let greet = Behaviour::Smtp(b"220 mail.example\r\n");
    vec![
        Case::new(
            "http",
            http,
            send(b"HTTP/1.1 500 Oops\r\n\r\n"),
            ("L7STS", "status 500 Internal Server Error"),
        ),
        Case::new("tcp stopped", tcp, Fault::Exit, ("L4CON", "connection refused")),
        Case::new("tcp dropped", tcp, DROP, ("L4TOUT", "no connection within 3s")),
        Case::new("ping", ping, echo, ("L4TOUT", "no answer within 3s")),
        Case::new("idle stopped", idle, Fault::Exit, ("L4CON", "connection refused"))
            .healthy(Behaviour::Hang),
        Case::new("idle dropped", idle, DROP, ("L4TOUT", "no connection within 3s")).healthy(Behaviour::Hang),
        Case::new(
            "smtp busy",
            smtp,
            Fault::Behave(Behaviour::Smtp(b"421 too busy\r\n")),
            ("L7STS", "greeting refused: 421 too busy"),
        )
        .healthy(greet.clone()),
        Case::new(
            "smtp garbage",
            smtp,
            Fault::Behave(Behaviour::Smtp(b"SSH-2.0\r\n")),
            ("L7RSP", "not SMTP: SSH-2.0"),
        )
        .healthy(greet.clone()),
        Case::new("smtp silent", smtp, Fault::Behave(Behaviour::Hang), ("L7TOUT", "no greeting within 3s"))
            .healthy(greet),
        Case::new("dns fails", dns, Fault::Behave(Behaviour::Reply(server_failure)), ("L7STS", "SERVFAIL"))
            .healthy(Behaviour::Reply(address::<1>))
            .over_udp(),
        Case::new(
            "dns wrong address",
            dns,
            Fault::Behave(Behaviour::Reply(address::<2>)),
            ("L7STS", "answer has no 192.0.2.1"),
        )
        .healthy(Behaviour::Reply(address::<1>))
        .over_udp(),
        Case::new("dns silent", dns, Fault::Behave(Behaviour::Hang), ("L7TOUT", "no answer within 3s"))
            .healthy(Behaviour::Reply(address::<1>))
            .over_udp(),
        Case::new("udp wrong answer", udp, send(b"oops"), ("L7STS", "answer has no \"rs\"")).over_udp(),
        Case::new("udp dropped", udp, DROP, ("L7TOUT", "no answer within 3s")).over_udp(),
        Case::new("udp stopped", udp, Fault::Exit, ("L4CON", "connection refused")).over_udp(),
        Case::new("udp stopped, unanswered", unanswered, Fault::Exit, ("L4CON", "connection refused"))
            .over_udp(),
    ]
}

/// Returns the response to a DNS query, with the address 192.0.2.N (RFC 1035).
fn address<const N: u8>(query: &[u8]) -> Vec<u8> {
    let mut answer = query.to_owned();
    // Sets the response bit and adds one A record with a TTL of zero.
    answer[2] |= 0x80;
    answer[7] = 1;
    answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, N]);
    answer
}

fn server_failure(query: &[u8]) -> Vec<u8> {
    let mut answer = query.to_owned();
    answer[2] |= 0x80;
    answer[3] |= 2;
    answer
}
