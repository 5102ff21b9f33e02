//! Aligns the work that the sync tasks do once a second.
//!
//! A wake-up costs more than that work, so all tasks, and all directors, use the same moments of the wall clock. If the clocks of directors
//! differ or jump, they only wake more often.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// The delay between reading the IPVS table and reporting connection counts to peers, so that the counts are recent.
const READ_TIME: Duration = Duration::from_millis(100);

/// When to read the IPVS table and check the sync daemons: at the next full second.
pub(super) fn next_read() -> Instant {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos();
    Instant::now() + INTERVAL.saturating_sub(Duration::from_nanos(elapsed.into()))
}

/// When to tell the other directors the number of connections.
pub(super) fn next_report() -> Instant {
    next_read() + READ_TIME
}
