//! A model of `src/rollout`, with the same order of writes, loads and proposals. A function returns whether it has taken a step.

use std::time::Duration;

use failover::NodeId;
use failover::rollout::{Author, Checksum, Files, Origin, Revision, Step};

use super::cases::{Command, EDITED, FAILING, OBJECTOR, Options, REFUSED};
use super::cluster::{Cluster, Daemon, Node};

/// A node that starts after its deadline has this time to learn of a confirmation.
pub(super) const START_GRACE: Duration = Duration::from_secs(5);
const FIRST_CHECKS: Duration = Duration::from_secs(3);

impl Cluster {
    pub(super) fn start(&mut self, id: NodeId) -> bool {
        let (now, node) = (self.now, self.node_mut(id));
        let (mut follower, active) = (node.disk.follower.clone(), node.disk.file);
        follower.resume(now, follower.deadline().unwrap_or(now).since(now).max(START_GRACE));
        node.daemon = Daemon { started: now, follower, active, texts: [active].into(), ..Daemon::default() };
        node.runs = true;
        self.record(id, format_args!("starts with {active:?}"))
    }

    pub(super) fn follow(&mut self, id: NodeId) -> bool {
        self.learn(id)
            || self.switch(id)
            || self.conclude(id)
            || self.store(id, self.node(id).daemon.active)
            || self.save(id)
            || self.distribute(id)
    }

    fn learn(&mut self, id: NodeId) -> bool {
        let (now, known) = (self.now, self.node(id).daemon.follower.revision().map(|it| it.sequence));
        let latest = self.committed.last().filter(|it| Some(it.sequence) != known && self.is_quorate(id));
        latest.cloned().is_some_and(|revision| {
            self.node_mut(id).daemon.follower.learn(now, &revision)
                && self.record(id, format_args!("learns revision {}", revision.sequence))
        })
    }

    fn store(&mut self, id: NodeId, file: Checksum) -> bool {
        !self.is_full(id)
            && self.node_mut(id).disk.texts.insert(file)
            && self.record(id, format_args!("stores {file:?}"))
    }

    fn is_saved(&self, id: NodeId) -> bool {
        self.node(id).disk.follower == self.node(id).daemon.follower
    }

    fn save(&mut self, id: NodeId) -> bool {
        if self.is_full(id) || self.is_saved(id) {
            return false;
        }
        let node = self.node_mut(id);
        node.disk.follower.clone_from(&node.daemon.follower);
        self.record(id, format_args!("stores its follower"))
    }

    /// Continues the follower's step. A step that has begun is finished even if the node learns another revision.
    fn switch(&mut self, id: NodeId) -> bool {
        let (now, version) = (self.now, self.node(id).version());
        let Node { name, daemon, disk, .. } = self.node_mut(id);
        let files = Files { active: daemon.active, on_disk: disk.file };
        let next = daemon.step.take().or_else(|| Some((daemon.follower.step(now, name, files)?, version)));
        let Some((step, of_version)) = next else { return false };
        let fallback = daemon.follower.fallback();
        let is_preparing = match step {
            Step::Check if now < daemon.checked => return false,
            Step::Check => false,
            Step::Load(file) if !fallback.into_iter().chain([file]).all(|it| self.can_get(id, it)) => {
                self.node_mut(id).daemon.follower.postpone("no director has the file".to_owned());
                return false;
            }
            Step::Load(_) => fallback.is_some_and(|former| self.store(id, former) || self.save(id)),
            Step::Write(_) => self.save(id),
        };
        if is_preparing {
            self.node_mut(id).daemon.step = next;
            return true;
        }
        let result = self.finish(id, step, fallback.is_some());
        let follower = &mut self.node_mut(id).daemon.follower;
        match result {
            _ if of_version != version => {}
            Ok(()) if step == Step::Check => follower.pass(),
            Ok(()) => {}
            Err(why) => {
                let objection = follower.objection();
                follower.fail(why.to_owned());
                if follower.objection() == objection {
                    return false;
                }
            }
        }
        self.record(id, format_args!("{step:?}: {result:?}"))
    }

    fn can_get(&self, id: NodeId, file: Checksum) -> bool {
        self.node(id).has(file)
            || self.heard_directors(id).any(|it| self.works(it) && self.node(it).has(file))
    }

