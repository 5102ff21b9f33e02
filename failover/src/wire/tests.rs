//! Encodes and decodes all kinds of messages, and decodes malformed ones.

pub(crate) mod arbitrary;
mod later;
mod malformed;

use std::time::Duration;

use crate::Lack;
use crate::types::{
    Connectivity, NotReady, Placement, PlacementReason, PlacementRevision, Placements, RoutedVip, Term,
    VipFault,
};
use crate::{Coverage, Deficit, Verdicts};
use proptest::prelude::*;

use super::{Body, HEADER_BYTES, Header, Hello, MAX_DATAGRAM, Unverified, WireError, body, encode};
use crate::cib::{Digest, DocumentId, MAX_BYTES, Version as CibVersion};
use crate::keys::{Mac, Method};
use crate::message::{
    Ack, CHUNK_BYTES, DocumentMessage, ElectionMessage, FailCount, Heartbeat, Message, NodeStatus,
    ProposalOutcome, ReplicaStatus, Sightings,
};
use crate::{ClusterId, LinkId, MAX_VIPS, NodeId, NodeSet, VipId};

fn node(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

const VERSION: CibVersion = CibVersion { admin_epoch: 1, epoch: 2, num_updates: 3 };

fn mac() -> Mac {
    Mac::new(Method::Sha256, b"secret")
}

fn header() -> Header {
    Header {
        key: 3,
        sender: node(1),
        receiver: node(8),
        link: LinkId(2),
        cluster: ClusterId::of("web"),
        session: 0x1112_1314_1516_1718,
        token: 0x2122_2324_2526_2728,
        sequence: 0x3132_3334_3536_3738,
    }
}

/// A heartbeat of the minimum length.
fn small() -> Heartbeat {
    Heartbeat {
        term: Term(7),
        leader: None,
        lease: Duration::from_secs(2),
        status: NodeStatus {
            verdicts: Vec::new(),
            coverage: Vec::new(),
            leaving: false,
            not_ready: None,
            config_digest: 0x4142_4344_4546_4748,
            peers_heard: NodeSet::from_bits(0b11),
            connectivity: Connectivity { pings: 2, realservers: 2 },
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
    }
}

/// A heartbeat of the maximum length.
fn large() -> Heartbeat {
    with_vips(MAX_VIPS, 0)
}

/// A heartbeat with the maximum content for these numbers of VIPs with one owner and of routed VIPs.
fn with_vips(owned: usize, routed: usize) -> Heartbeat {
    let vip = |number| VipId::from_bits(u32::try_from(number).unwrap());
    let vips: Vec<_> = (0..owned).map(vip).collect();
    let routed_vips = (owned..owned + routed).map(vip).map(routed_vip).collect();
    let reason = PlacementReason::Fault(node(1), VipFault::FailedTooOften);
    let placement = |&vip| Placement { vip, owner: Some(node(2)), reason };
    let faults = vips.iter().map(|&vip| (vip, VipFault::NotConfigured)).collect();
    Heartbeat {
        leader: Some(node(8)),
        status: NodeStatus { not_ready: Some(NotReady::Checks), faults, routed_vips, ..small().status },
        placements: Placements {
            revision: PlacementRevision { term: Term(7), number: 9 },
            vips: vips.iter().map(placement).collect(),
        },
        lease_requests: vips.clone(),
        election: Some(ElectionMessage::Vote(Term(8), node(8))),
        fail_count: Some(FailCount { vip: VipId::of("www"), count: 3 }),
        wants_ack: true,
        ack: Some(Ack { sequence: 5, vips }),
        ..small()
    }
}

const fn routed_vip(vip: VipId) -> RoutedVip {
    RoutedVip { vip, advertised: true, serving: 2, selection: 0xb1b2_b3b4 }
}

fn datagram(message: impl Into<Message>) -> Vec<u8> {
    encode(&header(), &Body::Message(&message.into()), &mac())
}

fn decode(datagram: &[u8]) -> Result<(Header, Body<Message>), WireError> {
    let verified = Unverified::parse(datagram)?.verify(&mac())?;
    Ok((*verified.header(), verified.body()?))
}

#[test]
fn a_hello_has_the_expected_bytes() {
    let datagram = encode(&header(), &Body::Hello(Hello::Response { echo: 0x51, token: 0x61 }), &mac());
    let cluster = ClusterId::of("web").bits().to_be_bytes();
    let expected = [
        &b"lvsd\x01\x00\x03\x01\x08\x02\x00\x10"[..],
        &cluster,
        &[0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18],
        &[0x21, 0x22, 0x23, 0x24, 0x25, 0x26, 0x27, 0x28],
        &[0x31, 0x32, 0x33, 0x34, 0x35, 0x36, 0x37, 0x38],
        &[0, 0, 0, 0, 0, 0, 0, 0x51],
        &[0, 0, 0, 0, 0, 0, 0, 0x61],
    ]
    .concat();
    assert_eq!(datagram, [&expected[..], &mac().sign(&expected)].concat());
}

#[test]
fn a_heartbeat_has_the_expected_bytes() {
    let message = Heartbeat {
        election: Some(ElectionMessage::PreVote(Term(8), node(2))),
        document: ReplicaStatus {
            id: DocumentId { term: Term(6), version: VERSION },
            digest: Digest::from_bits(0x7172_7374_7576_7778),
            committed: true,
        },
        fail_count: Some(FailCount { vip: VipId::from_bits(0xa1a2_a3a4), count: 2 }),
        placements: Placements {
            revision: PlacementRevision { term: Term(6), number: 5 },
            vips: vec![Placement {
                vip: VipId::from_bits(0xa1a2_a3a4),
                owner: Some(node(1)),
                reason: PlacementReason::Fault(node(4), VipFault::FailedTooOften),
            }],
        },
        ..small()
    };
    let expected = [
        &[0, 0, 0, 0, 0, 0, 0, 7, 15][..],
        &2_000_000_000_u64.to_be_bytes(),
        &[0, 0, 0x41, 0x42, 0x43, 0x44, 0x45, 0x46, 0x47, 0x48, 0, 0b11, 2, 2, 0],
        &[0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 5],
        &[1, 0xa1, 0xa2, 0xa3, 0xa4, 1, 0xa4],
        &[0],
        &[2, 0, 0, 0, 0, 0, 0, 0, 8, 2],
        &[0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3],
        &[0x71, 0x72, 0x73, 0x74, 0x75, 0x76, 0x77, 0x78, 1],
        &[1, 0xa1, 0xa2, 0xa3, 0xa4, 0, 2],
        &[0, 0],
    ]
    .concat();
    assert_eq!(body::write_heartbeat(&message), expected);
}

#[test]
fn routed_vips_are_at_the_end_of_a_heartbeat() {
    let routed_vips = vec![routed_vip(VipId::from_bits(0xa1a2_a3a4))];
    let message = Heartbeat { status: NodeStatus { routed_vips, ..small().status }, ..small() };
    let expected = [1, 0xa1, 0xa2, 0xa3, 0xa4, 1, 2, 0xb1, 0xb2, 0xb3, 0xb4];
    assert_eq!(body::write_heartbeat(&message), [&body::write_heartbeat(&small())[..], &expected].concat());
}

#[test]
fn a_heartbeat_with_routed_vips_fits_into_a_datagram() {
    for routed in 1..=MAX_VIPS {
        let message = with_vips(MAX_VIPS - routed, routed);
        let datagram = datagram(message.clone());
        assert!(datagram.len() < 1399, "{routed} routed VIPs: {} bytes", datagram.len());
        assert_eq!(decode(&datagram), Ok((header(), Body::Message(message.into()))), "{routed} routed VIPs");
    }
}

#[test]
fn routed_vips_that_do_not_fit_into_a_datagram_are_left_out() {
    // VIPs with one owner, routed VIPs, and how many of them fit
    for (owned, routed, sent) in [(MAX_VIPS, 1, 0), (MAX_VIPS, MAX_VIPS, 0), (32, MAX_VIPS, 60), (31, 63, 62)]
    {
        let datagram = datagram(with_vips(owned, routed));
        assert!(datagram.len() <= MAX_DATAGRAM);
        let expected = Body::Message(with_vips(owned, sent).into());
        assert_eq!(decode(&datagram), Ok((header(), expected)), "{owned} VIPs and {routed} routed ones");
    }
}

#[test]
fn the_longest_heartbeat_fits_into_a_datagram() {
    let datagram = datagram(large());
    assert_eq!(datagram.len(), HEADER_BYTES + body::MAX_HEARTBEAT_BYTES + 32);
    assert_eq!(datagram.len(), 1399);
    assert!(datagram.len() <= MAX_DATAGRAM);
    assert_eq!(decode(&datagram), Ok((header(), Body::Message(large().into()))));
}

#[test]
fn document_messages_have_the_expected_bytes() {
    let digest = Digest::from_bits(0x7172_7374_7576_7778);
    let known = [0x71, 0x72, 0x73, 0x74, 0x75, 0x76, 0x77, 0x78];
    let version = [0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3];
    let cases: [(DocumentMessage, u8, &[u8]); 6] = [
        (DocumentMessage::Propose { base: VERSION, digest }, 0, &version),
        (DocumentMessage::FetchChunk { digest, offset: 0x0102 }, 1, &[0, 0, 1, 2]),
        (
            DocumentMessage::Chunk { digest, length: 0x0302, offset: 0x0100, bytes: b"ab".to_vec() },
            2,
            &[0, 0, 3, 2, 0, 0, 1, 0, 0, 2, b'a', b'b'],
        ),
        (DocumentMessage::Outcome { digest, outcome: ProposalOutcome::Committed }, 3, &[0]),
        (
            DocumentMessage::Outcome { digest, outcome: ProposalOutcome::Conflict(VERSION) },
            3,
            &[&[1][..], &version].concat(),
        ),
        (DocumentMessage::Outcome { digest, outcome: ProposalOutcome::Invalid }, 3, &[2]),
    ];
    for (message, kind, rest) in cases {
        assert_eq!(body::write_document_message(&message), [&[kind][..], &known, rest].concat());
    }
}

proptest! {
    #[test]
    fn heartbeats_round_trip(message in arbitrary::heartbeat()) {
        let datagram = datagram(message.clone());
        prop_assert!(datagram.len() <= MAX_DATAGRAM);
        prop_assert_eq!(decode(&datagram), Ok((header(), Body::Message(message.into()))));
    }

    #[test]
    fn document_messages_round_trip(message in arbitrary::document_message()) {
        let datagram = datagram(message.clone());
        prop_assert!(datagram.len() <= MAX_DATAGRAM);
        prop_assert_eq!(decode(&datagram), Ok((header(), Body::Message(message.into()))));
    }

    #[test]
    fn a_document_message_has_only_one_valid_encoding(message in arbitrary::document_message(), at: prop::sample::Index, byte: u8) {
        let mut bytes = body::write_document_message(&message);
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let mut reader = super::Reader(&bytes);
        if let Ok(read) = body::read_document_message(&mut reader) {
            let rest = reader.0.len();
            prop_assert_eq!(body::write_document_message(&read), &bytes[..bytes.len() - rest]);
        }
    }

    #[test]
    fn headers_round_trip(
        (key, sender, receiver, link) in (any::<u8>(), arbitrary::node(), arbitrary::node(), any::<u8>()),
        (cluster, session, token, sequence) in (any::<u64>(), 1..=u64::MAX, any::<u64>(), any::<u64>()),
    ) {
        let link = LinkId(link);
        let cluster = ClusterId::from_bits(cluster);
        let header = Header { key, sender, receiver, link, cluster, session, token, sequence };
        let datagram = encode(&header, &Body::Hello(Hello::Request), &mac());
        prop_assert_eq!(decode(&datagram), Ok((header, Body::Hello(Hello::Request))));
    }

    #[test]
    fn a_heartbeat_has_only_one_valid_encoding(message in arbitrary::heartbeat(), at: prop::sample::Index, byte: u8) {
        let mut bytes = body::write_heartbeat(&message);
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let mut reader = super::Reader(&bytes);
        if let Ok(read) = body::read_heartbeat(&mut reader) {
            let is_later = format!("{read:?}").contains("Other");
            prop_assert!(is_later || bytes.starts_with(&body::write_heartbeat(&read)));
        }
    }
}

#[test]
fn the_coverage_of_all_vips_fits_beside_their_placements_and_leases() {
    let mut heartbeat = with_vips(64, 0);
    heartbeat.status.faults.clear();
    heartbeat.lease_requests.clear();
    let mut coverage = Coverage::without_deficits(VipId::from_bits(7), 1);
    coverage.add(node(0), Deficit::Realserver);
    coverage.add(node(8), Deficit::ConfirmedService);
    heartbeat.status.coverage = vec![coverage; 64];
    let body = body::write_heartbeat(&heartbeat);
    assert!(body.ends_with(&[0, 0, 0, 7, 0b111, 0, 1]));
    assert_eq!(decode(&malformed::signed(1, &body)), Ok((header(), Body::Message(heartbeat.into()))));
}

#[test]
fn the_lacks_of_all_vips_fit_beside_their_faults() {
    let mut heartbeat = with_vips(64, 0);
    heartbeat.ack = None;
    let kinds = [Some(Lack::Total), None, Some(Lack::Pending), Some(Lack::Partial)];
    let lacks = heartbeat.lease_requests.iter().zip(kinds.iter().cycle());
    heartbeat.status.lacks = lacks.filter_map(|(vip, lack)| Some((*vip, (*lack)?))).collect();
    heartbeat.status.is_sync_hung = true;
    let body = body::write_heartbeat(&heartbeat);
    assert!(body.ends_with(&[&[0, 1][..], &[0b10_01_00_11; 16]].concat()));
    assert_eq!(decode(&malformed::signed(1, &body)), Ok((header(), Body::Message(heartbeat.into()))));
}

#[test]
fn the_verdicts_of_all_vips_fit_and_displace_coverage() {
    let mut heartbeat = with_vips(64, 0);
    let vip = VipId::from_bits(7);
    heartbeat.status.faults.clear();
    heartbeat.lease_requests.clear();
    heartbeat.status.verdicts = vec![Verdicts { vip, required: 1, failing: 2, unknown: 4 }; 64];
    assert!(body::write_heartbeat(&heartbeat).ends_with(&[0, 0, 0, 7, 1, 2, 4]));
    heartbeat.status.coverage = vec![Coverage::without_deficits(vip, 1); 64];
    let read = decode(&malformed::signed(1, &body::write_heartbeat(&heartbeat)));
    let Ok((_, Body::Message(Message::Heartbeat(read)))) = read else { panic!("{read:?}") };
    assert_eq!(read.status.verdicts, heartbeat.status.verdicts);
}
