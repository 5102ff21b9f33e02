//! Names of hosts and ports.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use config::names::{self, SERVICES};
use ipvs::Protocol;

/// Looks up names of hosts and ports. By default, no name is known.
pub trait Names {
    /// Resolves a host name to an IPv4 address; ipvsadm never resolves names to IPv6.
    fn address(&self, _host: &str) -> Option<Ipv4Addr> {
        None
    }
    /// Looks up the port number for a services(5) name.
    fn port(&self, _service: &str, _protocol: Protocol) -> Option<u16> {
        None
    }
    /// Looks up the host name of an address.
    fn host(&self, _address: IpAddr) -> Option<String> {
        None
    }
    /// Looks up the services(5) name of a port.
    fn service(&self, _port: u16, _protocol: Protocol) -> Option<String> {
        None
    }
}

/// A resolver without any names, as for `-n`: addresses and ports stay numeric.
#[derive(Clone, Copy, Debug)]
pub struct Numeric;

impl Names for Numeric {}

/// Resolves names through the system's resolver and `/etc/services`, and caches reverse lookups.
#[derive(Default)]
pub struct SystemNames {
    hosts: RefCell<HashMap<IpAddr, Option<String>>>,
}

impl Names for SystemNames {
    fn address(&self, host: &str) -> Option<Ipv4Addr> {
        names::addresses(host).ok()?.into_iter().find_map(|address| match address {
            IpAddr::V4(v4) => Some(v4),
            IpAddr::V6(_) => None,
        })
    }

    fn port(&self, service: &str, protocol: Protocol) -> Option<u16> {
        SERVICES.port(service, protocol)
    }

    fn host(&self, address: IpAddr) -> Option<String> {
        self.hosts
            .borrow_mut()
            .entry(address)
            .or_insert_with(|| dns_lookup::lookup_addr(&address).ok())
            .clone()
    }

    fn service(&self, port: u16, protocol: Protocol) -> Option<String> {
        SERVICES.name(port, protocol).map(str::to_owned)
    }
}
