//! A pair of directors with either program: its failures, and what can be observed of it.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::director::LVSD;
use harness::network::Process;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;

use crate::cli::migration::{kill_keepalived, start_keepalived, table};

pub(super) const REALSERVERS: [&str; 2] = ["192.168.71.220", "192.168.71.221"];

/// Further VIPs in the network of the realservers, and in the directors' other network.
pub(super) const SECOND: &str = "192.168.71.206";
pub(super) const OUTER: &str = "192.168.68.205";

/// Neither program announces that it has finished reacting. This time exceeds VRRP's 3.6 s for a dead master, and two failed checks.
const QUIET: Duration = Duration::from_secs(7);

/// An event. The master is the director that had [`VIP`] first.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Start,
    RealserverFails(usize),
    RealserversReturn,
    MasterIsCutOff,
    MasterLosesOuterLink,
    MasterReturns,
    /// The master gets an interface `broken`. All directors share their files, but a script can test for that interface.
    ScriptFails,
}

/// What the master and the backup have, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) tables: [BTreeSet<String>; 2],
    pub(super) vips: [Vec<&'static str>; 2],
    pub(super) calls: [String; 2],
}

pub(super) struct Pair {
    cluster: ThreeDirectors,
    keepalived: Vec<Process>,
    pub(super) master: usize,
}

impl Pair {
    /// Writes the file of both directors. In `text`, `FILES` is a directory with the script `record` and the list `healthy`.
    pub(super) fn new(text: &str) -> Self {
        let pair = Self { cluster: ThreeDirectors::with_realservers(3), keepalived: Vec::new(), master: 0 };
        let directory = pair.cluster.station.directory().to_str().unwrap();
        for node in &pair.cluster.nodes {
            fs::write(node.directory().join("keepalived.conf"), text.replace("FILES", directory)).unwrap();
        }
        fs::write(
            pair.file("record"),
            format!("echo \"$*\" >>\"{directory}/$(readlink /proc/self/ns/net)\"\n"),
        )
        .unwrap();
        pair.list_as_healthy(&REALSERVERS);
        pair
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.station.directory().join(name)
    }

    /// Only root can read the list.
    fn list_as_healthy(&self, addresses: &[&str]) {
        let urls: Vec<_> = addresses.iter().map(|address| format!("http://{address}/?a=1&b=2\n")).collect();
        fs::write(self.file("new"), urls.concat()).unwrap();
        fs::set_permissions(self.file("new"), Permissions::from_mode(0o600)).unwrap();
        fs::rename(self.file("new"), self.file("healthy")).unwrap();
    }

    pub(super) fn start_keepalived(&mut self) {
        for node in &self.cluster.nodes[..2] {
            self.keepalived.push(start_keepalived(node, "keepalived.conf", &["--config-id", node.name()]));
        }
    }

    /// Imports the file, starts lvsd with the unchanged result, and returns the notes.
    pub(super) fn start_lvsd(&mut self) -> String {
        let output = Command::new(LVSD)
            .args(["import", "keepalived", "keepalived.conf", "keepalived.conf"])
            .args(["--node", "litsha21=192.168.71.21", "--node", "litsha22=192.168.71.22"])
            .args(["--witness", "litsha23=192.168.71.23"])
            .current_dir(self.cluster.nodes[0].directory())
            .output()
            .unwrap();
        let config = String::from_utf8(output.stdout).unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        println!("{config}\n{notes}");
        self.cluster.start_with(&config);
        notes
    }

    pub(super) fn take(&mut self, step: Step) {
        let cluster = &self.cluster;
        match step {
            Step::Start => {
                until("the VIP has an owner", || cluster.owners().len() == 1);
                self.settled_state();
                self.master = cluster.owners()[0];
            }
            Step::RealserverFails(index) => {
                cluster.realservers[index].eth(0).cut();
                self.list_as_healthy(&[REALSERVERS[1 - index]]);
            }
            Step::RealserversReturn => {
                for realserver in &cluster.realservers {
                    realserver.eth(0).restore();
                }
                self.list_as_healthy(&REALSERVERS);
            }
            Step::MasterIsCutOff => cluster.cut_off(self.master),
            Step::MasterLosesOuterLink => cluster.nodes[self.master].eth(1).cut(),
            Step::MasterReturns => cluster.reconnect(self.master),
            Step::ScriptFails => {
                cluster.nodes[self.master].run(["ip", "link", "add", "broken", "type", "bridge"]);
            }
        }
    }

    pub(super) fn state(&self) -> State {
        let nodes = [self.master, 1 - self.master].map(|index| &self.cluster.nodes[index]);
        let vips = nodes.map(|node| {
            let is_there = |vip: &&str| node.has_address("eth0", vip) || node.has_address("eth1", vip);
            [VIP, SECOND, OUTER].into_iter().filter(is_there).collect()
        });
        let calls = nodes.map(|node| {
            let namespace = node.enter(|| fs::read_link("/proc/thread-self/ns/net")).unwrap();
            fs::read_to_string(self.file(namespace.to_str().unwrap())).unwrap_or_default()
        });
        State { tables: nodes.map(table), vips, calls }
    }

    pub(super) fn settled_state(&self) -> State {
        let mut state = self.state();
        let mut changed = Instant::now();
        until("nothing changes any more", || {
            // Each observation starts two programs, which is expensive in an emulated guest.
            sleep(Duration::from_secs(1));
            let current = self.state();
            if current != state {
                state = current;
                changed = Instant::now();
            }
            changed.elapsed() >= QUIET
        });
        state
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        for (node, keepalived) in self.cluster.nodes.iter().zip(self.keepalived.drain(..)) {
            kill_keepalived(node, keepalived);
        }
    }
}
