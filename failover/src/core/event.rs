//! The inputs and outputs of the failover state machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::settings::Settings;
use crate::boot_time::BootTime;
use crate::cib::{Digest, Document, DocumentId, Version};
use crate::claim::{Claim, Pace};
use crate::coverage::Coverage;
use crate::message::{Message, Origin};
use crate::reachability::Reachabilities;
use crate::types::{
    Connectivity, LinkId, MAX_NODES, NodeId, NotReady, PlacementReason, RoutedVip, Term, VipFault, VipId,
};
use crate::verdicts::Verdicts;
use crate::wire::SEQUENCE_START;

#[derive(Clone, Debug)]
pub enum Event {
    /// A timer of the failover state machine has expired: the time of [`Core::poll_timeout`](super::Core::poll_timeout) has passed.
    Timeout,
    /// An authenticated message from a peer, which its heartbeat link has not delivered before.
    Message(Origin, Message),
    /// A claim of a peer. Only that of the other director of a pair counts.
    Claim(NodeId, Claim),
    /// The gateway has answered a request like that of [`Output::Claim`]. With [`TieBreak::Ping`](super::TieBreak::Ping), only the answers
    /// of the only ping host may be reported.
    GatewayAnswered,
    /// The election term, vote and lease length of [`Output::StoreHardState`] are on disk, and survive a crash from now on.
    HardStateStored(HardState),
    /// The CIB document of [`Output::StoreDocument`] survives a crash from now on.
    DocumentStored(DocumentId),
    LocalStatus(LocalStatus),
    /// Replace the committed CIB document, if it still has version `base`. [`Output::ProposalDone`] has the result.
    Propose {
        ticket: u64,
        base: Version,
        document: Document,
    },
    /// The daemon is about to end: hand over the VIPs.
    Leave(Shutdown),
    /// All addresses of a VIP were read back as gone from the interface.
    Released(VipId),
    /// The daemon begins to carry out an [`Output::Acquire`].
    TakeoverBegun,
    /// The interface has at least one address of a VIP (`true`), or has lost all. This answers the latest [`Output::Acquire`].
    Serving(VipId, bool),
    /// An attempt to add the addresses of a VIP has failed, at least for one of them. The daemon tries again while it has the lease.
    AcquireFailed(VipId),
    /// The cluster's configuration was reloaded. Other nodes and the last links may have come or gone; this node's id is unchanged.
    Reconfigured {
        settings: Box<Settings>,
        /// With the digest of its former file, the DC would take the new settings for those of the majority.
        config_digest: u64,
    },
}

/// What follows the end of the daemon. Only VIPs with required monitors, and their followers, depend on this. All others are handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// The daemon stays stopped, and hands these VIPs over as well.
    Stop,
    /// The next process starts at once, and resumes the leases of these VIPs. The kernel must enforce the leases meanwhile.
    Restart,
    /// The node releases these VIPs, and the DC waits for a possible restart.
    Unknown,
}

/// An action that the failover state machine requires of the daemon. The actions must be carried out in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a message on all links to a node.
    Transmit {
        to: NodeId,
        sequence: u64,
        message: Message,
    },
    /// Send a request for the gateway's MAC address that carries this claim.
    Claim(Claim, Pace),
    /// Write the election term, vote and lease length to disk, then report [`Event::HardStateStored`].
    StoreHardState(HardState),
    /// Write the newly accepted CIB document to disk, then report [`Event::DocumentStored`].
    StoreDocument(Document),
    /// A majority has this CIB document. Write it to disk for readers after a restart; nothing waits for it.
    Committed(Document),
    ProposalDone(u64, Result<Version, ProposalError>),
    /// Add a VIP's addresses and announce them, as long as [`Core::lease`](super::Core::lease) allows it. Then report [`Event::Serving`].
    Acquire(VipId),
    /// Remove a VIP's addresses at once, then report [`Event::Released`].
    Release(VipId),
    /// Probe by ARP whether a host has a VIP. Its owner is silent, and this node may get it soon.
    Probe(VipId),
    /// Announce all owned VIPs again: a node acted on an old election term, so neighbours may have believed it.
    Announce,
    /// Another node's [`routed_vips`](crate::message::NodeStatus::routed_vips) changed, which can affect what this node advertises.
    RoutedVipsChanged,
    /// The [`lacks`](crate::message::NodeStatus::lacks) of a node changed, which the status shows.
    LacksChanged,
    /// Another node's [`reachability`](crate::message::NodeStatus::reachability) changed, which can call for a test of this node's network.
    ReachabilityChanged,
    Notice(Notice),
}

