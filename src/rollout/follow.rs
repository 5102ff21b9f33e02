//! The task that carries out the steps of this node's follower, proposes its revisions, and writes the history.
//!
//! Each round compares the present state with the revision, so a round that fails is simply repeated. Without a change in progress, the
//! task has no timer and does not read `lvsd.toml`.

mod steps;

use std::sync::Arc;
use std::time::Duration;

use failover::BootTime;
use failover::rollout::{Author, Checksum, Follower, Origin, Progress, Revision, Stage};
use futures_util::future::OptionFuture;
use jiff::Timestamp;
use tokio::sync::broadcast::{self, error::RecvError, error::TryRecvError};
use tokio::time::sleep;

use super::history::Version;
use super::message::Text;
use super::node::Node;
use super::peers::Peer;
use super::storage::{Saved, checksum};
use crate::director::{ActiveFile, Request, RolloutStatus};
use crate::support::events::{Cause, Kind};

/// The pause between rounds that have work left. It doubles from the shortest to the longest.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_GUARDED_PAUSE: Duration = Duration::from_millis(400);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// A node of a cluster that starts after its deadline has this time to learn of a confirmation.
const START_GRACE: Duration = Duration::from_secs(5);
/// How many earlier reloads wait in memory for a disk that fails.
const MAX_UNRECORDED: usize = 8;

struct Task {
    node: Arc<Node>,
    files: broadcast::Receiver<ActiveFile>,
    /// Who last loaded `lvsd.toml`.
    author: Author,
    /// The content of `lvsd.toml` when it was last readable.
    on_disk: Checksum,
    /// The files that operators have loaded, until they are in the history.
    unrecorded: Vec<(Version, Text)>,
    /// The last revision that is in the history.
    recorded: Option<Revision>,
    /// The follower as it is on the disk, in JSON.
    saved: Vec<u8>,
    status: RolloutStatus,
    /// The last version whose revert has an event.
    reported: Option<u64>,
}

