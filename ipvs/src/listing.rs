//! The kernel's IPVS table with its counters.

use std::fmt;

use crate::{Destination, Endpoint, Service, ServiceEntry, ServiceId, Table};

/// The traffic counters of a service or destination: totals since its creation or the last reset, and rates per second.
///
/// `in` is from clients, `out` to clients. Only destinations with NAT have `out`, because other replies do not pass the
/// director.
///
/// The kernel updates the counters every two seconds. A destination that is added again within two minutes of its deletion may
/// keep its old totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub connections: u64,
    pub packets_in: u64,
    pub packets_out: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub connection_rate: u64,
    pub packet_rate_in: u64,
    pub packet_rate_out: u64,
    pub byte_rate_in: u64,
    pub byte_rate_out: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestinationListing {
    pub endpoint: Endpoint,
    pub destination: Destination,
    /// Connections in an active state, for example established TCP connections.
    pub active: u32,
    pub inactive: u32,
    pub persistent: u32,
    pub statistics: Statistics,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceListing {
    pub id: ServiceId,
    pub service: Service,
    pub statistics: Statistics,
    /// The service's destinations in the kernel's order: the newest first.
    pub destinations: Vec<DestinationListing>,
}

impl ServiceListing {
    /// The settings of the service and its destinations, without the counters.
    #[must_use]
    pub fn entry(&self) -> ServiceEntry {
        let destinations =
            self.destinations.iter().map(|listing| (listing.endpoint, listing.destination)).collect();
        ServiceEntry { service: self.service.clone(), destinations }
    }
}

/// An IPVS service or destination in the kernel that lvsd cannot decode or represent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unknown {
    /// The IPVS service that cannot be represented, or to which such a destination belongs, if its ID could be decoded.
    pub service: Option<ServiceId>,
    pub endpoint: Option<Endpoint>,
    /// Why lvsd cannot represent the kernel's IPVS service or destination, in one line.
    pub description: String,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.endpoint, self.service) {
            (Some(endpoint), Some(service)) => write!(f, "destination {endpoint} of {service}: ")?,
            (Some(endpoint), None) => write!(f, "destination {endpoint}: ")?,
            (None, Some(service)) => write!(f, "service {service}: ")?,
            (None, None) => {}
        }
        f.write_str(&self.description)
    }
}

/// All services and destinations that the kernel lists, with their counters.
///
/// The kernel does not take a snapshot. While another program changes the table, objects may be missing or outdated.
/// Two equal listings in succession are correct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The services, in the order of the kernel's dump.
    pub services: Vec<ServiceListing>,
    pub unknown: Vec<Unknown>,
}

impl Listing {
    /// The settings of all listed services and destinations, without the counters.
    #[must_use]
    pub fn table(&self) -> Table {
        self.services.iter().map(|observed| (observed.id, observed.entry())).collect()
    }
}
