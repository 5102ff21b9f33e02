//! A VIP is where its network is.

use std::time::Duration;

use harness::modules::module_requests;
use harness::responder::Responder;
use harness::three_directors::{
    BOTH_WAYS, CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, drop_packets, with_witness,
};
use harness::wait::{throughout, until};
use lvsd::status::{RouteState, ServiceState};

use super::sync::established;

const SERVICE: &str = "192.168.71.205:80";
/// Longer than the detection of a silent network and `dampen` together.
const SETTLING: Duration = Duration::from_secs(6);

const HTTP: &str = "[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nforward = 'nat'\nscheduler = 'rr'\n\
                    realservers = ['192.168.71.220']\nmonitor = { type = 'tcp', interval = '1s', timeout = '1s', fall = 1 }\n";

/// Returns a cluster whose directors answer at the VIP themselves, as HAProxy does.
fn start(file: &str) -> (ThreeDirectors, Vec<Responder>) {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let servers =
        cluster.nodes.iter().map(|node| Responder::start(node, ["0.0.0.0:80".to_owned()])).collect();
    cluster.start_with(file);
    cluster.until_settled();
    (cluster, servers)
}

fn has_problem(cluster: &ThreeDirectors, index: usize, text: &str) -> bool {
    cluster.status(index).problems.iter().any(|problem| problem.what.contains(text))
}

#[test]
fn an_owner_that_loses_its_vlan_hands_the_vip_over() {
    let (cluster, _servers) = start(&(with_witness() + VIPS));
    assert_eq!(cluster.client.request(SERVICE).unwrap(), NAMES[0]);

    cluster.nodes[0].eth(0).loss(100);
    cluster.until_owner(1);
    until("the next owner answers", || cluster.client.request(SERVICE).is_ok_and(|name| name == NAMES[1]));
    until("the status names the cause", || has_problem(&cluster, 1, "would be cut off on litsha21"));
    let refusal = cluster.directors[1].expect_exit(1, "vip move web litsha21");
    assert!(refusal.contains("no host is known to answer"), "{refusal}");

    cluster.nodes[0].eth(0).restore();
    cluster.until_settled();
    assert_eq!(cluster.client.request(SERVICE).unwrap(), NAMES[0]);
}

/// Connections are synchronised over the first link, which is here the one that fails.
#[test]
fn a_handover_does_not_wait_for_a_link_in_the_lost_vlan() {
    let mut file = with_witness() + VIPS;
    for node in 1..=3 {
        let [heartbeat, service] = [format!("\"192.168.68.20{node}\""), format!("\"192.168.71.2{node}\"")];
        file = file.replace(&format!("{heartbeat}, {service}"), &format!("{service}, {heartbeat}"));
    }
    let (cluster, _servers) = start(&file);
    cluster.nodes[0].eth(0).loss(100);
    cluster.until_owner(1);
    assert!(!cluster.has_event(0, "sync_failed", "has not confirmed in time"));
}

#[test]
fn a_director_that_reaches_the_gateway_outranks_one_that_reaches_only_neighbours() {
    let (cluster, _servers) = start(&(with_witness() + VIPS));
    // The switch passes nothing between these two ports.
    let ports = [cluster.nodes[0].eth(0), cluster.router.eth(1)];
    let isolate = |is_isolated| ports.each_ref().map(|port| port.set_isolated(is_isolated));
    isolate(true);
    until("the next owner answers", || cluster.client.request(SERVICE).is_ok_and(|name| name == NAMES[1]));
    until("the status names the cause", || has_problem(&cluster, 1, "would be cut off on litsha21"));
    isolate(false);
    cluster.until_settled();
}

/// With this `dampen`, the checks fail before the VIP moves, so the owner has removed the realserver when it counts the connections.
#[test]
fn an_owner_that_loses_its_vlan_claims_no_count_of_connections() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    let ping = "ping = { hosts = ['192.168.71.1'], dampen = '2s' }\n";
    cluster.start_with(&(with_witness() + ping + VIPS + HTTP));
    cluster.until_settled();
    let mut connections = [(); 4].map(|()| cluster.client.connect(SERVICE).unwrap());
    until("the standby has all copies", || established(&cluster, 1).len() == connections.len());

    cluster.nodes[0].eth(0).loss(100);
    cluster.until_owner(1);
    until("the move is reported", || cluster.has_event(0, "connections_moved", ""));
    let last_move = || cluster.status(0).vips.remove(0).last_move;
    until("the status has the move", || last_move().is_some());
    assert!(!last_move().unwrap().verified, "{:?}", last_move());
    assert!(!cluster.has_event(0, "connections_moved", "0 of 0"));

    until("the next owner answers", || cluster.client.request(SERVICE).is_ok());
    for connection in &mut connections {
        connection.request().unwrap();
    }
}

