//! The title of the status: whether clients are served, what has happened, and what the next failure would do.
//!
//! Without services, `floating` writes the first sentences.

mod floating;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use failover::NoQuorumPolicy;
use jiff::{SignedDuration, Timestamp};
use support::format::short_age;

use super::cluster::{Cluster, Node, NodeState};
use super::delivery::{Deliveries, Delivery, possible_owners};
use super::redundancy;
use super::wording::{Level, clause, joined, names};
use super::{RealserverState, Status, Vip};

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
        let services =
            by_delivery(status.services.iter().map(|service| (deliveries.of(service), &*service.name)));
        let vip_names =
            status.vips.iter().map(|vip| &*vip.name).chain(status.routed_vips.iter().map(|vip| &*vip.name));
        let vips = by_delivery(vip_names.map(|name| (deliveries.of_vip(name), name)));

        let mut sentences = if services.is_empty() {
            floating::sentences(status, &deliveries, describe(&vips, "VIP", Predicate::of_vips))
        } else {
            describe(&services, "service", Predicate::of_services)
        };
        if status.is_witness() {
            sentences.push("This witness does not know the state of services.".to_owned());
        } else if sentences.is_empty() {
            let text =
                if status.snapshot == 0 { "lvsd is starting." } else { "No service is offered to clients." };
            sentences.push(text.to_owned());
        }

        // A director that is cut off cannot tell whether nodes and realservers have failed.
        let cut_off = status.cluster.as_ref().and_then(|cluster| cluster.cut_off);
        if let Some(cluster) = &status.cluster
            && let Some(cut_off) = cut_off
        {
            let state = if cluster.quorate { "is cut off" } else { "is cut off, and has no quorum" };
            sentences.push(format!("This director {state}: {}.", cut_off.reason()));
            sentences.extend(quorum_effect(status, cluster, &deliveries));
        } else if let Some(cluster) = &status.cluster
            && !cluster.quorate
        {
            sentences.push(format!("There is no quorum: {}.", quorum_reason(cluster)));
            sentences.extend(quorum_effect(status, cluster, &deliveries));
        } else {
            // Without services, the first sentences are already about the VIPs.
            if !services.is_empty()
                && let Some(unowned) = vips.get(&Delivery::Unreachable)
            {
                sentences.push(format!("No director answers for {}.", names(unowned)));
            }
            sentences.extend(foreign_vips(status));
            if !services.is_empty() {
                sentences.extend(failing_monitors(status));
            }
            if let Some(cluster) = &status.cluster {
                sentences.extend(failures_and_moves(status, cluster, now));
            }
        }
        if cut_off.is_none() {
            sentences.extend(realservers(status));
        }

        // `Delivery` sorts from best to worst.
        let worst = services.keys().last().or_else(|| vips.keys().last());
        let mut level = worst.map_or(Level::Note, |delivery| delivery.level());
        if services.is_empty() && status.vips.iter().any(|vip| vip.failing_monitor().is_some()) {
            level = Level::Bad;
        }
        let mut sentences = sentences.into_iter();
        Self {
            level,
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

/// What the title says about a group of services or VIPs.
pub(super) struct Predicate {
    /// The words for one object, and for several.
    pub(super) forms: [&'static str; 2],
    /// The words after "No service", for a negative statement about all objects. "All services are not served" would be ambiguous.
    after_no: Option<&'static str>,
}

impl Predicate {
    const fn new(singular: &'static str, plural: &'static str) -> Self {
        Self { forms: [singular, plural], after_no: None }
    }

    pub(super) const fn of_services(delivery: Delivery) -> Self {
        match delivery {
            Delivery::Served => Self::new("is served", "are served"),
            Delivery::Doubtful => Self::new("may be failing", "may be failing"),
            Delivery::Fallback => Self::new("has only its fallback", "have only their fallbacks"),
            Delivery::Unknown => Self {
                forms: ["is not served by this director", "are not served by this director"],
                after_no: Some("is served by this director"),
            },
            Delivery::Unreachable | Delivery::Down | Delivery::NotOffered => {
                Self { forms: ["is not served", "are not served"], after_no: Some("is served") }
            }
        }
    }

    const fn of_vips(delivery: Delivery) -> Self {
        match delivery {
            Delivery::Served => Self::new("has a director", "have a director"),
            Delivery::Unknown => Self::new("has no known director", "have no known director"),
            _ => Self::new("has no director", "have no director"),
        }
    }
}

/// One sentence for each group, the worst first. Served objects are mentioned only if there are no others.
fn describe(groups: &Groups<'_>, noun: &str, predicate: fn(Delivery) -> Predicate) -> Vec<String> {
    let total: usize = groups.values().map(Vec::len).sum();
    let mut sentences = Vec::new();
    for (&delivery, group) in groups.iter().rev() {
        if delivery == Delivery::Served && groups.len() > 1 {
            continue;
        }
        let Predicate { forms: [singular, plural], after_no } = predicate(delivery);
        let count = group.len();
        let sentence = if total == 1 {
            format!("The {noun} {} {singular}.", names(group))
        } else if count == 1 {
            format!("1 of {total} {noun}s {singular}: {}.", names(group))
        } else if count < total {
            format!("{count} of {total} {noun}s {plural}: {}.", names(group))
        } else if let Some(after_no) = after_no {
            format!("No {noun} {after_no}.")
        } else if count == 2 {
            format!("Both {noun}s {plural}.")
        } else {
            format!("All {total} {noun}s {plural}.")
        };
        sentences.push(sentence);
    }
    sentences
}

fn node_names(cluster: &Cluster, test: impl Fn(&Node) -> bool) -> Vec<&str> {
    cluster.nodes.iter().filter(|node| test(node)).map(|node| &*node.name).collect()
}

/// Why there is no quorum. A minority cannot tell dead nodes from a broken network.
pub(super) fn quorum_reason(cluster: &Cluster) -> String {
    if cluster.voters == Some(0) {
        return "this node does not know the voters yet".to_owned();
    }
    let mut silent = node_names(cluster, |node| node.voter && !node.state.is_heard());
    silent.extend(cluster.missing_voters.iter().map(String::as_str));
    match clause(&silent, ["is not heard", "are not heard"]) {
        Some(silent) if cluster.votes < cluster.votes_needed => silent,
        _ => "the nodes have not elected a leader yet".to_owned(),
    }
}

/// What a node without a quorum cannot know about the other nodes.
pub(super) fn quorum_effect(
    status: &Status,
    cluster: &Cluster,
    deliveries: &Deliveries<'_>,
) -> Option<String> {
    if cluster.quorum_rule().policy != NoQuorumPolicy::Stop {
        let owns_vips = status.vips.iter().any(|vip| vip.mine);
        return owns_vips.then(|| "Another director may answer for the same VIPs.".to_owned());
    }

    let is_unknown =
        |vip: &&Vip| vip.unmanaged_at.is_none() && deliveries.of_vip(&vip.name) == Delivery::Unknown;
    let unknown: Vec<_> = status.vips.iter().filter(is_unknown).map(|vip| &*vip.name).collect();
    if unknown.is_empty() || cluster.votes >= cluster.votes_needed {
        return None;
    }
    let noun = if unknown.len() == 1 { "VIP" } else { "VIPs" };
    Some(format!("Unless other nodes still have a quorum, no client reaches the {noun} {}.", names(&unknown)))
}

/// Names the directors that may have the VIPs which have no owner in the cluster.
fn foreign_vips(status: &Status) -> Option<String> {
    let cluster = status.cluster.as_ref()?;
    let vips = || status.vips.iter().filter(|vip| possible_owners(cluster, vip).next().is_some());
    let directors: Vec<_> = possible_owners(cluster, vips().next()?).collect();
    let vip_names: Vec<_> = vips().map(|vip| &*vip.name).collect();
    Some(format!("{} may still answer for {}.", names(&directors), names(&vip_names)))
}

/// Sentences about absent nodes, moved VIPs and the remaining redundancy.
fn failures_and_moves(status: &Status, cluster: &Cluster, now: Timestamp) -> impl Iterator<Item = String> {
    let in_state = |state, predicate| clause(&node_names(cluster, |node| node.state == state), predicate);
    let has_failed_over = |vip: &&Vip| {
        cluster.nodes.iter().any(|node| node.state == NodeState::Dead && vip.failed_over_from(node))
    };
    let (failed_over, other_vips): (Vec<_>, Vec<_>) = status.vips.iter().partition(has_failed_over);
    let absences_and_moves = [
        in_state(NodeState::Unknown, ["is not heard", "are not heard"]),
        in_state(NodeState::Left, ["was stopped", "were stopped"]),
        in_state(NodeState::Standby, ["is in standby", "are in standby"]),
        latest_move(other_vips, now),
    ];
    let sentences = [
        deaths(cluster, &failed_over, now),
        joined(absences_and_moves, "; "),
        redundancy_warning(status, cluster).map(str::to_owned),
    ];
    sentences.into_iter().flatten().map(|sentence| sentence + ".")
}

/// Names the VIPs with a monitor that fails on their owner.
fn failing_monitors(status: &Status) -> Option<String> {
    let failing = status.vips.iter().filter(|vip| vip.failing_monitor().is_some());
    let failing: Vec<_> = failing.map(|vip| vip.name.as_str()).collect();
    clause(&failing, ["fails a monitor on its owner.", "fail monitors on their owners."])
}

/// Says which nodes have died, and where their VIPs have moved.
fn deaths(cluster: &Cluster, failed_over: &[&Vip], now: Timestamp) -> Option<String> {
    if let Some(pair) = cluster.pair.as_ref().filter(|pair| pair.divided) {
        return Some(format!("{} runs, but its heartbeats are lost", pair.partner));
    }
    let is_dead = |node: &Node| node.state == NodeState::Dead;
    let last_death = cluster.nodes.iter().filter(|node| is_dead(node)).map(|node| node.since).max()?;
    let died = clause(&node_names(cluster, is_dead), ["died", "died, the last"])?;
    let moved = moves(failed_over).map_or_default(|moves| format!(", and {moves}"));
    Some(format!("{died} {} ago{moved}", short_age(now, last_death)))
}

/// Describes the latest move among these VIPs, if it is recent.
fn latest_move(mut vips: Vec<&Vip>, now: Timestamp) -> Option<String> {
    vips.retain(|vip| vip.has_moved() && now.duration_since(vip.since) < RECENT);
    let latest = vips.iter().map(|vip| vip.since).max()?;
    vips.retain(|vip| latest.duration_since(vip.since) < SAME_MOVE);
    Some(format!("{} {} ago", moves(&vips)?, short_age(now, latest)))
}

/// Says where VIPs have moved. `None` without VIPs.
pub(super) fn moves(vips: &[&Vip]) -> Option<String> {
    let owners: BTreeSet<_> = vips.iter().filter_map(|vip| vip.owner.as_deref()).collect();
    let vips: Vec<_> = vips.iter().map(|vip| &*vip.name).collect();
    Some(format!("{} to {}", clause(&vips, ["moved"; 2])?, names(&Vec::from_iter(owners))))
}

/// Warns if a cluster with a quorum has used up its redundancy.
fn redundancy_warning(status: &Status, cluster: &Cluster) -> Option<&'static str> {
    if status.vips.iter().all(|vip| vip.owner.is_none()) {
        return None;
    }
    let has_spare = cluster.nodes.iter().any(|node| !node.voter && node.state.is_heard());
    let rule = cluster.quorum_rule();
    let all_vips_need_quorum = !rule.keeps_without_majority()
        && status.routed_vips.is_empty()
        && status.vips.iter().all(|vip| vip.unmanaged_at.is_none());
    let active = cluster.directors().filter(|node| redundancy::is_active(node));
    let is_last_director = active.count() == 1 && cluster.directors().count() > 1;
    let needs_every_vote = redundancy::needs_every_vote(cluster);

    if cluster.votes < cluster.votes_needed && rule.acquires_without_majority() {
        Some("Without a majority, another director may answer for the same VIPs")
    } else if let Some(pair) = &cluster.pair {
        (is_last_director && !pair.divided).then_some("No other director can take over")
    } else if needs_every_vote && all_vips_need_quorum && !has_spare {
        Some("One more failure stops all VIPs")
    } else if needs_every_vote {
        Some("One more failure of a voter ends the majority")
    } else if is_last_director {
        Some("No other director can take over")
    } else {
        None
    }
}

fn realservers(status: &Status) -> Option<String> {
    let mut down = 0;
    let mut draining = 0;
    let mut disabled = 0;
    for realserver in status.services.iter().flat_map(|service| &service.realservers) {
        match realserver.state {
            _ if realserver.has_failed() => down += 1,
            RealserverState::Draining => draining += 1,
            RealserverState::Disabled => disabled += 1,
            _ => {}
        }
    }

    let phrase = |count: usize, predicate| match count {
        0 => None,
        1 => Some(format!("1 realserver is {predicate}")),
        _ => Some(format!("{count} realservers are {predicate}")),
    };
    let phrases = [phrase(down, "down"), phrase(draining, "draining"), phrase(disabled, "disabled")];
    joined(phrases, "; ").map(|sentence| sentence + ".")
}

#[cfg(test)]
mod tests;
