//! HTTP requests over real sockets, valid and invalid.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use formats::xml::XML;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

mod access;
mod actions;
mod cib;
mod openapi;
mod prometheus;

use super::server::{MAX_RENDERING, render};
use super::{LOCAL, Limits, REMOTE, Reply, Socket, StatusApi, control, read_only, serve, with_headers};
use crate::director::Request;
use crate::membership::founding::Founder;
use crate::rollout::Rollout;
use crate::status::sample::{self, many, rich};
use crate::status::{Health, RealserverState, Status, metrics};
use crate::support::events::{Event, Events, Kind};
use crate::support::watchdog::Watchdog;

fn view(status: Status, events: &Events) -> StatusApi {
    let (_, status) = watch::channel(Arc::new(status));
    let mut api = StatusApi::new(status, events.clone(), Watchdog::default());
    // Pages contain the time, whose digits must not depend on the day of the test.
    api.clock = sample::now;
    api
}

/// The description of all routes of the control socket.
pub(crate) fn description() -> serde_json::Value {
    control(mpsc::channel(1).0, idle_rollout(), view(rich(), &Events::default()), XML).description()
}

/// A control socket with a client.
pub(crate) struct ControlSocket {
    client: reqwest::Client,
    _directory: tempfile::TempDir,
}

impl ControlSocket {
    fn serve(director: mpsc::Sender<Request>, events: &Events) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let founder = Founder::new("litsha21", directory.path(), idle_rollout(), None);
        let socket = Socket::bind(&path).unwrap().with_founder(founder);
        tokio::spawn(socket.serve(
            director,
            idle_rollout(),
            view(rich(), events),
            XML,
            std::future::pending(),
        ));
        Self { client: client(|it| it.unix_socket(path.as_path())), _directory: directory }
    }

    /// Answers all requests that need no director.
    pub(crate) fn without_director() -> Self {
        let events = Events::default();
        events.record(Kind::Applied, "f", "w", "start");
        Self::serve(mpsc::channel(1).0, &events)
    }

    /// Returns the status of the answer.
    pub(crate) async fn request(&self, method: &str, path: &str) -> u16 {
        let method = reqwest::Method::from_bytes(method.as_bytes()).unwrap();
        let answer = self.client.request(method, format!("http://lvsd{path}")).send().await.unwrap();
        answer.status().as_u16()
    }
}

/// Starts a server on the loopback interface, which runs until the sender is dropped.
async fn listen(status: Status, limits: Limits) -> (SocketAddr, oneshot::Sender<()>) {
    listen_with(status, &Events::default(), limits).await
}

async fn listen_with(status: Status, events: &Events, limits: Limits) -> (SocketAddr, oneshot::Sender<()>) {
    start(view(status, events), limits).await
}

/// Serves a status that changes.
pub(super) async fn listen_to(
    status: watch::Receiver<Arc<Status>>,
    events: &Events,
) -> (SocketAddr, oneshot::Sender<()>) {
    start(StatusApi::new(status, events.clone(), Watchdog::default()), REMOTE).await
}

async fn start(api: StatusApi, limits: Limits) -> (SocketAddr, oneshot::Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (end, ended) = oneshot::channel::<()>();
    let snapshot = api.status().await;
    api.history.write().record(&snapshot);
    let router = with_headers(read_only(api, limits).into_router());
    tokio::spawn(serve(listener, router, limits, None, async { drop(ended.await) }));
    (address, end)
}

