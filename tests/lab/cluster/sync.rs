//! Connections continue when a VIP moves.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use failover::NodeId;
use failover::keys::KeyRing;
use failover::stream::{GREETING_BYTES, Greeting};
use harness::client::Connection;
use harness::client::{Client, Load, Transport};
use harness::director::LVSD;
use harness::network::Node;
use harness::realserver::Forward;
use harness::repetitions;
use harness::responder::Responder;
use harness::three_directors::{
    CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config, drop_packets, with_witness,
};
use harness::wait::{throughout, until};
use ipvs::ConnectionEntry;
use ipvs::sync::messages;
use lvsd::kernel::nat::conntrack::transfer;
use lvsd::status::{Finding, ServiceState};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;
use socket2::{Domain, Protocol, Socket, Type};

const COUNT: usize = 200;
/// `net.ipv4.vs.sync_refresh_period` and a little more.
const IDLE: Duration = Duration::from_secs(12);

/// Both ends of all connections are in this process.
pub(crate) fn raise_file_limit() {
    setrlimit(Resource::RLIMIT_NOFILE, 16_384, 16_384).expect("the guest's tests are root");
}

/// Three directors with a service for each way of forwarding, and realservers for them.
pub(super) struct SyncedCluster {
    pub(super) cluster: ThreeDirectors,
    _servers: Vec<Responder>,
}

/// The port and the way of forwarding of each service. Each has two realservers.
const SERVICES: [(u16, Forward, &str); 3] =
    [(1080, Forward::Nat, "nat"), (1081, Forward::Dr, "dr"), (1082, Forward::Ipip, "tun")];

impl SyncedCluster {
    pub(super) fn new() -> Self {
        raise_file_limit();
        let cluster = ThreeDirectors::new();
        let mut servers = Vec::new();
        for ((port, forward, _), nodes) in SERVICES.iter().zip(cluster.realservers.chunks(2)) {
            for node in nodes {
                let is_nat = matches!(forward, Forward::Nat);
                if !is_nat {
                    node.run(["ip", "route", "replace", "default", "via", "192.168.71.1"]);
                    // These realservers are in the same network as the directors, and must not answer for the VIP.
                    node.set_sysctl("ipv4/conf/all/arp_ignore", "1");
                    node.set_sysctl("ipv4/conf/all/arp_announce", "2");
                    forward.prepare(node, &[VIP]);
                }
                let address = if is_nat { "0.0.0.0" } else { VIP };
                servers.push(Responder::start(node, [format!("{address}:{port}")]));
            }
        }
        Self { cluster, _servers: servers }
    }

    pub(super) fn config() -> String {
        let service = |((port, _, forward), first): (&(u16, Forward, &str), u8)| {
            let second = first + 1;
            format!(
                "\n[[service]]\nname = \"{forward}\"\nvip = \"web\"\nport = {port}\nforward = \"{forward}\"\nscheduler = \"rr\"\n\
                 realservers = [\"192.168.71.{first}\", \"192.168.71.{second}\"]\nmonitor = \"none\"\n"
            )
        };
        let services: String = SERVICES.iter().zip([220, 222, 224]).map(service).collect();
        config(CLUSTER, VIPS) + &services
    }

    /// Opens connections to each service.
    fn open(&self) -> Vec<Load> {
        let open = |(port, ..): &(u16, Forward, &str)| {
            Load::connections(&self.cluster.client, &format!("{VIP}:{port}"), COUNT)
        };
        SERVICES.iter().map(open).collect()
    }
}

/// Waits until a director has all connections of the others.
#[track_caller]
pub(super) fn until_complete(cluster: &ThreeDirectors, index: usize) {
    let others = (0..NAMES.len()).filter(|other| *other != index);
    let others: Vec<String> = others.map(|other| format!("node {}", NAMES[other])).collect();
    until("the connections are synchronised", || {
        let events = cluster.directors[index].events();
        let is_complete = |other: &String| {
            events.iter().any(|event| event.kind == "sync_complete" && event.object == *other)
        };
        others.iter().all(is_complete)
    });
}

