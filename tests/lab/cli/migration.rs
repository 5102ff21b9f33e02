//! lvsd replaces keepalived and ldirectord, and they replace lvsd.

mod comparison;
mod differential;
mod floating;
mod machine;
mod servers;

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::{net::UnixListener, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use fixtures::repository;
use harness::client::Load;
use harness::director::{Director, LVSD};
use harness::network::{Lab, Node, Process};
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, with_witness};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;
use toml::{Table, Value};

use machine::{Machine, WITHOUT_BPF};

/// The configuration of one of two directors with keepalived.
///
/// `lvs_sync_daemon` names no instance, as "Going back" in docs/migration/keepalived.md demands for priority 255. Both daemons therefore run.
fn keepalived_conf(index: usize) -> String {
    let (name, priority) = (NAMES[index].to_uppercase(), 150 - 50 * index);
    let (own, peer) = (21 + index, 22 - index);
    let realserver = |number| format!("  real_server 192.168.71.{number} 80 {{\n    TCP_CHECK {{ }}\n  }}\n");
    let realservers = (220..226).map(realserver).collect::<Vec<_>>().concat();
    format!(
        "global_defs {{\n  router_id {name}\n  lvs_sync_daemon eth1 id 7 port 8850 ttl 2\n}}\n\
         vrrp_instance web {{\n  interface eth0\n  virtual_router_id 51\n  priority {priority}\n  advert_int 1\n  \
         unicast_src_ip 192.168.71.{own}\n  unicast_peer {{\n    192.168.71.{peer}\n  }}\n  \
         virtual_ipaddress {{\n    {VIP}/24\n  }}\n}}\n\
         virtual_server {VIP} 80 {{\n  delay_loop 2\n  protocol TCP\n  lvs_sched rr\n  lvs_method NAT\n{realservers}}}\n"
    )
}

/// Starts keepalived with a file of this name in the node's directory.
fn start_keepalived(node: &Node, file: &str, options: &[&str]) -> Process {
    let mut command = keepalived_command(node, file, &[]);
    command.args(options);
    node.spawn("keepalived", command)
}

/// `launcher` is a command that starts keepalived, or empty.
fn keepalived_command(node: &Node, file: &str, launcher: &[&str]) -> Command {
    let path = |name: &str| node.directory().join(name);
    let words = [launcher, &["keepalived"]].concat();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    command
        .args(["--dont-fork", "--no-syslog", "--log-console", "--use-file"])
        .arg(path(file))
        .arg("--pid")
        .arg(path("keepalived.pid"))
        .arg("--vrrp_pid")
        .arg(path("vrrp.pid"))
        .arg("--checkers_pid")
        .arg(path("checkers.pid"))
        .process_group(0);
    command
}

/// Ends keepalived and its child processes before they can remove anything, as `lvsd migrate` does.
fn kill_keepalived(node: &Node, mut keepalived: Process) {
    for signal in ["-STOP", "-KILL"] {
        node.run(["kill", signal, "--", &format!("-{}", keepalived.id())]);
    }
    keepalived.wait();
}

