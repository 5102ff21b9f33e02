//! Hellos, restarts and changes of keys.

use super::*;

#[test]
fn a_node_sends_hello_requests_until_a_response() {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    let request = a.seal(node(B), LINK, 7, &message(7));
    let received = b.open(at(0), &request).unwrap();
    let Received::Hello { from, link, reply: Some(response) } = received else { panic!("{received:?}") };
    assert_eq!((from, link), (node(A), LINK));
    assert_eq!(a.open(at(1), &response), Ok(Received::Hello { from: node(B), link: LINK, reply: None }));

    let datagram = a.seal(node(B), LinkId(1), 8, &message(8));
    let expected =
        Received::Message(Origin { from: node(A), link: LinkId(1), session: 1, sequence: 8 }, message(8));
    assert_eq!(b.open(at(2), &datagram), Ok(expected));
    assert!(a.rejections().chain(b.rejections()).all(|(_, count)| count == 0));
}

#[test]
fn nodes_that_start_at_the_same_time_connect() {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    let from_a = a.seal(node(B), LINK, 0, &message(0));
    let from_b = b.seal(node(A), LINK, 0, &message(0));
    let to_a = reply(b.open(at(0), &from_a)).unwrap();
    let to_b = reply(a.open(at(0), &from_b)).unwrap();
    assert_eq!(reply(a.open(at(0), &to_a)), None);
    assert_eq!(reply(b.open(at(0), &to_b)), None);
    assert!(send(at(100), &mut a, &mut b, 1) && send(at(100), &mut b, &mut a, 1));
}

#[test]
fn the_handshake_survives_lost_datagrams() {
    // One bit for each of the first eight datagrams.
    for lost in 0..1_u32 << 8 {
        let mut a = start(A, 1);
        let mut b = start(B, 2);
        let mut sent = 0;
        let mut arrives = || {
            sent += 1;
            sent > 8 || lost & (1 << (sent - 1)) == 0
        };
        for round in 0..10 {
            exchange(at(round * 100), &mut a, &mut b, round, &mut arrives);
            exchange(at(round * 100), &mut b, &mut a, round, &mut arrives);
        }
        assert!(send(at(1000), &mut a, &mut b, 10) && send(at(1000), &mut b, &mut a, 10), "lost {lost:08b}");
    }
}

#[test]
fn a_restarted_node_is_accepted_after_one_exchange() {
    let (_, mut b) = connected();
    let mut a = start(A, 3);
    assert!(!send(at(1100), &mut a, &mut b, 0), "a request");
    assert!(send(at(1200), &mut a, &mut b, 1));
    assert!(!send(at(1200), &mut b, &mut a, 12), "a request from the other node");
    assert!(send(at(1300), &mut b, &mut a, 13));
    assert_eq!(count(&a, Rejection::Stale), 0, "a request is not a stale message");
}

#[test]
fn a_restarted_node_responds_to_an_old_token_at_once() {
    let (_, mut b) = connected();
    let mut a = start(A, 3);
    let datagram = b.seal(node(A), LINK, 11, &message(11));
    let response = reply(a.open(at(2500), &datagram)).unwrap();
    assert_eq!(count(&a, Rejection::Stale), 1);
    // A's earlier session has been silent for more than a second, so B accepts the token of the new one.
    b.open(at(2500), &response).unwrap();
    assert!(send(at(2600), &mut b, &mut a, 12));
}

#[test]
fn a_session_begins_with_any_sequence_number() {
    let (_, mut b) = connected();
    let mut a = start(A, 3);
    send(at(1100), &mut a, &mut b, 0);
    assert!(send(at(1200), &mut a, &mut b, 5), "lower than the last one of the earlier session");
    assert!(send(at(1300), &mut a, &mut b, 6));
}

#[test]
fn a_response_to_an_earlier_session_is_stale() {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    let request = a.seal(node(B), LINK, 0, &message(0));
    let response = reply(b.open(at(0), &request)).unwrap();
    a = start(A, 3);
    assert_eq!(a.open(at(1), &response), Err(Rejection::Stale));
    assert!(!send(at(100), &mut a, &mut b, 0), "the nodes must not be connected");
}

#[test]
fn an_earlier_response_does_not_replace_a_later_one() {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    assert!(!send(at(0), &mut b, &mut a, 0));
    let late = b.seal(node(A), LINK, 1, &message(1));
    b = start(B, 3);
    let request = b.seal(node(A), LINK, 0, &message(0));
    let first = reply(a.open(at(100), &request)).unwrap();
    b.open(at(100), &first).unwrap();
    assert_eq!(accepted(&a.open(at(200), &late)), Some((2, 1)), "a late message of B's earlier session");
    assert!(!send(at(200), &mut b, &mut a, 1), "the first response is invalid now, and another one arrived");
    b.open(at(300), &first).unwrap();
    assert!(send(at(300), &mut b, &mut a, 2), "the first response changes nothing now");
}

#[test]
fn a_key_is_replaced_without_an_interruption() {
    let (mut a, mut b) = connected();
    let old = "1 sha1 the earlier secret of the cluster\n";
    let new = "2 sha256 the new secret of the cluster\n";
    let both = |signer| ring(&format!("auth {signer}\n{old}{new}"));
    let before = ring(&format!("auth 1\n{old}"));
    a.set_keys(&before);
    b.set_keys(&before);
    let after = ring(&format!("auth 2\n{new}"));
    let steps = [(A, both(1)), (B, both(1)), (B, both(2)), (A, both(2)), (A, after.clone()), (B, after)];
    for (sequence, (who, keys)) in (20..).zip(steps) {
        if who == A {
            a.set_keys(&keys)
        } else {
            b.set_keys(&keys)
        }
        let now = at(100 * sequence);
        assert!(send(now, &mut a, &mut b, sequence) && send(now, &mut b, &mut a, sequence), "{sequence}");
    }

    a.set_keys(&before);
    let datagram = a.seal(node(B), LINK, 30, &message(30));
    assert_eq!(b.open(at(3000), &datagram), Err(Rejection::UnknownKey));
}
