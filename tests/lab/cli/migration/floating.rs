//! Two machines with keepalived, which only float an address for a local program.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::director::{Director, write_keys};
use harness::network::Process;
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, accept_all, drop_packets};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::machine::Machine;
use super::start_keepalived;

const GATEWAY: &str = " --gateway auto";
const WITNESS: &str = " --witness litsha23=192.168.71.23";
/// Fails on a machine that has the interface `broken`.
const SCRIPT: &str =
    "vrrp_script works {\nscript \"/usr/bin/test ! -e /proc/sys/net/ipv4/conf/broken\"\ninterval 2\n}\n";

struct Site {
    cluster: ThreeDirectors,
    machines: Vec<Machine>,
    keepalived: Vec<Process>,
    _programs: [Responder; 2],
}

impl Site {
    /// Starts keepalived with further `lines` in its instance. The first director becomes the master.
    fn start(lines: &str) -> Self {
        let site = Self::spawn(lines);
        site.until_served_by(0);
        site
    }

    fn spawn(lines: &str) -> Self {
        let mut cluster = ThreeDirectors::with_realservers(0);
        cluster.directors = cluster.nodes.iter().map(|node| Director::new(node, "")).collect();
        let mut keepalived = Vec::new();
        let mut machines = Vec::new();
        for (node, priority) in cluster.nodes.iter().zip([150, 100]) {
            let text = format!(
                "{SCRIPT}vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n{lines}\n\
                 track_script {{\nworks\n}}\nvirtual_ipaddress {{\n{VIP}/24\n}}\n}}\n"
            );
            fs::write(node.directory().join("keepalived.conf"), text).unwrap();
            let process = start_keepalived(node, "keepalived.conf", &[]);
            machines.push(Machine::new(node, &process));
            keepalived.push(process);
        }
        machines.push(Machine::without_keepalived(&cluster.nodes[2]));
        for (node, director) in cluster.nodes.iter().zip(&cluster.directors) {
            fs::remove_file(director.config()).unwrap();
            let _ = fs::remove_file(node.directory().join("authkeys"));
        }
        let programs = [0, 1].map(|index| Responder::start(&cluster.nodes[index], [format!("{VIP}:80")]));
        Self { cluster, machines, keepalived, _programs: programs }
    }

    fn until_served_by(&self, index: usize) {
        let answer = || self.cluster.client.request(&format!("{VIP}:80"));
        until(&format!("{} answers", NAMES[index]), || {
            answer().is_ok_and(|answer| answer.contains(NAMES[index]))
        });
    }

    /// Imports both files on the first director, with this exit status.
    fn import(&self, options: &str, status: i32) -> String {
        let other = self.cluster.nodes[1].directory().join("keepalived.conf");
        let nodes = "--node litsha21=192.168.71.21 --node litsha22=192.168.71.22";
        let line = format!("lvsd import keepalived keepalived.conf {} {nodes}{options}", other.display());
        let output = self.machines[0].expect_exit(status, &line);
        let text: String =
            output.split_inclusive('\n').filter(|line| !line.contains("keepalived.conf:")).collect();
        self.cluster.directors[0].write(&text);
        text
    }

    /// Starts the leading command, and returns it with the commands that it prints for the other machines.
    fn lead(&self) -> (Process, Vec<String>) {
        let leader = self.machines[0].spawn("lvsd migrate keepalived");
        until("the first director waits", || self.machines[0].output().contains("This command waits"));
        let output = self.machines[0].output();
        let commands = output.lines().filter_map(|line| line.strip_prefix("  ")).map(str::to_owned).collect();
        (leader, commands)
    }

    /// Runs the commands of the other machines, and does the work of systemd until all commands have ended.
    fn run_commands(&mut self, leader: Process, commands: &[String]) -> Vec<Process> {
        let mut processes = vec![leader];
        processes
            .extend(self.machines[1..].iter().zip(commands).map(|(machine, command)| machine.spawn(command)));
        until("all commands have ended", || {
            for index in 0..3 {
                self.start_if_asked(index);
            }
            processes.iter_mut().all(|process| process.exited().is_some())
        });
        processes
    }

