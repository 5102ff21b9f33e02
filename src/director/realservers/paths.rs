//! Keeps the health checks that reach realservers through their VIPs up to date, and reports what they find.

use std::collections::BTreeMap;

use failover::NodeId;
use healthcheck::{Health, HealthChange, PathHealth};
use ipvs::Endpoint;

use super::Realservers;
use crate::config::Config;
use crate::model::PeerReport;
use crate::realservers::checks::BrokenPaths;
use crate::realservers::health::Key;
use crate::reconcile::Reconciler;
use crate::reconcile::path_checks::limit_warnings;
use crate::support::events::{Cause, Kind};

impl Realservers {
    /// Sends all health check targets of the configuration to the check thread.
    pub(super) async fn watch(&mut self, config: &Config, reconciler: &mut Reconciler) {
        self.path_monitors = reconciler.path_monitors(config);
        self.checks.watch(config, &self.health, reconciler.observed(), &self.path_monitors).await;
    }

    /// Records which via-VIP checks of a new configuration get no firewall mark.
    pub(super) fn report_path_limits(&mut self, config: &Config, reconciler: &Reconciler, cause: Cause) {
        let warnings = limit_warnings(config, &reconciler.state().path_slots);
        for warning in warnings.iter().filter(|warning| !self.path_limits.contains(warning)) {
            self.events.record(Kind::Warned, config.path.display().to_string(), warning.to_string(), cause);
        }
        self.path_limits = warnings;
    }

    /// Adapts the via-VIP checks to the addresses and routes of this machine.
    pub(in crate::director) async fn follow_paths(&mut self, config: &Config, reconciler: &mut Reconciler) {
        self.health.own_addresses = reconciler.observed().own_addresses();
        if reconciler.path_monitors(config) != self.path_monitors {
            self.watch(config, reconciler).await;
        }
    }

    /// Applies the results of via-VIP checks that the owners of other VIPs report. Without the VIP, a director cannot test the gateway of
    /// NAT, and a realserver that lacks the VIP may pass this director's checks on to the owner.
    pub(in crate::director) fn follow_peers(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        reports: &BTreeMap<NodeId, PeerReport>,
    ) {
        reconciler.add_directors(reports.values().flat_map(|report| &report.own_servers));
        let broken = reports.values().flat_map(|report| &report.broken_paths);
        let broken: BrokenPaths =
            broken.filter(|(vip, _)| !reconciler.observed().owns(config, vip.ip())).copied().collect();
        let realservers =
            broken.iter().filter_map(|(_, server)| Endpoint::new(server.ip(), server.port()).ok());
        self.health.broken_at_owners = realservers.collect();
        self.checks.set_broken_at_owners(broken);
    }

    /// Records events for realservers that stay up but stop or resume answering via a VIP. Must run before the health records are updated.
    pub(super) fn report_path_changes(&self, changes: &[HealthChange<Key>]) {
        let mut broken = Vec::new();
        let mut restored = Vec::new();
        for change in changes.iter().filter(|change| change.to == Health::Up) {
            let before = self.health.get(&change.key).filter(|record| record.health == Health::Up);
            let formerly_broken_vip = match before.and_then(|record| record.path) {
                Some(PathHealth::Broken { vip, .. }) => Some(vip.ip()),
                _ => None,
            };
            match (formerly_broken_vip, change.findings.path) {
                (None, Some(PathHealth::Broken { vip, .. })) => {
                    broken.push((
                        change,
                        format!("the realserver passes its checks, but does not answer via {}", vip.ip()),
                    ));
                }
                (Some(vip), Some(PathHealth::Works)) => {
                    restored.push((change, format!("the realserver answers via {vip} again")))
                }
                _ => {}
            }
        }

        let describe = |(change, what): (&HealthChange<Key>, String)| (change.key.object(), what);
        self.events.record_all(Kind::PathBroken, broken, describe, Cause::Check);
        self.events.record_all(Kind::PathRestored, restored, describe, Cause::Check);
    }
}
