//! Carries out the steps by which this node switches to another file.

use std::sync::Arc;

use failover::BootTime;
use failover::rollout::{Checksum, Files, Origin, Stage, Step};

use super::Task;
use crate::director::{FirstChecks, Request};
use crate::rollout::config_file::FormerFile;
use crate::rollout::history::Version;
use crate::rollout::message::Text;
use crate::rollout::storage::checksum;
use crate::support::events::{Cause, Kind};
use crate::support::format::truncated;

/// The most characters of the reason for a revert, which becomes a part of the CIB.
const MAX_REASON: usize = 500;

/// How a step has ended.
enum End {
    Complete,
    /// The first checks have no result yet.
    Running,
    /// The step speaks against the change.
    Failed(String),
}

impl Task {
    /// Takes steps until the follower rests or has to wait.
    pub(super) async fn take_steps(&mut self) {
        self.node.state().follower.check_again();
        let mut has_loaded = false;
        self.run_steps(&mut has_loaded).await;
        if !has_loaded {
            return;
        }
        drop(self.node.director.send(Request::ResumeReloads).await);
        if !matches!(self.node.progress().stage, Stage::Stuck(_)) && self.on_disk != self.node.state().active
        {
            let what =
                "was edited by hand, and stays; it is not active, but the next reload or start loads it";
            self.node.events.record(Kind::Warned, self.node.file.display().to_string(), what, Cause::Reload);
        }
    }

    async fn run_steps(&mut self, has_loaded: &mut bool) {
        while let Some(step) = self.next_step().await {
            let version = |task: &Self| task.node.revision().map(|it| (it.version, it.file));
            let before = version(self);
            *has_loaded |= matches!(step, Step::Load(_));
            self.report().await;
            let end = match step {
                Step::Load(file) => self.load(file).await,
                Step::Write(file) => self.write(file).await,
                Step::Check => self.check().await,
            };
            if version(self) != before {
                continue;
            }
            let follower = &mut self.node.state().follower;
            match end {
                Ok(End::Complete) if step == Step::Check => follower.pass(),
                Ok(End::Complete) => {}
                Ok(End::Running) => return,
                Ok(End::Failed(why)) => {
                    let objection = follower.objection();
                    follower.fail(truncated(&format!("on {}, {why}", self.node.name), MAX_REASON));
                    if follower.objection() == objection {
                        return;
                    }
                }
                Err(error) => return follower.postpone(format!("{error:#}")),
            }
        }
    }

    async fn next_step(&mut self) -> Option<Step> {
        let now = BootTime::now();
        self.receive_files();
        if self.node.state().follower.is_switching(now) {
            let read =
                self.node.disk.run(|storage| Ok(storage.config_file()?.read()?.map(|it| checksum(&it))));
            self.on_disk = read.await.ok().flatten().unwrap_or(self.on_disk);
            self.receive_files();
        }
        let mut state = self.node.state();
        let files = Files { active: state.active, on_disk: self.on_disk };
        state.follower.step(now, &self.node.name, files)
    }

    async fn text(&self, file: Checksum) -> anyhow::Result<Text> {
        let text = self.node.text(file).await?;
        self.keep(file, &text);
        Ok(text)
    }

    async fn load(&mut self, file: Checksum) -> anyhow::Result<End> {
        let fallback = self.node.state().follower.fallback();
        let text = self.text(file).await?;
        if let Some(former) = fallback {
            let former = self.text(former).await?;
            let stored = self.node.disk.run(move |storage| storage.store(&former)).await;
            if let Err(error) = stored.and(self.save().await) {
                return Ok(End::Failed(format!("{error:#}")));
            }
        }
        if !self.files.is_empty() {
            // An operator has reloaded meanwhile, and the next step decides again.
            return Ok(End::Complete);
        }
        let loaded = self.node.ask(|reply| Request::Load { text, reply }).await?;
        Ok(loaded.map_or_else(|error| End::Failed(error.headline()), |_| End::Complete))
    }

    async fn write(&mut self, file: Checksum) -> anyhow::Result<End> {
        // A full state directory must not keep the former file from returning.
        drop(self.save().await);
        let text = self.text(file).await?;
        let node = Arc::clone(&self.node);
        let (author, expected) = (node.author(Origin::Edit), self.on_disk);
        let is_version = node.revision().is_some_and(|it| it.file == expected)
            || node.state().follower.may_replace(expected);
        let former =
            if node.state().follower.fallback().is_some() { FormerFile::Keep } else { FormerFile::Discard };
        let written = node.disk.run(move |storage| {
            let config = storage.config_file()?;
            match config.read()?.map(|old| (checksum(&old), old)) {
                // An operator has saved the file just now, and the next step decides again.
                Some((on_disk, _)) if on_disk != expected => return Ok(on_disk),
                Some((on_disk, old)) if !is_version => {
                    storage.record(Version::new(on_disk, author), &old, None)?
                }
                _ => {}
            }
            config.replace(&text, former).map(|()| file)
        });
        match written.await {
            Ok(on_disk) => self.on_disk = on_disk,
            Err(error) => return Ok(End::Failed(format!("{error:#}"))),
        }
        if self.on_disk == file {
            drop(node.director.send(Request::ForgetRefusal).await);
        }
        Ok(End::Complete)
    }

    async fn check(&self) -> anyhow::Result<End> {
        Ok(match self.node.ask(|reply| Request::ReadFirstChecks { reply }).await? {
            FirstChecks::Running => End::Running,
            FirstChecks::Passed => End::Complete,
            FirstChecks::Failed(why) => End::Failed(why),
        })
    }
}
