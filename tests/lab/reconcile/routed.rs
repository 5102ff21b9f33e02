//! Routed VIPs: routers distribute packets over directors that run BIRD or FRR.

mod cluster;
mod network;
mod outdated_checks;
mod routing_daemon;

use std::io;
use std::time::{Duration, Instant};

use harness::client::Client;
use harness::network::Node;
use harness::realserver::endpoint;
use harness::wait::until;
use lvsd::status::Service;
use nix::sys::signal::Signal;

use cluster::RoutedCluster;
use network::{RoutedNetwork, VIP, VIP6, start_routing, start_routing_in};
use routing_daemon::{Kind, RoutingDaemon};

/// The interface from which routing daemons advertise VIPs.
const INTERFACE: &str = "lvsd-vips";

#[test]
fn routers_follow_the_addresses_and_the_daemons_of_the_directors() {
    for router in [Kind::Bird, Kind::Frr] {
        let mut network = RoutedNetwork::new(3);
        network.start_routing(router, &[Kind::Bird, Kind::Frr, Kind::Bird]);
        for node in &network.directors {
            node.run(["ip", "link", "add", INTERFACE, "type", "dummy"]);
            node.run(["ip", "link", "set", INTERFACE, "up"]);
        }
        let set_lifetime = |index: usize, seconds: &str| {
            for vip in [VIP, VIP6] {
                let address =
                    ["address", "replace", vip, "dev", INTERFACE, "preferred_lft", "0", "valid_lft", seconds];
                network.directors[index].run(["ip"].into_iter().chain(address));
            }
        };
        (0..3).for_each(|index| set_lifetime(index, "600"));
        network.until_next_hops(3, "all directors advertise the VIPs");
        set_lifetime(0, "1");
        network.until_next_hops(2, "the addresses of one director have expired");
        set_lifetime(0, "600");
        network.until_next_hops(3, "they are back");
        for index in [0, 1] {
            network.routing[index].signal(Signal::SIGSTOP);
            network.until_next_hops(2, "BFD misses a frozen daemon");
            network.routing[index].signal(Signal::SIGCONT);
            network.until_next_hops(3, "the daemon continues");
        }
    }
}

#[test]
fn a_router_in_the_same_as_gets_the_routes() {
    let network = RoutedNetwork::new(2);
    let _router = RoutingDaemon::start(
        Kind::Frr,
        &network.router,
        &Kind::Frr.router_config().replace("65001", "65000"),
    );
    let _daemons = [(0, Kind::Bird), (1, Kind::Frr)].map(|(index, kind)| {
        let node = &network.directors[index];
        node.run(["ip", "link", "add", INTERFACE, "up", "type", "dummy"]);
        for vip in [VIP, VIP6] {
            node.run(["ip", "address", "add", vip, "dev", INTERFACE]);
        }
        start_routing_in("65000", node, kind)
    });
    network.until_next_hops(2, "both directors advertise the VIPs");
}

#[test]
fn planned_changes_affect_no_client() {
    let mut cluster = RoutedCluster::start(1, Kind::Bird, &[Kind::Bird, Kind::Frr]);
    let load = cluster.load();
    cluster.run(0, ["node", "standby"]);
    cluster.network.until_next_hops(2, "a director is in standby");
    load.assert_alive("standby");
    cluster.run(0, ["node", "online"]);
    cluster.until_advertised("it is online again");
    load.assert_alive("the return from standby");
    for index in [1, 2] {
        cluster.stop(index, Signal::SIGTERM);
        cluster.network.until_next_hops(2, "a director has stopped");
        load.assert_alive("an orderly stop");
        cluster.start_again(index);
        cluster.until_advertised("it runs again");
        load.assert_alive("a start");
    }
    cluster.stop_all(0..3);
    cluster.network.until_next_hops(3, "the kernel continues, since no other director does");
    cluster.start_all(0..3);
    cluster.until_advertised("all directors run again");
    load.assert_alive("a restart of all directors at the same time");
    load.assert_answered();
}

#[test]
fn no_director_sends_clients_to_a_drained_realserver() {
    let mut cluster = RoutedCluster::start(1, Kind::Bird, &[Kind::Bird]);
    let assert_drained = |cluster: &RoutedCluster| {
        let answers = cluster.network.client.requests(&endpoint(VIP, 80), 40);
        assert!(!answers.contains(&"rs1".to_owned()), "{answers:?}");
    };
    // This one misses the command.
    cluster.stop(2, Signal::SIGTERM);
    cluster.network.until_next_hops(2, "a director has stopped");
    until("the others have a majority", || cluster.directors[0].lvsd(["node", "online"]).status.success());
    let mut connections = (0..100).map(|_| cluster.network.client.connect(&endpoint(VIP, 80)).unwrap());
    let connection = connections.find(|it| it.realserver == "rs1").unwrap();
    // Only one of the two directors has the connection.
    for director in &cluster.directors[..2] {
        assert!(
            director
                .expect_exit(2, "realserver drain 10.0.1.101 --wait --timeout 1s")
                .contains("1 open connection")
        );
    }
    drop(connection);
    cluster.run(0, ["realserver", "drain", "10.0.1.101", "--wait", "--timeout=30s"]);
    assert_drained(&cluster);
    cluster.stop(0, Signal::SIGKILL);
    cluster.stop(1, Signal::SIGKILL);
    cluster.start_all(0..3);
    cluster.until_advertised("all directors run again");
    assert_drained(&cluster);
    let events = cluster.directors[2].events();
    let last = |kind| events.iter().rposition(|event| event.kind == kind).unwrap();
    assert!(last("override_changed") < last("vip_advertised"), "{events:?}");
}

