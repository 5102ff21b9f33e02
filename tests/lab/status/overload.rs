//! A burst of SYNs is named, and the commands of its runbook work.

use std::net::SocketAddr;
use std::time::Instant;

use harness::flood::{TrafficGenerator, Visit};
use harness::realserver::Forward;
use harness::topology::{Topology, VIP, VIP6, service};
use harness::wait::until;
use lvsd::status::Health;
use socket2::{Domain, Socket, Type};

use super::status;

const RUNBOOK: &str = include_str!("../../../docs/runbooks/overload.md");
const WEB: &str = "192.168.71.205:80";
const KEYS: &str = "vip = 'web'\nport = 80";

/// Runs `test` between the two blocks of commands in a section of the runbook, which switch a remedy on and off.
fn with_remedy(topology: &Topology, heading: &str, test: impl FnOnce()) {
    let section = RUNBOOK.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let section = section.replace("192.0.2.10", VIP).replace("2001:db8::10", VIP6);
    let blocks: Vec<_> = section.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
    assert_eq!(blocks.len(), 2);
    topology.director.run(["sh", "-ec", blocks[0]]);
    test();
    topology.director.run(["sh", "-ec", blocks[1]]);
}

/// Counts the director's IPVS entries that contain `text`.
fn entries(topology: &Topology, text: &str) -> usize {
    topology.director.run(["cat", "/proc/net/ip_vs_conn"]).matches(text).count()
}

#[test]
fn a_burst_is_named_until_ipvs_has_dropped_it() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let director = topology.start_director(&service(KEYS, [realserver.toml()]));
    let mut open = topology.client.connect(WEB).unwrap();
    let begin = Instant::now();
    TrafficGenerator::new(&topology.router, [&realserver.node], WEB).fill(Visit::HalfOpen, 1500, 5000);
    let is_named = || status(&director).findings.iter().any(|finding| finding.code == "syn_burst");
    until("the burst is named", is_named);
    assert_eq!(status(&director).health, Health::Ok);
    for command in ["status", "doctor"] {
        let text = director.expect_exit(0, command);
        assert!(text.contains("burst of SYNs"), "{text}");
    }
    let (_, metrics) = director.request("GET", "/metrics").unwrap();
    assert!(metrics.contains("lvsd_service_syn_burst_connections{service=\"web\"} 1"), "{metrics}");

    with_remedy(&topology, "Drop half-open", || until("the burst has ended", || !is_named()));
    assert!(begin.elapsed().as_secs() < 60, "the entries have expired by themselves");
    open.request().unwrap();
}

#[test]
fn forged_acks_establish_no_connection_with_the_remedy() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let _director = topology.start_director(&service(KEYS, [realserver.toml()]));
    let _open = topology.client.connect(WEB).unwrap();
    let generator = TrafficGenerator::new(&topology.router, [&realserver.node], WEB);
    with_remedy(&topology, "Distrust ACKs", || {
        generator.fill(Visit::Idle, 20, 1000);
        topology.client.request(WEB).unwrap();
        assert_eq!(entries(&topology, "SYN_RECV"), 20);
    });
    generator.fill(Visit::Idle, 20, 1000);
    until("forged connections are established", || entries(&topology, "ESTABLISHED") > 20);
}

#[test]
fn the_rate_limits_one_client_and_spares_another() {
    const SYNS: usize = 500;
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let web6 = service("vip = 'web6'\nport = 80", [realserver.toml6()]).replace("\"web\"", "\"web6\"");
    let _director = topology.start_director(&(service(KEYS, [realserver.toml()]) + &web6));
    with_remedy(&topology, "Limit each client", || {
        for server in [WEB, "[fd00:71::205]:80"] {
            topology.client.request(server).unwrap();
            let before = entries(&topology, "TCP");
            let address: SocketAddr = server.parse().unwrap();
            let connect = |_| {
                let socket =
                    Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None).unwrap();
                socket.connect(&address.into()).unwrap_err();
                socket
            };
            // Open sockets keep their ports distinct, and closed ones repeat no SYN.
            drop(topology.client.enter(|| (0..SYNS).map(connect).collect::<Vec<_>>()));
            topology.router.request(server).unwrap();
            let passed = entries(&topology, "TCP").saturating_sub(before);
            assert!((100..SYNS - 50).contains(&passed), "{server}: {passed}");
        }
    });
}
