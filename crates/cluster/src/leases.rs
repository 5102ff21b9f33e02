//! The expiry times of this node's VIP leases, in memory that the takeover thread and the kernel read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover::core::Core;
use failover::{BootTime, VipId};
use kernel::lease_filter::{Lease, Leases};

/// The shortest `deadtime` for which addresses have lifetimes. The kernel counts these in seconds, so it could remove the
/// addresses of shorter leases before they are renewed.
pub(super) const MIN_LIFETIME_DEADTIME: Duration = Duration::from_secs(5);

/// The leases that this node holds. Only the cluster thread changes them.
#[derive(Debug)]
pub(super) struct HeldLeases {
    all: Leases,
    /// The leases of all VIPs whose addresses can be on an interface.
    held: BTreeMap<VipId, Lease>,
    /// The number of VIP leases begun so far, used to allocate lease table entries round-robin.
    begun: usize,
}

impl HeldLeases {
    /// Starts with the VIP leases in `held`, which the previous lvsd process had.
    pub(super) fn new(all: Leases, held: Vec<(VipId, Lease)>) -> Self {
        Self { all, held: held.into_iter().collect(), begun: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (VipId, Lease)> {
        self.held.iter().map(|(vip, lease)| (*vip, *lease))
    }

    /// Begins a VIP lease that expires at `end`, unless [`renew`](Self::renew) changes that. Returns `None` if the lease table is full.
    pub(super) fn begin(&mut self, vip: VipId, end: BootTime) -> Option<Lease> {
        let is_free = |lease: &Lease| !self.held.values().any(|held| held == lease);
        // Allocate lease table entries round-robin to delay reuse: the kernel drops a released VIP's packets for a moment longer, based on
        // its old entry.
        let start = self.begun % self.all.iter().count();
        let mut candidates = self.all.iter().chain(self.all.iter()).skip(start);
        let lease = self.held.get(&vip).copied().or_else(|| candidates.find(is_free))?;
        self.begun += 1;
        lease.set_end(end);
        self.held.insert(vip, lease);
        Some(lease)
    }

    /// Copies the current expiry time of each VIP lease from the failover core.
    pub(super) fn renew(&self, core: &Core) {
        for (vip, lease) in &self.held {
            lease.set_end(core.lease(*vip).unwrap_or_default());
        }
    }

    /// Forgets a VIP's lease once no interface has the VIP's addresses any more.
    pub(super) fn remove(&mut self, vip: VipId) {
        self.held.remove(&vip);
    }

    /// Ends the leases of the VIPs that do not stay, since the process ends.
    pub(super) fn end_all_except(&self, staying: &BTreeSet<VipId>) {
        for (_, lease) in self.held.iter().filter(|(vip, _)| !staying.contains(vip)) {
            lease.set_end(BootTime::default());
        }
    }
}

/// Builds the warning that the kernel does not enforce VIP leases, with the consequence and the cause.
#[must_use]
pub fn not_enforced_text(error: &str, deadtime: Duration) -> String {
    let consequence = if deadtime >= MIN_LIFETIME_DEADTIME {
        "so the addresses of VIPs disappear only after a delay"
    } else {
        "so two directors can answer for a VIP"
    };
    format!("the kernel does not enforce leases, {consequence} if lvsd is killed or hangs: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_not_used_again_soon() {
        let mut leases = HeldLeases::new(Leases::unenforced(), Vec::new());
        let web = VipId::of("web");
        let mail = VipId::of("mail");
        let first = leases.begin(web, BootTime::MAX).unwrap();
        leases.remove(web);
        assert_ne!(leases.begin(mail, BootTime::MAX).unwrap(), first);
    }
}
