//! VIPs without services, whose clients use a program on the owner. Nobody waits for the program of a former owner.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use harness::client::Load;
use harness::disk::Disk;
use harness::three_directors::{
    CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config_with_realservers, drop_packets, with_witness,
    without_third,
};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::sync::{VIP6, established};
use super::vip_monitors::{monitor, program};

struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(cluster: &ThreeDirectors, listener: &TcpListener, address: &str) -> Self {
        let port = listener.local_addr().unwrap().port();
        let client = cluster.client.enter(|| TcpStream::connect((address, port))).unwrap();
        let (server, _) = listener.accept().unwrap();
        for end in [&client, &server] {
            end.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        }
        Self { client, server }
    }

    fn assert_works(&mut self) {
        self.server.write_all(b"x").unwrap();
        self.client.read_exact(&mut [0]).unwrap();
    }

    fn assert_ends(mut self) {
        assert_eq!(self.server.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
        assert_eq!(self.client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

/// Opens a connection to a program on the first director.
fn connect(cluster: &ThreeDirectors) -> Connection {
    let listener = cluster.nodes[0].enter(|| TcpListener::bind("0.0.0.0:81")).unwrap();
    Connection::open(cluster, &listener, VIP)
}

/// An election of Patroni leaves the VIP without an owner for some time.
#[test]
fn connections_outlast_a_time_without_an_owner_until_another_director_has_the_vip() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let mut leader = program(&cluster, 0, 80);
    cluster.start_with(&[&with_witness(), VIPS, &monitor(80, "required = true, fall = 2")].concat());
    cluster.until_settled();
    let mut connection = connect(&cluster);
    for next in [0, 1] {
        connection.assert_works();
        drop(leader);
        until("nobody has the VIP", || cluster.owners().is_empty());
        throughout(Duration::from_secs(3), "nobody has the VIP", || cluster.owners().is_empty());
        leader = program(&cluster, next, 80);
        cluster.until_owner(next);
    }
    connection.assert_ends();
}

#[test]
fn an_owner_that_returns_after_a_split_or_a_crash_ends_its_connections_also_without_synchronisation() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&[&with_witness(), VIPS, "stickiness = 1000\n[sync]\nenabled = false\n"].concat());
    cluster.until_settled();
    for crashes in [false, true] {
        let connection = connect(&cluster);
        if crashes {
            cluster.stop(0, Signal::SIGKILL);
            cluster.until_owner(1);
            cluster.start_again(0);
        } else {
            cluster.cut_off(0);
            cluster.until_owner(1);
            cluster.reconnect(0);
        }
        connection.assert_ends();
        until("the VIP can return", || {
            cluster.directors[1].lvsd(["vip", "move", "web", NAMES[0]]).status.success()
        });
        cluster.run(1, ["vip", "release", "web"]);
        cluster.until_settled();
    }
}

#[test]
fn clients_get_their_reset_although_the_next_owner_crashes_before_it_has_prompted_them() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    let runtime = Disk::runtime(&cluster.nodes[1]);
    // With a service, the next owner sends no resets in the first seconds after a planned move.
    cluster.prepare(3, &config_with_realservers(&with_witness(), VIPS, 1));
    cluster.directors[1].set_env("RUNTIME_DIRECTORY", &runtime.path);
    cluster.launch();
    cluster.until_settled();
    let connection = connect(&cluster);

    cluster.stop(0, Signal::SIGTERM);
    cluster.stop(1, Signal::SIGKILL);
    cluster.start_again(1);
    cluster.until_owner(1);
    connection.assert_ends();
}

#[test]
fn a_stopping_owner_keeps_the_connections_if_its_successor_has_just_died() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&(CLUSTER.replace("\"1s\"", "\"3s\"") + VIPS));
    cluster.until_settled();
    // The third director runs and answers, but cannot have the VIP.
    cluster.run(2, ["node", "standby", NAMES[2]]);
    let mut connection = connect(&cluster);

    cluster.stop(1, Signal::SIGKILL);
    cluster.stop(0, Signal::SIGTERM);
    assert!(
        cluster.directors[0].log().contains(&format!("to {}", NAMES[1])),
        "the VIP was placed on the dead director"
    );
    cluster.start_again(0);
    cluster.until_owner(0);
    connection.assert_works();
}

#[test]
fn a_stopping_owner_closes_its_sockets_also_if_a_firewall_passes_only_heartbeats() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&[&with_witness(), VIPS].concat());
    cluster.until_settled();
    let mut connection = connect(&cluster);
    drop_packets(&cluster.nodes[1], "input", "tcp dport 694");

    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    assert_eq!(connection.server.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
}

