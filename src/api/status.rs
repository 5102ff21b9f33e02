//! Read-only requests: the status page, the status as JSON, events, metrics and health probes.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::Reply;
use super::event_query::EventQuery;
use super::openapi::ApiRouter;
use super::server::render;
use super::tokens::Tokens;
use crate::director::Request;
use crate::status::config_history::PublicVersion;
use crate::status::history::History;
use crate::status::{Health, Status, WithCauses, metrics};
use crate::support::events::{Event, Events};
use crate::support::format::truncated;
use crate::support::watchdog::Watchdog;

/// The URL paths of the daemon's own health probes.
pub(super) const ALIVE: &str = "/healthz";
pub(super) const READY: &str = "/readyz";
/// How long a long-polling HTTP request waits for new events.
const LONG_POLL: Duration = Duration::from_secs(30);
/// How long a request waits for the director before it falls back to the previous status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

// Unknown parameters are ignored, since scrapers can add their own.
#[derive(Deserialize, JsonSchema)]
struct MetricsQuery {
    /// Whether to include the metrics of each realserver. Defaults to true.
    realservers: Option<bool>,
}

/// The recorded time series for the status page's charts. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SharedHistory(Arc<RwLock<History>>);

impl SharedHistory {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, History> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, History> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone)]
pub struct StatusApi {
    status: watch::Receiver<Arc<Status>>,
    versions: watch::Receiver<Vec<PublicVersion>>,
    pub(super) events: Events,
    /// The channel for asking the director to refresh `status`.
    pub(super) director: Option<mpsc::Sender<Request>>,
    /// The tokens for actions. Only the TCP server has them.
    pub(super) tokens: Option<Arc<Tokens>>,
    watchdog: Watchdog,
    pub(super) history: SharedHistory,
    /// The current time for pages. Tests replace it with the time of their samples.
    pub(super) clock: fn() -> Timestamp,
}

impl StatusApi {
    #[must_use]
    pub fn new(status: watch::Receiver<Arc<Status>>, events: Events, watchdog: Watchdog) -> Self {
        let (_, versions) = watch::channel(Vec::new());
        Self {
            status,
            versions,
            events,
            director: None,
            tokens: None,
            watchdog,
            history: SharedHistory::default(),
            clock: Timestamp::now,
        }
    }

    #[must_use]
    pub fn with_config_history(self, versions: watch::Receiver<Vec<PublicVersion>>) -> Self {
        Self { versions, ..self }
    }

    /// The versions of the configuration, newest first.
    #[must_use]
    pub fn config_history(&self) -> Vec<PublicVersion> {
        self.versions.borrow().clone()
    }

    /// Asks the director for a new status at each request.
    #[must_use]
    pub fn with_updates(mut self, director: mpsc::Sender<Request>) -> Self {
        self.director = Some(director);
        self
    }

    /// Whether this server has the forms under `/action/`.
    #[must_use]
    pub fn has_actions(&self) -> bool {
        self.tokens.is_some()
    }

    pub(super) fn has_node(&self, name: &str) -> bool {
        self.status.borrow().cluster.iter().flat_map(|cluster| &cluster.nodes).any(|node| node.name == name)
    }

    /// The read-only routes other than the pages. `waiting` limits the number of concurrent long polls for events.
    pub(super) fn routes(self, waiting: usize) -> ApiRouter {
        let probes = Router::new()
            .route(ALIVE, get(async |State(api): State<Self>| api.unless_hung("alive\n")))
            .route(READY, get(async |State(api): State<Self>| api.unless_hung("ready\n")));
        ApiRouter::new()
            .get::<(), Status>("/v1/status", "Returns the status of this director", get(show_status))
            .get::<EventQuery, Vec<Event>>(
                "/v1/events",
                "Returns events, oldest first",
                get(list_events).layer(Extension(Arc::new(Semaphore::new(waiting)))),
            )
            .get::<(), String>(
                "/v1/alerts",
                "Returns the health and the worst problem, with status 503 if there is one",
                get(show_alerts),
            )
            .get::<MetricsQuery, String>("/metrics", "Returns the metrics for Prometheus", get(show_metrics))
            .merge(probes)
            .with_state(self)
    }

    /// Answers 503 if the watchdog reports a hung thread, since the status may be outdated then.
    fn unless_hung(&self, answer: &str) -> (StatusCode, String) {
        self.hang_response().unwrap_or_else(|| (StatusCode::OK, answer.to_owned()))
    }

