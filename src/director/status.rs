//! Takes a snapshot of all components, and publishes the status that [`build`] builds from it.

mod refresh;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use failover::cib::Digest;
use failover::core::NodeView;
use failover::{NodeId, NotReady, VipId};
use healthcheck::TargetHealth;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::Director;
use super::cluster::ClusterMember;
use crate::cluster;
use crate::config::{Config, PortGroup};
use crate::kernel::{Counters, KernelState, expires_quiescent_templates};
use crate::realservers::health::Key;
use crate::reconcile::Reconciler;
use crate::status::build::{self, ClusterSnapshot, Snapshot};
use crate::status::handshakes::Handshakes;
use crate::status::problems::ProblemStarts;
use crate::status::source_ports::{self, SourcePorts};
use crate::status::summary::Summary;
use crate::status::{ActiveConfig, Finding, Status};

use refresh::{Causes, Refresh};

/// A status is published again only when the previous status is older than this.
const MIN_AGE: Duration = Duration::from_millis(500);
/// How long the status shows a finding about a past event.
const FINDING_TIME: Duration = Duration::from_secs(3600);

/// Holds the latest status for the API, which serves it also while the director is busy.
pub(super) struct StatusPublisher {
    status: watch::Sender<Arc<Status>>,
    problem_starts: ProblemStarts,
    handshakes: Handshakes,
    source_ports: SourcePorts,
    is_outdated: bool,
    refresh: Refresh,
    /// The findings about past events, each with the time when it leaves the status.
    past_findings: Vec<(Instant, Finding)>,
    /// The kernel state that the latest status was built from.
    shown_kernel: Weak<KernelState>,
    /// The counters that the latest status was built from.
    shown_counters: Weak<Counters>,
    shown_progress: Option<ClusterProgress>,
}

/// The changes that commands wait for. The status is read right afterwards, and must show them.
#[derive(PartialEq)]
struct ClusterProgress {
    document_digest: Digest,
    /// The time of the latest move, or of the latest change in the state of a connection stream.
    sync_changed_at: Option<Instant>,
    nodes: Vec<NodeProgress>,
}

impl ClusterProgress {
    fn of(member: &ClusterMember) -> Self {
        let sync_changed_at = member.handle.sync.report.borrow().last_change();
        let report = member.handle.report.borrow();
        Self {
            document_digest: report.view.document.digest(),
            sync_changed_at,
            nodes: report.view.nodes.iter().map(NodeProgress::of).collect(),
        }
    }
}

/// How far a node has followed a change, according to its heartbeats.
#[derive(PartialEq)]
struct NodeProgress {
    config_digest: u64,
    document_digest: Option<Digest>,
    not_ready: Option<NotReady>,
}

impl NodeProgress {
    fn of(node: &NodeView) -> Self {
        Self {
            config_digest: node.status.config_digest,
            document_digest: node.document.map(|document| document.digest),
            not_ready: node.status.not_ready,
        }
    }
}

