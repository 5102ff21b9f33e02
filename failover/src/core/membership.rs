//! Which nodes are heard, on which links, and whether they are a majority.

use std::time::Duration;

use super::env::Env;
use super::event::{Notice, Outbox};
use super::quorum::Quorum;
use crate::boot_time::BootTime;
use crate::format_level::{Feature, FormatLevel};
use crate::guard::Guard;
use crate::lease_duration::release_deadline;
use crate::message::{FailCount, Heartbeat, NodeStatus, Origin};
use crate::types::{
    Lack, LinkId, MAX_NODES, NoQuorumPolicy, NodeId, NodeSet, NotReady, Placements, Term, VipFault, VipId,
};

#[derive(Debug)]
pub(super) struct Membership {
    /// The state of each peer, indexed by node id. This node's own entry stays empty.
    peers: Vec<PeerLiveness>,
    /// When this node started, or last recovered from a fault that may have kept it from hearing its peers.
    connected_since: BootTime,
    /// When a ping host last began to answer.
    pings_since: BootTime,
    /// Whether a majority of the voters is connected; `None` until the first time that a majority is.
    has_majority: Option<bool>,
    /// When this node last continued after a pause, see [`Self::resumed`].
    resumed: Option<BootTime>,
}

/// What this node knows about a peer from its heartbeats: its state, its links, and when it was last heard.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLiveness {
    session: u64,
    /// When the peer's present process was first heard.
    started: BootTime,
    /// The sequence number of the peer's latest heartbeat.
    sequence: u64,
    /// The sequence number of the peer's latest CIB document message.
    document_sequence: u64,
    pub(super) heartbeat: Option<Heartbeat>,
    pub(super) heard: Option<BootTime>,
    /// When a heartbeat of the peer last said that the peer hears this node.
    heard_us: Option<BootTime>,
    /// When the peer was last heard after a silence.
    returned: Option<BootTime>,
    /// When the peer last asked for an acknowledgement, which renews its leases.
    requested: Option<BootTime>,
    /// The end of the grace period in which a restarted peer counts as connected although it has not heard this node yet.
    reconnecting_until: Option<BootTime>,
    connection: Connection,
    /// When the peer and this node began to hear each other. The value is kept when the peer falls silent.
    connected_since: Option<BootTime>,
    pub(super) links: Vec<Link>,
    /// Whether the peer was alive at the last `tick`, kept to report changes.
    is_alive: bool,
    /// Whether the peer had been silent for so long that it should have removed its VIPs, when the timers were last checked.
    is_silent: bool,
    /// How often the peer was silent for longer than `warntime`.
    pub(super) late: u64,
    /// The last outdated election term in which the peer acted, kept so that VIPs are announced again only once for that term.
    outdated_term: Option<Term>,
}

/// Whether another node and this one hear each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Connection {
    /// The peer and this node have not heard each other since the peer started.
    Starting,
    #[default]
    Lost,
    Established,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    heard: Option<BootTime>,
    is_up: bool,
    sequence: u64,
    pub(super) received: u64,
    pub(super) lost: u64,
}

/// The state of one cluster node, from which the cluster leader (DC) places VIPs.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeReport<'a> {
    pub(super) node: NodeId,
    /// The status in the node's last heartbeat, however old.
    pub(super) status: Option<&'a NodeStatus>,
    /// The reported node and the local node hear each other.
    pub(super) is_connected: bool,
    /// A fail count of a VIP on the node that the committed CIB document does not have yet.
    pub(super) fail_count: Option<FailCount>,
    /// The VIPs that the node owns or wants to own; see [`Heartbeat::lease_requests`].
    pub(super) lease_requests: &'a [VipId],
    /// The placements that a peer knew when it reported its status.
    placements: Option<&'a Placements>,
}

impl<'a> NodeReport<'a> {
    pub(super) fn find(reports: &[Self], node: NodeId) -> Option<&Self> {
        reports.iter().find(|report| report.node == node)
    }

    /// Whether the node knew that `owner` has VIPs. Otherwise it can report to be ready without the connections of that owner.
    pub(super) fn knows_owner(&self, owner: NodeId) -> bool {
        self.placements.is_none_or(|placements| placements.vips.iter().any(|vip| vip.owner == Some(owner)))
    }

    /// The node's status, if the node is connected.
    pub(super) fn connected(&self) -> Option<&'a NodeStatus> {
        if self.is_connected { self.status } else { None }
    }
}

