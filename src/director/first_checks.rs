//! Whether a new configuration leaves a service without realservers: the forecast before a change, and the result after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use failover::NodeId;
use failover::core::LeaseState;
use healthcheck::{Check, LastCheck, Status, Via};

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
        let is_served = |it: &&VirtualService| candidates(it, health).any(|(_, status)| status == Status::Up);
        let served: BTreeMap<_, _> =
            active.services.iter().filter(is_served).map(|it| (&it.name, it)).collect();
        let ids: BTreeSet<_> = served.values().flat_map(|it| &it.ids).collect();
        let changed = config.services.iter().filter(|new| {
            served.get(&new.name).map_or_else(|| new.ids.iter().any(|id| ids.contains(id)), |old| old != new)
        });
        Self {
            names: changed.map(|it| it.name.clone()).collect(),
            since: Instant::now(),
            owners: None,
            moved_at: None,
        }
    }

    fn of<'a>(&self, config: &'a Config) -> impl Iterator<Item = &'a VirtualService> {
        config.services.iter().filter(|it| self.names.contains(&it.name))
    }

    /// The services that would have no realserver. `planned` has the health of the realservers whose checks were not tried.
    pub(super) fn emptied(&self, config: &Config, planned: &HealthTracker, tried: &[Tried]) -> Vec<String> {
        let verdicts: BTreeMap<_, _> = tried.iter().flat_map(Tried::verdicts).collect();
        let is_emptied = |service: &&VirtualService| {
            candidates(service, planned).all(|(it, status)| {
                let verdict = verdicts.get(&(service.name.as_str(), it.name.as_str()));
                verdict.map_or_else(|| fails(status), |verdict| *verdict == TrialVerdict::Fail)
            })
        };
        self.of(config).filter(is_emptied).map(|it| it.name.to_string()).collect()
    }
}

/// The realservers that get clients if their checks pass.
fn candidates<'a>(
    service: &'a VirtualService,
    health: &HealthTracker,
) -> impl Iterator<Item = (&'a Realserver, Status)> {
    service.realservers.iter().filter_map(|it| {
        let member = health.realserver(&service.name, &it.name);
        let (status, weight) = member
            .map_or_else(|| (Status::Up, it.destination.weight.get()), |it| (it.status, it.full_weight));
        (weight > 0 && !matches!(status, Status::Draining | Status::Disabled)).then_some((it, status))
    })
}

const fn fails(status: Status) -> bool {
    matches!(status, Status::Down | Status::Held)
}

impl Director {
    /// Notes the services that a new version changes, and the present owners: a VIP can move before the first look at the checks.
    pub(super) fn begin_first_checks(&mut self, new: &Config) {
        self.changed_services = Some(ChangedServices::new(new, &self.config, self.realservers.health()));
        self.is_failing_over();
    }

    /// Whether a VIP is about to get a new owner or has just got one, whose first checks then count.
    fn is_failing_over(&mut self) -> bool {
        let changed = self.changed_services.as_mut().filter(|it| !it.names.is_empty());
        let (Some(member), Some(changed)) = (&self.cluster, changed) else { return false };
        let view = &member.handle.report.borrow().view;
        let owners: Vec<_> = view.vips.iter().map(|vip| vip.owner).collect();
        if changed.owners.replace(owners.clone()).is_some_and(|before| before != owners) {
            changed.moved_at = Some(Instant::now());
        }
        // A node can have handed its VIPs over before this director loaded the version.
        let has_node_left = view
            .nodes()
            .any(|(_, node)| node.status.leaving && node.silence.is_some_and(|silence| silence < TAKEOVER));
        has_node_left
            || changed.moved_at.is_some_and(|at| at.elapsed() < TAKEOVER)
            || view.vips.iter().filter(|vip| vip.reserved_for.is_none()).any(|vip| {
                vip.owner == member.me
                    && !matches!(vip.lease, LeaseState::Held { since, .. } if since + TAKEOVER < now())
                    || vip
                        .owner
                        .and_then(|it| view.node(it))
                        .is_some_and(|it| !it.state.is_heard() || it.status.leaving)
            })
    }

    /// A changed service passes as soon as one of its realservers has passed all its checks.
    pub(super) fn first_checks(&mut self) -> impl Future<Output = FirstChecks> + use<> {
        let is_moving = self.is_failing_over();
        let (health, checker) = (self.realservers.health(), self.realservers.checks().checker.clone());
        let since = self.changed_services.as_ref().map(|it| it.since);
        let changed = self.changed_services.iter().flat_map(|it| it.of(&self.config));
        let forwarded =
            changed.filter(|it| it.ids.iter().any(|id| self.forwarding_role(*id) != ForwardingRole::Standby));
        let members = |service: &VirtualService| {
            let key = |it: &Realserver| Key::Realserver(service.name.clone(), it.name.clone());
            (
                service.name.clone(),
                candidates(service, health).map(|(it, status)| (key(it), status)).collect(),
            )
        };
        let services: Vec<(Name, Vec<_>)> = forwarded.map(members).collect();
        // A check through the VIP keeps its result when the way of forwarding changes.
        let passes = move |it: &LastCheck| match it.monitor.check {
            Check::Agent(_) => true,
            _ => it.streak.passed && (it.monitor.origin.via != Some(Via::Vip) || Some(it.at) > since),
        };
        async move {
            let mut state = if is_moving { FirstChecks::Running } else { FirstChecks::Passed };
            'services: for (service, members) in services {
                let (mut is_open, mut cause) = (false, None);
                for (key, status) in members {
                    let results = checker.latest_results(key).await.unwrap_or_default();
                    if status == Status::Up && results.iter().all(|it| it.as_ref().is_some_and(passes)) {
                        continue 'services;
                    }
                    let failed = results.into_iter().flatten().find(|it| !it.streak.passed);
                    is_open |= !fails(status) || failed.is_none();
                    cause = cause.or(failed);
                }
                match cause {
                    _ if is_open => state = FirstChecks::Running,
                    Some(check) => {
                        let detail = &check.outcome.detail;
                        return FirstChecks::Failed(format!(
                            "service {service} lost its last realserver: {detail}"
                        ));
                    }
                    None => return FirstChecks::Failed(format!("service {service} has no realserver left")),
                }
            }
            state
        }
    }
}
