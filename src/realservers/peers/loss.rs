//! Tells a director whose packets are mostly lost from one that has died. Both can be silent for longer than `deadtime`.
//!
//! A heartbeat counts as lost only when a later one arrives. So a crash adds no losses, and the end of a partition adds them once.

use std::time::{Duration, Instant};

use super::Heartbeats;

/// The minimum time over which lost and received heartbeats are compared.
const PERIOD: Duration = Duration::from_secs(1);
/// The loss is heavy if most heartbeats were lost in so many periods within [`MEMORY`].
const BAD_PERIODS: usize = 3;
const MEMORY: Duration = Duration::from_secs(30);

/// The recent loss of one director's heartbeats.
#[derive(Debug)]
pub(super) struct HeartbeatLoss {
    period_start: Instant,
    at_start: Heartbeats,
    bad_periods: Vec<Instant>,
}

impl HeartbeatLoss {
    pub(super) const fn new(now: Instant, totals: Heartbeats) -> Self {
        Self { period_start: now, at_start: totals, bad_periods: Vec::new() }
    }

    pub(super) fn update(&mut self, now: Instant, totals: Heartbeats) {
        if now < self.period_start + PERIOD {
            return;
        }
        let lost = totals.lost.saturating_sub(self.at_start.lost);
        let received = totals.received.saturating_sub(self.at_start.received);
        if lost > received {
            self.bad_periods.push(now);
        }
        self.bad_periods.retain(|end| now < *end + MEMORY);
        self.period_start = now;
        self.at_start = totals;
    }

    pub(super) fn is_heavy(&self) -> bool {
        self.bad_periods.len() >= BAD_PERIODS
    }
}
