//! Dampening of the connectivity (ping hosts and realservers reached) and of the coverage and reachability of VIPs, by which the DC ranks
//! nodes.
//!
//! Nodes notice the same failure at different times. So a VIP's owner is ranked by its best connectivity within the last `dampen`, and the
//! other nodes by their worst. A failure that all nodes notice within `dampen` moves no VIP, and a node that has just lost connectivity
//! takes no VIP from an owner that still has connectivity.
//!
//! An owner that is [cut off](crate::Evidence::CutOff) has proof that the others do not share its loss, which therefore counts at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::env::Env;
use super::membership::NodeReport;
use crate::boot_time::BootTime;
use crate::coverage::{Coverage, Deficit};
use crate::guard::Guard;
use crate::reachability::{Reachabilities, Reachability};
use crate::types::{Connectivity, NodeId};

/// The recent connectivity of each node.
#[derive(Debug, Default)]
pub(super) struct Reach(BTreeMap<NodeId, NodeReach>);

#[derive(Clone, Debug, Default)]
struct NodeReach {
    latest: Sample,
    /// The node's earlier reports within the dampening period, each with the time at which it was replaced.
    earlier: BTreeMap<Sample, BootTime>,
    /// The best and the worst values in `latest` and `earlier`.
    best: Sample,
    worst: Sample,
    /// When the node stopped hearing a majority of the nodes.
    minority_since: Option<BootTime>,
}

/// What a node reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample {
    pub(super) connectivity: Connectivity,
    pub(super) coverage: Vec<Coverage>,
    pub(super) reachability: Reachabilities,
}

/// Chooses the better or the worse of two values of each kind.
struct Choice {
    count: fn(u8, u8) -> u8,
    deficit: fn(Deficit, Deficit) -> Deficit,
    reachability: fn(Reachability, Reachability) -> Reachability,
}

const BEST: Choice = Choice { count: u8::max, deficit: Deficit::min, reachability: Reachability::best };
const WORST: Choice = Choice { count: u8::min, deficit: Deficit::max, reachability: Reachability::worst };

impl Sample {
    fn of(report: &NodeReport<'_>) -> Self {
        let Some(status) = report.status else { return Self::default() };
        Self {
            connectivity: status.connectivity,
            coverage: status.coverage.clone(),
            reachability: status.reachability.clone(),
        }
    }

    /// Combines two samples value by value.
    fn merge(&self, other: &Self, choice: &Choice) -> Self {
        let Choice { count, deficit, reachability } = *choice;
        let vips: BTreeSet<_> =
            self.coverage.iter().chain(&other.coverage).map(|coverage| coverage.vip).collect();
        let coverage = vips.into_iter().map(|vip| {
            let mut merged = Coverage::find(&self.coverage, vip, self.connectivity.realservers);
            let other_coverage = Coverage::find(&other.coverage, vip, other.connectivity.realservers);
            merged.realservers = count(merged.realservers, other_coverage.realservers);
            for (merged_deficit, other_deficit) in merged.deficits.iter_mut().zip(other_coverage.deficits) {
                *merged_deficit = deficit(*merged_deficit, other_deficit);
            }
            merged
        });
        let connectivity = Connectivity {
            pings: count(self.connectivity.pings, other.connectivity.pings),
            realservers: count(self.connectivity.realservers, other.connectivity.realservers),
        };
        let reachability = self.reachability.merge(&other.reachability, reachability);
        Self { connectivity, coverage: coverage.collect(), reachability }
    }
}

impl Reach {
    /// A new cluster leader (DC) starts from the present state, so no VIP moves because of the election.
    pub(super) fn new(reports: &[NodeReport<'_>]) -> Self {
        let node = |latest: Sample| NodeReach {
            best: latest.clone(),
            worst: latest.clone(),
            latest,
            ..NodeReach::default()
        };
        Self(reports.iter().map(|report| (report.node, node(Sample::of(report)))).collect())
    }

    pub(super) fn update(&mut self, env: &Env, reports: &[NodeReport<'_>]) {
        for report in reports {
            let node = self.0.entry(report.node).or_default();
            let before = std::mem::replace(&mut node.latest, Sample::of(report));
            let is_changed = before != node.latest;
            if is_changed {
                node.earlier.insert(before, env.now);
            }
            let count = node.earlier.len();
            node.earlier.retain(|_, until| *until + dampen(env) > env.now);
            let has_expired_samples = node.earlier.len() < count;
            if is_changed || has_expired_samples {
                let merged = |choice: &Choice| {
                    node.earlier.keys().fold(node.latest.clone(), |all, sample| all.merge(sample, choice))
                };
                node.best = merged(&BEST);
                node.worst = merged(&WORST);
                if !env.settings.dampens_lost_network && node.latest.reachability.has_evidence() {
                    let latest = &node.latest.reachability;
                    node.best.reachability =
                        node.best.reachability.merge(latest, Reachability::unless_cut_off);
                }
            }
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Registers whether a node hears a majority of the nodes.
    pub(super) fn update_majority(&mut self, env: &Env, node: NodeId, has_majority: bool) {
        if let Some(node) = self.0.get_mut(&node) {
            node.minority_since = (!has_majority).then(|| node.minority_since.unwrap_or(env.now));
        }
    }

    /// Whether a node hears no majority, and so gets no leases. An owner has a grace period of `deadtime`: its lease can last that long,
    /// and a node that has just started takes a moment to hear its peers.
    pub(super) fn is_minority(&self, env: &Env, node: NodeId, owner: Option<NodeId>) -> bool {
        let grace = if owner == Some(node) { env.settings.deadtime } else { Duration::ZERO };
        let since = self.0.get(&node).and_then(|node| node.minority_since);
        since.is_some_and(|since| since + grace <= env.now) && env.guards(Guard::Majority)
    }

    /// The connectivity by which `node` is ranked for the VIPs of `owner`: the owner's best recent value, and any other node's worst.
    /// Without a connected owner, the latest value applies.
    pub(super) fn get(&self, env: &Env, node: NodeId, owner: Option<NodeId>) -> Option<&Sample> {
        let NodeReach { latest, best, worst, .. } = self.0.get(&node)?;
        Some(match owner {
            None => latest,
            Some(owner) if owner != node && env.guards(Guard::LostConnectivity) => worst,
            Some(_) => best,
        })
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let dampen = dampen(env);
        let deadtime = env.settings.deadtime;
        let regained =
            self.0.values().flat_map(|node| node.earlier.values()).map(move |until| *until + dampen);
        regained
            .chain(self.0.values().filter_map(|node| node.minority_since).map(move |since| since + deadtime))
    }
}

fn dampen(env: &Env) -> Duration {
    if env.guards(Guard::Dampening) { env.settings.dampen } else { Duration::ZERO }
}
