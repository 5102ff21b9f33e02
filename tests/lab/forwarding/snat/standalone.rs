//! SNAT rules of a standalone director.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use harness::director::{Director, error_message};
use harness::realserver::{Forward, endpoint};
use harness::remote_host::{RemoteHost, Sender};
use harness::topology::{Topology, VIP, VIP6, service};
use harness::wait::until;
use socket2::Domain;

const HOST: &str = "192.168.71.21";

/// A foreign table, which changes the source of packets to port 9999.
const FOREIGN: &str = "table ip foreign {
\tchain out {
\t\ttype nat hook postrouting priority srcnat; policy accept;
\t\tudp dport 9999 snat to 192.168.71.21:7777
\t\tcounter packets 0 bytes 0 comment \"vip web 00000000\"
\t}
}
";

/// The documented examples for SNMP, ICMP and NTP, and one for IPv6.
const RULES: &str = r#"snat = [
  { out = "eth0", destination = "192.168.4.0/24", protocol = "udp", port = 161 },
  { destination = "192.168.4.100", protocol = "icmp" },
  { out = "eth0", protocol = "udp", port = 123 },
]"#;
const RULES6: &str = r#"snat = [ { out = "eth0", destination = "fd00:4::/64", protocol = "udp", port = [161, "1000-2000"] } ]"#;

fn file(rules: &str, rules6: &str, more: &str) -> String {
    format!(
        "[[vip]]\nname = \"web\"\naddresses = [\"{VIP}/24\"]\ninterface = \"eth0\"\n{rules}\n\
         [[vip]]\nname = \"web6\"\naddresses = [\"{VIP6}/64\"]\ninterface = \"eth0\"\n{rules6}\n{more}\n"
    )
}

fn nft(topology: &Topology, words: &[&str]) -> String {
    topology.director.run(["nft"].iter().chain(words))
}

fn foreign(topology: &Topology) -> String {
    nft(topology, &["-s", "list", "table", "ip", "foreign"])
}

fn has_rules(topology: &Topology) -> bool {
    nft(topology, &["list", "ruleset"]).contains("table inet lvsd")
}

/// Creates a program `nft` with this shell script and returns its directory.
fn install_nft(topology: &Topology, script: &str) -> PathBuf {
    let directory = topology.director.directory().join("bin");
    fs::create_dir_all(&directory).expect("a directory");
    let program = directory.join("nft");
    fs::write(&program, format!("#!/bin/sh\n{script}\n")).expect("a file");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("a mode");
    directory
}

#[track_caller]
fn assert_source(sender: &Sender, remote: &RemoteHost, source: &str, what: &str) {
    sender.send();
    assert_eq!(remote.source().to_string(), source, "{what}");
}

/// Waits until an existing flow has a new source. It keeps the old one until lvsd has deleted its conntrack entry.
fn until_source(sender: &Sender, remote: &RemoteHost, source: &str, what: &str) {
    until(what, || {
        sender.send();
        remote.source().to_string() == source
    });
}

#[test]
fn snat_rules_apply_to_new_and_existing_flows() {
    // This test runs alone (.config/nextest.toml), since it measures how soon removed rules are restored.
    let topology = Topology::new();
    nft(&topology, &[FOREIGN]);
    let before = foreign(&topology);
    let remote = |at: &str| RemoteHost::udp(&topology.client, at);
    let [snmp, ntp, other] = ["192.168.4.100:161", "192.168.4.100:123", "192.168.4.100:9999"].map(remote);
    let snmp6 = remote("[fd00:4::100]:161");
    let echoes = RemoteHost::echoes(&topology.client, Domain::IPV4);
    let sender = |to: &str| Sender::udp(&topology.director, to);
    let [to_snmp, to_ntp, to_other] =
        ["192.168.4.100:161", "192.168.4.100:123", "192.168.4.100:9999"].map(sender);
    let to_snmp6 = sender("[fd00:4::100]:161");
    let echo = Sender::echo(&topology.director, "192.168.4.100");

    let mut director = Director::start(&topology.director, &file("", "", ""));
    assert!(!has_rules(&topology), "there must be no table without rules");
    assert_source(&to_snmp, &snmp, HOST, "before");
    assert_source(&to_snmp6, &snmp6, "fd00:71::21", "before");
    assert_source(&echo, &echoes, HOST, "before");
    assert_source(&to_other, &other, HOST, "before");
    // This flow keeps port 7777 while its conntrack entry exists.
    nft(&topology, &["flush", "chain", "ip", "foreign", "out"]);
    let emptied = foreign(&topology);

    let output = director.reload(&file(RULES, RULES6, ""));
    assert!(output.status.success(), "{output:?}");
    until_source(&to_snmp, &snmp, VIP, "SNMP, from an existing socket");
    assert_source(&to_ntp, &ntp, VIP, "NTP");
    until_source(&echo, &echoes, VIP, "ICMP, with the same identifier");
    until_source(&to_snmp6, &snmp6, VIP6, "SNMP over IPv6");
    to_other.send();
    assert_eq!(other.port(), 7777, "a flow without a rule must not change");
    until("conntrack entries are deleted", || {
        director.events().iter().any(|event| event.kind == "flows_forgotten")
    });
    let kinds: Vec<String> = director.events().into_iter().map(|event| event.kind).collect();
    assert!(kinds.contains(&"rules_changed".to_owned()), "{kinds:?}");
    assert!(foreign(&topology) == emptied, "{}", foreign(&topology));

    // Another program flushes all rules.
    nft(&topology, &["flush", "ruleset"]);
    let begin = Instant::now();
    // Polling nft would slow down the nft process that restores the rules.
    until("the repair is reported", || {
        director.events().iter().any(|it| it.kind == "drift_repaired" && it.object == "rules")
    });
    let took = begin.elapsed();
    assert!(has_rules(&topology));
    println!("flushed rules were restored within {took:?}");
    assert!(took < Duration::from_secs(1), "{took:?}");
    nft(&topology, &[FOREIGN]);
    until_source(&to_snmp, &snmp, VIP, "after the flush");
    let plan = director.plan();
    assert!(plan.status.success(), "nothing to change: {plan:?}");

    // Rules survive a crash. The next start keeps them, and a reload removes them.
    director.stop(nix::sys::signal::Signal::SIGKILL);
    assert!(has_rules(&topology));
    let handles = nft(&topology, &["-a", "list", "table", "inet", "lvsd"]);
    director.start_again();
    assert_eq!(
        nft(&topology, &["-a", "list", "table", "inet", "lvsd"]),
        handles,
        "the rules must not be replaced"
    );
    fs::write(director.config(), file("", "", "")).expect("a file");
    let plan = director.plan();
    assert_eq!(plan.status.code(), Some(2), "{plan:?}");
    let plan = String::from_utf8_lossy(&plan.stdout).into_owned();
    assert!(plan.contains("remove rule of vip web: ") && plan.contains("4 rules removed"), "{plan}");
    director.request_reload();
    assert!(!has_rules(&topology));
    until_source(&to_snmp, &snmp, HOST, "after the removal of the rule");

    director.reload(&file(RULES, RULES6, ""));
    until_source(&to_snmp, &snmp, VIP, "again");
    let output = director.lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    assert!(!has_rules(&topology));
    assert!(foreign(&topology) == before, "{}", foreign(&topology));
    until_source(&to_snmp, &snmp, HOST, "after the release");
}

