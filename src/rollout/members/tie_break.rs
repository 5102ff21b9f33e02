//! The `tie_break` that `lvsd cluster join` writes for a pair, and its removal once three nodes vote.
//!
//! Only the file changes here. The DC changes the voters as in any cluster, and a tie-break counts only with exactly two voters.
//!
//! - One version adds both the second director and the tie-break, so an interrupted join leaves both or neither.
//! - The tie-break stays until the third vote is committed. A third node that never starts thus does not cost the pair its failover.
//! - With three voters, the tie-break has no effect, so the nodes can drop it in any order.
//! - `lvsd cluster remove` drops a tie-break that is left before it takes a vote, since two voters would use that tie-break again.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use failover::Role;
use failover::core::View;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Members;
use crate::config::{self, edit};
use crate::rollout::apply::Options;
use crate::rollout::message::Text;
use crate::rollout::node::Node;
use crate::rollout::peers::Peers;
use crate::rollout::storage::checksum;
use crate::support::events::Kind;

/// The pause before a removal doubles from the shortest to the longest, since each attempt tries the file on all nodes.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The pause at which a failure gets its event. Earlier attempts can meet an election or another change.
const REPORTED_PAUSE: Duration = Duration::from_secs(16);

/// Adds the tie-break to the file of `nodes`.
pub(super) async fn add(text: Text, nodes: &[config::Node], host: IpAddr) -> anyhow::Result<Text> {
    ensure!(
        nodes.len() == 2 && nodes.iter().all(|node| node.role == Role::Director),
        "--tie-break is only for a cluster of two directors and no other node; repeat the command without it"
    );
    Ok(spawn_blocking(move || edit::with_tie_break(&text, host)).await??.into())
}

async fn without(text: Text) -> Option<Text> {
    spawn_blocking(move || edit::without_tie_break(&text)).await.ok()?.map(Text::from)
}

/// `View::voters` is no substitute: it also counts a promotion that is not committed.
fn has_three_voters(view: &View) -> bool {
    view.latest_document().cib().voters.as_ref().is_some_and(|voters| voters.nodes.len() >= 3)
}

/// Gives an earlier file the tie-break that the present voters need, since a rollback undoes no join. `None` if the file stays as it is.
pub(in crate::rollout) async fn for_rollback(
    peers: &Peers,
    earlier: Text,
    current: Text,
    has_other_nodes: bool,
) -> anyhow::Result<Option<Text>> {
    if has_three_voters(&peers.report.borrow().view) {
        return Ok(without(earlier).await);
    }
    let edit = move || -> anyhow::Result<Option<Text>> {
        let Some(host) = edit::tie_break_host(&current) else {
            // The tie-break of another pair was never meant for the present voters.
            return Ok(if has_other_nodes {
                edit::without_tie_break(&earlier).map(Text::from)
            } else {
                None
            });
        };
        // The rollback may be meant to undo a change of the ping hosts.
        if edit::tie_break_host(&earlier).is_some() {
            return Ok(None);
        }
        let text = edit::with_tie_break(&earlier, host).with_context(|| {
            format!("the pair needs its tie_break by {host}, which lvsd cannot add to that version")
        })?;
        Ok((*text != *earlier).then(|| text.into()))
    };
    spawn_blocking(edit).await?
}

impl Members<'_> {
    /// Removes the tie-break of a join if three nodes vote. Only `nodes` have to accept the new file.
    pub(super) async fn end_tie_break(&self, nodes: &[config::Node]) -> anyhow::Result<()> {
        if !has_three_voters(&self.peers.report.borrow().view) {
            return Ok(());
        }
        let Some(text) = without(Arc::clone(&self.text)).await else { return Ok(()) };
        let comment = Some("three nodes vote, so tie_break is removed".to_owned());
        self.publish(text, nodes, Options { comment, ..Options::default() }).await.map(drop)
    }
}

/// The task that removes the tie-break. Each round of the follower wakes the task, which thus sees each new file or document.
pub(in crate::rollout) async fn run(node: Arc<Node>) {
    let Some(peers) = &node.peers else { return };
    let mut rounds = node.finished.subscribe();
    rounds.mark_changed();
    let mut file_without = None;
    let mut pause = MIN_PAUSE;
    while rounds.changed().await.is_ok() {
        let active = node.state().active;
        if file_without == Some(active) || !is_responsible(&node, peers) {
            continue;
        }
        let Some(text) = node.own_text(active).await else { continue };
        if without(text).await.is_none() {
            file_without = Some(active);
            pause = MIN_PAUSE;
            continue;
        }
        let Some(revision) = node.revision().filter(|revision| !revision.is_provisional()) else { continue };
        // The command that has made this version fails if it sees a later version before its own result.
        sleep(pause).await;
        rounds.mark_changed();
        if node.revision() != Some(revision) {
            continue;
        }
        if let Err(error) = Box::pin(remove(&node)).await {
            // The error can quote the file, which not all readers of events may see.
            tracing::info!("tie_break is not removed yet: {error:#}");
            if pause == REPORTED_PAUSE {
                let what = "three nodes vote, but lvsd cannot remove tie_break yet; the log has the cause";
                node.events.record(Kind::Warned, node.file.display().to_string(), what, "cluster");
            }
        }
        pause = MAX_PAUSE.min(pause * 2);
    }
}

/// Whether this node should remove a tie-break now. Among the directors that are heard, the first by name does so.
fn is_responsible(node: &Node, peers: &Peers) -> bool {
    if peers.is_witness || !has_three_voters(&peers.report.borrow().view) {
        return false;
    }
    let others = node.heard_directors();
    // A version that only one director has would be lost with that director.
    let is_alone = others.is_empty() && peers.directors() > 1;
    !is_alone && others.iter().all(|other| node.name < other.name)
}

async fn remove(node: &Node) -> anyhow::Result<()> {
    let _turn = node.membership.lock().await;
    let members = Members::read(node).await?;
    // Only an operator's command may distribute a file that was reloaded on one director.
    let is_agreed = node.revision().is_some_and(|revision| revision.file == checksum(&members.text));
    if is_agreed && is_responsible(node, members.peers) {
        members.end_tie_break(&members.nodes).await?;
    }
    Ok(())
}
