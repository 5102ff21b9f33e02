//! Schedulers: the common ones with each forwarding method, and all others with NAT.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::UdpSocket,
};

use harness::client::Connection;
use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::standalone_director::StandaloneDirector;
use harness::topology::{Topology, config, service};
use harness::wait::until;
use nix::sys::signal::Signal;

const SERVER: &str = "192.168.71.205:80";

macro_rules! methods {
    ($($method:ident: $forward:expr,)*) => { $(mod $method {
        use super::*;

        #[test]
        fn rr() { assert_round_robin($forward); }

        #[test]
        fn wrr() { assert_weighted_round_robin($forward); }

        #[test]
        fn lc() { assert_least_connections($forward); }

        #[test]
        fn wlc() { assert_weighted_least_connections($forward); }
    })* };
}

methods! {
    nat: Forward::Nat,
    dr: Forward::Dr,
    tun: Forward::Ipip,
}

macro_rules! others {
    ($($scheduler:ident)*) => { mod other { $(
        #[test]
        fn $scheduler() { super::assert_balances(stringify!($scheduler)); }
    )* } };
}

others! { sed nq lblc lblcr sh dh mh fo ovf }

fn web(scheduler: &str) -> String {
    format!("vip = 'web'\nport = 80\nscheduler = '{scheduler}'")
}

fn assert_round_robin(forward: Forward) {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(forward);
    let _director = topology.start_director(&service(&web("rr"), realservers.iter().map(Realserver::toml)));

    let answers = topology.client.requests(SERVER, 9);
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);
}

fn assert_weighted_round_robin(forward: Forward) {
    let topology = Topology::new();
    let [first, second, third] = topology.realservers(forward);
    let realservers = [first.weighted(3), second.weighted(2), third.weighted(1)];
    let _director = topology.start_director(&service(&web("wrr"), realservers));

    let answers = topology.client.requests(SERVER, 18);
    for cycle in answers.windows(6) {
        assert_eq!(shares(cycle), [("rs1", 3), ("rs2", 2), ("rs3", 1)].into(), "in {answers:?}");
    }
}

fn assert_least_connections(forward: Forward) {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(forward);
    let _director = topology.start_director(&service(&web("lc"), realservers.iter().map(Realserver::toml)));

    let mut held = hold(&topology, 6);
    assert_eq!(held_by(&held), [("rs1", 2), ("rs2", 2), ("rs3", 2)].into());

    // The next two connections go to the realserver that lost two, and the third to another.
    release(&topology, &mut held, "rs2");
    let next = hold(&topology, 3);
    assert_eq!(held_by(&next)["rs2"], 2);
    assert_ne!(next[2].realserver, "rs2");
}

fn assert_weighted_least_connections(forward: Forward) {
    let topology = Topology::new();
    let [first, second, third] = topology.realservers(forward);
    let realservers = [first.weighted(3), second.weighted(2), third.weighted(1)];
    let _director = topology.start_director(&service(&web("wlc"), realservers));

    let mut held = hold(&topology, 6);
    assert_eq!(held_by(&held), [("rs1", 3), ("rs2", 2), ("rs3", 1)].into());

    release(&topology, &mut held, "rs3");
    let next = hold(&topology, 2);
    assert_eq!(next[0].realserver, "rs3");
    assert_ne!(next[1].realserver, "rs3");
}

fn assert_balances(scheduler: &str) {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _director =
        topology.start_director(&service(&web(scheduler), realservers.iter().map(Realserver::toml)));

    topology.client.requests(SERVER, 2);
    let listing = topology.director.run(["ipvsadm", "-L", "-n"]);
    assert!(listing.contains(&format!("{SERVER} {scheduler}")), "{listing}");
}

#[test]
fn hashing_refuses_no_client_of_a_drained_realserver() {
    for scheduler in ["sh", "mh"] {
        let topology = Topology::new();
        let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
        let file = |flags: &str| service(&(web(scheduler) + flags), realservers.iter().map(Realserver::toml));
        // The table of an earlier release has no flags.
        let mut director = topology.start_director(&file("\nflags = []"));
        let mut connection = topology.client.connect(SERVER).unwrap();
        let first = connection.realserver.clone();
        director.stop(Signal::SIGTERM);
        director.write(&config(&file("")));
        director.start_again();
        assert_eq!(topology.client.request(SERVER).unwrap(), first, "{scheduler}");

        assert!(director.lvsd(["realserver", "drain", "web", &first]).status.success());
        assert_ne!(topology.client.request(SERVER).unwrap(), first, "{scheduler}");
        assert_eq!(connection.request().unwrap(), first, "{scheduler}");
    }
}

