//! Whether a new configuration stops a service or a VIP: the `forecast` before a change, and the result after it.
//!
//! A load notes in a `Watch` what was served and differs now. `rollout` then asks for the verdict until that is final. After a version, a
//! failure causes a revert. After a reload, the operator only gets a report.

mod absent_addresses;
mod changed_services;
mod changed_vip;
mod forecast;
mod forwarded_service;
mod lost_addresses;
mod moved_service;
mod path_tests;
mod reload_checks;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::core::{LeaseState, View, VipView};
use failover::rollout::GUARD_TIMEOUT;
use failover::{NodeId, VipId};
use tokio::sync::oneshot;

use super::Director;
use crate::cluster::now;
use crate::config::{Config, Name};
use crate::realservers::health::Key;
use crate::status::usage::ForwardingRole;
use absent_addresses::absent_addresses;
use changed_services::{FormerPaths, ServiceRisks, changed_services, needs_examination};
use changed_vip::{ChangedVip, Surroundings};
use forwarded_service::ForwardedService;
use moved_service::MovedService;
use path_tests::PathTests;

pub use forecast::Forecast;
pub(super) use forecast::PendingForecast;
pub use reload_checks::ReloadChecks;
pub use verdict::FirstChecks;

/// The time in which the new owner of a VIP gets the addresses, and takes back the result that it had as a standby director.
const TAKEOVER: Duration = Duration::from_secs(2);
/// The time in which the DC learns of a new VIP, and gives it an owner.
const PLACEMENT: Duration = Duration::from_secs(5);
/// Checks that only a [`Watch`] needs end this long after the last question. Questions come about twice per second.
const LINGER: Duration = Duration::from_secs(5);

/// A reload of the same file must not end the first checks of a version, so each has its own watch.
#[derive(Default)]
pub(super) struct Watches {
    pub(super) version: Option<Watch>,
    pub(super) reload: Option<Watch>,
}

impl Watches {
    pub(super) fn on_reload(&mut self, watch: Option<Watch>) {
        // The reloaded file can become a version without a load, and must not be judged by the changes of an earlier version.
        if watch.as_ref().is_some_and(|watch| watch.has_new_text) {
            self.version = None;
        }
        // The DC places a new VIP only after the operator has reloaded most nodes.
        self.reload = watch.map(|watch| Watch { placement_timeout: PLACEMENT, ..watch });
    }

    /// The services that need checks through the VIP only for their first checks.
    pub(super) fn examined(&self) -> BTreeSet<Name> {
        let is_in_use = |watch: &&Watch| {
            watch.since.elapsed() < GUARD_TIMEOUT && watch.asked_at.is_some_and(|at| at.elapsed() < LINGER)
        };
        let watches = self.version.iter().chain(&self.reload).filter(is_in_use);
        watches.flat_map(|watch| &watch.examined).cloned().collect()
    }
}

/// What a load has changed of the services and VIPs that were served.
pub(super) struct Watch {
    services: BTreeMap<Name, Vec<ServiceRisks>>,
    path_tests: PathTests,
    /// The services with new paths by NAT, which has no automatic checks through the VIP. They get the checks of `lvsd doctor`.
    examined: BTreeSet<Name>,
    vips: Vec<ChangedVip>,
    moved_services: Vec<MovedService>,
    /// How long the verdict waits for the placement of a VIP.
    placement_timeout: Duration,
    /// A changed service can be at one of these VIPs, and no director judges that service until the VIP has an owner.
    new_vips: Vec<VipId>,
    /// After a reload: the targets with new or changed checks.
    targets: Arc<[Key]>,
    has_new_text: bool,
    since: Instant,
    asked_at: Option<Instant>,
    /// The owners of the VIPs at the last look, and when they were last seen to change.
    owners: Option<Vec<Option<NodeId>>>,
    moved_at: Option<Instant>,
}

impl Watch {
    /// Notes that the kernel has the new configuration. Earlier results of checks belong to the former one.
    pub(super) fn started(self) -> Self {
        Self { since: Instant::now(), ..self }
    }

    /// The verdict on the changed VIPs and the moved services.
    fn check_addresses(&mut self, now: &Surroundings<'_>) -> FirstChecks {
        let mut verdict = FirstChecks::Passed;
        for vip in &mut self.vips {
            verdict = verdict.and(vip.first_checks(now));
        }
        for service in &mut self.moved_services {
            let undecided = if now.awaits_placement { FirstChecks::Running } else { FirstChecks::Passed };
            verdict =
                verdict.and(service.first_checks(now.absent, now.view, Instant::now()).unwrap_or(undecided));
        }
        verdict
    }

    /// Remembers the owners of the VIPs, and the time if they have changed.
    fn record_owners(&mut self, view: &View) {
        let owners: Vec<_> = view.vips.iter().map(|vip| vip.owner).collect();
        if self.owners.as_ref().is_some_and(|former_owners| *former_owners != owners) {
            self.moved_at = Some(Instant::now());
        }
        self.owners = Some(owners);
    }

    /// Whether a VIP is about to get a new owner or has just got one, whose first checks then count.
    fn is_failing_over(&mut self, view: &View, me: Option<NodeId>) -> bool {
        if self.services.is_empty() && self.vips.is_empty() && self.moved_services.is_empty() {
            return false;
        }
        self.record_owners(view);
        let lacks_owner = |id: &VipId| view.vip(*id).is_none_or(|vip| vip.owner.is_none());
        if self.since.elapsed() < PLACEMENT && self.new_vips.iter().any(lacks_owner) {
            return true;
        }

        let has_vip_moved = self.moved_at.is_some_and(|at| at.elapsed() < TAKEOVER);
        // A node can have handed its VIPs over before this director loaded the version.
        let has_node_left = view
            .nodes()
            .any(|(_, node)| node.status.leaving && node.silence.is_some_and(|silence| silence < TAKEOVER));
        has_node_left || has_vip_moved || view.vips.iter().any(|vip| is_changing_owner(view, vip, me))
    }
}

