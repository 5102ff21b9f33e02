//! Keeps the conntrack entries of a VIP usable while another director has the VIP.
//!
//! A TCP entry remembers sequence numbers. When the VIP returns, the connection has moved on: conntrack would refuse its packets, and track
//! them again with another source port, which the realserver resets. Deleting the entries would race with their `transfer`, so they are
//! made *liberal* instead: they accept any sequence number.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use config::IpProtocol;
use nix::libc;

use super::service_flow::liberal_tcp;
use super::transfer::{ACKNOWLEDGE, NEW};
use super::{BATCH, GET, flow_identifier, header, parse_flow};
use crate::ctnetlink;
use crate::netlink::is;

/// Makes the entries of all TCP connections to these addresses liberal. Returns `false` if it has stopped early because of `is_urgent`.
pub(in crate::nat) fn make_liberal(
    vips: &BTreeSet<IpAddr>,
    is_urgent: &dyn Fn() -> bool,
) -> io::Result<bool> {
    let mut reader = ctnetlink::open()?;
    let mut writer = ctnetlink::open()?;
    let liberal_flags = liberal_tcp(None)?;
    let mut update = |batch: &mut Vec<Vec<u8>>| -> io::Result<()> {
        let mut updates = Vec::new();
        for entry in batch.drain(..) {
            if is_connection_to(vips, &entry)
                && let Ok(identifier) = flow_identifier(&entry)
            {
                updates.push([identifier.as_slice(), &liberal_flags].concat());
            }
        }
        for answer in writer.request_each(NEW, ACKNOWLEDGE, &updates)? {
            // An entry may have expired since the dump.
            if let Err(error) = answer
                && !is(&error, &[libc::ENOENT])
            {
                return Err(error);
            }
        }
        Ok(())
    };

    let family_headers: BTreeSet<_> = vips.iter().copied().map(header).collect();
    let mut batch = Vec::new();
    for header in family_headers {
        let mut result = Ok(());
        let mut must_stop = false;
        reader.dump(GET, &header, &mut |entry| {
            batch.push(entry);
            if batch.len() == BATCH {
                result = update(&mut batch);
                must_stop = result.is_err() || is_urgent();
            }
            if must_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        result?;
        if must_stop {
            return Ok(false);
        }
    }
    update(&mut batch)?;
    Ok(true)
}

fn is_connection_to(vips: &BTreeSet<IpAddr>, entry: &[u8]) -> bool {
    let Ok(Some(flow)) = parse_flow(entry) else { return false };
    flow.protocol == IpProtocol::Tcp.number() && vips.contains(&flow.original.destination.ip())
}
