//! Runs the slow parts of a load without blocking the director: reading, and waiting for the state file or for a slow `nft`.
//! One load runs at a time.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::task::JoinSet;

use super::candidate::{ActiveFile, Admit, Candidate, Loaded, Running};
use super::discovery::Lookups;
use super::error::{Reply, RequestError};
use super::plan::{Applied, Preview, Removal};
use crate::cluster::SettingsError;
use crate::config::{Config, Discovered, Interface, Server, Source};
use crate::kernel::nat::SlowRequest;
use crate::kernel::{KernelError, KernelState, interface_names};
use crate::realservers::discovery::Lookup;
use crate::reconcile::state::{Store, StoreError};
use crate::status::ActiveConfig;
use crate::support::background::{MAX_DISK_TIMEOUT, Pending};
use crate::support::events::{Cause, Events, Kind};
use crate::support::faults::Faults;
use crate::support::time_limit::TimeLimit;

/// How long it may take to read a configuration file, with all files, users and hosts that it names. Slow reading raises the limit.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_READ_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a reload waits for the disk before it is refused. Each refusal doubles the limit for the next reload.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long newly discovered realservers wait for the state file to be saved before they are used nevertheless.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// The time between two attempts to move VIPs to other interfaces.
const INTERFACE_RETRY: Duration = Duration::from_secs(10);

/// Why `rollout` loads a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadKind {
    /// An operator reloads `lvsd.toml`. A refusal is a problem of the status.
    Reload(Removal),
    /// This node switches to a version, whose first checks begin.
    Version,
    /// The keys of the heartbeats have changed.
    Keys,
}

/// The answer to a load that has succeeded.
pub struct Activated {
    pub applied: Applied,
    pub file: ActiveFile,
}

/// What the director does with a configuration once it is read.
pub(super) enum Job {
    Load {
        kind: LoadKind,
        reply: Reply<Activated>,
    },
    Preview {
        path: PathBuf,
        try_checks: bool,
        reply: Reply<Preview>,
    },
    /// A DNS name or a list has other realservers now.
    Discovery {
        source: Source,
        servers: Vec<Server>,
    },
    /// An alternative name, or `auto`, stands for another interface now.
    Interfaces,
}

impl Job {
    pub(super) const fn removal(&self) -> Removal {
        match self {
            Self::Load { kind: LoadKind::Reload(removal), .. } => *removal,
            _ => Removal::Drain,
        }
    }

    pub(super) const fn cause(&self) -> Cause {
        match self {
            Self::Load { .. } | Self::Preview { .. } => Cause::Reload,
            Self::Discovery { .. } => Cause::Discovery,
            Self::Interfaces => Cause::Drift,
        }
    }
}

/// What the director shows and tells its cluster about a change that is not complete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutStatus {
    /// Whether this node lacks the file of the cluster's version.
    pub is_behind: bool,
    pub problem: Option<RolloutProblem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutProblem {
    pub what: String,
    /// The command that helps.
    pub command: String,
}

/// How far the loading of a configuration has got.
pub(super) enum Step {
    Read(Result<Box<Loaded>, RequestError>),
    Saved(Box<Loaded>, Result<(), StoreError>),
    RulesInstalled(Box<Loaded>, Result<(), KernelError>),
}

/// Runs reloads and updates of discovered realservers one at a time, and remembers the outcome of the last reload for the status.
pub(super) struct ConfigLoader {
    waiting: VecDeque<(Job, Admit)>,
    running: JoinSet<(Job, Step)>,
    read_limit: TimeLimit,
    disk_limit: TimeLimit,
    pub(super) lookups: Lookups,
    /// The interfaces for which the last [`Job::Interfaces`] was started.
    new_interfaces: Vec<Interface>,
    next_interface_retry: Instant,
    file: ActiveConfig,
    /// When and why the latest version of the configuration file was rejected.
    rejected: Option<(Timestamp, String)>,
    /// The keys of `[cluster]` in the rejected file that only a restart can change.
    needs_restart: Vec<&'static str>,
    /// Whether to take over services and addresses of the configuration that other programs have added.
    pub(super) adopt: bool,
    /// Why the last version was refused. Repeated attempts cause only one event.
    version_error: Option<String>,
    pub(super) rollout: RolloutStatus,
    pub(super) rollout_changed_at: Timestamp,
    node: String,
    state_directory: PathBuf,
    events: Events,
}

