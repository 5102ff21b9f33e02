//! Changes of the voters. The DC adds or removes one voter at a time, and [`policy`] chooses that voter.
//!
//! Each node counts votes, commits and grants by the voters of its accepted document, even if that document is not committed. All members
//! vote, grant and accept documents, whether or not they believe to be voters: a promoted node may be needed before it knows of its
//! promotion (etcd's "let learners vote"), and an owner already has a new voter's grants when they begin to count.
//!
//! # Why a change causes neither two DCs nor two owners
//!
//! If two sets of voters differ in one node, any two of their majorities have a node in common. So it suffices that no other set than the
//! present one can still decide anything when the next one is written. For each change, one DC takes all of these steps in one term:
//!
//! 1. The DC writes the id of its committed document as the [`fence`](Voters::fence). A node that has accepted the fence grants no lease to
//!    a node with an earlier document. Without the fence, an owner that missed a change could renew its lease by the former voters forever.
//! 2. The DC waits until more than half of the present voters have accepted the fence, and with it the former change
//!    ([`Guard::CommittedVoters`]). Neither `ignore` nor a tie-break lowers this number. Each majority of the former voters now has a node
//!    that refuses votes and grants. The same holds for a set that an earlier DC wrote and never committed, since the fence has a later
//!    term. Raft's original single-server change lacked this commit in the present term (Ongaro, raft-dev, 2015).
//! 3. The DC waits until the leases that were granted before have ended ([`Guard::FormerLeases`]). This assumes that no owner has a longer
//!    `deadtime` than the DC has heard of.
//! 4. The DC writes the next set.
//!
//! # Why a change interrupts no working owner
//!
//! The DC takes steps 1 and 4 only while each connected owner has the latest document and hears a working majority of the next set. An
//! owner with a slow or full disk therefore delays the change, and keeps its VIPs. An owner also keeps the end of its lease when its voters
//! change, which step 3 allows for.
//!
//! A DC never removes its own vote: it resigns, and its successor does so. A node without a vote stands for election only while its
//! document is uncommitted, because the voters may lack that document and still need this node's vote (Ongaro's thesis, section 4.2.2).
//!
//! # Pairs
//!
//! A lease that the gateway confirms needs no grant, so the fence would not end it. The fence of such a pair therefore also sets
//! [`Voters::is_changing`], which suspends the tie-break. When three voters become two, the tie-break begins only after the commit.
//!
//! # The sole voter
//!
//! The leases of a sole voter never end, since no other node can get a lease without its grant. They become finite when the node begins
//! to store a document with a second voter, and so before any other node can read that document.

mod policy;

use std::time::Duration;

use super::Core;
use super::quorum::Electorate;
use super::settings::Settings;
use crate::boot_time::BootTime;
use crate::cib::{Cib, Voters};
use crate::format_level::Feature;
use crate::guard::Guard;
use crate::lease_duration::longest_grant;
use crate::message::Heartbeat;
use crate::quorum_rule::QuorumRule;
use crate::types::{MAX_NODES, MemberId, NodeId, NodeSet, Role};

use policy::{Change, Facts};

/// How far this DC has prepared the next change of the voters.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Preparation {
    #[default]
    None,
    /// The fence is written.
    Fencing,
    /// A majority has had the fence since this time.
    Fenced(BootTime),
}

/// Whether a proposal may replace the voters `before` with `after`.
pub(super) fn may_propose(settings: &Settings, before: Option<&Voters>, after: Option<&Voters>) -> bool {
    let Some(after) = after else { return before.is_none() };
    let before = before.cloned().unwrap_or_else(|| all_members(settings));
    *after
        == Voters { retiring: after.retiring.clone(), highest: after.highest.max(before.highest), ..before }
}

fn all_members(settings: &Settings) -> Voters {
    Voters::new(settings.members().map(|id| (id, settings.name(id.slot()).to_owned())).collect())
}

impl Core {
    /// Puts the voters of the accepted document into force.
    pub(super) fn adopt_voters(&mut self) {
        let voters = Electorate::new(self.replica.accepted_cib(), &self.env.settings);
        if voters != self.env.voters {
            self.leases.keep_ends(self.quorum());
            self.env.voters = voters;
        }
    }

    /// Whether this node is the only voter, also in a document that it is storing.
    pub(super) fn is_sole_voter(&self) -> bool {
        let settings = &self.env.settings;
        self.env.voters.is_sole(settings.me)
            && Electorate::new(self.replica.latest().cib(), settings).is_sole(settings.me)
    }

