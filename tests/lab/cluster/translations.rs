//! With source NAT or FTP, a connection survives only if the next owner also has its conntrack entry.

use std::fs;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::thread::sleep;
use std::time::Duration;

use harness::client::{Activity, Client, Ending, Load, Source};
use harness::firewall::flush_conntrack;
use harness::limit::Limit;
use harness::network::Node;
use harness::realserver::endpoint;
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, accept_all, drop_packets, with_witness};
use harness::topology::named_service;
use harness::wait::{TIMEOUT, until};
use lvsd::status::cluster::SyncDirection;
use nix::sys::signal::Signal;

use super::mirror::reboot_standby;
use super::next_owner::{network, service};
use super::sync::VIP6;
use crate::forwarding::ftp;

/// All clients have this port, so source NAT changes it for all but one client of each realserver.
const CLIENT_PORT: u16 = 20_000;
/// Connections of this age survive the failure of their director.
const SYNC_DELAY: Duration = Duration::from_secs(2);

fn file() -> String {
    with_witness() + VIPS + &service("http", "port = 80\nsource_nat = true")
}

fn start(file: &str) -> ThreeDirectors {
    let mut cluster = network();
    cluster.route_distinct_clients();
    cluster.start_with(file);
    cluster.until_settled();
    cluster
}

fn client(cluster: &ThreeDirectors, vip: &str) -> Client {
    Client { source: Source::Port(CLIENT_PORT), ..Client::new(&cluster.client, &endpoint(vip, 80)) }
}

fn open_idle(cluster: &ThreeDirectors, count: usize) -> Load {
    Load::new(client(cluster, VIP)).with_sessions(count, Activity::Idle)
}

fn power_off_owner(cluster: &mut ThreeDirectors) {
    cluster.directors[0].signal(Signal::SIGSTOP);
    cluster.cut_off(0);
    cluster.stop(0, Signal::SIGKILL);
    cluster.until_owner(1);
}

fn conntrack_table(node: &Node) -> String {
    node.enter(|| fs::read_to_string("/proc/thread-self/net/nf_conntrack")).unwrap()
}

/// The number of the clients' established connections in the standby's conntrack table.
fn copies(cluster: &ThreeDirectors) -> u64 {
    let ports = format!("sport={CLIENT_PORT} dport=80 ");
    let table = conntrack_table(&cluster.nodes[1]);
    table.lines().filter(|line| line.contains("ESTABLISHED") && line.contains(&ports)).count() as u64
}

/// Whether the owner says that so many of its connections would survive a move.
pub(super) fn has_forecast(cluster: &ThreeDirectors, surviving: u64, total: u64) -> bool {
    let standby = cluster.status(0).cluster.unwrap().nodes.remove(1);
    standby.sync.is_some_and(|sync| {
        let SyncDirection { connections, connections_total, .. } = sync.sent;
        connections == surviving && connections_total == total
    })
}

#[track_caller]
fn until_copied(cluster: &ThreeDirectors, count: u64) {
    until("the standby has all translations", || copies(cluster) == count);
    until("all connections would survive", || has_forecast(cluster, count, count));
}

fn udp_socket(node: &Node, address: &str, port: u16) -> UdpSocket {
    let socket = node.enter(|| UdpSocket::bind((address, port))).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket
}

#[test]
fn a_power_loss_breaks_no_tcp_connection_or_udp_stream_of_either_family() {
    let vips = [VIP, VIP6];
    let addresses = ["192.168.71.220", "fd00:71::220"];
    let services = [0, 1].map(|family| {
        let keys = format!(
            "address = '{}'\nport = 80\nforward = 'nat'\nsource_nat = true\nmonitor = 'none'",
            vips[family]
        );
        let realserver = |port| [format!("'{}'", endpoint(addresses[family], port))];
        named_service(&format!("tcp{family}"), &keys, realserver(80))
            + &named_service(&format!("udp{family}"), &format!("{keys}\nprotocol = 'udp'"), realserver(82))
    });
    let vip = VIPS.replace("/24\"]", &format!("/24\", \"{VIP6}/64\"]"));
    let mut cluster = start(&(with_witness() + &vip + &services.concat()));
    let realserver = cluster.realservers[0].clone().address("eth0", "fd00:71::220/64");
    let _responder = Responder::start(&realserver, ["[fd00:71::220]:80"]);
    let connections = vips.map(|vip| Load::new(client(&cluster, vip)).with_mixed_sessions(8));
    let senders = addresses.map(|address| udp_socket(&realserver, address, 82));
    let streams = ["192.168.4.101", "192.168.4.102", "fd00:4::101", "fd00:4::102"].map(|address| {
        let family = usize::from(address.contains(':'));
        cluster.client.add_address("eth0", &format!("{address}/{}", [24, 64][family]));
        let receiver = udp_socket(&cluster.client, address, CLIENT_PORT);
        receiver.connect((vips[family], 80)).unwrap();
        receiver.send(b"play").unwrap();
        let sender = &senders[family];
        let (_, source) = sender.recv_from(&mut [0; 4]).unwrap();
        move || {
            sender.send_to(b"data", source).unwrap();
            assert!(receiver.recv(&mut [0; 4]).is_ok(), "{address} gets nothing through {source}");
        }
    });
    for send_datagram in &streams {
        send_datagram();
    }
    sleep(SYNC_DELAY);

    power_off_owner(&mut cluster);
    // In this time, the realserver retransmits the downloads, whose clients are silent.
    sleep(Duration::from_secs(3));
    for load in &connections {
        load.assert_alive("a power loss");
    }
    for send_datagram in &streams {
        send_datagram();
    }
}

