//! `lvsd confirm`, `lvsd rollback` and `lvsd history`.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::rollout::{Checksum, Origin};
use futures_util::future::join_all;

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
            tie_break::check_rollback(&self.0, Arc::clone(&text)).await?;
            let adapted = self.with_present_nodes(&text).await?;
            Ok((adapted.is_some(), adapted.unwrap_or(text)))
        };
        let (has_replaced_nodes, text) = match text.await {
            Ok(found) => found,
            Err(error) => return Report::default().refused(&error),
        };
        let mut report = apply::run(&self.0, text, Origin::Rollback, options).await;
        if has_replaced_nodes && report.outcome != Outcome::Refused {
            report
                .message
                .push_str("\nthe earlier version had other [cluster] nodes; the present nodes stay");
        }
        report
    }

    /// An earlier file with the nodes of the current version. `None` if the file stays as it is.
    async fn with_present_nodes(&self, text: &Text) -> anyhow::Result<Option<Text>> {
        let node = &*self.0;
        // The edit adds ids, with which a cluster has no quorum unless its CIB names the voters.
        if node.peers.as_ref().is_none_or(|it| it.proposer.committed().cib().voters.is_none()) {
            return Ok(None);
        }
        let earlier = nodes_of(text).await;
        let earlier =
            earlier.with_context(|| format!("that version has no valid [cluster] nodes. {NODES_REMEDY}"))?;
        let current = node.revision().map_or_else(|| node.state().active, |it| it.file);
        let current = node.text(current).await?;
        let present = nodes_of(&current).await;
        let Some(present) = present.filter(|it| *it != earlier) else { return Ok(None) };
        // A former member leaves the file first, since a successor with its name would inherit its links and role.
        let mut staying = present.clone();
        staying.retain(|it| earlier.iter().any(|old| old.id == it.id));
        let text = Arc::clone(text);
        let edited = tokio::task::spawn_blocking(move || {
            // Without any `[[cluster.nodes]]` left, the file would have no list to extend.
            let text = with_nodes(&text, &staying)
                .and_then(|it| with_nodes(&it, &present))
                .or_else(|_| with_nodes(&text, &present));
            let text = text.context("lvsd cannot edit [cluster] nodes in that version")?;
            ensure!(
                !Difference::between(&current, &text).is_empty(),
                "that version differs only in [cluster] nodes. {NODES_REMEDY}"
            );
            Ok(Some(text.into()))
        });
        edited.await?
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
