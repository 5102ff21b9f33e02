//! Follows the kernel's flag `IP_VS_DEST_F_OVERLOAD`, which IPVS does not report. No scheduler selects a destination with this flag.

use std::time::Instant;

use ipvs::Thresholds;

/// What successive connection counts of an IPVS destination show about its thresholds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overload {
    #[default]
    No,
    /// The destination is between its thresholds, and may have reached the upper threshold between two readings.
    Possible,
    /// The destination has reached the threshold `upper`, and has not fallen below its lower threshold since.
    Reached { upper: u32, since: Instant },
}

impl Overload {
    /// The destination's state after its number of connections has changed from `before` to `connections`.
    pub(super) fn next(self, now: Instant, thresholds: Thresholds, before: u64, connections: u64) -> Self {
        let upper = thresholds.upper();
        let lower = match thresholds.lower() {
            // Without a lower threshold, the kernel uses three quarters of the upper one.
            0 => (3 * u64::from(upper)).div_ceil(4),
            lower => lower.into(),
        };
        if upper == 0 || connections < lower {
            return Self::No;
        }

        let is_full = connections >= upper.into();
        match self {
            // A higher upper threshold clears the kernel's flag. Further connections suggest that it was cleared between two readings.
            Self::Reached { upper: former, since }
                if is_full || (upper <= former && connections <= before) =>
            {
                Self::Reached { upper, since }
            }
            _ if is_full => Self::Reached { upper, since: now },
            _ => Self::Possible,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overload_lasts_until_the_lower_threshold() {
        let now = Instant::now();
        let reached = Overload::Reached { upper: 10, since: now };
        // (name, former state, upper and lower threshold, former and current connections, state)
        let cases = [
            ("no limit", reached, (0, 0), (10, 10), Overload::No),
            ("rising", Overload::No, (10, 0), (0, 9), Overload::Possible),
            ("full", Overload::No, (10, 0), (0, 10), reached),
            ("above three quarters", reached, (10, 0), (10, 8), reached),
            ("below three quarters", reached, (10, 0), (10, 7), Overload::No),
            ("at the lower threshold", reached, (10, 2), (10, 2), reached),
            ("below the lower threshold", reached, (10, 2), (10, 1), Overload::No),
            ("rising again", reached, (10, 2), (2, 3), Overload::Possible),
            ("higher limit", reached, (11, 0), (10, 10), Overload::Possible),
        ];
        for (name, former, (upper, lower), (before, connections), expected) in cases {
            let thresholds = Thresholds::new(upper, lower).unwrap();
            assert_eq!(former.next(now, thresholds, before, connections), expected, "{name}");
        }
    }
}
