//! The state of the failover protocol, as operators see it and as heartbeats carry it to other nodes.

use std::time::Duration;

use super::Core;
use super::election::Leadership;
use super::lease::State;
use super::pair::PairView;
use super::recovery::Missing;
use crate::boot_time::BootTime;
use crate::cib::{Cib, Document, DocumentId};
use crate::format_level::{Feature, FormatLevel};
use crate::guard::Guard;
use crate::message::{Heartbeat, NodeStatus, ReplicaStatus, Sightings};
use crate::placement::Constraints;
use crate::reachability::Reachabilities;
use crate::types::{
    Lack, MAX_VIPS, MemberId, NodeId, NodeSet, NodeState, NotReady, PlacementReason, Role, Term, VipFault,
    VipId,
};

/// The cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Whether this node has quorum: it belongs to a majority of the nodes with an elected leader.
    pub quorate: bool,
    /// The current cluster leader (DC), if this node knows of any.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// The number of voters needed for quorum.
    pub needed: usize,
    /// The number of voters. 0 on a new node that waits for the CIB document.
    pub voters: usize,
    /// The nodes without a vote that are up to date, and that the DC can promote once their `initdead` is over.
    pub spares: NodeSet,
    /// A node that has just started gets no vote for about this time.
    pub initdead: Duration,
    /// The latest CIB document on this node's disk that is known to be committed.
    pub document: Document,
    /// A later committed CIB document, which this node has only in memory because its disk is slow or fails.
    pub unstored: Option<Document>,
    /// How long the present or a recent write of this node's vote takes, if that is long enough to delay a failover.
    pub slow_write: Option<Duration>,
    /// When this node started or last rejoined the cluster after a fault or partition. `None` while it has lost the majority, unless the
    /// no-quorum policy is `ignore`.
    pub returned: Option<BootTime>,
    /// What this node still has to catch up on since it rejoined the cluster.
    pub missing: Missing,
    /// The format level that all nodes can read, except those that were never heard.
    pub format_level: FormatLevel,
    /// Set if this node is one of two voters with a tie-break.
    pub pair: Option<PairView>,
    /// All members, in the order of their slots. Slots can be empty, so use [`Self::node`] to find a node.
    pub nodes: Vec<NodeView>,
    /// The VIPs, in the order of the configuration.
    pub vips: Vec<VipView>,
}

impl View {
    /// The latest CIB document that is known here to be committed, whether or not it is on disk.
    #[must_use]
    pub fn latest_document(&self) -> &Document {
        self.unstored.as_ref().unwrap_or(&self.document)
    }

    /// Whether this node hears more than half of the voters, not counting those that abstain. A quorum by `tie_break` or by the policy
    /// `ignore` needs fewer voters.
    #[must_use]
    pub fn hears_majority(&self) -> bool {
        let heard = self.nodes.iter().filter(|node| node.is_voter && node.state.is_heard());
        heard.filter(|node| !self.abstains(node)).count() * 2 > self.voters
    }

    /// Whether a node is a voter of a joined cluster that has lost its stored state, and has not caught up.
    #[must_use]
    pub fn abstains(&self, node: &NodeView) -> bool {
        node.is_voter && node.awaits_document() && self.document.cib().voters.is_some()
    }

    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.nodes.iter().map(|node| (node.member.slot(), node))
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.member.slot() == id)
    }

    /// Resolves the names in a CIB document to the slots of these nodes.
    #[must_use]
    pub fn constraints(&self, cib: &Cib) -> Constraints {
        Constraints::of_members(
            cib,
            self.nodes.iter().map(|node| (node.member, node.name.as_str(), node.role)),
        )
    }

    #[must_use]
    pub fn vip(&self, id: VipId) -> Option<&VipView> {
        self.vips.iter().find(|vip| vip.id == id)
    }
}

