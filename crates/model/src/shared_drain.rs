//! A drain that the owner of a VIP reports to the other directors.

mod wire;

use failover::BootTime;
use ipvs::{Endpoint, Forward, ServiceId};
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

/// A deleted realserver that still has connections on the director that reports it.
#[serde_as]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedDrain {
    #[serde_as(as = "DisplayFromStr")]
    pub service: ServiceId,
    #[serde_as(as = "DisplayFromStr")]
    pub realserver: Endpoint,
    #[serde(with = "wire::ForwardDef")]
    pub forward: Forward,
    /// Sent as the remaining time, since each machine has its own clock.
    #[serde(rename = "remaining_ms", with = "wire::remaining")]
    pub deadline: BootTime,
}
