//! Messages of all kinds.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{
    Connectivity, NotReady, Placement, PlacementReason, PlacementRevision, Placements, RoutedVip, Term,
    VipFault,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use crate::cib::{Digest, DocumentId, MAX_BYTES, Version as CibVersion};
use crate::message::{
    Ack, CHUNK_BYTES, DocumentMessage, ElectionMessage, FailCount, Heartbeat, NodeStatus, ProposalOutcome,
    ReplicaStatus, Sightings,
};
use crate::{MAX_NODES, MAX_VIPS, NodeId, NodeSet, VipId};

pub(crate) fn node() -> impl Strategy<Value = NodeId> {
    (0..MAX_NODES).prop_map(|index| NodeId::new(index).unwrap())
}

pub(crate) fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    let first = (term(), option::of(node()), any::<u64>(), status(), placements(), vips());
    let rest = (
        option::of(election()),
        replica_status(),
        option::of(fail_count()),
        any::<bool>(),
        option::of(ack()),
    );
    (first, rest).prop_map(|((term, leader, lease, mut status, placements, lease_requests), rest)| {
        let (election, document, fail_count, wants_ack, ack) = rest;
        let acknowledged = ack.as_ref().map_or(0, |ack: &Ack| ack.vips.len());
        let lengths = [status.faults.len(), placements.vips.len(), lease_requests.len(), acknowledged];
        status.routed_vips.truncate(MAX_VIPS - lengths.into_iter().max().unwrap_or(0));
        let lease = Duration::from_nanos(lease);
        Heartbeat {
            term,
            leader,
            lease,
            status,
            placements,
            lease_requests,
            election,
            document,
            fail_count,
            wants_ack,
            ack,
        }
    })
}

pub(crate) fn document_message() -> impl Strategy<Value = DocumentMessage> {
    let length = |number: usize| u32::try_from(number).unwrap();
    let chunk = (1..=CHUNK_BYTES, 0..MAX_BYTES, 0..MAX_BYTES).prop_map(move |(count, before, after)| {
        let before = before.min(MAX_BYTES - count);
        let after = after.min(MAX_BYTES - count - before);
        (length(before + count + after), length(before), count)
    });
    let chunk =
        chunk.prop_flat_map(|(length, offset, count)| (Just((length, offset)), vec(any::<u8>(), count)));
    prop_oneof![
        (version(), digest()).prop_map(|(base, digest)| DocumentMessage::Propose { base, digest }),
        (digest(), any::<u32>()).prop_map(|(digest, offset)| DocumentMessage::FetchChunk { digest, offset }),
        (digest(), chunk).prop_map(|(digest, ((length, offset), bytes))| DocumentMessage::Chunk {
            digest,
            length,
            offset,
            bytes
        }),
        (digest(), outcome()).prop_map(|(digest, outcome)| DocumentMessage::Outcome { digest, outcome }),
    ]
}

fn outcome() -> impl Strategy<Value = ProposalOutcome> {
    prop_oneof![
        Just(ProposalOutcome::Committed),
        version().prop_map(ProposalOutcome::Conflict),
        Just(ProposalOutcome::Invalid),
    ]
}

fn version() -> impl Strategy<Value = CibVersion> {
    let numbers = (any::<u32>(), any::<u32>(), any::<u32>());
    numbers.prop_map(|(admin_epoch, epoch, num_updates)| CibVersion { admin_epoch, epoch, num_updates })
}

fn digest() -> impl Strategy<Value = Digest> {
    any::<u64>().prop_map(Digest::from_bits)
}

fn replica_status() -> impl Strategy<Value = ReplicaStatus> {
    (term(), version(), digest(), any::<bool>()).prop_map(|(term, version, digest, committed)| {
        ReplicaStatus { id: DocumentId { term, version }, digest, committed }
    })
}

fn fail_count() -> impl Strategy<Value = FailCount> {
    (vip(), any::<u16>()).prop_map(|(vip, count)| FailCount { vip, count })
}

fn term() -> impl Strategy<Value = Term> {
    any::<u64>().prop_map(Term)
}

fn vip() -> impl Strategy<Value = VipId> {
    any::<u32>().prop_map(VipId::from_bits)
}

fn vips() -> impl Strategy<Value = Vec<VipId>> {
    vec(vip(), 0..=MAX_VIPS)
}

fn fault() -> impl Strategy<Value = VipFault> {
    select(vec![
        VipFault::LinkDown,
        VipFault::NoInterface,
        VipFault::AddressInUse,
        VipFault::FailedTooOften,
        VipFault::NotConfigured,
    ])
}

fn status() -> impl Strategy<Value = NodeStatus> {
    (
        any::<bool>(),
        option::of(select(vec![
            NotReady::Ipvs,
            NotReady::Checks,
            NotReady::Hung,
            NotReady::Config,
            NotReady::Leases,
        ])),
        any::<u64>(),
        any::<u16>().prop_map(NodeSet::from_bits),
        (any::<u8>(), 0..=2u8).prop_map(|(pings, realservers)| Connectivity { pings, realservers }),
        vec((vip(), fault()), 0..=MAX_VIPS),
        vec(routed_vip(), 0..=MAX_VIPS),
    )
        .prop_map(
            |(leaving, not_ready, config_digest, peers_heard, connectivity, faults, routed_vips)| {
                NodeStatus {
                    leaving,
                    not_ready,
                    config_digest,
                    peers_heard,
                    connectivity,
                    faults,
                    routed_vips,
                    sightings: Sightings::default(),
                    lacks_committed_address: false,
                    is_sync_hung: false,
                    lacks: Vec::new(),
                    reachability: crate::Reachabilities::default(),
                    verdicts: Vec::new(),
                    coverage: Vec::new(),
                }
            },
        )
}

fn routed_vip() -> impl Strategy<Value = RoutedVip> {
    let values = (vip(), any::<bool>(), any::<u8>(), any::<u32>());
    values.prop_map(|(vip, advertised, serving, selection)| RoutedVip { vip, advertised, serving, selection })
}

fn placements() -> impl Strategy<Value = Placements> {
    let placement = (option::of(node()), reason());
    let vips = btree_map(vip(), placement, 0..=MAX_VIPS).prop_map(|vips: BTreeMap<_, _>| {
        vips.into_iter().map(|(vip, (owner, reason))| Placement { vip, owner, reason }).collect()
    });
    (term(), any::<u64>(), vips)
        .prop_map(|(term, number, vips)| Placements { revision: PlacementRevision { term, number }, vips })
}

fn reason() -> impl Strategy<Value = PlacementReason> {
    prop_oneof![
        select(vec![
            PlacementReason::Unowned,
            PlacementReason::Preferred,
            PlacementReason::Moved,
            PlacementReason::NoCandidate
        ]),
        node().prop_map(PlacementReason::Dead),
        node().prop_map(PlacementReason::Left),
        node().prop_map(PlacementReason::Standby),
        node().prop_map(PlacementReason::Connectivity),
        (node(), fault()).prop_map(|(node, fault)| PlacementReason::Fault(node, fault)),
    ]
}

fn election() -> impl Strategy<Value = ElectionMessage> {
    prop_oneof![
        term().prop_map(ElectionMessage::PreVoteRequest),
        (term(), node()).prop_map(|(term, node)| ElectionMessage::PreVote(term, node)),
        term().prop_map(ElectionMessage::VoteRequest),
        (term(), node()).prop_map(|(term, node)| ElectionMessage::Vote(term, node)),
    ]
}

fn ack() -> impl Strategy<Value = Ack> {
    (any::<u64>(), vips()).prop_map(|(sequence, vips)| Ack { sequence, vips })
}
