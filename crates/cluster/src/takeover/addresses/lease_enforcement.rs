//! Makes the kernel enforce the leases on addresses. If it cannot, limits the lifetimes of the addresses instead.

use std::net::IpAddr;
use std::slice;
use std::time::Duration;

use failover::{BootTime, VipId};
use kernel::InterfaceAddress;
use kernel::address::FOREVER;
use kernel::lease_filter::Lease;
use kernel::rtnetlink::Error;
use support::format::error_text;

use super::VipAddresses;
use crate::leases::{MIN_LIFETIME_DEADTIME, not_enforced_text};
use crate::os;
use crate::report::ClusterEvent;
use crate::takeover::interfaces::Interfaces;

/// The kernel removes an address up to this long after its lifetime: `check_lifetime` in `net/ipv4/devinet.c`.
const LIFETIME_DELAY: Duration = Duration::from_millis(1250);

impl<I: Interfaces> VipAddresses<I> {
    /// Adds a VIP address to its interface, and ties it to the VIP's lease.
    pub(super) fn add(&mut self, address: &InterfaceAddress, lease: Lease) -> Result<(), Error> {
        self.removed.remove(&address.net.addr());
        self.enforce(address, lease);
        self.set_lifetime(address, lease)
    }

    /// If the kernel does not enforce a lease, it at least removes the address before the lease ends.
    fn needs_lifetime(&self, ip: IpAddr) -> bool {
        let is_enforced = self.interfaces.enforces_leases() && !self.unenforced.contains_key(&ip);
        !is_enforced && self.deadtime >= MIN_LIFETIME_DEADTIME
    }

    /// Whether any address has a lifetime, or is about to get one.
    pub(super) fn has_lifetimes(&self) -> bool {
        !self.expiring.is_empty() || self.unenforced.keys().any(|ip| self.needs_lifetime(*ip))
    }

    /// Lets the next renewal remove any lifetimes that the previous process has given to addresses whose leases are enforced now.
    pub(super) fn doubt_lifetimes(&mut self) {
        if self.deadtime >= MIN_LIFETIME_DEADTIME {
            let held = self.held.keys().map(|address| address.net.addr());
            self.expiring = held.filter(|ip| !self.needs_lifetime(*ip)).collect();
        }
    }

    /// Also adds the address if it is missing.
    fn set_lifetime(&mut self, address: &InterfaceAddress, lease: Lease) -> Result<(), Error> {
        let ip = address.net.addr();
        if !self.needs_lifetime(ip) {
            self.write(address, lease, || FOREVER)?;
            self.expiring.remove(&ip);
            return Ok(());
        }

        // A permanent IPv6 address would give its new lifetime to the route of its network. So would an address with `FOREVER`.
        if ip.is_ipv6() && self.held.contains_key(address) && !self.expiring.contains(&ip) {
            self.outdated.insert(address.clone());
        }
        let seconds = || {
            let lifetime = lease.end().since(os::now()).saturating_sub(LIFETIME_DELAY);
            u32::try_from(lifetime.as_secs().max(1)).unwrap_or(FOREVER - 1)
        };
        self.write(address, lease, seconds)?;
        self.expiring.insert(ip);
        Ok(())
    }

    fn write(
        &mut self,
        address: &InterfaceAddress,
        lease: Lease,
        lifetime: impl Fn() -> u32,
    ) -> Result<(), Error> {
        if !self.outdated.contains(address) {
            return self.interfaces.add(address, lifetime());
        }
        let while_leased = || (os::now() < lease.end()).then(&lifetime);
        self.interfaces.replace(address, while_leased)?;
        self.outdated.remove(address);
        Ok(())
    }

    pub(super) fn renew_lifetimes(&mut self, now: BootTime) {
        if now < self.next_renewal || !self.has_lifetimes() {
            return;
        }
        self.next_renewal = now + self.deadtime / 10;
        for (address, lease) in self.leased() {
            let ip = address.net.addr();
            let is_affected = self.needs_lifetime(ip) || self.expiring.contains(&ip);
            if is_affected && os::now() + LIFETIME_DELAY < lease.end() {
                let renewed = self.set_lifetime(&address, lease);
                self.check_result(&address, renewed);
            }
        }
    }

