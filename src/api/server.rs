//! An HTTP server that slow, idle or numerous clients cannot block.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::caller::Connection;
use super::tls::Certificate;
use crate::support::threads::lock;

/// The maximum size of an HTTP request's head, in bytes.
/// A selection on the page puts the names of up to 200 realservers into the URL.
const MAX_HEAD: usize = 60 * 1024;
/// The maximum number of HTTP responses that are rendered at the same time, each in its own thread.
pub(super) const MAX_RENDERING: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of connections. A further connection evicts the oldest, so slow or idle clients cannot lock others out.
    pub(super) connections: usize,
    /// The maximum number of streams of each [`StreamKind`]. A further stream evicts the oldest of its kind.
    pub(super) streams: usize,
    /// The maximum number of concurrent long polls for events, less than `connections`. Further polls get status 503.
    pub(super) waiting: usize,
    /// The timeout from the start of a connection until its HTTP request headers have arrived.
    pub(super) head: Duration,
    /// The timeout from the start of a connection until the client has received the HTTP response.
    pub(super) whole: Option<Duration>,
}

/// Why a connection lasts long, although it takes little memory.
#[derive(Clone, Copy, Debug)]
pub(super) enum StreamKind {
    Events,
    /// The client's token is not verified yet, or is wrong.
    Unverified,
    /// An action with a right token.
    Action,
}

/// Marks a connection as a stream, which is subject only to [`Limits::streams`].
#[derive(Clone, Debug, Default)]
pub(super) struct StreamFlag(Arc<Mutex<Option<StreamKind>>>);

impl StreamFlag {
    pub(super) fn set_kind(&self, kind: StreamKind) {
        *lock(&self.0) = Some(kind);
    }

    fn kind(&self) -> Option<StreamKind> {
        *lock(&self.0)
    }
}

/// Closes the oldest connections of each kind that exceeds its limit, and leaves room for a new request. The newest is at the front.
fn make_room(connections: &mut VecDeque<(AbortHandle, StreamFlag)>, limits: Limits) {
    let mut free_requests = limits.connections.saturating_sub(1);
    let mut free_events = limits.streams;
    let mut free_unverified = limits.streams;
    let mut free_actions = limits.streams;

    connections.retain(|(connection, flag)| {
        if connection.is_finished() {
            return false;
        }
        let free = match flag.kind() {
            None => &mut free_requests,
            Some(StreamKind::Events) => &mut free_events,
            Some(StreamKind::Unverified) => &mut free_unverified,
            Some(StreamKind::Action) => &mut free_actions,
        };
        if *free == 0 {
            connection.abort();
            return false;
        }
        *free -= 1;
        true
    });
}

/// Accepts requests until shutdown, then finishes the requests in flight. HTTP keep-alive is off, so the limits of a connection are also
/// limits per request. Clients must use TLS if there is a certificate. Dropping the future closes all connections.
pub(super) async fn serve<L: Listener<Io: Connection>>(
    mut listener: L,
    router: Router,
    limits: Limits,
    certificate: Option<Certificate>,
    end: impl Future<Output = ()>,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(limits.head).max_buf_size(MAX_HEAD).keep_alive(false);
    let mut connections = VecDeque::new();
    let mut tasks = JoinSet::new();
    let graceful = GracefulShutdown::new();
    tokio::pin!(end);

    loop {
        let (stream, _) = tokio::select! {
            () = &mut end => break,
            accepted = listener.accept() => accepted,
        };
        // Reap the tasks of closed connections.
        while tasks.try_join_next().is_some() {}
        make_room(&mut connections, limits);

        let flag = StreamFlag::default();
        let extensions = (Extension(flag.clone()), Extension(stream.caller()));
        let service = TowerToHyperService::new(router.clone().layer(extensions));
        let mut http = http.clone();
        let watcher = graceful.watcher();
        let acceptor = certificate.as_ref().map(Certificate::acceptor);
        // Errors of a connection concern only its client.
        let connection = async move {
            let Some(acceptor) = acceptor else {
                let _ = watcher.watch(http.serve_connection(TokioIo::new(stream), service)).await;
                return;
            };
            let acceptor = acceptor.await;
            let start = Instant::now();
            if let Ok(Ok(stream)) = timeout(limits.head, acceptor.accept(stream)).await {
                // The TLS handshake and the request headers share one timeout.
                http.header_read_timeout(limits.head.saturating_sub(start.elapsed()));
                let _ = watcher.watch(http.serve_connection(TokioIo::new(stream), service)).await;
            }
        };
        let task = tasks.spawn(limit_duration(connection, limits, flag.clone()));
        connections.push_front((task, flag));

        // Without this, a burst of connections would evict requests that have had no turn yet.
        tokio::task::yield_now().await;
    }

    drop(listener);
    graceful.shutdown().await;
}

/// Closes a connection after [`Limits::whole`], unless it has become a stream by then.
async fn limit_duration(connection: impl Future<Output = ()>, limits: Limits, flag: StreamFlag) {
    tokio::pin!(connection);
    let has_timed_out = timeout(limits.whole.unwrap_or(Duration::MAX), &mut connection).await.is_err();
    if has_timed_out && flag.kind().is_some() {
        connection.await;
    }
}

/// Renders an HTTP response in another thread. With thousands of realservers this takes too long for the async runtime.
pub(super) async fn render<T: IntoResponse + Send + 'static>(
    render: impl FnOnce() -> T + Send + 'static,
) -> Response {
    static FREE: Semaphore = Semaphore::const_new(MAX_RENDERING);
    match run_blocking(&FREE, render).await {
        Some(answer) => answer.into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Runs a function in another thread as soon as the semaphore grants a permit. Returns `None` if it panics.
pub(super) async fn run_blocking<T: Send + 'static>(
    free: &'static Semaphore,
    run: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let permit = free.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        // The worker thread keeps its semaphore permit even if the HTTP client disconnects.
        let _permit = permit;
        run()
    });
    task.await.ok()
}
