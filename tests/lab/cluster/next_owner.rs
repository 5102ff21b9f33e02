//! A new owner needs more than the copies of connections: their realservers, and their conntrack entries.

use std::net::UdpSocket;
use std::time::Duration;

use harness::client::{Activity, Client, Load};
use harness::director::Director;
use harness::firewall;
use harness::responder::Responder;
use harness::three_directors::{
    CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, accept_all, drop_packets, without_third,
};
use harness::topology::named_service;
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::sync::established;

pub(super) fn service(name: &str, keys: &str) -> String {
    let keys = format!("vip = 'web'\nforward = 'nat'\nscheduler = 'rr'\nmonitor = 'none'\n{keys}");
    named_service(name, &keys, [220, 221].map(|host| format!("'192.168.71.{host}'")))
}

/// Two realservers at the ports 80 and 81.
pub(super) fn network() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.responders.extend(cluster.realservers.iter().map(|node| Responder::start(node, ["0.0.0.0:81"])));
    cluster
}

/// Starts a director whose node has just been replaced.
pub(super) fn boot(cluster: &mut ThreeDirectors, index: usize, file: &str) {
    cluster.directors[index] = Director::new(&cluster.nodes[index], file);
    cluster.directors[index].use_new_boot_id();
    cluster.start_again(index);
}

#[test]
fn connections_survive_a_quick_reboot_of_their_owner_during_a_drain() {
    let mut cluster = network();
    let file = format!("{CLUSTER}{VIPS}{}", service("plain", "port = 80"));
    cluster.start_with(&file);
    cluster.until_settled();
    let connections = Load::connections(&cluster.client, &format!("{VIP}:80"), 8);
    until("all directors have the copies", || (1..3).all(|index| established(&cluster, index).len() == 8));
    let file = file.replace("192.168.71.221", "192.168.71.222");
    for director in &cluster.directors {
        assert!(director.reload(&file).status.success());
    }

    cluster.stop(0, Signal::SIGKILL);
    cluster.cut_off(0);
    cluster.replace_node(0);
    boot(&mut cluster, 0, &file);
    cluster.until_owner(0);
    connections.assert_alive("the return of the VIP");
}

/// The realservers go on sending to this address until the next owner announces the VIP.
const OWNER_MAC: [u8; 6] = [6, 0, 0, 0, 0, 21];

/// Starts `count` directors with the table `nodes` and a long `deadtime`. Returns their file too.
fn start_for_reboot(count: usize, nodes: &str) -> (ThreeDirectors, String) {
    let mut cluster = network();
    cluster.nodes[0].namespace().rtnl.set_mac("eth0", OWNER_MAC);
    let file = format!("{}{VIPS}{}", nodes.replace("\"1s\"", "'4s'"), service("plain", "port = 80"));
    cluster.start_first(count, &file);
    cluster.until_settled();
    (cluster, file)
}

fn start_downloads(cluster: &ThreeDirectors) -> Load {
    let client = Client::new(&cluster.client, &format!("{VIP}:80"));
    let downloads = Load::new(client).with_sessions(4, Activity::Download);
    let standbys = 1..cluster.directors.len();
    until("all directors have the copies", || {
        standbys.clone().all(|index| established(cluster, index).len() == 4)
    });
    downloads
}

fn reboot_owner(cluster: &mut ThreeDirectors, file: &str) {
    cluster.stop(0, Signal::SIGKILL);
    cluster.cut_off(0);
    cluster.replace_node(0);
    cluster.nodes[0].namespace().rtnl.set_mac("eth0", OWNER_MAC);
    boot(cluster, 0, file);
    assert!(cluster.owners().is_empty(), "the failover was faster than the reboot");
}

fn forwards(cluster: &ThreeDirectors, index: usize) -> bool {
    cluster.nodes[index].namespace().sysctl("ipv4/ip_forward").as_deref() == Some("1")
}

#[test]
fn downloads_by_nat_survive_a_reboot_of_their_owner_that_is_faster_than_the_failover() {
    let (mut cluster, file) = start_for_reboot(3, CLUSTER);
    let downloads = start_downloads(&cluster);
    reboot_owner(&mut cluster, &file);
    cluster.until_owner(0);
    downloads.assert_alive("the reboot");
    assert!(forwards(&cluster, 0));
}