impl StatusPublisher {
    pub(super) fn new(node: String) -> Self {
        let unknown = Status::empty(node, &Config::default(), Timestamp::now());
        Self {
            status: watch::Sender::new(Arc::new(unknown)),
            problem_starts: ProblemStarts::default(),
            handshakes: Handshakes::default(),
            source_ports: SourcePorts::default(),
            is_outdated: false,
            refresh: Refresh::default(),
            past_findings: Vec::new(),
            shown_kernel: Weak::new(),
            shown_counters: Weak::new(),
            shown_progress: None,
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Status>> {
        self.status.subscribe()
    }

    /// Shows a finding about a past event for a limited time.
    pub(super) fn add_finding(&mut self, finding: Finding) {
        self.past_findings.push((Instant::now() + FINDING_TIME, finding));
    }

    /// Makes the next request get a new status, even if the last one is recent.
    pub(super) fn invalidate(&mut self) {
        self.is_outdated = true;
    }

    /// When [`Director::refresh_status`] is due.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.refresh.next_timeout()
    }

    pub(super) fn latest(&self) -> Arc<Status> {
        Arc::clone(&self.status.borrow())
    }

    /// Whether the latest status has the number `snapshot`, and still shows the active configuration file and the current counters of the
    /// kernel.
    pub(super) fn is_current(&self, snapshot: u64, file: &ActiveConfig, reconciler: &Reconciler) -> bool {
        let last = self.status.borrow();
        !self.is_outdated
            && last.snapshot == snapshot
            && last.config.loaded_at == file.loaded_at
            && self.shown_kernel.as_ptr() == Arc::as_ptr(reconciler.observed())
            && self.shown_counters.as_ptr() == Arc::as_ptr(&reconciler.counters())
    }

    /// Whether the last status is recent, and shows the current progress of the cluster.
    fn is_recent(&self, cluster: Option<&ClusterMember>, now: Timestamp) -> bool {
        let last = self.status.borrow();
        let age = now.duration_since(last.generated_at);
        // Snapshot 0 is the empty status before the first build. The age is negative if the clock was set back.
        let is_fresh = last.snapshot > 0 && age >= SignedDuration::ZERO && age.unsigned_abs() < MIN_AGE;
        is_fresh && self.shown_progress == cluster.map(ClusterProgress::of)
    }

    #[cfg(test)]
    pub(super) fn expire(&self) {
        self.status.send_modify(|status| Arc::make_mut(status).snapshot = 0);
    }
}

/// The inputs of a status that stay the same while check results interrupt its build.
struct Readings {
    now: Timestamp,
    instant: Instant,
    counters: Arc<Counters>,
    counters_at: Timestamp,
    targets: BTreeMap<Key, TargetHealth>,
    checks: healthcheck::Counters,
}

impl Director {
    /// Schedules a new status for the other directors if the problems may have changed.
    pub(super) fn schedule_status(&mut self) {
        let Some(member) = self.cluster.as_mut().filter(|member| !member.handle.witness) else { return };
        let causes =
            Causes { last_event: self.events.last_id(), rollout_changed_at: self.loader.rollout_changed_at };
        let has_cluster_changed = member.status_changes.borrow_and_update().has_changed();
        self.status.refresh.observe(causes, has_cluster_changed, Instant::now());
    }

    /// Publishes the scheduled status.
    pub(super) async fn refresh_status(&mut self) {
        self.status.invalidate();
        self.publish_status().await;
        // An operator who runs a command and then reads the status must not get this earlier status.
        self.status.invalidate();
    }

    /// Publishes a new status, unless the last status is recent.
    pub(super) async fn publish_status(&mut self) {
        let now = Timestamp::now();
        if !self.status.is_outdated && self.status.is_recent(self.cluster.as_ref(), now) {
            return;
        }
        self.status.is_outdated = false;

        self.collect_faults();
        // The changes up to here need no further build.
        self.schedule_status();
        let start = Instant::now();
        let readings = self.take_readings(now).await;
        self.status.shown_progress = self.cluster.as_ref().map(ClusterProgress::of);
        let (mut status, problem_starts) = self.build_status(&readings);
        if let Some(member) = &self.cluster {
            member.publish_summary(&status);
        }

        let publisher = &mut self.status;
        publisher.past_findings.retain(|(end, _)| Instant::now() < *end);
        status.findings.extend(publisher.past_findings.iter().map(|(_, finding)| finding.clone()));
        publisher.problem_starts = problem_starts;
        publisher.refresh.on_built(start, start.elapsed(), !status.problems.is_empty());
        let last_move = status.vips.iter().filter(|vip| vip.has_moved()).map(|vip| vip.since).max();
        if let Some(at) = last_move
            && !status.services.is_empty()
        {
            publisher.refresh.follow_move(now.duration_since(at).unsigned_abs(), start);
        }
        publisher.shown_kernel = Arc::downgrade(self.reconciler.observed());
        publisher.shown_counters = Arc::downgrade(&readings.counters);
        publisher.status.send_replace(Arc::new(status));
    }

    /// Reads the counters of the kernel and of the checks, and updates the statistics of handshakes and source ports.
    async fn take_readings(&mut self, now: Timestamp) -> Readings {
        // The `kernel` thread can read the table between these two lines, which must not make the counters look newer.
        let counters_at = now.checked_sub(self.reconciler.counters_age()).unwrap_or(now);
        let counters = self.reconciler.counters();

        let services = self
            .config
            .services
            .iter()
            .flat_map(|service| service.ids.iter().map(|id| (*id, PortGroup::of(*id, &service.marks))));
        self.status.handshakes.update(Instant::now(), services, &counters, || {
            self.reconciler.sample_connections(|reconciler| {
                self.realservers.apply_queued(&self.config, reconciler);
            })
        });

        let sources = &self.reconciler.state().sources;
        let loads = source_ports::loads(&self.config, sources, self.reconciler.observed(), &counters);
        self.status.source_ports.update(Instant::now(), loads, &self.realservers.checks().runtime);

        let overview = self.realservers.checks().checker.overview().await;
        let (targets, checks) = overview.map_or_default(|overview| (overview.targets, overview.counters));
        Readings { now, instant: Instant::now(), counters, counters_at, targets, checks }
    }