    /// Whether another node may count other voters than the two of this node's document.
    pub(super) fn is_pair_changing(&self) -> bool {
        let is_fenced = self.replica.accepted_cib().voters.as_ref().is_some_and(|voters| voters.is_changing);
        let is_shrinking =
            self.replica.committed().cib().voters.as_ref().is_some_and(|voters| voters.nodes.len() > 2);
        is_fenced || is_shrinking
    }

    /// As the DC, takes the next step towards the voters that the policy wants.
    pub(super) fn revise_voters(&mut self) {
        let settings = &self.env.settings;
        let has_no_member_ids = settings.ids.is_empty() && self.replica.accepted_cib().voters.is_none();
        if has_no_member_ids || !self.may_revise_voters() {
            return;
        }
        let Some(voters) = self.replica.accepted_cib().voters.clone() else {
            return self.write_voters(all_members(settings));
        };
        let highest = settings.members().fold(voters.highest, MemberId::max);
        if highest != voters.highest {
            return self.write_voters(Voters { highest, ..voters });
        }

        let me = settings.me;
        let now = self.env.now;
        let facts = self.facts(&voters);
        let change = facts.next_change();
        let is_retired = facts.voters.retiring.contains(me) && change == Some(Change::Demote(me));
        if is_retired || !facts.voters.nodes.contains(me) {
            return self.resign();
        }

        let protects_owners = |change: &Change| self.protects_owners(&facts, *change);
        let since = match self.coordinator.preparation {
            Preparation::None => {
                if change.as_ref().is_some_and(protects_owners) {
                    self.coordinator.preparation = Preparation::Fencing;
                    let is_changing = self.gateway_partner().is_some();
                    self.write_voters(Voters { fence: self.replica.accepted(), is_changing, ..voters });
                } else if voters.is_changing {
                    self.write_voters(Voters { is_changing: false, ..voters });
                }
                return;
            }
            // `may_revise_voters` has shown that a majority has accepted the fence.
            Preparation::Fencing => now,
            Preparation::Fenced(since) => since,
        };

        let due = if self.env.guards(Guard::FormerLeases) { since + self.longest_grant() } else { since };
        // A node that lags for a moment delays the change, but does not cause another one.
        let recent = self.membership.heard_within(&self.env, settings.keepalive * 3 / 2);
        let ready = facts.ready.intersection(self.accepted_by()).intersection(recent);
        let is_certain = Facts { ready, ..facts }.next_change() == change;
        let safe_change = if due <= now && is_certain { change.filter(protects_owners) } else { None };
        match safe_change {
            Some(change) if change == Change::Demote(me) => self.resign(),
            Some(change) => self.change_voters(voters, change),
            // The next attempt gets a new fence, which shows whose disks still work.
            None if due + settings.deadtime <= now => self.coordinator.preparation = Preparation::None,
            None => self.coordinator.preparation = Preparation::Fenced(since),
        }
    }

    fn may_revise_voters(&self) -> bool {
        let is_committed = self.replica.is_writable(&self.env, self.leadership())
            && self.env.voters.is_majority(self.accepted_by());
        self.election.is_dc()
            && self.leaving.is_none()
            && self.replica.latest().id() == self.replica.accepted()
            && (is_committed || !self.env.guards(Guard::CommittedVoters))
            && self.membership.format_level(&self.env).has(Feature::Voters)
    }

    /// How long a grant of any node can last.
    fn longest_grant(&self) -> Duration {
        let heartbeats = self.env.settings.others().filter_map(|node| self.membership.last_heartbeat(node));
        longest_grant(
            heartbeats.map(|heartbeat| heartbeat.lease).fold(self.election.longest_lease(), Duration::max),
        )
    }

    /// The connected peers whose last heartbeat meets a condition.
    fn peers_with(&self, condition: impl Fn(NodeId, &Heartbeat) -> bool) -> NodeSet {
        let peers = self.membership.connected(&self.env).iter();
        peers
            .filter(|node| self.membership.last_heartbeat(*node).is_some_and(|last| condition(*node, last)))
            .collect()
    }

    /// Whether a connected node is admitted, and exchanges heartbeats with all connected voters. A voter that does not hear the node may
    /// still lack the file with that node.
    fn can_vote(&self, node: NodeId) -> bool {
        let settings = &self.env.settings;
        let voters = &self.replica.accepted_cib().voters;
        let hears = |listener: NodeId, sender: NodeId| {
            listener == settings.me
                || self
                    .membership
                    .last_heartbeat(listener)
                    .is_some_and(|last| last.status.peers_heard.contains(sender))
        };
        let live_voters = self.env.voters.nodes.intersection(self.membership.connected(&self.env));
        settings.member(node).zip(voters.as_ref()).is_some_and(|(id, voters)| voters.admits(id))
            && live_voters.iter().all(|voter| hears(node, voter) && hears(voter, node))
    }

