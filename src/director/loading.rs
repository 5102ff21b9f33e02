//! Reads configurations and waits for the state file to be saved, without blocking the director. One load runs at a time.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::discovery::Lookups;
use super::{Applied, Preview, RequestError};
use crate::cluster;
use crate::config::{Config, Diagnostic, Difference, Discovered, Purpose, Server, Source};
use crate::realservers::checks::trial::Trial;
use crate::realservers::discovery::{Lookup, look_up_all};
use crate::reconcile::state::{Store, StoreError};
use crate::status::ActiveConfig;
use crate::support::background::Pending;
use crate::support::events::{Cause, Events, Kind};

/// How long it may take to read a configuration file, with all files, users and hosts that it names.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a reload waits for the realservers of new DNS names and lists.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a reload waits for the disk before it is refused.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long newly discovered realservers wait for the state file to be saved before they are used nevertheless.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a configuration is loaded.
pub(super) enum Job {
    /// A reload of the configuration file. `cut` ends connections instead of draining them.
    Reload {
        cut: bool,
        reply: oneshot::Sender<Result<Applied, RequestError>>,
    },
    Preview {
        path: PathBuf,
        text: Vec<u8>,
        try_checks: bool,
        reply: oneshot::Sender<Result<Preview, RequestError>>,
    },
    Discovery {
        source: Source,
        servers: Vec<Server>,
    },
}

/// A fully loaded configuration, with its warnings and cluster settings.
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) warnings: Vec<Diagnostic>,
    pub(super) cluster: Option<cluster::ClusterSettings>,
    pub(super) differences: Vec<Difference>,
    pub(super) trial: Option<Trial>,
}

/// How far the loading of a configuration has got.
pub(super) enum Step {
    Read(Result<Box<Loaded>, RequestError>),
    Saved(Box<Loaded>, Result<(), StoreError>),
}

/// Runs reloads and updates of discovered realservers one at a time, and remembers the outcome of the last reload for the status.
pub(super) struct ConfigLoader {
    waiting: VecDeque<Job>,
    running: JoinSet<(Job, Step)>,
    pub(super) lookups: Lookups,
    file: ActiveConfig,
    /// When and why the latest version of the configuration file was rejected.
    rejected: Option<(Timestamp, String)>,
    /// Whether to take over services and addresses of the configuration that other programs have added.
    pub(super) adopt: bool,
    node: String,
    events: Events,
}

impl ConfigLoader {
    pub(super) fn new(node: String, adopt: bool, events: Events) -> Self {
        Self {
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            lookups: Lookups::new(events.clone()),
            file: ActiveConfig::of(&Config::default(), Timestamp::now()),
            rejected: None,
            adopt,
            node,
            events,
        }
    }

    pub(super) fn file(&self) -> &ActiveConfig {
        &self.file
    }

    pub(super) fn rejected(&self) -> Option<&(Timestamp, String)> {
        self.rejected.as_ref()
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
                Some(Err(_)) => self.start_next_job(active),
                None => {
                    let lookup = self.lookups.next().await;
                    self.on_lookup(active, lookup);
                }
            }
        }
    }

    pub(super) fn on_lookup(&mut self, active: &Config, lookup: Lookup) {
        if let Some((source, servers)) = self.lookups.on_lookup(&active.discovered, lookup) {
            self.load(active, Job::Discovery { source, servers });
        }
    }

    pub(super) fn load(&mut self, active: &Config, job: Job) {
        self.waiting.push_back(job);
        self.start_next_job(active);
    }

    /// Continues loading a configuration with [`Step::Saved`] once the planned state file is on disk.
    pub(super) fn wait_for_disk(&mut self, job: Job, loaded: Box<Loaded>, store: &Arc<Store>) {
        let is_discovery = matches!(job, Job::Discovery { .. });
        let flushed = store.flushed(if is_discovery { DISCOVERY_TIMEOUT } else { RELOAD_TIMEOUT });
        self.running.spawn(async move {
            let saved = flushed.await;
            (job, Step::Saved(loaded, if is_discovery { Ok(()) } else { saved }))
        });
    }

    pub(super) fn on_applied(&mut self, config: &Config) {
        self.lookups.follow(&config.discovered);
        self.file = ActiveConfig::of(config, Timestamp::now());
    }

    /// Records why a reload was refused, or clears the last refusal.
    pub(super) fn report_reload(&mut self, path: &Path, error: Option<&RequestError>) {
        self.rejected = error.map(|error| (Timestamp::now(), error.headline()));
        if let Some(error) = error {
            self.events.record(Kind::Refused, path.display().to_string(), error.to_string(), Cause::Reload);
        }
    }

    pub(super) fn start_next_job(&mut self, active: &Config) {
        if !self.is_idle() {
            return;
        }
        let Some(job) = self.waiting.pop_front() else { return };
        let (active, node) = (active.clone(), self.node.clone());
        let (path, text) = match &job {
            Job::Reload { .. } | Job::Discovery { .. } => (active.path.clone(), None),
            Job::Preview { path, text, .. } => (path.clone(), Some(text.clone())),
        };
        let is_discovery = matches!(job, Job::Discovery { .. });
        let is_trial = matches!(job, Job::Preview { try_checks: true, .. });
        let known = match &job {
            Job::Discovery { source, servers } => {
                active.discovered.clone().into_iter().chain([(source.clone(), servers.clone())]).collect()
            }
            _ => self.lookups.accepted(&active.discovered),
        };
        let unanswered = RequestError::Unread { path: path.clone(), limit: READ_TIMEOUT };
        let read = move || {
            let purpose = Purpose::Node(node.clone());
            let config = match text {
                _ if is_discovery => Ok(active.clone()),
                Some(text) => Config::parse_for(&purpose, &path, &text),
                None => Config::load_for(&purpose, &path),
            };
            let mut loaded =
                complete(config.map_err(RequestError::File)?, known, &active, &node, is_discovery)?;
            loaded.trial = is_trial.then(|| Trial::new(&loaded.config, &active));
            Ok(Box::new(loaded))
        };
        self.running.spawn(async move {
            let loaded = Pending::start("config", READ_TIMEOUT, read).result().await;
            (job, Step::Read(loaded.unwrap_or(Err(unanswered))))
        });
    }
}

/// Adds the discovered realservers, and derives the cluster's settings. Looks up only the DNS names and files that are not `known`.
fn complete(
    mut config: Config,
    mut known: Discovered,
    active: &Config,
    node: &str,
    is_discovery: bool,
) -> Result<Loaded, RequestError> {
    if !config.discovered.is_empty() && !active.is_witness {
        let new = config.discovered.keys().filter(|source| !known.contains_key(source));
        for (source, result) in look_up_all(new, LOOKUP_TIMEOUT) {
            match result {
                Ok(found) => drop(known.insert(source, found.servers)),
                Err(why) => return Err(RequestError::Undiscovered { from: source, why: why.to_string() }),
            }
        }
        config = config.with_discovered(&known).map_err(RequestError::File)?;
    }
    cluster::ClusterSettings::refuse_change(active, &config)?;
    let cluster = cluster::ClusterSettings::new(&config, node)?;
    let mut config = if active.is_witness { config.for_witness() } else { config };
    // Skip the status page's warnings for discovered realservers: computing them reads its certificate, on which discovery must not depend.
    let status = config.status.take_if(|_| is_discovery);
    let warnings = config.warnings();
    config.status = config.status.or(status);
    Ok(Loaded { differences: config.differences(active), config, warnings, cluster, trial: None })
}
