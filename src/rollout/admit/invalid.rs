//! Lets a member start although its file is invalid. A tool can give the same typing error to all nodes, and a restart of each would then
//! stop the whole cluster.
//!
//! Scripts can rely on a failed start, so the stored version stands in only if it has `start_with_stored_version`. The invalid file cannot
//! decide that, since it may not even be TOML.

use std::path::Path;

use anyhow::anyhow;
use failover::rollout::Checksum;

use super::Site;
use crate::cluster::former::Removal;
use crate::cluster::stored_cib;
use crate::config::{Config, Purpose, edit};
use crate::director::Candidate;
use crate::rollout::storage::Storage;

/// Why no stored version stands in for an invalid file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoStandIn {
    #[error("this node is not a member of a joined cluster")]
    NoMember,
    #[error(
        "A member can start with its stored version in place of an invalid file. To allow that in future, correct the file, start lvsd, \
         and apply a file with `start_with_stored_version = true` in [cluster]"
    )]
    NotAllowed,
    #[error("lvsd cannot use the stored version instead, although it has `start_with_stored_version`: {0:#}")]
    Unusable(anyhow::Error),
}

impl Site {
    /// Admits the stored version in place of the invalid file at `path`.
    pub(crate) fn admit_stored_version(&self, path: &Path) -> Result<Candidate, NoStandIn> {
        if Removal::read(&self.state_directory).is_some() {
            return Err(NoStandIn::NoMember);
        }
        let storage = Storage::in_state_directory(&self.state_directory);
        let (checksum, text) = last_good_version(&storage).ok_or(NoStandIn::NoMember)?;
        let is_joined = edit::nodes(&text).is_some() && stored_cib(&self.state_directory).voters.is_some();
        if !is_joined {
            return Err(NoStandIn::NoMember);
        }
        if edit::start_with_stored_version(&text) != Some(true) {
            return Err(NoStandIn::NotAllowed);
        }

        let stored = Config::parse_for(&Purpose::Node(self.node.clone()), path, &text).map_err(|report| {
            NoStandIn::Unusable(anyhow!(report.in_file(storage.path(checksum)).headline()))
        })?;
        let is_founding = false;
        let admitted = self.admit_at_start(stored, is_founding);
        admitted.map(|admitted| admitted.candidate).map_err(|error| NoStandIn::Unusable(error.into()))
    }
}

/// The version that lvsd itself has last left in `lvsd.toml`. Of a switch that was not completed, that is the former file, since the
/// kernel may refuse the new one. The follower then continues the switch.
fn last_good_version(storage: &Storage) -> Option<(Checksum, Vec<u8>)> {
    let follower = storage.saved().ok()?.follower;
    let revision = follower.revision()?;
    let history = storage.history().unwrap_or_default();

    let mut candidates = Vec::from_iter(revision.former);
    candidates.push(revision.checksum);
    candidates.extend(history.versions.iter().map(|version| version.checksum));
    candidates.retain(|checksum| follower.may_replace(*checksum));
    candidates.into_iter().find_map(|checksum| Some((checksum, storage.text(checksum)?)))
}
