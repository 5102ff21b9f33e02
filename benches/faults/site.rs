//! The running machines of one measurement.

use std::thread::sleep;
use std::time::Duration;

use common::failover::realserver::VIP;
use harness::network::{Node, Process};
use harness::responder::Responder;
use harness::wait::until;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::network::{Network, Uplink};
use crate::setup::Setup;

/// In this time, lvsd's `initdead` and keepalived's `garp_master_delay` end.
const SETTLING: Duration = Duration::from_secs(6);

pub(crate) struct Site {
    /// Has the VIP before the fault.
    pub(crate) owner: Machine,
    pub(crate) peers: Vec<Machine>,
    pub(crate) network: Network,
}

impl Site {
    /// Starts all machines, and waits until the preferred director serves the client.
    pub(crate) fn start(setup: Setup, uplink: Uplink) -> Self {
        let network = Network::new();
        let mut machines = Vec::new();
        for (index, name) in setup.nodes() {
            let node = network.add_node(name, index, uplink);
            setup.write_files(&node, index, uplink.interface());
            machines.push(Machine::start(setup, node));
        }
        let owner = machines.remove(0);
        until("the preferred director has the VIP", || owner.node.has_address(uplink.interface(), VIP));
        sleep(SETTLING);
        let server = network.client.request(&format!("{VIP}:80")).expect("an answer before the fault");
        assert_eq!(server, owner.node.name());
        for peer in &mut machines {
            assert_eq!(peer.daemon.exited(), None, "the daemon of {} has ended", peer.node.name());
        }
        Self { owner, peers: machines, network }
    }
}

/// A node with its daemon and its local server.
pub(crate) struct Machine {
    pub(crate) node: Node,
    daemon: Process,
    server: Option<Responder>,
}

impl Machine {
    fn start(setup: Setup, node: Node) -> Self {
        let server = Responder::start(&node, ["0.0.0.0:80"]);
        let daemon = setup.program().spawn(&node);
        Self { node, daemon, server: Some(server) }
    }

    /// Sends a signal to all processes of the daemon.
    pub(crate) fn signal(&self, signal: Signal) {
        killpg(self.process_group(), signal).expect("a running daemon");
    }

    pub(crate) fn stop_daemon(&self) {
        self.daemon.signal(Signal::SIGTERM);
    }

    pub(crate) fn stop_server(&mut self) {
        self.server = None;
    }

    pub(crate) fn power_off(&self) {
        self.signal(Signal::SIGKILL);
        self.node.eth(0).cut();
        self.node.eth(1).cut();
    }

    fn process_group(&self) -> Pid {
        Pid::from_raw(self.daemon.id().cast_signed())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // A frozen child of keepalived would outlive its parent. This fails only if all processes have ended.
        let _ = killpg(self.process_group(), Signal::SIGKILL);
    }
}