/// Moves the VIP away from an owner that reaches only the first of two realservers. Returns whether the move's count is verified.
fn is_verified_without_a_realserver(connections: usize) -> bool {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&(with_witness() + VIPS + &HTTP.replace("220'", "220', '192.168.71.221'")));
    cluster.until_settled();
    cluster.directors[0].expect_exit(0, "vip move web litsha21");
    let clients: Vec<_> = (0..connections).map(|_| cluster.client.connect(SERVICE).unwrap()).collect();
    until("the standby has all copies", || established(&cluster, 1).len() == clients.len());

    drop_packets(&cluster.nodes[0], "input", "ip saddr 192.168.71.221");
    until("the owner has removed the realserver", || {
        !cluster.nodes[0].run(["ipvsadm", "-Ln"]).contains("192.168.71.221")
    });
    cluster.directors[0].expect_exit(0, "vip move web litsha22");
    let last_move = || cluster.status(0).vips.remove(0).last_move;
    until("the status has the move", || last_move().is_some());
    last_move().unwrap().verified
}

#[test]
fn a_count_that_omits_the_connections_of_a_removed_realserver_is_not_verified() {
    assert!(!is_verified_without_a_realserver(4));
}

#[test]
fn a_removed_realserver_without_connections_leaves_the_count_verified() {
    assert!(is_verified_without_a_realserver(0));
}

#[test]
fn a_shared_failure_and_a_filtered_heartbeat_port_move_nothing() {
    let (cluster, _servers) = start(&format!("{CLUSTER}{VIPS}"));
    for hook in BOTH_WAYS {
        drop_packets(&cluster.nodes[0], hook, "ip daddr 192.168.71.0/24 udp dport 694");
    }
    throughout(SETTLING, "the VIP stays without heartbeats in its network", || cluster.has_vip(0));
    assert!(cluster.status(1).vips[0].isolated.is_empty());

    cluster.nodes.iter().for_each(|node| node.eth(0).loss(100));
    throughout(SETTLING, "the VIP stays during the failure", || cluster.has_vip(0));
    for index in [0, 1] {
        until("the VIP is not called served", || has_problem(&cluster, index, "is cut off"));
    }
    cluster.nodes.iter().rev().for_each(|node| node.eth(0).restore());
    throughout(SETTLING, "the VIP stays after the failure", || cluster.has_vip(0));
    assert!(cluster.status(0).vips[0].isolated.is_empty());
}

#[test]
fn a_router_that_ignores_announcements_learns_both_families() {
    const VIP6: &str = "fd00:71::205";
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.router.set_sysctl("ipv4/conf/eth1/drop_gratuitous_arp", "1");
    cluster.router.set_sysctl("ipv6/conf/eth1/drop_unsolicited_na", "1");
    let vips = VIPS.replace("/24\"", &format!("/24\", \"{VIP6}/64\""));
    cluster.start_with(&(with_witness() + &vips));
    cluster.until_settled();
    let known_mac = |address| {
        let entry = cluster.router.run(["ip", "neighbour", "show", address]);
        entry.split_whitespace().nth(4).map(str::to_owned)
    };
    until("the router knows the owner", || known_mac(VIP).is_some() && known_mac(VIP) == known_mac(VIP6));
    let former = known_mac(VIP);

    cluster.cut_off(0);
    cluster.until_owner(1);
    until("the router confirms both addresses", || {
        let announced = cluster.status(1).vips.remove(0).announced.unwrap_or_default();
        ["192.168.71.1", "fd00:71::1"]
            .iter()
            .all(|router| announced.confirmed.iter().any(|host| host == router))
    });
    assert_ne!(known_mac(VIP), former);
    assert_eq!(known_mac(VIP6), known_mac(VIP));
}

#[test]
fn a_network_that_answers_arp_blocks_no_vip_without_the_probe() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.station.add_address("eth0", "192.168.71.205/32");
    cluster.start_with(&format!("{}{VIPS}arp_probe = false\n", with_witness()));
    cluster.until_settled();
    throughout(SETTLING, "the answers are no conflict", || cluster.status(0).vips[0].conflicts.is_empty());
    cluster.cut_off(0);
    cluster.until_owner(1);
}

#[test]
fn a_missing_interface_is_called_missing() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.nodes[1].run(["ip", "link", "delete", "eth0"]);
    cluster.start_with(&(with_witness() + VIPS));
    until("the owner names the cause", || has_problem(&cluster, 0, "its interface is missing"));
}