    /// See [`View::spares`](super::View::spares).
    pub(super) fn spares(&self) -> NodeSet {
        let current = self.accepted_by().intersection(self.membership.connected(&self.env));
        current.iter().filter(|node| !self.env.voters.nodes.contains(*node) && self.can_vote(*node)).collect()
    }

    fn facts(&self, voters: &Voters) -> Facts {
        let settings = &self.env.settings;
        let connected = self.membership.connected(&self.env);
        // Heartbeats do not tell whether a node grants leases yet, so assume the longest hold-off.
        let hold_off = longest_grant(settings.initdead.max(self.longest_grant()));
        let starting =
            self.peers_with(|node, _| self.membership.has_started_within(&self.env, node, hold_off));
        let ready = self.peers_with(|node, heartbeat| {
            heartbeat.document.id > voters.fence && !heartbeat.status.leaving && !starting.contains(node)
        });

        let holders = self.peers_with(|_, heartbeat| !heartbeat.lease_requests.is_empty()).iter();
        let placed = self.placements.vips.iter().filter_map(|placement| placement.owner);
        let mut owners: NodeSet = holders.chain(placed).collect();
        if !self.leases.is_empty() {
            owners.insert(settings.me);
        }

        let mut heard = [NodeSet::default(); MAX_NODES];
        for node in settings.others() {
            if let Some(heartbeat) = self.membership.last_heartbeat(node)
                && let Some(peers) = heard.get_mut(node.index())
            {
                *peers = heartbeat.status.peers_heard;
            }
        }

        Facts {
            heard,
            voters: self.env.voters,
            absent: voters
                .nodes
                .keys()
                .find(|id| voters.retiring.contains(id) && !self.env.voters.nodes.contains(id.slot()))
                .map(|id| id.slot()),
            provisional: voters.provisional.map(MemberId::slot),
            tie_break: settings.tie_break.is_some(),
            connected,
            starting,
            ready: ready.with(settings.me),
            spares: self.peers_with(|node, _| self.can_vote(node)),
            directors: settings.nodes().filter(|node| settings.role(*node) == Role::Director).collect(),
            successors: self.peers_with(|node, heartbeat| {
                heartbeat.status.not_ready.is_none() && !self.constraints.standby.contains(node)
            }),
            owners: owners.intersection(connected),
        }
    }

    /// Whether all connected owners can renew their leases after a fence and after a change.
    fn protects_owners(&self, facts: &Facts, change: Change) -> bool {
        let voters = change.applied_to(facts.voters);
        let at_risk = self.peers_with(|_, heartbeat| {
            heartbeat.document.id != self.replica.accepted()
                || !voters.is_majority(heartbeat.status.peers_heard.intersection(facts.ready))
        });
        facts.owners.intersection(at_risk).is_empty()
    }

    fn change_voters(&mut self, mut voters: Voters, change: Change) {
        let settings = &self.env.settings;
        voters.generation = voters.generation.saturating_add(1);
        voters.provisional = None;
        voters.is_changing = false;
        match change {
            Change::Promote(node) => {
                let Some(id) = settings.member(node) else { return };
                voters.nodes.insert(id, settings.name(node).to_owned());
                voters.retiring.retain(|former| former.slot() != node);
                let is_pair =
                    QuorumRule { voters: voters.nodes.len(), ..self.env.quorum_rule() }.breaks_tie();
                if voters.nodes.len().is_multiple_of(2) && !is_pair {
                    voters.provisional = Some(id);
                }
            }
            Change::Demote(node) => voters.nodes.retain(|id, _| id.slot() != node),
        }
        self.coordinator.preparation = Preparation::None;
        self.write_voters(voters);
    }

    fn write_voters(&mut self, voters: Voters) {
        let before = self.replica.accepted_cib();
        let cib = Cib { version: before.version.next_update(), voters: Some(voters), ..before.clone() };
        match self.coordinator.document(cib, &mut self.out) {
            Some(document) => self.replica.write(&self.env, &document, self.election.term(), &mut self.out),
            None => self.coordinator.preparation = Preparation::None,
        }
    }

    /// Lets another voter become the DC, if one has the latest document.
    fn resign(&mut self) {
        if self.env.voters.among(self.accepted_by().without(self.env.settings.me)) > 0 {
            let context = self.election_context();
            self.election.resign(&self.env, &context, self.env.settings.deadtime);
            self.out.urgent = true;
        }
    }
}
