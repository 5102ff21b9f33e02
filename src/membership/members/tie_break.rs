//! The `tie_break` that `lvsd cluster join` writes for a pair, and its removal once three nodes vote.
//!
//! Only the file changes here. The DC changes the voters as in any cluster, and a tie-break counts only with exactly two voters.
//!
//! - One version adds both the second director and the tie-break, so an interrupted join leaves both or neither.
//! - The tie-break stays until the third vote is committed. A third node that never starts thus does not cost the pair its failover.
//! - With three voters, the tie-break has no effect, so the nodes can drop it in any order.
//! - `lvsd cluster remove` drops a tie-break that is left before it takes a vote, since two voters would use that tie-break again.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use failover::Role;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Members;
use crate::config::{self, edit};
use crate::rollout::text::{Text, checksum_of, without_tie_break};
use crate::rollout::{Options, Peers, Rollout, RolloutContext};
use crate::support::events::Kind;

/// The pause before a removal doubles from the shortest to the longest, since each attempt tries the file on all nodes.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The pause at which a failure gets its event. Earlier attempts can meet an election or another change.
const REPORTED_PAUSE: Duration = Duration::from_secs(16);

/// Adds the tie-break to the file of `nodes`.
pub(super) async fn add(
    text: Text,
    nodes: &[config::Node],
    host: edit::TieBreakHost,
) -> anyhow::Result<Text> {
    ensure!(
        nodes.len() == 2 && nodes.iter().all(|node| node.role == Role::Director),
        "--tie-break is only for a cluster of two directors and no other node; repeat the command without it"
    );
    Ok(spawn_blocking(move || edit::with_tie_break(&text, host)).await??.into())
}

impl Members<'_> {
    /// Removes the tie-break of a join if three nodes vote. Only `nodes` have to accept the new file.
    pub(super) async fn end_tie_break(&self, nodes: &[config::Node]) -> anyhow::Result<()> {
        if !self.peers.has_three_voters() {
            return Ok(());
        }
        let Some(text) = without_tie_break(Arc::clone(&self.text)).await else { return Ok(()) };
        let comment = Some("three nodes vote, so tie_break is removed".to_owned());
        self.publish(text, nodes, Options { comment, ..Options::default() }).await
    }
}

/// The task that removes the tie-break. Each round of the follower wakes the task, which thus sees each new file or document.
pub async fn run(rollout: Rollout) {
    let context = rollout.context();
    let Some(peers) = &context.peers else { return };
    let mut rounds = context.finished_rounds.subscribe();
    rounds.mark_changed();
    // The last file in which no tie-break was found. Each file is parsed only once.
    let mut clean_file = None;
    let mut pause = MIN_PAUSE;
    while rounds.changed().await.is_ok() {
        let active = context.state.active();
        if clean_file == Some(active) || !is_responsible(context, peers) {
            continue;
        }
        let Some(text) = context.own_text(active).await else { continue };
        if without_tie_break(text).await.is_none() {
            clean_file = Some(active);
            pause = MIN_PAUSE;
            continue;
        }

        let Some(revision) = context.state.revision().filter(|revision| !revision.is_provisional()) else {
            continue;
        };
        // The command that has made this version fails if it sees a later version before its own result.
        sleep(pause).await;
        // The next attempt needs no further round.
        rounds.mark_changed();
        if context.state.revision() != Some(revision) {
            continue;
        }
        if let Err(error) = Box::pin(remove(context)).await {
            // The error can quote the file, which not all readers of events may see.
            tracing::info!("tie_break is not removed yet: {error:#}");
            if pause == REPORTED_PAUSE {
                let what = "three nodes vote, but lvsd cannot remove tie_break yet; the log has the cause";
                context.events.record(Kind::Warned, context.path.display().to_string(), what, "cluster");
            }
        }
        pause = MAX_PAUSE.min(pause * 2);
    }
}

/// Whether this node should remove a tie-break now. Among the directors that are heard, the first by name does so.
fn is_responsible(context: &RolloutContext, peers: &Peers) -> bool {
    if peers.is_witness || !peers.has_three_voters() {
        return false;
    }
    let others = context.heard_directors();
    // A version that only one director has would be lost with that director.
    let is_alone = others.is_empty() && peers.directors() > 1;
    !is_alone && others.iter().all(|other| context.name < other.name)
}

async fn remove(context: &RolloutContext) -> anyhow::Result<()> {
    let _turn = context.membership_lock.lock().await;
    let members = Members::read(context).await?;
    // Only an operator's command may distribute a file that was reloaded on one director.
    let is_agreed =
        context.state.revision().is_some_and(|revision| revision.checksum == checksum_of(&members.text));
    if is_agreed && is_responsible(context, members.peers) {
        members.end_tie_break(&members.nodes).await?;
    }
    Ok(())
}