#[test]
fn directors_find_interfaces_with_other_names_also_after_their_start() {
    const INNER: &str = "[[vip]]\nname = 'inner'\naddresses = ['10.7.0.50/24']\ninterface = 'auto'\n\
                         prefer = { litsha21 = 200 }\nroutes = [{ to = '10.8.0.0/24' }]\n";
    let mut cluster = ThreeDirectors::with_realservers(0);
    let [first, second, _] = cluster.nodes.clone();
    let _server = Responder::start(&second, ["0.0.0.0:80"]);
    first.add_address("eth1", "10.7.0.21/24");
    for command in [
        "link set eth0 down",
        "link set eth0 name ens192",
        "link set ens192 up",
        "route add default via 192.168.71.1",
    ] {
        second.run(format!("ip {command}").split(' '));
    }
    cluster.start_with(&(with_witness() + VIPS + INNER));
    until("the network selects the interface", || first.has_address("eth1", "10.7.0.50"));
    until("the standby lacks its interfaces", || has_problem(&cluster, 0, "its interface is missing"));

    second.run("ip link property add dev ens192 altname eth0".split(' '));
    second.add_address("ens192", "10.7.0.22/24");
    until("all nodes are content", || cluster.status(0).problems.is_empty());
    cluster.run(1, ["reload"]);
    cluster.cut_off(0);
    until("the next owner answers", || cluster.client.request(SERVICE).is_ok());
    until("the route follows", || second.run(["ip", "route", "show", "10.8.0.0/24"]).contains("ens192"));

    second.run("ip address delete 10.7.0.22/24 dev ens192".split(' '));
    second.add_address("eth1", "10.7.0.22/24");
    until("the VIP follows its network", || second.has_address("eth1", "10.7.0.50"));
    until("the route follows again", || second.run(["ip", "route", "show", "10.8.0.0/24"]).contains("eth1"));
    until("the former interface has lost the VIP", || !second.has_address("ens192", "10.7.0.50"));
}

/// The kernel would run `modprobe` for each request, and the asking thread would wait for the disk.
#[test]
fn missing_interfaces_make_the_kernel_request_no_module() {
    const MISSING: &str = "[[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24']\ninterface = 'auto'\n\
                           [[vip]]\nname = 'inner'\naddresses = ['10.7.0.50/24']\ninterface = 'absent0'\n\
                           monitor = { type = 'link', interface = 'absent1' }\n";
    let mut cluster = ThreeDirectors::with_realservers(0);
    let trace = module_requests(|| {
        cluster.start_with(&(with_witness() + MISSING));
        until("a director has the VIP", || (0..2).any(|index| cluster.has_address(index, "192.168.71.205")));
        until("the monitor has run", || {
            let (_, status) = cluster.directors[0].request("GET", "/v1/status").unwrap();
            status.contains("absent1 does not exist")
        });
        nix::net::if_::if_nametoindex("control0").unwrap_err();
    });

    let mut requested = vec!["auto", "absent0", "absent1", "control0"];
    requested.retain(|name| trace.contains(&format!("netdev-{name}")));
    assert_eq!(requested, ["control0"]);
}

/// With its route, the director would refuse clients between the return of the VLAN and its next checks.
#[test]
fn a_director_without_its_vlan_withdraws_a_routed_vip_at_once() {
    const ROUTED: &str = "[[vip]]\nname = 'web'\naddresses = ['192.0.2.1']\nrouted = true\n\
                          [[service]]\nname = 'http'\nvip = 'web'\nport = 80\nforward = 'dr'\nscheduler = 'mh'\n\
                          realservers = ['192.168.71.220']\nmonitor = { type = 'tcp', interval = '1s', timeout = '1s', fall = 2 }\n";
    let mut cluster = ThreeDirectors::with_realservers(1);
    cluster.start_with(&(with_witness() + ROUTED));
    cluster.until_dc(&[0, 1, 2]);
    let advertises = |index| cluster.status(index).routed_vips[0].state == RouteState::Advertised;
    until("both directors advertise the VIP", || advertises(0) && advertises(1));

    cluster.nodes[0].eth(0).loss(100);
    until("the checks fail", || cluster.status(0).services[0].state == ServiceState::Down);
    throughout(Duration::from_secs(1), "the other director serves", || advertises(1));
    assert!(!advertises(0));
    cluster.nodes[0].eth(0).restore();
    until("the route returns", || advertises(0));
}

const TRACKING: &str =
    "monitor = { type = 'link', interface = 'eth1', interval = '1s', fall = 1, rise = 1 }\n";

#[test]
fn a_vip_leaves_an_owner_whose_tracked_interface_fails() {
    let (cluster, _servers) = start(&(with_witness() + VIPS + TRACKING));
    cluster.nodes[0].eth(1).cut();
    cluster.until_owner(1);
    until("the status names the interface", || has_problem(&cluster, 1, "link eth1 fails on litsha21"));
    cluster.nodes[0].eth(1).restore();
    cluster.until_settled();
}

#[test]
fn a_floating_address_with_a_monitor_can_begin_on_one_machine() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.start_first(
        1,
        &format!("[[vip]]\nname = 'web'\naddresses = ['{VIP}/24']\ninterface = 'auto'\n{TRACKING}"),
    );
    let passes = || cluster.status(0).vips[0].monitors[0].passes_on == [NAMES[0]];
    until("the monitor passes", passes);
    cluster.nodes[0].eth(1).cut();
    until("the status names the monitor", || has_problem(&cluster, 0, "link eth1 fails on litsha21"));
    assert!(cluster.has_vip(0));
    cluster.nodes[0].eth(1).restore();
    until("the monitor passes again", passes);

    cluster.run(0, ["cluster", "init"]);
    throughout(Duration::from_secs(2), "the VIP stays", || cluster.has_vip(0));
    until("the monitor passes in the cluster", passes);
}
