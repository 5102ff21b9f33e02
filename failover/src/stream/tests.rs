mod properties;

use super::{Greeting, MAX_BODY, Opener, Sealer, StreamError};
use crate::keys::KeyRing;
use crate::types::NodeId;

const KEYS: &str = "auth 1\n1 sha256 a secret of this cluster";

fn keys(text: &str) -> KeyRing {
    KeyRing::parse(text).unwrap()
}

fn greeting(cluster: &str, [from, to]: [usize; 2], nonce: u8) -> Greeting {
    let [from, to] = [from, to].map(|node| NodeId::new(node).unwrap());
    let greeting = Greeting::new(cluster, from, to, &keys(KEYS), [nonce; 16]);
    assert_eq!(Greeting::parse(&greeting.encode()), Ok(greeting));
    greeting
}

/// The ends of two nodes, 0 and 1.
fn stream(nonces: [u8; 2]) -> [(Sealer, Opener); 2] {
    let [zero, one] = [greeting("web", [0, 1], nonces[0]), greeting("web", [1, 0], nonces[1])];
    [zero.begin(&one, &keys(KEYS)).unwrap(), one.begin(&zero, &keys(KEYS)).unwrap()]
}

#[test]
fn messages_arrive_in_pieces() {
    let [(mut sealer, _), (_, mut opener)] = stream([1, 2]);
    let bodies = [b"one".to_vec(), Vec::new(), vec![7; MAX_BODY]];
    let sent: Vec<u8> = bodies.iter().flat_map(|body| sealer.seal(body)).collect();
    let mut received = Vec::new();
    let mut messages = Vec::new();
    for piece in sent.chunks(1000) {
        received.extend(piece);
        while let Some(body) = opener.open(&mut received).unwrap() {
            messages.push(body);
        }
    }
    assert_eq!((messages, received), (bodies.to_vec(), Vec::new()));
}

#[test]
fn messages_are_valid_only_once_on_their_stream_in_their_direction() {
    assert_valid_only_once(stream);
    assert_valid_only_once(|nonces| {
        stream(nonces).map(|(mut sealer, mut opener)| {
            sealer.use_poly1305();
            opener.use_poly1305();
            (sealer, opener)
        })
    });
}

#[test]
fn a_second_switch_to_poly1305_repeats_no_nonce() {
    let [(mut sealer, _), (_, mut opener)] = stream([1, 2]);
    let messages = [(); 3].map(|()| {
        let message = sealer.seal(b"body");
        assert_eq!(opener.open(&mut message.clone()), Ok(Some(b"body".to_vec())));
        sealer.use_poly1305();
        opener.use_poly1305();
        message
    });
    assert_eq!(messages.each_ref().map(Vec::len), [8 + 32, 8 + 16, 8 + 16]);
    assert_ne!(messages[1], messages[2]);
}

fn assert_valid_only_once(stream: impl Fn([u8; 2]) -> [(Sealer, Opener); 2]) {
    let [(mut sealer, mut own_opener), (_, mut opener)] = stream([1, 2]);
    let message = sealer.seal(b"body");
    assert_eq!(opener.open(&mut message.clone()), Ok(Some(b"body".to_vec())));
    assert_eq!(opener.open(&mut message.clone()), Err(StreamError::BadMac), "repeated");
    assert_eq!(own_opener.open(&mut message.clone()), Err(StreamError::BadMac), "sent back");
    let [_, (_, mut other)] = stream([1, 3]);
    assert_eq!(other.open(&mut message.clone()), Err(StreamError::BadMac), "on another stream");
    for at in 4..message.len() {
        let [_, (_, mut opener)] = stream([1, 2]);
        let mut changed = message.clone();
        changed[at] ^= 1;
        assert_eq!(opener.open(&mut changed), Err(StreamError::BadMac), "byte {at}");
    }
}

#[test]
fn a_stream_uses_only_the_keys_with_which_its_ends_sign() {
    let peer = greeting("web", [1, 0], 2);
    for (signer, survives) in [(1, true), (2, false)] {
        let both = keys(&format!("auth {signer}\n1 sha256 first\n2 sha256 second"));
        let used = peer.used_keys(&both);
        assert_eq!(keys("auth 1\n1 sha256 first").includes(&used), survives);
        assert!(!keys("auth 2\n2 sha256 second").includes(&used), "the peer signs with key 1");
    }
}

#[test]
fn a_long_message_is_refused_before_it_arrives() {
    let [_, (_, mut opener)] = stream([1, 2]);
    let length = u32::try_from(MAX_BODY + 1).unwrap();
    assert_eq!(opener.open(&mut length.to_be_bytes().to_vec()), Err(StreamError::Oversized));
}

#[test]
fn other_clusters_nodes_and_programs_are_refused() {
    let own = greeting("web", [0, 1], 1);
    let begin = |other: Greeting| own.begin(&other, &keys(KEYS)).map(drop);
    assert_eq!(begin(greeting("web", [1, 0], 2)), Ok(()));
    for (what, other) in [
        ("another cluster", greeting("mail", [1, 0], 2)),
        ("another node", greeting("web", [2, 0], 2)),
        ("for another node", greeting("web", [1, 2], 2)),
        ("its own greeting", own),
    ] {
        assert_eq!(begin(other), Err(StreamError::Stranger), "{what}");
    }
    let other_key = keys("auth 2\n2 sha256 a new secret of this cluster");
    assert_eq!(own.begin(&greeting("web", [1, 0], 2), &other_key).map(drop), Err(StreamError::UnknownKey(1)));
    let mut bytes = own.encode();
    bytes[4] = 9;
    assert_eq!(Greeting::parse(&bytes), Err(StreamError::Version(9)));
    assert_eq!(Greeting::parse(b"GET / HTTP/1.1\r\nHost: 192.0.2.10"), Err(StreamError::Magic));
}
