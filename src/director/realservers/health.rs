//! Applies changes of realserver health to the IPVS table, and reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use healthcheck::{Health, HealthChange, MemberState, Reason, Status, TableEntry};

use super::Realservers;
use crate::config::{Config, Name};
use crate::realservers::health::{Key, ServiceChange, ServiceHealth};
use crate::reconcile::Reconciler;
use crate::support::events::{Cause, Kind, MAX_EVENTS};
use crate::support::format::span;

impl Realservers {
    pub(in crate::director) fn on_health_changes(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        changes: &[HealthChange<Key>],
    ) {
        let now = Instant::now();
        let mut services = BTreeSet::new();
        let mut before = BTreeMap::new();
        let mut overrides = Vec::new();
        let mut reportable = Vec::new();
        self.report_path_changes(changes);
        for change in changes {
            let mut state = None;
            if let Key::Realserver(service, realserver) = &change.key {
                services.insert(service.clone());
                state = self.health.realserver(service, realserver).copied();
            }
            before.insert(&change.key, (state, self.health.get(&change.key).map(|record| record.since)));
            let requested_state =
                self.health.get(&change.key).and_then(|record| record.agent_report.as_override());
            overrides
                .extend((requested_state != change.findings.agent_report.as_override()).then_some(change));
            // A replica in a service for writers is down already when it fails.
            let had_other_role = self.health.get(&change.key).is_some_and(|record| record.has_other_role);
            let has_replica_failed = had_other_role
                && matches!(change.key, Key::Realserver(..))
                && change.findings.has_other_role == Some(false);
            if change.from != change.to || has_replica_failed {
                reportable.push(change);
            }
            self.health.record(change, now);
        }
        let service_changes = self.update_services(config, reconciler, now, &services, Cause::Check);
        self.has_unsaved_changes = true;
        self.report_health_changes(&reportable, &before);
        // Realserver weights can change with each health check, so they cause no events.
        let describe =
            |it: &HealthChange<Key>| (it.key.object(), format!("it says {}", it.findings.agent_report));
        self.events.record_all(Kind::OverrideChanged, overrides, describe, "not listed", Cause::Check);
        self.report_service_changes(&service_changes, Cause::Check);
    }

    pub(in crate::director) fn on_health_timeout(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        now: Instant,
    ) {
        let services = self.health.timed_out(now);
        if !services.is_empty() {
            let changes = self.update_services(config, reconciler, now, &services, Cause::Check);
            self.report_service_changes(&changes, Cause::Check);
        }
    }

    /// Decides again which realservers of some services serve, and updates the IPVS table.
    pub(super) fn update_services(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        now: Instant,
        services: &BTreeSet<Name>,
        cause: Cause,
    ) -> Vec<ServiceChange> {
        let mut positions: Vec<_> = services.iter().filter_map(|name| self.positions.get(name)).collect();
        positions.sort_unstable();
        let services: Vec<_> = positions.into_iter().filter_map(|it| config.services.get(*it)).collect();
        let changes = self.health.update(now, services.iter().copied(), &self.overrides);
        reconciler.update(&services, self.health.decisions(), cause);
        changes
    }

    /// Applies the next batch of check results. Returns whether one was queued.
    pub(in crate::director) fn apply_queued(&mut self, config: &Config, reconciler: &mut Reconciler) -> bool {
        let Ok(changes) = self.checks.changes.try_recv() else { return false };
        self.on_health_changes(config, reconciler, &changes);
        true
    }

    /// Applies the check results that are already queued.
    pub(in crate::director) fn drain_changes(&mut self, config: &Config, reconciler: &mut Reconciler) {
        while self.apply_queued(config, reconciler) {}
    }

