//! The counters of the IPVS table that the status shows. They need less memory than a listing.

use std::collections::BTreeMap;
use std::time::Instant;

use ipvs::{DestinationListing, Endpoint, ServiceId, ServiceListing, Statistics};

use super::host::read_sysctl;
use super::overload::Overload;

pub type Counters = BTreeMap<ServiceId, ServiceCounters>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceCounters {
    pub statistics: Statistics,
    /// The counters of the IPVS destinations that have had a connection.
    pub destinations: BTreeMap<Endpoint, DestinationCounters>,
}

/// The connection counts of an IPVS destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DestinationCounters {
    pub active: u32,
    pub inactive: u32,
    pub total: u64,
    /// The kernel's estimate of the new connections per second.
    pub rate: u32,
    /// The persistence templates that refer to the destination.
    pub templates: u32,
    pub overload: Overload,
}

/// The weight and the connections of an IPVS destination, from one answer of the kernel. All are 0 if the table lacks the destination.
#[derive(Clone, Copy, Debug, Default)]
pub struct DestinationLoad {
    pub weight: u32,
    pub active: u32,
    pub inactive: u32,
    /// The persistence templates that send clients to the destination even if its weight is 0.
    pub templates: u32,
}

/// Whether the persistent clients of a destination with weight 0 get another destination.
#[must_use]
pub fn expires_quiescent_templates() -> bool {
    read_sysctl("ipv4/vs/expire_quiescent_template") > Some(0)
}

/// The destinations of an IPVS service, which the kernel lists only all together.
#[derive(Debug, Default)]
pub struct ServiceLoad(pub(super) Vec<DestinationListing>);

impl ServiceLoad {
    #[must_use]
    pub fn of(&self, destination: Endpoint) -> DestinationLoad {
        let listing = self.0.iter().find(|listing| listing.endpoint == destination);
        listing.map_or_default(DestinationLoad::new)
    }
}

impl DestinationLoad {
    fn new(listing: &DestinationListing) -> Self {
        let ignores_templates = listing.persistent > 0 && expires_quiescent_templates();
        Self {
            weight: listing.destination.weight.get(),
            active: listing.active,
            inactive: listing.inactive,
            templates: if ignores_templates { 0 } else { listing.persistent },
        }
    }

    /// The number of open connections. The kernel counts UDP flows as inactive, together with closed TCP connections.
    #[must_use]
    pub fn open(self, has_udp: bool) -> u32 {
        self.active.saturating_add(if has_udp { self.inactive } else { 0 })
    }
}

impl ServiceCounters {
    /// Takes the counters from a listing. `before` are the service's counters from the previous listing.
    pub(super) fn new(now: Instant, service: &ServiceListing, before: Option<&Self>) -> Self {
        let destinations = service.destinations.iter().filter_map(|listing| {
            let previous = before
                .and_then(|service| service.destinations.get(&listing.endpoint))
                .copied()
                .unwrap_or_default();
            let former = u64::from(previous.active) + u64::from(previous.inactive);
            let connections = u64::from(listing.active) + u64::from(listing.inactive);
            let counters = DestinationCounters {
                active: listing.active,
                inactive: listing.inactive,
                total: listing.statistics.connections,
                templates: listing.persistent,
                rate: u32::try_from(listing.statistics.connection_rate).unwrap_or(u32::MAX),
                overload: previous.overload.next(now, listing.destination.thresholds, former, connections),
            };
            (counters != DestinationCounters::default()).then_some((listing.endpoint, counters))
        });
        Self { statistics: service.statistics, destinations: destinations.collect() }
    }
}
