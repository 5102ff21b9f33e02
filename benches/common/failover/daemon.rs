//! lvsd and keepalived: their configuration and their commands.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::director::write_keys;
use harness::network::{Node, Process};

use super::realserver::VIP;

/// The names of the directors.
pub const NAMES: [&str; 3] = ["litsha21", "litsha22", "litsha23"];

/// The program that manages the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Lvsd,
    Keepalived,
}

/// The intervals of a program.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// Only for lvsd. keepalived derives it from the interval.
    pub deadtime: Duration,
}

/// The services of a benchmark.
pub struct Services {
    /// Returns their tables in lvsd's file.
    pub toml: fn() -> String,
    /// Creates them on a director whose daemon does not manage IPVS.
    pub write_table: fn(&Node),
    pub prepare_director: fn(&Node),
}

impl Program {
    pub const ALL: [Self; 2] = [Self::Lvsd, Self::Keepalived];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Lvsd => "lvsd",
            Self::Keepalived => "keepalived",
        }
    }

    /// Writes the configuration files and prepares IPVS.
    pub fn prepare(self, node: &Node, index: usize, timing: &Timing, services: &Services) {
        match self {
            Self::Lvsd => {
                write_keys(node);
                write(node, "lvsd.toml", &lvsd_file(timing, services));
            }
            Self::Keepalived => {
                write(node, "keepalived.conf", &keepalived_file(index, timing));
                (services.write_table)(node);
            }
        }
        (services.prepare_director)(node);
    }

    /// Starts the program.
    pub fn spawn(self, node: &Node) -> Process {
        node.spawn(self.name(), self.command(&self.path(), node))
    }

    pub fn path(self) -> PathBuf {
        match self {
            Self::Lvsd => crate::program::lvsd().into(),
            Self::Keepalived => "/usr/sbin/keepalived".into(),
        }
    }

    /// The command that starts the copy of the program at `path`.
    pub fn command(self, path: &Path, node: &Node) -> Command {
        let file = |name: &str| node.directory().join(name);
        let mut command = Command::new(path);
        match self {
            Self::Lvsd => command
                .env("STATE_DIRECTORY", node.directory())
                .args(["run", "--node", node.name(), "-c"])
                .arg(file("lvsd.toml"))
                .arg("--socket")
                .arg(file("lvsd.sock")),
            Self::Keepalived => command
                .args(["--dont-fork", "--vrrp", "--no-syslog", "--log-console", "--use-file"])
                .arg(file("keepalived.conf"))
                .arg("--pid")
                .arg(file("keepalived.pid"))
                .arg("--vrrp_pid")
                .arg(file("vrrp.pid")),
        };
        // With a process group, signals also reach keepalived's child process.
        command.process_group(0);
        command
    }
}

/// Makes keepalived run the kernel's synchronisation daemons on the heartbeat network.
pub fn add_sync_daemon(node: &Node) -> io::Result<()> {
    let mut file = File::options().append(true).open(node.directory().join("keepalived.conf"))?;
    file.write_all(b"global_defs {\n  lvs_sync_daemon eth1 web id 1\n}\n")
}

/// Writes a file that only its owner can read into the node's directory.
pub fn write(node: &Node, name: &str, text: &str) {
    let path = node.directory().join(name);
    fs::write(&path, text).expect("the lab's directory is writable");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
}

fn lvsd_file(timing: &Timing, services: &Services) -> String {
    let node = |(number, name): (u8, &str)| {
        let (heartbeat, service) = (200 + number, 20 + number);
        format!(
            "  {{ name = \"{name}\", links = [\"192.168.68.{heartbeat}\", \"192.168.71.{service}\"] }},\n"
        )
    };
    let nodes: Vec<String> = (1..).zip(NAMES).map(node).collect();
    format!(
        "[cluster]\nname = \"web\"\nnodes = [\n{}]\nkeepalive = \"{}ms\"\ndeadtime = \"{}ms\"\n\n\
         [[vip]]\nname = \"web\"\naddresses = [\"{VIP}/24\"]\ninterface = \"eth0\"\nprefer = {{ {} = 200 }}\n{}",
        nodes.concat(),
        timing.heartbeat.as_millis(),
        timing.deadtime.as_millis(),
        NAMES[0],
        (services.toml)(),
    )
}

/// A configuration as in the manual page: preemption, multicast on the heartbeat network, defaults for everything else.
fn keepalived_file(index: usize, timing: &Timing) -> String {
    let priority = 150 - 50 * index;
    format!(
        "global_defs {{\n  router_id {}\n}}\n\
         vrrp_instance web {{\n  version 3\n  state BACKUP\n  interface eth1\n  virtual_router_id 51\n  \
         priority {priority}\n  advert_int {}\n  track_interface {{\n    eth0\n  }}\n  \
         virtual_ipaddress {{\n    {VIP}/24 dev eth0\n  }}\n}}\n",
        NAMES[index],
        timing.heartbeat.as_secs_f64(),
    )
}
