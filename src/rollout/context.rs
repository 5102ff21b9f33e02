//! What the tasks of a rollout share, and the operations that several of them need.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use failover::rollout::{Author, Checksum, Origin, Progress, Revision};
use futures_util::future::join_all;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio::time::timeout;

use super::admit::{Input, Site};
use super::document;
use super::message::{LacksFile, Message, NodeState};
use super::peers::{OtherNode, Peers};
use super::state::VersionState;
use super::storage::Disk;
use super::text::{Text, checksum_of};
use crate::cluster::EditError;
use crate::cluster::peers::Trust;
use crate::director::{Activated, ConfigRequest, LoadKind, Request, RequestError};
use crate::support::events::{Cause, Events, Kind};

/// How long a command waits for the follower's task.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// How many reloaded files wait for the follower's task. If its disk hangs, the history misses the oldest files.
const RELOAD_QUEUE: usize = 8;

/// The director has ended before its answer.
#[derive(Debug, thiserror::Error)]
#[error("the daemon is shutting down")]
pub struct ShuttingDown;

/// This node and each director that it hears are known to lack a file.
#[derive(Debug, thiserror::Error)]
#[error("no running director has that file")]
pub(super) struct NoCopy;

/// The director's result or refusal.
pub(super) type Answer<T> = Result<Result<T, RequestError>, ShuttingDown>;

/// A file that a start or a reload has made active.
#[derive(Clone)]
pub(super) struct OperatorFile {
    pub(super) text: Text,
    pub(super) author: Author,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Commit {
    Done,
    /// Another successor of the revision was first.
    Conflict,
}

pub(crate) struct RolloutContext {
    /// The name of this node.
    pub(crate) name: String,
    /// The path of `lvsd.toml`.
    pub(crate) path: PathBuf,
    pub(super) site: Site,
    pub(super) disk: Disk,
    pub(crate) peers: Option<Peers>,
    pub(crate) events: Events,
    pub(crate) state: VersionState,
    director: mpsc::Sender<Request>,
    /// Held during a reload, and from the load of a version until `lvsd.toml` has that version. A reload in between would read the
    /// former file, and undo the change.
    pub(super) file_lock: Arc<Mutex<()>>,
    /// Held by the command that changes the members or their keys.
    pub(crate) membership_lock: Mutex<()>,
    pub(super) reloads: broadcast::Sender<OperatorFile>,
    /// How often the follower's task was asked for a round.
    pub(super) requested_rounds: watch::Sender<u64>,
    /// The value of `requested_rounds` when the last finished round began.
    pub(crate) finished_rounds: watch::Sender<u64>,
}

impl RolloutContext {
    pub(super) fn new(
        name: String,
        path: PathBuf,
        state_directory: &Path,
        peers: Option<Peers>,
        director: mpsc::Sender<Request>,
        events: Events,
    ) -> Self {
        let is_witness = peers.as_ref().is_some_and(|peers| peers.is_witness);
        Self {
            site: Site { node: name.clone(), state_directory: state_directory.to_owned() },
            disk: Disk::new(state_directory, path.clone(), is_witness),
            name,
            path,
            peers,
            events,
            state: VersionState::default(),
            director,
            file_lock: Arc::default(),
            membership_lock: Mutex::default(),
            reloads: broadcast::Sender::new(RELOAD_QUEUE),
            requested_rounds: watch::Sender::default(),
            finished_rounds: watch::Sender::default(),
        }
    }

    pub(super) fn is_witness(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.is_witness)
    }

    /// The cluster with which this node shares its versions.
    pub(super) fn cluster(&self) -> Option<(&Peers, Arc<Trust>)> {
        if !self.state.is_shared() {
            return None;
        }
        let peers = self.peers.as_ref()?;
        Some((peers, peers.trust()?))
    }

    /// The other nodes with which this node shares its versions.
    pub(super) fn others(&self) -> Vec<OtherNode> {
        self.cluster().map_or_default(|(peers, _)| peers.others(&self.name))
    }

    pub(crate) fn heard_directors(&self) -> Vec<OtherNode> {
        self.others().into_iter().filter(|other| other.is_director && other.is_heard).collect()
    }

    /// The names of the other directors that are not heard.
    pub(super) fn absent_directors(&self) -> Vec<String> {
        let absent = self.others().into_iter().filter(|other| other.is_director && !other.is_heard);
        absent.map(|director| director.name).collect()
    }

    pub(super) fn author(&self, origin: Origin) -> Author {
        Author { origin, at: Timestamp::now().as_millisecond(), node: self.name.clone(), ..Author::default() }
    }

    /// Records an event about `lvsd.toml`.
    pub(super) fn record_event(&self, kind: Kind, what: String, cause: Cause) {
        self.events.record(kind, self.path.display().to_string(), what, cause);
    }

    pub(super) async fn director_ended(&self) {
        self.director.closed().await;
    }

    pub(super) async fn tell(&self, request: ConfigRequest) {
        // A director that has ended needs no news, and `ask` notices the dropped reply.
        let _ = self.director.send(Request::Config(request)).await;
    }

