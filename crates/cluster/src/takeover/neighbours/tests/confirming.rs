use super::*;

/// A node with .205, which .7 and .8 must confirm.
fn confirming() -> Neighbours {
    let mut neighbours = neighbours();
    neighbours.add_address(ip(205), on("eth0"));
    neighbours.confirm(at(0), VIP, ip(205), &[ip(7), ip(8)]);
    neighbours
}

fn announced(asked: &[u8], confirmed: &[u8]) -> Announced {
    let addresses = |last: &[u8]| last.iter().map(|last| address(*last).into()).collect();
    Announced { times: 0, asked: addresses(asked), confirmed: addresses(confirmed) }
}

#[test]
fn requests_are_repeated_until_the_neighbour_replies() {
    let mut neighbours = confirming();
    assert_eq!(neighbours.confirmed(VIP), announced(&[7, 8], &[]));
    let tries = std::cell::Cell::new(0);
    // .7 replies to the second request, .8 to none.
    let trace = run(&mut neighbours, 0, 9_000, |_, arp| {
        tries.set(tries.get() + u8::from(arp.target == address(7)));
        let answer = || ("eth0", reply(UNKNOWN_HOST, address(7), OURS, address(205)));
        (arp.target == address(7) && tries.get() == 2).then(answer).into_iter().collect()
    });
    let times = |last| {
        let requests = trace.sent.iter().filter(move |(_, _, arp)| arp.target == address(last));
        requests.map(|(time, ..)| *time).collect::<Vec<_>>()
    };
    assert_eq!(times(7), [0, 100]);
    assert_eq!(times(8), [0, 100, 300, 1000, 3000]);
    assert!(
        trace
            .sent
            .iter()
            .all(|(_, index, arp)| { *index == 1 && *arp == Arp::request(OURS, address(205), arp.target) })
    );
    assert_eq!(trace.events, [(100, ArpEvent::Confirmed(VIP, ip(7)))]);
    assert_eq!(neighbours.confirmed(VIP), announced(&[7, 8], &[7]));

    let late = reply(UNKNOWN_HOST, address(8), OURS, address(205));
    assert_eq!(neighbours.handle(&on("eth0"), &late), [ArpEvent::Confirmed(VIP, ip(8))]);
    assert_eq!(neighbours.handle(&on("eth0"), &late), [], "a second reply");
    assert_eq!(neighbours.confirmed(VIP), announced(&[7, 8], &[7, 8]));
}

#[test]
fn only_a_reply_to_this_node_confirms() {
    let answer = reply(UNKNOWN_HOST, address(7), OURS, address(205));
    // (name, interface, frame, whether it confirms)
    let cases = [
        ("a reply", "eth0", answer, true),
        ("a reply to another MAC address", "eth0", Arp { target_mac: DIRECTOR, ..answer }, false),
        ("a reply on another interface", "eth1", Arp { target_mac: OUR_OTHER, ..answer }, false),
        ("a reply to another address", "eth0", Arp { target: address(206), ..answer }, false),
        ("a reply from another neighbour", "eth0", Arp { sender: address(9), ..answer }, false),
        ("a request", "eth0", Arp { operation: Operation::Request, ..answer }, false),
        ("our own reply", "eth0", Arp { sender_mac: OUR_OTHER, ..answer }, false),
    ];
    for (name, interface, frame, expected) in cases {
        let mut neighbours = confirming();
        let events = neighbours.handle(&on(interface), &frame);
        let confirmed = expected.then_some(ArpEvent::Confirmed(VIP, ip(7)));
        assert_eq!(events, confirmed.into_iter().collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn a_neighbour_confirms_a_vip_by_replies_to_all_its_addresses() {
    let mut neighbours = confirming();
    neighbours.add_address(ip(206), on("eth0"));
    neighbours.confirm(at(0), VIP, ip(206), &[ip(7)]);
    let answer = |last| reply(UNKNOWN_HOST, address(7), OURS, address(last));
    assert_eq!(neighbours.handle(&on("eth0"), &answer(206)), []);
    assert_eq!(neighbours.confirmed(VIP), announced(&[7, 8], &[]));
    assert_eq!(neighbours.handle(&on("eth0"), &answer(205)), [ArpEvent::Confirmed(VIP, ip(7))]);
    assert_eq!(neighbours.confirmed(VIP), announced(&[7, 8], &[7]));

    // A new takeover needs a new reply.
    neighbours.confirm(at(2), VIP, ip(205), &[ip(7)]);
    assert_eq!(neighbours.confirmed(VIP), announced(&[7], &[]));
    assert_eq!(neighbours.handle(&on("eth0"), &answer(205)), [ArpEvent::Confirmed(VIP, ip(7))]);
}

#[test]
fn no_requests_are_sent_from_an_address_that_this_node_lacks() {
    let mut fresh = neighbours();
    fresh.confirm(at(0), VIP, ip(205), &[ip(7)]);
    let mut dropped = confirming();
    dropped.remove_address(ip(205));
    for mut neighbours in [fresh, dropped] {
        assert_eq!(run(&mut neighbours, 0, 10_000, no_replies), Trace::default());
        assert_eq!(neighbours.confirmed(VIP), Announced::default());
        let answer = reply(UNKNOWN_HOST, address(7), OURS, address(205));
        assert_eq!(neighbours.handle(&on("eth0"), &answer), []);
    }
}
