//! The machines, their faults, the register that stands for the CIB, and the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use failover::rollout::{Author, Checksum, Files, Follower, GUARD_TIMEOUT, Revision, Step, Target};
use failover::{BootTime, NodeId};

use super::cases::{Change, Command, EDITED, Fault, Mishap, NO_FAULT, OLD, Shape};
use crate::setup;
use crate::trace::Trace;

/// What a node loses in a crash.
#[derive(Default)]
pub(super) struct Daemon {
    pub(super) started: BootTime,
    pub(super) follower: Follower,
    pub(super) active: Checksum,
    pub(super) texts: BTreeSet<Checksum>,
    /// The step that has begun, and the follower's target at that time.
    pub(super) step: Option<(Step, Option<Target>)>,
    /// When the first checks of the active file have a result.
    pub(super) checked: BootTime,
    /// The change that this node applies, and the nodes that have yet to store its file.
    pub(super) applying: Option<(Revision, Vec<NodeId>)>,
}

#[derive(Clone)]
pub(super) struct Disk {
    /// The content of `lvsd.toml`.
    pub(super) file: Checksum,
    /// The file to which `lvsd.toml` can return without free space.
    pub(super) former: Option<Checksum>,
    pub(super) texts: BTreeSet<Checksum>,
    pub(super) follower: Follower,
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) runs: bool,
    pub(super) daemon: Daemon,
    pub(super) disk: Disk,
    /// When the node first loaded each file.
    pub(super) loaded: BTreeMap<Checksum, BootTime>,
    /// The version that the node had when an operator replaced `lvsd.toml`, and the operator's file.
    pub(super) edited: Option<(u64, Checksum)>,
    /// The file that a mishap has left in `lvsd.toml`, and that lvsd cannot tell from an operator's edit.
    pub(super) leftover: Option<Checksum>,
    pub(super) off_until: BootTime,
    fault: Fault,
}

impl Node {
    pub(super) fn version(&self) -> u64 {
        self.daemon.follower.revision().map_or(0, |it| it.version)
    }

    /// Whether the node runs the file that a mishap has left, and tells the others that this file differs.
    pub(super) fn reports_leftover(&self) -> bool {
        self.leftover.is_some() && self.daemon.follower.progress().reloaded == self.leftover
    }

    pub(super) const fn had_mishap(&self) -> bool {
        self.fault.mishap.is_some()
    }

    pub(super) fn has(&self, file: Checksum) -> bool {
        self.daemon.texts.contains(&file) || self.disk.texts.contains(&file)
    }
}

pub(super) struct Cluster {
    pub(super) shape: Shape,
    pub(super) change: &'static Change,
    pub(super) now: BootTime,
    pub(super) steps: usize,
    pub(super) trace: Trace,
    /// All revisions that the register has had.
    pub(super) committed: Vec<Revision>,
    /// Each proposal with its node and the time of its decision. A proposal outlives its node, and waits for a majority.
    pub(super) proposals: Vec<(NodeId, BootTime, Revision)>,
    commands: Vec<(u64, usize, Command)>,
    nodes: Vec<Node>,
    /// The disk of each node before the change.
    snapshot: Disk,
    fault_began: BootTime,
    last_step: BootTime,
}

impl Cluster {
    pub(super) fn new(shape: Shape, change: &'static Change) -> Self {
        let now = BootTime::default();
        let first = (!change.commands.is_empty()).then(|| Revision::change(None, OLD, Author::default()));
        let mut follower = Follower::default();
        if let Some(first) = &first {
            follower.learn(now, first);
            follower.step(now, "", Files { active: OLD, on_disk: OLD });
        }
        let snapshot = Disk { file: OLD, former: None, texts: [OLD].into(), follower: follower.clone() };
        let node = |index| Node {
            name: setup::name(index),
            runs: true,
            daemon: Daemon { follower: follower.clone(), active: OLD, ..Daemon::default() },
            disk: snapshot.clone(),
            loaded: BTreeMap::new(),
            edited: None,
            leftover: None,
            off_until: now,
            fault: NO_FAULT,
        };
        Self {
            shape,
            change,
            now,
            steps: 0,
            trace: Trace::default(),
            committed: first.into_iter().collect(),
            proposals: Vec::new(),
            commands: change.commands.to_vec(),
            nodes: (0..shape.nodes).map(node).collect(),
            snapshot,
            fault_began: now,
            last_step: now,
        }
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        self.nodes.get(id.index()).expect("a known node")
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(id.index()).expect("a known node")
    }

    pub(super) fn inject(&mut self, fault: Fault, victim: Option<NodeId>) {
        self.fault_began = self.now;
        for id in self.shape.ids().filter(|id| victim.is_none_or(|it| it == *id)) {
            self.node_mut(id).fault = fault;
            self.node_mut(id).runs &= !self.is_down(id);
            if let Some(mishap) = fault.mishap {
                self.damage(id, mishap);
            }
            self.record(id, format_args!("has {fault:?}"));
        }
    }