#[test]
fn every_connection_survives_planned_moves() {
    let mut synced = SyncedCluster::new();
    synced.cluster.start_with(&SyncedCluster::config());
    synced.cluster.until_settled();
    let connections = synced.open();
    let assert_all_alive = |after: &str| {
        for connections in &connections {
            connections.assert_alive(after);
        }
    };
    throughout(IDLE, "the first director owns the VIP", || synced.cluster.has_vip(0));

    synced.cluster.run(2, ["vip", "move", "web", NAMES[1]]);
    synced.cluster.until_owner(1);
    assert_all_alive("a move");
    synced.cluster.run(2, ["vip", "release", "web"]);
    synced.cluster.until_owner(0);
    assert_all_alive("a fail-back");
    synced.cluster.run(0, ["node", "standby"]);
    assert_all_alive("standby");
    synced.cluster.run(0, ["node", "online"]);
    synced.cluster.until_owner(0);
    // A rolling upgrade. The first director is the last one, and owns the VIP.
    for index in [2, 1, 0] {
        synced.cluster.stop(index, Signal::SIGTERM);
        assert_all_alive("an orderly stop");
        synced.cluster.directors[index].upgrade();
        synced.cluster.start_again(index);
        until_complete(&synced.cluster, index);
    }
    synced.cluster.until_owner(0);
    assert_all_alive("a rolling upgrade");
}

#[test]
fn connections_survive_the_failure_of_their_owner() {
    for fault in ["a cut cable", "SIGKILL"] {
        let mut synced = SyncedCluster::new();
        synced.cluster.start_with(&SyncedCluster::config());
        synced.cluster.until_settled();
        let connections = synced.open();
        throughout(IDLE, "the first director owns the VIP", || synced.cluster.has_vip(0));
        match fault {
            "SIGKILL" => synced.cluster.stop(0, Signal::SIGKILL),
            _ => synced.cluster.cut_off(0),
        }
        until("another director owns the VIP", || synced.cluster.has_vip(1) || synced.cluster.has_vip(2));
        for connections in &connections {
            connections.assert_alive(fault);
        }
    }
}

/// The lines of a director's connection table with established connections.
pub(super) fn established(cluster: &ThreeDirectors, index: usize) -> Vec<String> {
    cluster.nodes[index].ipvs_connections("ESTABLISHED")
}

/// Makes three of a standby's `count` copies expire, by a message to its backup daemon.
fn lose_copies(cluster: &ThreeDirectors, index: usize, count: usize) {
    until("the standby has all copies", || established(cluster, index).len() == count);
    let mut records = Vec::new();
    for line in &established(cluster, index)[..3] {
        let entry = ConnectionEntry { expires: 1, ..ConnectionEntry::parse(line).unwrap() };
        assert!(entry.append_record(ipvs::Forward::Masquerade, 0, &mut records));
    }
    deliver(cluster, index, &records);
    until("the copies have expired", || established(cluster, index).len() == count - 3);
}

/// Sends sync records to the backup daemon of a director.
fn deliver(cluster: &ThreeDirectors, index: usize, records: &[u8]) {
    let message = messages(1, ipvs::sync::records(records).map(Result::unwrap)).remove(0);
    cluster.nodes[index].enter(|| {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        socket.set_multicast_if_v4(&Ipv4Addr::new(169, 254, 7, 1)).unwrap();
        socket.set_multicast_ttl_v4(0).unwrap();
        socket.send_to(&message, &SocketAddr::from(([224, 0, 0, 81], 8848)).into()).unwrap();
    });
}

#[test]
fn lost_copies_are_repaired_without_a_move() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let _idle = [(); 12].map(|()| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    lose_copies(&cluster, 1, 12);
    until("the standby has all copies again", || established(&cluster, 1).len() == 12);
}

