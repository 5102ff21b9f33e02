//! Slow work is no failure, and does not keep the director from removing realservers.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::thread;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::drop_packets;
use harness::topology::{Topology, config, named_service, service};
use harness::wait::until;

use crate::realservers::dead_realservers::connection_to;

const CHECKED: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'\n\
                       monitor = { type = 'tcp', interval = '500ms', timeout = '300ms', via = 'realserver' }";
const MASQUERADE: &str = "[host]\nmasquerade = [{ source = '192.168.73.0/24', out = 'eth0' }]\n";

/// Starts a director whose `nft` needs so many seconds for each change, and a further second to end.
fn start_with_slow_nft(topology: &Topology, file: &str, seconds: u32) -> Director {
    let directory = topology.director.directory().join("bin");
    fs::create_dir(&directory).unwrap();
    let script = format!(
        "#!/bin/sh\n[ \"$1\" != -f ] && exec /usr/sbin/nft \"$@\"\nsleep {seconds}\n/usr/sbin/nft \"$@\" && sleep 1\n"
    );
    fs::write(directory.join("nft"), script).unwrap();
    fs::set_permissions(directory.join("nft"), fs::Permissions::from_mode(0o755)).unwrap();

    let mut director = Director::new(&topology.director, file);
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
    director.set_env("PATH", path.as_ref());
    director.start_again();
    director
}

fn has_rule(topology: &Topology) -> bool {
    topology.director.run(["nft", "list", "ruleset"]).contains("masquerade")
}

#[test]
fn a_reload_outlasts_a_slow_nft_and_a_failed_realserver_is_removed_meanwhile() {
    let topology = Topology::new();
    let [rs1, rs2, rs3] = topology.realservers(Forward::Nat);
    let checked = named_service("checked", CHECKED, [rs1.toml(), rs2.toml()]);
    let director = start_with_slow_nft(&topology, &config(&checked), 12);
    let table = || topology.director.run(["cat", "/proc/net/ip_vs"]);
    until("both realservers serve", || topology.director.ipvs_destinations().len() == 2);

    let added = service("vip = 'web'\nport = 81\nforward = 'nat'", [rs3.at_port(80)]);
    let file = config(&format!("{checked}{added}{MASQUERADE}"));
    thread::scope(|scope| {
        let reload = scope.spawn(|| director.reload(&file));
        until("the kernel has the new service", || table().contains(":0051 "));
        let mut connection = connection_to(&topology.client, "192.168.71.205:81", "rs3");

        drop_packets(rs1.node(), "input", "tcp dport 80");
        until("the failed realserver is removed", || director.log().contains("realserver_down"));
        assert_eq!(topology.client.requests("192.168.71.205:80", 2), ["rs2", "rs2"]);
        connection.request().expect("the first client of the new service stays connected");
        assert!(!reload.is_finished() && !has_rule(&topology));

        let output = reload.join().unwrap();
        assert!(output.status.success(), "{output:?}");
        connection.request().unwrap();
    });
    assert!(has_rule(&topology));
    assert_eq!(topology.client.requests("192.168.71.205:80", 2), ["rs2", "rs2"]);
    assert_eq!(topology.client.request("192.168.71.205:81").unwrap(), "rs3");
    assert!(!director.log().contains("makes no progress"));
}

#[test]
fn a_port_that_gets_another_mark_serves_while_nft_is_slow() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let file = |ports: &str| {
        config(&service(
            &format!("vip = 'web'\nport = {ports}\nforward = 'dr'"),
            [format!("'{}'", realserver.address)],
        ))
    };
    let director = start_with_slow_nft(&topology, &file("[80, '8000-8999']"), 3);
    let load = Load::probes(&topology.client, "192.168.71.205:80", Duration::from_millis(100));
    load.wait_for_answers(2);

    let output = director.reload(&file("[80, '9000-9999']"));
    assert!(output.status.success(), "{output:?}");
    assert!(director.log().contains("the former configuration stays active"));
    load.stop().assert_no_failures();
}

#[test]
fn a_start_the_doctor_and_a_release_outlast_a_slow_nft() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let services = named_service("checked", CHECKED, [realserver.toml()]);
    let director = start_with_slow_nft(&topology, &config(&(services + MASQUERADE)), 12);
    assert!(has_rule(&topology));

    let diagnosis = director.lvsd(["doctor", "--json"]);
    assert!(diagnosis.stdout.starts_with(b"{"), "{diagnosis:?}");
    director.expect_exit(0, "release");
    assert!(!has_rule(&topology));
    assert!(!director.log().contains("makes no progress"));
}

#[test]
fn a_reload_waits_until_the_resolver_has_given_up_a_silent_name_server() {
    let topology = Topology::new();
    let realserver: Realserver = topology.realserver(Forward::Nat);
    let _silent = topology.director.enter(|| UdpSocket::bind("127.0.0.1:53")).unwrap();
    let etc = topology.director.directory().join("etc");
    fs::create_dir(&etc).unwrap();
    fs::write(etc.join("nsswitch.conf"), "hosts: dns files\n").unwrap();
    fs::write(etc.join("resolv.conf"), "nameserver 127.0.0.1\noptions attempts:1\n").unwrap();
    fs::write(etc.join("hosts"), format!("{} web.example.com\n", realserver.address)).unwrap();

    let mut director = Director::new(&topology.director, &config(""));
    let mount = format!("mount --bind {} /etc && exec \"$@\"", etc.display());
    director.start_through(&["unshare", "--mount", "sh", "-c", &mount, "sh"]);
    director.start_again();
    let services = service("vip = 'web'\nport = 80\nforward = 'nat'", ["'web.example.com'".to_owned()]);
    let output = director.reload(&config(&services));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(topology.client.request("192.168.71.205:80").unwrap(), "rs1");
}
