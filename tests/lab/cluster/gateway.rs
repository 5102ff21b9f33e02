//! Two directors whose witness is the gateway.

use std::time::Duration;

use failover::packet::PacketListener;
use harness::responder::Responder;
use harness::three_directors::{BOTH_WAYS, NAMES, ThreeDirectors, VIPS, without_third};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

const SERVICE: &str = "192.168.71.205:80";
/// Longer than a lease and the wait of the partner together.
const LEASES: Duration = Duration::from_secs(3);

fn file(gateway: &str, vips: &str) -> String {
    format!("{}tie_break = {{ gateway = '{gateway}' }}\n{vips}", without_third())
}

/// A settled pair whose directors answer at the VIP themselves. The router ignores pings.
fn pair(gateway: &str, vips: &str) -> (ThreeDirectors, Vec<Responder>) {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.router.set_sysctl("ipv4/icmp_echo_ignore_all", "1");
    let servers =
        cluster.nodes.iter().map(|node| Responder::start(node, ["0.0.0.0:80".to_owned()])).collect();
    cluster.start_first(2, &file(gateway, vips));
    until("the first director has the VIP", || cluster.has_vip(0));
    until("both directors are healthy", || (0..2).all(|index| cluster.status(index).problems.is_empty()));
    (cluster, servers)
}

fn has_problem(cluster: &ThreeDirectors, index: usize, text: &str) -> bool {
    cluster.status(index).problems.iter().any(|problem| problem.what.contains(text))
}

fn until_served_by(cluster: &ThreeDirectors, index: usize) {
    until("the client gets an answer", || {
        cluster.client.request(SERVICE).is_ok_and(|name| name == NAMES[index])
    });
}

fn keeps_one_owner_without_heartbeats(gateway: &str) {
    let (cluster, _servers) = pair(gateway, VIPS);
    let watcher = cluster.watch_arp();
    cluster.drop_heartbeats(0, BOTH_WAYS);
    throughout(LEASES, "only the owner has the VIP", || cluster.owners() == [0]);
    for index in 0..2 {
        until("the status says why", || has_problem(&cluster, index, "runs, but its heartbeats are lost"));
    }
    assert_eq!(cluster.status(1).vips[0].owner.as_deref(), Some(NAMES[0]));
    let status = cluster.directors[1].expect_exit(2, "status");
    assert!(status.contains("The VIP web is on ") && !status.contains("One more failure"), "{status}");
    let refusal = cluster.directors[0].expect_exit(1, "vip unmanage web");
    assert!(refusal.contains("would take the VIP"), "{refusal}");

    cluster.directors[0].signal(Signal::SIGSTOP);
    until_served_by(&cluster, 1);
    cluster.directors[0].signal(Signal::SIGCONT);
    until("the former owner has noticed", || cluster.owners() == [1]);
    throughout(LEASES, "the preferred director waits", || cluster.owners() == [1]);

    cluster.restore_heartbeats();
    cluster.until_settled();
    watcher.assert_one_owner();
}

#[test]
fn an_ipv4_gateway_keeps_one_owner_without_heartbeats() {
    keeps_one_owner_without_heartbeats("192.168.71.1");
}

#[test]
fn an_ipv6_gateway_keeps_one_owner_without_heartbeats() {
    keeps_one_owner_without_heartbeats("fd00:71::1");
}

#[test]
fn a_lone_director_serves_while_the_gateway_answers() {
    let (mut cluster, _servers) = pair("192.168.71.1", VIPS);
    let watcher = cluster.watch_arp();
    cluster.nodes[0].eth(1).lose_reception();
    cluster.nodes[0].eth(0).lose_reception();
    until_served_by(&cluster, 1);
    cluster.stop(0, Signal::SIGKILL);

    cluster.router.eth(1).loss(100);
    until("the lease ends", || !cluster.has_vip(1));
    until("the status says why", || has_problem(&cluster, 1, "does not answer, so"));
    cluster.router.eth(1).restore();
    until_served_by(&cluster, 1);
    watcher.assert_one_owner();
}

