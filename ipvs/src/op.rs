//! Operations that change the IPVS table.

use std::fmt;
use std::net::IpAddr;

use crate::{Destination, Endpoint, Family, Forward, Netmask, Service, ServiceId};

/// A change of one IPVS service or destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Adds a virtual service without destinations.
    AddService(ServiceId, Service),
    /// Replaces the settings of a virtual service.
    EditService(ServiceId, Service),
    /// Deletes a virtual service and its destinations.
    DeleteService(ServiceId),
    AddDestination {
        service: ServiceId,
        endpoint: Endpoint,
        destination: Destination,
    },
    /// Replaces the settings of a destination.
    EditDestination {
        service: ServiceId,
        endpoint: Endpoint,
        destination: Destination,
    },
    DeleteDestination {
        service: ServiceId,
        endpoint: Endpoint,
    },
}

impl Op {
    /// The virtual service that the operation changes, or whose destination it changes.
    #[must_use]
    pub fn service(&self) -> ServiceId {
        match *self {
            Self::AddService(service, _)
            | Self::EditService(service, _)
            | Self::DeleteService(service)
            | Self::AddDestination { service, .. }
            | Self::EditDestination { service, .. }
            | Self::DeleteDestination { service, .. } => service,
        }
    }

    /// Why the kernel always refuses this operation as invalid.
    pub(crate) fn invalid_reason(&self) -> Option<&'static str> {
        match self {
            Self::AddService(id, service) | Self::EditService(id, service) => {
                match (service.netmask, id.family()) {
                    (Netmask::V4(_), Family::V6) | (Netmask::V6(_), Family::V4) => {
                        Some("the persistence netmask is of another address family than the service")
                    }
                    _ => None,
                }
            }
            Self::AddDestination { service, endpoint, destination }
            | Self::EditDestination { service, endpoint, destination } => {
                if service.family() != endpoint.family() && !matches!(destination.forward, Forward::Tunnel(_))
                {
                    Some("a destination of another address family than its service needs a tunnel")
                } else if !is_unicast(endpoint.address()) {
                    Some("the destination's address is not a unicast address")
                } else {
                    None
                }
            }
            Self::DeleteService(_) | Self::DeleteDestination { .. } => None,
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary = |destination: &Destination| {
            format!("{}, weight {}", destination.forward.into_str(), destination.weight)
        };
        match self {
            Self::AddService(id, service) => write!(f, "add service {id} ({})", service.scheduler),
            Self::EditService(id, service) => write!(f, "edit service {id} ({})", service.scheduler),
            Self::DeleteService(id) => write!(f, "delete service {id}"),
            Self::AddDestination { service, endpoint, destination } => {
                write!(f, "add destination {endpoint} to {service} ({})", summary(destination))
            }
            Self::EditDestination { service, endpoint, destination } => {
                write!(f, "edit destination {endpoint} of {service} ({})", summary(destination))
            }
            Self::DeleteDestination { service, endpoint } => {
                write!(f, "delete destination {endpoint} of {service}")
            }
        }
    }
}

/// Link-local IPv6 addresses count as unicast, because the kernel accepts the director's own link-local addresses as destinations.
fn is_unicast(address: IpAddr) -> bool {
    let broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
    !(address.is_unspecified() || address.is_multicast() || broadcast)
}
