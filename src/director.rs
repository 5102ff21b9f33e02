//! The event loop that connects health checks, the kernel, alerts and the cluster.
//!
//! Each component owns its state. Only the director sees several of them, and it handles one event at a time.

mod alerts;
mod cluster;
mod discovery;
mod doctor;
mod health;
mod loading;
mod overrides;
mod paths;
mod plan;
mod reload;
mod request;
mod routes;
mod status;
mod storage;
pub(crate) mod vip_programs;

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Instant;

use anyhow::anyhow;
use failover::NotReady;
use failover::core::LocalStatus;
use healthcheck::HealthChange;
use ipvs::ServiceId;
use jiff::Timestamp;
use tokio::sync::{mpsc, watch};

use crate::alert::Alerts;
use crate::cluster::{self as cluster_thread, ClusterEvent};
use crate::config::Config;
use crate::kernel::nat::{NatEvent, RulesThread};
use crate::kernel::{self, Counters, KernelState};
use crate::realservers::checks::Checks;
use crate::realservers::discovery::{Discovery, Lookup};
use crate::realservers::health::{HealthTracker, Key, PathMonitors};
use crate::realservers::overrides::Overrides;
use crate::reconcile::Reconciler;
use crate::reconcile::routed_vips::RoutedVips;
use crate::reconcile::state::Store;
use crate::status::build::ProblemStarts;
use crate::status::{ActiveConfig, Diagnosis, Status};
use crate::support::events::{Cause, Events};
use crate::support::watchdog::{Component, IDLE_REPORT_INTERVAL, Liveness, REPORT_INTERVAL};

pub use cluster::cib::CibSession;
pub use cluster::handover_timeout;
pub use overrides::OverrideCommand;
pub use plan::{Current, Preview, ReloadPlan, plan};
pub use request::{MoveTarget, Request, RequestError};

use cluster::{ClusterMember, NextEvent};
use discovery::{LookupWarnings, RejectedLookups};
use loading::{Job, Jobs, Step};
use vip_programs::VipPrograms;

/// What a director is made of.
pub struct DirectorParts {
    pub store: Store,
    pub kernel: kernel::Handle,
    pub events: Events,
    pub checks: Checks,
    pub nat: RulesThread,
    /// `None` without a cluster.
    pub cluster: Option<cluster_thread::Handle>,
    pub liveness: Liveness,
    /// The name of this node.
    pub node: String,
    /// Whether to take over services and addresses of the configuration that others have added.
    pub adopt: bool,
}

/// What the director waits for.
enum Wakeup {
    Request(Request),
    Health(Vec<HealthChange<Key>>),
    Lookup(Lookup),
    Loading(Job, Step),
    /// `None` if the cluster thread has ended.
    Cluster(Option<NextEvent>),
    Nat(NatEvent),
    Drift,
    Examined(Option<Diagnosis>),
    Timeout,
    ThreadEnd(&'static str),
    /// Overrides, readiness, routed VIPs or programs need new decisions, with which each round begins.
    Update,
}

pub struct Director {
    /// The active configuration.
    config: Config,
    file: ActiveConfig,
    /// When and why the latest version of the file was rejected.
    rejected: Option<(Timestamp, String)>,
    jobs: Jobs,
    discovery: Discovery,
    rejected_lookups: RejectedLookups,
    lookup_warnings: LookupWarnings,
    /// The warnings about checks through VIPs that have no slot.
    path_limits: Vec<String>,
    /// Those of this director and of its cluster that have not ended.
    overrides: Overrides,
    health: HealthTracker,
    checks: Checks,
    /// Those that `checks` has.
    path_monitors: PathMonitors,
    examination: Option<doctor::Running>,
    reconciler: Reconciler,
    routed_vips: RoutedVips,
    alerts: Alerts,
    /// Dropped before `nat`, which then removes the NAT rules of this node's VIPs.
    cluster: Option<ClusterMember>,
    vip_programs: VipPrograms,
    nat: RulesThread,
    status: watch::Sender<Arc<Status>>,
    problem_starts: ProblemStarts,
    /// What the status shows of the kernel.
    shown: (Weak<KernelState>, Weak<Counters>),
    store: Arc<Store>,
    /// Those of `store` for which there is an event.
    failing_files: Vec<&'static str>,
    events: Events,
    liveness: Liveness,
    node: String,
    adopt: bool,
}

impl Director {
    /// Puts `config` into force. If that fails, the kernel is left as it was.
    pub async fn start(config: Config, parts: DirectorParts) -> Result<Self, RequestError> {
        let mut director = Self::new(parts)?;
        let is_witness = director.cluster.as_ref().is_some_and(|member| member.handle.witness);
        let config = if is_witness { config.for_witness() } else { config };
        let is_known =
            |ids: &[ServiceId], endpoint| director.reconciler.state().has_realserver(ids, endpoint);
        director.health.restore(&director.store.health(), &config, is_known, Instant::now());
        if let Some(member) = &mut director.cluster {
            member.read_overrides();
        }
        let warnings = config.warnings();
        director.replace_config(config, warnings, false, Cause::Start).await?;
        director.reconciler.watch(director.liveness.clone())?;
        if let Some(member) = &mut director.cluster {
            member.start(&director.config);
        }
        director.update_routes();
        director.report_readiness();
        // If the director is busy, requests for its status get the last one.
        director.publish_status().await;
        Ok(director)
    }

