//! Routing for `lvsd doctor`: which interfaces are in a VRF, and a temporary route for its probe.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE};
use nix::libc;

use super::netlink::NetlinkClient;
use super::rtnetlink;

/// The index of the VRF of each interface that is in one, by the interface's index.
pub fn vrfs() -> io::Result<BTreeMap<u32, u32>> {
    let links = NetlinkClient::open(libc::NETLINK_ROUTE)?.request(
        libc::RTM_GETLINK,
        NLM_F_DUMP,
        &[0; size_of::<libc::ifinfomsg>()],
    )?;
    Ok(links.iter().filter_map(|body| rtnetlink::parse_vrf_port(body)).collect())
}

/// A route to one address, which exists until this value is dropped.
pub struct HostRoute(IpAddr);

impl HostRoute {
    pub fn add(to: IpAddr, interface: u32) -> io::Result<Self> {
        let body = rtnetlink::host_route_body(to, Some(interface));
        NetlinkClient::open(libc::NETLINK_ROUTE)?.request(
            libc::RTM_NEWROUTE,
            NLM_F_CREATE | NLM_F_REPLACE,
            &body,
        )?;
        Ok(Self(to))
    }

    /// Removes lvsd's route to this address, if there is one.
    pub fn remove(to: IpAddr) {
        let body = rtnetlink::host_route_body(to, None);
        if let Ok(mut netlink) = NetlinkClient::open(libc::NETLINK_ROUTE) {
            let _ = netlink.request(libc::RTM_DELROUTE, 0, &body);
        }
    }
}

impl Drop for HostRoute {
    fn drop(&mut self) {
        Self::remove(self.0);
    }
}
