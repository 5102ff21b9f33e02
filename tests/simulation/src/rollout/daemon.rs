//! Carries out the decisions of `failover::rollout`, one write at a time. A function returns whether it has taken a step.

use std::time::Duration;

use failover::rollout::{
    Author, Change, Checksum, Confirmation, Directors, Files, Next, Origin, Preparation, Step, StepEnd,
};
use failover::{BootTime, NodeId};

use super::cases::{Command, EDITED, FAILING, OBJECTOR, REFUSED};
use super::cluster::{Cluster, Daemon, Node};

const FIRST_CHECKS: Duration = Duration::from_secs(3);

impl Cluster {
    pub(super) fn start(&mut self, id: NodeId) -> bool {
        let now = self.now;
        let node = self.node_mut(id);
        let active = node.disk.file;
        let mut follower = node.disk.follower.clone();
        let left = follower.deadline().unwrap_or(now).since(now);
        follower.resume_in_cluster(now, left);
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
        let now = self.now;
        let known = self.node(id).daemon.follower.revision().map(|revision| revision.sequence);
        let Some(latest) = self.committed.last() else { return false };
        if Some(latest.sequence) == known || !self.is_quorate(id) {
            return false;
        }
        let latest = latest.clone();
        let is_new = self.node_mut(id).daemon.follower.learn(now, &latest);
        is_new && self.record(id, format_args!("learns revision {}", latest.sequence))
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
        let now = self.now;
        let Node { name, daemon, disk, .. } = self.node_mut(id);
        if daemon.step.is_none() {
            let files = Files { active: daemon.active, on_disk: disk.file };
            let step = daemon.follower.step(now, name, files);
            daemon.step = step.map(|step| (step, daemon.follower.target()));
        }
        let Some((step, target)) = daemon.step else { return false };
        let Some(end) = self.continue_step(id, step) else { return true };

        let daemon = &mut self.node_mut(id).daemon;
        daemon.step = None;
        match daemon.follower.finish(step, target, end.clone()) {
            Next::Now => self.record(id, format_args!("{step:?}: {end:?}")),
            Next::AfterPause => false,
        }
    }

    /// Returns `None` after each write of the preparation, so that a fault can follow that write.
    fn continue_step(&mut self, id: NodeId, step: Step) -> Option<StepEnd> {
        let lacks_file = || Some(StepEnd::Postponed("no director has the file".to_owned()));
        if let Step::Load(checksum) = step
            && !self.can_get(id, checksum)
        {
            return lacks_file();
        }
        match self.node(id).daemon.follower.preparation(step) {
            Preparation::None => {}
            Preparation::StoreFallback(former) => {
                if !self.can_get(id, former) {
                    return lacks_file();
                }
                if self.store(id, former) || self.save(id) {
                    return None;
                }
                if !self.is_saved(id) {
                    return Some(StepEnd::Failed("the disk is full".to_owned()));
                }
            }
            Preparation::TrySaving => {
                if self.save(id) {
                    return None;
                }
            }
        }
        Some(self.carry_out(id, step))
    }

    pub(super) fn can_get(&self, id: NodeId, file: Checksum) -> bool {
        self.node(id).has(file)
            || self.heard_directors(id).any(|it| self.works(it) && self.node(it).has(file))
    }

    fn carry_out(&mut self, id: NodeId, step: Step) -> StepEnd {
        let now = self.now;
        let is_full = self.is_full(id);
        let objects = id.index() == OBJECTOR;
        let Node { daemon, disk, loaded, .. } = self.node_mut(id);
        let may_return = daemon.follower.fallback().is_some();
        match step {
            Step::Load(REFUSED) if objects => StepEnd::Failed("the kernel refuses the file".to_owned()),
            Step::Load(checksum) => {
                daemon.active = checksum;
                daemon.checked = now + FIRST_CHECKS;
                daemon.texts.insert(checksum);
                loaded.entry(checksum).or_insert(now);
                StepEnd::Complete
            }
            Step::Write(checksum) if is_full && (may_return || disk.former != Some(checksum)) => {
                StepEnd::Failed("the disk is full".to_owned())
            }
            Step::Write(checksum) => {
                disk.former = may_return.then_some(disk.file);
                disk.file = checksum;
                StepEnd::Complete
            }
            Step::Check if now < daemon.checked => StepEnd::Running,
            Step::Check if objects && daemon.active == FAILING => {
                StepEnd::Failed("the first checks fail".to_owned())
            }
            Step::Check => StepEnd::Complete,
        }
    }

    /// Proposes the end of the first checks, a revert, or the file that most directors have reloaded.
    fn conclude(&mut self, id: NodeId) -> bool {
        if id.index() >= self.shape.directors || self.proposals.iter().any(|(node, ..)| *node == id) {
            return false;
        }
        let follower = &self.node(id).daemon.follower;
        let asks = follower.needs_progress_of_others();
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
                return match self.node(id).daemon.follower.confirmation() {
                    Confirmation::Propose(revision) => self.propose(id, revision),
                    Confirmation::NotAwaited | Confirmation::TooLate(_) => false,
                };
            }
            Command::PowerOff(until) => {
                self.node_mut(id).off_until = BootTime::from_origin(Duration::from_secs(until));
                return true;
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
        node.disk.file = file;
        node.edited = Some((node.version(), file));
        true
    }

    fn apply(&mut self, id: NodeId, checksum: Checksum, change: Change) -> bool {
        let base = self.node(id).daemon.follower.revision();
        let directors = Directors {
            total: self.shape.directors,
            others_heard: self.heard_directors(id).count(),
            have_base: base.is_none_or(|base| self.can_get(id, base.checksum)),
        };
        let obstacle = change.obstacle(base, directors);
        if obstacle.is_some() || !self.is_quorate(id) {
            return false;
        }
        let author = Author { origin: change.origin, node: self.node(id).name.clone(), ..Author::default() };
        let others = self.shape.ids().filter(|other| *other != id).map(|other| self.node(other).name.clone());
        let revision = change.revision(base, checksum, author, others);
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
        self.node_mut(next).disk.texts.insert(revision.checksum);
        self.node_mut(id).daemon.applying = Some((revision, left));
        self.record(id, format_args!("lets {next} store its change"))
    }
}
