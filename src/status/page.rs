//! Renders the status page as HTML, from Askama templates.
//!
//! A `View` selects the overview or the page of one object. `content` renders the part that changes, and `document` wraps it with the style
//! sheet and the script. The page is complete without scripts; `page.js` applies the changes that `api::pages` sends later. The API calls
//! both functions on blocking threads.
//!
//! Long lists are cut down to their worst entries (`Limited`) to bound the size of a page. `plot` draws the charts, and `traffic` collects
//! the data for the traffic diagram.

mod plot;
mod traffic;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use askama::Template;
use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::{SignedDuration, Timestamp};
use sha2::{Digest, Sha256};
use strum::VariantArray;

use super::explain::{Explanation, Subject};
use super::filter::Filter;
use super::history::{History, Range, node_name, realserver_name};
use super::wording::Level;
use super::{Finding, Realserver, RealserverState, RoutedVip, Service, ServiceState, Status, Vip};
use crate::support::events::Event;
use crate::support::format::{duration, instant, printable, rate, short_age, short_digest, truncated};
use crate::support::object::Object;

use plot::Charts;
use traffic::VipPath;

// Limits on the entries of a status page, which keep it under 300 KB.
const MAX_PROBLEMS: usize = 50;
/// The maximum number of realserver problems shown per service. The service's own problem comes first.
const MAX_REALSERVER_PROBLEMS: usize = 3;
const MAX_VIPS: usize = 100;
const MAX_SERVICES: usize = 100;
/// The maximum number of realservers on a page, across all services.
const MAX_REALSERVERS: usize = 200;
const MAX_EVENTS: usize = 50;
/// The maximum length of a short text on the status page, in characters.
const MAX_TEXT: usize = 120;
/// The maximum length of an explanatory text on the status page, in characters.
const MAX_LONG_TEXT: usize = 500;
const MAX_AGE: SignedDuration = SignedDuration::from_secs(10);
/// The status page shows services expanded as long as all of them together have at most this many realservers.
const MAX_EXPANDED: usize = 50;

const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = include_str!("page/page.js");

/// Which status page to show: the overview, or the details of one object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum View {
    /// The overview, restricted to entries that contain all words of `filter`.
    Overview {
        filter: String,
    },
    Object {
        object: Subject,
        range: Range,
    },
}

/// The part of a status page that changes with the status.
pub(crate) struct Content {
    pub(crate) title: String,
    /// The rendered HTML body of the status page.
    pub(crate) body: String,
    /// Whether the service, realserver, VIP or node that the page is about exists.
    pub(crate) is_found: bool,
}

/// The `Content-Security-Policy`, which allows only the page's own style and script.
pub(crate) fn policy() -> &'static str {
    static POLICY: LazyLock<String> = LazyLock::new(|| {
        let [style, script] = [STYLE, SCRIPT].map(|text| BASE64_STANDARD.encode(Sha256::digest(text)));
        format!(
            "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; connect-src 'self'; \
             img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
        )
    });
    &POLICY
}

/// Renders a status page as a complete HTML document.
pub(crate) fn document(Content { title, body, .. }: &Content) -> askama::Result<String> {
    Document { title, version: version(), style: STYLE, script: SCRIPT, content: body }.render()
}

