//! Tests with the real kernel. They check its state with other programs, such as `ip`.
//!
//! `./scripts/test kernel::` runs them.

mod address;
mod announce;
mod lease_filter;
mod listen;
mod local_routes;
mod sysctl;
mod table;

use std::time::{Duration, Instant};

/// Waits for an effect of another process.
fn eventually(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