    fn finish(&mut self, id: NodeId, step: Step, may_return: bool) -> Result<(), &'static str> {
        let (now, is_full, objects) = (self.now, self.is_full(id), id.index() == OBJECTOR);
        let lacks_deadline = may_return && !self.is_saved(id);
        let Node { daemon, disk, loaded, .. } = self.node_mut(id);
        match step {
            Step::Load(_) if lacks_deadline => return Err("the disk is full"),
            Step::Load(REFUSED) if objects => return Err("the kernel refuses the file"),
            Step::Load(file) => {
                (daemon.active, daemon.checked) = (file, now + FIRST_CHECKS);
                daemon.texts.insert(file);
                loaded.entry(file).or_insert(now);
            }
            Step::Write(file) if is_full && (may_return || disk.former != Some(file)) => {
                return Err("the disk is full");
            }
            Step::Write(file) => (disk.former, disk.file) = (may_return.then_some(disk.file), file),
            Step::Check if objects && daemon.active == FAILING => return Err("the first checks fail"),
            Step::Check => {}
        }
        Ok(())
    }

    /// Proposes the end of the first checks, a revert, or the file that most directors have reloaded.
    fn conclude(&mut self, id: NodeId) -> bool {
        if id.index() >= self.shape.directors || self.proposals.iter().any(|(node, ..)| *node == id) {
            return false;
        }
        let follower = &self.node(id).daemon.follower;
        let own = follower.progress();
        let asks = own.reloaded.is_some() || own.revision.is_some_and(|it| it.is_guarded);
        let answer = |it| (asks && self.works(it)).then(|| self.node(it).daemon.follower.progress());
        let others: Vec<_> = self.heard_directors(id).map(answer).collect();
        let author = Author { origin: Origin::Reload, ..Author::default() };
        follower
            .proposal(self.now, &others, self.shape.directors, author)
            .is_some_and(|it| self.propose(id, it))
    }

    /// Returns `false` if the command is refused.
    pub(super) fn execute(&mut self, id: NodeId, command: Command) -> bool {
        let file = match command {
            Command::Apply(file, options) => return self.apply(id, file, options),
            Command::Confirm => {
                let follower = &self.node(id).daemon.follower;
                let awaited =
                    follower.revision().filter(|it| it.confirm.is_some() && follower.objection().is_none());
                return awaited.map(Revision::confirmed).is_some_and(|it| self.propose(id, it));
            }
            _ if self.is_full(id) => return false,
            Command::Edit => EDITED,
            Command::Reload(file) => {
                let daemon = &mut self.node_mut(id).daemon;
                daemon.active = file;
                daemon.texts.insert(file);
                file
            }
        };
        let node = self.node_mut(id);
        (node.disk.file, node.edited) = (file, Some((node.version(), file)));
        true
    }

    fn apply(
        &mut self,
        id: NodeId,
        file: Checksum,
        Options { origin, force, overwrite, confirm }: Options,
    ) -> bool {
        let base = self.node(id).daemon.follower.revision();
        let is_busy = origin == Origin::Apply && base.is_some_and(Revision::is_provisional);
        if is_busy || !self.is_quorate(id) || self.heard_directors(id).next().is_none() {
            return false;
        }
        let overwritten = self.shape.ids().filter(|it| overwrite || *it == id);
        let revision = Revision {
            is_guarded: origin == Origin::Apply && !force,
            confirm,
            overwrite: overwritten.map(|it| self.node(it).name.clone()).collect(),
            ..Revision::change(base, file, Author { origin, ..Author::default() })
        };
        self.node_mut(id).daemon.applying = Some((revision, self.heard(id).chain([id]).collect()));
        true
    }

    /// Lets the next node store the file of `lvsd apply`, and proposes the change after the last node.
    fn distribute(&mut self, id: NodeId) -> bool {
        let Some((revision, mut left)) = self.node_mut(id).daemon.applying.take() else { return false };
        let Some(next) = left.pop() else { return self.propose(id, revision) };
        if !self.works(next) || self.is_full(next) || !self.heard(id).chain([id]).any(|it| it == next) {
            return self.record(id, format_args!("gives up its change"));
        }
        self.node_mut(next).disk.texts.insert(revision.file);
        self.node_mut(id).daemon.applying = Some((revision, left));
        self.record(id, format_args!("lets {next} store its change"))
    }
}
