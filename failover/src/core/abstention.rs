//! A member with an id that starts without its vote or its accepted document abstains until it has caught up.
//!
//! The node may have forgotten a vote, a document that a commit relied on, or the fence and the reservations that limit its grants. So it
//! neither votes nor stands, acknowledges no heartbeat, grants no lease, and announces the empty document, which counts for no commit.
//! Peers of all releases understand that. The node stores nothing meanwhile, so each restart finds the same loss.
//!
//! # Catching up
//!
//! As in the recovery of Viewstamped Replication, the node learns from its peers what it may have promised. It fetches the latest document
//! that a live peer announces, and adopts that document in any of these cases:
//!
//! 1. More than half of the document's voters announce a document, not counting this node. Each majority that has counted this node
//!    includes one of them, also if its voters differed in one node. So no later document was committed, and no later term has had a DC.
//!    Only heartbeats after the hold-off count: until then, a DC or a candidate that this node does not hear can still use its last message.
//! 2. All members are heard, and at least half of the voters announce a document. Each majority includes one of them, and the recipient of
//!    each promise is heard too. This case needs no hold-off, and lets one of two voters return. A member that has retired in a
//!    committed document need not be heard, since it never votes again.
//! 3. The DC announces the document, which gives this node no vote. That is how a new member starts. A DC has all committed changes.
//!
//! The node also adopts the highest term of its peers, and gives no vote in that term. It takes part again once both are on disk.
//!
//! # Nodes that never abstain
//!
//! Without ids, a first start looks like a loss on all nodes. A sole voter has nobody to ask. And with `ignore` or a tie-break, one node
//! may decide alone anyway, so that its abstention would cost the VIPs and protect nothing. A node that learns of the tie-break
//! only from its peer's document adopts that document at once.

use super::Core;
use super::env::Env;
use super::quorum::Electorate;
use crate::cib::{Document, DocumentId};
use crate::guard::Guard;
use crate::message::{Heartbeat, ReplicaStatus};
use crate::quorum_rule::QuorumRule;
use crate::types::{NodeId, NodeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abstention {
    /// The node waits for enough peers, or for their latest document.
    Learning,
    /// The node writes the term and the document that it has adopted.
    Storing,
}

/// Whether a node without its stored state has to abstain.
pub(super) fn is_required(env: &Env) -> bool {
    let settings = &env.settings;
    let may_decide_alone = env.voters.is_sole(settings.me) || env.quorum_rule().acquires_without_majority();
    settings.ids.len() > 1 && !may_decide_alone && env.guards(Guard::Abstention)
}

impl Core {
    /// The document that this node's heartbeats announce.
    pub(super) fn announced_document(&self) -> ReplicaStatus {
        if self.abstention.is_some() { ReplicaStatus::default() } else { self.replica.status() }
    }

    pub(super) fn update_abstention(&mut self) {
        match self.abstention {
            Some(Abstention::Learning) if is_required(&self.env) => self.catch_up(),
            // A reload has changed the policy or the members.
            Some(Abstention::Learning) => {
                self.replica.end_inspection();
                self.election.resume_storing(&mut self.out);
                self.end_abstention();
            }
            Some(Abstention::Storing) if self.election.is_stored() && !self.replica.is_writing() => {
                self.end_abstention();
            }
            Some(Abstention::Storing) | None => {}
        }
    }

    fn end_abstention(&mut self) {
        self.abstention = None;
        self.out.urgent = true;
    }

    fn catch_up(&mut self) {
        let me = self.env.settings.me;
        // Only a peer that hears this node can send its document.
        let latest = self
            .informants()
            .max_by_key(|(_, last)| (last.document.id, last.status.peers_heard.contains(me)));
        let Some((source, heartbeat)) = latest else { return };
        let announced = heartbeat.document;
        let Some(document) = self.replica.inspect(&self.env, source, announced, &mut self.out) else {
            return;
        };
        if !self.may_adopt(&document) {
            return;
        }

        let term = self.informants().map(|(_, last)| last.term).fold(document.id().term, Ord::max);
        let context = self.election_context();
        self.election.forfeit_vote(&self.env, term, &context);
        self.election.resume_storing(&mut self.out);
        self.replica.end_inspection();
        self.replica.write(&self.env, &document, document.id().term, &mut self.out);
        self.abstention = Some(Abstention::Storing);
    }

    /// The live peers that announce a document, each with its last heartbeat.
    fn informants(&self) -> impl Iterator<Item = (NodeId, &Heartbeat)> {
        let peers = self.env.settings.others();
        let live = peers.filter_map(|node| Some((node, self.membership.heartbeat(&self.env, node)?)));
        live.filter(|(_, last)| last.document.id != DocumentId::default())
    }

    /// Whether one of the module's cases applies to the latest document.
    fn may_adopt(&self, document: &Document) -> bool {
        let settings = &self.env.settings;
        let voters = Electorate::new(document.cib(), settings);
        let informants: NodeSet = self.informants().map(|(node, _)| node).collect();

        let since_hold_off = self.env.now.since(self.grantor.hold_off());
        let recent = self.membership.heard_within(&self.env, since_hold_off);
        let hears_majority = voters.is_majority(informants.intersection(recent));

        let is_committed =
            self.informants().any(|(_, last)| last.document.id == document.id() && last.document.committed);
        let has_retired =
            |node| is_committed && voters.retiring.contains(node) && !voters.nodes.contains(node);
        let alive = self.membership.alive(&self.env);
        let hears_all = settings.nodes().all(|node| alive.contains(node) || has_retired(node));
        let hears_half = voters.count > 0 && voters.among(informants) * 2 >= voters.count;

        let dc = self.leadership().leader;
        let is_from_dc =
            self.informants().any(|(node, last)| Some(node) == dc && last.document.id == document.id());
        let is_spare = is_from_dc && !voters.nodes.contains(settings.me);

        let rule = QuorumRule { voters: voters.count, ..self.env.quorum_rule() };
        hears_majority || (hears_all && hears_half) || is_spare || rule.breaks_tie()
    }
}