/// The standby needs the grant of the rebooted director, and so acquires the VIP only some time after they hear each other.
#[test]
fn downloads_by_nat_survive_a_quick_reboot_in_a_pair() {
    let (mut cluster, file) =
        start_for_reboot(2, &(without_third() + "tie_break = { gateway = '192.168.71.1' }\n"));
    // As the DC, the standby places the VIP as soon as the owner is silent.
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_dc(&[1]);
    cluster.start_again(0);
    cluster.until_settled();
    let downloads = start_downloads(&cluster);

    reboot_owner(&mut cluster, &file);
    until("the standby has the VIP", || {
        let is_forwarding = forwards(&cluster, 0);
        let has_moved = cluster.has_vip(1);
        assert!(has_moved || !is_forwarding, "replies are forwarded without a translation");
        has_moved
    });
    cluster.until_owner(0);
    downloads.assert_alive("the reboot");
    until("the owner forwards", || forwards(&cluster, 0));
}

#[test]
fn a_realserver_that_has_missed_a_move_learns_its_gateway_when_it_returns() {
    let mut cluster = network();
    let checked =
        service("plain", "port = 80").replace("'none'", "{ type = 'tcp', interval = '1s', timeout = '1s' }");
    cluster.start_with(&format!("{CLUSTER}{VIPS}{checked}"));
    cluster.until_settled();
    let request = || cluster.client.request(&format!("{VIP}:80")).unwrap();
    assert_ne!(request(), request());

    cluster.realservers[0].eth(0).loss(100);
    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    cluster.cut_off(0);
    cluster.until_dc(&[1, 2]);
    throughout(Duration::from_secs(11), "the announcements end", || cluster.has_vip(1));
    cluster.realservers[0].eth(0).restore();
    until("the realserver is back", || cluster.has_event(1, "realserver_up", "former state: down"));
    assert_ne!(request(), request());
}

#[test]
fn downloads_by_nat_pass_the_firewall_of_the_next_owner() {
    let mut cluster = network();
    for node in &cluster.nodes {
        firewall::stateful(node, "meta l4proto { tcp, udp }");
    }
    let services = service("plain", "port = 80") + &service("marked", "port = [81, '90-99']");
    let vips = VIPS.replace("litsha21 = 200", "litsha21 = 200, litsha22 = 100");
    cluster.start_with(&format!("{CLUSTER}[host]\nconntrack = true\n{vips}{services}"));
    cluster.until_settled();
    let open = |port| Client::new(&cluster.client, &format!("{VIP}:{port}")).open().unwrap();
    let downloads = [80, 80, 81, 81].map(|port| open(port).start(Activity::Download));
    until("the next owner has the copies", || established(&cluster, 1).len() == downloads.len());
    // A request would hide the fault, since it creates the conntrack entry.
    let assert_flowing = || {
        throughout(Duration::from_secs(10), "the downloads continue", || {
            downloads
                .iter()
                .all(|download| download.end().is_none() && download.longest_gap() < Duration::from_secs(8))
        });
    };

    cluster.cut_off(0);
    cluster.until_owner(1);
    assert_flowing();
    cluster.run(1, ["vip", "move", "web", NAMES[2]]);
    cluster.until_owner(2);
    assert_flowing();
}

