//! A full table of the director's kernel is no failure of its realservers.

use std::net::UdpSocket;
use std::process::Command;

use harness::director::Director;
use harness::limit::Limit;
use harness::realserver::{Forward, Realserver};
use harness::responder::Responder;
use harness::topology::Topology;
use harness::wait::until;
use lvsd::status::{RealserverState, Status};

use crate::status::status;

/// Starts a director with source NAT. Each entry of `monitors` has the keys of one monitor.
fn start(topology: &Topology, realservers: &[Realserver; 2], monitors: &[&str]) -> Director {
    let monitors =
        monitors.iter().map(|keys| format!("{{ {keys}, interval = '1s', timeout = '1s', fall = 2 }}"));
    let director = topology.start_director(&format!(
        "[[service]]\nname = 'web'\nvip = 'web'\nport = 80\nsource_nat = true\nmonitor = [{}]\nrealservers = [{}]",
        monitors.collect::<Vec<_>>().join(", "),
        realservers.each_ref().map(Realserver::toml).join(", ")
    ));
    until("both realservers are up", || states(&status(&director)) == [RealserverState::Up; 2]);
    director
}

fn states(status: &Status) -> Vec<RealserverState> {
    status.services[0].realservers.iter().map(|it| it.state).collect()
}

/// Waits for more failed checks than `fall` allows. Returns the command of the only problem, which must name the table.
fn survives_failed_checks(director: &Director, table: &str) -> String {
    until("many checks have failed", || {
        let made = status(director).checks.made;
        ["L4TOUT", "L4CON"].iter().filter_map(|code| made.get(*code)).sum::<u64>() >= 12
    });
    let status = status(director);
    assert_eq!(states(&status), [RealserverState::Up; 2], "{:?}", status.services[0].realservers);
    let [problem] = &status.problems[..] else { panic!("{:?}", status.problems) };
    assert!(problem.what.contains(&format!("the {table} table is full")), "{problem:?}");
    problem.command.clone()
}

#[test]
fn with_a_full_conntrack_table_only_refusals_remove_a_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    // The checks of port 81 bypass conntrack, so that they still get an answer.
    let [first, _second] =
        realservers.each_ref().map(|it| Responder::start(&it.node, [format!("{}:81", it.address)]));
    for (hook, port) in [("output", "dport"), ("prerouting", "sport")] {
        let chain = format!("type filter hook {hook} priority raw; tcp {port} 81 notrack;");
        topology.director.run(["nft", &format!("table ip lab {{ chain in_{hook} {{ {chain} }}; }}")]);
    }
    let monitors = ["type = 'http'", "type = 'http', via = 'vip'", "type = 'tcp', port = 81"];
    let director = start(&topology, &realservers, &monitors);
    let mut connections = [(); 30].map(|()| topology.client.connect("192.168.71.205:80").unwrap());

    let drops = || topology.director.enter(kernel::tables::drops_by_netlink).unwrap();
    assert_eq!(drops(), 0);
    let _limit = Limit::set("netfilter/nf_conntrack_max", 25);
    let remedy = survives_failed_checks(&director, "conntrack");
    assert!(connections.iter_mut().all(|it| it.request().is_ok()));

    assert!(drops() > 0);
    let doctor = String::from_utf8(director.lvsd(["doctor"]).stdout).unwrap();
    assert!(doctor.starts_with("1 finding") && doctor.contains("conntrack_full"), "{doctor}");

    drop(first);
    until("the refusal counts", || {
        states(&status(&director)) == [RealserverState::Down, RealserverState::Up]
    });

    assert!(Command::new("sh").args(["-c", &remedy]).output().unwrap().status.success(), "{remedy}");
    until("the problem has ended", || status(&director).problems.iter().all(|it| it.object != "host".into()));
    assert_eq!(topology.client.request("192.168.71.205:80").unwrap(), "rs2");
}

#[test]
fn too_few_buckets_of_conntrack_remove_no_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _limit = Limit::set("netfilter/nf_conntrack_max", 65_536);
    let _enough_buckets = Limit::set("netfilter/nf_conntrack_buckets", 65_536);
    let director = start(&topology, &realservers, &["type = 'tcp'"]);

    // In 512 buckets, these flows have about 98 nodes in each, which is above every limit that the kernel draws.
    topology.director.set_sysctl("netfilter/nf_conntrack_udp_timeout", "600");
    let socket = topology.director.enter(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    for port in 1..=25_000 {
        socket.send_to(b"?", ("127.0.0.2", port)).unwrap();
    }
    let _few_buckets = Limit::set("netfilter/nf_conntrack_buckets", 512);
    let remedy = survives_failed_checks(&director, "conntrack");
    assert!(status(&director).problems[0].what.contains("its 512 buckets are too few"));
    assert!(topology.director.enter(kernel::tables::long_chains_by_netlink).unwrap() > 0);
    let doctor = String::from_utf8(director.lvsd(["doctor"]).stdout).unwrap();
    assert!(doctor.contains("conntrack_buckets") && !doctor.contains("realserver_"), "{doctor}");
    assert!(!doctor.contains("nat_bypass") && !doctor.contains("_dropped"), "{doctor}");

    assert!(Command::new("sh").args(["-c", &remedy]).output().unwrap().status.success(), "{remedy}");
    until("the problem has ended", || status(&director).problems.is_empty());
    topology.client.request("192.168.71.205:80").unwrap();
}

#[test]
fn timeouts_count_only_after_the_neighbour_table_has_room_again() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let director = start(&topology, &realservers, &["type = 'tcp'"]);

    let limits = [2, 3].map(|number| Limit::set(&format!("ipv4/neigh/default/gc_thresh{number}"), 1));
    // The kernel still makes room for a new entry as long as it finds an old one in any network namespace.
    until("a check has failed", || {
        topology.director.run(["ip", "neighbour", "flush", "all"]);
        status(&director).checks.made.contains_key("L4TOUT")
    });
    let remedy = survives_failed_checks(&director, "ipv4 neighbour");
    assert!(remedy.starts_with("sysctl -w net.ipv4.neigh.default.gc_thresh3="), "{remedy}");

    realservers[0].node.run(["ip", "link", "set", "eth0", "down"]);
    drop(limits);
    until("the timeouts count", || {
        states(&status(&director)) == [RealserverState::Down, RealserverState::Up]
    });
}
