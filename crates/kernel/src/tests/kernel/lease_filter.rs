use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use failover::BootTime;
use failover::announcement_frames::Announcement;
use failover::packet::PacketSocket;
use support::format::error_text;

use super::eventually;
use crate::address::Addresses;
use crate::lease_filter::{self, Lease, LeaseFilter, Served};
use crate::rtnetlink::Link;
use crate::test_network::neighbour::{Neighbour, OUR_MAC};
use crate::test_network::{enter_new_network, interface};

const LEASED: [&str; 2] = ["192.168.71.205", "2001:db8::205"];
const OTHERS: [&str; 2] = ["192.168.71.206", "2001:db8::206"];

/// Succeeds after the first answer to up to ten requests. On a busy machine, some answers are late.
const PING: &str = "ping -n -c 1 -i 0.2 -w 2";

fn succeeds(command: &str) -> bool {
    let arguments: Vec<_> = command.split_whitespace().collect();
    Command::new(arguments[0]).args(&arguments[1..]).output().unwrap().status.success()
}

/// A machine with addresses that have a lease and addresses that have none.
struct Machine {
    neighbour: Neighbour,
    link: Link,
    filter: LeaseFilter,
    lease: Lease,
}

impl Machine {
    fn new() -> Self {
        enter_new_network();
        let neighbour = Neighbour::new();
        neighbour.ip("addr add 2001:db8::254/64 dev wire nodad");
        let mut addresses = Addresses::open().unwrap();
        for address in LEASED.iter().chain(&OTHERS) {
            let length = if address.contains(':') { 64 } else { 24 };
            addresses.add(&interface("eth0"), format!("{address}/{length}").parse().unwrap()).unwrap();
        }
        let link = addresses.links().unwrap()[&interface("eth0")];
        let filter = LeaseFilter::open().unwrap();
        let lease = filter.leases().iter().nth(3).unwrap();
        lease.set_end(BootTime::MAX);
        let mut machine = Self { neighbour, link, filter, lease };
        machine.insert();
        machine
    }

    fn insert(&mut self) {
        for address in LEASED {
            self.filter.insert(&self.link, address.parse().unwrap(), self.lease).unwrap();
        }
    }

    /// Whether the neighbour gets an answer from this address after it has resolved its MAC address.
    fn is_found(&self, address: &str) -> bool {
        self.neighbour.ip("neigh flush dev wire");
        self.is_answered(address)
    }

    fn is_answered(&self, address: &str) -> bool {
        succeeds(&format!("ip netns exec {} {PING} {address}", self.neighbour.namespace))
    }

    /// Whether the neighbour learns a MAC address from announcements.
    fn is_announced(&self, address: &str) -> bool {
        let address: IpAddr = address.parse().unwrap();
        self.neighbour.ip(&format!("neigh replace {address} lladdr 02:00:00:00:00:99 dev wire nud stale"));
        let socket = PacketSocket::open().unwrap();
        for frame in (Announcement { address, mac: [2, 0, 0, 0, 2, 0x15], router: false }).frames() {
            // Fails if the frame is dropped.
            let _ = socket.send(self.link.index, &frame);
        }
        // This arrives after the announcements.
        assert!(self.is_answered(OTHERS[0]));
        self.neighbour.ip(&format!("neigh show {address}")).contains(OUR_MAC)
    }

