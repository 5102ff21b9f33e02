//! The voters, the sizes of their quorums, and the time until which a quorum grants a lease.

use super::settings::Settings;
use crate::boot_time::BootTime;
use crate::cib::Cib;
use crate::types::{MAX_NODES, MemberId, NodeId, NodeSet};

/// The voters of a CIB document, resolved to the slots of this node's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Electorate {
    /// The voters that the configuration has.
    pub(super) nodes: NodeSet,
    /// The number of all voters. Those that the configuration lacks count as silent.
    pub(super) count: usize,
    /// The members that an operator is removing, with or without a vote.
    pub(super) retiring: NodeSet,
}

impl Electorate {
    pub(super) fn new(cib: &Cib, settings: &Settings) -> Self {
        let Some(voters) = &cib.voters else {
            // New nodes wait for the document, since several of them could otherwise form a majority of their own.
            let all_vote = settings.ids.len() <= 1;
            let nodes = if all_vote { settings.nodes().collect() } else { NodeSet::default() };
            return Self { nodes, count: nodes.len(), retiring: NodeSet::default() };
        };
        let voting_members = settings
            .members()
            .filter(|id| voters.nodes.get(id).is_some_and(|name| name == settings.name(id.slot())));
        let retiring = settings.members().filter(|id| voters.retiring.contains(id));
        Self {
            nodes: voting_members.map(MemberId::slot).collect(),
            count: voters.nodes.len(),
            retiring: retiring.map(MemberId::slot).collect(),
        }
    }

    pub(super) const fn majority(self) -> usize {
        self.count / 2 + 1
    }

    /// The number of voters among `nodes`.
    pub(super) const fn among(self, nodes: NodeSet) -> usize {
        self.nodes.intersection(nodes).len()
    }

    /// Whether `nodes` include more than half of the voters, whatever the no-quorum policy and the tie-break allow.
    pub(super) const fn is_majority(self, nodes: NodeSet) -> bool {
        self.among(nodes) >= self.majority()
    }

    pub(super) const fn is_sole(self, node: NodeId) -> bool {
        self.count == 1 && self.nodes.contains(node)
    }

    /// Whether a node has a vote, and is not retiring.
    pub(super) const fn stays(self, node: NodeId) -> bool {
        self.nodes.contains(node) && !self.retiring.contains(node)
    }
}

/// The quorum sizes: how many voters have to agree to a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quorum {
    pub(super) voters: NodeSet,
    /// The number of voters needed to acquire a VIP, elect a cluster leader (DC) or commit a CIB document.
    pub(super) acquire: usize,
    /// The number of voters needed to keep a VIP. Smaller than `acquire` only with a tie-break by ping hosts.
    pub(super) keep: usize,
    /// With the gateway as the witness of a pair, the other voter. The numbers above then do not apply to leases.
    pub(super) partner: Option<NodeId>,
}

/// Until when the holder of a lease may rely on each node's grant, indexed by node id.
pub(super) type Grants = [Option<BootTime>; MAX_NODES];

/// Until when at least `needed` of the `voters` grant a lease. `None`, which sorts before any time, if there are fewer grants.
pub(super) fn granted_by(grants: &Grants, voters: NodeSet, needed: usize) -> Option<BootTime> {
    let mut latest_first = Grants::default();
    for (counted, voter) in latest_first.iter_mut().zip(voters.iter()) {
        *counted = *grants.get(voter.index())?;
    }
    let latest_first = latest_first.get_mut(..voters.len())?;
    latest_first.sort_unstable_by(|a, b| b.cmp(a));
    *latest_first.get(needed.checked_sub(1)?)?
}
