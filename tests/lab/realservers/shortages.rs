//! A check that the director cannot run is no failure of its realserver.

use std::net::TcpListener;
use std::time::Duration;

use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, config};
use harness::wait::{throughout, until};
use lvsd::status::RealserverState;

use super::dead_realservers::{FAST, service, until_up};
use crate::status::status;

/// Asserts that the realservers of the first service stay up for more than `fall` checks, and that the status names the cause.
fn stay_up(director: &Director, cause: &str) {
    throughout(Duration::from_secs(4), "no realserver is down", || {
        director.events().iter().all(|event| event.kind != "realserver_down")
    });
    until("the status has the cause", || status(director).problems.iter().any(|it| it.what.contains(cause)));
    assert!(status(director).services[0].realservers.iter().all(|it| it.state == RealserverState::Up));
}

#[test]
fn programs_that_hang_leave_other_services_a_slot() {
    let topology = Topology::new();
    let monitor = |keys| {
        format!("vip = 'web'\nforward = 'nat'\nmonitor = {{ type = 'exec', append_host = false, {keys} }}")
    };
    let realservers: Vec<_> = (101..=140).map(|host| format!("'192.168.71.{host}'")).collect();
    let web = monitor("command = '/bin/true', interval = '1s', timeout = '2s', fall = 1");
    let web = service("web", &format!("port = 80\n{web}"), &realservers[..2]);
    let director = topology.start_director(&web);
    until_up(&director, 2);

    let silent = monitor("command = ['/bin/sleep', '999'], interval = '60s', timeout = '60s'");
    director.write(&config(&(web + &service("silent", &format!("port = 81\n{silent}"), &realservers))));
    director.request_reload();
    stay_up(&director, "no free slot for /bin/sleep");
    let passed = || status(&director).checks.made["EXEC_OK"];
    let before = passed();
    until("the other service is still checked", || passed() > before);
}

#[test]
fn a_lack_of_source_ports_removes_no_realserver() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let keys = format!("vip = 'web'\nport = 80\nmonitor = {{ type = 'tcp', {FAST} }}");
    let director =
        topology.start_director(&service("web", &keys, &realservers.each_ref().map(Realserver::toml)));
    until_up(&director, 2);

    let _used =
        topology.director.enter(|| [2000, 2001].map(|port| TcpListener::bind(("0.0.0.0", port)).unwrap()));
    topology.director.set_sysctl("ipv4/ip_local_port_range", "2000 2001");
    stay_up(&director, "no free source port");
}
