//! The state that the tasks of a rollout share, and the operations that several of them need.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, bail};
use failover::BootTime;
use failover::rollout::{Author, Checksum, Follower, Origin, Progress, Revision};
use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::sync::{mpsc, oneshot, watch};

use super::document;
use super::message::{Message, NodeState, Text};
use super::peers::{Peer, Peers};
use super::storage::{Disk, Saved, checksum};
use crate::cluster::EditError;
use crate::cluster::peers::Trust;
use crate::director::Request;
use crate::support::events::Events;
use crate::support::threads::lock;

/// How long a command waits for the follower's task.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Node {
    pub(super) name: String,
    /// The path of the daemon's configuration file.
    pub(super) file: PathBuf,
    pub(super) disk: Disk,
    pub(super) peers: Option<Peers>,
    pub(super) director: mpsc::Sender<Request>,
    pub(super) events: Events,
    /// How often the follower's task was asked for a round, and up to which of these requests it has finished a round.
    pub(super) requested: watch::Sender<u64>,
    pub(super) finished: watch::Sender<u64>,
    /// Held by the command that changes the members or their keys.
    pub(super) membership: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Whether the follower of the last daemon has been read from the disk.
    pub(super) is_restored: bool,
    pub(super) follower: Follower,
    /// Whether the follower's revision is that of a cluster.
    pub(super) is_shared: bool,
    /// The highest number of a version that this node has heard of.
    pub(super) highest: u64,
    pub(super) active: Checksum,
    /// The active file and the files of the revision. A return to the former file must not depend on a disk.
    pub(super) texts: Vec<(Checksum, Text)>,
}