#[test]
fn a_power_loss_breaks_no_ftp_session_or_transfer() {
    let (mut cluster, _vsftpd) = ftp::start_cluster(&with_witness());
    let client = cluster.client.clone();
    let mut sessions = ftp::Session::open_each_kind(&client);
    let downloads = sessions.each_mut().map(ftp::Session::begin_download);
    let mut waiting = ftp::Session::open_each_kind(&client);
    let announcements = waiting.each_mut().map(ftp::Session::announce);
    sleep(SYNC_DELAY);

    power_off_owner(&mut cluster);
    for (session, announced) in waiting.iter_mut().zip(announcements) {
        let download = session.connect(announced);
        session.end_download(download);
    }
    for (session, download) in sessions.iter_mut().zip(downloads) {
        session.end_download(download);
        let next = session.begin_download();
        session.end_download(next);
    }
}

#[test]
fn no_ftp_session_is_known_to_survive_a_handover_that_times_out() {
    let (cluster, _vsftpd) = ftp::start_cluster(&with_witness());
    let _sessions = ftp::Session::open_each_kind(&cluster.client);
    sleep(SYNC_DELAY);

    drop_packets(&cluster.nodes[1], "input", "tcp sport 694");
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]));
        cluster.until_owner(1);
        accept_all(&cluster.nodes[1]);
    });
    until("the move is reported", || cluster.directors[0].log().contains("of 4 connections"));
    let log = cluster.directors[0].log();
    assert!(log.contains("0 of 4 connections are known to have survived"), "{log}");
}

#[test]
fn a_rebooted_standby_gets_the_translations() {
    let mut cluster = start(&file());
    let connections = open_idle(&cluster, 8);
    until_copied(&cluster, 8);
    reboot_standby(&mut cluster, &file());
    until_copied(&cluster, 8);
    power_off_owner(&mut cluster);
    connections.assert_alive("a power loss");
}

/// `update` gives a node the file with source NAT.
fn assert_survival_with_late_source_nat(update: impl Fn(&mut ThreeDirectors, usize)) {
    let mut cluster = start(&file().replace("source_nat = true", ""));
    assert!(cluster.directors[0].reload(&file()).status.success());
    let connections = open_idle(&cluster, 8);
    let ipvs_copies = || cluster.nodes[1].run(["cat", "/proc/net/ip_vs_conn"]).matches("ESTABLISHED").count();
    until("the standby has all copies", || ipvs_copies() == 8);
    for index in [1, 2] {
        update(&mut cluster, index);
    }
    until("the standby has renewed them", || cluster.directors[1].log().contains("created 8 copies"));
    until_copied(&cluster, 8);
    power_off_owner(&mut cluster);
    connections.assert_alive("a power loss");
}

#[test]
fn connections_survive_at_a_standby_that_reloads_with_source_nat_after_their_copies() {
    assert_survival_with_late_source_nat(|cluster, index| {
        assert!(cluster.directors[index].reload(&file()).status.success());
    });
}

#[test]
fn connections_survive_at_a_standby_that_restarts_with_source_nat_after_their_copies() {
    assert_survival_with_late_source_nat(|cluster, index| {
        cluster.stop(index, Signal::SIGTERM);
        cluster.directors[index].write(&file());
        cluster.start_again(index);
        cluster.until_settled();
    });
}

#[test]
fn flushed_translations_do_not_count_until_their_repair() {
    let mut cluster = start(&file());
    let connections = open_idle(&cluster, 8);
    until_copied(&cluster, 8);
    flush_conntrack(&cluster.nodes[1]);
    assert_eq!(copies(&cluster), 0);
    until("no connection would survive", || has_forecast(&cluster, 0, 8));
    until_copied(&cluster, 8);
    power_off_owner(&mut cluster);
    connections.assert_alive("a power loss");
}

