//! The rules of `lvsd apply` and `lvsd rollback`: when an operator may make a version, and which conditions that version gets.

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
}

impl Change {
    /// `base` is the current revision. `directors` counts all directors, and `heard_directors` the other directors that are heard.
    #[must_use]
    pub fn obstacle(
        &self,
        base: Option<&Revision>,
        directors: usize,
        heard_directors: usize,
    ) -> Option<Obstacle> {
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

        // A dead director must not prevent its own replacement.
        let needs_second_director = directors > 1 && !self.changes_members;
        if needs_second_director && heard_directors == 0 {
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
            is_guarded: self.origin == Origin::Apply && !self.force,
            confirm: self.confirm,
            overwrite,
            ..Revision::change(base, checksum, author)
        }
    }
}
