//! The title of the status: whether clients are served, what has happened, and what the next failure would do.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::{SignedDuration, Timestamp};

use super::cluster::{Cluster, Node, NodeState};
use super::delivery::{Deliveries, Delivery, possible_owners};
use super::wording::{Level, clause, joined, names};
use super::{RealserverState, Status, Vip};
use crate::support::format::short_age;

/// The most sentences after the first.
const MAX_DETAILS: usize = 4;
/// How long the title mentions a move of a VIP whose previous owner is alive.
const RECENT: SignedDuration = SignedDuration::from_mins(15);
/// The title gives one age, so it names only the VIPs that moved within this time before the latest move.
const SAME_MOVE: SignedDuration = SignedDuration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    /// The level of `clients`. It can be good while the director's health is not.
    pub level: Level,
    /// A sentence that says whether clients are served.
    pub clients: String,
    /// Further sentences, the most important first.
    pub details: Vec<String>,
}

impl Headline {
    #[must_use]
    pub fn of(status: &Status, now: Timestamp) -> Self {
        let deliveries = Deliveries::new(status);
        let services = by_delivery(status.services.iter().map(|it| (deliveries.of(it), &*it.name)));
        let vips =
            status.vips.iter().map(|it| &*it.name).chain(status.routed_vips.iter().map(|it| &*it.name));
        let vips = by_delivery(vips.map(|name| (deliveries.of_vip(name), name)));
        let own = status.cluster.as_ref().and_then(|cluster| cluster.node(&status.node));
        let is_witness = own.is_some_and(|node| node.role == "witness");

        let mut sentences = if services.is_empty() {
            describe(&vips, "VIP", vip_predicate)
        } else {
            describe(&services, "service", predicate)
        };
        let worst = services.keys().last().or_else(|| vips.keys().last());
        if is_witness {
            sentences.push("This witness does not know the state of services.".to_owned());
        } else if sentences.is_empty() {
            let text =
                if status.snapshot == 0 { "lvsd is starting." } else { "No service is offered to clients." };
            sentences.push(text.to_owned());
        }
        if let Some(cluster) = status.cluster.as_ref().filter(|it| !it.quorate) {
            sentences.push(format!("There is no quorum: {}.", quorum_reason(cluster)));
            sentences.extend(quorum_effect(status, cluster, &deliveries));
        } else {
            let unowned = vips.get(&Delivery::Unreachable).filter(|_| !services.is_empty());
            sentences.extend(unowned.map(|vips| format!("No director answers for {}.", names(vips))));
            sentences.extend(foreign_vips(status));
            sentences.extend(status.cluster.iter().flat_map(|it| failures_and_moves(status, it, now)));
        }
        sentences.extend(realservers(status));
        let mut sentences = sentences.into_iter();
        Self {
            level: worst.map_or(Level::Note, |it| it.level()),
            clients: sentences.next().unwrap_or_default(),
            details: sentences.take(MAX_DETAILS).collect(),
        }
    }
}

impl fmt::Display for Headline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clients)?;
        self.details.iter().try_for_each(|detail| write!(f, " {detail}"))
    }
}

/// The names of services or VIPs, by what their clients get.
type Groups<'a> = BTreeMap<Delivery, Vec<&'a str>>;

pub(super) fn by_delivery<'a>(all: impl Iterator<Item = (Delivery, &'a str)>) -> Groups<'a> {
    let mut groups = Groups::new();
    for (delivery, name) in all.filter(|(delivery, _)| *delivery != Delivery::NotOffered) {
        // Clients do not care whether the VIP or the realservers are missing.
        groups.entry(delivery.min(Delivery::Unreachable)).or_default().push(name);
    }
    groups
}

/// What is said about one service, and about several.
pub(super) const fn predicate(delivery: Delivery) -> [&'static str; 2] {
    match delivery {
        Delivery::Served => ["is served", "are served"],
        Delivery::Doubtful => ["may be failing"; 2],
        Delivery::Fallback => ["has only its fallback", "have only their fallbacks"],
        Delivery::Unknown => ["is not served by this director", "are not served by this director"],
        Delivery::Unreachable | Delivery::Down | Delivery::NotOffered => ["is not served", "are not served"],
    }
}