#[test]
fn lost_copies_are_repaired_when_the_owner_stops() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness(), VIPS));
    cluster.until_settled();
    let mut idle = [(); 12].map(|()| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    lose_copies(&cluster, 1, 12);
    cluster.directors[0].signal(Signal::SIGTERM);
    cluster.until_owner(1);
    assert_eq!(idle.iter_mut().filter_map(|it| it.request().ok()).count(), 12);
    until("the move is reported", || cluster.has_event(1, "connections_moved", "12 of 12"));
}

#[test]
fn a_stopping_owner_does_not_wait_for_the_count_of_a_dead_successor() {
    const DEADTIME: Duration = Duration::from_secs(3);
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness().replace("\"1s\"", "\"3s\""), VIPS));
    cluster.until_settled();
    let _idle = cluster.client.connect(&format!("{VIP}:80")).unwrap();

    cluster.cut_off(1);
    let start = Instant::now();
    cluster.stop(0, Signal::SIGTERM);
    assert!(cluster.directors[0].log().contains("the next owner has not confirmed in time"));
    assert!(start.elapsed() < DEADTIME * 3 / 2, "{:?}", start.elapsed());
}

#[test]
fn lost_copies_are_repaired_among_closed_connections_of_a_firewall_mark() {
    let mut cluster = ThreeDirectors::new();
    let service = "\n[[service]]\nname = 'mark'\nfwmark = 1\nforward = 'nat'\nrealservers = ['192.168.71.220']\nmonitor = 'none'";
    cluster.start_with(&(config(CLUSTER, VIPS) + service));
    cluster.until_settled();
    // The copy of a closed connection expires later than the original.
    let mut records = Vec::new();
    for port in 1000..1005 {
        let line = format!("TCP C6336401 {port} C0A847CD 0438 C0A847DC 0438 TIME_WAIT 600");
        assert!(ConnectionEntry::parse(&line).unwrap().append_record(
            ipvs::Forward::Masquerade,
            1,
            &mut records
        ));
    }
    deliver(&cluster, 1, &records);
    let _idle = [(); 12].map(|()| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    lose_copies(&cluster, 1, 12);
    until("the standby has all copies again", || established(&cluster, 1).len() == 12);
}

#[test]
fn a_slow_comparison_delays_resets_and_an_unfinished_one_is_reported() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness(), VIPS));
    cluster.until_settled();
    let _idle = [(); 12].map(|()| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    until("the standby has all copies", || established(&cluster, 1).len() == 12);
    // The messages of the handover pass, but the inventory does not.
    drop_packets(&cluster.nodes[0], "output", "tcp sport 694 meta length > 400");
    let stop = Instant::now();
    cluster.directors[0].signal(Signal::SIGTERM);
    cluster.until_owner(1);
    let closed = format!("{VIP}:9").parse().unwrap();
    until("the next owner sends resets", || {
        let result = cluster.client.enter(|| TcpStream::connect_timeout(&closed, Duration::from_millis(200)));
        result.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    });
    assert!(stop.elapsed() > Duration::from_millis(4500), "{:?}", stop.elapsed());
    assert!(cluster.has_event(1, "sync_failed", "could not compare"));
}

pub(super) const VIP6: &str = "fd00:71::205";

/// A UDP service with persistence, one over IPv6, one with a firewall mark and persistence, and one for SCTP.
const OTHER_SERVICES: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24", "fd00:71::205/64"]
interface = "eth0"
prefer = { litsha21 = 200 }

[[service]]
name = "udp"
address = "192.168.71.205"
port = 53
protocol = "udp"
scheduler = "rr"
persistent = "300s"
forward = "nat"
realservers = ["192.168.71.220", "192.168.71.221"]
monitor = "none"

[[service]]
name = "ipv6"
address = "fd00:71::205"
port = 1080
scheduler = "rr"
forward = "nat"
realservers = ["fd00:71::220", "fd00:71::221"]
monitor = "none"

[[service]]
name = "mark"
fwmark = 1
scheduler = "rr"
persistent = "300s"
forward = "dr"
realservers = ["192.168.71.222", "192.168.71.223"]
monitor = "none"

