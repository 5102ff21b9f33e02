//! A director and one neighbour. The realservers do not exist, since these tests only look at the director's kernel.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use ipvs::{Connection, Table};
use lvsd::kernel::InterfaceAddress;
use lvsd::kernel::address::Addresses;

use crate::director::Director;
use crate::network::{Lab, Node};
use crate::topology::config;
use crate::wait::until;

/// The longest time until lvsd repairs a foreign change.
pub const REPAIR_LIMIT: Duration = Duration::from_secs(1);

pub struct StandaloneDirector {
    _lab: Lab,
    pub node: Node,
    pub neighbour: Node,
}

/// Everything in a node's kernel that lvsd may change, and its saved state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub rules: String,
    addresses: String,
    sysctls: [String; 4],
    state: Option<String>,
}

/// The sysctls that lvsd may change.
const SYSCTLS: [&str; 4] = [
    "ipv4/ip_forward",
    "ipv6/conf/all/forwarding",
    "ipv4/conf/eth0/send_redirects",
    "ipv4/conf/all/send_redirects",
];

impl Snapshot {
    /// Returns the snapshot without the saved state.
    pub fn kernel(self) -> Self {
        Self { state: None, ..self }
    }
}

impl StandaloneDirector {
    pub fn new() -> Self {
        let lab = Lab::new();
        let lan = lab.switch();
        let node = lab
            .node("director")
            .link(&lan, "192.168.71.21/24")
            .address("eth0", "fd00:71::21/64")
            .gateway("192.168.71.1");
        let neighbour = lab.node("neighbour").link(&lan, "192.168.71.1/24").address("eth0", "fd00:71::1/64");
        Self { _lab: lab, node, neighbour }
    }

    /// Starts lvsd with these services.
    pub fn start_director(&self, services: &str) -> Director {
        Director::start(&self.node, &config(services))
    }

    /// Writes a file with these services without starting lvsd.
    pub fn idle_director(&self, services: &str) -> Director {
        Director::new(&self.node, &config(services))
    }

    /// Returns the IPVS table as `ipvsadm` rules.
    pub fn rules(&self) -> String {
        self.node.run(["ipvsadm", "-S", "-n"])
    }

    /// Returns the global addresses of the node's interface.
    pub fn addresses(&self) -> Vec<String> {
        let listing = self.node.run(["ip", "-o", "address", "show", "dev", "eth0", "scope", "global"]);
        let address = |line: &str| line.split_whitespace().nth(3).map(str::to_owned);
        listing.lines().filter_map(address).collect()
    }

    pub fn sysctl(&self, name: &str) -> String {
        self.node.namespace().sysctl(name).unwrap_or_default()
    }

    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            rules: self.rules(),
            addresses: self.addresses().join(" "),
            sysctls: SYSCTLS.map(|name| self.sysctl(name)),
            state: fs::read_to_string(self.node.directory().join("state.json")).ok(),
        }
    }

    /// Waits until the kernel has its former state again and returns how long it took.
    pub fn wait_for_repair(&self, watcher: &mut KernelWatcher) -> Duration {
        let since = Instant::now();
        until("the kernel has its former state", || watcher.is_unchanged(&self.node));
        since.elapsed()
    }

    pub fn watch_kernel(&self) -> KernelWatcher {
        let mut watcher = self.node.enter(|| KernelWatcher {
            ipvs: Connection::open().unwrap(),
            addresses: Addresses::open().unwrap(),
            before: KernelState::default(),
        });
        watcher.before = watcher.read(&self.node);
        watcher
    }
}

/// Reads a node's kernel without starting a program, which would take longer than the repair.
pub struct KernelWatcher {
    ipvs: Connection,
    addresses: Addresses,
    before: KernelState,
}

#[derive(Default, PartialEq)]
struct KernelState {
    table: Table,
    addresses: BTreeSet<InterfaceAddress>,
    sysctls: [Option<String>; 4],
}

impl KernelWatcher {
    fn is_unchanged(&mut self, node: &Node) -> bool {
        self.read(node) == self.before
    }

    fn read(&mut self, node: &Node) -> KernelState {
        KernelState {
            table: self.ipvs.list().unwrap().table(),
            addresses: self.addresses.list().unwrap(),
            sysctls: SYSCTLS.map(|name| node.namespace().sysctl(name)),
        }
    }
}
