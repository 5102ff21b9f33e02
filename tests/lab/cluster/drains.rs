//! The drain of a deleted realserver continues on a director that has missed the deletion.

use std::time::Duration;

use harness::client::{Activity, Client, Load};
use harness::realserver::Forward;
use harness::responder::Responder;
use harness::three_directors::{
    CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, accept_all, drop_packets, with_witness,
};
use harness::topology::named_service;
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::next_owner::boot;
use super::sync::established;

/// The methods of the first realservers, 192.168.71.220 to 222.
const TUNNELS: [Forward; 3] = [Forward::Ipip, Forward::Gue, Forward::Gre];
const CONNECTIONS: usize = 6;

/// A service with the first `tunnels` realservers, and a persistent service by NAT with one realserver.
fn file(tunnels: usize, persistent_host: u8) -> String {
    let keys = "vip = 'web'\nscheduler = 'rr'\nmonitor = 'none'";
    let entry =
        |(host, forward): (u8, Forward)| format!("{{ address = '192.168.71.{host}', {} }}", forward.toml());
    let tunnelled = named_service(
        "tunnelled",
        &format!("{keys}\nport = 81"),
        (220..).zip(TUNNELS).take(tunnels).map(entry),
    );
    let persistent = named_service(
        "persistent",
        &format!("{keys}\nport = 80\nforward = 'nat'\npersistent = '1h'"),
        [format!("'192.168.71.{persistent_host}'")],
    );
    let vips = VIPS.replace("litsha21 = 200", "litsha21 = 200, litsha22 = 100");
    format!("{CLUSTER}{vips}{tunnelled}{persistent}")
}

fn network() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(5);
    for (node, forward) in cluster.realservers.iter().zip(TUNNELS) {
        node.run(["ip", "route", "replace", "default", "via", "192.168.71.1"]);
        // These realservers are in the same network as the directors, and must not answer for the VIP.
        node.set_sysctl("ipv4/conf/all/arp_ignore", "1");
        node.set_sysctl("ipv4/conf/all/arp_announce", "2");
        forward.prepare(node, &[VIP]);
        cluster.responders.push(Responder::start(node, [format!("{VIP}:81")]));
    }
    cluster
}

fn has_deleted_realserver(cluster: &ThreeDirectors, index: usize) -> bool {
    cluster.nodes[index].run(["ipvsadm", "-Sn"]).contains("192.168.71.221")
}

#[test]
fn clients_keep_a_deleted_realserver_on_a_director_that_has_booted_during_the_drain() {
    let mut cluster = network();
    cluster.start_with(&file(3, 223));
    cluster.until_settled();
    let connections = Load::connections(&cluster.client, &format!("{VIP}:81"), CONNECTIONS);
    let persistent_server = |cluster: &ThreeDirectors| cluster.client.request(&format!("{VIP}:80")).unwrap();
    assert_eq!(persistent_server(&cluster), "rs4");

    cluster.stop(1, Signal::SIGKILL);
    cluster.cut_off(1);
    let file = file(1, 224);
    for index in [0, 2] {
        assert!(cluster.directors[index].reload(&file).status.success());
    }
    cluster.replace_node(1);
    boot(&mut cluster, 1, &file);
    cluster.until_settled();
    until("the next owner has the copies", || established(&cluster, 1).len() >= CONNECTIONS);

    cluster.cut_off(0);
    cluster.until_owner(1);
    connections.assert_alive("the failure of the owner");
    assert_eq!(persistent_server(&cluster), "rs4");
    assert!(cluster.has_event(1, "drain_started", "192.168.71.221:81, 192.168.71.222:81"));
    assert!(!cluster.has_event(1, "drift_repaired", ""));
}

#[test]
fn a_new_owner_keeps_a_deleted_realserver_until_the_copies_arrive() {
    let mut cluster = network();
    cluster.start_with(&file(3, 223));
    cluster.until_settled();
    // The kernel sends no further records of idle connections.
    let client = Client::new(&cluster.client, &format!("{VIP}:81"));
    let connections = Load::new(client).with_sessions(24, Activity::Idle);
    until("all directors have the copies", || (1..3).all(|index| established(&cluster, index).len() == 24));
    let file = file(1, 223);
    for director in &cluster.directors {
        assert!(director.reload(&file).status.success());
    }

    // The first director is back before the second owns the VIP, and gets the copies only with the inventory of the VIP's return.
    cluster.stop(0, Signal::SIGKILL);
    cluster.cut_off(0);
    cluster.replace_node(0);
    boot(&mut cluster, 0, &file);
    until("the first director continues the drain", || has_deleted_realserver(&cluster, 0));
    // Only the segment with the inventory has this length: a record takes 36 bytes.
    cluster.nodes[1].set_sysctl("ipv4/tcp_retrans_collapse", "0");
    drop_packets(&cluster.nodes[1], "output", "tcp sport 694 meta length 900-1000");
    until("the VIP returns", || cluster.has_vip(0));
    throughout(Duration::from_millis(700), "the drain waits for the copies", || {
        has_deleted_realserver(&cluster, 0)
    });
    assert!(established(&cluster, 0).is_empty(), "the inventory is not late");
    accept_all(&cluster.nodes[1]);
    connections.assert_alive("the return of the VIP");
}

