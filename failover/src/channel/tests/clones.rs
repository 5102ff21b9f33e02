//! Two machines with the identity of node A. Leases last 2 s.

use super::*;
use crate::message::Ack;
use crate::wire::SEQUENCE_START;
use crate::{BootId, VipId};

const C: usize = 2;
const CLONE: usize = 3;
const ORIGINALS: &[(usize, usize)] = &[(A, B), (A, C), (B, C)];
const ALL: &[(usize, usize)] = &[(A, B), (A, C), (B, C), (CLONE, B), (CLONE, C)];
const SPLIT: &[(usize, usize)] = &[(A, B), (CLONE, C), (B, C)];
const WITHOUT_A: &[(usize, usize)] = &[(CLONE, B), (CLONE, C), (B, C)];

fn machine(me: usize, boot: u32, run: u64) -> Channel {
    Channel { session: BootId(boot).session(run).get(), ..start(me, run) }
}

struct Network {
    machines: [Channel; 4],
    /// The time in milliseconds.
    now: u64,
    /// Until when each machine has a lease from any other.
    leases: [u64; 4],
}

impl Network {
    /// The original has boot 5.
    fn new(boot_of_clone: u32) -> Self {
        let machines = [machine(A, 5, 1), machine(B, 6, 2), machine(C, 7, 3), machine(A, boot_of_clone, 4)];
        Self { machines, now: 0, leases: [0; 4] }
    }

    fn datagram(&mut self, from: usize, to: usize) -> Vec<u8> {
        let mut message = message(1);
        let to = self.machines[to].me;
        if let Message::Heartbeat(heartbeat) = &mut message {
            heartbeat.ack = Some(Ack { sequence: 1, vips: vec![VipId::from_bits(1)] });
        }
        self.machines[from].complete(at(self.now), to, &mut message);
        // Only a node that is heard gets acknowledgements.
        if let Message::Heartbeat(heartbeat) = &mut message
            && !heartbeat.status.sightings.boots.iter().any(|(node, _)| *node == to)
        {
            heartbeat.ack = None;
        }
        self.machines[from].seal(to, LINK, SEQUENCE_START + self.now, &message)
    }

    /// Exchanges heartbeats between these pairs every 100 ms.
    fn run(&mut self, milliseconds: u64, pairs: &[(usize, usize)]) {
        for _ in 0..milliseconds / 100 {
            self.now += 100;
            for (from, to) in pairs.iter().flat_map(|&(a, b)| [(a, b), (b, a)]) {
                let datagram = self.datagram(from, to);
                match self.machines[to].open(at(self.now), &datagram) {
                    Ok(Received::Message(_, Message::Heartbeat(heartbeat)))
                        if heartbeat.ack.as_ref().is_some_and(|ack| !ack.vips.is_empty()) =>
                    {
                        self.leases[to] = self.now + 1780;
                    }
                    Ok(Received::Hello { reply: Some(reply), .. }) => {
                        drop(self.machines[from].open(at(self.now), &reply));
                    }
                    _ => {}
                }
            }
            assert!(!(self.has_lease(A) && self.has_lease(CLONE)), "two holders at {} ms", self.now);
        }
    }

    const fn has_lease(&self, machine: usize) -> bool {
        self.now < self.leases[machine]
    }

    fn reports(&self) -> [bool; 4] {
        self.machines.each_ref().map(|machine| machine.duplicates(at(self.now)).contains(node(A)))
    }
}

#[test]
fn a_clone_gets_no_lease_and_is_reported_everywhere_until_it_stops() {
    for (boot, pairs) in [(1, ALL), (9, ALL), (1, SPLIT), (9, SPLIT)] {
        let mut network = Network::new(boot);
        network.run(1000, ORIGINALS);
        network.run(8000, pairs);
        assert!(network.has_lease(A) && network.leases[CLONE] == 0);
        assert_eq!(network.reports(), [true; 4]);
        let recorded = network.datagram(CLONE, C);
        for _ in 0..12 {
            drop(network.machines[C].open(at(network.now), &recorded));
            network.run(1000, ORIGINALS);
        }
        assert_eq!(network.reports(), [false; 4]);
    }
}

#[test]
fn nodes_that_accept_different_machines_agree_on_one() {
    for boot in [1, 9] {
        let mut network = Network::new(boot);
        for restarted in [B, C, B] {
            network.run(10_000, SPLIT);
            assert!(network.has_lease(A) || network.has_lease(CLONE));
            let boot = BootId::of_session(network.machines[restarted].session);
            network.machines[restarted] = machine(restarted, boot.0, network.now / 1000);
        }
    }
}

#[test]
fn a_reboot_waits_for_the_former_leases_and_is_no_duplicate() {
    let mut network = Network::new(9);
    network.run(1000, ORIGINALS);
    for _ in 0..100 {
        network.run(100, WITHOUT_A);
        assert_eq!(network.reports(), [false; 4]);
        assert!(network.now < 5500 || network.has_lease(CLONE));
    }
}

#[test]
fn a_node_that_was_stopped_during_a_reboot_ends_no_lease() {
    let mut network = Network::new(9);
    network.run(1000, ORIGINALS);
    network.run(100, &[(A, B)]);
    let backlog = [A, B].map(|from| network.datagram(from, C));
    network.run(9000, &[(CLONE, B)]);
    for datagram in backlog {
        network.machines[C].open(at(network.now), &datagram).unwrap();
    }
    for _ in 0..50 {
        network.run(100, WITHOUT_A);
        assert!(network.has_lease(CLONE));
    }
}

#[test]
fn a_node_that_was_stopped_grants_nothing_against_the_choice_of_its_peer() {
    let mut network = Network::new(9);
    network.run(1000, ORIGINALS);
    network.run(9000, &[(CLONE, B)]);
    assert!(network.has_lease(CLONE));
    network.run(5000, &[(A, C), (CLONE, B), (B, C)]);
}

#[test]
fn a_restart_in_the_same_boot_does_not_wait() {
    let mut network = Network::new(9);
    network.run(1000, ORIGINALS);
    network.machines[A] = machine(A, 5, 9);
    network.leases[A] = 0;
    network.run(200, ORIGINALS);
    assert!(network.has_lease(A));
}

#[test]
fn an_earlier_release_is_accepted_at_once_and_gets_no_additions() {
    let mut network = Network::new(9);
    network.run(1000, ORIGINALS);
    let [_, b, _, earlier] = &mut network.machines;
    assert!(!send(at(1100), earlier, b, 1) && send(at(1200), earlier, b, 2));
    let mut sent = message(1);
    b.complete(at(1200), node(A), &mut sent);
    assert_eq!(sent, message(1));
}

#[test]
fn a_node_learns_whom_its_peers_have_ever_heard() {
    let mut network = Network::new(9);
    network.run(1000, &[(B, C)]);
    assert!(!network.machines[C].ever_heard().contains(node(A)));
    network.run(1000, &[(A, B)]);
    network.run(9000, &[]);
    network.run(1000, &[(B, C)]);
    assert!(network.machines[C].ever_heard().contains(node(A)));
}
