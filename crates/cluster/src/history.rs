//! Records when parts of the cluster last changed, and which addresses other hosts have claimed.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use failover::core::{Notice, View};
use failover::{LinkId, NodeId, VipId};
use jiff::Timestamp;
use kernel::neighbour::conflicts::{Conflict, Conflicts};

use super::report::ClusterEvent;

/// How long the status shows an address conflict found by the ARP probe before a takeover. A node without the VIP cannot tell when the
/// conflict ends.
const TAKEOVER_CONFLICT: Duration = Duration::from_secs(600);

/// A part of the cluster whose changes are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    Quorum,
    /// A node's membership state, such as online or dead.
    Node(NodeId),
    /// Whether heartbeats of a node arrive on a link.
    Link(NodeId, LinkId),
    /// Which node a VIP is placed on.
    Vip(VipId),
    /// Whether this node owns a VIP.
    Lease(VipId),
}

#[derive(Debug)]
pub struct History {
    start: Timestamp,
    changes: HashMap<Subject, Changes>,
    previous_owners: HashMap<VipId, NodeId>,
    pub conflicts: Conflicts,
    /// Since when a node selects other realservers for a routed VIP than this one.
    selection_mismatches: BTreeMap<(VipId, NodeId), Timestamp>,
}

#[derive(Debug)]
struct Changes {
    count: u64,
    last: Timestamp,
}

impl History {
    #[must_use]
    pub fn new(start: Timestamp) -> Self {
        Self {
            start,
            changes: HashMap::new(),
            previous_owners: HashMap::new(),
            conflicts: Conflicts::default(),
            selection_mismatches: BTreeMap::new(),
        }
    }

    pub fn record(&mut self, event: &ClusterEvent, now: Timestamp) {
        match event {
            ClusterEvent::Notice(notice) => {
                if let Notice::Placed { vip, from: Some(from), .. } = *notice {
                    self.previous_owners.insert(vip, from);
                }
                if let Some(subject) = subject(notice) {
                    let count = self.changes(subject) + 1;
                    self.changes.insert(subject, Changes { count, last: now });
                }
            }
            ClusterEvent::AddressInUse(_, address, mac)
            | ClusterEvent::RealserverAnswers(_, address, mac)
            | ClusterEvent::StaleOwner(_, address, mac)
            | ClusterEvent::AddedAddressInUse(_, address, mac) => {
                let conflict = Conflict {
                    address: *address,
                    mac: *mac,
                    hold_time: TAKEOVER_CONFLICT,
                    is_reported: true,
                };
                self.conflicts.record(&conflict, now);
            }
            ClusterEvent::AddressConflict(conflict) => self.conflicts.record(conflict, now),
            _ => {}
        }
    }

    /// Starts the history of a new member, whose slot may have belonged to a former member.
    pub fn on_joined(&mut self, node: NodeId, link_count: usize, now: Timestamp) {
        self.previous_owners.retain(|_, owner| *owner != node);
        self.changes.insert(Subject::Node(node), Changes { count: 0, last: now });
        self.on_links_added(node, 0..link_count, now);
    }

    pub fn on_links_added(&mut self, node: NodeId, indices: Range<usize>, now: Timestamp) {
        for link in indices.filter_map(|index| u8::try_from(index).ok()) {
            self.changes.insert(Subject::Link(node, LinkId(link)), Changes { count: 0, last: now });
        }
    }

    /// Records which live nodes select different realservers for a routed VIP than this node does.
    pub fn compare_selections(&mut self, view: &View, me: NodeId, now: Timestamp) {
        let local_vips = view.node(me).map_or_default(|node| &node.status.routed_vips[..]);
        let mut earlier = std::mem::take(&mut self.selection_mismatches);
        for (id, node) in view.nodes().filter(|(_, node)| node.state.is_heard()) {
            for remote in &node.status.routed_vips {
                let differs = local_vips
                    .iter()
                    .any(|local| local.vip == remote.vip && local.selection != remote.selection);
                if differs {
                    let key = (remote.vip, id);
                    let since = earlier.remove(&key).unwrap_or(now);
                    self.selection_mismatches.insert(key, since);
                }
            }
        }
    }

    #[must_use]
    pub fn selection_mismatch(&self, vip: VipId, node: NodeId) -> Option<Timestamp> {
        self.selection_mismatches.get(&(vip, node)).copied()
    }

    /// The node from which a VIP last moved away.
    #[must_use]
    pub fn previous_owner(&self, vip: VipId) -> Option<NodeId> {
        self.previous_owners.get(&vip).copied()
    }

    /// When a node, link or VIP last changed, or the start of the director if it has not.
    #[must_use]
    pub fn since(&self, subject: Subject) -> Timestamp {
        self.changes.get(&subject).map_or(self.start, |changes| changes.last)
    }

    /// How often a node, link or VIP has changed.
    #[must_use]
    pub fn changes(&self, subject: Subject) -> u64 {
        self.changes.get(&subject).map_or(0, |changes| changes.count)
    }
}

fn subject(notice: &Notice) -> Option<Subject> {
    match *notice {
        Notice::Quorum(_) => Some(Subject::Quorum),
        Notice::NodeUp(node)
        | Notice::NodeRestarted(node)
        | Notice::NodeDead(node)
        | Notice::NodeLeft(node)
        | Notice::Standby(node, _) => Some(Subject::Node(node)),
        Notice::LinkUp(node, link) | Notice::LinkDown(node, link) => Some(Subject::Link(node, link)),
        Notice::Placed { vip, .. } => Some(Subject::Vip(vip)),
        Notice::Acquired(vip) | Notice::Released(vip) | Notice::LeaseExpired(vip) => {
            Some(Subject::Lease(vip))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
