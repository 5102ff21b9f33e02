//! What one node does to reach the committed revision.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::revision::{Author, Checksum, Origin, Revision};
use crate::boot_time::BootTime;
use crate::cib::Time;

/// The first checks of a change count as passed after this time, even if a director has not finished them.
pub const GUARD_TIMEOUT: Duration = Duration::from_secs(120);

/// The files that a node has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Files {
    pub active: Checksum,
    /// The content of `lvsd.toml`.
    pub on_disk: Checksum,
}

/// What a node has to do next. The node stores its [`Follower`] before each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Make this file the active one. If [`Follower::fallback`] names a file, the node must have that file, and storing the follower must
    /// have succeeded.
    Load(Checksum),
    /// Replace `lvsd.toml` with this file.
    Write(Checksum),
    /// Wait for the first checks, and then call [`Follower::pass`] or [`Follower::fail`].
    Check,
}

/// How far a node has followed its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    #[default]
    Switching,
    Checking,
    Done,
    /// The node has returned to the former file, but no revert is committed yet.
    Withdrawn,
    /// The node keeps a file that was edited by hand.
    Edited,
    /// Why the last step failed. The node repeats the step.
    Stuck(String),
}

/// What a node tells the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub revision: Option<Revision>,
    pub stage: Stage,
    /// The active file, if an operator has loaded it in place of the revision's file.
    pub reloaded: Option<Checksum>,
}

/// One node's state. After a restart, [`Follower::resume`] restores the deadline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Follower {
    revision: Option<Revision>,
    /// The version and the file to which this node has switched. Until the next switch, `lvsd.toml` belongs to the operator.
    reached: Option<(u64, Checksum)>,
    /// The files that lvsd itself may have left in `lvsd.toml`.
    replaceable: BTreeSet<Checksum>,
    /// The last file that a director has asked this node to store.
    expected: Option<Checksum>,
    /// Whether `lvsd.toml` may have been edited after the version was made. [`Revision::overwrite`] does not cover such edits.
    protects_edits: bool,
    /// The content of `lvsd.toml` when the switch began. A later edit can be the repair of a node that is stuck.
    overwritable: Option<Checksum>,
    has_expired: bool,
    /// The result of the switch and the first checks.
    verdict: Option<Result<(), String>>,
    #[serde(skip)]
    deadline: Option<BootTime>,
    #[serde(skip)]
    guarded_until: BootTime,
    #[serde(skip)]
    stage: Stage,
    #[serde(skip)]
    reloaded: Option<Checksum>,
}

impl Follower {
    /// Continues with a stored follower. `left` is the time until its deadline.
    pub fn resume(&mut self, now: BootTime, left: Duration) {
        (self.stage, self.reloaded, self.guarded_until) = (Stage::Switching, None, now + GUARD_TIMEOUT);
        self.deadline = self.revision.as_ref().and_then(|it| it.confirm).map(|all| now + left.min(all));
        // With a full disk, the node may have returned to the former file without storing that.
        self.reached.take_if(|_| self.revision.as_ref().is_some_and(Revision::is_provisional));
    }

    #[must_use]
    pub const fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    /// When this node returns to the former file unless it learns of a confirmation.
    #[must_use]
    pub fn deadline(&self) -> Option<BootTime> {
        self.deadline.filter(|_| !self.has_expired)
    }

    /// The file to which this node may yet have to return.
    #[must_use]
    pub fn fallback(&self) -> Option<Checksum> {
        self.revision.as_ref().filter(|it| it.is_provisional() && self.objection().is_none())?.former
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress { revision: self.revision.clone(), stage: self.stage.clone(), reloaded: self.reloaded }
    }

