//! The rules of `lvsd apply` and `lvsd rollback`: when an operator may make a version, and which conditions that version gets.
//!
//! An older file never replaces a version unasked. A repair can exist on one director only, so a director that cannot get the current
//! version keeps its file and makes no new version, except with `--supersede`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::revision::{Author, Checksum, Origin, Revision};

/// An operator's command, with its options.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// [`Origin::Apply`] or [`Origin::Rollback`].
    pub origin: Origin,
    pub force: bool,
    pub overwrite: bool,
    pub confirm: Option<Duration>,
    pub changes_members: bool,
    pub absence: Absence,
}

/// What an operator accepts while other directors are absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Absence {
    #[default]
    NotAccepted,
    /// Only the applying director may store the new file.
    SingleCopy,
    /// Like `SingleCopy`, and the new file follows a version whose file no running director has.
    Supersede,
}

/// The directors as the applying director sees them.
#[derive(Clone, Copy, Debug)]
pub struct Directors {
    /// All directors of the file.
    pub total: usize,
    pub others_heard: usize,
    /// Whether the applying director, or a director that is heard, has the file of the current version.
    pub have_base: bool,
}

/// Why a change cannot begin now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The current version awaits its confirmation.
    Unconfirmed,
    /// The current version is in its first checks.
    Guarded,
    /// Only the applying director would store the file, which would be lost with that director.
    NoSecondDirector,
    /// No running director has the current version. The new file would undo that version without anybody seeing the differences.
    MissingBase,
    /// The version that the operator wants to supersede is available.
    NothingToSupersede,
    /// A change that supersedes a version has no file to which it could return.
    NoWayBack,
}

impl Change {
    /// `base` is the current revision.
    #[must_use]
    pub fn obstacle(&self, base: Option<&Revision>, directors: Directors) -> Option<Obstacle> {
        if self.absence == Absence::Supersede {
            if directors.have_base {
                return Some(Obstacle::NothingToSupersede);
            }
            return self.confirm.is_some().then_some(Obstacle::NoWayBack);
        }
        if !directors.have_base {
            return Some(Obstacle::MissingBase);
        }

        // A revert of this change would make a provisional base permanent. A plain rollback is never reverted.
        let is_plain_rollback = self.origin != Origin::Apply && self.confirm.is_none();
        if !is_plain_rollback && let Some(base) = base {
            if base.confirm.is_some() {
                return Some(Obstacle::Unconfirmed);
            }
            if base.is_guarded {
                return Some(Obstacle::Guarded);
            }
        }

        // A dead director must prevent neither a repair nor its own replacement.
        let accepts_single_copy =
            self.absence == Absence::SingleCopy || self.origin == Origin::Rollback || self.changes_members;
        if directors.total > 1 && directors.others_heard == 0 && !accepts_single_copy {
            return Some(Obstacle::NoSecondDirector);
        }
        None
    }

    /// The successor of `base` with the file `checksum`. The author's own node always replaces a file that was edited by hand.
    #[must_use]
    pub fn revision(
        &self,
        base: Option<&Revision>,
        checksum: Checksum,
        author: Author,
        other_nodes: impl IntoIterator<Item = String>,
    ) -> Revision {
        let mut overwrite = BTreeSet::from([author.node.clone()]);
        if self.overwrite {
            overwrite.extend(other_nodes);
        }
        Revision {
            is_guarded: self.origin == Origin::Apply && !self.force && self.absence != Absence::Supersede,
            confirm: self.confirm,
            overwrite,
            ..Revision::change(base, checksum, author)
        }
    }
}