impl ConfigLoader {
    pub(super) fn new(
        node: String,
        state_directory: PathBuf,
        adopt: bool,
        events: Events,
        faults: Faults,
    ) -> Self {
        Self {
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            read_limit: TimeLimit::new(READ_TIMEOUT, MAX_READ_TIMEOUT),
            disk_limit: TimeLimit::new(RELOAD_TIMEOUT, MAX_DISK_TIMEOUT),
            lookups: Lookups::new(faults),
            new_interfaces: Vec::new(),
            next_interface_retry: Instant::now(),
            file: ActiveConfig::of(&Config::default(), Timestamp::now()),
            rejected: None,
            needs_restart: Vec::new(),
            adopt,
            version_error: None,
            rollout: RolloutStatus::default(),
            rollout_changed_at: Timestamp::default(),
            node,
            state_directory,
            events,
        }
    }

    pub(super) fn file(&self) -> &ActiveConfig {
        &self.file
    }

    pub(super) fn rejected(&self) -> Option<&(Timestamp, String)> {
        self.rejected.as_ref()
    }

    pub(super) fn needs_restart(&self) -> &[&'static str] {
        &self.needs_restart
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits for the next step of loading a configuration. Cancelling loses nothing.
    pub(super) async fn next(&mut self, active: &Config) -> (Job, Step) {
        // Hold DNS results back while a configuration loads, since it may replace the realservers that they are compared with.
        loop {
            match self.running.join_next().await {
                Some(Ok(step)) => return step,
                // The task of the running job has panicked.
                Some(Err(_)) => self.start_next_job(active),
                None => {
                    // No job is running.
                    let lookup = self.lookups.next().await;
                    self.on_lookup(active, lookup);
                }
            }
        }
    }

    pub(super) fn on_lookup(&mut self, active: &Config, lookup: Lookup) {
        if let Some((source, servers)) = self.lookups.on_lookup(&active.discovered, lookup) {
            self.refresh(active, Job::Discovery { source, servers });
        }
    }

    pub(super) fn follow_interfaces(&mut self, active: &Config, kernel: &KernelState) {
        let changed = interface_names::changed(active, kernel);
        let is_retry_due = || self.is_idle() && self.next_interface_retry <= Instant::now();
        if !changed.is_empty() && (changed != self.new_interfaces || is_retry_due()) {
            self.next_interface_retry = Instant::now() + INTERFACE_RETRY;
            self.refresh(active, Job::Interfaces);
        }
        self.new_interfaces = changed;
    }

    /// Follows a change of the surroundings. The text stays the same, so it needs no admission.
    fn refresh(&mut self, active: &Config, job: Job) {
        let node = self.node.clone();
        let state_directory = self.state_directory.clone();
        let read_again = move |running: &Running| {
            // This parses the text again, which also restores the interfaces that routes have declared.
            let config = running.config.with_discovered(&running.discovered).map_err(RequestError::File)?;
            Ok(Candidate::resolve(config, &running.config.vips, &node, &state_directory)?)
        };
        self.load(active, job, Box::new(read_again));
    }

    pub(super) fn load(&mut self, active: &Config, job: Job, admit: Admit) {
        self.waiting.push_back((job, admit));
        self.start_next_job(active);
    }

    /// Continues loading a configuration with [`Step::Saved`] once the planned state file is on disk.
    pub(super) fn wait_for_disk(&mut self, job: Job, loaded: Box<Loaded>, store: &Arc<Store>) {
        let timeout = match job {
            Job::Load { kind: LoadKind::Reload(_), .. } => self.disk_limit.get(),
            Job::Discovery { .. } | Job::Interfaces => DISCOVERY_TIMEOUT,
            Job::Load { .. } | Job::Preview { .. } => RELOAD_TIMEOUT,
        };
        let flushed = store.flushed(timeout);
        // A full disk must not prevent the return to the former version.
        let needs_disk = matches!(job, Job::Load { kind: LoadKind::Reload(_), .. });
        let limit = self.disk_limit.clone();
        self.running.spawn(async move {
            let start = Instant::now();
            let saved = flushed.await;
            limit.record(start.elapsed(), Instant::now());
            (job, Step::Saved(loaded, if needs_disk { saved } else { Ok(()) }))
        });
    }

    /// Continues loading a configuration with [`Step::RulesInstalled`] once `nft` has a result.
    pub(super) fn wait_for_rules(&mut self, job: Job, loaded: Box<Loaded>, request: SlowRequest) {
        self.running.spawn(async move { (job, Step::RulesInstalled(loaded, request.installed().await)) });
    }

    pub(super) fn on_applied(&mut self, config: &Config) {
        self.lookups.follow(&config.discovered);
        self.file = ActiveConfig::of(config, Timestamp::now());
    }

    pub(super) fn on_loaded(&mut self, kind: LoadKind) {
        if kind != LoadKind::Keys {
            self.rejected = None;
            self.version_error = None;
        }
    }

    pub(super) fn on_refused(&mut self, active: &Config, kind: LoadKind, error: &RequestError) {
        let headline = error.headline();
        match kind {
            LoadKind::Reload(_) => {
                self.rejected = Some((Timestamp::now(), headline));
                self.needs_restart = match error {
                    RequestError::Cluster(SettingsError::Fixed(keys)) => keys.clone(),
                    _ => Vec::new(),
                };
            }
            LoadKind::Version | LoadKind::Keys => {
                let is_repetition = self.version_error.as_ref() == Some(&headline);
                if is_repetition {
                    return;
                }
                self.version_error = Some(headline);
            }
        }
        self.events.record(
            Kind::Refused,
            active.path.display().to_string(),
            error.to_string(),
            Cause::Reload,
        );
    }

    pub(super) fn forget_refusal(&mut self) {
        self.rejected = None;
    }

    pub(super) fn set_rollout_status(&mut self, status: RolloutStatus) {
        self.rollout = status;
        self.rollout_changed_at = Timestamp::now();
    }

    pub(super) fn start_next_job(&mut self, active: &Config) {
        if !self.is_idle() {
            return;
        }
        let Some((job, admit)) = self.waiting.pop_front() else { return };

        let running = Running { config: active.clone(), discovered: self.discovered_for(&job, active) };
        let describe = match job {
            Job::Preview { try_checks: true, .. } => Loaded::for_trial,
            Job::Load { kind: LoadKind::Reload(_), .. } => Loaded::for_operator,
            Job::Preview { .. } | Job::Load { .. } => Loaded::for_reload,
            Job::Discovery { .. } | Job::Interfaces => Loaded::for_refresh,
        };
        let read = move || {
            let candidate = admit(&running)?;
            Ok(Box::new(describe(candidate, &running.config)))
        };

        let path = match &job {
            Job::Preview { path, .. } => path.clone(),
            _ => active.path.clone(),
        };
        let read_limit = self.read_limit.clone();
        let limit = read_limit.get();
        let timed_out = Err(RequestError::Unread { path, limit });
        self.running.spawn(async move {
            let loaded = Pending::start("config", limit, move || read_limit.measure(read)).result().await;
            (job, Step::Read(loaded.unwrap_or(timed_out)))
        });
    }

    fn discovered_for(&self, job: &Job, active: &Config) -> Discovered {
        match job {
            Job::Discovery { source, servers } => {
                let mut discovered = active.discovered.clone();
                discovered.insert(source.clone(), servers.clone());
                discovered
            }
            Job::Interfaces => active.discovered.clone(),
            Job::Load { .. } | Job::Preview { .. } => self.lookups.accepted(&active.discovered),
        }
    }
}
