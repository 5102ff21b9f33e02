//! The way of one packet through this machine, as its trace tells it. Nothing here does I/O.

use std::net::SocketAddr;

use etherparse::{IpNumber, LaxIpSlice, TcpSlice};
use kernel::nat::trace::{Event, Verdict};

use super::table::{self, Checkpoint};
use crate::client::Segment;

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
        // The headers of TCP and UDP begin with the two ports.
        let [source_high, source_low, destination_high, destination_low] =
            payload.payload.first_chunk().copied().unwrap_or_default();
        // The trace cuts off the TCP options, without which etherparse refuses the header.
        let padded = [payload.payload, &[0; 40]].concat();
        let tcp = if payload.ip_number == IpNumber::TCP { TcpSlice::from_slice(&padded).ok() } else { None };
        Some(Self {
            source: SocketAddr::new(ip.source_addr(), u16::from_be_bytes([source_high, source_low])),
            destination: SocketAddr::new(
                ip.destination_addr(),
                u16::from_be_bytes([destination_high, destination_low]),
            ),
            tcp: tcp.as_ref().and_then(Segment::read).map(|segment| Segment { length: 0, ..segment }),
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PacketTrace {
    pub(super) events: Vec<Event>,
}

fn checkpoint(event: &Event) -> Option<Checkpoint> {
    if event.chain.table != table::NAME {
        return None;
    }
    event.chain.name.parse().ok()
}

impl PacketTrace {
    /// The last checkpoint that the packet has reached.
    pub(super) fn reached(&self) -> Option<Checkpoint> {
        self.events.iter().rev().find_map(checkpoint)
    }

    pub(super) fn at(&self, wanted: Checkpoint) -> Option<&Event> {
        self.events.iter().find(|event| checkpoint(event) == Some(wanted))
    }

    pub(super) fn headers_at(&self, wanted: Checkpoint) -> Option<Headers> {
        Headers::parse(&self.at(wanted)?.headers)
    }

    /// Whether the packet has left, was delivered, or was dropped by a rule.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.reached(), Some(Checkpoint::Departure | Checkpoint::Delivery))
            || self.events.last().is_some_and(|event| event.verdict == Verdict::Drop)
    }

    /// The events in each base chain, including those in the chains that it calls.
    fn base_chains(&self) -> impl DoubleEndedIterator<Item = &[Event]> {
        self.events.split_inclusive(|event| event.verdict != Verdict::Continue)
    }

    /// The events in the base chain of another program that has dropped the packet.
    pub(super) fn dropped_in(&self) -> Option<&[Event]> {
        let is_drop = |event: &Event| {
            matches!(event.verdict, Verdict::Drop | Verdict::Taken) && checkpoint(event).is_none()
        };
        self.base_chains().next_back().filter(|events| events.last().is_some_and(is_drop))
    }

    /// The events in the first base chain with a rule that `is_wanted` selects, up to this rule.
    pub(super) fn up_to(&self, is_wanted: impl Fn(&Event) -> bool) -> Option<&[Event]> {
        self.base_chains().find_map(|events| {
            let position = events.iter().position(&is_wanted)?;
            events.get(..=position)
        })
    }
}