#[test]
fn a_director_with_another_name_of_the_cluster_leaves_the_vip_to_its_owner() {
    for gateway in ["192.168.71.1", "fd00:71::1"] {
        let (mut cluster, _servers) = pair(gateway, VIPS);
        let watcher = cluster.watch_arp();
        cluster.stop(1, Signal::SIGTERM);
        cluster.directors[1].write(&file(gateway, VIPS).replacen("name = \"web\"", "name = 'shop'", 1));
        cluster.start_again(1);
        until("the claims are heard", || has_problem(&cluster, 1, "runs, but its heartbeats are lost"));
        throughout(LEASES, "only the owner has the VIP", || cluster.owners() == [0]);
        cluster.stop(0, Signal::SIGTERM);
        until_served_by(&cluster, 1);
        watcher.assert_one_owner();
    }
}

/// A round trip is longer than the lease of a DC, and a grant has nearly ended when it arrives.
#[test]
fn a_pair_with_slow_heartbeats_serves() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    cluster.nodes[0].eth(1).delay(Duration::from_millis(420));
    let one_link =
        file("192.168.71.1", VIPS).replace(", \"192.168.71.21\"", "").replace(", \"192.168.71.22\"", "");
    cluster.start_first(2, &one_link);
    until("the directors hear each other", || (0..2).all(|index| cluster.has_event(index, "node_up", "")));
    until("a director has the VIP", || cluster.owners().len() == 1);
    let owners = cluster.owners();
    throughout(LEASES * 3, "the VIP stays", || cluster.owners() == owners);
}

#[test]
fn an_owner_that_serves_nobody_gives_way_and_the_vip_then_settles() {
    let monitor = "monitor = { type = 'tcp', address = '127.0.0.1', port = 80, interval = '500ms', fall = 1, rise = 1 }\n";
    let (cluster, mut servers) = pair("192.168.71.1", &format!("{VIPS}{monitor}"));
    let watcher = cluster.watch_arp();
    cluster.drop_heartbeats(0, BOTH_WAYS);
    until("the heartbeats are missed", || has_problem(&cluster, 1, "its heartbeats are lost"));
    drop(servers.remove(0));
    until_served_by(&cluster, 1);
    servers.clear();
    throughout(LEASES * 2, "the VIP stays", || cluster.owners() == [1]);
    watcher.assert_one_owner();
}

#[test]
fn many_vips_with_two_owners_stay_below_the_arp_limit_of_switches() {
    let mut vips = vec![VIPS.to_owned()];
    for number in 1..=10 {
        let place = if number > 8 {
            "with = 'v1'".to_owned()
        } else {
            format!("prefer = {{ {} = 200 }}", NAMES[number % 2])
        };
        vips.push(format!(
            "[[vip]]\nname = 'v{number}'\naddresses = ['192.168.71.{}/24']\ninterface = 'eth0'\n{place}\n",
            150 + number
        ));
    }
    let (cluster, _servers) = pair("192.168.71.1", &vips.concat());
    let owners =
        || (151..=160).map(|host| cluster.has_address(1, &format!("192.168.71.{host}"))).collect::<Vec<_>>();
    let expected = [true, false, true, false, true, false, true, false, true, true];
    until("both directors own VIPs", || owners() == expected);
    cluster.drop_heartbeats(0, BOTH_WAYS);

    let node = &cluster.nodes[1];
    let listener =
        node.enter(|| PacketListener::outgoing(healthcheck::interface_index("eth0").unwrap())).unwrap();
    let count_arp = || {
        let mut frame = [0; 64];
        let frames =
            std::iter::from_fn(|| listener.receive(&mut frame).unwrap().map(|_| frame[12..14] == [8, 6]));
        frames.filter(|is_arp| *is_arp).count()
    };
    until("the announcements have ended, and only claims are left", || {
        count_arp();
        let mut count = 0;
        throughout(LEASES, "no VIP moves", || {
            count += count_arp();
            owners() == expected && cluster.has_vip(0)
        });
        (1..45).contains(&count)
    });
}

#[test]
fn the_status_warns_of_isolated_ports() {
    let (cluster, _servers) = pair("192.168.71.1", VIPS);
    for is_isolated in [true, false] {
        cluster.nodes.iter().for_each(|node| node.eth(0).set_isolated(is_isolated));
        for index in 0..2 {
            until("the status follows", || {
                has_problem(&cluster, index, "can have two owners") == is_isolated
            });
        }
    }
}
