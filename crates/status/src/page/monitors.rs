//! The monitors of all VIPs. Without services, the overview shows them in place of the table of services.

use askama::Template;

use super::context::Context;
use super::limits::{Limited, short, worst};
use crate::filter::Filter;
use crate::wording::Level;
use crate::{Vip, VipMonitor};

const MAX_ROWS: usize = 50;

#[derive(Template)]
#[template(path = "page/monitors.html")]
pub(super) struct Monitors<'a> {
    rows: Limited<Row<'a>>,
    has_monitors: bool,
}

struct Row<'a> {
    vip: &'a Vip,
    monitor: &'a VipMonitor,
    /// The result on each director.
    results: Vec<(Level, String)>,
}

impl<'a> Monitors<'a> {
    pub(super) fn new(cx: &Context<'a>, filter: &Filter) -> Self {
        let status = cx.status;
        let mut directors: Vec<_> = cx.directors().map(|node| node.name.as_str()).collect();
        if directors.is_empty() {
            directors.push(&status.node);
        }

        let mut rows = Vec::new();
        for vip in &status.vips {
            for monitor in vip.monitors.iter().filter(|monitor| filter.matches(&[&vip.name, &monitor.name])) {
                let results = directors.iter().map(|node| result(vip, monitor, node)).collect();
                rows.push(Row { vip, monitor, results });
            }
        }
        Self {
            rows: worst(rows, MAX_ROWS, |row| cx.deliveries.level(row.vip)),
            has_monitors: status.vips.iter().any(|vip| !vip.monitors.is_empty()),
        }
    }
}

fn result(vip: &Vip, monitor: &VipMonitor, node: &str) -> (Level, String) {
    let is_owner = vip.owner.as_deref() == Some(node);
    let (level, word) = if monitor.passes_on.iter().any(|other| other == node) {
        (Level::Good, "passes")
    } else if !monitor.fails(node) {
        (Level::Note, if monitor.owner_only && !is_owner { "not needed" } else { "unknown" })
    } else if is_owner {
        (Level::Bad, "fails")
    } else if monitor.owner_only {
        (Level::Warn, "has failed")
    } else if monitor.is_stateful() {
        (Level::Note, "fails")
    } else {
        (Level::Warn, "fails")
    };
    (level, format!("{word} on {node}"))
}
