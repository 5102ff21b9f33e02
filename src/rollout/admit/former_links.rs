//! Tells a file from before `lvsd cluster add-link` or `change-address` from a file whose links an operator has edited.

use std::net::IpAddr;

use failover::MemberId;
use failover::rollout::Origin;

use crate::config::{Node, edit};
use crate::rollout::storage::Storage;

/// Whether a version in the history had the `listed` links until a command replaced them. An edit by hand can still undo another edit.
pub(super) fn were_replaced(storage: &Storage, listed: &[Node], members: &[Node]) -> bool {
    if links(listed) == links(members) {
        return false;
    }
    let history = storage.history().unwrap_or_default();
    let mut is_followed_by_command = false;
    // The newest version is the first.
    for version in history.versions.iter().filter(|version| version.number.is_some()) {
        let nodes = storage.text(version.checksum).and_then(|text| edit::nodes(&text));
        if nodes.is_some_and(|nodes| links(&nodes) == links(listed)) {
            return is_followed_by_command;
        }
        is_followed_by_command = !matches!(version.origin, Origin::Start | Origin::Reload);
    }
    false
}

fn links(nodes: &[Node]) -> Vec<(MemberId, &[IpAddr])> {
    nodes.iter().map(|node| (node.id, node.links.as_slice())).collect()
}
