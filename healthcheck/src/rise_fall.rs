//! How many equal results in a row change the health of a checked host (`rise` and `fall`).

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use crate::CheckTiming;

/// Whether a checked host can serve, according to its checks. Ordered from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// The checked host cannot serve.
    Down,
    /// The checks have too few results to decide the health.
    #[default]
    Unknown,
    /// The checked host can serve.
    Up,
}

/// A run of consecutive passes or failures. Displays like `2 of 3 failures`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Streak {
    /// Whether the consecutive check results are passes, rather than failures.
    pub passed: bool,
    /// The number of consecutive passes or failures so far.
    pub length: u32,
    /// How many consecutive equal check results change the health: the `rise` or `fall` threshold.
    pub of: NonZeroU32,
}

impl fmt::Display for Streak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (one, many) = if self.passed { ("pass", "passes") } else { ("failure", "failures") };
        match self.length {
            length if length < self.of.get() => write!(f, "{length} of {} {many}", self.of),
            1 => write!(f, "1 {one}"),
            length => write!(f, "{length} {many} in a row"),
        }
    }
}

/// The health that follows from the results of one check.
///
/// `rise` passes in a row change it to up, and `fall` failures in a row to down. While it is unknown, a single pass is
/// enough, so that a working realserver serves at once; failures still need `fall`, so that one lost packet when the
/// daemon starts removes no realserver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RiseFall {
    health: Health,
    streak: Option<Streak>,
}

impl RiseFall {
    /// Creates a `rise` and `fall` counter with a known health, but without check results.
    #[must_use]
    pub const fn new(health: Health) -> Self {
        Self { health, streak: None }
    }

    /// Counts a check result, and changes the health once `rise` passes or `fall` failures have occurred in a row.
    pub fn record(&mut self, pace: &CheckTiming, passed: bool) {
        let threshold = if !passed {
            pace.fall
        } else if self.health == Health::Unknown {
            NonZeroU32::MIN
        } else {
            pace.rise
        };
        let length = match self.streak {
            Some(streak) if streak.passed == passed => streak.length.saturating_add(1),
            _ => 1,
        };
        self.streak = Some(Streak { passed, length, of: threshold });
        if length >= threshold.get() {
            self.health = if passed { Health::Up } else { Health::Down };
        }
    }

    #[must_use]
    pub const fn health(&self) -> Health {
        self.health
    }

    /// The current run of consecutive passes or failures. `None` before the first result.
    #[must_use]
    pub const fn streak(&self) -> Option<Streak> {
        self.streak
    }

    /// The time from the start of the latest check to the start of the next one.
    #[must_use]
    pub fn interval(&self, pace: &CheckTiming) -> Duration {
        let passed = self.streak.map(|streak| streak.passed);
        match (self.health, passed) {
            (Health::Unknown, _) | (Health::Up, Some(false)) | (Health::Down, Some(true)) => {
                pace.fast_interval
            }
            (Health::Up, _) => pace.interval,
            (Health::Down, _) => pace.down_interval,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pace(rise: u32, fall: u32) -> CheckTiming {
        CheckTiming {
            interval: Duration::from_secs(10),
            fast_interval: Duration::from_secs(1),
            down_interval: Duration::from_secs(5),
            rise: NonZeroU32::new(rise).unwrap(),
            fall: NonZeroU32::new(fall).unwrap(),
        }
    }

    #[test]
    fn rise_passes_or_fall_failures_change_the_health() {
        use Health::{Down, Unknown, Up};
        // (name, rise and fall, initial health, results, health after each)
        let cases: [(_, _, _, _, &[Health]); 8] = [
            ("one pass is enough at the start", (3, 3), Unknown, "p", &[Up]),
            ("failures count from the start", (2, 3), Unknown, "fff", &[Unknown, Unknown, Down]),
            ("a pass among the first failures", (2, 3), Unknown, "ffpff", &[Unknown, Unknown, Up, Up, Up]),
            ("a streak is broken", (2, 3), Up, "ffpfff", &[Up, Up, Up, Up, Up, Down]),
            ("rise of 2", (2, 3), Down, "pfpp", &[Down, Down, Down, Up]),
            ("rise and fall of 1", (1, 1), Up, "fpf", &[Down, Up, Down]),
            ("an initial health needs its failures", (2, 2), Up, "ff", &[Up, Down]),
            ("an initial health needs its passes", (2, 2), Down, "pp", &[Down, Up]),
        ];
        for (name, (rise, fall), start, results, expected) in cases {
            let mut rise_fall = RiseFall::new(start);
            let seen: Vec<_> = results
                .chars()
                .map(|result| {
                    rise_fall.record(&pace(rise, fall), result == 'p');
                    rise_fall.health()
                })
                .collect();
            assert_eq!(seen, expected, "{name}");
        }
    }

    #[test]
    fn the_interval_depends_on_the_health_and_the_latest_result() {
        let cases = [
            ("unknown", Health::Unknown, "", 1),
            ("unknown, one failure", Health::Unknown, "f", 1),
            ("up", Health::Up, "p", 10),
            ("up from before", Health::Up, "", 10),
            ("up, one failure", Health::Up, "pf", 1),
            ("up, a failure and a pass", Health::Up, "fp", 10),
            ("down", Health::Up, "fff", 5),
            ("down, one pass", Health::Down, "p", 1),
            ("up again", Health::Down, "pp", 10),
        ];
        for (name, start, results, seconds) in cases {
            let mut rise_fall = RiseFall::new(start);
            results.chars().for_each(|result| rise_fall.record(&pace(2, 3), result == 'p'));
            assert_eq!(rise_fall.interval(&pace(2, 3)).as_secs(), seconds, "{name}");
        }
    }

    #[test]
    fn a_single_sufficient_result_is_displayed_as_one() {
        let mut rise_fall = RiseFall::default();
        rise_fall.record(&pace(2, 3), true);
        assert_eq!(rise_fall.streak().map(|streak| streak.to_string()).as_deref(), Some("1 pass"));
    }

    #[test]
    fn a_streak_is_displayed_as_progress_and_then_as_a_count() {
        let mut rise_fall = RiseFall::new(Health::Up);
        let seen: Vec<_> = "pffff"
            .chars()
            .filter_map(|result| {
                rise_fall.record(&pace(2, 3), result == 'p');
                rise_fall.streak().map(|streak| streak.to_string())
            })
            .collect();
        let expected = [
            "1 of 2 passes",
            "1 of 3 failures",
            "2 of 3 failures",
            "3 failures in a row",
            "4 failures in a row",
        ];
        assert_eq!(seen, expected);
    }

    proptest! {
        #[test]
        fn health_never_changes_faster_than_rise_and_fall_allow(
            rise in 1_u32..5,
            fall in 1_u32..5,
            results in prop::collection::vec(any::<bool>(), 0..200),
        ) {
            let mut rise_fall = RiseFall::default();
            for (end, &passed) in results.iter().enumerate() {
                let before = rise_fall.health();
                rise_fall.record(&pace(rise, fall), passed);
                let run = results[..=end].iter().rev().take_while(|&&it| it == passed).count();
                let enough = match (before, passed) {
                    (Health::Unknown, true) => true,
                    (_, true) => run >= rise as usize,
                    (_, false) => run >= fall as usize,
                };
                let reached = if passed { Health::Up } else { Health::Down };
                prop_assert_eq!(rise_fall.health(), if enough { reached } else { before });
            }
        }
    }
}
