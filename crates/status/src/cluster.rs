//! The cluster in the status, as one of its nodes sees it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use failover::{NoQuorumPolicy, QuorumRule};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::impairment::Impairment;
use super::summary::Traffic;
use super::{Finding, Policy, Role, former_names};

pub use failover::{Connectivity, NodeState};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Cluster {
    /// Whether a majority has a DC.
    pub quorate: bool,
    /// When `quorate` last changed.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The designated coordinator. Null without one.
    pub dc: Option<String>,
    /// The election term, which increases with each election of a DC.
    pub term: u64,
    /// `no_quorum_policy`: stop, freeze or ignore.
    #[schemars(with = "String")]
    pub policy: Policy,
    /// The tie-breaker for an evenly split cluster: ping or gateway. Null if none is configured.
    pub tie_break: Option<String>,
    /// Present while the tie-break applies to this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<Pair>,
    /// Settings that allow two directors to own a VIP at the same time.
    pub risks: Vec<String>,
    /// The number of voters; 0 while a new node waits for the cluster document. Null if the nodes have no ids, and therefore all vote.
    #[serde(default)]
    pub voters: Option<usize>,
    /// The voters that the local configuration lacks. They count as silent.
    #[serde(default)]
    pub missing_voters: Vec<String>,
    /// Voters that are heard, including this node if it votes.
    pub votes: usize,
    /// The voters among `votes` that abstain, because they lack their stored state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abstaining: Vec<String>,
    /// The size of a majority.
    pub votes_needed: usize,
    /// The cluster document that this node uses.
    pub cib: Cib,
    /// The cluster's nodes, in configuration order.
    #[serde(serialize_with = "former_names::serialize")]
    pub nodes: Vec<Node>,
    /// Rejected datagrams, by reason.
    pub rejected: BTreeMap<String, u64>,
    /// Datagrams from addresses that belong to no node.
    pub unknown_senders: u64,
    /// Why this node cannot write its state.
    pub storage_error: Option<String>,
    /// How long a write of this node's vote takes, if that delays a failover. Absent a minute after such a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_write_seconds: Option<f64>,
    /// Why this kernel does not enforce leases, and what lvsd does instead.
    pub enforcement_error: Option<String>,
    /// Why this director does not synchronise its connections.
    #[serde(default)]
    pub sync_error: Option<String>,
    /// Present while this director reaches nobody, so that its verdicts about other machines mean little.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off: Option<CutOff>,
    /// The age of the cluster state shown here.
    pub age_seconds: f64,
}

impl Cluster {
    /// The other director of a pair, if its kernel does not enforce leases.
    pub(crate) fn unenforced_partner(&self) -> Option<&str> {
        self.pair.as_ref().filter(|pair| pair.partner_unenforced).map(|pair| pair.partner.as_str())
    }

    /// The entry of `risks` for directors whose kernels do not enforce leases. `node` is this director.
    #[must_use]
    pub fn lease_risk(&self, node: &str) -> Option<String> {
        let this_director = self.enforcement_error.as_ref().map(|_| node);
        let directors: Vec<_> = this_director.into_iter().chain(self.unenforced_partner()).collect();
        let place = (!directors.is_empty()).then(|| directors.join(" and "))?;
        Some(format!("leases are not enforced on {place}, so a hanging lvsd can cause two owners"))
    }

    /// What the cluster does without a majority.
    #[must_use]
    pub fn quorum_rule(&self) -> QuorumRule {
        let policy = match self.policy {
            Policy::Stop => NoQuorumPolicy::Stop,
            // The unknown policy of a later release may let a director keep its VIPs.
            Policy::Freeze | Policy::Other(_) => NoQuorumPolicy::Freeze,
            Policy::Ignore => NoQuorumPolicy::Ignore,
        };
        QuorumRule {
            voters: self.voters.unwrap_or(self.nodes.len()),
            policy,
            tie_break: self.tie_break.is_some(),
        }
    }

    /// The votes that count towards a majority.
    #[must_use]
    pub fn usable_votes(&self) -> usize {
        self.votes.saturating_sub(self.abstaining.len())
    }

    /// Whether a node runs, although its heartbeats are lost.
    #[must_use]
    pub fn is_divided_from(&self, node: &Node) -> bool {
        self.pair.as_ref().is_some_and(|pair| pair.divided && pair.partner == node.name)
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

/// What a director of a pair learns from the broadcasts that the two directors exchange beside their heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Pair {
    /// The other director.
    pub partner: String,
    /// Whether the partner runs, although heartbeats do not pass in both directions.
    pub divided: bool,
    /// The VIPs that both directors own.
    pub contested: Vec<String>,
    /// The witness of the pair. Null with ping hosts; the following fields are then false.
    pub gateway: Option<IpAddr>,
    /// Whether the gateway has not answered this director's last three requests.
    pub gateway_silent: bool,
    /// Whether broadcasts did not pass in both directions while heartbeats did.
    pub broadcasts_lost: bool,
    /// Whether the partner's kernel does not enforce leases.
    pub partner_unenforced: bool,
}

/// What else a director that hears no other node does not reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CutOff {
    /// When the last of the nodes and hosts fell silent.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The number of ping hosts, of which none answers.
    pub ping_hosts: usize,
    /// The number of checked realservers outside the cluster's nodes, of which none answers.
    pub realservers: usize,
    /// Whether no interface of a VIP has a carrier.
    pub no_carrier: bool,
}

