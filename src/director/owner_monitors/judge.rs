//! Decides whether a monitor with `owner_only` counts as failed on this director. This module does no I/O.
//!
//! ```text
//!          acquired             passes
//!   Idle -----------> Starting --------> Running
//!    ^                 ^    |              | ^
//!    | pause has       |    +-> Failing <--+ | passes
//!    | ended           |         |  +--------+
//!    +---- Avoided ----+         |
//!             ^   acquired       | released
//!             +------------------+
//! ```
//!
//! A failure outlasts the release of the VIP, and the pause does not run while the VIP has no working owner. If the program fails everywhere,
//! each director therefore gets one turn. After that all are equal, and the VIP stays with the preferred one.

use std::time::{Duration, Instant};

/// How often the pause doubles. Each return to a director whose program is still broken interrupts clients.
const MAX_DOUBLINGS: u32 = 7;

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Situation {
    pub(super) is_owner: bool,
    /// Whether `on_acquire` runs, or the `on_release` for which it waits.
    pub(super) runs_hook: bool,
    /// The result of the checks.
    pub(super) passes: bool,
    pub(super) has_working_owner: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// How long after `on_acquire` the checks do not count yet.
    pub(super) start: Duration,
    /// The longest run of `on_acquire`.
    pub(super) hook: Duration,
    pub(super) failure_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Failed,
    Passed,
    Forgotten,
}

#[derive(Default)]
pub(super) struct Judge {
    phase: Phase,
    /// The failures since the program last ran for a whole `failure_timeout`.
    failures: u32,
    is_reported: bool,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Idle,
    Starting {
        since: Instant,
    },
    Running {
        since: Instant,
    },
    Failing,
    Avoided {
        since: Instant,
    },
}

impl Judge {
    pub(super) fn update(&mut self, situation: Situation, limits: Limits, now: Instant) -> Option<Change> {
        self.phase = if situation.is_owner {
            self.as_owner(situation, limits, now)
        } else {
            self.as_other(situation, limits, now)
        };

        let change = match self.phase {
            Phase::Failing if !self.is_reported => Change::Failed,
            Phase::Running { .. } if self.is_reported => Change::Passed,
            Phase::Idle if self.is_reported => Change::Forgotten,
            _ => return None,
        };
        self.is_reported = change == Change::Failed;
        Some(change)
    }

    fn as_owner(&mut self, situation: Situation, limits: Limits, now: Instant) -> Phase {
        match self.phase {
            Phase::Idle | Phase::Avoided { .. } => Phase::Starting { since: now },
            Phase::Starting { .. } if situation.runs_hook => Phase::Starting { since: now },
            Phase::Starting { since } if now < since + limits.start => self.phase,
            Phase::Starting { .. } | Phase::Failing if situation.passes => Phase::Running { since: now },
            Phase::Running { since } if situation.passes => {
                if since + limits.failure_timeout <= now {
                    self.failures = 0;
                }
                self.phase
            }
            Phase::Starting { .. } | Phase::Running { .. } => {
                self.failures = self.failures.saturating_add(1);
                Phase::Failing
            }
            Phase::Failing => Phase::Failing,
        }
    }

    fn as_other(&self, situation: Situation, limits: Limits, now: Instant) -> Phase {
        match self.phase {
            Phase::Failing => Phase::Avoided { since: now },
            Phase::Avoided { .. } if !situation.has_working_owner => Phase::Avoided { since: now },
            Phase::Avoided { since } if now < since + self.pause(limits) => self.phase,
            _ => Phase::Idle,
        }
    }

    /// The next owner seems to work while its program starts, so the pause includes that time.
    fn pause(&self, limits: Limits) -> Duration {
        let doublings = self.failures.saturating_sub(1).min(MAX_DOUBLINGS);
        limits.hook + limits.start + limits.failure_timeout * 2_u32.pow(doublings)
    }

    /// Follows `lvsd vip cleanup`. The failure of an owner lasts, since its checks prove it.
    pub(super) const fn clean_up(&mut self) {
        self.failures = 0;
        if matches!(self.phase, Phase::Avoided { .. }) {
            self.phase = Phase::Idle;
        }
    }

    pub(super) const fn has_failed(&self) -> bool {
        matches!(self.phase, Phase::Failing | Phase::Avoided { .. })
    }

    pub(super) const fn is_reported(&self) -> bool {
        self.is_reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const LIMITS: Limits = Limits {
        start: Duration::from_secs(5),
        hook: Duration::from_secs(2),
        failure_timeout: Duration::from_secs(20),
    };

    /// Runs directors for an hour, of which the first is preferred. Returns the second of each move.
    fn moves<const N: usize>(works: [bool; N]) -> Vec<u32> {
        let start = Instant::now();
        let mut judges: [Judge; N] = std::array::from_fn(|_| Judge::default());
        let mut owner = 0;
        let mut moves = Vec::new();
        for second in 0..3600 {
            let has_working_owner = !judges[owner].has_failed();
            for (index, judge) in judges.iter_mut().enumerate() {
                let is_owner = index == owner;
                let situation = Situation {
                    is_owner,
                    runs_hook: false,
                    passes: is_owner && works[index],
                    has_working_owner,
                };
                judge.update(situation, LIMITS, start + SECOND * second);
            }
            let best = (0..N).min_by_key(|index| judges[*index].has_failed()).unwrap();
            if best != owner {
                owner = best;
                moves.push(second);
            }
        }
        moves
    }

    #[test]
    fn a_program_that_works_on_the_owner_moves_nothing() {
        assert_eq!(moves([true, false]), [0; 0]);
    }

    #[test]
    fn a_program_that_fails_everywhere_gets_one_turn_on_each_director() {
        assert_eq!(moves([false; 2]).len(), 2);
        assert_eq!(moves([false; 3]).len(), 3);
    }

    #[test]
    fn the_returns_to_a_broken_director_become_rarer() {
        let moves = moves([false, true]);
        let stays: Vec<_> = moves.as_chunks::<2>().0.iter().map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(stays[..4], [28, 48, 88, 168]);
    }

    #[test]
    fn the_start_begins_after_on_acquire_and_a_cleanup_ends_the_pause() {
        let start = Instant::now();
        let mut judge = Judge::default();
        let owner = Situation { is_owner: true, runs_hook: false, passes: false, has_working_owner: true };
        let starting = Situation { runs_hook: true, ..owner };
        let other = Situation { is_owner: false, ..owner };
        for (second, situation, expected) in [
            (0, starting, None),
            (9, starting, None),
            (13, owner, None),
            (14, owner, Some(Change::Failed)),
            (15, other, None),
        ] {
            assert_eq!(judge.update(situation, LIMITS, start + SECOND * second), expected, "{second}");
        }
        assert!(judge.has_failed());
        judge.clean_up();
        assert_eq!(judge.update(other, LIMITS, start + SECOND * 16), Some(Change::Forgotten));
    }
}
