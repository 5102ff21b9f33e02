//! The daemons, servers and disks of a run. Carries out actions on them.

mod interventions;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use harness::director::Director;
use harness::disk::Disk;
use harness::network::Node;
use harness::realserver::endpoint;
use harness::responder::Responder;
use harness::slow_disk::SlowDisk;
use harness::three_directors::{BOTH_WAYS, NAMES, ThreeDirectors, accept_all, drop_packets};
use harness::tokens;
use nix::sys::signal::Signal;
use serde_json::Value;
use socket2::Protocol;

use super::action::{Action, Command, Fault, Outage, Slowness};
use super::model::Model;
use super::scenario::{NODES, host_number};
use super::{config, hooks, network, provider, runs_release};
use crate::forwarding::saved_rules;

pub(super) struct Testbed {
    program: PathBuf,
    /// By realserver and port.
    servers: BTreeMap<(usize, u16), Responder>,
    /// What the monitors of VIPs check, by director.
    programs: BTreeMap<usize, Responder>,
    /// What answers at the VIPs, by director.
    local_programs: BTreeMap<usize, Responder>,
    disks: [SlowDisk; NODES],
    runtime_disks: [Disk; NODES],
    /// The number of bytes of each log that have been printed.
    printed: [usize; NODES],
    pub(super) cluster: ThreeDirectors,
}

impl Testbed {
    pub(super) fn start(model: &Model, program: PathBuf) -> Self {
        let cluster = network::build(&model.scenario);
        provider::install(&cluster);
        hooks::install(&cluster);
        let (disks, runtime_disks) =
            (cluster.nodes.each_ref().map(SlowDisk::new), cluster.nodes.each_ref().map(Disk::runtime));
        let mut testbed = Self {
            program,
            servers: BTreeMap::new(),
            programs: BTreeMap::new(),
            local_programs: BTreeMap::new(),
            disks,
            runtime_disks,
            printed: [0; NODES],
            cluster,
        };
        testbed.cluster.directors = (0..model.scenario.nodes())
            .map(|node| testbed.install(model, node, &config::file(model)))
            .collect();
        testbed.update_servers(model);
        testbed.cluster.launch();
        testbed
    }

    fn install(&self, model: &Model, node: usize, file: &str) -> Director {
        network::prepare_node(&model.scenario, node, &self.cluster.nodes[node]);
        tokens::write_file(&self.cluster.nodes[node]);
        let mut director = Director::new(&self.cluster.nodes[node], file);
        director.install(&self.program);
        director.set_env("RUNTIME_DIRECTORY", &self.runtime_disks[node].path);
        director.set_env("LVSD_RESTART_SIGNAL", "SIGINT".as_ref());
        self.disks[node].give_to(&mut director);
        director
    }

    /// Carries out an action that the model already has. The error is the answer to a request that lvsd has refused.
    pub(super) fn apply(&mut self, model: &mut Model, action: Action) -> Result<(), String> {
        match action {
            Action::Begin(Fault::Node(node, outage), _) => self.begin_outage(node, outage),
            Action::End(Fault::Node(node, outage)) => self.end_outage(model, node, outage),
            Action::Begin(Fault::FullDisk(node), _) => self.disks[node].fill(),
            Action::End(Fault::FullDisk(node)) => self.disks[node].make_space(),
            Action::Begin(Fault::HungDisk(node), _) => self.disks[node].hang(),
            Action::End(Fault::HungDisk(node)) => self.disks[node].resume(),
            Action::Slow(slowness) => self.set_slowness(slowness),
            Action::Begin(Fault::Host(host), _) => self.host(host).eth(0).cut(),
            Action::End(Fault::Host(host)) => self.host(host).eth(0).restore(),
            Action::Begin(Fault::Path(_, target), _) | Action::End(Fault::Path(_, target)) => {
                for realserver in model.members(target) {
                    network::update_paths(
                        model,
                        realserver,
                        self.host(model.scenario.realservers[realserver].host),
                    );
                }
            }
            Action::Begin(Fault::Server(_) | Fault::HealthPort(_) | Fault::Program(_), _)
            | Action::End(Fault::Server(_) | Fault::HealthPort(_) | Fault::Program(_)) => {}
            Action::Command(node, command) => self.command(model, node, command)?,
            Action::Reload(_) => {
                for (node, director) in self.cluster.directors.iter().enumerate() {
                    director.write(&config::file(model));
                    if model.outage(node).is_none_or(Outage::has_daemon) {
                        self.post(node, "/v1/reload")?;
                    }
                }
            }
            Action::Intervene(node, intervention) => self.intervene(model, node, intervention)?,
            Action::ChangeMembers => return Err("this step needs `lvsd allow-apply`".to_owned()),
            Action::LoseMajority(node) => {
                (0..NODES).filter(|it| *it != node).for_each(|it| self.begin_outage(it, Outage::PoweredOff));
                self.cluster.directors[node].write(&config::file(model));
                self.cluster.stop(node, Signal::SIGTERM);
                self.cluster.start_again(node);
            }
        }
        self.update_servers(model);
        Ok(())
    }

