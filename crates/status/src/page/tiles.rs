//! The key figures at the top of the overview.

use std::collections::BTreeMap;

use super::context::Context;
use crate::Service;
use crate::charts::{amount, new_connections, open_connections};
use crate::cluster::{Cluster, NodeState};
use crate::delivery::{Delivery, Shown};
use crate::wording::Level;

pub(super) struct Tile {
    pub(super) title: &'static str,
    pub(super) link: &'static str,
    pub(super) value: String,
    /// The words after the value.
    pub(super) unit: String,
    pub(super) note: String,
    /// `None` for a figure that is neither good nor bad.
    pub(super) level: Option<Level>,
}

pub(super) fn tiles(cx: &Context<'_>) -> Vec<Tile> {
    if !cx.has_services() {
        return vips(cx).into_iter().chain([directors(cx)]).collect();
    }
    vec![services(cx), realservers(cx), directors(cx), traffic(cx)]
}

/// A service, realserver, VIP or director that a tile counts.
struct CountedObject {
    is_working: bool,
    level: Level,
    state: &'static str,
}

/// A tile such as "38 of 40 up", with the note "1 down, 1 draining".
fn count(
    title: &'static str,
    link: &'static str,
    word: &str,
    objects: impl Iterator<Item = CountedObject>,
) -> Tile {
    let mut working = 0;
    let mut total = 0;
    let mut notable = BTreeMap::new();
    for CountedObject { is_working, level, state } in objects {
        total += 1;
        if is_working {
            working += 1;
        }
        if level != Level::Good {
            *notable.entry((level, state)).or_insert(0) += 1;
        }
    }

    // The keys sort by level, so the worst state is the last. The note names it first.
    let worst_level = notable.keys().next_back().map_or(Level::Good, |(level, _)| *level);
    let notes: Vec<_> = notable.iter().rev().map(|((_, state), count)| format!("{count} {state}")).collect();
    Tile {
        title,
        link,
        value: working.to_string(),
        unit: format!("of {total} {word}"),
        note: if notes.is_empty() { "no faults".to_owned() } else { notes.join(", ") },
        level: Some(worst_level),
    }
}

fn services(cx: &Context<'_>) -> Tile {
    let offered = cx.status.services.iter().filter_map(|service| {
        let delivery = cx.deliveries.of(service);
        if delivery == Delivery::NotOffered {
            return None;
        }
        let Shown { level, state, .. } = cx.deliveries.shown(service);
        Some(CountedObject { is_working: delivery == Delivery::Served, level, state })
    });
    count("Services", "/services", "served", offered)
}

fn vips(cx: &Context<'_>) -> Option<Tile> {
    let vips = cx.status.vips.iter().map(|vip| {
        let level = cx.deliveries.level(vip);
        let state = if vip.failing_monitor().is_some() { "with a failing monitor" } else { "not reachable" };
        CountedObject { is_working: level == Level::Good, level, state }
    });
    (!cx.status.vips.is_empty()).then(|| count("VIPs", "/cluster", "working", vips))
}

fn realservers(cx: &Context<'_>) -> Tile {
    let configured = cx.status.services.iter().flat_map(Service::configured);
    let realservers = configured.map(|realserver| {
        let level = realserver.level();
        let state = if realserver.other_role { "in another role" } else { realserver.state.into_str() };
        CountedObject { is_working: level == Level::Good, level, state }
    });
    count("Realservers", "/services", "up", realservers)
}

fn directors(cx: &Context<'_>) -> Tile {
    let directors = cx.status.cluster.iter().flat_map(|cluster| {
        cluster.directors().map(|node| CountedObject {
            is_working: node.state == NodeState::Online,
            level: node.level(),
            state: cluster.state_of(node),
        })
    });
    let tile = count("Directors", "/cluster", "online", directors);
    match &cx.status.cluster {
        None => Tile {
            value: "1".into(),
            unit: "standalone".into(),
            note: "no failover".into(),
            level: None,
            ..tile
        },
        Some(cluster) if !cluster.quorate || tile.level == Some(Level::Good) => {
            let (level, note) = quorum(cluster);
            Tile { note, level: Some(level), ..tile }
        }
        Some(_) => tile,
    }
}

/// A quorum is good only while no node is lost, including witnesses.
pub(super) fn quorum(cluster: &Cluster) -> (Level, String) {
    let (level, word) = cluster.quorum();
    match cluster.nodes.iter().filter(|node| node.level() == Level::Bad).count() {
        0 => (level, word.to_owned()),
        lost => (level.max(Level::Warn), format!("{word}, {lost} silent")),
    }
}

fn traffic(cx: &Context<'_>) -> Tile {
    let services = &cx.status.services;
    let (level, note) = match cx.old_counters() {
        Some(age) => (Some(Level::Warn), format!("counters {age} old")),
        None => {
            (None, format!("{} open {}", amount(services.iter().map(open_connections).sum()), cx.scope()))
        }
    };
    Tile {
        title: "Traffic",
        link: "#traffic",
        value: new_connections(services),
        unit: "conn/s".to_owned(),
        note,
        level,
    }
}
