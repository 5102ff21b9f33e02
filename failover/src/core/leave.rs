//! A node whose daemon ends: which VIPs it keeps for the next process, and when it has handed the others over.

use super::{Core, Shutdown};
use crate::types::{NodeId, VipId};
use crate::verdicts::Verdicts;

impl Core {
    /// Whether this stopping node has given up the cluster's leadership and the VIPs that do not stay, so that the daemon can exit.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.has_released() && !self.election.is_dc()
    }

    /// Whether a VIP of this node keeps its addresses and its lease when this process ends.
    #[must_use]
    pub fn stays(&self, vip: VipId) -> bool {
        self.is_unmanaged(vip)
            || self.leaving == Some(Shutdown::Restart)
                && self.is_stateful(vip)
                && self.leases.end(vip, self.quorum()) > Some(self.env.now)
    }

    /// Whether this stopping node releases a VIP without waiting until the DC has placed the VIP elsewhere.
    pub(super) fn abandons(&self, vip: VipId) -> bool {
        match self.leaving {
            None => false,
            Some(_) if self.leases.is_sole(vip) => false,
            Some(Shutdown::Unknown) if self.is_stateful(vip) => true,
            Some(_) => self.leadership().leader.is_none() && !self.stays(vip),
        }
    }

    /// The verdicts for heartbeats. The DC waits only for an owner that reports its required monitors to the end.
    pub(super) fn reported_verdicts(&self) -> Vec<Verdicts> {
        let is_reported =
            |verdicts: &Verdicts| verdicts.required == 0 || self.leaving != Some(Shutdown::Stop);
        self.status.verdicts.iter().copied().filter(is_reported).collect()
    }

    /// Whether the placements leave this stopping node only VIPs that stay, and all live nodes have seen these placements.
    pub(super) fn is_handed_over(&self) -> bool {
        let me = self.env.settings.me;
        let knows = |node: NodeId| {
            let heartbeat = self.membership.heartbeat(&self.env, node);
            heartbeat.is_none_or(|last| last.placements.revision >= self.placements.revision)
        };
        self.has_released()
            && self
                .placements
                .vips
                .iter()
                .all(|placement| placement.owner != Some(me) || self.stays(placement.vip))
            && self.env.settings.others().all(knows)
    }

    fn has_released(&self) -> bool {
        self.leaving.is_some() && self.leases.requests().into_iter().all(|vip| self.stays(vip))
    }

    pub(super) fn is_stateful(&self, vip: VipId) -> bool {
        self.constraints.vip(vip).is_some_and(|vip| self.constraints.leader_of(vip).declared.is_stateful())
    }
}