[[service]]
name = "sctp"
address = "192.168.71.205"
port = 1081
protocol = "sctp"
scheduler = "rr"
forward = "dr"
realservers = ["192.168.71.222", "192.168.71.223"]
monitor = "none"
"#;

#[test]
fn udp_sctp_ipv6_persistence_and_firewall_marks_survive_moves() {
    raise_file_limit();
    let mut cluster = ThreeDirectors::new();
    let mut servers = Vec::new();
    let mut responders = Vec::new();
    for (number, node) in (220..).zip(&cluster.realservers[..2]) {
        node.add_address("eth0", &format!("fd00:71::{number}/64"));
        drop(node.clone().gateway(VIP6));
        servers.push(Responder::start(node, [format!("[fd00:71::{number}]:1080")]));
        responders.push(Responder::start(node, [format!("192.168.71.{number}:53")]));
    }
    for node in &cluster.realservers[2..4] {
        node.run(["ip", "route", "replace", "default", "via", "192.168.71.1"]);
        Forward::Dr.prepare(node, &[VIP]);
        responders.push(Responder::start(node, [format!("{VIP}:8000"), format!("{VIP}:8001")]));
        servers.push(Responder::for_streams(Protocol::SCTP, node, [format!("{VIP}:1081")]));
    }
    let mark = format!("ip daddr {VIP} tcp dport 8000-8001 meta mark set 1");
    let table =
        format!("table ip marks {{ chain c {{ type filter hook prerouting priority mangle; {mark}; }}; }}");
    for node in &cluster.nodes {
        node.run(["nft", &table]);
    }
    cluster.start_with(&format!("{CLUSTER}{OTHER_SERVICES}"));
    cluster.until_owner(0);
    until("the realservers answer", || cluster.client.request(&format!("{VIP}:8000")).is_ok());

    let ipv6 = Load::connections(&cluster.client, &format!("[{VIP6}]:1080"), COUNT);
    let sctp = Client { transport: Transport::Sctp, ..Client::new(&cluster.client, &format!("{VIP}:1081")) };
    let sctp = Load::new(sctp).with_mixed_sessions(20);
    let datagrams: Vec<_> = (0..50).map(|_| cluster.client.datagrams_to(&format!("{VIP}:53"))).collect();
    let names: Vec<String> = datagrams.iter().map(|socket| socket.request().unwrap()).collect();
    let marked = || [8000, 8001].map(|port| cluster.client.request(&format!("{VIP}:{port}")).unwrap());
    let mut kept: Vec<_> = (0..50).map(|_| cluster.client.connect(&format!("{VIP}:8000")).unwrap()).collect();
    let name = marked();
    let mut assert_unchanged = |what: &str| {
        ipv6.assert_alive(what);
        sctp.assert_alive(what);
        let now: Vec<String> = datagrams.iter().map(|socket| socket.request().unwrap()).collect();
        assert_eq!(now, names, "UDP after {what}");
        let is_kept = |connection: &mut Connection| connection.request().unwrap() == connection.realserver;
        assert!(kept.iter_mut().all(is_kept), "firewall mark after {what}");
        assert_eq!(marked(), name, "persistence after {what}");
        let fresh = cluster.client.datagrams_to(&format!("{VIP}:53"));
        assert_eq!(fresh.request().unwrap(), names[0], "persistence of UDP after {what}");
    };
    // A second realserver would be next without persistence.
    assert!(names.iter().all(|name| *name == names[0]), "{names:?}");
    throughout(IDLE, "the first director owns the VIP", || cluster.has_vip(0));
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    cluster.until_owner(1);
    assert_unchanged("a move");
    cluster.cut_off(1);
    cluster.until_owner(0);
    assert_unchanged("a cut cable");
}

const ONLY_IPV6: &str = r#"
[[vip]]
name = "web"
addresses = ["fd00:71::205/64"]
interface = "eth0"
prefer = { litsha21 = 200 }

