//! Keeps the kernel in the state that the configuration and the health of realservers require.
//!
//! `Reconciler` runs in the director's thread. `desired` derives the `Desired` state, and `plan` compares it with the last observed
//! `KernelState`. The reconciler applies the difference, and retries failed changes after a second. The same comparison repairs changes by
//! other programs (drift), which the `kernel` thread reports. After a change of health, only the affected services are compared.
//!
//! lvsd changes only what it owns, which the state file lists (`state`). An address is added last and removed first, so that no packet
//! arrives before the kernel can forward it. The `cluster` module, not this one, moves a cluster's VIPs between directors.
//!
//! A reload is a transaction. Its `Plan` is computed from copies of the current state, and what lvsd will own is saved first. `apply` then
//! changes the kernel in this order: sysctls, removed addresses, the IPVS table, NAT rules, added addresses. If a step fails, the earlier
//! steps are undone, and the former configuration stays active.
//!
//! A realserver that has left the configuration is *retiring* while it serves in place of realservers that do not serve yet. After that it
//! is *draining*: quiesced until its last connection ends or `drain_timeout` has passed.
//!
//! - `expiry` ends the connections of dead and deleted realservers.
//! - `forwarding` keeps forwarding off for a moment after a boot.
//! - `local_node` prepares a director that is also a realserver.
//! - `neighbours` announces and defends the addresses of a standalone director.
//! - `paths` looks up the routes to realservers, and `path_checks` sets up checks through VIPs.
//! - `routed_vips` decides which routed VIPs this director advertises.
//! - `shared_drains` drains the realservers that the owner of a VIP drains.
//! - `sources` keeps the source NAT and the marks of draining services.
//! - `vip_routes` keeps the routes and policy rules of the VIPs that are on this director, and `route_effects` judges them.
//! - `release` removes everything that lvsd owns.

mod apply;
mod assignment;
mod describe;
pub mod desired;
mod events;
mod expiry;
mod forwarding;
mod local_node;
mod neighbours;
pub mod path_checks;
pub mod paths;
mod plan;
mod release;
pub mod route_effects;
pub mod routed_vips;
mod shared_drains;
mod sources;
pub mod state;
mod vip_routes;
mod vip_routing;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Config, Name, VirtualService};
use failover::{BootTime, FormatLevel};
use ipvs::{Endpoint, ServiceId};
use kernel::nat::{RuleSet, Rules};
use kernel::neighbour::conflicts::Conflicts;
use kernel::neighbour::watch::AddressWatch;
use kernel::{
    ADVERTISED_LIFETIME, Counters, Failure, Host, KernelChange, KernelError, KernelState, Routes, Sysctl,
};
use support::events::{Cause, Events, Kind};
use support::faults::{FaultKind, Faults};
use support::watchdog::Watchdog;

use crate::realservers::health::{Decisions, PathMonitors};
use crate::realservers::overrides::Overrides;
use crate::realservers::overrides::bindings::Binding;
use state::{Found, State, Store, StoreError};

use desired::{Desired, desired, sysctls};
use expiry::Expiry;
use local_node::LocalNode;
use path_checks::Hops;
use paths::{Paths, RoutingProblem};
use vip_routes::VipRoutes;

pub use apply::ApplyError;
pub use describe::summary;
pub use plan::{Plan, conflicts, services_with_retiring};
pub use release::ReleaseError;
pub use sources::plan_rules;

/// How often the connections of draining realservers are counted.
pub const DRAIN_CHECK: Duration = Duration::from_millis(500);
/// The time between a failure to read or change the kernel and the next attempt.
pub const RETRY: Duration = Duration::from_secs(1);
/// The time between two renewals of the address lifetimes of advertised VIPs.
const RENEWAL: Duration = Duration::from_secs(ADVERTISED_LIFETIME as u64 / 3);
/// The maximum number of plans to try while other programs concurrently change the same kernel objects.
pub const ATTEMPTS: usize = 3;

