//! Decides when the connections are copied again for a peer that lacks some, and how many it lacks in spite of that.
//!
//! The counts differ a little on busy directors even if nothing is lost, because entries expire at different moments. A larger steady
//! difference causes a repair, at a bounded cost. Only a difference that outlasts a repair, and exceeds the turnover, is reported.

use std::time::{Duration, Instant};

use support::pacer::Pacer;

/// The number of comparisons in a row that must show a difference. The master daemon delays a connection for up to two seconds.
const WINDOW: u32 = 4;
/// The pause from the end of a copy to a repair, so that repairs take at most 1 % of the time.
const REPAIR_PACER: Pacer = Pacer::new(100).at_least(Duration::from_secs(10));
/// The longest pause before the repair of a difference that is large or reported. It doubles with each repair that does not help.
const URGENT_PAUSE: Duration = Duration::from_secs(30);
/// A difference is large above this many connections, or 1 % if that is more.
const LARGE: u64 = 64;
/// A difference of up to a tenth of the turnover between two comparisons is no reason for a repair.
const NOISE_DIVISOR: u64 = 10;

/// The counters of both directors at about the same moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    /// The connections that the peer has.
    pub(super) synced: u64,
    pub(super) total: u64,
    /// How many connections this director has ever scheduled.
    pub(super) scheduled: u64,
}

/// A finished copy of the connection table.
#[derive(Clone, Copy)]
pub(super) struct Copied {
    pub(super) start: Instant,
    pub(super) end: Instant,
    pub(super) is_repair: bool,
}

#[derive(Default)]
pub(super) struct Shortfall {
    copied: Option<Copied>,
    last: Counts,
    /// The number of comparisons since the last copy.
    comparisons: u32,
    /// The smallest unexplained difference since the last copy.
    smallest: u64,
    /// How many comparisons in a row have shown a difference.
    unequal: u32,
    /// How many comparisons in a row have shown a large difference.
    large: u32,
    lasting: u64,
    /// How many repairs in a row have left a lasting or a large difference.
    futile: u32,
}

impl Shortfall {
    pub(super) fn on_copied(&mut self, copied: Copied) {
        let Self { last, lasting, .. } = *self;
        // A high turnover can explain even a large difference that no repair reduces.
        let stayed_large = self.large >= WINDOW && self.large == self.comparisons;
        let futile = if lasting > 0 || stayed_large { self.futile + 1 } else { 0 };
        *self = Self { copied: Some(copied), last, lasting, futile, smallest: u64::MAX, ..Self::default() };
    }

    /// Records the counters. Returns how many connections the peer lacks although they were sent again.
    pub(super) fn compare(&mut self, counts: Counts) -> u64 {
        let last = std::mem::replace(&mut self.last, counts);
        let Some(copied) = self.copied else { return 0 };
        let missing = counts.total.saturating_sub(counts.synced);
        let turnover = counts.scheduled.saturating_sub(last.scheduled) + counts.total.abs_diff(last.total);
        self.comparisons = self.comparisons.saturating_add(1);
        let is_large = missing > LARGE.max(counts.total / 100);
        self.unequal = if missing > turnover / NOISE_DIVISOR { self.unequal + 1 } else { 0 };
        self.large = if is_large { self.large + 1 } else { 0 };

        self.smallest = self.smallest.min(missing.saturating_sub(turnover));
        let is_decided = copied.is_repair && self.comparisons >= WINDOW;
        self.lasting = if is_decided { self.smallest } else { self.lasting.min(self.smallest) };
        self.lasting
    }

    pub(super) fn needs_repair(&self, now: Instant) -> bool {
        let Some(Copied { start, end, .. }) = self.copied else { return false };
        let urgent = URGENT_PAUSE * 2u32.saturating_pow(self.futile);
        let longest = if self.large >= WINDOW || self.lasting > 0 { urgent } else { Duration::MAX };
        if self.unequal < WINDOW {
            return false;
        }
        let pause = REPAIR_PACER.pause_after(end - start).min(longest);
        now >= end + pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_steady_difference_is_repaired_and_an_unexplained_one_is_reported() {
        // Of 1000 connections: those at the peer, and new ones in each second. The repair has taken a second.
        let table = [
            ("equal", 1000, 0, (0, None)),
            ("one is missing", 999, 0, (1, Some(30))),
            ("entries that expire a moment earlier", 997, 50, (0, None)),
            ("connections on their way", 990, 50, (0, Some(100))),
            ("many are missing on a busy director", 500, 50, (450, Some(30))),
        ];
        for (name, synced, rate, expected) in table {
            let mut shortfall = Shortfall::default();
            let start = Instant::now();
            let end = start + Duration::from_secs(1);
            let counts = |second| Counts { synced, total: 1000, scheduled: rate * second };
            let mut lasting = shortfall.compare(counts(0));
            shortfall.on_copied(Copied { start, end, is_repair: true });
            let repair = (1..200).find(|second| {
                lasting = shortfall.compare(counts(*second));
                shortfall.needs_repair(end + Duration::from_secs(*second))
            });
            assert_eq!((lasting, repair), expected, "{name}");
        }
    }
}
