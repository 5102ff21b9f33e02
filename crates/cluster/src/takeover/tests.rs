use failover::arp::{Arp, Operation};
use kernel::nat::{RulesThread, fake};
use kernel::neighbour::watch::AddressClaim;

use super::interfaces::fake::{Call, Fake, lease};
use super::*;

const WEB: VipId = VipId::from_bits(1);
const MAIL: VipId = VipId::from_bits(2);
const OURS: [u8; 6] = [2, 0, 0, 0, 0, 1];
const OTHER_HOST: [u8; 6] = [2, 0, 0, 0, 0, 9];

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn eth0() -> Interface {
    Interface::new("eth0").unwrap()
}

fn on_eth0(net: &str) -> InterfaceAddress {
    InterfaceAddress { interface: eth0(), net: net.parse().unwrap() }
}

fn vip(id: VipId, nets: &[&str]) -> (VipId, Vec<InterfaceAddress>) {
    (id, nets.iter().copied().map(on_eth0).collect())
}

fn config(vips: &[(VipId, Vec<InterfaceAddress>)]) -> TakeoverConfig {
    TakeoverConfig {
        vips: vips.to_vec(),
        yielded: BTreeSet::new(),
        peers: BTreeSet::new(),
        realservers: BTreeSet::new(),
        fallbacks: BTreeSet::new(),
        ping_hosts: Vec::new(),
        nodes: BTreeSet::new(),
        gateways: BTreeSet::new(),
        unprobed: BTreeSet::new(),
        tcx: None,
        deadtime: Duration::from_secs(1),
        keepalive: Duration::from_millis(200),
        tie_break: None,
    }
}

struct Node {
    fake: Fake,
    takeover: Takeover<Fake>,
    lease: Lease,
    _rules: RulesThread,
}

impl Node {
    /// A node that has acquired `WEB`.
    fn new(vips: &[(VipId, Vec<InterfaceAddress>)]) -> Self {
        let fake = Fake::default();
        let rules = RulesThread::start(fake::Fake::default()).unwrap();
        let mut takeover = Takeover::new(fake.clone(), &config(vips), rules.rules.clone()).unwrap();
        let lease = lease(BootTime::MAX);
        takeover.acquire(WEB, at(0), true, lease);
        let mut node = Self { fake, takeover, lease, _rules: rules };
        node.run(0, 1);
        assert_eq!(node.events(), [""; 0]);
        assert_eq!(node.takeover.take_outcomes(), [Outcome::Serving(WEB, true)]);
        node
    }

    fn configure(&mut self, vips: &[(VipId, Vec<InterfaceAddress>)]) {
        self.takeover.configure(&config(vips));
    }

    /// Calls `update` whenever it is due between `start` and `end`, in milliseconds.
    fn run(&mut self, start: u64, end: u64) {
        let mut now = at(start);
        while now < at(end) {
            self.takeover.update(now).unwrap();
            let next = self.takeover.poll_timeout().unwrap_or_else(|| at(end));
            now = next.max(now + Duration::from_millis(1));
        }
    }

    fn events(&mut self) -> Vec<String> {
        self.takeover.take_events().iter().map(|event| format!("{event:?}")).collect()
    }

    /// The ARP frames with this target address that were sent.
    fn sent(&self, address: Ipv4Addr) -> Vec<Arp> {
        let state = self.fake.state();
        state.sent.iter().filter_map(|frame| Arp::parse(frame)).filter(|arp| arp.target == address).collect()
    }

    /// Another host claims an address.
    fn claim(&mut self, address: Ipv4Addr) -> Vec<ArpEvent> {
        let claim = Arp {
            operation: Operation::Reply,
            sender_mac: OTHER_HOST,
            sender: address,
            target_mac: OURS,
            target: address,
        };
        self.takeover.neighbours.handle(&eth0(), &claim)
    }
}

#[test]
fn a_takeover_continues_if_its_lease_is_extended_after_its_end() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24"])]);
    let address = on_eth0("192.0.2.2/24");
    let lease = lease(BootTime::default());
    node.takeover.acquire(MAIL, at(1), true, lease);
    node.run(1, 100);
    assert!(!node.fake.has(&address), "added without a lease");
    lease.set_end(BootTime::MAX);
    node.run(100, 300);
    assert!(node.fake.has(&address));
}

#[test]
fn an_address_from_a_reload_is_probed_and_needs_the_lease() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"])]);
    let new = on_eth0("192.0.2.2/24");
    let address = Ipv4Addr::new(192, 0, 2, 2);
    node.configure(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24", "2001:db8::1/64"])]);
    node.run(1, 2);
    assert_eq!(node.sent(address), [Arp::probe(OURS, address)], "only a probe is sent");
    assert!(!node.fake.has(&new), "added before the probe has ended");
    node.lease.set_end(BootTime::default());
    node.run(2, 2000);
    assert!(!node.fake.has(&new), "added without a lease");
    node.lease.set_end(BootTime::MAX);
    node.run(2000, 4000);
    assert!(node.fake.has(&new) && node.fake.has(&on_eth0("2001:db8::1/64")));
    assert!(node.sent(address).contains(&Arp::request(OURS, address, address)), "not announced");
    assert_eq!(node.events(), [""; 0]);
    assert_eq!(node.takeover.take_outcomes(), []);
}