const fn vip_predicate(delivery: Delivery) -> [&'static str; 2] {
    match delivery {
        Delivery::Served => ["has a director", "have a director"],
        Delivery::Unknown => ["has no known director", "have no known director"],
        _ => ["has no director", "have no director"],
    }
}

/// One sentence for each group, the worst first. Served objects are mentioned only if there are no others.
fn describe(groups: &Groups<'_>, noun: &str, predicate: fn(Delivery) -> [&'static str; 2]) -> Vec<String> {
    let total: usize = groups.values().map(Vec::len).sum();
    let notable = groups.iter().rev().filter(|(it, _)| groups.len() == 1 || **it != Delivery::Served);
    let sentence = |(delivery, group): (&Delivery, &Vec<&str>)| {
        let [one, several] = predicate(*delivery);
        match (group.len(), one.strip_prefix("is not ")) {
            _ if total == 1 => format!("The {noun} {} {one}.", names(group)),
            (1, _) => format!("1 of {total} {noun}s {one}: {}.", names(group)),
            (count, _) if count < total => format!("{count} of {total} {noun}s {several}: {}.", names(group)),
            (_, Some(negated)) => format!("No {noun} is {negated}."),
            (2, _) => format!("Both {noun}s {several}."),
            _ => format!("All {total} {noun}s {several}."),
        }
    };
    notable.map(sentence).collect()
}

fn nodes(cluster: &Cluster, test: impl Fn(&Node) -> bool) -> Vec<&str> {
    cluster.nodes.iter().filter(|node| test(node)).map(|node| &*node.name).collect()
}

/// Why there is no quorum. A minority cannot tell dead nodes from a broken network.
pub(super) fn quorum_reason(cluster: &Cluster) -> String {
    let mut silent = nodes(cluster, |node| node.voter && !node.state.is_heard());
    silent.extend(cluster.missing_voters.iter().map(String::as_str));
    match clause(&silent, ["is not heard", "are not heard"]) {
        _ if cluster.voters == Some(0) => "this node does not know the voters yet".to_owned(),
        Some(silent) if cluster.votes < cluster.votes_needed => silent,
        _ => "the nodes have not elected a DC yet".to_owned(),
    }
}

/// What a node without a quorum cannot know about the other nodes.
pub(super) fn quorum_effect(
    status: &Status,
    cluster: &Cluster,
    deliveries: &Deliveries<'_>,
) -> Option<String> {
    let is_unknown =
        |vip: &&Vip| vip.unmanaged_at.is_none() && deliveries.of_vip(&vip.name) == Delivery::Unknown;
    let unknown: Vec<_> = status.vips.iter().filter(is_unknown).map(|vip| &*vip.name).collect();
    if cluster.policy == "stop" {
        (!unknown.is_empty() && cluster.votes < cluster.votes_needed).then(|| {
            let noun = if unknown.len() == 1 { "VIP" } else { "VIPs" };
            format!(
                "Unless other nodes still have a quorum, no client reaches the {noun} {}.",
                names(&unknown)
            )
        })
    } else {
        status
            .vips
            .iter()
            .any(|vip| vip.mine)
            .then(|| "Another director may answer for the same VIPs.".to_owned())
    }
}

/// Names the directors that may have the VIPs which have no owner in the cluster.
fn foreign_vips(status: &Status) -> Option<String> {
    let cluster = status.cluster.as_ref()?;
    let vips = || status.vips.iter().filter(|vip| possible_owners(cluster, vip).next().is_some());
    let directors: Vec<_> = possible_owners(cluster, vips().next()?).collect();
    let vips: Vec<_> = vips().map(|vip| &*vip.name).collect();
    Some(format!("{} may still answer for {}.", names(&directors), names(&vips)))
}

