//! Notices that the leases of this node expire again and again, so that its VIPs move to a director with better links.
//!
//! For example, the round trip to lb1 is nearly as long as a lease. lb1 hears all nodes and gets each lease, but loses it a moment later.
//! After its second loss, lb1 reports that it is not ready. That only lowers its rank: if no other director is ready, lb1 keeps its VIPs.

use super::env::Env;
use crate::boot_time::BootTime;
use crate::guard::Guard;

/// How long a loss counts, as a multiple of `deadtime`. Flap damping delays the return of the VIPs if the node then fails again.
const MEMORY: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Expiries {
    /// When a lease last expired.
    last: Option<BootTime>,
    is_repeated: bool,
}

impl Expiries {
    pub(super) fn record(&mut self, env: &Env) {
        // One silence can end the leases of several VIPs at different times.
        if self.last.is_some_and(|last| env.now < last + env.settings.deadtime) {
            return;
        }
        self.is_repeated = self.last.is_some() && env.guards(Guard::RepeatedExpiry);
        self.last = Some(env.now);
    }

    /// Forgets the last loss when its time is up. Returns whether that makes this node ready again.
    pub(super) fn expire(&mut self, env: &Env) -> bool {
        if self.timeout(env).is_none_or(|at| env.now < at) {
            return false;
        }
        std::mem::take(self).is_repeated
    }

    pub(super) const fn are_repeated(&self) -> bool {
        self.is_repeated
    }

    pub(super) fn timeout(&self, env: &Env) -> Option<BootTime> {
        self.last.map(|last| last + env.settings.deadtime * MEMORY)
    }
}
