//! Keeps the addresses of VIPs on their interfaces while this node owns the VIPs, and at no other time.
//!
//! `VipAddresses` runs on the `takeover` thread. It follows netlink notifications, undoes changes by other programs, and retries failed
//! operations. It reports `Outcome::Released` only once the kernel no longer lists any address of the VIP.
//!
//! - `lease_enforcement` ties each address to its lease in the kernel's filter.
//! - `announcements` tells the neighbours where the addresses are, and detects address conflicts.
//! - `presence` knows which addresses the kernel has refused, and so whether a VIP is served.
//! - `local_node` configures the filter on a director that is also a realserver.
//! - `replacements` changes the prefix length, the interface or the order of addresses that are in use.

mod announcements;
mod lease_enforcement;
mod local_node;
mod presence;
mod replacements;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use config::Interface;
use failover::{BootTime, VipFault, VipId};
use kernel::InterfaceAddress;
use kernel::lease_filter::Lease;
use kernel::neighbour::watch::AddressWatch;
use kernel::rtnetlink::{Error, Link};
use support::format::error_text;

use super::interfaces::Interfaces;
use crate::os::now;
use crate::report::ClusterEvent;

use local_node::LocalNode;
use presence::Refusal;

/// How soon the removal of an address is retried. It is short because another node may be waiting for it.
const REMOVE_RETRY: Duration = Duration::from_millis(20);
/// How long the former owner drops the packets that neighbours still send it for a released VIP. Forwarding them could cause a routing
/// loop, since the next owner also forwards them until it has the address.
const DROP_AFTER_RELEASE: Duration = Duration::from_secs(1);
/// How soon failed operations on VIP addresses, other than removals, are retried.
const RETRY: Duration = Duration::from_millis(200);

/// The result of [`VipAddresses::acquire`] or [`VipAddresses::release`], for the failover core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The kernel lists no address of the VIP any more.
    Released(VipId),
    /// Whether the kernel has at least one address of the VIP.
    Serving(VipId, bool),
    /// An attempt to add the addresses of the VIP has failed, at least for one of them.
    AcquireFailed(VipId),
}

impl Outcome {
    pub(crate) const fn vip(self) -> VipId {
        match self {
            Self::Released(vip) | Self::Serving(vip, _) | Self::AcquireFailed(vip) => vip,
        }
    }
}

/// The result of [`VipAddresses::acquire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acquisition {
    /// The VIP is acquired now, or has got further addresses.
    Added,
    Unchanged,
    /// The kernel has refused all addresses, so the VIP is not acquired.
    Refused,
    /// The lease had ended before or during the additions.
    WithoutLease,
}

/// Whether [`VipAddresses::update`] has read the links again because they changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkChange {
    Unchanged,
    Changed,
}

pub(crate) struct VipAddresses<I> {
    interfaces: I,
    watch: AddressWatch,
    /// The addresses acquired since the sockets were last read. Their former owner's last announcement can still be queued.
    just_added: BTreeSet<IpAddr>,
    /// All addresses of this machine. Neighbour solicitations need a link-local address as their source.
    own_addresses: BTreeSet<InterfaceAddress>,
    was_read: bool,
    links: BTreeMap<Interface, Link>,
    /// The network interfaces have changed, but reading them failed.
    links_outdated: bool,
    vips: BTreeMap<VipId, Vip>,
    /// The configured addresses that another director has as part of another VIP.
    yielded: BTreeSet<IpAddr>,
    /// The addresses that this node has added and for which VIP. An address stays here until the kernel does not
    /// list it any more: until then this node answers for it, even if removing it seemed to succeed.
    held: BTreeMap<InterfaceAddress, VipId>,
    /// The held addresses whose entries in the kernel must be replaced, usually because these have a former prefix length.
    outdated: BTreeSet<InterfaceAddress>,
    /// The acquired VIPs whose addresses stay on a former interface until this node has tried the configured interface.
    changing_interface: BTreeSet<VipId>,
    /// The addresses that were removed a moment ago, and until when the kernel drops packets for them.
    removed: BTreeMap<IpAddr, BootTime>,
    /// When to compare the VIP addresses that this node has added with those on the interfaces, even if the kernel notifies of no change.
    next_check: Option<BootTime>,
    /// The last error for each address, so that a retry reports only other errors.
    failures: BTreeMap<InterfaceAddress, String>,
    /// The addresses that this node needs, but has failed to add or to restore.
    refused: BTreeMap<InterfaceAddress, Refusal>,
    /// The addresses whose leases the kernel does not enforce, each with the reason.
    unenforced: BTreeMap<IpAddr, String>,
    /// The held addresses that have a lifetime, since the kernel does not enforce their leases.
    expiring: BTreeSet<IpAddr>,
    deadtime: Duration,
    next_renewal: BootTime,
    local_node: LocalNode,
    outcomes: Vec<Outcome>,
    events: Vec<ClusterEvent>,
}

