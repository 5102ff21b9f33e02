//! What must hold for each change of the configuration.
//!
//! - R1: Nodes that hear a majority have the committed file, unless their kernel refuses it or an operator has replaced it. While no
//!   running director has that file, each node keeps its own. A node can also keep the file that a mishap has left, if it reports that file.
//! - R2: Only a change that awaits its first checks or its confirmation is reverted, and to the file before it. So no confirmed change,
//!   forced change, rollback or revert is ever undone, not even by the old file or the old state of one node.
//! - R3: Each node undoes an unconfirmed change by its deadline, even alone.
//! - R4: Each revision has one successor at most.
//! - R5: A file that was edited by hand is replaced only by a later version that may overwrite it.
//! - R6: `lvsd.toml` never has a file that the node's kernel refuses.
//! - R7: Each change comes to an end, and without a fault to the expected one.

use std::time::Duration;

use failover::NodeId;
use failover::rollout::{GUARD_TIMEOUT, Origin, Revision};

use super::cases::{EDITED, OBJECTOR, REFUSED};
use super::cluster::{Cluster, Node};
use crate::checks::{Violation, ensure};

/// How long a node that starts after its deadline may keep an unconfirmed file.
const START_GRACE: Duration = Duration::from_secs(5);
const MAX_STEPS: usize = 1000;

impl Cluster {
    /// Checks what holds at all times.
    pub(super) fn check_progress(&self) -> Result<(), Violation> {
        ensure!(self.steps < MAX_STEPS, "R7", "the nodes do not come to rest");
        for id in self.shape.ids() {
            let file = self.node(id).disk.file;
            ensure!(id.index() != OBJECTOR || file != REFUSED, "R6", "{id} could not restart");
            ensure!(file == EDITED || !self.keeps_edit(id), "R5", "{id} has lost an edit");
        }
        for (base, next) in self.committed.iter().zip(self.committed.iter().skip(1)) {
            ensure!(next.sequence == base.sequence + 1, "R4", "{next:?} replaces {base:?}");
            let may_revert = (base.is_guarded || base.confirm.is_some())
                && base.former == Some(next.checksum)
                && !next.is_provisional();
            ensure!(next.author.origin != Origin::Revert || may_revert, "R2", "{next:?} reverts {base:?}");
            let is_reloaded = || {
                self.shape
                    .ids()
                    .filter(|id| self.node(*id).edited.is_some_and(|(_, file)| file == next.checksum))
                    .count()
                    > self.shape.directors / 2
            };
            ensure!(
                next.author.origin != Origin::Reload || is_reloaded(),
                "R2",
                "no majority has reloaded {next:?}"
            );
        }
        Ok(())
    }

    fn keeps_edit(&self, id: NodeId) -> bool {
        let Node { name, edited: Some((version, EDITED)), .. } = self.node(id) else { return false };
        !self.committed.iter().any(|it| it.version > *version && it.overwrite.contains(name))
    }

    /// Checks what holds whenever no node has anything to do, also during a fault.
    pub(super) fn check_rest(&self) -> Result<(), Violation> {
        for id in self.shape.ids().filter(|id| self.works(*id)) {
            self.check_deadline(id)?;
            self.check_guard(id)?;
            let Some(last) = self.committed.last().filter(|it| !it.is_provisional()) else { continue };
            let Node { daemon, disk, edited, .. } = self.node(id);
            let is_refused = id.index() == OBJECTOR && last.checksum == REFUSED;
            let is_right = |file| {
                file == last.checksum
                    || *edited == Some((last.version, file))
                    || file == EDITED && !self.overwrites(id, last)
            };
            let agrees = is_right(daemon.active) && (is_right(disk.file) || self.is_full(id));
            ensure!(
                agrees
                    || self.node(id).reports_leftover()
                    || is_refused
                    || !self.is_quorate(id)
                    || !self.can_get(id, last.checksum),
                "R1",
                "{id} runs {:?} and has {:?} on its disk, after {last:?}",
                daemon.active,
                disk.file
            );
        }
        Ok(())
    }

    fn overwrites(&self, id: NodeId, revision: &Revision) -> bool {
        revision.overwrite.contains(&self.node(id).name)
    }

    /// A director that hangs must not keep a change in its first checks.
    fn check_guard(&self, id: NodeId) -> Result<(), Violation> {
        let Node { daemon, loaded, .. } = self.node(id);
        let since = self.committed.last().filter(|it| it.is_guarded).and_then(|it| loaded.get(&it.checksum));
        let is_late = since.is_some_and(|it| daemon.started.max(*it) + GUARD_TIMEOUT <= self.now);
        let can_propose = id.index() < self.shape.directors && self.is_quorate(id);
        ensure!(!(is_late && can_propose && self.proposals.is_empty()), "R7", "{id} waits for first checks");
        Ok(())
    }

    fn check_deadline(&self, id: NodeId) -> Result<(), Violation> {
        let Node { daemon, disk, loaded, .. } = self.node(id);
        for file in [daemon.active, disk.file] {
            let confirm = self.committed.iter().rfind(|it| it.checksum == file).and_then(|it| it.confirm);
            let Some((time, loaded)) = confirm.zip(loaded.get(&file)) else { continue };
            let deadline = (*loaded + time).max(daemon.started + START_GRACE);
            ensure!(self.now < deadline, "R3", "{id} still has {file:?}");
        }
        Ok(())
    }

    pub(super) fn check_end(&self, has_fault: bool) -> Result<(), Violation> {
        let last = self.committed.last();
        let is_expected = |it: &Revision| has_fault || (it.version, it.checksum) == self.change.outcome;
        ensure!(last.is_some_and(|it| !it.is_provisional() && is_expected(it)), "R7", "the end is {last:?}");
        // An operator's file may differ from the committed one only on a minority.
        let directors = || self.shape.ids().take(self.shape.directors).map(|id| self.node(id));
        let file = last.map_or_default(|revision| revision.checksum);
        let differing =
            directors().filter(|node| node.daemon.active != file && !node.reports_leftover()).count();
        // Only an operator can supersede a version whose single copy is lost.
        let is_lost = directors().any(Node::had_mishap) && !directors().any(|node| node.has(file));
        ensure!(
            is_lost || differing <= self.shape.directors / 2,
            "R1",
            "most directors differ from {last:?}"
        );
        Ok(())
    }
}
