//! Drift: lvsd repairs changes that others make to its kernel objects within a second and reports them as events. It
//! does not touch the objects of others.

use std::time::Instant;

use harness::client::Load;
use harness::director::{Director, Event};
use harness::realserver::{Forward, Realserver};
use harness::standalone_director::{REPAIR_LIMIT, StandaloneDirector};
use harness::topology::{Topology, VIP, service};
use harness::wait::until;

const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'";
const REALSERVERS: [&str; 2] = [
    "{ name = 'rs1', address = '192.168.71.101', upper_threshold = 100, lower_threshold = 50 }",
    "{ name = 'rs2', address = '192.168.71.102' }",
];
const SERVER: &str = "192.168.71.205:80";
const OBJECT: &str = "web (tcp 192.168.71.205:80)";

fn start() -> (StandaloneDirector, Director) {
    let host = StandaloneDirector::new();
    let director = host.start_director(&service(WEB, REALSERVERS.map(str::to_owned)));
    (host, director)
}

/// Runs a command that changes the kernel. lvsd must undo the change in time and report it.
fn assert_repaired(change: &str, object: &str, what: &str) {
    let (host, director) = start();
    let before = host.snapshot();
    let mut watcher = host.watch_kernel();

    host.node.run(change.split(' '));
    let took = host.wait_for_repair(&mut watcher);

    assert_eq!(host.snapshot(), before);
    let drift = repairs(&director);
    let [Event { object: found, what: message, cause, .. }] = drift.as_slice() else {
        panic!("{drift:?}");
    };
    assert_eq!((found.as_str(), cause.as_str()), (object, "drift"));
    assert_eq!(*message, format!("{what}; lvsd undoes this change"));
    assert!(took < REPAIR_LIMIT, "{took:?}");
}

fn repairs(director: &Director) -> Vec<Event> {
    director.events().into_iter().filter(|event| event.kind == "drift_repaired").collect()
}

#[test]
fn a_flushed_table_is_restored() {
    assert_repaired(
        "ipvsadm -C",
        OBJECT,
        "the service was missing; the service lacked 192.168.71.101:80, 192.168.71.102:80",
    );
}

#[test]
fn a_deleted_service_is_restored() {
    assert_repaired(
        &format!("ipvsadm -D -t {SERVER}"),
        OBJECT,
        "the service was missing; the service lacked 192.168.71.101:80, 192.168.71.102:80",
    );
}

#[test]
fn a_deleted_realserver_is_restored() {
    assert_repaired(
        &format!("ipvsadm -d -t {SERVER} -r 192.168.71.102"),
        OBJECT,
        "the service lacked 192.168.71.102:80",
    );
}

#[test]
fn an_added_realserver_is_removed() {
    assert_repaired(
        &format!("ipvsadm -a -t {SERVER} -r 192.168.71.109 -m"),
        OBJECT,
        "the configuration does not have 192.168.71.109:80",
    );
}

#[test]
fn a_changed_weight_is_restored() {
    assert_repaired(
        &format!("ipvsadm -e -t {SERVER} -r 192.168.71.102 -m -w 7"),
        OBJECT,
        "192.168.71.102:80 had weight 7, not 1",
    );
}

#[test]
fn changed_thresholds_are_restored() {
    assert_repaired(
        &format!("ipvsadm -e -t {SERVER} -r 192.168.71.101 -m -x 10 -y 5"),
        OBJECT,
        "192.168.71.101:80 had different thresholds",
    );
}

#[test]
fn a_changed_forwarding_method_is_restored() {
    assert_repaired(
        &format!("ipvsadm -e -t {SERVER} -r 192.168.71.102 -g"),
        OBJECT,
        "192.168.71.102:80 had another forwarding method",
    );
}

#[test]
fn a_changed_scheduler_is_restored() {
    assert_repaired(
        &format!("ipvsadm -E -t {SERVER} -s lc"),
        OBJECT,
        "the service had the scheduler lc, not rr",
    );
}

#[test]
fn added_persistence_is_removed() {
    assert_repaired(
        &format!("ipvsadm -E -t {SERVER} -s rr -p 60"),
        OBJECT,
        "the service had different persistence, flags or one-packet mode",
    );
}

#[test]
fn a_deleted_address_is_restored() {
    assert_repaired(
        "ip address delete 192.168.71.205/24 dev eth0",
        "192.168.71.205/24 on eth0",
        "the address was missing",
    );
}

#[test]
fn a_deleted_ipv6_address_is_restored() {
    assert_repaired(
        "ip address delete fd00:71::205/64 dev eth0",
        "fd00:71::205/64 on eth0",
        "the address was missing",
    );
}

#[test]
fn a_changed_sysctl_is_restored() {
    assert_repaired("sysctl -w net.ipv4.ip_forward=0", "net.ipv4.ip_forward", "the sysctl was 0, not 1");
    let redirects = "net.ipv4.conf.all.send_redirects";
    assert_repaired(&format!("sysctl -w {redirects}=1"), redirects, "the sysctl was 1, not 0");
}

#[test]
fn a_foreign_service_is_reported_and_kept() {
    let (host, director) = start();
    let before = host.snapshot();
    let foreign = |kind: &str| -> Vec<String> {
        let events = director.events().into_iter().filter(|event| event.kind == kind);
        events.map(|event| event.object).collect()
    };

    host.node.run(["ipvsadm", "-A", "-t", "192.168.71.21:8080", "-s", "wlc"]);
    until("the foreign service is reported", || !foreign("foreign_appeared").is_empty());
    assert_eq!(foreign("foreign_appeared"), ["tcp 192.168.71.21:8080"]);

    // It must survive the repair of an lvsd service.
    host.node.run(["ipvsadm", "-D", "-t", SERVER]);
    until("lvsd's service is restored", || host.rules().contains("192.168.71.102:80"));
    let rules = host.rules();
    assert!(rules.contains("-A -t 192.168.71.21:8080 -s wlc"), "{rules}");

    host.node.run(["ipvsadm", "-D", "-t", "192.168.71.21:8080"]);
    until("its removal is reported", || !foreign("foreign_gone").is_empty());
    assert_eq!(host.snapshot(), before);
}

#[test]
fn the_events_command_prints_repairs() {
    let (host, director) = start();
    let mut watcher = host.watch_kernel();
    host.node.run(["ipvsadm", "-C"]);
    host.wait_for_repair(&mut watcher);

    let drift: Vec<_> =
        director.events_from_cli().into_iter().filter(|event| event["kind"] == "drift_repaired").collect();
    assert_eq!(drift.len(), 1, "{drift:?}");
    assert_eq!(drift[0]["object"], OBJECT);
    let text = String::from_utf8(director.lvsd(["events"]).stdout).unwrap();
    assert!(text.contains(&format!("drift   drift_repaired   {OBJECT}: the service was missing")), "{text}");
}

#[test]
fn clients_notice_a_flushed_table_for_less_than_a_second() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _director = topology.start_director(&service(WEB, realservers.iter().map(Realserver::toml)));
    let load = Load::start(&topology.client, &format!("{VIP}:80"), 0);

    topology.director.run(["ipvsadm", "-C"]);
    let start = Instant::now();
    load.wait_for_requests(50);
    let outcome = load.stop();

    let outage = outcome.failures().last().map(|request| request.ended.saturating_duration_since(start));
    assert!(outage.is_none_or(|outage| outage < REPAIR_LIMIT), "{outage:?}: {outcome}");
}