    /// Records events for changes of health. `before` has the former state of each realserver, and the start of that state.
    fn report_health_changes(
        &self,
        changes: &[&HealthChange<Key>],
        before: &BTreeMap<&Key, (Option<MemberState>, Option<Instant>)>,
    ) {
        let mut counts = BTreeMap::new();
        for change in changes {
            let (kind, effect) = match (&change.key, change.to) {
                (_, Health::Unknown) | (Key::Draining(..), _) => continue,
                // Finding a replica at the start is no failure.
                (Key::Realserver(service, realserver), Health::Down)
                    if change.from == Health::Unknown && self.health.has_other_role(service, realserver) =>
                {
                    continue;
                }
                (Key::Realserver(service, realserver), to) => {
                    let before = before.get(&change.key).and_then(|(state, _)| state.as_ref());
                    let kind = if to == Health::Up { Kind::RealserverUp } else { Kind::RealserverDown };
                    (kind, effect(before, self.health.realserver(service, realserver)))
                }
                (_, Health::Up) if change.from == Health::Unknown => continue,
                (Key::VipMonitor { .. }, Health::Up) => (Kind::VipMonitorPassed, "up"),
                // A required monitor fails at each start of a database's replica, which deserves no alert.
                (Key::VipMonitor { required, .. }, Health::Down)
                    if !required || change.from == Health::Up =>
                {
                    (Kind::VipMonitorFailed, "down")
                }
                (_, Health::Up) => (Kind::ConnectivityChanged, "up"),
                (_, Health::Down) => (Kind::ConnectivityChanged, "down"),
            };
            let count: &mut usize = counts.entry(kind).or_default();
            *count += 1;
            if *count > MAX_EVENTS {
                continue;
            }
            let since = before.get(&change.key).and_then(|(_, since)| *since);
            let lasted = match (change.from, since) {
                (Health::Unknown, _) | (_, None) => String::new(),
                (from, _) if from == change.to => "; it had another role".to_owned(),
                (from, Some(since)) => {
                    let word = if from == Health::Up { "up" } else { "down" };
                    format!("; it was {word} for {}", span(since.elapsed().as_secs()))
                }
            };
            let (what, check) = match &change.cause {
                Some(last_check) => {
                    let outcome = &last_check.outcome;
                    let took = outcome.took.as_millis();
                    let what = format!(
                        "{} {} after {took} ms ({}); {effect}{lasted}",
                        outcome.code, outcome.detail, last_check.streak
                    );
                    (what, last_check.monitor.check.name())
                }
                None => (format!("{effect}{lasted}"), "check"),
            };
            self.events.record(kind, change.key.object(), what, check);
        }
        for (kind, count) in counts {
            self.events.record_others(kind, count.saturating_sub(MAX_EVENTS), "not listed", Cause::Check);
        }
    }

    /// Records an event for each service whose state has changed, except for its first state.
    pub(in crate::director) fn report_service_changes(&self, changes: &[ServiceChange], cause: Cause) {
        let changes = changes.iter().filter_map(|change| Some((change, change.before.as_ref()?)));
        let describe = |(ServiceChange { service, after, .. }, before): (&ServiceChange, &ServiceHealth)| {
            let duration = after.since.saturating_duration_since(before.since);
            let what = format!(
                "{}: {}; it was {} for {}",
                after.state.into_str(),
                after.reason,
                before.state.into_str(),
                span(duration.as_secs())
            );
            (service.to_string(), what)
        };
        self.events.record_all(Kind::ServiceChanged, changes, describe, "not listed", cause);
    }
}

/// What a change of a realserver's health did to the IPVS table.
fn effect(before: Option<&MemberState>, after: Option<&MemberState>) -> &'static str {
    let entry = |state: Option<&MemberState>| state.map(|state| state.entry);
    let serves = |state| matches!(entry(state), Some(TableEntry::Serving { .. }));
    match after {
        Some(MemberState { reason: Reason::NoPathWorks, .. }) => {
            "kept until another one passes through the vip"
        }
        Some(MemberState { status: Status::Held, .. }) => "kept, because too few others serve",
        Some(MemberState { entry: TableEntry::Absent, .. }) if serves(before) => "removed",
        Some(MemberState { entry: TableEntry::Quiesced, .. }) if serves(before) => "gets no new connections",
        Some(MemberState { entry: TableEntry::Serving { .. }, .. }) if !serves(before) => "gets connections",
        _ => "table unchanged",
    }
}
