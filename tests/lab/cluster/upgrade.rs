//! Three directors are upgraded from a release and back, one after the other, while clients are connected.

mod earlier;
mod version_0_3;

use std::fs;
use std::path::{Path, PathBuf};

use harness::client::{Activity, Client, Load, Source};
use harness::director::{LVSD, release_program};
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, accept_all, config, drop_packets};
use harness::wait::until;
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};
use nix::sys::signal::Signal;
use regex::Regex;
use serde_json::Value;

use super::next_owner::{network, service};
use super::sync::{established, raise_file_limit};
use crate::alert::notifications::STATION;
use crate::alert::webhooks::Webhook;

/// The latest release is first. `RELEASES` in scripts/build.sh has the same commits.
const RELEASES: [Release; 4] = [
    Release { commit: "928e853", drain_answer: "on all directors" },
    version_0_3::RELEASE,
    earlier::RELEASE,
    // Its nodes cannot read overrides in the document.
    Release { commit: "c600372", drain_answer: "earlier release" },
];

struct Release {
    commit: &'static str,
    /// What an upgraded director answers to `lvsd realserver drain` while another director has the release.
    drain_answer: &'static str,
}

impl Release {
    fn program(&self) -> PathBuf {
        release_program(self.commit)
    }
}

const COUNT: usize = 90;
const LEAVING: &str = ", \"192.168.71.222\"";

const HELD: &str = r#"
[[service]]
name = "held"
vip = "web"
port = 1080
scheduler = "rr"
forward = "nat"
drain_timeout = "1h"
realservers = ["192.168.71.220", "192.168.71.221", "192.168.71.222"]
monitor = { type = "tcp", interval = "2s", timeout = "1s" }
"#;

const CONSTRAINT: &str = r##"
[[location]]
id = "rather-not"
vip = "web"
score = -10
all = [{ attribute = "#uname", operation = "eq", value = "litsha23" }]
"##;

/// Without the document, the VIP would be at the second director.
fn file() -> String {
    config(CLUSTER, &format!("{}{HELD}", VIPS.replace(NAMES[0], NAMES[1])))
}

/// What a director has stored.
#[derive(Debug, PartialEq)]
struct Stored {
    /// Standby, the move and the constraint.
    document: String,
    /// The weights of the realservers that an operator drains, and that have left the file.
    table: String,
    /// Files that were put aside.
    damaged: Vec<String>,
}

impl Stored {
    fn read(cluster: &ThreeDirectors, index: usize) -> Self {
        let output = cluster.directors[index].lvsd(["cib", "query"]);
        assert!(output.status.success(), "{output:?}");
        let files = fs::read_dir(cluster.nodes[index].directory()).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        Self {
            document: String::from_utf8(output.stdout).unwrap(),
            table: cluster.nodes[index].run(["ipvsadm", "-S", "-n"]),
            damaged: names.filter(|name| name.ends_with(".damaged") || name.ends_with(".refused")).collect(),
        }
    }
}

