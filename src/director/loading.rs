//! Reads configurations and waits for the state file to be saved, without blocking the director. One load runs at a time.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::rollout::{Author, Origin};
use jiff::Timestamp;
use tokio::sync::{broadcast, oneshot};
use tokio::task::JoinSet;

use super::discovery::Lookups;
use super::{Applied, Preview, RequestError};
use crate::cluster::{self, received_file};
use crate::config::{Config, Diagnostic, Difference, Discovered, Interface, Purpose, Server, Source};
use crate::kernel::{KernelState, interface_names};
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

/// The time between two attempts to move VIPs to other interfaces.
const INTERFACE_RETRY: Duration = Duration::from_secs(10);

/// How many loaded files wait for the history. If its disk hangs, the history misses the oldest ones.
const FILE_QUEUE: usize = 8;

/// Why a configuration is loaded.
pub(super) enum Job {
    /// A reload of the configuration file. `cut` ends connections instead of draining them.
    Reload {
        cut: bool,
        input: Input,
        reply: oneshot::Sender<Result<Applied, RequestError>>,
    },
    Preview {
        path: PathBuf,
        text: Vec<u8>,
        try_checks: bool,
        is_version: bool,
        reply: oneshot::Sender<Result<Preview, RequestError>>,
    },
    Discovery {
        source: Source,
        servers: Vec<Server>,
    },
    /// An alternative name, or `auto`, stands for another interface now.
    Interfaces,
}

impl Job {
    /// Whether the job keeps the active text, and only follows a change of the surroundings.
    const fn is_discovery(&self) -> bool {
        matches!(self, Self::Discovery { .. } | Self::Interfaces)
    }
}

/// What a reload reads.
pub(super) enum Input {
    /// The configuration file, at the request of this user.
    File(Option<String>),
    /// A version that is not in the configuration file yet.
    Version(Arc<[u8]>),
    /// The active text, with the present content of the files that it names.
    Active,
}

/// The text of a configuration that has become active.
#[derive(Clone)]
pub struct ActiveFile {
    pub text: Arc<[u8]>,
    /// Who has loaded the configuration file. `None` for the text of `Request::Load`.
    pub author: Option<Author>,
}

/// What the director shows and tells its cluster about a change that is not complete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutStatus {
    /// Whether this node lacks the file of the cluster's version.
    pub is_behind: bool,
    /// A problem for the status, with the command that helps.
    pub problem: Option<(String, &'static str)>,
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
    /// Whether the active version is still being written to the configuration file.
    is_file_outdated: bool,
    /// Why the last version was refused. Repeated attempts cause only one event.
    version_error: Option<String>,
    loaded_files: broadcast::Sender<ActiveFile>,
    pub(super) rollout: (Timestamp, RolloutStatus),
    node: String,
    state_directory: PathBuf,
    events: Events,
}