    /// Like [`Self::run_commands`], and expects this exit status everywhere.
    fn follow(&mut self, leader: Process, commands: &[String], status: i32) {
        let mut processes = self.run_commands(leader, commands);
        for (process, machine) in processes.iter_mut().zip(&self.machines) {
            assert_eq!(process.wait().code(), Some(status), "{}", machine.output());
        }
    }

    fn start_if_asked(&mut self, index: usize) {
        if self.machines[index].take_start() {
            self.cluster.directors[index].start_with(&["--adopt", "--node", NAMES[index]]);
        }
    }

    /// The steps with copied files, for one director.
    fn migrate_alone(&mut self, index: usize, text: &str) {
        self.cluster.directors[index].write(text);
        write_keys(&self.cluster.nodes[index]);
        self.machines[index].expect_exit(0, "lvsd migrate keepalived");
        self.keepalived[index].wait();
        self.start_if_asked(index);
    }

    fn until_healthy(&self) {
        until("no director has a problem", || {
            (0..2).all(|index| self.cluster.status(index).problems.is_empty())
        });
    }

    fn assert_joined(&self) {
        self.until_healthy();
        let file = fs::read_to_string(self.cluster.directors[0].config()).unwrap();
        assert!(file.contains("key = "), "{file}");
        let changed = self.cluster.nodes[1].directory().join("changed.toml");
        fs::write(&changed, file.replace("[[vip]]", "[[vip]]\nfailure_timeout = \"1h\"")).unwrap();
        self.cluster.run(1, ["apply", changed.to_str().unwrap()]);
    }
}

#[test]
fn a_pair_switches_with_one_command_on_each_machine() {
    let mut site = Site::start("");
    assert!(!site.import("", 2).contains("tie_break"));
    let text = site.import(GATEWAY, 0);
    assert!(text.contains("tie_break = { gateway = \"192.168.71.1\" }"), "{text}");
    let load = site.cluster.probe();
    let watcher = site.cluster.watch_arp();

    drop_packets(&site.cluster.nodes[1], "input", "udp dport 694");
    let (leader, former_commands) = site.lead();
    site.follow(leader, &former_commands, 1);
    assert!(site.machines[1].output().contains("allow UDP port 694"));
    assert!(!site.cluster.directors[1].config().exists());
    accept_all(&site.cluster.nodes[1]);

    let (leader, commands) = site.lead();
    assert!(site.machines[1].expect_exit(1, &former_commands[0]).contains("from an earlier attempt"));
    assert!(site.machines[2].expect_exit(1, &commands[0]).contains("the token is for litsha22"));
    site.follow(leader, &commands, 0);
    site.assert_joined();
    watcher.assert_one_owner();
    load.stop().assert_no_failures();

    site.cluster.nodes[1].run(["ip", "link", "add", "broken", "type", "bridge"]);
    until("the owner reports that its backup cannot take over", || {
        site.cluster.status(0).problems.iter().any(|problem| problem.what.contains("exec test"))
    });
    site.cluster.nodes[1].run(["ip", "link", "delete", "broken"]);
    site.until_healthy();

    site.cluster.stop(0, Signal::SIGKILL);
    site.cluster.cut_off(0);
    site.until_served_by(1);
}

#[test]
fn all_machines_return_if_lvsd_does_not_start_on_the_owner() {
    let site = Site::start("");
    site.import(GATEWAY, 0);
    let (mut leader, commands) = site.lead();
    site.machines[0].fail_next_start();
    let mut joiner = site.machines[1].spawn(&commands[0]);
    assert_eq!([leader.wait().code(), joiner.wait().code()], [Some(1); 2]);
    assert!(site.machines[1].take_start());
    for (machine, node) in site.machines.iter().zip(&site.cluster.nodes).take(2) {
        assert!(machine.output().contains("keepalived runs on all directors"), "{}", machine.output());
        assert!(node.directory().join("restarted").exists());
        assert!(!node.directory().join("authkeys").exists());
    }

    // An interruption would have left the keys.
    write_keys(&site.cluster.nodes[0]);
    let refusal = site.machines[0].expect_exit(1, "lvsd migrate keepalived");
    assert!(refusal.contains("run this command on litsha22 first"), "{refusal}");
}