    fn new(parts: DirectorParts) -> Result<Self, RequestError> {
        let DirectorParts { store, kernel, events, checks, nat, cluster, liveness, node, adopt } = parts;
        let store = Arc::new(store);
        let calls = cluster.as_ref().map(|handle| handle.sync.calls.clone()).unwrap_or_default();
        let unknown = Status::empty(node.clone(), &Config::default(), Timestamp::now());
        Ok(Self {
            config: Config::default(),
            file: unknown.config.clone(),
            rejected: None,
            jobs: Jobs::default(),
            discovery: Discovery::default(),
            rejected_lookups: RejectedLookups::new(),
            lookup_warnings: LookupWarnings::new(),
            path_limits: Vec::new(),
            overrides: Overrides::default(),
            health: HealthTracker::default(),
            checks,
            path_monitors: PathMonitors::new(),
            examination: None,
            reconciler: Reconciler::new(kernel, nat.rules.clone(), Arc::clone(&store), events.clone())?,
            routed_vips: RoutedVips::default(),
            nat,
            alerts: Alerts::new(&node, events.clone()).with_calls(calls),
            cluster: cluster.map(|handle| ClusterMember::new(handle, &node, events.clone())),
            vip_programs: VipPrograms::new(events.clone()),
            status: watch::Sender::new(Arc::new(unknown)),
            problem_starts: ProblemStarts::default(),
            shown: Default::default(),
            store,
            failing_files: Vec::new(),
            events,
            liveness,
            node,
            adopt,
        })
    }

    /// The status, whenever it is published.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Arc<Status>> {
        self.status.subscribe()
    }

    /// Handles events until a request ends it or one of its threads ends.
    pub async fn run(mut self, mut requests: mpsc::Receiver<Request>) -> anyhow::Result<()> {
        loop {
            self.liveness.report(Component::Director);
            self.update_overrides();
            self.update_paths().await;
            self.update_routes();
            self.report_readiness();
            self.report_storage();
            // The time of the work and that of the wait must not add up.
            self.liveness.report(Component::Director);
            let wakeup = self.wait(&mut requests).await;
            self.liveness.report(Component::Director);
            match wakeup {
                Wakeup::Request(request) => {
                    if let ControlFlow::Break(result) = Box::pin(self.on_request(request)).await {
                        return result;
                    }
                }
                Wakeup::Health(changes) => self.on_health_changes(&changes),
                Wakeup::Lookup(lookup) => self.on_lookup(lookup),
                Wakeup::Loading(job, step) => Box::pin(self.on_step(job, step)).await,
                Wakeup::Cluster(Some(NextEvent::Cluster(event))) => self.on_cluster_event(event),
                Wakeup::Cluster(Some(NextEvent::ChecksRenewed)) => self.on_checks_renewed(),
                Wakeup::Cluster(Some(NextEvent::Override(command))) => self.finish_override(*command),
                Wakeup::Cluster(None) => return Err(self.on_cluster_end()),
                Wakeup::Nat(event) => event.record(&self.events),
                Wakeup::Drift => self.reconciler.on_change(&self.config, self.health.decisions()),
                Wakeup::Examined(diagnosis) => Box::pin(self.finish_examination(diagnosis)).await,
                Wakeup::Timeout => self.on_timeout(Instant::now()).await,
                Wakeup::ThreadEnd(name) => return Err(self.on_thread_end(name).await),
                Wakeup::Update | Wakeup::Cluster(Some(NextEvent::PeerReport)) => {}
            }
        }
    }

