//! Keeps the checks through VIPs up to date, and reports what they find.

use healthcheck::{Health, HealthChange, PathHealth};
use ipvs::Endpoint;

use super::Director;
use crate::realservers::checks::BrokenPaths;
use crate::realservers::health::Key;
use crate::reconcile::path_checks::limit_warnings;
use crate::support::events::{Cause, Kind};

impl Director {
    /// Checks what the configuration requires.
    pub(super) async fn watch(&mut self) {
        self.path_monitors = self.reconciler.path_monitors(&self.config);
        self.checks.watch(&self.config, &self.health, self.reconciler.observed(), &self.path_monitors).await;
    }

    /// Records which checks of a new configuration have no slot.
    pub(super) fn report_path_limits(&mut self, cause: Cause) {
        let warnings = limit_warnings(&self.config, &self.reconciler.state().path_slots);
        for warning in warnings.iter().filter(|warning| !self.path_limits.contains(warning)) {
            self.events.record(Kind::Warned, self.config.path.display().to_string(), warning.clone(), cause);
        }
        self.path_limits = warnings;
    }

    pub(super) async fn follow_paths(&mut self) {
        if self.reconciler.path_monitors(&self.config) != self.path_monitors {
            self.watch().await;
        }
    }

    /// Follows the addresses and routes of this machine, and what the owners of other VIPs find. Without the VIP, a director cannot test
    /// the gateway of NAT, and a realserver that lacks the VIP may pass its checks on to the owner.
    pub(super) async fn update_paths(&mut self) {
        if let Some(member) = &self.cluster {
            let reports = member.peer_reports.borrow().clone();
            self.reconciler.add_directors(reports.values().flat_map(|report| &report.own_servers));
            let kernel = self.reconciler.observed();
            let broken = reports.values().flat_map(|report| &report.broken_paths);
            let broken: BrokenPaths =
                broken.filter(|(vip, _)| !kernel.owns(&self.config, vip.ip())).copied().collect();
            let realservers = broken.iter().filter_map(|(_, it)| Endpoint::new(it.ip(), it.port()).ok());
            self.health.broken_at_owners = realservers.collect();
            self.checks.set_broken_at_owners(broken);
        }
        if self.examination.is_none() && self.reconciler.has_new_paths() {
            self.health.own_addresses = self.reconciler.observed().own_addresses();
            self.follow_paths().await;
        }
    }

    /// Call it before the changes are recorded. Other events tell of paths that change the health.
    pub(super) fn report_path_changes(&self, changes: &[HealthChange<Key>]) {
        let broken = |path| match path {
            Some(PathHealth::Broken { vip, .. }) => Some(vip.ip()),
            _ => None,
        };
        let (mut found, mut restored) = (Vec::new(), Vec::new());
        for change in changes.iter().filter(|change| change.to == Health::Up) {
            let before = self.health.get(&change.key).filter(|record| record.health == Health::Up);
            match (broken(before.and_then(|record| record.path)), change.findings.path) {
                (None, Some(PathHealth::Broken { vip, .. })) => {
                    found.push((change, format!("passes its checks, but does not answer via {}", vip.ip())));
                }
                (Some(vip), Some(PathHealth::Works)) => restored.push((change, format!("answers via {vip}"))),
                _ => {}
            }
        }
        for (kind, changes) in [(Kind::PathBroken, found), (Kind::PathRestored, restored)] {
            let describe = |(change, what): (&HealthChange<Key>, String)| (change.key.to_string(), what);
            self.events.record_all(kind, changes, describe, "not listed", Cause::Check);
        }
    }
}
