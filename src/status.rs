//! The status of a director: one value for `lvsd status`, the status page, `/v1/status` and `/metrics`.
//!
//! The comments of the fields are their descriptions in `/v1/openapi.json`.

pub(crate) mod build;
pub mod charts;
pub mod cluster;
pub mod explain;
pub(crate) mod filter;
mod finding;
pub(crate) mod findings;
mod former_names;
pub mod history;
pub(crate) mod metrics;
pub(crate) mod page;
mod routed_vip;
#[cfg(test)]
pub(crate) mod sample;
pub mod summary;
pub mod text;
pub mod wording;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use compact_str::CompactString;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::config::Config;
use crate::support::format::hex;

use cluster::{Announced, Cluster, Conflict, LeaseState};
use summary::Traffic;

pub use crate::realservers::ServiceState;
pub use finding::{Diagnosis, Finding};
pub use routed_vip::{RouteState, RoutedVip, RoutedVipDirector};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// Increases with each new status. 0 before the first one.
    pub snapshot: u64,
    /// When this director collected the values.
    pub generated_at: Timestamp,
    /// The name of this director.
    pub node: String,
    /// The version of lvsd.
    pub version: String,
    /// The highest severity in `problems`.
    pub health: Health,
    /// The highest severity comes first.
    pub problems: Vec<Problem>,
    /// What the cheap tests of `lvsd doctor` find. This does not change `health`.
    #[serde(default)]
    pub findings: Vec<Finding>,
    pub config: ActiveConfig,
    /// Null on a standalone director.
    #[serde(serialize_with = "former_names::serialize")]
    pub cluster: Option<Cluster>,
    /// Those with one owner.
    #[serde(serialize_with = "former_names::serialize")]
    pub vips: Vec<Vip>,
    /// Those that several directors serve at the same time.
    #[serde(default)]
    pub routed_vips: Vec<RoutedVip>,
    /// In the order of the file, and then those that left it and still have connections.
    pub services: Vec<Service>,
    pub checks: CheckCounters,
}

impl Status {
    /// The status before the director has published one.
    #[must_use]
    pub fn empty(node: String, config: &Config, now: Timestamp) -> Self {
        Self {
            snapshot: 0,
            generated_at: now,
            node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            health: Health::Ok,
            problems: Vec::new(),
            findings: Vec::new(),
            config: ActiveConfig::of(config, now),
            cluster: None,
            vips: Vec::new(),
            routed_vips: Vec::new(),
            services: Vec::new(),
            checks: CheckCounters::default(),
        }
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

/// A condition that an operator has to resolve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    pub severity: Health,
    /// What has the problem: `service http`, `realserver http/litstat2`, `file`.
    pub object: String,
    /// The problem, and what resolves it.
    pub what: String,
    /// A command that shows the cause or resolves the problem.
    #[serde(default)]
    pub command: String,
    /// When it began, or was first detected.
    pub since: Timestamp,
}

/// The configuration that the director uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActiveConfig {
    pub path: String,
    /// Of the active version, which may differ from the file.
    pub sha256: String,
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

/// A histogram of times.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Histogram {
    /// The number of times.
    pub count: u64,
    /// Their sum.
    pub sum_seconds: f64,
    /// Upper bounds in seconds, and the number of times between the previous bound and this one.
    pub buckets: Vec<(f64, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = former_names::describe)]
pub struct Vip {
    pub name: String,
    /// With prefix lengths.
    pub addresses: Vec<String>,
    pub interface: String,
    /// The director that owns it, or will own it after a running transfer. Null if there is none, or it is unknown.
    pub owner: Option<String>,
    /// Whether this director owns it.
    pub mine: bool,
    /// When it got this owner.
    pub since: Timestamp,
    /// Why it is at its owner.
    pub reason: String,
    /// This director's lease.
    pub lease: LeaseState,
    /// Time until the lease expires if no majority renews it. Null without a lease, and on a standalone director.
    pub lease_remaining_seconds: Option<f64>,
    /// The target of `lvsd vip move`.
    pub moved_to: Option<String>,
    /// The only director that may own it; null if all may.
    pub reserved_for: Option<String>,
    /// The director that keeps it because of `lvsd vip unmanage`.
    pub unmanaged_at: Option<String>,
    /// Why nodes cannot take it over from its owner.
    pub obstacles: BTreeMap<String, String>,
    /// The director that will own it, if it does not yet.
    #[serde(default)]
    pub awaits: Option<Awaited>,
    /// Null if this director does not own it, and on a standalone director.
    pub announced: Option<Announced>,
    /// Other hosts that use one of its addresses. In a cluster, IPv4 conflicts stay for ten minutes.
    pub conflicts: Vec<Conflict>,
    /// Changes of the owner since the daemon started.
    pub moves_total: u64,
    /// Announcements of its addresses by other hosts since the daemon started.
    pub conflicts_total: u64,
    /// Null if no rule of the file uses it as a source address.
    pub snat: Option<Snat>,
}

/// A director to which a VIP moves later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Awaited {
    pub node: String,
    /// Why it does not own the VIP yet.
    pub why: String,
}

/// Rules that replace source addresses with a VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snat {
    /// Which packets leave with an address of the VIP.
    pub rules: Vec<String>,
    /// Whether this kernel has the rules.
    pub active: bool,
}

