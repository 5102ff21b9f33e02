//! What one node does to reach the committed revision.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::revision::{Author, Checksum, Origin, Revision, Target};
use super::step::{Files, Next, Preparation, Step, StepEnd};
use crate::boot_time::BootTime;
use crate::cib::Time;

/// The first checks of a change count as passed after this time, even if a director has not finished them.
pub const GUARD_TIMEOUT: Duration = Duration::from_secs(120);
/// A node of a cluster that starts after its deadline has this time to learn of a confirmation.
const START_GRACE: Duration = Duration::from_secs(5);

/// What `lvsd confirm` has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    Propose(Revision),
    NotAwaited,
    /// Why this node has returned to the former file.
    TooLate(String),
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

impl Stage {
    /// Whether the node has nothing left to do for its revision.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        matches!(self, Self::Done | Self::Edited)
    }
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
    reached: Option<Target>,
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
        self.stage = Stage::Switching;
        self.reloaded = None;
        self.guarded_until = now + GUARD_TIMEOUT;
        let confirm = self.revision.as_ref().and_then(|revision| revision.confirm);
        self.deadline = confirm.map(|whole_time| now + left.min(whole_time));
        // With a full disk, the node may have returned to the former file without storing that.
        if self.revision.as_ref().is_some_and(Revision::is_provisional) {
            self.reached = None;
        }
    }

    /// Like [`resume`](Self::resume), for a node whose peers may have confirmed the change meanwhile.
    pub fn resume_in_cluster(&mut self, now: BootTime, left: Duration) {
        self.resume(now, left.max(START_GRACE));
    }

    #[must_use]
    pub fn target(&self) -> Option<Target> {
        self.revision.as_ref().map(Revision::target)
    }

    /// Whether the version is in its first checks.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.revision.as_ref().is_some_and(|revision| revision.is_guarded)
    }

    #[must_use]
    pub const fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    /// When this node returns to the former file unless it learns of a confirmation.
    #[must_use]
    pub fn deadline(&self) -> Option<BootTime> {
        if self.has_expired { None } else { self.deadline }
    }

    /// The file to which this node may yet have to return.
    #[must_use]
    pub fn fallback(&self) -> Option<Checksum> {
        let revision = self.revision.as_ref()?;
        if revision.is_provisional() && self.objection().is_none() { revision.former } else { None }
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress { revision: self.revision.clone(), stage: self.stage.clone(), reloaded: self.reloaded }
    }

    /// Whether the next [step](Self::step) depends on the content of `lvsd.toml`.
    #[must_use]
    pub fn is_switching(&self, now: BootTime) -> bool {
        self.reached != self.target()
            || self.objection().is_some()
            || self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Whether lvsd itself may have left this file in `lvsd.toml`.
    #[must_use]
    pub fn may_replace(&self, checksum: Checksum) -> bool {
        self.replaceable.contains(&checksum)
    }

    /// Notes that `lvsd cluster join` writes this file to `lvsd.toml`.
    pub fn allow_replacing(&mut self, checksum: Checksum) {
        self.replaceable.insert(checksum);
    }

    /// Takes a committed revision. Returns `false` if this node has that revision already, or a later one.
    pub fn learn(&mut self, now: BootTime, revision: &Revision) -> bool {
        if self.revision.as_ref().is_some_and(|own| own.rank() >= revision.rank()) {
            return false;
        }

        let is_new_version = self.target() != Some(revision.target());
        if is_new_version {
            self.has_expired = false;
            self.verdict = None;
            self.deadline = None;
            self.overwritable = None;
            self.guarded_until = now + GUARD_TIMEOUT;
            // The first revision of a node that has lost its state, or has turned apply on again, can be months old.
            self.protects_edits = self.revision.is_none() && self.expected != Some(revision.checksum);
        }
        self.deadline = revision.confirm.map(|time| self.deadline.unwrap_or(now + time));

        // The operator who has reloaded this file may have written the next file already, so `lvsd.toml` stays as it is.
        let is_from_reload = matches!(revision.author.origin, Origin::Start | Origin::Reload);
        if is_from_reload && self.reloaded == Some(revision.checksum) {
            self.reach(revision.target());
        }
        self.reloaded = None;
        self.revision = Some(revision.clone());
        self.stage = Stage::Switching;
        true
    }

    /// Lets a witness return to the revision of the CIB if all directors have that revision, as after their restore from snapshots.
    /// `directors` has an entry for each director, with `None` for no answer. Returns whether the witness has given up its revision.
    pub fn rewind(&mut self, now: BootTime, committed: &Revision, directors: &[Option<Progress>]) -> bool {
        let agreeing =
            directors.iter().flatten().filter(|progress| progress.revision.as_ref() == Some(committed));
        let do_all_agree = !directors.is_empty() && agreeing.count() == directors.len();
        if !do_all_agree || self.revision.as_ref() == Some(committed) {
            return false;
        }
        self.revision = None;
        self.learn(now, committed)
    }

    /// Compares the files of the node called `node` with the revision. The driver reports the end of the step to [`finish`](Self::finish).
    pub fn step(&mut self, now: BootTime, node: &str, Files { active, on_disk }: Files) -> Option<Step> {
        self.has_expired |= self.deadline.is_some_and(|deadline| deadline <= now);
        let Some(revision) = self.revision.clone() else {
            self.stage = Stage::Done;
            self.reloaded = Some(active);
            return None;
        };
        let is_withdrawn = self.objection().is_some();
        let wanted = match revision.former {
            Some(former) if is_withdrawn => former,
            _ => revision.checksum,
        };

        let target = Target { version: revision.version, checksum: wanted };
        if self.reached != Some(target) {
            self.reached = None;
            self.reloaded = None;
            let overwritable = *self.overwritable.get_or_insert(on_disk);
            let may_overwrite = on_disk == overwritable
                && !is_withdrawn
                && !self.protects_edits
                && revision.overwrite.contains(node);
            let keeps_edit = self.is_edit(&revision, on_disk) && !may_overwrite;
            if keeps_edit && self.is_edit(&revision, active) {
                self.stage = Stage::Edited;
                self.reloaded = Some(active);
                return None;
            }
            // Loading comes first, so that no daemon restarts with a file that its kernel has refused.
            if active != wanted {
                self.begin_switch(&revision, wanted);
                return Some(Step::Load(wanted));
            }
            if on_disk != wanted && !keeps_edit {
                self.begin_switch(&revision, wanted);
                return Some(Step::Write(wanted));
            }
            self.reach(target);
        }

        let is_reloaded = active != wanted && active != revision.checksum;
        self.reloaded = is_reloaded.then_some(active);
        if is_withdrawn {
            self.stage = Stage::Withdrawn;
            None
        } else if revision.is_guarded && self.verdict.is_none() && active == wanted {
            self.stage = Stage::Checking;
            Some(Step::Check)
        } else {
            self.stage = Stage::Done;
            None
        }
    }

    /// Whether only an operator can have written this file.
    fn is_edit(&self, revision: &Revision, checksum: Checksum) -> bool {
        checksum != revision.checksum && Some(checksum) != revision.former && !self.may_replace(checksum)
    }

    fn begin_switch(&mut self, revision: &Revision, wanted: Checksum) {
        self.replaceable.insert(wanted);
        self.replaceable.extend(revision.former);
        // A node that repeats a step keeps reporting why it is stuck.
        if !matches!(self.stage, Stage::Stuck(_)) {
            self.stage = Stage::Switching;
        }
    }

    fn reach(&mut self, target: Target) {
        self.reached = Some(target);
        self.replaceable = BTreeSet::from([target.checksum]);
        self.protects_edits = true;
    }

    /// Notes that a director is about to commit this file.
    pub const fn expect(&mut self, checksum: Checksum) {
        self.expected = Some(checksum);
    }

    /// Asks for the first checks again while the change is guarded, since this node may have acquired a VIP.
    pub fn check_again(&mut self) {
        if self.verdict == Some(Ok(())) {
            self.verdict = None;
        }
    }

    #[must_use]
    pub fn preparation(&self, step: Step) -> Preparation {
        match step {
            Step::Load(_) => self.fallback().map_or(Preparation::None, Preparation::StoreFallback),
            Step::Write(_) => Preparation::TrySaving,
            Step::Check => Preparation::None,
        }
    }

    /// Takes the result of a step. `begun_for` was the [`target`](Self::target) when the step began.
    pub fn finish(&mut self, step: Step, begun_for: Option<Target>, end: StepEnd) -> Next {
        // The result says nothing about a version that the node has learned during the step.
        if self.target() != begun_for {
            return Next::Now;
        }
        match end {
            StepEnd::Complete => {
                if step == Step::Check && self.verdict.is_none() {
                    self.verdict = Some(Ok(()));
                }
                Next::Now
            }
            StepEnd::Running => Next::AfterPause,
            // The next step returns to the former file.
            StepEnd::Failed(why) if self.is_guarded() && self.objection().is_none() => {
                self.verdict = Some(Err(why));
                self.stage = Stage::Switching;
                Next::Now
            }
            StepEnd::Failed(why) | StepEnd::Postponed(why) => {
                self.stage = Stage::Stuck(why);
                Next::AfterPause
            }
        }
    }

    #[must_use]
    pub fn confirmation(&self) -> Confirmation {
        let Some(revision) = &self.revision else { return Confirmation::NotAwaited };
        if let Some(why) = self.objection() {
            return Confirmation::TooLate(why);
        }
        if revision.author.origin == Origin::Revert
            && let Some(why) = &revision.author.comment
        {
            return Confirmation::TooLate(why.clone());
        }
        match revision.confirm {
            Some(_) => Confirmation::Propose(revision.confirmed()),
            None => Confirmation::NotAwaited,
        }
    }

    /// Whether the next [`proposal`](Self::proposal) depends on the progress of the other directors.
    #[must_use]
    pub fn needs_progress_of_others(&self) -> bool {
        let has_passed = self.is_guarded() && self.stage.is_over();
        has_passed || self.reloaded.is_some()
    }

    /// Why this node does not keep the file of its revision.
    fn objection(&self) -> Option<String> {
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
        let with_same_revision = || others.iter().flatten().filter(|other| other.revision == self.revision);

        // A file that most directors have reloaded becomes a version.
        if let Some(checksum) = self.reloaded {
            // `others` does not include this director, which has reloaded the file too.
            let reloads = 1 + with_same_revision().filter(|other| other.reloaded == Some(checksum)).count();
            if reloads > directors / 2 {
                return Some(Revision::change(base, checksum, author));
            }
        }

        let revision = base?;
        if let Some(why) = self.objection() {
            let author = Author { origin: Origin::Revert, user: None, comment: Some(why), ..author };
            return Some(Revision::change(base, revision.former?, author));
        }

        let others_passed = with_same_revision().filter(|other| other.stage.is_over()).count();
        let have_all_passed = self.stage.is_over() && others_passed == others.len();
        let ends_guard = revision.is_guarded && (have_all_passed || self.guarded_until <= now);
        ends_guard.then(|| revision.passed())
    }
}
