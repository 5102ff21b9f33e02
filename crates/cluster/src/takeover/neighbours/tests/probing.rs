use proptest::prelude::*;

use super::super::requests::BURST;
use super::*;

const TIMEOUT: Duration = Duration::from_millis(200);

fn probe(neighbours: &mut Neighbours, now: u64, vip: VipId, last: &[u8]) {
    let addresses: Vec<_> = last.iter().map(|last| (on("eth0"), ip(*last))).collect();
    neighbours.probe(at(now), vip, &addresses, TIMEOUT);
}

#[test]
fn a_probe_requests_each_address_twice() {
    let mut neighbours = neighbours();
    probe(&mut neighbours, 1000, VIP, &[205, 206]);
    let request = |time, last| (time, 1, Arp::probe(OURS, address(last)));
    let expected = Trace {
        sent: vec![request(1000, 205), request(1000, 206), request(1100, 205), request(1100, 206)],
        events: vec![(1200, ArpEvent::Probed(VIP, ProbeResult::Free))],
    };
    assert_eq!(run(&mut neighbours, 1000, 100_000, no_replies), expected);
}

#[test]
fn a_probe_ends_after_its_timeout() {
    let mut neighbours = neighbours();
    neighbours.probe(at(0), VIP, &[(on("eth0"), ip(205))], Duration::from_millis(6));
    let trace = run(&mut neighbours, 0, 1000, no_replies);
    assert_eq!(trace.sent.iter().map(|(time, ..)| *time).collect::<Vec<_>>(), [0, 3]);
    assert_eq!(trace.events, [(6, ArpEvent::Probed(VIP, ProbeResult::Free))]);
}

#[test]
fn replies_determine_the_result_of_a_probe() {
    let vip = address(205);
    let unknown = ProbeResult::Unknown(vip.into(), UNKNOWN_HOST);
    let director = ProbeResult::Director(vip.into(), DIRECTOR);
    let realserver = ProbeResult::Realserver(vip.into(), REALSERVER);
    let answer = |mac| reply(mac, vip, OURS, Ipv4Addr::UNSPECIFIED);
    // (replies from, frames, result)
    let cases = [
        ("no host", vec![], ProbeResult::Free),
        ("an unknown host", vec![("eth0", answer(UNKNOWN_HOST))], unknown),
        ("a director", vec![("eth0", answer(DIRECTOR))], director),
        ("an earlier announcement of a director", vec![("eth0", claim(DIRECTOR, vip))], ProbeResult::Free),
        (
            "an unknown host and a director",
            vec![("eth0", answer(UNKNOWN_HOST)), ("eth0", answer(DIRECTOR))],
            unknown,
        ),
        ("both, in reverse order", vec![("eth0", answer(DIRECTOR)), ("eth0", answer(UNKNOWN_HOST))], unknown),
        ("a realserver", vec![("eth0", answer(REALSERVER))], realserver),
        (
            "a realserver and a director",
            vec![("eth0", answer(REALSERVER)), ("eth0", answer(DIRECTOR))],
            director,
        ),
        (
            "a realserver and an unknown host",
            vec![("eth0", answer(REALSERVER)), ("eth0", answer(UNKNOWN_HOST))],
            unknown,
        ),
        ("this node", vec![("eth0", answer(OURS)), ("eth0", answer(OUR_OTHER))], ProbeResult::Free),
        ("an announcement of an unknown host", vec![("eth0", claim(UNKNOWN_HOST, vip))], unknown),
        ("a reply to another host", vec![("eth0", reply(UNKNOWN_HOST, vip, DIRECTOR, address(9)))], unknown),
        ("another network", vec![("eth1", answer(UNKNOWN_HOST))], ProbeResult::Free),
        ("another address", vec![("eth0", claim(UNKNOWN_HOST, address(206)))], ProbeResult::Free),
        ("a probe of another host", vec![("eth0", Arp::probe(UNKNOWN_HOST, vip))], ProbeResult::Free),
    ];
    for (name, frames, expected) in cases {
        let mut neighbours = neighbours();
        neighbours.set_directors([address(2)].into());
        neighbours.handle(&on("eth1"), &claim(DIRECTOR, address(2)));
        neighbours.set_realservers([address(10)].into());
        neighbours.handle(&on("eth0"), &claim(REALSERVER, address(10)));
        probe(&mut neighbours, 0, VIP, &[204, 205]);
        let answers = |_, arp: &Arp| if arp.target == vip { frames.clone() } else { Vec::new() };
        let trace = run(&mut neighbours, 0, 1000, answers);
        assert_eq!(trace.events, [(200, ArpEvent::Probed(VIP, expected))], "{name}");
    }
}

