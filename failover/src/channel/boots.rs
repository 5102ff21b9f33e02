//! Tells machines with the same identity apart, so that only one of them gets leases.
//!
//! From format level 4 on, the upper half of a session is the [`BootId`] of its machine. For each peer, a node accepts one boot at a time,
//! and names that boot in its heartbeats ([`Sightings`]). Each of two clones votes for itself, so the other nodes must agree on one:
//!
//! 1. A node refuses another boot while a lease of the accepted boot can last, or while a peer names a different boot.
//! 2. A node grants leases to a new boot only when all other nodes name it, too, or have had half a lease to name a different one.
//! 3. If nodes have accepted different boots nevertheless, they grant nothing to either, and all but the lowest boot are refused.
//!
//! This needs nodes that hear each other. To a node that hears only the clone, the clone looks like a reboot of the original.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::boot_id::BootId;
use crate::boot_time::BootTime;
use crate::format_level::{Feature, FormatLevel};
use crate::lease_duration::grantor_lease;
use crate::message::{Heartbeat, Origin, Sightings};
use crate::types::{NodeId, NodeSet};

/// A session that is refused for this many leases belongs to a second machine: after a reboot, rule 1 ends within two leases. The report
/// ends as many leases after the last evidence.
const DUPLICATE_LEASES: u32 = 3;
/// How many refused sessions are remembered for each node.
const MAX_REFUSED: usize = 8;

/// The machines that run as each member, including this node.
#[derive(Debug, Default)]
pub(super) struct Boots {
    nodes: BTreeMap<NodeId, Node>,
    /// The lease duration in this node's last heartbeat.
    lease: Duration,
    /// When this node last sent or accepted a heartbeat.
    active: BootTime,
    /// Until when heartbeats may have waited in a socket while this node's process was stopped.
    backlog: BootTime,
}

#[derive(Debug, Default)]
struct Node {
    /// Whether this node, or one that this node has heard, has ever heard the member.
    was_heard: bool,
    /// The member's last heartbeat came from a release without boot ids.
    is_earlier: bool,
    accepted: Option<Accepted>,
    /// The boots that peers have named for the member, each with the end of the leases that the peer may have granted. Later heartbeats
    /// remove no entry, since a peer forgets its grants when it restarts.
    named: BTreeMap<(NodeId, BootId), BootTime>,
    refused: BTreeMap<u64, Refused>,
    /// Until when this node's own observation of two machines counts.
    duplicate_seen: BootTime,
    /// Until when a peer's report of two machines counts. It is passed on only to the member itself, or it would never end.
    duplicate_reported: BootTime,
    /// For each session of the member, the sequence number of its last hello that called this node a duplicate.
    notices: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Accepted {
    boot: BootId,
    /// The end of the wait in rule 2.
    settled: BootTime,
    /// When all leases that the boot has requested from this node have ended.
    until: BootTime,
}

#[derive(Debug)]
struct Refused {
    since: BootTime,
    sequence: u64,
}

impl Node {
    fn current(&self, now: BootTime) -> Option<Accepted> {
        self.accepted.filter(|accepted| now < accepted.until)
    }

    fn named(&self, now: BootTime) -> impl Iterator<Item = (NodeId, BootId)> {
        self.named.iter().filter(move |(_, until)| now < **until).map(|(named, _)| *named)
    }
}

/// The boot of a message's sender. `None` if the sender runs a release without boot ids.
fn boot(origin: Origin) -> Option<BootId> {
    FormatLevel::of_sequence(origin.sequence)
        .has(Feature::BootIds)
        .then(|| BootId::of_session(origin.session))
}

impl Boots {
    /// Begins with an empty record for a new member.
    pub(super) fn add(&mut self, node: NodeId) {
        self.nodes.insert(node, Node::default());
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.nodes.retain(|node, _| is_member(node));
    }

    /// Whether the machine that has sent a message may act as its node.
    pub(super) fn admits(&self, now: BootTime, origin: Origin) -> bool {
        let Some((node, boot)) = self.nodes.get(&origin.from).zip(boot(origin)) else { return true };
        match node.current(now) {
            Some(accepted) => accepted.boot == boot && node.named(now).all(|(_, named)| boot <= named),
            None => node.named(now).all(|(_, named)| boot == named),
        }
    }

    /// Whether a session belongs to another boot than the last accepted heartbeat of its node.
    pub(super) fn is_other(&self, node: NodeId, session: u64) -> bool {
        let accepted = self.nodes.get(&node).and_then(|node| node.accepted);
        accepted.is_some_and(|accepted| accepted.boot != BootId::of_session(session))
    }

