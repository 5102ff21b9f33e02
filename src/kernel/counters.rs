//! The counters of the IPVS table that the status shows. They need a third of the memory of a listing.

use std::collections::BTreeMap;

use ipvs::{Endpoint, ServiceId, ServiceListing, Statistics};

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
}

impl From<&ServiceListing> for ServiceCounters {
    fn from(service: &ServiceListing) -> Self {
        let destinations = service.destinations.iter().filter_map(|it| {
            let counters = DestinationCounters {
                active: it.active,
                inactive: it.inactive,
                total: it.statistics.connections,
            };
            (counters != DestinationCounters::default()).then_some((it.endpoint, counters))
        });
        Self { statistics: service.statistics, destinations: destinations.collect() }
    }
}
