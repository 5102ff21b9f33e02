//! The status of a failure on all interfaces: TCP, socket and command line.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
    time::Duration,
};

use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, config};
use harness::wait::until;
use lvsd::status::{Health, RealserverState, Status};
use nix::sys::signal::Signal;

use crate::realservers::monitors::server::{Behaviour, Server};
use crate::realservers::monitors::{monitored_service, until_realserver};

const PAGE: &str = "127.0.0.1:8694";

/// Sends a request to the status page and returns the status line and the body.
fn request(director: &Node, method: &str, path: &str) -> (String, String) {
    let mut stream = director.enter(|| TcpStream::connect(PAGE)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {PAGE}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

#[test]
fn a_failure_is_visible_in_every_output() {
    let topology = Topology::new();
    let [good, bad]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let server = Server::start(&bad.node, 8001, Behaviour::Answer);
    let web = monitored_service("web", 80, "", "type = 'http'", &[good.toml(), bad.at_port(8001)]);
    let mut director = topology.start_director(&format!("{web}\n[status]\nlisten = '{PAGE}'\n"));
    until_realserver(&director, "web", "rs2", RealserverState::Up);
    until_realserver(&director, "web", "rs1", RealserverState::Up);
    let healthy = director.lvsd(["status"]);
    assert_eq!(healthy.status.code(), Some(0), "{healthy:?}");

    drop(server);
    until_realserver(&director, "web", "rs2", RealserverState::Down);
    let (status, body) = request(&topology.director, "GET", "/v1/status");
    assert_eq!(status, "HTTP/1.1 200 OK");
    let snapshot: Status = serde_json::from_str(&body).unwrap();
    assert_eq!(snapshot.health, Health::Degraded);
    let objects: Vec<_> = snapshot.problems.iter().map(|problem| problem.object.to_string()).collect();
    assert_eq!(objects, ["service web", "realserver web/rs2"]);
    let what = &snapshot.problems[1].what;
    assert!(
        what.starts_with("the realserver is down: its checks fail with L4CON connection refused ("),
        "{what}"
    );

    let (status, page) = request(&topology.director, "GET", "/");
    assert_eq!(status, "HTTP/1.1 200 OK");
    assert!(page.starts_with("<!doctype html>") || page.starts_with("<!DOCTYPE html>"), "{page}");
    for word in ["degraded", "rs2", "L4CON", "connection refused"] {
        assert!(page.contains(word), "{word} in {page}");
    }
    let (status, metrics) = request(&topology.director, "GET", "/metrics");
    assert_eq!(status, "HTTP/1.1 200 OK");
    assert!(
        metrics.lines().any(|line| line.contains("realserver=\"rs2\"") && line.contains("L4CON")
            || line.contains("state=\"down\"")),
        "{metrics}"
    );
    for path in ["/healthz", "/readyz"] {
        assert_eq!(request(&topology.director, "GET", path).0, "HTTP/1.1 200 OK", "{path}");
    }
    // Over TCP, the API is read-only.
    for path in ["/v1/reload", "/v1/release", "/v1/realserver?service=web&realserver=rs1&override=disable"] {
        assert_eq!(request(&topology.director, "POST", path).0, "HTTP/1.1 404 Not Found", "{path}");
    }

    let status = director.lvsd(["status"]);
    let message = String::from_utf8_lossy(&status.stdout);
    assert_eq!(status.status.code(), Some(2), "{status:?}");
    for word in ["rs2", "L4CON connection refused"] {
        assert!(message.contains(word), "{word} in {message}");
    }
    let short = String::from_utf8(director.lvsd(["status", "--short"]).stdout).unwrap();
    assert_eq!(short.matches("L4CON").count(), 1, "{short}");
    assert!(short.contains("rs2 fails its checks"), "{short}");
    let json = director.lvsd(["status", "--json"]);
    assert_eq!(json.status.code(), Some(2), "{json:?}");
    assert_eq!(serde_json::from_slice::<Status>(&json.stdout).unwrap().health, Health::Degraded);

    director.stop(Signal::SIGTERM);
    let dead = director.lvsd(["status"]);
    assert_eq!(dead.status.code(), Some(1), "{dead:?}");
}

/// Creates a password and a certificate with the commands of the reference.
fn create_certificate(director: &Node, directory: &Path) {
    let reference = include_str!("../../../docs/reference/configuration.md");
    let mut blocks = reference.split("```sh\n").filter_map(|rest| rest.split("```").next());
    let commands =
        blocks.find(|block| block.contains("status-password")).expect("the reference has commands");
    let directory = directory.to_str().unwrap();
    let commands = commands.replace("/etc/lvsd", directory).replace("192.0.2.21", "127.0.0.1");
    director.run(["bash", "-ec", &commands]);
}

#[test]
fn the_page_appears_with_its_certificate_and_needs_a_password() {
    let topology = Topology::new();
    let keys =
        "certificate = 'status.crt'\nkey = 'status.key'\nuser = 'admin'\npassword_file = 'status-password'";
    let config = config(&format!("[status]\nlisten = '{PAGE}'\n{keys}\n"));
    let mut director = Director::new(&topology.director, &config);
    let directory = director.config().parent().unwrap().to_owned();
    create_certificate(&topology.director, &directory);
    let (certificate, hidden) = (directory.join("status.crt"), directory.join("hidden.crt"));
    fs::rename(&certificate, &hidden).unwrap();
    director.start_again();
    let is_reported = || {
        director
            .events()
            .iter()
            .any(|event| event.what.starts_with("the status page is not served: cannot read "))
    };
    until("the missing certificate is reported", is_reported);

    fs::rename(&hidden, &certificate).unwrap();
    let status = |path: &str, arguments: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "--cacert"]);
        curl.arg(&certificate).args(arguments).arg(format!("https://{PAGE}{path}"));
        String::from_utf8(topology.director.enter(|| curl.output()).unwrap().stdout).unwrap()
    };
    until("the page is served", || status("/healthz", &[]) == "200");
    until("the page needs a password", || status("/", &[]) == "401");
    let password = fs::read_to_string(directory.join("status-password")).unwrap();
    let login = format!("admin:{}", password.trim_end());
    until("the password is accepted", || status("/", &["--user", &login]) == "200");
}

