//! With a neighbour in another network namespace; `kernel::tests` says how to run these tests.

use std::net::IpAddr;
use std::time::Instant;

use ::kernel::address::Addresses;
use ::kernel::test_network::neighbour::{Neighbour, OUR_MAC};
use ::kernel::test_network::{enter_new_network, interface};
use failover::packet::PacketSocket;

use super::*;

const TIMEOUT: Duration = Duration::from_millis(200);
const NEIGHBOUR: u8 = 254;

/// A node that is connected to a neighbour.
struct Node {
    neighbour: Neighbour,
    neighbours: Neighbours,
    socket: PacketSocket,
    start: Instant,
}

impl Node {
    fn new() -> Self {
        enter_new_network();
        let neighbour = Neighbour::new();
        let neighbours = Neighbours::default();
        let socket = PacketSocket::open().unwrap();
        let mut node = Self { neighbour, neighbours, socket, start: Instant::now() };
        node.listen();
        assert_eq!(node.neighbours.fds().count(), 2, "ARP and neighbour discovery");
        node
    }

    fn listen(&mut self) {
        let links = Addresses::open().unwrap().links().unwrap();
        self.neighbours.listen(&links, &[interface("eth0")].into());
    }

    fn now(&self) -> BootTime {
        BootTime::from_origin(self.start.elapsed())
    }

    fn neighbour_mac(&self) -> MacAddr {
        let output = self.neighbour.ip("-br link show dev wire");
        let mac = output.split_whitespace().find(|word| word.matches(':').count() == 5).unwrap();
        let bytes: Vec<u8> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
        bytes.try_into().unwrap()
    }

    /// Sends and receives until `is_done` or for `timeout`.
    fn run(&mut self, timeout: Duration, is_done: impl Fn(&Self, &[ArpEvent]) -> bool) -> Vec<ArpEvent> {
        let end = Instant::now() + timeout;
        let mut all = Vec::new();
        while Instant::now() < end && !is_done(self, &all) {
            all.extend(self.neighbours.receive(self.now()));
            for (index, frame) in self.neighbours.poll(self.now()) {
                self.socket.send(index, &frame).unwrap();
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        all
    }

    fn probe(&mut self, last: u8) -> Vec<ArpEvent> {
        let now = self.now();
        self.neighbours.probe(now, VIP, &[(interface("eth0"), ip(last))], TIMEOUT);
        let events = self.run(Duration::from_secs(20), |_, events| !events.is_empty());
        assert!(now + TIMEOUT <= self.now(), "the probe ended early: {events:?}");
        events
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_probe_finds_the_host_that_has_the_address() {
    let mut node = Node::new();
    let mac = node.neighbour_mac();
    node.neighbour.ip("addr add 192.168.71.205/24 dev wire");
    let taken = IpAddr::V4(address(205));

    assert_eq!(node.probe(206), [ArpEvent::Probed(VIP, ProbeResult::Free)]);
    assert_eq!(node.probe(205), [ArpEvent::Probed(VIP, ProbeResult::Unknown(taken, mac))]);
    let known = node.neighbour.ip("neigh show");
    assert!(!known.contains(OUR_MAC), "the neighbour has learnt from a probe: {known}");

    node.neighbours.set_directors([address(NEIGHBOUR)].into());
    let events = node.run(Duration::from_secs(20), |node, _| node.neighbours.directors.contains(mac));
    assert_eq!(events, []);
    assert_eq!(node.probe(205), [ArpEvent::Probed(VIP, ProbeResult::Director(taken, mac))]);
    assert_eq!(node.probe(206), [ArpEvent::Probed(VIP, ProbeResult::Free)]);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_neighbour_that_confirms_has_an_arp_entry() {
    let mut node = Node::new();
    node.neighbours.add_address(ip(205), interface("eth0"));
    node.neighbours.confirm(node.now(), VIP, ip(205), &[ip(NEIGHBOUR), ip(253)]);
    let events = node.run(Duration::from_secs(20), |_, events| !events.is_empty());
    assert_eq!(events, [ArpEvent::Confirmed(VIP, ip(NEIGHBOUR))]);
    let known = node.neighbour.ip("neigh show 192.168.71.205");
    assert!(known.contains(OUR_MAC), "it has no entry: {known}");
    let Announced { asked, confirmed, .. } = node.neighbours.confirmed(VIP);
    assert_eq!((asked.len(), confirmed), (2, vec![address(NEIGHBOUR).into()]));
}

#[test]
#[ignore = "needs the lab's kernel"]
fn our_own_frames_are_no_conflict() {
    let mut node = Node::new();
    let mac = node.neighbour_mac();
    node.neighbours.add_address(ip(205), interface("eth0"));
    let links = Addresses::open().unwrap().links().unwrap();
    let link = links[&interface("eth0")];
    node.socket.send(link.index, &claim(link.mac.unwrap(), address(205)).broadcast()).unwrap();
    assert_eq!(node.run(Duration::from_millis(300), |_, _| false), []);

    node.neighbour.ip("addr add 192.168.71.205/24 dev wire");
    node.neighbour.run("arping -q -U -c 1 -w 1 -I wire 192.168.71.205");
    let events = node.run(Duration::from_secs(20), |_, events| !events.is_empty());
    assert_eq!(
        events,
        [ArpEvent::Claim(AddressClaim {
            interface: interface("eth0"),
            address: address(205).into(),
            mac,
            is_solicited: false
        })]
    );
}

#[test]
#[ignore = "needs the lab's kernel"]
fn an_interface_that_was_recreated_is_used_again() {
    let mut node = Node::new();
    node.neighbour.ip("link del wire");
    node.listen();
    assert_eq!(node.neighbours.fds().count(), 0);
    assert_eq!(node.probe(NEIGHBOUR), [ArpEvent::Probed(VIP, ProbeResult::Free)]);
    node.neighbour.connect();
    node.listen();
    let found = |node: &Node| ProbeResult::Unknown(address(NEIGHBOUR).into(), node.neighbour_mac());
    assert_eq!(node.probe(NEIGHBOUR), [ArpEvent::Probed(VIP, found(&node))]);

    // Now `listen` is not called between deletion and creation.
    node.neighbour.ip("link del wire");
    node.neighbour.connect();
    node.listen();
    assert_eq!(node.probe(NEIGHBOUR), [ArpEvent::Probed(VIP, found(&node))]);
}
