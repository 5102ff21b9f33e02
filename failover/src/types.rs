//! The types that the failover state machine, the CIB and the wire format share.

use std::fmt;
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The maximum number of nodes in a cluster. The wire format has a bit for each node.
pub const MAX_NODES: usize = 9;
/// The maximum number of VIPs in a cluster. A heartbeat with a placement for each VIP has to fit into one datagram.
pub const MAX_VIPS: usize = 64;

/// A node's slot in messages and tables, which follows from its [`MemberId`]. Slots can be empty, and a later member can reuse a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u8);

impl NodeId {
    /// Converts an index in the list of nodes to a node id. Returns `None` if `index` is [`MAX_NODES`] or greater.
    #[must_use]
    pub fn new(index: usize) -> Option<Self> {
        if index < MAX_NODES { u8::try_from(index).ok().map(Self) } else { None }
    }

    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    pub(crate) const fn byte(self) -> u8 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0)
    }
}

/// A node's `id` in the configuration, or its position from 1 in a configuration without ids. A cluster never reuses an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberId(NonZeroU16);

impl MemberId {
    pub const FIRST: Self = Self(NonZeroU16::MIN);

    /// Returns `None` for 0.
    #[must_use]
    pub fn new(id: u16) -> Option<Self> {
        NonZeroU16::new(id).map(Self)
    }

    /// The lowest id with this slot, which the node has in a configuration without ids.
    #[must_use]
    pub fn of_slot(slot: NodeId) -> Self {
        Self(NonZeroU16::MIN.saturating_add(slot.0.into()))
    }

    #[must_use]
    pub const fn get(self) -> u16 {
        self.0.get()
    }

    /// The member's slot. The members of a cluster need different slots.
    #[must_use]
    pub fn slot(self) -> NodeId {
        NodeId(u8::try_from(usize::from(self.get() - 1) % MAX_NODES).unwrap_or_default())
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A set of nodes: one bit for each, the lowest for the first node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSet(u16);

impl NodeSet {
    /// Creates a set of nodes from a bitmap, ignoring the bits beyond `MAX_NODES`.
    #[must_use]
    pub const fn from_bits(bits: u16) -> Self {
        Self(bits & ((1 << MAX_NODES) - 1))
    }

    #[must_use]
    pub const fn bits(self) -> u16 {
        self.0
    }

    pub const fn insert(&mut self, node: NodeId) {
        self.0 |= 1 << node.0;
    }

    #[must_use]
    pub const fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node.0) != 0
    }

    #[must_use]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) const fn with(self, node: NodeId) -> Self {
        Self(self.0 | 1 << node.0)
    }

    pub(crate) const fn without(self, node: NodeId) -> Self {
        Self(self.0 & !(1 << node.0))
    }

    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        let mut rest = self;
        std::iter::from_fn(move || {
            let first = NodeId::new(rest.0.trailing_zeros() as usize)?;
            rest = rest.without(first);
            Some(first)
        })
    }

    #[must_use]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<T: IntoIterator<Item = NodeId>>(nodes: T) -> Self {
        Self(nodes.into_iter().fold(0, |bits, node| bits | 1 << node.0))
    }
}

/// A VIP: the first 32 bits of its name's SHA-256. Nodes whose configurations differ still mean the same VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VipId(u32);

impl VipId {
    #[must_use]
    pub fn of(name: &str) -> Self {
        let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(name));
        Self(u32::from_be_bytes([a, b, c, d]))
    }

    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }
}

/// A cluster: the first 64 bits of its name's SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(u64);

impl ClusterId {
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self(Sha256::digest(name).first_chunk().map_or(0, |start| u64::from_be_bytes(*start)))
    }

    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }
}

/// A network between all nodes: its index in each node's list of links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u8);

/// A term as in Raft: it has at most one leader, which is the designated coordinator (DC).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

impl Term {
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// What a node does in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Role {
    /// A node that votes and can own VIPs.
    #[default]
    Director,
    /// A node that votes, but never owns a VIP.
    Witness,
}

impl Role {
    /// The name of a node's role in the configuration: `director` or `witness`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// What happens to VIPs on nodes that have lost quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum NoQuorumPolicy {
    /// Owners without quorum release their VIPs.
    #[default]
    Stop,
    /// Nodes without quorum keep their VIPs, but acquire no more. Unsafe: a majority elsewhere acquires the same VIPs.
    Freeze,
    /// The nodes that are heard count as the whole cluster. Unsafe: every partition acquires the VIPs (split brain).
    Ignore,
}

impl NoQuorumPolicy {
    /// The no-quorum policy's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// The state of a node, as the reporting node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[cfg_attr(feature = "status", derive(Serialize, Deserialize, schemars::JsonSchema))]
#[cfg_attr(feature = "status", serde(rename_all = "snake_case"))]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum NodeState {
    Online,
    /// The node votes, but owns no VIP because of `lvsd node standby`.
    Standby,
    /// The node is handing over its VIPs before it stops.
    Leaving,
    /// The node has stopped after handing over its VIPs.
    Left,
    /// The node has been silent for longer than `warntime`.
    Suspect,
    /// The node has been silent for longer than `deadtime`.
    Dead,
    /// The node has not been heard since this director started.
    Unknown,
}

impl NodeState {
    #[must_use]
    pub const fn is_heard(self) -> bool {
        matches!(self, Self::Online | Self::Standby | Self::Suspect | Self::Leaving)
    }
}

