//! What this node knows about versions. The lock is private, so each change has a name here, and no task holds the lock while it waits.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover::BootTime;
use failover::rollout::{Checksum, Files, Follower, Next, Progress, Revision, Step, StepEnd, Target};
use jiff::Timestamp;

use super::storage::Saved;
use super::text::Text;
use crate::support::threads::lock;

/// The `lvsd.toml` of a start, for which the stored version stands in.
#[derive(Clone)]
pub(super) struct RefusedFile {
    pub(super) checksum: Checksum,
    /// The text of the event and of the problem.
    pub(super) what: String,
    pub(super) remedy: Remedy,
}

/// What the status advises for a [`RefusedFile`].
#[derive(Clone, Copy)]
pub(super) enum Remedy {
    /// Replace the file by the stored version.
    Restore,
    /// Correct the file, which can contain a change that the operator wants.
    Correct,
}

#[derive(Default)]
pub(crate) struct VersionState(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Whether the follower of the last daemon has been read from the disk.
    is_restored: bool,
    follower: Follower,
    /// Whether the follower's revision is that of a cluster.
    is_shared: bool,
    /// The highest number of a version that this node has heard of.
    highest_version: u64,
    active: Checksum,
    /// `keys` of `[cluster]` in the active file.
    keys_path: Option<PathBuf>,
    /// The active file and the files of the revision. A return to the former file must not depend on a disk.
    texts: BTreeMap<Checksum, Text>,
    /// Set until `lvsd.toml` changes or becomes active.
    refused_file: Option<RefusedFile>,
    /// Where this daemon answers the directors of its last cluster.
    listeners: Vec<SocketAddr>,
}

/// Questions.
impl VersionState {
    /// A copy of the follower as it is now.
    pub(super) fn follower(&self) -> Follower {
        lock(&self.0).follower.clone()
    }

    pub(crate) fn revision(&self) -> Option<Revision> {
        self.progress().revision
    }

    pub(super) fn version(&self) -> Option<u64> {
        self.revision().map(|revision| revision.version)
    }

    pub(crate) fn progress(&self) -> Progress {
        lock(&self.0).follower.progress()
    }

    pub(crate) fn active(&self) -> Checksum {
        lock(&self.0).active
    }

    /// The file of the current version, or the active file before the first version.
    pub(super) fn current(&self) -> Checksum {
        self.revision().map_or_else(|| self.active(), |revision| revision.checksum)
    }

    pub(super) fn is_restored(&self) -> bool {
        lock(&self.0).is_restored
    }

    pub(super) fn is_shared(&self) -> bool {
        lock(&self.0).is_shared
    }

    pub(super) fn highest_version(&self) -> u64 {
        lock(&self.0).highest_version
    }

    pub(super) fn keys_path(&self) -> Option<PathBuf> {
        lock(&self.0).keys_path.clone()
    }

    pub(super) fn refused_file(&self) -> Option<RefusedFile> {
        lock(&self.0).refused_file.clone()
    }

    pub(super) fn listeners(&self) -> Vec<SocketAddr> {
        lock(&self.0).listeners.clone()
    }

    pub(super) fn text(&self, checksum: Checksum) -> Option<Text> {
        lock(&self.0).texts.get(&checksum).cloned()
    }

    /// The time until this node undoes an unconfirmed change.
    pub(super) fn time_to_confirm(&self) -> Option<Duration> {
        let deadline = self.follower().deadline()?;
        Some(deadline.since(BootTime::now()))
    }

    /// Numbers a revision above every version that this node has heard of, so that histories cannot collide.
    pub(super) fn assign_version(&self, revision: &mut Revision) {
        revision.version = revision.version.max(self.highest_version().saturating_add(1));
    }

    pub(super) fn to_saved(&self) -> Saved {
        let deadline = self.time_to_confirm().and_then(|left| Timestamp::now().checked_add(left).ok());
        Saved { follower: self.follower(), is_shared: self.is_shared(), deadline }
    }
}

