//! Decides which checks are due, and derives the health of targets from their results.
//!
//! A `Target` is a realserver or another host with its monitors. A check (`CheckId`) is one monitor at one address, and is shared by all
//! targets that need it. `Checker` is a state machine without I/O, clock or thread: the task in `runner` drives it, and passes each
//! `HealthChange` on to the daemon.
//!
//! - `schedule` spreads the start times of checks over their intervals.
//! - `check_state` accumulates the results of one check: the `rise` and `fall` count, and an agent's report.
//! - `target_state` combines the checks of a target.
//! - `cross_checks` probes other hosts after a failure, to tell a dead realserver from an isolated director.
//! - `rechecks` probes a target outside its schedule: for other directors, and after a failure at a separate health port.
//!
//! A target is down as soon as one of its checks has failed `fall` times in a row. It is also dead (`FailureKind`) if a host in its network
//! has answered a cross-check since. The `expiry` module ends connections only for dead realservers.
//! An inconclusive result counts neither towards `fall` nor as the answer to a cross-check.
//!
//! A check through the VIP is advisory unless its monitor asks for `Via::Vip`: it affects the target's `PathHealth`, but not its health.

mod check_state;
mod cross_checks;
mod rechecks;
mod schedule;
mod target_state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use self::check_state::{CheckState, path_health};
use self::cross_checks::{CrossChecks, Latest};
use self::rechecks::{Purpose, Rechecks};
use self::schedule::Schedule;
use self::target_state::{Checks, ServicePort, TargetState};
use crate::{AgentReport, Contact, Health, Monitor, Outcome, PathHealth, Streak};

pub use self::rechecks::Recheck;

/// Identifies a check: a monitor at an address. It is repeated, but never runs twice at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CheckId(u64);

impl CheckId {
    /// Allocates the next health check ID from this counter.
    const fn take(&mut self) -> Self {
        mem::replace(self, Self(self.0 + 1))
    }
}

/// A realserver, or another host, to check.
#[derive(Clone, Debug)]
pub struct Target {
    /// The address and port at which the checked host serves.
    pub address: SocketAddr,
    /// The monitors that must all pass. A checked host without monitors is up.
    pub monitors: Vec<Arc<Monitor>>,
    /// The checked host's health before the daemon restarted or the monitors changed. New checks start from this value.
    pub initial: Health,
    /// The weight and state that the realserver had reported about itself before the daemon restarted or the monitors changed.
    pub agent_report: AgentReport,
    /// The virtual service of a realserver. The realservers of a service share a histogram of check durations, and are probed to confirm
    /// each other's failures.
    pub group: Option<Arc<str>>,
    /// Whether the checked host is this machine, whose answer does not show that the director's network works.
    pub is_local: bool,
    /// Whether clients connect to `address` by TCP, so that its port can be tested.
    pub is_tcp: bool,
}

impl Target {
    /// Creates a host to check whose health is unknown, and that belongs to no virtual service.
    #[must_use]
    pub fn new(address: SocketAddr, monitors: Vec<Arc<Monitor>>) -> Self {
        Self {
            address,
            monitors,
            initial: Health::Unknown,
            agent_report: AgentReport::default(),
            group: None,
            is_local: false,
            is_tcp: false,
        }
    }
}

/// The kind of a confirmed failure: a realserver is down while other realservers answer, so the director's network is not the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The realserver accepts connections but fails its check, or a monitor program or agent reports the failure.
    BadResponse,
    /// The realserver refuses connections, or does not answer at all.
    Unreachable,
}

/// What health checks have found about a host besides up or down: the kind of failure, its agent's report, and whether it works through the
/// VIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// How the checked host has failed, while it is down and another realserver's answer has shown that the director's network works.
    pub failure_kind: Option<FailureKind>,
    /// The weight and state that the checked host reports through an agent or monitor program.
    pub agent_report: AgentReport,
    /// The health of the path through the VIP. `None` if no check takes that path, or if the results are inconclusive.
    pub path: Option<PathHealth>,
    /// Whether an unreachable host refuses connections, rather than being silent.
    pub refuses: bool,
    /// Whether a database is down only because of its role. `None` unless a monitor demands a role, and new results show why it is down.
    pub has_other_role: Option<bool>,
    /// The result of the latest recheck.
    pub recheck: Option<Recheck>,
}

