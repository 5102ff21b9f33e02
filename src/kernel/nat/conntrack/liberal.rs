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

use super::service_flow::liberal_tcp;
use super::transfer::{ACKNOWLEDGE, NEW};
use super::{Flow, GET, flow_identifier, header, parse_flow};
use crate::config::IpProtocol;
use crate::kernel::netlink::{NetlinkClient, is};

/// The number of conntrack entries that are read between two updates.
const BATCH: usize = 1024;

/// Makes the entries of all TCP connections to these addresses liberal. Returns `false` if it has stopped early because of `is_urgent`.
pub(in crate::kernel::nat) fn make_liberal(
    vips: &BTreeSet<IpAddr>,
    is_urgent: &dyn Fn() -> bool,
) -> io::Result<bool> {
    let (mut reader, mut writer) =
        (NetlinkClient::open(NETLINK_NETFILTER)?, NetlinkClient::open(NETLINK_NETFILTER)?);
    let (flags, mut batch) = (liberal_tcp(None)?, Vec::new());
    let is_affected =
        |it: Flow| it.protocol == IpProtocol::Tcp.number() && vips.contains(&it.original.destination.ip());
    let mut update = |batch: &mut Vec<Vec<u8>>| {
        let affected =
            batch.drain(..).filter(|body| parse_flow(body).ok().flatten().is_some_and(is_affected));
        let updates: Vec<_> = affected
            .filter_map(|body| Some([flow_identifier(&body).ok()?.as_slice(), &flags].concat()))
            .collect();
        let mut errors = writer.request_each(NEW, ACKNOWLEDGE, &updates)?.into_iter().filter_map(Result::err);
        // An entry may have expired since the dump.
        errors.find(|error| !is(error, &[libc::ENOENT])).map_or(Ok(()), Err)
    };
    for header in vips.iter().copied().map(header).collect::<BTreeSet<_>>() {
        let mut goes_on = Ok(true);
        reader.dump(GET, &header, &mut |body| {
            batch.push(body);
            if batch.len() == BATCH {
                goes_on = update(&mut batch).map(|()| !is_urgent());
            }
            if matches!(goes_on, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !goes_on? {
            return Ok(false);
        }
    }
    update(&mut batch).map(|()| true)
}
