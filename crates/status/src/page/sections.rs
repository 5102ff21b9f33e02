//! The pages that the navigation and the cards lead to: services, cluster, events, the configuration's history, and runbooks.

use askama::Template;
use strum::VariantArray as _;
use support::events::{Event, Kind};
use support::object::Object;

use super::context::Context;
use super::events;
use super::limits::{Limited, long, short, worst};
use super::plot::{Chart, Part};
use super::rows::{Expand, Rows};
use super::traffic::{self, VipPath};
use crate::charts::NEW;
use crate::filter::Filter;
use crate::history::{Range, node_name};
use crate::runbooks::{self, Runbook};
use crate::wording::Level;
use crate::{RoutedVip, Vip};

const MAX_VIPS: usize = 100;
const MAX_EVENTS: usize = 150;

#[derive(Template)]
#[template(path = "page/services.html")]
pub(super) struct ServicesPage<'a> {
    cx: &'a Context<'a>,
    rows: Rows<'a>,
}

impl<'a> ServicesPage<'a> {
    pub(super) fn new(cx: &'a Context<'a>, filter: &str) -> Self {
        Self { cx, rows: Rows::new(cx, &cx.window(Range::default()), &Filter::new(filter), Expand::All) }
    }
}

#[derive(Template)]
#[template(path = "page/cluster.html")]
pub(super) struct ClusterPage<'a> {
    cx: &'a Context<'a>,
    range: Range,
    chart: Chart,
    paths: Limited<VipPath<'a>>,
    vips: Limited<&'a Vip>,
    routed_vips: Limited<&'a RoutedVip>,
}

impl<'a> ClusterPage<'a> {
    pub(super) fn new(cx: &'a Context<'a>, range: Range) -> Self {
        let parts: Vec<_> = cx.directors().map(|node| Part::new(&node.name, node_name(&node.name))).collect();
        let chart = Chart::new(&cx.window(range), NEW, &parts, |event| {
            matches!(event.object, Object::Node(_) | Object::Vip(_))
                || matches!(event.kind, Kind::QuorumLost | Kind::QuorumGained)
        });
        Self {
            cx,
            range,
            chart: chart.by("director"),
            paths: traffic::paths(cx),
            vips: worst(&cx.status.vips, MAX_VIPS, |vip| cx.deliveries.level(vip)),
            routed_vips: worst(&cx.status.routed_vips, MAX_VIPS, |vip| vip.state.level()),
        }
    }
}

#[derive(Template)]
#[template(path = "page/events.html")]
pub(super) struct EventsPage<'a> {
    cx: &'a Context<'a>,
    events: Limited<&'a Event>,
}

impl<'a> EventsPage<'a> {
    pub(super) fn new(cx: &'a Context<'a>, filter: &str) -> Self {
        let filter = Filter::new(filter);
        let mut matching = cx.events.iter().filter(|event| events::matches(event, &filter));
        let list = matching.by_ref().take(MAX_EVENTS).collect();
        let more = matching.count();
        Self { cx, events: Limited { list, more } }
    }
}

#[derive(Template)]
#[template(path = "page/versions.html")]
pub(super) struct VersionsPage<'a> {
    pub(super) cx: &'a Context<'a>,
}

#[derive(Template)]
#[template(path = "page/runbook.html")]
pub(super) struct RunbookPage<'a> {
    pub(super) title: &'a str,
    pub(super) runbook: Option<&'a Runbook>,
}
