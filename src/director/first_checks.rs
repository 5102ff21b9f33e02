//! Whether a new configuration leaves a service without realservers: the forecast before a change, and the result after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use failover::NodeId;
use failover::core::{LeaseState, View, VipView};
use healthcheck::{Check, CheckerHandle, LastCheck, Status, Via};

use super::Director;
use crate::cluster::now;
use crate::config::{Config, Name, Realserver, VirtualService};
use crate::realservers::checks::trial::{TrialVerdict, Tried};
use crate::realservers::health::{HealthTracker, Key};
use crate::status::usage::ForwardingRole;

/// The time in which the new owner of a VIP gets the addresses, and takes back the result that it had as a standby director.
const TAKEOVER: Duration = Duration::from_secs(2);

/// The state of the changed services on the director that forwards their clients.
pub enum FirstChecks {
    Running,
    Passed,
    /// Which service has lost its last realserver, and why.
    Failed(String),
}

/// The services of a new configuration that differ from the served services that they continue.
pub(super) struct ChangedServices {
    names: BTreeSet<Name>,
    since: Instant,
    /// The owners of the VIPs at the last look, and when they were last seen to change.
    owners: Option<Vec<Option<NodeId>>>,
    moved_at: Option<Instant>,
}

impl ChangedServices {
    /// A service continues the active service with its name, or with one of its addresses.
    pub(super) fn new(config: &Config, active: &Config, health: &HealthTracker) -> Self {
        let is_served =
            |service: &&VirtualService| candidates(service, health).any(|(_, status)| status == Status::Up);
        let served_services: BTreeMap<_, _> =
            active.services.iter().filter(is_served).map(|service| (&service.name, service)).collect();
        let served_ids: BTreeSet<_> = served_services.values().flat_map(|service| &service.ids).collect();

        let changed_services = config.services.iter().filter(|new| match served_services.get(&new.name) {
            Some(old) => old != new,
            None => new.ids.iter().any(|id| served_ids.contains(id)),
        });
        Self {
            names: changed_services.map(|service| service.name.clone()).collect(),
            since: Instant::now(),
            owners: None,
            moved_at: None,
        }
    }

    /// Remembers the owners of the VIPs, and the time if they have changed.
    fn record_owners(&mut self, view: &View) {
        let owners: Vec<_> = view.vips.iter().map(|vip| vip.owner).collect();
        if self.owners.as_ref().is_some_and(|former_owners| *former_owners != owners) {
            self.moved_at = Some(Instant::now());
        }
        self.owners = Some(owners);
    }

    fn services<'a>(&self, config: &'a Config) -> impl Iterator<Item = &'a VirtualService> {
        config.services.iter().filter(|service| self.names.contains(&service.name))
    }

    /// The services that would have no realserver. `planned` has the health of the realservers whose checks were not tried.
    pub(super) fn emptied(&self, config: &Config, planned: &HealthTracker, tried: &[Tried]) -> Vec<String> {
        let verdicts: BTreeMap<_, _> = tried.iter().flat_map(Tried::verdicts).collect();
        let is_emptied = |service: &&VirtualService| {
            candidates(service, planned).all(|(realserver, status)| {
                let verdict = verdicts.get(&(service.name.as_str(), realserver.name.as_str()));
                match verdict {
                    Some(verdict) => *verdict == TrialVerdict::Fail,
                    None => fails(status),
                }
            })
        };
        self.services(config).filter(is_emptied).map(|service| service.name.to_string()).collect()
    }
}

/// The realservers that get clients if their checks pass.
fn candidates<'a>(
    service: &'a VirtualService,
    health: &HealthTracker,
) -> impl Iterator<Item = (&'a Realserver, Status)> {
    service.realservers.iter().filter_map(|realserver| {
        let (status, weight) = match health.realserver(&service.name, &realserver.name) {
            Some(member) => (member.status, member.full_weight),
            None => (Status::Up, realserver.destination.weight.get()),
        };
        if weight == 0 || matches!(status, Status::Draining | Status::Disabled) {
            return None;
        }
        Some((realserver, status))
    })
}

const fn fails(status: Status) -> bool {
    matches!(status, Status::Down | Status::Held)
}

impl Director {
    /// Notes the services that a new version changes, and the present owners: a VIP can move before the first look at the checks.
    pub(super) fn begin_first_checks(&mut self, new: &Config) {
        let mut changed = ChangedServices::new(new, &self.config, self.realservers.health());
        if let Some(member) = &self.cluster {
            changed.record_owners(&member.handle.report.borrow().view);
        }
        self.changed_services = Some(changed);
    }