#[test]
fn a_backup_stays_with_lvsd_if_the_command_of_the_owner_ends_during_its_start() {
    let mut site = Site::start("nopreempt");
    site.cluster.nodes[0].run(["ip", "link", "add", "broken", "type", "bridge"]);
    site.until_served_by(1);
    site.cluster.nodes[0].run(["ip", "link", "delete", "broken"]);
    site.import(GATEWAY, 0);
    let watcher = site.cluster.watch_arp();

    let (leader, commands) = site.lead();
    site.machines[1].interrupt_start();
    site.run_commands(leader, &commands);
    let output = site.machines[0].output();
    assert!(output.contains("lvsd stays on the other machines"), "{output}");
    assert!(!site.cluster.nodes[0].directory().join("restarted").exists());
    site.start_if_asked(1);
    site.until_healthy();
    site.cluster.run(0, ["cluster", "convert"]);
    watcher.assert_one_owner();
}

#[test]
fn three_machines_switch_together_from_virtual_mac_addresses_and_go_back() {
    let mut site = Site::start("use_vmac");
    site.import(WITNESS, 2);
    let load = Load::patient_probes(&site.cluster.client, &format!("{VIP}:80"));
    let (leader, commands) = site.lead();
    site.follow(leader, &commands, 0);
    site.assert_joined();
    assert!(site.machines[0].output().contains("moved 192.168.71.205/24 from vrrp.51"));
    load.stop().assert_no_failures();

    let watcher = site.cluster.watch_arp();
    for index in [1, 0] {
        site.cluster.run(0, ["vip", "move", "web", NAMES[index]]);
        site.until_served_by(index);
    }
    watcher.assert_one_owner();

    site.cluster.run(0, ["vip", "unmanage", "web"]);
    site.cluster.stop(0, Signal::SIGTERM);
    site.keepalived[0].wait();
    let node = &site.cluster.nodes[0];
    let mut back = site.machines[0].spawn("lvsd migrate --back keepalived");
    until("the command has begun", || node.has_address("lo", VIP));
    let _keepalived = start_keepalived(node, "keepalived.conf", &[]);
    assert!(back.wait().success());
    assert!(node.has_address("vrrp.51", VIP) && !node.has_address("eth0", VIP));
}

#[test]
fn the_owner_of_a_pair_keeps_its_address_when_it_is_migrated_later() {
    let mut site = Site::start("");
    let text = site.import(GATEWAY, 0);
    let load = site.cluster.probe();
    let watcher = site.cluster.watch_arp();
    site.migrate_alone(1, &text);
    until("the backup has found the VIP in use", || site.cluster.has_event(1, "vip_moved", "to no node"));

    site.cluster.directors[0].write(&text.replace("\"!\", ", ""));
    write_keys(&site.cluster.nodes[0]);
    let refusal = site.machines[0].expect_exit(1, "lvsd migrate keepalived");
    assert!(refusal.contains("would lose the VIP web. Nothing was changed"), "{refusal}");
    assert!(site.keepalived[0].exited().is_none());

    site.migrate_alone(0, &text);
    site.until_healthy();
    assert!(!site.cluster.has_event(0, "vip_released", "litsha21"));
    watcher.assert_one_owner();
    load.stop().assert_no_failures();
}

#[test]
fn a_migrated_backup_hears_a_master_with_its_own_virtual_mac_address() {
    let mut site = Site::start("use_vmac");
    let text = site.import(GATEWAY, 2);
    site.migrate_alone(1, &text);
    until("the backup has found the VIP in use", || site.cluster.has_event(1, "vip_moved", "to no node"));
    throughout(Duration::from_secs(8), "the backup leaves the VIP alone", || !site.cluster.has_vip(1));
}

#[test]
fn the_former_master_no_longer_drops_the_packets_for_its_vip() {
    let mut site = Site::spawn("strict_mode");
    until("keepalived has the VIP", || site.cluster.has_vip(0));
    let master = site.cluster.nodes[0].clone();
    assert!(master.run(["nft", "list", "table", "ip", "keepalived"]).contains(VIP));
    master.run(["nft", "add table ip6 keepalived { chain of_the_operator { }; }"]);
    site.import(GATEWAY, 0);

    let (leader, commands) = site.lead();
    site.follow(leader, &commands, 0);
    site.until_served_by(0);
    assert!(master.run(["nft", "list", "ruleset"]).contains("of_the_operator"));
}