#[test]
fn a_realserver_is_recognised_once_it_is_resolved() {
    let vip = address(205);
    let mut neighbours = neighbours();
    neighbours.set_realservers([address(10), address(11)].into());
    let network = |index, arp: &Arp| {
        let theirs = index == 1 && [vip, address(10)].contains(&arp.target);
        theirs.then(|| ("eth0", reply(REALSERVER, arp.target, OURS, arp.sender))).into_iter().collect()
    };
    probe(&mut neighbours, 0, VIP, &[205]);
    let trace = run(&mut neighbours, 0, 1000, network);
    assert_eq!(trace.events, [(200, ArpEvent::Probed(VIP, ProbeResult::Unknown(vip.into(), REALSERVER)))]);
    assert!(
        trace.sent.iter().all(|(_, _, arp)| arp.target == vip),
        "other addresses are requested: {trace:?}"
    );

    neighbours.resolve_realservers(at(1000));
    probe(&mut neighbours, 1000, VIP, &[205]);
    let trace = run(&mut neighbours, 1000, 2000, network);
    assert_eq!(
        trace.events,
        [(1200, ArpEvent::Probed(VIP, ProbeResult::Realserver(vip.into(), REALSERVER)))]
    );
}

#[test]
fn a_probe_that_sends_nothing_finds_nothing() {
    // (name, addresses, when the probe ends)
    let cases = [
        ("none, as for a VIP with only IPv6 addresses", vec![], 0),
        ("on a missing interface", vec![(on("eth7"), ip(205))], 200),
    ];
    for (name, addresses, expected) in cases {
        let mut neighbours = neighbours();
        neighbours.probe(at(0), VIP, &addresses, TIMEOUT);
        let trace = run(&mut neighbours, 0, 1000, no_replies);
        let events = vec![(expected, ArpEvent::Probed(VIP, ProbeResult::Free))];
        assert_eq!(trace, Trace { sent: vec![], events }, "{name}");
    }
}

#[test]
fn a_cancelled_probe_has_no_result() {
    let mut neighbours = neighbours();
    probe(&mut neighbours, 0, VIP, &[205]);
    probe(&mut neighbours, 0, VipId::from_bits(2), &[206]);
    neighbours.cancel_probe(VIP);
    let trace = run(&mut neighbours, 0, 1000, no_replies);
    assert_eq!(trace.events, [(200, ArpEvent::Probed(VipId::from_bits(2), ProbeResult::Free))]);
    assert!(trace.sent.iter().all(|(_, _, arp)| arp.target == address(206)), "{trace:?}");
}

#[test]
fn a_second_probe_replaces_the_first() {
    let mut neighbours = neighbours();
    probe(&mut neighbours, 0, VIP, &[205]);
    neighbours.poll(at(0));
    neighbours.handle(&on("eth0"), &claim(UNKNOWN_HOST, address(205)));
    probe(&mut neighbours, 50, VIP, &[205]);
    let trace = run(&mut neighbours, 50, 1000, no_replies);
    assert_eq!(trace.events, [(250, ArpEvent::Probed(VIP, ProbeResult::Free))]);
    assert_eq!(trace.sent.iter().map(|(time, ..)| *time).collect::<Vec<_>>(), [50, 150]);
}

#[test]
fn a_probe_ends_later_if_its_requests_are_delayed() {
    let mut neighbours = neighbours();
    for vip in 0..64 {
        let addresses = (0..4).map(|it| (on("eth0"), IpAddr::from([10, 0, vip, it])));
        let addresses: Vec<_> = addresses.collect();
        neighbours.probe(at(0), VipId::from_bits(vip.into()), &addresses, Duration::from_millis(100));
    }
    let trace = run(&mut neighbours, 0, 10_000, no_replies);
    assert_eq!((trace.sent.len(), trace.events.len()), (64 * 4 * 2, 64));
    for (time, event) in &trace.events {
        let ArpEvent::Probed(vip, ProbeResult::Free) = event else { panic!("{event:?}") };
        let about = |arp: &Arp| u32::from(arp.target.octets()[2]) == vip.bits();
        let requests = trace.sent.iter().filter(|(_, _, arp)| about(arp));
        let last = requests.map(|(time, ..)| *time).max().unwrap();
        assert_eq!(*time, last + 50, "{vip:?}");
    }
}

#[test]
fn a_late_poll_does_not_shorten_a_probe() {
    let mut neighbours = neighbours();
    probe(&mut neighbours, 0, VIP, &[205]);
    let trace = run(&mut neighbours, 5000, 100_000, no_replies);
    assert_eq!(trace.sent.iter().map(|(time, ..)| *time).collect::<Vec<_>>(), [5000, 5100]);
    assert_eq!(trace.events, [(5200, ArpEvent::Probed(VIP, ProbeResult::Free))]);
}

