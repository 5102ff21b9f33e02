//! Reloads apply a file completely or not at all.

use harness::director::{Director, error_message};
use harness::standalone_director::StandaloneDirector;
use harness::topology::config;
use harness::wait::until;
use nix::sys::signal::Signal;

const RS1: &str = "{ name = 'rs1', address = '192.168.71.101' }";
const RS2: &str = "{ name = 'rs2', address = '192.168.71.102' }";

fn service(name: &str, keys: &str, realservers: &[&str]) -> String {
    let realservers = realservers.join(", ");
    format!(
        "[[service]]\nname = '{name}'\nmonitor = 'none'\nforward = 'nat'\ndrain_timeout = '0s'\n{keys}\n\
         realservers = [{realservers}]\n"
    )
}

fn web(keys: &str, realservers: &[&str]) -> String {
    service("web", &format!("vip = 'web'\nport = 80\n{keys}"), realservers)
}

fn dns(realservers: &[&str]) -> String {
    service("dns", "vip = 'web'\nport = 53\nprotocol = 'udp'\nscheduler = 'rr'", realservers)
}

#[track_caller]
fn reload(director: &Director, services: &str) -> String {
    let output = director.reload(&config(services));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[test]
fn services_and_realservers_are_added_changed_and_removed() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web("scheduler = 'rr'", &[RS1]));

    let message = reload(&director, &[web("scheduler = 'wlc'", &[RS1, RS2]), dns(&[RS1])].concat());
    assert!(message.contains("service dns: added\n"), "{message}");
    assert_eq!(message.lines().last(), Some("2 realservers added, 1 service added, 1 service changed"));
    assert_eq!(
        host.rules(),
        "-A -t 192.168.71.205:80 -s wlc\n\
         -a -t 192.168.71.205:80 -r 192.168.71.101:80 -m -w 1\n\
         -a -t 192.168.71.205:80 -r 192.168.71.102:80 -m -w 1\n\
         -A -u 192.168.71.205:53 -s rr\n\
         -a -u 192.168.71.205:53 -r 192.168.71.101:53 -m -w 1\n"
    );

    let heavier = "{ name = 'rs2', address = '192.168.71.102', weight = 5 }";
    reload(&director, &web("scheduler = 'wlc'\npersistent = '300s'", &[heavier]));
    until("the table matches the file", || {
        host.rules()
            == "-A -t 192.168.71.205:80 -s wlc -p 300\n\
                -a -t 192.168.71.205:80 -r 192.168.71.102:80 -m -w 5\n"
    });

    assert_eq!(
        reload(&director, &web("scheduler = 'wlc'\npersistent = '300s'", &[heavier])),
        "nothing to change"
    );
}

#[test]
fn a_refused_file_changes_nothing() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web("scheduler = 'rr'", &[RS1]));
    let before = host.snapshot();

    let message =
        error_message(&director.reload(&config(&web("scheduler = 'rx'\nprot = 1", &[RS1, "'192.0.2.300'"]))));
    assert!(message.contains("lvsd.toml:"), "{message}");
    for word in ["rx", "prot", "192.0.2.300", "help: "] {
        assert!(message.contains(word), "{word} in {message}");
    }
    assert_eq!(host.snapshot(), before);
    assert!(director.events().iter().any(|event| event.kind == "refused" && event.cause == "reload"));

    // lvsd still repairs the former configuration.
    host.node.run(["ipvsadm", "-C"]);
    until("the old configuration is restored", || host.rules() == before.rules);
}

#[test]
fn a_file_that_the_kernel_refuses_is_undone() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web("scheduler = 'rr'", &[RS1]));
    let before = host.snapshot();

    let vip = "[[vip]]\nname = 'more'\naddresses = ['192.168.71.206/24']\ninterface = 'eth0'\n";
    let more = service("more", "vip = 'more'\nport = 80\nscheduler = 'twos'", &[RS1]);
    let message =
        error_message(&director.reload(&config(&[vip, &web("scheduler = 'lc'", &[RS2]), &more].concat())));
    assert!(message.contains("192.168.71.206:80"), "{message}");
    assert!(message.contains("the kernel has no scheduler twos (module ip_vs_twos)"), "{message}");
    assert_eq!(host.snapshot(), before);
}

#[test]
fn a_missing_interface_is_refused() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web("scheduler = 'rr'", &[RS1]));
    let before = host.snapshot();

    let vip = "[[vip]]\nname = 'more'\naddresses = ['192.168.71.206/24']\ninterface = 'eth7'\n";
    let message = error_message(&director.reload(&config(&[vip, &web("scheduler = 'rr'", &[RS1])].concat())));
    assert_eq!(message, "vip more: this machine has no interface eth7; it has eth0, lo\n");
    assert_eq!(host.snapshot(), before);
}

#[test]
fn sighup_reloads() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web("scheduler = 'rr'", &[RS1]));

    director.write(&config(&web("scheduler = 'rr'", &[RS1, RS2])));
    director.signal(Signal::SIGHUP);
    until("the new realserver is in the table", || host.rules().contains("192.168.71.102:80"));

    director.write("nonsense");
    director.signal(Signal::SIGHUP);
    until("the refusal is reported", || director.events().iter().any(|event| event.kind == "refused"));
    assert!(host.rules().contains("192.168.71.102:80"));
}

#[test]
fn a_restart_removes_what_left_the_file() {
    let host = StandaloneDirector::new();
    let mut director = host.start_director(&[web("scheduler = 'rr'", &[RS1, RS2]), dns(&[RS1])].concat());
    director.stop(Signal::SIGKILL);

    director.write(&config(&web("scheduler = 'rr'", &[RS1])));
    director.start_again();
    until("only the new configuration is in the table", || {
        host.rules()
            == "-A -t 192.168.71.205:80 -s rr\n\
                -a -t 192.168.71.205:80 -r 192.168.71.101:80 -m -w 1\n"
    });
}

#[test]
fn a_vip_with_both_address_families_has_two_services() {
    let host = StandaloneDirector::new();
    let both =
        "[[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24', 'fd00:71::205/64']\ninterface = 'eth0'\n";
    let rs6 = "{ name = 'rs6', address = 'fd00:71::101' }";
    let director = Director::start(&host.node, &format!("{both}{}", web("scheduler = 'rr'", &[RS1, rs6])));
    assert_eq!(
        host.rules(),
        "-A -t 192.168.71.205:80 -s rr\n\
         -a -t 192.168.71.205:80 -r 192.168.71.101:80 -m -w 1\n\
         -A -t [fd00:71::205]:80 -s rr\n\
         -a -t [fd00:71::205]:80 -r [fd00:71::101]:80 -m -w 1\n"
    );
    assert_eq!(host.sysctl("ipv6/conf/all/forwarding"), "1");

    let four = "[[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24']\ninterface = 'eth0'\n";
    let output = director.reload(&format!("{four}{}", web("scheduler = 'rr'", &[RS1])));
    assert!(output.status.success(), "{output:?}");
    until("the IPv6 service is removed", || !host.rules().contains("fd00"));
    assert!(!host.addresses().contains(&"fd00:71::205/64".to_owned()));
}