/// Owns everything that lvsd knows about the kernel, and makes all changes except the addresses of a cluster's VIPs.
pub struct Reconciler {
    kernel: kernel::Handle,
    nat: Rules,
    store: Arc<Store>,
    events: Events,
    faults: Faults,
    /// The kernel objects that lvsd owns, as listed in the state file.
    state: State,
    /// The owned kernel objects as already saved for a pending reload. `state` applies until that reload succeeds.
    planned: Option<State>,
    desired: Desired,
    /// The NAT rules of the active configuration. `None` until a configuration is applied.
    rules: Option<RuleSet>,
    /// Whether the `rules` thread works on the rules of a reload that is not active yet.
    awaits_rules: bool,
    /// The services of that reload to which its rules will send clients. They are in `desired` already.
    early_services: Vec<ServiceId>,
    paths: Paths,
    /// Whether addresses, routes or other directors' addresses have changed since the monitors for checks through VIPs were last built.
    has_moved: bool,
    check_sources: Arc<BTreeSet<SocketAddr>>,
    /// The addresses at which other directors are realservers, see [`Self::add_directors`].
    directors: BTreeSet<IpAddr>,
    observed: Arc<KernelState>,
    /// The IPVS services that lvsd does not own.
    foreign: BTreeSet<ServiceId>,
    conflicts: Conflicts,
    address_watch: AddressWatch,
    expiry: Box<Expiry>,
    vip_routes: Box<VipRoutes>,
    is_forwarding_postponed: bool,
    tracking_since: Option<Instant>,
    next_drain_check: Option<Instant>,
    /// When the lifetimes of advertised addresses are next extended. `None` if no address is advertised.
    next_renewal: Option<Instant>,
    next_retry: Option<Instant>,
}

/// The kernel state and routes that a configuration depends on.
pub struct Observed {
    pub paths: Paths,
    pub kernel: Arc<KernelState>,
}

impl Observed {
    /// Reads the kernel state and routes that `config` depends on. From then on, the `kernel` thread also watches its sysctls.
    pub fn new(
        kernel: &kernel::Handle,
        config: &Config,
        examined: BTreeSet<Name>,
        state: &State,
    ) -> Result<Self, KernelError> {
        if config.needs_ipvs() || !state.services.is_empty() {
            kernel.lock().require_ipvs()?;
        }
        let observe = |paths: &Paths| {
            let sysctls = sysctls(config, paths).into_keys().chain(state.sysctls.keys().cloned());
            kernel.lock().observe(&sysctls.collect())
        };
        let mut paths = Paths::look_up(config, examined, |to| kernel.lock().routes(to))?;
        let mut observed = observe(&paths)?;

        // These depend on the kernel's state, and can need sysctls that the first reading has not covered.
        paths.local_node = LocalNode::default().next(config, &observed);
        paths.accept_ra =
            observed.sysctls.keys().filter(|sysctl| matches!(sysctl, Sysctl::AcceptRa(_))).cloned().collect();
        paths.has_unlisted_services = paths::has_unlisted_services(config, &observed);
        if paths.local_node.has_ipv4() || !paths.accept_ra.is_empty() || paths.has_unlisted_services {
            observed = observe(&paths)?;
        }

        let seemingly_idle = sources::seemingly_idle(config, state, &observed);
        // Only a listing can read a service that lvsd cannot represent. The plan repairs that service, and must not fail.
        if !seemingly_idle.is_empty()
            && let Ok(refreshed) = kernel.lock().refresh(&seemingly_idle)
        {
            observed = refreshed;
        }
        Ok(Self { paths, kernel: observed })
    }
}

impl Reconciler {
    pub fn new(
        kernel: kernel::Handle,
        nat: Rules,
        store: Arc<Store>,
        events: Events,
        faults: Faults,
    ) -> Result<Self, StoreError> {
        let state = match store.load()? {
            Found::State(state) => state,
            Found::Nothing => State::default(),
            Found::Damaged(aside) => {
                let what = format!(
                    "the state file was damaged, and is kept as {}; lvsd no longer manages the services \
                     and addresses that it created before",
                    aside.display()
                );
                events.record(Kind::StateError, "state", what, Cause::Start);
                State::default()
            }
        };
        Ok(Self {
            kernel,
            nat,
            store,
            events,
            faults,
            state,
            planned: None,
            desired: Desired::default(),
            rules: None,
            awaits_rules: false,
            early_services: Vec::new(),
            paths: Paths::default(),
            has_moved: false,
            check_sources: Arc::default(),
            directors: BTreeSet::new(),
            observed: Arc::default(),
            foreign: BTreeSet::new(),
            conflicts: Conflicts::default(),
            address_watch: AddressWatch::default(),
            expiry: Box::default(),
            vip_routes: Box::default(),
            is_forwarding_postponed: false,
            next_drain_check: None,
            next_renewal: None,
            next_retry: None,
            tracking_since: None,
        })
    }

    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The kernel's network state when it was last read.
    #[must_use]
    pub fn observed(&self) -> &Arc<KernelState> {
        &self.observed
    }

