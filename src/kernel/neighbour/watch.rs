//! Decides when to probe for other hosts with this machine's VIP addresses, and how long a conflict lasts. This module does no I/O.
//!
//! Listening alone is not enough: Linux sends no announcement when an address is added by hand.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use failover::BootTime;

use super::MacAddr;
use crate::config::Interface;

/// The time between two probes for an address.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
/// The minimum average time between any two probes. With many addresses, the interval grows to keep to ten probes per second.
pub(super) const SPACING: Duration = Duration::from_millis(100);
/// The maximum number of probes in a burst, since switches rate-limit ARP.
pub(super) const BURST: usize = 16;
/// The number of unanswered probes after which a conflict counts as over.
const MAX_LOST: u32 = 3;

type Address = (Interface, IpAddr);

#[derive(Debug, Default)]
pub(crate) struct AddressWatch {
    watched: BTreeMap<Address, Watched>,
    /// The end of the pause after a full burst of probes.
    paused_until: BootTime,
}

#[derive(Debug)]
struct Watched {
    next_probe: BootTime,
    /// The MAC address of the conflicting host, and when any other host last claimed the address.
    other: Option<(MacAddr, BootTime)>,
}

impl AddressWatch {
    /// Starts to watch an address. An address that is already watched keeps its state.
    pub(crate) fn add(&mut self, address: Address, first_probe: BootTime) {
        self.watched.entry(address).or_insert(Watched { next_probe: first_probe, other: None });
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Address) -> bool) {
        self.watched.retain(|address, _| keep(address));
    }

    /// Notes that another host uses an address. Returns whether this starts a conflict.
    pub(crate) fn on_claim(&mut self, now: BootTime, address: &Address, mac: MacAddr) -> bool {
        let Some(Watched { other, .. }) = self.watched.get_mut(address) else { return false };
        other.replace((other.map_or(mac, |(known, _)| known), now)).is_none()
    }

    /// Returns the addresses to probe now, and ends the conflicts whose host has stopped answering.
    pub(crate) fn poll(&mut self, now: BootTime) -> Vec<Address> {
        let count = self.watched.len().try_into().unwrap_or(u32::MAX);
        let interval = INTERVAL.max(SPACING.saturating_mul(count));
        let due = self.watched.iter_mut().filter(|(_, it)| it.next_probe.max(self.paused_until) <= now);
        let mut probes = Vec::new();
        for (address, it) in due.take(BURST) {
            it.next_probe = now + interval;
            it.other = it.other.filter(|(_, heard)| now.since(*heard) < interval * MAX_LOST);
            probes.push(address.clone());
        }
        if probes.len() == BURST {
            self.paused_until = now + SPACING;
        }
        probes
    }

    pub(crate) fn poll_timeout(&self) -> Option<BootTime> {
        self.watched.values().map(|it| it.next_probe.max(self.paused_until)).min()
    }

    /// The addresses in conflict, each with the other host's MAC address.
    pub(crate) fn conflicts(&self) -> BTreeMap<IpAddr, MacAddr> {
        self.watched.iter().filter_map(|((_, address), it)| Some((*address, it.other?.0))).collect()
    }
}