/// Sentences about failing monitors, absent nodes, moved VIPs and the remaining redundancy.
fn failures_and_moves(status: &Status, cluster: &Cluster, now: Timestamp) -> impl Iterator<Item = String> {
    let in_state = |state, predicate| clause(&nodes(cluster, |node| node.state == state), predicate);
    let dead = || cluster.nodes.iter().filter(|node| node.state == NodeState::Dead);
    let (failed_over, others): (Vec<_>, Vec<_>) =
        status.vips.iter().partition(|vip| dead().any(|node| vip.failed_over_from(node)));
    let deaths = dead().map(|node| node.since).max().and_then(|at| {
        let died = in_state(NodeState::Dead, ["died", "died, the last"])?;
        let moved = moves(&failed_over).map(|it| format!(", and {it}")).unwrap_or_default();
        Some(format!("{died} {} ago{moved}", short_age(now, at)))
    });
    let is_recent = |vip: &&Vip| vip.has_moved() && now.duration_since(vip.since) < RECENT;
    let mut recent: Vec<_> = others.into_iter().filter(is_recent).collect();
    let latest = recent.iter().map(|vip| vip.since).max();
    recent.retain(|vip| latest.is_some_and(|at| at.duration_since(vip.since) < SAME_MOVE));
    let moved = moves(&recent).zip(latest);
    let fails =
        |vip: &&Vip| vip.monitors.iter().any(|it| vip.owner.iter().any(|node| it.fails_on.contains(node)));
    let failing: Vec<_> = status.vips.iter().filter(fails).map(|vip| &*vip.name).collect();
    let absent = [
        in_state(NodeState::Unknown, ["is not heard", "are not heard"]),
        in_state(NodeState::Left, ["was stopped", "were stopped"]),
        in_state(NodeState::Standby, ["is in standby", "are in standby"]),
        moved.map(|(moved, at)| format!("{moved} {} ago", short_age(now, at))),
    ];
    let failing = clause(&failing, ["fails a monitor on its owner", "fail monitors on their owners"]);
    let sentences = [failing, deaths, joined(absent, "; "), margin(status, cluster).map(str::to_owned)];
    sentences.into_iter().flatten().map(|it| it + ".")
}

/// Says where VIPs have moved. `None` without VIPs.
pub(super) fn moves(vips: &[&Vip]) -> Option<String> {
    let owners: BTreeSet<_> = vips.iter().filter_map(|vip| vip.owner.as_deref()).collect();
    let vips: Vec<_> = vips.iter().map(|vip| &*vip.name).collect();
    Some(format!("{} to {}", clause(&vips, ["moved"; 2])?, names(&Vec::from_iter(owners))))
}

/// Warns if a cluster with a quorum has used up its redundancy.
fn margin(status: &Status, cluster: &Cluster) -> Option<&'static str> {
    if status.vips.iter().all(|vip| vip.owner.is_none()) {
        return None;
    }
    let lacks_voter =
        !cluster.missing_voters.is_empty() || cluster.nodes.iter().any(|it| it.voter && !it.state.is_heard());
    let has_spare = cluster.nodes.iter().any(|node| !node.voter && node.state.is_heard());
    let all_stop = cluster.policy == "stop"
        && cluster.tie_break.is_none()
        && status.routed_vips.is_empty()
        && status.vips.iter().all(|vip| vip.unmanaged_at.is_none());
    let active = cluster.directors().filter(|it| matches!(it.state, NodeState::Online | NodeState::Suspect));
    match cluster.votes.checked_sub(cluster.votes_needed) {
        None if cluster.tie_break.is_some() || cluster.policy == "ignore" => {
            Some("Without a majority, another director may answer for the same VIPs")
        }
        Some(0) if lacks_voter && all_stop && !has_spare => Some("One more failure stops all VIPs"),
        Some(0) if lacks_voter => Some("One more failure of a voter ends the majority"),
        _ if active.count() == 1 && cluster.directors().count() > 1 => {
            Some("No other director can take over")
        }
        _ => None,
    }
}

fn realservers(status: &Status) -> Option<String> {
    let (mut down, mut draining, mut disabled) = (0, 0, 0);
    for realserver in status.services.iter().flat_map(|service| &service.realservers) {
        match realserver.state {
            _ if realserver.has_failed() => down += 1,
            RealserverState::Draining => draining += 1,
            RealserverState::Disabled => disabled += 1,
            _ => {}
        }
    }
    let count = |count: usize, predicate| match count {
        0 => None,
        1 => Some(format!("1 realserver is {predicate}")),
        _ => Some(format!("{count} realservers are {predicate}")),
    };
    joined([count(down, "down"), count(draining, "draining"), count(disabled, "disabled")], "; ")
        .map(|it| it + ".")
}

#[cfg(test)]
mod tests;
