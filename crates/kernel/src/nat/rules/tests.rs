use std::collections::BTreeSet;
use std::path::Path;

use config::Config;
use failover::VipId;

use super::{Action, Body, Change, Clients, InstalledRule, Match, Rule, RuleSet, changes, layout};
use crate::nat::chain::Chain;
use crate::nat::fake::listed_rule;
use crate::nat::nft::{Capabilities, parse_listing, script};
use crate::nat::timeouts::Timeouts;

const FILE: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "litsha21", links = ["192.168.68.201"] },
  { name = "litsha22", links = ["192.168.68.202", ] },
  { name = "litsha23", links = ["192.168.68.203"] },
]

[[vip]]
name = "web"
addresses = ["192.168.71.205/24", "fd00:71::205/64"]
interface = "eth0"
snat = [
  { out = "eth0", destination = "192.168.4.0/24", protocol = "udp", port = 161 },
  { protocol = "icmp" },
  { out = "eth0", protocol = "udp", port = [123, "6000-6010", 6011] },
]

[[vip]]
name = "mail"
addresses = ["192.168.71.206/24", "192.168.71.207/24"]
interface = "eth0"
snat = [ { source = "192.168.68.0/24", protocol = "tcp", port = 25, to = "192.168.71.207" } ]

[[service]]
name = "http"
vip = "web"
port = 80
forward = "nat"
monitor = "none"
source_nat = true
realservers = ["192.168.71.220", "fd00:71::220"]

[[service]]
name = "marked"
fwmark = 7
forward = "nat"
monitor = "none"
realservers = ["192.168.71.221"]

[host]
masquerade = [ { source = "192.168.68.0/24", out = "eth0" } ]
"#;

pub(in crate::nat) fn rule_set() -> RuleSet {
    let config = Config::parse(Path::new("lvsd.toml"), FILE.as_bytes());
    RuleSet::new(&config.unwrap_or_else(|report| panic!("{report}")))
}

fn vip_ids(vips: &[&str]) -> BTreeSet<VipId> {
    vips.iter().map(|vip| VipId::of(vip)).collect()
}

/// The rules of a node with these VIPs.
pub(in crate::nat) fn rules(vips: &[&str]) -> Vec<Rule> {
    rule_set().rules(&vip_ids(vips))
}

#[test]
fn rules_have_the_syntax_of_nft() {
    let texts: Vec<String> = rules(&["web", "mail"]).iter().map(Rule::text).collect();
    assert_eq!(
        texts,
        [
            "ip daddr 192.168.71.205 fib daddr type != local meta priority set 4c56:5343",
            "ip6 daddr fd00:71::205 fib daddr type != local meta priority set 4c56:5343",
            "ip daddr 192.168.68.201 udp dport 694 accept",
            "ip daddr 192.168.68.202 udp dport 694 accept",
            "ip daddr 192.168.68.203 udp dport 694 accept",
            "meta priority 4c56:5343 meta l4proto tcp ct original ip daddr 192.168.71.205 ct original proto-dst 80 ip daddr != 192.168.71.205 masquerade random",
            "meta l4proto tcp ct original ip daddr 192.168.71.205 ct original proto-dst 80 ip daddr != 192.168.71.205 snat ip to 192.168.71.205",
            "meta priority 4c56:5343 meta l4proto tcp ct original ip6 daddr fd00:71::205 ct original proto-dst 80 ip6 daddr != fd00:71::205 masquerade random",
            "meta l4proto tcp ct original ip6 daddr fd00:71::205 ct original proto-dst 80 ip6 daddr != fd00:71::205 snat ip6 to fd00:71::205",
            "meta nfproto ipv4 meta mark 7 accept",
            "oifname \"eth0\" meta nfproto ipv4 ip daddr 192.168.4.0/24 udp dport { 161 } snat ip to 192.168.71.205",
            "oifname != \"lo\" meta nfproto ipv4 meta l4proto 1 snat ip to 192.168.71.205",
            "oifname \"eth0\" meta nfproto ipv4 udp dport { 123, 6000-6011 } snat ip to 192.168.71.205",
            "oifname \"eth0\" meta nfproto ipv6 udp dport { 123, 6000-6011 } snat ip6 to fd00:71::205",
            "oifname != \"lo\" meta nfproto ipv4 ip saddr 192.168.68.0/24 tcp dport { 25 } snat ip to 192.168.71.207",
            "oifname \"eth0\" meta nfproto ipv4 ip saddr 192.168.68.0/24 masquerade",
        ]
    );
}

