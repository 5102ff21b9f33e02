//! No client waits for a realserver that is dead or gone, and the clients of others notice nothing.

use std::fs;
use std::io::ErrorKind;
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use harness::client::{Connection, Datagrams};
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver, endpoint};
use harness::responder::Responder;
use harness::three_directors::{self, CLUSTER, ThreeDirectors, VIPS, drop_packets};
use harness::topology::{Topology, VIP, VIP6, config};
use harness::wait::{TIMEOUT, throughout, until};
use jiff::{SignedDuration, Timestamp};

use crate::cluster::sync::raise_file_limit;

const SERVER: &str = "192.168.71.205:80";
/// The connections to other realservers, for each address family.
const OTHERS: usize = 250;
pub(crate) const FAST: &str = "interval = '500ms', timeout = '1s', rise = 1, fall = 2";

pub(crate) fn service(name: &str, keys: &str, realservers: &[String]) -> String {
    format!("[[service]]\nname = '{name}'\n{keys}\nrealservers = [{}]\n", realservers.join(", "))
}

/// Returns the first of many that is at this realserver.
fn find<T>(name: &str, mut open: impl FnMut(u8) -> (T, String)) -> T {
    (0..40).map(&mut open).find(|(_, realserver)| realserver == name).expect("the realserver gets clients").0
}

pub(crate) fn connection_to(client: &Node, server: &str, name: &str) -> Connection {
    find(name, |_| {
        let connection = client.connect(server).unwrap();
        let realserver = connection.realserver.clone();
        (connection, realserver)
    })
}

pub(crate) fn flow_to(client: &Node, server: &str, name: &str) -> Datagrams {
    find(name, |_| {
        let flow = client.datagrams_to(server);
        let realserver = flow.request().unwrap();
        (flow, realserver)
    })
}

