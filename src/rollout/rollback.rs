//! `lvsd rollback` and `lvsd history`.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use failover::rollout::{Checksum, Origin};
use futures_util::future::join_all;
use tokio::task::spawn_blocking;

use super::Rollout;
use super::apply::{self, NODES_REMEDY, Options};
use super::history::History;
use super::message::Message;
use super::outcome::{ApplyReport, Outcome};
use super::storage::Storage;
use super::text::{Text, nodes_of, without_tie_break};
use crate::config::Difference;
use crate::config::edit::{self, with_nodes};

/// An earlier file as a rollback applies it.
struct Adapted {
    text: Text,
    /// The end of the command's message.
    note: &'static str,
}

impl Rollout {
    /// Applies an earlier version again, which `name` gives by its number or its checksum.
    pub async fn rollback(&self, name: Option<&str>, mut options: Options) -> ApplyReport {
        let adapted = async {
            apply::prepare(&self.0).await?;
            // A change that is committed while the text is fetched must cause a conflict.
            options.base = options.base.or_else(|| self.0.state.version());
            let text = self.0.text(self.earlier_file(name).await?).await?;
            self.with_present_members(text).await
        };
        let Adapted { text, note } = match adapted.await {
            Ok(adapted) => adapted,
            Err(error) => return ApplyReport::default().refused(&error),
        };
        let mut report = apply::run(&self.0, text, Origin::Rollback, options).await;
        if report.outcome != Outcome::Refused {
            report.message.push_str(note);
        }
        report
    }

    /// Keeps what joins and removals have written: the nodes of the current version, and its tie-break.
    async fn with_present_members(&self, earlier: Text) -> anyhow::Result<Adapted> {
        let context = &*self.0;
        let unchanged = Adapted { text: Arc::clone(&earlier), note: "" };
        let Some(peers) = &context.peers else { return Ok(unchanged) };
        // The edit adds ids, with which a cluster has no quorum unless its CIB names the voters.
        if peers.proposer.committed().cib().voters.is_none() {
            return Ok(unchanged);
        }
        let current = context.text(context.state.current()).await?;

        let with_nodes = with_present_nodes(&earlier, &current).await?;
        let has_other_nodes = with_nodes.is_some();
        let text = with_nodes.unwrap_or(earlier);
        let with_tie_break = if peers.has_three_voters() {
            without_tie_break(Arc::clone(&text)).await
        } else {
            let earlier = Arc::clone(&text);
            let current = Arc::clone(&current);
            spawn_blocking(move || with_present_tie_break(&earlier, &current, has_other_nodes)).await??
        };
        if with_tie_break.is_none() && !has_other_nodes {
            return Ok(unchanged);
        }
        let text = with_tie_break.unwrap_or(text);

        let compared = Arc::clone(&text);
        let is_current = spawn_blocking(move || Difference::between(&current, &compared).is_empty()).await?;
        if has_other_nodes {
            ensure!(!is_current, "that version differs only in [cluster] nodes. {NODES_REMEDY}");
            return Ok(Adapted {
                text,
                note: "\nthe earlier version had other [cluster] nodes; the present nodes stay",
            });
        }
        ensure!(
            !is_current,
            "that version differs only in the tie_break of a join, which follows the number of voters; \
             name an earlier version of `lvsd history`"
        );
        Ok(Adapted { text, note: "\nthe tie_break of the join stays as the present voters need it" })
    }

    /// The file of the version `name`. Without a name, the file from before the last change.
    async fn earlier_file(&self, name: Option<&str>) -> anyhow::Result<Checksum> {
        const REMEDY: &str = "name a version that `lvsd history` lists";
        if let Some(name) = name {
            let found = self.history().await?.find(name).map(|version| version.checksum);
            return found.with_context(|| format!("there is no version {name:?}; {REMEDY}"));
        }

        let progress = self.0.state.progress();
        let revision = progress
            .revision
            .with_context(|| format!("the directors have not agreed on a file yet; {REMEDY}"))?;
        // The last change of this director is a reload that most others have not repeated.
        if progress.reloaded.is_some() {
            return Ok(revision.checksum);
        }
        let version = revision.version;
        ensure!(
            revision.author.origin != Origin::Revert,
            "version {version} has undone the last change already; {REMEDY}"
        );
        revision.former.with_context(|| format!("version {version} has no predecessor; {REMEDY}"))
    }

    /// This node's history, with the versions that other directors have and this node has missed.
    pub async fn history(&self) -> anyhow::Result<History> {
        let context = &*self.0;
        ensure!(!context.is_witness(), "this node is a witness; run the command on a director");
        context.catch_up().await?;
        let mut history = context.disk.run(Storage::history).await?;
        let directors = context.heard_directors();
        let answers =
            join_all(directors.iter().map(|director| context.call(director, &Message::History, &[]))).await;
        for (other_history, _attachment) in answers.into_iter().flatten() {
            history.merge(other_history);
        }
        Ok(History { current: context.state.version(), ..history })
    }
}

/// An earlier file with the nodes of the current version. `None` if the file stays as it is.
async fn with_present_nodes(text: &Text, current: &Text) -> anyhow::Result<Option<Text>> {
    let earlier = nodes_of(text).await;
    let earlier =
        earlier.with_context(|| format!("that version has no valid [cluster] nodes. {NODES_REMEDY}"))?;
    let Some(present) = nodes_of(current).await else { return Ok(None) };
    if present == earlier {
        return Ok(None);
    }

    // A former member leaves the file first, since a successor with its name would inherit its links and role.
    let mut staying = present.clone();
    staying.retain(|member| earlier.iter().any(|old| old.id == member.id));
    let text = Arc::clone(text);
    let edited = spawn_blocking(move || {
        let in_two_steps = with_nodes(&text, &staying).and_then(|shortened| with_nodes(&shortened, &present));
        // If no member stays, the first step leaves no `[[cluster.nodes]]` that the second step could extend.
        in_two_steps.or_else(|_| with_nodes(&text, &present))
    });
    Ok(Some(edited.await?.context("lvsd cannot edit [cluster] nodes in that version")?.into()))
}

/// Gives an earlier file the tie-break that fewer than three voters need, since a rollback undoes no join. `None` if the file stays as it is.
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
    // The rollback may be meant to undo a change of the ping hosts.
    if edit::tie_break_host(earlier).is_some() {
        return Ok(None);
    }
    let text = edit::with_tie_break(earlier, host).with_context(|| {
        format!("the pair needs its tie_break by {host}, which lvsd cannot add to that version")
    })?;
    Ok(if text == earlier { None } else { Some(text.into()) })
}
