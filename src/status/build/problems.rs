//! Finds the problems that an operator has to resolve, and remembers when they began.

mod checks;
mod cluster;
mod keys;
mod local;
mod lost_state;
mod owners;
mod redundancy;
mod routed_vips;
mod vip_monitors;
mod voters;

use std::cmp::Reverse;
use std::mem::Discriminant;
use std::net::IpAddr;

use failover::VipId;
use jiff::Timestamp;
use rustc_hash::FxHashMap;

use super::snapshot::Snapshot;
use crate::config::text::shell_word;
use crate::kernel::tables::Table;
use crate::reconcile::paths::RoutingProblemKind;
use crate::status::findings::{self, Code};
use crate::status::{Finding, Health, Status, Topic, Vip};
use crate::support::object::Object;

use routed_vips::RoutedVipContext;

pub(crate) const SHOW_LOG: &str = "journalctl -u lvsd";

/// The kind of a problem whose start time no component records. Kind and object identify the problem even if its text changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Hung,
    Duplicate,
    Keys,
    LostState,
    Storage,
    SlowDisk,
    UnsharedOverrides,
    Sync,
    Enforcement,
    OtherFile,
    OtherRealservers,
    OtherDocument,
    OtherDeadtime,
    NotReady,
    Voters,
    Retiring,
    Redundancy,
    /// A fault that keeps a node from owning VIPs, identified by its reason and not by the affected VIPs.
    Fault(String),
    /// A monitor of a VIP, by its position, and a node on which it fails.
    Monitor(usize, String),
    EarlierRelease,
    Primaries,
    Unmanaged,
    Reserved,
    Interface,
    /// A director that reaches no host on the interface of a VIP.
    Isolated(String),
    Pending,
    MissingAddresses,
    /// A director that cannot add the addresses of a VIP, or has failed to.
    Avoided(String),
    /// A director that cannot get the provider's assignment.
    AssignmentFailed(String),
    RoutingProblem(IpAddr, Discriminant<RoutingProblemKind>),
    BrokenPath,
    Handshakes,
    SourcePorts,
    Ftp,
    Unserved,
    NotAdvertised,
    OnLink(IpAddr),
    MissingLink(IpAddr),
    Overflow(Table),
    Shortage,
}

impl Kind {
    const fn topic(&self) -> Topic {
        match self {
            Self::Sync => Topic::Sync,
            Self::OtherFile | Self::OtherRealservers | Self::OtherDeadtime => Topic::FileDiffers,
            Self::NotReady | Self::Fault(_) | Self::Avoided(_) => Topic::Takeover,
            Self::Voters => Topic::Voters,
            Self::LostState => Topic::Quorum,
            Self::Unmanaged | Self::Reserved => Topic::Unmanaged,
            Self::Interface | Self::MissingAddresses => Topic::Unowned,
            Self::RoutingProblem(..) | Self::BrokenPath => Topic::Path,
            Self::Unserved => Topic::Service,
            _ => Topic::Other,
        }
    }
}

/// When the current problems were first detected, by kind and object.
#[derive(Debug, Default)]
pub(crate) struct ProblemStarts {
    times: FxHashMap<(Kind, Object), Timestamp>,
}