#[test]
fn a_local_node_masquerades_no_program_on_the_owner() {
    let mut set = rule_set();
    set.set_local_node(Some(&["tcp 192.168.71.205:443".parse().unwrap()].into()));
    let mut tagging = set.rules(&vip_ids(&["web"]));
    tagging.retain(|rule| rule.action == Action::TagStandbyClient);
    assert_eq!(tagging.len(), 2);
    assert!(tagging.iter().all(|rule| matches!(rule.matches, Match::ToAbsent(..))));
}

#[test]
fn rules_are_described() {
    let words: Vec<String> = rules(&["web"]).iter().map(ToString::to_string).collect();
    assert_eq!(
        words[6..11],
        [
            "clients of tcp 192.168.71.205:80, source 192.168.71.205",
            "clients of tcp [fd00:71::205]:80 on this backup, masqueraded",
            "clients of tcp [fd00:71::205]:80, source fd00:71::205",
            "clients of fwmark 7, source unchanged",
            "udp to port 161 of 192.168.4.0/24 by eth0, source 192.168.71.205",
        ]
    );
}

#[test]
fn a_node_has_the_rules_of_its_vips_only() {
    let owners =
        |vips: &[&str]| -> BTreeSet<String> { rules(vips).into_iter().map(|rule| rule.owner).collect() };
    let always = ["cluster", "host", "service http", "service marked", "standby_clients"];
    assert!(owners(&[]).iter().eq(always.iter()));
    assert_eq!(owners(&["mail"]).len(), always.len() + 1);
    assert!(owners(&["mail"]).contains("vip mail"));
}

#[test]
fn without_permanent_rules_only_vips_have_rules() {
    let file = FILE.replace("source_nat = true\n", "");
    let file = file.split("[host]").next().unwrap();
    let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes()).unwrap();
    let rule_set = RuleSet::new(&config);
    assert_eq!(rule_set.rules(&vip_ids(&[])), []);
    assert!(!rule_set.is_empty());
    let mail = rule_set.rules(&vip_ids(&["mail"]));
    assert_eq!(mail.len(), 4, "three of heartbeats, and its own");
    assert!(RuleSet::new(&config.for_witness()).is_empty());
}

#[test]
fn clients_are_masqueraded_if_the_realservers_cannot_reach_the_vip() {
    let standalone = FILE[FILE.find("[[vip]]").unwrap()..].to_owned();
    for file in [FILE.replace("\"192.168.71.220\"", "\"192.0.2.1\""), standalone] {
        let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes()).unwrap();
        let rules = RuleSet::new(&config).rules(&vip_ids(&["web"]));
        let clients = "clients of tcp 192.168.71.205:80, masqueraded";
        assert!(rules.iter().any(|rule| rule.to_string() == clients), "{rules:?}");
    }
}

#[test]
fn a_script_replaces_the_table_or_deletes_it_without_rules() {
    assert_eq!(script(&[], &Capabilities::default()), "add table inet lvsd\ndelete table inet lvsd\n");
    let rules: Vec<InstalledRule> = rules(&[]).iter().map(InstalledRule::from).collect();
    let script = script(&rules, &Capabilities::default());
    assert!(
        script.starts_with("add table inet lvsd\ndelete table inet lvsd\ntable inet lvsd {\n"),
        "{script}"
    );
    assert!(script.contains("type nat hook postrouting priority 90; policy accept;"), "{script}");
    assert!(script.contains("masquerade comment \"host "), "{script}");
}

#[test]
fn capabilities_change_the_script_but_no_tag() {
    let service = Match::Service("fwmark 7".parse().unwrap(), Clients::default());
    let table = layout(&[
        Rule::new(Chain::FtpTransfers, Match::Expected, Action::LogTransfer),
        Rule::nat("service a", service, Action::Masquerade),
    ]);
    let timeouts = Timeouts::new(|_| Some(120)).unwrap();
    let full = script(&table, &Capabilities { timeouts: Some(timeouts.clone()), has_log: true });
    let plain = script(&table, &Capabilities::default());

    // Released daemons have installed these tags.
    let log_tag = "comment \"ftp_transfers 1b5f39f0\"";
    let service_tag = "comment \"service a f16a34e2\"";
    let name = &timeouts.name;
    assert!(full.contains(&format!("tcp log group 27766 {log_tag}")), "{full}");
    assert!(full.contains(&format!("mark 7 ct timeout set \"{name}\" masquerade {service_tag}")), "{full}");
    assert!(full.contains(&timeouts.definition()), "{full}");
    assert!(plain.contains(&format!("tcp accept {log_tag}")), "{plain}");
    assert!(plain.contains(&format!("mark 7 masquerade {service_tag}")), "{plain}");
    assert!(!plain.contains("timeout"), "{plain}");

    let listing = &full[full.find("table inet lvsd {").unwrap()..];
    assert_eq!(parse_listing(listing), table, "a failed start restores chains and statements");
}

