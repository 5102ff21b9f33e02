//! What an operator can do with a realserver.

use serde::{Deserialize, Serialize};

/// The action of an override. State files have its JSON.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Action {
    Drain,
    Disable,
    /// Cancels all earlier overrides of the realserver: drain, disable and weight.
    Enable,
    Weight(u32),
}

impl Action {
    /// Whether this action cancels an earlier one for the same realserver.
    #[must_use]
    pub const fn replaces(self, earlier: Self) -> bool {
        matches!(
            (self, earlier),
            (Self::Enable, _)
                | (Self::Weight(_), Self::Weight(_))
                | (Self::Drain | Self::Disable, Self::Drain | Self::Disable)
        )
    }
}
