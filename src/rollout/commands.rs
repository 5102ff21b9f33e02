//! `lvsd confirm`, `lvsd rollback` and `lvsd history`.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::rollout::{Checksum, Origin};
use futures_util::future::join_all;
use tokio::task::spawn_blocking;

use super::Rollout;
use super::apply::{self, NODES_REMEDY, Options};
use super::callee::nodes_of;
use super::history::History;
use super::members::tie_break;
use super::message::{Message, Text};
use super::outcome::{Outcome, Report};
use super::storage::Storage;
use crate::config::Difference;
use crate::config::edit::with_nodes;
use crate::support::events::{Cause, Kind};

/// An earlier file as a rollback applies it.
struct Adapted {
    text: Text,
    /// The end of the command's message.
    note: &'static str,
}

impl Rollout {
    /// Keeps the version that awaits its confirmation. Repeating the command is harmless.
    pub async fn confirm(&self) -> anyhow::Result<String> {
        let node = &*self.0;
        apply::prepare(node).await?;
        let version = node.revision().context("no change awaits a confirmation")?.version;
        // The end of the first checks can be committed just before the confirmation, which then needs a second attempt.
        for attempt in 0..3 {
            let revision = node.revision().unwrap_or_default();
            let revert = revision.author.comment.clone().filter(|_| revision.author.origin == Origin::Revert);
            let objection = node.state().follower.objection();
            if let Some(why) = objection.or(revert) {
                bail!(
                    "too late: lvsd has returned to the former file, because {why}; apply the change again"
                );
            }
            if revision.version != version {
                break;
            }
            if revision.confirm.is_none() {
                // Without a cluster, only this node's disk has the confirmation.
                if node.peers.is_none() {
                    node.save().await.context("a restart would undo the confirmation")?;
                }
                let state = if attempt == 0 { "awaits no confirmation, and stays" } else { "is confirmed" };
                return Ok(format!("version {version} {state}"));
            }
            if node
                .commit(&revision.confirmed())
                .await
                .context("the cluster has not taken the confirmation")?
            {
                let what = format!("confirmation of version {version}");
                node.events.record(
                    Kind::OperatorCommand,
                    node.file.display().to_string(),
                    what,
                    Cause::Operator,
                );
            }
        }
        bail!("another change was first; see `lvsd history`")
    }

    /// Applies an earlier version again, which `name` gives by its number or its checksum.
    pub async fn rollback(&self, name: Option<&str>, mut options: Options) -> Report {
        let text = async {
            apply::prepare(&self.0).await?;
            options.base = options.base.or_else(|| self.0.revision().map(|it| it.version));
            let text = self.0.text(self.earlier_file(name).await?).await?;
            self.with_present_members(text).await
        };
        let Adapted { text, note } = match text.await {
            Ok(found) => found,
            Err(error) => return Report::default().refused(&error),
        };
        let mut report = apply::run(&self.0, text, Origin::Rollback, options).await;
        if report.outcome != Outcome::Refused {
            report.message.push_str(note);
        }
        report
    }

    /// Keeps what joins and removals have written: the nodes of the current version, and its tie-break.
    async fn with_present_members(&self, earlier: Text) -> anyhow::Result<Adapted> {
        let node = &*self.0;
        let unchanged = Adapted { text: Arc::clone(&earlier), note: "" };
        let Some(peers) = &node.peers else { return Ok(unchanged) };
        // The edit adds ids, with which a cluster has no quorum unless its CIB names the voters.
        if peers.proposer.committed().cib().voters.is_none() {
            return Ok(unchanged);
        }
        let current = node.revision().map_or_else(|| node.state().active, |it| it.file);
        let current = node.text(current).await?;

        let with_nodes = with_present_nodes(&earlier, &current).await?;
        let has_other_nodes = with_nodes.is_some();
        let text = with_nodes.unwrap_or(earlier);
        let text =
            match tie_break::for_rollback(peers, Arc::clone(&text), Arc::clone(&current), has_other_nodes)
                .await?
            {
                Some(text) => text,
                None if has_other_nodes => text,
                None => return Ok(unchanged),
            };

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

    async fn earlier_file(&self, name: Option<&str>) -> anyhow::Result<Checksum> {
        const REMEDY: &str = "name a version that `lvsd history` lists";
        if let Some(name) = name {
            let found = self.history().await?.find(name).map(|it| it.checksum);
            return found.with_context(|| format!("there is no version {name:?}; {REMEDY}"));
        }
        let progress = self.0.progress();
        let revision = progress
            .revision
            .with_context(|| format!("the directors have not agreed on a file yet; {REMEDY}"))?;
        // The last change of this director is a reload that most others have not repeated.
        if progress.reloaded.is_some() {
            return Ok(revision.file);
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
        let node = &*self.0;
        ensure!(!node.is_witness(), "this node is a witness; run the command on a director");
        node.catch_up().await?;
        let (mut history, directors) = (node.disk.run(Storage::history).await?, node.heard_directors());
        let others = join_all(directors.iter().map(|it| node.call(it, &Message::History, &[]))).await;
        others.into_iter().flatten().for_each(|(other, _)| history.merge(other));
        Ok(History { current: node.revision().map(|it| it.version), ..history })
    }
}

/// An earlier file with the nodes of the current version. `None` if the file stays as it is.
async fn with_present_nodes(text: &Text, current: &Text) -> anyhow::Result<Option<Text>> {
    let earlier = nodes_of(text).await;
    let earlier =
        earlier.with_context(|| format!("that version has no valid [cluster] nodes. {NODES_REMEDY}"))?;
    let present = nodes_of(current).await;
    let Some(present) = present.filter(|it| *it != earlier) else { return Ok(None) };
    // A former member leaves the file first, since a successor with its name would inherit its links and role.
    let mut staying = present.clone();
    staying.retain(|it| earlier.iter().any(|old| old.id == it.id));
    let text = Arc::clone(text);
    let edited = spawn_blocking(move || {
        // Without any `[[cluster.nodes]]` left, the file would have no list to extend.
        with_nodes(&text, &staying)
            .and_then(|it| with_nodes(&it, &present))
            .or_else(|_| with_nodes(&text, &present))
    });
    Ok(Some(edited.await?.context("lvsd cannot edit [cluster] nodes in that version")?.into()))
}