    /// The effects of lvsd's sysctls on the host and on other services.
    #[must_use]
    pub fn side_effects(&self) -> Vec<String> {
        self.desired.sysctls.iter().filter_map(|(sysctl, value)| sysctl.side_effect(value)).collect()
    }

    /// Whether IPVS can have connections at the VIPs of the active configuration.
    #[must_use]
    pub fn has_services(&self, config: &Config) -> bool {
        self.paths.has_services(config)
    }

    /// The other hosts that use the addresses of VIPs.
    #[must_use]
    pub fn conflicts(&self) -> &Conflicts {
        &self.conflicts
    }

    /// The addresses at which this director is a realserver by direct routing.
    #[must_use]
    pub fn own_servers(&self) -> &BTreeSet<IpAddr> {
        &self.paths.local_node.servers
    }

    /// Records the addresses at which other directors are realservers. They are never removed: a local node also serves without its daemon.
    pub fn add_directors<'a>(&mut self, addresses: impl Iterator<Item = &'a IpAddr>) {
        for address in addresses {
            let is_new = self.directors.insert(*address);
            self.has_moved |= is_new;
        }
    }

    /// The routing problems that keep clients from getting answers.
    #[must_use]
    pub fn routing_problems(&self) -> &[RoutingProblem] {
        &self.paths.routing_problems
    }

    /// The monitors for checks through VIPs, as far as this machine's addresses and routes allow such checks.
    pub fn path_monitors(&mut self, config: &Config) -> PathMonitors {
        self.has_moved = false;
        let monitors = path_checks::path_monitors(
            config,
            &self.paths.examined,
            &self.state.path_slots,
            &self.paths.hops,
            &self.observed,
            &self.directors,
        );
        let sources = path_checks::sources(
            config,
            &self.paths.examined,
            &self.state.path_slots,
            &self.paths.hops,
            &self.observed,
        );
        // The sources of former checks stay, since their flows outlive them. The number of marks limits the set.
        Arc::make_mut(&mut self.check_sources).extend(sources);
        monitors
    }

    /// The source addresses and ports that checks through VIPs can have used.
    #[must_use]
    pub fn check_sources(&self) -> Arc<BTreeSet<SocketAddr>> {
        Arc::clone(&self.check_sources)
    }

    /// Whether the monitors for checks through VIPs may have changed since the last call of [`Self::path_monitors`].
    #[must_use]
    pub fn has_new_paths(&self) -> bool {
        self.has_moved && !self.state.path_slots.is_empty()
    }

    /// The kernel settings that lvsd does not manage, for the interfaces that lead to clients and realservers.
    #[must_use]
    pub fn host(&self, config: &Config) -> Host {
        let of_vips = config.vips.iter().map(|vip| &vip.interface);
        self.kernel.lock().host(&of_vips.chain(&self.paths.egress).collect())
    }

    /// The interfaces that lead to the realservers that are checked through a VIP.
    #[must_use]
    pub fn hops(&self) -> &Hops {
        &self.paths.hops
    }

    /// The counters of the IPVS table.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        self.kernel.lock().counters()
    }

    #[must_use]
    pub fn counters_age(&self) -> Duration {
        self.kernel.lock().counters_age()
    }

    /// Reads a bounded part of the IPVS connection table. `between` can do urgent work after each connection.
    pub fn sample_connections(&mut self, mut between: impl FnMut(&mut Self)) -> kernel::ConnectionSample {
        let Some(timeouts) = self.kernel.lock().timeouts() else { return kernel::ConnectionSample::new() };
        let observed = Arc::clone(&self.observed);
        kernel::sample_connections(&observed, timeouts, || between(self))
    }

    /// Whether the kernel has refused the last change, or cannot be read.
    #[must_use]
    pub fn has_error(&self) -> bool {
        self.faults.has(FaultKind::Kernel)
    }

    /// Reads the kernel state and routes that a configuration depends on.
    pub fn observe(&self, config: &Config, examined: BTreeSet<Name>) -> Result<Observed, KernelError> {
        Observed::new(&self.kernel, config, examined, &self.state)
    }

    #[must_use]
    pub fn examined(&self) -> &BTreeSet<Name> {
        &self.paths.examined
    }

    /// Reads the weights and the connections of an IPVS service's destinations from the kernel.
    pub fn load(&self, service: ServiceId) -> Result<kernel::ServiceLoad, KernelError> {
        self.kernel.lock().load(service)
    }

    /// Saves whether this director, which has no cluster, is in standby.
    pub fn set_standby(&mut self, standby: bool) {
        self.save(State { standby, ..self.state.clone() });
    }

    /// Saves the realserver overrides that only this director has, and the realservers to which any override applies.
    pub fn set_overrides(&mut self, overrides: Overrides, override_bindings: Vec<Binding>) {
        self.save(State { overrides, override_bindings, ..self.state.clone() });
    }

    /// Saves the cluster's format level in the state file, see [`State::cluster_format_level`].
    pub fn set_cluster_format_level(&mut self, level: FormatLevel) {
        if level != self.state.cluster_format_level {
            self.save(State { cluster_format_level: level, ..self.state.clone() });
        }
    }

    /// Updates the IPVS table after the serving realservers of some services, or their weights, have changed.
    pub fn update(&mut self, services: &[&VirtualService], decisions: &Decisions, cause: Cause) {
        let mut ids = Vec::new();
        for service in services {
            self.desired.update_table(service, decisions.get(&service.name));
            ids.extend(&service.ids);
        }
        let mut observed = Arc::clone(&self.observed);
        // After a failure, the services may depend on changes that are still missing, such as sysctls.
        let has_failed = self.has_error() || self.next_retry.is_some();
        if has_failed || !ids.iter().all(|id| plan::is_self_contained(&self.desired, &self.state, *id)) {
            self.converge(observed, cause);
            return;
        }

        let changes = self.service_changes(&observed, &ids);
        if changes.is_empty() {
            self.expiry.update(&self.desired, &observed);
            return;
        }
        let failures = match self.apply_round(&changes, &mut observed) {
            Ok(failures) => failures,
            Err(error) => return self.on_read_error(&error, cause),
        };

        // The `kernel` thread will not report the drift that was read back with the changes.
        let has_drift =
            !observed.has_same_host(&self.observed) || !self.service_changes(&observed, &ids).is_empty();
        if has_drift && failures.is_empty() {
            self.converge(observed, Cause::Drift);
            return;
        }
        self.report_failures(&failures, cause);
        self.settle(observed, cause);
    }

    fn service_changes(&mut self, observed: &KernelState, services: &[ServiceId]) -> Vec<KernelChange> {
        let changes = plan::service_changes(&self.desired, &self.state, observed, services);
        self.expiry.restrict(changes, observed, &self.desired)
    }

    /// Advertises and withdraws routed VIPs.
    pub fn set_routes(&mut self, routes: Routes, cause: Cause) {
        if self.desired.routes != routes {
            self.desired.routes = routes;
            self.converge(Arc::clone(&self.observed), cause);
        }
    }

    /// A digest of how the `mh` scheduler assigns the clients of these services to realservers, see `Desired::selection`.
    #[must_use]
    pub fn selection<'a>(&self, services: impl IntoIterator<Item = &'a ServiceId>) -> u32 {
        self.desired.selection(services)
    }

    /// Whether new connections to a service get a server.
    #[must_use]
    pub fn serves(&self, service: &VirtualService) -> bool {
        let is_served = |id: &ServiceId| {
            self.desired.serves(*id)
                || plan::retiring_of(&self.desired, &self.state, &self.observed, *id).next().is_some()
        };
        !self.has_error() && service.ids.iter().all(is_served)
    }

    /// The retiring realservers: they have left the configuration, but serve until enough configured realservers do.
    pub fn retiring(&self) -> impl Iterator<Item = (ServiceId, Endpoint)> {
        plan::retiring(&self.desired, &self.state, &self.observed)
    }

    /// The realservers that have left the configuration and are draining, each with its remaining drain time.
    pub fn draining(&self) -> impl Iterator<Item = (ServiceId, Endpoint, Duration)> {
        let now = BootTime::now();
        self.state.services.iter().flat_map(move |(id, owned)| {
            owned.draining.iter().map(move |(endpoint, end)| (*id, *endpoint, end.since(now)))
        })
    }

    /// Starts to watch the kernel for changes by other programs.
    pub fn watch(&mut self, watchdog: Watchdog) -> Result<(), KernelError> {
        self.kernel.watch(watchdog)
    }

    /// Waits for the `kernel` thread, and handles the address claims that it has received. Returns whether another program has changed the
    /// kernel, or `None` if the thread has ended. Also returns when the next step of an expiry becomes due.
    pub async fn changed(&mut self) -> Option<bool> {
        tokio::select! {
            changed = self.kernel.changes.changed() => return changed.ok().map(|()| true),
            claims = self.kernel.claims.recv() => self.on_claims(&claims?),
            () = self.expiry.progress() => {}
        }
        Some(false)
    }

    /// Repairs what another program has changed in the kernel.
    pub fn on_change(&mut self, config: &Config, decisions: &Decisions) {
        self.repair(config, decisions, Cause::Drift);
    }

    /// Repairs at once what has changed outside IPVS, which the `kernel` thread would report up to 100 ms later.
    pub fn repair_host(&mut self, config: &Config, decisions: &Decisions) {
        let observed = self.kernel.lock().observe_host(&self.sysctls(&self.desired));
        let is_unchanged = observed
            .is_ok_and(|observed| Arc::ptr_eq(&observed, &self.observed) || observed == self.observed);
        if !is_unchanged {
            self.repair(config, decisions, Cause::Drift);
        }
    }

    fn repair(&mut self, config: &Config, decisions: &Decisions, cause: Cause) {
        match self.observe_again(config, decisions) {
            Ok(observed) => self.converge(observed, cause),
            Err(error) => self.on_read_error(&error, cause),
        }
    }

    /// Reads the kernel. If addresses, links or routes have changed, other sysctls may be needed.
    fn observe_again(
        &mut self,
        config: &Config,
        decisions: &Decisions,
    ) -> Result<Arc<KernelState>, KernelError> {
        let observed = self.kernel.lock().observe_host(&self.sysctls(&self.desired))?;
        let has_moved = observed.addresses != self.observed.addresses
            || observed.links != self.observed.links
            || observed.routes != self.observed.routes;
        let has_unlisted_services = paths::has_unlisted_services(config, &observed);
        if !has_moved && has_unlisted_services == self.paths.has_unlisted_services {
            return Ok(observed);
        }

        let paths = Paths::look_up(config, self.paths.examined.clone(), |to| self.kernel.lock().routes(to))?;
        self.has_moved |= paths.hops != self.paths.hops;
        let accept_ra = std::mem::take(&mut self.paths.accept_ra);
        let local_node = self.paths.local_node.next(config, &observed);
        self.paths = Paths { accept_ra, local_node, has_unlisted_services, ..paths };

        let routes = std::mem::take(&mut self.desired.routes);
        self.desired = desired(config, &self.paths, &self.state.path_slots, decisions, routes);
        sources::track_connections(&mut self.desired, &self.state);
        self.kernel.lock().observe_host(&self.sysctls(&self.desired))
    }

    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let now = Instant::now();
        let boot_now = BootTime::now();
        let to_instant = |at: BootTime| {
            if at >= boot_now { Some(now + at.since(boot_now)) } else { now.checked_sub(boot_now.since(at)) }
        };
        let announcement = self.address_watch.poll_timeout().and_then(to_instant);
        let timeouts = [
            self.next_drain_check,
            self.next_renewal,
            self.next_retry,
            announcement,
            self.expiry.timeout(),
            self.vip_routes.next_poll,
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Does what is due: announcements, drains, expiries, renewals, and attempts after failures.
    pub fn on_timeout(&mut self, now: Instant, config: &Config, decisions: &Decisions) {
        let is_due = |timer: Option<Instant>| timer.is_some_and(|due| due <= now);
        let boot_now = BootTime::now() + now.saturating_duration_since(Instant::now());
        self.transmit(boot_now);

        if is_due(self.next_drain_check) {
            self.next_drain_check = None;
            let services: Vec<_> = self.draining_services().collect();
            let observed = self.kernel.lock().refresh(&services);
            match observed {
                Ok(observed) => self.converge(observed, Cause::Drain),
                Err(error) => self.on_read_error(&error, Cause::Drain),
            }
            if self.has_drained_sources() {
                self.remove_drained_sources(config);
            }
        }

        let has_read_kernel = self.expire(now);
        if has_read_kernel {
            // The expiry has read the kernel, so the `kernel` thread will not report what other programs have changed meanwhile.
            self.repair(config, decisions, Cause::Drift);
        }

        if is_due(self.next_renewal) {
            self.next_renewal = None;
            let has_drift = self.renew_routes();
            if has_drift {
                self.repair(config, decisions, Cause::Drift);
            }
        }
        if is_due(self.next_retry) {
            self.next_retry = None;
            self.repair(config, decisions, Cause::Retry);
        }
        if is_due(self.vip_routes.next_poll) {
            // A route can be gone because its VIP has just left.
            self.repair_host(config, decisions);
            self.update_vip_routes(now);
        }
    }

    /// Whether the advertised addresses have not been renewed within their lifetime.
    #[must_use]
    pub fn have_routes_expired(&self, now: Instant) -> bool {
        self.next_renewal
            .is_some_and(|due| due + Duration::from_secs(ADVERTISED_LIFETIME.into()) <= now + RENEWAL)
    }

    /// Extends the lifetimes of advertised addresses. If this director hangs, the kernel removes them.
    ///
    /// Returns whether the renewal has observed drift. The `kernel` thread will no longer report that drift.
    pub fn renew_routes(&mut self) -> bool {
        let advertised = self.desired.routes.advertised.iter().copied();
        let renewals: Vec<_> = advertised.map(KernelChange::Advertise).collect();
        if renewals.is_empty() {
            return false;
        }
        self.next_renewal = Some(Instant::now() + RENEWAL);
        let mut observed = Arc::clone(&self.observed);
        match self.apply_each(&renewals, &mut observed) {
            Ok(failures) if failures.is_empty() => observed != self.observed,
            Ok(failures) => {
                self.report_failures(&failures, Cause::Retry);
                false
            }
            Err(error) => {
                self.on_read_error(&error, Cause::Retry);
                false
            }
        }
    }

    /// Makes all changes to the kernel that are needed and possible. What fails is tried again later.
    fn converge(&mut self, mut observed: Arc<KernelState>, cause: Cause) {
        let mut state = self.state.clone();
        plan::drain(&mut state, &self.desired, &observed, BootTime::now(), false);
        if state != self.state {
            self.report_started_drains(&state, cause);
            self.save(state);
        }

        let mut failures = Vec::new();
        for round in 0..ATTEMPTS {
            let changes = plan::changes(&self.desired, &self.state, &observed, BootTime::now());
            let changes = self.expiry.restrict(changes, &observed, &self.desired);
            let changes = self.without_postponed_forwarding(changes);
            if changes.is_empty() || !failures.is_empty() {
                break;
            }
            let mut state = self.state.clone();
            plan::claim(&mut state, &self.desired, &observed);
            self.save(state);
            // Counting draining connections, or a later round of this loop, can be the first to see a change by another program.
            if round > 0 || matches!(cause, Cause::Drift | Cause::Drain) {
                self.report_drift(&changes, &observed);
            }
            match self.apply_round(&changes, &mut observed) {
                Ok(round_failures) => failures = round_failures,
                Err(error) => return self.on_read_error(&error, cause),
            }
        }
        self.report_failures(&failures, cause);
        self.settle(observed, cause);
    }

    /// Applies the result of one comparison, and records its effects. Returns what failed.
    fn apply_round(
        &mut self,
        changes: &[KernelChange],
        observed: &mut Arc<KernelState>,
    ) -> Result<Vec<Failure>, KernelError> {
        self.expiry.note_deletions(changes, observed);
        self.note_tracking(changes, observed);
        let failures = self.apply_each(changes, observed)?;
        // The kernel does not report the `mh` weights of quiesced realservers. Record them, or the next round would set them again.
        let mut hash_weights = plan::hash_weights(&self.desired, observed);
        self.expiry.remove_unknown(&mut hash_weights);
        if failures.is_empty() && hash_weights != self.state.hash_weights {
            self.save(State { hash_weights, ..self.state.clone() });
        }
        self.announce_changes(changes);
        self.check_flows_after(changes);
        Ok(failures)
    }

    /// Makes each change to the kernel, even if others fail, and updates `observed`. Returns what failed.
    fn apply_each(
        &self,
        changes: &[KernelChange],
        observed: &mut Arc<KernelState>,
    ) -> Result<Vec<Failure>, KernelError> {
        let mut failures = Vec::new();
        for change in changes {
            let applied = self.kernel.lock().apply(slice::from_ref(change));
            failures.extend(applied.failures);
            *observed = applied.actual?;
        }
        Ok(failures)
    }

    /// Records what the kernel holds now, and disowns objects that no longer exist.
    fn settle(&mut self, observed: Arc<KernelState>, cause: Cause) {
        let mut state = self.state.clone();
        plan::disown(&mut state, &self.desired, &observed);
        self.expiry.remove_unknown(&mut state.hash_weights);
        self.report_ended_drains(&state);
        self.save(state);

        self.report_foreign(&observed, cause);
        self.report_interfaces(&observed, cause);
        self.expiry.update(&self.desired, &observed);
        if let Some(rules) = &mut self.rules {
            let are_changed = plan::adapt_rules(rules, &self.desired, &self.state, &observed);
            if are_changed {
                self.request_rules();
            }
        }

        if observed.addresses != self.observed.addresses {
            self.has_moved = true;
            // The gateway or the source of a route can need the address of another VIP.
            self.vip_routes.next_poll = None;
        }
        let have_links_changed = observed.links != self.observed.links;
        self.observed = observed;
        if have_links_changed {
            self.watch_addresses();
        }
        self.update_vip_routes(Instant::now());
        self.update_timers();
    }

    /// Starts or stops the timers for the renewal of advertised addresses and for drains.
    fn update_timers(&mut self) {
        if self.desired.routes.advertised.is_empty() {
            self.next_renewal = None;
        } else if self.next_renewal.is_none() {
            // The first renewal is immediate: after a restart, the advertised addresses may be about to expire.
            self.next_renewal = Some(Instant::now());
        }

        let is_draining = self.draining_services().next().is_some()
            || self.translation_deadlines().next().is_some()
            || self.has_drained_sources();
        // A running timer stays: frequent changes of other services must not postpone the end of a drain.
        if !is_draining {
            self.next_drain_check = None;
        } else if self.next_drain_check.is_none() {
            self.next_drain_check = Some(Instant::now() + DRAIN_CHECK);
        }
    }

    /// The sysctls that matter: those to set, and those to restore.
    fn sysctls(&self, desired: &Desired) -> BTreeSet<Sysctl> {
        desired.sysctls.keys().chain(self.state.sysctls.keys()).cloned().collect()
    }

    /// Schedules a repair. A pending repair keeps its time, since frequent failures would otherwise postpone it for ever.
    fn retry_later(&mut self) {
        self.next_retry.get_or_insert_with(|| Instant::now() + RETRY);
    }

    fn draining_services(&self) -> impl Iterator<Item = ServiceId> {
        let services = self.state.services.iter();
        services.filter(|(_, service)| !service.draining.is_empty()).map(|(id, _)| *id)
    }

    /// Makes `state` the current record of the kernel objects that lvsd owns, and saves it if it has changed.
    fn save(&mut self, state: State) {
        if state != self.state {
            self.store.save(&state);
            self.state = state;
            self.planned = None;
        }
    }
}
