//! The status page and the pages of single objects: as HTML, as text, and as a stream of changes for browsers.
//!
//! A browser first gets the whole page from `status::page`. While any browser shows the page, it is rendered again on a blocking thread, at
//! most once a second. The changed lines are sent as server-sent events, and `live.js` replaces them.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::stream::unfold;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use strum::VariantArray;
use tokio::sync::{Semaphore, watch};

use super::server::{StreamFlag, StreamKind, render, run_blocking};
use super::status::{StatusApi, internal_error};
use crate::status::Status;
use crate::status::explain::{Subject, SubjectKind};
use crate::status::history::Range;
use crate::status::page::{self, Content, Context, View};
use crate::status::text::{self, Style};
use crate::support::format::truncated;
use crate::support::pacer::Pacer;
use crate::support::threads;

/// The pause before a status page that is open in a browser is rendered again.
const RENDER_PACER: Pacer = Pacer::new(4).at_least(Duration::from_secs(1));
/// The maximum number of distinct status pages open in browsers. It exceeds the stream limits of the control socket and the TCP server
/// together.
const MAX_PAGES: usize = 512;
/// The keep-alive interval of an event stream. `live.js` times out after three intervals.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The maximum length of the status page's search filter, in characters.
const MAX_FILTER: usize = 200;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PageQuery {
    /// The search filter: the status page shows only entries that contain these words.
    filter: String,
    /// The time range of the chart and of the strips of availability.
    range: Range,
    /// Deprecated query parameter: the service whose page to show.
    service: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ObjectQuery {
    /// The time range of the charts.
    range: Range,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ListQuery {
    filter: String,
}

pub(super) fn router(api: StatusApi) -> Router {
    let overview = async |State(pages), Query(query), flag, headers: HeaderMap| {
        let PageQuery { filter, range, service } = query;
        if let Some(service) = service {
            let name = utf8_percent_encode(&service, NON_ALPHANUMERIC);
            return Redirect::permanent(&format!("/service/{name}")).into_response();
        }
        show(pages, View::Overview { filter: truncated(&filter, MAX_FILTER), range }, flag, &headers).await
    };
    let list = |view: fn(String) -> View| {
        get(async move |State(pages), Query(ListQuery { filter }), flag, headers: HeaderMap| {
            show(pages, view(truncated(&filter, MAX_FILTER)), flag, &headers).await
        })
    };
    let cluster = async |State(pages), Query(ObjectQuery { range }), flag, headers: HeaderMap| {
        show(pages, View::Cluster { range }, flag, &headers).await
    };
    let versions =
        async |State(pages), flag, headers: HeaderMap| show(pages, View::Versions, flag, &headers).await;
    let runbook = async |State(pages), Path(name), flag, headers: HeaderMap| {
        show(pages, View::Runbook { name }, flag, &headers).await
    };

    let mut router = Router::new()
        .route("/", get(overview))
        .route("/services", list(|filter| View::Services { filter }))
        .route("/events", list(|filter| View::Events { filter }))
        .route("/cluster", get(cluster))
        .route("/history", get(versions))
        .route("/runbook/{name}", get(runbook));
    for &kind in SubjectKind::VARIANTS {
        let object = async move |State(pages), Path(name), Query(query), flag, headers: HeaderMap| {
            let ObjectQuery { range } = query;
            show(pages, View::Object { object: Subject { kind, name }, range }, flag, &headers).await
        };
        router = router.route(&format!("/{}/{{*name}}", kind.into_str()), get(object));
    }
    router.with_state(OpenPages { api, pages: Arc::default() })
}

async fn show(
    pages: OpenPages,
    view: View,
    Extension(connection): Extension<StreamFlag>,
    headers: &HeaderMap,
) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if accepted.contains("text/event-stream") {
        let Some(page) = pages.open(view) else {
            return (StatusCode::SERVICE_UNAVAILABLE, "too many different pages are open\n").into_response();
        };
        connection.set_kind(StreamKind::Events);
        return stream(page).into_response();
    }

    let api = pages.api;
    let status = api.status().await;
    let has_text = matches!(view, View::Overview { .. } | View::Object { .. });
    let wants_text = accepted.contains("text/plain") && !accepted.contains("text/html");
    if has_text && wants_text {
        render(move || api.text_response(&status, &view)).await
    } else {
        render(move || api.html_response(&status, &view).map_err(internal_error)).await
    }
}

impl StatusApi {
    fn text_response(&self, status: &Status, view: &View) -> Response {
        let now = (self.clock)();
        let text = match view {
            View::Object { object, .. } => {
                text::explain(status, object, &self.events.latest_of_all_starts(), now, Style::default())
            }
            _ => Ok(text::render(status, now, Style::default())),
        };
        let headers = [(header::VARY, "Accept")];
        match text {
            Ok(text) => (StatusCode::OK, headers, text).into_response(),
            Err(message) => (StatusCode::NOT_FOUND, headers, message).into_response(),
        }
    }

    fn html_response(&self, status: &Status, view: &View) -> askama::Result<Response> {
        let content = self.page(status, view)?;
        let document = page::document(&content)?;
        let code = if content.is_found { StatusCode::OK } else { StatusCode::NOT_FOUND };
        let headers = [(header::VARY, "Accept"), (header::CONTENT_SECURITY_POLICY, page::policy())];
        Ok((code, headers, Html(document)).into_response())
    }

    fn page(&self, status: &Status, view: &View) -> askama::Result<Content> {
        // The overview is about the present, and its released anchors are the ids of this start.
        let events = match view {
            View::Overview { .. } => self.events.latest(usize::MAX),
            _ => self.events.latest_of_all_starts(),
        };
        let versions = if *view == View::Versions { self.config_history() } else { Vec::new() };
        let history = self.history.read();
        let mut context = Context::new(status, &history, &events, (self.clock)());
        context.versions = &versions;
        context.has_actions = self.has_actions();
        page::content(&context, view)
    }
}

/// Streams a page and then its changes as server-sent events, until the daemon stops.
fn stream(page: watch::Receiver<Arc<Frame>>) -> impl IntoResponse {
    let changes = unfold((page, None), async |(mut page, seen)| {
        let frame = page.wait_for(|frame| frame.number > seen.unwrap_or_default()).await.ok()?.clone();
        let event = Event::default().data(frame.edits_since(seen));
        Some((Ok::<_, Infallible>(event), (page, Some(frame.number))))
    });
    // Keep-alives are empty edit lists, because scripts cannot see SSE comments.
    let alive = KeepAlive::new().interval(KEEPALIVE).event(Event::default().data("[]"));
    Sse::new(changes).keep_alive(alive)
}

/// The pages currently open in browsers. Clones share the same set.
#[derive(Clone)]
struct OpenPages {
    api: StatusApi,
    pages: Arc<Mutex<BTreeMap<View, watch::Sender<Arc<Frame>>>>>,
}

impl OpenPages {
    /// Subscribes to a page, starting its update task if necessary. Returns `None` if too many pages are open.
    fn open(&self, view: View) -> Option<watch::Receiver<Arc<Frame>>> {
        let mut pages = self.pages();
        if let Some(page) = pages.get(&view) {
            return Some(page.subscribe());
        }
        if pages.len() >= MAX_PAGES {
            return None;
        }
        let (page, frames) = watch::channel(Arc::default());
        pages.insert(view.clone(), page.clone());
        tokio::spawn(self.clone().update(view, page));
        Some(frames)
    }

    /// Stops tracking an open status page if no browser shows it. Returns whether it did.
    fn close_if_unused(&self, view: &View) -> bool {
        let mut pages = self.pages();
        let is_unused = pages.get(view).is_none_or(|page| page.receiver_count() == 0);
        if is_unused {
            pages.remove(view);
        }
        is_unused
    }

    /// Renders a page again and again, as long as a browser shows it and the director runs.
    async fn update(self, view: View, page: watch::Sender<Arc<Frame>>) {
        // Render one status page at a time, so that all pages together use at most one processor.
        static FREE: Semaphore = Semaphore::const_new(1);
        loop {
            let status = self.api.status().await;
            let start = Instant::now();
            let api = self.api.clone();
            let shown_view = view.clone();
            let last_frame = page.borrow().clone();
            let frame = run_blocking(&FREE, move || {
                let content = api.page(&status, &shown_view).map_err(internal_error).ok()?;
                last_frame.next(&content.body)
            });
            if let Some(frame) = frame.await.flatten() {
                page.send_replace(Arc::new(frame));
            }

            let pause = RENDER_PACER.pause_after(start.elapsed());
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = page.closed() => {}
                () = self.api.ended() => {
                    self.pages().remove(&view);
                    return;
                }
            }
            let is_closed = self.close_if_unused(&view);
            if is_closed {
                return;
            }
        }
    }

    fn pages(&self) -> MutexGuard<'_, BTreeMap<View, watch::Sender<Arc<Frame>>>> {
        threads::lock(&self.pages)
    }
}