#[test]
fn only_source_nat_for_the_tcp_clients_of_services_gets_timeouts() {
    let is_timed = |rule: &Rule| matches!(rule.body(), Body::Timed { .. });
    for (keys, expected) in [
        ("vip = 'a'\nport = 80", 1),
        ("vip = 'a'\nport = [80, 443]\npersistent = '10m'", 1),
        ("vip = 'a'\nport = 53\nprotocol = 'udp'", 0),
        ("vip = 'a'\nport = '5000-6000'\nprotocol = 'udp'", 0),
        ("vip = 'a'\nport = 21\nftp = true\nforward = 'nat'", 0),
        // The second rule is for low UDP ports.
        ("fwmark = 7", 1),
    ] {
        assert_eq!(service_rules(&[keys]).into_iter().filter(is_timed).count(), expected, "{keys}");
    }
    assert!(rules(&["web", "mail"]).into_iter().filter(is_timed).all(|rule| rule.owner == "service http"));
}

/// As nft 1.0.6 lists it.
fn listing(rules: &[Rule]) -> String {
    let rules: Vec<String> =
        rules.iter().map(|rule| format!("\t\t{} comment \"{}\"\n", rule.text(), rule.tag())).collect();
    format!(
        "table inet lvsd {{\n\tchain postrouting {{\n\t\ttype nat hook postrouting priority 90; policy accept;\n{}\t}}\n}}\n",
        rules.concat()
    )
}

#[test]
fn installed_rules_are_compared_by_tags_and_order() {
    let requested = rules(&["web"]);
    assert_eq!(changes(&requested, &parse_listing(&listing(&requested))), []);

    let without = [&requested[..3], &requested[4..]].concat();
    let missing = changes(&requested, &parse_listing(&listing(&without)));
    assert_eq!(missing, [Change::Add(requested[3].owner.clone(), requested[3].to_string())]);

    let mut reversed = requested.clone();
    reversed.reverse();
    assert_eq!(changes(&requested, &parse_listing(&listing(&reversed))), [Change::Reorder]);

    let foreign = listing(&requested).replace("accept;\n", "accept;\n\t\tcounter accept\n");
    let counter = Change::Remove("another program".to_owned(), "counter accept".to_owned());
    assert_eq!(changes(&requested, &parse_listing(&foreign)), [counter]);

    let twice = [&requested[..], &requested[..1]].concat();
    assert_eq!(changes(&requested, &parse_listing(&listing(&twice))), [Change::Reorder]);
    assert_eq!(changes(&[], &parse_listing("")), []);
    assert_eq!(changes(&[], &[listed_rule("", "x")]).len(), 1);
}

#[test]
fn tags_are_unique_and_fit_into_a_comment() {
    let tags: BTreeSet<String> = rules(&["web", "mail"]).iter().map(Rule::tag).collect();
    assert_eq!(tags.len(), rules(&["web", "mail"]).len());
    let longest = format!("service {}", "x".repeat(64));
    let rule = Rule { owner: longest, ..rules(&[])[0].clone() };
    assert!(rule.tag().len() <= 128);
}

/// The rules of services with these keys. A service without `forward` has source NAT.
pub(in crate::nat) fn service_rules(services: &[&str]) -> Vec<Rule> {
    let vips = [("a", "'10.0.0.1/24'"), ("b", "'10.0.0.2/24'"), ("c", "'fd00::1/64', 'fd00::2/64'")].map(
        |(name, addresses)| {
            format!("[[vip]]\nname = '{name}'\ninterface = 'eth0'\naddresses = [{addresses}]\n")
        },
    );
    let services = services.iter().enumerate().map(|(index, keys)| {
        let server = if keys.contains("'c'") { "fd00::9" } else { "10.0.0.9" };
        let forward = if keys.contains("forward") { "" } else { "forward = 'nat'\nsource_nat = true" };
        format!("[[service]]\nname = 's{index}'\nmonitor = 'none'\nrealservers = ['{server}']\n{forward}\n{keys}\n")
    });
    let file: String = vips.into_iter().chain(services).collect();
    let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes());
    RuleSet::new(&config.unwrap_or_else(|report| panic!("{report}"))).rules(&BTreeSet::new())
}

