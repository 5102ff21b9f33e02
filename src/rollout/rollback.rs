//! `lvsd rollback` and `lvsd history`.

use anyhow::{Context as _, ensure};
use failover::rollout::{Checksum, Origin};
use futures_util::future::join_all;

use super::Rollout;
use super::apply::{self, Options};
use super::history::History;
use super::message::Message;
use super::outcome::ApplyReport;
use super::storage::Storage;

impl Rollout {
    /// Applies an earlier version again, which `name` gives by its number or its checksum.
    pub async fn rollback(&self, name: Option<&str>, mut options: Options) -> ApplyReport {
        let earlier = async {
            apply::prepare(&self.0).await?;
            // A change that is committed while the text is fetched must cause a conflict.
            options.base = options.base.or_else(|| self.0.state.version());
            let text = self.0.find_text(self.earlier_file(name).await?).await?;
            text.context(
                "no running director has the file of that version; name a version that `lvsd history` lists",
            )
        };
        match earlier.await {
            Ok(text) => {
                apply::run(&self.0, text, Origin::Rollback, Options { keep_members: true, ..options }).await
            }
            Err(error) => ApplyReport::default().refused(&error),
        }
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
