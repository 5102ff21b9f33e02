//! Heartbeats that this node sent, and acknowledgements that it owes.
//!
//! A peer whose acknowledgements keep arriving too late for a lease does not count for this node's majority. An owner with slow links
//! therefore reports a minority, and its VIPs move.

use std::collections::VecDeque;
use std::time::Duration;

use super::env::Env;
use super::event::Outbox;
use crate::boot_time::BootTime;
use crate::message::{Ack, Heartbeat};
use crate::types::{MAX_NODES, NodeId, NodeSet, VipId};

/// How many sent heartbeats are remembered per peer. Acknowledgements of older heartbeats are ignored.
const UNACKNOWLEDGED: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The heartbeat state of each peer, indexed by node id.
    peers: [PeerAcks; MAX_NODES],
    /// Number of heartbeats sent to all nodes.
    count: u64,
    last_broadcast: Option<BootTime>,
}

#[derive(Clone, Debug, Default)]
struct PeerAcks {
    /// The most recent heartbeats sent to the peer, oldest first.
    sent: VecDeque<Sent>,
    /// The peer's latest heartbeat that requested an acknowledgement.
    requested: Option<AckRequest>,
    /// The last acknowledgement sent to the peer.
    acknowledged: Option<Ack>,
    /// Since when the peer's acknowledgements have arrived too late to keep a lease.
    late_since: Option<BootTime>,
}

/// A heartbeat that requests an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct AckRequest {
    pub(super) sequence: u64,
    /// The lease duration that the heartbeat requests.
    pub(super) lease: Duration,
    /// The acknowledgement can wait for the next heartbeat to the sender.
    pub(super) can_wait: bool,
}

/// A heartbeat that this node sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    sequence: u64,
    pub(super) at: BootTime,
    /// The heartbeat's number in the count across all peers, whereas `sequence` counts per peer.
    pub(super) number: u64,
    /// The lease duration that the heartbeat requested.
    pub(super) lease: Duration,
    is_ack: bool,
}

impl Heartbeats {
    /// Clears the slot of a former member.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(node.index()) {
            *peer = PeerAcks::default();
        }
    }

    /// The serial number of the last heartbeat that this node sent, counted across all peers.
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) const fn last_broadcast(&self) -> Option<BootTime> {
        self.last_broadcast
    }

    pub(super) fn send(&mut self, env: &Env, to: NodeId, heartbeat: Heartbeat, out: &mut Outbox) {
        self.count += 1;
        let lease = heartbeat.lease;
        let is_ack = heartbeat.ack.is_some();
        let Some(sequence) = out.transmit(to, heartbeat) else { return };
        let Some(peer) = self.peers.get_mut(to.index()) else { return };
        if peer.sent.len() == UNACKNOWLEDGED {
            peer.sent.pop_front();
        }
        peer.sent.push_back(Sent { sequence, at: env.now, number: self.count, lease, is_ack });
    }

    pub(super) const fn on_broadcast(&mut self, env: &Env) {
        self.last_broadcast = Some(env.now);
    }

    pub(super) fn is_due(&self, env: &Env, node: NodeId) -> bool {
        self.due(env, node) <= Some(env.now)
    }

    /// When a node is to get its next heartbeat. `None` if it never got one.
    ///
    /// A node that was sent an acknowledgement normally requests another one after `keepalive`. Waiting a little longer saves
    /// the heartbeat in between.
    fn due(&self, env: &Env, node: NodeId) -> Option<BootTime> {
        let last = self.peers.get(node.index())?.sent.back()?;
        let keepalive = env.settings.keepalive;
        Some(last.at + if last.is_ack { keepalive * 5 / 4 } else { keepalive })
    }

    pub(super) fn next_due(&self, env: &Env) -> Option<BootTime> {
        env.settings.others().map(|node| self.due(env, node)).min().flatten()
    }

    /// Looks up a sent heartbeat by the sequence number in a peer's acknowledgement.
    pub(super) fn sent(&self, to: NodeId, sequence: u64) -> Option<Sent> {
        let sent = &self.peers.get(to.index())?.sent;
        sent.iter().rev().find(|sent| sent.sequence == sequence).copied()
    }

    /// Forgets the acknowledgement state of a restarted peer, whose sequence numbers begin again.
    pub(super) fn restarted(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(node.index()) {
            peer.requested = None;
            peer.acknowledged = None;
            peer.late_since = None;
        }
    }

    /// Notes whether the grants of an acknowledgement, which last `until`, can last until the next one arrives.
    pub(super) fn time_ack(&mut self, env: &Env, from: NodeId, ack: &Ack, until: BootTime) {
        let Some(peer) = self.peers.get_mut(from.index()) else { return };
        if until > env.now + env.settings.keepalive {
            peer.late_since = None;
        } else if !ack.vips.is_empty() {
            // A peer can delay an acknowledgement that grants nothing.
            peer.late_since.get_or_insert(env.now);
        }
    }

    /// Whether the last acknowledgement of one of these nodes was late. Only another request shows when that has ended.
    pub(super) fn is_any_late(&self, nodes: NodeSet) -> bool {
        nodes.iter().any(|node| self.late_since(node).is_some())
    }

    /// Leaves out the nodes whose acknowledgements have been late for `deadtime`.
    pub(super) fn timely(&self, env: &Env, nodes: NodeSet) -> NodeSet {
        let is_timely = |node: &NodeId| {
            self.late_since(*node).is_none_or(|since| env.now < since + env.settings.deadtime)
        };
        nodes.iter().filter(is_timely).collect()
    }

    pub(super) fn late_since(&self, node: NodeId) -> Option<BootTime> {
        self.peers.get(node.index())?.late_since
    }

    pub(super) fn request_ack(&mut self, from: NodeId, request: AckRequest) {
        let Some(peer) = self.peers.get_mut(from.index()) else { return };
        if peer.requested.is_none_or(|latest| latest.sequence < request.sequence) {
            peer.requested = Some(request);
        }
    }

    /// Whether this node has to acknowledge a heartbeat at once.
    pub(super) fn owes_ack(&self, node: NodeId) -> bool {
        self.peers.get(node.index()).is_some_and(|peer| {
            let acknowledged = peer.acknowledged.as_ref().map(|ack| ack.sequence);
            peer.requested.is_some_and(|request| !request.can_wait && Some(request.sequence) > acknowledged)
        })
    }

    /// The heartbeat that a node wants to have acknowledged.
    pub(super) fn requested_ack(&self, node: NodeId) -> Option<AckRequest> {
        self.peers.get(node.index())?.requested
    }

    /// Returns an acknowledgement that grants `vips`, or `None` if these VIPs were already granted for the same heartbeat.
    pub(super) fn acknowledge(&mut self, to: NodeId, sequence: u64, vips: Vec<VipId>) -> Option<Ack> {
        let last = &mut self.peers.get_mut(to.index())?.acknowledged;
        let is_known = last
            .as_ref()
            .is_some_and(|last| last.sequence == sequence && vips.iter().all(|vip| last.vips.contains(vip)));
        if is_known {
            return None;
        }
        let ack = Ack { sequence, vips };
        *last = Some(ack.clone());
        Some(ack)
    }
}
