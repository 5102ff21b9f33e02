//! A director's view of the cluster at one moment.

use std::sync::Arc;

use failover::cib::Cib;
use failover::core::{NodeView, View};
use failover::placement::{Constraints, NodeFacts, Readiness, file_digest, majority_config};
use failover::{NodeId, NodeState, PlacementReason};

use super::connectivity_checks::ConnectivityChecks;
use crate::ClusterReport;

#[derive(Clone, Debug)]
pub struct ClusterState {
    pub report: Arc<ClusterReport>,
    pub checks: ConnectivityChecks,
    /// A node whose failure is simulated when predicting VIP placement.
    pub without: Option<NodeId>,
}

impl ClusterState {
    #[must_use]
    pub fn view(&self) -> &View {
        &self.report.view
    }

    #[must_use]
    pub fn committed(&self) -> &Cib {
        self.view().document.cib()
    }

    #[must_use]
    pub fn without(&self, node: NodeId) -> Self {
        Self { without: Some(node), ..self.clone() }
    }

    fn voters(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.view().nodes().filter(|(_, node)| node.is_voter)
    }

    /// All slots up to that of the last member, including the empty ones. The placement indexes its lists by them.
    pub(super) fn slots(&self) -> impl Iterator<Item = NodeId> {
        let last = self.view().nodes().map(|(id, _)| id).max();
        (0..).map_while(NodeId::new).take_while(move |id| Some(*id) <= last)
    }

    /// The number of reachable voting nodes, and the number needed for a majority.
    pub(super) fn votes(&self) -> (usize, usize) {
        let heard = self.voters().filter(|(id, node)| self.without != Some(*id) && node.state.is_heard());
        (heard.count(), self.view().needed)
    }

    /// A node's state as the DC (the elected coordinator) sees it. Standby counts as online, because the cluster document being evaluated
    /// decides on standby.
    fn state(&self, id: NodeId, node: &NodeView) -> NodeState {
        let hears_dc = self.view().leader.is_none_or(|dc| dc == id || node.status.peers_heard.contains(dc));
        if self.without == Some(id) || !hears_dc {
            return NodeState::Dead;
        }
        match node.state {
            NodeState::Standby => NodeState::Online,
            state => state,
        }
    }

    /// Whether the DC (the elected coordinator) receives a node's heartbeats.
    pub(super) fn hears(&self, node: NodeId) -> bool {
        self.view().node(node).is_some_and(|view| self.state(node, view).is_heard())
    }

    fn pings(&self, id: NodeId, node: &NodeView) -> Option<u32> {
        let is_known = self.checks.count() > 0 && self.state(id, node).is_heard();
        is_known.then(|| node.status.connectivity.pings.into())
    }

    /// What the DC (the elected coordinator) knows about each node when it places the VIPs of `owner`, indexed by node ID.
    pub(super) fn node_facts(&self, owner: Option<NodeId>) -> Vec<NodeFacts<'_>> {
        let config = self.majority_config();
        let facts = self.slots().map(|id| {
            self.view().node(id).map_or(NodeFacts::VACANT, |node| NodeFacts {
                state: self.state(id, node),
                pings: self.pings(id, node),
                realservers: node.status.connectivity.realservers,
                coverage: &node.status.coverage,
                reachability: &node.status.reachability,
                is_dc: self.view().leader == Some(id),
                faults: &node.status.faults,
                lacks: &node.status.lacks,
                verdicts: &node.status.verdicts,
                readiness: self.readiness(node, config, owner),
            })
        });
        facts.collect()
    }

    fn readiness(&self, node: &NodeView, config: Option<u64>, owner: Option<NodeId>) -> Readiness {
        let has_majority_config = node.config_digest().map(file_digest) == config;
        let voters_heard = self.voters().filter(|(id, _)| node.status.peers_heard.contains(*id)).count();
        let hears_majority = voters_heard >= self.view().needed;
        let hears_owner = owner.is_none_or(|owner| node.status.peers_heard.contains(owner));
        let is_trusted = node.distrusted_until.is_none();
        Readiness::of(node.status.not_ready, has_majority_config).limited(
            hears_majority,
            hears_owner,
            is_trusted,
        )
    }

    pub(super) fn constraints(&self, cib: &Cib) -> Constraints {
        let mut constraints = self.view().constraints(cib);
        for vip in constraints.vips.iter_mut().filter(|vip| vip.declared.is_stateful()) {
            if let Some(placement) = self.view().vip(vip.id)
                && placement.owner.is_none()
                && let Some(PlacementReason::Left(node)) = placement.reason
            {
                vip.awaits = Some(node);
            }
        }
        constraints
    }

    /// The configuration digest that the DC considers to be that of the majority.
    fn majority_config(&self) -> Option<u64> {
        let digest = |node: &NodeView| node.config_digest().map(file_digest);
        let heard_voters = self.voters().filter(|(id, node)| self.state(*id, node).is_heard());
        let heard_digests: Vec<u64> = heard_voters.filter_map(|(_, node)| digest(node)).collect();
        let all_digests: Vec<u64> = self.voters().filter_map(|(_, node)| digest(node)).collect();
        let dc = self.view().leader.filter(|dc| self.without != Some(*dc));
        let dc_digest = dc.and_then(|dc| self.view().node(dc)).and_then(digest);
        majority_config(&heard_digests, &all_digests, dc_digest)
    }
}
