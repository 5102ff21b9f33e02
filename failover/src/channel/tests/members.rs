//! Members that are added, removed and replaced.

use super::*;

fn set_members(channel: &mut Channel, members: impl IntoIterator<Item = u16>) {
    channel.set_members(&ids(members), &ring("auth 1\n1 sha256 a secret of some length\n"));
}

#[test]
fn sessions_continue_when_other_members_change() {
    let (mut a, mut b) = connected();
    set_members(&mut a, [1, 2, 14]);
    assert!(send(at(1100), &mut a, &mut b, 11) && send(at(1100), &mut b, &mut a, 11));
    assert!(a.seal(node(2), LINK, 1, &message(1)).is_empty());
}

#[test]
fn a_removed_member_is_not_mistaken_for_the_next_one_in_its_slot() {
    let (mut a, mut b) = connected();
    let datagram = a.seal(node(B), LINK, 11, &message(1));
    set_members(&mut b, [2, 3]);
    assert_eq!(b.open(at(1100), &datagram), Err(Rejection::UnknownNode));
    set_members(&mut b, [2, 3, 10]);
    assert_eq!(b.open(at(1100), &datagram), Err(Rejection::BadMac));

    let mut next = start(A, 3);
    set_members(&mut next, [2, 3, 10]);
    assert!(!send(at(1200), &mut next, &mut b, 1) && send(at(1300), &mut next, &mut b, 2));
}

#[test]
fn the_datagrams_of_a_member_that_is_listed_again_cannot_be_replayed() {
    let (mut a, mut b) = connected();
    let datagram = a.seal(node(B), LINK, 10, &message(10));
    set_members(&mut b, [2, 3]);
    set_members(&mut b, [1, 2, 3]);
    assert_eq!(accepted(&b.open(at(1100), &datagram)), None);
}
