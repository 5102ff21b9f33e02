//! Network namespaces for tests with the real kernel. They need root, so `./scripts/test kernel::` runs them in a guest.

#![expect(
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::new_without_default,
    clippy::unwrap_used,
    reason = "only tests use this module"
)]

pub mod neighbour;

use std::fs;
use std::process::{Command, Output};
use std::sync::Once;

use config::Interface;
use nix::sched::{CloneFlags, unshare};

pub fn interface(name: &str) -> Interface {
    Interface::new(name).unwrap()
}

/// Moves the test, and the commands that it starts, into a new network namespace.
pub fn enter_new_network() {
    // Without this, a test that loads the module of a tunnel adds an interface to the networks of all other tests.
    static TUNNELS: Once = Once::new();
    TUNNELS.call_once(|| fs::write("/proc/sys/net/core/fb_tunnels_only_for_init_net", "1").unwrap());
    unshare(CloneFlags::CLONE_NEWNET).expect("this needs root; run it in the lab");
    ip("link set lo up");
}

/// Runs `ip`, and returns its output.
pub(crate) fn ip(arguments: &str) -> String {
    let arguments: Vec<_> = arguments.split_whitespace().collect();
    let Output { status, stdout, stderr } = Command::new("ip").args(&arguments).output().unwrap();
    assert!(status.success(), "ip {arguments:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}
