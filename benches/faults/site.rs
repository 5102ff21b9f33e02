//! The running machines of one measurement.

use std::iter::once;
use std::thread::sleep;
use std::time::Duration;

use common::failover::daemon::Program;
use common::failover::realserver::VIP;
use harness::wait::until;

use crate::faults::Fault;
use crate::joining;
use crate::machine::Machine;
use crate::network::Network;
use crate::setup::Setup;

/// In this time, lvsd's `initdead` and keepalived's `garp_master_delay` end.
pub(crate) const SETTLING: Duration = Duration::from_secs(6);

pub(crate) struct Site {
    /// Has the VIP before the fault.
    pub(crate) owner: Machine,
    /// The standby, and then the witness, if any.
    pub(crate) peers: Vec<Machine>,
    pub(crate) network: Network,
}

impl Site {
    /// Starts all machines, and waits until the preferred director serves the client.
    pub(crate) fn start(setup: Setup, fault: Fault) -> Self {
        let network = Network::new();
        let mut peers = Vec::new();
        for (index, name) in setup.nodes() {
            let node = network.add_node(name, index, fault.uplink);
            peers.push(Machine::new(setup.program(), node, fault.on_disk));
        }
        let mut site = Self { owner: peers.remove(0), peers, network };
        if fault.is_shared() && setup.program() == Program::Lvsd {
            joining::form_cluster(&mut site, setup, fault);
        } else {
            for (index, machine) in site.machines().into_iter().enumerate() {
                setup.write_files(&machine.node, index, fault);
                machine.start_daemon();
            }
        }

        until("the preferred director has the VIP", || {
            site.owner.node.has_address(fault.uplink.interface(), VIP)
        });
        sleep(SETTLING);
        site.assert_owner_serves();
        for peer in &mut site.peers {
            assert!(peer.is_running(), "the daemon of {} has ended", peer.node.name());
        }
        site
    }

    pub(crate) fn assert_owner_serves(&self) {
        let server = self.network.client.request(&format!("{VIP}:80")).expect("an answer before the fault");
        assert_eq!(server, self.owner.node.name());
    }

    /// The owner, and then its peers.
    pub(crate) fn machines(&mut self) -> Vec<&mut Machine> {
        once(&mut self.owner).chain(&mut self.peers).collect()
    }

    pub(crate) fn directors(&mut self) -> Vec<&mut Machine> {
        once(&mut self.owner).chain(self.peers.first_mut()).collect()
    }
}
