//! Nodes that restart, and a network that loses, repeats and forges datagrams.

mod clones;
mod forged;
mod handshake;
mod members;
mod replayed;
mod session;
mod world;

use std::num::NonZeroU64;
use std::time::Duration;

use super::{Channel, Received, Rejection};
use crate::keys::KeyRing;
use crate::message::{Heartbeat, Message, NodeStatus, Origin, ReplicaStatus, Sightings};
use crate::types::{Connectivity, Placements, Term};
use crate::{BootTime, LinkId, MemberId, NodeId, NodeSet};

const A: usize = 0;
const B: usize = 1;
const LINK: LinkId = LinkId(0);

fn node(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

fn ids(ids: impl IntoIterator<Item = u16>) -> Vec<MemberId> {
    ids.into_iter().filter_map(MemberId::new).collect()
}

fn ring(text: &str) -> KeyRing {
    KeyRing::parse(text).unwrap()
}

/// A node of a cluster with three nodes and two links.
fn start(me: usize, session: u64) -> Channel {
    let secret = [u8::try_from(session).unwrap(); 32];
    let keys = ring("auth 1\n1 sha256 a secret of some length\n");
    Channel::new(node(me), "web", &ids(1..=3), 2, NonZeroU64::new(session).unwrap(), secret, &keys)
}

fn message(term: u64) -> Message {
    let heartbeat = Heartbeat {
        term: Term(term),
        leader: None,
        lease: Duration::from_secs(2),
        status: NodeStatus {
            verdicts: Vec::new(),
            coverage: Vec::new(),
            leaving: false,
            not_ready: None,
            config_digest: 0,
            peers_heard: NodeSet::default(),
            connectivity: Connectivity::default(),
            faults: Vec::new(),
            routed_vips: Vec::new(),
            sightings: Sightings::default(),
            lacks_committed_address: false,
            is_sync_hung: false,
            lacks: Vec::new(),
            reachability: crate::Reachabilities::default(),
        },
        placements: Placements::default(),
        lease_requests: Vec::new(),
        election: None,
        document: ReplicaStatus::default(),
        fail_count: None,
        wants_ack: false,
        ack: None,
    };
    heartbeat.into()
}

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn count(channel: &Channel, kind: Rejection) -> u64 {
    channel.rejections().find(|(rejection, _)| *rejection == kind).unwrap().1
}

/// The session and the sequence number of an accepted message.
fn accepted(received: &Result<Received, Rejection>) -> Option<(u64, u64)> {
    match received {
        Ok(Received::Message(origin, _)) => Some((origin.session, origin.sequence)),
        _ => None,
    }
}

fn reply(received: Result<Received, Rejection>) -> Option<Vec<u8>> {
    match received {
        Ok(Received::Hello { reply, .. }) => reply,
        _ => None,
    }
}

/// Transfers a message, and the response if there is one. Returns whether the message was accepted.
fn send(now: BootTime, from: &mut Channel, to: &mut Channel, sequence: u64) -> bool {
    exchange(now, from, to, sequence, &mut || true)
}

fn exchange(
    now: BootTime,
    from: &mut Channel,
    to: &mut Channel,
    sequence: u64,
    arrives: &mut impl FnMut() -> bool,
) -> bool {
    let datagram = from.seal(to.me, LINK, sequence, &message(sequence));
    if !arrives() {
        return false;
    }
    let received = to.open(now, &datagram);
    let is_accepted = accepted(&received).is_some();
    if let Some(response) = reply(received).filter(|_| arrives()) {
        assert_eq!(reply(from.open(now, &response)), None, "a response to a response");
    }
    is_accepted
}

/// Two nodes that have each other's tokens, in sessions 1 and 2. The next sequence number is 11, and the time is 1 s.
fn connected() -> (Channel, Channel) {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    for sequence in 0..10 {
        send(at(100 * sequence), &mut a, &mut b, sequence);
        send(at(100 * sequence), &mut b, &mut a, sequence);
    }
    assert!(send(at(1000), &mut a, &mut b, 10) && send(at(1000), &mut b, &mut a, 10));
    (a, b)
}
