//! Allocates VIPs to nodes, for the placements of the DC and for predictions.
//!
//! `Constraints` is the document with its names resolved, and `NodeFacts` is the current state of a node. `Constraints::allocate` is a pure
//! computation on both, without I/O or a clock. It takes each VIP after the VIPs that its colocations and orders refer to, and gives it to
//! the eligible node with the greatest `Priority`. An `Allocation` holds the result and explains it.
//!
//! Monitors, reachability, readiness, coverage and connectivity rank above the Pacemaker-style score, so a mere preference never moves a
//! VIP from a working owner to a node that serves less. A score of minus infinity makes a node ineligible. A reservation overrides the
//! ranking.

mod constraints;
mod priority;
mod scores;
mod standing;
#[cfg(test)]
mod tests;

use crate::reachability::Network;
use crate::score::Score;
use crate::types::{MAX_NODES, NodeId};
use crate::types::{Placement, PlacementReason, Placements, VipFault};

pub use constraints::{Constraints, Vip};
pub use priority::{Fitness, Priority};
pub use scores::{AllocationInput, NodeFacts, Readiness, Reason, ScoreTerm};
pub use standing::Standing;

/// Which node gets a VIP, and how all nodes compare.
#[derive(Debug)]
pub struct Allocation<'a> {
    pub vip: &'a Vip,
    pub owner: Option<NodeId>,
    /// The node that is chosen to own the VIP, which may be its current owner. `None` if no node gets the VIP.
    pub node: Option<NodeId>,
    /// The VIP stays on its owner, although other nodes may have a higher priority, because no node has connectivity.
    pub unconnected: bool,
    /// The priority of each node for the VIP, indexed by node id.
    pub candidates: &'a [Priority],
    constraints: &'a Constraints,
    index: usize,
    input: AllocationInput<'a>,
}

impl Constraints {
    /// Allocates each VIP after the VIPs that its constraints refer to. Returns the allocations mapped through `result`, in the order of
    /// the CIB document.
    ///
    /// `nodes` returns the node facts that apply to the VIPs of a given owner. While the cluster is `starting`, a VIP without an owner is
    /// not allocated until all eligible nodes have set up their services and checked the realservers. `may_preempt` returns whether a
    /// preferred node may take a VIP from a working owner.
    pub fn allocate<'a, T>(
        &'a self,
        nodes: impl Fn(Option<NodeId>) -> &'a [NodeFacts<'a>],
        owners: &[Option<NodeId>],
        starting: bool,
        mut may_preempt: impl FnMut(&Vip, NodeId) -> bool,
        mut result: impl FnMut(&Allocation<'_>) -> T,
    ) -> Vec<T> {
        let mut places = owners.to_vec();
        let mut counts = [0; MAX_NODES];
        let mut candidates = Vec::with_capacity(MAX_NODES);
        let mut results = Vec::with_capacity(self.vips.len());
        for &index in &self.sequence {
            let Some(vip) = self.vips.get(index) else { continue };
            let owner = owners.get(index).copied().flatten();
            let input = AllocationInput { nodes: nodes(owner), owners, places: &places };
            candidates.clear();
            candidates.extend(self.priorities(index, vip, input, counts));

            let mut allocation = Allocation {
                vip,
                owner,
                node: None,
                unconnected: false,
                candidates: &candidates,
                constraints: self,
                index,
                input,
            };
            match vip.reserved_for {
                Some(node) => allocation.node = Some(node),
                None => allocation.choose(starting),
            }
            if let Some(node) = allocation.preempted_by()
                && !may_preempt(vip, node)
            {
                allocation.node = owner;
            }

            let node = allocation.node;
            results.push((index, result(&allocation)));
            if let Some(place) = places.get_mut(index) {
                *place = node;
            }
            if let Some(count) = node.and_then(|node| counts.get_mut(node.index())) {
                *count += 1;
            }
        }

        results.sort_unstable_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// As the cluster leader (DC), decides which node owns each VIP. The placements are in the order of the VIP ids.
    pub(crate) fn place<'a>(
        &'a self,
        nodes: impl Fn(Option<NodeId>) -> &'a [NodeFacts<'a>],
        current: &Placements,
        starting: bool,
        may_preempt: impl FnMut(&Vip, NodeId) -> bool,
    ) -> Vec<Placement> {
        let owners: Vec<Option<NodeId>> = self.vips.iter().map(|vip| current.owner(vip.id)).collect();
        let mut placements = self.allocate(nodes, &owners, starting, may_preempt, |allocation| match current
            .get(allocation.vip.id)
        {
            Some(placement) if allocation.node.is_some() && allocation.node == allocation.owner => *placement,
            _ => Placement { vip: allocation.vip.id, owner: allocation.node, reason: allocation.reason() },
        });

        // A follower that moves with its leader has the same reason.
        for (index, (vip, owner)) in self.vips.iter().zip(&owners).enumerate() {
            let Some(leader_index) = vip.leader else { continue };
            let Some(leader) = placements.get(leader_index).copied() else { continue };
            let Some(follower) = placements.get_mut(index) else { continue };
            let were_together = owners.get(leader_index) == Some(owner);
            if were_together && follower.owner == leader.owner && follower.owner != *owner {
                follower.reason = leader.reason;
            }
        }
        placements.sort_unstable_by_key(|placement| placement.vip);
        placements
    }
}

impl<'a> Allocation<'a> {
    /// The summands of a node's placement score for the VIP, each with its reason.
    pub fn terms(&self, node: NodeId) -> impl Iterator<Item = ScoreTerm<'a>> + use<'a> {
        self.constraints.terms(self.index, node, &self.input)
    }

