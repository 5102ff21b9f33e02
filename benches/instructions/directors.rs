//! One or three directors, of which the first forwards the frames of a [`Wire`].

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use common::Outcome;
use common::failover::daemon::{NAMES, Program};
use common::program;
use harness::director::write_keys;
use harness::network::{Lab, Node, Process};
use harness::wait::until;

use crate::wire::{Forward, INTERFACE, PORT, REALSERVER, VIP, Wire};

/// In this time, the announcements of the VIP end, and the kernel deletes the namespaces of the previous measurement.
const SETTLING: Duration = Duration::from_secs(6);

pub(crate) struct Directors {
    daemons: Vec<Process>,
    nodes: Vec<Node>,
    wires: Vec<Wire>,
    _lab: Lab,
}

impl Directors {
    fn new(count: u8) -> Self {
        let lab = Lab::new();
        let heartbeats = lab.switch();
        let directors = (1..=count).zip(NAMES).map(|(number, name)| {
            let node = lab.node(name).link(&heartbeats, &format!("10.1.0.{number}/24"));
            (Wire::connect(&lab, &node, Ipv4Addr::new(10, 0, 0, number)), node)
        });
        let (wires, nodes) = directors.unzip();
        Self { daemons: Vec::new(), nodes, wires, _lab: lab }
    }

    /// Sets up the kernel as keepalived does: one service, and with several directors the daemons of `lvs_sync_daemon`.
    pub(crate) fn bare(count: u8, forward: Forward) -> Self {
        let directors = Self::new(count);
        let owner = directors.nodes[0].clone().router().address(INTERFACE, &format!("{VIP}/24"));
        let ipvsadm =
            |node: &Node, arguments: &str| node.run(["ipvsadm"].into_iter().chain(arguments.split(' ')));
        let method = if forward == Forward::Direct { "-g" } else { "-m" };
        for node in &directors.nodes {
            ipvsadm(node, &format!("-A -t {VIP}:{PORT} -s rr"));
            ipvsadm(node, &format!("-a -t {VIP}:{PORT} -r {REALSERVER} {method}"));
        }
        if count > 1 {
            // By default, the kernel synchronises a flow at the client's third packet. A handshake has only two.
            owner.set_sysctl("ipv4/vs/sync_threshold", "2 50");
            for (node, role) in directors.nodes.iter().zip(["master", "backup", "backup"]) {
                ipvsadm(node, &format!("--start-daemon {role} --mcast-interface eth0"));
            }
        }
        if matches!(forward, Forward::SourceNat | Forward::SourceNatFromVip) {
            owner.set_sysctl("ipv4/vs/conntrack", "1");
            let action = if forward == Forward::SourceNat {
                "masquerade".to_owned()
            } else {
                format!("snat to {VIP}")
            };
            let chain =
                format!("type nat hook postrouting priority 90; ct original ip daddr {VIP} {action};");
            owner.run(["nft", &format!("table ip bare {{ chain out {{ {chain} }}; }}")]);
        }
        sleep(SETTLING);
        directors
    }

    /// Starts lvsd with these services. All nodes run the same program, so a cluster has its highest format level.
    pub(crate) fn lvsd(count: u8, services: &str) -> Outcome<Self> {
        let mut directors = Self::new(count);
        for node in &directors.nodes {
            write_keys(node);
            fs::write(node.directory().join("lvsd.toml"), file(count, services))?;
            directors.daemons.push(Program::Lvsd.spawn(node));
        }
        until("the first director has the VIP", || {
            directors.nodes[0].has_address(INTERFACE, &VIP.to_string())
        });
        sleep(SETTLING);
        Ok(directors)
    }

    pub(crate) fn owner(&self) -> &Node {
        &self.nodes[0]
    }

    pub(crate) fn wire(&self) -> &Wire {
        &self.wires[0]
    }

    /// Returns the process of the first director's lvsd.
    pub(crate) fn daemon(&self) -> Option<u32> {
        self.daemons.first().map(Process::id)
    }

    /// Waits until each director has so many established connections.
    pub(crate) fn until_established(&self, flows: u16) {
        for node in &self.nodes {
            let mut kernel = node.enter(ipvs::Connection::open).expect("the guest has IPVS");
            until(&format!("{} has {flows} connections", node.name()), || {
                let services = kernel.list().expect("the kernel lists its table").services;
                let active = services.iter().flat_map(|service| &service.destinations).map(|it| it.active);
                active.sum::<u32>() == u32::from(flows)
            });
        }
    }
}

/// Returns the kernel's threads that forward deferred packets, and that send connections to other directors.
pub(crate) fn kernel_threads() -> Outcome<Vec<u32>> {
    let all = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let threads = all.filter(|process: &u32| {
        let name = fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
        name.starts_with("ksoftirqd") || name.starts_with("ipvs-m:")
    });
    Ok(threads.collect())
}

/// Returns a service in lvsd's file.
pub(crate) fn service(port: u16, forward: Forward) -> String {
    let keys = match forward {
        Forward::Direct => "forward = 'dr'",
        Forward::Nat => "forward = 'nat'",
        Forward::SourceNat | Forward::SourceNatFromVip => "forward = 'nat'\nsource_nat = true",
    };
    format!(
        "[[service]]\nname = 's{port}'\nvip = 'web'\nport = {port}\nscheduler = 'rr'\n{keys}\n\
         monitor = 'none'\nrealservers = ['{REALSERVER}']\n"
    )
}

/// Whether a standalone lvsd accepts these tables. An earlier release can lack a key.
pub(crate) fn is_accepted(tables: &str) -> Outcome<bool> {
    let config = tempfile::NamedTempFile::new()?;
    fs::write(&config, file(1, tables))?;
    Ok(Command::new(program::lvsd()).args(["check", "-c"]).arg(config.path()).output()?.status.success())
}

fn file(count: u8, services: &str) -> String {
    let vip = format!("[[vip]]\nname = 'web'\naddresses = ['{VIP}/24']\ninterface = '{INTERFACE}'\n");
    if count == 1 {
        return vip + services;
    }
    let nodes = (1..=count)
        .zip(NAMES)
        .map(|(number, name)| format!("{{ name = '{name}', links = ['10.1.0.{number}'] }}"));
    let nodes = nodes.collect::<Vec<_>>().join(", ");
    format!("[cluster]\nname = 'web'\nnodes = [{nodes}]\n{vip}prefer = {{ {} = 200 }}\n{services}", NAMES[0])
}
