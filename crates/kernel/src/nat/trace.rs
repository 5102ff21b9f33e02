//! Receives the verdicts of nftables about packets with `meta nftrace`, as `nft monitor trace` does (`nf_tables_trace.c`).

use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

use netlink_packet_core::{parse_u32_be, parse_u64_be};
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{setsockopt, sockopt};

use super::foreign_rules::ChainId;
use super::nft::HEADER;
use crate::netlink::{Subscription, messages};
use crate::rtnetlink::attribute;

/// `NFNLGRP_NFTRACE`; group n is bit n - 1.
const GROUP: u32 = 9;
/// The size of the socket's buffer in bytes. One packet causes an event in each chain, and large firewalls have hundreds.
const BUFFER: usize = 4 << 20;

// `enum nft_trace_attributes`
const TABLE: u16 = 1;
const CHAIN: u16 = 2;
const RULE_HANDLE: u16 = 3;
const VERDICT: u16 = 5;
const ID: u16 = 6;
const NETWORK_HEADER: u16 = 8;
const TRANSPORT_HEADER: u16 = 9;
const MARK: u16 = 14;
const POLICY: u16 = 16;
/// `NFTA_VERDICT_CODE`
const CODE: u16 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// The packet was dropped or rejected.
    Drop,
    /// The packet was queued for a program, or taken by a statement such as `synproxy`.
    Taken,
    /// The evaluation goes on, in this or another chain.
    Continue,
}

/// A packet has matched a rule, or has reached the end of a chain.
#[derive(Clone, Debug)]
pub struct Event {
    /// Identifies the packet while it is in one base chain.
    pub id: u32,
    pub chain: ChainId,
    /// The handle of the rule. `None` at the end of a chain.
    pub rule: Option<u64>,
    pub verdict: Verdict,
    pub mark: u32,
    /// The IP header and up to 20 bytes after it. Only the first event in each base chain has them.
    pub headers: Vec<u8>,
}

pub struct Trace(Subscription);

impl Trace {
    pub fn open() -> io::Result<Self> {
        let subscription = Subscription::open(libc::NETLINK_NETFILTER, 1 << (GROUP - 1))?;
        // A container may not exceed `rmem_max`. `receive` reports an overrun.
        let _ = setsockopt(&subscription.socket, sockopt::RcvBufForce, &BUFFER);
        Ok(Self(subscription))
    }

    /// Returns the waiting events, or waits up to `timeout` for some. Fails if events were lost.
    pub fn receive(&mut self, timeout: Duration) -> io::Result<Vec<Event>> {
        let timeout = PollTimeout::try_from(timeout + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX);
        let _ = poll(&mut [PollFd::new(self.0.socket.as_fd(), PollFlags::POLLIN)], timeout);
        let mut events = Vec::new();
        let mut is_complete = true;
        self.0.drain(|datagram| {
            is_complete &= datagram.is_some();
            events.extend(
                messages(datagram.unwrap_or_default())
                    .flatten()
                    .filter_map(|message| parse(message.payload())),
            );
        })?;
        if !is_complete {
            return Err(io::Error::other("other rules with nftrace cause too many events"));
        }
        Ok(events)
    }
}

fn parse(body: &[u8]) -> Option<Event> {
    let (&[family, ..], attributes) = body.split_first_chunk::<HEADER>()?;
    let bytes =
        |kind| attribute(attributes, kind, |value| Ok(value.to_vec())).ok().flatten().unwrap_or_default();
    let number = |attributes: &[u8], kind| attribute(attributes, kind, parse_u32_be).ok().flatten();
    let text = |kind| String::from_utf8_lossy(&bytes(kind)).replace(char::is_control, "");
    let family = match family.into() {
        libc::NFPROTO_INET => "inet",
        libc::NFPROTO_IPV4 => "ip",
        libc::NFPROTO_IPV6 => "ip6",
        libc::NFPROTO_BRIDGE => "bridge",
        _ => "netdev",
    };
    let code = number(attributes, POLICY).or_else(|| number(&bytes(VERDICT), CODE))?;
    // The upper bits have a queue number or an errno.
    let verdict = match code.cast_signed() & libc::NF_VERDICT_MASK {
        libc::NF_ACCEPT => Verdict::Accept,
        libc::NF_DROP => Verdict::Drop,
        libc::NF_STOLEN | libc::NF_QUEUE => Verdict::Taken,
        _ => Verdict::Continue,
    };
    Some(Event {
        id: number(attributes, ID)?,
        chain: ChainId { family: family.into(), table: text(TABLE), name: text(CHAIN) },
        rule: attribute(attributes, RULE_HANDLE, parse_u64_be).ok()?,
        verdict,
        mark: number(attributes, MARK).unwrap_or_default(),
        headers: [NETWORK_HEADER, TRANSPORT_HEADER].map(bytes).concat(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn properties_of_damaged_events(parts in prop::collection::vec((1..17_u16, any::<[u8; 4]>()), 0..40), cut in 0..400_usize) {
            let attribute = |(kind, value): &(u16, [u8; 4])| [&8_u16.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
            let body: Vec<u8> = [1, 0, 0, 0].into_iter().chain(parts.iter().flat_map(attribute)).take(cut).collect();
            if let Some(event) = super::parse(&body) {
                prop_assert!(event.headers.len() <= 8 && !event.chain.to_string().contains(char::is_control));
            }
        }
    }
}
