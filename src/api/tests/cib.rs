//! Reads and replaces the document over the control socket.

use std::path::Path;

use failover::cib::Version;
use failover::core::{ProposalError, View as ClusterView};
use reqwest::StatusCode;

use super::*;
use crate::api::{Committed, Replaced, Reply};
use crate::cluster::cib::explanation::Explanation;
use crate::cluster::cib::sample::{TEXT, cluster_state};
use crate::cluster::fake::proposer;
use crate::cluster::{Command, Names};
use crate::config::Config;
use crate::director::{CibSession, RequestError};

/// Returns the cluster's answer to a proposal with this base version.
type Cluster = fn(Version) -> Result<Version, ProposalError>;

const FILE: &str = r#"
[cluster]
name = "web"
deadtime = "700ms"
warntime = "500ms"
nodes = [
  { name = "a", links = ["192.0.2.21"] },
  { name = "b", links = ["192.0.2.22"] },
  { name = "c", links = ["192.0.2.23"], role = "witness" },
]
[[vip]]
name = "web"
addresses = ["192.0.2.5/24"]
interface = "eth0"
[[vip]]
name = "mail"
addresses = ["192.0.2.6/24"]
interface = "eth0"
"#;

/// A daemon of a cluster.
struct Daemon {
    socket: ControlSocket,
    /// The cluster runs until this is dropped.
    _commands: Arc<mpsc::Sender<Command>>,
}

impl Daemon {
    fn start(change: fn(&mut ClusterView), cluster: Cluster) -> Self {
        let (requests, mut inbox) = mpsc::channel(1);
        let (_, report) = watch::channel(cluster_state(TEXT, change).report);
        let (proposer, commands) =
            proposer(report, move |base, document| cluster(base).map(|_| document.version()));
        tokio::spawn(async move {
            let config = Config::parse(Path::new("lvsd.toml"), FILE.as_bytes()).unwrap();
            let names = Names::of(&config);
            let timing = config.cluster.unwrap().timing();
            while let Some(request) = inbox.recv().await {
                let Request::OpenCib { reply } = request else { continue };
                let state = cluster_state(TEXT, change);
                let (_, report) = watch::channel(Arc::clone(&state.report));
                let events = Events::default();
                let names = names.clone();
                let timing = timing.clone();
                let proposer = proposer.clone();
                let session = CibSession { state, names, timing, proposer, report, events };
                assert!(reply.send(Ok(session)).is_ok());
            }
        });
        Self { socket: ControlSocket::serve(requests, &Events::default()), _commands: commands }
    }

    async fn get(&self, path: &str) -> (StatusCode, Vec<u8>) {
        let answer = self.socket.client.get(format!("http://lvsd{path}")).send().await.unwrap();
        let status = answer.status();
        let body = answer.bytes().await.unwrap().to_vec();
        if status.is_success() {
            self.check("get", path, &body).await;
        }
        (status, body)
    }

    async fn replace(&self, query: &str, text: String) -> (StatusCode, Replaced) {
        let path = format!("/v1/cib{query}");
        let answer = self.socket.client.post(format!("http://lvsd{path}")).body(text).send().await.unwrap();
        let status = answer.status();
        let body = answer.bytes().await.unwrap();
        self.check("post", &path, &body).await;
        (status, serde_json::from_slice(&body).unwrap())
    }

    /// Compares an answer with its description.
    async fn check(&self, method: &str, path: &str, answer: &[u8]) {
        let description = openapi::description(&self.socket.client, "http://lvsd").await;
        openapi::check(&description, method, path.split('?').next().unwrap(), answer);
    }
}

fn standby() -> String {
    TEXT.replace("name = \"a\"\n", "name = \"a\"\nstandby = true\n")
}