#[test]
fn open_connections_survive_failures_of_directors() {
    let mut cluster = RoutedCluster::start(1, Kind::Frr, &[Kind::Frr, Kind::Bird, Kind::Bird]);
    let load = cluster.load();
    cluster.network.directors[0].eth(0).cut();
    cluster.network.until_next_hops(2, "BFD misses a director without a cable");
    load.assert_alive("a cut cable");
    // Otherwise, it would refuse clients after its return until the first checks pass.
    cluster.until_withdrawn(0);
    cluster.network.directors[0].eth(0).restore();
    cluster.until_advertised("the cable is back");
    load.assert_alive("the return of the cable");

    cluster.stop(1, Signal::SIGKILL);
    cluster.network.routing[1].signal(Signal::SIGKILL);
    cluster.network.until_next_hops(2, "lvsd and the routing daemon are dead");
    load.assert_alive("SIGKILL of both daemons");
    cluster.network.routing[1] = start_routing(&cluster.network.directors[1], Kind::Bird);
    cluster.start_again(1);
    cluster.until_advertised("both daemons run again");

    // The kernel continues alone, until the lifetimes of the addresses end.
    cluster.directors[0].signal(Signal::SIGSTOP);
    cluster.stop(2, Signal::SIGKILL);
    cluster.network.until_next_hops(3, "the kernel continues alone");
    load.assert_alive("a frozen lvsd and a dead one");
    cluster.network.until_next_hops(1, "the kernel withdraws the routes");
    load.assert_alive("the end of the lifetimes");
    cluster.directors[0].signal(Signal::SIGCONT);
    cluster.start_again(2);
    cluster.until_advertised("lvsd runs again");
    load.assert_alive("the return of lvsd");
    load.assert_answered();
}

#[test]
fn no_connection_is_lost_when_one_of_two_clusters_restarts() {
    let mut cluster = RoutedCluster::start(2, Kind::Bird, &[Kind::Bird, Kind::Bird, Kind::Frr, Kind::Bird]);
    let load = cluster.connect();
    cluster.stop_all(0..3);
    cluster.network.until_next_hops(3, "one cluster has stopped");
    load.assert_alive("the stop of a cluster");
    cluster.start_all(0..3);
    cluster.until_advertised("it runs again");
    load.assert_alive("the start of a cluster");
}

#[test]
fn clients_are_refused_quickly_while_no_realserver_answers() {
    const REQUESTS: usize = 30;
    let cluster = RoutedCluster::start(1, Kind::Bird, &[Kind::Bird]);
    // The number of requests that are answered, refused or lost, and the longest duration of one.
    let observe = |what: &str| {
        let (mut counts, mut longest) = ([0; 3], Duration::ZERO);
        for server in [VIP, VIP6].map(|vip| endpoint(vip, 80)).iter().cycle().take(REQUESTS) {
            let begin = Instant::now();
            let result = cluster.network.client.request(server);
            longest = longest.max(begin.elapsed());
            counts[match result {
                Ok(_) => 0,
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => 1,
                Err(_) => 2,
            }] += 1;
        }
        let [answered, refused, lost] = counts;
        println!("| {what} | {answered} | {refused} | {lost} | {longest:.1?} |");
        counts
    };
    let until_serving = |count: usize| {
        let serving = |service: &Service| {
            service.realservers.iter().filter(|realserver| realserver.effective_weight > 0).count()
        };
        let is_serving = |index: usize| {
            let services = cluster.status(index).services;
            let mut checked = services.iter().filter(|service| service.name.starts_with("http"));
            checked.all(|service| serving(service) == count)
        };
        until("all directors know which realservers answer", || (0..3).all(is_serving));
    };
    println!("| realservers | answered | refused | without answer | longest |\n|---|---|---|---|---|");
    until_serving(3);
    assert_eq!(observe("all answer"), [REQUESTS, 0, 0]);
    cluster.realservers[0].eth(0).cut();
    observe("one is disconnected");
    until_serving(2);
    assert_eq!(observe("the directors have noticed that"), [REQUESTS, 0, 0]);
    cluster.realservers[1..3].iter().for_each(|node| node.eth(0).cut());
    until_serving(0);
    assert_eq!(observe("all are disconnected"), [0, REQUESTS, 0]);
    cluster.network.until_next_hops(3, "a refusal is better than no answer");
    cluster.realservers[..3].iter().for_each(|node| node.eth(0).restore());
    until_serving(3);
    assert_eq!(observe("all are connected again"), [REQUESTS, 0, 0]);
}

#[test]
fn realservers_learn_the_path_mtu_through_any_director() {
    let cluster = RoutedCluster::start(1, Kind::Bird, &[Kind::Bird]);
    let client = cluster.network.distant_client();
    for server in [1080, 1081].into_iter().flat_map(|port| [VIP, VIP6].map(|vip| endpoint(vip, port))) {
        assert_eq!(large_answers(&cluster, &client, &server), 12, "{server}");
    }
}

/// Returns how many of twelve connections transfer a large answer over a link with a smaller MTU. The router there reports packets
/// that are too large to the VIP. All its reports reach the same director, but the connections do not.
fn large_answers(cluster: &RoutedCluster, client: &Node, server: &str) -> usize {
    let count = || {
        // Otherwise, a realserver would already know the MTU from an earlier connection.
        for node in &cluster.realservers {
            node.run(["ip", "route", "flush", "cache"]);
            node.run(["ip", "-6", "route", "flush", "cache"]);
        }
        let client = Client::new(client, server);
        (0..3).filter(|_| client.open().unwrap().request_large_answer().is_ok()).count()
    };
    (0..4).map(|_| count()).sum()
}
