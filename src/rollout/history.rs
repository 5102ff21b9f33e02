//! The list of past versions.

use failover::rollout::{Author, Checksum, Origin};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Difference;
use crate::status::config_history::PublicVersion;
use crate::support::format::truncated;

const MAX_VERSIONS: usize = 100;
/// The most differences of a version, and the most characters of each. With these limits, a history fits into one call.
const MAX_DIFFERENCES: usize = 100;
const MAX_LINE: usize = 300;
/// The most changed keys of a version that the status page names.
const MAX_KEYS: usize = 10;
/// The digits of a checksum by which the history names a file without a number.
const SHORT_CHECKSUM: usize = 12;

/// The past versions of the configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConfigHistory")]
pub struct History {
    /// The number of the version that all nodes are to have.
    pub current: Option<u64>,
    /// The newest version is the first.
    pub versions: Vec<Version>,
}

/// One version of the configuration.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConfigVersion")]
pub struct Version {
    /// The number of the version. A file that only some nodes had has no number.
    #[serde(rename = "version")]
    pub number: Option<u64>,
    /// Whether the number is that of the cluster, rather than of one node.
    pub shared: bool,
    /// The SHA-256 of the file.
    #[schemars(with = "String")]
    pub checksum: Checksum,
    pub origin: Origin,
    #[schemars(with = "support::schema::DateTime")]
    pub at: Timestamp,
    pub user: Option<String>,
    pub node: String,
    /// The operator's comment, or the reason for a revert.
    pub comment: Option<String>,
    /// How the file differs from the file before it, without secrets.
    pub differences: Vec<String>,
    /// The first differences without their values, for the status page.
    #[serde(default)]
    pub keys: Vec<String>,
}

impl Version {
    pub(super) fn new(checksum: Checksum, Author { origin, at, user, node, comment }: Author) -> Self {
        let at = Timestamp::from_millisecond(at).unwrap_or_default();
        Self {
            number: None,
            shared: false,
            checksum,
            origin,
            at,
            user,
            node,
            comment,
            differences: Vec::new(),
            keys: Vec::new(),
        }
    }

    pub(super) fn compare(&mut self, old: &[u8], new: &[u8]) {
        let all = Difference::between(old, new);
        let lines = |max: usize, line: fn(&Difference) -> String| {
            let mut lines: Vec<_> =
                all.iter().take(max).map(|difference| truncated(&line(difference), MAX_LINE)).collect();
            if all.len() > max {
                lines.push(format!("and {} more differences", all.len() - max));
            }
            lines
        };
        self.differences = lines(MAX_DIFFERENCES, ToString::to_string);
        self.keys = lines(MAX_KEYS, |difference| {
            Difference { old: None, new: None, ..difference.clone() }.to_string()
        });
    }

    /// The argument of `lvsd rollback` for this version.
    #[must_use]
    pub fn name(&self) -> String {
        match self.number {
            Some(number) => number.to_string(),
            None => format!("{:.SHORT_CHECKSUM$}", self.checksum.to_string()),
        }
    }
}

impl History {
    /// Omits edits that were never loaded: they can be invalid, with a secret in the place of a key.
    pub(super) fn public(&self) -> Vec<PublicVersion> {
        let loaded = self.versions.iter().filter(|version| version.origin != Origin::Edit);
        loaded
            .map(|version| PublicVersion { name: version.name(), at: version.at, keys: version.keys.clone() })
            .collect()
    }

    pub(super) fn highest(&self) -> u64 {
        self.versions.iter().filter_map(|version| version.number).max().unwrap_or_default()
    }

    pub(super) fn find(&self, name: &str) -> Option<&Version> {
        let is_checksum = |version: &Version| {
            name.len() >= SHORT_CHECKSUM && version.checksum.to_string().starts_with(name)
        };
        self.versions.iter().find(|version| version.name() == name || is_checksum(version))
    }

    /// Whether adding a version would only repeat an entry.
    pub(super) fn has(&self, new: &Version) -> bool {
        match new.number {
            Some(_) => self.versions.iter().any(|version| {
                version.number == new.number
                    && version.shared == new.shared
                    && version.checksum == new.checksum
            }),
            None if new.origin == Origin::Edit => {
                self.versions.iter().any(|version| version.checksum == new.checksum)
            }
            None => self.versions.first().is_some_and(|version| version.checksum == new.checksum),
        }
    }

    pub(super) fn add(&mut self, new: Version) {
        if new.number.is_some() {
            // A node that joins the cluster's numbering may have used this number, and higher ones, for its own reloads.
            for own in self.versions.iter_mut().filter(|version| version.number >= new.number) {
                own.number = None;
                own.shared = false;
            }
            // A reload that has become a version needs only one entry.
            let is_same_file = |entry: &Version| entry.number.is_none() && entry.checksum == new.checksum;
            if self.versions.first().is_some_and(is_same_file) {
                self.versions.remove(0);
            }
        }
        self.versions.insert(0, new);
        self.versions.truncate(MAX_VERSIONS);
    }

    /// Adds the cluster's versions that this node has missed.
    pub(super) fn merge(&mut self, other: Self) {
        for new in other.versions.into_iter().filter(|version| version.shared) {
            match self.versions.iter_mut().find(|version| version.number == new.number) {
                // A node that has missed the version before could not compare the files.
                Some(own) if own.shared => {
                    if own.differences.is_empty() && own.checksum == new.checksum {
                        own.differences = new.differences;
                        own.keys = new.keys;
                    }
                    continue;
                }
                // The cluster's number displaces a number of this node.
                Some(own) => own.number = None,
                None => {}
            }
            // The newest version is the first, so the entry belongs after the last one with a higher number.
            let newer = self.versions.iter().rposition(|version| version.number > new.number);
            self.versions.insert(newer.map_or(0, |index| index + 1), new);
        }
        self.versions.truncate(MAX_VERSIONS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds versions, each with its number and the bytes of its checksum.
    fn add(history: &mut History, shared: bool, versions: impl IntoIterator<Item = (u64, u8)>) {
        for (number, byte) in versions {
            history.add(Version {
                number: Some(number),
                shared,
                ..Version::new(Checksum([byte; 32]), Author::default())
            });
        }
    }

    #[test]
    fn each_number_names_one_file_after_a_node_has_joined_the_cluster_late() {
        let [mut own, mut other] = <[History; 2]>::default();
        add(&mut own, false, [(1, 0xa1), (2, 0xa2), (3, 0xa3)]);
        add(&mut own, true, [(3, 3)]);
        add(&mut other, true, [(2, 2), (3, 3)]);
        own.merge(other);
        let names: Vec<_> = own.versions.iter().map(Version::name).collect();
        assert_eq!(names, ["3", "2", "a3a3a3a3a3a3", "a2a2a2a2a2a2", "1"]);
        assert_eq!(own.find("2").unwrap().checksum, Checksum([2; 32]));
        assert_eq!(own.find("a2a2a2a2a2a2a2").unwrap().checksum, Checksum([0xa2; 32]));
    }

    #[test]
    fn the_last_100_versions_stay() {
        let mut history = History::default();
        add(&mut history, true, (1..=120).zip(1..=120));
        assert!(history.find("21").is_some() && history.find("20").is_none());
    }
}
