//! A timeout that grows with the work that it interrupts, so that slow work succeeds at a later attempt.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::threads::lock;

/// How long a raised limit outlasts the last slow work. Fast and slow work can alternate, such as reading and writing a file.
const MEMORY: Duration = Duration::from_secs(600);

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct TimeLimit {
    least: Duration,
    /// Bounds the wait for work that hangs.
    most: Duration,
    raised: Arc<Mutex<Option<Raised>>>,
}

#[derive(Clone, Copy, Debug)]
struct Raised {
    limit: Duration,
    last_slow_work: Instant,
}

impl TimeLimit {
    #[must_use]
    pub fn new(least: Duration, most: Duration) -> Self {
        Self { least, most, raised: Arc::default() }
    }

    #[must_use]
    pub fn get(&self) -> Duration {
        lock(&self.raised).map_or(self.least, |raised| raised.limit)
    }

    /// Allows later work twice this time. For interrupted work, `took` is the time until the interruption.
    pub fn record(&self, took: Duration, now: Instant) {
        let needed = took.saturating_mul(2).min(self.most);
        let mut raised = lock(&self.raised);
        if needed > self.least {
            let limit = raised.map_or(needed, |raised| raised.limit.max(needed));
            *raised = Some(Raised { limit, last_slow_work: now });
        } else if raised.is_some_and(|raised| now.duration_since(raised.last_slow_work) >= MEMORY) {
            *raised = None;
        }
    }

    /// Runs `work`, and records its duration, also if nobody waits for the result any more.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let result = work();
        self.record(start.elapsed(), Instant::now());
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_slow_work_and_returns_only_after_a_calm_time() {
        let limit = TimeLimit::new(Duration::from_secs(5), Duration::from_secs(60));
        let start = Instant::now();
        // (end of the work, its duration, the next limit), in seconds
        let table = [
            (1, 1, 5),
            (6, 5, 10),
            (16, 10, 20),
            (17, 1, 20),
            (30, 4, 20),
            (99, 50, 60),
            (698, 1, 60),
            (699, 1, 5),
        ];
        for (end, took, expected) in table {
            limit.record(Duration::from_secs(took), start + Duration::from_secs(end));
            assert_eq!(limit.get(), Duration::from_secs(expected), "at {end} s");
        }
    }
}