    pub(super) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> ConfigRequest,
    ) -> Result<T, ShuttingDown> {
        let (reply, answer) = oneshot::channel();
        self.tell(request(reply)).await;
        answer.await.map_err(|_| ShuttingDown)
    }

    /// Admits a file, and lets the director apply it.
    pub(super) async fn load(&self, kind: LoadKind, input: Input) -> Answer<Activated> {
        let admit = self.site.admission_of(input);
        let result = self.ask(|reply| ConfigRequest::Load { kind, admit, reply }).await?;
        if let Ok(activated) = &result {
            self.state.set_keys_path(activated.file.keys_path.clone());
        }
        Ok(result)
    }

    /// Waits until the follower has seen all earlier reloads and documents.
    pub(super) async fn catch_up(&self) -> anyhow::Result<()> {
        self.request_round();
        let requested = *self.requested_rounds.borrow();
        let mut finished_rounds = self.finished_rounds.subscribe();
        let _ = timeout(ROUND_TIMEOUT, finished_rounds.wait_for(|finished| *finished >= requested)).await;
        ensure!(
            self.state.is_restored(),
            "the daemon cannot read the folder `versions` of its state directory; its log has the cause"
        );
        Ok(())
    }

    pub(super) fn request_round(&self) {
        self.requested_rounds.send_modify(|count| *count += 1);
    }

    pub(super) fn learn(&self, revision: &Revision) {
        let is_new = self.state.learn(revision);
        if is_new {
            self.request_round();
        }
    }

    /// Learns the revision of the CIB. Returns `false` if the CIB is outdated or lacks this node's revision, so that only other nodes can
    /// tell the latest.
    pub(super) fn read_document(&self) -> bool {
        let Some((peers, trust)) = self.cluster() else { return true };
        let Some(committed) = document::read(peers.proposer.committed().cib(), &trust) else { return false };
        self.learn(&committed);
        self.state.revision() == Some(committed) && !peers.misses_documents()
    }

    /// Commits the successor of this node's revision.
    pub(super) async fn commit(&self, revision: &Revision) -> Result<Commit, EditError> {
        let cluster = self.cluster();
        let was_apply_turned_off = self.state.is_shared() && cluster.is_none();
        if was_apply_turned_off || !revision.succeeds(self.state.revision().as_ref()) {
            return Ok(Commit::Conflict);
        }

        if let Some((peers, trust)) = cluster {
            // The proposer repeats the edit if the document changes meanwhile, so the last comparison counts.
            let is_first = AtomicBool::new(false);
            let mut proposer = peers.proposer.clone();
            let edit = proposer.edit(|cib| {
                let succeeds = revision.succeeds(document::read(cib, &trust).as_ref());
                is_first.store(succeeds, Ordering::Relaxed);
                if succeeds {
                    document::write(cib, revision, &self.name, &trust);
                }
            });
            edit.await?;
            if !is_first.into_inner() {
                // Learn the revision that was first.
                self.read_document();
                return Ok(Commit::Conflict);
            }
        }
        self.learn(revision);
        Ok(Commit::Done)
    }

    /// Stores the follower with its deadline.
    pub(super) async fn save(&self) -> anyhow::Result<()> {
        let saved = self.state.to_saved();
        self.disk.run(move |storage| storage.save(&saved)).await
    }

    /// Sends a message with an attached `text`. Returns the answer and its attachment.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        other: &OtherNode,
        message: &Message,
        text: &[u8],
    ) -> anyhow::Result<(T, Text)> {
        self.peers.as_ref().context("there is no cluster")?.call(other, message, text).await
    }

    /// Tells other nodes this node's revision, and returns their progress. A director's later revision is committed, and is learned.
    /// The result has the order of `others`, with `None` for a failed call.
    pub(super) async fn exchange(&self, others: &[OtherNode]) -> Vec<Option<Progress>> {
        let message = &Message::Exchange(self.state.revision().map(Box::new));
        let answers = others.iter().map(|other| async move {
            let (NodeState { progress, highest }, _) = self.call(other, message, &[]).await.ok()?;
            if other.is_director && self.cluster().is_some() {
                if let Some(revision) = &progress.revision {
                    self.learn(revision);
                }
                self.state.note_version(highest);
            }
            Some(progress)
        });
        join_all(answers).await
    }

    /// The text of a version from this node's memory or disk.
    pub(crate) async fn own_text(&self, checksum: Checksum) -> Option<Text> {
        if let Some(text) = self.state.text(checksum) {
            return Some(text);
        }
        let stored = self.disk.run(move |storage| Ok(storage.text(checksum))).await.ok()?;
        stored.map(Text::from)
    }

    /// The text of a version from this node, or else from another director.
    pub(crate) async fn text(&self, checksum: Checksum) -> anyhow::Result<Text> {
        if let Some(text) = self.own_text(checksum).await {
            return Ok(text);
        }
        let mut causes = Vec::new();
        for director in self.heard_directors() {
            match self.call(&director, &Message::Fetch(checksum), &[]).await {
                Ok(((), text)) if checksum_of(&text) == checksum => return Ok(text),
                Ok(_) => causes.push(format!("{}: it has sent another file", director.name)),
                Err(error) if error.is::<LacksFile>() => {}
                Err(error) => causes.push(format!("{}: {error:#}", director.name)),
            }
        }
        ensure!(!causes.is_empty(), NoCopy);
        bail!("{} does not have that file; {}", self.name, causes.join("; "))
    }

    /// Like [`text`](Self::text), with `None` if no running director has the file. A failed call remains an error.
    pub(super) async fn find_text(&self, checksum: Checksum) -> anyhow::Result<Option<Text>> {
        match self.text(checksum).await {
            Err(error) if error.is::<NoCopy>() => Ok(None),
            result => result.map(Some),
        }
    }
}
