//! Announces the addresses of acquired VIPs and detects address conflicts, using `AddressWatch`.

use failover::packet::PacketError;
use failover::{BootTime, VipId};
use kernel::neighbour::sockets::frames;
use kernel::neighbour::watch::{AddressClaim, Transmit};
use nix::libc;
use support::format::error_text;

use super::{VipAddresses, VipState};
use crate::report::ClusterEvent;
use crate::takeover::interfaces::Interfaces;

impl<I: Interfaces> VipAddresses<I> {
    /// Adapts announcements and conflict detection to the addresses of the acquired VIPs and the current interfaces.
    pub(super) fn watch_addresses(&mut self, now: BootTime) {
        let needed: Vec<_> = self.held.iter().filter(|(address, id)| self.is_needed(**id, address)).collect();
        self.watch.update(now, needed.into_iter().map(|(address, _)| address), &self.links);
    }

    /// Starts to announce the addresses that this node has of one VIP, or of all VIPs if `vip` is `None`.
    pub(crate) fn announce(&mut self, vip: Option<VipId>, now: BootTime) {
        self.watch_addresses(now);
        for (address, _) in self.held.iter().filter(|(_, id)| vip.is_none_or(|vip| vip == **id)) {
            self.watch.announce(now, address);
        }
    }

    /// Handles the address claims of one read of the sockets.
    pub(crate) fn on_claims<'a>(&mut self, now: BootTime, claims: impl Iterator<Item = &'a AddressClaim>) {
        let added = std::mem::take(&mut self.just_added);
        for claim in claims.filter(|claim| !added.contains(&claim.address)) {
            // A daemon that continues after a pause still has the addresses of expired leases, and reads the next owner's announcements.
            let is_leased = self
                .held
                .iter()
                .any(|(held, vip)| held.net.addr() == claim.address && self.valid_lease(*vip).is_some());
            if is_leased && let Some(conflict) = self.watch.on_claim(now, claim) {
                self.events.push(ClusterEvent::AddressConflict(conflict));
            }
        }
    }

    /// Sends the announcements and probes that are due, for the VIPs with a valid lease.
    pub(super) fn transmit(&mut self, now: BootTime) {
        for due in self.watch.poll(now) {
            let (address, kind) = &due;
            let vip = self.held.get(address).and_then(|id| self.vips.get_mut(id));
            if let Some(vip) = vip
                && vip.state == VipState::Acquired
                && vip.has_lease()
                && let Some((interface, frames)) = frames(&due, &self.links, &self.own_addresses)
            {
                if *kind == Transmit::Announcement {
                    vip.announcements += 1;
                }
                for frame in frames {
                    self.send(interface, &frame);
                }
            }
        }
    }

    /// Sends an Ethernet frame, or reports the error.
    pub(crate) fn send(&mut self, interface: u32, frame: &[u8]) {
        match self.interfaces.send(interface, frame) {
            // The kernel dropped the frame. Either a queue is full, and the frame is sent again later, or the lease has just ended.
            Err(PacketError::Send { cause, .. }) if cause.raw_os_error() == Some(libc::ENOBUFS) => {}
            Err(error) => self.events.push(ClusterEvent::InterfaceError(error_text(&error))),
            Ok(()) => {}
        }
    }

    /// The number of announcements since a VIP was acquired.
    pub(crate) fn announcements(&self, id: VipId) -> u64 {
        self.vips.get(&id).map_or(0, |vip| vip.announcements)
    }
}