pub(super) async fn run(node: Arc<Node>, active: ActiveFile, files: broadcast::Receiver<ActiveFile>) {
    while let Err(error) = restore(&node).await {
        tracing::warn!("there is no history of the configuration: {error:#}");
        sleep(MAX_PAUSE * 4).await;
    }
    let (mut requested, reported) = (node.requested.subscribe(), node.revision().map(|it| it.version));
    let (author, on_disk, unrecorded, recorded, saved, status) = Default::default();
    let mut task = Task {
        node: Arc::clone(&node),
        files,
        author,
        on_disk,
        unrecorded,
        recorded,
        saved,
        status,
        reported,
    };
    task.on_file(active);
    let mut pause = MIN_PAUSE;
    loop {
        let (round, change) = (*requested.borrow_and_update(), node.peers.as_ref().map(super::Peers::change));
        let has_work = task.round().await;
        if requested.has_changed().unwrap_or_default() {
            pause = MIN_PAUSE;
            continue;
        }
        node.finished.send_replace(round);
        let is_guarded = node.revision().is_some_and(|it| it.is_guarded);
        pause = pause.min(if is_guarded { MAX_GUARDED_PAUSE } else { MAX_PAUSE });
        let deadline = node.state().follower.deadline().map(|it| it.since(BootTime::now()));
        let timeout = deadline.into_iter().chain(has_work.then_some(pause)).min();
        let longer = std::mem::replace(&mut pause, MIN_PAUSE) * 2;
        tokio::select! {
            file = task.files.recv() => match file {
                Ok(file) => task.on_file(file),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            _ = requested.changed() => {}
            Some(()) = OptionFuture::from(change) => {}
            Some(()) = OptionFuture::from(timeout.map(sleep)) => pause = longer,
        }
    }
}

/// Continues with the follower of the last daemon.
async fn restore(node: &Node) -> anyhow::Result<()> {
    let stored = node.disk.run(|storage| Ok((storage.saved()?, storage.history()?.highest())));
    let (Saved { mut follower, is_shared, deadline }, highest) = stored.await?;
    let left = deadline.and_then(|it| Duration::try_from(Timestamp::now().duration_until(it)).ok());
    follower.resume(BootTime::now(), left.max(is_shared.then_some(START_GRACE)).unwrap_or_default());
    let mut state = node.state();
    (state.follower, state.is_shared, state.highest, state.is_restored) =
        (follower, is_shared, highest, true);
    Ok(())
}

impl Task {
    fn on_file(&mut self, ActiveFile { text, author }: ActiveFile) {
        let file = checksum(&text);
        let is_new = std::mem::replace(&mut self.node.state().active, file) != file;
        self.keep(file, &text);
        if let Some(author) = author.filter(|_| is_new) {
            self.unrecorded.drain(..self.unrecorded.len().saturating_sub(MAX_UNRECORDED));
            self.unrecorded.push((Version::new(file, author.clone()), text));
            (self.author, self.on_disk) = (author, file);
        }
    }

    fn receive_files(&mut self) {
        loop {
            match self.files.try_recv() {
                Ok(file) => self.on_file(file),
                Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    /// Keeps a text in memory until the end of the round, and then for as long as the follower needs it.
    fn keep(&self, file: Checksum, text: &Text) {
        let texts = &mut self.node.state().texts;
        texts.retain(|(known, _)| *known != file);
        texts.push((file, Arc::clone(text)));
    }

    /// Returns whether work is left.
    async fn round(&mut self) -> bool {
        let is_shared = self.node.peers.as_ref().is_some_and(|it| it.trust().is_some());
        let was_shared = std::mem::replace(&mut self.node.state().is_shared, is_shared);
        if was_shared != is_shared {
            self.node.state().follower = Follower::default();
        }
        if self.node.is_witness() && (was_shared != is_shared || !self.unrecorded.is_empty()) {
            drop(self.node.disk.run(move |storage| storage.remove_received_files(is_shared)).await);
        }
        let is_in_document = self.node.read_document();
        // An owner that stops during this round must not drop out of the directors whose first checks count.
        let directors = self.node.heard_directors();
        self.take_steps().await;
        self.report().await;
        self.propose(&directors, is_in_document).await;
        let stored = self.record().await.and(self.save().await);
        if let Err(error) = &stored {
            tracing::debug!("the history of the configuration is incomplete: {error:#}");
        }
        let Progress { revision, stage, reloaded } = self.node.progress();
        let state = &mut *self.node.state();
        let provisional = revision.as_ref().filter(|it| it.is_provisional());
        state.texts.retain(|(file, _)| {
            *file == state.active
                || provisional.is_some_and(|it| it.file == *file || it.former == Some(*file))
        });
        stage != Stage::Done
            || reloaded.is_some()
            || !is_in_document
            || stored.is_err()
            || revision.is_some_and(|it| it.is_guarded)
    }

    async fn propose(&mut self, directors: &[Peer], is_in_document: bool) {
        let node = Arc::clone(&self.node);
        let Progress { revision, stage, reloaded } = node.progress();
        let has_passed =
            revision.as_ref().is_some_and(|it| it.is_guarded) && matches!(stage, Stage::Done | Stage::Edited);
        let may_propose = !node.is_witness() || node.cluster().is_none();
        let others = if !is_in_document || may_propose && (has_passed || reloaded.is_some()) {
            node.exchange(directors).await
        } else {
            vec![None; directors.len()]
        };
        let count = node.cluster().map_or(1, |(peers, _)| peers.directors());
        let proposal = node.state().follower.proposal(BootTime::now(), &others, count, self.author.clone());
        let Some(mut proposal) = proposal.filter(|_| may_propose && node.revision() == revision) else {
            return;
        };
        if revision.is_none_or(|it| it.version != proposal.version) {
            proposal.author.at = Timestamp::now().as_millisecond();
            node.number(&mut proposal);
            // The history gets the version that this proposal replaces, such as a file that the kernel has refused.
            drop(self.record_revision().await);
        }
        if let Err(error) = node.commit(&proposal).await {
            tracing::debug!(%error, "the cluster has not committed a revision");
        }
    }

    /// Stores the follower if it has changed.
    async fn save(&mut self) -> anyhow::Result<()> {
        let current = serde_json::to_vec(&self.node.state().follower)?;
        if current != self.saved {
            self.node.save().await?;
            self.saved = current;
        }
        Ok(())
    }

    /// Adds the files of operators, and then the revision, to the history.
    async fn record(&mut self) -> anyhow::Result<()> {
        let current = self.node.revision().map(|it| it.file);
        while let Some((version, text)) = self.unrecorded.first().cloned() {
            if Some(version.checksum) != current {
                self.node.disk.run(move |storage| storage.record(version, &text, None)).await?;
            }
            self.unrecorded.remove(0);
        }
        self.record_revision().await
    }

    async fn record_revision(&mut self) -> anyhow::Result<()> {
        let Progress { revision, stage, .. } = self.node.progress();
        let Some(revision) = revision.filter(|it| self.recorded.as_ref() != Some(it)) else { return Ok(()) };
        let text = self.node.own_text(revision.file).await;
        let Some(text) = text else { return Ok(()) };
        let (number, shared, former) = (Some(revision.version), self.node.state().is_shared, revision.former);
        let version = Version { number, shared, ..Version::new(revision.file, revision.author.clone()) };
        let is_done = stage == Stage::Done;
        let is_final = is_done
            && !revision.is_provisional()
            && !matches!(revision.author.origin, Origin::Start | Origin::Reload);
        let recorded = self.node.disk.run(move |storage| {
            if is_final {
                storage.config_file()?.forget_former();
            }
            storage.record(version, &text, former)
        });
        recorded.await?;
        let mut state = self.node.state();
        state.highest = state.highest.max(revision.version);
        self.recorded = is_done.then_some(revision);
        Ok(())
    }

    /// Tells the director what the status has to show, and records the event of a revert.
    async fn report(&mut self) {
        let Progress { revision, stage, .. } = self.node.progress();
        let Revision { version, confirm, author, .. } = revision.unwrap_or_default();
        if author.origin == Origin::Revert && self.reported.replace(version) != Some(version) {
            let what = format!(
                "version {version} returns to the former file: {}",
                author.comment.unwrap_or_default()
            );
            self.node.events.record(Kind::Refused, self.node.file.display().to_string(), what, Cause::Reload);
        }
        let problem = match &stage {
            Stage::Edited => Some((
                "is not active, since this node's file was edited by hand".to_owned(),
                "lvsd apply --overwrite FILE",
            )),
            Stage::Stuck(why) => Some((format!("is not complete on this node: {why}"), "lvsd history")),
            Stage::Withdrawn => {
                Some(("was undone on this node, but not yet by the cluster".to_owned(), "lvsd history"))
            }
            _ => confirm.map(|_| ("will be undone unless it is confirmed".to_owned(), "lvsd confirm")),
        };
        let status = RolloutStatus {
            is_behind: matches!(stage, Stage::Switching | Stage::Edited | Stage::Stuck(_)),
            problem: problem.map(|(what, command)| (format!("version {version} {what}"), command)),
        };
        if status != self.status {
            self.status = status.clone();
            drop(self.node.director.send(Request::SetRolloutStatus(status)).await);
        }
    }
}