#[test]
fn maps_keep_the_order_of_services_that_can_overlap() {
    let table = layout(&service_rules(&[
        "vip = 'a'\nport = 80",
        "vip = 'b'\nport = 80",
        "vip = 'a'\nport = 81",
        "fwmark = 7\nforward = 'nat'",
        "fwmark = 8\nforward = 'nat'",
        "vip = 'a'\nport = 0\npersistent = '60s'",
        "vip = 'a'\nport = 82",
    ]));
    let texts: Vec<_> = table.iter().map(|rule| rule.body.to_string()).collect();
    let outline = table.iter().zip(&texts).map(|(rule, text)| {
        (rule.branch.map(|it| it.0), rule.owner().unwrap().strip_prefix("service ").unwrap_or(text))
    });
    assert_eq!(
        outline.collect::<Vec<_>>(),
        [
            (None, "ct original ip daddr vmap { 10.0.0.1 : jump services_2, 10.0.0.2 : jump services_3 }"),
            (None, "meta mark vmap { 7 : jump services_4, 8 : jump services_5 }"),
            (None, "s6"),
            (None, "s5"),
            (Some(0), "s0"),
            (Some(1), "s2"),
            (
                Some(2),
                "meta l4proto tcp ct original proto-dst vmap { 80 : jump services_0, 81 : jump services_1 }"
            ),
            (Some(3), "s1"),
            (Some(4), "s3"),
            (Some(5), "s4"),
        ]
    );
}

#[test]
fn maps_are_compared_but_not_listed_as_changes() {
    let rules = service_rules(&["vip = 'a'\nport = 80", "vip = 'a'\nport = 81", "vip = 'a'\nport = 82"]);
    let mut table = layout(&rules);
    assert_eq!(changes(&rules, &table), []);
    assert!(matches!(changes(&rules, &layout(&rules[..2]))[..], [Change::Add(..)]));
    assert_eq!(changes(&rules, &table[1..]), [Change::Reorder], "without the map");
    let flat: Vec<_> = rules.iter().map(InstalledRule::from).collect();
    assert_eq!(changes(&rules, &flat), [Change::Reorder], "the table of an earlier release");
    table[2].branch = table[1].branch;
    assert_eq!(changes(&rules, &table), [Change::Reorder], "in the chain of another service");
}

#[test]
fn the_ranges_of_a_service_share_its_rules() {
    let rules = service_rules(&["vip = 'a'\nprotocol = 'udp'\nport = [53, 123, '5000-6000']"]);
    let table = layout(&rules);
    let jumps: Vec<_> =
        table.iter().map(|rule| rule.body.to_string()).filter(|text| text.contains("jump")).collect();
    assert_eq!(jumps.len(), 1, "a new flow needs one lookup");
    let map = "vmap { 53 : jump services_0, 123 : jump services_0, 5000-6000 : jump services_0 }";
    assert!(jumps[0].ends_with(map), "{jumps:?}");
    let own = table.iter().filter(|rule| rule.owner() == Some("service s0"));
    assert_eq!(own.map(|rule| rule.branch.is_some()).collect::<Vec<_>>(), [true, true]);

    let fewer = service_rules(&["vip = 'a'\nprotocol = 'udp'\nport = [53, '5000-6000']"]);
    let is_added = |change: &Change| matches!(change, Change::Add(owner, _) if owner == "service s0");
    assert!(changes(&fewer, &table).iter().any(is_added));
}

#[test]
fn many_addresses_with_few_ports_share_one_map() {
    let rule = |index: usize| {
        let id = format!("tcp [fd00::1:{}]:{}", index / 2, 80 + index % 2).parse().unwrap();
        Rule::nat("service web", Match::Service(id, Clients::default()), Action::Masquerade)
    };
    let rules: Vec<_> = (0..600).map(rule).collect();
    assert_eq!(layout(&rules).len(), rules.len() + 1);
}

#[test]
fn the_bypass_of_conntrack_looks_up_a_route_only_if_the_vip_can_move() {
    let direct = "[[service]]\nname = 'direct'\nvip = 'web'\nport = 81\nforward = 'dr'\nmonitor = 'none'\nrealservers = ['192.168.71.222', 'fd00:71::222']";
    for (file, lookup) in [(FILE, " fib daddr type local"), (&FILE[FILE.find("[[vip]]").unwrap()..], "")] {
        let config = Config::parse(Path::new("lvsd.toml"), format!("{file}{direct}").as_bytes()).unwrap();
        let rules = RuleSet::new(&config).rules(&BTreeSet::new());
        assert_eq!(rules[0].text(), "th sport 80 ip saddr . th sport { 192.168.71.220 . 80 } accept");
        assert_eq!(rules[1].text(), format!("ip daddr 192.168.71.205 tcp dport 81{lookup} notrack"));
    }
}