#[test]
fn an_address_from_a_reload_is_added_once_no_other_host_has_it() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"])]);
    let new = on_eth0("192.0.2.2/24");
    let address = Ipv4Addr::new(192, 0, 2, 2);
    node.configure(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])]);
    for now in 1..5000 {
        node.run(now, now + 1);
        node.claim(address);
    }
    assert!(!node.fake.has(&new));
    assert!(node.fake.has(&on_eth0("192.0.2.1/24")), "the VIP was released");
    assert_eq!(node.takeover.status().faults, []);
    let events = node.events();
    assert!(events.len() == 1 && events[0].contains("192.0.2.2"), "{events:?}");
    node.run(5000, 10_000);
    assert!(node.fake.has(&new));
}

#[test]
fn a_takeover_that_fails_is_repeated_more_and_more_slowly() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24"])]);
    node.fake.state().failing = [Call::Add].into();
    node.takeover.acquire(MAIL, at(1), true, node.lease);
    node.run(1, 100);
    assert_eq!(node.takeover.take_outcomes(), [Outcome::AcquireFailed(MAIL); 3]);
    node.run(100, 20_000);
    assert!((15..25).contains(&node.takeover.take_outcomes().len()));
    assert_eq!(node.events().len(), 1, "one event for all attempts");

    node.fake.state().failing.clear();
    node.run(20_000, 21_200);
    assert_eq!(node.takeover.take_outcomes(), [Outcome::Serving(MAIL, true)]);
    assert_eq!(node.takeover.status().refused, []);
}

#[test]
fn a_failed_restore_of_an_address_is_repeated_like_a_takeover() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"])]);
    let address = on_eth0("192.0.2.1/24");
    node.fake.state().failing = [Call::Add].into();
    node.fake.remove_address(&address);
    node.run(1, 500);
    let outcomes = node.takeover.take_outcomes();
    assert_eq!(outcomes[..2], [Outcome::Serving(WEB, false), Outcome::AcquireFailed(WEB)]);
    assert!(outcomes.len() > 3, "the VIP can move after three failures: {outcomes:?}");
    node.run(500, 20_000);
    assert!((15..25).contains(&node.takeover.take_outcomes().len()));
    assert_eq!(node.events(), ["InterfaceError(\"cannot add 192.0.2.1/24 to eth0: refused\")"]);

    node.fake.state().failing.clear();
    node.run(20_000, 21_200);
    assert!(node.fake.has(&address));
    assert_eq!(node.takeover.take_outcomes(), [Outcome::Serving(WEB, true)]);
    assert_eq!(node.takeover.status().refused, []);
    assert!(matches!(&node.events()[..], [event] if event.starts_with("AddressRestored")));
}

#[test]
fn a_conflict_about_one_address_does_not_prevent_the_restore_of_another() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"])]);
    let address = on_eth0("192.0.2.1/24");
    node.configure(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])]);
    for now in 1..6000 {
        if now == 2000 {
            node.fake.remove_address(&address);
        }
        node.fake.state().failing = (2000..3000).contains(&now).then_some(Call::Add).into_iter().collect();
        node.run(now, now + 1);
        node.claim(Ipv4Addr::new(192, 0, 2, 2));
    }
    assert!(node.fake.has(&address) && !node.fake.has(&on_eth0("192.0.2.2/24")));
}

#[test]
fn a_resumed_lease_covers_no_further_address() {
    let node = Node::new(&[vip(WEB, &["192.0.2.1/24"])]);
    let end = os::now() + Duration::from_secs(1000);
    node.lease.set_end(end);
    let changed = config(&[vip(MAIL, &["192.0.2.1/24", "2001:db8::1/64"])]);
    let mut restarted = Takeover::new(node.fake.clone(), &changed, node.takeover.rules.clone()).unwrap();
    for (start, is_added) in [(os::now(), false), (end, true)] {
        for tenth in 0..10 {
            restarted.update(start + Duration::from_millis(100) * tenth).unwrap();
        }
        assert_eq!(node.fake.has(&on_eth0("2001:db8::1/64")), is_added);
    }
}