/// Why a node should not acquire further VIPs. The node still gets the VIPs that no other node can own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReady {
    /// The node's IPVS table lacks the configured virtual services. Earlier releases also report missing connections with this value.
    Ipvs,
    /// The node's health checks have no results yet, or the node is still catching up after it rejoined the cluster.
    Checks,
    /// A part of the node's daemon hangs.
    Hung,
    /// The node has not switched to the cluster's version of the configuration.
    Config,
    /// The node's leases have expired repeatedly. It may also lack checks and connections, as after each loss of a lease.
    Leases,
    /// The node is not ready, for a reason that only a later release of lvsd knows.
    Other,
}

impl NotReady {
    /// Whether the node may lack results of checks or copies of connections.
    #[must_use]
    pub const fn may_be_catching_up(self) -> bool {
        matches!(self, Self::Checks | Self::Leases)
    }
}

/// Why a node cannot own a VIP, or ranks below the others for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub enum VipFault {
    /// The interface has no carrier or is down. Below format level 5, the interface can also be missing.
    #[strum(to_string = "its interface has no carrier")]
    LinkDown,
    #[strum(to_string = "its interface is missing")]
    NoInterface,
    /// A host that is not a director answers for one of the VIP's addresses.
    #[strum(to_string = "another host uses an address of the vip")]
    AddressInUse,
    /// The VIP has failed `migration_threshold` times on the node. Unlike the other faults, this one only lowers the node's rank.
    #[strum(to_string = "too many failures of the vip")]
    FailedTooOften,
    /// The node's configuration does not declare the VIP.
    #[strum(to_string = "its file does not declare the vip")]
    NotConfigured,
    /// A monitor of the VIP fails on the node, or has no result.
    #[strum(to_string = "a monitor of the vip does not pass")]
    Monitor,
    /// A VIP that stays with this VIP has a fault on the node.
    #[strum(to_string = "a vip of the same group has a fault")]
    Follower,
    /// The node cannot own the VIP, because of a fault that only a later release of lvsd knows.
    #[strum(to_string = "only a later version of lvsd knows the reason")]
    Other,
}

/// Which addresses of a VIP a director lacks. A lease is not yet service, so an owner reports that it has no addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum Lack {
    /// The director is taking the VIP over, and has no address yet, although a takeover usually has ended by now.
    Pending = 1,
    /// The director cannot add some of the addresses. It can know that without owning the VIP.
    Partial = 2,
    /// The director has got no address in time. It still reports that for a while after it has lost the VIP.
    Total = 3,
}

impl Lack {
    /// Looks a VIP up in what a node has reported.
    #[must_use]
    pub fn find(reported: &[(VipId, Self)], vip: VipId) -> Option<Self> {
        reported.iter().find(|(id, _)| *id == vip).map(|(_, lack)| *lack)
    }
}

/// What a node reports about a routed VIP. Several nodes have such a VIP at the same time, so it has no placement and no lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoutedVip {
    pub vip: VipId,
    /// The node advertises the VIP, so routers send it the VIP's traffic.
    pub advertised: bool,
    /// The number of the VIP's services that have a realserver.
    pub serving: u8,
    /// A hash of how the VIP's services assign clients to realservers. Nodes that assign all clients alike have the same hash.
    pub selection: u32,
}

/// How well a node reaches ping hosts and realservers. Greater values are better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "status", derive(Serialize, Deserialize, schemars::JsonSchema))]
pub struct Connectivity {
    /// The number of ping hosts that answer, and of monitors of the director that pass.
    pub pings: u8,
    /// 0 if health checks see no realserver up, 1 if fewer than half are up, otherwise 2. The scale is coarse because two directors do not
    /// notice a realserver's failure at the same time.
    pub realservers: u8,
}

impl Connectivity {
    /// Whether a node with ping hosts reaches clients and realservers.
    #[must_use]
    pub const fn serves(self) -> bool {
        self.pings > 0 && self.realservers > 0
    }
}

/// The version of an assignment of VIPs to nodes: the election term and a counter. The higher version wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlacementRevision {
    pub term: Term,
    pub number: u64,
}

/// The cluster leader's decision which node is to own which VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placements {
    pub revision: PlacementRevision,
    /// The owners assigned to the VIPs, sorted by VIP id for binary search.
    pub vips: Vec<Placement>,
}

impl Placements {
    #[must_use]
    pub fn get(&self, vip: VipId) -> Option<&Placement> {
        let index = self.vips.binary_search_by_key(&vip, |placement| placement.vip).ok()?;
        self.vips.get(index)
    }

    #[must_use]
    pub fn owner(&self, vip: VipId) -> Option<NodeId> {
        self.get(vip)?.owner
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub vip: VipId,
    pub owner: Option<NodeId>,
    pub reason: PlacementReason,
}

/// Why the cluster leader (DC) gave a VIP to its owner. A node in a reason is the previous owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementReason {
    /// The VIP had no owner.
    Unowned,
    Dead(NodeId),
    Left(NodeId),
    Standby(NodeId),
    Fault(NodeId, VipFault),
    /// The VIP moved because its previous owner has worse connectivity.
    Connectivity(NodeId),
    /// The VIP moved because its new owner ranks higher, for example by its placement score.
    Preferred,
    /// An operator moved the VIP.
    Moved,
    /// No node can own the VIP.
    NoCandidate,
}