/// A client that waits for an answer. Returns when it got a reset.
pub(crate) fn time_of_reset(mut connection: Connection) -> JoinHandle<Timestamp> {
    thread::spawn(move || {
        assert_eq!(
            connection.wait_for_end(TIMEOUT).map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
        Timestamp::now()
    })
}

/// A client that keeps its port. Returns when another realserver answered.
pub(crate) fn time_of_move(flow: Datagrams, from: &'static str) -> JoinHandle<Timestamp> {
    flow.set_timeout(Duration::from_millis(100));
    thread::spawn(move || {
        let limit = Timestamp::now() + TIMEOUT;
        while !flow.request().is_ok_and(|realserver| realserver != from) {
            assert!(Timestamp::now() < limit, "the flow stays at {from}");
            sleep(Duration::from_millis(50));
        }
        Timestamp::now()
    })
}

pub(crate) fn times(director: &Director, kind: &str, object: &str) -> Vec<Timestamp> {
    let events = director.events().into_iter();
    events.filter(|event| event.kind == kind && event.object.starts_with(object)).map(|it| it.at).collect()
}

pub(crate) fn until_up(director: &Director, count: usize) {
    until("the realservers are up", || times(director, "realserver_up", "").len() >= count);
}

#[test]
fn a_machine_is_switched_off_with_nat() {
    a_machine_is_switched_off(Forward::Nat);
}

#[test]
fn a_machine_is_switched_off_with_direct_routing() {
    a_machine_is_switched_off(Forward::Dr);
}

#[test]
fn a_machine_is_switched_off_with_a_tunnel() {
    a_machine_is_switched_off(Forward::Ipip);
}

/// Services of both families with `mh`, persistence and UDP, and monitors with the default intervals.
fn services(realservers: &[Realserver]) -> String {
    let kinds = [
        ("mh", "port = 80\nscheduler = 'mh'\nflags = ['mh-port']\nmonitor = 'tcp'"),
        ("persistent", "port = 443\nscheduler = 'rr'\npersistent = '10m'\nmonitor = 'tcp'"),
        ("udp", "port = 80\nprotocol = 'udp'\nscheduler = 'rr'\nmonitor = { type = 'udp', contains = 'rs' }"),
    ];
    let families = [("web", Realserver::toml as fn(&Realserver) -> String), ("web6", Realserver::toml6)];
    let services = families.into_iter().flat_map(|(vip, toml)| {
        let realservers: Vec<_> = realservers.iter().map(toml).collect();
        kinds.map(|(kind, keys)| {
            service(&format!("{kind}-{vip}"), &format!("vip = '{vip}'\n{keys}"), &realservers)
        })
    });
    services.collect()
}

/// `rs2` dies while `rs1` is added, before which `mh` needs all others deleted.
fn a_machine_is_switched_off(forward: Forward) {
    raise_file_limit();
    let topology = Topology::new();
    let realservers: [Realserver; 5] = topology.realservers(forward);
    for Realserver { node, address6, .. } in realservers.iter().filter(|_| matches!(forward, Forward::Ipip)) {
        node.run(["ip", "link", "add", "tunl6", "up", "type", "ip6tnl", "mode", "ip6ip6", "local", address6]);
    }
    // Older runbooks recommend this.
    topology.director.run(["ipvsadm", "--list"]);
    topology.director.set_sysctl("ipv4/vs/expire_nodest_conn", "1");
    let director = topology.start_director(&services(&realservers[1..]));
    until_up(&director, 6 * 4);

    let client = &topology.client;
    let (mut others, mut victims, mut persistent) = (Vec::new(), Vec::new(), Vec::new());
    for (name, vip, network, length) in [("web", VIP, "192.168.4.", 24), ("web6", VIP6, "fd00:4::", 64)] {
        let [web, secure] = [80, 443].map(|port| endpoint(vip, port));
        let connections = std::iter::repeat_with(|| client.connect(&web).unwrap());
        others.extend(connections.filter(|connection| connection.realserver != "rs2").take(OTHERS));
        victims.push((format!("mh-{name}"), time_of_reset(connection_to(client, &web, "rs2"))));
        victims.push((format!("udp-{name}"), time_of_move(flow_to(client, &web, "rs2"), "rs2")));
        for number in 10..14 {
            let address = format!("{network}{number}");
            client.add_address("eth0", &format!("{address}/{length}"));
            let from = endpoint(&address, 0);
            let connection = client.connect_from(&from, &secure).unwrap();
            persistent.push((from, secure.clone(), connection.realserver.clone()));
            match connection.realserver.as_str() {
                "rs2" => victims.push((format!("persistent-{name}"), time_of_reset(connection))),
                _ => others.push(connection),
            }
        }
    }
    assert_eq!(victims.len(), 6);

    realservers[1].node.eth(0).cut();
    until("connections have ended", || !times(&director, "connections_expired", "").is_empty());
    director.write(&config(&services(&realservers)));
    director.request_reload();
    for (service, victim) in victims {
        let helped = victim.join().unwrap();
        let wait = helped.duration_since(times(&director, "realserver_down", &format!("{service}/rs2"))[0]);
        println!("{service}: {wait:#} after the event");
        assert!(wait < SignedDuration::from_secs(1), "{service}: {wait:#}");
    }
    until_up(&director, 6 * 5);

    let lost = others.iter_mut().filter_map(|connection| connection.request().err()).count();
    assert_eq!(lost, 0, "{lost} connections to other realservers were lost");
    let entries = topology.director.run(["ipvsadm", "-L", "-c", "-n"]);
    let of_clients = entries.lines().filter(|entry| entry.contains(" 192.168.4."));
    let left: Vec<_> = of_clients.filter(|entry| entry.contains(&realservers[1].address)).collect();
    assert!(left.is_empty(), "not even a template is left: {left:?}");
    for (from, server, before) in persistent {
        let now = client.connect_from(&from, &server).unwrap().realserver;
        assert_eq!(now == before, before != "rs2", "{from}: {before}, then {now}");
    }
    assert_eq!(times(&director, "drift_repaired", ""), []);
}

#[test]
fn a_realserver_that_may_return_keeps_its_connections_for_a_time() {
    let topology = Topology::new();
    let realservers: [Realserver; 4] = topology.realservers(Forward::Nat);
    let healthy = ["rs1", "rs2"].map(|name| topology.director.directory().join(name));
    for file in &healthy {
        fs::write(file, "").unwrap();
    }
    let mut entries = realservers.each_ref().map(Realserver::toml);
    for (entry, file) in entries.iter_mut().zip(&healthy) {
        let command = format!("command = ['/usr/bin/test', '-e', '{}'], append_host = false", file.display());
        *entry = entry.replace(
            " }",
            &format!(", monitor = {{ type = 'exec', {command}, user = 'root', rise = 1, fall = 1 }} }}"),
        );
    }
    let keys = format!("vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = {{ type = 'tcp', {FAST} }}");
    let director = topology.start_director(&service("web", &keys, &entries));
    until_up(&director, 4);
    let [stays_down, mut returns, switched_off] =
        ["rs1", "rs2", "rs3"].map(|name| connection_to(&topology.client, SERVER, name));
    let stays_down = time_of_reset(stays_down);

    for file in &healthy {
        fs::remove_file(file).unwrap();
    }
    until("two checks fail", || times(&director, "realserver_down", "").len() == 2);
    realservers[2].node.eth(0).cut();
    time_of_reset(switched_off).join().unwrap();
    fs::write(&healthy[1], "").unwrap();
    until_up(&director, 5);
    assert_eq!(returns.request().unwrap(), "rs2");
    let kept = stays_down.join().unwrap().duration_since(times(&director, "realserver_down", "web/rs1")[0]);
    assert!(kept > SignedDuration::from_secs(29), "{kept:#}");
    assert_eq!(returns.request().unwrap(), "rs2");
}

#[test]
fn a_quiesced_realserver_keeps_its_connections_until_it_is_silent_for_long() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let [first, _second] =
        realservers.each_ref().map(|it| Responder::start(&it.node, [endpoint(&it.address, 81)]));
    let keys = format!(
        "vip = 'web'\nport = 80\nscheduler = 'mh'\nflags = ['mh-port', 'mh-fallback']\non_failure = 'quiesce'\n\
         expire_quiesced_after = '10s'\nmonitor = {{ type = 'tcp', port = 81, {FAST} }}"
    );
    let director =
        topology.start_director(&service("web", &keys, &realservers.each_ref().map(Realserver::toml)));
    until_up(&director, 2);
    let [mut quiesced, mut other] = ["rs1", "rs2"].map(|name| connection_to(&topology.client, SERVER, name));

    drop(first);
    until("it is down", || !times(&director, "realserver_down", "").is_empty());
    drop_packets(&realservers[0].node, "input", "tcp flags syn");
    throughout(Duration::from_secs(3), "its connection continues", || quiesced.request().is_ok());
    time_of_reset(quiesced).join().unwrap();
    assert_eq!(other.request().unwrap(), "rs2");
    until("it is quiesced again", || {
        topology.director.run(["ipvsadm", "-S", "-n"]).contains("71.101:80 -g -w 0")
    });
}

