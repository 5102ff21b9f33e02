//! Faults of peers.

use harness::three_directors::{CLUSTER, ThreeDirectors, VIPS, config};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::Shell;

#[test]
fn a_healthy_cluster_has_no_findings_until_a_peer_differs() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let shells = cluster.nodes.each_ref().map(Shell::new);
    until("the peers tell their versions and clocks", || {
        let nodes = cluster.status(0).cluster.unwrap().nodes;
        nodes[1..].iter().all(|node| node.version.is_some() && node.clock_offset_seconds.is_some())
    });
    // Only the owner can test NAT, trace clients, and find other hosts with the VIP.
    for (shell, skipped) in shells.iter().zip([0, 3]) {
        shell.finds(&[]);
        assert_eq!(shell.diagnosis().skipped.len(), skipped);
    }

    let shell = &shells[0];
    shell.add_host("192.168.68.202", &cluster.nodes[1]);
    assert!(cluster.directors[1].reload(&config(CLUSTER, VIPS).replace("\"rr\"", "'wlc'")).status.success());
    let difference = shell.run(&shell.finds(&["peer_file"])[0].command).1;
    assert!(difference.contains("> scheduler = 'wlc'"), "{difference}");
    assert!(cluster.directors[1].reload(&config(CLUSTER, VIPS)).status.success());

    cluster.nodes[2].run(["ip", "link", "set", "eth1", "mtu", "1300"]);
    shell.cures("heartbeat_mtu");

    cluster.stop(2, Signal::SIGKILL);
    shell.finds(&["status_problem"]);
}

#[test]
fn a_gateway_on_another_director_is_not_blamed_on_the_realserver() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    cluster.start_with(&format!(
        "vip = [
            {{ name = 'web', addresses = ['192.168.68.205/24'], interface = 'eth1', prefer.litsha21 = 1 }},
            {{ name = 'inner', addresses = ['192.168.71.205/24'], interface = 'eth0', prefer.litsha22 = 1 }},
        ]
        service = [{{ name = 'http', vip = 'web', port = 80, forward = 'nat', monitor = 'tcp', realservers = ['192.168.71.220'] }}]
        {CLUSTER}"
    ));
    cluster.until_owner(1);
    until("the first director has the service", || cluster.nodes[0].has_address("eth1", "192.168.68.205"));
    let shell = Shell::new(&cluster.nodes[0]);
    until("the doctor proposes `with`", || {
        shell
            .diagnosis()
            .findings
            .iter()
            .any(|finding| finding.what.contains("with = \"web\" in the [[vip]] inner"))
    });
}
