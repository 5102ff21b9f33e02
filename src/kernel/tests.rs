//! Tests with the real kernel. They check its state with other programs, such as `ip`.
//!
//! `./scripts/test kernel::` runs them.

mod address;
mod announce;
mod lease_filter;
mod listen;
mod local_routes;
pub(crate) mod neighbour;
mod sysctl;
mod table;

use std::fs;
use std::process::{Command, Output};
use std::sync::Once;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};

use crate::config::Interface;

pub(crate) fn interface(name: &str) -> Interface {
    Interface::new(name).unwrap()
}

/// Moves the test, and the commands that it starts, into a new network namespace.
pub(crate) fn enter_new_network() {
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

/// Waits for an effect of another process.
pub(crate) fn eventually(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
