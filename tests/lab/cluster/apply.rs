//! One command changes the file of all nodes.

mod confirmation;
mod outages;
mod recipes;
mod repairs;
mod trust;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

use harness::client::Load;
use harness::disk::Disk;
use harness::network::Node;
use harness::three_directors::{
    BOTH_WAYS, CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, accept_all, drop_packets,
};
use harness::wait::until;
use nix::sys::signal::Signal;

const ALL: [usize; 3] = [0, 1, 2];
const SEPARATE_FILE: &str = "[[alert]]\non = ['state_error']\nwebhook = { file = 'webhook' }\n";

/// The scheduler shows in the kernel which file a director has loaded.
fn file(scheduler: &str) -> String {
    format!(
        "{CLUSTER}{VIPS}[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nscheduler = '{scheduler}'\nforward = 'nat'\n\
         realservers = ['192.168.71.220', '192.168.71.221']\n\
         monitor = {{ type = 'http', port = 8099, path = '/health', interval = '2s', timeout = '1s' }}\n"
    )
}

/// The path `/health` always passes, and `/once` once for each director.
fn serve_checks(node: &Node) {
    let listener = node.enter(|| TcpListener::bind("0.0.0.0:8099")).unwrap();
    thread::spawn(move || {
        let mut seen = BTreeSet::new();
        while let Ok((mut stream, peer)) = listener.accept() {
            let mut request = [0; 2048];
            drop(stream.set_read_timeout(Some(std::time::Duration::from_millis(500))));
            let length = stream.read(&mut request).unwrap_or_default();
            let request = &request[..length];
            let passes = request.starts_with(b"GET /health")
                || (request.starts_with(b"GET /once") && seen.insert(peer.ip()));
            let status = if passes { "200 OK" } else { "404 Not Found" };
            drop(stream.write_all(format!("HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes()));
        }
    });
}

fn prepare(file: &str) -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.realservers.iter().for_each(serve_checks);
    cluster.prepare(NAMES.len(), file);
    cluster
}

fn start(file: &str) -> ThreeDirectors {
    let mut cluster = prepare(file);
    cluster.launch();
    cluster.until_settled();
    cluster.allow_apply();
    cluster
}

fn uses(cluster: &ThreeDirectors, index: usize, scheduler: &str) -> bool {
    let services = cluster.nodes[index].ipvs_services();
    let is_in_kernel = services.iter().any(|listing| listing.service.scheduler.as_str() == scheduler);
    cluster.directors[index].file() == file(scheduler) && is_in_kernel
}

#[track_caller]
fn assert_all_use(cluster: &ThreeDirectors, scheduler: &str) {
    assert_eq!(ALL.map(|it| uses(cluster, it, scheduler)), [true; 3], "the file with {scheduler}");
}

#[track_caller]
fn until_used(cluster: &ThreeDirectors, members: &[usize], scheduler: &str) {
    until(&format!("{members:?} use the file with {scheduler}"), || {
        members.iter().all(|it| uses(cluster, *it, scheduler))
    });
}

#[test]
fn a_typo_is_refused_and_a_change_is_rolled_back_under_load() {
    let cluster = start(&file("rr"));
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 2);
    let vip_events = || {
        ALL.map(|it| cluster.directors[it].events().iter().filter(|it| it.kind.starts_with("vip_")).count())
    };
    let before = vip_events();
    cluster.directors[1].fail_to_apply(
        &file("wrr").replace("/health", "/helth"),
        &["nothing was changed", "404", "--force", "refuses new connections"],
    );
    assert_all_use(&cluster, "rr");
    // A change of the scheduler would refuse some clients, as the plan above has said.
    let new = file("rr")
        .replace("/health", "/healthz")
        .replace("'192.168.71.221'", "{ address = '192.168.71.221', weight = 7 }");
    cluster.directors[1].apply(&new, "-m weighted");
    for (director, node) in cluster.directors.iter().zip(&cluster.nodes) {
        assert!(director.file() == new && node.run(["ipvsadm", "-Sn"]).contains("-w 7"));
    }
    let text = cluster.directors[2].expect_exit(0, "history");
    assert!(["weighted", NAMES[1], "root"].iter().all(|it| text.contains(it)), "{text}");
    cluster.run(2, ["rollback"]);
    cluster.run(2, ["status"]);
    assert_all_use(&cluster, "rr");
    load.stop().assert_no_failures();
    assert_eq!((cluster.owners(), vip_events()), (vec![0], before));
}

#[test]
fn a_refusal_of_one_node_changes_no_node() {
    let mut cluster = prepare(&file("rr"));
    let disk = Disk::new(&cluster.nodes[2]);
    disk.give_to(&mut cluster.directors[2]);
    cluster.launch();
    cluster.until_settled();
    let refuse = |file: &str, phrase: &str| {
        cluster.directors[0].fail_to_apply(file, &["nothing was changed", phrase]);
        assert_all_use(&cluster, "rr");
    };
    let new = file("wrr");
    refuse(&new, "lvsd allow-apply");
    cluster.allow_apply();
    for node in &cluster.nodes[..2] {
        let path = node.directory().join("webhook");
        fs::write(&path, "http://192.168.71.99:9001/\n").unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
    refuse(&new.replace("port = 80\n", "prot = 80\n"), "new.toml:");
    refuse(&format!("{new}{SEPARATE_FILE}"), NAMES[2]);
    refuse(&new.replace("192.168.68.203", "192.168.68.204"), "nodes");
    for node in &cluster.nodes {
        fs::copy(node.directory().join("authkeys"), node.directory().join("other")).unwrap();
    }
    refuse(&new.replace("[cluster]\n", "[cluster]\nkeys = 'other'\n"), "keys");
    disk.fill();
    refuse(&new, NAMES[2]);
    disk.make_space();

    cluster.directors[1].write(&file("lc"));
    cluster.directors[0].fail_to_apply(&new, &[NAMES[1], "--overwrite"]);
    assert_eq!(cluster.directors[1].file(), file("lc"));
    cluster.directors[0].apply(&new, "--overwrite");
    assert_all_use(&cluster, "wrr");
    let history = cluster.directors[1].history();
    let edit = history["versions"].as_array().unwrap().iter().find(|it| it["origin"] == "edit");
    cluster.run(1, ["rollback", edit.unwrap_or_else(|| panic!("{history}"))["checksum"].as_str().unwrap()]);
    assert_all_use(&cluster, "lc");
}

#[test]
fn a_change_that_fails_after_its_trial_is_undone_unless_forced() {
    let cluster = start(&file("rr"));
    let failing = file("wrr").replace("/health", "/once");
    // The guest has no module for this scheduler.
    for new in [&file("twos"), &failing] {
        cluster.directors[1].fail_to_apply(new, &["returned to the former file"]);
        until_used(&cluster, &ALL, "rr");
        cluster.until_settled();
    }
    cluster.directors[1].apply(&failing, "--force");
    until("all checks have failed", || ALL.iter().all(|it| cluster.status(*it).services[0].serving == 0));
    assert!(cluster.directors.iter().all(|it| it.file() == failing), "{}", cluster.directors[1].history());
}

#[test]
fn the_first_checks_of_the_next_owner_count_if_the_owner_stops() {
    let cluster = start(&file("rr"));
    let failing = file("wrr").replace("/health", "/once");
    thread::scope(|scope| {
        scope.spawn(|| cluster.directors[1].fail_to_apply(&failing, &["returned to the former file"]));
        until("all have switched", || cluster.directors.iter().all(|it| it.file() == failing));
        cluster.directors[0].signal(Signal::SIGTERM);
    });
    until_used(&cluster, &[1, 2], "rr");
}

#[test]
fn nodes_agree_after_simultaneous_changes_an_absence_and_reloads() {
    let mut cluster = start(&file("rr"));
    let base = format!("--base {}", cluster.directors[0].history()["current"]);
    let schedulers = ["wrr", "lc"];
    let outputs = thread::scope(|scope| {
        let threads = [0, 1].map(|index| {
            let director = &cluster.directors[index];
            let command = director.apply_command(&file(schedulers[index]), &base);
            scope.spawn(move || director.lvsd(command.split(' ')))
        });
        threads.map(|it| it.join().unwrap())
    });
    assert_ne!(outputs[0].status.success(), outputs[1].status.success(), "{outputs:?}");
    assert_all_use(&cluster, schedulers[usize::from(outputs[1].status.success())]);

    cluster.stop(2, Signal::SIGTERM);
    cluster.until_dc(&[0, 1]);
    cluster.directors[0].apply(&file("wlc"), "");
    // Heartbeats pass, but files do not.
    for hook in BOTH_WAYS {
        drop_packets(&cluster.nodes[2], hook, "tcp dport 694");
    }
    cluster.start_again(2);
    until("the director is not ready with its old file", || {
        cluster.status(0).vips[0].obstacles.contains_key(NAMES[2])
            && cluster.status(2).problems.iter().any(|it| it.what.contains("has not finished switching"))
    });
    accept_all(&cluster.nodes[2]);
    until_used(&cluster, &ALL, "wlc");
    cluster.until_settled();

    for director in &cluster.directors[..2] {
        director.write(&file("sed"));
        director.request_reload();
    }
    until_used(&cluster, &ALL, "sed");
    let history = cluster.directors[0].history();
    assert!(
        history["versions"][0]["origin"] == "reload"
            && history["versions"][0]["version"] == history["current"],
        "{history}"
    );
}

#[test]
fn an_interface_that_no_director_has_is_refused() {
    let cluster = start(&file("rr"));
    let misspelt = file("rr").replace("eth0", "eht0");
    cluster.directors[0].fail_to_apply(&misspelt, &["vip web would have no owner", "has no interface eht0"]);
    assert_all_use(&cluster, "rr");

    cluster.nodes[2].run(["ip", "link", "add", "eht0", "up", "type", "dummy"]);
    cluster.directors[0].apply(&misspelt, "-m renamed");
    until("the director with that interface has the VIP", || cluster.nodes[2].has_address("eht0", VIP));

    let planned = file("rr").replace("eth0", "bond0");
    cluster.directors[0].fail_to_apply(&planned, &["use --force"]);
    cluster.directors[0].apply(&planned, "--force");
    assert!(cluster.directors.iter().all(|director| director.file() == planned));
}
