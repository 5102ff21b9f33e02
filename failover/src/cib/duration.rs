//! Durations as text, such as "10m".

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error};

const MAX: Duration = Duration::from_hours(366 * 24);
/// The units of a duration and their milliseconds, the longest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// A duration in whole milliseconds, written in the longest unit that divides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time(pub Duration);

impl Display for Time {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let milliseconds = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        match UNITS.into_iter().find(|(_, unit)| milliseconds > 0 && milliseconds % unit == 0) {
            Some((name, unit)) => write!(f, "{}{name}", milliseconds / unit),
            None => f.write_str("0s"),
        }
    }
}

fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let (_, millis_per_unit) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    let millis = number.parse::<u64>().ok()?.checked_mul(millis_per_unit)?;
    let duration = Duration::from_millis(millis);
    (duration <= MAX).then_some(duration)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse(&text).ok_or_else(|| {
        D::Error::custom(
            "invalid duration, expected a whole number and a unit (ms, s, m, h, d), as in \"10m\"",
        )
    })
}
