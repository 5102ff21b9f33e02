//! The status of a director: one value for `lvsd status`, the status page, `/v1/status` and `/metrics`.
//!
//! ```text
//!                        +--> text ------> terminal
//!  director --> Status --+--> page ------> browser
//!                 |      +--> metrics ---> Prometheus
//!                 |      +--> history ---> charts
//!                 +--> summary --> other directors
//! ```
//!
//! The daemon builds a `Status` from its components, and publishes it. The API and the command line render that value with this crate,
//! which starts no threads. A `Finding` that lowers the director's `Health` is called a problem.
//!
//! - This file, `cluster`, `routed_vip`, `vip_monitor`, `keywords`, `finding` and `code` define the data model. `former_names` adds the deprecated
//!   JSON fields.
//! - `problems` collects the problems of a status, and finds those that follow from its other fields.
//! - `summary` is the part of the status that directors exchange.
//! - `usage` is not part of the status: the figures of one realserver, read on demand for `lvsd realserver --wait`.
//! - `text`, `page` and `metrics` render the status for terminals, browsers and Prometheus. The first two share `explain` and `wording`.
//! - `delivery` decides whether the clients of a service are served, and `headline` says so in a sentence.
//! - `causes` groups the problems by their root cause, each with one of the `runbooks`. `reported_cause` is their JSON.
//! - `config_history` is what the page shows of earlier configurations.
//! - `history` keeps seven days of the values listed in `charts`.
//!
//! The doc comments of the fields are their descriptions in `/v1/openapi.json`.

mod causes;
mod charts;
pub mod cluster;
mod code;
pub mod config_history;
pub mod delivery;
pub mod explain;
pub mod filter;
mod finding;
mod former_names;
pub mod headline;
pub mod history;
mod impairment;
mod keywords;
pub mod metrics;
pub mod page;
pub mod problems;
pub mod redundancy;
mod reported_cause;
mod routed_vip;
mod runbooks;
#[cfg(any(test, feature = "test-util"))]
pub mod sample;
pub mod summary;
pub mod text;
pub mod usage;
mod vip_monitor;
pub mod wording;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use compact_str::CompactString;
use config::Config;
use ipnet::IpNet;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::{As, DisplayFromStr};
use strum::{IntoStaticStr, VariantArray};
use support::format::hex;

use cluster::{Announced, Cluster, Conflict, LeaseState};
use summary::Traffic;

pub use charts::Metric;
pub use code::Code;
pub use finding::{Diagnosis, Finding, Problem};
pub use impairment::Impairment;
pub use keywords::{ForwardingMethod, OverrideAction, Policy, Protocol, Role, ServiceProtocol};
pub use model::{Persistence, ServiceState};
pub use reported_cause::ReportedCause;
pub use reported_cause::WithCauses;
pub use routed_vip::{RouteState, RoutedVip, RoutedVipDirector};
pub use runbooks::Topic;
pub use vip_monitor::VipMonitor;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The sequence number of this status. 0 until the director has published its first status.
    pub snapshot: u64,
    /// When this director collected the values.
    #[schemars(with = "support::schema::DateTime")]
    pub generated_at: Timestamp,
    /// When this director read the counters of connections and traffic from its kernel.
    #[serde(default)]
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub counters_at: Option<Timestamp>,
    /// The oldest such time of all directors, by this director's clock. It applies to the sums, such as `active_everywhere`.
    #[serde(default)]
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub counters_everywhere_at: Option<Timestamp>,
    /// The name of this director.
    pub node: String,
    /// The version of lvsd.
    pub version: String,
    /// The highest severity in `problems`.
    pub health: Health,
    /// The conditions that an operator has to resolve, most severe first.
    #[serde(with = "finding::AsProblems")]
    #[schemars(with = "Vec<finding::Problem>")]
    pub problems: Vec<Finding>,
    /// The root causes of `problems`, worst first, and then any maintenance; at most 100. Absent in earlier releases.
    // Inside the daemon, this field and the next stay `None`: `WithCauses` adds them to each answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub causes: Option<Vec<ReportedCause>>,
    /// The number of further causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub causes_omitted: Option<usize>,
    /// The findings of the tests of `lvsd doctor` that send no packets. They do not affect `health`.
    #[serde(default)]
    pub findings: Vec<Finding>,
    pub config: ActiveConfig,
    /// The cluster as this node sees it. Null on a standalone director.
    #[serde(serialize_with = "former_names::serialize")]
    pub cluster: Option<Cluster>,
    /// Failover VIPs: each is active on one director at a time.
    #[serde(serialize_with = "former_names::serialize")]
    pub vips: Vec<Vip>,
    /// Routed VIPs: several directors serve each of them at the same time.
    #[serde(default)]
    pub routed_vips: Vec<RoutedVip>,
    /// The virtual services in configuration order, followed by removed services that still have connections.
    pub services: Vec<Service>,
    pub checks: CheckCounters,
}

