//! The list of services, and the tables of their realservers.

use std::cmp::Reverse;

use askama::Template;
use support::format::{duration, span};

use super::context::Context;
use super::limits::{Limited, short, worst};
use super::plot::Strip;
use crate::charts::{amount, connections, estimate, new_connections, open_connections};
use crate::delivery::Shown;
use crate::filter::Filter;
use crate::history::Window;
use crate::wording::Level;
use crate::{Check, Realserver, RealserverState, ReasonKind, Service};

const MAX_SERVICES: usize = 50;
/// The most realservers in the tables of all services together.
const MAX_REALSERVERS: usize = 60;
/// The most realservers in the table of a service that shares the list with others.
const MAX_OF_SERVICE: usize = 10;
const MAX_SQUARES: usize = 16;
/// Stands for a figure that is not known.
const DASH: &str = "\u{2013}";

#[derive(Template)]
#[template(path = "page/rows.html")]
pub(super) struct Rows<'a> {
    cx: &'a Context<'a>,
    rows: Limited<Row<'a>>,
}

struct Row<'a> {
    service: &'a Service,
    level: Level,
    state: &'a str,
    squares: Limited<&'a Realserver>,
    strip: Strip,
    table: Table<'a>,
    is_open: bool,
}

/// Which services show the table of their realservers at first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expand {
    All,
    /// The services that are not up, or have a realserver that is not up.
    NotUp,
}

/// A service that matches the filter, with an iterator over its matching realservers.
struct Candidate<'a, I> {
    service: &'a Service,
    level: Level,
    state: &'a str,
    realservers: I,
    worst_realserver: Level,
}

impl<I> Candidate<'_, I> {
    /// The rank for the limited room on the page. A failed realserver counts less than an outage of a service.
    fn urgency(&self) -> Level {
        self.level.max(self.worst_realserver.min(Level::Warn))
    }
}

impl<'a> Rows<'a> {
    pub(super) fn new(cx: &'a Context<'a>, window: &Window<'_>, filter: &Filter, expand: Expand) -> Self {
        let candidates = cx.status.services.iter().filter_map(|service| {
            let Shown { level, state, .. } = cx.deliveries.shown(service);
            let realservers = matching(service, state, filter)?;
            let worst_realserver = realservers.clone().map(Realserver::level).max().unwrap_or(Level::Good);
            Some(Candidate { service, level, state, realservers, worst_realserver })
        });
        let Limited { list, more } = worst(candidates, MAX_SERVICES, Candidate::urgency);
        let equal_share = MAX_REALSERVERS / list.len().max(1);
        let max_per_service = equal_share.max(MAX_OF_SERVICE);

        // The services in the worst state get the first share of the limit on realservers.
        let mut by_urgency: Vec<_> = list.into_iter().enumerate().collect();
        by_urgency.sort_by_key(|(_, candidate)| Reverse(candidate.urgency()));
        let mut room = MAX_REALSERVERS;
        let mut rows = Vec::new();
        for (index, Candidate { service, level, state, realservers, worst_realserver }) in by_urgency {
            let squares = worst(realservers.clone(), MAX_SQUARES, |realserver| realserver.level());
            let strip = Strip::new(window, &service.name);
            let table = Table::new(cx, service, realservers, room.min(max_per_service));
            let is_all_up = worst_realserver == Level::Good && service.level() == Level::Good;
            let is_open = room > 0 && (expand == Expand::All || !is_all_up);
            room -= table.realservers.list.len();
            rows.push((index, Row { service, level, state, squares, strip, table, is_open }));
        }

        // The page lists the services in their original order.
        rows.sort_by_key(|(index, _)| *index);
        Self { cx, rows: Limited { list: rows.into_iter().map(|(_, row)| row).collect(), more } }
    }

    /// The services that have a row, each with the realservers in its table.
    pub(super) fn shown(&self) -> impl Iterator<Item = (&'a Service, &[&'a Realserver])> {
        self.rows.list.iter().map(|row| (row.service, row.table.realservers.list.as_slice()))
    }
}

