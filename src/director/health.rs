//! Applies changes of health to the IPVS table, and reports them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use healthcheck::{Health, HealthChange, MemberState, Reason, Status, TableEntry};

use super::Director;
use crate::config::Name;
use crate::realservers::health::{Key, ServiceChange, ServiceHealth};
use crate::support::events::{Cause, Kind, MAX_EVENTS};
use crate::support::format::span;

impl Director {
    pub(super) fn on_health_changes(&mut self, changes: &[HealthChange<Key>]) {
        let now = Instant::now();
        let mut services = BTreeSet::new();
        let mut before = BTreeMap::new();
        let mut wishes = Vec::new();
        self.report_path_changes(changes);
        for change in changes {
            let mut state = None;
            if let Key::Realserver(service, realserver) = &change.key {
                services.insert(service.clone());
                state = self.health.realserver(service, realserver).copied();
            }
            before.insert(&change.key, (state, self.health.get(&change.key).map(|record| record.since)));
            let requested_state = self.health.get(&change.key).and_then(|record| record.advice.as_override());
            wishes.extend((requested_state != change.findings.advice.as_override()).then_some(change));
            self.health.record(change, now);
        }
        let service_changes = self.update_services(now, &services, Cause::Check);
        self.checks.save_soon();
        self.report_health_changes(changes, &before);
        // Weights can change with each check, so they cause no events.
        let describe =
            |it: &HealthChange<Key>| (it.key.to_string(), format!("it says {}", it.findings.advice));
        self.events.record_all(Kind::OverrideChanged, wishes, describe, "not listed", Cause::Check);
        self.report_service_changes(&service_changes, Cause::Check);
    }

    pub(super) fn on_health_timeout(&mut self, now: Instant) {
        let services = self.health.timed_out(now);
        if !services.is_empty() {
            let changes = self.update_services(now, &services, Cause::Check);
            self.report_service_changes(&changes, Cause::Check);
        }
    }

    /// Decides again which realservers of some services serve, and updates the IPVS table.
    pub(super) fn update_services(
        &mut self,
        now: Instant,
        services: &BTreeSet<Name>,
        cause: Cause,
    ) -> Vec<ServiceChange> {
        let changes = self.health.update(now, &self.config, &self.overrides, Some(services));
        self.reconciler.update(&self.config, self.health.decisions(), services, cause);
        changes
    }

    /// Saves health for the next daemon.
    pub(super) fn save_health(&mut self) {
        self.checks.save(&self.health, &self.store);
    }

    /// `before` has the former state of each realserver, and since when it had it.
    fn report_health_changes(
        &self,
        changes: &[HealthChange<Key>],
        before: &BTreeMap<&Key, (Option<MemberState>, Option<Instant>)>,
    ) {
        let mut counts = BTreeMap::new();
        for change in changes.iter().filter(|change| change.from != change.to) {
            let (kind, effect) = match (&change.key, change.to) {
                (_, Health::Unknown) => continue,
                (Key::Realserver(service, realserver), to) => {
                    let before = before.get(&change.key).and_then(|(state, _)| state.as_ref());
                    let kind = if to == Health::Up { Kind::RealserverUp } else { Kind::RealserverDown };
                    (kind, effect(before, self.health.realserver(service, realserver)))
                }
                (_, Health::Up) if change.from == Health::Unknown => continue,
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
            self.events.record(kind, change.key.to_string(), what, check);
        }
        for (kind, count) in counts {
            self.events.record_others(kind, count.saturating_sub(MAX_EVENTS), "not listed", Cause::Check);
        }
    }

    /// Does not report the first state of a service.
    pub(super) fn report_service_changes(&self, changes: &[ServiceChange], cause: Cause) {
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

/// What a change of health did to the IPVS table.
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
