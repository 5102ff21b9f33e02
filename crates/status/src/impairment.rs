//! What keeps a service from working on one director, whether or not that director has the VIP.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{RealserverState, Service, ServiceState};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Impairment {
    /// No realserver accepts clients.
    Down,
    /// Only the fallback serves.
    Fallback,
    /// All serving realservers fail their checks, no client completes its handshake, or a later release reports another fault.
    #[serde(other)]
    Doubtful,
}

impl Impairment {
    pub(super) fn of(service: &Service) -> Option<Self> {
        let serving = || service.realservers.iter().filter(|realserver| realserver.effective_weight > 0);
        match service.state {
            ServiceState::Down => Some(Self::Down),
            ServiceState::Fallback => Some(Self::Fallback),
            ServiceState::Panic if serving().all(|realserver| realserver.state == RealserverState::Held) => {
                Some(Self::Doubtful)
            }
            _ => service.handshakes_fail.then_some(Self::Doubtful),
        }
    }

    /// The impaired services, by name.
    pub(super) fn of_all(services: &[Service]) -> BTreeMap<String, Self> {
        services
            .iter()
            .filter_map(|service| Self::of(service).map(|impairment| (service.name.clone(), impairment)))
            .collect()
    }
}