/// In earlier releases, all nodes vote.
const fn votes_by_default() -> bool {
    true
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Node {
    pub name: String,
    /// director or witness.
    #[schemars(with = "String")]
    pub role: Role,
    /// Whether the node's vote counts.
    #[serde(default = "votes_by_default")]
    pub voter: bool,
    /// Whether `lvsd cluster remove` has begun to remove the node.
    #[serde(default)]
    pub retiring: bool,
    pub state: NodeState,
    /// When the node entered its state.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The time since the node's last heartbeat. Null before its first heartbeat.
    pub last_heard_seconds: Option<f64>,
    /// How often the node was silent for longer than `warntime`.
    pub late: u64,
    /// Whether the node's configuration file matches the local file. Null until the node has reported its digest.
    pub config_match: Option<bool>,
    /// Whether the node has the same configuration file and the same discovered realservers (DNS and files) as this director.
    #[serde(default)]
    pub realservers_match: Option<bool>,
    /// The cluster document that the node has on disk.
    pub cib: Option<Cib>,
    /// Whether the node's cluster document matches the local document.
    pub cib_match: Option<bool>,
    /// Whether the node's `deadtime` matches the local setting.
    pub deadtime_match: Option<bool>,
    /// Why the node is not ready to take over VIPs.
    pub not_ready: Option<String>,
    /// The end of flap damping after repeated failures. Until then, the node takes no VIP from a working director.
    #[serde(default)]
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub distrusted_until: Option<Timestamp>,
    /// The nodes whose heartbeats the node receives, and the node itself.
    pub peers_heard: Vec<String>,
    pub connectivity: Connectivity,
    /// Why the node cannot own a VIP, or is the last choice for it, by VIP name.
    pub faults: BTreeMap<String, String>,
    /// The heartbeat links to the node. Empty for the local node.
    pub links: Vec<Link>,
    /// Connection synchronisation with the node. Null for the local node and for witnesses, and if synchronisation is off.
    #[serde(default)]
    pub sync: Option<Sync>,
    /// How many connections of the other directors the node lacks, although they were sent again.
    #[serde(default)]
    pub missing_connections: u64,
    /// The traffic of all services at the node.
    #[serde(default)]
    pub traffic: Traffic,
    /// The problems that the node reports. Empty for the local node, witnesses and unreachable nodes.
    #[serde(default)]
    #[serde(with = "super::finding::AsProblems")]
    #[schemars(with = "Vec<super::finding::Problem>")]
    pub problems: Vec<Finding>,
    /// The services that do not work on the node, by name. Absent whenever `problems` is not known, and for earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impaired_services: Option<BTreeMap<String, Impairment>>,
    /// The node's version of lvsd; empty if that version is too old to report it. Null whenever `problems` is not known.
    #[serde(default)]
    pub version: Option<String>,
    /// How far the node's clock is ahead of the local clock.
    #[serde(default)]
    pub clock_offset_seconds: Option<f64>,
}

impl Node {
    #[must_use]
    pub fn is_director(&self) -> bool {
        self.role == Role::Director
    }

    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.role == Role::Witness
    }

    /// Whether the node is silent without having announced its stop.
    #[must_use]
    pub const fn is_lost(&self) -> bool {
        matches!(self.state, NodeState::Dead | NodeState::Unknown)
    }
}

/// The synchronisation of connections with another director.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sync {
    /// The synchronisation of this director's connections to the peer.
    pub sent: SyncDirection,
    /// The synchronisation of the peer's connections to this director.
    pub received: SyncDirection,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SyncDirection {
    pub state: SyncState,
    /// Why the synchronisation has failed.
    pub reason: Option<String>,
    /// When the synchronisation entered its state.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The connections that would continue if the VIPs moved now.
    pub connections: u64,
    /// The number of connections, whether synchronised or not.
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

/// What happened to the connections of a VIP in a planned move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedMove {
    /// When the connections were counted.
    #[schemars(with = "support::schema::DateTime")]
    pub at: Timestamp,
    /// The director that got the VIP.
    pub to: String,
    /// The connections that continued.
    pub connections: u64,
    /// The connections that were open.
    pub connections_total: u64,
    /// Whether all connections were compared. Otherwise more than `connections` may have continued.
    #[serde(default = "verified_by_earlier_releases")]
    pub verified: bool,
}

const fn verified_by_earlier_releases() -> bool {
    true
}

/// A version of the cluster document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cib {
    /// `admin_epoch.epoch.num_updates`.
    pub version: String,
    /// The term of the DC that proposed the document.
    pub term: u64,
    /// A prefix of the SHA-256 digest of the document's text.
    pub digest: String,
    /// Whether a majority of the nodes is known to have the document.
    pub committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The node's address on this link.
    #[schemars(with = "String")]
    pub address: IpAddr,
    pub state: LinkState,
    /// When the link entered its state.
    #[schemars(with = "support::schema::DateTime")]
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
    /// The lease is requested, but no majority has granted it yet.
    Requested,
    Held,
    /// The VIP's addresses are being removed.
    Releasing,
}

/// The announcements of a VIP, and their effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Announced {
    /// The number of announcements since the VIP's addresses were added.
    pub times: u64,
    /// The neighbours that were probed to confirm that they send the VIP's packets to this director.
    pub asked: Vec<String>,
    /// The neighbours that answered the probe.
    pub confirmed: Vec<String>,
}

/// Another host that uses an address of a VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// The VIP address that the other host uses.
    pub address: String,
    /// The MAC address of the other host.
    pub mac: String,
    /// When the other host last announced the address.
    #[schemars(with = "support::schema::DateTime")]
    pub at: Timestamp,
}
