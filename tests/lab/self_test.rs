//! Tests of the lab itself: impaired links, cleanup, and that the instruments notice harm.

use std::thread::sleep;
use std::{
    panic,
    process::Command,
    time::{Duration, Instant},
};

use harness::arp_watcher::{ArpWatcher, INTERVAL};
use harness::client::{Activity, Client, Load, PAUSE};
use harness::flood::{TrafficGenerator, Visit};
use harness::network::{Lab, Namespace, Node};
use harness::realserver::Forward;
use harness::responder::Responder;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use netlink_packet_route::link::InfoKind;

const SERVER: &str = "10.0.0.2:80";

fn pair(lab: &Lab) -> (Node, Node) {
    let lan = lab.switch();
    let client = lab.node("client").link(&lan, "10.0.0.1/24");
    let server = lab.node("server").link(&lan, "10.0.0.2/24");
    (client, server)
}

fn has_carrier(node: &Node) -> bool {
    node.run(["ip", "link", "show", "eth0"]).contains("LOWER_UP")
}

#[test]
fn a_cut_link_loses_everything_until_restored() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    assert_eq!(client.request(SERVER).unwrap(), "server");
    assert!(has_carrier(&server));

    server.eth(0).cut();
    client.request(SERVER).unwrap_err();
    assert!(!has_carrier(&server));

    server.eth(0).restore();
    assert_eq!(client.request(SERVER).unwrap(), "server");
    assert!(has_carrier(&server));
}

#[test]
fn a_slow_link_delays_both_directions() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    let mut connection = client.connect(SERVER).unwrap();
    let mut round_trip = || {
        let start = Instant::now();
        connection.request().unwrap();
        start.elapsed()
    };

    server.eth(0).delay(Duration::from_millis(300));
    assert!(round_trip() >= Duration::from_millis(600));

    server.eth(0).restore();
    assert!(round_trip() < Duration::from_millis(600));
}

#[test]
fn a_lossy_link_keeps_its_carrier() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    let datagrams = client.datagrams_to(SERVER);
    assert_eq!(datagrams.request().unwrap(), "server");

    client.eth(0).loss(100);
    datagrams.request().unwrap_err();
    assert!(has_carrier(&client));

    client.eth(0).restore();
    assert_eq!(datagrams.request().unwrap(), "server");
}

#[test]
fn a_panicking_test_leaves_nothing_behind() {
    // A link from here into the lab disappears when the lab's namespace is deleted.
    let outside = Namespace::new();
    outside.rtnl.add("br0", InfoKind::Bridge);
    let here = || outside.enter(|| Command::new("ip").args(["-brief", "link"]).output().unwrap().stdout);
    let is_cabled = || String::from_utf8_lossy(&here()).contains("cable");

    let (pid, directory) = {
        let story = panic::catch_unwind(|| {
            let lab = Lab::new();
            let (client, server) = pair(&lab);
            outside.rtnl.add_cable("cable", "br0", "outside", client.namespace());
            let _responder = Responder::start(&server, [SERVER]);
            let _connection = client.connect(SERVER).unwrap();
            let mut sleeper = Command::new("sleep");
            sleeper.arg("1000");
            let sleeper = client.spawn("sleep", sleeper);
            assert!(is_cabled());
            client.capture();
            panic::panic_any((sleeper.id(), client.directory().to_owned()));
        });
        *story.unwrap_err().downcast::<(u32, std::path::PathBuf)>().unwrap()
    };

    until("the client's namespace is deleted", || !is_cabled());
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    assert!(!directory.exists());
}

#[test]
#[should_panic(expected = "the ARP watcher hears nobody")]
fn a_deaf_arp_watcher_fails_its_test() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let watcher = ArpWatcher::start(&client, "10.0.0.1", "10.0.0.2", INTERVAL);
    until("the owner answers", || watcher.take_most_owners() == 1);
    server.set_sysctl("ipv4/conf/all/arp_ignore", "8");
    sleep(50 * INTERVAL);
    watcher.assert_one_owner();
}

#[test]
fn the_arp_watcher_outlasts_a_full_queue() {
    let lab = Lab::new();
    let (client, _server) = pair(&lab);
    let watcher = ArpWatcher::start(&client, "10.0.0.1", "10.0.0.2", INTERVAL);
    client.run("tc qdisc add dev eth0 root pfifo limit 0".split(' '));
    sleep(10 * INTERVAL);
    client.run("tc qdisc del dev eth0 root".split(' '));
    watcher.assert_one_owner();
}

