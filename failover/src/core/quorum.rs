//! Quorum sizes, and the time until which a quorum of nodes grants a lease.

use crate::boot_time::BootTime;
use crate::types::MAX_NODES;

/// The quorum sizes: how many cluster nodes have to agree to a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quorum {
    /// The number of nodes needed to acquire a VIP, elect a cluster leader (DC) or commit a CIB document.
    pub(super) acquire: usize,
    /// The number of nodes needed to keep a VIP. Smaller than `acquire` only with a tie-break; see
    /// [`Membership::quorum`](super::membership::Membership::quorum).
    pub(super) keep: usize,
}

/// Until when the holder of a lease may rely on each node's grant, indexed by node id.
pub(super) type Grants = [Option<BootTime>; MAX_NODES];

/// Until when at least `votes` nodes grant a lease. `None`, which sorts before any time, if there are fewer grants.
pub(super) fn granted_by(grants: &Grants, votes: usize) -> Option<BootTime> {
    let mut latest_first = *grants;
    latest_first.sort_unstable_by(|a, b| b.cmp(a));
    *latest_first.get(votes.checked_sub(1)?)?
}