#[test]
fn connections_end_after_a_drain_and_when_a_realserver_is_disabled() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let entries = realservers.each_ref().map(Realserver::toml);
    let services = |entries: &[String]| {
        let keys = "vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = 'none'\ndrain_timeout = '3s'";
        service("tcp", keys, entries) + &service("udp", &format!("{keys}\nprotocol = 'udp'"), entries)
    };
    let director = topology.start_director(&services(&entries));
    let [mut deleted, disabled, mut other] =
        ["rs1", "rs2", "rs3"].map(|name| connection_to(&topology.client, SERVER, name));
    let flow = flow_to(&topology.client, SERVER, "rs1");

    assert!(director.lvsd(["realserver", "disable", "tcp", "rs2"]).status.success());
    time_of_reset(disabled).join().unwrap();
    director.write(&config(&services(&entries[1..])));
    director.request_reload();
    assert_eq!([deleted.request().unwrap(), flow.request().unwrap()], ["rs1"; 2]);
    let moved = time_of_move(flow, "rs1");
    time_of_reset(deleted).join().unwrap();
    moved.join().unwrap();
    assert_eq!(other.request().unwrap(), "rs3");
}

#[test]
fn a_failure_at_the_health_port_ends_connections_only_if_the_service_port_fails_too() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let entries = realservers.each_ref().map(Realserver::toml);
    let start = || realservers.each_ref().map(|it| Responder::start(&it.node, [endpoint(&it.address, 81)]));
    let health_ports = start();
    let keys = |port, checked| {
        format!("vip = 'web'\nport = {port}\nmonitor = {{ type = 'tcp', port = {checked}, {FAST} }}")
    };
    let services =
        service("web", &keys(80, 81), &entries[..2]) + &service("other", &keys(443, 443), &entries[2..]);
    let director = topology.start_director(&services);
    until_up(&director, 3);
    let [mut alive, dead] = ["rs1", "rs2"].map(|name| connection_to(&topology.client, SERVER, name));

    drop(health_ports);
    until("both are down", || times(&director, "realserver_down", "").len() == 2);
    throughout(Duration::from_secs(7), "nothing ends", || {
        times(&director, "connections_expired", "").is_empty()
    });
    realservers[1].node.eth(0).cut();
    time_of_reset(dead).join().unwrap();
    let _health_ports = start();
    until_up(&director, 4);
    assert_eq!(alive.request().unwrap(), "rs1");
}

