//! Decides when a director builds a status that nobody has requested, so that its peers get a new summary soon after a change.
//!
//! Only a build finds the problems, so this module watches their usual causes. The regular sample for the charts finds all other changes.

use std::time::{Duration, Instant};

use jiff::Timestamp;

use crate::support::pacer::Pacer;

/// The time from a change to the build. Related changes share the build.
const DELAY: Duration = Duration::from_millis(500);
/// A status with problems is built again this long after the last change, because a problem can stem from a peer's outdated summary.
const RECHECK: Duration = Duration::from_secs(3);
/// How often the kernel updates its estimates of rates, each time by a quarter of the difference (`ip_vs_est.c`).
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(2);
/// After this time, the estimates have followed nine tenths of a change.
const SETTLING_TIME: Duration = Duration::from_secs(16);
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// Unrequested builds take less than 5 % of the director's time.
const BUILDS: Pacer = Pacer::new(20).at_least(MIN_PAUSE);

/// The values that change when most local problems begin or end.
#[derive(PartialEq, Eq)]
pub(super) struct Causes {
    pub(super) last_event: u64,
    pub(super) rollout_changed_at: Timestamp,
}

#[derive(Default)]
pub(super) struct Refresh {
    causes: Option<Causes>,
    due: Option<Instant>,
    recheck: Option<Instant>,
    pause_end: Option<Instant>,
}

impl Refresh {
    pub(super) fn observe(&mut self, causes: Causes, has_cluster_changed: bool, now: Instant) {
        if has_cluster_changed || self.causes.as_ref() != Some(&causes) {
            self.causes = Some(causes);
            self.due.get_or_insert(now + DELAY);
            self.recheck = Some(now + RECHECK);
        }
    }

    /// Records a build, requested or not.
    pub(super) fn on_built(&mut self, start: Instant, duration: Duration, has_problems: bool) {
        self.due = None;
        if !has_problems || self.recheck.is_some_and(|at| at <= start) {
            self.recheck = None;
        }
        self.pause_end = Some(start + duration + BUILDS.pause_after(duration));
    }

    /// Schedules a further build soon after the move of a VIP. The rates then fall at one director and rise at another, so a sum with an
    /// old summary would show a dip that clients did not have.
    pub(super) fn follow_move(&mut self, age: Duration, now: Instant) {
        if age < SETTLING_TIME {
            self.recheck.get_or_insert(now + ESTIMATE_INTERVAL);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let due = self.due.or(self.recheck)?;
        Some(self.pause_end.map_or(due, |end| end.max(due)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When builds start during 10 s, with events until `events_end`. All times are in milliseconds.
    fn builds(events_end: u64, duration: u64, has_problems: bool) -> Vec<u64> {
        let start = Instant::now();
        let mut refresh = Refresh::default();
        let mut builds = Vec::new();
        for time in (0..10_000).step_by(250) {
            let now = start + Duration::from_millis(time);
            let causes = Causes { last_event: time.min(events_end), rollout_changed_at: Timestamp::MIN };
            refresh.observe(causes, false, now);
            if refresh.next_timeout().is_some_and(|due| due <= now) {
                refresh.on_built(now, Duration::from_millis(duration), has_problems);
                builds.push(time);
            }
        }
        builds
    }

    #[test]
    fn builds_follow_the_rates_after_a_move_until_they_have_settled() {
        let start = Instant::now();
        let mut refresh = Refresh::default();
        refresh.follow_move(Duration::ZERO, start);
        let builds = std::iter::from_fn(|| {
            let now = refresh.next_timeout()?;
            refresh.on_built(now, Duration::ZERO, false);
            refresh.follow_move(now - start, now);
            Some((now - start).as_secs())
        });
        assert_eq!(builds.take(20).collect::<Vec<_>>(), [2, 4, 6, 8, 10, 12, 14, 16]);
    }

    #[test]
    fn builds_end_after_a_change_even_if_a_problem_lasts() {
        assert_eq!(builds(0, 0, false), [500]);
        assert_eq!(builds(0, 0, true), [500, 3000]);
    }

    #[test]
    fn continuous_changes_cause_fewer_builds_of_a_larger_status() {
        assert_eq!(builds(3000, 0, false), [500, 1500, 2500, 3500]);
        assert_eq!(builds(3000, 250, false), [500, 5750]);
    }
}
