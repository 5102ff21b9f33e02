//! The clients that the kernel still sends to a realserver with weight 0, because their service is persistent.

use std::fmt;
use std::time::Duration;

use failover::cib::Time;
use ipvs::ServiceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Config, PortGroup};
use crate::kernel::KernelState;

/// The persistent clients that return to a realserver although its weight is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Persistence {
    /// The number of persistence templates; a client can have several. Null if other directors forward the clients.
    pub clients: Option<u32>,
    /// How long a client is remembered. Each of its connections starts this time again.
    pub timeout_seconds: u32,
}

impl Persistence {
    /// The clients of one destination of the IPVS service `id`, for which this kernel has `templates`. `group` has the service's address.
    pub(crate) fn of(
        config: &Config,
        kernel: &KernelState,
        id: ServiceId,
        group: Option<PortGroup>,
        templates: u32,
    ) -> Option<Self> {
        let timeout = kernel.table.get(&id)?.service.persistence.as_ref()?.timeout;
        let owns_vip = |group: PortGroup| {
            let mut addresses = config.vips.iter().flat_map(|vip| &vip.addresses);
            addresses.any(|net| net.addr() == group.address) && kernel.owns(config, group.address)
        };
        let has_all_templates = config.cluster.is_none() || group.is_some_and(owns_vip);
        if has_all_templates && templates == 0 {
            return None;
        }
        Some(Self { clients: has_all_templates.then_some(templates), timeout_seconds: timeout.as_seconds() })
    }

    /// The clients of several destinations, with the longest timeout.
    pub(crate) fn total(all: impl IntoIterator<Item = Self>) -> Option<Self> {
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