/// Removes the version of a document, and the node and the time in milliseconds from each override.
fn without_origin(document: &str) -> String {
    Regex::new(r#"(?m)^version = ".*"$|, node = "\w+"|\d{13}"#)
        .unwrap()
        .replace_all(document, "")
        .into_owned()
}

/// Returns the term and the vote that a director has stored.
fn vote(cluster: &ThreeDirectors, index: usize) -> (u64, Option<u64>) {
    let text = fs::read_to_string(cluster.nodes[index].directory().join("vote.json")).unwrap();
    let vote: Value = serde_json::from_str(text.lines().nth(1).unwrap()).unwrap();
    (vote["term"].as_u64().unwrap(), vote["vote"].as_u64())
}

/// Returns when the history of a stopped director begins, in seconds since 1970.
fn begin_of_history(cluster: &ThreeDirectors, index: usize) -> Option<i64> {
    let file = fs::read(cluster.nodes[index].directory().join("history")).unwrap();
    // A line and a length of eight bytes are before the JSON, and binary data after it.
    let json = file.iter().position(|byte| *byte == b'\n').unwrap() + 9;
    let head = serde_json::Deserializer::from_slice(&file[json..]).into_iter::<Value>().next();
    head.unwrap().unwrap()["rows"][0][0].as_i64()
}

/// Waits as the documentation requires before the next director is upgraded.
#[track_caller]
fn until_no_problems(cluster: &ThreeDirectors) {
    until("no director reports a problem, and the first one owns the VIP", || {
        (0..NAMES.len()).all(|index| cluster.status(index).problems.is_empty()) && cluster.has_vip(0)
    });
}

/// Starts directors with the release, and changes their document.
fn start_release(cluster: &mut ThreeDirectors, program: &Path) {
    cluster.prepare(NAMES.len(), &file());
    cluster.directors.iter_mut().for_each(|director| director.install(program));
    cluster.launch();
    cluster.until_owner(1);
    cluster.run(1, ["vip", "move", "web", NAMES[0]]);
    cluster.run(1, ["node", "standby", NAMES[2]]);
    let file = cluster.nodes[1].directory().join("constraint.toml");
    fs::write(&file, CONSTRAINT).unwrap();
    cluster.run(1, ["cib", "set", file.to_str().unwrap()]);
    until_no_problems(cluster);
}

#[test]
fn directors_of_two_releases_deliver_alerts_for_each_other() {
    deliver_alerts(&RELEASES[0]);
}

fn deliver_alerts(release: &Release) {
    let mut cluster = ThreeDirectors::new();
    let webhook = Webhook::start(&cluster.station, 9001, None);
    let alert = format!("[[alert]]\non = ['refused']\nwebhook = 'http://{STATION}:9001/lvsd'\n");
    cluster.prepare(NAMES.len(), &(config(CLUSTER, VIPS) + &alert));
    cluster.directors[1].install(&release.program());
    cluster.launch();
    cluster.until_owner(0);
    for index in [0, 1] {
        drop_packets(&cluster.nodes[index], "output", "tcp dport 9001");
        assert!(!cluster.directors[index].reload("nonsense").status.success());
        let delivered = format!("{} has delivered it", NAMES[index + 1]);
        until(&delivered, || cluster.has_event(index, "alert_failed", &delivered));
        assert_eq!(webhook.messages()[index]["node"], NAMES[index]);
        accept_all(&cluster.nodes[index]);
    }
}

/// Sets the limit that the unit has. Linux 5.10 counts maps as locked memory, and 0.2.0 does not raise the limit if it finds pinned maps.
fn raise_memlock_limit() {
    setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY).unwrap();
}

/// Each program takes over the pinned maps of the other, and replaces its filters.
#[test]
fn an_owner_that_changes_its_release_within_its_lease_keeps_the_vip() {
    change_release_within_lease(&RELEASES[0]);
}

fn change_release_within_lease(release: &Release) {
    raise_memlock_limit();
    let (former, current) = (release.program(), PathBuf::from(LVSD));
    let mut cluster = ThreeDirectors::new();
    cluster.prepare(NAMES.len(), &config(&CLUSTER.replace("\"1s\"", "\"5s\""), VIPS));
    cluster.directors[0].install(&former);
    cluster.launch();
    cluster.until_owner(0);
    let watcher = cluster.watch_arp();
    let load = Load::at_rate(&cluster.client, &format!("{VIP}:80"), 20);
    let filters = |cluster: &ThreeDirectors| {
        ["ingress", "egress"].map(|hook| {
            let listed = cluster.nodes[0].run(["tc", "filter", "show", "dev", "eth0", hook]);
            assert_eq!(listed.matches("lvsd_lease").count(), 1, "{hook}: {listed}");
            listed
        })
    };
    for program in [&current, &former, &current] {
        cluster.stop(0, Signal::SIGKILL);
        let before = filters(&cluster);
        cluster.directors[0].install(program);
        cluster.start_again(0);
        until("both filters are replaced", || filters(&cluster).iter().all(|it| !before.contains(it)));
        until_no_problems(&cluster);
    }
    load.stop().assert_no_failures();
    assert!((1..3).all(|index| !cluster.has_event(index, "vip_acquired", "")), "the VIP must not move");

    cluster.stop(0, Signal::SIGKILL);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    cluster.probe().wait_for_answers(20);
    watcher.assert_one_owner();
}

#[test]
fn source_nat_with_changed_ports_survives_moves_between_releases() {
    move_source_nat(&RELEASES[0]);
}