    fn set_slowness(&self, slowness: Option<Slowness>) {
        match slowness {
            Some(Slowness::Disks(time)) => self.disks.iter().for_each(|disk| disk.set_sync_time(time)),
            Some(Slowness::Links(delay)) => (0..NODES).for_each(|node| self.delay_links(node, delay)),
            None => {
                self.disks.iter().for_each(|disk| disk.set_sync_time(Duration::ZERO));
                // Without any delay, the kernel would drop the packets that still wait.
                (0..NODES).for_each(|node| self.delay_links(node, Duration::from_micros(1)));
            }
        }
    }

    fn delay_links(&self, node: usize, delay: Duration) {
        (0..2).for_each(|link| self.cluster.nodes[node].eth(link).delay(delay));
    }

    /// A link that is new or repaired has no delay.
    fn keep_links_slow(&self, model: &Model, node: usize) {
        if let Some(Slowness::Links(delay)) = model.slowness {
            self.delay_links(node, delay);
        }
    }

    fn begin_outage(&mut self, node: usize, outage: Outage) {
        let cluster = &mut self.cluster;
        match outage {
            Outage::Stopped => cluster.stop(node, Signal::SIGTERM),
            Outage::Restarted => cluster.stop(node, Signal::SIGINT),
            Outage::Killed => cluster.stop(node, Signal::SIGKILL),
            Outage::Frozen => cluster.directors[node].signal(Signal::SIGSTOP),
            Outage::PoweredOff => {
                cluster.directors[node].signal(Signal::SIGSTOP);
                cluster.cut_off(node);
                cluster.stop(node, Signal::SIGKILL);
            }
            Outage::Disconnected => cluster.cut_off(node),
            Outage::WithoutUplink => cluster.nodes[node].eth(0).cut(),
            Outage::WithoutVlan => cluster.nodes[node].eth(0).loss(100),
            Outage::Partitioned => {
                for hook in BOTH_WAYS {
                    drop_packets(&cluster.nodes[node], hook, "meta l4proto { tcp, udp } th dport 694");
                }
            }
        }
    }

    fn end_outage(&mut self, model: &Model, node: usize, outage: Outage) {
        match outage {
            Outage::Stopped | Outage::Restarted | Outage::Killed => self.cluster.start_again(node),
            Outage::Frozen => self.cluster.directors[node].signal(Signal::SIGCONT),
            Outage::PoweredOff => {
                let firewall = saved_rules::listing(&self.cluster.nodes[node]);
                self.empty_runtime_directory(node);
                self.cluster.replace_node(node);
                self.keep_links_slow(model, node);
                // The lab's addresses skip duplicate address detection, but the kernel's link-local address does not. For 2 s, the machine
                // would pass checks, yet lack a source from which to solicit its router for the answers of a VIP on `lo`.
                self.cluster.nodes[node].add_address("eth0", &format!("fe80::{}/64", host_number(node)));
                let file = self.file_after_boot(model, node);
                self.cluster.directors[node] = self.install(model, node, &file);
                self.cluster.directors[node].use_new_boot_id();
                if !runs_release() {
                    saved_rules::load(&self.cluster.nodes[node], &format!("flush ruleset\n{firewall}"));
                }
                self.update_servers(model);
                self.cluster.start_again(node);
            }
            Outage::Disconnected | Outage::WithoutUplink | Outage::WithoutVlan => {
                self.cluster.reconnect(node);
                self.keep_links_slow(model, node);
            }
            Outage::Partitioned => accept_all(&self.cluster.nodes[node]),
        }
    }