/// The addresses of one family.
struct Family {
    vip: &'static str,
    remote: &'static str,
    own: &'static str,
}

#[test]
fn masquerading_and_source_nat_for_realservers_and_local_clients() {
    let topology = Topology::new();
    let [one, two] = topology.realservers(Forward::Nat);
    let keys = |vip| format!("vip = \"{vip}\"\nport = 80\nscheduler = \"rr\"\nforward = \"nat\"\n");
    let services = |more: &str| {
        let four = service(&(keys("web") + more), [one.toml(), two.toml()]);
        let six = service(&(keys("web6") + more), [one.toml6(), two.toml6()]);
        four + &six.replacen("name = \"web\"", "name = \"web6\"", 1)
    };
    let families = [
        Family { vip: VIP, remote: "192.168.4.100:53", own: HOST },
        Family { vip: VIP6, remote: "[fd00:4::100]:53", own: "fd00:71::21" },
    ];
    let plain = services("drain_timeout = \"0s\"");
    let director = Director::start(&topology.director, &file("", "", &plain));
    let conntrack = || topology.director.namespace().sysctl("ipv4/vs/conntrack");
    assert_eq!(conntrack().as_deref(), Some("0"));
    let local_client = topology.local_client();
    for vip in families.iter().map(|family| endpoint(family.vip, 80)) {
        assert_eq!(topology.client.requests(&vip, 2).len(), 2);
        let lost = local_client
            .enter(|| TcpStream::connect_timeout(&vip.parse().expect("an address"), Duration::from_secs(1)));
        assert!(lost.is_err(), "the realserver answers directly");
    }

    let masquerade = "[host]\nmasquerade = [ { source = \"192.168.73.0/24\", out = \"eth0\" }, \
                      { source = \"fd00:73::/64\", out = \"eth0\" } ]\n";
    let output = director.reload(&file("", "", &[&services("source_nat = true"), masquerade].concat()));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(conntrack().as_deref(), Some("1"));
    for Family { vip, remote, own } in &families {
        let vip = endpoint(vip, 80);
        let mut answers = local_client.requests(&vip, 2);
        answers.sort();
        assert_eq!(answers, ["rs1", "rs2"]);
        assert_eq!(topology.client.requests(&vip, 2).len(), 2);
        let seen = RemoteHost::udp(&topology.client, remote);
        assert_source(&Sender::udp(one.node(), remote), &seen, own, "traffic of a realserver");
    }

    let output = director.reload(&file("", "", &plain));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(conntrack().as_deref(), Some("0"), "the sysctl must be restored");
    assert!(!has_rules(&topology));
}

#[test]
fn a_failing_or_hanging_nft_is_reported_and_changes_nothing() {
    let topology = Topology::new();
    let real = "exec /usr/sbin/nft \"$@\"";
    let bin = install_nft(&topology, real);
    let mut director = Director::new(&topology.director, &file(RULES, "", ""));
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    director.set_env("PATH", path.as_ref());
    director.start_again();
    let before = nft(&topology, &["-a", "list", "ruleset"]);

    let refused = |director: &Director, script: &str| {
        install_nft(&topology, script);
        let output = director.reload(&file(RULES, RULES6, ""));
        assert_eq!(nft(&topology, &["-a", "list", "ruleset"]), before);
        error_message(&output)
    };
    let message = refused(&director, "echo 'Error: syntax error' >&2; exit 1");
    assert!(message.contains("nft: Error: syntax error"), "{message}");
    let message = refused(&director, "while grep -q while \"$0\"; do sleep 5; done; exit 1");
    assert!(message.contains("nft has no result after 300s"), "{message}");
    assert!(director.log().contains("nft did not end within 5s"));

    // Flushed rules are a problem until nft works again.
    nft(&topology, &["flush", "ruleset"]);
    let problems = || director.request("GET", "/v1/status").expect("lvsd answers").1;
    until("the missing rules are a problem", || problems().contains("\"object\":\"rules\""));
    install_nft(&topology, real);
    until("the rules are restored", || has_rules(&topology));
    until("the problem is solved", || !problems().contains("\"object\":\"rules\""));
}