    /// Whether a VIP is about to get a new owner or has just got one, whose first checks then count.
    fn is_failing_over(&mut self) -> bool {
        let Some(member) = &self.cluster else { return false };
        let Some(changed) = &mut self.changed_services else { return false };
        if changed.names.is_empty() {
            return false;
        }
        let view = &member.handle.report.borrow().view;
        changed.record_owners(view);

        let has_vip_moved = changed.moved_at.is_some_and(|at| at.elapsed() < TAKEOVER);
        // A node can have handed its VIPs over before this director loaded the version.
        let has_node_left = view
            .nodes()
            .any(|(_, node)| node.status.leaving && node.silence.is_some_and(|silence| silence < TAKEOVER));
        has_node_left || has_vip_moved || view.vips.iter().any(|vip| is_changing_owner(view, vip, member.me))
    }

    /// A changed service passes as soon as one of its realservers has passed all its checks.
    pub(super) fn first_checks(&mut self) -> impl Future<Output = FirstChecks> + use<> {
        let is_moving = self.is_failing_over();
        let health = self.realservers.health();
        let checker = self.realservers.checks().checker.clone();
        let changed_at = self.changed_services.as_ref().map(|changed| changed.since);

        let mut forwarded_services = Vec::new();
        for service in self.changed_services.iter().flat_map(|changed| changed.services(&self.config)) {
            if service.ids.iter().any(|id| self.forwarding_role(*id) != ForwardingRole::Standby) {
                forwarded_services.push(ForwardedService::new(service, health));
            }
        }

        async move {
            let mut state = if is_moving { FirstChecks::Running } else { FirstChecks::Passed };
            for service in forwarded_services {
                match service.first_checks(&checker, changed_at).await {
                    FirstChecks::Passed => {}
                    FirstChecks::Running => state = FirstChecks::Running,
                    FirstChecks::Failed(why) => return FirstChecks::Failed(why),
                }
            }
            state
        }
    }
}

/// Whether this director is still taking a VIP over, or the VIP's owner is silent or leaving.
fn is_changing_owner(view: &View, vip: &VipView, me: Option<NodeId>) -> bool {
    if vip.reserved_for.is_some() {
        return false;
    }
    let is_takeover_complete =
        matches!(vip.lease, LeaseState::Held { since, .. } if since + TAKEOVER < now());
    if vip.owner == me && !is_takeover_complete {
        return true;
    }
    let owner = vip.owner.and_then(|id| view.node(id));
    owner.is_some_and(|owner| !owner.state.is_heard() || owner.status.leaving)
}

/// A changed service whose clients this director forwards.
struct ForwardedService {
    name: Name,
    candidates: Vec<(Key, Status)>,
}

impl ForwardedService {
    fn new(service: &VirtualService, health: &HealthTracker) -> Self {
        let key = |realserver: &Realserver| Key::Realserver(service.name.clone(), realserver.name.clone());
        let candidates = candidates(service, health).map(|(realserver, status)| (key(realserver), status));
        Self { name: service.name.clone(), candidates: candidates.collect() }
    }

    /// The service passes with its first working realserver, and fails once all its realservers have failed.
    async fn first_checks(self, checker: &CheckerHandle<Key>, changed_at: Option<Instant>) -> FirstChecks {
        let mut have_all_failed = true;
        let mut first_failure = None;
        for (key, status) in self.candidates {
            let results = checker.latest_results(key).await.unwrap_or_default();
            if status == Status::Up && results.iter().all(|result| has_passed(result.as_ref(), changed_at)) {
                return FirstChecks::Passed;
            }
            let failure = results.into_iter().flatten().find(|check| !check.streak.passed);
            if !fails(status) || failure.is_none() {
                have_all_failed = false;
            }
            first_failure = first_failure.or(failure);
        }
        if !have_all_failed {
            return FirstChecks::Running;
        }

        let service = self.name;
        let why = match first_failure {
            Some(check) => format!("service {service} lost its last realserver: {}", check.outcome.detail),
            None => format!("service {service} has no realserver left"),
        };
        FirstChecks::Failed(why)
    }
}

/// Whether the last result of a monitor counts as a success for a service that was changed at `changed_at`.
fn has_passed(result: Option<&LastCheck>, changed_at: Option<Instant>) -> bool {
    let Some(check) = result else { return false };
    if matches!(check.monitor.check, Check::Agent(_)) {
        return true;
    }
    // A check through the VIP keeps its result when the forwarding method changes, so only a later result counts.
    let is_stale = check.monitor.origin.via == Some(Via::Vip)
        && changed_at.is_some_and(|changed_at| check.at <= changed_at);
    check.streak.passed && !is_stale
}