/// A node, as the local node sees it. The optional fields are `None` for a peer that was never heard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    pub member: MemberId,
    pub is_voter: bool,
    pub name: String,
    pub role: Role,
    pub state: NodeState,
    /// The time since the node was last heard.
    pub silence: Option<Duration>,
    /// When the peer and the local node began to hear each other; kept when the peer falls silent. `None` for the local node.
    pub connected_since: Option<BootTime>,
    /// Until when the node takes no VIP from a working owner, because the node has failed repeatedly.
    pub distrusted_until: Option<BootTime>,
    /// How often the node was silent for longer than `warntime`.
    pub late: u64,
    /// The status that the node reported last; empty if the node was never heard.
    pub status: NodeStatus,
    /// The node's `deadtime`, which is the duration of the leases that it requests.
    pub lease: Option<Duration>,
    /// The CIB document that the node has on disk. Empty while the node abstains.
    pub document: Option<ReplicaStatus>,
    /// The format level of the node's release; that of the local node until the peer is heard.
    pub format_level: FormatLevel,
    /// The state of each link to the peer. Empty for the local node.
    pub links: Vec<LinkView>,
}

impl NodeView {
    /// Whether the node is heard, and announces no document.
    #[must_use]
    pub fn lacks_document(&self) -> bool {
        self.state.is_heard() && self.document.is_some_and(|document| document.id == DocumentId::default())
    }

    /// Whether the node lacks a document, and has a release that does not vote without one.
    #[must_use]
    pub fn awaits_document(&self) -> bool {
        self.lacks_document() && self.format_level.has(Feature::Abstention)
    }

