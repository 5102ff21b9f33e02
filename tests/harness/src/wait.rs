//! Waits for conditions.

use std::{
    env,
    sync::LazyLock,
    thread::sleep,
    time::{Duration, Instant},
};

/// Long enough for an emulated guest on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The pause after the first check of a condition. With a cheap check, it is the longest violation that [`throughout`] can miss.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// The longest pause after an expensive check in virtual time. There, waiting is cheap: building one status is as much work as running three
/// idle directors for this time.
const VIRTUAL_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the condition holds, and notices that after a tenth more time. In virtual time, it can also take a hundred times as long as
/// a check, up to `VIRTUAL_PAUSE`. Panics after [`TIMEOUT`].
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    loop {
        let start = Instant::now();
        if holds() {
            return;
        }
        assert!(begin.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        pause(start, begin.elapsed() / 10, 100);
    }
}

/// Panics if the condition does not hold for the whole duration.
#[track_caller]
pub fn throughout(duration: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    loop {
        let start = Instant::now();
        assert!(holds(), "not throughout {duration:?}: {what}");
        if begin.elapsed() >= duration {
            return;
        }
        pause(start, SHORTEST_PAUSE, 20);
    }
}

/// Pauses between two checks. Slow checks are followed by longer pauses, to leave processor time to the code under
/// test. In virtual time, the pause is `factor` times as long as the check.
fn pause(start: Instant, shortest: Duration, factor: u32) {
    static IS_VIRTUAL: LazyLock<bool> =
        LazyLock::new(|| env::var_os("LVSD_LAB_CLOCK").is_some_and(|clock| clock == "virtual"));
    let shortest =
        if *IS_VIRTUAL { shortest.max(VIRTUAL_PAUSE.min(factor * start.elapsed())) } else { shortest };
    sleep(shortest.max(2 * start.elapsed()).clamp(SHORTEST_PAUSE, Duration::from_secs(1)));
}