    /// A node keeps its file unless it has missed a change. After a join, the model's text would count as an edit by hand.
    fn file_after_boot(&self, model: &Model, node: usize) -> String {
        let own = self.cluster.directors[node].file();
        let is_witness = node >= model.scenario.directors;
        let directors = &self.cluster.directors[..model.scenario.directors];
        let is_current = directors.iter().all(|director| director.file() == own);
        if is_witness || is_current { own } else { config::file(model) }
    }

    fn empty_runtime_directory(&self, node: usize) {
        for entry in fs::read_dir(&self.runtime_disks[node].path).unwrap() {
            fs::remove_file(entry.unwrap().path()).unwrap();
        }
    }

    fn host(&self, host: usize) -> &Node {
        self.cluster.nodes.get(host).unwrap_or_else(|| &self.cluster.realservers[host - NODES])
    }

    fn update_local_programs(&mut self, model: &Model) {
        for node in 0..model.scenario.directors {
            if model.outage(node) == Some(Outage::PoweredOff) {
                self.local_programs.remove(&node);
                continue;
            }
            let everywhere = [endpoint("::", config::LOCAL_PORT)];
            let start = || Responder::for_streams(Protocol::TCP, &self.cluster.nodes[node], everywhere);
            self.local_programs.entry(node).or_insert_with(start);
        }
    }

    fn update_servers(&mut self, model: &Model) {
        self.update_local_programs(model);
        let scenario = &model.scenario;
        self.programs.retain(|node, _| model.program_runs(*node));
        for node in (0..scenario.directors).filter(|it| scenario.monitor.is_some() && model.program_runs(*it))
        {
            let start =
                || Responder::start(&self.cluster.nodes[node], [endpoint("127.0.0.1", config::PROGRAM_PORT)]);
            self.programs.entry(node).or_insert_with(start);
        }
        for (index, realserver) in scenario.realservers.iter().enumerate() {
            let (service, host) = (scenario.service_of(index), self.host(realserver.host).clone());
            let addresses = [scenario.realserver_address(index), scenario.service_address(service)];
            let health = service.health_port.map(|port| (port, model.is_checked_port_open(index)));
            for (port, is_open) in health.into_iter().chain([(service.port, model.server_runs(index))]) {
                if is_open {
                    let start = || Responder::start(&host, addresses.iter().map(|it| endpoint(it, port)));
                    self.servers.entry((index, port)).or_insert_with(start);
                } else {
                    self.servers.remove(&(index, port));
                }
            }
        }
    }

    fn command(&self, model: &Model, node: usize, command: Command) -> Result<(), String> {
        let realserver = |index: usize| {
            let (service, realserver) =
                (model.scenario.service_of(index), &model.scenario.realservers[index]);
            format!("/v1/realserver?service={}&realserver={}", service.name, realserver.name)
        };
        let path = match command {
            Command::Move { vip, node } => move_path(vip, node),
            Command::Release(vip) => format!("/v1/vip/release?vip=vip{vip}"),
            Command::Unmanage(vip) => format!("/v1/vip/unmanage?vip=vip{vip}"),
            Command::Manage(vip) => format!("/v1/vip/manage?vip=vip{vip}"),
            Command::Standby(node) => standby_path(node),
            Command::Online(node) => format!("/v1/node?node={}&standby=false", NAMES[node]),
            Command::Override(index, kind) => {
                // Without faults, the model knows how many realservers remain.
                let is_known = model.faults.is_empty();
                let left = model.serving(node, model.scenario.realservers[index].service).len();
                let keep = if is_known { format!("&keep={left}") } else { String::new() };
                format!("{}&override={kind}{keep}", realserver(index))
            }
            Command::Enable(index) => realserver(index),
        };
        // The first node, which is always a director, gets its commands through the status page, each after a dry run.
        let is_action = !matches!(command, Command::Manage(_) | Command::Unmanage(_));
        if node == 0 && is_action && model.faults.is_empty() {
            let post =
                |path: &String| Self::expect_done(node, path, tokens::post(&self.cluster.nodes[node], path));
            return [format!("{path}&dry_run=true"), path].iter().try_for_each(post);
        }
        self.post(node, &path).or_else(|refusal| {
            // docs/rules/failover.md, "The document": changes can wait for space. An operator who is told so makes some, and tries again.
            let disk = &self.disks[model.full_disk().ok_or(refusal)?];
            disk.make_space();
            std::thread::sleep(config::DEADTIME);
            let result = self.post(node, &path);
            disk.fill();
            result
        })
    }

