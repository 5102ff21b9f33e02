//! SNAT rules move with their VIP.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use harness::network::Node;
use harness::remote_host::Sender;
use harness::tcpdump::Tcpdump;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config};
use harness::wait::until;
use nix::sys::signal::Signal;

/// All UDP traffic on the interface that also carries heartbeats, and pings.
const SNAT: &str = r#"snat = [ { out = "eth0", protocol = "udp" }, { destination = "192.168.4.0/24", protocol = "icmp" } ]
migration_threshold = 1
failure_timeout = "1h"
"#;

const VIP6: &str = "fd00:71::205";

/// The destinations of SNMP, NTP, ping, and SNMP over IPv6, as tcpdump prints them.
const DESTINATIONS: [&str; 4] =
    ["192.168.4.100.161", "192.168.4.100.123", "192.168.4.100", "fd00:4::100.161"];

fn senders(node: &Node) -> [Sender; 4] {
    [
        Sender::udp_from(node, 1161, "192.168.4.100:161"),
        Sender::udp_from(node, 123, "192.168.4.100:123"),
        Sender::echo(node, "192.168.4.100"),
        Sender::udp_from(node, 1162, "[fd00:4::100]:161"),
    ]
}

/// Returns the expected sources of these packets if they are sent from these addresses.
fn sources(address: &str, address6: &str) -> [String; 4] {
    [format!("{address}.1161"), format!("{address}.123"), address.to_owned(), format!("{address6}.1162")]
}

fn has_rules(cluster: &ThreeDirectors, index: usize) -> bool {
    cluster.nodes[index].run(["nft", "list", "ruleset"]).contains("vip web ")
}

/// Returns how often the second director considered the first one dead.
fn detected_failures(cluster: &ThreeDirectors) -> usize {
    let events = cluster.directors[1].events();
    events.iter().filter(|event| event.kind == "node_dead" && event.object.ends_with(NAMES[0])).count()
}

#[test]
fn snat_rules_move_with_the_vip_and_exclude_heartbeats() {
    let mut cluster = ThreeDirectors::new();
    let vips = VIPS.replace("192.168.71.205/24\"", &format!("192.168.71.205/24\", \"{VIP6}/64\""));
    // The service is only for IPv4, unlike the VIP.
    let file = config(CLUSTER, &format!("{vips}{SNAT}"));
    cluster.start_with(&file.replace("vip = \"web\"\nport", "address = \"192.168.71.205\"\nport"));
    cluster.until_settled();
    let tcpdump = Tcpdump::start(&cluster.client, "udp or icmp");
    let senders: Vec<[Sender; 4]> = cluster.nodes.iter().map(senders).collect();
    let source = |sender: &Sender, to: &str| {
        let before = tcpdump.sources(to).len();
        sender.send();
        let mut source = None;
        until("the packet is captured", || {
            source = tcpdump.sources(to).into_iter().nth(before);
            source.is_some()
        });
        source.expect("a captured packet")
    };
    let seen = |index: usize| {
        let each: Vec<String> =
            senders[index].iter().zip(DESTINATIONS).map(|(sender, to)| source(sender, to)).collect();
        each
    };
    let of_vip = sources(VIP, VIP6);
    let own =
        |index: usize| sources(&format!("192.168.71.{}", 21 + index), &format!("fd00:71::{}", 21 + index));
    assert_eq!(seen(0), of_vip);
    for index in [1, 2] {
        assert_eq!(seen(index), own(index));
    }
    assert_eq!([0, 1, 2].map(|index| has_rules(&cluster, index)), [true, false, false]);

    // Failover.
    cluster.cut_off(0);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    let owner = if cluster.has_vip(1) { 1 } else { 2 };
    assert!(has_rules(&cluster, owner), "rules must be added before the address");
    until("existing flows use the VIP", || seen(owner) == of_vip);
    until("the first director has removed its rules", || !has_rules(&cluster, 0));

    // Failback.
    cluster.reconnect(0);
    cluster.until_settled();
    assert!(has_rules(&cluster, 0));
    until("the other director has removed its rules", || !has_rules(&cluster, owner));
    until("sources are as before", || seen(0) == of_vip && seen(owner) == own(owner));

    // If nft hangs, the director does not add the VIP, which moves to another one.
    cluster.stop(0, Signal::SIGTERM);
    assert!(!has_rules(&cluster, 0), "the director must remove its rules when it stops");
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    let bin = cluster.nodes[0].directory().join("bin");
    fs::create_dir(&bin).expect("a directory");
    fs::write(bin.join("nft"), "#!/bin/sh\nsleep 1000\n").expect("a file");
    fs::set_permissions(bin.join("nft"), fs::Permissions::from_mode(0o755)).expect("a mode");
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    cluster.directors[0].set_env("PATH", path.as_ref());
    let before = detected_failures(&cluster);
    cluster.directors[0].launch(&["--node", NAMES[0]]);
    until("the failure is reported", || {
        cluster.directors[0].request("GET", "/v1/status").is_ok()
            && cluster.directors[0].events().iter().any(|event| event.kind == "vip_fault")
    });
    until("another director has the VIP again", || cluster.has_vip(1) || cluster.has_vip(2));
    assert!(!cluster.has_vip(0));
    assert_eq!(detected_failures(&cluster), before, "a hanging nft must not stop heartbeats");
}
