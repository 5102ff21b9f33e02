//! Faults of realservers, and of the ways to them.

use std::net::TcpStream;
use std::time::Duration;

use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::three_directors::drop_packets;
use harness::topology::{Topology, VIP, VIP6, config, service};
use harness::wait::until;
use ipvs::Family;
use lvsd::status::{Health, Status};

use super::{Healthy, Shell};
use crate::cli::realserver_setup::BareRealserver;

#[test]
fn unprepared_realservers_of_each_method_and_family() {
    let topology = Topology::new();
    let shell = Shell::new(&topology.director);
    let methods = [Forward::Nat, Forward::Dr, Forward::Ipip, Forward::Gre, Forward::Gue];
    let director = topology.start_director("");
    for (family, name, vip) in [(Family::V4, "web", VIP), (Family::V6, "web6", VIP6)] {
        let realservers = methods.map(|forward| BareRealserver::new(&topology, forward, family));
        for it in &realservers {
            shell.add_host(&it.address, &it.node);
        }
        let keys = format!("vip = '{name}'\nport = 80\nscheduler = 'rr'\ndrain_timeout = '0s'");
        assert!(
            director
                .reload(&config(&service(&keys, realservers.iter().map(BareRealserver::toml))))
                .status
                .success()
        );
        let lacks = "realserver_lacks_vip";
        shell.corrects(&["nat_bypass", lacks, lacks, lacks, lacks]);
        shell.corrects(&["tunnel_mss"; 3]);
        shell.finds(&[]);
        let mut names = topology.client.requests(&endpoint(vip, 80), 5);
        names.sort();
        names.dedup();
        assert_eq!(names.len(), 5);
    }
}

#[test]
fn realservers_by_direct_routing() {
    let healthy = Healthy::new(Forward::Dr);
    let Healthy { shell, realservers, topology, .. } = &healthy;
    realservers[0].node().set_sysctl("ipv4/conf/all/arp_ignore", "0");
    shell.cures("realserver_answers_arp");

    for (interface, vip) in [("eth1", "192.168.71.205/32"), ("eth1", "fd00:71::205/128")] {
        topology.router.add_address(interface, vip);
        let findings = shell.diagnosis().findings;
        assert!(findings.iter().map(|it| &it.code).eq(["address_conflict"]), "{findings:?}");
        topology.router.run(["ip", "address", "delete", vip, "dev", interface]);
    }
    shell.finds(&[]);

    let (node, address, _) = topology.realserver_node(Forward::Dr);
    Forward::Dr.prepare(&node, &[VIP]);
    let with = |address: &str| healthy.file("").replace(&realservers[1].address, address);
    healthy.reload(&with(&address));
    shell.finds(&["realserver_down"]);
    let _responder = Responder::start(&node, [endpoint(&address, 80)]);
    shell.finds(&["realserver_refuses_vip"]);

    let remote = topology.realserver(Forward::Ipip);
    healthy.reload(&with(&remote.address));
    shell.cures("realserver_behind_router");
}

#[test]
fn a_network_that_loses_the_large_packets_of_a_tunnel() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Ipip);
    realserver.node().run(["ip", "link", "set", "eth0", "mtu", "1420"]);
    let _director = topology.start_director(&service("vip = 'web'\nport = 80", [realserver.toml()]));
    let shell = Shell::new(&topology.director);
    shell.add_host(&realserver.address, realserver.node());
    shell.corrects(&["tunnel_mtu"]);
    shell.cures("tunnel_mss");
}

#[test]
fn a_client_in_the_network_of_the_realservers() {
    let healthy = Healthy::new(Forward::Nat);
    let (client, server) = (healthy.topology.local_client(), endpoint(VIP, 80));
    let connect = || TcpStream::connect_timeout(&server.parse().unwrap(), Duration::from_millis(300));
    assert!(client.enter(connect).is_err());
    healthy.shell.set_editor(&healthy.file("source_nat = true"));
    healthy.shell.cures("clients_in_realserver_network");
    client.requests(&server, 2);
}

#[test]
fn a_firewall_of_the_director_is_not_taken_for_a_fault_of_realservers() {
    let healthy = Healthy::new(Forward::Dr);
    let Healthy { shell, director, topology, .. } = &healthy;
    drop_packets(&topology.director, "input", &format!("ip saddr {VIP} ct state invalid"));
    healthy.reload(&healthy.file("").replace("\"none\"", "'tcp'"));
    let status =
        || serde_json::from_str::<Status>(&director.request("GET", "/v1/status").unwrap().1).unwrap();
    until("the status has a finding", || {
        status().findings.iter().map(|it| &it.code).eq(["paths_unverified"])
    });
    assert_eq!(status().health, Health::Ok);
    assert!(shell.run("lvsd status").1.contains("# lvsd doctor"));

    shell.set_editor(&healthy.file("").replace("\"none\"", "{ type = 'tcp', via = 'realserver' }"));
    shell.cures("answers_dropped");
}

#[test]
fn a_stateful_firewall_of_a_director_with_nat() {
    let healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, topology, .. } = &healthy;
    for hook in ["input", "forward"] {
        drop_packets(&topology.director, hook, "ct state invalid");
    }
    let server = endpoint(VIP, 80);
    let connect = || TcpStream::connect_timeout(&server.parse().unwrap(), Duration::from_millis(300));
    assert!(topology.client.enter(connect).is_err());
    shell.cures("nat_answers_dropped");
    topology.client.requests(&server, 2);

    for name in ["rs1", "rs2"] {
        shell.run(&format!("lvsd realserver disable {name}"));
    }
    shell.finds(&["status_problem"]);
}