#[test]
fn a_witness_spares_the_connections_of_the_realserver_on_which_it_runs() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_with(&[&with_witness(), VIPS].concat());
    cluster.until_settled();
    let prepare = format!("sysctl -q net.ipv4.conf.all.arp_ignore=1; ip address add {VIP}/32 dev lo");
    cluster.nodes[2].run(["sh", "-ec", &prepare]);
    let listener = cluster.nodes[2].enter(|| TcpListener::bind("0.0.0.0:81")).unwrap();
    let client = cluster.nodes[2].enter(|| TcpStream::connect((VIP, 81))).unwrap();
    let mut connection = Connection { client, server: listener.accept().unwrap().0 };

    cluster.stop(2, Signal::SIGTERM);
    cluster.start_again(2);
    cluster.until_settled();
    throughout(Duration::from_secs(3), "the connection works", || {
        connection.assert_works();
        true
    });
}

#[test]
fn a_container_with_two_capabilities_is_healthy_and_ends_its_connections() {
    const CONTAINER: [&str; 6] = [
        "unshare",
        "--mount",
        "sh",
        "-ec",
        "mount -o bind,ro /proc/sys /proc/sys; exec setpriv --bounding-set=-all,+net_admin,+net_raw,+net_bind_service \"$@\"",
        "sh",
    ];
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.prepare(2, &format!("{}tie_break = {{ gateway = '192.168.71.1' }}\n{VIPS}", without_third()));
    cluster.directors.iter_mut().for_each(|director| director.start_through(&CONTAINER));
    cluster.launch();
    cluster.until_settled();
    until("both directors are healthy", || (0..2).all(|index| cluster.status(index).problems.is_empty()));
    let status = cluster.directors[0].expect_exit(0, "status");
    assert!(status.contains("so a hanging lvsd can cause two owners"), "{status}");

    let connection = connect(&cluster);
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    connection.assert_ends();
}

#[test]
fn the_synchronisation_of_ipvs_begins_with_the_first_service() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&[&with_witness(), VIPS].concat());
    cluster.until_settled();
    until("the first director is healthy", || cluster.status(0).problems.is_empty());
    for node in &cluster.nodes {
        assert!(!node.run(["ip", "link"]).contains("lvsd-sync"));
    }

    for director in &cluster.directors {
        assert!(director.reload(&config_with_realservers(&with_witness(), VIPS, 2)).status.success());
    }
    cluster.until_settled();
    let connections = Load::connections(&cluster.client, &format!("{VIP}:80"), 4);
    until("the standby has the copies", || established(&cluster, 1).len() >= 4);
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    connections.assert_alive("the move");
    assert!(!(0..2).any(|index| cluster.has_event(index, "sync_failed", "closed the stream")));
    connections.stop().assert_no_failures();
}

#[test]
fn the_services_of_another_program_are_synchronised() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    cluster.start_with(&[&with_witness(), VIPS, "[host]\nip_forward = true\n"].concat());
    cluster.until_settled();
    let add = format!("ipvsadm -A -t {VIP}:80 -s rr; ipvsadm -a -t {VIP}:80 -r 192.168.71.220 -m");
    cluster.nodes[0].run(["sh", "-ec", &add]);
    let connections = Load::connections(&cluster.client, &format!("{VIP}:80"), 4);
    until("the standby has the copies", || established(&cluster, 1).len() >= 4);
    connections.stop().assert_no_failures();
}

#[test]
fn a_move_and_a_stop_end_the_connections_at_the_vip_and_a_restart_does_not() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let vips = VIPS.replace("/24\"", &format!("/24\", \"{VIP6}/64\""));
    cluster.start_with(&(with_witness().replace("\"1s\"", "\"3s\"") + &vips));
    cluster.until_settled();
    for owner in [0, 1] {
        let node = &cluster.nodes[owner];
        let [ipv4, both] =
            ["0.0.0.0:80", "[::]:81"].map(|address| node.enter(|| TcpListener::bind(address)).unwrap());
        let mut at_vip = [(&ipv4, VIP), (&both, VIP), (&both, VIP6)]
            .map(|(listener, vip)| Connection::open(&cluster, listener, vip));
        let mut at_machine = Connection::open(&cluster, &ipv4, &format!("192.168.71.{}", 21 + owner));
        if owner == 0 {
            cluster.stop(0, Signal::SIGKILL);
            cluster.start_again(0);
            cluster.until_settled();
            at_vip.iter_mut().for_each(Connection::assert_works);
            until("the directors are connected again", || cluster.status(0).problems.is_empty());
            cluster.run(0, ["vip", "move", "web", NAMES[1]]);
        } else {
            cluster.stop(1, Signal::SIGTERM);
        }
        at_vip.into_iter().for_each(Connection::assert_ends);
        at_machine.assert_works();
    }
}
