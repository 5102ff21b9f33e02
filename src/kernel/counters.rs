//! The counters of the IPVS table that the status shows. They need less memory than a listing.

use std::collections::BTreeMap;
use std::time::Instant;

use ipvs::{Endpoint, ServiceId, ServiceListing, Statistics};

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
    pub overload: Overload,
}

impl ServiceCounters {
    /// Takes the counters from a listing. `before` are the service's counters from the previous listing.
    pub(super) fn new(now: Instant, service: &ServiceListing, before: Option<&Self>) -> Self {
        let destinations = service.destinations.iter().filter_map(|it| {
            let before = before
                .and_then(|service| service.destinations.get(&it.endpoint))
                .copied()
                .unwrap_or_default();
            let former = u64::from(before.active) + u64::from(before.inactive);
            let connections = u64::from(it.active) + u64::from(it.inactive);
            let counters = DestinationCounters {
                active: it.active,
                inactive: it.inactive,
                total: it.statistics.connections,
                overload: before.overload.next(now, it.destination.thresholds, former, connections),
            };
            (counters != DestinationCounters::default()).then_some((it.endpoint, counters))
        });
        Self { statistics: service.statistics, destinations: destinations.collect() }
    }
}
