//! Writes the history and the follower, and remembers what the disk still lacks.

use std::collections::VecDeque;

use failover::rollout::{Origin, Progress, Revision, Stage};

use crate::rollout::context::RolloutContext;
use crate::rollout::history::Version;
use crate::rollout::text::Text;

/// How many earlier reloads wait in memory for a disk that fails.
const MAX_QUEUED: usize = 8;

#[derive(Default)]
pub(super) struct Recorder {
    /// The files that operators have loaded, until they are in the history.
    queued: VecDeque<(Version, Text)>,
    /// The last revision that is in the history, and that this node has completed.
    recorded: Option<Revision>,
    /// The follower as it is on the disk, in JSON.
    saved_follower: Vec<u8>,
}

impl Recorder {
    pub(super) fn queue(&mut self, version: Version, text: Text) {
        if self.queued.len() > MAX_QUEUED {
            self.queued.pop_front();
        }
        self.queued.push_back((version, text));
    }

    pub(super) fn has_queued_files(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Stores the follower if it has changed.
    pub(super) async fn save_follower(&mut self, context: &RolloutContext) -> anyhow::Result<()> {
        let follower = serde_json::to_vec(&context.state.follower())?;
        if follower != self.saved_follower {
            context.save().await?;
            self.saved_follower = follower;
        }
        Ok(())
    }

    /// Adds the files of operators, and then the revision, to the history.
    pub(super) async fn record_history(&mut self, context: &RolloutContext) -> anyhow::Result<()> {
        let current = context.state.revision().map(|revision| revision.checksum);
        while let Some((version, text)) = self.queued.front().cloned() {
            // The file of the revision is recorded below, with its number.
            if Some(version.checksum) != current {
                context.disk.run(move |storage| storage.record(version, &text, None)).await?;
            }
            self.queued.pop_front();
        }
        self.record_revision(context).await
    }

    pub(super) async fn record_revision(&mut self, context: &RolloutContext) -> anyhow::Result<()> {
        let Progress { revision: Some(revision), stage, .. } = context.state.progress() else {
            return Ok(());
        };
        if self.recorded.as_ref() == Some(&revision) {
            return Ok(());
        }
        let Some(text) = context.own_text(revision.checksum).await else { return Ok(()) };

        let version = Version {
            number: Some(revision.version),
            shared: context.state.is_shared(),
            ..Version::new(revision.checksum, revision.author.clone())
        };
        let former = revision.former;
        let is_done = stage == Stage::Done;
        let is_from_reload = matches!(revision.author.origin, Origin::Start | Origin::Reload);
        let is_final_replacement = is_done && !revision.is_provisional() && !is_from_reload;
        let written = context.disk.run(move |storage| {
            if is_final_replacement {
                storage.config_file()?.forget_former();
            }
            storage.record(version, &text, former)
        });
        written.await?;

        context.state.note_version(revision.version);
        // Until the switch is done, each round comes here again, since the former file has yet to be deleted.
        self.recorded = is_done.then_some(revision);
        Ok(())
    }
}