[[service]]
name = "ipv6"
vip = "web"
port = 1080
scheduler = "rr"
forward = "nat"
realservers = ["fd00:71::220"]
monitor = "none"
"#;

/// Starts a cluster whose only service is port 1080 of [`VIP6`]. Returns the realserver's program.
pub(super) fn start_with_only_ipv6(cluster: &mut ThreeDirectors) -> Responder {
    let realserver = &cluster.realservers[0];
    realserver.add_address("eth0", "fd00:71::220/64");
    drop(realserver.clone().gateway(VIP6));
    let server = Responder::start(realserver, ["[fd00:71::220]:1080".to_owned()]);
    cluster.start_with(&format!("{CLUSTER}{ONLY_IPV6}"));
    until("the first director owns the VIP", || cluster.has_address(0, VIP6));
    until_complete(cluster, 1);
    server
}

#[test]
fn new_connections_survive_moves_with_only_ipv6_services() {
    // Common on directors that are also realservers. IPVS would ignore all packets.
    const BACKUP_ONLY: &str = "ipv4/vs/backup_only";
    let mut cluster = ThreeDirectors::new();
    for node in &cluster.nodes {
        node.set_sysctl(BACKUP_ONLY, "1");
    }
    let _server = start_with_only_ipv6(&mut cluster);
    // The kernel sends them in pairs, and the last one only after two seconds or if it has to.
    let connections = Load::connections(&cluster.client, &format!("[{VIP6}]:1080"), 3);
    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("; 3 of 3 connections survived"), "{output:?}");
    connections.assert_alive("a move");

    cluster.run(2, ["release"]);
    assert_eq!(cluster.nodes[2].namespace().sysctl(BACKUP_ONLY).as_deref(), Some("1"));
}

const SOURCE_NAT: &str = r#"
[[service]]
name = "source-nat"
vip = "web"
port = 1080
scheduler = "rr"
forward = "nat"
source_nat = true
realservers = ["192.168.71.220", "192.168.71.221"]
monitor = "none"
"#;

#[test]
fn connections_with_source_nat_survive_planned_moves() {
    raise_file_limit();
    let mut cluster = ThreeDirectors::new();
    let servers = cluster.realservers[..2].iter();
    let _servers: Vec<_> = servers.map(|node| Responder::start(node, ["0.0.0.0:1080".to_owned()])).collect();
    cluster.start_with(&(config(CLUSTER, VIPS) + SOURCE_NAT));
    cluster.until_settled();
    // Both clients use the same ports, so many connections get another one.
    let clients = [&cluster.client, &cluster.station];
    let connections = clients.map(|client| {
        client.set_sysctl("ipv4/ip_local_port_range", "40000 40249");
        Load::connections(client, &format!("{VIP}:1080"), COUNT)
    });
    for (owner, what) in [(1, "a move"), (0, "the return")] {
        cluster.run(2, ["vip", "move", "web", NAMES[owner]]);
        cluster.until_owner(owner);
        for connections in &connections {
            connections.assert_alive(what);
        }
    }
}

/// A busy service has far more closed connections than open ones, and the handover must not wait for their transfer.
#[test]
fn closed_connections_with_source_nat_harm_no_open_connection_in_a_slow_move() {
    let cluster = move_source_nat_slowly(LVSD.as_ref());
    assert!(!cluster.has_event(0, "sync_failed", "not confirmed in time"));
}