    /// Records a heartbeat that was admitted and is no replay, and takes its sightings out.
    pub(super) fn accept(&mut self, now: BootTime, origin: Origin, heartbeat: &mut Heartbeat) {
        let Sightings { heard, duplicates, boots } = std::mem::take(&mut heartbeat.status.sightings);
        self.note_activity(now);
        // An old heartbeat must not contradict a boot that the other nodes have accepted since.
        let until =
            if now < self.backlog { now } else { now + grantor_lease(heartbeat.lease.max(self.lease)) };

        for (&id, node) in &mut self.nodes {
            node.was_heard |=
                id == origin.from || heard.contains(id) || heartbeat.status.peers_heard.contains(id);
            if duplicates.contains(id) {
                node.duplicate_reported = until;
            }
            node.named.retain(|_, expiry| now < *expiry);
            if let Some((_, boot)) = boots.iter().find(|(named, _)| *named == id) {
                node.named.insert((origin.from, *boot), until);
            }
        }

        let Some(node) = self.nodes.get_mut(&origin.from) else { return };
        node.refused.remove(&origin.session);
        // An owner that restarts for its upgrade needs its leases renewed at once.
        let settled = if node.is_earlier { now } else { now.max(self.backlog) + heartbeat.lease / 2 };
        node.accepted = boot(origin).map(|boot| match node.accepted {
            Some(former) if former.boot == boot => Accepted { until: until.max(former.until), ..former },
            _ => Accepted { boot, settled, until },
        });
        node.is_earlier = node.accepted.is_none();
    }

    /// Records a message with a valid token that was not admitted. Returns whether it shows that a second machine runs.
    pub(super) fn refuse(&mut self, now: BootTime, origin: Origin) -> bool {
        let Some(node) = self.nodes.get_mut(&origin.from) else { return false };
        if node.refused.len() >= MAX_REFUSED && !node.refused.contains_key(&origin.session) {
            node.refused.clear();
        }
        let refused = node.refused.entry(origin.session).or_insert(Refused { since: now, sequence: 0 });
        let period = self.lease.saturating_mul(DUPLICATE_LEASES);
        let is_duplicate = refused.sequence < origin.sequence && refused.since + period < now;
        refused.sequence = refused.sequence.max(origin.sequence);
        if is_duplicate {
            node.duplicate_seen = now + period;
        }
        is_duplicate
    }

    /// Records a peer's hello which says that another machine runs as this node, `me`.
    pub(super) fn notify(&mut self, now: BootTime, origin: Origin, me: NodeId) {
        let Some(peer) = self.nodes.get_mut(&origin.from) else { return };
        let last = peer.notices.entry(origin.session).or_default();
        if *last < origin.sequence {
            *last = origin.sequence;
            let until = now + self.lease.saturating_mul(DUPLICATE_LEASES);
            self.nodes.entry(me).and_modify(|me| me.duplicate_reported = until);
        }
    }

    /// Adds the sightings to a heartbeat of this node, `me`, and withholds the leases that rules 2 and 3 forbid.
    pub(super) fn complete(&mut self, now: BootTime, me: NodeId, to: NodeId, heartbeat: &mut Heartbeat) {
        self.note_activity(now);
        self.lease = heartbeat.lease;
        let Some(node) = self.nodes.get(&to) else { return };
        let Some(Accepted { boot, settled, until }) = node.accepted else { return };

        let mut others = self.nodes.iter().filter(|(id, other)| ![me, to].contains(id) && !other.is_earlier);
        let has_named_a_boot = |id: NodeId| node.named(now).any(|(reporter, _)| reporter == id);
        let is_settled = settled <= now || others.all(|(id, _)| has_named_a_boot(*id));
        let is_agreed =
            is_settled && now < until && node.named(now).all(|(_, named_boot)| named_boot == boot);
        if !is_agreed && let Some(ack) = &mut heartbeat.ack {
            ack.vips.clear();
        }

        let mut duplicates = self.select(|node| now < node.duplicate_seen);
        if now < node.duplicate_reported {
            duplicates.insert(to);
        }
        heartbeat.status.sightings = Sightings {
            heard: self.heard(),
            duplicates,
            boots: self.nodes.iter().filter_map(|(id, node)| Some((*id, node.current(now)?.boot))).collect(),
        };
    }

    pub(super) fn heard(&self) -> NodeSet {
        self.select(|node| node.was_heard)
    }

    pub(super) fn duplicates(&self, now: BootTime) -> NodeSet {
        self.select(|node| now < node.duplicate_seen.max(node.duplicate_reported))
    }

    fn note_activity(&mut self, now: BootTime) {
        if self.active + grantor_lease(self.lease) < now {
            self.backlog = now + self.lease / 4;
            // The backlog also hides which boots the peers name at present, so rule 2 applies again.
            for accepted in self.nodes.values_mut().filter_map(|node| node.accepted.as_mut()) {
                accepted.settled = self.backlog + self.lease / 2;
            }
        }
        self.active = now;
    }

    fn select(&self, is_selected: impl Fn(&Node) -> bool) -> NodeSet {
        self.nodes.iter().filter(|(_, node)| is_selected(node)).map(|(id, _)| *id).collect()
    }
}