#[test]
fn the_drain_of_the_owner_does_not_undo_a_cut_on_a_standby() {
    let mut cluster = network();
    cluster.start_with(&file(3, 223));
    cluster.until_settled();
    let _connections = Load::connections(&cluster.client, &format!("{VIP}:81"), CONNECTIONS);
    until("the standby has the copies", || established(&cluster, 1).len() == CONNECTIONS);

    let file = file(1, 223);
    assert!(cluster.directors[0].reload(&file).status.success());
    cluster.directors[1].write(&file);
    cluster.run(1, ["reload", "--now"]);
    throughout(Duration::from_secs(2), "the standby lacks the deleted realservers", || {
        !has_deleted_realserver(&cluster, 1)
    });
}

/// The second director owns the VIP and has connections that the first director, which is preferred, cannot continue.
fn assert_only_a_warned_move_breaks(cluster: &ThreeDirectors, connections: &Load) {
    until("the first director is ready", || cluster.status(1).cluster.unwrap().nodes[0].not_ready.is_none());
    throughout(Duration::from_secs(5), "the VIP stays for the drain", || cluster.has_vip(1));
    connections.assert_alive("the return of the preferred director");

    let output = cluster.directors[2].on_terminal(&format!("vip move web {}", NAMES[0]));
    let (before, after) = output.split_once("Press Ctrl-C").expect(&output);
    assert!(
        before.contains("litsha21 does not have a realserver of web that litsha22 reaches or drains"),
        "{output}"
    );
    let all_survived = format!("{CONNECTIONS} of {CONNECTIONS} connections");
    assert!(
        after.contains(&format!(" of {CONNECTIONS} connections")) && !after.contains(&all_survived),
        "{output}"
    );
    cluster.until_owner(0);
}

#[test]
fn a_vip_does_not_return_to_a_director_that_has_booted_without_a_draining_service() {
    let mut cluster = network();
    let file = file(3, 223);
    cluster.start_with(&file);
    cluster.until_settled();
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    let connections = Load::connections(&cluster.client, &format!("{VIP}:81"), CONNECTIONS);

    let first_service = file.find("[[service]]").unwrap()..file.rfind("[[service]]").unwrap();
    let file = file.replace(&file[first_service], "");
    for index in [1, 2] {
        assert!(cluster.directors[index].reload(&file).status.success());
    }
    cluster.cut_off(0);
    cluster.replace_node(0);
    boot(&mut cluster, 0, &file);
    cluster.until_dc(&[0, 1, 2]);
    assert_only_a_warned_move_breaks(&cluster, &connections);
}

#[test]
fn a_vip_does_not_return_to_a_director_where_a_realserver_was_down_at_its_deletion() {
    let mut cluster = network();
    let checked =
        |tunnels| file(tunnels, 223).replacen("'none'", "{ type = 'tcp', port = 80, interval = '1s' }", 1);
    cluster.start_with(&checked(3));
    cluster.until_settled();
    cluster.run(0, ["node", "standby", NAMES[0]]);
    cluster.until_owner(1);
    let connections = Load::connections(&cluster.client, &format!("{VIP}:81"), CONNECTIONS);

    drop_packets(&cluster.nodes[0], "output", "ip daddr 192.168.71.221");
    until("the realserver is down on the standby", || cluster.has_event(0, "realserver_down", ""));
    for director in &cluster.directors {
        assert!(director.reload(&checked(1)).status.success());
    }
    accept_all(&cluster.nodes[0]);
    cluster.run(0, ["node", "online", NAMES[0]]);
    assert_only_a_warned_move_breaks(&cluster, &connections);
}

/// The directors of a cluster load a file one after the other, so one of them can get the copy of a flow whose service it has deleted.
#[test]
fn a_flow_of_a_deleted_service_is_no_loss_of_a_move() {
    let keys = "vip = 'web'\nforward = 'nat'\nmonitor = 'none'\ndrain_timeout = '0s'\nport = 80";
    let web = named_service("web", keys, ["'192.168.71.220'".to_owned()]);
    let dns = named_service("dns", &format!("{keys}\nprotocol = 'udp'"), ["'192.168.71.221'".to_owned()]);
    let without_dns = [&with_witness(), VIPS, &web].concat();
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{without_dns}{dns}"));
    cluster.until_settled();

    assert!(cluster.directors[1].reload(&without_dns).status.success());
    let port = cluster.client.datagrams_to(&format!("{VIP}:80"));
    port.request().unwrap();
    // Only the standby's mirror keeps the flow. The copies of later connections show that it has arrived.
    let connections = Load::connections(&cluster.client, &format!("{VIP}:80"), CONNECTIONS);
    until("the standby has the copies", || established(&cluster, 1).len() >= CONNECTIONS);
    for index in [0, 2] {
        assert!(cluster.directors[index].reload(&without_dns).status.success());
    }
    cluster.until_settled();

    for name in [NAMES[1], NAMES[0]] {
        let output = cluster.directors[0].expect_exit(0, &format!("vip move web {name}"));
        assert!(output.contains(&format!("{CONNECTIONS} of {CONNECTIONS} connections survived")), "{output}");
    }
    connections.stop().assert_no_failures();
}
