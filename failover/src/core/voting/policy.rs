//! Which node gains or loses its vote next. An even number of voters survives no more failures than one voter less, so the DC promotes
//! nodes only if the number ends odd.

use crate::core::quorum::Electorate;
use crate::types::{MAX_NODES, NodeId, NodeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Promote(NodeId),
    Demote(NodeId),
}

impl Change {
    pub(super) const fn applied_to(self, voters: Electorate) -> Electorate {
        match self {
            Self::Promote(node) => {
                Electorate { nodes: voters.nodes.with(node), count: voters.count + 1, ..voters }
            }
            Self::Demote(node) => Electorate {
                nodes: voters.nodes.without(node),
                count: voters.count.saturating_sub(1),
                ..voters
            },
        }
    }
}

/// What the DC knows about the members.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) voters: Electorate,
    /// A retiring voter that the DC's configuration lacks.
    pub(super) absent: Option<NodeId>,
    /// See [`Voters::provisional`](crate::cib::Voters::provisional).
    pub(super) provisional: Option<NodeId>,
    pub(super) tie_break: bool,
    pub(super) connected: NodeSet,
    /// The nodes that have started so recently that they may grant no leases yet.
    pub(super) starting: NodeSet,
    /// The nodes that store documents and grant leases.
    pub(super) ready: NodeSet,
    /// The nodes without a vote that are not retiring, and are connected to all connected voters.
    pub(super) spares: NodeSet,
    /// For each slot, the peers that its node hears.
    pub(super) heard: [NodeSet; MAX_NODES],
    pub(super) directors: NodeSet,
    /// The nodes that are ready for VIPs, if they are directors.
    pub(super) successors: NodeSet,
    /// The connected nodes that have a VIP, or are getting one.
    pub(super) owners: NodeSet,
}

impl Facts {
    pub(super) fn next_change(&self) -> Option<Change> {
        let retiring = self.voters.nodes.intersection(self.voters.retiring);
        // A dead voter goes first, since a promotion would raise the number of live voters that a majority needs.
        let mut dead = retiring.iter().filter(|node| !self.connected.contains(*node)).chain(self.absent);
        dead.find_map(|node| self.demote(node))
            .or_else(|| if retiring.is_empty() { self.grow() } else { self.retire(retiring) })
    }

    fn grow(&self) -> Option<Change> {
        let spares = self.spares.intersection(self.ready);
        // The second spare must reach the first spare when that is a voter. Otherwise the cluster would be left with an even number.
        let has_partner =
            |node: &NodeId| spares.without(*node).iter().any(|other| self.are_connected(*node, other));
        let paired: NodeSet = spares.iter().filter(has_partner).collect();
        match self.voters.count {
            count if count.is_multiple_of(2) => {
                self.promote(spares).or_else(|| self.demote(self.provisional?))
            }
            _ if !paired.is_empty() => self.promote(paired),
            1 if self.tie_break => self.promote(spares.intersection(self.directors)),
            _ => None,
        }
    }

    fn are_connected(&self, first: NodeId, second: NodeId) -> bool {
        let hears = |listener: NodeId, sender| {
            self.heard.get(listener.index()).is_some_and(|peers| peers.contains(sender))
        };
        hears(first, second) && hears(second, first)
    }

    fn retire(&self, retiring: NodeSet) -> Option<Change> {
        if self.voters.count == 1 {
            return self.promote(self.directors.intersection(self.successors));
        }
        let removable = || retiring.iter().filter(|node| self.demote(*node).is_some());
        if !self.voters.count.is_multiple_of(2) || removable().next().is_none() {
            let promotion = self.promote(self.spares);
            if promotion.is_some() || !self.spares.intersection(self.starting).is_empty() {
                return promotion;
            }
        }
        removable().find(|node| !self.owners.contains(*node)).map(Change::Demote)
    }

    /// Promotes a ready spare among `nodes`, if possible a director.
    fn promote(&self, nodes: NodeSet) -> Option<Change> {
        let candidates = nodes.intersection(self.spares).intersection(self.ready);
        let node = candidates.iter().min_by_key(|node| !self.directors.contains(*node))?;
        self.if_viable(Change::Promote(node))
    }

    fn demote(&self, node: NodeId) -> Option<Change> {
        self.if_viable(Change::Demote(node))
    }

    /// Refuses a change after which no majority would work, or only a witness would vote.
    fn if_viable(&self, change: Change) -> Option<Change> {
        let voters = change.applied_to(self.voters);
        (voters.is_majority(self.ready) && (voters.count > 1 || voters.among(self.directors) == 1))
            .then_some(change)
    }
}
