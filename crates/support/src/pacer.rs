//! Limits the share of the time that repeated work takes, however large its table grows.

use std::time::Duration;

/// Computes the pause after a run as a multiple of that run's duration.
#[derive(Clone, Copy, Debug)]
pub struct Pacer {
    factor: u32,
    min_pause: Duration,
}

impl Pacer {
    #[must_use]
    pub const fn new(factor: u32) -> Self {
        Self { factor, min_pause: Duration::ZERO }
    }

    #[must_use]
    pub const fn at_least(self, min_pause: Duration) -> Self {
        Self { min_pause, ..self }
    }

    #[must_use]
    pub fn pause_after(self, last_run: Duration) -> Duration {
        (last_run * self.factor).max(self.min_pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_run_from_its_minimum() {
        let pacer = Pacer::new(20).at_least(Duration::from_secs(1));
        for (run, pause) in [(0, 1000), (50, 1000), (300, 6000)] {
            assert_eq!(pacer.pause_after(Duration::from_millis(run)), Duration::from_millis(pause));
        }
        assert_eq!(Pacer::new(20).pause_after(Duration::ZERO), Duration::ZERO);
    }
}