#[test]
fn datagrams_of_a_realserver_pass_the_firewall_of_the_next_owner() {
    let mut cluster = network();
    for node in &cluster.nodes {
        firewall::stateful(node, "meta l4proto { tcp, udp }");
    }
    let keys = "vip = 'web'\nforward = 'nat'\nmonitor = 'none'\nprotocol = 'udp'\nport = 5004";
    let service = named_service("stream", keys, ["'192.168.71.220'".to_owned()]);
    let vips = VIPS.replace("litsha21 = 200", "litsha21 = 200, litsha22 = 100");
    cluster.start_with(&format!("{CLUSTER}[host]\nconntrack = true\n{vips}{service}"));
    cluster.until_settled();
    let [server, client] = [&cluster.realservers[0], &cluster.client].map(|node| {
        let socket = node.enter(|| UdpSocket::bind("0.0.0.0:5004")).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        socket
    });
    client.connect((VIP, 5004)).unwrap();
    until("the next owner has the copy", || {
        client.send(b"play").unwrap();
        cluster.nodes[1].run(["ipvsadm", "-Lnc"]).contains(":5004")
    });
    let (_, receiver) = server.recv_from(&mut [0; 8]).unwrap();

    cluster.cut_off(0);
    cluster.until_owner(1);
    until("the silent client gets a datagram", || {
        server.send_to(b"frame", receiver).unwrap();
        client.recv(&mut [0; 8]).is_ok()
    });
}

#[test]
fn udp_flows_continue_after_a_datagram_has_passed_the_next_owner() {
    let mut cluster = network();
    let udp = |name, keys| service(name, &format!("protocol = 'udp'\n{keys}"));
    let services = udp("plain", "port = 80") + &udp("translated", "port = 81\nsource_nat = true");
    cluster.start_with(&format!("{CLUSTER}[host]\nconntrack = true\n{VIPS}{services}"));
    cluster.until_settled();
    let clients = [80, 81].map(|port| {
        let socket = cluster.client.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        socket.connect((VIP, port)).unwrap();
        socket
    });
    let is_answered = |client: &UdpSocket| client.send(b"?").is_ok() && client.recv(&mut [0; 64]).is_ok();

    // In a move, the former owner forwards the datagrams that it still gets, and the next owner may not have the address yet.
    cluster.router.run(["ip", "route", "add", VIP, "via", "192.168.71.22"]);
    until("the next owner tracks both flows", || {
        for client in &clients {
            let _ = client.send(b"?");
        }
        let entries = cluster.nodes[1].run(["cat", "/proc/net/nf_conntrack"]);
        entries.matches(&format!("[UNREPLIED] src={VIP} ")).count() == clients.len()
    });
    cluster.router.run(["ip", "route", "delete", VIP]);
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    cluster.until_owner(1);

    for client in &clients {
        client.set_nonblocking(true).unwrap();
        while client.recv(&mut [0; 64]).is_ok() {}
        client.set_nonblocking(false).unwrap();
        until("the next owner answers the flow", || is_answered(client));
    }
}

#[test]
fn persistent_clients_keep_a_realserver_that_was_enabled_during_a_reboot() {
    let mut cluster = network();
    let services = service("plain", "port = 80\npersistent = '1h'")
        + &service("marked", "port = [81, '90-99']\npersistent = '1h'");
    let file = format!("{CLUSTER}{VIPS}{services}");
    cluster.start_with(&file);
    cluster.until_settled();
    let answers = |cluster: &ThreeDirectors| {
        [80, 81].map(|port| cluster.client.request(&format!("{VIP}:{port}")).unwrap())
    };
    cluster.run(0, ["realserver", "disable", "192.168.71.220"]);
    cluster.stop(0, Signal::SIGTERM);
    cluster.cut_off(0);
    cluster.until_dc(&[1, 2]);
    cluster.run(1, ["realserver", "enable", "192.168.71.220"]);
    cluster.run(1, ["realserver", "drain", "192.168.71.221"]);
    assert_eq!(answers(&cluster), ["rs1"; 2]);
    // From now on, only a template leads to the first realserver.
    cluster.run(1, ["realserver", "enable", "192.168.71.221"]);
    cluster.run(1, ["realserver", "drain", "192.168.71.220"]);

    cluster.replace_node(0);
    // The copies arrive before the heartbeats, which bring the end of the override.
    drop_packets(&cluster.nodes[0], "input", "udp dport 694");
    boot(&mut cluster, 0, &file);
    until("the copies have arrived", || cluster.nodes[0].run(["ipvsadm", "-Lnc"]).contains("192.168.71.220"));
    accept_all(&cluster.nodes[0]);
    cluster.until_owner(0);
    assert_eq!(answers(&cluster), ["rs1"; 2]);
}
