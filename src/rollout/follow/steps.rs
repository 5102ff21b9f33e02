//! Carries out the steps by which this node switches to another file.

use std::sync::Arc;

use failover::BootTime;
use failover::rollout::{Checksum, Next, Origin, Preparation, Stage, Step, StepEnd};

use super::Task;
use crate::director::{ConfigRequest, FirstChecks, LoadKind};
use crate::rollout::admit::Input;
use crate::rollout::config_file::FormerFile;
use crate::rollout::context::NoCopy;
use crate::rollout::history::Version;
use crate::rollout::text::{Text, checksum_of};
use crate::support::events::{Cause, Kind};
use crate::support::format::truncated;

/// The most characters of the reason for a revert, which becomes a part of the CIB.
const MAX_REASON: usize = 500;

impl Task {
    /// Takes steps until the follower rests or has to wait.
    pub(super) async fn take_steps(&mut self) {
        self.context.state.check_again();
        let mut has_loaded = false;
        while let Some(step) = self.next_step().await {
            let target = self.context.state.follower().target();
            has_loaded |= matches!(step, Step::Load(_));
            self.reporter.report(&self.context).await;
            let result = self.take_step(step).await;
            self.reporter.lacks_copy = result.as_ref().is_err_and(anyhow::Error::is::<NoCopy>);
            let end = match result {
                Ok(end) => end,
                Err(error) => StepEnd::Postponed(format!("{error:#}")),
            };
            let next = self.context.state.finish_step(step, target, end);
            if next == Next::AfterPause {
                break;
            }
        }
        self.file_lock = None;

        let is_stuck = matches!(self.context.state.progress().stage, Stage::Stuck(_));
        let is_refused = self.context.state.refused_file().is_some();
        if has_loaded && !is_stuck && !is_refused && self.on_disk != self.context.state.active() {
            let what = "the file was edited by hand, so lvsd has not replaced it; it is not active, but the \
                        next reload or start loads it";
            self.context.record_event(Kind::Warned, what.to_owned(), Cause::Reload);
        }
    }

    async fn next_step(&mut self) -> Option<Step> {
        let now = BootTime::now();
        self.receive_reloads();
        if self.context.state.follower().is_switching(now) {
            let read = self.context.disk.run(|storage| storage.config_file()?.checksum());
            if let Ok(Some(checksum)) = read.await {
                self.note_on_disk(checksum);
            }
            // An operator can have reloaded during the wait for the disk.
            self.receive_reloads();
        }
        self.context.state.next_step(now, &self.context.name, self.on_disk)
    }

    fn note_on_disk(&mut self, checksum: Checksum) {
        self.on_disk = checksum;
        if self.context.state.refused_file().is_some_and(|file| file.checksum != checksum) {
            self.context.state.set_refused_file(None);
        }
    }

    /// An error means that the step could not begin.
    async fn take_step(&mut self, step: Step) -> anyhow::Result<StepEnd> {
        let preparation = self.context.state.follower().preparation(step);
        if let Step::Load(checksum) = step {
            // A node that cannot get the file only waits, whatever its disk does.
            self.fetch(checksum).await?;
        }
        match preparation {
            Preparation::None => {}
            Preparation::StoreFallback(former) => {
                let text = self.fetch(former).await?;
                let stored = self.context.disk.run(move |storage| storage.store(&text)).await;
                let saved = self.recorder.save_follower(&self.context).await;
                if let Err(error) = stored.and(saved) {
                    return Ok(self.failure(&format!("{error:#}")));
                }
            }
            Preparation::TrySaving => {
                let _ = self.recorder.save_follower(&self.context).await;
            }
        }

        match step {
            Step::Load(checksum) => self.load(checksum).await,
            Step::Write(checksum) => self.write(checksum).await,
            Step::Check => self.check().await,
        }
    }

    /// Gets a text, and keeps it in memory for the later steps.
    async fn fetch(&self, checksum: Checksum) -> anyhow::Result<Text> {
        let text = self.context.text(checksum).await?;
        self.context.state.keep_text(checksum, &text);
        Ok(text)
    }

    async fn load(&mut self, checksum: Checksum) -> anyhow::Result<StepEnd> {
        let text = self.fetch(checksum).await?;
        if self.file_lock.is_none() {
            self.file_lock = Some(Arc::clone(&self.context.file_lock).lock_owned().await);
        }
        if !self.reloads.is_empty() {
            // An operator has reloaded meanwhile, and the next step decides again.
            return Ok(StepEnd::Complete);
        }

        let loaded = self.context.load(LoadKind::Version, Input::Version(Arc::clone(&text))).await?;
        if let Err(refusal) = loaded {
            return Ok(self.failure(&refusal.headline()));
        }
        self.context.state.set_active(checksum, &text);
        Ok(StepEnd::Complete)
    }

    async fn write(&mut self, checksum: Checksum) -> anyhow::Result<StepEnd> {
        let text = self.fetch(checksum).await?;
        let follower = self.context.state.follower();
        let expected = self.on_disk;
        let replaces_version = follower.may_replace(expected)
            || follower.revision().is_some_and(|revision| revision.checksum == expected);
        let former = if follower.fallback().is_some() { FormerFile::Keep } else { FormerFile::Discard };
        let editor = self.context.author(Origin::Edit);

        let now_on_disk = self.context.disk.run(move |storage| {
            let file = storage.config_file()?;
            if let Some(old_text) = file.read()? {
                let found = checksum_of(&old_text);
                if found != expected {
                    // An operator has saved the file just now, and the next step decides again.
                    return Ok(found);
                }
                if !replaces_version {
                    // The history keeps an edit that is overwritten.
                    storage.record(Version::new(found, editor), &old_text, None)?;
                }
            }
            file.replace(&text, former)?;
            Ok(checksum)
        });
        match now_on_disk.await {
            Ok(on_disk) => self.note_on_disk(on_disk),
            Err(error) => return Ok(self.failure(&format!("{error:#}"))),
        }

        if self.on_disk == checksum {
            self.context.tell(ConfigRequest::ForgetRefusal).await;
        }
        Ok(StepEnd::Complete)
    }

    async fn check(&self) -> anyhow::Result<StepEnd> {
        Ok(match self.context.ask(|reply| ConfigRequest::ReadFirstChecks { reply }).await? {
            FirstChecks::Running => StepEnd::Running,
            FirstChecks::Passed => StepEnd::Complete,
            FirstChecks::Failed(why) => self.failure(&why),
        })
    }

    fn failure(&self, why: &str) -> StepEnd {
        StepEnd::Failed(truncated(&format!("on {}, {why}", self.context.name), MAX_REASON))
    }
}