/// Moves open and many closed connections over a slow link. The program of the `witness` decides the format level.
pub(super) fn move_source_nat_slowly(witness: &Path) -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let _servers =
        [0, 1].map(|index| Responder::start(&cluster.realservers[index], ["0.0.0.0:1080".to_owned()]));
    // The transfer takes the link that becomes slow. Heartbeats also have the other link.
    drop_packets(&cluster.nodes[0], "input", "iifname eth0 tcp dport 694");
    cluster.prepare(NAMES.len(), &(with_witness() + VIPS + SOURCE_NAT));
    cluster.directors[2].install(witness);
    cluster.launch();
    cluster.until_settled();
    cluster.client.set_sysctl("ipv4/ip_local_port_range", "20000 20999");
    drop(cluster.client.requests(&format!("{VIP}:1080"), 400));
    let open = |client: &Node, ports| {
        client.set_sysctl("ipv4/ip_local_port_range", ports);
        Load::connections(client, &format!("{VIP}:1080"), 10)
    };
    // Both clients use the same ports, so the next owner cannot guess the translations.
    let mut before = [&cluster.client, &cluster.station].map(|client| open(client, "40000 40009"));
    cluster.nodes[0].run("tc qdisc add dev eth1 root netem rate 400kbit".split(' '));
    let after = thread::scope(|scope| {
        let command = scope.spawn(|| cluster.run(0, ["vip", "move", "web", NAMES[1]]));
        until("the next owner has the VIP", || cluster.has_event(1, "vip_acquired", ""));
        for connections in &mut before {
            connections.assert_alive("the takeover");
        }
        let reusing_ports = open(&cluster.station, "20000 20999");
        command.join().unwrap();
        reusing_ports
    });
    until("the transfer has ended", || cluster.has_event(1, "connections_moved", ""));
    after.assert_alive("the transfer");
    cluster
}

/// After a handover that timed out, the flows arrive while the next owner forwards. A packet that finds no entry ends its connection.
#[test]
fn a_late_transfer_keeps_the_conntrack_entries_that_are_in_use() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_first(1, &(VIPS.replace("prefer", "#") + &SOURCE_NAT.replace("1080", "80")));
    let (node, server) = (&cluster.nodes[0], format!("{VIP}:80"));
    node.set_sysctl("netfilter/nf_conntrack_acct", "1");
    until("the service answers", || cluster.client.request(&server).is_ok());
    let mut connection = cluster.client.connect_from("192.168.4.100:20000", &server).unwrap();
    let table = node.enter(|| {
        let flows = transfer::list(&[VIP, "192.168.71.21"].map(|it| it.parse().unwrap()).into()).unwrap();
        assert!(flows.iter().any(|it| it.client.port() == 20000), "{flows:?}");
        transfer::add(&flows).unwrap();
        std::fs::read_to_string("/proc/thread-self/net/nf_conntrack").unwrap()
    });
    let entry = table.lines().find(|it| it.contains("sport=20000")).expect(&table);
    assert!(!entry.contains("packets=0"), "the entry was created again: {entry}");
    connection.request().unwrap();
}

#[test]
fn a_client_with_source_nat_can_use_its_port_again_after_a_move() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{VIPS}{}", SOURCE_NAT.replace("1080", "80")));
    cluster.until_settled();
    let request = || drop(cluster.client.connect_from("192.168.4.100:40000", &format!("{VIP}:80")).unwrap());
    request();
    for owner in [1, 0] {
        cluster.run(2, ["vip", "move", "web", NAMES[owner]]);
        cluster.until_owner(owner);
    }
    let repeated_syns = || cluster.client.run(["nstat", "-asz", "TcpExtTCPSynRetrans"]);
    cluster.client.request(&format!("{VIP}:80")).unwrap();
    let before = repeated_syns();
    request();
    assert_eq!(repeated_syns(), before);
}

#[test]
fn no_request_fails_while_a_vip_moves_many_times() {
    raise_file_limit();
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let load = Load::at_rate(&cluster.client, &format!("{VIP}:80"), 100);
    let (moves, begin) = (repetitions(20, 50), Instant::now());
    for number in 0..moves {
        let to = 1 - number % 2;
        cluster.run(2, ["vip", "move", "web", NAMES[to]]);
        cluster.until_owner(to);
    }
    let (results, elapsed) = (load.stop(), begin.elapsed());
    println!(
        "{} answers during {moves} moves in {elapsed:?}; failures: {:?}",
        results.answered(),
        results.failed()
    );
    results.assert_no_failures();
}