impl Status {
    /// The placeholder status that is served until the director publishes its first one.
    #[must_use]
    pub fn empty(node: String, config: &Config, now: Timestamp) -> Self {
        Self {
            snapshot: 0,
            generated_at: now,
            counters_at: None,
            counters_everywhere_at: None,
            node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            health: Health::Ok,
            problems: Vec::new(),
            causes: None,
            causes_omitted: None,
            findings: Vec::new(),
            config: ActiveConfig::of(config, now),
            cluster: None,
            vips: Vec::new(),
            routed_vips: Vec::new(),
            services: Vec::new(),
            checks: CheckCounters::default(),
        }
    }

    /// Whether the sums of traffic and connections include this node. A peer's version arrives with its counters.
    fn is_counted(&self, node: &cluster::Node) -> bool {
        node.is_director() && (node.name == self.node || node.version.is_some())
    }

    #[must_use]
    pub fn is_witness(&self) -> bool {
        let local_node = self.cluster.as_ref().and_then(|cluster| cluster.node(&self.node));
        local_node.is_some_and(cluster::Node::is_witness)
    }
}

#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    JsonSchema,
    IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Health {
    #[default]
    Ok,
    /// All services work, but an operator has to act.
    Degraded,
    /// A service is down, or will be.
    Critical,
}

/// The configuration that the director uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActiveConfig {
    pub path: String,
    /// The SHA-256 digest of the active configuration, which may differ from the file on disk.
    pub sha256: String,
    #[schemars(with = "support::schema::DateTime")]
    pub loaded_at: Timestamp,
    /// Why the last reload was refused. Null if it was successful.
    pub error: Option<String>,
}

impl ActiveConfig {
    #[must_use]
    pub fn of(config: &Config, loaded_at: Timestamp) -> Self {
        Self {
            path: config.path.display().to_string(),
            sha256: hex(&config.digest()),
            loaded_at,
            error: None,
        }
    }
}

/// Counters of all checks since the daemon started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckCounters {
    /// Completed checks, by the code of their result.
    pub made: BTreeMap<String, u64>,
    /// Running checks.
    pub in_flight: u64,
    /// Checks that hold a connection open: monitors of type `idle`.
    pub held: u64,
    /// The delays with which checks started.
    pub lateness: Histogram,
}

/// A histogram of durations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Histogram {
    /// The number of observations.
    pub count: u64,
    /// The sum of all observed durations.
    pub sum_seconds: f64,
    /// The upper bound of each bucket in seconds, and its number of observations. The counts are not cumulative.
    pub buckets: Vec<(f64, u64)>,
}

