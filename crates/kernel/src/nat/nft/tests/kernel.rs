//! These tests need root and nftables in the kernel.

use std::net::UdpSocket;
use std::process::Command;

use config::{IpProtocol, Traffic};
use ipvs::Family;

use crate::nat::conntrack::StaleFlows;
use crate::nat::nft::{Nft, Table, TableChange, installed_rules, run};
use crate::nat::rules::layout;
use crate::nat::rules::tests::service_rules;
use crate::nat::{Action, Match, Rule, changes};
use crate::test_network::{enter_new_network, ip};

fn rule(traffic: Traffic) -> Rule {
    let matches = Match::Traffic(Family::V4, traffic);
    Rule::nat("vip web", matches, Action::Snat("192.168.71.205".parse().unwrap()))
}

/// One of each kind.
fn rules() -> Vec<Rule> {
    let udp = |ports| Traffic { protocol: Some(IpProtocol::Udp), ports, ..Traffic::default() };
    let net = |text: &str| Some(text.parse().unwrap());
    let six = Traffic { source: net("fd00::/64"), protocol: Some(IpProtocol::Icmpv6), ..Traffic::default() };
    let service = |text: &str| Match::Service(text.parse().unwrap(), crate::nat::Clients::default());
    let host = |matches, action| Rule::nat("host", matches, action);
    let all = <IpProtocol as strum::VariantArray>::VARIANTS
        .iter()
        .copied()
        .filter(|it| it.family() != Some(Family::V6));
    let mut rules: Vec<Rule> =
        all.map(|it| rule(Traffic { protocol: Some(it), ..Traffic::default() })).collect();
    rules.extend([
        host(Match::Heartbeat("192.168.68.201".parse().unwrap(), 694), Action::Accept),
        host(Match::Heartbeat("fd00::1".parse().unwrap(), 694), Action::Accept),
        host(service("tcp 192.168.71.205:80"), Action::Masquerade),
        host(service("udp [fd00:71::205]:53"), Action::Masquerade),
        host(service("fwmark 7"), Action::Accept),
        host(Match::Traffic(Family::V6, six), Action::Masquerade),
        rule(udp(vec![161..=161])),
        rule(udp(vec![1..=9, 161..=161, 6000..=65535])),
        rule(Traffic { source: net("0.0.0.0/0"), destination: net("10.0.0.1/32"), ..udp(vec![]) }),
        rule(Traffic { out: Some(crate::test_network::interface("bond0.100")), ..Traffic::default() }),
    ]);
    rules
}

/// Loads the modules first, since this takes seconds in an emulated guest.
fn prepare() {
    const MODULES: [&str; 6] =
        ["nf_tables", "nft_chain_nat", "nft_ct", "nft_nat", "nft_masq", "nf_conntrack_netlink"];
    let _ = Command::new("modprobe").arg("-a").args(MODULES).status();
    enter_new_network();
}

