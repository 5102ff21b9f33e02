//! How failures to add addresses rank a director. They never bar it: the last director of a VIP keeps trying, and serves what it can.
//!
//! For example, IPv6 is off on lb1, which owns a VIP with addresses of both families. After `migration_threshold` failures, the VIP moves
//! to lb2. If IPv6 is off there too, the VIP stays, and lb1 serves the IPv4 address.

use super::constraints::{Constraints, Vip};
use crate::types::{Lack, NodeId, VipFault, VipId};

/// Ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Failed,
    /// The owner fails. A move to another director that has failed would only interrupt its attempts and its clients.
    FailedOwner,
    Good,
}

/// What a node reports about its attempts to add addresses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempts<'a> {
    pub(super) faults: &'a [(VipId, VipFault)],
    pub(super) lacks: &'a [(VipId, Lack)],
}

impl Attempts<'_> {
    /// Whether the node has just had its turn without adding any address of a VIP.
    pub(super) fn has_stalled(self, vip: &Vip) -> bool {
        Lack::find(self.lacks, vip.id) == Some(Lack::Total)
    }

    fn has_failed(self, vip: &Vip, node: NodeId, is_owner: bool) -> bool {
        // A node reports the fault before the document has the count, and also while the document cannot be written.
        let reports_fault = self.faults.contains(&(vip.id, VipFault::FailedTooOften));
        let is_exceeded = reports_fault || vip.reaches_threshold(vip.fail_count(node));
        match Lack::find(self.lacks, vip.id) {
            Some(Lack::Total) => true,
            Some(Lack::Partial) => is_exceeded || !is_owner,
            // Former failures do not count against an owner that has its addresses, or is adding them.
            Some(Lack::Pending) | None => is_exceeded && !is_owner,
        }
    }
}

impl Standing {
    pub(super) const fn of(has_failed: bool, is_owner: bool) -> Self {
        match (has_failed, is_owner) {
            (false, _) => Self::Good,
            (true, true) => Self::FailedOwner,
            (true, false) => Self::Failed,
        }
    }
}

impl Constraints {
    /// The standing of a node for a VIP and its followers.
    pub(super) fn standing(
        &self,
        vip: &Vip,
        node: NodeId,
        attempts: Attempts<'_>,
        is_owner: bool,
    ) -> Standing {
        let followers = vip.followers.iter().filter_map(|index| self.vips.get(*index));
        let has_failed = followers.chain([vip]).any(|member| attempts.has_failed(member, node, is_owner));
        Standing::of(has_failed, is_owner)
    }
}
