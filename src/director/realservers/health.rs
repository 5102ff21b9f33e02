//! Applies changes of realserver health to the IPVS table, and reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use healthcheck::{Health, HealthChange, MemberState, Reason, Status, TableEntry};

use super::Realservers;
use crate::config::{Config, Name};
use crate::realservers::health::{Key, ServiceChange, ServiceHealth};
use crate::reconcile::Reconciler;
use crate::support::events::{Cause, Kind, MAX_EVENTS};
use crate::support::format::span;

/// The state of a check's target before a change of its health.
#[derive(Clone, Copy, Default)]
struct FormerState {
    /// Only a realserver has this state.
    member: Option<MemberState>,
    /// When the former health began.
    since: Option<Instant>,
}

impl Realservers {
    pub(in crate::director) fn on_health_changes(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        changes: &[HealthChange<Key>],
    ) {
        let now = Instant::now();
        let mut services = BTreeSet::new();
        let mut former_states = BTreeMap::new();
        let mut agent_changes = Vec::new();
        let mut health_changes = Vec::new();
        self.report_path_changes(changes);
        for change in changes {
            let record = self.health.get(&change.key);
            let mut former = FormerState { member: None, since: record.map(|record| record.since) };
            if let Key::Realserver(service, realserver) = &change.key {
                services.insert(service.clone());
                former.member = self.health.realserver(service, realserver).copied();
                if (change.from, change.to) == (Health::Down, Health::Up) {
                    let outage = former.since.map(|since| now.saturating_duration_since(since));
                    self.ended_outage = self.ended_outage.max(outage);
                }
            }
            former_states.insert(&change.key, former);

            let former_agent_override = record.and_then(|record| record.agent_report.as_override());
            if former_agent_override != change.findings.agent_report.as_override() {
                agent_changes.push(change);
            }

            // In a service for writers, a replica counts as down because of its role. Its failure then leaves its health unchanged.
            let had_other_role = record.is_some_and(|record| record.has_other_role);
            let has_replica_failed = had_other_role
                && matches!(change.key, Key::Realserver(..))
                && change.findings.has_other_role == Some(false);
            if change.from != change.to || has_replica_failed {
                health_changes.push(change);
            }
            self.health.record(change, now);
        }

        let service_changes = self.update_services(config, reconciler, now, &services, Cause::Check);
        self.has_unsaved_changes = true;

        self.report_health_changes(&health_changes, &former_states);
        // Realserver weights can change with each health check, so they cause no events.
        let describe = |change: &HealthChange<Key>| {
            (change.key.object(), format!("its agent says {}", change.findings.agent_report))
        };
        self.events.record_all(Kind::OverrideChanged, agent_changes, describe, Cause::Check);
        self.report_service_changes(&service_changes, Cause::Check);
    }

