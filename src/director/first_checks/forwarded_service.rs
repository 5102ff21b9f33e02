//! Judges a changed service by the results of its checks, on a director that forwards its clients.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use healthcheck::{Check, CheckerHandle, LastCheck, Status, TableEntry, TargetHealth, Via};

use super::changed_services::{FormerPaths, ServiceRisks, candidates, fails, label};
use super::path_tests::{PathTests, TestId};
use super::verdict::{FirstChecks, is_after};
use crate::config::{Realserver, VirtualService};
use crate::doctor::{ChangedPath, PathTest, PathVerdict};
use crate::realservers::health::{HealthTracker, Key, PathMonitors};

/// A new automatic check through the VIP starts within this time.
const FIRST_PATH_CHECK: Duration = Duration::from_millis(1200);
/// How long a broken path waits for a new result of its realserver's monitors. Their interval can be longer than the first checks.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct ForwardedService {
    label: String,
    risks: ServiceRisks,
    changed_at: Instant,
    candidates: Vec<(Key, Status)>,
    /// The realservers that get all clients, if only their automatic checks through the VIP can show that clients are served.
    unproven: Vec<Key>,
    path_verdict: Option<PathVerdict>,
}

impl ForwardedService {
    pub(super) fn new(
        service: &VirtualService,
        risks: ServiceRisks,
        health: &HealthTracker,
        changed_at: Instant,
    ) -> Self {
        let name = &service.name;
        let candidates = candidates(service, risks.family, health)
            .map(|(realserver, status)| (Key::Realserver(name.clone(), realserver.name.clone()), status))
            .collect();
        Self {
            label: label(name, risks.family),
            risks,
            changed_at,
            candidates,
            unproven: Vec::new(),
            path_verdict: None,
        }
    }

    /// Lets the paths through the VIP count too, unless some clients take a path that is proven or has no check.
    pub(super) fn include_paths(
        &mut self,
        service: &VirtualService,
        health: &HealthTracker,
        monitors: &PathMonitors,
        tests: &mut PathTests,
    ) {
        let family = self.risks.family;
        let working = || candidates(service, family, health).filter(|(_, status)| !fails(*status));
        let Some(best_priority) = working().map(|(realserver, _)| realserver.priority).min() else { return };
        match self.risks.paths {
            FormerPaths::Unproven => return,
            FormerPaths::Kept(priority) if priority <= best_priority => return,
            FormerPaths::Kept(_) | FormerPaths::Replaced | FormerPaths::UnprovenAndReplaced => {}
        }

        // A backup that serves only until the first results of the other realservers proves nothing.
        let are_backups_final = health.is_known(&service.name);
        let mut paths = Vec::new();
        let mut is_any_up = false;
        let mut unproven = Vec::new();
        let mut checked_methods = HashSet::new();
        let mut unchecked_methods = HashSet::new();
        for (realserver, status) in working() {
            let member = health.realserver(&service.name, &realserver.name);
            let serves = member.is_some_and(|member| matches!(member.entry, TableEntry::Serving { .. }));
            let gets_clients = realserver.priority == best_priority || (serves && are_backups_final);
            if !gets_clients {
                continue;
            }
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let own_paths = self.paths_to(realserver, &key, monitors);
            if !own_paths.is_empty() {
                paths.extend(own_paths);
                is_any_up |= status == Status::Up;
                unproven.push(key);
                checked_methods.insert(realserver.destination.forward);
            } else if realserver.monitors.is_some()
                || health.own_addresses.contains(&realserver.endpoint.address())
            {
                return;
            } else {
                unchecked_methods.insert(realserver.destination.forward);
            }
        }
        // A large pool has marks only for some realservers, which stand for the others.
        if !unchecked_methods.is_subset(&checked_methods) {
            return;
        }

        let id = TestId { family, realservers: unproven.clone() };
        self.unproven = unproven;
        self.path_verdict = tests.verdict(&id);
        // The test also watches the clients, which a new realserver gets only after its first checks.
        if self.path_verdict.is_none() && is_any_up {
            let was_proven = self.risks.paths != FormerPaths::UnprovenAndReplaced;
            tests.request(id, PathTest { paths, ports: service.ports.clone(), was_proven });
        }
    }