impl Director {
    /// Notes what a configuration is about to change, and the present owners: a VIP can move before the first look at the checks.
    pub(super) fn watch_change(&self, new: &Config, targets: Vec<Key>) -> Watch {
        let services = changed_services(new, &self.config, self.realservers.health());
        let examined = new.services.iter().filter(|service| {
            let mut risks = services.get(&service.name).into_iter().flatten();
            risks.any(|risks| matches!(risks.paths, FormerPaths::Replaced | FormerPaths::UnprovenAndReplaced))
                && needs_examination(service)
        });
        let mut watch = Watch {
            examined: examined.map(|service| service.name.clone()).collect(),
            services,
            path_tests: PathTests::default(),
            vips: Vec::new(),
            moved_services: Vec::new(),
            placement_timeout: GUARD_TIMEOUT,
            new_vips: Vec::new(),
            targets: targets.into(),
            has_new_text: new.text != self.config.text,
            since: Instant::now(),
            asked_at: None,
            owners: None,
            moved_at: None,
        };
        if let Some(member) = &self.cluster {
            let report = Arc::clone(&member.handle.report.borrow());
            watch.record_owners(&report.view);
            watch.vips = ChangedVip::all(new, &self.config, &report.view, member.me);
            if let Some(me) = member.me
                && !new.is_witness
            {
                let absent =
                    absent_addresses(&self.config, &member.cluster_state(), me, self.reconciler.observed());
                watch.moved_services =
                    MovedService::all(new, &self.config, self.realservers.health(), &absent);
            }
            let ids = new.vips.iter().map(|vip| VipId::of(vip.name.as_str()));
            watch.new_vips = ids.filter(|id| report.view.vip(*id).is_none()).collect();
        }
        watch
    }

    pub(super) async fn answer_first_checks(&mut self, reply: oneshot::Sender<FirstChecks>) {
        if let Some(watch) = &mut self.watches.version {
            watch.asked_at = Some(Instant::now());
        }
        self.update_examined().await;
        let Some(mut watch) = self.watches.version.take() else {
            let _ = reply.send(FirstChecks::Passed);
            return;
        };
        let verdict = self.first_checks(&mut watch);
        self.watches.version = Some(watch);
        tokio::spawn(async move { drop(reply.send(verdict.await)) });
    }

    pub(super) async fn answer_reload_checks(&mut self, reply: oneshot::Sender<ReloadChecks>) {
        if let Some(watch) = &mut self.watches.reload {
            watch.asked_at = Some(Instant::now());
        }
        self.update_examined().await;
        let Some(mut watch) = self.watches.reload.take() else {
            let _ = reply.send(ReloadChecks::default());
            return;
        };
        let verdict = self.first_checks(&mut watch);
        let checker = self.realservers.checks().checker.clone();
        let targets = Arc::clone(&watch.targets);
        let Watch { since, has_new_text, .. } = watch;
        self.watches.reload = Some(watch);
        tokio::spawn(async move {
            let mut checks = ReloadChecks::read(&checker, &targets, since).await;
            checks.file_changed = has_new_text;
            checks.add(verdict.await);
            drop(reply.send(checks));
        });
    }

    fn first_checks(&self, watch: &mut Watch) -> impl Future<Output = FirstChecks> + use<> {
        let health = self.realservers.health();
        let mut verdict = FirstChecks::Passed;
        let mut is_moving = false;
        if let Some(member) = &self.cluster
            && let Some(me) = member.me
        {
            let report = Arc::clone(&member.handle.report.borrow());
            is_moving = watch.is_failing_over(&report.view, member.me);
            if !watch.vips.is_empty() || !watch.moved_services.is_empty() {
                let kernel = self.reconciler.observed();
                let verdicts = self.realservers.checks().vip_results(&self.config, health).verdicts(now());
                let state = member.cluster_state();
                let surroundings = Surroundings {
                    view: state.view(),
                    me,
                    kernel,
                    verdicts: &verdicts,
                    absent: &absent_addresses(&self.config, &state, me, kernel),
                    awaits_placement: watch.since.elapsed() < watch.placement_timeout,
                };
                verdict = watch.check_addresses(&surroundings);
            }
        }
        // While `lvsd doctor` runs, the checks through VIPs do not follow changes.
        let awaits_doctor = self.examination.is_some() && !watch.examined.is_empty();
        if is_moving || awaits_doctor {
            verdict = verdict.and(FirstChecks::Running);
        }

        // A move interrupts the checks through the VIP.
        if is_moving {
            watch.path_tests = PathTests::default();
        }
        watch.path_tests.receive_verdicts();
        let mut forwarded_services = Vec::new();
        for service in &self.config.services {
            for risks in watch.services.get(&service.name).into_iter().flatten() {
                let mut ids =
                    service.ids.iter().filter(|id| risks.family.is_none_or(|family| id.family() == family));
                if ids.all(|id| self.forwarding_role(*id) == ForwardingRole::Standby) {
                    continue;
                }
                let mut forwarded = ForwardedService::new(service, risks.clone(), health, watch.since);
                if !is_moving {
                    forwarded.include_paths(
                        service,
                        health,
                        self.realservers.path_monitors(),
                        &mut watch.path_tests,
                    );
                }
                forwarded_services.push(forwarded);
            }
        }
        watch.path_tests.start_requested(Arc::clone(self.reconciler.observed()));

        let checker = self.realservers.checks().checker.clone();
        async move {
            for service in forwarded_services {
                verdict = verdict.and(service.first_checks(&checker).await);
            }
            verdict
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
