//! The messages that nodes exchange.
//!
//! A heartbeat carries the whole state of its sender, so a node that misses one learns the same from the next. Document
//! messages transfer the [document](crate::cib) in chunks, which the receiver requests.

use std::time::Duration;

use crate::boot_id::BootId;
use crate::cib::{self, Digest, DocumentId};
use crate::coverage::Coverage;
use crate::reachability::Reachabilities;
use crate::types::{
    Connectivity, Lack, LinkId, NodeId, NodeSet, NotReady, Placements, RoutedVip, Term, VipFault, VipId,
};
use crate::verdicts::Verdicts;

/// The origin of a cluster message: its sender, heartbeat link, session and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub from: NodeId,
    pub link: LinkId,
    /// The sender's session id, which changes each time the sender starts.
    pub session: u64,
    /// Counts the sender's messages to this node. Copies on other links have the same number.
    pub sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Heartbeat(Box<Heartbeat>),
    Document(DocumentMessage),
}

impl From<Heartbeat> for Message {
    fn from(heartbeat: Heartbeat) -> Self {
        Self::Heartbeat(Box::new(heartbeat))
    }
}

impl From<DocumentMessage> for Message {
    fn from(message: DocumentMessage) -> Self {
        Self::Document(message)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The latest election term that the heartbeat's sender knows.
    pub term: Term,
    /// The cluster leader (DC) of the current election term, if the heartbeat's sender knows one.
    pub leader: Option<NodeId>,
    /// The sender's `deadtime`: the length of the leases that it requests.
    pub lease: Duration,
    pub status: NodeStatus,
    /// The latest assignment of VIPs to nodes that the heartbeat's sender knows.
    pub placements: Placements,
    /// The VIPs that the sender owns or wants to own. The sender answers for no other VIP, and no acknowledgement of an earlier heartbeat
    /// can give such a VIP back to it.
    pub lease_requests: Vec<VipId>,
    pub election: Option<ElectionMessage>,
    pub document: ReplicaStatus,
    /// A VIP's fail count at the heartbeat's sender that the committed CIB document does not have yet.
    pub fail_count: Option<FailCount>,
    /// The sender needs an acknowledgement of this heartbeat.
    pub wants_ack: bool,
    pub ack: Option<Ack>,
}

impl Heartbeat {
    /// Whether this heartbeat has no new information about its sender, compared with `earlier`.
    pub(crate) fn repeats(&self, earlier: &Self) -> bool {
        let state = |heartbeat: &Self| {
            (
                heartbeat.term,
                heartbeat.leader,
                heartbeat.lease,
                heartbeat.placements.revision,
                heartbeat.document,
                heartbeat.fail_count,
            )
        };
        self.election.is_none()
            && state(self) == state(earlier)
            && self.status == earlier.status
            && self.lease_requests == earlier.lease_requests
    }
}

/// What a node reports about itself in its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// The node is about to stop.
    pub leaving: bool,
    pub not_ready: Option<NotReady>,
    /// A 64-bit digest of the configuration, from SHA-256. The upper half also depends on the realservers that were found by host name or
    /// in files, so directors compare only the [lower half](crate::placement::file_digest) to find the majority's configuration.
    pub config_digest: u64,
    /// The nodes that the reporting node hears, itself included.
    pub peers_heard: NodeSet,
    pub connectivity: Connectivity,
    pub faults: Vec<(VipId, VipFault)>,
    pub routed_vips: Vec<RoutedVip>,
    pub verdicts: Vec<Verdicts>,
    pub coverage: Vec<Coverage>,
    /// Filled in and taken out by the [channel](crate::channel), so always empty in the core.
    pub sightings: Sightings,
    pub reachability: Reachabilities,
    /// The committed document gives a VIP an address that this VIP does not have in the node's file.
    pub lacks_committed_address: bool,
    /// The node's thread that copies connections hangs.
    pub is_sync_hung: bool,
    /// The VIPs whose addresses the node lacks, sorted by id. Heartbeats carry only those that have a placement.
    pub lacks: Vec<(VipId, Lack)>,
}

/// What a node knows about the machines that run as the other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sightings {
    /// The nodes that any node has ever heard.
    pub heard: NodeSet,
    /// The nodes that run on two machines.
    pub duplicates: NodeSet,
    /// The accepted boot of each peer whose leases can still last.
    pub boots: Vec<(NodeId, BootId)>,
}

impl NodeStatus {
    /// What the node can serve of a VIP.
    #[must_use]
    pub fn coverage_of(&self, vip: VipId) -> Coverage {
        Coverage::find(&self.coverage, vip, self.connectivity.realservers)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionMessage {
    /// Asks whether the receiver would vote for the sender in the given term.
    PreVoteRequest(Term),
    /// The sender would vote for the given node in the given term.
    PreVote(Term, NodeId),
    /// Asks the receiver to vote for the sender in the given term.
    VoteRequest(Term),
    /// The sender has voted for the given node, and the vote is on disk.
    Vote(Term, NodeId),
}

/// The CIB document that a node has on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub id: DocumentId,
    pub digest: Digest,
    /// The node knows that a majority has accepted the CIB document.
    pub committed: bool,
}

/// A node's total fail count for a VIP, for the cluster leader (DC) to record in the CIB document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailCount {
    pub vip: VipId,
    pub count: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DocumentMessage {
    /// Asks the cluster leader (DC) to fetch the CIB document with `digest` and to commit it in place of version `base`.
    Propose { base: cib::Version, digest: Digest },
    /// Requests the chunk of a CIB document that begins at byte `offset`.
    FetchChunk { digest: Digest, offset: u32 },
    /// One piece of a CIB document in transfer, of at most [`CHUNK_BYTES`] bytes.
    Chunk {
        digest: Digest,
        /// The length in bytes of the whole CIB document to which the chunk belongs.
        length: u32,
        offset: u32,
        bytes: Vec<u8>,
    },
    /// The cluster leader's answer to a proposed CIB change.
    Outcome { digest: Digest, outcome: ProposalOutcome },
}

pub const CHUNK_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// A majority has accepted the proposed CIB document.
    Committed,
    /// Another CIB change was committed first, and produced the given version.
    Conflict(cib::Version),
    /// The cluster leader (DC) cannot read the proposed CIB document, or its version is not newer than the committed version.
    Invalid,
}

/// Acknowledges a heartbeat and grants leases.
///
/// From the receipt of that heartbeat on, the sender of the acknowledgement grants these VIPs to no other node for the
/// duration of the lease that the heartbeat requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The heartbeat's sequence number.
    pub sequence: u64,
    pub vips: Vec<VipId>,
}
