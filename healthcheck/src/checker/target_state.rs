//! What the checks of a target say about it together.

use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use rustc_hash::FxHashMap;

use super::check_state::{CheckState, last_check, path_health};
use super::rechecks::Purpose;
use super::{CheckId, FailureKind, Findings, HealthChange, LastCheck};
use crate::{Check, Health, Monitor};

#[derive(Debug)]
pub(super) struct TargetState {
    pub(super) address: SocketAddr,
    pub(super) checks: Box<[CheckId]>,
    pub(super) group: Option<Arc<str>>,
    pub(super) is_local: bool,
    pub(super) is_tcp: bool,
    pub(super) port: ServicePort,
    pub(super) health: Health,
    pub(super) findings: Findings,
    pub(super) since: Instant,
}

/// What the tests of the service's port have found since a separate health port began to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServicePort {
    Unknown,
    Open,
    Closed,
}

impl ServicePort {
    /// A port that was open must fail twice, so that one lost packet ends no connection.
    pub(super) const fn after(self, passed: Option<bool>) -> Self {
        match (self, passed) {
            (_, None) => self,
            (_, Some(true)) => Self::Open,
            (Self::Open, Some(false)) => Self::Unknown,
            (Self::Unknown | Self::Closed, Some(false)) => Self::Closed,
        }
    }
}

pub(super) type Checks<K> = FxHashMap<CheckId, Box<CheckState<K>>>;

impl TargetState {
    pub(super) fn checks<'a, K>(
        &self,
        all: &'a Checks<K>,
    ) -> impl DoubleEndedIterator<Item = &'a CheckState<K>> + Clone {
        self.checks.iter().filter_map(|id| all.get(id)).map(AsRef::as_ref)
    }

    /// The checks that determine the checked host's health: all but the checks through the VIP that are only reported.
    pub(super) fn deciding<'a, K>(
        &self,
        all: &'a Checks<K>,
    ) -> impl DoubleEndedIterator<Item = &'a CheckState<K>> {
        self.checks(all).filter(|check| !check.is_advisory())
    }

    /// Whether a check goes to something else than the port of the service, such as a separate health port.
    pub(super) fn is_separate<K>(&self, check: &CheckState<K>) -> bool {
        check.vip().is_none() && (check.address != self.address || matches!(check.monitor.check, Check::Ping))
    }

    /// The addresses and monitors of a set of probes outside the schedule.
    pub(super) fn probes<K>(&self, purpose: Purpose, checks: &Checks<K>) -> Vec<(SocketAddr, Arc<Monitor>)> {
        if purpose == Purpose::Health {
            // An agent that is silent fails no realserver, so an agent is only asked if there is no other check.
            let only_agents = self.deciding(checks).all(CheckState::is_agent);
            let checks = self.deciding(checks).filter(|check| only_agents || !check.is_agent());
            return checks.map(CheckState::single_probe).collect();
        }
        // With direct routing, the server may listen only on the VIP.
        let direct = self.checks(checks).find(|check| self.is_separate(check) && check.is_unreachable());
        let through_vips = self.checks(checks).filter(|check| check.vip().is_some());
        direct.into_iter().chain(through_vips).map(|check| (self.address, check.as_tcp())).collect()
    }

    /// Recomputes a host's health and its details (`Findings`) from its checks. Returns the former health if either changed.
    pub(super) fn update<K>(&mut self, now: Instant, checks: &Checks<K>) -> Option<Health> {
        let mut health = Health::Up;
        let mut findings = Findings { recheck: self.findings.recheck, ..Findings::default() };
        for check in self.deciding(checks) {
            let (check_health, mut check_findings) = check.verdict();
            // Only a TCP port can be tested. Otherwise, a host that refuses the health port may still serve, and a silent host does not.
            let may_serve = if self.is_tcp { self.port != ServicePort::Closed } else { check.has_answer() };
            if may_serve && self.is_separate(check) {
                check_findings.failure_kind = check_findings.failure_kind.min(Some(FailureKind::BadResponse));
            }
            findings.refuses |=
                check_findings.failure_kind == Some(FailureKind::Unreachable) && check.has_answer();
            health = health.min(check_health);
            findings.failure_kind = findings.failure_kind.max(check_findings.failure_kind);
            findings.agent_report = findings.agent_report.and(check_findings.agent_report);
        }
        if self.deciding(checks).any(|check| check.monitor.check.demands_role()) {
            // A fault that any monitor finds outweighs the role.
            let verdicts = self.deciding(checks).map(CheckState::verdict);
            findings.has_other_role = verdicts.filter_map(|(_, findings)| findings.has_other_role).min();
        }

        if health != self.health {
            self.since = now;
        }
        findings.path = path_health(self.checks(checks), health, self.since).map(|(path, _)| path);
        if health == self.health && findings == self.findings {
            return None;
        }
        self.findings = findings;
        Some(mem::replace(&mut self.health, health))
    }

    pub(super) fn last_check<K>(&self, checks: &Checks<K>) -> Option<LastCheck> {
        last_check(self.deciding(checks))
    }

    pub(super) fn change<K: Clone>(
        &self,
        key: &K,
        from: Health,
        cause: Option<LastCheck>,
    ) -> HealthChange<K> {
        HealthChange { key: key.clone(), from, to: self.health, findings: self.findings, cause }
    }
}