#[test]
fn the_arp_watcher_hears_two_owners_in_both_families() {
    for [own, vip] in [["10.0.0.1", "10.0.0.2"], ["fd00::1", "fd00::2"]] {
        let lab = Lab::new();
        let lan = lab.switch();
        let station = lab.node("station").link(&lan, &format!("{own}/24"));
        let watcher = ArpWatcher::start(&station, own, vip, INTERVAL);
        for owners in [1, 2] {
            lab.node(&format!("owner{owners}")).link(&lan, &format!("{vip}/24"));
            until("all owners answer", || watcher.take_most_owners() == owners);
        }
        assert!(!watcher.stop().two_owners().is_zero());
    }
}

#[test]
fn the_client_records_gaps_and_failed_requests() {
    const OUTAGE: Duration = Duration::from_secs(3);
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let _responder = Responder::start(&server, [SERVER]);
    let hold = |activity| Load::new(Client::new(&client, SERVER)).with_sessions(1, activity);
    let idle = hold(Activity::Idle);
    let transfers = [Activity::Upload, Activity::Download].map(hold);
    let [recovering, ending_early] = [(); 2].map(|()| Load::probes(&client, SERVER, PAUSE));
    recovering.wait_for_answers(100);
    assert!(recovering.gap_so_far() < OUTAGE / 2);

    server.eth(0).loss(100);
    sleep(OUTAGE);
    assert!(ending_early.stop().longest_gap() > OUTAGE / 2);
    server.eth(0).restore();
    recovering.wait_for_answers(1);

    let report = recovering.stop();
    assert!(report.failed() > 0 && report.longest_gap() >= OUTAGE, "{report}");
    for report in transfers.map(Load::stop) {
        report.assert_no_failures();
        assert!(report.longest_session_gap > OUTAGE / 2, "{report}");
    }
    assert!(idle.stop().longest_session_gap < OUTAGE / 2);
}

#[test]
fn the_client_counts_closed_and_silent_connections_as_lost() {
    let lab = Lab::new();
    let (client, server) = pair(&lab);
    let responder = Responder::start(&server, [SERVER]);
    let closed = Load::connections(&client, SERVER, 4);
    drop(responder);
    until("all connections have ended", || closed.count_alive() == 0);

    let _responder = Responder::start(&server, [SERVER]);
    let silent = Load::connections(&client, SERVER, 4);
    server.eth(0).loss(100);
    assert_eq!(silent.stop().lost.len(), 4);
}

#[test]
fn a_crowd_leaves_entries_in_each_state_and_gets_no_answers() {
    for forward in [Forward::Dr, Forward::Nat] {
        let network = ThreeDirectors::with_realservers(1);
        let director = network.nodes[0].clone().address("eth0", &format!("{VIP}/24")).router();
        let realserver = &network.realservers[0];
        let service = format!("{VIP}:80");
        forward.prepare(realserver, &[VIP]);
        let _responder = Responder::start(realserver, [&service]);
        let is_nat = matches!(forward, Forward::Nat);
        director.run(["ipvsadm", "-A", "-t", &service]);
        director.run([
            "ipvsadm",
            "-a",
            "-t",
            &service,
            "-r",
            "192.168.71.220",
            if is_nat { "-m" } else { "-g" },
        ]);
        let generator = TrafficGenerator::new(&network.router, [realserver], &service)
            .by_nat(is_nat.then_some("192.168.71.220:80"));

        for (visit, state) in [
            (Visit::HalfOpen, "SYN_RECV"),
            (Visit::Idle, "ESTABLISHED"),
            (Visit::Closed, if is_nat { "TIME_WAIT" } else { "FIN_WAIT" }),
            (Visit::Reset, "CLOSE "),
        ] {
            generator.fill(visit, 30, 1000);
            until(state, || director.run(["ipvsadm", "-Lnc"]).matches(state).count() == 30);
        }
        // nstat omits counters that are zero.
        let counters = realserver.run(["nstat", "-as", "IpOutRequests", "TcpInErrs", "TcpInSegs"]);
        assert!(counters.contains("TcpInSegs") && counters.lines().count() == 2, "{counters}");
    }
}
