//! Three directors that share a VIP, a realserver with NAT, and a client in another network.
//!
//! ```text
//! client -- router --+-- service network 192.168.71.0/24 --+-- realserver
//!                    |            |            |
//!                litsha21     litsha22     litsha23
//!                    |            |            |
//!                    heartbeat network 192.168.68.0/24
//! ```

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use common::failover::daemon::{NAMES, Program, add_sync_daemon};
use harness::network::{Lab, Node, Process};
use harness::wait::until;
use nix::sys::signal::Signal;

use crate::TIMING;
use crate::realserver::{PORT, REALSERVER, SERVICES, Servers, VIP};

/// By default, the kernel synchronises a connection at its third packet.
const DATAGRAMS: usize = 3;

/// The first director is preferred.
pub(crate) struct Cluster {
    pub(crate) client: Node,
    pub(crate) directors: [Node; 3],
    program: Program,
    daemons: [Option<Process>; 3],
    _servers: Servers,
    _lab: Lab,
}

impl Cluster {
    /// Starts the program on these directors and waits until the first one has the VIP.
    pub(crate) fn start(program: Program, started: &[usize]) -> Self {
        let lab = Lab::new();
        let [outside, service, heartbeat] = [(); 3].map(|()| lab.switch());
        let client = lab.node("client").link(&outside, "192.168.4.100/24").gateway("192.168.4.1");
        lab.node("router").link(&outside, "192.168.4.1/24").link(&service, "192.168.71.1/24").router();
        let realserver = lab.node("realserver").link(&service, &format!("{REALSERVER}/24")).gateway(VIP);
        let directors = [0, 1, 2].map(|index| {
            let node = lab
                .node(NAMES[index])
                .link(&service, &format!("192.168.71.{}/24", 21 + index))
                .link(&heartbeat, &format!("192.168.68.{}/24", 201 + index))
                .gateway("192.168.71.1");
            program.prepare(&node, index, &TIMING, &SERVICES);
            if program == Program::Keepalived {
                add_sync_daemon(&node).expect("a configuration file");
            }
            node
        });
        let mut cluster = Self {
            client,
            directors,
            program,
            daemons: [const { None }; 3],
            _servers: Servers::start(&realserver),
            _lab: lab,
        };
        for index in started {
            cluster.launch(*index);
        }
        cluster.until_settled();
        cluster
    }

    pub(crate) fn launch(&mut self, index: usize) {
        self.daemons[index] = Some(self.program.spawn(&self.directors[index]));
    }

    /// Stops a daemon with SIGTERM.
    pub(crate) fn terminate(&mut self, index: usize) {
        if let Some(mut daemon) = self.daemons[index].take() {
            daemon.signal(Signal::SIGTERM);
            daemon.wait();
        }
    }

    /// Waits until only the first director has the VIP.
    pub(crate) fn until_settled(&self) {
        until("only the first director has the VIP", || {
            [0, 1, 2].map(|index| self.has_vip(index)) == [true, false, false]
        });
    }

    /// Waits until another director has the VIP.
    pub(crate) fn until_moved(&self) {
        until("another director has the VIP", || self.has_vip(1) || self.has_vip(2));
    }

    fn has_vip(&self, index: usize) -> bool {
        self.directors[index].has_address("eth0", VIP)
    }

    /// Creates connections with datagrams from one port each.
    pub(crate) fn send_datagrams(&self, connections: u16) {
        let before = self.connections(0);
        let send = || {
            for port in (10_000..).take(connections.into()) {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
                for _ in 0..DATAGRAMS {
                    socket.send_to(&[0], (VIP, PORT))?;
                }
            }
            io::Result::Ok(())
        };
        self.client.enter(send).expect("a free port and a route");
        until("the owner has all connections", || self.connections(0) == before + u32::from(connections));
    }

    /// Returns how many connections the kernel of a director has.
    pub(crate) fn connections(&self, index: usize) -> u32 {
        let table = self.directors[index].enter(|| ipvs::Connection::open()?.list()).expect("IPVS");
        let destinations = table.services.iter().flat_map(|service| &service.destinations);
        destinations.map(|destination| destination.active + destination.inactive).sum()
    }

    /// Stops all daemons.
    pub(crate) fn stop(mut self) {
        (0..NAMES.len()).for_each(|index| self.terminate(index));
    }
}