impl Node {
    pub(super) fn new(
        name: String,
        file: PathBuf,
        disk: Disk,
        peers: Option<Peers>,
        director: mpsc::Sender<Request>,
        events: Events,
    ) -> Self {
        let (requested, finished, membership, state) = Default::default();
        Self { name, file, disk, peers, director, events, requested, finished, membership, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn revision(&self) -> Option<Revision> {
        self.state().follower.revision().cloned()
    }

    pub(super) fn progress(&self) -> Progress {
        self.state().follower.progress()
    }

    pub(super) fn is_witness(&self) -> bool {
        self.peers.as_ref().is_some_and(|it| it.is_witness)
    }

    /// The cluster with which this node shares its versions.
    pub(super) fn cluster(&self) -> Option<(&Peers, Arc<Trust>)> {
        let peers = self.peers.as_ref().filter(|_| self.state().is_shared)?;
        Some((peers, peers.trust()?))
    }

    /// The other nodes with which this node shares its versions.
    pub(super) fn others(&self) -> Vec<Peer> {
        self.cluster().map(|(peers, _)| peers.others(&self.name)).unwrap_or_default()
    }

    pub(super) fn heard_directors(&self) -> Vec<Peer> {
        self.others().into_iter().filter(|it| it.is_director && it.is_heard).collect()
    }

    pub(super) fn author(&self, origin: Origin) -> Author {
        Author { origin, at: Timestamp::now().as_millisecond(), node: self.name.clone(), ..Author::default() }
    }

    pub(super) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> anyhow::Result<T> {
        let (reply, answer) = oneshot::channel();
        drop(self.director.send(request(reply)).await);
        answer.await.ok().context("the daemon is shutting down")
    }

    /// Waits until the follower has seen all earlier reloads and documents.
    pub(super) async fn catch_up(&self) -> anyhow::Result<()> {
        self.requested.send_modify(|it| *it += 1);
        let (round, mut finished) = (*self.requested.borrow(), self.finished.subscribe());
        drop(tokio::time::timeout(ROUND_TIMEOUT, finished.wait_for(|it| *it >= round)).await);
        if !self.state().is_restored {
            bail!(
                "the daemon cannot read the folder `versions` of its state directory; its log has the cause"
            );
        }
        Ok(())
    }

    pub(super) fn learn(&self, revision: &Revision) {
        if self.state().follower.learn(BootTime::now(), revision) {
            self.requested.send_modify(|it| *it += 1);
        }
    }

    /// Learns the revision of the CIB. Returns `false` if the CIB is outdated or lacks this node's revision, so that only other nodes can
    /// tell the latest.
    pub(super) fn read_document(&self) -> bool {
        let Some((peers, trust)) = self.cluster() else { return true };
        let Some(committed) = document::read(peers.proposer.committed().cib(), &trust) else { return false };
        self.learn(&committed);
        self.revision() == Some(committed) && !peers.misses_documents()
    }

    /// Gives a new version a number that no known history has.
    pub(super) fn number(&self, revision: &mut Revision) {
        revision.version = revision.version.max(self.state().highest.saturating_add(1));
    }

    /// Commits the successor of this node's revision. Returns `false` if another successor was first.
    pub(super) async fn commit(&self, revision: &Revision) -> Result<bool, EditError> {
        let is_shared = self.state().is_shared;
        if !revision.succeeds(self.revision().as_ref()) || is_shared != self.cluster().is_some() {
            return Ok(false);
        }
        if let Some((peers, trust)) = self.cluster() {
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
                self.read_document();
                return Ok(false);
            }
        }
        self.learn(revision);
        Ok(true)
    }

    /// Stores the follower with its deadline.
    pub(super) async fn save(&self) -> anyhow::Result<()> {
        let saved = {
            let State { follower, is_shared, .. } = &*self.state();
            let deadline = follower
                .deadline()
                .and_then(|it| Timestamp::now().checked_add(it.since(BootTime::now())).ok());
            Saved { follower: follower.clone(), is_shared: *is_shared, deadline }
        };
        self.disk.run(move |storage| storage.save(&saved)).await
    }

    pub(super) async fn call<T: serde::de::DeserializeOwned>(
        &self,
        peer: &Peer,
        message: &Message,
        text: &[u8],
    ) -> anyhow::Result<(T, Text)> {
        self.peers.as_ref().context("there is no cluster")?.call(peer, message, text).await
    }

    /// Tells other nodes this node's revision, and returns their progress. A director's later revision is committed, and is learned.
    pub(super) async fn exchange(&self, peers: &[Peer]) -> Vec<Option<Progress>> {
        let message = &Message::Exchange(self.revision().map(Box::new));
        let answers = peers.iter().map(|peer| async move {
            let (NodeState { progress, highest }, _) = self.call(peer, message, &[]).await.ok()?;
            if peer.is_director && self.cluster().is_some() {
                progress.revision.iter().for_each(|it| self.learn(it));
                let mut state = self.state();
                state.highest = state.highest.max(highest);
            }
            Some(progress)
        });
        join_all(answers).await
    }

    /// The text of a version from this node's memory or disk.
    pub(super) async fn own_text(&self, file: Checksum) -> Option<Text> {
        let cached = self.state().texts.iter().find(|(it, _)| *it == file).map(|(_, text)| Arc::clone(text));
        match cached {
            Some(text) => Some(text),
            None => self.disk.run(move |storage| Ok(storage.text(file))).await.ok()?.map(Text::from),
        }
    }

    /// The text of a version from this node, or else from another director.
    pub(super) async fn text(&self, file: Checksum) -> anyhow::Result<Text> {
        if let Some(text) = self.own_text(file).await {
            return Ok(text);
        }
        let mut causes = vec![format!("{} does not have that file", self.name)];
        for peer in self.heard_directors() {
            match self.call(&peer, &Message::Fetch(file), &[]).await {
                Ok(((), text)) if checksum(&text) == file => return Ok(text),
                Ok(_) => causes.push(format!("{}: it has sent another file", peer.name)),
                Err(error) => causes.push(format!("{}: {error:#}", peer.name)),
            }
        }
        bail!(causes.join("; "))
    }
}
