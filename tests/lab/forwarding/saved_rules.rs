//! Operators save their firewall with `nft list ruleset`, which includes lvsd's table, and load that file at each boot.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;

use fixtures::repository;
use harness::client::{Activity, Client};
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver, endpoint};
use harness::responder::Responder;
use harness::three_directors::CLUSTER;
use harness::topology::{Topology, VIP, config, service};
use harness::wait::{TIMEOUT, until};
use lvsd::config::Config;
use lvsd::kernel::nat::nft::{Nft, Table};
use lvsd::kernel::nat::{RuleSet, RulesThread};
use lvsd::kernel::tickle::ROUNDS;
use nix::sys::signal::Signal;

const FIREWALL: &str =
    "table inet filter { chain input { type filter hook input priority 0; tcp dport 23 drop; }; }";

pub(crate) fn listing(node: &Node) -> String {
    node.run(["nft", "list", "ruleset"])
}

pub(crate) fn load(node: &Node, script: &str) {
    let file = node.directory().join("nftables.conf");
    fs::write(&file, script).unwrap();
    node.run(["nft", "-f", file.to_str().unwrap()]);
}

/// A file with one service, which has source NAT and a mark for these ports.
pub(crate) fn with_ports(realserver: &Realserver, ports: &str) -> String {
    let keys =
        format!("vip = 'web'\nport = [{ports}]\npersistent = '10m'\nsource_nat = true\nforward = 'nat'");
    config(&service(&keys, [format!("'{}'", realserver.address)]))
}

#[test]
fn nft_loads_its_listing_of_each_kind_of_rule() {
    let path = repository().join("tests/lab/forwarding/saved_rules.toml");
    let standalone = fs::read_to_string(&path).unwrap();
    let node = &Topology::new().director;
    let keeping_sources = standalone.replace("[host]\n", "[host]\nkeep_source = true\n");
    for text in [format!("{CLUSTER}{standalone}"), standalone, keeping_sources] {
        let config = Config::parse(&path, text.as_bytes()).unwrap_or_else(|report| panic!("{report}"));
        let mut rules = RuleSet::new(&config);
        let services: BTreeSet<_> = config.services.iter().flat_map(|service| service.ids.clone()).collect();
        rules.set_local_node(Some(&services));
        let thread = node.enter(|| RulesThread::start(Nft::default())).unwrap();
        let revision = thread.rules.configure(rules);
        harness::runtime().block_on(thread.rules.installed(revision)).unwrap();
        drop(thread);

        let saved = listing(node);
        assert!(saved.contains("chain input_before_ipvs"), "{saved}");
        load(node, &format!("flush ruleset\n{saved}"));
        assert_eq!(listing(node), saved);

        let mut table = Nft::default();
        let installed = node.enter(|| table.read()).unwrap();
        node.enter(|| table.replace(&installed)).unwrap();
        assert_eq!(listing(node), saved, "a failed start restores the rules");
    }
}

#[test]
fn an_outdated_table_from_a_saved_firewall_is_replaced() {
    let former = Topology::new();
    load(&former.director, FIREWALL);
    let firewall = listing(&former.director);
    let realserver = former.realserver(Forward::Nat);
    Director::start(&former.director, &with_ports(&realserver, "81, 444")).stop(Signal::SIGKILL);
    let saved = listing(&former.director);

    // Like a machine after its boot, this director has only the saved rules.
    let topology = Topology::new();
    let node = &topology.director;
    let realserver = topology.realserver(Forward::Nat);
    let _server = Responder::start(&realserver.node, [81, 444, 8050].map(|port| endpoint("0.0.0.0", port)));
    // Without this route, only source NAT brings answers back.
    realserver.node.run(["ip", "route", "delete", "default"]);
    load(node, &saved);
    Director::start(node, &config("")).stop(Signal::SIGTERM);
    assert_eq!(listing(node), firewall, "a file that needs no rules");

    load(node, &format!("flush ruleset\n{saved}"));
    let _director = Director::start(node, &with_ports(&realserver, "444, '8000-8099'"));
    let served = || [81, 444, 8050].map(|port| topology.client.request(&endpoint(VIP, port)).is_ok());
    assert_eq!(served(), [false, true, true]);
    assert!(listing(node).starts_with(&firewall));

    let table = || node.run(["nft", "list", "table", "inet", "lvsd"]);
    let current = table();
    assert!(saved.contains(" 81 : jump") && !current.contains(" 81 : jump"), "{current}");
    for first_line in ["flush ruleset", "# adds to the present rules"] {
        load(node, &format!("{first_line}\n{saved}"));
        until("lvsd has replaced the saved table", || table() == current);
        assert_eq!(served(), [false, true, true], "{first_line}");
    }
}

#[test]
fn clients_with_source_nat_continue_or_get_a_reset_after_a_reload_of_the_firewall() {
    let topology = Topology::new();
    let node = &topology.director;
    let realserver = topology.realserver(Forward::Nat);
    let _server = Responder::start(&realserver.node, [endpoint("0.0.0.0", 81)]);
    realserver.node.run(["ip", "route", "delete", "default"]);
    let mut director = Director::start(node, &with_ports(&realserver, "81, 444"));
    let service = endpoint(VIP, 81);
    let mut idle = topology.client.connect(&service).unwrap();
    let open_at_server =
        || realserver.node.run(["ss", "-Htn", "state", "established", "sport", "81"]).lines().count();

    // A daemon that does not run makes the gap long enough for each download.
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        let download = Client::new(&topology.client, &service).open().unwrap().start(Activity::Download);
        until("the download runs", || {
            let sockets = realserver.node.run(["ss", "-Htni", "sport", "81"]);
            let mut sent = sockets.split_whitespace().filter_map(|word| word.strip_prefix("data_segs_out:"));
            sent.any(|segments| segments.parse::<u32>().unwrap() > 5)
        });
        director.signal(signal);
        load(node, &format!("flush ruleset\n{FIREWALL}"));
        until("the director has reset the realserver", || open_at_server() == 1);
        assert_eq!(download.end(), None, "the client waits");

        if signal == Signal::SIGKILL {
            director.wait();
            director.start_again();
        } else {
            director.signal(Signal::SIGCONT);
        }
        until("the waiting client has got a reset", || {
            download.end().is_some_and(|end| end.contains("reset"))
        });
        idle.request().unwrap();
    }
}

#[test]
fn a_client_gets_its_reset_if_its_connection_ends_just_after_a_reload_of_the_firewall() {
    let topology = Topology::new();
    let node = &topology.director;
    let realserver = topology.realserver(Forward::Nat);
    let _server = Responder::start(&realserver.node, [endpoint("0.0.0.0", 81)]);
    realserver.node.run(["ip", "route", "delete", "default"]);
    let director = Director::start(node, &with_ports(&realserver, "81, 444"));
    let mut idle = topology.client.connect(&endpoint(VIP, 81)).unwrap();
    let answered = || {
        let counters = topology.client.run(["nstat", "-asz", "TcpExtTCPChallengeACK"]);
        counters.split_whitespace().find_map(|word| word.parse::<usize>().ok())
    };

    load(node, &format!("flush ruleset\n{FIREWALL}"));
    // The client now ignores further tickles for half a second.
    until("the client has answered the last tickle", || answered() == Some(ROUNDS));
    let disable = format!("/v1/realserver?realserver={}&override=disable", realserver.address);
    assert_eq!(director.request("POST", &disable).unwrap().0, 200);
    assert_eq!(idle.wait_for_end(TIMEOUT).unwrap_err().kind(), ErrorKind::ConnectionReset);
}
