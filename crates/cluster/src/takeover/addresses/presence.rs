//! Knows which addresses the kernel has refused, and so whether the clients of a VIP reach this node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use failover::{BootTime, VipId};
use kernel::InterfaceAddress;
use kernel::rtnetlink::Error;

use super::{Acquisition, Outcome, VipAddresses, VipState};
use crate::report::ClusterEvent;
use crate::takeover::interfaces::Interfaces;

#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    vip: VipId,
    /// This node had the address, until another program or the kernel removed it.
    was_held: bool,
}

impl<I: Interfaces> VipAddresses<I> {
    /// Records the result of adding an address that the interface did not have. Returns whether it succeeded.
    pub(super) fn check_addition(
        &mut self,
        vip: VipId,
        address: &InterfaceAddress,
        result: Result<(), Error>,
    ) -> bool {
        let is_added = self.check_result(address, result);
        if !is_added {
            self.refused.entry(address.clone()).or_insert(Refusal { vip, was_held: false });
        } else if self.refused.remove(address).is_some_and(|refusal| refusal.was_held) {
            self.events.push(ClusterEvent::AddressRestored(address.clone()));
        }
        is_added
    }

    /// Records that a removed address could not be restored. It is then missing, like one that the kernel has refused in the takeover.
    pub(super) fn lose(&mut self, vip: VipId, address: InterfaceAddress) {
        self.held.remove(&address);
        self.expiring.remove(&address.net.addr());
        self.refused.insert(address, Refusal { vip, was_held: true });
    }

    /// Tries the refused addresses of an acquired VIP again, although another host has the address `in_use`.
    pub(crate) fn retry_refused(&mut self, id: VipId, in_use: IpAddr, now: BootTime) -> Acquisition {
        let is_due =
            |address: &&InterfaceAddress| self.refused.contains_key(address) && address.net.addr() != in_use;
        self.acquire_addresses(id, self.missing(id).filter(is_due).cloned().collect(), now)
    }

    /// Forgets the refused addresses that have left their VIPs. The attempt to add such an address has put its lease into the filter.
    pub(super) fn forget_unconfigured_refusals(&mut self, now: BootTime) {
        for (address, refusal) in std::mem::take(&mut self.refused) {
            let ip = address.net.addr();
            if self.vips.get(&refusal.vip).is_some_and(|vip| vip.addresses.contains(&address)) {
                self.refused.insert(address, refusal);
            } else if self.held.keys().all(|held| held.net.addr() != ip) {
                self.removed.insert(ip, now);
                self.unenforced.remove(&ip);
            }
        }
    }

    /// Reports a failed attempt, unless the VIP's interface is missing or down. That is a fault of its own, which ends with its cause.
    pub(crate) fn report_failure(&mut self, id: VipId) {
        if self.faults().all(|(faulty, _)| faulty != id) {
            self.outcomes.push(Outcome::AcquireFailed(id));
        }
    }

    pub(crate) fn is_acquired(&self, id: VipId) -> bool {
        self.vips.get(&id).is_some_and(|vip| vip.state == VipState::Acquired)
    }

    /// Whether the kernel has an address of an acquired VIP, or this node yields all of them.
    pub(crate) fn is_serving(&self, id: VipId) -> bool {
        let has_address = self.present(id).next().is_some();
        let needs_none = self.missing(id).next().is_none();
        self.is_acquired(id) && (has_address || needs_none)
    }

    /// The addresses that this node needs, and that the kernel has refused.
    pub(crate) fn refused(&self) -> impl Iterator<Item = (VipId, IpAddr)> {
        let configured =
            self.vips.iter().flat_map(|(id, vip)| vip.addresses.iter().map(move |address| (*id, address)));
        let refused =
            configured.filter(|(_, address)| self.refused.contains_key(address) && !self.is_yielded(address));
        refused.map(|(id, address)| (id, address.net.addr()))
    }

    /// The VIPs with an IPv6 address whose interface has IPv6 turned off. A standby must know this without trying: each attempt would take
    /// the VIP from an owner that may serve its IPv4 clients.
    pub(crate) fn vips_without_ipv6(&self) -> BTreeSet<VipId> {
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
