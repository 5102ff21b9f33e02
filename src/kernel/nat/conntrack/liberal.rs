//! Keeps the conntrack entries of a VIP usable while another director has the VIP.
//!
//! A TCP entry remembers sequence numbers. When the VIP returns, the connection has moved on: conntrack would refuse its packets, and track
//! them again with another source port, which the realserver resets. Deleting the entries would race with their `transfer`, so they are
//! made *liberal* instead: they accept any sequence number.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::libc;

use super::transfer::{ACKNOWLEDGE, NEW, header, liberal_tcp};
use super::{Flow, GET, flow_identifier, parse_flow};
use crate::config::IpProtocol;
use crate::kernel::netlink::{NetlinkClient, is};

/// Makes the entries of all TCP connections to these addresses liberal.
pub(in crate::kernel::nat) fn make_liberal(vips: &BTreeSet<IpAddr>) -> io::Result<()> {
    let mut requests = NetlinkClient::open(NETLINK_NETFILTER)?;
    let (flags, mut updates) = (liberal_tcp(None)?, Vec::new());
    let is_affected =
        |it: Flow| it.protocol == IpProtocol::Tcp.number() && vips.contains(&it.original.destination.ip());
    for header in vips.iter().copied().map(header).collect::<BTreeSet<_>>() {
        requests.dump(GET, &header, &mut |body| {
            if parse_flow(&body).ok().flatten().is_some_and(is_affected) {
                updates.extend(flow_identifier(&body).map(|flow| [flow.as_slice(), &flags].concat()));
            }
            ControlFlow::Continue(())
        })?;
    }
    let mut errors = requests.request_each(NEW, ACKNOWLEDGE, &updates)?.into_iter().filter_map(Result::err);
    // An entry may have expired since the dump.
    errors.find(|error| !is(error, &[libc::ENOENT])).map_or(Ok(()), Err)
}