fn import(directory: &Path, arguments: &[&str]) -> String {
    let output = Command::new(LVSD).arg("import").args(arguments).current_dir(directory).output().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 2)), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn lvsd_replaces_a_pair_of_keepalived_and_is_replaced_by_it() {
    let mut cluster = ThreeDirectors::new();
    let mut keepalived = Vec::new();
    for index in [0, 1] {
        let node = &cluster.nodes[index];
        node.set_sysctl("ipv4/ip_forward", "1");
        for interface in ["all", "eth0"] {
            node.set_sysctl(&format!("ipv4/conf/{interface}/send_redirects"), "0");
        }
        fs::write(node.directory().join("keepalived.conf"), keepalived_conf(index)).unwrap();
        keepalived.push(start_keepalived(node, "keepalived.conf", &[]));
    }
    until("the first director is master", || cluster.owners() == [0]);
    until("the service answers", || cluster.client.request(&format!("{VIP}:80")).is_ok());
    let machines = [0, 1].map(|index| Machine::new(&cluster.nodes[index], &keepalived[index]));
    until("keepalived synchronises connections", || {
        machines.iter().all(|machine| machine.sync_daemons().lines().count() == 2)
    });
    let former_daemons = machines.each_ref().map(Machine::sync_daemons);
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 20);
    let watcher = cluster.watch_arp();

    let file = |index: usize| cluster.nodes[index].directory().join("keepalived.conf").display().to_string();
    let witness = ["--witness", "litsha23=192.168.71.23"];
    let config = import(Path::new("/"), &[&["keepalived", &file(0), &file(1)], &witness[..]].concat());
    cluster.prepare(3, &config);

    let backup = &machines[1];
    backup.fail_next_start();
    let error = backup.expect_exit(1, "lvsd migrate keepalived");
    assert!(error.contains("keepalived runs again: lvsd does not start"), "{error}");
    assert_eq!(backup.sync_daemons(), former_daemons[1], "after a failed migration");

    cluster.directors[1].write(&format!("{config}\n[sync]\nenabled = false\n"));
    backup.expect_exit(0, "lvsd migrate keepalived");
    assert_eq!(backup.sync_daemons(), former_daemons[1], "lvsd needs no daemons of its own");
    cluster.directors[1].write(&config);

    let report = backup.expect_exit(0, "lvsd migrate keepalived");
    assert_eq!(backup.sync_daemons(), "");
    for advice in report.split('`').filter(|part| part.starts_with("lvsd ipvs")) {
        backup.expect_exit(0, advice);
    }
    assert_eq!(backup.sync_daemons(), former_daemons[1], "{report}");

    // First the witness, then the backup, and the master last.
    cluster.directors[2].start_with(&["--node", NAMES[2]]);
    for index in [1, 0] {
        machines[index].expect_exit(0, "lvsd migrate keepalived");
        keepalived.pop().unwrap().wait();
        cluster.directors[index].start_with(&["--adopt", "--node", NAMES[index]]);
        load.wait_for_requests(20);
    }
    until("the cluster owns the VIP", || {
        (0..3).all(|index| cluster.status(index).vips[0].owner.as_deref() == Some(NAMES[0]))
    });
    until("no director has a problem", || (0..2).all(|index| cluster.status(index).problems.is_empty()));
    // The sessions that began under keepalived survive only if lvsd copies them.
    for index in [1, 0] {
        cluster.run(0, ["vip", "move", "web", NAMES[index]]);
        load.wait_for_requests(20);
    }
    watcher.assert_one_owner();
    let outcome = load.stop();
    outcome.assert_no_failures();
    assert!(outcome.session_answers > 20);

    // The other way round, the master is first: it keeps the VIP while keepalived starts.
    let probe = Load::patient_probes(&cluster.client, &format!("{VIP}:80"));
    cluster.run(0, ["vip", "unmanage", "web"]);
    // Otherwise, keepalived removes the address at its start, and adds it after more than three seconds.
    let master = keepalived_conf(0).replace("  priority 150\n", "  priority 255\n  state MASTER\n");
    fs::write(cluster.nodes[0].directory().join("keepalived.conf"), master).unwrap();
    for index in [0, 1] {
        cluster.stop(index, Signal::SIGTERM);
        machines[index].expect_exit(0, "lvsd migrate --back keepalived");
        assert_eq!(cluster.nodes[index].has_address("lo", VIP), index == 0, "only the owner needs a copy");
        keepalived.push(start_keepalived(&cluster.nodes[index], "keepalived.conf", &[]));
        until("the first director is master", || cluster.owners() == [0]);
        probe.wait_for_answers(20);
    }
    until("keepalived has its sync daemons again", || {
        machines.each_ref().map(Machine::sync_daemons) == former_daemons
    });
    // A backup that hears no master takes over after 3.6 s.
    throughout(Duration::from_secs(5), "only the first director is master", || cluster.owners() == [0]);
    let results = probe.stop();
    println!("{} requests answered, longest gap {:?}", results.answered(), results.longest_gap());
    results.assert_no_failures();
}

#[test]
fn a_floating_address_migrates_and_returns_where_leases_cannot_be_enforced() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let node = cluster.nodes[0].clone();
    let _program = Responder::start(&node, [format!("{VIP}:80")]);
    let is_served = |cluster: &ThreeDirectors| {
        cluster.owners() == [0] && cluster.client.request(&format!("{VIP}:80")).is_ok()
    };
    let conf = format!(
        "vrrp_instance web {{\n  interface eth0\n  virtual_router_id 51\n  priority 255\n  virtual_ipaddress {{\n    {VIP}/24\n  }}\n}}\n"
    );
    fs::write(node.directory().join("keepalived.conf"), conf).unwrap();
    let mut keepalived = start_keepalived(&node, "keepalived.conf", &[]);
    until("keepalived serves the VIP", || is_served(&cluster));

    cluster.prepare(3, &[&with_witness(), VIPS].concat());
    let machine = Machine::new(&node, &keepalived).without_bpf();
    let report = machine.expect_exit(0, "lvsd migrate keepalived");
    assert!(report.contains("cannot enforce leases"), "{report}");
    keepalived.wait();
    for index in [2, 0] {
        cluster.directors[index].start_through(&WITHOUT_BPF);
        cluster.directors[index].start_with(&["--adopt", "--node", NAMES[index]]);
    }
    until("lvsd serves the VIP", || cluster.status(0).vips[0].mine && is_served(&cluster));

    assert!(cluster.directors[0].expect_exit(1, "vip unmanage web").contains("does not enforce"));
    machine.set_substate("running");
    let socket = cluster.directors[0].socket().display().to_string();
    machine.expect_exit(0, &format!("lvsd migrate --back keepalived --socket {socket}"));
    cluster.stop(0, Signal::SIGTERM);
    let _keepalived = start_keepalived(&node, "keepalived.conf", &[]);
    until("keepalived serves the VIP again", || is_served(&cluster));
}