/// One rendered version of a live status page.
#[derive(Default)]
struct Frame {
    /// The sequence number of this version of the page, starting at 1.
    number: u64,
    lines: Vec<String>,
    /// The line edits that turn the previous version of the page into this one, as JSON.
    edits: String,
}

/// A splice of a page's lines: the start index, the number of lines to remove, and the lines to insert.
type Edit<'a> = (usize, usize, &'a [String]);

impl Frame {
    /// Returns the next version of the page, or `None` if the HTML has not changed.
    fn next(&self, html: &str) -> Option<Self> {
        let lines: Vec<String> = html.lines().map(ToOwned::to_owned).collect();
        let edits = edits(&self.lines, &lines);
        if edits.is_empty() {
            return None;
        }
        Some(Self { number: self.number + 1, edits: json(&edits), lines })
    }

    /// The line edits for a browser that shows version `seen` of the page. Unless that is the previous version, they replace the whole
    /// page.
    fn edits_since(&self, seen: Option<u64>) -> Cow<'_, str> {
        if seen.is_some_and(|seen| seen + 1 == self.number) {
            Cow::Borrowed(&self.edits)
        } else {
            // No page has `u32::MAX` lines, so this edit replaces all lines.
            Cow::Owned(json(&[(0, u32::MAX as usize, &self.lines)]))
        }
    }
}

fn json(edits: &[Edit<'_>]) -> String {
    serde_json::to_string(edits).unwrap_or_default()
}

/// The line edits that turn a page's old HTML into the new. No edit shifts the line numbers of another edit.
fn edits<'a>(old: &[String], new: &'a [String]) -> Vec<Edit<'a>> {
    // Skip the common lines at the start and at the end.
    let start = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let (_, old) = old.split_at(start);
    let (_, new) = new.split_at(start);
    let common_end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old, _) = old.split_at(old.len() - common_end);
    let (new, _) = new.split_at(new.len() - common_end);

    if old.len() != new.len() {
        return vec![(start, old.len(), new)];
    }
    let mut edits = Vec::new();
    for (offset, (old_line, new_line)) in old.iter().zip(new).enumerate() {
        if old_line != new_line {
            edits.push((start + offset, 1, std::slice::from_ref(new_line)));
        }
    }
    edits
}