/// Serialises each item of a list as the text that it prints.
type AsTexts = As<Vec<DisplayFromStr>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Vip {
    pub name: String,
    /// The VIP's addresses, with prefix lengths.
    #[serde(with = "AsTexts")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<IpNet>,
    pub interface: String,
    /// The director that owns the VIP, or will own it after a handover in progress. Null if there is no known owner.
    pub owner: Option<String>,
    /// The director from which the VIP last moved away, if it has moved since the daemon started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_owner: Option<String>,
    /// Whether this director owns the VIP.
    pub mine: bool,
    /// When the VIP's owner last changed.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// Like `since`, but also when this director regained its lease, or lost sight of the owner with the quorum. Absent without a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub changed_at: Option<Timestamp>,
    /// The reason for the VIP's placement.
    pub reason: String,
    /// The state of this director's lease on the VIP.
    pub lease: LeaseState,
    /// Time until the lease expires if no majority renews it. Null without a lease, and on a standalone director.
    pub lease_remaining_seconds: Option<f64>,
    /// The target of `lvsd vip move`.
    pub moved_to: Option<String>,
    /// The only director that may own the VIP. Null if the VIP is not reserved.
    pub reserved_for: Option<String>,
    /// The director that keeps the VIP because of `lvsd vip unmanage`.
    pub unmanaged_at: Option<String>,
    /// Why a node cannot take over the VIP, by node name.
    pub obstacles: BTreeMap<String, String>,
    /// The directors with `prefer = "never"`. Location constraints do not count, since their rules can depend on a node's absence.
    #[serde(skip)]
    pub banned: Vec<String>,
    /// The director that will take over the VIP once it is ready or `preempt_delay` has passed.
    #[serde(default)]
    pub awaits: Option<Awaited>,
    /// The announcements of the VIP to its neighbours. Null if this director does not own the VIP, or is standalone.
    pub announced: Option<Announced>,
    /// Other hosts that use an address of the VIP. A host that was found before a takeover stays listed for ten minutes.
    pub conflicts: Vec<Conflict>,
    /// Changes of the owner since the daemon started.
    pub moves_total: u64,
    /// The last planned move since the daemon started. Null without synchronisation, and while a node runs a release that only estimates
    /// the connections.
    #[serde(default)]
    pub last_move: Option<cluster::PlannedMove>,
    /// How often other hosts have announced the VIP's addresses since the daemon started.
    pub conflicts_total: u64,
    /// The VIP's source NAT rules. Null if no configured rule uses the VIP as a source address.
    pub snat: Option<Snat>,
    /// Whether the VIP has `routes` or `rules`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_routes: bool,
    /// The VIP that this VIP stays with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub monitors: Vec<VipMonitor>,
    /// The directors to which no host answers on the VIP's interface, or which alone lack the answers of the gateway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub isolated: Vec<String>,
    /// Whether the owner still lacks the provider's assignment, which its `on_acquire` with `retry` requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// The directors on which such an `on_acquire` has failed `migration_threshold` times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assignment_failed: Vec<String>,
    /// The addresses that the owner lacks. A node that has no summary of the owner knows them only if the owner lacks all.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "AsTexts")]
    #[schemars(with = "Vec<String>")]
    pub missing_addresses: Vec<IpNet>,
    /// The directors that cannot add some of the addresses, for example because IPv6 is turned off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete_on: Vec<String>,
    /// The directors that have failed `migration_threshold` times to add the addresses. They get the VIP only if no other director can.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_on: Vec<String>,
}

impl Vip {
    /// The addresses as they are shown, with prefix lengths.
    #[must_use]
    pub fn address_texts(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// Whether the VIP's last change has led from one director to another.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.owner.is_some() && self.previous_owner.is_some() && self.owner != self.previous_owner
    }

    /// Since when the VIP is here, on another director, or without a known owner.
    #[must_use]
    pub fn last_change(&self) -> Timestamp {
        self.changed_at.unwrap_or(self.since)
    }

    /// Whether the owner does not reach the VIP's network.
    #[must_use]
    pub(crate) fn is_isolated(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| self.isolated.contains(owner))
    }

    /// Whether the owner has none of the addresses.
    #[must_use]
    pub(crate) fn lacks_all_addresses(&self) -> bool {
        !self.missing_addresses.is_empty() && self.missing_addresses.len() == self.addresses.len()
    }

    /// Whether the owner cannot add some of the addresses.
    #[must_use]
    pub(crate) fn is_incomplete(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| self.incomplete_on.contains(owner))
    }

    /// Whether the VIP was on a node when that node fell silent.
    fn was_lost_with(&self, node: &cluster::Node) -> bool {
        node.is_lost() && self.previous_owner.as_ref() == Some(&node.name) && self.since >= node.since
    }

    fn failed_over_from(&self, node: &cluster::Node) -> bool {
        self.has_moved() && self.was_lost_with(node)
    }
}