    /// The paths that have an automatic check through the VIP.
    fn paths_to(&self, realserver: &Realserver, key: &Key, monitors: &PathMonitors) -> Vec<ChangedPath> {
        let mut paths = Vec::new();
        for monitor in monitors.get(key).into_iter().flatten() {
            if monitor.origin.via.is_none()
                && let Some((vip, _)) = monitor.origin.through()
                && self.risks.family.is_none_or(|family| family == vip.ip().into())
            {
                paths.push(ChangedPath {
                    vip,
                    realserver: realserver.endpoint.into(),
                    forward: realserver.destination.forward,
                    monitor: Arc::clone(monitor),
                });
            }
        }
        paths
    }

    pub(super) async fn first_checks(&self, checker: &CheckerHandle<Key>) -> FirstChecks {
        self.judge_realservers(checker).await.and(self.judge_paths(checker).await)
    }

    /// The service passes with its first working realserver, and fails once all its realservers have failed.
    async fn judge_realservers(&self, checker: &CheckerHandle<Key>) -> FirstChecks {
        if !self.risks.may_lose_realservers {
            return FirstChecks::Passed;
        }
        let mut have_all_failed = true;
        let mut first_failure = None;
        for (key, status) in &self.candidates {
            let results = checker.latest_results(key.clone()).await.unwrap_or_default();
            if *status == Status::Up && results.iter().all(|result| self.has_passed(result.as_ref())) {
                return FirstChecks::Passed;
            }
            let failure = results.into_iter().flatten().find(|check| !check.streak.passed);
            if !fails(*status) || failure.is_none() {
                have_all_failed = false;
            }
            first_failure = first_failure.or(failure);
        }
        if !have_all_failed {
            return FirstChecks::Running;
        }

        let service = &self.label;
        let why = match first_failure {
            Some(check) => format!("service {service} lost its last realserver: {}", check.outcome.detail),
            None => format!("service {service} has no realserver left"),
        };
        FirstChecks::Failed(why)
    }

    /// The service passes with its first answer through the VIP, and fails once all paths are broken.
    async fn judge_paths(&self, checker: &CheckerHandle<Key>) -> FirstChecks {
        if self.unproven.is_empty() {
            return FirstChecks::Passed;
        }
        match self.path_verdict {
            None => FirstChecks::Running,
            Some(PathVerdict::Passed) => FirstChecks::Passed,
            Some(PathVerdict::Broken(evidence)) => self.lost_paths(evidence),
            Some(PathVerdict::Down) => self.judge_regular_checks(checker).await,
        }
    }

    /// Only their monitors can tell dead realservers from those that keep the service's port closed at their own addresses.
    async fn judge_regular_checks(&self, checker: &CheckerHandle<Key>) -> FirstChecks {
        let targets = checker.health_of(self.unproven.clone()).await.unwrap_or_default();
        if targets.is_empty() || targets.iter().any(|(_, target)| self.has_passed(target.path_check.as_ref()))
        {
            return FirstChecks::Passed;
        }
        let failures: Option<Vec<_>> = targets.iter().map(|(_, target)| self.broken_path(target)).collect();
        let Some([first, ..]) = failures.as_deref() else { return FirstChecks::Running };
        self.lost_paths(&first.outcome.detail)
    }

    fn lost_paths(&self, evidence: &str) -> FirstChecks {
        let service = &self.label;
        FirstChecks::Failed(format!(
            "no realserver of service {service} answers through the VIP any more: {evidence}; correct \
             the file, or prepare the realservers with `lvsd realserver setup`. If only the checks fail, \
             `lvsd apply --force` keeps the file"
        ))
    }

    /// The failure through the VIP of a realserver that has answered directly since. Otherwise the realserver may just have died.
    fn broken_path<'a>(&self, target: &'a TargetHealth) -> Option<&'a LastCheck> {
        let through_vip = target.path_check.as_ref()?;
        let direct = target.last_check.as_ref()?;
        let is_down = !through_vip.streak.passed && through_vip.streak.length >= through_vip.streak.of.get();
        let is_recent = is_after(direct, self.changed_at + FIRST_PATH_CHECK)
            || self.changed_at.elapsed() > CONFIRMATION_TIMEOUT;
        (is_down && direct.streak.passed && is_recent).then_some(through_vip)
    }

    /// Whether the last result of a monitor counts as a success of the change.
    fn has_passed(&self, result: Option<&LastCheck>) -> bool {
        let Some(check) = result else { return false };
        if matches!(check.monitor.check, Check::Agent(_)) {
            return true;
        }
        // A monitor with `via` can keep its result when the forwarding changes, so only a later result counts.
        let needs_new_result = self.risks.is_rerouted || check.monitor.origin.via == Some(Via::Vip);
        check.streak.passed && (!needs_new_result || is_after(check, self.changed_at))
    }
}
