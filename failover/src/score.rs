//! Scores as in Heartbeat 2 and Pacemaker: a VIP is placed at the node with the highest sum of scores.

#[cfg(test)]
mod tests;

use std::iter::Sum;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use toml::Value;

/// A placement score, from -1,000,000 (never) to 1,000,000 (always).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Score(i32);

impl Score {
    /// The placement score "always", which outweighs every score but [`NEG_INFINITY`](Self::NEG_INFINITY).
    pub const INFINITY: Self = Self(1_000_000);
    /// The placement score "never", which outweighs every other score.
    pub const NEG_INFINITY: Self = Self(-Self::INFINITY.0);

    /// Creates a placement score, clamped to the range from `NEG_INFINITY` to `INFINITY`.
    #[must_use]
    pub fn new(number: i32) -> Self {
        Self(number).clamp(Self::NEG_INFINITY, Self::INFINITY)
    }

    #[must_use]
    pub const fn get(self) -> i32 {
        self.0
    }
}

/// Adds up placement scores. Their order does not matter, because only the final sum is clamped.
impl Sum for Score {
    fn sum<I: Iterator<Item = Self>>(scores: I) -> Self {
        let mut finite = 0_i64;
        let mut has_infinity = false;
        for score in scores {
            match score {
                Self::NEG_INFINITY => return Self::NEG_INFINITY,
                Self::INFINITY => has_infinity = true,
                Self(number) => finite = finite.saturating_add(number.into()),
            }
        }
        match i32::try_from(finite) {
            _ if has_infinity => Self::INFINITY,
            Ok(number) => Self::new(number),
            Err(_) if finite < 0 => Self::NEG_INFINITY,
            Err(_) => Self::INFINITY,
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let score = match Value::deserialize(deserializer)? {
            Value::String(word) if word == "always" => Some(Self::INFINITY),
            Value::String(word) if word == "never" => Some(Self::NEG_INFINITY),
            Value::Integer(number @ -1_000_000..=1_000_000) => i32::try_from(number).ok().map(Self::new),
            _ => None,
        };
        score.ok_or_else(|| {
            D::Error::custom("invalid score, expected a number up to ±1000000, \"always\" or \"never\"")
        })
    }
}

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::INFINITY => serializer.serialize_str("always"),
            Self::NEG_INFINITY => serializer.serialize_str("never"),
            score => serializer.serialize_i32(score.get()),
        }
    }
}
