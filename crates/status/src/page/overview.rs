//! The overview: all that an operator needs on one screen.

use std::collections::BTreeMap;

use askama::Template;
use rustc_hash::FxHashSet;
use strum::VariantArray as _;
use support::events::Event;

use super::anchors::{Anchor, Omitted};
use super::cards::{Cards, Numbered, numbered};
use super::context::Context;
use super::events;
use super::limits::{Limited, long, short, worst};
use super::monitors::Monitors;
use super::plot::{Chart, Part};
use super::rows::{Expand, Rows};
use super::tiles::{Tile, tiles};
use crate::charts::{NEW, OPEN};
use crate::filter::Filter;
use crate::headline::Headline;
use crate::history::{Range, Window, pool_name};
use crate::wording::Level;
use crate::{RoutedVip, Vip};

const MAX_VIPS: usize = 8;
const MAX_EVENTS: usize = 5;
const MAX_FINDINGS: usize = 10;

#[derive(Template)]
#[template(path = "page/overview.html")]
pub(super) struct Overview<'a> {
    cx: &'a Context<'a>,
    range: Range,
    filter: Filter,
    headline: Headline,
    tiles: Vec<Tile>,
    cards: Cards<'a>,
    /// The problems that only other directors report, by director.
    elsewhere: Vec<(&'a str, Numbered<'a>)>,
    chart: Option<Chart>,
    rows: Rows<'a>,
    monitors: Monitors<'a>,
    vips: Limited<&'a Vip>,
    routed_vips: Limited<&'a RoutedVip>,
    events: Vec<&'a Event>,
}

impl<'a> Overview<'a> {
    pub(super) fn new(cx: &'a Context<'a>, filter: &str, range: Range) -> Self {
        let status = cx.status;
        let filter = Filter::new(filter);
        let window = cx.window(range);
        let is_filtered = !filter.is_empty();
        let is_listed = |event: &&Event| {
            if is_filtered { events::matches(event, &filter) } else { event.is_important() }
        };
        let expand = if is_filtered { Expand::All } else { Expand::NotUp };
        let has_chart = !is_filtered && cx.has_services();

        let mut elsewhere = Vec::new();
        if !is_filtered {
            for (node, problems) in status.problems_elsewhere() {
                elsewhere.push((node, numbered(&problems, &mut BTreeMap::new())));
            }
        }

        Self {
            cx,
            range,
            headline: Headline::of(status, cx.now),
            tiles: tiles(cx),
            cards: Cards::new(cx, |symptoms, title| {
                symptoms.iter().any(|symptom| filter.matches_problem(symptom)) || filter.matches(&[&title()])
            }),
            elsewhere,
            chart: has_chart.then(|| traffic(cx, &window)),
            rows: Rows::new(cx, &window, &filter, expand),
            monitors: Monitors::new(cx, &filter),
            vips: worst(&status.vips, MAX_VIPS, |vip| cx.deliveries.level(vip)),
            routed_vips: worst(&status.routed_vips, MAX_VIPS, |vip| cx.deliveries.of_vip(&vip.name).level()),
            events: cx.events.iter().filter(is_listed).take(MAX_EVENTS).collect(),
            filter,
        }
    }

    /// The released anchors that no other part of this page has.
    fn omitted(&self) -> Omitted<'a> {
        let mut present: FxHashSet<_> = self.events.iter().map(|event| Anchor::Event(event.id)).collect();
        for (service, realservers) in self.rows.shown() {
            present.extend([Anchor::Service(&service.name), Anchor::PathTo(&service.name)]);
            present.extend(
                realservers.iter().map(|realserver| Anchor::Realserver(&service.name, &realserver.name)),
            );
        }
        let routed = self.routed_vips.list.iter().map(|vip| &vip.name);
        for name in self.vips.list.iter().map(|vip| &vip.name).chain(routed) {
            present.extend([Anchor::Vip(name), Anchor::Path(name)]);
        }

        // The anchors of this director's problems have no node name.
        let local_problems = self.cards.list.iter().map(|(symptoms, _)| ("", symptoms));
        let peer_problems = self.elsewhere.iter().map(|(node, problems)| (*node, problems));
        for (node, problems) in local_problems.chain(peer_problems) {
            for &(number, problem) in &problems.list {
                present.insert(Anchor::Problem(node, &problem.object, number));
            }
        }
        Omitted::new(self.cx, &self.filter, present)
    }

    /// The title is green only if nothing needs attention, and red only if clients are not served.
    fn level(&self) -> Level {
        self.headline.level.max(self.cx.status.health.level().min(Level::Warn))
    }

    /// The new connections per second at all directors, as the scale of their bars.
    fn total_rate(&self) -> f64 {
        self.cx.directors().map(|node| node.traffic.connections_per_second).sum::<f64>().max(1.0)
    }
}

/// The new connections by service, or the open ones if the kernel has rounded all rates to 0.
fn traffic(cx: &Context<'_>, window: &Window<'_>) -> Chart {
    let chart = |metric, name: fn(&str) -> String| {
        let parts: Vec<_> =
            cx.status.services.iter().map(|service| Part::new(&service.name, name(&service.name))).collect();
        Chart::new(window, metric, &parts, |_| true).by("service")
    };
    let new = chart(NEW, str::to_owned);
    if !new.is_flat() {
        return new;
    }
    let open = chart(OPEN, pool_name);
    if open.is_flat() { new } else { open }
}
