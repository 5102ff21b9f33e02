//! Announces the addresses of VIPs to the neighbours, by gratuitous ARP or unsolicited neighbour advertisements.
//!
//! [`failover::announcement_frames`] has the format of the frames.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use failover::BootTime;

use crate::state::InterfaceAddress;

/// The times between the announcements of an address. They are sent 0, 250 ms, 1 s, 3 s and 10 s after it was added.
/// Nothing confirms an announcement, and a switch port may not forward the first ones yet.
const INTERVALS: [Duration; 4] =
    [Duration::from_millis(250), Duration::from_millis(750), Duration::from_secs(2), Duration::from_secs(7)];

/// The minimum time between two gratuitous ARP or IPv6 announcements. Switches and neighbours drop bursts of hundreds.
const SPACING: Duration = Duration::from_millis(1);

/// Decides when each VIP address is announced to the neighbours.
///
/// A late caller delays the remaining announcements of an address, but never causes a burst.
#[derive(Debug, Default)]
pub(super) struct AnnouncementSchedule {
    series: BTreeMap<InterfaceAddress, Series>,
    /// The earliest time for the next announcement of any VIP address: [`SPACING`] after the last one.
    paused_until: Option<BootTime>,
}

/// The gratuitous ARP or neighbour advertisements that remain to be sent for an address.
#[derive(Debug)]
struct Series {
    due: BootTime,
    intervals: slice::Iter<'static, Duration>,
}

impl AnnouncementSchedule {
    /// Starts or restarts the series of gratuitous ARP or neighbour advertisements for an address.
    pub(super) fn start(&mut self, now: BootTime, address: InterfaceAddress) {
        self.series.insert(address, Series { due: now, intervals: INTERVALS.iter() });
    }

    pub(super) fn stop(&mut self, address: &InterfaceAddress) {
        self.series.remove(address);
    }

    /// Returns an address that is to be announced now. Call it until it returns `None`.
    pub(super) fn poll(&mut self, now: BootTime) -> Option<InterfaceAddress> {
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

    /// When the next announcement of a VIP address is due.
    #[must_use]
    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        let due = self.series.values().map(|series| series.due).min()?;
        Some(self.paused_until.map_or(due, |end| due.max(end)))
    }
}
