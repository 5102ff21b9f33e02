//! The state of a service as a whole.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// How a service is served, from best to worst.
#[derive(
    Clone,
    Copy,
    Debug,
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
    /// By all realservers that the operator has not taken out.
    Up,
    /// By some of them.
    Degraded,
    /// Also by realservers whose checks fail.
    Panic,
    /// By the fallback server.
    Fallback,
    Down,
}