#[test]
fn a_corrected_address_ends_the_fault_of_a_conflict() {
    let with_mail = |net| [vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &[net])];
    let mut node = Node::new(&with_mail("192.0.2.2/24"));
    node.takeover.acquire(MAIL, at(1), false, node.lease);
    for now in 1..1000 {
        node.run(now, now + 1);
        node.claim(Ipv4Addr::new(192, 0, 2, 2));
    }
    node.takeover.release(MAIL, at(1000));
    node.configure(&with_mail("192.0.2.2/24"));
    node.run(1000, 2000);
    assert_eq!(node.takeover.status().faults, [(MAIL, VipFault::AddressInUse)]);

    node.configure(&with_mail("192.0.2.3/24"));
    node.run(2000, 2001);
    assert_eq!(node.takeover.status().faults, []);
}

#[test]
fn an_address_moved_to_a_vip_of_another_node_is_no_conflict() {
    let address = Ipv4Addr::new(192, 0, 2, 2);
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"]), vip(MAIL, &["192.0.2.3/24"])]);
    assert_ne!(node.claim(address), []);
    node.configure(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24", "192.0.2.3/24"])]);
    node.run(2, 5000);
    assert!(!node.fake.has(&on_eth0("192.0.2.2/24")));
    assert_eq!(node.claim(address), []);
}

#[test]
fn an_announcement_that_was_queued_before_the_takeover_is_no_conflict() {
    let mut node = Node::new(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["2001:db8::1/64"])]);
    node.takeover.acquire(MAIL, at(1), true, node.lease);
    let claim = AddressClaim {
        interface: eth0(),
        address: "2001:db8::1".parse().unwrap(),
        mac: OTHER_HOST,
        is_solicited: false,
    };
    for conflicts in [0, 1] {
        node.takeover.addresses.on_claims(at(2), [&claim].into_iter());
        assert_eq!(node.events().len(), conflicts);
    }
}

const UNHEARD_LINK: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 22);

impl Node {
    /// A node that has got the lease of `MAIL` in a handover, while a director is unheard.
    fn beside_unheard_director() -> Self {
        let mut node = Self::new(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24"])]);
        node.takeover.set_unheard([(UNHEARD_LINK.into(), NodeId::new(1).unwrap())].into());
        node.takeover.acquire(MAIL, at(1), true, node.lease);
        node
    }

    /// Runs while another host answers for these addresses.
    fn run_with_answers(&mut self, start: u64, end: u64, addresses: &[Ipv4Addr]) {
        for now in start..end {
            self.run(now, now + 1);
            for address in addresses {
                self.claim(*address);
            }
        }
    }

    fn is_mail_in_use(&self) -> bool {
        self.takeover.status().faults == [(MAIL, VipFault::AddressInUse)]
    }
}

#[test]
fn a_vip_is_left_to_an_unheard_director_until_it_has_joined_or_is_gone() {
    let address = Ipv4Addr::new(192, 0, 2, 2);
    // (name, whether the director is heard, for what it answers, whether it gets time to join)
    let cases: [(&str, bool, &[Ipv4Addr], bool); 3] = [
        ("it is heard", true, &[address, UNHEARD_LINK], true),
        ("its daemon starts", false, &[UNHEARD_LINK], true),
        ("it is gone", false, &[], false),
    ];
    for (name, is_heard, answers, gets_time) in cases {
        let mut node = Node::beside_unheard_director();
        node.run_with_answers(1, 200, &[address, UNHEARD_LINK]);
        assert!(node.is_mail_in_use() && !node.fake.has(&on_eth0("192.0.2.2/24")), "{name}");
        node.takeover.release(MAIL, at(200));
        node.run_with_answers(200, 8000, &[address, UNHEARD_LINK]);
        assert!(node.is_mail_in_use(), "{name}");
        assert_eq!(node.events().len(), 1, "{name}");

        if is_heard {
            node.takeover.set_unheard(BTreeMap::new());
        }
        node.run_with_answers(8000, 10_500, answers);
        assert_eq!(node.is_mail_in_use(), gets_time, "{name}");
        node.run_with_answers(10_500, 15_500, answers);
        assert!(!node.is_mail_in_use(), "{name}");
    }
}

#[test]
fn a_handover_is_delayed_by_an_unheard_director_only_for_one_probe() {
    let mut node = Node::beside_unheard_director();
    node.run_with_answers(1, 100, &[UNHEARD_LINK]);
    assert!(node.fake.has(&on_eth0("192.0.2.2/24")));
}

#[test]
fn a_corrected_address_ends_the_block_by_an_unheard_director() {
    let mut node = Node::beside_unheard_director();
    node.run_with_answers(1, 200, &[Ipv4Addr::new(192, 0, 2, 2), UNHEARD_LINK]);
    node.takeover.release(MAIL, at(200));
    for (addresses, is_in_use) in [(&["192.0.2.2/25", "192.0.2.3/25"][..], true), (&["192.0.2.3/25"], false)]
    {
        node.configure(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, addresses)]);
        node.run(200, 201);
        assert_eq!(node.is_mail_in_use(), is_in_use, "{addresses:?}");
    }
}