#[derive(Debug, Default)]
struct Vip {
    /// The VIP's configured addresses. Empty if a reload removed the VIP.
    addresses: Vec<InterfaceAddress>,
    state: VipState,
    /// The lease that allows this node to have the VIP's addresses.
    lease: Option<Lease>,
    /// The number of announcements since the VIP was acquired.
    announcements: u64,
}

impl Vip {
    /// Whether this node has a valid lease on the VIP now.
    fn has_lease(&self) -> bool {
        self.lease.is_some_and(|lease| now() < lease.end())
    }

    /// The lease of the previous process, if the addresses that are `present` with any prefix length share a lease that is still valid.
    /// The previous process can have yielded the other addresses, or have failed to add them.
    fn resumable_lease(
        &self,
        leases: &BTreeMap<IpAddr, Lease>,
        present: &BTreeSet<InterfaceAddress>,
    ) -> Option<Lease> {
        let mut addresses = self.addresses.iter().filter(|address| address.is_in_with_any_prefix(present));
        let lease = leases.get(&addresses.next()?.net.addr())?;
        let is_shared = addresses.all(|address| leases.get(&address.net.addr()) == Some(lease));
        (is_shared && now() < lease.end()).then_some(*lease)
    }

    fn is_complete(&self, present: &BTreeSet<InterfaceAddress>) -> bool {
        self.addresses.iter().all(|address| address.is_in_with_any_prefix(present))
    }

