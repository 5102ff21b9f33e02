//! Remembers which other hosts use the addresses of VIPs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;

use super::MacAddr;
use crate::state::mac_text;

/// The observation that another host uses an address of a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub address: IpAddr,
    pub mac: MacAddr,
    /// How long the address conflict lasts unless the other host claims the address again.
    pub hold_time: Duration,
    /// Whether this sighting of an address conflict is counted and logged. Otherwise it only prolongs a known conflict.
    pub is_reported: bool,
}

impl Conflict {
    /// The text of the `vip_conflict` event for an address that this director has defended.
    #[must_use]
    pub fn describe(&self) -> String {
        format!(
            "{} uses this address too, so lvsd announced it again; remove the address from that host",
            mac_text(self.mac)
        )
    }
}

#[derive(Debug, Default)]
pub struct Conflicts(BTreeMap<IpAddr, Record>);

#[derive(Debug, Default)]
struct Record {
    mac: MacAddr,
    reported_at: Timestamp,
    /// The period in which the address conflict is shown. With its start, a clock that steps back cannot prolong the conflict.
    shown: Range<Timestamp>,
    reports: u64,
}

impl Conflicts {
    pub fn record(&mut self, conflict: &Conflict, now: Timestamp) {
        let record = self.0.entry(conflict.address).or_default();
        record.shown = now..now.checked_add(conflict.hold_time).unwrap_or(now);
        if conflict.is_reported || record.reports == 0 {
            record.mac = conflict.mac;
            record.reported_at = now;
            record.reports += 1;
        }
    }

    /// The other host that uses an address now, and when that conflict was last reported.
    #[must_use]
    pub fn current(&self, address: IpAddr, now: Timestamp) -> Option<(MacAddr, Timestamp)> {
        self.0
            .get(&address)
            .filter(|record| record.shown.contains(&now))
            .map(|record| (record.mac, record.reported_at))
    }

    #[must_use]
    pub fn count(&self, address: IpAddr) -> u64 {
        self.0.get(&address).map_or(0, |record| record.reports)
    }
}
