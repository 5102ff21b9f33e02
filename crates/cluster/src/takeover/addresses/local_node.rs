//! Lets a director also be a realserver (a local node, in LVS terms) for VIPs that another director owns.
//!
//! `reconcile` adds such a VIP to `lo`. This module sees the address there and tells the lease filter. Without a valid lease, the filter
//! then tags the VIP's packets with a priority instead of dropping them, and the rules of `kernel::nat` lead tagged packets past IPVS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use config::Interface;
use failover::{BootTime, VipId};
use kernel::lease_filter::{self, Served};
use kernel::{InterfaceAddress, KernelState};
use support::format::error_text;

use super::{VipAddresses, VipState};
use crate::report::ClusterEvent;
use crate::takeover::interfaces::Interfaces;

/// How long after a move neighbours may still send packets to the former owner. The new owner announces the VIP again after 3 s.
const RESTRICTION: Duration = Duration::from_secs(4);
/// How long after a boot a VIP's owner can be unknown, as a multiple of `deadtime`. A longer silence has another cause.
const BOOT_RESTRICTION: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct LocalNode {
    /// The addresses of all realservers.
    pub(super) realservers: BTreeSet<IpAddr>,
    /// The VIPs that are placed on other nodes.
    elsewhere: BTreeSet<VipId>,
    on_loopback: BTreeSet<IpAddr>,
    /// The interfaces that have ever had a realserver's address. A realserver removed from the configuration may still be draining.
    interfaces: BTreeSet<Interface>,
    /// The VIPs that this node has owned, each with the time until which this node, as a realserver, accepts the VIP's packets only from
    /// its owner.
    restricted: BTreeMap<VipId, Option<BootTime>>,
    /// The VIPs that this machine may have owned before its boot, each with the latest end of its restriction. Peers refuse a new boot
    /// until they can move its VIPs, so the restriction ends as soon as the DC has placed the VIP elsewhere.
    after_boot: BTreeMap<VipId, BootTime>,
    error: Option<String>,
}

impl LocalNode {
    pub(super) fn follow(&mut self, kernel: &KernelState) {
        self.on_loopback = kernel.on_loopback().collect();
        for address in &kernel.addresses {
            if self.realservers.contains(&address.net.addr()) {
                self.interfaces.insert(address.interface.clone());
            }
        }
    }

    /// Records that this node, as a realserver, accepts a VIP's packets only from the VIP's owner. The eBPF filter starts this restriction
    /// with each lease.
    pub(super) fn restrict(&mut self, vip: VipId) {
        self.restricted.insert(vip, None);
        self.after_boot.remove(&vip);
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        self.restricted.values().flatten().chain(self.after_boot.values()).min().copied()
    }
}

impl<I: Interfaces> VipAddresses<I> {
    /// Assumes at the start that this node has just owned each VIP. The filter continues the restrictions of the previous process, but
    /// those of an earlier boot are lost, together with the addresses on `lo`.
    pub(super) fn begin_restrictions(&mut self, now: BootTime) {
        for (id, vip) in &self.vips {
            self.local_node.restrict(*id);
            let is_on_loopback =
                |address: &InterfaceAddress| self.local_node.on_loopback.contains(&address.net.addr());
            if vip.state == VipState::Released && !vip.addresses.iter().any(is_on_loopback) {
                self.local_node.after_boot.insert(*id, now + self.deadtime * BOOT_RESTRICTION);
            }
        }
    }

    pub(crate) fn set_elsewhere(&mut self, vips: BTreeSet<VipId>) {
        self.local_node.elsewhere = vips;
    }

    /// Tells the lease filter which VIP addresses this machine serves as a realserver, and on which interfaces.
    pub(super) fn update_served_addresses(&mut self) {
        let ethernet_index =
            |name: &Interface| Some(self.links.get(name).filter(|link| link.mac.is_some())?.index);
        let configured = self.vips.values().flat_map(|vip| &vip.addresses);
        let served = configured.filter(|address| self.local_node.on_loopback.contains(&address.net.addr()));
        let addresses: BTreeMap<_, _> = served
            .filter_map(|address| Some((address.net.addr(), ethernet_index(&address.interface)?)))
            .collect();

        let mut interfaces: BTreeSet<_> = addresses.values().copied().collect();
        if !addresses.is_empty() {
            interfaces.extend(self.local_node.interfaces.iter().filter_map(ethernet_index));
        }

        let booted_vips = self.local_node.after_boot.keys().filter_map(|id| self.vips.get(id));
        let after_boot =
            booted_vips.flat_map(|vip| &vip.addresses).map(|address| address.net.addr()).collect();
        let result = self.interfaces.serve(Served { addresses, interfaces, after_boot });
        self.report_serving(result);
    }

    /// Accepts a VIP's packets from all hosts again, not only from its owner, once it has been on another node for long enough. Nobody
    /// forwards packets of a VIP without an owner.
    pub(super) fn lift_restrictions(&mut self, now: BootTime) {
        let LocalNode { restricted, after_boot, elsewhere, .. } = &mut self.local_node;
        after_boot.retain(|id, _| self.vips.contains_key(id));
        restricted.retain(|id, _| self.vips.contains_key(id));
        let mut addresses = Vec::new();
        for (id, vip) in &self.vips {
            if after_boot.get(id).is_some_and(|end| *end <= now || elsewhere.contains(id)) {
                after_boot.remove(id);
                addresses.extend(vip.addresses.iter().map(|address| address.net.addr()));
            }

            let Some(end) = restricted.get_mut(id) else { continue };
            let has_moved = vip.state == VipState::Released && elsewhere.contains(id);
            if !has_moved {
                *end = None;
                continue;
            }
            let deadline = *end.get_or_insert(now + RESTRICTION);
            if deadline <= now {
                restricted.remove(id);
                addresses.extend(vip.addresses.iter().map(|address| address.net.addr()));
            }
        }

        for address in addresses {
            let result = self.interfaces.accept_from_all(address);
            self.report_serving(result);
        }
    }

    fn report_serving(&mut self, result: Result<(), lease_filter::Error>) {
        let error =
            result.err().map(|error| format!("this director cannot be a realserver: {}", error_text(&error)));
        if error != self.local_node.error {
            if let Some(error) = &error {
                self.events.push(ClusterEvent::InterfaceError(error.clone()));
            }
            self.local_node.error = error;
        }
    }
}
