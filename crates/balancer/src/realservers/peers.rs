//! Compares this director's checks with those of the other directors, to tell a dead realserver from a broken way to it.
//!
//! 1. Each director lists the realservers that are down in its `HealthReport`. Each entry is a request for a recheck.
//! 2. The other directors check that realserver at once (`rechecks`), and put the answer into their own reports.
//! 3. From the answers, `failure` decides when connections end, and `coverage` derives what the placement of VIPs needs.
//! 4. A director that gets no answers, or few heartbeats (`loss`), may be overloaded, and keeps the connections for longer.
//!
//! For example, the owner of a VIP loses its route to the realservers of one service. A standby answers that it reaches them. So the owner
//! keeps their connections, and reports a deficit in its heartbeats. The DC moves the VIP, and the connections continue on the standby.
//!
//! `PeerHealth` runs in the director's thread, and does no I/O. Reports carry states, so each report replaces all earlier ones.

mod coverage;
mod directors;
mod failure;
mod loss;
mod rechecks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Config, Realserver, VirtualService};
use failover::NodeId;
use healthcheck::{Code, Health, Status};
use model::health_report::{
    FailureReport, HealthReport, MAX_FAILURES, RecheckAnswer, RequestId, ServiceReport,
};

use super::health::{HealthRecord, HealthTracker, Key};
use failure::{Delays, Failure};
use loss::HeartbeatLoss;
use rechecks::RecheckRequests;

pub use coverage::MissingDrain;
pub use directors::{DirectorSet, Heartbeats, PeerDirector};

/// How long alerts and routed VIPs follow the last report of a director after its stream has ended. A restart of the owner must not begin
/// or end an outage.
const RECONNECTION: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct PeerHealth {
    /// `None` while this director decides alone: without a cluster, or if a node has an earlier release.
    directors: Option<DirectorSet>,
    failures: BTreeMap<Key, Failure>,
    last_request: RequestId,
    /// When each open request of another director arrived.
    arrivals: BTreeMap<RequestId, Instant>,
    rechecks: RecheckRequests,
    report: Arc<HealthReport>,
    /// The last report of each other director, and when that director was last connected.
    recent: BTreeMap<NodeId, (Arc<HealthReport>, Instant)>,
    losses: BTreeMap<NodeId, HeartbeatLoss>,
    timeout: Option<Instant>,
}

/// What the director has to do after an update.
#[derive(Debug, Default)]
pub struct Actions {
    pub rechecks: Vec<Key>,
    /// The realservers that must have no connections. `None` if this director's own checks decide that.
    pub expired: Option<BTreeSet<Key>>,
}

/// The inputs of an update, and what it has built so far.
struct Update<'a> {
    now: Instant,
    config: &'a Config,
    health: &'a HealthTracker,
    directors: &'a DirectorSet,
    failures: BTreeMap<Key, Failure>,
    arrivals: BTreeMap<RequestId, Instant>,
    report: HealthReport,
    expired: BTreeSet<Key>,
}

impl PeerHealth {
    /// `random` must differ between directors and between starts.
    #[must_use]
    pub fn new(random: u64) -> Self {
        Self { last_request: random, ..Self::default() }
    }

    /// Follows the latest checks of this director, and the latest reports of the others.
    pub fn update(
        &mut self,
        now: Instant,
        config: &Config,
        health: &HealthTracker,
        directors: Option<DirectorSet>,
    ) -> Actions {
        let Some(directors) = directors else {
            *self = Self::new(self.last_request);
            return Actions::default();
        };
        self.observe_peers(now, &directors);

        let mut update = Update {
            now,
            config,
            health,
            directors: &directors,
            failures: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            report: HealthReport::default(),
            expired: BTreeSet::new(),
        };
        let impaired = health.impaired_services();
        for service in &config.services {
            if impaired.contains(&service.name) {
                self.report_failures(&mut update, service);
            }
            if directors.reports().any(|report| report.services.contains_key(service.name.as_str())) {
                self.follow_failures(&mut update, service);
            }
        }

        let Update { failures, arrivals, report, expired, .. } = update;
        self.timeout = failures.values().map(|failure| failure.keep_until).filter(|until| *until > now).min();
        self.directors = Some(directors);
        self.failures = failures;
        self.arrivals = arrivals;
        if *self.report != report {
            self.report = Arc::new(report);
        }
        Actions { rechecks: self.rechecks.take_due(), expired: Some(expired) }
    }

    /// Records the latest report and the heartbeats of each other director.
    fn observe_peers(&mut self, now: Instant, directors: &DirectorSet) {
        for (id, peer) in &directors.peers {
            if let Some(report) = &peer.report {
                self.recent.insert(*id, (Arc::clone(report), now));
            }
        }
        self.recent.retain(|_, (_, connected_at)| now < *connected_at + RECONNECTION);

        self.losses.retain(|id, _| directors.peers.contains_key(id));
        for (id, peer) in &directors.peers {
            let loss = self.losses.entry(*id).or_insert_with(|| HeartbeatLoss::new(now, &peer.heartbeats));
            loss.update(now, &peer.heartbeats);
        }
    }