/// A director to which a VIP moves later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Awaited {
    pub node: String,
    /// Why the director does not own the VIP yet.
    pub why: String,
}

/// Source NAT rules that translate to a VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snat {
    /// Which packets leave with an address of the VIP.
    pub rules: Vec<String>,
    /// Whether the source NAT rules are installed in this director's kernel.
    pub active: bool,
}

/// A virtual service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Service {
    pub name: String,
    /// The service's addresses, each `ADDRESS:PORT`, `ADDRESS:FIRST-LAST` or `fwmark MARK`, separated by `, `.
    // This stays text, since it is also `none` for a service that lvsd only checks. `endpoints` parses it.
    pub address: String,
    /// The name of the VIP that has the service's address. Null if no such VIP is configured.
    #[serde(default)]
    pub vip: Option<String>,
    /// The further VIPs of a service whose addresses belong to several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_vips: Vec<String>,
    /// tcp, udp, sctp or fwm; several are separated by commas. Empty if lvsd only checks the realservers.
    #[schemars(with = "String")]
    pub protocol: ServiceProtocol,
    pub scheduler: String,
    /// The forwarding method of the first realserver.
    pub forward: String,
    pub state: ServiceState,
    /// The reason for the service's state.
    pub reason: String,
    /// When the service entered its state.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// Whether many clients connect to an address of the service at this director, but none completes its handshake.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub handshakes_fail: bool,
    /// The estimated number of half-open connections at this director during a burst of SYNs. Absent without a burst.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub syn_burst_connections: Option<u64>,
    /// When the service last left the states `panic`, `fallback` and `down`, for the history.
    #[serde(skip)]
    pub recovered_at: Option<Timestamp>,
    /// The number of configured realservers that get new connections.
    pub serving: u32,
    /// The minimum number of realservers that stay in service even if their checks fail.
    pub min_serving: u32,
    /// The total number of connections to the service through this director.
    pub connections_total: u64,
    /// Packets from clients.
    pub packets_in_total: u64,
    /// Packets to clients. Only NAT replies pass through the director and are counted.
    pub packets_out_total: u64,
    /// Bytes from clients.
    pub bytes_in_total: u64,
    /// Bytes to clients. Only NAT replies pass through the director and are counted.
    pub bytes_out_total: u64,
    #[serde(flatten)]
    pub traffic: Traffic,
    /// The traffic at the other directors of the cluster.
    #[serde(default)]
    pub elsewhere: Traffic,
    /// The durations of the health checks of the service's realservers.
    #[serde(default)]
    pub check_duration: Histogram,
    /// The realservers in configuration order, followed by removed realservers that still have connections.
    pub realservers: Vec<Realserver>,
}

impl Service {
    /// The names of all VIPs at which the service is offered.
    pub(crate) fn vips(&self) -> impl Iterator<Item = &str> {
        self.vip.iter().chain(&self.other_vips).map(String::as_str)
    }

    /// Whether the service is offered at this VIP.
    #[must_use]
    pub fn has_vip(&self, name: &str) -> bool {
        self.vips().any(|vip| vip == name)
    }

    /// Parses a service's `address` into socket addresses, for clients of the API. A range gives its first port, and `fwmark` nothing.
    pub fn endpoints(&self) -> impl Iterator<Item = SocketAddr> {
        self.address.split(", ").filter_map(|address| address.split('-').next()?.parse().ok())
    }

    /// Whether the service accepts this transport protocol at its addresses.
    #[must_use]
    pub fn has_protocol(&self, protocol: &Protocol) -> bool {
        self.protocol.transports().contains(protocol)
    }