    /// The hash of the node's configuration, if the node was ever heard.
    #[must_use]
    pub fn config_digest(&self) -> Option<u64> {
        (self.state != NodeState::Unknown).then_some(self.status.config_digest)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkView {
    /// Whether the peer was heard on this link within `deadtime`.
    pub up: bool,
    /// The number of messages received from the peer on this link.
    pub received: u64,
    pub lost: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipView {
    pub id: VipId,
    /// The node on which the cluster leader (DC) placed the VIP.
    pub owner: Option<NodeId>,
    /// Whether `owner` is a peer whose heartbeats request the lease. That peer has thus lived to see the placement.
    pub is_requested_by_peer: bool,
    /// The node to which an operator moved the VIP.
    pub moved_to: Option<NodeId>,
    /// The only node that may own the VIP.
    pub reserved_for: Option<NodeId>,
    /// The VIP stays on the node `reserved_for` even while the daemon there is stopped.
    pub unmanaged: bool,
    pub reason: Option<PlacementReason>,
    /// The state of this node's lease on the VIP.
    pub lease: LeaseState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    None,
    /// No majority has granted the lease yet.
    Requested,
    Held {
        since: BootTime,
        /// When the lease ends, unless it is renewed.
        until: BootTime,
    },
    Releasing,
}

impl Core {
    #[must_use]
    pub fn view(&self, now: BootTime) -> View {
        let leadership = self.leadership();
        let settings = &self.env.settings;
        View {
            quorate: self.election.has_quorum(),
            leader: leadership.leader,
            term: leadership.term,
            needed: self.quorum().acquire,
            voters: self.env.voters.count,
            spares: self.spares(),
            initdead: settings.initdead,
            document: self.replica.committed().clone(),
            unstored: self.replica.unstored().cloned(),
            slow_write: self.election.slow_write(&self.env, now),
            returned: self.membership.returned(&self.env),
            missing: self.missing(),
            format_level: self.membership.format_level(&self.env),
            pair: self.pair_view(),
            nodes: settings.nodes().map(|node| self.node_view(node, now)).collect(),
            vips: settings.declaration.vips.iter().map(|vip| self.vip_view(VipId::of(&vip.name))).collect(),
        }
    }

    fn node_view(&self, node: NodeId, now: BootTime) -> NodeView {
        let settings = &self.env.settings;
        let is_me = node == settings.me;
        let peer = if is_me { None } else { self.membership.peer(node) };
        let (status, lease, document) = if is_me {
            (Some(self.node_status()), Some(settings.deadtime), Some(self.announced_document()))
        } else if let Some(heartbeat) = self.membership.last_heartbeat(node) {
            (Some(heartbeat.status.clone()), Some(heartbeat.lease), Some(heartbeat.document))
        } else {
            (None, None, None)
        };
        let heard = if is_me { Some(now) } else { peer.and_then(|peer| peer.heard) };
        let silence = heard.map(|heard| now.since(heard));
        let links = peer.map_or_default(|peer| &peer.links[..]).iter();
        let links = links.map(|link| LinkView {
            up: link.is_up(now, settings.deadtime),
            received: link.received,
            lost: link.lost,
        });

        NodeView {
            member: settings.member(node).unwrap_or_else(|| MemberId::of_slot(node)),
            is_voter: self.env.voters.nodes.contains(node),
            name: settings.name(node).to_owned(),
            role: settings.role(node),
            state: self.node_state(node, status.as_ref(), silence),
            silence,
            connected_since: self.connected_since(node),
            distrusted_until: self.trust.distrusted_until(now, node),
            late: peer.map_or(0, |peer| peer.late),
            lease,
            document,
            status: status.unwrap_or_default(),
            format_level: self.membership.format_level_of(node).unwrap_or(FormatLevel::LATEST),
            links: links.collect(),
        }
    }

    fn node_state(&self, node: NodeId, status: Option<&NodeStatus>, silence: Option<Duration>) -> NodeState {
        let (Some(status), Some(silence)) = (status, silence) else { return NodeState::Unknown };
        if silence >= self.env.settings.deadtime {
            if status.leaving { NodeState::Left } else { NodeState::Dead }
        } else if silence > self.env.settings.warntime {
            NodeState::Suspect
        } else if status.leaving {
            NodeState::Leaving
        } else if self.constraints.standby.contains(node) {
            NodeState::Standby
        } else {
            NodeState::Online
        }
    }

    fn vip_view(&self, id: VipId) -> VipView {
        let placement = self.placements.get(id);
        let declared = self.constraints.vip(id);
        let lease = match self.leases.state(id) {
            None => LeaseState::None,
            Some(State::Requested) => LeaseState::Requested,
            Some(State::Held { since }) => {
                LeaseState::Held { since, until: self.lease(id).unwrap_or(self.env.now) }
            }
            Some(State::Releasing) => LeaseState::Releasing,
        };
        let owner = placement.and_then(|placement| placement.owner);
        let heartbeat = owner.and_then(|owner| self.membership.heartbeat(&self.env, owner));
        VipView {
            id,
            owner,
            is_requested_by_peer: heartbeat.is_some_and(|last| last.lease_requests.contains(&id)),
            moved_to: declared.and_then(|vip| vip.moved_to),
            reserved_for: declared.and_then(|vip| vip.reserved_for),
            unmanaged: declared.is_some_and(|vip| vip.unmanaged),
            reason: placement.map(|placement| placement.reason),
            lease,
        }
    }

    /// This node's state, as all heartbeats carry it.
    pub(super) fn heartbeat(&self) -> Heartbeat {
        let Leadership { term, leader, .. } = self.leadership();
        Heartbeat {
            term,
            leader,
            lease: self.env.settings.deadtime,
            status: self.node_status(),
            placements: self.placements.clone(),
            lease_requests: self.leases.requests(),
            election: None,
            document: self.announced_document(),
            fail_count: self.fail_counts.report(&self.env, &self.constraints),
            wants_ack: false,
            ack: None,
        }
    }

    /// The nodes that this node hears. If their grants arrive too late for a lease, this node reports a minority, so that its VIPs move.
    fn peers_heard(&self) -> NodeSet {
        let alive = self.membership.alive(&self.env);
        let timely = self.heartbeats.timely(&self.env, alive);
        let gets_leases =
            self.env.voters.among(timely) >= self.quorum().acquire || self.has_answering_gateway();
        if gets_leases || !self.env.guards(Guard::TimelyGrants) { alive } else { timely }
    }

    pub(super) fn node_status(&self) -> NodeStatus {
        let faults = self.faults();
        // A node cannot own a VIP with a fault, and the datagram has no room for both. A node that has only failed is still compared.
        let is_barred =
            |vip| faults.iter().any(|fault| fault.0 == vip && fault.1 != VipFault::FailedTooOften);
        let coverage = self.status.coverage.iter().filter(|entry| !is_barred(entry.vip));
        let format_level = self.membership.format_level(&self.env);
        let has_additions = format_level.has(Feature::Additions);
        let loses_leases = self.expiries.are_repeated() && format_level.has(Feature::RepeatedExpiries);
        NodeStatus {
            leaving: self.leaving.is_some(),
            not_ready: match self.status.not_ready {
                None | Some(NotReady::Config | NotReady::Checks) if loses_leases => Some(NotReady::Leases),
                None | Some(NotReady::Config) if self.missing().is_any() => Some(NotReady::Checks),
                reason => reason,
            },
            config_digest: self.status.config_digest,
            peers_heard: self.peers_heard(),
            connectivity: self.status.connectivity,
            coverage: coverage.copied().collect(),
            faults,
            verdicts: self.reported_verdicts(),
            routed_vips: self.status.routed_vips.clone(),
            sightings: Sightings::default(),
            lacks_committed_address: self.lacks_committed_address(),
            reachability: if has_additions {
                self.status.reachability.clone()
            } else {
                Reachabilities::default()
            },
            is_sync_hung: has_additions && self.status.is_sync_hung,
            lacks: if has_additions { self.lacks() } else { Vec::new() },
        }
    }

    /// The VIPs whose addresses this node lacks, sorted by id.
    fn lacks(&self) -> Vec<(VipId, Lack)> {
        let partial = self.status.incomplete.iter().map(|vip| (*vip, Lack::Partial));
        let mut lacks: Vec<_> = self.confirmations.lacks().chain(partial).collect();
        // The sort is stable, so a VIP without any address keeps that lack.
        lacks.sort_by_key(|(vip, _)| *vip);
        lacks.dedup_by_key(|(vip, _)| *vip);
        lacks
    }

    /// When a peer and this node last began to hear each other; see [`NodeView::connected_since`].
    #[must_use]
    pub fn connected_since(&self, node: NodeId) -> Option<BootTime> {
        self.membership.connected_since(node)
    }

    /// What this node still lacks before it may take VIPs over: synchronised connections, fresh health checks or a tested interface.
    fn missing(&self) -> Missing {
        let owners = self.placements.vips.iter().filter_map(|placement| placement.owner);
        let alive = self.membership.alive(&self.env);
        let owners =
            owners.filter(|owner| *owner != self.env.settings.me && alive.contains(*owner)).collect();
        let mut missing = Missing::new(&self.env, &self.status.recovery, &self.membership, owners);
        if self.status.recovery.synced.is_some() && self.may_delay_owners() {
            missing.connections = owners;
        }
        missing
    }

    /// Whether the other nodes may still lack their leases, because they need the grant of this node, which has just started. They send
    /// the connections of a VIP only once they hold it. For example, the owner of a pair reboots within `deadtime`: its VIP must arrive at
    /// the partner before it returns.
    fn may_delay_owners(&self) -> bool {
        let settings = &self.env.settings;
        if self.grantor.hold_off() + settings.deadtime / 2 <= self.env.now {
            return false;
        }
        !self.env.voters.is_majority(self.membership.alive(&self.env).without(settings.me))
    }

    /// The VIPs that this node cannot own or has failed to add, each with the reason.
    fn faults(&self) -> Vec<(VipId, VipFault)> {
        let declared_vips = self.constraints.vips.iter().map(|vip| vip.id);
        let placed_vips = self.placements.vips.iter().map(|placement| placement.vip);
        let mut faults: Vec<_> = self.status.faults.iter().map(|(vip, fault)| (*vip, *fault)).collect();
        let unconfigured = declared_vips.chain(placed_vips).filter(|vip| !self.configured.contains(vip));
        faults.extend(unconfigured.map(|vip| (vip, VipFault::NotConfigured)));

        if !self.membership.format_level(&self.env).has(Feature::VipMonitors) {
            // A DC with an earlier release reads no verdicts.
            faults.extend(self.barred_by_monitors().map(|vip| (vip, VipFault::Monitor)));
        }
        if !self.membership.format_level(&self.env).has(Feature::NoInterface) {
            for (_, fault) in faults.iter_mut().filter(|(_, fault)| *fault == VipFault::NoInterface) {
                *fault = VipFault::LinkDown;
            }
        }

        // The sort is stable, so each VIP keeps the fault that was added first. The last one bars no node.
        faults.extend(self.fail_counts.exceeded().map(|vip| (vip, VipFault::FailedTooOften)));
        faults.sort_by_key(|(vip, _)| *vip);
        faults.dedup_by_key(|(vip, _)| *vip);
        faults.truncate(MAX_VIPS);
        faults
    }
}