    /// Updates and reports this director's failures in a service.
    fn report_failures(&mut self, update: &mut Update<'_>, service: &VirtualService) {
        let Update { now, config, health, directors, .. } = *update;
        let unserved: Vec<_> = service.ids.iter().filter(|id| !health.serves(service, **id)).collect();
        // A VIP moves only because of checks that began after the service was lost. Earlier answers may be about a realserver that has
        // died since.
        let is_just_lost = unserved.iter().any(|id| !self.report.unserved.contains(id));
        update.report.unserved.extend(unserved);

        let forwards = directors.forwarding(config, service).contains(&directors.me);
        let delays = Delays::of(config, service);
        let may_postpone = service.policy.expiry.removed != Some(Duration::ZERO);
        let mut report = describe_service(config, health, service);
        let describe = failure_describer(health, service);
        for (key, endpoint, record) in health.records_of(service) {
            if record.health != Health::Down {
                continue;
            }
            let mut failure = match self.failures.remove(key) {
                Some(ongoing) if ongoing.since == record.since => ongoing,
                _ => Failure::new(now, record.since, self.next_request(), delays),
            };
            if is_just_lost {
                failure.request_again(now, self.next_request());
            }

            let alive = directors.peers.iter().filter(|(_, peer)| peer.is_alive);
            let answer =
                |peer: &PeerDirector| peer.report.as_ref()?.answer(&service.name, endpoint, failure.request);
            let answers: Vec<_> = alive.map(|(id, peer)| (*id, answer(peer))).collect();
            failure.update_answers(now, &answers, delays, |since| {
                self.rechecks.result(now, key, record, since, Health::Down)
            });

            let is_reported = update.failures.len() < MAX_FAILURES;
            // A director does not answer for a realserver that it lacks, and equal files do not imply equal drains.
            let owes_answer = |peer: &PeerDirector| {
                is_reported && peer.has_same_config && matches!(key, Key::Realserver(..))
            };
            let is_asked = |peer: &PeerDirector| {
                let Some(peer_report) = &peer.report else { return false };
                !owes_answer(peer) || peer_report.answer(&service.name, endpoint, failure.request).is_some()
            };
            let is_confirmed = answers.iter().any(|(_, answer)| *answer == Some(RecheckAnswer::Failed));
            if may_postpone && !is_confirmed && is_silent(record) && self.is_isolated(directors, is_asked) {
                failure.postpone(now, delays);
            }
            failure.update_expiry(now, forwards, record.is_expiry_due, delays);
            if failure.is_expired {
                update.expired.insert(key.clone());
            }

            if is_reported {
                let entry = FailureReport {
                    request: failure.request,
                    is_expired: failure.is_expired,
                    ..describe(key, record)
                };
                report.failures.insert(endpoint, entry);
            } else {
                update.report.is_truncated = true;
            }
            update.failures.insert(key.clone(), failure);
        }
        update.report.services.insert(service.name.to_string(), report);
    }

    /// Whether other directors live, but none can be asked. With heavy loss, a director can look dead, and its report can be outdated.
    fn is_isolated(&self, directors: &DirectorSet, is_asked: impl Fn(&PeerDirector) -> bool) -> bool {
        let mut has_living_peer = false;
        for (id, peer) in &directors.peers {
            let is_lossy = self.losses.get(id).is_some_and(HeartbeatLoss::is_heavy);
            if !is_lossy && is_asked(peer) {
                return false;
            }
            has_living_peer |= peer.is_alive || is_lossy;
        }
        has_living_peer
    }

    fn next_request(&mut self) -> RequestId {
        self.last_request = self.last_request.wrapping_add(1);
        self.last_request
    }

    /// Answers the requests of other directors for a service, and ends the copies of the connections that its owner has ended.
    fn follow_failures(&mut self, update: &mut Update<'_>, service: &VirtualService) {
        let Update { now, config, health, directors, .. } = *update;
        let forwarding = directors.forwarding(config, service);
        for (key, endpoint, record) in health.records_of(service) {
            let peer_failures =
                directors.reports().filter_map(|report| report.failure(&service.name, endpoint));
            for FailureReport { request, .. } in peer_failures {
                let arrival = self.arrivals.get(request).copied().unwrap_or(now);
                update.arrivals.insert(*request, arrival);
                let passed = match record.health {
                    Health::Down => Some(false),
                    Health::Up | Health::Unknown => {
                        self.rechecks.result(now, key, record, arrival.max(record.since), Health::Up)
                    }
                };
                let answer = match passed {
                    Some(true) => RecheckAnswer::Passed,
                    Some(false) => RecheckAnswer::Failed,
                    None => RecheckAnswer::Pending,
                };
                update.report.answers.insert(*request, answer);
            }

            let is_expired_at = |owner: &NodeId| {
                let failure =
                    directors.report(*owner).and_then(|report| report.failure(&service.name, endpoint));
                failure.is_some_and(|failure| failure.is_expired)
            };
            if !forwarding.is_empty() && forwarding.iter().all(is_expired_at) {
                update.expired.insert(key.clone());
            }
        }
    }

