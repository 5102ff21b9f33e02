//! When the leases of this node expire, in memory that the takeover thread and the kernel read.

use std::collections::BTreeMap;
use std::time::Duration;

use failover::core::Core;
use failover::{BootTime, VipId};

use crate::kernel::lease_filter::{Lease, Leases};

/// The shortest `deadtime` for which addresses have lifetimes. The kernel counts these in seconds, so it could remove the
/// addresses of shorter leases before they are renewed.
pub(super) const MIN_LIFETIME_DEADTIME: Duration = Duration::from_secs(5);

/// The leases that this node holds. Only the cluster thread changes them.
#[derive(Debug)]
pub(super) struct HeldLeases {
    all: Leases,
    /// The leases of all VIPs whose addresses can be on an interface.
    held: BTreeMap<VipId, Lease>,
    /// The number of leases that have begun.
    begun: usize,
}

impl HeldLeases {
    /// `held` are the leases that the previous process had.
    pub(super) fn new(all: Leases, held: Vec<(VipId, Lease)>) -> Self {
        Self { all, held: held.into_iter().collect(), begun: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (VipId, Lease)> {
        self.held.iter().map(|(vip, lease)| (*vip, *lease))
    }

    /// Begins a lease that expires at `end`, unless [`renew`](Self::renew) changes that. Returns `None` if no lease slot is free.
    pub(super) fn begin(&mut self, vip: VipId, end: BootTime) -> Option<Lease> {
        let is_free = |lease: &Lease| !self.held.values().any(|held| held == lease);
        // Allocate slots round-robin to delay reuse: the kernel drops a released VIP's packets for a moment longer, based on its old slot.
        let all = self.all.iter();
        let mut next = all.clone().chain(all).skip(self.begun % self.all.iter().count());
        let lease = self.held.get(&vip).copied().or_else(|| next.find(is_free))?;
        self.begun += 1;
        lease.set_end(end);
        self.held.insert(vip, lease);
        Some(lease)
    }

    /// Copies the current expiry time of each lease from the core.
    pub(super) fn renew(&self, core: &Core) {
        for (vip, lease) in &self.held {
            lease.set_end(core.lease(*vip).unwrap_or_default());
        }
    }

    /// Forgets a lease. No interface has the VIP's addresses any more.
    pub(super) fn remove(&mut self, vip: VipId) {
        self.held.remove(&vip);
    }

    /// Ends all leases but those on unmanaged VIPs, since the process ends.
    pub(super) fn end_all(&self, core: &Core) {
        for (_, lease) in self.held.iter().filter(|(vip, _)| !core.is_unmanaged(**vip)) {
            lease.set_end(BootTime::default());
        }
    }
}

/// Describes what follows if the kernel does not enforce leases because of this error.
#[must_use]
pub fn not_enforced_text(error: &str, deadtime: Duration) -> String {
    let consequence = if deadtime >= MIN_LIFETIME_DEADTIME {
        "and only removes the addresses"
    } else {
        "so two directors can answer"
    };
    format!("the kernel does not enforce them, {consequence} if lvsd is killed or hangs: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_not_used_again_soon() {
        let mut leases = HeldLeases::new(Leases::unenforced(), Vec::new());
        let (web, mail) = (VipId::of("web"), VipId::of("mail"));
        let first = leases.begin(web, BootTime::MAX).unwrap();
        leases.remove(web);
        assert_ne!(leases.begin(mail, BootTime::MAX).unwrap(), first);
    }
}
