//! Slow start: the weight of a realserver that comes up rises step by step.

use std::time::{Duration, Instant};

/// The maximum number of steps in which slow start raises a realserver's weight.
const MAX_STEPS: u32 = 10;

/// The slow start of one realserver: its weight rises from 1 to the full weight in even steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlowStart {
    started: Instant,
}

impl SlowStart {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { started: now }
    }

    /// The realserver's weight at `now`. `duration` is the length of the whole slow start; `None` gives the full weight.
    pub(crate) fn weight(self, now: Instant, duration: Option<Duration>, full_weight: u32) -> u32 {
        let steps_left = self.step_times(duration, full_weight).filter(|&time| time > now).count() as u64;
        let steps = u64::from(steps(full_weight).max(1));
        let missing = u64::from(full_weight.saturating_sub(1)) * steps_left / steps;
        full_weight - u32::try_from(missing).unwrap_or(0)
    }

    /// When slow start next raises the realserver's weight. `None` if the full weight is reached.
    pub(crate) fn next_step(
        self,
        now: Instant,
        duration: Option<Duration>,
        full_weight: u32,
    ) -> Option<Instant> {
        self.step_times(duration, full_weight).find(|&time| time > now)
    }

    fn step_times(self, duration: Option<Duration>, full_weight: u32) -> impl Iterator<Item = Instant> {
        let steps = steps(full_weight);
        (1..=steps).filter_map(move |step| self.started.checked_add(duration?.saturating_mul(step) / steps))
    }
}

fn steps(full_weight: u32) -> u32 {
    full_weight.saturating_sub(1).min(MAX_STEPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_rises_in_at_most_ten_even_steps() {
        let duration = Some(Duration::from_secs(60));
        // (full weight, weights in the order in which they are reached)
        let cases: [(u32, &[u32]); 5] = [
            (0, &[0]),
            (1, &[1]),
            (2, &[1, 2]),
            (5, &[1, 2, 3, 4, 5]),
            (100, &[1, 11, 21, 31, 41, 51, 61, 71, 81, 91, 100]),
        ];
        for (full, expected) in cases {
            let begin = Instant::now();
            let slow_start = SlowStart::new(begin);
            let mut now = begin;
            let mut seen = vec![slow_start.weight(begin, duration, full)];
            while let Some(next) = slow_start.next_step(now, duration, full) {
                let just_before = next.checked_sub(Duration::from_nanos(1)).unwrap();
                assert_eq!(slow_start.weight(just_before, duration, full), *seen.last().unwrap());
                now = next;
                seen.push(slow_start.weight(now, duration, full));
            }
            assert_eq!(seen, expected, "{full}");
            assert!(now == begin || now == begin + Duration::from_secs(60), "{full}");
            assert_eq!(slow_start.weight(begin, None, full), full, "{full} without a slow start");
        }
    }
}
