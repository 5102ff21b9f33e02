//! `lvsd cluster convert`: gives a cluster from copied files the ids, keys and list of voters of a joined cluster.
//!
//! Each node keeps the id of its position, and its vote. Majorities are thus the same before, during and after the conversion.

use anyhow::ensure;

use super::Members;
use crate::rollout::text::nodes_of;
use crate::rollout::{Options, Rollout};

pub async fn convert(rollout: &Rollout, user: Option<String>) -> anyhow::Result<String> {
    let context = rollout.context();
    let _turn = context.membership_lock.lock().await;
    let members = Members::read(context).await?;
    let listed = nodes_of(&members.text).await.unwrap_or_default();
    if listed.iter().all(|node| node.key.is_some()) {
        return Ok("nothing to change: each node has its id and key in the file".to_owned());
    }

    for node in &members.nodes {
        // A silent node can have a release that cannot read ids.
        ensure!(members.is_heard(node), "{} is not heard; start that node first", node.name);
        ensure!(
            node.key.is_some(),
            "this node does not trust the public key of {} yet; run `lvsd allow-apply` on all nodes",
            node.name
        );
    }
    members.change(&members.nodes, Options { dry_run: true, ..Options::default() }).await?;

    // An empty edit creates the list of voters, which a file with ids needs.
    members.edit_voters(|_| {}).await?;
    let comment = Some("the nodes get ids and keys".to_owned());
    members.change(&members.nodes, Options { user, comment, ..Options::default() }).await?;
    Ok(format!(
        "each node has its id and key in the file now; voters: {}\nif a tool distributes the file, give that tool the new {}",
        members.voter_names(),
        context.path.display()
    ))
}

/// The last line of the commands that change members, which is impossible without ids. Empty in a joined cluster.
#[must_use]
pub fn conversion_notice(rollout: &Rollout) -> &'static str {
    let peers = rollout.context().peers.as_ref();
    if peers.is_some_and(|peers| peers.proposer.committed().cib().voters.is_none()) {
        "\nThis change of members includes `lvsd cluster convert`: each node gets an id and a key in the file."
    } else {
        ""
    }
}