fn without_owner() -> String {
    format!("{TEXT}\n[[location]]\nid = \"x\"\nvip = \"web\"\nscore = \"never\"\nall = []\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_minority_can_read_the_document_in_every_format() {
    let daemon = Daemon::start(|view| view.quorate = false, Ok);
    // (query, part of the text)
    let table = [
        ("", TEXT),
        ("?form=heartbeat", "<attributes>"),
        ("?form=pacemaker", "validate-with=\"pacemaker-1.0\""),
    ];
    for (query, part) in table {
        let (status, body) = daemon.get(&format!("/v1/cib{query}")).await;
        let committed: Committed = serde_json::from_slice(&body).unwrap();
        assert_eq!((status, committed.quorate, committed.ping_hosts), (StatusCode::OK, false, 1), "{query}");
        assert!(committed.text.contains(part), "{query}: {}", committed.text);
        let [timing] = &committed.timing[..] else { panic!("{:?}", committed.timing) };
        assert!(timing.starts_with("warning[timing] deadtime: a deadtime of 700ms is less"), "{timing}");
        assert!(timing.ends_with("; use 800ms or more"), "{timing}");
    }
    assert_eq!(daemon.get("/v1/cib?form=yaml").await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn explanations_can_select_a_vip_and_exclude_a_node() {
    let daemon = Daemon::start(|_| {}, Ok);
    // (query, the vips, how the first sentence begins)
    let table: [(&str, &[&str], &str); 3] = [
        ("", &["web", "mail"], "web is on a, because"),
        ("?vip=mail", &["mail"], "mail is on b, because"),
        ("?vip=web&without=A", &["web"], "without a, web moves from a to b, because"),
    ];
    for (query, vips, begin) in table {
        let (_, body) = daemon.get(&format!("/v1/vip/explain{query}")).await;
        let all: Vec<Explanation> = serde_json::from_slice(&body).unwrap();
        assert_eq!(all.iter().map(|it| it.vip.as_str()).collect::<Vec<_>>(), vips, "{query}");
        assert!(all[0].sentence.starts_with(begin), "{query}: {}", all[0].sentence);
    }
    for (query, expected) in [
        ("?vip=no", "there is no vip \"no\"; the vips are web, mail"),
        ("?without=no", "there is no node \"no\"; the nodes are a, b, c"),
    ] {
        let (status, body) = daemon.get(&format!("/v1/vip/explain{query}")).await;
        let verdict: Reply = serde_json::from_slice(&body).unwrap();
        assert_eq!((status, verdict.message.as_str()), (StatusCode::CONFLICT, expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_document_is_replaced_completely_or_not_at_all() {
    let not_proposed: Cluster = |_| panic!("there must be no proposal");
    let conflict: Cluster = |_| Err(ProposalError::Conflict("0.5.1".parse().unwrap()));
    let no_quorum: Cluster = |_| Err(ProposalError::NoQuorum);
    // (query, text, the cluster's answer, whether the document is replaced, part of the message)
    let table: [(&str, String, Cluster, bool, &str); 10] = [
        ("", TEXT.to_owned(), not_proposed, true, "no changes: the document stays 0.5.0"),
        (
            "?dry_run=true",
            standby(),
            not_proposed,
            true,
            "dry run: the document would change from 0.5.0 to 0.6.0",
        ),
        ("?if_version=0.5.0", standby(), Ok, true, "the document is now 0.6.0"),
        ("?if_version=0.4.0", standby(), not_proposed, false, ", and has version 0.5.0, not 0.4.0"),
        ("", standby(), conflict, false, "another change was committed first, so version 0.5.1"),
        ("", standby(), no_quorum, false, "can read the cluster document, but cannot change it"),
        (
            "",
            without_owner(),
            not_proposed,
            false,
            "a vip would have no owner; use --force to replace the document anyway",
        ),
        ("?force=true", without_owner(), Ok, true, "the document is now 0.6.0"),
        ("", "x".repeat(10 << 20), not_proposed, false, "65536"),
        ("?source=xml", "<!DOCTYPE a []><cib/>".to_owned(), not_proposed, false, "line 1"),
    ];
    for (query, text, cluster, done, part) in table {
        let daemon = Daemon::start(|_| {}, cluster);
        let (status, replaced) = daemon.replace(query, text).await;
        assert!(replaced.message.contains(part), "{query} {part}: {}", replaced.message);
        assert_eq!((replaced.done, status == StatusCode::OK), (done, done), "{query} {part}");
    }
    let daemon = Daemon::start(|_| {}, Ok);
    let (_, replaced) = daemon.replace("?dry_run=true", standby()).await;
    assert!(replaced.preview[1].starts_with("this would move web from a to b, because"), "{replaced:?}");
    let large = daemon
        .socket
        .client
        .post("http://lvsd/v1/cib")
        .body("x".repeat((10 << 20) + 2))
        .send()
        .await
        .unwrap();
    assert_eq!(large.status(), StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_standalone_director_has_no_document() {
    let (requests, mut inbox) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(Request::OpenCib { reply }) = inbox.recv().await {
            assert!(reply.send(Err(RequestError::Alone)).is_ok());
        }
    });
    let ControlSocket { client, _directory } = ControlSocket::serve(requests, &Events::default());
    for path in ["/v1/cib", "/v1/vip/explain"] {
        let answer = client.get(format!("http://lvsd{path}")).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::CONFLICT);
        assert!(answer.json::<Reply>().await.unwrap().message.contains("is standalone"), "{path}");
    }
    let answer = client.post("http://lvsd/v1/cib").body(TEXT).send().await.unwrap();
    assert_eq!(answer.status(), StatusCode::CONFLICT);
}
