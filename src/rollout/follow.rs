//! The task that carries out the steps of this node's follower, proposes its revisions, and writes the history.
//!
//! Each round compares the present state with the revision, so a round that fails is simply repeated. Without a change in progress, the
//! task has no timer and does not read `lvsd.toml`.

mod recorder;
mod status;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use failover::rollout::{Author, Checksum, Origin, Progress, Revision, Stage};
use failover::{BootTime, Role};
use futures_util::future::OptionFuture;
use jiff::Timestamp;
use tokio::sync::OwnedMutexGuard;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::time::sleep;

use super::context::{OperatorFile, RolloutContext};
use super::document;
use super::history::Version;
use super::peers::{OtherNode, Peers};
use super::text::{checksum_of, nodes_of};
use crate::support::events::{Cause, Kind};
use recorder::Recorder;
use status::StatusReporter;

/// The pause between rounds that have work left. It doubles from the shortest to the longest.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_GUARDED_PAUSE: Duration = Duration::from_millis(400);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// The pause between attempts to read the folder `versions`.
const RESTORE_PAUSE: Duration = Duration::from_secs(60);

struct Task {
    context: Arc<RolloutContext>,
    reloads: broadcast::Receiver<OperatorFile>,
    /// Who last loaded `lvsd.toml`.
    author: Author,
    /// The content of `lvsd.toml` when it was last readable.
    on_disk: Checksum,
    /// Keeps reloads waiting from the first load of a round until the round's last step.
    file_lock: Option<OwnedMutexGuard<()>>,
    recorder: Recorder,
    reporter: StatusReporter,
}

/// `first` is the file with which the daemon has started.
pub(super) async fn run(
    context: Arc<RolloutContext>,
    first: OperatorFile,
    reloads: broadcast::Receiver<OperatorFile>,
) {
    while let Err(error) = restore(&context).await {
        tracing::warn!("there is no history of the configuration: {error:#}");
        sleep(RESTORE_PAUSE).await;
    }
    let mut task = Task {
        reporter: StatusReporter::new(context.state.version()),
        context,
        reloads,
        author: Author::default(),
        on_disk: Checksum::default(),
        file_lock: None,
        recorder: Recorder::default(),
    };
    task.on_operator_file(first);
    task.run().await;
}

async fn restore(context: &RolloutContext) -> anyhow::Result<()> {
    let stored = context.disk.run(|storage| Ok((storage.saved()?, storage.history()?)));
    let (saved, history) = stored.await?;
    context.state.restore(saved, history.highest());
    Ok(())
}

impl Task {
    async fn run(&mut self) {
        let mut requested_rounds = self.context.requested_rounds.subscribe();
        let mut pause = MIN_PAUSE;
        loop {
            // Both watches begin before the round, so that a change during the round causes another round.
            let round = *requested_rounds.borrow_and_update();
            let cluster_change = self.context.peers.as_ref().map(Peers::change);
            let has_work = self.round().await;
            if requested_rounds.has_changed().unwrap_or_default() {
                pause = MIN_PAUSE;
                continue;
            }
            self.context.finished_rounds.send_replace(round);

            let is_guarded = self.context.state.follower().is_guarded();
            pause = pause.min(if is_guarded { MAX_GUARDED_PAUSE } else { MAX_PAUSE });
            let until_retry = has_work.then_some(pause);
            let timeout = [until_retry, self.context.state.time_to_confirm()].into_iter().flatten().min();

            let mut next_pause = MIN_PAUSE;
            tokio::select! {
                reload = self.reloads.recv() => {
                    // An error means only that the queue has dropped its oldest files.
                    if let Ok(file) = reload {
                        self.on_operator_file(file);
                    }
                }
                () = self.context.director_ended() => return,
                _ = requested_rounds.changed() => {}
                Some(()) = OptionFuture::from(cluster_change) => {}
                Some(()) = OptionFuture::from(timeout.map(sleep)) => next_pause = pause * 2,
            }
            pause = next_pause;
        }
    }

    fn on_operator_file(&mut self, OperatorFile { text, author }: OperatorFile) {
        let checksum = checksum_of(&text);
        let is_new = self.context.state.active() != checksum;
        self.context.state.set_active(checksum, &text);
        if is_new {
            self.recorder.queue(Version::new(checksum, author.clone()), text);
            self.author = author;
            self.on_disk = checksum;
        }
    }

