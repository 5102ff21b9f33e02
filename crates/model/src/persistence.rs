//! The clients that the kernel still sends to a realserver with weight 0, because their service is persistent.

use std::fmt;
use std::time::Duration;

use failover::cib::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The persistent clients that return to a realserver although its weight is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Persistence {
    /// The number of persistence templates; a client can have several. Null if other directors forward the clients.
    pub clients: Option<u32>,
    /// How long a client is remembered. Each of its connections starts this time again.
    pub timeout_seconds: u32,
}

impl Persistence {
    /// The clients of several destinations, with the longest timeout.
    pub fn total(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().reduce(|total, next| Self {
            clients: total.clients.zip(next.clients).map(|(total, next)| total.saturating_add(next)),
            timeout_seconds: total.timeout_seconds.max(next.timeout_seconds),
        })
    }
}

impl fmt::Display for Persistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let timeout = Time(Duration::from_secs(self.timeout_seconds.into()));
        match self.clients {
            Some(1) => {
                write!(f, "1 persistent client still comes, until it stays away for at least {timeout}")
            }
            Some(count) => {
                write!(
                    f,
                    "up to {count} persistent clients still come, until they stay away for at least {timeout}"
                )
            }
            None => {
                write!(f, "any persistent clients still come, until they stay away for at least {timeout}")
            }
        }
    }
}
