//! A standalone director with a routed VIP. The router has a static route instead of a routing protocol.

use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, VIP6, service};
use harness::wait::until;
use nix::sys::signal::Signal;

const VIPS: [&str; 2] = [VIP, VIP6];
const SERVERS: [&str; 2] = ["192.168.71.205:80", "[fd00:71::205]:80"];
const SYSCTLS: [&str; 3] = ["sloppy_tcp", "sloppy_sctp", "schedule_icmp"];

fn topology() -> (Topology, [Realserver; 2]) {
    let topology = Topology::new();
    let realservers = topology.realservers(Forward::Dr);
    topology.router.run(["ip", "route", "add", VIP, "via", "192.168.71.21"]);
    topology.router.run(["ip", "route", "add", VIP6, "via", "fd00:71::21"]);
    (topology, realservers)
}

fn start(topology: &Topology, realservers: &[Realserver]) -> Director {
    let vip = format!("[[vip]]\nname = 'web'\nrouted = true\naddresses = {VIPS:?}\nwithdraw_delay = '1s'\n");
    let web = service(
        "vip = 'web'\nport = 80\non_failure = 'remove'",
        [realservers[0].toml(), realservers[1].toml6()],
    );
    let web = web.replace("\"none\"", "{ type = 'tcp', interval = '1s', timeout = '1s', fall = 2 }");
    Director::start(&topology.director, &format!("{vip}\n{web}"))
}

/// The number of addresses whose packets the director's kernel accepts.
fn accepted(node: &Node) -> usize {
    let routes = |family| node.run(["ip", family, "route", "show", "table", "local", "proto", "108"]);
    routes("-4").lines().count() + routes("-6").lines().count()
}

/// The number of addresses for which a routing daemon would advertise a route.
fn advertised(node: &Node) -> usize {
    VIPS.into_iter().filter(|vip| node.has_address("lvsd-vips", vip)).count()
}

#[test]
fn a_routed_vip_is_served_until_standby() {
    let (topology, realservers) = topology();
    let mut director = start(&topology, &realservers);
    let node = &topology.director;
    until("it is advertised", || advertised(node) == 2);
    assert_eq!(accepted(node), 2);
    let sysctls = || SYSCTLS.map(|name| node.run(["cat", &format!("/proc/sys/net/ipv4/vs/{name}")]));
    assert_eq!(sysctls(), ["1\n"; 3]);
    for server in SERVERS {
        topology.client.requests(server, 4);
    }

    director.lvsd(["node", "standby"]);
    assert_eq!(advertised(node), 0, "withdrawn at once");
    until("it accepts no more packets", || accepted(node) == 0);
    director.stop(Signal::SIGTERM);
    director.start_again();
    assert_eq!((advertised(node), accepted(node)), (0, 0), "standby survives a restart");
    assert_eq!(director.plan().status.code(), Some(0), "and changes no plan");

    director.lvsd(["node", "online"]);
    assert_eq!((advertised(node), accepted(node)), (2, 2));
    topology.client.requests(SERVERS[0], 2);

    director.lvsd(["release"]);
    assert_eq!((advertised(node), accepted(node)), (0, 0));
    assert!(!node.run(["ip", "link"]).contains("lvsd-vips"));
    assert_eq!(sysctls(), ["0\n"; 3]);
}

#[test]
fn the_kernel_withdraws_the_route_of_a_frozen_director() {
    let (topology, realservers) = topology();
    let mut director = start(&topology, &realservers);
    let node = &topology.director;
    until("it is advertised", || advertised(node) == 2);
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        director.stop(signal);
        assert_eq!((advertised(node), accepted(node)), (2, 2), "{signal}");
        topology.client.requests(SERVERS[0], 2);
        director.start_again();
        assert_eq!((advertised(node), accepted(node)), (2, 2), "after the restart, {signal}");
    }
    director.signal(Signal::SIGSTOP);
    until("the lifetimes end", || advertised(node) == 0);
    assert_eq!(accepted(node), 2, "routers may still send packets");
    topology.client.requests(SERVERS[0], 2);
    realservers[0].node.eth(0).cut();
    director.signal(Signal::SIGCONT);
    until("it is advertised again", || advertised(node) == 2);
    assert!(!node.run(["ipvsadm", "-Lnt", SERVERS[0]]).contains("Route"), "a realserver has died meanwhile");
}