/// Returns the problems, most severe first, and their start times. A problem that is not in `before` starts now.
pub(super) fn find(
    snapshot: &Snapshot<'_>,
    status: &Status,
    before: &ProblemStarts,
) -> (Vec<Finding>, ProblemStarts) {
    let mut list = ProblemList::new(before, snapshot.now);
    // List cluster problems first, since they often cause the other problems.
    if let Some(cluster) = &snapshot.cluster {
        list.duplicates(cluster);
        list.lost_state(cluster);
        list.received_keys(cluster);
    }
    match &status.cluster {
        Some(cluster) => list.cluster(cluster, &status.vips, snapshot.config.is_witness, &snapshot.file.path),
        None => list.standalone_vips(&status.vips, snapshot.kernel),
    }
    list.redundancy(status, redundancy::timeouts(snapshot.config));
    list.vip_monitors(snapshot, status);
    list.missing_links(snapshot);
    list.overflows(snapshot);
    list.shortage(snapshot);
    list.routing_problems(snapshot.routing_problems);

    let context = RoutedVipContext {
        node: snapshot.node,
        standby: snapshot.standby,
        cluster: status.cluster.as_ref(),
        addresses: &snapshot.kernel.addresses,
        mismatch: &|vip, node| {
            let cluster = snapshot.cluster.as_ref()?;
            cluster.history.selection_mismatch(VipId::of(vip), cluster.names.node_named(node)?)
        },
    };
    list.routed_vips(&status.routed_vips, &context);

    list.services(&status.services);
    list.handshakes(snapshot);
    list.source_ports(snapshot, &status.services);
    list.ftp(snapshot);
    list.services_at_owners(status);
    if !findings::doubts_paths(snapshot.config, status, &snapshot.host) {
        for service in &status.services {
            list.paths(service);
        }
    }
    list.components(snapshot);

    list.problems.sort_by_key(|problem| Reverse(problem.severity));
    (list.problems, list.starts)
}

/// The problems that follow from the cluster and the services of a status, without a snapshot.
#[cfg(test)]
pub(crate) fn sample_problems(status: &Status) -> Vec<Finding> {
    let before = ProblemStarts::default();
    let mut list = ProblemList::new(&before, status.generated_at);
    if let Some(cluster) = &status.cluster {
        list.cluster(cluster, &status.vips, false, &status.config.path);
    }
    list.services(&status.services);
    list.problems.sort_by_key(|problem| Reverse(problem.severity));
    list.problems
}

/// Collects the problems of one status. `before` has the start times from the previous status.
struct ProblemList<'a> {
    problems: Vec<Finding>,
    starts: ProblemStarts,
    before: &'a ProblemStarts,
    now: Timestamp,
}

impl<'a> ProblemList<'a> {
    fn new(before: &'a ProblemStarts, now: Timestamp) -> Self {
        Self { problems: Vec::new(), starts: ProblemStarts::default(), before, now }
    }

    /// Adds a problem, and the command that shows its cause or resolves it.
    fn add(
        &mut self,
        topic: Topic,
        severity: Health,
        object: Object,
        what: String,
        command: impl Into<String>,
        since: Timestamp,
    ) {
        self.problems.push(Finding {
            severity,
            since,
            topic,
            ..Code::StatusProblem.finding(object, what, command)
        });
    }

    /// Adds a problem, using the time of its first detection as its start time.
    fn add_detected(
        &mut self,
        kind: Kind,
        severity: Health,
        object: Object,
        what: String,
        command: impl Into<String>,
    ) {
        let topic = kind.topic();
        let since = self.record_start(kind, &object);
        self.add(topic, severity, object, what, command, since);
    }

    /// Returns when a problem was first detected, and remembers that time for the next status.
    fn record_start(&mut self, kind: Kind, object: &Object) -> Timestamp {
        let key = (kind, object.clone());
        let since = self.before.times.get(&key).copied().unwrap_or(self.now);
        self.starts.times.insert(key, since);
        since
    }

    /// Adds a problem with the severity `Degraded`, using the time of its first detection as its start time.
    fn degraded(&mut self, kind: Kind, object: Object, what: impl Into<String>, command: impl Into<String>) {
        self.add_detected(kind, Health::Degraded, object, what.into(), command);
    }

    /// Adds a finding that has its own code as a problem with the severity `Degraded`.
    fn degraded_finding(&mut self, kind: Kind, finding: Finding) {
        let since = self.record_start(kind, &finding.object);
        self.problems.push(finding.into_problem(Health::Degraded, since));
    }

    fn conflicts(&mut self, vip: &Vip) {
        for conflict in &vip.conflicts {
            let what = format!("{} uses {}, too; find that host", conflict.mac, conflict.address);
            let command = format!("arping -c 3 -I {} {}", shell_word(&vip.interface), conflict.address);
            let finding = Code::AddressConflict.finding(Object::Vip(vip.name.clone()), what, command);
            self.problems.push(finding.into_problem(Health::Degraded, conflict.at));
        }
    }
}
