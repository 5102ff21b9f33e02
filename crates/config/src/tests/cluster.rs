//! `[cluster]`, and the keys of VIPs that need it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use failover::Score;
use failover::cib::{Cib, Document};
use healthcheck::{Check, Hosts, Monitor};

use super::{example, parse, repository};
use crate::{Cluster, Config, Diagnostic, Name, NoQuorumPolicy, Ping, Place, Role, TieBreak};

const NODES: &str = "nodes = [
  { name = \"a\", links = [\"192.0.2.21\", \"2001:db8::21\"] },
  { name = \"b\", links = [\"192.0.2.22\", \"2001:db8::22\"] },
  { name = \"c\", links = [\"192.0.2.23\", \"2001:db8::23\"], role = \"witness\" },
]";

const TWO_NODES: &str = "nodes = [
  { name = \"a\", links = [\"192.0.2.21\", \"198.51.100.21\"] },
  { name = \"b\", links = [\"192.0.2.22\", \"198.51.100.22\"] },
]";

/// A file with a VIP and a cluster with these keys.
fn file(keys: &str) -> String {
    format!("[cluster]\nname = \"web\"\n{keys}\n{}", super::VIP)
}

fn config(keys: &str) -> Config {
    parse(&file(keys)).unwrap_or_else(|report| panic!("{report}"))
}

fn cluster(keys: &str) -> Cluster {
    config(keys).cluster.unwrap()
}

/// Returns the only problem of an invalid file, without its place.
fn refusal(text: &str) -> String {
    let report = Config::parse(Path::new("f"), text.as_bytes()).unwrap_err();
    assert_eq!(report.count(), 1, "{report}");
    report
        .with_excerpts(false)
        .to_string()
        .lines()
        .next()
        .unwrap()
        .splitn(4, ':')
        .nth(3)
        .unwrap()
        .trim()
        .to_owned()
}

fn times(cluster: &Cluster) -> [Duration; 4] {
    [cluster.keepalive, cluster.warntime, cluster.deadtime, cluster.initdead]
}

fn milliseconds(times: [u64; 4]) -> [Duration; 4] {
    times.map(Duration::from_millis)
}

#[test]
fn a_minimal_cluster_has_the_defaults() {
    let config = config(NODES);
    let cluster = config.cluster.unwrap();
    assert_eq!(cluster.name.as_str(), "web");
    assert_eq!((cluster.port, cluster.policy), (694, NoQuorumPolicy::Stop));
    assert_eq!(cluster.keys, std::path::absolute("authkeys").unwrap());
    assert_eq!(times(&cluster), milliseconds([200, 500, 1000, 5000]));
    assert_eq!((cluster.tie_break, cluster.ping), (None, None));
    let roles: Vec<Role> = cluster.nodes.iter().map(|node| node.role).collect();
    assert_eq!(roles, [Role::Director, Role::Director, Role::Witness]);
    assert_eq!((config.vips[0].prefer.len(), config.vips[0].stickiness), (0, Score::default()));
}

#[test]
fn the_cluster_is_optional() {
    assert_eq!(example("minimal.toml").cluster, None);
}

#[test]
fn every_key_of_a_cluster_sets_its_field() {
    let cluster = example("three-directors.toml").cluster.unwrap();
    let node = |index: usize| {
        let node = &cluster.nodes[index];
        let links: Vec<String> = node.links.iter().map(ToString::to_string).collect();
        (node.name.as_str(), links.join(" "))
    };
    assert_eq!(node(0), ("lb1", "192.168.68.201 192.168.71.21".to_owned()));
    assert_eq!(node(2), ("witness", "192.168.68.203 192.168.71.23".to_owned()));
    assert_eq!(cluster.nodes[2].role, Role::Witness);
    assert_eq!(cluster.keys, repository("configs/authkeys"));
    let ping = cluster.ping.unwrap();
    assert_eq!((ping.hosts.len(), ping.dampen, ping.multiplier), (1, Duration::from_secs(2), 1));

    let path = repository("tests/config/good/cluster-risks.toml");
    let risky = Config::load(&path).unwrap().cluster.unwrap();
    assert_eq!(risky.keys, Path::new("/etc/ha.d/authkeys"));
    assert_eq!(times(&risky), milliseconds([10, 10, 21, 21]));
    assert_eq!((risky.policy, risky.tie_break), (NoQuorumPolicy::Ignore, Some(TieBreak::Ping)));
    let ping = risky.ping.unwrap();
    assert_eq!((risky.port, ping.dampen, ping.multiplier), (65535, Duration::ZERO, 100));
}

#[test]
fn monitors_of_directors_get_no_address_of_their_own() {
    let keys = "monitor = [{ type = 'exec', command = '/bin/true' }, { type = 'exec', command = '/bin/true', address = '192.0.2.1' }]";
    let monitors = cluster(&format!("{NODES}\n{keys}")).monitors;
    let appends_host =
        |monitor: &Arc<Monitor>| matches!(&monitor.check, Check::Exec(exec) if exec.hosts == Hosts::Own);
    assert_eq!(monitors.iter().map(appends_host).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn a_node_is_found_by_its_host_name_in_any_case() {
    let cluster = cluster(NODES);
    for (name, index) in [("a", Some(0)), ("C", Some(2)), ("d", None), ("", None)] {
        assert_eq!(cluster.node(name), index.map(|index: usize| &cluster.nodes[index]), "{name}");
    }
}

#[test]
fn default_times_depend_on_the_others() {
    // (keys, keepalive, warntime, deadtime and initdead in milliseconds)
    let table = [
        ("deadtime = '10s'", [200, 5000, 10_000, 20_000]),
        ("deadtime = '401ms'", [200, 200, 401, 5000]),
        ("keepalive = '499ms'", [499, 500, 1000, 5000]),
        ("warntime = '999ms'", [200, 999, 1000, 5000]),
        ("deadtime = '60s'\ninitdead = '60s'", [200, 30_000, 60_000, 60_000]),
        ("initdead = '1h'", [200, 500, 1000, 3_600_000]),
    ];
    for (keys, [keepalive, warntime, deadtime, initdead]) in table {
        let read = times(&cluster(&format!("{NODES}\n{keys}")));
        let whole = read.map(|time| Duration::from_millis(u64::try_from(time.as_millis()).unwrap()));
        assert_eq!(whole, milliseconds([keepalive, warntime, deadtime, initdead]), "{keys}");
    }
}

#[test]
fn proposed_times_are_valid() {
    // (keys of which the second is invalid, the proposed value)
    let table = [
        ("deadtime = '3s'\nwarntime = '4s'", "1500ms"),
        ("deadtime = '999ms'\nwarntime = '1s'", "499ms"),
        ("deadtime = '45s'\ninitdead = '1s'", "90s"),
        ("deadtime = '60s'\ninitdead = '1s'", "2m"),
    ];
    for (keys, proposed) in table {
        let report = Config::parse(Path::new("f"), file(&format!("{NODES}\n{keys}")).as_bytes());
        let report = report.unwrap_err().with_excerpts(false).to_string();
        assert!(report.contains(&format!("use \"{proposed}\", or remove it")), "{report}");
        let (key, _) = keys.rsplit_once('=').unwrap();
        assert!(parse(&file(&format!("{NODES}\n{key}= '{proposed}'"))).is_ok(), "{proposed}");
    }
}

#[test]
fn times_that_contradict_each_other_are_refused() {
    // (keys, error)
    let table = [
        ("keepalive = '9ms'", "this duration is too short"),
        ("deadtime = '61s'", "this duration is too long"),
        (
            "deadtime = '400ms'",
            "a deadtime of 400ms is not more than twice the keepalive of 200ms, so one lost",
        ),
        (
            "keepalive = '500ms'",
            "a deadtime of 1s is not more than twice the keepalive of 500ms, so one lost",
        ),
        (
            "warntime = '199ms'",
            "a warntime of 199ms is not between the keepalive of 200ms and the deadtime of 1s",
        ),
        ("warntime = '1s'", "a warntime of 1s is not between the keepalive of 200ms and the deadtime of 1s"),
        ("initdead = '999ms'", "initdead is shorter than the deadtime of 1s"),
    ];
    for (keys, expected) in table {
        let refusal = refusal(&file(&format!("{NODES}\n{keys}")));
        assert!(refusal.starts_with(expected), "{keys}: {refusal}");
    }
}

#[test]
fn a_cluster_without_two_nodes_or_a_director_is_refused() {
    let node =
        |name: &str, role| format!("{{ name = '{name}', links = ['192.0.2.1{name}'], role = '{role}' }}");
    let nodes = |nodes: &[String]| file(&format!("nodes = [{}]", nodes.join(", ")));
    let witnesses = [node("1", "witness"), node("2", "witness")];
    assert_eq!(refusal(&nodes(&[])), "a cluster needs at least 2 nodes, but this one has 0");
    assert_eq!(
        refusal(&nodes(&[node("1", "director")])),
        "a cluster needs at least 2 nodes, but this one has 1"
    );
    assert_eq!(refusal(&nodes(&witnesses)), "all nodes are witnesses, so none can own a VIP");
    // A VIP that prefers an invalid node is not a second problem.
    let preferred = format!("{}prefer = {{ 1 = 1 }}\n", nodes(&witnesses));
    assert_eq!(refusal(&preferred), "all nodes are witnesses, so none can own a VIP");
    let [witness, _] = witnesses;
    assert!(parse(&nodes(&[node("3", "director"), witness])).is_ok());
}

#[test]
fn valid_interface_names_can_be_written_to_the_document() {
    for interface in ["eth0", "br-lan.20", "b\u{fc}ro0", "\u{442}\u{435}\u{441}\u{442}", "a\"b\\c"] {
        let quoted = format!("interface = {interface:?}");
        let config = parse(&file(NODES).replace("interface = \"eth0\"", &quoted)).unwrap();
        let declared = config.cluster.unwrap().declares(&config.vips);
        let document = Document::write(&Cib { declaration: declared, ..Cib::default() }).unwrap();
        assert_eq!(document.cib().declaration.vips[0].interface, interface);
    }
}

#[test]
fn a_declaration_that_exceeds_the_document_size_is_refused() {
    let addresses = |count: u32| {
        let addresses = (0..count).map(|number| format!("\"10.1.{}.{}/32\"", number / 256, number % 256));
        let list = addresses.collect::<Vec<_>>().join(", ");
        file(NODES).replace("\"192.0.2.205/24\"", &list)
    };
    assert!(parse(&addresses(3000)).is_ok());
    let refusal = refusal(&addresses(5000));
    assert!(refusal.ends_with("but directors can share at most 65536"), "{refusal}");
    let alone = addresses(5000).replace(&file(NODES).replace(super::VIP, ""), "");
    assert!(parse(&alone).is_ok(), "a standalone director shares no document");
}

#[test]
fn host_names_are_checked() {
    // (name, whether it is valid)
    let table = [
        ("litsha21", true),
        ("1", true),
        ("a-b.example.org", true),
        ("Litsha21", false),
        ("a_b", false),
        ("a b", false),
        ("", false),
        ("-a", false),
        ("a-", false),
        (".a", false),
        ("a.", false),
        ("a..b", false),
        (&"x".repeat(63), true),
        (&"x".repeat(64), false),
        (&format!("{}.{}", "x".repeat(32), "x".repeat(31)), true),
        (&format!("{}.{}", "x".repeat(32), "x".repeat(32)), false),
    ];
    for (name, is_one) in table {
        let text = file(&TWO_NODES.replace("\"b\"", &format!("{name:?}")));
        match parse(&text) {
            Ok(_) => assert!(is_one, "{name:?}"),
            Err(_) => assert!(!is_one && refusal(&text).ends_with("is not a host name"), "{name:?}"),
        }
    }
}

#[test]
fn a_gateway_is_a_third_host_and_no_risk() {
    let with = |gateway: &str| format!("{TWO_NODES}\ntie_break = {{ gateway = '{gateway}' }}");
    let pair = cluster(&with("fe80::1"));
    assert_eq!(pair.tie_break, Some(TieBreak::Gateway("fe80::1".parse().unwrap())));
    assert!(pair.risks().is_empty());

    let vip = config(TWO_NODES).vips[0].addresses[0].addr().to_string();
    for (keys, expected) in [
        (with("192.0.2.22"), "192.0.2.22 is a heartbeat link of a node"),
        (with(&vip), "is the gateway of tie_break, and would move with the VIP"),
        (with("192.0.2.1") + "\nno_quorum_policy = 'freeze'", "cannot be combined with a no_quorum_policy"),
        (format!("{TWO_NODES}\ntie_break = {{}}"), "tie_break has no `gateway`"),
        (format!("{TWO_NODES}\ntie_break = 'gateway'"), "\"gateway\" is not a valid choice"),
    ] {
        assert!(refusal(&file(&keys)).contains(expected), "{keys}");
    }
}

#[test]
fn check_names_the_vips_that_a_gateway_does_not_protect_or_move() {
    let text = file(&format!("{TWO_NODES}\ntie_break.gateway = '192.0.2.1'"));
    for (key, expected) in [
        ("arp_probe = false", "can then have two owners"),
        (
            "monitor = { type = 'tcp', address = '127.0.0.1', port = 80, required = true }",
            "only while the other director runs",
        ),
    ] {
        let warns =
            |text: &str| parse(text).unwrap().warnings().iter().any(|it| it.message.contains(expected));
        assert!(!warns(&text));
        assert!(warns(&text.replace("[[vip]]", &format!("[[vip]]\n{key}"))), "{key}");
    }
}

#[test]
fn a_tie_break_needs_two_voters_and_a_ping_host() {
    let ping = "ping.hosts = ['192.0.2.1']";
    let keys = format!("{TWO_NODES}\ntie_break = 'ping'\n{ping}");
    assert_eq!(cluster(&keys).tie_break, Some(TieBreak::Ping));
    // (keys, error)
    let table = [
        (format!("{TWO_NODES}\ntie_break = 'ping'"), "tie_break = \"ping\" needs a ping host"),
        (
            format!("{NODES}\ntie_break = 'ping'\n{ping}"),
            "tie_break is for a cluster with two voters, but this one has 3",
        ),
        (format!("{NODES}\ntie_break = 'litsha21'\n{ping}"), "\"litsha21\" is not a valid choice"),
        // Each of these is one problem, not two.
        (
            format!("{TWO_NODES}\ntie_break = 'ping'\npign.hosts = ['192.0.2.1']"),
            "[cluster] has no key \"pign\"",
        ),
        (
            format!("{TWO_NODES}\ntie_break = 'ping'\nping.hosts = []"),
            "`hosts` is empty, so there is nothing to ping",
        ),
        (format!("{TWO_NODES}\ntie_break = 'ping'\nping = {{}}"), "ping has no `hosts`"),
    ];
    for (keys, expected) in table {
        assert_eq!(refusal(&file(&keys)), expected, "{keys}");
    }
}

#[test]
fn only_nodes_with_ids_start_with_their_stored_version() {
    let joined = "nodes = [{ name = 'a', links = ['192.0.2.21'], id = 1 }]";
    let key = "start_with_stored_version = true";
    assert!(!cluster(joined).start_with_stored_version);
    assert!(cluster(&format!("{joined}\n{key}")).start_with_stored_version);
    assert!(
        refusal(&file(&format!("{NODES}\n{key}")))
            .starts_with("start_with_stored_version needs a joined cluster")
    );
}

#[test]
fn times_that_a_warning_suggests_are_accepted() {
    let cases = [
        &[("keepalive", "15s"), ("deadtime", "31s")][..],
        &[("keepalive", "29s"), ("deadtime", "60s"), ("ping.dampen", "120s")],
        &[("deadtime", "60s"), ("ping.dampen", "60s")],
        &[("keepalive", "10ms"), ("warntime", "10ms"), ("deadtime", "21ms"), ("initdead", "21ms")],
    ];
    for case in cases {
        let mut keys: BTreeMap<String, String> =
            case.iter().map(|&(key, time)| (key.to_owned(), time.to_owned())).collect();
        let mut findings = Vec::new();
        // A longer deadtime requires changes of other times.
        for _ in 0..4 {
            let times: Vec<String> = keys.iter().map(|(key, time)| format!("{key} = '{time}'")).collect();
            let times = times.join("\n");
            findings = cluster(&format!("{NODES}\nping.hosts = ['198.51.100.1']\n{times}")).timing();
            for Diagnostic { place, help, .. } in &findings {
                let Place::Named(key) = place else { panic!("{place:?}") };
                let key = if *key == "ping" { "ping.dampen" } else { key };
                let time = help.split(' ').find(|word| word.starts_with(|c: char| c.is_ascii_digit()));
                keys.insert(key.to_owned(), time.unwrap().to_owned());
            }
        }
        assert_eq!(findings, [], "{case:?}");
    }
}

#[test]
fn unsuitable_times_are_reported() {
    let ms = Duration::from_millis;
    let suitable = Cluster {
        keepalive: ms(200),
        warntime: ms(400),
        deadtime: ms(1000),
        initdead: ms(1020),
        ..cluster(&format!("{NODES}\nping.hosts = ['198.51.100.1']\nping.dampen = '1001ms'"))
    };
    assert_eq!(suitable.timing(), []);
    let dampen = |dampen| suitable.ping.clone().map(|ping| Ping { dampen, ..ping });
    // (cluster, the key, the help)
    let table = [
        (
            Cluster { keepalive: ms(251), warntime: ms(502), ..suitable.clone() },
            "deadtime",
            "use 1004ms or more",
        ),
        (Cluster { warntime: ms(399), ..suitable.clone() }, "warntime", "use 400ms or more"),
        (Cluster { initdead: ms(1019), ..suitable.clone() }, "initdead", "use 2s or more"),
        (Cluster { ping: dampen(ms(1000)), ..suitable.clone() }, "ping", "use 2s or more"),
        (Cluster { ping: dampen(Duration::ZERO), ..suitable.clone() }, "ping", "use 2s or more"),
    ];
    for (cluster, key, help) in table {
        let warnings: Vec<_> = cluster.timing().into_iter().map(|it| (it.place, it.help)).collect();
        assert_eq!(warnings, [(Place::Named(key.to_owned()), help.into())]);
    }
    assert_eq!(Cluster { ping: None, ..suitable.clone() }.timing(), []);
}

#[test]
fn ping_hosts_and_their_keys_have_limits() {
    let hosts = |count: usize| -> String {
        let hosts: Vec<String> = (1..=count).map(|host| format!("'198.51.100.{host}'")).collect();
        format!("{NODES}\nping.hosts = [{}]", hosts.join(", "))
    };
    assert_eq!(cluster(&hosts(16)).ping.unwrap().hosts.len(), 16);
    assert_eq!(refusal(&file(&hosts(17))), "there are too many ping hosts (17)");
    assert_eq!(refusal(&file(&format!("{}\nping.dampen = '121s'", hosts(1)))), "this duration is too long");
    assert_eq!(refusal(&file(&format!("{}\nping.multiplier = 0", hosts(1)))), "0 is out of range");
    assert_eq!(
        cluster(&format!("{}\nping.multiplier = 1_000_000", hosts(1))).ping.unwrap().multiplier,
        1_000_000
    );
}

#[test]
fn a_vip_has_its_preferences_and_stickiness() {
    let scores = "prefer = { a = -200, b = 'always' }\nstickiness = 1_000\n";
    let config = parse(&format!("{}{scores}", file(NODES))).unwrap();
    let [vip] = config.vips.as_slice() else { panic!("{config:?}") };
    let node = |name| Name::new(name).unwrap();
    assert_eq!(vip.prefer, [(node("a"), Score::new(-200)), (node("b"), Score::INFINITY)].into());
    assert_eq!(vip.stickiness, Score::new(1000));
    assert_eq!((vip.migration_threshold, vip.failure_timeout), (3, Duration::from_secs(600)));
}

#[test]
fn a_vip_has_its_migration_threshold_and_failure_timeout() {
    let config =
        parse(&format!("{}migration_threshold = 1\nfailure_timeout = '90s'\n", file(NODES))).unwrap();
    let vip = &config.vips[0];
    assert_eq!((vip.migration_threshold, vip.failure_timeout), (1, Duration::from_secs(90)));
}

#[test]
fn a_cluster_has_at_most_64_vips_with_distinct_hashes() {
    let vip = |name: &str, host: u8| {
        format!("[[vip]]\nname = \"{name}\"\naddresses = [\"198.51.100.{host}/24\"]\ninterface = \"eth0\"\n")
    };
    let alone = |count: u8| -> String { (1..count).map(|host| vip(&format!("v{host}"), host)).collect() };
    let text = |count| format!("{}{}", file(NODES), alone(count));
    assert_eq!(parse(&text(64)).unwrap().vips.len(), 64);
    assert_eq!(refusal(&text(65)), "a cluster can have at most 64 VIPs, but this one has 65");
    assert_eq!(parse(&format!("{}{}", super::VIP, alone(65))).unwrap().vips.len(), 65);

    let alike = format!("{}{}", vip("vip70645", 1), vip("vip77350", 2));
    let expected = "the name vip77350 has the same hash as the name of another VIP, so directors could not tell them apart";
    assert_eq!(refusal(&format!("{}{alike}", file(NODES))), expected);
    assert!(parse(&alike).is_ok());
}

#[test]
fn risky_settings_cause_warnings() {
    const THREE: &str = "nodes = [
  { name = \"a\", links = [\"192.0.2.21\", \"198.51.100.21\"] },
  { name = \"b\", links = [\"192.0.2.22\", \"198.51.100.22\"] },
  { name = \"c\", links = [\"192.0.2.23\", \"198.51.100.23\"] },\n";
    let single = "nodes = [{ name = 'a', links = ['192.0.2.21'] }, { name = 'b', links = ['192.0.2.22'] }, \
                  { name = 'c', links = ['192.0.2.23'] }]";
    let four = format!("{THREE}  {{ name = \"d\", links = [\"192.0.2.24\", \"198.51.100.24\"] }},\n]");
    let ping = "tie_break = 'ping'\nping.hosts = ['192.0.2.1']";
    // (keys, beginnings of the warnings)
    let table: [(&str, &[&str]); 9] = [
        (NODES, &[]),
        (single, &["the nodes have only one heartbeat link; "]),
        (&four, &["4 voters survive no more failures "]),
        (
            TWO_NODES,
            &["the cluster has two voters; when one of them dies, the other has no majority and gives \
               up its VIPs; "],
        ),
        (&format!("{TWO_NODES}\n{ping}"), &["with tie_break = \"ping\", "]),
        (
            &format!("{NODES}\nno_quorum_policy = 'freeze'"),
            &["no_quorum_policy = \"freeze\" is unsafe, because "],
        ),
        (
            &format!("{NODES}\nno_quorum_policy = 'ignore'"),
            &["no_quorum_policy = \"ignore\" is unsafe, because "],
        ),
        (
            &format!("{NODES}\ndeadtime = '799ms'"),
            &["a deadtime of 799ms is less than four times ", "a warntime of 399ms is less than twice "],
        ),
        (&format!("{NODES}\ndeadtime = '800ms'"), &[]),
    ];
    for (keys, expected) in table {
        let warnings = config(keys).warnings();
        assert_eq!(warnings.len(), expected.len(), "{keys}: {warnings:?}");
        for (warning, beginning) in warnings.iter().zip(expected) {
            assert!(warning.to_string().starts_with(&format!("cluster web: {beginning}")), "{warning}");
        }
    }
}

#[test]
fn a_director_that_is_a_realserver_needs_direct_routing() {
    let table = [
        ("forward = 'dr'", "192.0.2.22", false),
        ("forward = 'tun'", "192.0.2.22", true),
        ("forward = 'nat'", "192.0.2.22", true),
        ("forward = 'nat'\nsource_nat = true", "192.0.2.22", false),
        // The witness.
        ("forward = 'tun'", "192.0.2.23", false),
    ];
    for (keys, address, warns) in table {
        let service = format!(
            "[[service]]\nname = 's'\naddress = '192.0.2.205'\nport = 80\nmonitor = 'tcp'\nrealservers = ['{address}']\n{keys}"
        );
        let warnings = parse(&format!("{}\n{service}", file(NODES))).unwrap().warnings();
        assert_eq!(
            warnings.iter().any(|it| it.message.contains("is the director b")),
            warns,
            "{keys}: {warnings:?}"
        );
    }
}

/// A file with the VIPs `a` and `b`, which have these further keys, and the routed VIP `r`.
fn two_vips(a: &str, b: &str) -> String {
    let vip = |name, host| {
        format!("[[vip]]\nname = '{name}'\naddresses = ['192.0.2.{host}/24']\ninterface = 'eth0'")
    };
    let routed = "[[vip]]\nname = 'r'\naddresses = ['203.0.113.1']\nrouted = true";
    file(&format!("{NODES}\n{}\n{a}\n{}\n{b}\n{routed}", vip('a', 1), vip('b', 2)))
}

#[test]
fn a_witness_declares_the_same_monitors_and_groups_as_a_director() {
    let monitors = "monitor = [{ type = 'process', name = 'db', required = true }, { type = 'exec', command = ['/bin/true', 'x'] }]";
    let config = parse(&two_vips("with = 'b'", monitors)).unwrap();
    let declared = |config: &Config| config.cluster.as_ref().unwrap().declares(&config.vips);
    let document = Document::write(&Cib { declaration: declared(&config), ..Cib::default() }).unwrap();
    assert_eq!(document.cib().declaration, declared(&config.for_witness()));
    let monitors =
        r#"monitors = [{ name = "process db", required = true }, { name = "exec true", required = false }]"#;
    assert!(
        document.text().contains(monitors) && document.text().contains("with = \"b\""),
        "{}",
        document.text()
    );
}

#[test]
fn monitors_and_groups_that_cannot_work_are_refused() {
    let nine = format!("monitor = [{}]", "{ type = 'process', name = 'db' }, ".repeat(9));
    for (a, b, expected) in [
        ("with = 'a'", "", "`with` itself"),
        ("with = 'wbe'", "", "wbe"),
        ("with = 'r'", "", "r is routed"),
        ("with = 'b'", "with = 'web'", "b already follows another VIP through `with`"),
        ("with = 'b'\nstickiness = 1", "", "cannot have its own `stickiness`"),
        ("monitor = 'tcp'", "", "needs an address and a port"),
        ("monitor = { type = 'tcp', address = '192.0.2.1', port = 1 }", "", "reaches only its owner"),
        ("monitor = { type = 'idle', address = '::1', port = 1, required = true }", "", "cannot be required"),
        (&nine, "", "at most 8 monitors"),
    ] {
        let refusal = refusal(&two_vips(a, b));
        assert!(refusal.contains(expected), "{refusal}");
    }
    let monitor = "monitor = { type = 'process', name = 'db', required = true }";
    assert!(refusal(&file(&format!("{NODES}\n{monitor}"))).contains("only a monitor of a [[vip]]"));
    assert!(refusal(&format!("{}{monitor}", super::VIP)).contains("without a [cluster]"));
}

/// A list of nodes, each with these further keys.
fn nodes_with(keys: &[&str]) -> String {
    let node = |(n, keys)| format!("{{ name = 'n{n}', links = ['192.0.2.2{n}', '2001:db8::2{n}'], {keys} }}");
    format!("nodes = [{}]", keys.iter().enumerate().map(node).collect::<Vec<_>>().join(", "))
}

const KEY: &str = "key = 'AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE='";

#[test]
fn ids_decide_the_slots_and_reach_a_witness() {
    let slots = |cluster: &Cluster| cluster.slots().map(|(slot, _)| slot.index()).collect::<Vec<_>>();
    assert_eq!((slots(&cluster(NODES)), cluster(NODES).has_ids), (vec![0, 1, 2], false));
    let nodes = nodes_with(&["id = 5", &format!("id = 11, {KEY}")]);
    let full = cluster(&nodes);
    assert_eq!((slots(&full), full.has_ids, full.nodes[1].key), (vec![4, 1], true, Some([1; 32])));
    assert_eq!(full.warnings().count(), 0);
    let reduced = crate::reduce_for_witness(file(&nodes).as_bytes()).unwrap();
    let reduced =
        Config::parse_for(&crate::Purpose::Node("witness".into()), Path::new("f"), &reduced).unwrap();
    assert_eq!(reduced.cluster.unwrap().nodes, full.nodes);
}

#[test]
fn with_ids_a_tie_break_is_a_risk_only_for_two_nodes() {
    for (count, risks) in [(1, 0), (2, 1), (3, 0), (4, 0)] {
        let nodes = nodes_with(&["id = 1", "id = 2", "id = 3", "id = 4"][..count]);
        let cluster = cluster(&format!("{nodes}\ntie_break = 'ping'\nping.hosts = ['192.0.2.1']"));
        assert_eq!(cluster.risks().len(), risks, "{count} nodes");
    }
}

#[test]
fn ambiguous_ids_and_keys_are_refused() {
    let table = [
        (["id = 1", KEY], "n1 has no `id`, but n0 has one"),
        (["id = 2", "id = 2"], "there is already a node with the id 2"),
        (["id = 2", "id = 20"], "the ids 2 and 20 differ by a multiple of 9"),
        (["id = 1", "id = 0"], "0 is out of range"),
        (["id = 1", "id = 65536"], "65536 is out of range"),
        ([KEY, KEY], "there is already a node with this key"),
        ([KEY, "key = 'AQEB'"], "the public key of a node must be 32 bytes"),
    ];
    for (keys, expected) in table {
        let refusal = refusal(&file(&nodes_with(&keys)));
        assert!(refusal.starts_with(expected), "{keys:?}: {refusal}");
    }
}

#[test]
fn wrong_routes_rules_and_assignments_are_explained() {
    for (keys, expected) in [
        ("routes = [{ to = 'default' }]", "lvsd cannot tell whether this default route"),
        ("routes = [{ to = '10.0.0.0/8', via = 'fe80::1' }]", "cannot have the address fe80::1"),
        ("routes = [{ to = '10.0.0.1/8' }]", "has host bits set"),
        ("routes = [{ to = '10.0.0.0/8', onlink = true }]", "needs a gateway"),
        ("routes = [{ to = '10.0.0.0/8' }, { to = '10.0.0.0/8', via = '192.0.2.9' }]", "already has a route"),
        ("routes = [{ to = '10.0.0.0/8', table = 255 }]", "belongs to the kernel"),
        ("rules = [{ from = '192.0.2.80', table = 'uplink' }]", "names of tables"),
        ("rules = [{ from = '192.0.2.80', to = '::/0', table = 9 }]", "different address families"),
        ("on_acquire = { run = '/bin/true', timeout = '5m' }", "too long"),
        ("on_acquire = [{ run = '/bin/true', retry = true }, { run = '/bin/true' }]", "would also repeat"),
        ("on_release = [{ run = '/bin/true' }, { run = '/bin/true', timeout = '5m' }]", "too long"),
        ("on_stop = ['/bin/true', 'stop']", "write on_stop = { run ="),
        ("on_acquire = { run = '/bin/true' }\nverify = { run = '/bin/true' }", "add retry = true"),
    ] {
        let text = format!(
            "[cluster]\nname = 'c'\nnodes = [{{ name = 'a', links = ['192.0.2.1'] }}, {{ name = 'b', links = ['192.0.2.2'] }}]\n\
             [[vip]]\nname = 'web'\naddresses = ['192.0.2.80/24']\ninterface = 'eth0'\n{keys}\n"
        );
        let report = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap_err();
        assert!(format!("{report:?}").contains(expected), "{keys}: {report:?}");
    }
}
