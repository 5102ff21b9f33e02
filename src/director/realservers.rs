//! The director's component for realservers: their checks, their health, and the overrides of operators.
//!
//! When the check thread reports a change, [`Realservers`] records it and decides again which realservers of that service serve. It passes
//! the decision to the reconciler, which changes the IPVS table, and then records the events. Within a second, it saves the health for the
//! next daemon.

mod expiry;
mod health;
mod overrides;
mod paths;
mod samples;

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use healthcheck::HealthChange;
use rustc_hash::FxHashMap;

use crate::config::{Config, Diagnostic, Name};
use crate::realservers::checks::Checks;
use crate::realservers::health::{HealthTracker, Key, PathMonitors};
use crate::realservers::overrides::Overrides;
use crate::realservers::peers::PeerHealth;
use crate::reconcile::Reconciler;
use crate::reconcile::state::{State, Store};
use crate::support::events::{Cause, Events};

/// Unchanged health is saved this often, because a start ignores a file older than `MAX_HEALTH_AGE`.
const SAVE_INTERVAL: Duration = Duration::from_secs(20);
/// Changed health is saved within this time. A daemon that is killed must not restart with realservers that failed just before.
const SAVE_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Realservers {
    health: HealthTracker,
    /// The position of each service in the active configuration.
    positions: FxHashMap<Name, usize>,
    /// The realserver overrides in force, of this director and of its cluster.
    overrides: Overrides,
    checks: Checks,
    peers: PeerHealth,
    /// The via-VIP monitors last sent to the check thread, kept to detect changes.
    path_monitors: PathMonitors,
    /// The warnings about via-VIP checks for which no firewall mark is left.
    path_limits: Vec<Diagnostic>,
    saved_at: Instant,
    has_unsaved_changes: bool,
    /// See [`Self::take_ended_outage`].
    ended_outage: Option<Duration>,
    events: Events,
}

impl Realservers {
    /// Starts with the realserver health that the last daemon has saved. Nothing is checked before [`Self::configure`].
    pub(super) fn new(config: &Config, checks: Checks, store: &Store, state: &State, events: Events) -> Self {
        let mut health = HealthTracker::default();
        let is_known = |service: &_, endpoint| state.has_realserver(service, endpoint);
        health.restore(&store.health(), config, is_known, Instant::now());
        Self {
            health,
            positions: FxHashMap::default(),
            overrides: Overrides::default(),
            checks,
            peers: PeerHealth::new(RandomState::new().hash_one(())),
            path_monitors: PathMonitors::new(),
            path_limits: Vec::new(),
            saved_at: Instant::now(),
            has_unsaved_changes: false,
            ended_outage: None,
            events,
        }
    }

    /// Takes over the health and the overrides of a reload plan that the kernel has accepted, and starts the checks of its configuration.
    pub(super) async fn configure(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        health: HealthTracker,
        overrides: Overrides,
        cause: Cause,
    ) {
        self.health = health;
        self.overrides = overrides;
        self.positions = config.services.iter().map(|service| service.name.clone()).zip(0..).collect();
        self.follow_drains(config, reconciler);
        self.health.retain(config);
        self.report_path_limits(config, reconciler, cause);
        if cause == Cause::Reload {
            self.checks.reload_authorities();
        }
        self.watch(config, reconciler).await;
    }

    pub(super) fn health(&self) -> &HealthTracker {
        &self.health
    }

    pub(super) fn overrides(&self) -> &Overrides {
        &self.overrides
    }

    pub(super) fn peers(&self) -> &PeerHealth {
        &self.peers
    }

    pub(super) fn checks(&self) -> &Checks {
        &self.checks
    }

    pub(super) fn path_monitors(&self) -> &PathMonitors {
        &self.path_monitors
    }

    pub(super) fn path_limits(&self) -> &[Diagnostic] {
        &self.path_limits
    }

    /// Waits for changes of realserver health. `None` if the check thread has ended.
    pub(super) async fn next_changes(&mut self) -> Option<Vec<HealthChange<Key>>> {
        self.checks.changes.recv().await
    }

    /// When the health of the realservers must next be saved to disk.
    pub(super) fn next_save(&self) -> Instant {
        self.saved_at + if self.has_unsaved_changes { SAVE_DELAY } else { SAVE_INTERVAL }
    }

    pub(super) fn save_health(&mut self, store: &Store) {
        self.saved_at = Instant::now();
        self.has_unsaved_changes = false;
        let saved = self.health.to_saved();
        if !saved.up.is_empty() {
            store.save_health(&saved);
        }
    }
}
