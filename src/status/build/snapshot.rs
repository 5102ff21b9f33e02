//! All that the status is built from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use healthcheck::{Counters, TargetHealth};
use ipvs::{Endpoint, ServiceId};
use jiff::Timestamp;

use super::cluster::ClusterSnapshot;
use crate::config::{Config, Diagnostic, Name};
use crate::kernel::neighbour::conflicts::Conflicts;
use crate::kernel::tables::Overflows;
use crate::kernel::{self, KernelState};
use crate::realservers::health::{HealthTracker, Key};
use crate::realservers::overrides::Overrides;
use crate::reconcile::paths::RoutingProblem;
use crate::reconcile::route_effects::RouteWarning;
use crate::reconcile::routed_vips::{RouteInputs, RoutedVips};
use crate::reconcile::state::State;
use crate::status::handshakes::Handshakes;
use crate::status::source_ports::SourcePorts;
use crate::status::{ActiveConfig, Status};
use crate::support::faults::Fault;

/// The state of a director's components at one moment, from which the status is built.
pub(crate) struct Snapshot<'a> {
    pub(crate) previous: Arc<Status>,
    pub(crate) now: Timestamp,
    /// The time of the snapshot on the monotonic clock.
    pub(crate) instant: Instant,
    pub(crate) node: &'a str,

    pub(crate) config: &'a Config,
    pub(crate) file: &'a ActiveConfig,
    /// When and why the latest version of the configuration file was rejected.
    pub(crate) rejected: Option<&'a (Timestamp, String)>,
    /// The keys of `[cluster]` in the rejected file that only a restart can change.
    pub(crate) needs_restart: &'a [&'static str],
    /// Since when and why a change of the configuration is not complete, and the command that helps.
    pub(crate) rollout: Option<(Timestamp, &'a str, &'a str)>,
    /// The warnings about health checks through VIPs for which no firewall mark was left.
    pub(crate) path_limits: &'a [Diagnostic],

    pub(crate) overrides: &'a Overrides,
    pub(crate) health: &'a HealthTracker,
    pub(crate) targets: &'a BTreeMap<Key, TargetHealth>,
    pub(crate) checks: &'a Counters,
    /// Why a service's alerts are suppressed, by service name.
    pub(crate) suppressed_alerts: BTreeMap<Name, String>,

    pub(crate) kernel: &'a KernelState,
    pub(crate) host: kernel::Host,
    pub(crate) expires_quiescent_templates: bool,
    pub(crate) overflows: Overflows,
    pub(crate) faults: Vec<Fault>,
    pub(crate) counters: &'a kernel::Counters,
    pub(crate) counters_at: Timestamp,
    pub(crate) handshakes: &'a Handshakes,
    pub(crate) source_ports: &'a SourcePorts,
    pub(crate) owned: &'a State,
    /// The realservers removed from the configuration, with their remaining drain time, or `None` if they still serve.
    pub(crate) leaving: Vec<(ServiceId, Endpoint, Option<Duration>)>,
    pub(crate) conflicts: &'a Conflicts,
    pub(crate) routing_problems: &'a [RoutingProblem],
    pub(crate) route_warnings: &'a BTreeSet<RouteWarning>,

    /// For each VIP of `config`: its source NAT rules, and whether they are installed.
    pub(crate) nat_rules: Vec<(Vec<String>, bool)>,
    pub(crate) routes: &'a RoutedVips,
    /// For each routed VIP of `config`: the inputs that decide whether it is advertised.
    pub(crate) route_inputs: Vec<RouteInputs>,
    pub(crate) standby: bool,
    /// Whether this director is a realserver, too.
    pub(crate) is_realserver: bool,
    pub(crate) cluster: Option<ClusterSnapshot<'a>>,
}

impl Snapshot<'_> {
    pub(super) fn timestamp(&self, at: Instant) -> Timestamp {
        self.now.checked_sub(self.instant.saturating_duration_since(at)).unwrap_or(self.now)
    }
}
