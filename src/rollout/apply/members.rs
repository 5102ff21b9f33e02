//! Keeps an operator's file from changing what joins and removals have written: the nodes, and the tie-break of a pair.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::rollout::{Absence, Origin};
use tokio::task::spawn_blocking;

use super::Proposal;
use crate::config::{Difference, Node, edit};
use crate::rollout::peers::Peers;
use crate::rollout::text::{Text, nodes_of};

const NODES_REMEDY: &str = "Only commands such as `lvsd cluster join`, `lvsd cluster remove` and `lvsd cluster add-link` change them";

/// What the new file has to keep.
struct Present {
    /// The file that the new file replaces.
    text: Text,
    nodes: Vec<Node>,
    /// Whether the CIB names the voters. Without that list, a file with ids has no quorum.
    is_joined: bool,
    has_three_voters: bool,
}

/// An old file with the present members.
struct Adapted {
    text: Text,
    had_other_nodes: bool,
}

impl Proposal<'_> {
    /// Gives the file the present members if the command asks for that, and otherwise refuses a file with other members.
    pub(super) async fn keep_members(&mut self) -> anyhow::Result<()> {
        let Some(peers) = &self.context.peers else { return Ok(()) };
        if self.change.changes_members {
            return Ok(());
        }
        let present = self.present_members(peers).await?;
        let is_joined = present.is_joined;
        let members = present.nodes.clone();
        if self.options.keep_members || self.change.absence == Absence::Supersede {
            self.adapt(present).await?;
        }

        // The trial reports nodes that are invalid or missing.
        if nodes_of(&self.text).await.is_none_or(|listed| listed == members) {
            return Ok(());
        }
        let remedy = if is_joined {
            "--keep-members applies the file with the present nodes".to_owned()
        } else {
            format!("apply a file with the `nodes` of {}", self.context.path.display())
        };
        bail!("the file has other [cluster] nodes than the cluster. {NODES_REMEDY}; {remedy}")
    }

    async fn present_members(&self, peers: &Peers) -> anyhow::Result<Present> {
        let text = self.context.text(self.former).await?;
        let mut nodes = nodes_of(&text).await.context("the current version has no valid [cluster] nodes")?;
        let voters = peers.proposer.committed().cib().voters.clone();
        if self.change.absence == Absence::Supersede
            && let Some(voters) = &voters
        {
            nodes = self.members_of_missing_version(nodes, voters).await?;
        }
        Ok(Present { text, nodes, is_joined: voters.is_some(), has_three_voters: peers.has_three_voters() })
    }

    async fn adapt(&mut self, present: Present) -> anyhow::Result<()> {
        let current = Arc::clone(&present.text);
        let old = Arc::clone(&self.text);
        let adapted = spawn_blocking(move || present.adapt(&old)).await??;
        if adapted.text == self.text {
            return Ok(());
        }
        if self.change.origin == Origin::Rollback && self.change.absence != Absence::Supersede {
            adapted.refuse_empty_rollback(current).await?;
        }

        self.remark = Some(if adapted.had_other_nodes {
            "the file had other [cluster] nodes or none; the present nodes stay"
        } else {
            "the tie_break of the join stays as the present voters need it"
        });
        if let Some(name) = &mut self.options.file_name {
            // The line numbers of errors are those of the adapted file.
            name.push_str(" with the present members");
        }
        self.text = adapted.text;
        Ok(())
    }
}

impl Present {
    fn adapt(&self, old: &[u8]) -> anyhow::Result<Adapted> {
        const FAILED: &str = "lvsd cannot write the present [cluster] nodes into that file";
        let mut bytes = edit::with_cluster_of(old, &self.text).context(FAILED)?;
        if self.is_joined && edit::nodes(&bytes).as_ref() != Some(&self.nodes) {
            bytes = edit::with_members(&bytes, &self.nodes).context(FAILED)?;
        }
        let had_other_nodes = bytes != old;

        let with_tie_break = if !self.is_joined || edit::nodes(&bytes).is_none() {
            None
        } else if self.has_three_voters {
            edit::without_tie_break(&bytes).map(Text::from)
        } else {
            with_present_tie_break(&bytes, &self.text, had_other_nodes)?
        };
        Ok(Adapted { text: with_tie_break.unwrap_or_else(|| bytes.into()), had_other_nodes })
    }
}

impl Adapted {
    /// Refuses a rollback that changes no value. Its purpose is usually to undo a join or a removal, and no rollback does that.
    async fn refuse_empty_rollback(&self, current: Text) -> anyhow::Result<()> {
        let text = Arc::clone(&self.text);
        let differences = spawn_blocking(move || Difference::between(&current, &text)).await?;
        if !differences.is_empty() {
            return Ok(());
        }
        ensure!(!self.had_other_nodes, "that version differs only in [cluster] nodes. {NODES_REMEDY}");
        bail!(
            "that version differs only in the tie_break of a join, which follows the number of voters; \
             name an earlier version of `lvsd history`"
        )
    }
}

/// Gives an earlier file the tie-break that fewer than three voters need, since that file undoes no join. `None` if the file stays as it is.
fn with_present_tie_break(
    earlier: &[u8],
    current: &[u8],
    has_other_nodes: bool,
) -> anyhow::Result<Option<Text>> {
    let Some(host) = edit::tie_break_host(current) else {
        // The tie-break of another pair was never meant for the present voters.
        if has_other_nodes {
            return Ok(edit::without_tie_break(earlier).map(Text::from));
        }
        return Ok(None);
    };
    // The operator may want other ping hosts.
    if edit::tie_break_host(earlier).is_some() {
        return Ok(None);
    }
    let text = match edit::with_tie_break(earlier, host) {
        Err(edit::EditError::OtherTieBreak) => return Ok(None),
        result => result.with_context(|| {
            format!("the pair needs its tie_break by {}, which lvsd cannot add to that file", host.address())
        })?,
    };
    Ok(if text == earlier { None } else { Some(text.into()) })
}
