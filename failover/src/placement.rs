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
#[cfg(test)]
mod tests;

use crate::reachability::Network;
use crate::score::Score;
use crate::types::{MAX_NODES, NodeId};
use crate::types::{Placement, PlacementReason, Placements, VipFault};

pub use constraints::{Constraints, Vip};
pub use priority::{Fitness, Priority};
pub use scores::{AllocationInput, NodeFacts, Readiness, Reason, ScoreTerm};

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
            let nodes = nodes(owner);
            let input = AllocationInput { nodes, owners, places: &places };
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
        let mut placements =
            self.allocate(nodes, &owners, starting, may_preempt, |it| match current.get(it.vip.id) {
                Some(placement) if it.node.is_some() && it.node == it.owner => *placement,
                _ => Placement { vip: it.vip.id, owner: it.node, reason: it.reason() },
            });
        // A follower that moves with its leader has the same reason.
        for (index, (vip, owner)) in self.vips.iter().zip(&owners).enumerate() {
            let leader = vip.leader.filter(|leader| owners.get(*leader) == Some(owner));
            if let Some(leader) = leader.and_then(|leader| placements.get(leader).copied())
                && let Some(own) =
                    placements.get_mut(index).filter(|it| it.owner == leader.owner && it.owner != *owner)
            {
                own.reason = leader.reason;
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

    fn choose(&mut self, starting: bool) {
        let eligible = || self.candidates.iter().filter(|it| it.is_eligible());
        let Some(best) = eligible().max() else { return };
        if starting
            && self.owner.is_none()
            && (eligible().any(|it| it.readiness < Readiness::Config) || self.awaits_monitors())
        {
            return;
        }
        let rank = |it: &Priority| {
            (it.fitness, it.isolated_vips, it.is_assignable, it.failing_monitors, it.readiness)
        };
        let ready = || eligible().filter(|it| rank(it) == rank(best));
        let pings = |it: &Priority| self.input.nodes.get(it.node.0.index()).and_then(|node| node.pings);
        let unconnected = ready().all(|it| pings(it) == Some(0))
            || ready().all(|it| it.connectivity.realservers == 0)
            || self.owner.is_some_and(|owner| self.has_lost_network(owner));
        let may_stay = |it: &&Priority| it.is_owner && (it.moved || self.vip.moved_to.is_none());
        let owner = ready().find(may_stay).filter(|_| unconnected && !best.fitness.keeps);
        self.node = Some(owner.unwrap_or(best).node.0);
        self.unconnected = owner.is_some();
    }

    fn has_lost_network(&self, node: NodeId) -> bool {
        let Some(facts) = self.input.nodes.get(node.index()) else { return false };
        self.constraints.group(self.vip).any(|member| facts.reachability.of(member).network == Network::Lost)
    }

    /// Whether a director still lacks the first result of one of the VIP's monitors.
    fn awaits_monitors(&self) -> bool {
        self.candidates
            .iter()
            .flat_map(|it| self.terms(it.node.0))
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
            Reason::Failed(_) => Some(PlacementReason::Fault(from, VipFault::FailedTooOften)),
            Reason::MonitorFails { .. } | Reason::NoResult { .. } => {
                Some(PlacementReason::Fault(from, VipFault::Monitor))
            }
            _ => None,
        });
        let priority = |node: NodeId| self.candidates.get(node.index());
        let fault = priority(from).zip(priority(to)).and_then(|(from, to)| {
            let follower =
                (from.fitness.faulty_followers < to.fitness.faulty_followers).then_some(VipFault::Follower);
            let assignment = (!from.is_assignable && to.is_assignable).then_some(VipFault::FailedTooOften);
            let monitor = (from.failing_monitors < to.failing_monitors).then_some(VipFault::Monitor);
            follower.or(assignment).or(monitor)
        });
        let connectivity = |node: NodeId| {
            self.candidates
                .get(node.index())
                .map(|it| (it.serves, it.isolated_vips, it.services, it.connectivity))
        };
        reasons.next().unwrap_or_else(|| {
            if self.vip.moved_to == Some(to) {
                PlacementReason::Moved
            } else if let Some(fault) = fault {
                PlacementReason::Fault(from, fault)
            } else if connectivity(from) < connectivity(to) {
                PlacementReason::Connectivity(from)
            } else {
                PlacementReason::Preferred
            }
        })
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
    let count = |digests: &[u64], digest: u64| digests.iter().filter(|known| **known == digest).count();
    heard.iter().copied().max_by_key(|it| (count(heard, *it), count(known, *it), Some(*it) == of_dc, *it))
}