/// Renders the changing part of a status page. `events` are the recent events, newest first.
pub(crate) fn content(
    status: &Status,
    history: &History,
    events: &[Event],
    view: &View,
    now: Timestamp,
) -> askama::Result<Content> {
    let (title, body, is_found) = match view {
        View::Overview { filter } => {
            let title = format!("{} {}", status.summary(), short(&status.node));
            let body = overview(status, history, events, filter, &title, now).render()?;
            (title, body, true)
        }
        View::Object { object, range } => {
            let explanation = status.explain(object, now);
            let title = match &explanation {
                Some(explanation) => format!("{object}: {}", explanation.state),
                None => format!("{object}: unknown"),
            };
            let title = short(&title);
            let service = explanation.as_ref().and_then(|explanation| explanation.service);
            let events = events.iter().filter(|event| object.includes(&event.object));
            let page = ObjectPage {
                status,
                history,
                object,
                charts: Charts::new(status, history, object, *range, now),
                range: *range,
                title: &title,
                realservers: worst(
                    service.into_iter().flat_map(|service| &service.realservers),
                    MAX_REALSERVERS,
                    |realserver| realserver.state.level(),
                ),
                problems: select_problems(explanation.iter().flat_map(|it| it.problems.iter().copied())),
                explanation,
                events: events.take(MAX_EVENTS).collect(),
                now,
            };
            let is_found = page.explanation.is_some();
            let body = page.render()?;
            (title, body, is_found)
        }
    };
    // Sanitising the whole body affects only inserted data: the templates have no control characters except line breaks.
    Ok(Content { title, body: printable(&body), is_found })
}

#[derive(Template)]
#[template(path = "status/page/document.html")]
struct Document<'a> {
    title: &'a str,
    version: &'a str,
    style: &'static str,
    script: &'static str,
    content: &'a str,
}

#[derive(Template)]
#[template(path = "status/page/overview.html")]
struct Overview<'a> {
    status: &'a Status,
    history: &'a History,
    title: &'a str,
    filter: &'a str,
    problems: Limited<&'a Finding>,
    paths: Limited<VipPath<'a>>,
    services: Limited<Group<'a>>,
    vips: Limited<&'a Vip>,
    routed_vips: Limited<&'a RoutedVip>,
    events: Vec<&'a Event>,
    now: Timestamp,
}

#[derive(Template)]
#[template(path = "status/page/object.html")]
struct ObjectPage<'a> {
    status: &'a Status,
    history: &'a History,
    object: &'a Subject,
    range: Range,
    charts: Charts,
    title: &'a str,
    /// The explanation of the object's state. `None` if the object does not exist.
    explanation: Option<Explanation<'a>>,
    problems: Limited<&'a Finding>,
    realservers: Limited<&'a Realserver>,
    events: Vec<&'a Event>,
    now: Timestamp,
}

/// A list that was truncated for display.
struct Limited<T> {
    list: Vec<T>,
    /// The number of elements left out of the truncated list.
    more: usize,
}

/// Truncates a list to its most severe elements, keeping their order.
fn worst<T>(all: impl IntoIterator<Item = T>, max: usize, level: impl Fn(&T) -> Level) -> Limited<T> {
    let mut selected: Vec<(usize, T)> = all.into_iter().enumerate().collect();
    let more = selected.len().saturating_sub(max);
    if more > 0 {
        selected.sort_by_key(|(_, element)| Reverse(level(element)));
        selected.truncate(max);
        selected.sort_by_key(|(index, _)| *index);
    }
    Limited { list: selected.into_iter().map(|(_, element)| element).collect(), more }
}

/// A service and its realservers, as far as they match the status page's search filter.
struct Group<'a> {
    service: &'a Service,
    realservers: Limited<&'a Realserver>,
    is_open: bool,
}

fn overview<'a>(
    status: &'a Status,
    history: &'a History,
    events: &'a [Event],
    filter: &'a str,
    title: &'a str,
    now: Timestamp,
) -> Overview<'a> {
    let words = Filter::new(filter);
    let problems = status.problems.iter().filter(|it| words.matches(&[&it.object.to_string(), &it.what]));
    let events =
        events.iter().filter(|it| words.matches(&[it.kind.into_str(), &it.object.to_string(), &it.what]));
    let paths = if words.is_empty() { traffic::paths(status) } else { Limited { list: Vec::new(), more: 0 } };
    Overview {
        status,
        history,
        title,
        filter,
        problems: select_problems(problems),
        paths,
        services: groups(status, &words),
        vips: worst(&status.vips, MAX_VIPS, |vip| vip.location().0),
        routed_vips: worst(&status.routed_vips, MAX_VIPS, |vip| vip.state.level()),
        events: events.take(MAX_EVENTS).collect(),
        now,
    }
}