/// While the kernel synchronises connections, it refuses this realserver.
const OTHER_FAMILY: &str = r#"
[[service]]
name = "mixed"
vip = "web"
port = 1080
forward = "tun"
realservers = ["fd00:71::220"]
monitor = "none"
"#;

#[test]
fn the_synchronisation_ends_when_the_kernel_could_not_have_all_services() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let [plain, mixed] = ["", OTHER_FAMILY].map(|service| config(CLUSTER, VIPS) + service);
    let is_synchronised = |cluster: &ThreeDirectors| {
        cluster.nodes[1].run(["ip", "-brief", "link", "show", "type", "dummy"]).contains("lvsd-sync")
    };
    assert!(is_synchronised(&cluster));
    let reload = |cluster: &ThreeDirectors, file| {
        let output = cluster.directors[1].reload(file);
        assert!(output.status.success(), "{output:?}");
    };
    reload(&cluster, &mixed);
    assert!(!is_synchronised(&cluster));
    reload(&cluster, &plain);
    until("the connections are synchronised again", || is_synchronised(&cluster));

    cluster.stop(1, Signal::SIGTERM);
    assert!(is_synchronised(&cluster), "the kernel continues");
    cluster.directors[1].write(&mixed);
    cluster.start_again(1);
    assert!(!is_synchronised(&cluster));

    reload(&cluster, &plain);
    until("the connections are synchronised again", || is_synchronised(&cluster));
    let output = cluster.directors[1].lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    assert!(!is_synchronised(&cluster));
}

/// Refuses the connections by which directors synchronise theirs, and requests none, like version 0.1.
const REFUSE_SYNC: &str = "add table inet lab; add chain inet lab refuse { type filter hook input priority 0; }; \
                           add rule inet lab refuse tcp dport 694 reject with tcp reset; \
                           add chain inet lab silent { type filter hook output priority 0; }; \
                           add rule inet lab silent tcp dport 694 reject with tcp reset";

#[test]
fn a_vip_moves_although_its_connections_cannot_be_synchronised() {
    let mut synced = SyncedCluster::new();
    // As with version 0.1, nobody listens.
    synced.cluster.nodes[1].run(["nft", REFUSE_SYNC]);
    synced.cluster.start_with(&SyncedCluster::config());
    // The second director waits 60 s for the connections, and is not ready before.
    until("the first director serves clients", || {
        let services = synced.cluster.status(0).services;
        synced.cluster.has_vip(0) && services.iter().all(|service| service.state == ServiceState::Up)
    });
    let _connections = Load::connections(&synced.cluster.client, &format!("{VIP}:1080"), 10);
    until("the first director has counted the connections", || {
        let nodes = synced.cluster.status(0).cluster.map_or_default(|cluster| cluster.nodes);
        nodes.iter().filter_map(|node| node.sync.as_ref()).any(|sync| sync.sent.connections_total == 10)
    });
    let output = synced.cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("; 0 of 10 connections are known to have survived"), "{output:?}");
    synced.cluster.until_owner(1);
    let problems = synced.cluster.status(0).problems;
    let is_explained = |problem: &Finding| {
        problem.object.to_string() == "node litsha22"
            && problem.what.contains("the node refuses TCP port 694")
    };
    assert!(problems.iter().any(is_explained), "{problems:?}");

    // The next owner has all connections, but does not answer any more.
    until("the connections are synchronised", || {
        synced.cluster.has_event(
            2,
            "sync_complete",
            "connection sync is complete: this director has copies of all connections of the node",
        )
    });
    synced.cluster.run(0, ["vip", "move", "web", NAMES[0]]);
    synced.cluster.until_owner(0);
    drop_packets(&synced.cluster.nodes[2], "output", "tcp sport 694");
    drop_packets(&synced.cluster.nodes[2], "output", "tcp dport 694");
    until("the connections are not synchronised any more", || {
        synced.cluster.has_event(2, "sync_failed", "the node was silent")
    });
    let output = synced.cluster.directors[0].lvsd(["vip", "move", "web", NAMES[2]]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("; 0 of 10 connections are known to have survived"),
        "the move must not wait: {output:?}"
    );
    synced.cluster.until_owner(2);
}