    /// Whether the dry run of a command that moves VIPs warns that the next owner lacks a realserver or a service.
    pub(super) fn warns_of_realserver(&self, action: Action) -> bool {
        let (receiver, path) = match action {
            Action::Command(receiver, Command::Move { vip, node }) => (receiver, move_path(vip, node)),
            Action::Command(receiver, Command::Standby(node)) => (receiver, standby_path(node)),
            _ => return false,
        };
        let answer = self.cluster.directors[receiver].request("POST", &format!("{path}&dry_run=true"));
        answer.is_ok_and(|(_, text)| {
            text.contains("does not have a realserver") || text.contains("does not serve a service")
        })
    }

    fn post(&self, node: usize, path: &str) -> Result<(), String> {
        Self::expect_done(node, path, self.cluster.directors[node].request("POST", path))
    }

    fn expect_done(node: usize, path: &str, answer: io::Result<(u16, String)>) -> Result<(), String> {
        let (status, answer) = answer.map_err(|error| format!("{path}: {error}"))?;
        println!("{} {path}: {status} {answer}", NAMES[node]);
        let is_done =
            status == 200 && serde_json::from_str::<Value>(&answer).is_ok_and(|it| it["done"] == true);
        if is_done { Ok(()) } else { Err(answer) }
    }

    /// Returns the status as plain JSON, so that the oracle depends only on documented keys, and can read all releases.
    pub(super) fn status(&self, node: usize) -> Value {
        let (_, text) = self.cluster.directors[node].request("GET", "/v1/status").expect("lvsd answers");
        serde_json::from_str(&text).expect("a snapshot")
    }

    /// Runs `lvsd vip cleanup` for the nodes that a status distrusts after repeated failures. VIPs would avoid them for up to an hour.
    pub(super) fn end_distrust(&self, node: usize, status: &Value) {
        let nodes = status["cluster"]["nodes"].as_array().into_iter().flatten();
        for distrusted in nodes.filter(|it| {
            !it["distrusted_until"].is_null() && (it["state"] == "online" || it["state"] == "standby")
        }) {
            drop(self.post(
                node,
                &format!("/v1/vip/cleanup?vip=vip0&node={}", distrusted["name"].as_str().unwrap()),
            ));
        }
    }

    /// Prints the entries of a client in the connection tables of all nodes.
    pub(super) fn print_connections(&self, client: IpAddr) {
        let key = match client {
            IpAddr::V4(it) => format!("{:08X}", it.to_bits()),
            IpAddr::V6(it) => it.segments().map(|segment| format!("{segment:04x}")).join(":"),
        };
        for node in &self.cluster.nodes {
            let table = node.enter(|| fs::read_to_string("/proc/thread-self/net/ip_vs_conn_sync")).unwrap();
            let entries: Vec<_> = table.lines().filter(|line| line.contains(&key)).collect();
            println!("entries of {client} on {}: {entries:?}", node.name());
        }
    }

    /// Prints the status of each node, and its reasons for the owner of each VIP.
    pub(super) fn print_explanations(&self, vips: usize) {
        let explanations = (0..vips).map(|vip| format!("explain vip vip{vip}"));
        for command in explanations.chain(["status".to_owned()]) {
            for (director, node) in self.cluster.directors.iter().zip(&self.cluster.nodes) {
                let output = director.lvsd(command.split(' '));
                println!("{command} on {}:\n{}", node.name(), String::from_utf8_lossy(&output.stdout));
            }
        }
    }

    /// Prints the new lines of all logs, in the order of the times with which they begin.
    pub(super) fn print_logs(&mut self) {
        let logs: Vec<String> = self.cluster.directors.iter().map(Director::log).collect();
        let mut lines = Vec::new();
        for ((log, printed), name) in logs.iter().zip(&mut self.printed).zip(NAMES) {
            lines.extend(log[*printed..].lines().map(|line| (line, name)));
            *printed = log.len();
        }
        lines.sort_by_key(|(line, _)| line.split(' ').next());
        for (line, name) in lines {
            println!("{name} {line}");
        }
    }
}

fn move_path(vip: usize, node: usize) -> String {
    format!("/v1/vip/move?vip=vip{vip}&node={}", NAMES[node])
}

fn standby_path(node: usize) -> String {
    format!("/v1/node?node={}&standby=true", NAMES[node])
}
