//! The settings of the failover state machine.

use std::time::Duration;

use crate::cib::Declaration;
use crate::types::{MAX_NODES, MemberId, NodeId, NodeSet, Role};

/// The cluster's settings, which are meant to be equal on all nodes except for `me`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub me: NodeId,
    /// Number of links from each node to each other one.
    pub links: usize,
    /// Time between two heartbeats to a node. It may be a quarter longer if they can be combined with acknowledgements.
    pub keepalive: Duration,
    /// A heartbeat that follows a longer silence than this is reported as late.
    pub warntime: Duration,
    /// A node that is silent for this long is dead. It is also the length of a lease.
    pub deadtime: Duration,
    /// How long VIPs without an owner wait for nodes that were not heard since the start, and how long a node that lost its stored election
    /// state grants no lease.
    pub initdead: Duration,
    /// The nodes, the VIPs and the no-quorum policy, as the configuration declares them.
    pub declaration: Declaration,
    /// The id of each node in `declaration`. Empty if the configuration has no ids.
    pub ids: Vec<MemberId>,
    pub tie_break: Option<TieBreak>,
    /// Whether ping hosts are configured.
    pub pings: bool,
    /// VIPs move because of connectivity only after it was stable for this long.
    pub dampen: Duration,
    /// Whether `dampen` also delays a move after a loss of the network that is proven.
    pub dampens_lost_network: bool,
}

/// How one of two voters decides alone while its peer is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TieBreak {
    /// A voter that reaches a ping host has quorum on its own.
    Ping,
    /// The gateway's answers to a director's claims replace the partner's grants. The policy must be `Stop`.
    Gateway,
}

impl Settings {
    /// The number of nodes in the cluster, including witnesses.
    #[must_use]
    pub fn count(&self) -> usize {
        self.declaration.nodes.len()
    }

    #[must_use]
    pub fn role(&self, node: NodeId) -> Role {
        self.declared(node).map_or_default(|(_, role)| *role)
    }

    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.declared(node).map_or("", |(name, _)| name)
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<NodeId> {
        let position = self.declaration.nodes.iter().position(|(known, _)| known == name)?;
        self.members().nth(position).map(MemberId::slot)
    }

    /// The member in a slot.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<MemberId> {
        self.members().find(|id| id.slot() == node)
    }

    /// The ids of all nodes, in the order of the configuration.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        let positions = 0..if self.ids.is_empty() { self.count() } else { 0 };
        self.ids.iter().copied().chain(positions.filter_map(NodeId::new).map(MemberId::of_slot))
    }

    /// The occupied slots, in ascending order.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.slots().iter()
    }

    fn slots(&self) -> NodeSet {
        if self.ids.is_empty() {
            return NodeSet::from_bits((1 << self.count().min(MAX_NODES)) - 1);
        }
        self.ids.iter().map(|id| id.slot()).collect()
    }

    fn declared(&self, node: NodeId) -> Option<&(String, Role)> {
        self.declaration.nodes.get(self.members().position(|id| id.slot() == node)?)
    }

    /// All nodes but this one.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.slots().without(self.me).iter()
    }
}
