//! Ends the connections of dead realservers, in a cluster after comparing the checks with those of the other directors.

use std::time::Instant;

use super::Realservers;
use crate::config::Config;
use crate::realservers::peers::{Actions, DirectorSet};
use crate::reconcile::Reconciler;
use crate::support::events::Cause;

impl Realservers {
    /// Starts the checks that other directors and drains need, and ends the connections that are due. Without `directors`, this director
    /// decides alone.
    pub(in crate::director) async fn compare_checks(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        directors: Option<DirectorSet>,
    ) {
        let have_drains_changed = self.follow_drains(config, reconciler);
        if have_drains_changed {
            self.checks.watch(config, &self.health, reconciler.observed(), &self.path_monitors).await;
        }

        let now = Instant::now();
        let Actions { rechecks, expired } = self.peers.update(now, config, &self.health, directors);
        if !rechecks.is_empty() {
            self.checks.checker.recheck(rechecks).await;
        }
        let services = self.health.set_expired(expired);
        if !services.is_empty() {
            let changes = self.update_services(config, reconciler, now, &services, Cause::Check);
            self.report_service_changes(&changes, Cause::Check);
        }

        let dead_destinations = config.services.iter().flat_map(|service| {
            self.health.dead_drains(&service.name).flat_map(|(endpoint, refuses)| {
                service.destinations(endpoint).map(move |destination| (destination, refuses))
            })
        });
        reconciler.end_drains(dead_destinations);
    }

    /// Returns whether the deleted realservers that need checks have changed.
    pub(super) fn follow_drains(&mut self, config: &Config, reconciler: &Reconciler) -> bool {
        self.health.follow_drains(
            Instant::now(),
            config,
            reconciler.draining().map(|(id, endpoint, _)| (id, endpoint)),
        )
    }
}
