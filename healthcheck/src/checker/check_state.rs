//! What the results of one check say about the checked hosts.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cross_checks::{Answer, Failures};
use super::schedule::Slot;
use super::{FailureKind, Findings, LastCheck, Target};
use crate::{AgentReport, Check, Code, Contact, Health, Monitor, Outcome, PathHealth, RiseFall, Via};

#[derive(Debug)]
pub(super) struct CheckState<K> {
    pub(super) address: SocketAddr,
    pub(super) monitor: Arc<Monitor>,
    pub(super) slot: Slot,
    pub(super) running: bool,
    /// The realservers or other hosts that share this health check, each with its virtual service.
    pub(super) targets: Vec<(K, Option<Arc<str>>)>,
    rise_fall: RiseFall,
    latest: Option<(Instant, Arc<Outcome>)>,
    /// When the first and the latest of the check's consecutive failed probes started. `None` unless the latest result is a failure.
    failures: Option<Failures>,
    /// The kind of failure that another realserver's answer to a cross-check has confirmed: for the latest result, or at any time since the
    /// check went down.
    confirmed: Option<FailureKind>,
    /// Whether no other realserver has answered a cross-check since this check began to fail.
    is_unconfirmed: bool,
    agent_report: AgentReport,
    /// Whether the agent's next reply is merged into the weight and state that it reported earlier, instead of replacing them.
    is_cumulative: bool,
    /// How many times in a row a realserver's agent has not answered.
    silences: u32,
    /// The failures in a row that have another cause than the role of a database.
    faults: u32,
    /// Whether the role explains the failures. It takes `fall` faults to change that, so that one lost packet fails no replica.
    has_other_role: Option<bool>,
}

impl<K> CheckState<K> {
    pub(super) fn new(address: SocketAddr, monitor: Arc<Monitor>, slot: Slot) -> Self {
        Self {
            address,
            monitor,
            slot,
            running: false,
            // Most health checks belong to only one realserver.
            targets: Vec::with_capacity(1),
            rise_fall: RiseFall::default(),
            latest: None,
            failures: None,
            confirmed: None,
            is_unconfirmed: false,
            agent_report: AgentReport::default(),
            is_cumulative: false,
            silences: 0,
            faults: 0,
            has_other_role: None,
        }
    }

    /// Initialises a new health check with the known health and agent report of a host that it checks.
    pub(super) fn inherit(&mut self, target: &Target) {
        if self.is_advisory() {
            return;
        }
        // If a checked host was up, all its checks were. If it was down, it is not known which of them were.
        if target.initial == Health::Up || self.health() == Health::Unknown {
            self.rise_fall = RiseFall::new(target.initial);
            self.is_unconfirmed = target.initial != Health::Down;
        }
        if self.monitor.check.gives_advice() {
            self.agent_report = self.agent_report.and(target.agent_report);
            // A weight or state that was reported before a restart or reload may stem from another monitor, so replies build on it only if
            // this agent is its sole source.
            let advisers = target.monitors.iter().filter(|monitor| monitor.check.gives_advice());
            self.is_cumulative = self.is_agent() && advisers.count() == 1;
        }
    }