#[test]
fn links_that_lose_large_packets_do_not_prevent_the_synchronisation() {
    let mut synced = SyncedCluster::new();
    for interface in ["eth0", "eth1"] {
        // Otherwise, the filter would see several packets as one.
        synced.cluster.nodes[0].run(["ip", "link", "set", interface, "gso_max_segs", "1"]);
    }
    synced.cluster.start_with(&SyncedCluster::config());
    synced.cluster.until_settled();
    let _connections = synced.open();
    for lost in ["meta length > 1400", "oifname eth1 meta length > 500"] {
        drop_packets(&synced.cluster.nodes[0], "output", &format!("tcp sport 694 {lost}"));
        synced.cluster.stop(1, Signal::SIGTERM);
        synced.cluster.start_again(1);
        until_complete(&synced.cluster, 1);
    }
}

/// Messages with a connection of this client must not reach any kernel.
const FORGED: &str = "TCP C6336401 1000 C0A847CD 0438 C0A847DC 0438 ESTABLISHED 900";

#[test]
fn forged_messages_never_reach_the_kernel() {
    let mut synced = SyncedCluster::new();
    synced.cluster.start_with(&SyncedCluster::config());
    synced.cluster.until_settled();
    let mut records = Vec::new();
    let entry = ConnectionEntry::parse(FORGED).unwrap();
    assert!(entry.append_record(ipvs::Forward::Masquerade, 0, &mut records));
    let message = messages(1, ipvs::sync::records(&records).map(Result::unwrap)).remove(0);
    let targets = ["224.0.0.81", "192.168.71.21", "192.168.71.22", "192.168.68.201", "169.254.7.1"];
    synced.cluster.station.enter(|| {
        for own in ["192.168.71.99", "192.168.68.99"] {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
            socket.bind(&SocketAddr::new(own.parse().unwrap(), 0).into()).unwrap();
            socket.set_multicast_if_v4(&own.parse().unwrap()).unwrap();
            for target in targets {
                for bytes in [&message[..], &message[..20], &[0xff; 64]] {
                    let _ = socket.send_to(bytes, &SocketAddr::new(target.parse().unwrap(), 8848).into());
                }
            }
        }
    });
    // Another host has the address of a director that is stopped, but not its key.
    synced.cluster.stop(2, Signal::SIGTERM);
    let [sender, receiver] = [2, 0].map(|node| NodeId::new(node).unwrap());
    let keys = KeyRing::parse("auth 1\n1 sha256 another secret of the same length").unwrap();
    let greeting = Greeting::new("web", sender, receiver, &keys, [7; 16]);
    synced.cluster.nodes[2].enter(|| {
        for body in [vec![0], [&[1], &records[..]].concat()] {
            let mut stream = TcpStream::connect("192.168.71.21:694").unwrap();
            stream.write_all(&greeting.encode()).unwrap();
            let mut answer = [0; GREETING_BYTES];
            stream.read_exact(&mut answer).unwrap();
            let (mut sealer, _) = greeting.begin(&Greeting::parse(&answer).unwrap(), &keys).unwrap();
            stream.write_all(&sealer.seal(&body)).unwrap();
            assert_eq!(
                stream.read(&mut answer).unwrap_or_default(),
                0,
                "the director must close the connection"
            );
        }
    });
    // These connections arrive, after everything that was sent before.
    let _connections = Load::connections(&synced.cluster.client, &format!("{VIP}:1080"), 10);
    let table = |index: usize| synced.cluster.nodes[index].run(["cat", "/proc/net/ip_vs_conn"]);
    until("the real connections are synchronised", || table(1).matches("ESTABLISHED").count() >= 10);
    for index in 0..2 {
        assert!(!table(index).contains("C6336401"), "{}", table(index));
    }
}