impl Row<'_> {
    /// The new and the open connections, or dashes if they are unknown.
    fn figures(&self) -> [String; 2] {
        if self.table.is_counted {
            [new_connections(std::slice::from_ref(self.service)), amount(open_connections(self.service))]
        } else {
            [DASH; 2].map(str::to_owned)
        }
    }
}

/// The realservers of a service that match the filter. `None` if neither the service in its shown `state` nor a realserver matches.
pub(super) fn matching<'a>(
    service: &'a Service,
    state: &str,
    filter: &Filter,
) -> Option<impl Iterator<Item = &'a Realserver> + Clone> {
    let Service { name, address, .. } = service;
    let service_matches = filter.matches(&[name, address, state]);
    // A realserver also matches by its service's name and address.
    let realservers = service.realservers.iter().filter(move |realserver| {
        service_matches
            || filter.matches(&[
                name,
                address,
                &realserver.name,
                &realserver.address.to_string(),
                realserver.state.into_str(),
            ])
    });
    (service_matches || realservers.clone().next().is_some()).then_some(realservers)
}

#[derive(Template)]
#[template(path = "page/realservers.html")]
pub(super) struct Table<'a> {
    cx: &'a Context<'a>,
    service: &'a Service,
    pub(super) realservers: Limited<&'a Realserver>,
    /// The active and inactive connections of all realservers of the service.
    total: f64,
    is_counted: bool,
}

impl<'a> Table<'a> {
    pub(super) fn new(
        cx: &'a Context<'a>,
        service: &'a Service,
        realservers: impl Iterator<Item = &'a Realserver>,
        max: usize,
    ) -> Self {
        let realservers = worst(realservers, max, |realserver| realserver.level());
        let total = service.realservers.iter().map(connections).sum();
        Self { cx, service, realservers, total, is_counted: !cx.deliveries.lacks_counters(service) }
    }

    /// A realserver's share of the connections, in percent.
    fn share(&self, realserver: &Realserver) -> f64 {
        (connections(realserver) * 100.0 / self.total.max(1.0)).round()
    }
}

/// The new connections per second at all directors.
pub(super) fn rate(realserver: &Realserver) -> String {
    let Some(rate) = realserver.figures.rate_everywhere else { return DASH.to_owned() };
    estimate(rate.into(), || realserver.effective_weight > 0 && connections(realserver) > 0.0)
}

/// The connections so far at this director. The kernel counts only for realservers in its table.
#[expect(clippy::cast_precision_loss, reason = "the page shows at most four digits")]
fn total_here(realserver: &Realserver) -> String {
    if realserver.in_kernel { amount(realserver.connections_total as f64) } else { DASH.to_owned() }
}

fn action(realserver: &Realserver) -> &'static str {
    if realserver.is_taken_out() { "Enable" } else { "Drain" }
}

pub(super) fn downtime(realserver: &Realserver) -> String {
    realserver.figures.downtime_seconds.map_or_else(|| DASH.to_owned(), span)
}

/// Whether the reason says more than the state and the check do.
fn has_remark(realserver: &Realserver) -> bool {
    realserver.state != RealserverState::Up || realserver.reason_kind != ReasonKind::ChecksPass
}

/// Whether the reason replaces the result of the check.
fn reason_quotes_check(realserver: &Realserver) -> bool {
    realserver.reason_kind == ReasonKind::QuotesCheck
}

/// Describes a check that ended in the second half of its timeout.
fn slowness(check: &Check) -> Option<String> {
    let timeout = check.timeout_seconds?;
    let is_slow = (timeout / 2.0..timeout).contains(&check.seconds);
    is_slow.then(|| format!("slow: {} of {}", duration(check.seconds), duration(timeout)))
}

fn is_slow(realserver: &Realserver) -> bool {
    realserver.state == RealserverState::Up && realserver.check.as_deref().and_then(slowness).is_some()
}
