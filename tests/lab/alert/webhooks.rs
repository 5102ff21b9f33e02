//! Webhooks: their messages, and independence from webhooks that hang.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{Ipv4Addr, TcpListener},
    sync::{Arc, Mutex},
};

use axum::{Json, Router};
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::runtime;
use harness::topology::{Topology, config};
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use lvsd::status::RealserverState;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

use crate::realservers::monitors::server::{Behaviour, Server};
use crate::realservers::monitors::tls::{Authority, self_signed_server};
use crate::realservers::monitors::{all_up, monitored_service, status, until, until_realserver};

/// The client's address. The webhooks run there.
const HOST: &str = "192.168.4.100";

/// The fields of a message that have a time in UTC.
const TIMES: [&str; 5] = ["at", "first_failure", "last_failure", "first_success", "last_success"];

/// The messages that a webhook received, oldest first.
type Messages = Arc<Mutex<Vec<Value>>>;

/// A web server that records messages until dropped.
pub(crate) struct Webhook {
    messages: Messages,
    _tasks: JoinSet<()>,
}

impl Webhook {
    pub(crate) fn start(node: &Node, port: u16, tls: Option<TlsAcceptor>) -> Self {
        let _runtime = runtime().enter();
        let listener = node.enter(|| {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
            listener.set_nonblocking(true)?;
            io::Result::Ok(listener)
        });
        let listener = net::TcpListener::from_std(listener.unwrap()).unwrap();
        let messages = Messages::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, tls, Arc::clone(&messages)));
        Self { messages, _tasks: tasks }
    }

    pub(crate) fn messages_with_times(&self) -> Vec<Value> {
        let messages = self.messages.lock().unwrap().clone();
        for time in messages.iter().flat_map(|message| TIMES.map(|field| &message[field])) {
            assert!(time.is_null() || time.as_str().is_some_and(|time| time.ends_with('Z')), "{time}");
        }
        messages
    }

    /// Returns the messages without their times, which differ in each run.
    pub(crate) fn messages(&self) -> Vec<Value> {
        let mut messages = self.messages_with_times();
        for message in &mut messages {
            for field in TIMES {
                message.as_object_mut().unwrap().remove(field);
            }
        }
        messages
    }

    /// The payloads of the incidents that `PagerDuty` would have open.
    pub(crate) fn open_incidents(&self) -> Vec<Value> {
        let messages = self.messages();
        let latest: BTreeMap<_, _> =
            messages.iter().map(|message| (message["dedup_key"].as_str(), message)).collect();
        latest.values().filter_map(|message| message.get("payload")).cloned().collect()
    }
}

async fn serve(listener: net::TcpListener, tls: Option<TlsAcceptor>, messages: Messages) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, messages) = (tls.clone(), Arc::clone(&messages));
        connections.spawn(async move {
            match tls {
                Some(tls) => answer(tls.accept(stream).await?, messages).await,
                None => answer(stream, messages).await,
            }
        });
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, messages: Messages) -> io::Result<()> {
    let record = async move |Json(message): Json<Value>| messages.lock().unwrap().push(message);
    let service = TowerToHyperService::new(Router::new().route("/lvsd", axum::routing::post(record)));
    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}

fn alert(webhook: &str) -> String {
    format!("[[alert]]\nwebhook = '{webhook}/lvsd'\n")
}

#[test]
fn webhooks_receive_alerts_over_http_and_https() {
    let topology = Topology::new();
    let [good, bad]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let (authority, ca) = Authority::new("ours", topology.director.directory());
    let plain = Webhook::start(&topology.client, 9001, None);
    let secret = Webhook::start(&topology.client, 9002, Some(authority.server(HOST)));
    let (others, _) = Authority::new("theirs", topology.client.directory());
    let untrusted = Webhook::start(&topology.client, 9003, Some(others.server(HOST)));
    let (self_signed, certificate) = self_signed_server(HOST);
    let own = Webhook::start(&topology.client, 9004, Some(self_signed));
    fs::write(&ca, [fs::read_to_string(&ca).unwrap(), certificate].concat()).unwrap();
    let urls = [("http", 9001), ("https", 9002), ("https", 9003), ("https", 9004)]
        .map(|(scheme, port)| format!("{scheme}://{HOST}:{port}"));
    let server = Server::start(&bad.node, 8001, Behaviour::Answer);
    let web = monitored_service("web", 80, "", "type = 'http'", &[good.toml(), bad.at_port(8001)]);
    let mut director =
        Director::new(&topology.director, &config(&[web, urls.map(|url| alert(&url)).concat()].concat()));
    director.set_env("SSL_CERT_FILE", &ca);
    director.start_again();
    for name in ["rs1", "rs2"] {
        until_realserver(&director, "web", name, RealserverState::Up);
    }

    drop(server);
    until_realserver(&director, "web", "rs2", RealserverState::Down);
    until("the trusted webhooks have the alert", || {
        [&plain, &secret, &own].iter().all(|webhook| webhook.messages().len() == 1)
    });
    let _server = Server::start(&bad.node, 8001, Behaviour::Answer);
    until("the trusted webhooks have the end of the outage", || {
        [&plain, &secret, &own].iter().all(|webhook| webhook.messages().len() == 2)
    });

    let message = |occasion, failing: Value| {
        json!({
            "node": status(&director).node, "occasion": occasion, "service": "web", "group": "web", "services": 1,
            "summary": "rs2", "detail": "rs2: L4CON connection refused\n",
            "realservers": ["rs1", "rs2"], "failing": failing,
        })
    };
    let failing = json!([{"name": "rs2", "code": "L4CON", "detail": "connection refused"}]);
    let expected = [message("down", failing), message("up", json!([]))];
    assert_eq!(plain.messages(), expected);
    assert_eq!(secret.messages(), expected);
    assert_eq!(own.messages(), expected);

    until("the untrusted certificate is reported", || {
        let mut events = director.events().into_iter().filter(|event| event.kind == "alert_failed");
        events.any(|event| event.what.contains(HOST) && event.what.contains("unknown authority"))
    });
    assert_eq!(untrusted.messages(), [Value::Null; 0]);
}

#[test]
fn a_hanging_webhook_delays_no_other() {
    /// More than the number of concurrent deliveries.
    const SERVICES: u16 = 9;
    let topology = Topology::new();
    let [good, bad]: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _hangs = Server::start(&topology.client, 9001, Behaviour::Hang);
    let webhook = Webhook::start(&topology.client, 9002, None);
    let server = Server::start(&bad.node, 8001, Behaviour::Answer);
    let entries = [good.at_port(80), bad.at_port(8001)];
    let services = (8001..8001 + SERVICES)
        .map(|port| monitored_service(&format!("s{port}"), port, "", "type = 'http'", &entries));
    let alerts = [9001, 9002].map(|port| alert(&format!("http://{HOST}:{port}")));
    let director = topology.start_director(&services.chain(alerts).collect::<String>());
    until("all realservers are up", || all_up(&director));

    drop(server);
    until("the other webhook has all alerts", || webhook.messages().len() == usize::from(SERVICES));
    let failed = director.events().into_iter().filter(|event| event.kind == "alert_failed");
    assert_eq!(failed.count(), 0, "the hanging webhook must not have timed out");
    let _server = Server::start(&bad.node, 8001, Behaviour::Answer);
    until("all realservers are up again", || all_up(&director));
    until("the other webhook has the end of all outages", || {
        webhook.messages().len() == 2 * usize::from(SERVICES)
    });
}