    /// Whether a firewall mark selects the service's packets, so that they can arrive at any VIP.
    #[must_use]
    pub fn uses_firewall_mark(&self) -> bool {
        self.protocol == ServiceProtocol::FirewallMark
    }

    /// Whether lvsd only checks the realservers, and forwards nothing to them.
    #[must_use]
    pub fn is_only_checked(&self) -> bool {
        self.protocol == ServiceProtocol::ChecksOnly
    }

    /// The realservers that are still in the configuration.
    pub fn configured(&self) -> impl Iterator<Item = &Realserver> {
        self.realservers.iter().filter(|realserver| realserver.in_file)
    }

    /// Whether any realserver answers through the VIP.
    #[must_use]
    pub fn has_working_path(&self) -> bool {
        self.realservers.iter().any(|realserver| realserver.path.as_ref().is_some_and(|path| path.works))
    }

    /// The service's traffic, summed over all directors.
    #[must_use]
    pub fn total(&self) -> Traffic {
        self.traffic + self.elsewhere
    }
}

/// The default of `in_file`: a daemon that lacks the field reports only configured realservers.
const fn is_in_file() -> bool {
    true
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Realserver {
    #[schemars(with = "String")]
    pub name: CompactString,
    #[schemars(with = "String")]
    pub address: SocketAddr,
    /// The forwarding method: nat, dr, tun or local.
    #[schemars(with = "String")]
    pub forward: ForwardingMethod,
    pub state: RealserverState,
    /// The reason for the realserver's state.
    #[schemars(with = "String")]
    pub reason: CompactString,
    #[serde(skip)]
    pub reason_kind: ReasonKind,
    /// When the realserver entered its state.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The configured weight.
    pub weight: u32,
    /// The weight in the kernel.
    pub effective_weight: u32,
    /// Whether the realserver is in the IPVS table.
    pub in_kernel: bool,
    /// False for a realserver that was removed from the configuration but still has connections. Its name is then its address, and `weight`
    /// is 0.
    #[serde(default = "is_in_file")]
    pub in_file: bool,
    /// True for a working database that is `down` only because its monitor demands another `role`. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub other_role: bool,
    /// Active connections at this director, including connections synchronised from other directors.
    pub active: u32,
    /// Inactive connections at this director, including connections synchronised from other directors.
    pub inactive: u32,
    /// Active connections to the realserver through all directors, not counting synchronised copies.
    #[serde(default)]
    pub active_everywhere: u32,
    /// Inactive connections to the realserver through all directors, not counting synchronised copies.
    #[serde(default)]
    pub inactive_everywhere: u32,
    /// Connections since the realserver was added to the IPVS table.
    pub connections_total: u64,
    #[serde(skip)]
    pub figures: RowFigures,
    /// With source NAT: about how many of its 64,512 ports the fullest source address of this director uses towards the realserver.
    /// Absent if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_ports_used: Option<u32>,
    /// The persistent clients that still come although the weight is 0. Absent without such clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<Persistence>,
    /// The last health check, from the monitor that determines the realserver's state. Null before the first check.
    pub check: Option<Box<Check>>,
    /// The result of checking the realserver through the VIP. Null if this director runs no such check, or if other checks fail.
    #[serde(default)]
    pub path: Option<Box<Path>>,
    /// The operator overrides in force: at most one state and one weight.
    #[serde(default)]
    pub overrides: Vec<Override>,
}

impl Realserver {
    /// Whether the realserver is down or held because of a fault.
    const fn has_failed(&self) -> bool {
        matches!(self.state, RealserverState::Down | RealserverState::Held) && !self.other_role
    }

    /// The start of the fault. A change between `held` and `down` is no new fault.
    fn failed_at(&self) -> Timestamp {
        self.figures.failed_at.unwrap_or(self.since)
    }

    /// Whether an operator has drained or disabled the realserver.
    #[must_use]
    pub fn is_taken_out(&self) -> bool {
        self.overrides
            .iter()
            .any(|entry| matches!(entry.action, OverrideAction::Drain | OverrideAction::Disable))
    }

    #[must_use]
    pub const fn level(&self) -> wording::Level {
        if self.other_role { wording::Level::Note } else { self.state.level() }
    }

    /// The last check if it has failed, directly or else through the VIP.
    fn failed_check(&self) -> Option<&Check> {
        let direct = self.check.as_deref();
        let through_vip = self.broken_path().map(|path| &path.check);
        // Only a failed check has a `request`.
        direct.into_iter().chain(through_vip).find(|check| check.request.is_some())
    }

    /// The result of checking the realserver through the VIP, if that check fails.
    #[must_use]
    pub fn broken_path(&self) -> Option<&Path> {
        self.path.as_deref().filter(|path| !path.works)
    }
}

/// The figures of a realserver that the JSON leaves out, mostly for its row on the page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowFigures {
    /// New connections per second at this director.
    pub rate: u32,
    /// The same at all directors. `None` if a director of an earlier release forwards for the service.
    pub rate_everywhere: Option<u32>,
    /// For how long the checks have found the realserver down since the daemon started. `None` without checks.
    pub downtime_seconds: Option<u64>,
    /// When a `held` or `down` realserver failed, if that was before it entered its state.
    pub failed_at: Option<Timestamp>,
}

