//! The result of the first checks of a change.

use std::time::Instant;

use healthcheck::{Check, LastCheck};

/// The state of the changed services and VIPs on the director that has their clients.
pub enum FirstChecks {
    Running,
    /// Nothing is known to have stopped because of the change.
    Passed,
    /// Which service or VIP the change has stopped, and why.
    Failed(String),
}

impl FirstChecks {
    /// The worse of two results.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Failed(why), _) | (_, Self::Failed(why)) => Self::Failed(why),
            (Self::Passed, Self::Passed) => Self::Passed,
            _ => Self::Running,
        }
    }
}

/// Whether a result says something about the time after `time`. A held connection gives no further results while it works.
pub(super) fn is_after(check: &LastCheck, time: Instant) -> bool {
    check.at > time + check.outcome.took || check.monitor.check == Check::Idle
}
