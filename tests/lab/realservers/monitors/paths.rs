//! Checks through the VIP find what clients experience.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::{accept_all, drop_packets};
use harness::topology::{Topology, VIP, config};
use harness::wait::throughout;
use lvsd::status::{Health, RealserverState, ServiceState};
use nix::sys::signal::Signal;

use super::{
    event_kinds, monitored_service, realserver_status, service_with_monitor, status, until, until_realserver,
    until_saved, until_service,
};

const SERVICE: &str = "192.168.71.205:80";
const HTTP: &str = "type = 'http', via = 'vip'";

fn entries(realservers: &[Realserver]) -> Vec<String> {
    realservers.iter().map(Realserver::toml).collect()
}

/// `change` is `add` or `del`.
fn change_vip(realserver: &Realserver, change: &str) {
    realserver.node().run(["ip", "address", change, &format!("{VIP}/32"), "dev", "lo"]);
}

#[track_caller]
fn until_paths_work(director: &Director) {
    until("all paths work", || {
        let status = status(director);
        let mut realservers = status.services.iter().flat_map(|service| &service.realservers);
        realservers.all(|it| it.path.as_ref().is_some_and(|path| path.works)) && status.health == Health::Ok
    });
}

#[test]
fn without_via_a_realserver_that_lacks_the_vip_is_only_reported() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let service = |monitor| monitored_service("web", 80, "", monitor, &entries(&realservers));
    // The default of many distributions is no reason to doubt the result.
    topology.director.set_sysctl("ipv4/conf/all/rp_filter", "1");
    for realserver in &realservers {
        change_vip(realserver, "del");
    }
    let director = topology.start_director(&service("type = 'http'"));
    until("there are two problems", || status(&director).problems.len() == 2);
    change_vip(&realservers[1], "add");
    until("there is one", || status(&director).problems.len() == 1);
    let problems = status(&director).problems;
    let found: Vec<_> = problems.iter().map(|it| (it.object.to_string(), &*it.command)).collect();
    assert_eq!(found, [("realserver web/rs1".to_owned(), "lvsd realserver setup web rs1")]);
    assert!(problems[0].what.ends_with("via 192.168.71.205:80"), "{problems:?}");
    let seen = realserver_status(&director, "web", "rs1");
    assert_eq!((seen.state, seen.effective_weight), (RealserverState::Up, 1));

    change_vip(&realservers[0], "add");
    until_paths_work(&director);
    assert_eq!(event_kinds(&director, "web/rs1"), ["realserver_up", "path_broken", "path_restored"]);

    assert!(director.reload(&config(&service("type = 'http', via = 'realserver'"))).status.success());
    until("no path is tested", || marks(&topology.director) == 0);
    assert_eq!(topology.director.namespace().sysctl("ipv4/conf/eth0/accept_local").as_deref(), Some("0"));
    assert_eq!(event_kinds(&director, "path-check"), Vec::<String>::new());
}

#[test]
fn a_realserver_that_answers_only_clients_is_not_said_to_fail_them() {
    let topology = Topology::new();
    let realservers: [Realserver; 1] = topology.realservers(Forward::Dr);
    drop_packets(realservers[0].node(), "output", &format!("ip saddr {VIP} ip daddr 192.168.71.0/24"));
    let director =
        topology.start_director(&monitored_service("web", 80, "", "type = 'http'", &entries(&realservers)));
    until("there is a problem", || status(&director).problems.iter().any(|it| it.what.ends_with(SERVICE)));
    assert_eq!(topology.client.request(SERVICE).unwrap(), "rs1");
    let problems = status(&director).problems;
    assert!(problems[0].what.contains("does not answer through the VIP"), "{problems:?}");
}

#[test]
fn a_firewall_of_the_director_removes_no_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let mut director =
        topology.start_director(&monitored_service("web", 80, "", HTTP, &entries(&realservers)));
    until_paths_work(&director);
    let mut connections = [(); 3].map(|()| topology.client.connect(SERVICE).unwrap());
    let mut all_serve = || {
        let mut names = topology.client.requests(SERVICE, 3);
        names.sort();
        assert!(connections.iter_mut().all(|it| it.request().is_ok()), "a connection was lost");
        names == ["rs1", "rs2", "rs3"]
    };

    drop_packets(&topology.director, "input", &format!("ip saddr {VIP}"));
    throughout(Duration::from_secs(8), "all realservers serve", &mut all_serve);
    for name in ["rs1", "rs2", "rs3"] {
        until_realserver(&director, "web", name, RealserverState::Held);
    }
    let reason = until_service(&director, "web", ServiceState::Panic).reason;
    assert!(reason.contains("none passes through the VIP"), "{reason}");
    until_saved(&director, "true", 3);
    director.stop(Signal::SIGKILL);
    director.start_again();
    assert!(all_serve());

    change_vip(&realservers[0], "del");
    accept_all(&topology.director);
    until_realserver(&director, "web", "rs1", RealserverState::Down);
    assert!(!topology.client.requests(SERVICE, 4).contains(&"rs1".to_owned()));
}

