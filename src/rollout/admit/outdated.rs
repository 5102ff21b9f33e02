//! Keeps a restart from changing the members, for example after a tool has restored the file from before a join.
//!
//! Refusing to start would stop each director that the tool restarts. The daemon therefore does what it does after a refused reload: it
//! runs with the version that it had before.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::anyhow;
use failover::MemberId;
use failover::rollout::Revision;

use crate::cluster::stored_cib;
use crate::config::{Config, Node, edit};
use crate::rollout::storage::Storage;
use crate::rollout::text::checksum_of;

/// Returns the stored version of the cluster's file if `config` has members of an earlier time.
pub(super) fn stand_in(
    config: &Config,
    state_directory: &Path,
    node: &str,
) -> anyhow::Result<Option<Config>> {
    let Some(cluster) = &config.cluster else { return Ok(None) };
    // Without a list of voters, no node has ever joined, and operators change the members by restarts.
    let Some(voters) = stored_cib(state_directory).voters else { return Ok(None) };
    let storage = Storage::in_state_directory(state_directory);
    let saved = storage.saved().unwrap_or_default();
    // The last daemon may have ended during a switch, which the follower completes.
    if !saved.is_shared || saved.follower.may_replace(checksum_of(config.text.expose())) {
        return Ok(None);
    }

    let Some(revision) = saved.follower.revision() else { return Ok(None) };
    if revision.checksum == checksum_of(config.text.expose()) {
        return Ok(None);
    }
    let Some((version, text)) = latest_stored(&storage, revision) else { return Ok(None) };
    let members = edit::nodes(&text).unwrap_or_default();
    let is_member = members.iter().any(|member| member.name.as_str().eq_ignore_ascii_case(node));
    let is_old = is_outdated(&cluster.nodes, &members, voters.highest)
        || super::former_links::were_replaced(&storage, &cluster.nodes, &members);
    if !is_member || !is_old {
        return Ok(None);
    }
    // Version 0.3.0 has made versions of outdated files. A restart with the right file repairs such a cluster.
    let has_voters = |nodes: &[Node]| voters.nodes.keys().all(|id| nodes.iter().any(|node| node.id == *id));
    if !has_voters(&members) && has_voters(&cluster.nodes) {
        return Ok(None);
    }

    let path = storage.path(checksum_of(&text));
    let problem = format!(
        "{} has other [cluster] nodes than version {version} of the cluster; copy `nodes` from {}",
        config.path.display(),
        path.display()
    );
    let stored = Config::parse_for(&config.purpose, &config.path, &text);
    let stored = stored
        .map_err(|report| anyhow!("{problem}. That version has problems here\n{}", report.in_file(path)))?;
    if stored.cluster.as_ref().is_none_or(|former| former.name != cluster.name) {
        return Ok(None);
    }

    // The file can also be from a removal that this node has missed. The follower then needs its text, which no running peer may have.
    let _ = storage.store(config.text.expose());
    tracing::warn!(
        "{problem}, and run `lvsd reload`, or use `lvsd apply --keep-members` on a director. Until then, lvsd runs with that version"
    );
    Ok(Some(stored))
}

/// The number and the text of the latest version that this node has. Only an absent director may have the file of the revision.
fn latest_stored(storage: &Storage, revision: &Revision) -> Option<(u64, Vec<u8>)> {
    if let Some(text) = storage.text(revision.checksum) {
        return Some((revision.version, text));
    }
    let latest = storage.history().ok()?.versions.into_iter().find(|version| version.shared)?;
    Some((latest.number?, storage.text(latest.checksum)?))
}

/// Ids only grow. A file with a higher id than this node has ever seen is therefore from a join that this node has missed.
fn is_outdated(listed: &[Node], members: &[Node], highest: MemberId) -> bool {
    let highest = members.iter().map(|member| member.id).fold(highest, MemberId::max);
    let is_later = listed.iter().any(|node| node.id > highest);
    !is_later && identities(listed) != identities(members)
}

fn identities(nodes: &[Node]) -> BTreeSet<(MemberId, &str)> {
    nodes.iter().map(|node| (node.id, node.name.as_str())).collect()
}