    /// Whether this node should have the address.
    fn needs(&self, address: &InterfaceAddress) -> bool {
        self.state == VipState::Acquired && self.addresses.contains(address)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum VipState {
    #[default]
    Released,
    Acquired,
    /// The VIP is being released, and some addresses may still be on their interfaces.
    Releasing,
}

impl<I: Interfaces> VipAddresses<I> {
    /// Resumes the VIPs that a previous process had and whose leases are still valid. Removes the addresses of all others.
    pub(crate) fn new(
        interfaces: I,
        vips: &[(VipId, Vec<InterfaceAddress>)],
        realservers: BTreeSet<IpAddr>,
        deadtime: Duration,
    ) -> Result<Self, Error> {
        let mut this = Self {
            interfaces,
            watch: AddressWatch::in_cluster(),
            just_added: BTreeSet::new(),
            own_addresses: BTreeSet::new(),
            was_read: false,
            links: BTreeMap::new(),
            links_outdated: false,
            vips: BTreeMap::new(),
            yielded: BTreeSet::new(),
            held: BTreeMap::new(),
            outdated: BTreeSet::new(),
            changing_interface: BTreeSet::new(),
            removed: BTreeMap::new(),
            next_check: None,
            failures: BTreeMap::new(),
            refused: BTreeMap::new(),
            unenforced: BTreeMap::new(),
            expiring: BTreeSet::new(),
            deadtime,
            next_renewal: BootTime::default(),
            local_node: LocalNode::default(),
            outcomes: Vec::new(),
            events: Vec::new(),
        };
        this.links = this.interfaces.links()?;
        this.configure(vips);
        this.set_realservers(realservers);

        let kernel = this.interfaces.read()?;
        this.local_node.follow(&kernel);
        this.resume(&kernel.addresses);
        for address in this.unowned(kernel.addresses) {
            this.interfaces.remove(&address)?;
            this.events.push(ClusterEvent::AddressRemoved(address));
        }
        this.remove_unused_leases();
        Ok(this)
    }

    /// Resumes each VIP whose addresses are under one lease that is still valid, and that no other VIP has.
    fn resume(&mut self, present: &BTreeSet<InterfaceAddress>) {
        // If the previous process's leases cannot be read from the kernel, none is resumed.
        let leases = self.interfaces.leased_addresses().unwrap_or_default();
        let mut resumed_leases = Vec::new();
        let claims: Vec<Lease> =
            self.vips.values().filter_map(|vip| vip.resumable_lease(&leases, present)).collect();
        for (id, vip) in &mut self.vips {
            let Some(lease) = vip.resumable_lease(&leases, present) else { continue };
            // If the file has moved an address to another VIP, only a VIP that has all its addresses can claim the lease.
            let is_disputed = claims.iter().filter(|claim| **claim == lease).count() > 1;
            if resumed_leases.contains(&lease) || (is_disputed && !vip.is_complete(present)) {
                continue;
            }
            resumed_leases.push(lease);
            vip.state = VipState::Acquired;
            vip.lease = Some(lease);
            for address in vip.addresses.iter().filter(|address| address.is_in_with_any_prefix(present)) {
                self.held.insert(address.clone(), *id);
                if !present.contains(address) {
                    self.outdated.insert(address.clone());
                }
            }
        }

        self.begin_restrictions(now());
        self.announce(None, now());
        self.repair_enforcement();
        self.doubt_lifetimes();
    }

    /// The acquired VIPs with their leases.
    pub(crate) fn leases(&self) -> Vec<(VipId, Lease)> {
        self.acquired().filter_map(|id| Some((id, self.vips.get(&id)?.lease?))).collect()
    }

    /// Applies a reloaded configuration. The next [`update`](Self::update) removes addresses that are not
    /// configured any more. New addresses of an acquired VIP are [`missing`](Self::missing) until it is acquired
    /// again.
    pub(crate) fn configure(&mut self, vips: &[(VipId, Vec<InterfaceAddress>)]) {
        for vip in self.vips.values_mut() {
            vip.addresses.clear();
        }
        for (id, addresses) in vips {
            self.vips.entry(*id).or_default().addresses.clone_from(addresses);
        }

        // A VIP that still has no addresses is not configured any more.
        let acquired = self.vips.values_mut().filter(|vip| vip.state == VipState::Acquired);
        for vip in acquired.filter(|vip| vip.addresses.is_empty()) {
            vip.state = VipState::Releasing;
        }
        self.keep_configured_addresses();
        self.forget_unconfigured_refusals(now());
        self.watch_addresses(now());
        // A time in the past makes the check due at once.
        self.next_check = Some(BootTime::default());
    }

    /// Takes effect with the next [`update`](Self::update) after [`configure`](Self::configure).
    pub(crate) fn set_yielded(&mut self, yielded: BTreeSet<IpAddr>) {
        self.yielded = yielded;
    }

    fn is_yielded(&self, address: &InterfaceAddress) -> bool {
        self.yielded.contains(&address.net.addr())
    }

    /// Sets the realserver addresses, by which this director recognises that it is a realserver itself. Takes effect with the next
    /// [`update`](Self::update) after [`configure`](Self::configure).
    pub(crate) fn set_realservers(&mut self, realservers: BTreeSet<IpAddr>) {
        self.local_node.realservers = realservers;
    }

    pub(crate) fn set_lease(&mut self, id: VipId, lease: Lease) {
        if let Some(vip) = self.vips.get_mut(&id) {
            vip.lease = Some(lease);
        }
    }

    /// The lease on a VIP, if this node has it now.
    fn valid_lease(&self, id: VipId) -> Option<Lease> {
        self.vips.get(&id).filter(|vip| vip.has_lease())?.lease
    }

    /// Adds the missing addresses of a VIP if this node has the lease. The addresses that the kernel refuses stay [missing](Self::missing).
    pub(crate) fn acquire(&mut self, id: VipId, now: BootTime) -> Acquisition {
        self.acquire_addresses(id, self.missing(id).cloned().collect(), now)
    }

    fn acquire_addresses(
        &mut self,
        id: VipId,
        addresses: Vec<InterfaceAddress>,
        now: BootTime,
    ) -> Acquisition {
        let Some(lease) = self.valid_lease(id) else { return Acquisition::WithoutLease };
        let Some(vip) = self.vips.get_mut(&id) else { return Acquisition::Unchanged };

        let was_acquired = vip.state == VipState::Acquired;
        vip.state = VipState::Acquired;
        if !was_acquired {
            vip.announcements = 0;
            self.local_node.restrict(id);
        }

        let is_replacement = self.leave_former_interface(id, now);
        let mut has_added = false;
        let mut has_failed = false;
        for address in addresses {
            if self.valid_lease(id).is_none() {
                self.release(id, now);
                return Acquisition::WithoutLease;
            }
            if is_replacement {
                self.outdated.insert(address.clone());
            }
            let added = self.add(&address, lease);
            if self.check_addition(id, &address, added) {
                // If a reload changed the prefix length, removing the old address would remove the new one as well.
                self.held.retain(|held, _| !held.is_same_address(&address));
                self.just_added.insert(address.net.addr());
                self.held.insert(address, id);
                has_added = true;
            } else {
                has_failed = true;
            }
        }

        // The lease can expire between the first check and the last addition, for example if the machine was suspended.
        // Then another node may own the VIP, so the addresses must not stay.
        if self.valid_lease(id).is_none() {
            self.release(id, now);
            return Acquisition::WithoutLease;
        }
        if has_failed {
            self.report_failure(id);
        }
        if was_acquired && !has_added {
            return Acquisition::Unchanged;
        }
        if has_failed && !has_added {
            self.vips.entry(id).and_modify(|vip| vip.state = VipState::Released);
            // The check removes an address that the kernel has in spite of the error, or that an unfinished release has left.
            self.check_by(now);
            return Acquisition::Refused;
        }
        self.announce(Some(id), now);
        self.transmit(now);
        Acquisition::Added
    }

    /// Removes the addresses of a VIP. [`Outcome::Released`] follows once the kernel does not list them any more.
    pub(crate) fn release(&mut self, id: VipId, now: BootTime) {
        let Some(vip) = self.vips.get_mut(&id) else {
            self.outcomes.push(Outcome::Released(id));
            return;
        };
        vip.state = VipState::Releasing;
        self.changing_interface.remove(&id);
        // Also remove the addresses that could not be added: the kernel may have them nevertheless.
        for address in &vip.addresses {
            self.held.entry(address.clone()).or_insert(id);
            self.refused.remove(address);
        }
        // If removing the addresses fails, `update` retries it and returns the error.
        let _ = self.remove_released(now);
    }

    /// Removes the held addresses that no acquired VIP needs, and reads the interfaces to see which are really gone.
    fn remove_released(&mut self, now: BootTime) -> Result<(), Error> {
        self.watch_addresses(now);
        let released = self.held.iter().filter(|(address, id)| !self.is_needed(**id, address));
        let released: Vec<InterfaceAddress> = released.map(|(address, _)| address.clone()).collect();
        for address in &released {
            let removed = self.interfaces.remove(address);
            self.check_result(address, removed);
        }
        if !released.is_empty() {
            self.confirm_removals(&released, now)?;
        }
        self.finish_releases();
        Ok(())
    }

    /// Stops holding the `released` addresses that the kernel no longer lists, and schedules a retry for the others.
    fn confirm_removals(&mut self, released: &[InterfaceAddress], now: BootTime) -> Result<(), Error> {
        let present = match self.interfaces.read() {
            Ok(kernel) => kernel.addresses,
            Err(error) => {
                self.check_by(now + REMOVE_RETRY);
                return Err(error);
            }
        };
        for address in released {
            if address.is_in_with_any_prefix(&present) {
                self.check_by(now + REMOVE_RETRY);
            } else {
                self.held.remove(address);
            }
        }

        for ip in released.iter().map(|address| address.net.addr()) {
            if !self.held.keys().any(|held| held.net.addr() == ip) {
                self.removed.insert(ip, now + DROP_AFTER_RELEASE);
                self.unenforced.remove(&ip);
                self.expiring.remove(&ip);
            }
        }
        Ok(())
    }

    /// Reports the VIPs whose last address is gone, and forgets the released VIPs that are not configured any more.
    fn finish_releases(&mut self) {
        for (id, vip) in &mut self.vips {
            if vip.state == VipState::Releasing && !self.held.values().any(|holder| holder == id) {
                vip.state = VipState::Released;
                self.outcomes.push(Outcome::Released(*id));
            }
        }
        self.vips.retain(|_, vip| vip.state != VipState::Released || !vip.addresses.is_empty());
    }

    /// Does what is due: retries failed operations, undoes changes that other programs made, and sends announcements.
    pub(crate) fn update(&mut self, now: BootTime) -> Result<LinkChange, Error> {
        let links_changed = self.process_changes(now);
        if links_changed.is_err() {
            self.check_by(now + RETRY);
        }
        self.remove_leases(now);
        self.lift_restrictions(now);
        self.renew_lifetimes(now);
        self.transmit(now);
        links_changed
    }

    /// Repairs addresses and lease filters if the interfaces have changed, or if a scheduled check is due.
    fn process_changes(&mut self, now: BootTime) -> Result<LinkChange, Error> {
        let is_due = self.next_check.is_some_and(|at| at <= now);
        if is_due {
            self.next_check = None;
        }
        let changes = match self.interfaces.changes() {
            Ok(changes) => changes,
            Err(error) => {
                self.links_outdated = true;
                return Err(error);
            }
        };
        self.links_outdated |= changes.links;

        if is_due {
            self.remove_released(now)?;
            self.replace_outdated(now);
        }
        let read_links = changes.links || (is_due && self.links_outdated);
        if read_links {
            self.links = self.interfaces.links()?;
            self.watch_addresses(now);
        }
        if is_due || changes.addresses {
            self.repair(now)?;
        }
        if is_due || changes.filters || read_links {
            self.repair_enforcement();
        }

        // Clear `links_outdated` last, since the caller does not learn of new interfaces if anything above fails.
        if read_links {
            self.links_outdated = false;
        }
        Ok(if read_links { LinkChange::Changed } else { LinkChange::Unchanged })
    }

    /// Restores VIP addresses that another program removed, and removes VIP addresses that it added.
    fn repair(&mut self, now: BootTime) -> Result<(), Error> {
        let kernel = self.interfaces.read()?;
        self.local_node.follow(&kernel);
        self.update_served_addresses();
        self.repair_order(&kernel, now);
        let present = kernel.addresses;
        self.own_addresses.clone_from(&present);
        self.was_read = true;

        let mut failed = BTreeSet::new();
        let is_lost = |(address, id): &(&InterfaceAddress, &VipId)| {
            self.is_needed(**id, address) && !address.is_in(&present)
        };
        let lost = self.held.iter().filter(is_lost).map(|(address, id)| (address.clone(), *id));
        for (address, id) in lost.collect::<Vec<_>>() {
            let Some(lease) = self.valid_lease(id) else {
                self.check_by(now + RETRY);
                continue;
            };
            let added = self.add(&address, lease);
            if self.check_result(&address, added) {
                self.events.push(ClusterEvent::AddressRestored(address));
                self.announce(Some(id), now);
                continue;
            }
            if address.is_in_with_any_prefix(&present) {
                // Clients still reach the address, which only has its former prefix length.
                self.check_by(now + RETRY);
            } else {
                self.lose(id, address);
                failed.insert(id);
            }
        }
        for id in failed {
            self.report_failure(id);
        }

        for address in self.unowned(present) {
            let removed = self.interfaces.remove(&address);
            if self.check_result(&address, removed) {
                self.events.push(ClusterEvent::AddressRemoved(address));
            } else {
                self.check_by(now + REMOVE_RETRY);
            }
        }
        Ok(())
    }

    /// The addresses of released VIPs among those that are present, on any interface and with any prefix length.
    fn unowned(&self, present: BTreeSet<InterfaceAddress>) -> Vec<InterfaceAddress> {
        let released = self.vips.values().filter(|vip| vip.state == VipState::Released);
        let released: BTreeSet<IpAddr> =
            released.flat_map(|vip| &vip.addresses).map(|address| address.net.addr()).collect();
        let is_unowned = |address: &InterfaceAddress| {
            // A realserver in direct routing has the addresses on a loopback interface, which does not answer ARP.
            let loopback = self.links.get(&address.interface).is_some_and(|link| link.loopback);
            // Skip the addresses that this node has added itself: `remove_released` removes those.
            released.contains(&address.net.addr()) && !loopback && !self.held.contains_key(address)
        };
        present.into_iter().filter(is_unowned).collect()
    }

    /// Schedules a check of all VIP addresses, at `at` or earlier.
    fn check_by(&mut self, at: BootTime) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
    }

    /// Returns whether adding or removing an address succeeded. Reports an error unless it repeats the last error for the address.
    fn check_result(&mut self, address: &InterfaceAddress, result: Result<(), Error>) -> bool {
        let Err(error) = result else {
            self.failures.remove(address);
            return true;
        };
        let error = error_text(&error);
        let previous = self.failures.insert(address.clone(), error.clone());
        if previous.as_ref() != Some(&error) {
            self.events.push(ClusterEvent::InterfaceError(error));
        }
        false
    }

    /// The VIPs whose interfaces are missing or have no carrier.
    pub(crate) fn faults(&self) -> impl Iterator<Item = (VipId, VipFault)> {
        self.vips.iter().filter_map(|(id, vip)| match self.links.get(&vip.addresses.first()?.interface) {
            None => Some((*id, VipFault::NoInterface)),
            Some(link) if !link.carrier => Some((*id, VipFault::LinkDown)),
            Some(_) => None,
        })
    }

    /// The interface of each configured VIP.
    pub(crate) fn vip_interfaces(&self) -> impl Iterator<Item = (VipId, &Interface)> {
        self.vips.iter().filter_map(|(id, vip)| Some((*id, &vip.addresses.first()?.interface)))
    }

    /// All addresses of this machine.
    pub(crate) const fn own_addresses(&self) -> &BTreeSet<InterfaceAddress> {
        &self.own_addresses
    }

    /// Whether [`own_addresses`](Self::own_addresses) were read again since the last call.
    pub(crate) fn take_read(&mut self) -> bool {
        std::mem::take(&mut self.was_read)
    }

    pub(crate) fn default_gateways(&mut self) -> Vec<(Interface, IpAddr)> {
        let mut gateways = Vec::new();
        for (index, gateway) in self.interfaces.default_gateways() {
            if let Some((name, _)) = self.links.iter().find(|(_, link)| link.index == index) {
                gateways.push((name.clone(), gateway));
            }
        }
        gateways
    }

    pub(crate) fn acquired(&self) -> impl Iterator<Item = VipId> {
        self.vips.iter().filter(|(_, vip)| vip.state == VipState::Acquired).map(|(id, _)| *id)
    }

    /// Whether this VIP is acquired and uses the address, and this node does not yield the address.
    fn is_needed(&self, id: VipId, address: &InterfaceAddress) -> bool {
        let is_configured = self.vips.get(&id).is_some_and(|vip| vip.needs(address));
        (is_configured || self.awaits_other_interface(id, address)) && !self.is_yielded(address)
    }

    /// The addresses of an acquired VIP that are on this node.
    pub(crate) fn present(&self, id: VipId) -> impl Iterator<Item = &InterfaceAddress> {
        let held = self.held.iter();
        held.filter(move |(address, holder)| **holder == id && self.is_needed(id, address))
            .map(|(address, _)| address)
    }

    /// The addresses of a VIP that this node has neither added nor yielded.
    pub(crate) fn missing(&self, id: VipId) -> impl Iterator<Item = &InterfaceAddress> {
        let addresses = self.vips.get(&id).map_or_default(|vip| &vip.addresses[..]);
        addresses
            .iter()
            .filter(move |address| self.held.get(address) != Some(&id) && !self.is_yielded(address))
    }

    /// The interfaces of all VIPs.
    pub(crate) fn interfaces(&self) -> BTreeSet<Interface> {
        self.vips.values().flat_map(|vip| &vip.addresses).map(|address| address.interface.clone()).collect()
    }

    pub(crate) const fn links(&self) -> &BTreeMap<Interface, Link> {
        &self.links
    }

    pub(crate) fn take_outcomes(&mut self) -> Vec<Outcome> {
        std::mem::take(&mut self.outcomes)
    }

    pub(crate) fn take_events(&mut self) -> Vec<ClusterEvent> {
        std::mem::take(&mut self.events)
    }

    /// The next timer deadline for the VIP addresses, by which [`update`](Self::update) must be called.
    pub(crate) fn poll_timeout(&self) -> Option<BootTime> {
        let renewal = self.has_lifetimes().then_some(self.next_renewal);
        let removed = self.removed.values().min().copied();
        let announcement = self.watch.poll_timeout();
        let timeouts = [
            self.next_check,
            renewal,
            removed,
            announcement,
            self.local_node.poll_timeout(),
            self.interfaces.next_poll(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// The file descriptors that become readable when addresses or links have changed.
    pub(crate) fn fds(&self) -> impl Iterator<Item = &dyn AsFd> {
        let notices: &dyn AsFd = &self.interfaces;
        self.interfaces.arp_fd().into_iter().chain([notices])
    }

    /// Lets the kernel forward packets again for VIP addresses that were removed long enough ago.
    fn remove_leases(&mut self, now: BootTime) {
        let due = self.removed.iter().filter(|(_, at)| **at <= now).map(|(ip, _)| *ip);
        for ip in due.collect::<Vec<_>>() {
            self.removed.remove(&ip);
            self.interfaces.remove_lease(ip);
        }
    }

    /// Removes the addresses at shutdown, except those of the `staying` VIPs and of unmanaged VIPs. Returns all VIPs that stay.
    pub(crate) fn clear(&mut self, mut staying: BTreeSet<VipId>) -> BTreeSet<VipId> {
        // A downgrade can just have removed the pins of filters that must outlive this process.
        self.repair_enforcement();

        let is_unmanaged = |vip: &Vip| vip.lease.is_some_and(|lease| lease.end() == BootTime::MAX);
        let is_restart = self.vips.iter().any(|(id, vip)| staying.contains(id) && !is_unmanaged(vip));
        staying.extend(self.vips.iter().filter(|(_, vip)| is_unmanaged(vip)).map(|(id, _)| *id));

        let configured =
            self.vips.iter().flat_map(|(id, vip)| vip.addresses.iter().map(move |address| (address, id)));
        let leaving = configured.chain(&self.held).filter(|(_, id)| !staying.contains(id));
        let addresses: BTreeSet<_> = leaving.map(|(address, _)| address.clone()).collect();
        for address in addresses {
            match self.interfaces.remove(&address) {
                // The packets of a recently released address must still be dropped, so its lease stays for now.
                Ok(()) if self.removed.contains_key(&address.net.addr()) => {}
                Ok(()) => self.interfaces.remove_lease(address.net.addr()),
                Err(error) => tracing::error!(error = error_text(&error), "an address of a VIP stays"),
            }
        }

        // Wait until the kernel may forward the packets of released VIPs again. A restart cannot wait, since the next process must start
        // before the leases end. That process also removes unused entries from the filter.
        if !is_restart && let Some(&end) = self.removed.values().max() {
            thread::sleep(end.since(now()));
            self.remove_leases(end);
        }
        // The empty set detaches the filters that were only prepared for a takeover.
        self.interfaces.prepare_lease_filter(&BTreeSet::new());
        staying
    }
}