/// The number of services with a firewall mark.
fn marks(director: &Node) -> usize {
    director.run(["ipvsadm", "-S", "-n"]).matches("-A -f").count()
}

#[test]
fn checks_leave_nothing_behind_and_their_marks_select_no_realserver_for_clients() {
    let topology = Topology::new();
    let node = &topology.director;
    let realservers = [Forward::Dr, Forward::Nat].map(|forward| topology.realserver(forward));
    let kernel = || {
        let commands = ["ipvsadm -S -n", "ip route show table local", "nft list tables"];
        (commands.map(|it| node.run(it.split(' '))), node.namespace().sysctl("ipv4/conf/eth0/accept_local"))
    };
    // The table of the lab gives each arriving packet the mark of the first check.
    node.run([
        "nft",
        "add table inet lab; add chain inet lab marks { type filter hook prerouting priority 0; }; \
         add rule inet lab marks tcp dport 80 meta mark set 0x6c760000",
    ]);
    let before = kernel();
    let service = |count| monitored_service("web", 80, "", HTTP, &entries(&realservers[..count]));
    let mut director = topology.start_director(&service(2));
    until_paths_work(&director);
    let mut names = topology.client.requests(SERVICE, 2);
    names.sort();
    assert_eq!(names, ["rs1", "rs2"]);
    assert_eq!(director.plan().status.code(), Some(0), "{:?}", director.plan());

    // The next daemon needs fewer checks, and has a state file that names none.
    director.stop(Signal::SIGKILL);
    let mut state: serde_json::Value = serde_json::from_slice(&fs::read(director.state()).unwrap()).unwrap();
    state["state"]["services"].as_object_mut().unwrap().retain(|_, it| it["name"] == "web");
    fs::write(director.state(), state.to_string()).unwrap();
    assert_eq!(marks(node), 2);
    director.write(&config(&service(1)));
    director.start_again();
    assert_eq!(marks(node), 1);
    assert!(!node.run(["ip", "route", "show", "table", "local"]).contains("198.18.0.1"));

    assert!(director.lvsd(["release"]).status.success());
    assert_eq!(kernel(), before);
}

#[test]
fn frequent_checks_reach_their_own_realserver_and_disturb_no_client() {
    let topology = Topology::new();
    let realservers =
        [Forward::Dr, Forward::Ipip, Forward::Nat, Forward::Nat].map(|it| topology.realserver(it));
    // Each check fails if another realserver answers it.
    let service = |name, protocol, keys: &str| {
        let entry = |it: &Realserver| {
            let monitor =
                format!("{keys}, via = 'vip', contains = '{}', interval = '100ms', fall = 1", it.name());
            it.toml().replacen("{ ", &format!("{{ monitor = {{ {monitor} }}, "), 1)
        };
        let entries: Vec<_> = realservers.iter().map(entry).collect();
        service_with_monitor(name, 80, &format!("protocol = '{protocol}'"), "type = 'none'", &entries)
    };
    let services =
        service("web", "tcp", "type = 'http'") + &service("dns", "udp", "type = 'udp', send = '?'");
    let director = topology.start_director(&services);
    until_paths_work(&director);

    let client = Load::at_rate(&topology.client, SERVICE, 1000);
    let connections = || status(&director).services[0].connections_total;
    until("clients have made 2,000 connections", || connections() >= 2000);
    let results = client.stop();
    results.assert_no_failures();
    let answered = u64::try_from(results.answered()).unwrap();
    until("only clients count", || connections() == answered);
    let failures = status(&director).checks.made.into_keys().filter(|code| code != "L7OK");
    assert_eq!(failures.collect::<Vec<_>>(), Vec::<String>::new(), "{:?}", director.events());
}
