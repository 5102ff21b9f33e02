//! Datagrams that only later releases send.

use super::malformed::{chunk, placement, signed};
use super::*;

#[test]
fn bytes_after_the_known_end_are_ignored() {
    let digest = Digest::from_bits(7);
    let mut cases = vec![
        (0, vec![0; 16], Body::Hello(Hello::Request)),
        (0, [[1; 8], [2; 8]].concat(), Body::Hello(Hello::Response { echo: !0 / 255, token: !0 / 255 * 2 })),
    ];
    for heartbeat in [small(), with_vips(2, 0), with_vips(2, 2)] {
        let mut body = body::write_heartbeat(&heartbeat);
        if heartbeat.status.routed_vips.is_empty() {
            body.push(0);
        }
        // The empty lists `verdicts` and `coverage`, empty `sightings`, an unknown `reachability`, no lacking address, and no `lacks`.
        body.extend([0; 7]);
        body.extend([0x32, 0, 0, 0]);
        body.extend(heartbeat.placements.vips.chunks(4).map(|_| 0));
        cases.push((1, body, Body::Message(heartbeat.into())));
    }
    for message in [
        DocumentMessage::Propose { base: VERSION, digest },
        DocumentMessage::FetchChunk { digest, offset: 7 },
        chunk(100, 10, 20),
        DocumentMessage::Outcome { digest, outcome: ProposalOutcome::Conflict(VERSION) },
    ] {
        cases.push((2, body::write_document_message(&message), Body::Message(message.into())));
    }
    for (kind, body, expected) in cases {
        for addition in [&[][..], &[0], &[255; 40]] {
            let datagram = signed(kind, &[&body, addition].concat());
            assert_eq!(decode(&datagram), Ok((header(), expected.clone())), "{addition:?}");
        }
    }
}

#[test]
fn unknown_reasons_and_faults_have_a_safe_meaning() {
    let with = |not_ready, fault, reason| Heartbeat {
        placements: Placements { vips: vec![Placement { reason, ..placement(1) }], ..Placements::default() },
        status: NodeStatus { not_ready, faults: vec![(VipId::from_bits(1), fault)], ..small().status },
        ..small()
    };
    let known = with(None, VipFault::LinkDown, PlacementReason::Dead(node(1)));
    let other =
        with(Some(NotReady::Other), VipFault::Other, PlacementReason::Fault(node(1), VipFault::Other));
    for (not_ready, fault, reason) in [(6, 7, 0xf1), (255, 255, 0xf1)] {
        let mut body = body::write_heartbeat(&known);
        body[18] = not_ready;
        body[36] = fault;
        body[59] = reason;
        assert_eq!(decode(&signed(1, &body)), Ok((header(), Body::Message(other.clone().into()))));
    }
    let passed_on = PlacementReason::Fault(node(1), VipFault::AddressInUse);
    let written = with(Some(NotReady::Ipvs), VipFault::AddressInUse, passed_on);
    assert_eq!(
        body::write_heartbeat(&other),
        body::write_heartbeat(&written),
        "the first releases can read it"
    );
}

#[test]
fn unknown_kinds_are_dropped() {
    let digest = Digest::default();
    let mut message = body::write_document_message(&DocumentMessage::FetchChunk { digest, offset: 0 });
    message[0] = 4;
    let outcome = DocumentMessage::Outcome { digest, outcome: ProposalOutcome::Invalid };
    let mut outcome = body::write_document_message(&outcome);
    outcome[9] = 3;
    for (kind, body, unknown) in [(3, &[][..], 3), (2, &message, 4), (2, &outcome, 3)] {
        assert_eq!(decode(&signed(kind, body)), Err(WireError::FutureKind(unknown)));
    }
}

#[test]
fn the_reachability_follows_all_that_earlier_releases_read() {
    use crate::{Assignment, Network, Reachabilities, Reachability};

    let reached =
        Reachability { network: Network::Reached, assignment: Assignment::Holds, ..Reachability::default() };
    let lost =
        Reachability { network: Network::Lost, assignment: Assignment::Pending, ..Reachability::default() };
    let vips = (1..).map(VipId::from_bits).zip([reached, lost, reached]).collect();
    let mut heartbeat = small();
    heartbeat.status.reachability = Reachabilities::new(vips);

    let body = body::write_heartbeat(&heartbeat);
    assert!(body.starts_with(&body::write_heartbeat(&small())));
    assert!(body.ends_with(&[0x42, 1, 0, 0, 0, 2, 0x01]));
    assert_eq!(decode(&signed(1, &body)), Ok((header(), Body::Message(heartbeat.into()))));
}

#[test]
fn a_lacking_address_follows_the_reachability() {
    let mut heartbeat = small();
    heartbeat.status.lacks_committed_address = true;
    let body = body::write_heartbeat(&heartbeat);
    assert!(body.ends_with(&[0x32, 0, 1]));
    assert_eq!(decode(&signed(1, &body)), Ok((header(), Body::Message(heartbeat.into()))));
}

#[test]
fn a_full_heartbeat_still_reports_a_lacking_address() {
    // With `MAX_VIPS` in all lists, no addition fits.
    for owned in 40..MAX_VIPS {
        let mut heartbeat = with_vips(owned, MAX_VIPS);
        heartbeat.status.lacks_committed_address = true;
        let datagram = datagram(heartbeat);
        assert!(datagram.len() <= MAX_DATAGRAM, "{owned} VIPs");
        let Ok((_, Body::Message(Message::Heartbeat(read)))) = decode(&datagram) else {
            panic!("the heartbeat with {owned} VIPs is unreadable");
        };
        assert!(read.status.lacks_committed_address, "{owned} VIPs");
    }
}

#[test]
fn the_evidence_follows_the_lacks() {
    use crate::{Evidence, Reachabilities, Reachability};

    let with = |evidence| Reachability { evidence, ..Reachability::default() };
    let vips =
        (1..).map(VipId::from_bits).zip([Evidence::Gateway, Evidence::CutOff, Evidence::Gateway].map(with));
    let mut heartbeat = small();
    heartbeat.status.reachability = Reachabilities::new(vips.collect());

    let body = body::write_heartbeat(&heartbeat);
    assert!(body.ends_with(&[4, 5]));
    assert_eq!(decode(&signed(1, &body)), Ok((header(), Body::Message(heartbeat.into()))));
}