/// A virtual service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Service {
    pub name: String,
    /// `ADDRESS:PORT` or `fwmark MARK`. Several are separated by `, `.
    pub address: String,
    /// The VIP with its address. Null if the file has no such VIP.
    #[serde(default)]
    pub vip: Option<String>,
    /// tcp, udp, sctp or fwm. Empty if lvsd only checks the realservers.
    pub protocol: String,
    pub scheduler: String,
    /// The forwarding method of the first realserver.
    pub forward: String,
    pub state: ServiceState,
    /// Why it has this state.
    pub reason: String,
    /// When this state began.
    pub since: Timestamp,
    /// Realservers of the file that get new connections.
    pub serving: u32,
    /// Minimum that checks leave in service.
    pub min_serving: u32,
    /// Connections at this director.
    pub connections_total: u64,
    /// Packets from clients.
    pub packets_in_total: u64,
    /// Packets to clients that pass the director: only those of NAT.
    pub packets_out_total: u64,
    /// Bytes from clients.
    pub bytes_in_total: u64,
    /// Bytes to clients that pass the director: only those of NAT.
    pub bytes_out_total: u64,
    #[serde(flatten)]
    pub traffic: Traffic,
    /// The traffic at the other directors of the cluster.
    #[serde(default)]
    pub elsewhere: Traffic,
    /// How long the checks of its realservers took.
    #[serde(default)]
    pub check_duration: Histogram,
    /// In the order of the file, and then those that left it.
    pub realservers: Vec<Realserver>,
}

impl Service {
    /// The realservers of the file.
    pub fn configured(&self) -> impl Iterator<Item = &Realserver> {
        self.realservers.iter().filter(|realserver| realserver.in_file)
    }

    /// Whether any realserver answers through the VIP.
    #[must_use]
    pub fn has_working_path(&self) -> bool {
        self.realservers.iter().any(|it| it.path.as_ref().is_some_and(|path| path.works))
    }

    /// The traffic at all directors.
    #[must_use]
    pub fn total(&self) -> Traffic {
        self.traffic + self.elsewhere
    }
}

/// Earlier releases report only these.
const fn is_in_file() -> bool {
    true
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Realserver {
    #[schemars(with = "String")]
    pub name: CompactString,
    #[schemars(with = "String")]
    pub address: CompactString,
    /// The forwarding method: nat, dr, tun or local.
    #[schemars(with = "String")]
    pub forward: CompactString,
    pub state: RealserverState,
    /// Why it has this state.
    #[schemars(with = "String")]
    pub reason: CompactString,
    /// When this state began.
    pub since: Timestamp,
    /// The weight in the file.
    pub weight: u32,
    /// The weight in the kernel.
    pub effective_weight: u32,
    /// Whether the kernel's table has it.
    pub in_kernel: bool,
    /// False for one that left the file and still has connections. Its address is its name then, and `weight` is 0.
    #[serde(default = "is_in_file")]
    pub in_file: bool,
    /// Active connections at this director, with copies of those at other directors.
    pub active: u32,
    /// Inactive connections, likewise.
    pub inactive: u32,
    /// Active connections at all directors that serve it, without copies.
    #[serde(default)]
    pub active_everywhere: u32,
    /// Inactive connections, likewise.
    #[serde(default)]
    pub inactive_everywhere: u32,
    /// Connections since it was added to the kernel.
    pub connections_total: u64,
    /// The last check. With several monitors, that of the monitor which determines the state. Null before the first one.
    pub check: Option<Box<Check>>,
    /// Whether clients reach it. Null if this director does not test that, or if other checks fail.
    #[serde(default)]
    pub path: Option<Box<Path>>,
    /// What operators have set: at most one state and one weight.
    #[serde(default)]
    pub overrides: Vec<Override>,
}

impl Realserver {
    /// Its path, if clients do not reach it.
    #[must_use]
    pub fn broken_path(&self) -> Option<&Path> {
        self.path.as_deref().filter(|path| !path.works)
    }
}

/// The way of clients to a realserver.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Path {
    /// Whether the realserver answers on it.
    pub works: bool,
    /// The address and port that the check connects to. With several, one that fails.
    pub vip: SocketAddr,
    /// The last check.
    pub check: Check,
}

/// The effect of `lvsd realserver`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Override {
    /// drain, disable or weight; enable if this director alone has ended an override of the cluster.
    pub action: String,
    /// Null for other actions.
    pub weight: Option<u32>,
    /// The user who ran the command. Null if that is unknown, like `node` and `at`.
    pub by: Option<String>,
    /// Where it ran.
    pub node: Option<String>,
    pub at: Option<Timestamp>,
    /// When it ends by itself.
    pub until: Option<Timestamp>,
    /// Whether it applies only to this director.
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
    /// Keeps its connections and gets no new ones.
    Draining,
    Disabled,
    /// In service although its checks failed: because of `min_serving`, or because no other one answers through the VIP.
    Held,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    /// HAProxy's code for it.
    pub code: String,
    /// The answer or the error.
    pub detail: String,
    /// The duration.
    pub seconds: f64,
    /// When it completed.
    pub at: Timestamp,
}
