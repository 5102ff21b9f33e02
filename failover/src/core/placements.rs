//! The latest VIP placements that this node knows. All nodes adopt the placements with the highest revision.

use std::ops::Deref;

use super::event::{Notice, Outbox};
use crate::types::{Placement, PlacementReason, PlacementRevision, Placements, Term};

#[derive(Debug, Default)]
pub(super) struct LatestPlacements(Placements);

impl Deref for LatestPlacements {
    type Target = Placements;

    fn deref(&self) -> &Placements {
        &self.0
    }
}

impl LatestPlacements {
    /// Adopts a peer's placements if their revision is higher. `dc_term` is the current term if this node is the cluster leader (DC).
    pub(super) fn merge(&mut self, other: &Placements, dc_term: Option<Term>, out: &mut Outbox) {
        if other.revision > self.revision {
            self.replace(other.clone(), out);
        }
        // Without a majority, two cluster leaders (DCs) can write the same revision; see `NoQuorumPolicy`. A new revision supersedes both.
        let is_ambiguous = other.revision == self.revision && other.vips != self.vips;
        if is_ambiguous && let Some(term) = dc_term {
            self.write(self.vips.clone(), term, out);
        }
    }

    /// As the new DC of `term`, supersedes the decisions of former DCs that no majority has heard, like the first entry of a leader in Raft.
    /// For example, a DC takes the owner for dead just before it notices its own isolation. Its return must not move that VIP.
    pub(super) fn reaccept(&mut self, term: Term, out: &mut Outbox) {
        if !self.vips.is_empty() {
            self.write(self.vips.clone(), term, out);
        }
    }

    /// As the cluster leader (DC) of `term`, publishes placements under a revision higher than any that this node knows.
    pub(super) fn write(&mut self, vips: Vec<Placement>, term: Term, out: &mut Outbox) {
        let latest = self.revision;
        // A cluster leader (DC) without a majority, or one that lost its stored election term, may have used a later term.
        let revision = if latest.term < term {
            PlacementRevision { term, number: 1 }
        } else {
            PlacementRevision { number: latest.number + 1, ..latest }
        };
        self.publish(Placements { revision, vips }, out);
    }

    /// Publishes the merged placements of a divided pair under a revision that is higher than that of either half.
    pub(super) fn supersede(&mut self, other: PlacementRevision, vips: Vec<Placement>, out: &mut Outbox) {
        let latest = self.revision.max(other);
        let revision = PlacementRevision { number: latest.number + 1, ..latest };
        self.publish(Placements { revision, vips }, out);
    }

    fn publish(&mut self, placements: Placements, out: &mut Outbox) {
        self.replace(placements, out);
        out.urgent = true;
    }

    fn replace(&mut self, placements: Placements, out: &mut Outbox) {
        let old_placements = std::mem::replace(&mut self.0, placements);
        for placement in &self.vips {
            let vip = placement.vip;
            let from = old_placements.owner(placement.vip);
            let to = placement.owner;
            if from != to {
                out.notify(Notice::Placed { vip, from, to, reason: placement.reason });
            }
        }

        for placement in &old_placements.vips {
            let is_removed = self.get(placement.vip).is_none();
            if is_removed && placement.owner.is_some() {
                let vip = placement.vip;
                let from = placement.owner;
                let reason = PlacementReason::NoCandidate;
                out.notify(Notice::Placed { vip, from, to: None, reason });
            }
        }
    }
}
