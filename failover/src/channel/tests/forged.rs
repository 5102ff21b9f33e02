//! Datagrams that are forged, or that are for another node.

use super::*;
use crate::wire::MAX_DATAGRAM;

fn keyed(text: &str) -> Channel {
    let mut channel = start(A, 1);
    channel.set_keys(&ring(text));
    channel
}

fn in_cluster(name: &str) -> Channel {
    let keys = ring("auth 1\n1 sha256 a secret of some length\n");
    Channel::new(node(A), name, &ids(1..=3), 2, NonZeroU64::MIN, [0; 32], &keys)
}

/// In a cluster of nine nodes and three links.
fn large(me: usize) -> Channel {
    let keys = ring("auth 1\n1 sha256 a secret of some length\n");
    Channel::new(node(me), "web", &ids(1..=9), 3, NonZeroU64::MIN, [0; 32], &keys)
}

fn changed(mut datagram: Vec<u8>, at: usize, byte: u8) -> Vec<u8> {
    datagram[at] = byte;
    datagram
}

#[test]
fn invalid_datagrams_are_rejected_with_their_reason() {
    let (mut a, mut b) = connected();
    let from_a = a.seal(node(B), LINK, 50, &message(50));
    let from_b = b.seal(node(A), LINK, 50, &message(50));
    let ask = |mut channel: Channel, to, link| channel.seal(node(to), LinkId(link), 0, &message(0));
    let response = reply(a.open(at(1500), &ask(start(B, 9), A, 0))).unwrap();
    // name, datagram to B, rejection
    let cases: Vec<(&str, Vec<u8>, Rejection)> = vec![
        ("an empty datagram", Vec::new(), Rejection::Short),
        ("half a datagram", from_a[..60].to_vec(), Rejection::Short),
        ("an overlong datagram", vec![0; MAX_DATAGRAM + 1], Rejection::Oversized),
        ("a DNS response", vec![0x42; 100], Rejection::Magic),
        ("a later release", changed(from_a.clone(), 4, 2), Rejection::FutureVersion),
        ("another cluster with the same key", ask(in_cluster("mail"), B, 0), Rejection::Cluster),
        ("its own datagram", from_b, Rejection::NotForMe),
        ("for another node", ask(start(A, 1), 2, 0), Rejection::NotForMe),
        ("from itself", changed(from_a.clone(), 7, 1), Rejection::NotForMe),
        ("an unknown node", ask(large(5), B, 0), Rejection::UnknownNode),
        ("an invalid node", changed(from_a.clone(), 7, 9), Rejection::UnknownNode),
        ("an unknown link", ask(large(A), B, 2), Rejection::UnknownLink),
        ("an unknown key", ask(keyed("auth 2\n2 sha256 x"), B, 0), Rejection::UnknownKey),
        ("another secret", ask(keyed("auth 1\n1 sha256 x"), B, 0), Rejection::BadMac),
        ("another method", ask(keyed("auth 1\n1 sha1 a secret of some length"), B, 0), Rejection::BadMac),
        ("a changed sender", changed(from_a.clone(), 7, 2), Rejection::BadMac),
        ("a changed link", changed(from_a.clone(), 9, 1), Rejection::BadMac),
        ("a changed kind", changed(from_a.clone(), 5, 0), Rejection::BadMac),
        ("an unknown kind", changed(from_a.clone(), 5, 3), Rejection::BadMac),
        ("no session", changed(from_a.clone(), 27, 0), Rejection::Malformed),
        ("a response to another session", response, Rejection::Stale),
    ];
    let before = b.peers.clone();
    for (name, datagram, rejection) in &cases {
        let counted = count(&b, *rejection);
        assert_eq!(b.open(at(1500), datagram), Err(*rejection), "{name}");
        assert_eq!(count(&b, *rejection), counted + 1, "{name}");
    }
    assert_eq!(b.peers, before, "rejected datagrams must not change the state of peers");
    assert_eq!(accepted(&b.open(at(1500), &from_a)), Some((1, 50)));
    assert_eq!(b.open(at(1500), &from_a), Err(Rejection::Replayed));

    let seen = |kind: &Rejection| {
        matches!(kind, Rejection::Replayed | Rejection::OtherBoot) || cases.iter().any(|case| case.2 == *kind)
    };
    assert!(Rejection::ALL.iter().all(seen));
}

#[test]
fn a_malformed_datagram_is_rejected_despite_its_valid_mac() {
    let (mut a, mut b) = connected();
    let Message::Heartbeat(mut heartbeat) = message(0) else { panic!("it is a heartbeat") };
    heartbeat.lease_requests = vec![crate::VipId::of("www"); crate::MAX_VIPS + 1];
    let message = Message::Heartbeat(heartbeat);
    let datagram = a.seal(node(B), LINK, 50, &message);
    assert_eq!(b.open(at(1500), &datagram), Err(Rejection::Malformed));
}

#[test]
fn a_datagram_with_a_flipped_bit_is_rejected() {
    let (mut a, mut b) = connected();
    let datagram = a.seal(node(B), LINK, 50, &message(50));
    let before = b.peers.clone();
    for bit in 0..datagram.len() * 8 {
        let flipped = changed(datagram.clone(), bit / 8, datagram[bit / 8] ^ 1 << (bit % 8));
        assert!(b.open(at(1500), &flipped).is_err(), "bit {bit}");
    }
    assert_eq!(b.peers, before);
}

#[test]
fn a_million_invalid_datagrams_change_nothing() {
    let (mut a, mut b) = connected();
    let real = a.seal(node(B), LINK, 50, &message(50));
    let before = b.peers.clone();
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut garbage = real.clone();
    for round in 0..1_000_000_u64 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let [first, second, third, ..] = random.to_be_bytes();
        garbage.clone_from(&real);
        // Only a few have a valid header, so that their MAC is verified.
        let start = if round % 64 == 0 { 44 } else { 0 };
        let at = start + 1 + usize::from(first) % (real.len() - start - 1);
        garbage[start] ^= third | 1;
        garbage[at] ^= second;
        garbage.truncate(at + usize::from(second));
        assert!(b.open(super::at(1500), &garbage).is_err(), "{garbage:02x?}");
    }
    assert_eq!(b.peers, before);
    assert_eq!(b.rejections().map(|(_, count)| count).sum::<u64>(), 1_000_000);
    assert_eq!(accepted(&b.open(at(1500), &real)), Some((1, 50)));
}

#[test]
fn rejection_names_are_valid_in_metrics() {
    let names: Vec<_> = Rejection::ALL.into_iter().map(Rejection::name).collect();
    assert!(names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '_')));
    assert!(Rejection::ALL.into_iter().enumerate().all(|(index, kind)| kind as usize == index));
}
