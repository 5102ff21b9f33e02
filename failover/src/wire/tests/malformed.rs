//! Datagrams that no node of this version sends.

use super::*;

#[test]
fn truncated_datagrams_are_rejected() {
    let hello = encode(&header(), &Body::Hello(Hello::Request), &mac());
    for datagram in [hello, datagram(small()), datagram(large()), datagram(chunk(100, 10, 20))] {
        for length in 0..datagram.len() {
            let expected = if length < datagram.len() - 32 { WireError::Short } else { WireError::BadMac };
            assert_eq!(decode(&datagram[..length]), Err(expected), "{length} bytes");
        }
    }
}

#[test]
fn truncated_bodies_are_rejected_despite_a_valid_mac() {
    for message in [small(), large()] {
        let body = body::write_heartbeat(&message);
        for length in 0..body.len() {
            assert_eq!(decode(&signed(1, &body[..length])), Err(WireError::Short), "{length} bytes");
        }
    }
}

#[test]
fn datagrams_with_a_flipped_bit_are_rejected() {
    for datagram in [encode(&header(), &Body::Hello(Hello::Request), &mac()), datagram(small())] {
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_err(), "bit {bit}");
        }
    }
}

#[test]
fn malformed_headers() {
    let length = encode(&header(), &Body::Hello(Hello::Request), &mac()).len() - 32;
    // name, where, bytes, error
    let cases: &[(&str, usize, &[u8], WireError)] = &[
        ("another magic", 0, b"LVSD", WireError::Magic),
        ("version 0", 4, &[0], WireError::Malformed),
        ("the next version", 4, &[2], WireError::FutureVersion(2)),
        ("the next version, and what it may mean", 4, &[2, 9, 9, 9, 9, 9], WireError::FutureVersion(2)),
        ("a sender beyond the last", 7, &[9], WireError::UnknownNode),
        ("a receiver beyond the last", 8, &[255], WireError::UnknownNode),
        ("a body longer than the datagram", 10, &[0xff, 0xff], WireError::Short),
        ("no session", 20, &[0; 8], WireError::Malformed),
    ];
    for (name, at, bytes, error) in cases {
        let mut datagram = encode(&header(), &Body::Hello(Hello::Request), &mac());
        datagram.truncate(length);
        datagram[*at..*at + bytes.len()].copy_from_slice(bytes);
        let code = mac().sign(&datagram);
        datagram.extend(code);
        assert_eq!(decode(&datagram), Err(*error), "{name}");
    }
    assert_eq!(decode(&[0; MAX_DATAGRAM + 1]), Err(WireError::Oversized));
    assert_eq!(decode(&[0; MAX_DATAGRAM]), Err(WireError::Magic));
}

#[test]
fn a_mac_of_another_length_is_rejected() {
    let datagram = encode(&header(), &Body::Hello(Hello::Request), &mac());
    assert_eq!(decode(&[&datagram[..], &[0]].concat()), Err(WireError::BadMac));
    let sha1 = encode(&header(), &Body::Hello(Hello::Request), &Mac::new(Method::Sha1, b"secret"));
    assert_eq!(decode(&sha1), Err(WireError::BadMac));
}

#[test]
fn malformed_hellos() {
    let request = [0; 16];
    assert_eq!(decode(&signed(0, &request)).unwrap().1, Body::Hello(Hello::Request));
    let body = [[0; 8], [1; 8]].concat();
    assert_eq!(decode(&signed(0, &body)), Err(WireError::Malformed), "a token for no session");
    assert_eq!(decode(&signed(0, &[0; 15])), Err(WireError::Short));
}

