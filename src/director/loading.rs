//! Reads configurations and waits until their state is on disk, while the director goes on. One is under way at a time.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::request::Reply;
use super::{Director, Preview, RequestError};
use crate::cluster;
use crate::config::{Config, Discovered, Purpose, Server, Source};
use crate::realservers::discovery::look_up_all;
use crate::reconcile::state::StoreError;
use crate::support::background;
use crate::support::events::Cause;

/// How long it may take to read a file, with all files, users and hosts that it names.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of that is for the realservers of new sources.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a reload waits for the disk before it is refused.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long realservers that were found wait for the disk before they are used nevertheless.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a configuration is loaded.
pub(super) enum Job {
    /// `cut` ends connections instead of draining them.
    Reload {
        cut: bool,
        reply: Reply,
    },
    Preview {
        path: PathBuf,
        text: Vec<u8>,
        reply: oneshot::Sender<Result<Preview, RequestError>>,
    },
    Discovery {
        source: Source,
        servers: Vec<Server>,
    },
}

/// A configuration, with all that has to be read for it.
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) warnings: Vec<String>,
    pub(super) cluster: Option<cluster::ClusterSettings>,
}

/// How far a job has got.
pub(super) enum Step {
    Read(Result<Box<Loaded>, RequestError>),
    Saved(Box<Loaded>, Result<(), StoreError>),
}

#[derive(Default)]
pub(super) struct Jobs {
    waiting: VecDeque<Job>,
    running: JoinSet<(Job, Step)>,
}

impl Jobs {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits for the next step, and forever without a job.
    pub(super) async fn next(&mut self) -> (Job, Step) {
        match self.running.join_next().await {
            Some(Ok(step)) => step,
            _ => std::future::pending().await,
        }
    }
}

impl Director {
    pub(super) fn load(&mut self, job: Job) {
        self.jobs.waiting.push_back(job);
        self.start_next_job();
    }

    fn start_next_job(&mut self) {
        if !self.jobs.is_idle() {
            return;
        }
        let Some(job) = self.jobs.waiting.pop_front() else { return };
        let (active, node) = (self.config.clone(), self.node.clone());
        let (path, text) = match &job {
            Job::Reload { .. } | Job::Discovery { .. } => (active.path.clone(), None),
            Job::Preview { path, text, .. } => (path.clone(), Some(text.clone())),
        };
        let is_discovery = matches!(job, Job::Discovery { .. });
        let known = match &job {
            Job::Discovery { source, servers } => {
                active.discovered.clone().into_iter().chain([(source.clone(), servers.clone())]).collect()
            }
            _ => self.accepted_lookups(),
        };
        let unanswered = RequestError::Unread { path: path.clone(), limit: READ_TIMEOUT };
        let read = move || {
            let purpose = Purpose::Node(node.clone());
            let config = match text {
                _ if is_discovery => Ok(active.clone()),
                Some(text) => Config::parse_for(&purpose, &path, &text),
                None => Config::load_for(&purpose, &path),
            };
            complete(config.map_err(RequestError::File)?, known, &active, &node).map(Box::new)
        };
        self.jobs.running.spawn(async move {
            let loaded = background::run("config", READ_TIMEOUT, read).await;
            (job, Step::Read(loaded.unwrap_or(Err(unanswered))))
        });
    }

    pub(super) async fn on_step(&mut self, job: Job, step: Step) {
        match step {
            Step::Read(Ok(loaded)) => match self.save_plan(&job, &loaded) {
                Ok(Some(limit)) => {
                    let flushed = self.store.flushed(limit);
                    self.jobs.running.spawn(async move { (job, Step::Saved(loaded, flushed.await)) });
                }
                result => self.finish_job(job, result.map(|_| *loaded)).await,
            },
            Step::Read(Err(refusal)) => self.finish_job(job, Err(refusal)).await,
            Step::Saved(loaded, saved) => {
                let saved = if matches!(job, Job::Discovery { .. }) { Ok(()) } else { saved };
                self.finish_job(job, saved.map(|()| *loaded).map_err(RequestError::Store)).await;
            }
        }
        if self.jobs.is_idle() {
            self.reconciler.discard_plan();
        }
        self.start_next_job();
    }

    /// Saves what a configuration will own. If that is new, returns how long the disk may take.
    fn save_plan(&mut self, job: &Job, loaded: &Loaded) -> Result<Option<Duration>, RequestError> {
        let (cut, limit) = match job {
            Job::Reload { cut, .. } => (*cut, RELOAD_TIMEOUT),
            Job::Discovery { .. } => (false, DISCOVERY_TIMEOUT),
            Job::Preview { .. } => return Ok(None),
        };
        let plan = self.plan(&loaded.config, cut, Cause::Reload);
        self.watch_current_sysctls();
        Ok(self.reconciler.save_plan(&plan?.kernel).then_some(limit))
    }

    async fn finish_job(&mut self, job: Job, loaded: Result<Loaded, RequestError>) {
        match job {
            Job::Reload { cut, reply } => {
                let result = self.reload(loaded, cut, Cause::Reload).await;
                self.report_reload(&result);
                drop(reply.send(result));
            }
            Job::Preview { reply, .. } => {
                drop(reply.send(loaded.and_then(|loaded| self.preview(&loaded.config))));
            }
            Job::Discovery { source, .. } => {
                let refusal = self.reload(loaded, false, Cause::Discovery).await.err();
                self.set_rejection(source, refusal.map(|refusal| (refusal.headline(), None)));
            }
        }
    }
}

/// Adds the realservers, and reads the other files. Looks up only the sources that are not `known`.
fn complete(
    mut config: Config,
    mut known: Discovered,
    active: &Config,
    node: &str,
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
    let config = if active.is_witness { config.for_witness() } else { config };
    Ok(Loaded { warnings: config.warnings(), cluster, config })
}
