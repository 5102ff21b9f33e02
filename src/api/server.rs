//! An HTTP server that slow, idle or numerous clients cannot block.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::caller::Connection;
use super::tls::Certificate;

/// The maximum size of an HTTP request's head, in bytes.
const MAX_HEAD: usize = 16 * 1024;
/// The maximum number of HTTP responses that are rendered at the same time, each in its own thread.
pub(super) const MAX_RENDERING: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of connections. A further connection evicts the oldest, so slow or idle clients cannot lock others out.
    pub(super) connections: usize,
    /// The maximum number of event streams. A further stream evicts the oldest.
    pub(super) streams: usize,
    /// The maximum number of concurrent long polls for events, less than `connections`. Further polls get status 503.
    pub(super) waiting: usize,
    /// The timeout from the start of a connection until its HTTP request headers have arrived.
    pub(super) head: Duration,
    /// The timeout from the start of a connection until the client has received the HTTP response.
    pub(super) whole: Option<Duration>,
}

/// Marks a connection as an event stream, which is subject only to [`Limits::streams`]. Actions and the delayed answers to wrong tokens
/// count as streams, too: they take seconds, but little memory.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamFlag(Arc<AtomicBool>);

impl StreamFlag {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Accepts requests until shutdown, then finishes the requests in flight. HTTP keep-alive is off, so the limits of a connection are also
/// limits per request. Clients must use TLS if there is a certificate.
pub(super) async fn serve<L: Listener<Io: Connection>>(
    mut listener: L,
    router: Router,
    limits: Limits,
    certificate: Option<Certificate>,
    end: impl Future<Output = ()>,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(limits.head).max_buf_size(MAX_HEAD).keep_alive(false);
    // Both queues have the oldest connection at the front.
    let mut connections: VecDeque<(AbortHandle, StreamFlag)> = VecDeque::new();
    let mut streams: VecDeque<AbortHandle> = VecDeque::new();
    let graceful = GracefulShutdown::new();
    tokio::pin!(end);
    loop {
        let (stream, _) = tokio::select! {
            () = &mut end => break,
            accepted = listener.accept() => accepted,
        };
        connections.retain(|(connection, is_stream)| {
            if is_stream.is_set() {
                streams.push_back(connection.clone());
            }
            !connection.is_finished() && !is_stream.is_set()
        });
        streams.retain(|stream| !stream.is_finished());
        if streams.len() > limits.streams
            && let Some(oldest) = streams.pop_front()
        {
            oldest.abort();
        }
        if connections.len() >= limits.connections
            && let Some((oldest, _)) = connections.pop_front()
        {
            oldest.abort();
        }
        let is_stream = StreamFlag::default();
        let extensions = (Extension(is_stream.clone()), Extension(stream.caller()));
        let service = TowerToHyperService::new(router.clone().layer(extensions));
        let (mut http, watcher) = (http.clone(), graceful.watcher());
        let acceptor = certificate.as_ref().map(Certificate::acceptor);
        // Errors of a connection concern only its client.
        let connection = async move {
            let Some(acceptor) = acceptor else {
                return drop(watcher.watch(http.serve_connection(TokioIo::new(stream), service)).await);
            };
            let acceptor = acceptor.await;
            let start = Instant::now();
            if let Ok(Ok(stream)) = timeout(limits.head, acceptor.accept(stream)).await {
                http.header_read_timeout(limits.head.saturating_sub(start.elapsed()));
                drop(watcher.watch(http.serve_connection(TokioIo::new(stream), service)).await);
            }
        };
        let whole = limits.whole.unwrap_or(Duration::MAX);
        let flag = is_stream.clone();
        let task = tokio::spawn(async move {
            tokio::pin!(connection);
            if timeout(whole, &mut connection).await.is_err() && flag.is_set() {
                connection.await;
            }
        });
        connections.push_back((task.abort_handle(), is_stream));
        // Without this, a burst of connections would evict requests that have had no turn yet.
        tokio::task::yield_now().await;
    }
    drop(listener);
    graceful.shutdown().await;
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
