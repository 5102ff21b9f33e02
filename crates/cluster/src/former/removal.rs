//! The file in which a former member remembers its removal. Without it, former members that reach only each other could form a majority.

use std::path::Path;
use std::{fmt, fs, io};

use config::{Config, Node};
use serde::{Deserialize, Serialize};
use support::files::write_atomically;
use support::format::printable;

use super::{Entry, Reason};

/// Why this node is no longer a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Removal {
    pub(super) cluster: String,
    pub(super) member: Entry,
    pub is_witness: bool,
}

impl Removal {
    /// The name of the file in the state directory.
    pub const FILE: &str = "removed.json";

    #[must_use]
    pub fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(Self::FILE)).ok()?).ok()
    }

    pub fn write(&self, directory: &Path) -> io::Result<()> {
        write_atomically(&directory.join(Self::FILE), &serde_json::to_vec(self)?)
    }

    /// Whether this entry of a configuration is the removed member.
    #[must_use]
    pub fn is_of(&self, node: &Node) -> bool {
        node.id == self.member.id && node.name.as_str() == self.member.name
    }

    /// Returns the stored removal if `config` makes `node` that member. Any other configuration is a new beginning, and deletes the file.
    #[must_use]
    pub fn check(directory: &Path, config: &Config, node: &str) -> Option<Self> {
        let removal = Self::read(directory)?;
        if let Some(cluster) = &config.cluster
            && cluster.name.as_str() == removal.cluster
            && cluster.node(node).is_some_and(|member| member.id == removal.member.id)
        {
            return Some(removal);
        }
        let _ = fs::remove_file(directory.join(Self::FILE));
        None
    }
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, member: Entry { name, reason, by, .. }, is_witness } = self;
        let cause = match reason {
            Reason::Removed => format!("it was removed by `lvsd cluster remove` on {by}"),
            Reason::Recovered => format!("{by} has continued without it, by `lvsd cluster recover`"),
        };
        let option = if *is_witness { " --witness" } else { "" };
        f.write_str(&printable(&format!(
            "{name} is no longer a member of the cluster {cluster}: {cause}; to add this machine again, run \
             `lvsd cluster token{option}` on a director, and the command that it prints here"
        )))
    }
}
