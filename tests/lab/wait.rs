//! Waits for conditions.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

/// Long enough for an emulated guest on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The pause after the first check of a condition. It is also the longest violation that [`throughout`] can miss.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// How much later [`until`] may notice a condition whose check is expensive. For an emulated guest, building one status is as much work as
/// running three idle directors for this time.
const EXPENSIVE_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the condition holds, and notices that after a tenth more time, or after thirty times the time of a check, up to
/// [`EXPENSIVE_PAUSE`]. Panics after [`TIMEOUT`].
#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    loop {
        let start = Instant::now();
        if holds() {
            return;
        }
        assert!(begin.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        pause(start, (begin.elapsed() / 10).max(EXPENSIVE_PAUSE.min(30 * start.elapsed())));
    }
}

/// Panics if the condition does not hold for the whole duration.
#[track_caller]
pub(crate) fn throughout(duration: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    loop {
        let start = Instant::now();
        assert!(holds(), "not throughout {duration:?}: {what}");
        if begin.elapsed() >= duration {
            return;
        }
        pause(start, SHORTEST_PAUSE);
    }
}

/// Pauses between two checks. Slow checks are followed by longer pauses, to leave processor time to the code under
/// test.
fn pause(start: Instant, shortest: Duration) {
    sleep(shortest.max(2 * start.elapsed()).clamp(SHORTEST_PAUSE, Duration::from_secs(1)));
}