#[test]
fn malformed_heartbeats() {
    let message = Heartbeat {
        lease_requests: vec![VipId::from_bits(1)],
        election: Some(ElectionMessage::Vote(Term(1), node(1))),
        fail_count: Some(FailCount { vip: VipId::from_bits(1), count: 1 }),
        ack: Some(Ack { sequence: 1, vips: Vec::new() }),
        placements: Placements { vips: vec![placement(1), placement(2)], ..Placements::default() },
        status: NodeStatus {
            faults: vec![(VipId::from_bits(1), VipFault::LinkDown)],
            routed_vips: vec![routed_vip(VipId::from_bits(3))],
            ..small().status
        },
        ..small()
    };
    let body = body::write_heartbeat(&message);
    // name, where, byte, error
    let cases: &[(&str, usize, u8, WireError)] = &[
        ("a leader beyond the last", 8, 9, WireError::UnknownNode),
        ("leaving is 2", 17, 2, WireError::Malformed),
        ("a tenth node is heard", 27, 0b10, WireError::UnknownNode),
        ("realservers is 3", 30, 3, WireError::Malformed),
        ("65 faults", 31, 65, WireError::Malformed),
        ("65 placements", 53, 65, WireError::Malformed),
        ("an owner beyond the last", 58, 9, WireError::UnknownNode),
        ("unowned, with a node", 59, 0x01, WireError::Malformed),
        ("dead, without a node", 59, 0x1f, WireError::Malformed),
        ("a fault, without a node", 59, 0x8f, WireError::Malformed),
        ("a VIP twice", 63, 1, WireError::Malformed),
        ("65 lease requests", 66, 65, WireError::Malformed),
        ("an unknown election message", 71, 5, WireError::Malformed),
        ("a vote without a node", 80, 15, WireError::UnknownNode),
        ("committed is 2", 109, 2, WireError::Malformed),
        ("an invalid flag before the fail count", 110, 2, WireError::Malformed),
        ("wants_ack is 2", 117, 2, WireError::Malformed),
        ("an invalid flag before the acknowledgement", 118, 2, WireError::Malformed),
        ("65 acknowledged VIPs", 127, 65, WireError::Malformed),
        ("65 routed VIPs", 128, 65, WireError::Malformed),
        ("two routed VIPs, but one follows", 128, 2, WireError::Short),
        ("advertised is 2", 133, 2, WireError::Malformed),
    ];
    assert_eq!(body.len(), 139);
    assert_eq!(decode(&signed(1, &body)).unwrap().1, Body::Message(message.into()));
    for (name, at, byte, error) in cases {
        let mut body = body.clone();
        body[*at] = *byte;
        assert_eq!(decode(&signed(1, &body)), Err(*error), "{name}");
    }
}

#[test]
fn malformed_document_messages() {
    let max = u32::try_from(MAX_BYTES).unwrap();
    // name, message, where, byte
    let cases: &[(&str, DocumentMessage, usize, u8)] = &[
        ("a document without content", chunk(1, 0, 1), 12, 0),
        ("a document that is too long", chunk(max, 0, 1), 12, 1),
        ("an empty chunk", chunk(100, 0, 1), 18, 0),
        ("a chunk that is too long", chunk(max, 0, CHUNK_BYTES), 18, 1),
        ("a chunk beyond the end", chunk(100, 99, 1), 16, 100),
        ("a chunk longer than its document", chunk(30, 0, 20), 12, 10),
    ];
    for (name, message, at, byte) in cases {
        let mut body = body::write_document_message(message);
        assert_eq!(decode(&signed(2, &body)).unwrap().1, Body::Message(message.clone().into()), "{name}");
        body[*at] = *byte;
        assert_eq!(decode(&signed(2, &body)), Err(WireError::Malformed), "{name}");
    }
    let whole = body::write_document_message(&chunk(100, 10, 20));
    for length in 0..whole.len() {
        assert_eq!(decode(&signed(2, &whole[..length])), Err(WireError::Short), "{length} bytes");
    }
}

pub(super) fn chunk(length: u32, offset: u32, count: usize) -> DocumentMessage {
    DocumentMessage::Chunk { digest: Digest::default(), length, offset, bytes: vec![7; count] }
}

#[test]
fn a_list_of_too_many_vips_is_rejected() {
    let vip = VipId::from_bits(1);
    for count in [MAX_VIPS + 1, 255, 256, 300] {
        let message = Heartbeat { lease_requests: vec![vip; count], ..small() };
        let datagram = datagram(message);
        assert!(decode(&datagram).is_err(), "{count}");
    }
}

pub(super) fn placement(vip: u32) -> Placement {
    Placement { vip: VipId::from_bits(vip), owner: None, reason: PlacementReason::NoCandidate }
}

pub(super) fn signed(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut datagram = encode(&header(), &Body::Hello(Hello::Request), &mac())[..HEADER_BYTES].to_vec();
    datagram[5] = kind;
    datagram[10..12].copy_from_slice(&u16::try_from(body.len()).unwrap().to_be_bytes());
    datagram.extend(body);
    let code = mac().sign(&datagram);
    datagram.extend(code);
    datagram
}
