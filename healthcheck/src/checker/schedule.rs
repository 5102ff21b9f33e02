//! When checks start: evenly spread over their interval, without drift. Starts are rounded to ticks, so that checks share wakeups.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::CheckId;
use crate::CheckTiming;

/// Jitter: a health check starts up to 1/16 of its interval later than its nominal time, at random.
const JITTER: u32 = 16;

/// Checks start at multiples of this time, so that several share one wakeup, which is a large part of their cost.
const TICK: Duration = Duration::from_millis(20);

/// Health checks whose interval is shorter than this many timer ticks are not aligned to ticks, because rounding would distort the
/// interval.
const MIN_TICKS: u32 = 16;

/// Replaces `TICK` where few checks would share a wakeup. It is a multiple of `TICK`, and its longer rounding is taken out of the jitter.
const LONG_TICK: Duration = Duration::from_millis(80);

/// How many checks may start at a `LONG_TICK` on average. More would save little, and wait longer for each other.
const MAX_PER_LONG_TICK: u64 = 32;

/// When a check starts next.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    /// A health check's nominal start time without jitter: a whole number of intervals after the previous nominal start.
    phase: Instant,
    start: Instant,
}

/// The checks that wait for their next start.
#[derive(Debug)]
pub(super) struct Schedule {
    starts: BTreeSet<(Instant, CheckId)>,
    random: SplitMix64,
    /// The time from which the timer ticks that align health checks are counted. `None` before the first check is added.
    origin: Option<Instant>,
}

impl Schedule {
    pub(super) const fn new(seed: u64) -> Self {
        Self { starts: BTreeSet::new(), random: SplitMix64(seed), origin: None }
    }

    /// Adds a new check. It starts at a random time within the shorter of its intervals, rounded up to a tick.
    pub(super) fn add_first(&mut self, now: Instant, id: CheckId, pace: &CheckTiming) -> Slot {
        self.origin.get_or_insert(now);
        let interval = pace.fast_interval.min(pace.interval);
        let phase = now + self.random.below(interval);
        self.add(id, Slot { phase, start: self.round_up(phase, interval, TICK) })
    }

    /// Schedules the next run of a health check that has just ended. Start times that passed while it ran are skipped.
    pub(super) fn add_next(
        &mut self,
        now: Instant,
        id: CheckId,
        last: Slot,
        interval: Duration,
        is_sparse: bool,
    ) -> Slot {
        let period = nanos(interval).max(1);
        let elapsed = nanos(now.saturating_duration_since(last.phase)) % period;
        let phase = now + Duration::from_nanos(period - elapsed);
        let max_delay = interval / JITTER + TICK;
        let tick = if is_sparse && max_delay >= LONG_TICK { LONG_TICK } else { TICK };
        let start = phase + self.random.below(max_delay.saturating_sub(tick));
        self.add(id, Slot { phase, start: self.round_up(start, interval, tick) })
    }

    fn add(&mut self, id: CheckId, slot: Slot) -> Slot {
        self.starts.insert((slot.start, id));
        slot
    }

    /// Removes and returns the first check that is due, and when it should have started.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Instant, CheckId)> {
        let first = *self.starts.first()?;
        (first.0 <= now).then(|| self.starts.pop_first()).flatten()
    }

    /// When the next check is due.
    pub(super) fn timeout(&self) -> Option<Instant> {
        self.starts.first().map(|&(start, _)| start)
    }

    pub(super) fn remove(&mut self, id: CheckId, slot: Slot) {
        self.starts.remove(&(slot.start, id));
    }

    /// Rounds a health check's start time up to a multiple of `tick`, unless the interval is shorter than `MIN_TICKS` times `TICK`.
    fn round_up(&self, start: Instant, interval: Duration, tick: Duration) -> Instant {
        match self.origin {
            Some(origin) if interval >= TICK * MIN_TICKS => {
                let ticks = nanos(start.saturating_duration_since(origin)).div_ceil(nanos(tick));
                origin + Duration::from_nanos(ticks.saturating_mul(nanos(tick)))
            }
            _ => start,
        }
    }
}

/// Whether `count` checks with this timing are few enough for `LONG_TICK`. They stay as close together as their first starts were.
pub(super) fn is_sparse(count: usize, pace: &CheckTiming) -> bool {
    count as u64 <= nanos(pace.fast_interval.min(pace.interval)) / nanos(LONG_TICK) * MAX_PER_LONG_TICK
}

/// A duration in nanoseconds, at most 584 years.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A seeded random number generator, <https://prng.di.unimi.it/splitmix64.c>.
#[derive(Debug)]
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random duration shorter than `bound`.
    fn below(&mut self, bound: Duration) -> Duration {
        Duration::from_nanos(self.next() % nanos(bound).max(1))
    }
}
