//! Recorded datagrams.

use super::*;

#[test]
fn each_link_delivers_a_message_once() {
    let (mut a, mut b) = connected();
    let on = |a: &mut Channel, link, sequence| a.seal(node(B), LinkId(link), sequence, &message(sequence));
    let first = on(&mut a, 0, 20);
    let second = on(&mut a, 1, 20);
    assert_eq!(accepted(&b.open(at(2000), &first)), Some((1, 20)));
    assert_eq!(accepted(&b.open(at(2000), &second)), Some((1, 20)), "the other link");
    assert_eq!(b.open(at(2001), &first), Err(Rejection::Replayed));
    assert_eq!(b.open(at(2001), &second), Err(Rejection::Replayed));
    assert_eq!(count(&b, Rejection::Replayed), 2);
}

#[test]
fn an_earlier_session_is_not_accepted_again() {
    let (mut a, mut b) = connected();
    let recorded = [11, 12].map(|sequence| a.seal(node(B), LINK, sequence, &message(sequence)));
    let request = start(A, 1).seal(node(B), LINK, 0, &message(0));
    a = start(A, 3);
    send(at(1100), &mut a, &mut b, 0);
    assert!(send(at(1200), &mut a, &mut b, 1));

    let response = reply(b.open(at(9000), &request)).unwrap();
    a.open(at(9000), &response).unwrap_err();
    for datagram in &recorded {
        assert_eq!(accepted(&b.open(at(9999), datagram)), None);
    }
    assert_eq!(count(&b, Rejection::Stale), 2);
    assert!(send(at(10_000), &mut a, &mut b, 2));
}

#[test]
fn a_restarted_node_rejects_earlier_messages() {
    let (mut a, _) = connected();
    let recorded = a.seal(node(B), LINK, 11, &message(11));
    let mut b = start(B, 4);
    assert_eq!(accepted(&b.open(at(1100), &recorded)), None);
    assert_eq!(count(&b, Rejection::Stale), 1);
    assert!(!send(at(2100), &mut a, &mut b, 12));
    assert_eq!(accepted(&b.open(at(2200), &recorded)), None);
    assert!(send(at(2300), &mut a, &mut b, 13));
    assert_eq!(accepted(&b.open(at(2400), &recorded)), None);
}

#[test]
fn an_old_response_does_not_replace_a_live_session() {
    let mut a = start(A, 1);
    let mut b = start(B, 2);
    let request = b.seal(node(A), LINK, 0, &message(0));
    let old = reply(a.open(at(0), &request)).unwrap();
    b.open(at(0), &old).unwrap();
    a = start(A, 3);
    for sequence in 1..10 {
        send(at(2000 + 100 * sequence), &mut a, &mut b, sequence);
        send(at(2000 + 100 * sequence), &mut b, &mut a, sequence);
    }

    assert!(send(at(3000), &mut a, &mut b, 10));
    b.open(at(3999), &old).unwrap();
    assert!(send(at(3999), &mut b, &mut a, 11), "its last message is less than a second old");

    b.open(at(4000), &old).unwrap();
    assert!(!send(at(4000), &mut b, &mut a, 12), "it may have restarted again");
    assert!(send(at(4100), &mut a, &mut b, 13), "its messages are accepted if it has not");
    b.open(at(4200), &old).unwrap();
    assert!(send(at(4200), &mut b, &mut a, 14), "the old response must not replace the new one");
}

#[test]
fn the_rate_of_responses_is_limited() {
    let (mut a, mut b) = connected();
    let ask = |from, session, link| start(from, session).seal(node(B), LinkId(link), 0, &message(0));
    let flood = [7, 8, 9, 10, 11, 12, 13, 14].map(|session| ask(A, session, 0));
    let mut responses = |from: u64, flood: &[Vec<u8>]| {
        let each = (from..from + 200).flat_map(|now| flood.iter().map(move |datagram| (now, datagram)));
        each.filter(|(now, datagram)| reply(b.open(at(*now), datagram)).is_some()).count()
    };
    assert_eq!(responses(5000, &flood[..1]), 4, "one response to a session in 50 ms");
    assert_eq!(responses(6000, &flood[..3]), 3 * 4);
    assert_eq!(responses(7000, &flood), 4 * 4, "at most four responses in 50 ms");
    assert_eq!(responses(7199, &[ask(A, 7, 1)]), 4, "each link has its own limit");
    assert_eq!(responses(7199, &[ask(2, 7, 0)]), 4, "each peer has its own limit");
    assert!(send(at(7199), &mut b, &mut a, 12) && send(at(7199), &mut a, &mut b, 12));
}

#[test]
fn a_flood_of_old_hellos_does_not_block_a_new_session() {
    let (_, mut b) = connected();
    let flood = [1, 7, 8].map(|session| start(A, session).seal(node(B), LINK, 0, &message(0)));
    for now in 5000..5100 {
        for datagram in &flood {
            b.open(at(now), datagram).unwrap();
        }
    }
    let mut a = start(A, 9);
    assert!(!send(at(5100), &mut a, &mut b, 0), "a request");
    assert!(send(at(5101), &mut a, &mut b, 1), "after the response");
}
