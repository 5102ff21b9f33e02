//! Networks for tests: nodes are network namespaces, switches are bridges, and links can be cut.
//!
//! ```ignore
//! let lab = Lab::new();
//! let lan = lab.switch();
//! let director = lab.node("director").link(&lan, "192.168.71.21/24");
//! let client = lab.node("client").link(&lan, "192.168.71.100/24").gateway("192.168.71.1");
//! director.eth(0).cut();
//! ```

mod capture;
mod diagnostics;
mod link;
mod namespace;
mod node;
mod process;
mod rtnl;
mod subnet;

use std::{
    env, fs,
    io::{self, Write},
    path::Path,
    process::{Command, exit},
    sync::{
        Arc, Mutex, Once,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use netlink_packet_route::link::InfoKind;
use tempfile::TempDir;

use link::End;
pub use link::Link;
pub use namespace::Namespace;
pub use node::Node;
pub use process::Process;
pub use rtnl::Rtnl;
pub use subnet::{Access, Subnet};

const COMMAND: &str = "./scripts/test NAME";

/// The network of one test. If the test panics, dropping it prints diagnostics of all nodes.
pub struct Lab {
    nodes: Mutex<Vec<Node>>,
    backbone: Arc<Namespace>,
    switches: AtomicUsize,
    ports: Arc<AtomicUsize>,
    directory: TempDir,
}

/// A bridge. All bridges of a lab are in one namespace.
#[derive(Clone)]
pub struct Switch {
    backbone: Arc<Namespace>,
    name: String,
    ports: Arc<AtomicUsize>,
}

impl Lab {
    pub fn new() -> Self {
        static GUEST: Once = Once::new();
        GUEST.call_once(|| {
            require_guest();
            prepare_kernel();
        });
        Self {
            nodes: Mutex::default(),
            backbone: Arc::new(Namespace::new()),
            switches: AtomicUsize::new(0),
            ports: Arc::default(),
            directory: tempfile::tempdir().expect("a directory for the lab"),
        }
    }

    pub fn switch(&self) -> Switch {
        let name = format!("br{}", self.switches.fetch_add(1, Ordering::Relaxed));
        self.backbone.rtnl.add(&name, InfoKind::Bridge);
        Switch { backbone: Arc::clone(&self.backbone), name, ports: Arc::clone(&self.ports) }
    }

    pub fn node(&self, name: &str) -> Node {
        let directory = self.directory.path().join(name);
        fs::create_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
        let node = Node::new(name, &directory);
        self.nodes.lock().expect("the lock is not poisoned").push(node.clone());
        node
    }

    /// Returns a node with the same name and files in a new namespace, as after a reboot. Cut the links of the former node first.
    pub fn replace(&self, former: &Node) -> Node {
        let node = Node::new(former.name(), former.directory());
        let mut nodes = self.nodes.lock().expect("the lock is not poisoned");
        nodes.retain(|it| it.name() != former.name());
        nodes.push(node.clone());
        node
    }
}

impl Switch {
    /// Creates an interface in the namespace and connects it to a new port of this switch.
    fn plug(&self, interface: &str, namespace: &Namespace) -> End {
        let port = format!("port{}", self.ports.fetch_add(1, Ordering::Relaxed));
        self.backbone.rtnl.add_cable(&port, &self.name, interface, namespace);
        End { namespace: Arc::clone(&self.backbone), name: port }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if thread::panicking() {
            self.nodes.lock().iter().flat_map(|nodes| nodes.iter()).for_each(diagnostics::print);
        }
    }
}

/// Ends the whole run, since every other test would fail for the same reason.
fn require_guest() {
    if env::var_os("LVSD_LAB").is_none() {
        // The test harness would hold back the output of `eprintln` until the test ends.
        let _ = writeln!(io::stderr(), "error: these tests need the guest: {COMMAND}");
        exit(1);
    }
}

/// Loads the kernel modules that tests need.
///
/// IPVS's sysctls exist only while the module is loaded. lblc and lblcr must be loaded before a namespace is deleted:
/// if the kernel loads them for a new service, it can deadlock with the deletion (seen in Linux 6.1). The modules of
/// nftables take seconds to load in an emulated guest.
fn prepare_kernel() {
    const MODULES: [&str; 10] = [
        "ip_vs",
        "ip_vs_lblc",
        "ip_vs_lblcr",
        "fou",
        "nf_tables",
        "nft_chain_nat",
        "nft_ct",
        "nft_nat",
        "nft_masq",
        "nf_conntrack_netlink",
    ];
    let is_loaded = |module: &&str| {
        let state = fs::read_to_string(Path::new("/sys/module").join(module).join("initstate"));
        state.is_ok_and(|state| state.trim() == "live")
    };
    if MODULES.iter().all(is_loaded) {
        return;
    }
    let loaded = Command::new("modprobe").arg("-a").args(MODULES).status();
    assert!(loaded.is_ok_and(|status| status.success()), "the guest's kernel lacks one of {MODULES:?}");
    fs::write("/proc/sys/net/core/fb_tunnels_only_for_init_net", "1").expect("a kernel setting");
}