/// How a heartbeat relates to earlier ones of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// A duplicate of a heartbeat that another link has already delivered.
    Copy,
    /// The heartbeat is out of order: a later heartbeat arrived first.
    Overtaken,
    /// The heartbeat reports the same state as the previous heartbeat.
    Unchanged,
    Changed,
    /// The first heartbeat after the sender restarted.
    Restarted,
}

impl Membership {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            peers: vec![PeerLiveness::new(env); MAX_NODES],
            connected_since: env.now,
            pings_since: env.now,
            has_majority: None,
            resumed: None,
        }
    }

    /// Adds or removes links at the end.
    pub(super) fn set_links(&mut self, count: usize) {
        for peer in &mut self.peers {
            peer.links.resize_with(count, Link::default);
        }
    }

    /// Clears the slot of a former member.
    pub(super) fn forget(&mut self, env: &Env, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(node.index()) {
            *peer = PeerLiveness::new(env);
        }
    }

    /// Registers that a heartbeat came in. [`record`](Self::record) stores its content once it was processed.
    pub(super) fn receive(
        &mut self,
        env: &Env,
        Origin { from, link, session, sequence }: Origin,
        heartbeat: &Heartbeat,
        out: &mut Outbox,
    ) -> Arrival {
        let Some(peer) = self.peers.get_mut(from.index()) else { return Arrival::Copy };
        let silence = peer.heard.map_or_default(|heard| env.now.since(heard));
        if silence > env.settings.warntime && peer.is_alive {
            peer.late += 1;
            out.notify(Notice::HeartbeatLate(from, silence));
        }
        let restarted = session != peer.session;
        if restarted {
            // The peer's daemon can end again before it has heard this node. The next daemon keeps the former deadline, since a peer
            // that only restarts must lose its VIPs.
            peer.reconnecting_until = match (peer.is_alive, peer.reports(env.settings.me)) {
                (true, true) => Some(env.now + release_deadline(env.settings.deadtime)),
                (true, false) => peer.reconnecting_until.filter(|until| env.now < *until),
                (false, _) => None,
            };
            peer.start_session(session);
            peer.started = env.now;
            if peer.reconnecting_until.is_none() {
                peer.connection = Connection::Starting;
            }
        }
        if peer.is_silent || !peer.is_alive {
            peer.returned = Some(env.now);
        }
        peer.heard = Some(env.now);
        let mut was_heard = peer.is_alive;
        if let Some(link) = peer.links.get_mut(usize::from(link.0)) {
            was_heard &= link.is_up;
            link.heard = Some(env.now);
            link.count(sequence);
        }
        // Even an out-of-order heartbeat is acknowledged, and so can renew the peer's leases.
        if heartbeat.wants_ack {
            peer.requested = Some(env.now);
        }
        if sequence <= peer.sequence && env.guards(Guard::Order) {
            // A duplicate that revives a peer or link is no mere `Copy`, after which `Core` may skip the update of the membership.
            return if sequence == peer.sequence && was_heard { Arrival::Copy } else { Arrival::Overtaken };
        }
        peer.sequence = sequence;
        if restarted && peer.heartbeat.is_some() {
            out.notify(Notice::NodeRestarted(from));
        }
        let before = peer.heartbeat.as_ref();
        if heartbeat.status.leaving && !before.is_some_and(|before| before.status.leaving) {
            out.notify(Notice::NodeLeft(from));
        }
        let lease = heartbeat.lease;
        if lease != env.settings.deadtime && before.is_none_or(|before| before.lease != lease) {
            out.notify(Notice::DeadtimeMismatch(from, lease));
        }
        match before {
            _ if restarted => Arrival::Restarted,
            Some(before) if was_heard && heartbeat.repeats(before) => Arrival::Unchanged,
            _ => Arrival::Changed,
        }
    }

    pub(super) fn record(&mut self, env: &Env, from: NodeId, heartbeat: Heartbeat) {
        if let Some(peer) = self.peers.get_mut(from.index()) {
            if heartbeat.status.peers_heard.contains(env.settings.me) {
                peer.heard_us = Some(env.now);
            }
            peer.heartbeat = Some(heartbeat);
        }
    }

    /// Registers a CIB document message, and returns whether it is the newest of the peer's current session. Unlike a heartbeat, a document
    /// message does not update the state of its sender.
    pub(super) fn receive_document_message(&mut self, origin: Origin) -> bool {
        let Origin { from, link, session, sequence } = origin;
        let sender = self.peers.get_mut(from.index()).filter(|peer| peer.session == session);
        let Some(peer) = sender else { return false };
        if let Some(link) = peer.links.get_mut(usize::from(link.0)) {
            link.count(sequence);
        }
        let is_later = sequence > peer.document_sequence;
        peer.document_sequence = peer.document_sequence.max(sequence);
        is_later
    }

    /// Records that a peer acts in an outdated election term. Returns `false` if this term was already recorded for the peer.
    pub(super) fn note_outdated(&mut self, node: NodeId, term: Term) -> bool {
        let peer = self.peers.get_mut(node.index());
        peer.is_some_and(|peer| peer.outdated_term.replace(term) != Some(term))
    }

    /// Records that this node has just recovered from a fault or partition.
    pub(super) const fn reconnected(&mut self, now: BootTime) {
        self.connected_since = now;
    }

    /// Records that a ping host answers after none did.
    pub(super) const fn pings_returned(&mut self, now: BootTime) {
        self.pings_since = now;
    }

    /// Records that this node has not run for so long that its peers may have declared it dead, for example after SIGSTOP.
    pub(super) const fn resumed(&mut self, now: BootTime) {
        if self.has_majority.is_some() {
            self.resumed = Some(now);
            self.reconnected(now);
        }
    }

    /// Whether this node may still be reading the heartbeats that were queued during a pause. They name the owners from before the pause.
    pub(super) fn may_be_outdated(&self, env: &Env) -> bool {
        self.resumed.is_some_and(|at| env.now < at + env.settings.deadtime)
    }

    /// Reports nodes and links that are heard again or have become silent. Returns the nodes whose silence has exceeded
    /// [`release_deadline`] since the last call.
    pub(super) fn tick(&mut self, env: &Env, out: &mut Outbox) -> NodeSet {
        let deadtime = env.settings.deadtime;
        let mut silent = NodeSet::default();
        for node in env.settings.others() {
            let Some(peer) = self.peers.get_mut(node.index()) else { continue };
            let is_silent = peer.is_silent(env);
            if is_silent && !peer.is_silent {
                silent.insert(node);
            }
            peer.is_silent = is_silent;

            let is_connected = peer.is_connected(env);
            if is_connected && peer.connection != Connection::Established {
                peer.connected_since = Some(env.now);
            } else if !is_connected && !is_silent {
                peer.connected_since = None;
            }
            peer.connection = match peer.connection {
                _ if is_connected => Connection::Established,
                Connection::Starting => Connection::Starting,
                Connection::Lost | Connection::Established => Connection::Lost,
            };

            for (id, link) in (0..).map(LinkId).zip(&mut peer.links) {
                let is_up = link.is_up(env.now, deadtime);
                if link.is_up != is_up {
                    link.is_up = is_up;
                    out.notify(if is_up { Notice::LinkUp(node, id) } else { Notice::LinkDown(node, id) });
                }
            }

            let is_alive = peer.is_heard(env.now, deadtime);
            if peer.is_alive != is_alive {
                peer.is_alive = is_alive;
                let has_left = peer.heartbeat.as_ref().is_some_and(|last| last.status.leaving);
                if is_alive {
                    out.notify(Notice::NodeUp(node));
                } else if !has_left {
                    out.notify(Notice::NodeDead(node));
                }
                out.urgent = true;
            }
        }

        let has_majority = env.voters.is_majority(self.connected(env));
        // A node that starts later than the others may have been disconnected until now.
        let is_late = env.started + deadtime < env.now;
        match self.has_majority {
            Some(false) if has_majority => self.reconnected(env.now),
            None if has_majority && is_late => self.reconnected(env.now),
            None if !has_majority => return silent,
            _ => {}
        }
        self.has_majority = Some(has_majority);
        silent
    }

    /// This node, and the peers that were connected to it at the last [`tick`](Self::tick).
    pub(super) fn connected(&self, env: &Env) -> NodeSet {
        let is_connected =
            |node: &NodeId| self.peer(*node).is_some_and(|peer| peer.connection == Connection::Established);
        env.settings.others().filter(is_connected).chain([env.settings.me]).collect()
    }

    /// Whether a peer's process may be younger than `time`.
    pub(super) fn has_started_within(&self, env: &Env, node: NodeId, time: Duration) -> bool {
        self.peer(node).is_some_and(|peer| env.now < peer.started + time)
    }

    /// Whether a silence of a peer has ended within `time`.
    pub(super) fn has_returned_within(&self, env: &Env, node: NodeId, time: Duration) -> bool {
        self.peer(node).and_then(|peer| peer.returned).is_some_and(|returned| env.now < returned + time)
    }

    /// When this node and a peer began to hear each other, or this node last recovered from a fault, whichever is later. The value is kept
    /// when the peer falls silent.
    pub(super) fn connected_since(&self, node: NodeId) -> Option<BootTime> {
        Some(self.peer(node)?.connected_since?.max(self.connected_since))
    }

    /// When this node started or last rejoined the cluster after a fault or partition. `None` while it has lost the majority, unless the
    /// no-quorum policy is `ignore`.
    pub(super) fn returned(&self, env: &Env) -> Option<BootTime> {
        (self.has_majority != Some(false) || ignores_quorum(env)).then_some(self.connected_since)
    }

    /// Whether a node is connected, has no VIP interface down, keeps its leases and does not hang; `None` while the node starts or stops.
    /// `own` is the local node's status.
    pub(super) fn works(&self, env: &Env, node: NodeId, own: &NodeStatus) -> Option<bool> {
        let is_well = |status: &NodeStatus| {
            let has_link = !status
                .faults
                .iter()
                .any(|(_, fault)| matches!(fault, VipFault::LinkDown | VipFault::NoInterface));
            has_link && !matches!(status.not_ready, Some(NotReady::Hung | NotReady::Leases))
        };
        if node == env.settings.me {
            // A lost majority is not held against this node in a two-node cluster, where the peer may have failed, nor with the policy
            // `ignore`, where the cluster leader (DC) of a minority partition would distrust itself.
            let is_connected = self.has_majority? || env.voters.count == 2 || ignores_quorum(env);
            return Some(is_connected && is_well(own));
        }

        let peer = self.peer(node)?;
        let status = &self.last_heartbeat(node)?.status;
        if status.leaving || peer.connection == Connection::Starting {
            return None;
        }
        Some(peer.connection == Connection::Established && is_well(status))
    }

    /// Whether a peer's silence counts as a failure of the peer, rather than as isolation of this node.
    pub(super) fn can_blame_others(&self, env: &Env) -> bool {
        self.has_majority == Some(true) || env.voters.count == 2
    }

    pub(super) fn peer(&self, node: NodeId) -> Option<&PeerLiveness> {
        self.peers.get(node.index())
    }

    /// The last heartbeat of a node, however long ago it was.
    pub(super) fn last_heartbeat(&self, node: NodeId) -> Option<&Heartbeat> {
        self.peer(node)?.heartbeat.as_ref()
    }

    /// The last heartbeat of a node that is alive.
    pub(super) fn heartbeat(&self, env: &Env, node: NodeId) -> Option<&Heartbeat> {
        self.peer(node).filter(|peer| peer.is_heard(env.now, env.settings.deadtime))?.heartbeat.as_ref()
    }

    /// The lowest format level among this node and the peers that were ever heard.
    pub(super) fn format_level(&self, env: &Env) -> FormatLevel {
        env.settings
            .others()
            .filter_map(|node| self.format_level_of(node))
            .fold(FormatLevel::LATEST, Ord::min)
    }

    /// `None` unless the node is a peer that was ever heard.
    pub(super) fn format_level_of(&self, node: NodeId) -> Option<FormatLevel> {
        let peer = self.peer(node).filter(|peer| peer.heard.is_some())?;
        Some(FormatLevel::of_sequence(peer.sequence))
    }

    /// The state of each node for the placement of VIPs, in the order of node ids. The `own` arguments supply the report for this node.
    pub(super) fn reports<'a>(
        &'a self,
        env: &Env,
        own: &'a NodeStatus,
        own_fail_count: Option<FailCount>,
        own_requests: &'a [VipId],
    ) -> Vec<NodeReport<'a>> {
        let me = env.settings.me;
        let other = |node: NodeId| NodeReport {
            node,
            status: self.last_heartbeat(node).map(|heartbeat| &heartbeat.status),
            is_connected: self.peer(node).is_some_and(|peer| peer.is_connected(env)),
            fail_count: self.heartbeat(env, node).and_then(|heartbeat| heartbeat.fail_count),
            lease_requests: self
                .last_heartbeat(node)
                .map_or(&[], |heartbeat| heartbeat.lease_requests.as_slice()),
            placements: self.last_heartbeat(node).map(|heartbeat| &heartbeat.placements),
        };
        let this = NodeReport {
            node: me,
            status: Some(own),
            is_connected: true,
            fail_count: own_fail_count,
            lease_requests: own_requests,
            placements: None,
        };
        env.settings.nodes().map(|node| if node == me { this } else { other(node) }).collect()
    }

    /// This node, and the peers that were heard within `time`.
    pub(super) fn heard_within(&self, env: &Env, time: Duration) -> NodeSet {
        let is_heard = |node: &NodeId| {
            *node == env.settings.me || self.peer(*node).is_some_and(|peer| peer.is_heard(env.now, time))
        };
        env.settings.nodes().filter(is_heard).collect()
    }

    pub(super) fn alive(&self, env: &Env) -> NodeSet {
        self.heard_within(env, env.settings.deadtime)
    }

    /// The quorum sizes that apply now, unless a tie-break lowers them.
    pub(super) fn quorum(&self, env: &Env) -> Quorum {
        let voters = env.voters;
        let acquire =
            if ignores_quorum(env) { voters.among(self.alive(env)) / 2 + 1 } else { voters.majority() };
        Quorum { voters: voters.nodes, acquire, keep: acquire, partner: None }
    }

    /// When a peer was last heard, or this node started.
    pub(super) fn last_heard(&self, env: &Env, node: NodeId) -> BootTime {
        self.peer(node).and_then(|peer| peer.heard).unwrap_or(env.started)
    }

    /// When a peer last said that it hears this node, or this node started.
    pub(super) fn last_heard_by(&self, env: &Env, node: NodeId) -> BootTime {
        self.peer(node).and_then(|peer| peer.heard_us).unwrap_or(env.started)
    }

    /// When this node started, or last recovered from a fault that may have kept it from hearing its peers.
    pub(super) const fn recovered(&self) -> BootTime {
        self.connected_since
    }

    pub(super) const fn pings_since(&self) -> BootTime {
        self.pings_since
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let deadtime = env.settings.deadtime;
        self.peers.iter().filter(|peer| peer.heard.is_some()).flat_map(move |peer| {
            let heard = peer.links.iter().map(|link| link.heard).chain([peer.heard]);
            heard.flatten().map(move |heard| heard + deadtime).chain(peer.silent_from(deadtime))
        })
    }
}

