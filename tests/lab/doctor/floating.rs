//! The programs and the routes of a VIP without services.

use std::fs;
use std::process::Command;

use harness::director::Director;
use harness::responder::Responder;
use harness::topology::Topology;
use harness::wait::until;

use super::Shell;
use crate::status::status;

const VIP: &str = "[[vip]]\nname = 'web'\naddresses = ['192.168.71.205/24']\ninterface = 'eth0'\n";

fn with_monitor(keys: &str) -> String {
    format!("{VIP}monitor = {{ {keys}, interval = '500ms' }}\n")
}

#[test]
fn programs_are_tested_at_the_vip() {
    let topology = Topology::new();
    let node = &topology.director;
    let shell = Shell::new(node);
    let local = Responder::start(node, ["127.0.0.1:80", "127.0.0.1:8404"]);
    let director = Director::start(node, &with_monitor("type = 'tcp', address = '127.0.0.1', port = 80"));
    shell.finds(&["program_misses_vip"]);

    assert!(
        director.reload(&with_monitor("type = 'tcp', address = '127.0.0.1', port = 8404")).status.success()
    );
    until("a port for administration gets only a note", || {
        shell.diagnosis().notes.concat().contains("205:8404 refuses")
    });
    shell.finds(&[]);

    drop(local);
    let wildcard = Responder::start(node, ["0.0.0.0:80"]);
    assert!(
        director.reload(&with_monitor("type = 'udp', address = '127.0.0.1', port = 80")).status.success()
    );
    assert!(topology.client.datagrams_to("192.168.71.205:80").request().is_err());
    shell.finds(&["udp_answers_from_other_address"]);

    drop(wildcard);
    let _bound = Responder::start(node, ["127.0.0.1:80", "192.168.71.205:80"]);
    topology.client.datagrams_to("192.168.71.205:80").request().unwrap();
    shell.finds(&[]);
}

#[test]
fn a_process_that_listens_elsewhere_gets_a_note() {
    let topology = Topology::new();
    let node = &topology.director;
    let shell = Shell::new(node);
    let _director = Director::start(node, &with_monitor("type = 'process', name = 'busybox'"));
    for (address, is_noted) in [("127.0.0.1:80", true), ("0.0.0.0:80", false)] {
        let mut command = Command::new("busybox");
        command.args(["httpd", "-f", "-p", address]);
        let _server = node.spawn("httpd", command);
        until("the server listens", || node.run(["ss", "-ltn"]).contains(address));
        let notes = shell.diagnosis().notes.concat();
        assert_eq!(notes.contains("busybox does not listen at 192.168.71.205"), is_noted, "{notes}");
    }
}

#[test]
fn a_single_director_names_its_dead_program_and_keeps_its_vip() {
    let topology = Topology::new();
    let director = Director::start(&topology.director, &with_monitor("type = 'process', name = 'haproxy'"));
    until("the monitor fails", || !status(&director).problems.is_empty());
    let text = director.expect_exit(2, "status");
    assert!(
        text.contains(", but haproxy does not run there.") && !text.contains("has no director"),
        "{text}"
    );
    assert!(text.contains("ps -f -C haproxy"), "{text}");
    let check = director.expect_exit(0, &format!("check -c {}", director.config().display()));
    assert!(check.contains("1 VIP, 1 monitor"), "{check}");
}

#[test]
fn routes_are_judged_by_their_effect() {
    const DEFAULT: &str = "{ to = 'default', via = '192.168.71.1', table = 100 }";
    const LOCAL: &str = "{ to = '192.168.71.0/24', table = 100 }";
    const RULE: &str = "from = '192.168.71.205', table = 100";
    let topology = Topology::new();
    let shell = Shell::new(&topology.director);
    let director = Director::start(&topology.director, VIP);
    for (keys, codes) in [
        (format!("routes = [{DEFAULT}]\nrules = [{{ {RULE} }}]"), &["local_answers_routed"][..]),
        (format!("routes = [{DEFAULT}, {LOCAL}]\nrules = [{{ {RULE} }}]"), &[]),
        (format!("routes = [{DEFAULT}]"), &["route_unused"]),
        (format!("routes = [{DEFAULT}]\nrules = [{{ {RULE}, priority = 40000 }}]"), &["route_unused"]),
        (format!("routes = [{DEFAULT}]\nrules = [{{ fwmark = 7, table = 100 }}]"), &[]),
        ("routes = [{ to = 'default', via = '192.168.71.1', source = '192.168.71.205', metric = 5 }]".into(), &["route_unused"]),
        ("routes = [{ to = '10.1.0.0/16', via = '192.168.71.1' }, { to = '10.1.0.0/16', via = '192.168.71.2', metric = 5 }]".into(), &[]),
    ] {
        assert!(director.reload(&format!("{VIP}{keys}\n")).status.success());
        shell.finds(codes);
        until(&keys, || status(&director).findings.iter().map(|finding| &finding.code).eq(codes));
        assert_eq!(status(&director).problems, []);
    }
}

#[test]
fn networkd_must_leave_routes_alone() {
    let topology = Topology::new();
    let shell = Shell::new(&topology.director);
    let director = Director::start(&topology.director, VIP);
    let _networkd = shell.start("systemd-networkd");
    shell.finds(&[]);
    assert!(
        director
            .reload(&format!("{VIP}routes = [{{ to = '10.1.0.0/16', via = '192.168.71.1' }}]"))
            .status
            .success()
    );
    shell.install("systemctl", "[ \"$*\" = 'restart systemd-networkd' ]");
    shell.cures("networkd_removes_routes");
    fs::remove_dir_all("/etc/systemd/networkd.conf.d").unwrap();
}
