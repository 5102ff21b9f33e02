//! The contents of an IPVS table.
//!
//! The model's types cannot hold invalid values. The kernel accepts some invalid values (protocol 1, a GUE tunnel without a port, firewall
//! mark 0); a listing reports them as [`Unknown`](crate::Unknown).

mod destination;
mod scheduler_flags;
mod service;

use std::collections::BTreeMap;

pub use destination::{Destination, Encapsulation, Forward, GreChecksum, GueChecksum, Thresholds, Weight};
pub use scheduler_flags::Flags;
pub use service::{
    Endpoint, EngineName, Family, Netmask, Persistence, PersistenceTimeout, Protocol, Scheduler, Service,
    ServiceId,
};

/// A virtual service and its destinations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceEntry {
    pub service: Service,
    pub destinations: BTreeMap<Endpoint, Destination>,
}

impl ServiceEntry {
    #[must_use]
    pub fn new(service: Service) -> Self {
        Self { service, destinations: BTreeMap::new() }
    }
}

/// An IPVS table, or a part of one.
pub type Table = BTreeMap<ServiceId, ServiceEntry>;

/// Why a value is not valid in IPVS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Invalid {
    /// An IPv4-mapped IPv6 address, which the kernel would take for `0.0.0.0`.
    #[error("{0} is an IPv4 address in IPv6 form; write it as IPv4")]
    MappedAddress(std::net::Ipv6Addr),
    #[error("{0:?} is not ADDRESS:PORT or [IPV6]:PORT")]
    Endpoint(String),
    #[error("{0:?} is not PROTOCOL ADDRESS:PORT or fwmark MARK")]
    ServiceId(String),
    #[error("{0:?} is not a name of 1 to 15 letters, digits, `_` or `-`")]
    Name(String),
    #[error("weight {0} is above 2147483647")]
    Weight(u32),
    #[error("threshold {0} is above 2147483647")]
    Threshold(u32),
    #[error("lower threshold {lower} is above the upper threshold {upper}")]
    Thresholds { upper: u32, lower: u32 },
    #[error("persistence timeout of {0} s is not between 1 s and 31 days")]
    PersistenceTimeout(u32),
    #[error("prefix length {0} is not between 1 and 128")]
    PrefixLength(u32),
    #[error("{0:?} is not the name of a network interface")]
    Interface(String),
    #[error("{0} is not a multicast address")]
    Group(std::net::IpAddr),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_ids_round_trip() {
        for text in [
            "tcp 192.0.2.10:80",
            "udp [2001:db8::10]:53",
            "sctp 192.0.2.10:0",
            "fwmark 7",
            "fwmark 4294967295 ipv6",
        ] {
            assert_eq!(text.parse::<ServiceId>().map(|id| id.to_string()), Ok(text.to_owned()));
        }
    }

    #[test]
    fn invalid_service_ids_are_refused() {
        for text in [
            "",
            "tcp",
            "tcp 192.0.2.10",
            "icmp 192.0.2.10:80",
            "fwmark 0",
            "fwmark -1",
            "tcp [::ffff:1.2.3.4]:80",
        ] {
            assert!(text.parse::<ServiceId>().is_err(), "{text}");
        }
    }
}