    fn hang_response(&self) -> Option<(StatusCode, String)> {
        let component = self.watchdog.hung()?;
        let answer = format!("CRITICAL - the component {component} makes no progress\n");
        Some((StatusCode::SERVICE_UNAVAILABLE, answer))
    }

    pub(super) async fn status(&self) -> Arc<Status> {
        self.ask(|reply| Request::PublishStatus { reply }).await;
        Arc::clone(&self.status.borrow())
    }

    /// Sends a request to the director and returns the reply, or `None` if no reply arrives in time.
    pub(super) async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            self.director.as_ref()?.send(request(reply)).await.ok()?;
            answer.await.ok()
        };
        tokio::time::timeout(STATUS_TIMEOUT, asked).await.ok()?
    }

    /// Waits until the director's event loop has stopped.
    pub(super) async fn ended(&self) {
        let mut status = self.status.clone();
        while status.changed().await.is_ok() {}
    }
}

pub(super) async fn add_headers(mut response: Response) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        response
            .headers_mut()
            .entry(header::WWW_AUTHENTICATE)
            .or_insert(HeaderValue::from_static("Bearer realm=\"lvsd\""));
    }

    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // The forms of actions set their own referrer policy.
    headers.entry(header::REFERRER_POLICY).or_insert(HeaderValue::from_static("no-referrer"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers
        .entry(header::CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'"));
    response
}

pub(super) fn internal_error(error: impl fmt::Display) -> StatusCode {
    tracing::error!(%error, "cannot render an answer");
    StatusCode::INTERNAL_SERVER_ERROR
}

async fn show_status(State(api): State<StatusApi>) -> Response {
    let status = api.status().await;
    render(move || {
        // Only the cause of a problem names an earlier event.
        let events = if status.problems.is_empty() { Vec::new() } else { api.events.latest(usize::MAX) };
        Json(WithCauses::new(&status, &events, (api.clock)())).into_response()
    })
    .await
}

/// Renders each chunk when the client can take it. A slow client therefore keeps its status in memory, but neither the text nor a thread.
async fn show_metrics(State(api): State<StatusApi>, Query(query): Query<MetricsQuery>) -> Response {
    let status = api.status().await;
    let token_metrics = api.tokens.map(|tokens| metrics::wrong_tokens(&status, tokens.wrong_total()));
    let chunks = metrics::Chunks::new(status, api.events.totals(), query.realservers.unwrap_or(true));
    let chunks = stream::iter(chunks.chain(token_metrics)).then(|chunk| async {
        // A fast client must not keep other requests waiting.
        tokio::task::yield_now().await;
        chunk
    });
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], Body::from_stream(chunks)).into_response()
}

/// One line for monitoring systems, with an error status if an operator has to act.
async fn show_alerts(State(api): State<StatusApi>) -> (StatusCode, String) {
    if let Some(response) = api.hang_response() {
        return response;
    }

    let status = api.status().await;
    let code = match status.health {
        Health::Ok => StatusCode::OK,
        Health::Degraded | Health::Critical => StatusCode::SERVICE_UNAVAILABLE,
    };
    let worst = match status.problems.first() {
        Some(problem) => truncated(&format!("{}: {}", problem.object, problem.what), 300),
        None => "no problems".to_owned(),
    };
    let more = match status.problems.len() {
        0 | 1 => String::new(),
        count => format!(" (and {} more)", count - 1),
    };
    (code, format!("{} - {worst}{more}\n", status.summary()))
}

async fn list_events(
    State(api): State<StatusApi>,
    Extension(waiting): Extension<Arc<Semaphore>>,
    Query(query): Query<EventQuery>,
) -> Response {
    let seen = api.events.last_id();
    let events = query.answer(&api.events);
    if !query.wait || !events.is_empty() {
        return Json(events).into_response();
    }

    let Ok(_permit) = waiting.try_acquire() else {
        let message = "too many clients wait for events; try again later, or ask without `wait`".to_owned();
        let retry_after = [(header::RETRY_AFTER, LONG_POLL.as_secs().to_string())];
        let reply = Json(Reply { done: false, message });
        return (StatusCode::SERVICE_UNAVAILABLE, retry_after, reply).into_response();
    };
    let events = tokio::time::timeout(LONG_POLL, query.next_answer(&api.events, seen)).await;
    Json(events.unwrap_or_default()).into_response()
}