impl PeerLiveness {
    fn new(env: &Env) -> Self {
        Self { links: vec![Link::default(); env.settings.links], ..Self::default() }
    }

    fn start_session(&mut self, session: u64) {
        self.session = session;
        self.sequence = 0;
        self.document_sequence = 0;
        self.requested = None;
        self.links.iter_mut().for_each(|link| link.sequence = 0);
    }

    /// Whether the peer's last heartbeat lists `node` as heard.
    fn reports(&self, node: NodeId) -> bool {
        self.heartbeat.as_ref().is_some_and(|last| last.status.peers_heard.contains(node))
    }

    fn is_heard(&self, now: BootTime, within: Duration) -> bool {
        self.heard.is_some_and(|heard| now < heard + within)
    }

    /// When the peer will have been silent for [`release_deadline`]. A lease holder's silence counts from its latest lease request. A mere
    /// acknowledgement renews no lease, but shows that the peer is alive for another two thirds of `deadtime`.
    fn silent_from(&self, deadtime: Duration) -> Option<BootTime> {
        let heard = self.heard?;
        let has_leases = self.heartbeat.as_ref().is_some_and(|last| !last.lease_requests.is_empty());
        let renewed = if has_leases { self.requested.unwrap_or(heard) } else { heard };
        Some((renewed + release_deadline(deadtime)).max(heard + deadtime * 2 / 3))
    }