    fn receive_reloads(&mut self) {
        loop {
            match self.reloads.try_recv() {
                Ok(file) => self.on_operator_file(file),
                Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    /// Returns whether work is left.
    async fn round(&mut self) -> bool {
        self.follow_allow_apply().await;
        let is_in_document = self.context.read_document();
        // An owner that stops during this round must not drop out of the directors whose first checks count.
        let directors = self.context.heard_directors();
        self.take_steps().await;
        self.reporter.report(&self.context).await;
        self.propose(&directors, is_in_document).await;

        let recorded = self.recorder.record_history(&self.context).await;
        let saved = self.recorder.save_follower(&self.context).await;
        let stored = recorded.and(saved);
        if let Err(error) = &stored {
            tracing::debug!("the history of the configuration is incomplete: {error:#}");
        }
        self.context.state.forget_unneeded_texts();

        let Progress { revision, stage, reloaded } = self.context.state.progress();
        let is_guarded = revision.is_some_and(|revision| revision.is_guarded);
        let is_at_rest = stage == Stage::Done && reloaded.is_none() && !is_guarded;
        !is_at_rest || !is_in_document || stored.is_err()
    }

    /// Begins or ends sharing versions with the cluster.
    async fn follow_allow_apply(&self) {
        let context = &self.context;
        let is_shared = context.peers.as_ref().is_some_and(|peers| peers.trust().is_some());
        let has_changed = context.state.is_shared() != is_shared;
        if has_changed {
            context.state.change_sharing(is_shared);
        }
        // An operator's new `lvsd.toml` also supersedes the files that a witness has received, unless the start has refused it.
        let has_new_file = self.recorder.has_queued_files() && context.state.refused_file().is_none();
        if context.is_witness() && (has_changed || has_new_file) {
            let _ = context.disk.run(move |storage| storage.remove_received_files(is_shared)).await;
        }
    }

    /// Commits the end of the first checks, a revert, or the file that most directors have reloaded.
    async fn propose(&mut self, directors: &[OtherNode], is_in_document: bool) {
        let context = &*self.context;
        let base = context.state.revision();
        let may_propose = !context.is_witness() || context.cluster().is_none();
        let needs_progress = may_propose && context.state.follower().needs_progress_of_others();
        // Without the revision in the document, only the other directors can tell the latest revision.
        let progress_of_others = if needs_progress || !is_in_document {
            context.exchange(directors).await
        } else {
            vec![None; directors.len()]
        };
        if !may_propose {
            if !is_in_document {
                self.follow_restored_directors(base.as_ref(), directors, &progress_of_others).await;
            }
            return;
        }
        let has_learned_revision = context.state.revision() != base;
        if has_learned_revision {
            return;
        }

        let director_count = context.cluster().map_or(1, |(peers, _)| peers.directors());
        let follower = context.state.follower();
        let proposal =
            follower.proposal(BootTime::now(), &progress_of_others, director_count, self.author.clone());
        let Some(mut proposal) = proposal else { return };

        let is_new_version = base.is_none_or(|base| base.version != proposal.version);
        if is_new_version {
            if would_supersede(context, &proposal).await {
                return;
            }
            proposal.author.at = Timestamp::now().as_millisecond();
            context.state.assign_version(&mut proposal);
            // The history gets the version that this proposal replaces, such as a file that the kernel has refused.
            let _ = self.recorder.record_revision(context).await;
        }
        if let Err(error) = context.commit(&proposal).await {
            tracing::debug!(%error, "the cluster has not committed a revision");
        }
    }

    /// Lets a witness give up a revision that the CIB and all directors have lost. No director learns a revision from a witness.
    async fn follow_restored_directors(
        &self,
        own: Option<&Revision>,
        heard: &[OtherNode],
        answers: &[Option<Progress>],
    ) {
        let context = &*self.context;
        let Some((peers, trust)) = context.cluster() else { return };
        let Some(committed) = document::read(peers.proposer.committed().cib(), &trust) else { return };
        let Ok(text) = context.text(committed.checksum).await else { return };
        let Some(mut directors) = nodes_of(&text).await else { return };
        // A director that has joined after that version does not count, since the restored directors do not know it.
        directors.retain(|node| node.role == Role::Director);
        if !directors.iter().all(|director| heard.iter().any(|other| other.name == director.name.as_str())) {
            return;
        }
        let has_returned = context.state.rewind(own, &committed, answers);
        if has_returned {
            let what = format!(
                "returns to version {}, since all directors have lost the later versions",
                committed.version
            );
            context.record_event(Kind::Warned, what, Cause::Reload);
            context.request_round();
        }
    }
}

/// Whether a reloaded file would replace a version that no running director has. That needs `lvsd apply --supersede`, if an absent
/// director may have that version, or if that version may have other members.
pub(super) async fn would_supersede(context: &RolloutContext, proposal: &Revision) -> bool {
    let Some((peers, _)) = context.cluster() else { return false };
    let Some(former) = proposal.former else { return false };
    if proposal.author.origin == Origin::Revert || context.others().is_empty() {
        return false;
    }
    let is_joined = peers.proposer.committed().cib().voters.is_some();
    let needs_option = is_joined || !context.absent_directors().is_empty();
    needs_option && context.text(former).await.is_err()
}
