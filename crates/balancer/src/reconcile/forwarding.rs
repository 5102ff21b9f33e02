//! Keeps forwarding off while realservers may still take a director that has just booted for their gateway.
//!
//! If the owner of a VIP boots before the VIP has moved, realservers with NAT still send their replies to it. Its empty IPVS table does not
//! translate them. The kernel would forward them with the realserver's own address, and each client would answer with a reset.

use std::sync::Arc;

use kernel::{KernelChange, Sysctl};
use support::events::Cause;

use super::Reconciler;

impl Reconciler {
    /// Postpones switching forwarding on until [`Self::allow_forwarding`]. Forwarding that is on already stays on.
    pub const fn postpone_forwarding(&mut self) {
        self.is_forwarding_postponed = true;
    }

    pub fn allow_forwarding(&mut self) {
        self.is_forwarding_postponed = false;
        self.converge(Arc::clone(&self.observed), Cause::Start);
    }

    pub(super) fn without_postponed_forwarding(&self, mut changes: Vec<KernelChange>) -> Vec<KernelChange> {
        if self.is_forwarding_postponed {
            changes.retain(|change| !enables_forwarding(change));
        }
        changes
    }
}

fn enables_forwarding(change: &KernelChange) -> bool {
    let KernelChange::Sysctl(Sysctl::Ipv4Forward | Sysctl::Ipv6Forward, value) = change else { return false };
    *value == true.into()
}
