//! Faults of the owner with short leases: there are never two owners of the VIPs, over IPv4 or IPv6, and clients get
//! answers.

mod hosts;
mod tcx;

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use harness::arp_watcher::{ArpWatcher, INTERVAL};
use harness::client::Load;
use harness::director::Director;
use harness::repetitions;
use harness::threads::Stopped;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIP, VIPS, config_with_realservers};
use harness::wait::{throughout, until};
use netlink_packet_route::link::InfoKind;
use nix::sys::signal::Signal;

const VIP6: &str = r#"
[[vip]]
name = "web6"
addresses = ["fd00:71::205/64"]
interface = "eth0"
prefer = { litsha21 = 200 }
"#;

/// Each host receives every request of the ARP watchers, 200 per second. An emulated guest has little processor time to spare.
const REALSERVERS: usize = 1;

/// Three directors with heartbeats every 100 ms.
fn file(deadtime: &str) -> String {
    let cluster = CLUSTER.replace("\"200ms\"", "\"100ms\"").replace("\"1s\"", &format!("\"{deadtime}\""));
    config_with_realservers(&cluster, &format!("{VIPS}{VIP6}"), REALSERVERS)
}

/// Causes a fault and returns how to end it.
type Fault = fn(&mut ThreeDirectors) -> Recovery;
type Recovery = Box<dyn FnOnce(&mut ThreeDirectors)>;

const KILLED: (&str, Fault) = ("SIGKILL", |cluster| {
    cluster.stop(0, Signal::SIGKILL);
    until_replaced(cluster);
    Box::new(|cluster| cluster.start_again(0))
});
const FROZEN: (&str, Fault) = ("SIGSTOP for 2 s", |cluster| stopped(cluster, 2000));

const FAULTS: &[(&str, Fault)] = &[
    ("all links cut", |cluster| {
        cluster.cut_off(0);
        Box::new(|cluster| cluster.reconnect(0))
    }),
    KILLED,
    ("SIGKILL, and five starts with a broken file", |cluster| {
        cluster.stop(0, Signal::SIGKILL);
        cluster.directors[0].write("[cluster\n");
        for _ in 0..5 {
            cluster.directors[0].startup_error(&[]);
        }
        until_replaced(cluster);
        Box::new(|cluster| {
            cluster.directors[0].write(&file("500ms"));
            cluster.start_again(0);
        })
    }),
    ("SIGSTOP for 0.2 s", |cluster| stopped(cluster, 200)),
    FROZEN,
    ("frozen cgroup", |cluster| {
        let cgroup = "/sys/fs/cgroup/lvsd-frozen";
        fs::create_dir_all(cgroup).expect("a cgroup");
        let write =
            move |file: &str, text: &str| fs::write(format!("{cgroup}/{file}"), text).expect("a cgroup file");
        write("cgroup.procs", &cluster.directors[0].id().to_string());
        write("cgroup.freeze", "1");
        sleep(Duration::from_secs(1));
        Box::new(move |_| write("cgroup.freeze", "0"))
    }),
    ("real-time load on the owner's processor", |cluster| {
        pin(cluster, "1", "0");
        let load = cluster.nodes[0]
            .spawn("load", command("chrt -f 50 taskset -c 1 sh -c", &["while :; do :; done"]));
        sleep(Duration::from_secs(1));
        // The emulated machine has only two processors, and the other directors need more than one.
        drop(load);
        pin(cluster, "0,1", "0,1");
        Box::new(|_| {})
    }),
    ("filter removed, then SIGKILL", |cluster| {
        cluster.nodes[0].run(["tc", "qdisc", "del", "dev", "eth0", "clsact"]);
        until("the filter is restored", || {
            cluster.nodes[0].run(["tc", "filter", "show", "dev", "eth0", "egress"]).contains("lvsd_lease")
        });
        cluster.stop(0, Signal::SIGKILL);
        until_replaced(cluster);
        Box::new(|cluster| cluster.start_again(0))
    }),
    ("nft flush ruleset", |cluster| {
        cluster.nodes[0].run(["nft", "flush", "ruleset"]);
        Box::new(|_| {})
    }),
    ("an unrelated interface flaps", |cluster| {
        let rtnl = &cluster.nodes[0].namespace().rtnl;
        rtnl.add("flaps", InfoKind::Dummy);
        for _ in 0..100 {
            rtnl.set_down("flaps");
            rtnl.set_up("flaps");
        }
        Box::new(|cluster| drop(cluster.nodes[0].run(["ip", "link", "del", "flaps"])))
    }),
];

