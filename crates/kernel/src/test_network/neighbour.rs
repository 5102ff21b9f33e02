//! Another machine in the same network.

use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use super::ip;

pub const OUR_MAC: &str = "02:00:00:00:02:15";

/// The machine at the other end of `eth0`, in its own network namespace.
pub struct Neighbour {
    pub(crate) namespace: String,
}

impl Neighbour {
    pub fn new() -> Self {
        // All processes share the names of namespaces, and tests run at the same time.
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let namespace = format!("lvsd-neighbour-{}-{}", process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        ip(&format!("netns add {namespace}"));
        let neighbour = Self { namespace };
        neighbour.connect();
        neighbour
    }

    /// Creates the link to it.
    pub fn connect(&self) {
        ip(&format!("link add eth0 address {OUR_MAC} type veth peer wire netns {}", self.namespace));
        ip("link set eth0 up");
        self.ip("link set wire up");
        self.ip("addr add 192.168.71.254/24 dev wire");
    }

    pub fn ip(&self, arguments: &str) -> String {
        ip(&format!("-n {} {arguments}", self.namespace))
    }

    /// Runs a command there.
    pub fn run(&self, command: &str) -> String {
        ip(&format!("netns exec {} {command}", self.namespace))
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        ip(&format!("netns del {}", self.namespace));
    }
}
