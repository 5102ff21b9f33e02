//! Routes by which this machine accepts packets to addresses that none of its interfaces needs to have.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use nix::libc;

use super::netlink::{NetlinkClient, is};
use super::rtnetlink::{self, Error, Operation};

/// The errors that mean that the kernel has no routes of an address family.
pub(super) const NO_FAMILY: [i32; 4] =
    [libc::ENOENT, libc::EAFNOSUPPORT, libc::EOPNOTSUPP, libc::EPROTONOSUPPORT];

/// The local routes of lvsd in the network namespace in which this was opened. They have a protocol number of their own.
#[derive(Debug)]
pub(super) struct LocalRoutes {
    requests: NetlinkClient,
}

impl LocalRoutes {
    pub(super) fn open() -> Result<Self, Error> {
        // With strict checking, the kernel dumps only the requested routes. A director can have a million other routes.
        let requests = NetlinkClient::open_strict(libc::NETLINK_ROUTE);
        Ok(Self { requests: requests.map_err(|cause| Error::new(Operation::Open, cause))? })
    }

    pub(super) fn list(&mut self) -> Result<BTreeSet<IpAddr>, Error> {
        let mut addresses = BTreeSet::new();
        for family in [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)] {
            let body = rtnetlink::local_routes_body(family);
            match self.requests.request(libc::RTM_GETROUTE, NLM_F_DUMP, &body) {
                Ok(bodies) => {
                    addresses.extend(bodies.iter().filter_map(|body| rtnetlink::parse_local_route(body)))
                }
                Err(error) if is(&error, &NO_FAMILY) => {}
                Err(cause) => return Err(Error::new(Operation::ListRoutes, cause)),
            }
        }
        Ok(addresses)
    }

    /// Adds a local route. Succeeds if it exists.
    pub(super) fn add(&mut self, to: IpAddr) -> Result<(), Error> {
        let body = rtnetlink::local_route_body(to);
        match self.requests.request(libc::RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, &body) {
            Err(error) if !is(&error, &[libc::EEXIST]) => Err(Error::new(Operation::AddRoute(to), error)),
            _ => Ok(()),
        }
    }

    /// Removes a local route. Succeeds if it does not exist.
    pub(super) fn remove(&mut self, to: IpAddr) -> Result<(), Error> {
        match self.requests.request(libc::RTM_DELROUTE, 0, &rtnetlink::local_route_body(to)) {
            Err(error) if !is(&error, &[libc::ESRCH]) => Err(Error::new(Operation::RemoveRoute(to), error)),
            _ => Ok(()),
        }
    }
}