    /// Sets `node` and `unconnected`. `node` stays `None` if no node is eligible, or if an unowned VIP waits for nodes that start.
    fn choose(&mut self, starting: bool) {
        let eligible = || self.candidates.iter().filter(|candidate| candidate.is_eligible());
        let Some(best) = eligible().max() else { return };
        if starting
            && self.owner.is_none()
            && (eligible().any(|candidate| candidate.readiness < Readiness::Config) || self.awaits_monitors())
        {
            return;
        }

        let rank = |candidate: &Priority| {
            (
                candidate.fitness,
                candidate.isolated_vips,
                candidate.is_assignable,
                candidate.failing_monitors,
                candidate.readiness,
                candidate.standing,
            )
        };
        let best_ranked = || eligible().filter(|candidate| rank(candidate) == rank(best));
        let pings =
            |candidate: &Priority| self.input.nodes.get(candidate.node.0.index()).and_then(|node| node.pings);
        let unconnected = best_ranked().all(|candidate| pings(candidate) == Some(0))
            || best_ranked().all(|candidate| candidate.connectivity.realservers == 0)
            || self.owner.is_some_and(|owner| self.has_lost_network(owner));
        let may_stay =
            |candidate: &&Priority| candidate.is_owner && (candidate.moved || self.vip.moved_to.is_none());
        let staying_owner =
            if unconnected && !best.fitness.keeps { best_ranked().find(may_stay) } else { None };
        self.node = Some(staying_owner.unwrap_or(best).node.0);
        self.unconnected = staying_owner.is_some();
    }

    fn has_lost_network(&self, node: NodeId) -> bool {
        let Some(facts) = self.input.nodes.get(node.index()) else { return false };
        self.constraints.group(self.vip).any(|member| facts.reachability.of(member).network == Network::Lost)
    }

    /// Whether a director still lacks the first result of one of the VIP's monitors.
    fn awaits_monitors(&self) -> bool {
        self.candidates
            .iter()
            .flat_map(|candidate| self.terms(candidate.node.0))
            .any(|term| matches!(term.reason, Reason::NoResult { .. }))
    }

    /// The node that takes the VIP from a working owner by preference alone, if any.
    fn preempted_by(&self) -> Option<NodeId> {
        let owner = self.candidates.get(self.owner?.index())?;
        let node = self.node.filter(|node| *node != owner.node.0)?;
        let works = owner.is_eligible() && owner.readiness == Readiness::Ready;
        (works && self.reason() == PlacementReason::Preferred).then_some(node)
    }

    /// Why the VIP gets another owner.
    fn reason(&self) -> PlacementReason {
        let Some(to) = self.node else {
            return self.vip.awaits.map_or(PlacementReason::NoCandidate, PlacementReason::Left);
        };
        let Some(from) = self.owner else { return PlacementReason::Unowned };
        if !self.input.nodes.get(from.index()).is_some_and(|node| node.state.is_heard()) {
            return PlacementReason::Dead(from);
        }

        let obstacles = self.terms(from).filter(|term| term.score == Score::NEG_INFINITY);
        let mut reasons = obstacles.filter_map(|term| match term.reason {
            Reason::Undeclared | Reason::Witness => Some(PlacementReason::NoCandidate),
            Reason::Left => Some(PlacementReason::Left(from)),
            Reason::Standby | Reason::NoVote => Some(PlacementReason::Standby(from)),
            Reason::Fault(fault) => Some(PlacementReason::Fault(from, fault)),
            Reason::MonitorFails { .. } | Reason::NoResult { .. } => {
                Some(PlacementReason::Fault(from, VipFault::Monitor))
            }
            _ => None,
        });
        if let Some(reason) = reasons.next() {
            return reason;
        }
        if self.vip.moved_to == Some(to) {
            return PlacementReason::Moved;
        }

        let old_priority = self.candidates.get(from.index());
        let new_priority = self.candidates.get(to.index());
        if let Some(old) = old_priority
            && let Some(new) = new_priority
        {
            // The counts are wrapped in `Reverse`, so the lesser node has more faults.
            if old.fitness.faulty_followers < new.fitness.faulty_followers {
                return PlacementReason::Fault(from, VipFault::Follower);
            }
            let has_failed = old.fitness.takeover < new.fitness.takeover || old.standing < new.standing;
            if has_failed || (!old.is_assignable && new.is_assignable) {
                return PlacementReason::Fault(from, VipFault::FailedTooOften);
            }
            if old.failing_monitors < new.failing_monitors {
                return PlacementReason::Fault(from, VipFault::Monitor);
            }
        }

        let connectivity = |priority: &Priority| {
            (priority.serves, priority.isolated_vips, priority.services, priority.connectivity)
        };
        if old_priority.map(connectivity) < new_priority.map(connectivity) {
            PlacementReason::Connectivity(from)
        } else {
            PlacementReason::Preferred
        }
    }
}

/// The part of a configuration digest that depends only on the file, and not on the realservers that were found by host name.
#[must_use]
pub const fn file_digest(config: u64) -> u64 {
    config & u32::MAX as u64
}

/// The most common configuration digest among the `heard` nodes. A tie goes to the most common digest among all `known` nodes, and then to
/// the cluster leader's digest.
#[must_use]
pub fn majority_config(heard: &[u64], known: &[u64], of_dc: Option<u64>) -> Option<u64> {
    let count = |digests: &[u64], digest: u64| digests.iter().filter(|other| **other == digest).count();
    heard
        .iter()
        .copied()
        .max_by_key(|digest| (count(heard, *digest), count(known, *digest), Some(*digest) == of_dc, *digest))
}
