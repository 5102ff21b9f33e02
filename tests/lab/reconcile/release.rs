//! `lvsd release` removes what lvsd created and keeps everything else.

use harness::director::Director;
use harness::standalone_director::{Snapshot, StandaloneDirector};
use harness::topology::service;
use nix::sys::signal::Signal;

const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'";
const WEB6: &str = "vip = 'web6'\nport = 80\nscheduler = 'rr'\nforward = 'nat'";

/// Starts a director on a host that already has one of the addresses and a foreign service.
fn start() -> (StandaloneDirector, Director, Snapshot) {
    let host = StandaloneDirector::new();
    host.node.add_address("eth0", "192.168.71.205/24");
    host.node.run(["ipvsadm", "-A", "-t", "192.168.71.21:8080", "-s", "wlc"]);
    let before = host.snapshot();

    let web = service(WEB, ["{ name = 'rs1', address = '192.168.71.101' }".to_owned()]);
    let web6 = service(WEB6, ["{ name = 'rs1', address = 'fd00:71::101' }".to_owned()]);
    let director = host.start_director(&[web, web6.replace("name = \"web\"", "name = \"web6\"")].concat());
    let during = host.snapshot();
    for rule in ["192.168.71.205:80", "fd00:71::205", "192.168.71.21:8080"] {
        assert!(during.rules.contains(rule), "{during:?}");
    }
    assert_eq!(host.sysctl("ipv4/ip_forward"), "1");
    assert_eq!(host.sysctl("ipv6/conf/all/forwarding"), "1");
    assert_eq!(host.sysctl("ipv4/conf/all/send_redirects"), "0");
    assert_eq!(
        host.addresses(),
        ["192.168.71.21/24", "192.168.71.205/24", "fd00:71::205/64", "fd00:71::21/64"]
    );
    (host, director, before)
}

fn assert_released(host: &StandaloneDirector, director: &Director, before: &Snapshot) {
    let output = director.lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(host.snapshot().kernel(), *before);

    let again = director.lvsd(["release"]);
    assert!(again.status.success(), "{again:?}");
    assert_eq!(String::from_utf8_lossy(&again.stdout), "nothing to change\n");
}

#[test]
fn a_running_daemon_releases_everything_and_exits() {
    let (host, mut director, before) = start();
    let output = director.lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    assert!(director.wait().success());
    assert_eq!(host.snapshot().kernel(), before);
    assert!(director.log().contains("released"));
    assert_released(&host, &director, &before);
}

#[test]
fn without_a_daemon_the_command_releases_everything() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let (host, mut director, before) = start();
        director.stop(signal);
        assert_released(&host, &director, &before);
    }
}
