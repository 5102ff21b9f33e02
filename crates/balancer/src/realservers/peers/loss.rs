//! Tells a director whose packets are mostly lost from one that has died. Both can be silent for longer than `deadtime`.
//!
//! A heartbeat counts as lost only when a later one arrives. So a crash adds no losses, and the end of a partition adds them once.

use std::time::{Duration, Instant};

use super::Heartbeats;

/// The minimum time over which lost and received heartbeats are compared.
const PERIOD: Duration = Duration::from_secs(1);
/// The loss is heavy if each link was silent or lost most heartbeats in so many periods within [`MEMORY`].
const BAD_PERIODS: usize = 3;
const MEMORY: Duration = Duration::from_secs(30);

/// The recent loss of one director's heartbeats.
#[derive(Debug)]
pub(super) struct HeartbeatLoss {
    period_start: Instant,
    at_start: Vec<Heartbeats>,
    bad_periods: Vec<Instant>,
}

impl HeartbeatLoss {
    pub(super) fn new(now: Instant, totals: &[Heartbeats]) -> Self {
        Self { period_start: now, at_start: totals.to_vec(), bad_periods: Vec::new() }
    }

    pub(super) fn update(&mut self, now: Instant, totals: &[Heartbeats]) {
        if now < self.period_start + PERIOD {
            return;
        }
        let mut has_bad_link = false;
        let mut has_good_link = false;
        for (link, before) in totals.iter().zip(&self.at_start) {
            let lost = link.lost.saturating_sub(before.lost);
            let received = link.received.saturating_sub(before.received);
            has_bad_link |= lost > received;
            has_good_link |= received > 0 && lost <= received;
        }
        if has_bad_link && !has_good_link {
            self.bad_periods.push(now);
        }
        self.bad_periods.retain(|end| now < *end + MEMORY);
        self.period_start = now;
        totals.clone_into(&mut self.at_start);
    }

    pub(super) fn is_heavy(&self) -> bool {
        self.bad_periods.len() >= BAD_PERIODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_link_counts_only_if_no_other_link_is_good() {
        for other_rate in [0, 1] {
            let mut now = Instant::now();
            let mut loss = HeartbeatLoss::new(now, &[Heartbeats::default(); 2]);
            for period in 1..=3 {
                now += PERIOD;
                let bad = Heartbeats { received: period, lost: 9 * period };
                loss.update(now, &[bad, Heartbeats { received: other_rate * period, lost: 0 }]);
            }
            assert_eq!(loss.is_heavy(), other_rate == 0);
        }
    }
}
