mod confirming;
mod directors;
mod kernel;
mod probing;

use super::*;

const OURS: MacAddr = [2, 0, 0, 0, 0, 1];
const OUR_OTHER: MacAddr = [2, 0, 0, 0, 0, 2];
const DIRECTOR: MacAddr = [2, 0, 0, 0, 0, 3];
const UNKNOWN_HOST: MacAddr = [2, 0, 0, 0, 0, 4];
const REALSERVER: MacAddr = [2, 0, 0, 0, 0, 5];
const VIP: VipId = VipId::from_bits(1);

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn milliseconds(time: BootTime) -> u64 {
    time.since_origin().as_millis().try_into().unwrap()
}

fn on(name: &str) -> Interface {
    Interface::new(name).unwrap()
}

fn address(last: u8) -> Ipv4Addr {
    [192, 168, 71, last].into()
}

fn ip(last: u8) -> IpAddr {
    address(last).into()
}

fn set_interfaces(neighbours: &mut Neighbours, interfaces: &[(&str, u32, MacAddr)]) {
    let links: BTreeMap<_, _> = interfaces
        .iter()
        .map(|&(name, index, mac)| (on(name), ::kernel::fake::ethernet(index, mac)))
        .collect();
    neighbours.set_interfaces(&links, &links.keys().cloned().collect());
}

/// A node with two interfaces and without sockets.
fn neighbours() -> Neighbours {
    let mut neighbours = Neighbours::default();
    set_interfaces(&mut neighbours, &[("eth0", 1, OURS), ("eth1", 2, OUR_OTHER)]);
    neighbours
}

fn claim(mac: MacAddr, address: Ipv4Addr) -> Arp {
    Arp::request(mac, address, address)
}

fn reply(mac: MacAddr, address: Ipv4Addr, to: MacAddr, target: Ipv4Addr) -> Arp {
    Arp { operation: Operation::Reply, sender_mac: mac, sender: address, target_mac: to, target }
}

/// The frames that were sent and the events that were returned, each with the time in milliseconds.
#[derive(Debug, Default, PartialEq)]
struct Trace {
    sent: Vec<(u64, u32, Arp)>,
    events: Vec<(u64, ArpEvent)>,
}

/// Calls `receive` and `poll` whenever that is due between `start` and `end`. `answer` returns the replies to each
/// request.
fn run(
    neighbours: &mut Neighbours,
    start: u64,
    end: u64,
    answer: impl Fn(u32, &Arp) -> Vec<(&'static str, Arp)>,
) -> Trace {
    let mut trace = Trace::default();
    let mut now = at(start);
    while now < at(end) {
        let time = milliseconds(now);
        let mut events = neighbours.receive(now);
        for (index, frame) in neighbours.poll(now) {
            let arp = Arp::parse(&frame).unwrap();
            trace.sent.push((time, index, arp));
            for (name, reply) in answer(index, &arp) {
                events.extend(neighbours.handle(&on(name), &reply));
            }
        }
        trace.events.extend(events.into_iter().map(|event| (time, event)));
        match neighbours.poll_timeout() {
            // The result of a probe can be due at once, and needs another call of `receive`.
            Some(next) => now = next.max(now + Duration::from_millis(1)),
            None => break,
        }
    }
    trace
}

fn no_replies(_: u32, _: &Arp) -> Vec<(&'static str, Arp)> {
    Vec::new()
}

#[test]
fn another_host_with_an_address_of_this_node_is_a_conflict() {
    // (name, interface, frame, whether it is a conflict)
    let cases = [
        ("an announcement", "eth0", claim(UNKNOWN_HOST, address(205)), true),
        ("a reply to another host", "eth0", reply(UNKNOWN_HOST, address(205), DIRECTOR, address(9)), true),
        ("another director's announcement", "eth0", claim(DIRECTOR, address(205)), true),
        ("our own announcement", "eth0", claim(OURS, address(205)), false),
        ("our announcement on our other interface", "eth0", claim(OUR_OTHER, address(205)), false),
        ("another host's address", "eth0", claim(UNKNOWN_HOST, address(206)), false),
        ("another network", "eth1", claim(UNKNOWN_HOST, address(205)), false),
        ("a request for the address", "eth0", Arp::request(UNKNOWN_HOST, address(9), address(205)), false),
        ("a probe for the address", "eth0", Arp::probe(UNKNOWN_HOST, address(205)), false),
    ];
    for (name, interface, frame, expected) in cases {
        let mut neighbours = neighbours();
        neighbours.add_address(ip(205), on("eth0"));
        let events = neighbours.handle(&on(interface), &frame);
        assert_eq!(!events.is_empty(), expected, "{name}: {events:?}");
        neighbours.remove_address(ip(205));
        assert_eq!(neighbours.handle(&on(interface), &frame), [], "{name}, once the address is removed");
    }
}

#[test]
fn without_addresses_nothing_is_sent() {
    assert_eq!(neighbours().poll_timeout(), None);
    assert_eq!(run(&mut neighbours(), 0, 100_000, no_replies), Trace::default());
}
