//! Announces the addresses of acquired VIPs, by gratuitous ARP and unsolicited neighbour advertisements.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use failover::VipId;
use failover::packet::PacketError;
use nix::libc;

use super::{VipAddresses, VipState};
use crate::cluster::report::ClusterEvent;
use crate::cluster::takeover::interfaces::Interfaces;
use crate::config::Interface;
use crate::kernel::neighbour::announcement_schedule::frames;
use crate::kernel::{InterfaceAddress, Link, error_text};

/// The time between two announcements of a VIP that stays where it is: entries of switches and neighbours expire.
const REFRESH: Duration = Duration::from_secs(30);
/// The number of announcements that are sent at once, so that many VIPs do not delay heartbeats.
const BATCH: usize = 4;

impl<I: Interfaces> VipAddresses<I> {
    /// Starts to announce the addresses of a VIP that are on this node.
    pub(super) fn announce(&mut self, id: VipId) {
        let now = Instant::now();
        for address in self.present(id).cloned().collect::<Vec<_>>() {
            self.announcements.start(now, address);
        }
        if let Some(vip) = self.vips.get_mut(&id) {
            vip.next_refresh = Some(now + REFRESH);
        }
    }

    pub(in crate::cluster) fn announce_all(&mut self) {
        for id in self.acquired().collect::<Vec<_>>() {
            self.announce(id);
        }
    }

    /// Announces the VIP to which an address belongs.
    pub(in crate::cluster) fn announce_address(&mut self, ip: IpAddr) {
        let has_address = |id: &VipId| self.present(*id).any(|address| address.net.addr() == ip);
        let found = self.acquired().find(has_address);
        if let Some(id) = found {
            self.announce(id);
        }
    }

    /// Announces the VIPs on links that have a carrier now and had none before.
    pub(super) fn announce_on_new_carrier(&mut self, before: &BTreeMap<Interface, Link>) {
        let has_carrier = |links: &BTreeMap<Interface, Link>, on: &Interface| {
            links.get(on).is_some_and(|link| link.carrier)
        };
        let is_new = |address: &InterfaceAddress| {
            has_carrier(&self.links, &address.interface) && !has_carrier(before, &address.interface)
        };
        let vips: Vec<VipId> = self.acquired().filter(|id| self.present(*id).any(is_new)).collect();
        for id in vips {
            self.announce(id);
        }
    }

    /// Announces the VIPs that were not announced for [`REFRESH`].
    pub(super) fn refresh_announcements(&mut self) {
        let now = Instant::now();
        let due: Vec<VipId> = self.refreshes().filter(|(_, at)| *at <= now).map(|(id, _)| id).collect();
        for id in due {
            self.announce(id);
        }
    }

    fn refreshes(&self) -> impl Iterator<Item = (VipId, Instant)> {
        let acquired = self.vips.iter().filter(|(_, vip)| vip.state == VipState::Acquired);
        acquired.filter_map(|(id, vip)| Some((*id, vip.next_refresh?)))
    }

    pub(super) fn next_announcement(&self) -> Option<Instant> {
        self.refreshes().map(|(_, at)| at).chain(self.announcements.poll_timeout()).min()
    }

    pub(super) fn send_announcements(&mut self) {
        let mut announcements = Vec::new();
        for _ in 0..BATCH {
            let Some(address) = self.announcements.poll(Instant::now()) else { break };
            let vip = self.held.get(&address).and_then(|id| self.vips.get_mut(id));
            // The kernel drops announcements without a valid lease as well.
            if let Some(vip) = vip.filter(|vip| vip.state == VipState::Acquired && vip.has_lease())
                && let Some(announcement) = frames(&address, &self.links)
            {
                vip.announcements += 1;
                announcements.push(announcement);
            }
        }
        for (interface, frames) in announcements {
            for frame in frames {
                self.send(interface, &frame);
            }
        }
    }

    /// Sends an Ethernet frame, or reports the error.
    pub(in crate::cluster) fn send(&mut self, interface: u32, frame: &[u8]) {
        match self.interfaces.send(interface, frame) {
            // The kernel dropped the frame. Either a queue is full, and the frame is sent again later, or the lease has just ended.
            Err(PacketError::Send { cause, .. }) if cause.raw_os_error() == Some(libc::ENOBUFS) => {}
            Err(error) => self.events.push(ClusterEvent::InterfaceError(error_text(&error))),
            Ok(()) => {}
        }
    }

    /// The number of announcements since a VIP was acquired.
    pub(in crate::cluster) fn announcements(&self, id: VipId) -> u64 {
        self.vips.get(&id).map_or(0, |vip| vip.announcements)
    }
}