    /// Takes effect with the next [`update`](Self::update) after [`configure`](Self::configure).
    pub(crate) fn set_tcx(&mut self, tcx: Option<bool>) {
        self.interfaces.set_tcx(tcx);
    }

    /// Makes the kernel drop traffic for an address unless the lease is valid. Otherwise two nodes could answer if this process is
    /// killed or hangs.
    fn enforce(&mut self, address: &InterfaceAddress, lease: Lease) {
        let ip = address.net.addr();
        let Some(link) = self.links.get(&address.interface) else {
            self.unenforced.insert(ip, format!("{}: it does not exist", address.interface));
            return;
        };
        let Err(error) = self.interfaces.enforce_lease(link, ip, lease) else {
            self.unenforced.remove(&ip);
            return;
        };

        let error = format!("{}: {}", address.interface, error_text(&error));
        let error = not_enforced_text(&error, self.deadtime);
        if !self.unenforced.values().any(|reported| *reported == error) {
            self.events.push(ClusterEvent::LeasesNotEnforced(error.clone()));
        }
        self.unenforced.insert(ip, error);
    }

    /// Enforces the leases of all addresses again, since other programs can remove the filters, and a reload can move an address to another
    /// VIP.
    pub(super) fn repair_enforcement(&mut self) {
        if self.interfaces.lost_lease_filters() {
            self.events.push(ClusterEvent::LeaseFilterRestored);
        }

        let on_former_interfaces =
            self.held.iter().filter(|(held, id)| self.awaits_other_interface(**id, held));
        let mut vips: Vec<_> = on_former_interfaces.map(|(held, _)| slice::from_ref(held)).collect();
        vips.extend(self.vips.values().map(|vip| vip.addresses.as_slice()));
        let mut to_prepare = self.interfaces.update_answering(&vips, &self.links);
        for (address, lease) in self.leased() {
            self.enforce(&address, lease);
        }

        // `prepare_lease_filter` can attach the filter, which must know by then which VIP addresses this machine serves as a realserver.
        // Otherwise the filter would drop their packets.
        self.update_served_addresses();
        let vip_interfaces = self.vip_interfaces().filter_map(|(_, name)| self.links.get(name));
        to_prepare.extend(vip_interfaces.filter(|link| link.mac.is_some()).map(|link| link.index));
        self.interfaces.prepare_lease_filter(&to_prepare);
    }

    /// The addresses of acquired VIPs that are on this node, with their leases.
    fn leased(&self) -> Vec<(InterfaceAddress, Lease)> {
        let held = self.held.iter().filter(|(address, id)| self.is_needed(**id, address));
        held.filter_map(|(address, id)| Some((address.clone(), self.vips.get(id)?.lease?))).collect()
    }

    /// Removes the leases and filters of a previous process that this one has not resumed.
    pub(super) fn remove_unused_leases(&mut self) {
        for ip in self.interfaces.leased_addresses().unwrap_or_default().into_keys() {
            if !self.held.keys().any(|held| held.net.addr() == ip) {
                self.interfaces.remove_lease(ip);
            }
        }
        // A further interface can answer ARP for a resumed VIP, and has not received an announcement yet.
        let vip_interfaces = self.interfaces();
        for (name, link) in self.links.iter().filter(|(_, link)| link.mac.is_some()) {
            if self.held.is_empty() || vip_interfaces.contains(name) {
                self.interfaces.remove_lease_filter(link);
            }
        }
    }

    /// Whether the kernel drops all traffic for a VIP when its lease ends.
    pub(crate) fn is_enforced(&self, id: VipId) -> bool {
        let mut held =
            self.held.iter().filter(|(_, holder)| **holder == id).map(|(address, _)| address.net.addr());
        self.interfaces.enforces_leases() && held.all(|ip| !self.unenforced.contains_key(&ip))
    }

    /// Why the kernel does not enforce the lease on an address.
    pub(crate) fn enforcement_error(&self) -> Option<&String> {
        self.unenforced.values().next()
    }
}