#[test]
fn connections_without_an_entry_on_their_owner_are_neither_losses_nor_survivors_of_a_move() {
    let mut cluster = start(&file());
    let connections = open_idle(&cluster, 8);
    until_copied(&cluster, 8);
    flush_conntrack(&cluster.nodes[0]);
    // The owner looks all entries up for a director that starts.
    cluster.stop(1, Signal::SIGTERM);
    cluster.start_again(1);
    cluster.until_settled();
    let _later: Vec<_> = (0..3).map(|_| cluster.client.connect(&endpoint(VIP, 80)).unwrap()).collect();

    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 3 of 3 connections survived"), "{output:?}");
    connections.assert_alive("a move");
}

#[test]
fn connections_without_an_entry_on_any_director_are_not_missed() {
    let cluster = start(&file());
    let _broken = open_idle(&cluster, 8);
    until_copied(&cluster, 8);
    flush_conntrack(&cluster.nodes[0]);
    flush_conntrack(&cluster.nodes[1]);
    let _later: Vec<_> = (0..3).map(|_| cluster.client.connect(&endpoint(VIP, 80)).unwrap()).collect();
    until("a repair has found that the owner lacks the entries too", || has_forecast(&cluster, 3, 3));

    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 3 of 3 connections survived"), "{output:?}");
}

#[test]
fn a_standby_with_a_small_table_keeps_its_own_traffic_and_counts_only_its_copies() {
    let cluster = start(&file());
    let standby = &cluster.nodes[1];
    // All nodes have the same limit, so the standby needs more entries than the owner.
    standby.set_sysctl("netfilter/nf_conntrack_udp_timeout", "600");
    let socket = udp_socket(standby, "192.168.71.22", 7000);
    for port in 1000..1200 {
        socket.send_to(b"own", ("192.168.71.99", port)).unwrap();
    }
    // Copies may fill 90 % of the table, which leaves room for about 10. Even the whole table is too small for all.
    let entries = conntrack_table(standby).lines().count();
    let limit = Limit::set("netfilter/nf_conntrack_max", (entries + 10) * 10 / 9);
    let _connections = open_idle(&cluster, 60);
    sleep(SYNC_DELAY);

    until("only the copies count", || has_forecast(&cluster, copies(&cluster), 60));
    assert!(copies(&cluster) < 60);
    assert_eq!(standby.requests("192.168.71.220:80", 5), ["rs1"; 5]);
    assert_eq!(conntrack_table(standby).matches("sport=7000 ").count(), 200);
    drop(limit);
    until_copied(&cluster, 60);
}

#[test]
fn masqueraded_connections_count_as_lost_and_get_a_reset() {
    // With this prefix length, the realservers are outside the VIP's network.
    let cluster = start(&(file().replace("/24", "/32") + &service("plain", "port = 81")));
    let masqueraded = [(); 4].map(|()| cluster.client.connect(&endpoint(VIP, 80)).unwrap());
    let plain = Load::connections(&cluster.client, &endpoint(VIP, 81), 2);
    sleep(SYNC_DELAY);
    until("only plain NAT would survive", || has_forecast(&cluster, 2, 6));

    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 2 of 6 connections survived"), "{output:?}");
    for mut connection in masqueraded {
        assert_eq!(
            connection.wait_for_end(TIMEOUT).map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
    plain.assert_alive("a move");
}

#[test]
fn the_copy_of_an_ended_connection_does_not_stay_established() {
    let cluster = start(&file());
    let _lasting = open_idle(&cluster, 2);
    let short = [Ending::Close, Ending::Reset]
        .map(|ending| Load::new(Client { ending, ..client(&cluster, VIP) }).with_sessions(2, Activity::Idle));
    until_copied(&cluster, 6);
    drop(short);
    until("only the open connections are established", || copies(&cluster) == 2);
}

#[test]
fn connections_to_a_server_on_the_standby_outlast_their_copies_and_are_reset_at_a_move() {
    let keys = "vip = 'web'\nport = 80\nforward = 'nat'\nsource_nat = true\nmonitor = 'none'";
    let cluster =
        start(&(with_witness() + VIPS + &named_service("http", keys, ["'192.168.71.22:81'".to_owned()])));
    let _server = Responder::start(&cluster.nodes[1], ["192.168.71.22:81"]);
    let mut connection = cluster.client.connect(&endpoint(VIP, 80)).unwrap();
    sleep(SYNC_DELAY);
    until("the connection would not survive", || has_forecast(&cluster, 0, 1));
    connection.request().unwrap();

    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 0 of 1 "), "{output:?}");
    assert_eq!(
        connection.wait_for_end(TIMEOUT).map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}