    async fn wait(&mut self, requests: &mut mpsc::Receiver<Request>) -> Wakeup {
        // A member of a cluster compares its realservers with those of the others in each round.
        let latest =
            Instant::now() + if self.cluster.is_some() { REPORT_INTERVAL } else { IDLE_REPORT_INTERVAL };
        let timeout = self.next_timeout().map_or(latest, |timeout| timeout.min(latest));
        let recovery_change = cluster::recovery_change(self.cluster.as_ref());
        let routes_change = cluster::routes_change(self.cluster.as_ref());
        tokio::select! {
            // Without anybody who could send requests, there is nothing left to do.
            request = requests.recv() => Wakeup::Request(request.unwrap_or(Request::Stop)),
            changes = self.checks.changes.recv() => changes.map_or(Wakeup::ThreadEnd("checks"), Wakeup::Health),
            // A job may change what a result is compared with.
            lookup = self.discovery.next(), if self.jobs.is_idle() => Wakeup::Lookup(lookup),
            (job, step) = self.jobs.next() => Wakeup::Loading(job, step),
            event = cluster::next_event(&mut self.cluster) => Wakeup::Cluster(event),
            diagnosis = doctor::end(&mut self.examination) => Wakeup::Examined(diagnosis),
            () = recovery_change => Wakeup::Update,
            () = routes_change => Wakeup::Update,
            () = self.vip_programs.next_end() => Wakeup::Update,
            event = self.nat.events.recv() => event.map_or(Wakeup::ThreadEnd("rules"), Wakeup::Nat),
            runs = self.reconciler.changed() => if runs { Wakeup::Drift } else { Wakeup::ThreadEnd("kernel") },
            () = tokio::time::sleep_until(timeout.into()) => Wakeup::Timeout,
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let save = (!self.config.services.is_empty()).then(|| self.checks.next_save());
        let timeouts = [
            self.reconciler.next_timeout(),
            self.health.next_timeout(),
            self.routed_vips.next_timeout(),
            self.next_override_end(),
            save,
            self.alerts.next_timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    async fn on_timeout(&mut self, now: Instant) {
        if self.checks.next_save() <= now {
            self.save_health();
        }
        if self.alerts.next_timeout().is_some_and(|due| due <= now) {
            self.check_alerts(now).await;
        }
        Box::pin(self.clean_up_examination()).await;
        self.on_health_timeout(now);
        self.reconciler.on_timeout(now, &self.config, self.health.decisions());
    }

    /// Tells the cluster whether this director can take VIPs over.
    fn report_readiness(&mut self) {
        let routed_vips = self.routed_vips_report();
        if let Some(member) = &mut self.cluster {
            let (connectivity, unchecked) = self.health.connectivity(self.config.cluster.as_ref());
            let not_ready = self.reconciler.error().map(|_| NotReady::Ipvs).or(unchecked);
            let status = LocalStatus { not_ready, connectivity, routed_vips, ..LocalStatus::default() };
            member.report_readiness(status, &self.checks);
            member.report_to_peers(&self.config, &self.health, &self.reconciler);
        }
    }

    /// All checks have been repeated since this director returned to the cluster.
    fn on_checks_renewed(&mut self) {
        // They were sent before.
        while let Ok(changes) = self.checks.changes.try_recv() {
            self.on_health_changes(&changes);
        }
        if let Some(member) = &mut self.cluster {
            member.finish_renewal();
        }
    }

    fn on_cluster_event(&mut self, event: ClusterEvent) {
        if let Some(member) = &mut self.cluster {
            member.on_event(event);
        }
    }

    /// Gives all VIPs to other directors. Everything else stays in the kernel for the next start.
    async fn hand_over(&mut self) {
        self.save_health();
        self.reconciler.discard_plan();
        self.leave(false).await;
        if let Err(error) = self.reconciler.forget_cluster_addresses() {
            tracing::warn!(%error, "the next start removes the addresses of the cluster's vips again");
        }
    }

    /// Handles the unexpected end of a thread. Only a panic ends it, whose message is on standard error.
    async fn on_thread_end(&mut self, name: &str) -> anyhow::Error {
        self.hand_over().await;
        anyhow!("the thread {name:?} ended unexpectedly, so this director exits")
    }

    /// Handles the unexpected end of the cluster thread, which has removed the addresses of all VIPs.
    fn on_cluster_end(&mut self) -> anyhow::Error {
        self.save_health();
        self.cluster.take().map_or_else(|| anyhow!("there is no cluster"), ClusterMember::failure)
    }
}

#[cfg(test)]
mod tests;