/// Returns the cluster, whose second director has the release.
fn move_source_nat(release: &Release) -> ThreeDirectors {
    let mut cluster = network();
    cluster.route_distinct_clients();
    let file = format!("{CLUSTER}{VIPS}{}", service("http", "port = 80\nsource_nat = true"));
    cluster.prepare(NAMES.len(), &file);
    cluster.directors[1].install(&release.program());
    cluster.launch();
    cluster.until_settled();
    let mut loads = Vec::new();
    for (owner, port, what) in [(1, 20_000, "a move to the release"), (0, 20_001, "a move from the release")]
    {
        // Only one client of each realserver can keep the shared port.
        let client =
            Client { source: Source::Port(port), ..Client::new(&cluster.client, &format!("{VIP}:80")) };
        loads.push(Load::new(client).with_sessions(8, Activity::Idle));
        cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
        cluster.until_owner(owner);
        for load in &loads {
            load.assert_alive(what);
        }
    }
    cluster
}

#[test]
fn an_upgrade_and_a_downgrade_lose_nothing() {
    upgrade_and_downgrade(&RELEASES[0]);
}

fn upgrade_and_downgrade(release: &Release) {
    raise_file_limit();
    raise_memlock_limit();
    let (former, current) = (release.program(), PathBuf::from(LVSD));
    let mut cluster = ThreeDirectors::new();
    let servers = cluster.realservers[..3].iter();
    let _servers: Vec<_> = servers.map(|node| Responder::start(node, ["0.0.0.0:1080".to_owned()])).collect();
    start_release(&mut cluster, &former);
    let connections = Load::connections(&cluster.client, &format!("{VIP}:1080"), COUNT);
    let has_copies = |index: usize| established(&cluster, index).len() >= COUNT;
    until("the connections are synchronised", || (0..NAMES.len()).all(has_copies));
    for (index, director) in cluster.directors.iter().enumerate() {
        cluster.run(index, ["realserver", "drain", "held", "192.168.71.221"]);
        let output = director.reload(&file().replacen(LEAVING, "", 1));
        assert!(output.status.success(), "{output:?}");
    }
    until_no_problems(&cluster);
    let mut stored = [0, 1, 2].map(|index| Stored::read(&cluster, index));
    for Stored { table, .. } in &stored {
        let drained = ["221", "222"].map(|host| format!("-r 192.168.71.{host}:1080 -m -w 0"));
        assert!(drained.iter().all(|realserver| table.contains(realserver)), "{table}");
    }

    let mut begins = [None; 3];
    let mut stop = |cluster: &mut ThreeDirectors, index: usize| {
        cluster.stop(index, Signal::SIGTERM);
        let begin = begin_of_history(cluster, index);
        assert!(begin.is_some(), "{} has no history", NAMES[index]);
        assert_eq!(begins[index].or(begin), begin, "the history of {}", NAMES[index]);
        begins[index] = begin;
    };
    for (program, what) in [(&current, "upgrade"), (&former, "downgrade")] {
        for index in [2, 1, 0] {
            let what = format!("the {what} of {}", NAMES[index]);
            let load = Load::at_rate(&cluster.client, &format!("{VIP}:80"), 20);
            stop(&mut cluster, index);
            let (term, cast) = vote(&cluster, index);
            cluster.directors[index].install(program);
            cluster.start_again(index);
            until_no_problems(&cluster);

            let results = load.stop();
            println!("{what}: {} answers", results.answered());
            results.assert_no_failures();
            connections.assert_alive(&what);
            let now = vote(&cluster, index);
            assert!(now.0 > term || now == (term, cast.or(now.1)), "{now:?} instead of {:?}", (term, cast));
            for (index, stored) in stored.iter().enumerate() {
                assert_eq!(Stored::read(&cluster, index), *stored, "{} after {what}", NAMES[index]);
            }
            if *program == current && index == 1 {
                let output = cluster.directors[index].lvsd(["realserver", "drain", "held", "192.168.71.221"]);
                assert!(String::from_utf8_lossy(&output.stdout).contains(release.drain_answer), "{output:?}");
                // If the drain is in the document, its node and its time have changed.
                let document = Stored::read(&cluster, index).document;
                assert_eq!(without_origin(&document), without_origin(&stored[index].document));
                for stored in &mut stored {
                    stored.document.clone_from(&document);
                }
                for (index, stored) in stored.iter().enumerate() {
                    assert_eq!(Stored::read(&cluster, index), *stored, "{} after the drain", NAMES[index]);
                }
            }
        }
    }
    (0..NAMES.len()).for_each(|index| stop(&mut cluster, index));
}