/// What the reason of a realserver has in common with its last check, so that the page says nothing twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReasonKind {
    /// The reason says only that the checks pass.
    ChecksPass,
    /// The reason contains the result of the last check.
    QuotesCheck,
    #[default]
    Other,
}

/// The path that clients take through the VIP to a realserver.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Path {
    /// Whether the realserver answers through the VIP.
    pub works: bool,
    /// The virtual address and port that the check connects to. If there are several, a failing address is preferred.
    pub vip: SocketAddr,
    /// The last check through the VIP.
    pub check: Check,
}

/// An operator override, set with `lvsd realserver`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Override {
    /// drain, disable or weight; enable if this director alone has ended an override of the cluster.
    #[schemars(with = "String")]
    pub action: OverrideAction,
    /// The weight that the action `weight` sets. Null for other actions.
    pub weight: Option<u32>,
    /// The user who ran the command. Null if that is unknown, like `node` and `at`.
    pub by: Option<String>,
    /// The node on which the command ran.
    pub node: Option<String>,
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub at: Option<Timestamp>,
    /// When the override expires.
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub until: Option<Timestamp>,
    /// Whether the override applies only to this director.
    pub local: bool,
}

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    JsonSchema,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RealserverState {
    /// No check has completed.
    Probing,
    Up,
    /// In service; the last checks failed, but fewer than `fall`.
    Failing,
    Down,
    /// Keeps its connections and persistent clients, and gets no new clients.
    Draining,
    Disabled,
    /// In service although its checks failed: because of `min_serving`, or because no other realserver answers through the VIP.
    Held,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    /// The check's status code in HAProxy's notation, such as `L4OK`.
    pub code: String,
    /// The response to the check, or the error.
    pub detail: String,
    /// The duration of the check.
    pub seconds: f64,
    /// When the check completed.
    #[schemars(with = "support::schema::DateTime")]
    pub at: Timestamp,
    /// The type and the address of a failed check, for the page.
    #[serde(skip)]
    pub request: Option<Box<str>>,
    /// The timeout of the check, for the page.
    #[serde(skip)]
    pub timeout_seconds: Option<f64>,
    /// Whether the realserver has sent anything, so that the director's network cannot explain a failure.
    #[serde(skip)]
    pub is_answer: bool,
}

impl Check {
    /// Whether the check has timed out, so that `detail` already has its duration.
    fn is_timeout(&self) -> bool {
        use healthcheck::Code::{L4Timeout, L6Timeout, L7Timeout};
        matches!(self.code.parse(), Ok(L4Timeout | L6Timeout | L7Timeout))
    }

    /// Whether the health check got no connection to the realserver.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(self.code.parse(), Ok(healthcheck::Code::L4Connection | healthcheck::Code::L4Timeout))
    }
}
