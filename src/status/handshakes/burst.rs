//! Finds a burst of SYNs at one IPVS service. Half-open connections are "active", so only a growth of that number calls for a sample.

use std::time::Duration;

use ipvs::Endpoint;

use super::{MIN_CONNECTIONS, Totals};
use crate::kernel::ConnectionSample;

/// The minimum number of half-open connections in a burst.
const MIN_HALF_OPEN: u64 = 1000;
/// In a burst, at least one in so many active connections is half-open.
const MIN_SHARE: u64 = 10;
/// Longer than an ordinary handshake takes, in seconds. The new connections of this time may be half-open without a burst.
const HANDSHAKE_SECONDS: u64 = 2;

#[derive(Clone, Copy, Default)]
pub(super) struct Burst {
    /// The estimated number of half-open connections. `None` without a burst.
    pub(super) half_open: Option<u64>,
    /// The counters when the service had the fewest active connections since the last sample.
    lowest: Totals,
    latest: Totals,
    /// The new connections per second.
    rate: u64,
}

impl Burst {
    /// Takes the service's counters. `elapsed` is the time since the last call.
    pub(super) fn observe(&mut self, totals: Totals, elapsed: Duration) {
        let new = totals.connections.saturating_sub(self.latest.connections);
        self.rate = new.checked_div(elapsed.as_secs()).unwrap_or_default();
        self.latest = totals;
        // An operator can zero the counters.
        if totals.active < self.lowest.active || totals.connections < self.lowest.connections {
            self.lowest = totals;
        }
        if totals.active < MIN_HALF_OPEN {
            self.half_open = None;
        }
    }

    pub(super) fn needs_sample(&self) -> bool {
        let growth = self.latest.active.saturating_sub(self.lowest.active);
        // The copies on a standby are active, but not new.
        let new = self.latest.connections.saturating_sub(self.lowest.connections);
        self.half_open.is_some() || growth.min(new) >= self.threshold()
    }

    pub(super) fn judge(&mut self, sample: &ConnectionSample, is_of_service: impl Fn(Endpoint) -> bool) {
        let mut half_open: u64 = 0;
        let mut active = 0;
        for (_, sampled) in sample.iter().filter(|(endpoint, _)| is_of_service(**endpoint)) {
            half_open += sampled.half_open;
            active += sampled.half_open + sampled.established;
        }
        let estimate = (self.latest.active * half_open).checked_div(active).unwrap_or_default();
        let is_burst = half_open >= MIN_CONNECTIONS && estimate >= self.threshold();
        self.half_open = is_burst.then_some(estimate);
        self.lowest = self.latest;
    }

    fn threshold(&self) -> u64 {
        MIN_HALF_OPEN.max(self.latest.active / MIN_SHARE).max(self.rate * HANDSHAKE_SECONDS)
    }
}
