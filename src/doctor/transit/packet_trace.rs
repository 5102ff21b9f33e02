//! The way of one packet through this machine, as its trace tells it. Nothing here does I/O.

use std::net::SocketAddr;

use etherparse::{IpNumber, LaxIpSlice, TcpSlice};

use super::table::{self, Checkpoint};
use crate::doctor::client::Segment;
use crate::kernel::nat::trace::{Event, Verdict};

/// The headers of a traced packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Headers {
    /// The ports have a meaning only for TCP and UDP.
    pub(super) source: SocketAddr,
    pub(super) destination: SocketAddr,
    pub(super) tcp: Option<Segment>,
}

impl Headers {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (ip, _) = LaxIpSlice::from_slice(bytes).ok()?;
        let payload = ip.payload();
        let [a, b, c, d] = payload.payload.first_chunk().copied().unwrap_or_default();
        // The trace cuts off the TCP options, without which etherparse refuses the header.
        let padded = [payload.payload, &[0; 40]].concat();
        let tcp = TcpSlice::from_slice(&padded).ok().filter(|_| payload.ip_number == IpNumber::TCP);
        Some(Self {
            source: SocketAddr::new(ip.source_addr(), u16::from_be_bytes([a, b])),
            destination: SocketAddr::new(ip.destination_addr(), u16::from_be_bytes([c, d])),
            tcp: tcp.as_ref().and_then(Segment::read).map(|it| Segment { length: 0, ..it }),
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PacketTrace {
    pub(super) events: Vec<Event>,
}

fn checkpoint(event: &Event) -> Option<Checkpoint> {
    event.chain.name.parse().ok().filter(|_| event.chain.table == table::NAME)
}

impl PacketTrace {
    /// The last checkpoint that the packet has reached.
    pub(super) fn reached(&self) -> Option<Checkpoint> {
        self.events.iter().rev().find_map(checkpoint)
    }

    pub(super) fn at(&self, wanted: Checkpoint) -> Option<&Event> {
        self.events.iter().find(|it| checkpoint(it) == Some(wanted))
    }

    pub(super) fn headers_at(&self, wanted: Checkpoint) -> Option<Headers> {
        Headers::parse(&self.at(wanted)?.headers)
    }

    /// Whether the packet has left, was delivered, or was dropped by a rule.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.reached(), Some(Checkpoint::Departure | Checkpoint::Delivery))
            || self.events.last().is_some_and(|it| it.verdict == Verdict::Drop)
    }

    /// The events in each base chain, including those in the chains that it calls.
    fn base_chains(&self) -> impl DoubleEndedIterator<Item = &[Event]> {
        self.events.split_inclusive(|it| it.verdict != Verdict::Continue)
    }

    /// The events in the base chain of another program that has dropped the packet.
    pub(super) fn dropped_in(&self) -> Option<&[Event]> {
        let is_drop =
            |it: &Event| matches!(it.verdict, Verdict::Drop | Verdict::Taken) && checkpoint(it).is_none();
        self.base_chains().next_back().filter(|events| events.last().is_some_and(is_drop))
    }

    /// The events in the first base chain with a rule that `is_wanted` selects, up to this rule.
    pub(super) fn up_to(&self, is_wanted: impl Fn(&Event) -> bool) -> Option<&[Event]> {
        self.base_chains().find_map(|events| events.get(..=events.iter().position(&is_wanted)?))
    }
}
