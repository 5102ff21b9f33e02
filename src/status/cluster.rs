//! The cluster in the status, as one of its nodes sees it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::summary::Traffic;
use super::{Problem, former_names};

pub use failover::{Connectivity, NodeState};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Cluster {
    /// Whether a majority has a DC.
    pub quorate: bool,
    /// When `quorate` last changed.
    pub since: Timestamp,
    /// The designated coordinator. Null without one.
    pub dc: Option<String>,
    /// Increases with each election.
    pub term: u64,
    /// `no_quorum_policy`: stop, freeze or ignore.
    pub policy: String,
    /// What decides between two halves: ping.
    pub tie_break: Option<String>,
    /// Settings that allow two directors to own a VIP at the same time.
    pub risks: Vec<String>,
    /// Nodes that are heard, including this one.
    pub votes: usize,
    /// The size of a majority.
    pub votes_needed: usize,
    /// The cluster document that this node uses.
    pub cib: Cib,
    /// In the order of the file.
    #[serde(serialize_with = "former_names::serialize")]
    pub nodes: Vec<Node>,
    /// Rejected datagrams, by reason.
    pub rejected: BTreeMap<String, u64>,
    /// Datagrams from addresses that belong to no node.
    pub unknown_senders: u64,
    /// Why this node cannot write its state.
    pub storage_error: Option<String>,
    /// Why this kernel does not enforce leases, and what lvsd does instead.
    pub enforcement_error: Option<String>,
    /// Why this director does not synchronise its connections.
    #[serde(default)]
    pub sync_error: Option<String>,
    /// The age of this data.
    pub age_seconds: f64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Node {
    pub name: String,
    /// director or witness.
    pub role: String,
    pub state: NodeState,
    /// When this state began.
    pub since: Timestamp,
    /// Null before its first heartbeat.
    pub last_heard_seconds: Option<f64>,
    /// Silences longer than `warntime`.
    pub late: u64,
    /// Whether its file is the same as this node's. Null until it has reported this.
    pub config_match: Option<bool>,
    /// Whether its file and the realservers that it has found by host name or in files are the same as this director's.
    #[serde(default)]
    pub realservers_match: Option<bool>,
    /// The cluster document that it has on disk.
    pub cib: Option<Cib>,
    /// Whether its document is the same as this node's.
    pub cib_match: Option<bool>,
    /// Whether its `deadtime` is the same as this node's.
    pub deadtime_match: Option<bool>,
    /// Why it is not ready to take over VIPs.
    pub not_ready: Option<String>,
    /// Until when it gets no VIP of a director that works, because it has failed repeatedly.
    #[serde(default)]
    pub distrusted_until: Option<Timestamp>,
    /// The nodes that it hears, including itself.
    pub peers_heard: Vec<String>,
    pub connectivity: Connectivity,
    /// Why it cannot own a VIP, by VIP.
    pub faults: BTreeMap<String, String>,
    /// The links from this node to it. Empty for this node.
    pub links: Vec<Link>,
    /// Null for this node and for witnesses, and if connections are not synchronised.
    #[serde(default)]
    pub sync: Option<Sync>,
    /// The traffic of all its services.
    #[serde(default)]
    pub traffic: Traffic,
    /// What it reports as problems. Empty for this node and for witnesses, and if it cannot be reached.
    #[serde(default)]
    pub problems: Vec<Problem>,
    /// The version of lvsd there: empty if it is too old to tell. Null whenever `problems` is not known.
    #[serde(default)]
    pub version: Option<String>,
    /// How far its clock is ahead of this one.
    #[serde(default)]
    pub clock_offset_seconds: Option<f64>,
}

/// The synchronisation of connections with another director.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sync {
    /// The connections of this director's VIPs, at the other one.
    pub sent: SyncDirection,
    /// The connections of the other director's VIPs, at this one.
    pub received: SyncDirection,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SyncDirection {
    pub state: SyncState,
    /// Why it has failed.
    pub reason: Option<String>,
    /// When this state began.
    pub since: Timestamp,
    /// The connections that would continue if the VIPs moved now.
    pub connections: u64,
    /// All connections.
    pub connections_total: u64,
    /// The time since the last message from the other director.
    pub last_message_seconds: Option<f64>,
    /// Updates that were lost. After each loss, all connections are sent again.
    pub lost: u64,
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, IntoStaticStr, VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SyncState {
    Connecting,
    /// All connections are being copied.
    Copying,
    /// The receiver has all connections, and gets every change.
    Complete,
    Failed,
}

/// A version of the cluster document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cib {
    /// `admin_epoch.epoch.num_updates`.
    pub version: String,
    /// The term of the DC that proposed it.
    pub term: u64,
    /// The start of the SHA-256 of its text.
    pub digest: String,
    /// Whether a majority is known to have it.
    pub committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The node's address on this link.
    pub address: String,
    pub state: LinkState,
    /// When this state began.
    pub since: Timestamp,
    /// Heartbeats that arrived.
    pub received: u64,
    /// Heartbeats that did not arrive.
    pub lost: u64,
}

/// Whether heartbeats arrived within `deadtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum LinkState {
    Up,
    Down,
}

/// This director's lease on a VIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LeaseState {
    #[default]
    None,
    /// No majority has granted it yet.
    Requested,
    Held,
    /// The addresses are being removed.
    Releasing,
}

/// The announcements of a VIP, and their effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Announced {
    /// Number of announcements since its addresses were added.
    pub times: u64,
    /// The neighbours that were asked for an answer to the VIP.
    pub asked: Vec<String>,
    /// Those that answered.
    pub confirmed: Vec<String>,
}

/// Another host that uses an address of a VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// That of the VIP.
    pub address: String,
    /// That of the other host.
    pub mac: String,
    /// When it last announced the address.
    pub at: Timestamp,
}