    fn damage(&mut self, id: NodeId, mishap: Mishap) {
        let snapshot = self.snapshot.clone();
        let node = self.node_mut(id);
        node.disk = match mishap {
            Mishap::OldFile => Disk { file: OLD, ..node.disk.clone() },
            Mishap::RestoredState => Disk { file: node.disk.file, ..snapshot },
            Mishap::Snapshot => snapshot,
            Mishap::LostDisk => Disk { texts: BTreeSet::new(), follower: Follower::default(), ..snapshot },
        };
        if mishap != Mishap::Snapshot {
            node.leftover = Some(node.disk.file);
        }
        if mishap != Mishap::OldFile {
            // The deadline is lost with the state, and begins again.
            node.loaded.clear();
            // The node learns the later versions again, and these may overwrite an edit.
            node.edited = node.edited.map(|(version, file)| (version.min(1), file));
        }
        if node.disk.file != EDITED {
            node.edited.take_if(|(_, file)| *file == EDITED);
        }
    }

    fn lasts(&self, seconds: u64) -> bool {
        self.now < self.fault_began + Duration::from_secs(seconds)
    }

    fn is_down(&self, id: NodeId) -> bool {
        let (crash, start) = self.node(id).fault.down;
        let has_crashed = self.lasts(start) && !self.lasts(crash);
        has_crashed || self.now < self.node(id).off_until
    }

    pub(super) fn is_full(&self, id: NodeId) -> bool {
        self.lasts(self.node(id).fault.full_disk)
    }

    pub(super) fn works(&self, id: NodeId) -> bool {
        self.node(id).runs && !self.lasts(self.node(id).fault.stalled)
    }

    fn is_connected(&self, id: NodeId) -> bool {
        self.node(id).runs && !self.lasts(self.node(id).fault.isolated)
    }

    /// The other nodes that a node hears.
    pub(super) fn heard(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let is_connected = self.is_connected(id);
        self.shape.ids().filter(move |it| is_connected && *it != id && self.is_connected(*it))
    }

    pub(super) fn heard_directors(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        self.heard(id).filter(|it| it.index() < self.shape.directors)
    }

    pub(super) fn is_quorate(&self, id: NodeId) -> bool {
        self.heard(id).count() >= self.shape.nodes / 2
    }

    /// Counts a step, after which a fault can begin. Returns `true`, which ends the node's turn.
    pub(super) fn record(&mut self, id: NodeId, what: fmt::Arguments<'_>) -> bool {
        (self.steps, self.last_step) = (self.steps + 1, self.now);
        if self.trace.wanted {
            self.trace.add(self.now.since_origin(), &format!("{id} {what}"));
        }
        true
    }

    /// Lets a node take one step. Returns `false` if the node has nothing to do.
    pub(super) fn turn(&mut self, id: NodeId) -> bool {
        match (self.node(id).runs, self.is_down(id)) {
            (true, true) => {
                self.node_mut(id).runs = false;
                self.record(id, format_args!("crashes"))
            }
            (false, false) => self.start(id),
            _ => self.decide(id) || self.works(id) && (self.follow(id) || self.operate(id)),
        }
    }

    /// Runs the next command that is due. Its operator waits until the node works.
    fn operate(&mut self, id: NodeId) -> bool {
        let now = self.now.since_origin().as_secs();
        let due = self.commands.extract_if(.., |(at, node, _)| *at <= now && *node == id.index()).next();
        due.is_some_and(|(.., command)| {
            let verb = if self.execute(id, command) { "runs" } else { "refuses" };
            self.record(id, format_args!("{verb} {command:?}"))
        })
    }

    /// Sends a proposal to the register. Each node has another delay, so that proposals overtake each other.
    pub(super) fn propose(&mut self, id: NodeId, revision: Revision) -> bool {
        if !self.is_quorate(id) {
            return false;
        }
        self.record(id, format_args!("proposes {revision:?}"));
        self.proposals.push((id, self.now + Duration::from_secs(2 + 2 * id.index() as u64), revision));
        true
    }

    /// Commits or drops a node's proposal. The node gets no answer, and learns the result like all others.
    fn decide(&mut self, id: NodeId) -> bool {
        let voters = self.shape.ids().filter(|it| self.is_connected(*it) && !self.is_full(*it));
        let due = self.proposals.iter().position(|(node, at, _)| *node == id && *at <= self.now);
        let Some(due) = due.filter(|_| voters.count() > self.shape.nodes / 2) else { return false };
        let (.., revision) = self.proposals.remove(due);
        let sequence = revision.sequence;
        revision.succeeds(self.committed.last()) && {
            self.committed.push(revision);
            self.record(id, format_args!("has revision {sequence} committed"))
        }
    }

    /// Sets the clock to the next time at which something can happen. Returns `false` if there is none.
    pub(super) fn advance(&mut self) -> bool {
        let of_nodes = self.nodes.iter().flat_map(|Node { fault, daemon, off_until, .. }| {
            let faults = [fault.down.0, fault.down.1, fault.isolated, fault.full_disk, fault.stalled];
            let faults =
                faults.into_iter().filter(|it| *it > 0).map(|it| self.fault_began + Duration::from_secs(it));
            faults.chain([daemon.checked, *off_until]).chain(daemon.follower.deadline())
        });
        let commands = self.commands.iter().map(|(at, ..)| BootTime::from_origin(Duration::from_secs(*at)));
        let all = of_nodes.chain(commands).chain(self.proposals.iter().map(|(_, at, _)| *at));
        let next = all.chain([self.last_step + GUARD_TIMEOUT]).filter(|it| *it > self.now).min();
        self.now = next.unwrap_or(self.now);
        next.is_some()
    }
}
