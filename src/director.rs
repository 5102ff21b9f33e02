//! The event loop that connects health checks, the kernel, alerts and the cluster.
//!
//! [`Director`] runs in the thread `director`. It waits for one event, passes it to the component that owns the affected state, and then
//! lets the other components follow. Nothing else changes between a decision and its execution. Files and name services are left to other
//! threads; netlink requests block this thread.
//!
//! | component | owns |
//! |---|---|
//! | `ConfigLoader` | the queue of loads, and the lookups of realservers |
//! | `Realservers` | checks, health and overrides |
//! | [`Reconciler`] | the desired and the observed state of the kernel |
//! | `ClusterMember` | the queues to the cluster thread and to the peers |
//! | [`RoutedVips`], `VipPrograms`, [`Alerts`] | what is advertised, which programs have run, and who was notified |
//! | [`Faults`] | the lasting faults that the components state |
//! | `StatusPublisher` | the latest status, which no decision about traffic reads |

mod address_transfers;
mod alerts;
mod candidate;
mod cluster;
mod command;
mod connections;
mod discovery;
mod doctor;
mod error;
mod failed_checks;
mod first_checks;
mod loading;
mod names;
mod overrides;
mod owner_monitors;
mod page;
mod plan;
mod prediction;
mod realservers;
mod reload;
mod request;
mod routes;
mod status;
mod storage;
mod usage;
pub(crate) mod vip_programs;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use anyhow::anyhow;
use failover::core::{LocalStatus, Shutdown};
use failover::{Coverage, NotReady};
use healthcheck::HealthChange;
use tokio::sync::{mpsc, watch};

use crate::alert::Alerts;
use crate::cluster::{self as cluster_thread};
use crate::config::Config;
use crate::kernel::nat::{NatEvent, RulesThread};
use crate::kernel::{self};
use crate::realservers::checks::Checks;
use crate::realservers::health::Key;
use crate::reconcile::Reconciler;
use crate::reconcile::routed_vips::RoutedVips;
use crate::reconcile::state::Store;
use crate::status::{Diagnosis, Status};
use crate::support::events::{Cause, Events};
use crate::support::faults::{FaultKind, Faults};
use crate::support::watchdog::{Component, IDLE_REPORT_INTERVAL, REPORT_INTERVAL, Watchdog};

pub use candidate::{ActiveFile, Admit, Candidate, Running};
pub use cluster::cib::CibSession;
pub use command::{MoveTarget, Overridden, Prediction};
pub use connections::{ConnectionNames, NamedDestination};
pub use error::RequestError;
pub use failed_checks::FailedCheck;
pub use first_checks::{FirstChecks, Forecast, ReloadChecks};
pub use loading::{Activated, LoadKind, RolloutProblem, RolloutStatus};
pub use overrides::OverrideCommand;
pub use page::PageSettings;
pub use plan::{Applied, Current, Preview, ReloadPlan, Removal, plan};
pub use prediction::OperatorCommand;
pub use request::{ConfigRequest, Request};
pub use usage::RealserverQuery;

use candidate::Loaded;
use cluster::{ClusterMember, NextEvent};
use first_checks::Watches;
use loading::{ConfigLoader, Job, Step};
use owner_monitors::OwnerMonitors;
use realservers::Realservers;
use status::StatusPublisher;
use storage::Storage;
use vip_programs::VipPrograms;

/// The components and options with which the daemon starts a director.
pub struct DirectorParts {
    pub store: Store,
    pub kernel: kernel::Handle,
    pub events: Events,
    pub checks: Checks,
    pub nat: RulesThread,
    /// The handle of the cluster thread. `None` without a cluster.
    pub cluster: Option<cluster_thread::Handle>,
    pub watchdog: Watchdog,
    /// The name of this node.
    pub node: String,
    /// Whether to take over services and addresses of the configuration that other programs have added.
    pub adopt: bool,
}

