//! Describes the connectivity of a node by what the configuration checks.

use config::{Config, describe_monitor};
use failover::Connectivity;

use super::explanation::reached;

/// What counts in the [`Connectivity`] of directors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectivityChecks {
    ping_hosts: usize,
    /// The descriptions of the monitors of `[cluster]`.
    monitors: Vec<String>,
    /// Whether the directors are known to have no services. A witness does not know that.
    lacks_services: bool,
}

impl ConnectivityChecks {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let pings = config.cluster.iter().flat_map(|cluster| &cluster.ping);
        let monitors = config.cluster.iter().flat_map(|cluster| &cluster.monitors);
        Self {
            ping_hosts: pings.map(|ping| ping.hosts.len()).sum(),
            monitors: monitors.map(|monitor| describe_monitor(monitor)).collect(),
            lacks_services: config.services.is_empty() && !config.is_witness,
        }
    }

    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub fn pinging(ping_hosts: usize) -> Self {
        Self { ping_hosts, ..Self::default() }
    }

    /// The number of ping hosts and monitors.
    #[must_use]
    pub fn count(&self) -> u32 {
        (self.ping_hosts + self.monitors.len()).try_into().unwrap_or(u32::MAX)
    }

    /// What a node with this connectivity reaches.
    pub(super) fn reached(&self, connectivity: Connectivity) -> String {
        if self.monitors.is_empty() && !self.lacks_services {
            return reached(connectivity);
        }
        if self.count() == 0 {
            return "-".to_owned();
        }

        let checks = if self.monitors.is_empty() {
            "ping hosts"
        } else if self.ping_hosts == 0 {
            "monitors"
        } else {
            "ping hosts and monitors"
        };
        let passing = format!("{} of {} {checks}", connectivity.pings, self.count());
        if self.lacks_services {
            passing
        } else {
            format!("{passing}, {}", reached(Connectivity { pings: 0, ..connectivity }))
        }
    }

    /// Why a node has fewer [`Connectivity::pings`] than another, if monitors count. Heartbeats do not say which check fails.
    pub(super) fn failure(&self, node: &str) -> Option<String> {
        if self.monitors.is_empty() {
            return None;
        }
        let ping = if self.ping_hosts > 0 { "a ping or " } else { "" };
        Some(format!("{ping}the monitor {} fails on {node}", self.monitors.join(" or ")))
    }
}
