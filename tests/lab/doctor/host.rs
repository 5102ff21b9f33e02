//! Faults of the director's file and kernel.

use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use harness::limit::Limit;
use harness::realserver::Forward;
use harness::three_directors::drop_packets;
use harness::wait::until;

use super::Healthy;

#[test]
fn settings_of_the_file() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, director, topology, .. } = &healthy;
    for scheduler in ["dh", "lblc", "lblcr", "fo"] {
        healthy.reload(&healthy.file(&format!("scheduler = '{scheduler}'")));
        shell.cures("scheduler_uses_one_realserver");
    }
    for (key, code) in [("ip_forward = false", "forwarding_off"), ("conn_reuse_mode = 0", "conn_reuse_mode")]
    {
        healthy.reload(&format!("{}[host]\n{key}", healthy.file("")));
        shell.cures(code);
    }
    director.write(&healthy.file("scheduler = 'rr'"));
    shell.cures("file_not_loaded");

    healthy.reload(&healthy.file("").replace("vip = 'web'", "address = '192.168.71.206'"));
    shell.cures("address_missing");
    topology.client.requests("192.168.71.206:80", 2);
}

#[test]
fn answers_of_nat_without_a_route() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, topology, .. } = &healthy;
    let commands = "ip route add $(ip route show default) table 100 && ip rule add from 192.168.71.205 table 100 && ip route delete default";
    assert_eq!(shell.run(commands).0, Some(0));
    assert!(topology.client.request("192.168.71.205:80").is_err());
    shell.cures("nat_answers_unrouted");
    topology.client.requests("192.168.71.205:80", 2);
}

#[test]
fn sysctls() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, topology, .. } = &healthy;
    let faults = [
        ("ipv4/vs/backup_only", "1", "backup_only"),
        ("ipv4/vs/conn_reuse_mode", "0", "conn_reuse_mode"),
        ("ipv4/conf/all/arp_ignore", "8", "arp_ignore"),
    ];
    for (sysctl, value, code) in faults {
        topology.director.set_sysctl(sysctl, value);
        shell.cures(code);
    }

    // The default route does not lead back to the clients.
    topology.director.set_sysctl("ipv4/conf/all/rp_filter", "1");
    shell.finds(&[]);
    topology.director.run(["ip", "route", "replace", "default", "via", "192.168.73.254"]);
    let server = "192.168.71.205:80".parse().unwrap();
    assert!(
        topology.client.enter(|| TcpStream::connect_timeout(&server, Duration::from_millis(300))).is_err()
    );
    shell.cures("rp_filter");
}

#[test]
fn rp_filter_on_the_interface_of_realservers() {
    let healthy = Healthy::new(Forward::Dr);
    healthy.reload(&healthy.file("").replacen("\"eth0\"", "'eth1'", 1).replace("205/24", "205/32"));
    healthy.shell.finds(&[]);
    healthy.topology.director.set_sysctl("ipv4/conf/eth0/rp_filter", "1");
    healthy.shell.cures("rp_filter");
}

#[test]
fn tables_that_are_nearly_full() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, topology, .. } = &healthy;
    // Only the first network namespace can change these limits.
    let cures = |code| {
        let command = shell.finds(&[code]).remove(0).command;
        assert!(shell.command(&command).output().unwrap().status.success(), "{command}");
        shell.finds(&[]);
    };
    drop_packets(&topology.director, "input", "tcp dport 9 ct state new");
    topology.director.set_sysctl("netfilter/nf_conntrack_udp_timeout", "600");
    let socket = topology.router.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    topology.router.requests("192.168.71.205:80", 1);
    // The router can drop a part of a burst, for example while it waits for ARP.
    until("conntrack has an entry for each port", || {
        for port in 1000..2000 {
            socket.send_to(b"?", ("192.168.71.21", port)).unwrap();
        }
        let entries = topology.director.namespace().sysctl("netfilter/nf_conntrack_count").unwrap();
        entries.parse::<u32>().unwrap() >= 1000
    });
    let limit = Limit::set("netfilter/nf_conntrack_max", 1080);
    cures("conntrack_full");
    drop(limit);

    let limit = Limit::set("netfilter/nf_conntrack_max", 20_000);
    let buckets = Limit::set("netfilter/nf_conntrack_buckets", 512);
    cures("conntrack_buckets");
    // The remedy for a full table must not cause too few buckets.
    let small_table = [("max", 1080), ("buckets", 512)]
        .map(|(name, value)| Limit::set(&format!("netfilter/nf_conntrack_{name}"), value));
    cures("conntrack_full");
    drop((small_table, buckets, limit));

    // The kernel does not remove permanent entries while the test runs.
    shell.run("seq -f 'neighbour add 10.9.0.%g lladdr 2:0:0:0:0:1 dev eth0' 250 | ip -batch -");
    let limit = Limit::set("ipv4/neigh/default/gc_thresh3", 260);
    cures("neighbours_full");
    drop(limit);

    // IPVS has 4,096 buckets.
    healthy.reload(&healthy.file("protocol = 'udp'").replacen("port = 80", "port = '1000-18000'", 1));
    drop_packets(&topology.director, "output", "udp dport 1000-18000");
    for port in 1000..18000 {
        socket.send_to(b"?", ("192.168.71.205", port)).unwrap();
    }
    until("the daemon has counted the connections", || {
        let (status, text) = shell.run("lvsd doctor");
        status == Some(0) && text.contains("conn_tab_bits=18 ")
    });
    let (_, status) = shell.run("lvsd status");
    assert!(status.contains("connection_table_small"), "{status}");
}

#[test]
fn a_flowtable_that_takes_the_flows_of_ipvs() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, topology, .. } = &healthy;
    topology.director.run([
        "nft",
        "add table inet host; add flowtable inet host fast { hook ingress priority 0; devices = { eth0, eth1 }; }; \
         add chain inet host forward { type filter hook forward priority 0; }; \
         add rule inet host forward meta l4proto tcp flow add @fast",
    ]);
    let finding =
        || shell.diagnosis().findings.into_iter().find(|finding| finding.code == "flowtable_bypasses_ipvs");
    assert_eq!(finding(), None, "untracked flows are not affected");
    healthy.reload(&healthy.file("source_nat = true"));
    assert_eq!(shell.run(&finding().unwrap().command).0, Some(0));
    assert_eq!(finding(), None);
    topology.client.requests("192.168.71.205:80", 2);
}
