//! The settings of the failover state machine, and the values that all its components read.

use std::time::Duration;

use crate::boot_time::BootTime;
use crate::cib::Declaration;
use crate::guard::Guard;
use crate::types::{NodeId, Role};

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
    /// The nodes in the order of their ids, the VIPs and the no-quorum policy, as the configuration declares them.
    pub declaration: Declaration,
    /// In a two-node cluster, a node that reaches a ping host has quorum on its own while its peer is silent.
    pub tie_break: bool,
    /// Whether ping hosts are configured.
    pub pings: bool,
    /// VIPs move because of connectivity only after it was stable for this long.
    pub dampen: Duration,
}

impl Settings {
    /// The number of nodes in the cluster, including witnesses.
    #[must_use]
    pub fn count(&self) -> usize {
        self.declaration.nodes.len()
    }

    #[must_use]
    pub fn role(&self, node: NodeId) -> Role {
        self.declaration.nodes.get(node.index()).map(|(_, role)| *role).unwrap_or_default()
    }

    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.declaration.nodes.get(node.index()).map_or("", |(name, _)| name)
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<NodeId> {
        NodeId::new(self.declaration.nodes.iter().position(|(known, _)| known == name)?)
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.count()).filter_map(NodeId::new)
    }

    /// All nodes but this one.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let me = self.me;
        self.nodes().filter(move |node| *node != me)
    }
}

/// The current time and the cluster's settings, which all parts of the failover state machine read.
#[derive(Debug)]
pub(super) struct Env {
    pub(super) now: BootTime,
    /// When this node's failover state machine started.
    pub(super) started: BootTime,
    pub(super) settings: Settings,
    /// The safeguard of the protocol that the simulation has disabled, to show that it is needed. `None` in production.
    pub(super) disabled: Option<Guard>,
}

impl Env {
    pub(super) fn guards(&self, guard: Guard) -> bool {
        self.disabled != Some(guard)
    }
}
