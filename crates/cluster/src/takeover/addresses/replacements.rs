//! Replaces the kernel's entries of held addresses without interrupting their traffic.
//!
//! An address with another prefix length is replaced at once. An address with another interface is first probed on that interface, like a
//! new address, and stays on its former interface meanwhile. If the new interface cannot get the address, the address leaves nevertheless:
//! the tests of links, the detection of conflicts and the status only know the configured interface.

use std::collections::BTreeMap;

use failover::{BootTime, VipId};
use kernel::{InterfaceAddress, KernelState};

use super::{RETRY, VipAddresses, VipState};
use crate::takeover::interfaces::Interfaces;

impl<I: Interfaces> VipAddresses<I> {
    /// Assigns each held address to the acquired VIP that has the address now, and notes other prefix lengths and interfaces.
    pub(super) fn keep_configured_addresses(&mut self) {
        let mut configured = BTreeMap::new();
        for (id, vip) in self.vips.iter().filter(|(_, vip)| vip.state == VipState::Acquired) {
            for address in &vip.addresses {
                configured.insert(address.net.addr(), (address, *id));
            }
        }
        self.changing_interface.clear();
        for (old, holder) in std::mem::take(&mut self.held) {
            let (new, holder) = configured.get(&old.net.addr()).copied().unwrap_or((&old, holder));
            if new.interface != old.interface {
                self.changing_interface.insert(holder);
                self.held.insert(old, holder);
                continue;
            }
            if new.net != old.net {
                self.outdated.insert(new.clone());
            }
            self.held.insert(new.clone(), holder);
        }
    }

    /// Whether a held address must stay, because its VIP has got another interface that does not have the address yet.
    pub(super) fn awaits_other_interface(&self, id: VipId, held: &InterfaceAddress) -> bool {
        let Some(vip) = self.vips.get(&id) else { return false };
        if vip.state != VipState::Acquired || !self.changing_interface.contains(&id) {
            return false;
        }
        let Some(new) = vip.addresses.iter().find(|new| new.net.addr() == held.net.addr()) else {
            return false;
        };
        new.interface != held.interface
            && !self.held.contains_key(new)
            && self.links.contains_key(&held.interface)
    }

    /// Lets the next check remove the addresses that a VIP still has on a former interface. Returns whether there can be any.
    pub(crate) fn leave_former_interface(&mut self, id: VipId, now: BootTime) -> bool {
        let was_changing = self.changing_interface.remove(&id);
        if was_changing {
            self.check_by(now);
        }
        was_changing
    }

    pub(super) fn replace_outdated(&mut self, now: BootTime) {
        self.outdated.retain(|address| self.held.contains_key(address));
        for address in self.outdated.clone() {
            let holder = self.held.get(&address).filter(|id| self.is_needed(**id, &address));
            let Some(lease) = holder.and_then(|id| self.valid_lease(*id)) else { continue };
            let replaced = self.add(&address, lease);
            if self.check_result(&address, replaced) {
                self.watch.announce(now, &address);
            }
        }
        if !self.outdated.is_empty() {
            self.check_by(now + RETRY);
        }
    }

    /// Replaces VIP addresses where a VIP has become the primary address of its subnet, which the kernel uses as the source.
    pub(super) fn repair_order(&mut self, kernel: &KernelState, now: BootTime) {
        let is_movable = |(address, id): &(&InterfaceAddress, &VipId)| {
            self.is_needed(**id, address) && self.valid_lease(**id).is_some()
        };
        let movable = self.held.iter().filter(is_movable).map(|(address, _)| address.clone()).collect();
        let misplaced = kernel.misplaced(&movable);
        if !misplaced.is_empty() {
            self.outdated.extend(misplaced);
            self.replace_outdated(now);
        }
    }
}