    /// Builds the status in slices, between which it applies new check results. Services that are already built show the earlier state.
    fn build_status(&mut self, readings: &Readings) -> (Status, ProblemStarts) {
        let mut services = Vec::with_capacity(self.config.services.len());
        let mut snapshot = self.snapshot(readings);
        while snapshot.add_services(&mut services) {
            if !self.realservers.checks().changes.is_empty() {
                drop(snapshot);
                self.apply_queued_checks();
                self.status.invalidate();
                snapshot = self.snapshot(readings);
            }
        }
        build::build(&snapshot, services, &self.status.problem_starts)
    }

    fn snapshot<'a>(&'a self, readings: &'a Readings) -> Snapshot<'a> {
        let &Readings { now, instant, ref counters, counters_at, ref targets, ref checks } = readings;
        let Self { config, loader, realservers, reconciler, nat, .. } = self;
        let routing = self.routing();
        let retiring = reconciler.retiring().map(|(id, endpoint)| (id, endpoint, None));
        let draining = reconciler.draining().map(|(id, endpoint, left)| (id, endpoint, Some(left)));
        let host = reconciler.host(config);
        Snapshot {
            previous: self.status.latest(),
            now,
            instant,
            node: &self.node,
            config,
            file: loader.file(),
            rejected: loader.rejected(),
            needs_restart: loader.needs_restart(),
            rollout: loader
                .rollout
                .problem
                .as_ref()
                .map(|problem| (loader.rollout_changed_at, problem.what.as_str(), problem.command.as_str())),
            path_limits: realservers.path_limits(),
            overrides: realservers.overrides(),
            health: realservers.health(),
            targets,
            checks,
            suppressed_alerts: self.alerts.suppressed(),
            kernel: reconciler.observed(),
            overflows: realservers.checks().local_drops.record(&host.tables),
            host,
            expires_quiescent_templates: expires_quiescent_templates(),
            faults: self.faults.all(),
            counters,
            counters_at,
            handshakes: &self.status.handshakes,
            source_ports: &self.status.source_ports,
            owned: reconciler.state(),
            leaving: retiring.chain(draining).collect(),
            conflicts: match &self.cluster {
                Some(member) => &member.history.conflicts,
                None => reconciler.conflicts(),
            },
            routing_problems: reconciler.routing_problems(),
            route_warnings: reconciler.route_warnings(),
            nat_rules: config
                .vips
                .iter()
                .map(|vip| nat.rules.vip_rules(VipId::of(vip.name.as_str())))
                .collect(),
            routes: &self.routed_vips,
            route_inputs: config.routed_vips.iter().map(|vip| routing.inputs(vip)).collect(),
            standby: routing.is_standby(),
            is_realserver: !reconciler.own_servers().is_empty(),
            cluster: self.cluster.as_ref().and_then(|member| member.snapshot(now)),
        }
    }
}

impl ClusterMember {
    /// Sends a summary of this director's status to the peers.
    fn publish_summary(&self, status: &Status) {
        let format_level = self.handle.report.borrow().view.format_level;
        let missing_connections = self.handle.sync.report.borrow().missing();
        self.handle.sync.summaries.publish_summary(|report| {
            let summary =
                Summary { missing_connections, report, ..Summary::of(status).at_level(format_level) };
            serde_json::to_vec(&summary).unwrap_or_default()
        });
    }

    /// The latest summary of a peer's status.
    pub(super) fn summary(&self, peer: NodeId) -> Option<Summary> {
        let (json, at) = self.handle.sync.summaries.summary(peer)?;
        Some(Summary { received_at: Some(at), ..serde_json::from_slice(&json).ok()? })
    }

    fn snapshot(&self, now: Timestamp) -> Option<ClusterSnapshot<'_>> {
        let state = self.cluster_state();
        // The last status summary of a dead director is outdated.
        let heard = state.view().nodes().filter(|(_, node)| node.state.is_heard());
        let summaries = heard.filter_map(|(id, _)| Some((id, Arc::new(self.summary(id)?)))).collect();
        Some(ClusterSnapshot {
            names: &self.handle.names,
            me: self.me?,
            sync: self.handle.sync.report.borrow().clone(),
            summaries,
            keys: self.handle.key_state(),
            history: &self.history,
            takeovers: state.takeovers(),
            placements: state.predict(state.committed()),
            report: state.report,
            moment: cluster::now(),
            now,
        })
    }
}