/// A host that is only probed to test this machine's network, such as a fallback or another director.
#[derive(Clone, Debug)]
pub struct Neighbour {
    pub address: SocketAddr,
    pub monitor: Arc<Monitor>,
    /// An answer confirms the failures of realservers in the /24 or /64 of this address.
    pub network: IpAddr,
}

/// A check that has to start now.
#[derive(Clone, Debug)]
pub struct DueCheck {
    /// Identifies the check in [`Checker::report`] and [`Checker::finish`].
    pub id: CheckId,
    /// The address and port that the health check probes.
    pub address: SocketAddr,
    /// The settings of the health check that is due.
    pub monitor: Arc<Monitor>,
    /// The scheduled start time of the check.
    pub due: Instant,
}

/// The latest result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastCheck {
    /// The settings of the health check that produced the result.
    pub monitor: Arc<Monitor>,
    /// The result code, detail and duration of the check.
    pub outcome: Arc<Outcome>,
    /// The current run of consecutive passes or failures.
    pub streak: Streak,
    /// When the health check's result arrived.
    pub at: Instant,
    /// When the check began to fail in this way. `None` if it has passed.
    pub failing_since: Option<Instant>,
}

/// A change in a checked host's health, kind of failure, agent report or reachability through the VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthChange<K> {
    /// Identifies the checked host whose health has changed.
    pub key: K,
    /// The checked host's health before the change.
    pub from: Health,
    /// The checked host's health after the change.
    pub to: Health,
    /// The checked host's kind of failure, agent report and reachability through the VIP after the change.
    pub findings: Findings,
    /// The check result that caused the change. `None` if the checked host has new monitors, which have no result yet.
    pub cause: Option<LastCheck>,
}

/// The health of a checked host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetHealth {
    /// Whether the checked host can serve.
    pub health: Health,
    /// When the checked host's health last changed.
    pub since: Instant,
    /// The check result that explains a host's health: of the first check that is down or failing, otherwise the latest.
    pub last_check: Option<LastCheck>,
    /// The check result that shows whether the realserver is reachable through the VIP.
    pub path_check: Option<LastCheck>,
    /// Whether the host answers any of the checks that decide its health.
    pub contact: Contact,
}

/// Schedules checks and derives the health of targets from their results. `K` identifies a target.
///
/// It does no I/O and gets the time as an argument. The caller
///
/// - sets the targets with [`watch`](Self::watch),
/// - calls [`poll`](Self::poll) at the time that [`poll_timeout`](Self::poll_timeout) returns, and starts the checks
///   that it returns until it returns `None`,
/// - passes the results to [`report`](Self::report) and [`finish`](Self::finish),
/// - and learns from [`poll_change`](Self::poll_change) what they changed.
///
/// Targets with the same address and equal monitors share a check. A target is as healthy as the worst of its checks.
#[derive(Debug)]
pub struct Checker<K> {
    targets: BTreeMap<K, TargetState>,
    /// The state of each check. The values are boxed, because up to half of a hash table's slots are empty.
    checks: Checks<K>,
    next_id: CheckId,
    schedule: Schedule,
    cross_checks: CrossChecks,
    /// The probes of hosts that are no targets, for cross-checks.
    neighbours: BTreeMap<CheckId, Neighbour>,
    /// The realservers on this machine.
    local_targets: Vec<K>,
    rechecks: Rechecks<K>,
    /// The cross-checks and rechecks that are about to start.
    starting: VecDeque<DueCheck>,
    changes: VecDeque<HealthChange<K>>,
    /// The health checks that have not yet confirmed or changed their verdict since this machine's network may have changed.
    unconfirmed: BTreeSet<CheckId>,
}

