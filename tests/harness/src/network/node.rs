//! A node of the lab: a network namespace with the interfaces eth0, eth1 and so on.

use std::{
    ffi::OsStr,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use ipvs::{Connection, DestinationListing, ServiceListing};

use super::{
    Switch,
    capture::Capture,
    link::{End, Link},
    namespace::Namespace,
    process::{Process, succeed},
};

/// A handle. Clones refer to the same node.
#[derive(Clone)]
pub struct Node(Arc<Machine>);

struct Machine {
    name: String,
    directory: PathBuf,
    namespace: Arc<Namespace>,
    links: Mutex<Vec<Arc<Link>>>,
    capture: Mutex<Option<Capture>>,
}

impl Node {
    pub(super) fn new(name: &str, directory: &Path) -> Self {
        Self(Arc::new(Machine {
            name: name.to_owned(),
            directory: directory.to_owned(),
            namespace: Arc::new(Namespace::new()),
            links: Mutex::default(),
            capture: Mutex::default(),
        }))
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Connects the next interface to a switch.
    pub fn link(self, switch: &Switch, address: &str) -> Self {
        let interface = self.next_interface();
        let port = switch.plug(&interface, &self.0.namespace);
        let interface = End { namespace: Arc::clone(&self.0.namespace), name: interface };
        self.0.namespace.rtnl.add_address(&interface.name, prefix(address));
        self.0.links.lock().expect("the lock is not poisoned").push(Arc::new(Link::new(port, interface)));
        self
    }

    /// Returns the name of the interface that the next link gets.
    pub(super) fn next_interface(&self) -> String {
        format!("eth{}", self.0.links.lock().expect("the lock is not poisoned").len())
    }

    /// Adds an address, given as `ADDRESS/LENGTH`.
    pub fn address(self, interface: &str, address: &str) -> Self {
        self.add_address(interface, address);
        self
    }

    pub fn add_address(&self, interface: &str, address: &str) {
        self.namespace().rtnl.add_address(interface, prefix(address));
    }

    pub fn has_address(&self, interface: &str, address: &str) -> bool {
        let address: IpAddr = address.parse().expect("an address");
        let index = self.enter(|| healthcheck::interface_index(interface));
        index.is_ok_and(|index| self.namespace().rtnl.has_address(index, address))
    }

    /// Lists the IPVS table by netlink. `/proc/net/ip_vs` skips services between two reads if other namespaces also have services.
    pub fn ipvs_services(&self) -> Vec<ServiceListing> {
        let mut connection = self.enter(Connection::open).expect("a connection to IPVS");
        connection.list().expect("the IPVS table").services
    }

    /// Lists the destinations of all IPVS services.
    pub fn ipvs_destinations(&self) -> Vec<DestinationListing> {
        self.ipvs_services().into_iter().flat_map(|service| service.destinations).collect()
    }

    /// The lines of the IPVS connection table whose connections have a state such as `ESTABLISHED`.
    pub fn ipvs_connections(&self, state: &str) -> Vec<String> {
        let table = self.enter(|| std::fs::read_to_string("/proc/thread-self/net/ip_vs_conn"));
        let table = table.expect("the connection table");
        table.lines().filter(|line| line.contains(state)).map(str::to_owned).collect()
    }

    /// Adds a default route.
    pub fn gateway(self, gateway: &str) -> Self {
        let gateway: IpAddr = gateway.parse().expect("a gateway's address");
        let everything = match gateway {
            IpAddr::V4(_) => IpNet::V4(Ipv4Net::default()),
            IpAddr::V6(_) => IpNet::V6(Ipv6Net::default()),
        };
        self.namespace().rtnl.add_route(everything, gateway);
        self
    }

    /// Sets a sysctl below `net`, written with slashes: `ipv4/ip_forward`.
    pub fn set_sysctl(&self, name: &str, value: &str) {
        self.namespace().set_sysctl(name, value);
    }

    /// Enables forwarding of IPv4 and IPv6 packets.
    pub fn router(self) -> Self {
        self.set_sysctl("ipv4/ip_forward", "1");
        self.set_sysctl("ipv6/conf/all/forwarding", "1");
        self
    }

    /// Returns the link of `eth{index}`.
    pub fn eth(&self, index: usize) -> Arc<Link> {
        let links = self.0.links.lock().expect("the lock is not poisoned");
        let link = links.get(index).unwrap_or_else(|| panic!("{} has no eth{index}", self.name()));
        Arc::clone(link)
    }

    pub fn namespace(&self) -> &Namespace {
        &self.0.namespace
    }

    /// Runs a closure in the node's network namespace. This is much faster than a program.
    pub fn enter<T>(&self, inside: impl FnOnce() -> T) -> T {
        self.namespace().enter(inside)
    }

    /// Runs a program, which must succeed, and returns its output.
    pub fn run<S: AsRef<OsStr>>(&self, command: impl IntoIterator<Item = S>) -> String {
        let mut command = words(command);
        succeed(&self.enter(|| command.output()), &command)
    }

    /// Starts a program that runs until its value is dropped. Its output goes to `NAME.log` in the node's directory.
    pub fn spawn(&self, name: &str, command: Command) -> Process {
        Process::spawn(self.namespace(), command, &self.log(name))
    }

    /// Returns the directory for the node's files. It is deleted with the lab.
    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.directory().join(name).with_extension("log")
    }

    /// Starts to capture packets for the diagnostics of a failed test.
    pub fn capture(&self) {
        let capture = self.enter(Capture::start);
        *self.0.capture.lock().expect("the lock is not poisoned") = Some(capture);
    }

    pub(super) fn captured(&self) -> Option<Vec<u8>> {
        let capture = self.0.capture.lock().expect("the lock is not poisoned");
        capture.as_ref().map(Capture::pcap)
    }
}

fn prefix(address: &str) -> IpNet {
    address.parse().unwrap_or_else(|error| panic!("{address}: {error}"))
}

fn words<S: AsRef<OsStr>>(command: impl IntoIterator<Item = S>) -> Command {
    let mut words = command.into_iter();
    let mut command = Command::new(words.next().expect("a program's name"));
    command.args(words);
    command
}