fn select_problems<'a>(all: impl Iterator<Item = &'a Finding>) -> Limited<&'a Finding> {
    let mut of_services = BTreeMap::new();
    let mut count = 0;
    let is_selected = |problem: &&Finding| {
        count += 1;
        let Object::Realserver(service, _) = &problem.object else { return true };
        let of_service: &mut usize = of_services.entry(service.clone()).or_default();
        *of_service += 1;
        *of_service <= MAX_REALSERVER_PROBLEMS
    };
    let mut list: Vec<&Finding> = all.filter(is_selected).collect();
    list.truncate(MAX_PROBLEMS);
    Limited { more: count - list.len(), list }
}

/// The services that match the filter or have a matching realserver. A realserver also matches by its service's name and address.
fn groups<'a>(status: &'a Status, filter: &Filter) -> Limited<Group<'a>> {
    let select = |service: &'a Service| -> Option<Vec<&'a Realserver>> {
        let Service { name, address, .. } = service;
        if filter.matches(&[name, address, service.state.into_str()]) {
            return Some(service.realservers.iter().collect());
        }
        let of_realserver =
            |it: &&Realserver| filter.matches(&[name, address, &it.name, &it.address, it.state.into_str()]);
        let realservers: Vec<&Realserver> = service.realservers.iter().filter(of_realserver).collect();
        (!realservers.is_empty()).then_some(realservers)
    };
    let selected = status.services.iter().filter_map(|service| Some((service, select(service)?)));
    let Limited { list, more } = worst(selected, MAX_SERVICES, |(service, _)| service.state.level());
    let total: usize = list.iter().map(|(_, realservers)| realservers.len()).sum();
    // The services in the worst state get the first share of the page's limit on realservers.
    let mut by_state: Vec<_> = list.into_iter().enumerate().collect();
    by_state.sort_by_key(|(_, (service, _))| Reverse(service.state));
    let mut room = MAX_REALSERVERS;
    let groups = by_state.into_iter().map(|(index, (service, realservers))| {
        let realservers = worst(realservers, room, |it| it.state.level());
        room -= realservers.list.len();
        let is_open = total <= MAX_EXPANDED || service.state.level() != Level::Good;
        (index, Group { service, realservers, is_open })
    });
    let mut groups: Vec<_> = groups.collect();
    groups.sort_by_key(|(index, _)| *index);
    Limited { list: groups.into_iter().map(|(_, group)| group).collect(), more }
}

/// Pairs each problem with its index among the problems of the same object.
fn numbered<'a>(problems: &'a [&'a Finding]) -> Vec<(usize, &'a Finding)> {
    let earlier = |index: usize, it: &Finding| {
        problems.iter().take(index).filter(|problem| problem.object == it.object).count()
    };
    problems.iter().enumerate().map(|(index, it)| (earlier(index, it), *it)).collect()
}

/// Whether the status is stale because the director does not respond. A snapshot is normally less than a second old.
fn is_outdated(status: &Status, now: Timestamp) -> bool {
    now.duration_since(status.generated_at) > MAX_AGE
}

/// A hash of the style sheet and the script, by which open pages notice a new version of lvsd.
fn version() -> &'static str {
    static VERSION: LazyLock<String> =
        LazyLock::new(|| BASE64_STANDARD.encode(Sha256::digest([STYLE, SCRIPT].concat())));
    &VERSION
}

fn long(text: &str) -> String {
    truncated(text, MAX_LONG_TEXT)
}

fn short(text: impl std::fmt::Display) -> String {
    truncated(&text.to_string(), MAX_TEXT)
}

#[cfg(test)]
mod tests;