/// Waits for the next owner. Until its lease ends, a killed owner serves clients, so their answers prove no takeover.
fn until_replaced(cluster: &ThreeDirectors) {
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
}

fn stopped(cluster: &mut ThreeDirectors, milliseconds: u64) -> Recovery {
    cluster.directors[0].signal(Signal::SIGSTOP);
    sleep(Duration::from_millis(milliseconds));
    Box::new(|cluster| cluster.directors[0].signal(Signal::SIGCONT))
}

fn command(words: &str, more: &[&str]) -> std::process::Command {
    let mut words = words.split(' ');
    let mut command = std::process::Command::new(words.next().expect("a program"));
    command.args(words).args(more);
    command
}

/// Runs the owner on some processors and everything else on others.
fn pin(cluster: &ThreeDirectors, owner: &str, others: &str) {
    let processes = cluster.directors.iter().map(Director::id).chain([std::process::id()]);
    for (index, process) in processes.enumerate() {
        let processors = if index == 0 { owner } else { others };
        cluster.nodes[0].run(["taskset", "-a", "-p", "-c", processors, &process.to_string()]);
    }
}

#[test]
fn two_directors_never_answer_despite_faults_of_the_owner() {
    withstand(FAULTS);
}

/// Only the kernel's filter ends the answers of an owner that is killed or frozen. These faults need no second processor.
#[test]
fn a_killed_or_frozen_owner_stops_answering() {
    withstand(&[KILLED, FROZEN]);
}

fn withstand(faults: &[(&str, Fault)]) {
    let mut cluster = ThreeDirectors::with_realservers(REALSERVERS);
    cluster.start_with(&file("500ms"));
    cluster.station.add_address("eth0", "fd00:71::99/64");
    let mut table = Vec::new();
    for (name, begin) in faults {
        for round in 1..=repetitions(1, 3) {
            println!("{name}, round {round}");
            cluster.until_settled();
            let watchers = [("192.168.71.99", "192.168.71.205"), ("fd00:71::99", "fd00:71::205")]
                .map(|(own, vip)| ArpWatcher::start(&cluster.station, own, vip, INTERVAL));
            let probe = cluster.probe();
            probe.wait_for_answers(10);
            let end = begin(&mut cluster);
            probe.wait_for_answers(20);
            let gap = probe.gap_so_far();
            end(&mut cluster);
            cluster.until_settled();
            probe.wait_for_answers(20);
            let results = probe.stop();
            for seen in watchers.map(ArpWatcher::stop) {
                assert!(seen.two_owners().is_zero(), "{name}, round {round}: {seen:?}");
            }
            let [gap, longest] = [gap, results.longest_gap()].map(|gap| gap.as_millis());
            table.push(format!("{name:<45} {gap:>6} ms {longest:>6} ms"));
        }
    }
    println!("{:<45} {:>9} {:>9}", "longest time without an answer", "at first", "in all");
    println!("{}", table.join("\n"));
}

#[test]
fn an_owner_that_restarts_within_its_lease_keeps_the_vip() {
    let mut cluster = ThreeDirectors::with_realservers(REALSERVERS);
    // The owner uses 13.35 s of this lease. On a busy machine, an emulated guest needs more than 5 s for a restart.
    cluster.start_with(&file("15s"));
    cluster.until_settled();
    let watcher = cluster.watch_arp();
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 4);
    let restarts = repetitions(8, 20);
    for restart in 1..=restarts {
        cluster.stop(0, Signal::SIGKILL);
        cluster.start_again(0);
        load.wait_for_requests(5);
        assert!(cluster.has_vip(0), "restart {restart}");
        until("the lease is renewed", || {
            let vips = cluster.status(0).vips;
            vips.iter().all(|vip| vip.lease_remaining_seconds.is_some_and(|remaining| remaining > 12.9))
        });
    }
    let report = load.stop();
    report.assert_no_failures();
    assert!(report.session_answers > restarts);
    assert!((1..3).all(|index| !cluster.has_event(index, "vip_acquired", "")), "the VIP must not move");
    watcher.assert_one_owner();
}

