//! Knows which addresses the kernel has refused, and so whether the clients of a VIP reach this node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use failover::{BootTime, VipId};

use super::{Outcome, VipAddresses, VipState};
use crate::cluster::takeover::interfaces::Interfaces;
use crate::kernel::InterfaceAddress;
use crate::kernel::rtnetlink::Error;

impl<I: Interfaces> VipAddresses<I> {
    /// Records the result of adding an address that the interface did not have. Returns whether it succeeded.
    pub(super) fn check_addition(&mut self, address: &InterfaceAddress, result: Result<(), Error>) -> bool {
        let is_added = self.check_result(address, result);
        if is_added {
            self.refused.remove(address);
        } else {
            self.refused.insert(address.clone());
        }
        is_added
    }

    /// Forgets the refused addresses that have left the file. The attempt to add such an address has put its lease into the filter.
    pub(super) fn forget_unconfigured_refusals(&mut self, now: BootTime) {
        for address in std::mem::take(&mut self.refused) {
            let ip = address.net.addr();
            if self.vips.values().any(|vip| vip.addresses.contains(&address)) {
                self.refused.insert(address);
            } else if self.held.keys().all(|held| held.net.addr() != ip) {
                self.removed.insert(ip, now);
                self.unenforced.remove(&ip);
            }
        }
    }

    /// Reports a failed attempt, unless the VIP's interface is missing or down. That is a fault of its own, which ends with its cause.
    pub(in crate::cluster) fn report_failure(&mut self, id: VipId) {
        if self.faults().all(|(faulty, _)| faulty != id) {
            self.outcomes.push(Outcome::AcquireFailed(id));
        }
    }

    pub(in crate::cluster) fn is_acquired(&self, id: VipId) -> bool {
        self.vips.get(&id).is_some_and(|vip| vip.state == VipState::Acquired)
    }

    /// Whether the kernel has an address of an acquired VIP, or this node yields all of them.
    pub(in crate::cluster) fn is_serving(&self, id: VipId) -> bool {
        let has_address = self.present(id).next().is_some();
        let needs_none = self.missing(id).next().is_none();
        self.is_acquired(id) && (has_address || needs_none)
    }

    /// The addresses that this node needs, and that the kernel has refused.
    pub(in crate::cluster) fn refused(&self) -> impl Iterator<Item = (VipId, IpAddr)> {
        let configured =
            self.vips.iter().flat_map(|(id, vip)| vip.addresses.iter().map(move |address| (*id, address)));
        let refused =
            configured.filter(|(_, address)| self.refused.contains(address) && !self.is_yielded(address));
        refused.map(|(id, address)| (id, address.net.addr()))
    }

    /// The VIPs with an IPv6 address whose interface has IPv6 turned off. A standby must know this without trying: each attempt would take
    /// the VIP from an owner that may serve its IPv4 clients.
    pub(in crate::cluster) fn vips_without_ipv6(&self) -> BTreeSet<VipId> {
        let with_ipv6: BTreeSet<_> = self
            .own_addresses
            .iter()
            .filter(|own| own.net.addr().is_ipv6())
            .map(|own| &own.interface)
            .collect();
        let mut vips = BTreeSet::new();
        for (id, vip) in &self.vips {
            let Some(address) = vip.addresses.iter().find(|address| address.net.addr().is_ipv6()) else {
                continue;
            };
            let Some(link) = self.links.get(&address.interface) else { continue };
            if !with_ipv6.contains(&address.interface) && self.interfaces.is_ipv6_disabled(link) {
                vips.insert(*id);
            }
        }
        vips
    }
}