    /// The virtual service of each realserver that shares this check.
    pub(super) fn groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.targets.iter().filter_map(|(_, group)| group.as_ref())
    }

    pub(super) const fn health(&self) -> Health {
        self.rise_fall.health()
    }

    pub(super) fn is_agent(&self) -> bool {
        matches!(self.monitor.check, Check::Agent(_))
    }

    /// The VIP that the check connects to. `None` if the check goes directly to its checked host.
    pub(super) fn vip(&self) -> Option<SocketAddr> {
        self.monitor.origin.through().map(|(vip, _)| vip)
    }

    /// Whether this is a check through the VIP whose results are only reported, and do not affect the checked host's health.
    pub(super) fn is_advisory(&self) -> bool {
        self.vip().is_some() && self.monitor.origin.via != Some(Via::Vip)
    }

    pub(super) fn is_passing(&self) -> bool {
        self.health() == Health::Up && self.failures.is_none()
    }

    /// Whether the latest failure still needs an answer from another realserver, to rule out the director's network as its cause.
    pub(super) fn is_suspect(&self) -> bool {
        self.confirmed < self.failure() && !self.is_advisory()
    }

    /// Whether the host has answered the latest probe in any way.
    pub(super) fn has_answer(&self) -> bool {
        self.latest.as_ref().is_some_and(|(_, outcome)| outcome.is_answer())
    }

    pub(super) fn contact(&self) -> Contact {
        self.latest.as_ref().map_or(Contact::Unknown, |(_, outcome)| outcome.contact(&self.monitor))
    }

    /// Whether the latest probe was refused, or got no connection.
    pub(super) fn is_unreachable(&self) -> bool {
        self.failure() == Some(FailureKind::Unreachable)
    }

    /// A monitor that only connects, with this check's source and timeout.
    pub(super) fn as_tcp(&self) -> Arc<Monitor> {
        Arc::new(Monitor { check: Check::Tcp, ..Monitor::clone(&self.monitor) })
    }

    /// The address and monitor with which this check runs once, outside its schedule. An idle check would never end.
    pub(super) fn single_probe(&self) -> (SocketAddr, Arc<Monitor>) {
        let is_idle = matches!(self.monitor.check, Check::Idle);
        (self.address, if is_idle { self.as_tcp() } else { Arc::clone(&self.monitor) })
    }

    /// How the latest check failed, if it did.
    fn failure(&self) -> Option<FailureKind> {
        let (Some(_), Some((_, outcome))) = (&self.failures, &self.latest) else { return None };
        // An unreachable agent may just have exited while its realserver still works.
        let is_unreachable = matches!(outcome.code, Code::L4Connection | Code::L4Timeout) && !self.is_agent();
        Some(if is_unreachable { FailureKind::Unreachable } else { FailureKind::BadResponse })
    }

    /// The health, confirmed kind of failure and agent report that this check contributes to the hosts that it checks.
    pub(super) fn verdict(&self) -> (Health, Findings) {
        let mut findings = Findings { agent_report: self.agent_report, ..Findings::default() };
        if self.health() == Health::Down {
            findings.failure_kind = self.confirmed;
            findings.has_other_role = self.has_other_role;
        }
        (self.health(), findings)
    }

    /// Records the result of a health check, and returns whether it counts as a pass.
    pub(super) fn record(&mut self, now: Instant, outcome: Outcome) -> bool {
        if let Some(reply) = outcome.reply {
            let before = if self.is_cumulative { self.agent_report } else { AgentReport::default() };
            self.agent_report = before.after(reply);
            self.is_cumulative = self.is_agent();
            self.silences = 0;
        } else if self.is_agent() {
            self.silences = self.silences.saturating_add(1);
            if !self.may_answer_again() {
                self.agent_report = AgentReport::SILENCE;
            }
        }

        let mut pace = self.monitor.pace;
        let passed = if self.is_agent() {
            // An agent's `up` or `down` bypasses `rise` and `fall`, and a silent agent does not fail its realserver.
            pace.rise = NonZeroU32::MIN;
            pace.fall = NonZeroU32::MIN;
            !self.agent_report.is_down()
        } else {
            outcome.code.passed()
        };
        self.rise_fall.record(&pace, passed);
        self.faults = if passed || outcome.has_other_role { 0 } else { self.faults.saturating_add(1) };
        if outcome.has_other_role || self.faults >= pace.fall.get() {
            self.has_other_role = Some(outcome.has_other_role);
        }
        self.is_unconfirmed |= passed && self.health() == Health::Up;

        let latest = now.checked_sub(outcome.took).unwrap_or(now);
        let former_failure = self.failure();
        let first = self.failures.map_or(latest, |failures| failures.first);
        self.failures = (!passed).then_some(Failures { first, latest });
        let falls_silent = self.has_answer() && !outcome.is_answer();
        // The former result's memory is reused, unless a status or a change still refers to it.
        if let Some((at, shared)) = &mut self.latest
            && let Some(former_outcome) = Arc::get_mut(shared)
        {
            *at = now;
            *former_outcome = outcome;
        } else {
            self.latest = Some((now, Arc::new(outcome)));
        }
        // If a faulty realserver becomes unreachable, the cause may be the network of the director. Failures that were never
        // confirmed keep their beginning, so that an outage of that network still explains them.
        if self.failure() > former_failure && self.confirmed.is_some() {
            self.failures = Some(Failures { first: latest, latest });
        }

        self.confirmed =
            if self.health() == Health::Down { self.confirmed.min(self.failure()) } else { None };
        if self.has_answer() && self.vip().is_none() {
            // A refusal or a wrong response has come through the director's network, and needs no cross-check.
            self.confirmed = self.failure();
        } else if falls_silent && self.monitor.port.is_some() {
            // Refusals at a health port have ended no connection so far, and do not confirm the silence that follows them.
            self.confirmed = self.confirmed.min(Some(FailureKind::BadResponse));
        }
        passed
    }

    /// Whether an agent is silent, but has missed fewer than `fall` answers in a row.
    fn may_answer_again(&self) -> bool {
        (1..self.monitor.pace.fall.get()).contains(&self.silences)
    }

    /// Confirms this check's failure after another realserver has answered, unless a recent network outage may explain the failure.
    pub(super) fn cross_check(&mut self, answer: &Answer) {
        if self.failures.is_some_and(|failures| answer.confirms(failures)) {
            self.confirmed = self.failure();
            self.is_unconfirmed = false;
        }
    }

    /// The time from the latest start of this check to its next start.
    pub(super) fn interval(&self) -> Duration {
        let pace = &self.monitor.pace;
        if self.may_answer_again() { pace.fast_interval } else { self.rise_fall.interval(pace) }
    }

    pub(super) fn last_check(&self) -> Option<LastCheck> {
        let ((at, outcome), streak) = self.latest.clone().zip(self.rise_fall.streak())?;
        let failing_since = self.failures.map(|failures| failures.first);
        Some(LastCheck { monitor: Arc::clone(&self.monitor), outcome, streak, at, failing_since })
    }
}