/// News that any task can bring.
impl VersionState {
    /// Takes a committed revision. Returns whether the revision is new to this node.
    pub(super) fn learn(&self, revision: &Revision) -> bool {
        lock(&self.0).follower.learn(BootTime::now(), revision)
    }

    /// Notes that a director is about to commit this file.
    pub(super) fn expect(&self, checksum: Checksum) {
        lock(&self.0).follower.expect(checksum);
    }

    pub(super) fn note_version(&self, version: u64) {
        let mut inner = lock(&self.0);
        inner.highest_version = inner.highest_version.max(version);
    }

    pub(super) fn set_refused_file(&self, file: Option<RefusedFile>) {
        lock(&self.0).refused_file = file;
    }

    pub(super) fn set_listeners(&self, listeners: Vec<SocketAddr>) {
        lock(&self.0).listeners = listeners;
    }

    pub(super) fn set_keys_path(&self, path: Option<PathBuf>) {
        lock(&self.0).keys_path = path;
    }
}

/// Changes that only the follower's task makes.
impl VersionState {
    /// Continues with the follower of the last daemon.
    pub(super) fn restore(&self, Saved { mut follower, is_shared, deadline }: Saved, highest_version: u64) {
        // A deadline in the past gives a negative duration, which counts as zero.
        let left = deadline.map_or_default(|deadline| Timestamp::now().duration_until(deadline));
        let left = Duration::try_from(left).unwrap_or_default();
        if is_shared {
            follower.resume_in_cluster(BootTime::now(), left);
        } else {
            follower.resume(BootTime::now(), left);
        }

        let mut inner = lock(&self.0);
        inner.follower = follower;
        inner.is_shared = is_shared;
        inner.highest_version = highest_version;
        inner.is_restored = true;
    }

    /// Also forgets the revision, since the revisions of a node and of its cluster have separate sequences.
    pub(super) fn change_sharing(&self, is_shared: bool) {
        let mut inner = lock(&self.0);
        inner.is_shared = is_shared;
        inner.follower = Follower::default();
    }

    pub(super) fn set_active(&self, checksum: Checksum, text: &Text) {
        lock(&self.0).active = checksum;
        // The refused file can be a version that this node had missed.
        if self.refused_file().is_some_and(|file| file.checksum == checksum) {
            self.set_refused_file(None);
        }
        self.keep_text(checksum, text);
    }

    /// Keeps a text in memory until [`forget_unneeded_texts`](Self::forget_unneeded_texts).
    pub(super) fn keep_text(&self, checksum: Checksum, text: &Text) {
        lock(&self.0).texts.insert(checksum, Arc::clone(text));
    }

    pub(super) fn forget_unneeded_texts(&self) {
        let mut needed = vec![self.active()];
        if let Some(revision) = self.revision()
            && revision.is_provisional()
        {
            needed.push(revision.checksum);
            needed.extend(revision.former);
        }
        lock(&self.0).texts.retain(|checksum, _| needed.contains(checksum));
    }

    /// Calls [`Follower::rewind`], unless this node has learned a revision since it `asked_with` its own.
    pub(super) fn rewind(
        &self,
        asked_with: Option<&Revision>,
        committed: &Revision,
        directors: &[Option<Progress>],
    ) -> bool {
        let follower = &mut lock(&self.0).follower;
        follower.revision() == asked_with && follower.rewind(BootTime::now(), committed, directors)
    }

    pub(super) fn check_again(&self) {
        lock(&self.0).follower.check_again();
    }

    pub(super) fn next_step(&self, now: BootTime, node: &str, on_disk: Checksum) -> Option<Step> {
        let files = Files { active: self.active(), on_disk };
        lock(&self.0).follower.step(now, node, files)
    }

    pub(super) fn finish_step(&self, step: Step, begun_for: Option<Target>, end: StepEnd) -> Next {
        lock(&self.0).follower.finish(step, begun_for, end)
    }
}
