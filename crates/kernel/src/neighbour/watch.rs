//! Decides when this machine announces its VIP addresses, and when it probes for other hosts that use them. This module does no I/O.
//!
//! Listening alone is not enough: Linux sends no announcement when an address is added by hand.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use config::Interface;
use failover::BootTime;

use super::MacAddr;
use super::announcement_schedule::AnnouncementSchedule;
use super::conflicts::Conflict;
use crate::rtnetlink::Link;
use crate::state::InterfaceAddress;

/// The time between two probes for other hosts that use a VIP address.
const INTERVAL: Duration = Duration::from_secs(10);
/// The minimum average time between any two address conflict probes. With many addresses, the interval grows to keep to ten probes per
/// second.
pub(super) const SPACING: Duration = Duration::from_millis(100);
/// The maximum number of probes in a burst, since switches rate-limit ARP.
pub(super) const BURST: usize = 16;
/// The number of unanswered probes after which an address conflict counts as over.
const MAX_LOST: u32 = 3;
/// A cluster repeats the announcements of an address after this time, since the entries of switches and neighbours expire.
const REFRESH: Duration = Duration::from_secs(30);
/// The minimum time between two reactions to another host's claims of the same address.
const DEFEND_INTERVAL: Duration = Duration::from_secs(1);
/// A cluster reports a host that only answers probes again after this time, which keeps alerts on the counter of conflicts firing.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// An ARP packet or a neighbour advertisement in which another host says that it has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressClaim {
    pub interface: Interface,
    pub address: IpAddr,
    pub mac: MacAddr,
    /// Whether the other host's address claim answers a probe. Such a reply reaches only this machine, and misleads no neighbour.
    pub is_solicited: bool,
}

/// What to send for an address by ARP or neighbour discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transmit {
    Announcement,
    Probe,
}

/// Announces and watches VIP addresses. The default suits a standalone director, which defends an address once in each conflict.
#[derive(Debug, Default)]
pub struct AddressWatch {
    watched: BTreeMap<InterfaceAddress, Watched>,
    announcements: AnnouncementSchedule,
    /// The end of the pause after a full burst of address conflict probes.
    paused_until: BootTime,
    is_in_cluster: bool,
}

#[derive(Debug, Default)]
struct Watched {
    has_carrier: bool,
    next_probe: BootTime,
    next_refresh: Option<BootTime>,
    /// When the watch last returned a conflict about the address.
    last_conflict: Option<BootTime>,
    last_report: BootTime,
}

impl AddressWatch {
    /// A watch for addresses that move between directors: it refreshes announcements, and counters each announcement of another host.
    #[must_use]
    pub fn in_cluster() -> Self {
        Self { is_in_cluster: true, ..Self::default() }
    }

    /// Watches exactly these addresses. Announces those whose interface has regained its carrier, since the switch has forgotten them.
    pub fn update<'a>(
        &mut self,
        now: BootTime,
        addresses: impl IntoIterator<Item = &'a InterfaceAddress>,
        links: &BTreeMap<Interface, Link>,
    ) {
        let mut before = std::mem::take(&mut self.watched);
        for address in addresses {
            let has_carrier = links.get(&address.interface).is_some_and(|link| link.carrier);
            // A cluster has checked an IPv4 address for conflicts before acquiring it, so the next probe can wait.
            let delay = if self.is_in_cluster && address.net.addr().is_ipv4() { INTERVAL } else { SPACING };
            let new = Watched { has_carrier, next_probe: now + delay, ..Watched::default() };
            let former = before.remove(address).unwrap_or(new);
            self.watched.insert(address.clone(), Watched { has_carrier, ..former });
            if has_carrier && !former.has_carrier {
                self.announce(now, address);
            }
        }
        for address in before.keys() {
            self.announcements.stop(address);
        }
    }

    /// Starts the series of announcements for a watched address, or starts the series again.
    pub fn announce(&mut self, now: BootTime, address: &InterfaceAddress) {
        if let Some(watched) = self.watched.get_mut(address) {
            if self.is_in_cluster {
                watched.next_refresh = Some(now + REFRESH);
            } else {
                watched.next_probe = watched.next_probe.min(now + SPACING);
            }
            self.announcements.start(now, address.clone());
        }
    }

    /// Returns a conflict if another host claims a watched address. For a conflict that is reported, the address is announced again.
    pub fn on_claim(&mut self, now: BootTime, claim: &AddressClaim) -> Option<Conflict> {
        // The address conflict lasts for `MAX_LOST` probes, plus time for a reply to the last one.
        let hold_time = self.interval() * MAX_LOST + 2 * DEFEND_INTERVAL;
        let is_claimed = |address: &InterfaceAddress| {
            address.net.addr() == claim.address && address.interface == claim.interface
        };
        let (address, watched) = self.watched.iter_mut().find(|(address, _)| is_claimed(address))?;

        let age = watched.last_conflict.map_or(Duration::MAX, |at| now.since(at));
        let pause = if claim.is_solicited { REMINDER_INTERVAL } else { DEFEND_INTERVAL };
        let is_new = age >= hold_time;
        let is_reminder_due = self.is_in_cluster && watched.last_report + pause <= now;
        let is_reported = is_new || is_reminder_due;
        if age < DEFEND_INTERVAL && !is_reported {
            return None;
        }

        watched.last_conflict = Some(now);
        if is_reported {
            watched.last_report = now;
            let address = address.clone();
            self.announce(now, &address);
        }
        Some(Conflict { address: claim.address, mac: claim.mac, hold_time, is_reported })
    }

    /// Returns the announcements and conflict probes of VIP addresses that are due.
    pub fn poll(&mut self, now: BootTime) -> Vec<(InterfaceAddress, Transmit)> {
        let interval = self.interval();
        let mut probes = Vec::new();
        for (address, watched) in &mut self.watched {
            if watched.next_refresh.is_some_and(|due| due <= now) {
                watched.next_refresh = Some(now + REFRESH);
                self.announcements.start(now, address.clone());
            }
            if watched.next_probe.max(self.paused_until) <= now && probes.len() < BURST {
                watched.next_probe = now + interval;
                // Sending on an interface that is down would cause an error event each time.
                if watched.has_carrier {
                    probes.push((address.clone(), Transmit::Probe));
                }
            }
        }
        if probes.len() == BURST {
            self.paused_until = now + SPACING;
        }
        let announcement = self.announcements.poll(now).map(|address| (address, Transmit::Announcement));
        announcement.into_iter().chain(probes).collect()
    }

    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootTime> {
        let timers =
            |watched: &Watched| [Some(watched.next_probe.max(self.paused_until)), watched.next_refresh];
        self.watched.values().flat_map(timers).flatten().chain(self.announcements.poll_timeout()).min()
    }

    fn interval(&self) -> Duration {
        INTERVAL.max(SPACING.saturating_mul(self.watched.len().try_into().unwrap_or(u32::MAX)))
    }
}
