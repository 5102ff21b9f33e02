//! Settings of the host: IP forwarding, ICMP redirects and address announcements.

use std::{
    thread,
    time::{Duration, Instant},
};

use harness::director::{Director, error_message};
use harness::network::Lab;
use harness::responder::Responder;
use harness::standalone_director::StandaloneDirector;
use harness::tcpdump::Tcpdump;
use harness::topology::{VIP, config};
use harness::wait::until;
use nix::sys::signal::Signal;

const WRONG_MAC: &str = "02:00:00:00:00:01";
const VIPS: [&str; 2] = ["192.168.71.205", "fd00:71::205"];
/// The last announcement after taking an address is sent before this.
const ANNOUNCEMENT_PERIOD: Duration = Duration::from_secs(11);

fn web(keys: &str) -> String {
    format!(
        "[[service]]\nname = 'web'\nmonitor = 'none'\nvip = 'web'\nport = 80\n{keys}\n\
         realservers = ['192.168.71.101']\n"
    )
}

fn sysctls(host: &StandaloneDirector) -> [String; 4] {
    [
        "ipv4/ip_forward",
        "ipv4/conf/eth0/send_redirects",
        "ipv4/conf/all/send_redirects",
        "ipv6/conf/all/forwarding",
    ]
    .map(|name| host.sysctl(name))
}

#[test]
fn nat_enables_forwarding_and_disables_redirects() {
    let host = StandaloneDirector::new();
    assert_eq!(sysctls(&host), ["0", "1", "1", "0"]);
    let _director = host.start_director(&web("forward = 'nat'"));
    assert_eq!(sysctls(&host), ["1", "0", "0", "0"]);
}

#[test]
fn the_end_of_forwarding_restores_what_the_kernel_has_overwritten() {
    const NAMES: [&str; 3] =
        ["ipv4/conf/all/accept_redirects", "ipv4/conf/eth0/forwarding", "ipv6/conf/eth0/forwarding"];
    let nat = web("forward = 'nat'");
    let nat6 = nat.replace("'web'", "'web6'").replace("192.168.71.101", "fd00:71::101");
    for (values, command) in
        [(["0", "1", "1"], "release"), (["0", "1", "1"], "reload"), (["1", "0", "0"], "release")]
    {
        let host = StandaloneDirector::new();
        NAMES.iter().zip(values).for_each(|(name, value)| host.node.set_sysctl(name, value));
        let mut director = host.start_director("");
        let refused = director.reload(&config(&format!("{nat}{nat6}scheduler = 'twos'")));
        assert!(error_message(&refused).contains("undid all others"));
        assert_eq!(NAMES.map(|name| host.sysctl(name)), values, "undone");
        assert!(director.reload(&config(&format!("{nat}{nat6}"))).status.success());
        assert_eq!(NAMES.map(|name| host.sysctl(name)), ["0", "1", "1"]);
        director.stop(Signal::SIGKILL);
        director.start_again();
        director.write(&config(""));
        assert!(director.lvsd([command]).status.success());
        until("forwarding is off", || sysctls(&host) == ["0", "1", "1", "0"]);
        // lvsd writes these values after the forwarding, which overwrites them.
        until(&format!("{command} has restored {values:?}"), || {
            NAMES.map(|name| host.sysctl(name)) == values
        });
    }
}

#[test]
fn realservers_in_the_routers_network_get_no_redirects() {
    const REALSERVER: &str = "192.168.71.101";
    let lab = Lab::new();
    let [outside, lan] = [(); 2].map(|()| lab.switch());
    let client = lab.node("client").link(&outside, "192.168.4.100/24").gateway("192.168.4.1");
    let _router = lab.node("router").link(&outside, "192.168.4.1/24").link(&lan, "192.168.71.1/24").router();
    let director = lab.node("director").link(&lan, "192.168.71.21/24").gateway("192.168.71.1");
    let realserver = lab.node("rs1").link(&lan, &format!("{REALSERVER}/24")).gateway(VIP);
    let _responder = Responder::start(&realserver, [format!("{REALSERVER}:80")]);
    let _director = Director::start(&director, &config(&web("forward = 'nat'")));

    let received = Tcpdump::start(&realserver, "icmp[icmptype] == icmp-redirect or tcp dst port 80");
    let server = format!("{VIP}:80");
    client.requests(&server, 5);
    // The kernel sends a redirect before it forwards the packet, so none can arrive after this connection.
    drop(client.connect_from("192.168.4.100:4000", &server).unwrap());
    until("all packets are captured", || {
        received.sources(&format!("{REALSERVER}.80")).contains(&"192.168.4.100.4000".to_owned())
    });
    assert_eq!(received.sources(REALSERVER), [""; 0], "sent redirects");
}