#[test]
fn keepalived_replaces_a_dead_lvsd_without_an_outage() {
    go_back_without_a_daemon("failed");
}

#[test]
fn keepalived_replaces_an_lvsd_that_systemd_keeps_restarting() {
    go_back_without_a_daemon("auto-restart");
}

/// Without the status, `migrate` cannot tell the cluster to leave the VIPs on this machine.
#[test]
fn a_starting_daemon_with_an_unreadable_status_is_not_stopped() {
    let lab = Lab::new();
    let node = lab.node("director");
    let machine = Machine::without_keepalived(&node);
    machine.set_substate("start");
    let listener = UnixListener::bind(node.directory().join("starting.sock")).unwrap();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]").unwrap();
    });

    let output = machine.expect_exit(1, "lvsd migrate --back keepalived --socket starting.sock");
    assert!(output.contains("cannot read the answer of the daemon"), "{output}");
}

fn go_back_without_a_daemon(substate: &str) {
    let mut site = ThreeDirectors::new();
    let node = site.nodes[0].clone();
    let file = format!(
        "[[vip]]\nname = 'web'\naddresses = ['{VIP}/24']\ninterface = 'eth0'\n\
         [[service]]\nname = 'http'\nvip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'\nrealservers = ['192.168.71.220']\nmonitor = 'none'\n"
    );
    // lvsd has taken this address over from keepalived.
    node.add_address("eth0", &format!("{VIP}/24"));
    site.directors.push(Director::start(&node, &file));
    until("the service answers", || site.client.request(&format!("{VIP}:80")).is_ok());
    until("lvsd has stored its file", || lvsd::rollout::last_loaded_copy(node.directory()).is_some());
    site.stop(0, Signal::SIGKILL);
    site.directors[0].write("a broken file");

    let machine = Machine::without_keepalived(&node);
    // The daemon of a running unit can have another socket, and its cluster must first leave the VIPs unmanaged.
    machine.set_substate("running");
    assert!(machine.expect_exit(1, "lvsd migrate --back keepalived").contains("--socket"));
    machine.set_substate(substate);
    machine.expect_exit(0, "lvsd migrate --back keepalived");
    let probe = site.probe();
    fs::write(node.directory().join("keepalived.conf"), keepalived_conf(0)).unwrap();
    let _keepalived = start_keepalived(&node, "keepalived.conf", &[]);
    until("keepalived has removed the address", || !site.has_vip(0));
    until("keepalived is master", || site.has_vip(0));
    probe.wait_for_answers(20);
    probe.stop().assert_no_failures();
}

/// The sample configurations in Debian's packages. `scripts/test` extracts them.
fn samples(package: &str) -> PathBuf {
    repository().join("target/samples").join(package)
}

/// The samples of keepalived that have services, with their texts.
fn keepalived_samples() -> Vec<(PathBuf, String)> {
    let files = fs::read_dir(samples("keepalived/usr/share/doc/keepalived/samples")).unwrap();
    let files = files
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.to_string_lossy().contains("keepalived.conf"));
    let texts =
        files.map(|file| (file.clone(), String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned()));
    let samples: Vec<_> =
        texts.filter(|(_, text)| text.lines().any(|line| line.starts_with("virtual_server "))).collect();
    assert!(samples.len() >= 10, "{} samples", samples.len());
    samples
}

/// The commands that create the IPVS table of a node.
fn table(node: &Node) -> BTreeSet<String> {
    node.run(["ipvsadm", "-Sn"]).lines().map(str::to_owned).collect()
}