    /// Whether the next [step](Self::step) depends on the content of `lvsd.toml`.
    #[must_use]
    pub fn is_switching(&self, now: BootTime) -> bool {
        self.reached != self.revision.as_ref().map(|it| (it.version, it.file))
            || self.objection().is_some()
            || self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Whether lvsd itself may have left this file in `lvsd.toml`.
    #[must_use]
    pub fn may_replace(&self, file: Checksum) -> bool {
        self.replaceable.contains(&file)
    }

    /// Notes that `lvsd cluster join` writes this file to `lvsd.toml`.
    pub fn allow_replacing(&mut self, file: Checksum) {
        self.replaceable.insert(file);
    }

    /// Takes a committed revision. Returns `false` if this node has that revision already, or a later one.
    pub fn learn(&mut self, now: BootTime, revision: &Revision) -> bool {
        if self.revision.as_ref().is_some_and(|own| own.rank() >= revision.rank()) {
            return false;
        }
        let target = (revision.version, revision.file);
        if self.revision.as_ref().map(|own| (own.version, own.file)) != Some(target) {
            (self.has_expired, self.verdict, self.deadline) = (false, None, None);
            (self.overwritable, self.guarded_until) = (None, now + GUARD_TIMEOUT);
            // The first revision of a node that has lost its state, or has turned apply on again, can be months old.
            self.protects_edits = self.revision.is_none() && self.expected != Some(revision.file);
        }
        self.deadline = revision.confirm.map(|time| self.deadline.unwrap_or(now + time));
        // The operator who has reloaded this file may have written the next file already.
        if self.reloaded.take() == Some(revision.file)
            && matches!(revision.author.origin, Origin::Start | Origin::Reload)
        {
            self.reach(target);
        }
        (self.revision, self.stage) = (Some(revision.clone()), Stage::Switching);
        true
    }

    /// Compares the files of the node called `node` with the revision.
    pub fn step(&mut self, now: BootTime, node: &str, Files { active, on_disk }: Files) -> Option<Step> {
        self.has_expired |= self.deadline.is_some_and(|deadline| deadline <= now);
        let Some(revision) = self.revision.clone() else {
            (self.stage, self.reloaded) = (Stage::Done, Some(active));
            return None;
        };
        let is_withdrawn = self.objection().is_some();
        let file = revision.former.filter(|_| is_withdrawn).unwrap_or(revision.file);
        if self.reached != Some((revision.version, file)) {
            (self.reached, self.reloaded) = (None, None);
            let is_unchanged = *self.overwritable.get_or_insert(on_disk) == on_disk;
            let may_overwrite =
                is_unchanged && !is_withdrawn && !self.protects_edits && revision.overwrite.contains(node);
            let is_edited =
                |it| it != revision.file && Some(it) != revision.former && !self.replaceable.contains(&it);
            let keeps_file = is_edited(on_disk) && !may_overwrite;
            if keeps_file && is_edited(active) {
                (self.stage, self.reloaded) = (Stage::Edited, Some(active));
                return None;
            }
            if active != file || (on_disk != file && !keeps_file) {
                self.replaceable.extend(revision.former.into_iter().chain([file]));
                if !matches!(self.stage, Stage::Stuck(_)) {
                    self.stage = Stage::Switching;
                }
                return Some(if active == file { Step::Write(file) } else { Step::Load(file) });
            }
            self.reach((revision.version, file));
        }
        self.reloaded = Some(active).filter(|it| *it != file && *it != revision.file);
        self.stage = match self.verdict {
            _ if is_withdrawn => Stage::Withdrawn,
            None if revision.is_guarded && active == file => Stage::Checking,
            _ => Stage::Done,
        };
        (self.stage == Stage::Checking).then_some(Step::Check)
    }

    fn reach(&mut self, (version, file): (u64, Checksum)) {
        (self.reached, self.replaceable) = (Some((version, file)), [file].into());
        self.protects_edits = true;
    }

    /// Notes that a director is about to commit this file.
    pub const fn expect(&mut self, file: Checksum) {
        self.expected = Some(file);
    }

    /// Asks for the first checks again while the change is guarded, since this node may have acquired a VIP.
    pub fn check_again(&mut self) {
        self.verdict.take_if(|it| it.is_ok());
    }

    /// Notes that the first checks are over.
    pub fn pass(&mut self) {
        self.verdict.get_or_insert(Ok(()));
    }

    /// Notes that a step has failed. That reverts a guarded change.
    pub fn fail(&mut self, why: String) {
        if self.revision.as_ref().is_some_and(|it| it.is_guarded) && self.objection().is_none() {
            (self.verdict, self.stage) = (Some(Err(why)), Stage::Switching);
        } else {
            self.postpone(why);
        }
    }

    /// Notes that a step has to be repeated for a reason that does not speak against the change.
    pub fn postpone(&mut self, why: String) {
        self.stage = Stage::Stuck(why);
    }

    /// Why this node does not keep the file of its revision.
    #[must_use]
    pub fn objection(&self) -> Option<String> {
        let revision = self.revision.as_ref()?;
        match (&self.verdict, revision.confirm) {
            (Some(Err(why)), _) if revision.is_guarded => Some(why.clone()),
            (_, Some(time)) if self.has_expired => {
                Some(format!("it was not confirmed within {}", Time(time)))
            }
            _ => None,
        }
    }

    /// The revision that this director has to propose, if any. `others` has the answers of the other directors that are heard, and
    /// `directors` counts all directors. `author` has loaded the active file.
    #[must_use]
    pub fn proposal(
        &self,
        now: BootTime,
        others: &[Option<Progress>],
        directors: usize,
        author: Author,
    ) -> Option<Revision> {
        let base = self.revision.as_ref();
        let agreeing = || others.iter().flatten().filter(|it| it.revision == self.revision);
        if let Some(file) = self.reloaded
            && 1 + agreeing().filter(|it| it.reloaded == Some(file)).count() > directors / 2
        {
            return Some(Revision::change(base, file, author));
        }
        let revision = base?;
        if let Some(why) = self.objection() {
            let author = Author { origin: Origin::Revert, user: None, comment: Some(why), ..author };
            return Some(Revision::change(base, revision.former?, author));
        }
        let is_over = |stage: &Stage| matches!(stage, Stage::Done | Stage::Edited);
        let have_passed =
            is_over(&self.stage) && agreeing().filter(|it| is_over(&it.stage)).count() == others.len();
        (revision.is_guarded && (have_passed || self.guarded_until <= now)).then(|| revision.passed())
    }
}