/// An event that wakes the director's event loop.
enum Wakeup {
    Request(Request),
    Health(Vec<HealthChange<Key>>),
    Loading(Job, Step),
    /// An event from the cluster, or `None` if the cluster thread has ended.
    Cluster(Option<NextEvent>),
    Nat(NatEvent),
    Drift,
    Examined(Option<Diagnosis>),
    Timeout,
    ThreadEnd(&'static str),
    /// Only wakes the event loop, whose every iteration begins by re-evaluating overrides, readiness, routed VIPs and VIP programs.
    Update,
}

pub struct Director {
    /// The active configuration. A reload replaces it as a whole.
    config: Config,
    loader: ConfigLoader,
    /// What the last version and the last reload have changed.
    watches: Watches,
    realservers: Realservers,
    examination: Option<doctor::Running>,
    reconciler: Reconciler,
    routed_vips: RoutedVips,
    alerts: Alerts,
    /// This director's cluster membership. Must be dropped before `nat`, which then removes the NAT rules of this node's VIPs.
    cluster: Option<ClusterMember>,
    vip_programs: VipPrograms,
    owner_monitors: OwnerMonitors,
    nat: RulesThread,
    status: StatusPublisher,
    page: page::Page,
    storage: Storage,
    events: Events,
    faults: Faults,
    watchdog: Watchdog,
    node: String,
}

impl Director {
    /// Starts the director and applies `config`. If that fails, the kernel is left as it was.
    pub async fn start(config: Config, parts: DirectorParts) -> Result<Self, RequestError> {
        let DirectorParts { store, kernel, events, checks, nat, cluster, watchdog, node, adopt } = parts;
        let config =
            if cluster.as_ref().is_some_and(|handle| handle.witness) { config.for_witness() } else { config };
        let store = Arc::new(store);
        let calls = cluster.as_ref().map_or_default(|handle| handle.sync.calls.clone());
        let faults = Faults::new(events.clone());
        let reconciler =
            Reconciler::new(kernel, nat.rules.clone(), Arc::clone(&store), events.clone(), faults.clone())?;
        let mut director = Self {
            config: Config::default(),
            loader: ConfigLoader::new(
                node.clone(),
                store.directory().to_owned(),
                adopt,
                events.clone(),
                faults.clone(),
            ),
            realservers: Realservers::new(&config, checks, &store, reconciler.state(), events.clone()),
            watches: Watches::default(),
            examination: None,
            reconciler,
            routed_vips: RoutedVips::default(),
            alerts: alerts::new(&node, events.clone(), calls, Arc::clone(&store)),
            cluster: cluster.map(|handle| ClusterMember::new(handle, &node, events.clone())),
            vip_programs: VipPrograms::new(faults.clone()),
            owner_monitors: OwnerMonitors::new(events.clone()),
            nat,
            status: StatusPublisher::new(node.clone()),
            page: page::Page::default(),
            storage: Storage::new(store),
            events,
            faults,
            watchdog,
            node,
        };
        if let Some(member) = &mut director.cluster {
            member.read_overrides();
            member.postpone_forwarding(&config, &mut director.reconciler);
            director.reconciler.set_mirror(member.handle.sync.mirror.clone());
        }

        let mut loaded = Box::new(Loaded::at_start(config));
        Box::pin(director.replace_config(&mut loaded, Removal::Drain, Cause::Start)).await?;
        director.reconciler.watch(director.watchdog.clone())?;
        if let Some(member) = &mut director.cluster {
            member.start(&director.config);
        }
        director.update_routes();
        director.report_to_cluster();
        // The API needs a first status, which it serves while the director is busy.
        director.publish_status().await;
        Ok(director)
    }

    /// Subscribes to the status snapshots that the director publishes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Arc<Status>> {
        self.status.subscribe()
    }

    /// Subscribes to `[status]` of the active configuration.
    #[must_use]
    pub fn page_settings(&self) -> watch::Receiver<Option<PageSettings>> {
        self.page.subscribe()
    }