#[test]
fn redirects_are_disabled_on_a_new_egress_interface() {
    let host = StandaloneDirector::new();
    for command in ["link add eth9 type dummy", "link set eth9 up", "route add 10.9.9.0/24 dev eth0"] {
        host.node.run(["ip"].into_iter().chain(command.split(' ')));
    }
    let file = web("forward = 'nat'").replace("192.168.71.101", "10.9.9.9");
    let _director = host.start_director(&file);
    assert_eq!(host.sysctl("ipv4/conf/eth9/send_redirects"), "1");
    host.node.run(["ip", "route", "replace", "10.9.9.0/24", "dev", "eth9"]);
    until("the other interface's redirects are off", || host.sysctl("ipv4/conf/eth9/send_redirects") == "0");
}

#[test]
fn direct_routing_changes_no_sysctls() {
    let host = StandaloneDirector::new();
    let before = sysctls(&host);
    let _director = host.start_director(&web("forward = 'dr'"));
    assert_eq!(sysctls(&host), before);
}

#[test]
fn the_file_can_leave_sysctls_to_the_operator() {
    let host = StandaloneDirector::new();
    let before = sysctls(&host);
    let unmanaged = "[host]\nip_forward = false\nsend_redirects = true\n";
    let director = host.start_director(&[&web("forward = 'nat'"), unmanaged].concat());
    assert_eq!(sysctls(&host), before);

    let reloaded = director.reload(&config(&web("forward = 'nat'")));
    assert!(reloaded.status.success(), "{reloaded:?}");
    assert_eq!(sysctls(&host), ["1", "0", "0", "0"]);

    // lvsd restores what it changed once the file no longer requires it.
    let reloaded = director.reload(&config(&[&web("forward = 'nat'"), unmanaged].concat()));
    assert!(reloaded.status.success(), "{reloaded:?}");
    assert_eq!(sysctls(&host), before);
}

/// Gives the neighbour wrong MAC addresses for the VIPs.
fn set_wrong_mac_addresses(host: &StandaloneDirector) {
    for vip in VIPS {
        let entry = ["neighbour", "replace", vip, "lladdr", WRONG_MAC, "dev", "eth0", "nud", "stale"];
        host.neighbour.run(["ip"].into_iter().chain(entry));
    }
}

fn has_mac_addresses(host: &StandaloneDirector, mac: &str) -> bool {
    let entries = host.neighbour.run(["ip", "neighbour", "show", "dev", "eth0"]);
    VIPS.iter().all(|vip| entries.lines().any(|line| line.starts_with(vip) && line.contains(mac)))
}

fn mac(host: &StandaloneDirector) -> String {
    let link = host.node.run(["ip", "-o", "link", "show", "dev", "eth0"]);
    link.split_once("link/ether ").unwrap().1.split(' ').next().unwrap().to_owned()
}

#[test]
fn addresses_are_announced_at_start_and_when_the_link_returns() {
    let host = StandaloneDirector::new();
    let mac = mac(&host);
    set_wrong_mac_addresses(&host);
    assert!(has_mac_addresses(&host, WRONG_MAC));
    let _director = host.start_director(&web("forward = 'dr'"));
    until("the neighbour has the right MAC addresses", || has_mac_addresses(&host, &mac));

    thread::sleep(ANNOUNCEMENT_PERIOD);
    set_wrong_mac_addresses(&host);
    thread::sleep(Duration::from_secs(1));
    assert!(has_mac_addresses(&host, WRONG_MAC), "there must be no announcement without a reason");

    host.node.eth(0).cut();
    until("the link is down", || host.node.run(["ip", "link", "show", "eth0"]).contains("NO-CARRIER"));
    // lvsd ignores shorter losses of carrier.
    thread::sleep(Duration::from_millis(500));
    host.node.eth(0).restore();
    let healed = Instant::now();
    until("the neighbour has the right MAC addresses again", || has_mac_addresses(&host, &mac));
    assert!(healed.elapsed() < Duration::from_secs(5), "{:?}", healed.elapsed());
}
