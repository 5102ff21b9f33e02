//! The state of a service as a whole.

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