impl ConfigLoader {
    pub(super) fn new(node: String, state_directory: PathBuf, adopt: bool, events: Events) -> Self {
        Self {
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            lookups: Lookups::new(events.clone()),
            new_interfaces: Vec::new(),
            next_interface_retry: Instant::now(),
            file: ActiveConfig::of(&Config::default(), Timestamp::now()),
            rejected: None,
            needs_restart: Vec::new(),
            adopt,
            loaded_files: broadcast::Sender::new(FILE_QUEUE),
            is_file_outdated: false,
            version_error: None,
            rollout: Default::default(),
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

    pub(super) fn follow_interfaces(&mut self, active: &Config, kernel: &KernelState) {
        let changed = interface_names::changed(active, kernel);
        let is_retry_due = || self.is_idle() && self.next_interface_retry <= Instant::now();
        if !changed.is_empty() && (changed != self.new_interfaces || is_retry_due()) {
            self.next_interface_retry = Instant::now() + INTERFACE_RETRY;
            self.load(active, Job::Interfaces);
        }
        self.new_interfaces = changed;
    }

    pub(super) fn load(&mut self, active: &Config, job: Job) {
        self.waiting.push_back(job);
        self.start_next_job(active);
    }

    /// Continues loading a configuration with [`Step::Saved`] once the planned state file is on disk.
    pub(super) fn wait_for_disk(&mut self, job: Job, loaded: Box<Loaded>, store: &Arc<Store>) {
        let is_discovery = job.is_discovery();
        let flushed = store.flushed(if is_discovery { DISCOVERY_TIMEOUT } else { RELOAD_TIMEOUT });
        // A full disk must not prevent the return to the former version.
        let needs_disk = matches!(job, Job::Reload { input: Input::File(_), .. });
        self.running.spawn(async move {
            let saved = flushed.await;
            (job, Step::Saved(loaded, if needs_disk { saved } else { Ok(()) }))
        });
    }

    pub(super) fn on_applied(&mut self, config: &Config) {
        self.lookups.follow(&config.discovered);
        self.file = ActiveConfig::of(config, Timestamp::now());
    }

    /// Returns the file with which the daemon has started, and a queue of the later files.
    pub(super) fn watch_files(&self, active: &Config) -> (ActiveFile, broadcast::Receiver<ActiveFile>) {
        (self.active_file(active, Origin::Start, None), self.loaded_files.subscribe())
    }

    fn active_file(&self, active: &Config, origin: Origin, user: Option<String>) -> ActiveFile {
        let author = Author {
            origin,
            at: Timestamp::now().as_millisecond(),
            user,
            node: self.node.clone(),
            comment: None,
        };
        ActiveFile { text: active.text.expose().as_slice().into(), author: Some(author) }
    }

    /// Records why a reload was refused, or publishes the new file.
    pub(super) fn report_reload(&mut self, active: &Config, input: Input, error: Option<&RequestError>) {
        if let Some(error) = error {
            if matches!(input, Input::File(_)) {
                self.rejected = Some((Timestamp::now(), error.headline()));
                self.needs_restart = match error {
                    RequestError::Cluster(cluster::SettingsError::Fixed(keys)) => keys.clone(),
                    _ => Vec::new(),
                };
            } else if self.version_error.replace(error.headline()) == self.version_error {
                return;
            }
            return self.events.record(
                Kind::Refused,
                active.path.display().to_string(),
                error.to_string(),
                Cause::Reload,
            );
        }
        let file = match input {
            Input::File(user) => self.active_file(active, Origin::Reload, user),
            Input::Version(text) => ActiveFile { text, author: None },
            Input::Active => return,
        };
        (self.rejected, self.version_error) = (None, None);
        self.is_file_outdated = file.author.is_none();
        drop(self.loaded_files.send(file));
    }

    pub(super) fn forget_refusal(&mut self) {
        self.rejected = None;
    }

    pub(super) fn resume_reloads(&mut self, active: &Config) {
        self.is_file_outdated = false;
        self.start_next_job(active);
    }

    pub(super) fn start_next_job(&mut self, active: &Config) {
        if !self.is_idle() {
            return;
        }
        let must_wait =
            |job: &Job| self.is_file_outdated && matches!(job, Job::Reload { input: Input::File(_), .. });
        let next = self.waiting.iter().position(|job| !must_wait(job));
        let Some(job) = next.and_then(|it| self.waiting.remove(it)) else { return };
        let (active, node, state_directory) =
            (active.clone(), self.node.clone(), self.state_directory.clone());
        let (path, text) = match &job {
            Job::Reload { input: Input::Version(text), .. } => (active.path.clone(), Some(text.to_vec())),
            Job::Reload { input: Input::Active, .. } => {
                (active.path.clone(), Some(active.text.expose().clone()))
            }
            Job::Reload { .. } | Job::Discovery { .. } | Job::Interfaces => (active.path.clone(), None),
            Job::Preview { path, text, .. } => (path.clone(), Some(text.clone())),
        };
        let is_discovery = job.is_discovery();
        let is_trial = matches!(job, Job::Preview { try_checks: true, .. });
        let is_version = matches!(
            job,
            Job::Preview { is_version: true, .. } | Job::Reload { input: Input::Version(_), .. }
        );
        let known = match &job {
            Job::Discovery { source, servers } => {
                active.discovered.clone().into_iter().chain([(source.clone(), servers.clone())]).collect()
            }
            Job::Interfaces => active.discovered.clone(),
            _ => self.lookups.accepted(&active.discovered),
        };
        let unanswered = RequestError::Unread { path: path.clone(), limit: READ_TIMEOUT };
        let read = move || {
            let purpose = Purpose::Node(node.clone());
            let config = match text {
                // The routes of `active` have lost their declared interfaces. With discovered realservers, `complete` parses the text.
                _ if is_discovery && active.discovered.is_empty() => active.with_discovered(&known),
                _ if is_discovery => Ok(active.clone()),
                Some(text) => Config::parse_for(&purpose, &path, &text),
                None => Config::load_for(&purpose, &path)
                    .map(|it| received_file::prefer(it, &state_directory, &node)),
            };
            let config = config.map_err(RequestError::File)?;
            cluster::ClusterSettings::refuse_change(&active, &config, &node, is_version)?;
            let mut loaded = complete(config, known, &active, &node, is_discovery)?;
            loaded.cluster = loaded.cluster.map(|it| received_file::prefer_keys(it, &state_directory));
            if is_trial {
                loaded.trial = Some(Trial::new(&loaded.config, &active));
                let known: BTreeSet<_> = active.warnings().into_iter().collect();
                loaded.warnings.retain(|it| !known.contains(it));
                loaded.warnings.extend(loaded.config.permission_warning());
            }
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
    let config = interface_names::resolve(config, &active.vips);
    let cluster = cluster::ClusterSettings::new(&config, node)?;
    let mut config = if active.is_witness { config.for_witness() } else { config };
    // Skip the status page's warnings for discovered realservers: its files may have been corrected since the last reload.
    let status = config.status.take_if(|_| is_discovery);
    let warnings = config.warnings();
    config.status = config.status.or(status);
    Ok(Loaded { differences: config.differences(active), config, warnings, cluster, trial: None })
}