#[test]
fn the_clients_of_the_only_realserver_move_to_the_fallback() {
    let topology = Topology::new();
    let [active, passive] = topology.realservers(Forward::Dr);
    let services = ["tcp", "udp"].map(|protocol| {
        let keys = format!("vip = 'web'\nport = 80\nprotocol = '{protocol}'\nforward = 'dr'\nmonitor = {{ type = 'tcp', {FAST} }}");
        service(protocol, &format!("{keys}\nfallback = '{}'", passive.address), &[active.toml()])
    });
    let director = topology.start_director(&services.concat());
    until_up(&director, 2);
    let (connection, flow) =
        (connection_to(&topology.client, SERVER, "rs1"), flow_to(&topology.client, SERVER, "rs1"));
    active.node.eth(0).cut();
    time_of_reset(connection).join().unwrap();
    time_of_move(flow, "rs1").join().unwrap();
}

#[test]
fn persistent_clients_leave_a_deleted_realserver_that_is_switched_off() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let keys = format!("vip = 'web'\nport = 80\npersistent = '5m'\nmonitor = {{ type = 'http', {FAST} }}");
    let director = topology.start_director(&service("web", &keys, &[realservers[0].toml()]));
    until_up(&director, 1);
    assert_eq!(topology.client.request(SERVER).unwrap(), "rs1");
    director.write(&config(&service("web", &keys, &[realservers[1].toml()])));
    director.request_reload();
    until_up(&director, 2);
    throughout(Duration::from_secs(2), "the client stays", || {
        topology.client.request(SERVER).unwrap() == "rs1"
    });

    realservers[0].node.eth(0).cut();
    until("the drain ends", || !times(&director, "drain_ended", "").is_empty());
    assert_eq!(topology.client.request(SERVER).unwrap(), "rs2");
}

/// A client answers at most one unexpected segment in 500 ms.
#[test]
fn a_client_gets_its_reset_shortly_after_another_service_has_lost_the_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let entries = realservers.each_ref().map(Realserver::toml);
    let keys = "vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = 'none'";
    let services =
        service("tcp", keys, &entries) + &service("udp", &format!("{keys}\nprotocol = 'udp'"), &entries);
    let director = topology.start_director(&services);
    let connection = connection_to(&topology.client, SERVER, "rs1");
    for service in ["udp", "tcp"] {
        director
            .request("POST", &format!("/v1/realserver?service={service}&realserver=rs1&override=disable"))
            .unwrap();
        sleep(Duration::from_millis(100));
    }
    time_of_reset(connection).join().unwrap();
}

/// With direct routing, IPVS sees only the FIN of the client.
#[test]
fn a_port_that_is_used_again_does_not_return_to_a_drained_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Dr);
    let keys = "vip = 'web'\nport = 80\nscheduler = 'rr'\nmonitor = 'none'";
    let director =
        topology.start_director(&service("web", keys, &realservers.each_ref().map(Realserver::toml)));
    topology.client.set_sysctl("ipv4/tcp_max_tw_buckets", "0");
    let request = || topology.client.connect_from("192.168.4.100:4000", SERVER).map(|it| it.realserver);

    let first = request().unwrap();
    assert!(director.lvsd(["realserver", "drain", "web", &first]).status.success());
    assert_ne!(request().unwrap(), first);
}

/// The next owner gives the realserver up first, and the owner still sends it copies of the flow.
#[test]
fn a_flow_does_not_return_to_a_dead_realserver_after_a_takeover() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(
        &three_directors::config(CLUSTER, VIPS).replace("port = 80", "port = 80\nprotocol = 'udp'"),
    );
    cluster.until_settled();
    let flow = flow_to(&cluster.client, SERVER, "rs1");
    let has_expired = |index| cluster.has_event(index, "connections_expired", "192.168.71.220");
    drop_packets(&cluster.nodes[1], "output", "ip daddr 192.168.71.220");
    until("the second director has given it up", || cluster.has_event(1, "realserver_down", ""));
    // Longer than `net.ipv4.vs.sync_refresh_period`.
    for _ in 0..12 {
        assert_eq!(flow.request().unwrap(), "rs1");
        sleep(Duration::from_secs(1));
    }
    cluster.realservers[0].eth(0).cut();
    until("the owner has given it up", || has_expired(0) && has_expired(1));
    let next = flow.request().unwrap();
    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    until("the flow continues", || flow.request().is_ok_and(|realserver| realserver == next));
}
