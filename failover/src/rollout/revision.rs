//! The state of the configuration on which a cluster has agreed. Readers ignore fields that they do not know.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The SHA-256 of a configuration file, written in hexadecimal.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Checksum(pub [u8; 32]);

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.8}", self.to_string())
    }
}

impl From<Checksum> for String {
    fn from(checksum: Checksum) -> Self {
        checksum.to_string()
    }
}

impl TryFrom<String> for Checksum {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or("a checksum has 64 hexadecimal digits")
    }
}

/// How a file came into the history.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display,
)]
#[cfg_attr(feature = "status", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Origin {
    /// A daemon started with the file.
    #[default]
    Start,
    Reload,
    Apply,
    Rollback,
    /// lvsd returned to the file, because a change failed or was not confirmed.
    Revert,
    /// The file was edited by hand, and overwritten before it was loaded.
    Edit,
}

/// Who made a version, when and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Author {
    pub origin: Origin,
    /// Milliseconds since 1970.
    pub at: i64,
    pub user: Option<String>,
    pub node: String,
    pub comment: Option<String>,
}

/// A version with one of its files: the new file, or after a withdrawal the former file. It is stored as a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "(u64, Checksum)", from = "(u64, Checksum)")]
pub struct Target {
    pub(super) version: u64,
    pub(super) checksum: Checksum,
}

impl From<Target> for (u64, Checksum) {
    fn from(target: Target) -> Self {
        (target.version, target.checksum)
    }
}

impl From<(u64, Checksum)> for Target {
    fn from((version, checksum): (u64, Checksum)) -> Self {
        Self { version, checksum }
    }
}

/// The file that all nodes are to have, and the conditions under which they keep it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision {
    /// Counts all revisions. A confirmation is a new revision of the same version.
    pub sequence: u64,
    /// The number that operators see.
    pub version: u64,
    /// The file of this version.
    #[serde(rename = "file")]
    pub checksum: Checksum,
    /// The file of the version before.
    pub former: Option<Checksum>,
    /// Whether a kernel's refusal or failing first checks still revert this version.
    pub is_guarded: bool,
    /// How long each node waits for a confirmation, from when it learns of this version.
    pub confirm: Option<Duration>,
    /// The nodes that replace their file even if it was edited by hand.
    pub overwrite: BTreeSet<String>,
    pub author: Author,
}

impl Revision {
    /// The successor of `base` with another file, and without conditions.
    #[must_use]
    pub fn change(base: Option<&Self>, checksum: Checksum, author: Author) -> Self {
        Self {
            sequence: base.map_or(1, |base| base.sequence + 1),
            version: base.map_or(1, |base| base.version + 1),
            checksum,
            former: base.map(|base| base.checksum),
            author,
            ..Self::default()
        }
    }

    /// What a node has to reach for this revision.
    #[must_use]
    pub const fn target(&self) -> Target {
        Target { version: self.version, checksum: self.checksum }
    }

    /// The successor by which this version stays.
    pub(super) fn confirmed(&self) -> Self {
        Self { confirm: None, ..self.passed() }
    }

    /// The successor after the first checks.
    pub(super) fn passed(&self) -> Self {
        Self { sequence: self.sequence + 1, is_guarded: false, ..self.clone() }
    }

    /// Whether nodes may still return to the former file by themselves.
    #[must_use]
    pub const fn is_provisional(&self) -> bool {
        self.is_guarded || self.confirm.is_some()
    }

    /// The compare-and-swap: whether this revision may replace the one in the CIB. The CIB has an older revision than this one's base,
    /// or none, after operators have deleted it.
    #[must_use]
    pub fn succeeds(&self, committed: Option<&Self>) -> bool {
        committed.is_none_or(|committed| committed.sequence < self.sequence)
    }

    /// Orders committed revisions. Two have the same `sequence` only after both sides of a partition have committed, as `tie_break` allows.
    pub(super) fn rank(&self) -> impl Ord {
        (self.sequence, self.author.origin != Origin::Revert, self.confirm.is_none(), self)
    }
}