    /// Asserts whether traffic of the leased addresses passes: address resolution, announcements, and packets in both
    /// directions.
    #[track_caller]
    fn assert_passes(&self, passes: bool) {
        for address in OTHERS {
            assert!(self.is_found(address), "{address} has no lease and is not found");
        }
        for (address, to) in LEASED.into_iter().zip(["192.168.71.254", "2001:db8::254"]) {
            assert_eq!(self.is_found(address), passes, "{address}: ARP or neighbour discovery");
            assert_eq!(self.is_announced(address), passes, "{address}: announcements");
            self.neighbour.ip(&format!("neigh replace {address} lladdr {OUR_MAC} dev wire nud permanent"));
            assert_eq!(self.is_answered(address), passes, "{address}: incoming packets");
            assert_eq!(succeeds(&format!("{PING} -I {address} {to}")), passes, "{address}: outgoing packets");
        }
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn traffic_for_an_address_passes_until_its_lease_expires() {
    let machine = Machine::new();
    machine.assert_passes(true);
    machine.lease.set_end(BootTime::default());
    machine.assert_passes(false);
    machine.lease.set_end(BootTime::MAX);
    machine.assert_passes(true);

    // The lease expires although the process that set it has ended.
    let end = BootTime::now() + Duration::from_millis(200);
    machine.lease.set_end(end);
    let Machine { neighbour, link, filter, lease } = machine;
    drop(filter);
    eventually("the lease expires", || {
        !succeeds(&format!("ip netns exec {} {PING} {}", neighbour.namespace, LEASED[0]))
    });
    let machine = Machine { neighbour, link, filter: LeaseFilter::open().unwrap(), lease };
    machine.assert_passes(false);
    let addresses = machine.filter.addresses().unwrap();
    assert_eq!(addresses.keys().map(ToString::to_string).collect::<Vec<_>>(), LEASED);
    assert!(addresses.values().all(|lease| *lease == machine.lease && lease.end() == end), "{addresses:?}");

    lease_filter::remove_all().unwrap();
    machine.assert_passes(true);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_former_owner_that_is_a_realserver_answers_checks_but_no_clients() {
    let mut machine = Machine::new();
    let index = machine.link.index;
    let addresses = LEASED.map(|address| address.parse().unwrap());
    let served = Served {
        addresses: addresses.map(|address| (address, index)).into(),
        interfaces: [index].into(),
        ..Served::default()
    };
    machine.filter.serve(served).unwrap();
    assert!(LEASED.iter().all(|address| machine.is_found(address)));
    machine.lease.set_end(BootTime::default());
    for address in addresses {
        let text = address.to_string();
        machine.neighbour.ip(&format!("neigh replace {address} lladdr {OUR_MAC} dev wire nud permanent"));
        assert!(!machine.is_answered(&text), "{address}: a client");
        assert!(machine.is_answered(&format!("-t 254 {address}")), "{address}: a check");
        machine.filter.accept_from_all(address).unwrap();
        assert!(machine.is_answered(&text), "{address}: a client, later");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn this_machine_sends_no_resets_for_a_while() {
    let machine = Machine::new();
    // Nobody listens. Returns whether the neighbour gets a reset.
    let is_refused = |address: &str| {
        let connect = format!("exec 3<>/dev/tcp/{address}/9");
        let arguments =
            ["netns", "exec", &machine.neighbour.namespace, "timeout", "2", "bash", "-c", &connect];
        let status = Command::new("ip").args(arguments).output().unwrap().status;
        assert!(matches!(status.code(), Some(1 | 124)), "{address}: {status}");
        status.code() == Some(1)
    };
    for address in LEASED {
        machine.lease.drop_resets(BootTime::MAX);
        assert!(!is_refused(address), "{address}");
        assert!(machine.is_answered(address), "{address}: other packets pass");
        machine.lease.drop_resets(BootTime::default());
        assert!(is_refused(address), "{address}");
    }
    machine.lease.drop_resets(BootTime::MAX);
    assert!(is_refused(OTHERS[0]), "this address has no lease");
}

#[test]
#[ignore = "needs the lab's kernel"]
fn filters_of_other_programs_stay_and_a_removed_one_is_repaired() {
    let mut machine = Machine::new();
    let tc = |arguments: &str| assert!(succeeds(&format!("tc {arguments}")), "tc {arguments}");
    assert!(!machine.filter.forget_lost());
    tc("qdisc del dev eth0 clsact");
    machine.lease.set_end(BootTime::default());
    assert!(machine.filter.forget_lost());
    machine.insert();
    assert!(!machine.filter.forget_lost());
    machine.assert_passes(false);

    let drop =
        format!("filter add dev eth0 ingress prio 2 protocol ip flower dst_ip {} action drop", OTHERS[0]);
    tc(&drop);
    assert!(!machine.is_found(OTHERS[0]), "later filters must run");
    for address in LEASED {
        machine.filter.remove(address.parse().unwrap());
    }
    assert!(!machine.is_found(OTHERS[0]), "the filter of another program must stay");
    assert!(machine.is_found(LEASED[0]));

    // The older qdisc has no hook for outgoing packets.
    tc("qdisc del dev eth0 clsact");
    tc("qdisc add dev eth0 ingress");
    for address in LEASED {
        let inserted = machine.filter.insert(&machine.link, address.parse().unwrap(), machine.lease);
        assert!(error_text(&inserted.unwrap_err()).contains("`ingress`"));
    }
    assert!(!machine.filter.forget_lost());
    assert!(!machine.is_found(LEASED[0]));
}
