//! No output of a cluster has a secret of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::{fs, thread};

use fixtures::secrets::{FILES, TABLES, assert_no_marker, write_private};
use flate2::read::GzDecoder;
use harness::director::{Director, error_message};
use harness::mail_server::MailServer;
use harness::network::Node;
use harness::three_directors::{ThreeDirectors, with_witness};
use harness::tokens;
use harness::wait::until;
use regex::Regex;

use crate::alert::notifications::STATION;
use crate::alert::webhooks::Webhook;

/// Answers each request with its own text: a webhook gets it as the reason of a refusal.
fn start_echo(node: &Node) {
    let listener = node.enter(|| TcpListener::bind((STATION, 7))).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let length = stream.read(&mut request).unwrap_or_default();
            let head: &[u8] = if request.starts_with(b"POST") { b"HTTP/1.0 400 No\r\n\r\n" } else { b"" };
            drop(stream.write_all(&[head, &request[..length]].concat()));
        }
    });
}

/// The file with one misspelt key, for each key in a line with a marker.
fn misspelt(file: &str) -> impl Iterator<Item = String> {
    let key = Regex::new(r"\b[a-z_]+ = ").unwrap();
    let lines = file.lines().filter(|line| line.contains("MARKER"));
    let keys: BTreeMap<_, _> =
        lines.flat_map(|line| key.find_iter(line).map(move |key| (key.as_str(), line))).collect();
    keys.into_iter().map(|(key, line)| file.replace(line, &line.replace(key, &format!("x{key}"))))
}

fn answer(director: &Director, path: &str) -> String {
    let (status, text) = director.request("GET", path).unwrap();
    assert_ne!(status, 404, "{path}");
    text
}

/// Sends a request to the status page, checks the answer for markers, and returns it.
fn send(node: &Node, request: &str, secret: &str, form: &str, status: u16) -> String {
    let (mut stream, mut answer) = (tokens::connect(node).unwrap(), String::new());
    let head =
        format!("{request} HTTP/1.0\r\nAuthorization: Bearer {secret}\r\nContent-Length: {}", form.len());
    stream.write_all(format!("{head}\r\n\r\n{form}").as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with(&format!("HTTP/1.0 {status}")), "{request}: {answer}");
    assert_no_marker(request, &answer);
    answer
}

/// Acts with a right token, a wrong one, and one in the wrong column of its file. Reads each page to which the overview links.
fn use_status_page(node: &Node) {
    const ACTION: &str = "POST /v1/node?standby=false";
    let secret = FILES[8].1.rsplit(' ').next().unwrap();
    for (token, of_route, of_form) in [(secret, 200, 200), ("MARKER30", 401, 403)] {
        send(node, ACTION, token, "", of_route);
        send(node, "POST /action/node/litsha21", secret, &format!("action=online&token={token}"), of_form);
    }
    write_private(node.directory(), &[("tokens", &format!("{secret} operate alice"))]);
    send(node, ACTION, secret, "", 503);
    write_private(node.directory(), &FILES[8..]);

    let (overview, link) =
        (send(node, "GET /", secret, "", 200), Regex::new(r##"href="(/[^"#]+)"##).unwrap());
    let paths: BTreeSet<_> = link.captures_iter(&overview).map(|it| it[1].to_owned()).collect();
    for kind in ["/service/", "/realserver/", "/vip/", "/node/", "/runbook/", "/action/realserver/"] {
        assert!(paths.iter().any(|path| path.starts_with(kind)), "{kind}: {paths:?}");
    }
    for path in paths {
        send(node, &format!("GET {path}"), secret, "", if path == "/v1/alerts" { 503 } else { 200 });
    }
}

#[test]
fn no_output_has_a_secret_whichever_key_is_misspelt() {
    let mut cluster = ThreeDirectors::new();
    let (mails, webhook) =
        (MailServer::start(&cluster.station, 9025), Webhook::start(&cluster.station, 9001, None));
    start_echo(&cluster.station);
    let mut tcpdump = Command::new("tcpdump");
    tcpdump.args(["-i", "any", "-nAl", "tcp and (host 192.168.68.202 or host 192.168.71.22)"]);
    let _tcpdump = cluster.nodes[0].spawn("streams", tcpdump);
    let streams = cluster.nodes[0].log("streams");
    let streams = || fs::read_to_string(&streams).unwrap_or_default();
    until("tcpdump listens", || streams().contains("listening on"));
    // The second director has to deliver the alerts of the first.
    let rules = "add table ip t; add chain ip t c { type filter hook output priority 0; }; add rule ip t c tcp dport 9001 reject";
    cluster.nodes[0].run(["nft", rules]);

    let file = with_witness() + TABLES;
    cluster.prepare(3, &file);
    for (index, files) in [&FILES[..], &FILES, &FILES[..1]].into_iter().enumerate() {
        write_private(cluster.nodes[index].directory(), files);
        cluster.directors[index].set_env("SSL_CERT_FILE", "/dev/null".as_ref());
        cluster.directors[index].set_env("LVSD_LOG", "debug".as_ref());
    }
    cluster.launch();
    until("the outage is reported", || {
        cluster.has_event(1, "alert_relayed", "") && cluster.has_event(0, "alert_failed", "400")
    });
    until("the program of the VIP has run", || {
        (0..2).any(|index| cluster.has_event(index, "vip_program_failed", ""))
    });
    cluster.directors[2].request_reload();
    use_status_page(&cluster.nodes[0]);

    let director = &mut cluster.directors[0];
    assert!(answer(director, "/v1/status").contains("X REDACTED"), "the server has repeated a password");
    director.write(&file.replace("MARKER11", "MARKER31"));
    director.request_reload();
    until("the history names the changed key", || answer(director, "/history").contains("routing_key"));
    let mut replies = String::new();
    for file in misspelt(&file) {
        director.write(&file);
        let (status, reply) = director.request("POST", "/v1/reload").unwrap();
        assert_eq!(status, 409, "{file}");
        replies += &reply;
        assert_no_marker("status", &answer(director, "/v1/status"));
    }
    assert!(replies.contains("MARKER13"), "the caller gets excerpts: {replies}");
    director.set_env("MAINPID", "1".as_ref());
    assert_no_marker("systemctl reload", &error_message(&director.lvsd(["reload"])));
    let archive = director.lvsd(["report", "-o", "-", "-c", director.config().to_str().unwrap()]).stdout;
    let mut report = Vec::new();
    GzDecoder::new(&*archive).read_to_end(&mut report).unwrap();

    let outputs = || {
        [
            ("mails", mails.mails().iter().map(|mail| mail.text.replace("=\n", "")).collect()),
            ("webhooks", format!("{:?}", webhook.messages())),
            ("streams", streams()),
            ("report", String::from_utf8_lossy(&report).into_owned()),
        ]
    };
    until("a refusal is in each output", || outputs().iter().all(|(_, text)| text.contains("has no key")));
    for (output, text) in outputs() {
        assert_no_marker(output, &text);
    }
    for director in &cluster.directors {
        let pages = ["/", "/services", "/cluster", "/events", "/history"];
        for path in pages.into_iter().chain([
            "/v1/status",
            "/v1/events",
            "/v1/alerts",
            "/v1/checks/failed",
            "/metrics",
        ]) {
            assert_no_marker(path, &answer(director, path));
        }
        assert_no_marker("log", &director.log());
    }
}