/// A change that operators see as an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    NodeUp(NodeId),
    NodeRestarted(NodeId),
    /// The node has been silent on all links for `deadtime`.
    NodeDead(NodeId),
    /// The node has announced that it is stopping.
    NodeLeft(NodeId),
    /// An operator has put the node into standby (`true`) or ended its standby (`false`).
    Standby(NodeId, bool),
    LinkUp(NodeId, LinkId),
    LinkDown(NodeId, LinkId),
    /// The node was silent for the given time, which is longer than `warntime`.
    HeartbeatLate(NodeId, Duration),
    Elected(NodeId, Term),
    /// The cluster has gained (`true`) or lost (`false`) quorum: a majority of the nodes with an elected leader.
    Quorum(bool),
    /// The cluster leader (DC) gave a VIP to another node, or to none.
    Placed {
        vip: VipId,
        from: Option<NodeId>,
        to: Option<NodeId>,
        reason: PlacementReason,
    },
    /// This node owns a VIP.
    Acquired(VipId),
    /// This node does not own a VIP any more.
    Released(VipId),
    /// No majority renewed this node's lease on a VIP.
    LeaseExpired(VipId),
    /// This node has had the lease on a VIP for this time, but no address. The daemon has reported no failure.
    Unconfirmed(VipId, Duration),
    /// A fault counts against this node as the owner of the VIP, or the fault has ended (`None`).
    VipFault(VipId, Option<VipFault>),
    /// A node's `deadtime` differs from this node's.
    DeadtimeMismatch(NodeId, Duration),
    Committed(DocumentId, Digest),
    /// This node cannot read a CIB document of the cluster leader (DC).
    DocumentRejected(DocumentId, String),
    /// This node is the cluster leader (DC) and cannot write the nodes and VIPs of its configuration into the CIB document.
    DeclarationRejected(String),
}

/// Raft's persistent state: without it, a node could vote twice in one term or grant a VIP twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    /// The candidate that this node voted for in `term`.
    pub vote: Option<NodeId>,
    /// The longest lease that this node may have granted.
    pub lease: Duration,
}

/// How far this node's daemon has caught up since it rejoined the cluster at [`View::returned`](super::View::returned).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The directors whose IPVS connections are fully synchronised to this node, each with the
    /// [`connected_since`](super::NodeView::connected_since) for which this holds. `None` without connection synchronisation.
    pub synced: Option<BTreeMap<NodeId, BootTime>>,
    /// The directors whose connections this node is still copying, each with the time at which the copy last caught up further.
    pub advanced: BTreeMap<NodeId, BootTime>,
    /// All health checks have results newer than this time. `None` if nothing is checked.
    pub checked: Option<BootTime>,
    /// An interface has regained its carrier, but no host has answered on the interface since.
    pub is_untested: bool,
}

/// The daemon's input to the failover protocol about this node: its readiness, its connectivity and the faults of its VIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalStatus {
    pub not_ready: Option<NotReady>,
    /// A hash of this node's configuration, by which peers notice that their configurations differ.
    pub config_digest: u64,
    pub connectivity: Connectivity,
    pub faults: BTreeMap<VipId, VipFault>,
    /// The VIPs with an address that this node cannot add.
    pub incomplete: BTreeSet<VipId>,
    /// The thread that copies connections hangs.
    pub is_sync_hung: bool,
    pub enforces_leases: bool,
    pub routed_vips: Vec<RoutedVip>,
    pub verdicts: Vec<Verdicts>,
    pub coverage: Vec<Coverage>,
    pub reachability: Reachabilities,
    pub recovery: Recovery,
}

impl Default for LocalStatus {
    fn default() -> Self {
        Self {
            not_ready: Some(NotReady::Ipvs),
            config_digest: 0,
            connectivity: Connectivity::default(),
            faults: BTreeMap::new(),
            incomplete: BTreeSet::new(),
            is_sync_hung: false,
            enforces_leases: true,
            routed_vips: Vec::new(),
            verdicts: Vec::new(),
            coverage: Vec::new(),
            reachability: Reachabilities::default(),
            recovery: Recovery::default(),
        }
    }
}

/// Why a proposed CIB document was not committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    #[error("another change was committed first, and the cluster document now has version {0}")]
    Conflict(Version),
    #[error("this node has no quorum, so nothing was changed")]
    NoQuorum,
    /// The cluster leader (DC) may have received the proposed CIB document, but no majority confirmed it in time.
    #[error("no majority has confirmed it in time; it may still take effect")]
    Uncertain,
    #[error(
        "the leader rejected the change, because it cannot read the cluster document, the version is not \
         newer, or the voters differ"
    )]
    Invalid,
    #[error("too many changes are pending; try again later")]
    Busy,
}

/// The queue of messages, actions and notices that the failover state machine has produced for the daemon.
#[derive(Debug)]
pub(super) struct Outbox {
    outputs: VecDeque<Output>,
    /// For each node, the sequence number of the last message to it.
    sequences: [u64; MAX_NODES],
    /// Something changed that other nodes should know before the next heartbeat is due.
    pub(super) urgent: bool,
}

impl Outbox {
    pub(super) fn new() -> Self {
        Self { outputs: VecDeque::new(), sequences: [SEQUENCE_START; MAX_NODES], urgent: true }
    }

    pub(super) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(super) fn notify(&mut self, notice: Notice) {
        self.push(Output::Notice(notice));
    }

    /// Queues a message to a peer and returns its sequence number.
    pub(super) fn transmit(&mut self, to: NodeId, message: impl Into<Message>) -> Option<u64> {
        let sequence = self.sequences.get_mut(to.index())?;
        *sequence += 1;
        let sequence = *sequence;
        self.push(Output::Transmit { to, sequence, message: message.into() });
        Some(sequence)
    }

    pub(super) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }
}
