use super::*;

#[test]
fn directors_are_resolved_on_every_interface_every_minute() {
    let mut neighbours = neighbours();
    neighbours.set_directors([address(2), address(3)].into());
    let trace = run(&mut neighbours, 5000, 70_000, no_replies);
    let request = |time, index, mac, last| (time, index, Arp::probe(mac, address(last)));
    let expected: Vec<_> = [5000, 65_000]
        .into_iter()
        .flat_map(|time| {
            [
                request(time, 1, OURS, 2),
                request(time, 1, OURS, 3),
                request(time, 2, OUR_OTHER, 2),
                request(time, 2, OUR_OTHER, 3),
            ]
        })
        .collect();
    assert_eq!(trace, Trace { sent: expected, events: vec![] });
}

#[test]
fn directors_are_resolved_again_when_interfaces_change() {
    let mut neighbours = neighbours();
    neighbours.set_directors([address(2)].into());
    assert_eq!(run(&mut neighbours, 0, 60_000, no_replies).sent.len(), 2);
    set_interfaces(&mut neighbours, &[("eth0", 1, OURS), ("eth1", 2, OUR_OTHER)]);
    assert_eq!(run(&mut neighbours, 100, 60_000, no_replies).sent.len(), 0, "nothing changed");
    set_interfaces(&mut neighbours, &[("eth0", 7, OURS)]);
    let sent = run(&mut neighbours, 200, 60_000, no_replies).sent;
    assert_eq!(sent, [(200, 7, Arp::probe(OURS, address(2)))]);
    set_interfaces(&mut neighbours, &[]);
    assert_eq!(neighbours.poll_timeout(), None, "no interface is left");
}

#[test]
fn the_latest_mac_address_of_a_director_counts() {
    let mut neighbours = neighbours();
    neighbours.set_directors([address(2)].into());
    let knows =
        |neighbours: &Neighbours| [DIRECTOR, UNKNOWN_HOST].map(|mac| neighbours.directors.contains(mac));
    for frame in
        [claim(UNKNOWN_HOST, address(3)), Arp::probe(UNKNOWN_HOST, address(2)), claim(OURS, address(2))]
    {
        neighbours.handle(&on("eth0"), &frame);
        assert_eq!(knows(&neighbours), [false, false], "{frame:?}");
    }
    neighbours.handle(&on("eth0"), &Arp::request(DIRECTOR, address(2), address(9)));
    assert_eq!(knows(&neighbours), [true, false]);
    neighbours.handle(&on("eth0"), &reply(UNKNOWN_HOST, address(2), OURS, Ipv4Addr::UNSPECIFIED));
    assert_eq!(knows(&neighbours), [false, true], "its interface was replaced");
    neighbours.set_directors([address(2), address(3)].into());
    assert_eq!(knows(&neighbours), [false, true]);
    neighbours.set_directors([address(3)].into());
    assert_eq!(knows(&neighbours), [false, false]);
}
