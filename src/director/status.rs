//! Takes a snapshot of all components, and publishes the status that [`build`] builds from it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::{NodeId, VipId};
use jiff::{SignedDuration, Timestamp};

use super::Director;
use super::cluster::ClusterMember;
use crate::cluster;
use crate::kernel::Counters;
use crate::status::build::{self, ClusterSnapshot, Snapshot};
use crate::status::summary::Summary;

/// A status is published again only when the previous one is older.
const MIN_AGE: Duration = Duration::from_millis(500);

impl Director {
    /// Publishes a new status, unless the last one is recent.
    pub(super) async fn publish_status(&mut self) {
        let now = Timestamp::now();
        if self.has_recent_status(now) {
            return;
        }
        let counters = self.reconciler.counters();
        let snapshot = self.snapshot(&counters, now).await;
        let (status, starts) = build::build(&snapshot, &self.problem_starts);
        self.problem_starts = starts;
        self.shown = (Arc::downgrade(self.reconciler.observed()), Arc::downgrade(&counters));
        if let Some(member) = &self.cluster {
            let encode =
                |report| serde_json::to_vec(&Summary { report, ..Summary::of(&status) }).unwrap_or_default();
            member.handle.sync.summaries.publish_summary(encode);
        }
        self.status.send_replace(Arc::new(status));
    }

    /// Whether a new status would have the same realservers and figures as the last one, which has this number.
    pub(super) fn is_idle_since(&self, snapshot: u64) -> bool {
        let (last, (kernel, counters)) = (self.status.borrow(), &self.shown);
        last.snapshot == snapshot
            && last.config.loaded_at == self.file.loaded_at
            && self.cluster.is_none()
            && !self.health.has_checks()
            && kernel.as_ptr() == Arc::as_ptr(self.reconciler.observed())
            && counters.as_ptr() == Arc::as_ptr(&self.reconciler.counters())
    }

    async fn snapshot<'a>(&'a self, counters: &'a Counters, now: Timestamp) -> Snapshot<'a> {
        let Self { config, reconciler, nat, .. } = self;
        let checked = self.checks.checker.overview().await;
        let (targets, checks) = checked.map(|it| (it.targets, it.counters)).unwrap_or_default();
        let retiring = reconciler.retiring().map(|(id, endpoint)| (id, endpoint, None));
        let draining = reconciler.draining().map(|(id, endpoint, left)| (id, endpoint, Some(left)));
        Snapshot {
            number: self.status.borrow().snapshot + 1,
            now,
            instant: Instant::now(),
            node: &self.node,
            config,
            file: &self.file,
            rejected: self.rejected.as_ref(),
            lookup_problems: self.lookup_problems(),
            path_limits: &self.path_limits,
            overrides: &self.overrides,
            health: &self.health,
            targets,
            checks,
            suppressed_alerts: self.alerts.suppressed(),
            kernel: reconciler.observed(),
            host: reconciler.host(config),
            kernel_error: reconciler.error(),
            storage_error: self.store.failures().next().map(|(_, since, error)| (since, error.to_string())),
            counters,
            owned: reconciler.state(),
            leaving: retiring.chain(draining).collect(),
            conflicts: reconciler.conflicts(),
            routing_problems: reconciler.routing_problems(),
            nat_rules: config
                .vips
                .iter()
                .map(|vip| nat.rules.vip_rules(VipId::of(vip.name.as_str())))
                .collect(),
            nat_error: nat.rules.error(),
            failed_programs: self.vip_programs.problems().collect(),
            routes: &self.routed_vips,
            situations: config.routed_vips.iter().map(|vip| self.situation(vip)).collect(),
            standby: self.is_standby(),
            is_realserver: !reconciler.own_servers().is_empty(),
            cluster: self.cluster.as_ref().and_then(|member| member.snapshot(now)),
        }
    }

    /// Whether the last status is recent and has the current cluster document: `lvsd cib replace` takes effect at once.
    fn has_recent_status(&self, now: Timestamp) -> bool {
        let last = self.status.borrow();
        let age = now.duration_since(last.generated_at);
        let published = last.cluster.as_ref().map(|cluster| cluster.cib.digest.as_str());
        let current = self.cluster.as_ref().map(|it| it.handle.report.borrow().view.document.digest());
        let same = published == current.map(|digest| digest.to_string()).as_deref();
        last.snapshot > 0 && age >= SignedDuration::ZERO && age.unsigned_abs() < MIN_AGE && same
    }
}

impl ClusterMember {
    /// The latest summary of a peer's status.
    pub(super) fn summary(&self, peer: NodeId) -> Option<Summary> {
        let (json, at) = self.handle.sync.summaries.summary(peer)?;
        Some(Summary { received_at: Some(at), ..serde_json::from_slice(&json).ok()? })
    }

    fn snapshot(&self, now: Timestamp) -> Option<ClusterSnapshot<'_>> {
        let state = self.cluster_state();
        // The last summary of a dead director is outdated.
        let heard = state.view().nodes().filter(|(_, node)| node.state.is_heard());
        let summaries = heard.filter_map(|(id, _)| Some((id, Arc::new(self.summary(id)?)))).collect();
        Some(ClusterSnapshot {
            names: &self.handle.names,
            me: self.me?,
            sync: self.handle.sync.report.borrow().clone(),
            summaries,
            history: &self.history,
            takeovers: state.takeovers(),
            placements: state.predict(state.committed()),
            report: state.report,
            moment: cluster::now(),
            now,
        })
    }
}