#[test]
fn probes_have_priority() {
    let mut neighbours = neighbours();
    neighbours.set_directors((2..9).map(address).collect());
    neighbours.add_address(ip(205), on("eth0"));
    neighbours.confirm(at(0), VIP, ip(205), &(10..35).map(ip).collect::<Vec<_>>());
    probe(&mut neighbours, 0, VIP, &[206]);
    let frames = neighbours.poll(at(0));
    let sent: Vec<_> = frames.iter().map(|(_, frame)| Arp::parse(frame).unwrap()).collect();
    assert_eq!(sent.len(), BURST);
    assert_eq!(sent[0], Arp::probe(OURS, address(206)));
    assert!(sent[1..].iter().all(|arp| arp.sender == address(205)), "{sent:?}");
}

#[test]
fn probes_share_their_requests_for_an_unheard_director() {
    let node = NodeId::new(1).unwrap();
    let other_vip = VipId::from_bits(2);
    let mut neighbours = neighbours();
    neighbours.set_unheard([(ip(22), node)].into());
    probe(&mut neighbours, 0, VIP, &[205]);
    probe(&mut neighbours, 0, other_vip, &[206]);
    neighbours.probe(at(0), VipId::from_bits(3), &[(on("eth0"), ip(207))], TIMEOUT * 10);
    neighbours.cancel_probe(VipId::from_bits(3));

    let director = |_, arp: &Arp| {
        let has_address = [address(22), address(205)].contains(&arp.target);
        has_address.then(|| ("eth0", reply(DIRECTOR, arp.target, OURS, arp.sender))).into_iter().collect()
    };
    let trace = run(&mut neighbours, 0, 1000, director);
    assert_eq!(trace.sent.len(), 2 * 3, "{trace:?}");
    let expected = [
        (200, ArpEvent::Probed(VIP, ProbeResult::Unheard(ip(205), DIRECTOR, node))),
        (200, ArpEvent::Probed(other_vip, ProbeResult::UnheardRuns)),
    ];
    assert_eq!(trace.events, expected);
}

#[test]
fn only_an_unheard_director_keeps_an_ipv6_address() {
    let node = NodeId::new(1).unwrap();
    let [vip, link, link_local]: [IpAddr; 3] =
        ["fd00::205", "fd00::22", "fe80::1"].map(|it| it.parse().unwrap());
    for (mac, expected) in
        [(DIRECTOR, ProbeResult::Unheard(vip, DIRECTOR, node)), (UNKNOWN_HOST, ProbeResult::UnheardRuns)]
    {
        let mut neighbours = neighbours();
        let segment = link_probe::Segment {
            sources: vec![link_local.into()],
            has_vip: true,
            ..link_probe::Segment::default()
        };
        neighbours.link_probes.set_segments([(on("eth0"), segment)].into());
        neighbours.set_unheard([(link, node)].into());
        neighbours.probe(at(0), VIP, &[(on("eth0"), vip)], TIMEOUT);
        for time in [0, 100] {
            assert_eq!(neighbours.poll(at(time)).len(), 2, "a solicitation for each address");
        }
        for (address, mac) in [(link, DIRECTOR), (vip, mac)] {
            let claim = AddressClaim { interface: on("eth0"), address, mac, is_solicited: true };
            neighbours.handle_advertisement(claim, link_local);
        }
        assert_eq!(neighbours.receive(at(200)), [ArpEvent::Probed(VIP, expected)]);
    }
}

proptest! {
    #[test]
    fn requests_are_paced_and_end(
        vips in prop::collection::vec((0_u8..64, 0_u64..300, any::<bool>()), 1..40),
        neighbour_count in 0_u8..25,
    ) {
        let mut neighbours = neighbours();
        let confirming: Vec<_> = (0..neighbour_count).map(ip).collect();
        let mut rounds = 0;
        let mut sent = Vec::new();
        let mut now = at(0);
        let mut vips = vips;
        vips.sort_by_key(|(_, time, _)| *time);
        loop {
            while vips.first().is_some_and(|(_, time, _)| at(*time) <= now) {
                let (vip, _, is_probe) = vips.remove(0);
                let id = VipId::from_bits(vip.into());
                if is_probe {
                    neighbours.probe(now, id, &[(on("eth0"), ip(100 + vip))], TIMEOUT);
                } else {
                    neighbours.add_address(ip(100 + vip), on("eth1"));
                    neighbours.confirm(now, id, ip(100 + vip), &confirming);
                }
            }
            neighbours.receive(now);
            sent.extend(neighbours.poll(now).iter().map(|_| now));
            neighbours.receive(now);
            rounds += 1;
            let due = neighbours.poll_timeout();
            prop_assert!(due.is_none_or(|due| now < due), "{due:?} at {now:?}");
            let next = vips.first().map(|(_, time, _)| at(*time).max(now));
            match due.into_iter().chain(next).min() {
                Some(next) => now = next,
                None => break,
            }
        }
        prop_assert!(rounds < 20_000);
        for (first, next) in sent.iter().zip(sent.iter().skip(BURST)) {
            prop_assert!(next.since(*first) >= BURST_INTERVAL);
        }
    }
}
