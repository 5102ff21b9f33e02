//! The clock of leases and other deadlines.

use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// An instant of `CLOCK_BOOTTIME`, which never steps and continues while the machine sleeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BootTime(Duration);

impl BootTime {
    /// The latest possible instant, which stands for a deadline that never expires.
    pub const MAX: Self = Self(Duration::MAX);

    /// Reads `CLOCK_BOOTTIME`. The failover state machine never calls this, but gets the time as an argument.
    #[cfg(feature = "io")]
    #[must_use]
    pub fn now() -> Self {
        // Reading `CLOCK_BOOTTIME` fails only on kernels before 2.6.39, which are too old for this daemon.
        Self(nix::time::ClockId::CLOCK_BOOTTIME.now().map_or_default(Duration::from))
    }

    #[must_use]
    pub const fn from_origin(elapsed: Duration) -> Self {
        Self(elapsed)
    }

    #[must_use]
    pub const fn since_origin(self) -> Duration {
        self.0
    }

    /// The time elapsed since `earlier`, saturating at zero.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Sub<Duration> for BootTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}