    /// Handles events until a request stops the director, or a thread of a component ends.
    pub async fn run(mut self, mut requests: mpsc::Receiver<Request>) -> anyhow::Result<()> {
        loop {
            self.watchdog.report(Component::Director);
            self.propagate().await;
            // Feed the watchdog again, or a slow round plus an idle wait looks like a hang.
            self.watchdog.report(Component::Director);
            let wakeup = self.wait(&mut requests).await;
            self.watchdog.report(Component::Director);
            self.expire_routes();
            match wakeup {
                Wakeup::Request(request) => {
                    if let ControlFlow::Break(result) = Box::pin(self.on_request(request)).await {
                        return result;
                    }
                }
                Wakeup::Health(changes) => {
                    self.realservers.on_health_changes(&self.config, &mut self.reconciler, &changes)
                }
                Wakeup::Loading(job, step) => Box::pin(self.on_step(job, step)).await,
                Wakeup::Cluster(Some(event)) => self.on_cluster_event(event),
                Wakeup::Cluster(None) => {
                    // The cluster thread has already removed the addresses of all VIPs.
                    self.realservers.save_health(&self.storage.store);
                    return Err(self
                        .cluster
                        .take()
                        .map_or_else(|| anyhow!("there is no cluster"), ClusterMember::failure));
                }
                Wakeup::Nat(event) => event.record(&self.events, &self.faults),
                Wakeup::Drift => {
                    self.reconciler.on_change(&self.config, self.realservers.health().decisions())
                }
                Wakeup::Examined(diagnosis) => Box::pin(self.finish_examination(diagnosis)).await,
                Wakeup::Timeout => self.on_timeout(Instant::now()).await,
                Wakeup::ThreadEnd(name) => {
                    // Only a panic ends a thread. Its message is on standard error.
                    self.hand_over(Shutdown::Unknown).await;
                    return Err(anyhow!("the thread {name:?} ended unexpectedly, so this director exits"));
                }
                Wakeup::Update => {}
            }
            self.apply_queued_checks();
        }
    }

    /// Applies waiting check results between two steps that can be slow, so that a failed realserver waits for only one of them.
    fn apply_queued_checks(&mut self) {
        self.expire_routes();
        self.realservers.apply_queued(&self.config, &mut self.reconciler);
    }

    /// Updates all components after the last event, in the order of their dependencies: overrides and via-VIP checks decide which
    /// realservers serve, routed VIPs depend on these realservers, and the cluster is told about both.
    async fn propagate(&mut self) {
        self.loader.follow_interfaces(&self.config, self.reconciler.observed());
        self.update_overrides(false);
        if let Some(member) = &mut self.cluster {
            member.allow_forwarding_when_due(&mut self.reconciler);
            if let Some(outage) = self.realservers.take_ended_outage() {
                member.announce_after(outage, &self.config);
            }
            let reports = member.peer_reports.borrow().clone();
            self.realservers.follow_peers(&self.config, &mut self.reconciler, &reports);
            self.reconciler.follow_shared_drains(reports.values().flat_map(|report| report.drains.iter()));
        }
        // While `lvsd doctor` runs, the reconciler also lists the doctor's probes, which must not become regular checks.
        if self.examination.is_none() && self.reconciler.has_new_paths() {
            self.realservers.follow_paths(&self.config, &mut self.reconciler).await;
        }
        let peers = self.cluster.as_ref().and_then(|member| member.peers(&self.config));
        self.realservers.compare_checks(&self.config, &mut self.reconciler, peers).await;
        self.update_routes();
        self.report_to_cluster();
        self.collect_faults();
        self.schedule_status();
    }

    /// States the faults of the components that run in other threads. The components of this thread state their own.
    fn collect_faults(&self) {
        let failures = self.storage.store.failures().map(|(name, error)| (name.into(), error.to_string()));
        self.faults.replace(FaultKind::Storage, failures, "disk");
        self.nat.report_fault(&self.faults);
        if let Some(member) = &self.cluster {
            member.report_faults(&self.faults);
        }
    }