/// The result that explains the health of a checked host: of the first check that is down or else failing, or the latest if all pass.
pub(super) fn last_check<'a, K: 'a>(
    checks: impl DoubleEndedIterator<Item = &'a CheckState<K>>,
) -> Option<LastCheck> {
    // `max_by_key` returns the last of equal elements, so the reversal lets the first check win.
    let results = checks.rev().filter_map(|check| Some((check, check.last_check()?)));
    let best = results.max_by_key(|(check, result)| {
        let is_down = check.health() == Health::Down;
        let is_failing = !result.streak.passed;
        (is_down, is_failing, (!is_down && !is_failing).then(|| (!check.is_agent(), result.at)))
    });
    best.map(|(_, result)| result)
}

/// The health of a checked host's path through the VIP, and the check that explains it. `since` is when the host's `health` last changed.
pub(super) fn path_health<'a, K: 'a>(
    checks: impl Iterator<Item = &'a CheckState<K>> + Clone,
    health: Health,
    since: Instant,
) -> Option<(PathHealth, &'a CheckState<K>)> {
    let mut on_path = checks.clone().filter(|check| check.vip().is_some());
    let first = on_path.clone().next()?;
    if checks.filter(|check| check.vip().is_none()).any(|check| check.health() == Health::Down) {
        return None;
    }

    // Failures from the time when the realserver was down say nothing about its path.
    let is_recent = |check: &CheckState<K>| check.failures.is_some_and(|failures| failures.latest >= since);
    let broken = on_path.clone().filter(|check| {
        let counts = !check.is_advisory() || (health == Health::Up && is_recent(check));
        check.health() == Health::Down && counts
    });
    if let Some(check) = broken.min_by_key(|check| check.is_unconfirmed) {
        return Some((PathHealth::Broken { vip: check.vip()?, is_confirmed: !check.is_unconfirmed }, check));
    }
    let works = health == Health::Up && on_path.all(|check| check.health() == Health::Up);
    works.then_some((PathHealth::Works, first))
}