    /// This director's report, unless it decides alone.
    #[must_use]
    pub fn report(&self) -> Option<Arc<HealthReport>> {
        self.directors.as_ref().map(|_| Arc::clone(&self.report))
    }

    /// Whether all directors take the [failures](Self::failures_at_owner) of a service from the same director.
    #[must_use]
    pub fn has_one_owner(&self, config: &Config, service: &VirtualService) -> bool {
        let owners = self.directors.as_ref().and_then(|directors| directors.owners_of(config, service));
        owners.is_some_and(|owners| owners.collect::<BTreeSet<_>>().len() == 1)
    }

    /// The failures of a service as its clients meet them: on the owner of its VIP, or on this director if the owner's are unknown.
    #[must_use]
    pub fn failures_at_owner(
        &self,
        config: &Config,
        health: &HealthTracker,
        service: &VirtualService,
    ) -> ServiceReport {
        if let Some(report) = self.report_of_owner(config, service) {
            return report.services.get(service.name.as_str()).cloned().unwrap_or_default();
        }
        let describe = failure_describer(health, service);
        let down = health.records_of(service).filter(|(.., record)| record.health == Health::Down);
        let failures = down.map(|(key, endpoint, record)| (endpoint, describe(key, record)));
        ServiceReport { failures: failures.collect(), ..describe_service(config, health, service) }
    }

    /// Whether the director of [`Self::failures_at_owner`] has no working realserver for a service. A fallback does not count.
    #[must_use]
    pub fn is_unserved_at_owner(
        &self,
        config: &Config,
        health: &HealthTracker,
        service: &VirtualService,
    ) -> bool {
        let Some(report) = self.report_of_owner(config, service) else { return health.is_unserved(service) };
        if !service.ids.is_empty() && service.ids.iter().all(|id| report.unserved.contains(id)) {
            return true;
        }
        // `unserved` omits a service whose realservers fail only through the VIP.
        let fails = |realserver: &Realserver| report.failure(&service.name, realserver.endpoint).is_some();
        !service.realservers.is_empty()
            && service.realservers.iter().all(fails)
            && !health.has_retiring(service)
    }

    fn report_of_owner(&self, config: &Config, service: &VirtualService) -> Option<&HealthReport> {
        let owner = self.directors.as_ref()?.representative(config, service)?;
        let (report, _) = self.recent.get(&owner)?;
        (!report.is_truncated).then_some(report)
    }

    /// When this director learnt of a failure on another director. `None` for its own failures.
    #[must_use]
    pub fn arrival(&self, failure: &FailureReport) -> Option<Instant> {
        self.arrivals.get(&failure.request).copied()
    }

    /// When the wait for other directors next ends.
    #[must_use]
    pub const fn next_timeout(&self) -> Option<Instant> {
        self.timeout
    }
}

/// Whether lost packets can explain the failure of a realserver.
fn is_silent(record: &HealthRecord) -> bool {
    let code = record.cause.as_ref().map(|cause| cause.outcome.code);
    !record.refuses && !matches!(code, Some(Code::L6Response | Code::L7Response | Code::L7Status))
}

/// What alerts need to know about a service, beside its failures.
fn describe_service(config: &Config, health: &HealthTracker, service: &VirtualService) -> ServiceReport {
    ServiceReport {
        failures: BTreeMap::new(),
        is_out_of_service: !service.ids.is_empty()
            && !service.realservers.iter().any(|realserver| health.is_enabled(service, realserver)),
        suppressed_by: health.suppressed_by(config, service),
    }
}

/// Returns a function that tells what alerts need to know about a failure in this service.
fn failure_describer(
    health: &HealthTracker,
    service: &VirtualService,
) -> impl Fn(&Key, &HealthRecord) -> FailureReport {
    let is_unserved = health.is_unserved(service);
    let is_outage = move |key: &Key| {
        let Key::Realserver(service, name) = key else { return false };
        let member = health.realserver(service, name);
        // Replicas are reported while there is no primary, since nothing else may fail then.
        member.is_some_and(|member| matches!(member.status, Status::Down | Status::Held))
            && (is_unserved || !health.has_other_role(service, name))
    };
    move |key, record| FailureReport {
        cause: record.cause.as_ref().map(|check| (check.outcome.code, check.outcome.detail.clone())),
        is_outage: is_outage(key),
        ..FailureReport::default()
    }
}