    /// Whether the peer is heard, and either hears this node or is within the grace period after a restart.
    fn is_connected(&self, env: &Env) -> bool {
        let hears_us = self.reports(env.settings.me) || Some(env.now) < self.reconnecting_until;
        hears_us && !self.is_silent(env)
    }

    fn is_silent(&self, env: &Env) -> bool {
        self.silent_from(env.settings.deadtime).is_some_and(|from| from <= env.now)
    }
}

/// Adds the lacks that a node of an earlier release cannot report. Such a node refuses a VIP that has failed there too often.
pub(super) fn add_earlier_lacks(origin: Origin, status: &mut NodeStatus) {
    if !FormatLevel::of_sequence(origin.sequence).has(Feature::LastCandidate) {
        let refused = status.faults.iter().filter(|(_, fault)| *fault == VipFault::FailedTooOften);
        status.lacks = refused.map(|(vip, _)| (*vip, Lack::Total)).collect();
    }
}

fn ignores_quorum(env: &Env) -> bool {
    env.settings.declaration.policy == NoQuorumPolicy::Ignore
}

impl Link {
    pub(super) fn is_up(&self, now: BootTime, deadtime: Duration) -> bool {
        self.heard.is_some_and(|heard| now < heard + deadtime)
    }

    fn count(&mut self, sequence: u64) {
        self.received += 1;
        if self.sequence != 0 {
            self.lost += sequence.saturating_sub(self.sequence + 1);
        }
        self.sequence = self.sequence.max(sequence);
    }
}