    async fn wait(&mut self, requests: &mut mpsc::Receiver<Request>) -> Wakeup {
        // Wake more often in a cluster: each iteration of the event loop compares this director's realservers with those of its peers.
        let interval = if self.cluster.is_some() { REPORT_INTERVAL } else { IDLE_REPORT_INTERVAL };
        let latest = Instant::now() + interval;
        let timeout = self.next_timeout().map_or(latest, |timeout| timeout.min(latest));
        let recovery_change = cluster::recovery_change(self.cluster.as_ref());
        let routes_change = cluster::routes_change(self.cluster.as_ref());
        tokio::select! {
            // The request queue closes when the API has ended.
            request = requests.recv() => Wakeup::Request(request.unwrap_or(Request::Stop(Shutdown::Unknown))),
            changes = self.realservers.next_changes() => changes.map_or(Wakeup::ThreadEnd("checks"), Wakeup::Health),
            (job, step) = self.loader.next(&self.config) => Wakeup::Loading(job, step),
            event = cluster::next_event(&mut self.cluster) => Wakeup::Cluster(event),
            diagnosis = doctor::end(&mut self.examination) => Wakeup::Examined(diagnosis),
            () = recovery_change => Wakeup::Update,
            () = routes_change => Wakeup::Update,
            () = self.vip_programs.next_end() => Wakeup::Update,
            event = self.nat.events.recv() => event.map_or(Wakeup::ThreadEnd("rules"), Wakeup::Nat),
            has_drift = self.reconciler.changed() => match has_drift {
                Some(true) => Wakeup::Drift,
                Some(false) => Wakeup::Update,
                None => Wakeup::ThreadEnd("kernel"),
            },
            () = tokio::time::sleep_until(timeout.into()) => Wakeup::Timeout,
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let timeouts = [
            self.reconciler.next_timeout(),
            self.realservers.health().next_timeout(),
            self.realservers.peers().next_timeout(),
            self.realservers.next_override_end(),
            (!self.config.services.is_empty()).then(|| self.realservers.next_save()),
            self.routed_vips.next_timeout(),
            self.vip_programs.next_timeout(Instant::now()),
            self.alerts.next_timeout(),
            self.status.next_timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    async fn on_timeout(&mut self, now: Instant) {
        if self.realservers.next_save() <= now {
            self.realservers.save_health(&self.storage.store);
            self.apply_queued_checks();
        }
        if self.alerts.next_timeout().is_some_and(|due| due <= now) {
            self.sample_for_alerts(now).await;
        }
        Box::pin(self.update_examined()).await;
        self.realservers.on_health_timeout(&self.config, &mut self.reconciler, now);
        self.reconciler.on_timeout(now, &self.config, self.realservers.health().decisions());
        if self.status.next_timeout().is_some_and(|due| due <= now) {
            self.apply_queued_checks();
            Box::pin(self.refresh_status()).await;
        }
    }

    /// Tells the cluster thread whether this director can take VIPs over, and sends the peer report.
    fn report_to_cluster(&mut self) {
        let routed_vips = self.routing().report(&self.routed_vips);
        let Some(member) = &mut self.cluster else { return };
        let health = self.realservers.health();
        let (connectivity, unchecked) = health.connectivity(self.config.cluster.as_ref());
        let outdated = self.loader.rollout.is_behind.then_some(NotReady::Config);
        let not_ready = self.reconciler.has_error().then_some(NotReady::Ipvs).or(unchecked).or(outdated);
        let missing_drains = member.missing_drains(&self.config, &self.reconciler);
        let mut coverage = self.realservers.peers().coverage(&self.config, health, &missing_drains);
        coverage.retain(|of_vip| *of_vip != Coverage::without_deficits(of_vip.vip, connectivity.realservers));
        let reachability = self.vip_programs.assignments(Instant::now());
        let status = LocalStatus {
            not_ready,
            connectivity,
            routed_vips,
            coverage,
            reachability,
            ..LocalStatus::default()
        };

        let mut results = self.realservers.checks().vip_results(&self.config, health);
        self.owner_monitors.apply(&mut results, &self.config.vips, member, &self.vip_programs);
        member.report_monitors(results);
        member.report_readiness(status, self.realservers.checks());
        member.report_to_peers(
            &self.config,
            health,
            self.realservers.peers(),
            &self.reconciler,
            self.alerts.has_settled(),
        );
    }

    fn on_cluster_event(&mut self, event: NextEvent) {
        let Some(member) = &mut self.cluster else { return };
        match event {
            NextEvent::Cluster(event) => member.on_event(event),
            NextEvent::ChecksRenewed => {
                // Apply the queued check results first, or this director reports "ready" with stale health.
                self.realservers.drain_changes(&self.config, &mut self.reconciler);
                member.finish_renewal();
            }
            NextEvent::Override(command) => self.finish_override(*command),
            NextEvent::UsageCall(call) => self.answer_usage_call(*call),
            NextEvent::PeerReport => {}
        }
    }

    /// Gives the VIPs to other directors. Everything else stays in the kernel for the next start.
    async fn hand_over(&mut self, shutdown: Shutdown) {
        self.realservers.save_health(&self.storage.store);
        self.reconciler.discard_plan();
        self.leave(shutdown, false).await;
        if let Err(error) = self.reconciler.forget_cluster_addresses() {
            tracing::warn!(%error, "the next start removes the addresses of the cluster's VIPs again");
        }
    }
}

#[cfg(test)]
mod tests;