/// Starts lvsd without a cluster and without checks, and returns the IPVS table.
fn table_of_lvsd(node: &Node, config: &str) -> BTreeSet<String> {
    let mut config: Table = config.parse().unwrap();
    config.remove("cluster");
    config.remove("vip");
    for service in config["service"].as_array_mut().unwrap() {
        let service = service.as_table_mut().unwrap();
        service.insert("monitor".to_owned(), "none".into());
        for realserver in service.get_mut("realservers").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(realserver) = realserver.as_table_mut() {
                realserver.remove("monitor");
            }
        }
    }
    let mut director = Director::start(node, &config.to_string());
    let table = table(node);
    let output = director.lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    director.wait();
    table
}

#[test]
fn keepalived_and_lvsd_create_the_same_table() {
    let lab = Lab::new();
    let switch = lab.switch();
    // Without a route, checks would fail at once.
    let node = lab.node("director").link(&switch, "192.168.200.1/16").gateway("192.168.255.254");
    for (sample, text) in keepalived_samples() {
        let config =
            import(Path::new("/"), &["keepalived", sample.to_str().unwrap(), "--node", "director=192.0.2.1"]);
        let expected = table_of_lvsd(&node, &config);
        // With `alpha`, realservers are only added when their checks pass.
        let text = text.replace("\n  alpha\n", "\n");
        fs::write(node.directory().join("sample.conf"), text).unwrap();
        let mut keepalived = start_keepalived(&node, "sample.conf", &["--check"]);
        // Its checks fail after a while, and it removes the realservers.
        until(&format!("the table of {} is {expected:#?}", sample.display()), || table(&node) == expected);
        keepalived.signal(Signal::SIGTERM);
        keepalived.wait();
    }
}

#[test]
fn keepalived_and_lvsd_read_wrong_values_alike() {
    // (the lines of a service, those of its second realserver)
    let lines = [
        ("lb_kind dr", "weight 5;"),
        ("lb_kind DR\nlb_kind nat", "weight high"),
        ("lb_kind TUN gue port 6080", "weight 3\nweight -1"),
        ("sh-port\nlb_algo sh\nsh-fallback", "lvs_method tun"),
        ("weight 0\npersistence_timeout 2678401", "lthreshold 5"),
        ("real_server localhost 80 {\n}\nreal_server 10.0.0.3 http {\n}", "uthreshold 7.5"),
        ("real_server 10.0.0.3 81,82{weight 2}", ""),
    ];
    let service = |(number, (service, realserver)): (usize, (&str, &str))| {
        format!(
            "virtual_server 192.0.2.{number} 80 {{\nprotocol tcp\n{service}\nreal_server 10.0.0.1 8080 {{\n}}\n\
             real_server 10.0.0.2 8080 {{\n{realserver}\n}}\n}}\n"
        )
    };
    let lab = Lab::new();
    let node = lab.node("director").link(&lab.switch(), "10.0.0.21/24");
    let text: String = (1..).zip(lines).map(service).collect();
    fs::write(node.directory().join("wrong.conf"), text).unwrap();
    let expected = table_of_lvsd(&node, &import(node.directory(), &["keepalived", "wrong.conf"]));
    let _keepalived = start_keepalived(&node, "wrong.conf", &["--check"]);
    until(&format!("the table is {expected:#?}"), || table(&node) == expected);
}

#[test]
fn ldirectord_and_lvsd_create_the_same_table() {
    let lab = Lab::new();
    let switch = lab.switch();
    let node = lab.node("director").link(&switch, "192.168.6.1/16");
    let sample =
        fs::read_to_string(samples("ldirectord/usr/share/doc/ldirectord/examples/ldirectord.cf")).unwrap();
    // All examples are commented out except the first one, whose address two others use as well.
    let uncommented = |line: &str| {
        let line = line.strip_prefix('#').filter(|line| line.starts_with(['\t', 'v'])).unwrap_or(line);
        line.replace("checktype=negotiate", "checktype=on") + "\n"
    };
    let text: String = sample.lines().map(uncommented).collect();
    let text = text.replace(
        "virtual=192.168.6.240:80\n\treal=192.168.6.2->",
        "virtual=192.168.6.241:80\n\treal=192.168.6.2->",
    );
    // ldirectord starts several processes for each realserver, which takes long in an emulated guest.
    let end = text.match_indices("\nvirtual").nth(3).unwrap().0;
    let text = format!("supervised=yes\n{}\n", &text[..end]);
    fs::write(node.directory().join("ldirectord.cf"), &text).unwrap();
    let config = import(node.directory(), &["ldirectord", "ldirectord.cf"]);
    let expected = table_of_lvsd(&node, &config);
    let mut command = Command::new("ldirectord");
    command.arg(node.directory().join("ldirectord.cf")).arg("start");
    let _ldirectord = node.spawn("ldirectord", command);
    until(&format!("the table is {expected:#?}"), || table(&node) == expected);
}
