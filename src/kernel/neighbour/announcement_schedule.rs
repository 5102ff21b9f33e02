//! Announces the addresses of VIPs to the neighbours, by gratuitous ARP or unsolicited neighbour advertisements.
//!
//! [`failover::announcement_frames`] has the format of the frames.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::slice;
use std::time::{Duration, Instant};

use failover::announcement_frames::Announcement;

use crate::config::Interface;
use crate::kernel::rtnetlink::Link;
use crate::kernel::state::InterfaceAddress;
use crate::kernel::sysctl::{Sysctl, Sysctls};

/// The times between the announcements of an address. They are sent 0, 250 ms, 1 s, 3 s and 10 s after it was added.
/// Nothing confirms an announcement, and a switch port may not forward the first ones yet.
const INTERVALS: [Duration; 4] =
    [Duration::from_millis(250), Duration::from_millis(750), Duration::from_secs(2), Duration::from_secs(7)];

/// The minimum time between two announcements. Switches and neighbours drop bursts of hundreds.
const SPACING: Duration = Duration::from_millis(1);

/// Decides when each address is announced.
///
/// A late caller delays the remaining announcements of an address, but never causes a burst.
#[derive(Debug, Default)]
pub struct AnnouncementSchedule {
    series: BTreeMap<InterfaceAddress, Series>,
    /// [`SPACING`] after the last announcement.
    paused_until: Option<Instant>,
}

/// The remaining announcements of an address.
#[derive(Debug)]
struct Series {
    due: Instant,
    intervals: slice::Iter<'static, Duration>,
}

impl AnnouncementSchedule {
    /// Begins to announce an address, or begins again.
    pub fn start(&mut self, now: Instant, address: InterfaceAddress) {
        self.series.insert(address, Series { due: now, intervals: INTERVALS.iter() });
    }

    pub fn stop(&mut self, address: &InterfaceAddress) {
        self.series.remove(address);
    }

    /// Returns an address that is to be announced now. Call it until it returns `None`.
    pub fn poll(&mut self, now: Instant) -> Option<InterfaceAddress> {
        if self.paused_until.is_some_and(|end| now < end) {
            return None;
        }
        let (address, series) = self.series.iter_mut().min_by_key(|(_, series)| series.due)?;
        if now < series.due {
            return None;
        }
        let address = address.clone();
        match series.intervals.next() {
            Some(interval) => series.due = now + *interval,
            None => self.stop(&address),
        }
        self.paused_until = Some(now + SPACING);
        Some(address)
    }

    /// When to call [`poll`](Self::poll) next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let due = self.series.values().map(|series| series.due).min()?;
        Some(self.paused_until.map_or(due, |end| due.max(end)))
    }
}

/// The frames that announce an address, and the index of the interface on which to send them. `None` if this is not an Ethernet
/// interface.
#[must_use]
pub fn frames(address: &InterfaceAddress, links: &BTreeMap<Interface, Link>) -> Option<(u32, Vec<Vec<u8>>)> {
    let link = links.get(&address.interface)?;
    let mac = link.mac?;
    let router = Sysctls::default().read(&Sysctl::Ipv6Forward).is_ok_and(|value| value == Some(true.into()));
    Some((link.index, Announcement { address: address.net.addr(), mac, router }.frames()))
}
