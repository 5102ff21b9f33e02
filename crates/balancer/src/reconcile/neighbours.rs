//! Drives the `AddressWatch` for the VIPs of a standalone director.

use failover::BootTime;
use jiff::Timestamp;
use kernel::KernelChange;
use kernel::neighbour::conflicts::Conflict;
use kernel::neighbour::watch::{AddressClaim, Transmit};
use support::events::{Cause, Kind};

use super::Reconciler;

impl Reconciler {
    /// Adapts announcements and conflict detection to the configured VIP addresses and the current interfaces.
    pub(super) fn watch_addresses(&mut self) {
        self.address_watch.update(BootTime::now(), &self.desired.addresses, &self.observed.links);
        self.kernel.lock().listen(&self.desired.addresses);
    }

    pub(super) fn announce_changes(&mut self, changes: &[KernelChange]) {
        for change in changes {
            if let Some(address) = change.added_address() {
                self.address_watch.announce(BootTime::now(), address);
            }
        }
    }

    /// Sends the announcements and probes that are due, except for addresses that the kernel has refused or another program has removed.
    pub(super) fn transmit(&mut self, now: BootTime) {
        for due in &self.address_watch.poll(now) {
            let (address, kind) = due;
            if !self.observed.has_address(address) {
                continue;
            }
            // A probe that cannot be sent only delays the detection of a conflict.
            if let Err(error) = self.kernel.lock().transmit(due)
                && matches!(kind, Transmit::Announcement)
            {
                self.events.record(Kind::KernelError, address.object(), error.to_string(), "announcement");
            }
        }
    }

    pub fn on_claims(&mut self, claims: &[AddressClaim]) {
        let mut conflicts = Vec::new();
        for claim in claims {
            let is_ignored = claim.is_solicited && self.desired.unprobed.contains(&claim.address);
            if !self.observed.is_local(claim.address) || is_ignored {
                continue;
            }
            let Some(conflict) = self.address_watch.on_claim(BootTime::now(), claim) else { continue };
            self.conflicts.record(&conflict, Timestamp::now());
            if conflict.is_reported {
                conflicts.push(conflict);
            }
        }

        let describe = |conflict: Conflict| (conflict.address.to_string(), conflict.describe());
        self.events.record_all(Kind::VipConflict, conflicts, describe, Cause::Drift);
    }
}
