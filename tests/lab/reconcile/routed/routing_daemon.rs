//! BIRD and FRR on a node, with the files that operators get.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::network::{Node, Process};
use harness::wait::until;
use nix::sys::signal::Signal;

/// The BFD interval in milliseconds. An emulated guest does not manage 100.
pub(super) const BFD_INTERVAL: &str = "300";

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Bird,
    Frr,
}

/// The processes of a routing daemon. Dropping it sends them SIGKILL.
pub(super) struct RoutingDaemon(Vec<Process>);

impl Kind {
    /// The name for `lvsd route config`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Bird => "bird",
            Self::Frr => "frr",
        }
    }

    /// Returns the router's file from the documentation.
    pub(super) fn router_config(self) -> String {
        const GUIDE: &str = include_str!("../../../../docs/concepts/routed-vips.md");
        let heading = match self {
            Self::Bird => "BIRD, `/etc/bird/bird.conf`",
            Self::Frr => "FRR, `/etc/frr/frr.conf`",
        };
        let (_, after) = GUIDE.split_once(heading).expect("the guide has this file");
        let block = after.split("```").nth(1).expect("a block of code");
        let config = block.strip_prefix("text\n").expect("a block of text");
        config.replace("interval 100", &format!("interval {BFD_INTERVAL}"))
    }
}

impl RoutingDaemon {
    pub(super) fn start(kind: Kind, node: &Node, config: &str) -> Self {
        let directory = node.directory();
        let file = directory.join(kind.name()).with_extension("conf");
        fs::write(&file, config).expect("the lab's directory is writable");
        match kind {
            Kind::Bird => {
                let mut command = Command::new("bird");
                command.arg("-f").arg("-c").arg(&file).arg("-s").arg(directory.join("bird.ctl"));
                Self(vec![node.spawn("bird", command)])
            }
            Kind::Frr => {
                let daemons = ["zebra", "bfdd", "bgpd"].map(|name| start_frr(name, node, directory));
                let mut vtysh = vec!["vtysh".as_ref(), "--vty_socket".as_ref(), directory.as_os_str()];
                vtysh.extend(["-f".as_ref(), file.as_os_str()]);
                node.run(vtysh);
                Self(daemons.into())
            }
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.0.iter().for_each(|process| process.signal(signal));
    }
}

/// Starts a daemon of FRR without a configuration, and waits until `vtysh` can configure it.
fn start_frr(name: &str, node: &Node, directory: &Path) -> Process {
    let mut command = Command::new(format!("/usr/lib/frr/{name}"));
    command.args(["-u", "root", "-g", "frrvty", "-f", "/dev/null", "--log", "stdout", "--vty_socket"]);
    command.arg(directory).arg("-z").arg(directory.join("zserv")).arg("-i").arg(directory.join(name));
    if name == "bfdd" {
        command.arg("--bfdctl").arg(directory.join("bfdctl"));
    }
    let mut process = node.spawn(name, command);
    until("the daemon listens", || {
        assert_eq!(process.exited(), None, "{name} of {}", node.name());
        directory.join(name).with_extension("vty").exists()
    });
    process
}