#[test]
fn the_page_follows_each_reload_and_leaves_no_weaker_listener() {
    let topology = Topology::new();
    let director = topology.start_director("");
    let reload = |status: &str| {
        director.write(&config(status));
        director.expect_exit(0, "reload")
    };
    let connect = || topology.director.enter(|| TcpStream::connect(PAGE));
    let has_problem =
        || director.request("GET", "/v1/alerts").unwrap().1.contains("status page is not served");
    let open = format!("[status]\nlisten = '{PAGE}'\n");

    let other_program = topology.director.enter(|| TcpListener::bind(PAGE)).unwrap();
    assert!(reload(&open).contains("cannot listen at 127.0.0.1:8694"));
    until("the port in use is a problem", has_problem);
    drop(other_program);
    reload(&open);
    assert_eq!(request(&topology.director, "GET", "/").0, "HTTP/1.1 200 OK");
    until("the problem has ended", || !has_problem());

    create_certificate(&topology.director, director.config().parent().unwrap());
    let mut early_visitor = connect().unwrap();
    write!(early_visitor, "GET / HTTP/1.1\r\nHost: {PAGE}\r\n").unwrap();
    reload(&format!("{open}user = 'admin'\npassword_file = 'status-password'\n"));
    assert_eq!(request(&topology.director, "GET", "/").0, "HTTP/1.1 401 Unauthorized");
    drop(early_visitor.write_all(b"\r\n"));
    assert_eq!(early_visitor.read(&mut [0]).unwrap_or_default(), 0);

    reload(&format!("{open}certificate = 'missing.crt'\n"));
    assert!(connect().is_err());
    until("the missing certificate is a problem", has_problem);
    reload(&open);
    assert!(connect().is_ok());
    reload("");
    assert!(connect().is_err());
}
