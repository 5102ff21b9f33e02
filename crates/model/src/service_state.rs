//! The state of a service as a whole.

use std::fmt;

use ipvs::Endpoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// How a service is served, from best to worst.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    JsonSchema,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ServiceState {
    /// All realservers that the operator has not taken out are serving.
    #[default]
    Up,
    /// Only some of the realservers are serving.
    Degraded,
    /// Realservers are kept in service although their checks fail.
    Panic,
    /// No realserver is serving, so the fallback server does.
    Fallback,
    Down,
}

/// Why a service has its state. The numbers count realservers.
#[derive(Clone, Copy, Debug)]
pub enum ServiceReason {
    /// `waiting` realservers do not serve before their first checks.
    Serving {
        serving: usize,
        all: usize,
        failing: usize,
        waiting: usize,
    },
    Retiring,
    Held {
        held: usize,
        serving: usize,
        min_serving: usize,
    },
    NoPathWorks {
        held: usize,
        serving: usize,
    },
    Fallback(Endpoint),
    NoRealserver,
}

impl ServiceReason {
    #[must_use]
    pub const fn state(self) -> ServiceState {
        match self {
            Self::Serving { failing: 0, waiting: 0, .. } => ServiceState::Up,
            Self::Serving { .. } | Self::Retiring => ServiceState::Degraded,
            Self::Held { .. } | Self::NoPathWorks { .. } => ServiceState::Panic,
            Self::Fallback(_) => ServiceState::Fallback,
            Self::NoRealserver => ServiceState::Down,
        }
    }
}

impl fmt::Display for ServiceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb =
            |count: usize, one: &'static str, several: &'static str| if count == 1 { one } else { several };
        let are_kept = |held| verb(held, "fails, but is kept", "fail, but are kept");
        match *self {
            Self::Serving { serving, all, failing, waiting } => {
                write!(f, "{serving} of {all} realservers {}", verb(serving, "serves", "serve"))?;
                if failing > 0 {
                    write!(f, ", {failing} {}", verb(failing, "fails", "fail"))?;
                }
                if waiting > 0 {
                    write!(f, ", {waiting} {} first checks", verb(waiting, "awaits its", "await their"))?;
                }
                Ok(())
            }
            Self::Retiring => f.write_str("no configured realserver serves; deleted realservers still serve"),
            Self::Held { held, serving, min_serving } => {
                write!(
                    f,
                    "{held} of {serving} serving realservers {} because min_serving is {min_serving}",
                    are_kept(held)
                )
            }
            Self::NoPathWorks { held, serving } => {
                write!(
                    f,
                    "{held} of {serving} serving realservers {} because none passes through the VIP",
                    are_kept(held)
                )
            }
            Self::Fallback(fallback) => write!(f, "no realserver serves; the fallback {fallback} does"),
            Self::NoRealserver => f.write_str("no realserver serves"),
        }
    }
}