/// A client without TLS certificates.
pub(super) fn client(set: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder) -> reqwest::Client {
    let tls = healthcheck::tls::client(rustls::RootCertStore::empty()).unwrap();
    set(reqwest::Client::builder().tls_backend_preconfigured(tls)).build().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_path_is_served_with_its_content_type() {
    let (address, _end) = listen(rich(), REMOTE).await;
    let client = client(|it| it);
    // (path, accepted, status, content type, part of the body)
    let table = [
        ("/", "*/*", 200, "text/html; charset=utf-8", "<!DOCTYPE html>"),
        ("/", "text/html,text/plain", 200, "text/html; charset=utf-8", "<!DOCTYPE html>"),
        ("/", "text/plain", 200, "text/plain; charset=utf-8", "CRITICAL(1)  litsha21"),
        ("/?filter=litstat5", "*/*", 200, "text/html; charset=utf-8", "litstat5"),
        ("/service/http", "*/*", 200, "text/html; charset=utf-8", "litstat5"),
        ("/service/http", "text/plain", 200, "text/plain; charset=utf-8", "service http  panic"),
        ("/service/no", "*/*", 404, "text/html; charset=utf-8", "there is no service"),
        ("/service/no", "text/plain", 404, "text/plain; charset=utf-8", "there is no service \"no\""),
        ("/realserver/http/litstat3", "*/*", 200, "text/html; charset=utf-8", "new disk"),
        ("/vip/web", "*/*", 200, "text/html; charset=utf-8", "its owner is the preferred director"),
        ("/node/litsha22", "*/*", 200, "text/html; charset=utf-8", "its configuration file differs"),
        ("/v1/status", "*/*", 200, "application/json", "\"health\":\"critical\""),
        ("/v1/events?since=0", "*/*", 200, "application/json", "[]"),
        ("/metrics", "*/*", 200, metrics::CONTENT_TYPE, "\nlvsd_problems{severity=\"critical\"} 1\n"),
        ("/healthz", "*/*", 200, "text/plain; charset=utf-8", "alive\n"),
        ("/readyz", "*/*", 200, "text/plain; charset=utf-8", "ready\n"),
        ("/v1/alerts", "*/*", 503, "text/plain; charset=utf-8", "CRITICAL(1) - service imap: "),
        ("/no", "*/*", 404, "", ""),
    ];
    for (path, accepted, status, kind, part) in table {
        let request = client.get(format!("http://{address}{path}")).header("Accept", accepted);
        let answer = request.send().await.unwrap();
        assert_eq!(answer.status(), status, "{path}");
        let header = |name| answer.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        assert_eq!(header("content-type"), kind, "{path}");
        assert_eq!(header("x-content-type-options"), "nosniff", "{path}");
        assert_eq!(header("cache-control"), "no-store", "{path}");
        assert!(header("content-security-policy").starts_with("default-src 'none'; "), "{path}");
        let body = answer.text().await.unwrap();
        assert!(body.contains(part), "{path}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_formats_have_the_same_numbers() {
    let mut status = rich();
    let mut numbers = 7001..;
    let mut expected = Vec::new();
    for service in &mut status.services {
        for it in &mut service.realservers {
            it.active = numbers.next().unwrap();
            it.inactive = numbers.next().unwrap();
            it.active_everywhere = it.active;
            it.inactive_everywhere = it.inactive;
            let labels = format!("service=\"{}\",realserver=\"{}\"", service.name, it.name);
            expected.push((labels, it.active, it.inactive));
        }
    }
    let (address, _end) = listen(status.clone(), REMOTE).await;
    let client = client(|it| it);
    let get = async |path: &str, accepted: &str| {
        let request = client.get(format!("http://{address}{path}")).header("Accept", accepted);
        request.send().await.unwrap().text().await.unwrap()
    };
    let received: Status = serde_json::from_str(&get("/v1/status", "*/*").await).unwrap();
    let explained: usize = received.causes.iter().flatten().map(|cause| cause.problem_count).sum();
    assert_eq!(explained, status.problems.len());
    assert_eq!(Status { causes: None, causes_omitted: None, ..received }, status);
    let page = get("/", "text/html").await;
    let text = get("/", "text/plain").await;
    let metrics = get("/metrics", "*/*").await;
    let (without_realservers, _) = metrics.split_once("# HELP lvsd_realserver_").unwrap();
    assert_eq!(get("/metrics?realservers=false&unknown=1", "*/*").await, without_realservers);
    for (labels, active, inactive) in expected {
        for (state, number) in [("active", active), ("inactive", inactive)] {
            let sample = format!("lvsd_realserver_connections{{{labels},state=\"{state}\"}} {number}\n");
            assert!(metrics.contains(&sample), "{sample}");
            for (format, content) in [("page", &page), ("text", &text)] {
                assert_eq!(content.matches(&number.to_string()).count(), 1, "{number} in the {format}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tcp_clients_cannot_change_anything() {
    let (address, _end) = listen(rich(), REMOTE).await;
    let client = client(|it| it);
    for path in ["/", "/metrics", "/v1/status", "/v1/events", "/readyz"] {
        let url = format!("http://{address}{path}");
        assert_eq!(client.post(&url).send().await.unwrap().status(), 405, "{path}");
        let head = client.head(&url).send().await.unwrap();
        assert_eq!((head.status().as_u16(), head.text().await.unwrap().as_str()), (200, ""), "{path}");
    }
    for path in ["/v1/reload", "/v1/release"] {
        assert_eq!(
            client.post(format!("http://{address}{path}")).send().await.unwrap().status(),
            404,
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_control_socket_serves_the_status_until_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let socket = Socket::bind(&path).unwrap();
    let (requests, _inbox) = mpsc::channel(1);
    let (end, ended) = oneshot::channel::<()>();
    let serving = socket
        .serve(requests, idle_rollout(), view(rich(), &Events::default()), XML, async { drop(ended.await) });
    let serving = tokio::spawn(serving);
    let client = client(|it| it.unix_socket(path.as_path()));
    let answer = client.get("http://lvsd/v1/status").send().await.unwrap();
    let received: Status = answer.json().await.unwrap();
    assert_eq!(Status { causes: None, causes_omitted: None, ..received }, rich());
    end.send(()).unwrap();
    serving.await.unwrap();
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn slow_clients_are_disconnected() {
    let short = Duration::from_millis(50);
    // (name, limits, what the client sends)
    let table: [(_, Limits, &[u8]); 3] = [
        ("sends nothing", Limits { head: short, ..REMOTE }, b""),
        ("does not end its head", Limits { head: short, ..LOCAL }, b"GET / HTTP/1.1\r\nHost: a\r\n"),
        (
            "waits for events for too long",
            Limits { whole: Some(short), ..REMOTE },
            b"GET /v1/events?wait=true HTTP/1.1\r\nHost: a\r\n\r\n",
        ),
    ];
    for (name, limits, sent) in table {
        let (address, _end) = listen(rich(), limits).await;
        let cut = tokio::task::spawn_blocking(move || {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(sent).unwrap();
            // Much longer than the limits. It only ends a failed test.
            stream.set_read_timeout(Some(Duration::from_secs(25))).unwrap();
            let mut answer = Vec::new();
            let end = stream.read_to_end(&mut answer).map_err(|error| error.kind());
            (
                end.is_ok() || end == Err(std::io::ErrorKind::ConnectionReset),
                answer.starts_with(b"HTTP/1.1 200"),
            )
        });
        assert_eq!(cut.await.unwrap(), (true, false), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn waiting_clients_do_not_block_others() {
    const REFUSED: usize = 4;
    let events = Events::default();
    let (address, _end) = listen_with(rich(), &events, REMOTE).await;
    let client = client(|it| it);
    let get = |path: &str| client.get(format!("http://{address}{path}")).send();
    let mut waiting = JoinSet::new();
    for _ in 0..REMOTE.waiting + REFUSED {
        waiting.spawn(get("/v1/events?wait=true"));
    }
    for _ in 0..REFUSED {
        let answer = waiting.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!(
            (answer.status().as_u16(), &answer.headers()["retry-after"]),
            (503, &"30".parse().unwrap())
        );
        assert!(answer.json::<Reply>().await.unwrap().message.starts_with("too many clients wait"));
    }
    for path in ["/healthz", "/readyz", "/metrics", "/v1/status", "/v1/events"] {
        assert_eq!(get(path).await.unwrap().status(), 200, "{path}");
    }
    assert!(waiting.try_join_next().is_none());
    events.record(Kind::Applied, "f", "w", "start");
    while let Some(answer) = waiting.join_next().await {
        assert_eq!(answer.unwrap().unwrap().json::<Vec<Event>>().await.unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_oldest_connection_is_closed_for_a_new_one() {
    let limits =
        Limits { connections: 2, streams: 2, waiting: 2, head: Duration::from_secs(3600), whole: None };
    // (name, what the clients of the existing connections send)
    let table: [(_, &[u8]); 4] = [
        ("send nothing", b""),
        ("do not end their heads", b"GET / HTTP/1.1\r\nHost: a\r\n"),
        ("wait for events", b"GET /v1/events?wait=true HTTP/1.1\r\nHost: a\r\n\r\n"),
        ("do not read their answers", b"GET /v1/status HTTP/1.1\r\nHost: a\r\n\r\n"),
    ];
    let status = many(20_000, 1, RealserverState::Up);
    for (name, sent) in table {
        let (address, _end) = listen(status.clone(), limits).await;
        let slow: Vec<TcpStream> = (0..limits.connections)
            .map(|_| {
                let mut stream = TcpStream::connect(address).unwrap();
                stream.write_all(sent).unwrap();
                stream
            })
            .collect();
        // Much longer than a request takes. It only ends a failed test.
        let client = client(|it| it.timeout(Duration::from_secs(25)));
        let answer = client.get(format!("http://{address}/healthz")).send().await;
        assert_eq!(answer.expect(name).status(), 200, "{name}");
        drop(slow);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_number_of_concurrent_renderings_is_limited() {
    let busy = Arc::new(AtomicUsize::new(0));
    let mut answers = JoinSet::new();
    for _ in 0..64 {
        let busy = Arc::clone(&busy);
        answers.spawn(render(move || {
            let others = busy.fetch_add(1, Ordering::SeqCst);
            // Gives other renderings time to start.
            std::thread::sleep(Duration::from_millis(5));
            busy.fetch_sub(1, Ordering::SeqCst);
            if others < MAX_RENDERING { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS }
        }));
    }
    let answers = answers.join_all().await;
    assert!(answers.iter().all(|answer| answer.status() == StatusCode::OK));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn alerts_are_one_line() {
    let healthy = Status { health: Health::Ok, problems: Vec::new(), ..rich() };
    let table = [
        (healthy, 200, "OK - no problems\n"),
        (
            rich(),
            503,
            "CRITICAL(1) - service imap: nobody serves it: both realservers are down (and 2 more)\n",
        ),
    ];
    for (snapshot, status, line) in table {
        let (address, _end) = listen(snapshot, REMOTE).await;
        let answer = client(|it| it).get(format!("http://{address}/v1/alerts")).send().await.unwrap();
        assert_eq!(answer.status(), status);
        assert_eq!(answer.text().await.unwrap(), line);
    }
}

/// A rollout that is never started.
fn idle_rollout() -> Rollout {
    Rollout::new(String::new(), "".into(), "".as_ref(), None, mpsc::channel(1).0, Events::default())
}