#[test]
fn without_the_filter_addresses_expire_before_the_lease() {
    let mut cluster = ThreeDirectors::with_realservers(REALSERVERS);
    cluster.prepare(3, &file("10s"));
    let without_bpf = ["setpriv", "--bounding-set=-bpf,-sys_admin", "--inh-caps=-all"];
    cluster.directors.iter_mut().for_each(|director| director.start_through(&without_bpf));
    cluster.launch();
    cluster.until_settled();
    let problems = cluster.status(0).problems;
    assert!(problems.iter().any(|problem| problem.object.to_string() == "leases"), "{problems:?}");
    throughout(Duration::from_secs(12), "the addresses stay", || cluster.has_vip(0));
    assert!(!cluster.has_event(0, "drift_repaired", ""), "their lifetimes must be renewed in time");
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        cluster.until_settled();
        let watcher = cluster.watch_arp();
        cluster.directors[0].signal(signal);
        until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
        cluster.probe().wait_for_answers(20);
        assert!(!cluster.has_vip(0), "{signal}");
        cluster.directors[0].signal(Signal::SIGCONT);
        let seen = watcher.stop();
        assert!(seen.two_owners().is_zero(), "{signal}: {seen:?}");
    }
}

#[test]
fn filters_of_others_that_run_first_are_named() {
    let mut cluster = ThreeDirectors::new();
    let owner = cluster.nodes[0].clone();
    let tc = |words: &str| owner.run(["tc"].into_iter().chain(words.split('|')));
    let until_error = |cluster: &ThreeDirectors, expected: Option<&str>| {
        until(&format!("the status says {expected:?}"), || {
            let problems = cluster.status(0).problems;
            let found = problems.iter().find(|it| it.what.contains("does not enforce"));
            found
                .zip(expected)
                .map_or_else(|| found.is_none() && expected.is_none(), |(it, text)| it.what.contains(text))
        });
    };
    tc("qdisc|add|dev|eth0|clsact");
    tc("filter|add|dev|eth0|ingress|protocol|ip|prio|1|u32|match|u32|0|0|flowid|1:1");
    cluster.start();
    cluster.until_owner(0);
    until_error(&cluster, Some("a tc filter with priority 1 for ingress"));
    tc("filter|del|dev|eth0|ingress|prio|1");
    until_error(&cluster, None);

    // Of the programs with one priority, the latest runs first.
    tc("filter|add|dev|eth0|egress|prio|1|handle|7|bpf|bytecode|1,6 0 0 4294967295,");
    until_error(&cluster, Some("a tc filter with priority 1 for egress"));
    tc("filter|del|dev|eth0|egress|prio|1|handle|7|bpf");
    tc("filter|add|dev|eth0|egress|prio|2|bpf|bytecode|1,6 0 0 4294967295,");
    until_error(&cluster, None);
}

#[test]
fn a_standby_has_the_qdisc_before_its_takeover_and_no_filter() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    cluster.start_with(&format!("{CLUSTER}{VIPS}"));
    cluster.until_owner(0);
    let standby = &cluster.nodes[1];
    assert!(!cluster.has_event(1, "vip_acquired", ""));
    assert!(standby.run(["tc", "qdisc", "show", "dev", "eth0"]).contains("clsact"));
    assert_eq!(standby.run(["tc", "filter", "show", "dev", "eth0", "ingress"]).trim(), "");
}

#[test]
fn a_hanging_director_loses_the_vip_until_it_recovers() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let (watcher, probe) = (cluster.watch_arp(), cluster.probe());
    let stopped = Stopped::new(&cluster.directors[0], "director");
    until("another director has the VIP", || !cluster.has_vip(0) && cluster.owners().len() == 1);
    let reports_reason = |index: usize| {
        let problems = cluster.status(index).problems;
        problems.iter().any(|problem| {
            problem.object.to_string() == "node litsha21"
                && problem.what.contains("a part of its daemon hangs")
        })
    };
    until("the others report the reason", || reports_reason(1) && reports_reason(2));
    probe.wait_for_answers(20);
    println!("longest time without an answer: {:?}", probe.gap_so_far());
    drop(stopped);
    cluster.until_settled();
    watcher.assert_one_owner();
}