impl<K: Ord + Clone> Checker<K> {
    /// Creates a scheduler of health checks without any hosts to check. `seed` determines how the checks are spread over time.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            targets: BTreeMap::new(),
            checks: Checks::default(),
            next_id: CheckId::default(),
            schedule: Schedule::new(seed),
            cross_checks: CrossChecks::default(),
            neighbours: BTreeMap::new(),
            local_targets: Vec::new(),
            rechecks: Rechecks::new(),
            starting: VecDeque::new(),
            changes: VecDeque::new(),
            unconfirmed: BTreeSet::new(),
        }
    }

    /// Replaces the hosts to check (targets). A check that existed before, for whatever target, keeps its health, its schedule and its
    /// running probe. A new check starts with the `initial` health of its targets.
    #[expect(
        clippy::mutable_key_type,
        reason = "the mutable cache of a regular expression is not part of its hash"
    )]
    pub fn watch(&mut self, now: Instant, targets: impl IntoIterator<Item = (K, Target)>) {
        let targets: BTreeMap<K, Target> = targets.into_iter().collect();
        let first_new = self.next_id;
        let mut check_ids: HashMap<_, _> = self
            .checks
            .iter()
            .map(|(&id, check)| ((check.address, Arc::clone(&check.monitor)), id))
            .collect();
        for check in self.checks.values_mut() {
            check.targets.clear();
        }
        self.targets.retain(|key, _| targets.contains_key(key));

        for (key, target) in targets {
            let mut checks = Vec::with_capacity(target.monitors.len());
            for monitor in &target.monitors {
                let address = monitor.address_for(target.address);
                let id = *check_ids
                    .entry((address, Arc::clone(monitor)))
                    .or_insert_with(|| self.add_check(now, address, Arc::clone(monitor)));
                if checks.contains(&id) {
                    continue;
                }
                checks.push(id);
                let Some(check) = self.checks.get_mut(&id) else { continue };
                check.targets.push((key.clone(), target.group.clone()));
                let is_new_check = id >= first_new;
                if is_new_check {
                    check.inherit(&target);
                }
            }

            let checks = checks.into_boxed_slice();
            if let Some(state) = self.targets.get_mut(&key) {
                // A checked host that moved may now share checks that already have results. Reset its health, so that these results are
                // reported as a change.
                let has_result =
                    |id| self.checks.get(id).is_some_and(|check| check.health() != Health::Unknown);
                let has_moved = state.address != target.address || state.checks != checks;
                if target.initial == Health::Unknown && has_moved && checks.iter().any(has_result) {
                    state.health = Health::Unknown;
                    state.since = now;
                }
                state.address = target.address;
                state.checks = checks;
                state.group = target.group;
                state.is_local = target.is_local;
                state.is_tcp = target.is_tcp;
                if has_moved {
                    state.port = ServicePort::Unknown;
                }
            } else {
                let Target { address, group, is_local, is_tcp, initial: health, agent_report, .. } = target;
                let findings = Findings { agent_report, ..Findings::default() };
                let state = TargetState {
                    address,
                    checks,
                    group,
                    is_local,
                    is_tcp,
                    port: ServicePort::Unknown,
                    health,
                    findings,
                    since: now,
                };
                self.targets.insert(key, state);
            }
        }

        self.checks.retain(|&id, check| {
            let is_used = !check.targets.is_empty();
            if !is_used {
                self.schedule.remove(id, check.slot);
            }
            is_used
        });
        self.checks.shrink_to_fit();
        self.unconfirmed.retain(|id| self.checks.contains_key(id));
        self.changes.retain(|change| self.targets.contains_key(&change.key));

        for (key, target) in &mut self.targets {
            if let Some(from) = target.update(now, &self.checks) {
                self.changes.push_back(target.change(key, from, target.last_check(&self.checks)));
            }
        }
        self.watch_cross_checks();
    }

    /// Gives the cross-checks each target's group, and the check by which the target can confirm the failures of others.
    fn watch_cross_checks(&mut self) {
        let local = self.targets.iter().filter(|(_, target)| target.is_local);
        self.local_targets = local.map(|(key, _)| key.clone()).collect();
        self.cross_checks.watch(self.targets.values().filter_map(|target| {
            let checks = target.checks.iter().filter_map(|id| Some((self.checks.get(id)?, *id)));
            let remote = checks.filter(|(check, _)| !target.is_local && !check.address.ip().is_loopback());
            // To confirm another realserver's failure, prefer a check through the VIP: only its answer shows that this machine can test
            // that path.
            let member = remote
                .filter(|(check, _)| !check.is_advisory())
                .min_by_key(|(check, _)| (check.is_agent(), check.vip().is_none()))
                .map(|(check, id)| (check.address.ip(), id));
            Some((target.group.clone()?, member))
        }));
    }

    /// Replaces the hosts that are only probed to test this machine's network.
    pub fn set_neighbours(&mut self, neighbours: Vec<Neighbour>) {
        self.neighbours = neighbours.into_iter().map(|neighbour| (self.next_id.take(), neighbour)).collect();
        self.cross_checks
            .set_unchecked(self.neighbours.iter().map(|(id, neighbour)| (neighbour.network, *id)));
    }

    fn add_check(&mut self, now: Instant, address: SocketAddr, monitor: Arc<Monitor>) -> CheckId {
        let id = self.next_id.take();
        let slot = self.schedule.add_first(now, id, &monitor.pace);
        self.checks.insert(id, Box::new(CheckState::new(address, monitor, slot)));
        id
    }

    /// Marks the verdicts of all checks that decide a host's health as unconfirmed, because this machine's network may have changed.
    /// `is_renewed` is false until new results have confirmed or changed the health of each check.
    pub fn renew(&mut self) {
        let deciding = self.checks.iter().filter(|(_, check)| !check.is_advisory());
        self.unconfirmed = deciding.map(|(id, _)| *id).collect();
    }

    /// Whether every check that decides a host's health has confirmed or changed its verdict since `renew` asked for fresh results.
    #[must_use]
    pub fn is_renewed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    /// Whether the health check is still needed. If not, its running execution can be aborted.
    #[must_use]
    pub fn has(&self, id: CheckId) -> bool {
        self.checks.contains_key(&id) || self.cross_checks.is_running(id) || self.rechecks.is_running(id)
    }

    /// Whether a check that [`poll`](Self::poll) has returned belongs to a recheck.
    #[must_use]
    pub fn is_recheck(&self, id: CheckId) -> bool {
        self.rechecks.is_running(id)
    }

    /// The virtual service of each realserver whose health depends on the check.
    pub fn groups(&self, id: CheckId) -> impl Iterator<Item = &Arc<str>> {
        let check = self.checks.get(&id).filter(|check| !check.is_advisory());
        check.into_iter().flat_map(|check| check.groups())
    }

    /// Returns the next check to start.
    #[must_use]
    pub fn poll(&mut self, now: Instant) -> Option<DueCheck> {
        self.start_cross_checks(now);
        if let Some(check) = self.starting.pop_front() {
            return Some(check);
        }
        let (due, id) = self.schedule.pop(now)?;
        let check = self.checks.get_mut(&id)?;
        check.running = true;
        Some(DueCheck { id, address: check.address, monitor: Arc::clone(&check.monitor), due })
    }

    fn start_cross_checks(&mut self, now: Instant) {
        let Self { checks, targets, local_targets, .. } = self;
        let latest = |id| {
            let Some(check) = checks.get(&id) else { return Latest::Silence };
            if check.is_passing()
                && let Some((key, _)) = check.targets.first()
                && let Some(target) = targets.get(key)
                && target.deciding(checks).all(CheckState::is_passing)
            {
                Latest::Pass
            } else if check.has_answer() && check.vip().is_none() {
                Latest::Answer
            } else {
                Latest::Silence
            }
        };
        let has_passing_local_server = |group: &Arc<str>, is_ipv4: bool| {
            let local = local_targets.iter().filter_map(|key| targets.get(key));
            let local = local.filter(|target| target.address.is_ipv4() == is_ipv4);
            let mut members = local.filter(|target| target.group.as_ref() == Some(group));
            members.any(|target| target.deciding(checks).all(CheckState::is_passing))
        };
        // A failure through a VIP is cross-checked only within its service: other services say nothing about that path. If the service
        // works with a realserver on this machine, only the network is in doubt, and any host there can confirm the failure.
        let address_of = |id| {
            let check = checks.get(&id)?;
            let is_ipv4 = check.address.is_ipv4();
            let tests_network =
                check.vip().is_none() || check.groups().any(|group| has_passing_local_server(group, is_ipv4));
            tests_network.then(|| check.address.ip())
        };

        for (id, other) in self.cross_checks.start(now, &mut self.next_id, latest, address_of) {
            let probe = match checks.get(&other) {
                Some(check) => Some(check.single_probe()),
                None => self.neighbours.get(&other).map(|host| (host.address, Arc::clone(&host.monitor))),
            };
            if let Some((address, monitor)) = probe {
                self.starting.push_back(DueCheck { id, address, monitor, due: now });
            }
        }
    }

    /// Takes a result of a check that continues: an idle check whose connection is still open.
    pub fn report(&mut self, now: Instant, id: CheckId, outcome: Outcome) {
        if outcome.is_inconclusive {
            return;
        }
        let Some(check) = self.checks.get_mut(&id).filter(|check| check.running) else { return };
        let former_verdict = check.verdict();
        let was_unreachable = check.is_unreachable();
        let had_answer = check.has_answer();
        let passed = check.record(now, outcome);

        let confirms_health = passed == (check.health() == Health::Up);
        if confirms_health {
            self.unconfirmed.remove(&id);
        }
        if check.is_suspect() {
            for group in check.groups() {
                self.cross_checks.suspect(now, group, id);
            }
        }
        if check.verdict() != former_verdict || check.has_answer() != had_answer || check.vip().is_some() {
            self.update_targets(now, id);
        }
        if was_unreachable || !passed {
            self.test_service_ports(now, id);
        }
    }

    /// Tests the port of the service after each failure at a separate health port, until the target is known to be silent. The tests
    /// begin with the first failure, so that the result is usually there when the target goes down.
    fn test_service_ports(&mut self, now: Instant, id: CheckId) {
        let Some(check) = self.checks.get(&id) else { return };
        let mut untested = Vec::new();
        for (key, _) in &check.targets {
            let Some(target) = self.targets.get_mut(key) else { continue };
            if !target.is_tcp || !target.is_separate(check) {
                continue;
            }
            if !check.is_unreachable() {
                target.port = ServicePort::Unknown;
            } else if check.has_answer() || target.findings.failure_kind != Some(FailureKind::Unreachable) {
                untested.push(key.clone());
            }
        }
        for key in untested {
            self.start_recheck(now, key, Purpose::ServicePort);
        }
    }

    /// Runs the checks of a target once more, at once. The result changes no health, and appears in the target's [`Findings`].
    pub fn recheck(&mut self, now: Instant, key: K) {
        self.start_recheck(now, key, Purpose::Health);
    }

    fn start_recheck(&mut self, now: Instant, key: K, purpose: Purpose) {
        let Some(target) = self.targets.get(&key) else { return };
        let mut ids = Vec::new();
        for (address, monitor) in target.probes(purpose, &self.checks) {
            let id = self.next_id.take();
            self.starting.push_back(DueCheck { id, address, monitor, due: now });
            ids.push(id);
        }
        self.rechecks.start(key, purpose, now, &ids);
    }

    fn finish_recheck(&mut self, now: Instant, key: &K, purpose: Purpose, result: Recheck) {
        let Some(target) = self.targets.get_mut(key) else { return };
        let from = match purpose {
            Purpose::Health => {
                target.findings.recheck = target.findings.recheck.max(Some(result));
                // The health is the same, but a `HealthChange` has to deliver the new findings.
                Some(target.health)
            }
            Purpose::ServicePort => {
                if target.deciding(&self.checks).any(CheckState::is_unreachable) {
                    target.port = target.port.after(result.passed);
                }
                target.update(now, &self.checks)
            }
        };
        self.changes.extend(from.map(|from| target.change(key, from, target.last_check(&self.checks))));
    }

    /// Takes the final result of a check and schedules the next execution.
    pub fn finish(&mut self, now: Instant, id: CheckId, outcome: Outcome) {
        // `id` belongs to a cross-check, a recheck or a scheduled check. Each step ignores the ids of the other kinds.
        if let Some(answer) = self.cross_checks.finish(now, id, &outcome) {
            for &suspect in &answer.suspects {
                let Some(check) = self.checks.get_mut(&suspect) else { continue };
                check.cross_check(&answer);
                self.update_targets(now, suspect);
            }
        }
        if let Some((key, purpose, result)) = self.rechecks.finish(id, &outcome) {
            self.finish_recheck(now, &key, purpose, result);
        }
        self.report(now, id, outcome);

        let count = self.checks.len();
        let Some(check) = self.checks.get_mut(&id).filter(|check| check.running) else { return };
        check.running = false;
        let is_sparse = schedule::is_sparse(count, &check.monitor.pace);
        check.slot = self.schedule.add_next(now, id, check.slot, check.interval(), is_sparse);
    }

    /// Updates the checked hosts of a check whose health or findings may have changed.
    fn update_targets(&mut self, now: Instant, id: CheckId) {
        let Some(check) = self.checks.get(&id) else { return };
        for (key, _) in &check.targets {
            let Some(target) = self.targets.get_mut(key) else { continue };
            if let Some(from) = target.update(now, &self.checks) {
                self.changes.push_back(target.change(key, from, check.last_check()));
            }
        }
    }

    /// Returns the next health change, in the order in which they happened.
    #[must_use]
    pub fn poll_change(&mut self) -> Option<HealthChange<K>> {
        self.changes.pop_front()
    }

    /// When the next health check is due to start.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let starting = self.starting.front().map(|check| check.due);
        [starting, self.cross_checks.timeout(), self.schedule.timeout()].into_iter().flatten().min()
    }

    /// The health of a checked host.
    #[must_use]
    pub fn target_health(&self, key: &K) -> Option<TargetHealth> {
        self.targets.get(key).map(|target| self.health_of(target))
    }

    /// The health of the checked hosts from `start` on, in the order of their keys.
    pub fn targets(&self, start: Bound<K>) -> impl Iterator<Item = (&K, TargetHealth)> {
        self.targets.range((start, Bound::Unbounded)).map(|(key, target)| (key, self.health_of(target)))
    }

    /// The latest result of each check that decides a host's health, or `None` for a check that has not run yet.
    pub fn latest_results(&self, key: &K) -> Vec<Option<LastCheck>> {
        self.targets
            .get(key)
            .into_iter()
            .flat_map(|target| target.deciding(&self.checks))
            .map(CheckState::last_check)
            .collect()
    }

    fn health_of(&self, target: &TargetState) -> TargetHealth {
        let last_check = target.last_check(&self.checks);
        let path = path_health(target.checks(&self.checks), target.health, target.since);
        let path_check = path.and_then(|(_, check)| check.last_check());
        let contact = target.deciding(&self.checks).map(CheckState::contact).max().unwrap_or_default();
        TargetHealth { health: target.health, since: target.since, last_check, path_check, contact }
    }
}