fn nft(arguments: &[&str]) -> String {
    let output = Command::new("nft").args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs the lab's kernel"]
fn only_the_table_of_lvsd_is_replaced() {
    prepare();
    nft(&["table ip foreign { chain out { type nat hook postrouting priority 100; counter; }; }"]);
    let foreign = nft(&["list", "table", "ip", "foreign"]);
    let mut table = Nft::default();
    assert_eq!(table.read().unwrap(), []);
    table.take_change().unwrap();

    table.replace(&layout(&rules())).unwrap();
    assert_eq!(table.take_change().unwrap(), TableChange::Changed);
    assert_eq!(table.take_change().unwrap(), TableChange::None);
    assert_eq!(changes(&rules(), &installed_rules().unwrap()), []);
    nft(&["add table ip other"]);
    assert_eq!(table.take_change().unwrap(), TableChange::None);
    nft(&["insert rule inet lvsd postrouting counter"]);
    assert_eq!(table.take_change().unwrap(), TableChange::Changed);
    let listed = installed_rules().unwrap();
    assert_eq!(listed[0].tag, "");
    nft(&["delete table inet lvsd"]);
    assert_eq!(table.take_change().unwrap(), TableChange::Deleted);
    table.replace(&listed).unwrap();
    assert_eq!(installed_rules().unwrap(), listed, "rules that nft has listed can be restored");

    let services = service_rules(&[
        "vip = 'a'\nport = [53, 123]\nprotocol = 'udp'",
        "vip = 'a'\nport = 21\nftp = true",
        "vip = 'a'\nport = 80\nforward = 'dr'",
        "vip = 'b'\nport = '5000-6000'\nprotocol = 'udp'",
        "vip = 'c'\nport = [53, 123]\nprotocol = 'udp'",
        "vip = 'c'\nport = [80, 443]\nforward = 'dr'",
        "vip = 'b'\nport = [80, 443]\npersistent = '10m'",
        "fwmark = 7",
        "fwmark = 8",
    ]);
    table.replace(&layout(&services)).unwrap();
    let listed = installed_rules().unwrap();
    assert_eq!(changes(&services, &listed), []);
    table.replace(&listed).unwrap();
    assert_eq!(installed_rules().unwrap(), listed, "maps and the rules of services can be restored");
    assert!(run(&["delete element inet lvsd __map0 { 10.0.0.1 }"], "").is_err());
    nft(&["flush chain inet lvsd services_0"]);
    table.replace(&installed_rules().unwrap()).expect("a table with an empty chain can be restored");
    assert_ne!(changes(&services, &installed_rules().unwrap()), []);

    nft(&[
        "add rule inet lvsd postrouting meta l4proto tcp ct original ip daddr 10.0.0.1 ct original proto-dst { 80, 443-450 } accept",
    ]);
    let listed = installed_rules().unwrap();
    table.replace(&listed).expect("a rule of 0.3.0 with a set of ports can be restored");
    assert_eq!(installed_rules().unwrap(), listed);

    // A failed transaction changes nothing.
    table.replace(&layout(&rules()[..2])).unwrap();
    let mut wrong = rules();
    wrong[3].owner = "x".repeat(200);
    let error = table.replace(&layout(&wrong)).unwrap_err();
    assert!(error.to_string().starts_with("nft: "), "{error}");
    assert_eq!(changes(&rules()[..2], &installed_rules().unwrap()), []);
    table.replace(&[]).unwrap();
    assert_eq!(installed_rules().unwrap(), []);
    assert_eq!(nft(&["list", "table", "ip", "foreign"]), foreign);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn only_stale_flows_are_deleted() {
    prepare();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    ip("addr add 192.168.71.21/24 dev eth0");
    ip("addr add fd00:71::21/64 dev eth0 nodad");
    nft(&[
        "table inet foreign { chain out { type nat hook postrouting priority 100; udp dport 9 snat ip to 192.168.71.99; ip6 daddr fd00:99::1 masquerade; }; }",
    ]);
    let send = |to: &str| {
        let any = if to.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" };
        UdpSocket::bind(any).unwrap().send_to(b"hello", to).unwrap();
    };
    for to in ["192.168.71.1:161", "192.168.71.1:162", "192.168.71.1:9", "[fd00:71::1]:161"] {
        send(to);
    }
    let traffic = |family, ports| {
        Match::Traffic(family, Traffic { protocol: Some(IpProtocol::Udp), ports, ..Traffic::default() })
    };
    let to = |address: &str, matches| Rule::nat("vip web", matches, Action::Snat(address.parse().unwrap()));
    let stale = |rules: Vec<Rule>, former: &[&str]| StaleFlows {
        rules,
        former_sources: former.iter().map(|it| it.parse().unwrap()).collect(),
        ..StaleFlows::default()
    };
    let mut table = Nft::default();
    let four = to("192.168.71.205", traffic(Family::V4, vec![161..=161]));
    let six = to("fd00:71::205", traffic(Family::V6, vec![161..=161]));
    assert_eq!(table.delete_flows(&stale(vec![four.clone()], &[]), &|| false), Ok(Some(1)));
    assert_eq!(table.delete_flows(&stale(vec![four.clone()], &[]), &|| false), Ok(Some(0)), "it was deleted");
    assert_eq!(table.delete_flows(&stale(vec![four.clone(), six], &[]), &|| false), Ok(Some(1)));
    assert_eq!(table.delete_flows(&stale(vec![four], &["192.168.71.99"]), &|| false), Ok(Some(1)));
    // Only the flow to port 162 is left.
    let rest = to("192.168.71.205", traffic(Family::V4, vec![1..=65535]));
    assert_eq!(table.delete_flows(&stale(vec![rest], &[]), &|| false), Ok(Some(1)));
}