    /// The longest outage of a realserver that has ended since the last call.
    pub(in crate::director) const fn take_ended_outage(&mut self) -> Option<Duration> {
        self.ended_outage.take()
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
        // Restore the order of the configuration, since the set is sorted by name.
        positions.sort_unstable();
        let services: Vec<_> =
            positions.into_iter().filter_map(|position| config.services.get(*position)).collect();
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

    /// Records events for changes of health, at most [`MAX_EVENTS`] of each kind.
    fn report_health_changes(
        &self,
        changes: &[&HealthChange<Key>],
        former_states: &BTreeMap<&Key, FormerState>,
    ) {
        let mut counts = BTreeMap::new();
        for change in changes {
            let former = former_states.get(&change.key).copied().unwrap_or_default();
            let Some((kind, effect)) = self.health_event(change, former.member.as_ref()) else { continue };

            let count: &mut usize = counts.entry(kind).or_default();
            *count += 1;
            if *count > MAX_EVENTS {
                continue;
            }

            let lasted = former_health_clause(change, former.since);
            let (what, check) = match &change.cause {
                Some(last_check) => {
                    let outcome = &last_check.outcome;
                    let took = outcome.took.as_millis();
                    let what = format!(
                        "the check returned {} {} after {took} ms ({}); {effect}{lasted}",
                        outcome.code, outcome.detail, last_check.streak
                    );
                    (what, last_check.monitor.check.name())
                }
                None => (format!("{effect}{lasted}"), "check"),
            };
            self.events.record(kind, change.key.object(), what, check);
        }

        for (kind, count) in counts {
            self.events.record_others(kind, count.saturating_sub(MAX_EVENTS), Cause::Check);
        }
    }

    /// The kind of the event for a change of health, and the effect of the change in words. `None` if the change deserves no event.
    fn health_event(
        &self,
        change: &HealthChange<Key>,
        before: Option<&MemberState>,
    ) -> Option<(Kind, &'static str)> {
        let is_first_result = change.from == Health::Unknown;
        match (&change.key, change.to) {
            // `OwnerMonitors` records the failures of the monitors that count on the owner alone.
            (_, Health::Unknown) | (Key::Draining(..) | Key::VipMonitor { owner_only: true, .. }, _) => None,
            // Finding a replica at the start is no failure.
            (Key::Realserver(service, realserver), Health::Down)
                if is_first_result && self.health.has_other_role(service, realserver) =>
            {
                None
            }
            (Key::Realserver(service, realserver), health) => {
                let kind = if health == Health::Up { Kind::RealserverUp } else { Kind::RealserverDown };
                let after = self.health.realserver(service, realserver);
                Some((kind, effect(before, after)))
            }
            (_, Health::Up) if is_first_result => None,
            (Key::VipMonitor { .. }, Health::Up) => Some((Kind::VipMonitorPassed, "the monitor is up")),
            // A required monitor fails at each start of a database's replica, which deserves no alert.
            (Key::VipMonitor { required, .. }, Health::Down) if !required || change.from == Health::Up => {
                Some((Kind::VipMonitorFailed, "the monitor is down"))
            }
            (_, Health::Up) => Some((Kind::ConnectivityChanged, "the target is up")),
            (_, Health::Down) => Some((Kind::ConnectivityChanged, "the target is down")),
        }
    }

    /// Records an event for each service whose state has changed, except for its first state.
    pub(in crate::director) fn report_service_changes(&self, changes: &[ServiceChange], cause: Cause) {
        let changes = changes.iter().filter_map(|change| Some((change, change.before.as_ref()?)));
        let describe = |(ServiceChange { service, after, .. }, before): (&ServiceChange, &ServiceHealth)| {
            let duration = after.since.saturating_duration_since(before.since);
            let what = format!(
                "the state is now {}: {} (it was {} for {})",
                after.state.into_str(),
                after.reason,
                before.state.into_str(),
                span(duration.as_secs())
            );
            (service.to_string(), what)
        };
        self.events.record_all(Kind::ServiceChanged, changes, describe, cause);
    }
}

/// The end of an event's text, which describes the health before the change. Empty if that health is unknown.
fn former_health_clause(change: &HealthChange<Key>, since: Option<Instant>) -> String {
    let Some(since) = since else { return String::new() };
    let former_health = match change.from {
        Health::Unknown => return String::new(),
        Health::Up => "up",
        Health::Down => "down",
    };
    let has_replica_failed = change.from == change.to;
    if has_replica_failed {
        return " (former state: another role)".to_owned();
    }
    format!(" (former state: {former_health} for {})", span(since.elapsed().as_secs()))
}

/// What a change of a realserver's health did to the IPVS table.
fn effect(before: Option<&MemberState>, after: Option<&MemberState>) -> &'static str {
    let entry = |state: Option<&MemberState>| state.map(|state| state.entry);
    let serves = |state| matches!(entry(state), Some(TableEntry::Serving { .. }));
    match after {
        Some(MemberState { reason: Reason::NoPathWorks, .. }) => {
            "the realserver stays in service until another one passes through the VIP"
        }
        Some(MemberState { status: Status::Held, .. }) => {
            "the realserver stays in service, because too few others serve"
        }
        Some(MemberState { entry: TableEntry::Absent, .. }) if serves(before) => {
            "lvsd removed the realserver"
        }
        Some(MemberState { entry: TableEntry::Quiesced, .. }) if serves(before) => {
            "the realserver gets no new clients"
        }
        Some(MemberState { entry: TableEntry::Serving { .. }, .. }) if !serves(before) => {
            "the realserver gets connections"
        }
        _ => "the IPVS table is unchanged",
    }
}