/// Directors must compute the same hash table. Otherwise clients lose their connections at a failover.
#[test]
fn hash_tables_do_not_depend_on_when_a_weight_became_0() {
    for scheduler in ["mh", "sh"] {
        let histories: [fn(&StandaloneDirector, &str) -> Director; 3] =
            [drained, drained_before_it_is_added, reweighed];
        let [expected, others @ ..] = histories.map(|history| {
            let host = StandaloneDirector::new();
            let _director = history(&host, scheduler);
            assignments(&host)
        });
        assert!(expected.iter().all(|(_, realserver)| *realserver != 102), "{scheduler}: rs2 has weight 0");
        for other in others {
            let moved = expected.difference(&other).count();
            assert_eq!(moved, 0, "{scheduler}: so many of {CLIENTS} clients have another realserver");
        }
    }
}

/// The number of clients that are assigned to realservers.
const CLIENTS: u16 = 200;

fn hashing(scheduler: &str, weight: u32) -> String {
    let keys = format!(
        "vip = 'web'\nport = 53\nprotocol = 'udp'\nforward = 'dr'\nscheduler = '{scheduler}'\n\
         flags = ['{scheduler}-port', '{scheduler}-fallback']"
    );
    let weights = [(1, 3), (2, weight), (3, 1), (4, 2)];
    let realserver = |(number, weight)| {
        format!("{{ name = 'rs{number}', address = '192.168.71.10{number}', weight = {weight} }}")
    };
    service(&keys, weights.map(realserver))
}

fn drain(director: &Director) {
    let output = director.lvsd(["realserver", "drain", "web", "rs2"]);
    assert!(output.status.success(), "{output:?}");
}

fn drained(host: &StandaloneDirector, scheduler: &str) -> Director {
    let director = host.start_director(&hashing(scheduler, 5));
    drain(&director);
    director
}

fn drained_before_it_is_added(host: &StandaloneDirector, scheduler: &str) -> Director {
    let mut director = drained(host, scheduler);
    director.stop(Signal::SIGTERM);
    host.node.run(["ipvsadm", "-C"]);
    director.start_again();
    director
}

fn reweighed(host: &StandaloneDirector, scheduler: &str) -> Director {
    let director = host.start_director(&hashing(scheduler, 1));
    drain(&director);
    let output = director.reload(&config(&hashing(scheduler, 5)));
    assert!(output.status.success(), "{output:?}");
    director
}

/// Returns each client, which is a port of one host, with the last byte of its realserver's address.
fn assignments(host: &StandaloneDirector) -> BTreeSet<(u16, u8)> {
    let clients: Vec<UdpSocket> = host.neighbour.enter(|| {
        let ports = 10_000..10_000 + CLIENTS;
        ports.map(|port| UdpSocket::bind(("192.168.71.1", port)).unwrap()).collect()
    });
    let mut assignments = BTreeSet::new();
    until("all clients are assigned", || {
        for client in &clients {
            // This can return the ICMP error of an earlier datagram.
            let _ = client.send_to(b"who?", "192.168.71.205:53");
        }
        let connections = host.node.enter(|| fs::read_to_string("/proc/thread-self/net/ip_vs_conn")).unwrap();
        assignments = connections.lines().filter_map(assignment).collect();
        assignments.len() == clients.len()
    });
    assignments
}

/// Parses a line of `/proc/net/ip_vs_conn`: `UDP C0A84701 2710 C0A847CD 0035 C0A84765 0035 UDP 300`.
fn assignment(line: &str) -> Option<(u16, u8)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let client = u16::from_str_radix(fields.get(2)?, 16).ok()?;
    let realserver = u32::from_str_radix(fields.get(5)?, 16).ok()?;
    Some((client, realserver.to_be_bytes()[3]))
}

fn hold(topology: &Topology, count: usize) -> Vec<Connection> {
    (0..count).map(|_| topology.client.connect(SERVER).unwrap()).collect()
}

/// Closes the connections to one realserver and waits until the kernel no longer counts them.
fn release(topology: &Topology, held: &mut Vec<Connection>, realserver: &str) {
    held.retain(|connection| connection.realserver != realserver);
    until("the director counts the open connections", || active_connections(topology) == held.len());
}

fn active_connections(topology: &Topology) -> usize {
    topology.director.ipvs_destinations().iter().map(|destination| destination.active as usize).sum()
}

fn held_by(held: &[Connection]) -> BTreeMap<&str, usize> {
    count(held.iter().map(|connection| connection.realserver.as_str()))
}

fn shares(answers: &[String]) -> BTreeMap<&str, usize> {
    count(answers.iter().map(String::as_str))
}

fn count<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

/// Asserts that the realservers answer in a fixed order, each once per cycle. Any can be the first.
pub(crate) fn assert_cycle(answers: &[String], names: &[&str]) {
    let mut round: Vec<_> = answers.iter().take(names.len()).map(String::as_str).collect();
    assert!(
        answers.iter().zip(round.iter().cycle()).all(|(answer, expected)| answer == expected),
        "{answers:?}"
    );
    round.sort_unstable();
    assert_eq!(round, names, "in {answers:?}");
}
