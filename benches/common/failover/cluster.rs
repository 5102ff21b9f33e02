//! Three directors that share a VIP, and a host that sends requests to it.
//!
//! ```text
//!  station --+-- service network 192.168.71.0/24 --+-- realserver
//!            |            |            |           |
//!            |        litsha21     litsha22    litsha23
//!            |            |            |           |
//!            |         heartbeat network 192.168.68.0/24
//! ```

use std::net::Ipv4Addr;
use std::time::Duration;

use harness::arp_watcher::{ArpWatcher, INTERVAL};
use harness::client::{Load, PAUSE};
use harness::network::{Lab, Node, Process};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::daemon::{NAMES, Program, Timing};
use super::realserver::{REALSERVER, SERVICES, VIP, WebServer};
use super::udp_probe::{EchoServer, UdpProbe};

pub const STATION: &str = "192.168.71.99";
/// The source address of ARP requests. With the station's own one, the directors would learn a wrong MAC address for
/// it.
pub const ARP_SOURCE: &str = "192.168.71.98";

/// The interval between two datagrams to the VIP.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// The cluster is settled if the same director has answered for this long.
const SETTLED: Duration = Duration::from_millis(1500);

/// The network, with the same program on all directors. The first director is preferred.
pub struct Cluster {
    pub probe: UdpProbe,
    pub directors: Vec<Director>,
    program: Program,
    station: Node,
    _web_server: WebServer,
    _lab: Lab,
}

pub struct Director {
    pub node: Node,
    pub address: Ipv4Addr,
    daemon: Process,
    _echo_server: EchoServer,
}

impl Cluster {
    /// Starts all directors and waits until the first one has the VIP.
    pub fn start(program: Program, timing: &Timing) -> Self {
        Self::with_probe_interval(program, timing, PROBE_INTERVAL)
    }

    pub fn with_probe_interval(program: Program, timing: &Timing, interval: Duration) -> Self {
        let lab = Lab::new();
        let [service, heartbeat] = [(); 2].map(|()| lab.switch());
        let station = lab.node("station").link(&service, &format!("{STATION}/24"));
        let realserver = lab.node("realserver").link(&service, &format!("{REALSERVER}/24"));
        let director = |(number, name): (u8, &str)| {
            let address = Ipv4Addr::new(192, 168, 71, 20 + number);
            let node = lab
                .node(name)
                .link(&service, &format!("{address}/24"))
                .link(&heartbeat, &format!("192.168.68.{}/24", 200 + number));
            program.prepare(&node, usize::from(number - 1), timing, &SERVICES);
            (address, node)
        };
        let nodes: Vec<_> = (1..).zip(NAMES).map(director).collect();
        let started = nodes.into_iter().map(|(address, node)| Director {
            daemon: program.spawn(&node),
            _echo_server: EchoServer::start(&node),
            address,
            node,
        });
        let cluster = Self {
            directors: started.collect(),
            program,
            probe: UdpProbe::start(&station, VIP.parse().expect("an address"), interval),
            station,
            _web_server: WebServer::start(&realserver),
            _lab: lab,
        };
        // Three starts in an emulated guest can take so long that they count as a failure of the first director.
        cluster.until_one_answers(&cluster.directors);
        cluster.until_settled();
        cluster
    }

    /// Returns the preferred director.
    pub fn first(&self) -> &Director {
        &self.directors[0]
    }

    /// Sends a signal to the daemon of the first director.
    pub fn signal(&self, signal: Signal) {
        self.directors[0].daemon.signal(signal);
    }

    /// Starts the daemon of the first director again.
    pub fn start_again(&mut self) {
        let first = &mut self.directors[0];
        first.daemon.wait();
        first.daemon = self.program.spawn(&first.node);
        self.until_settled();
    }

    /// Waits until the first director has the VIP and answers all datagrams.
    pub fn until_settled(&self) {
        if self.program == Program::Lvsd {
            // Otherwise the VIP returns later after each fault.
            let node = &self.directors[1].node;
            let socket = node.directory().join("lvsd.sock").display().to_string();
            node.run([&crate::program::lvsd(), "--socket", &socket, "vip", "cleanup", "web", NAMES[0]]);
        }
        let first = self.first().address;
        until("the first director has the VIP", || self.probe.is_steady(first, SETTLED));
    }

    /// Waits until another director has the VIP.
    pub fn until_moved(&self) {
        self.until_one_answers(&self.directors[1..]);
    }

    fn until_one_answers(&self, directors: &[Director]) {
        let period = Duration::from_millis(300);
        until("one of the expected directors has the VIP", || {
            directors.iter().any(|director| self.probe.is_steady(director.address, period))
        });
    }

    /// Starts to send ARP requests for the VIP from the station.
    pub fn watch_arp(&self) -> ArpWatcher {
        ArpWatcher::start(&self.station, ARP_SOURCE, VIP, INTERVAL)
    }

    /// Starts to send HTTP requests from the station.
    pub fn send_requests(&self) -> Load {
        Load::patient_probes(&self.station, &format!("{VIP}:80"))
    }

    /// Starts to send HTTP requests that are given up before TCP repeats a lost SYN.
    pub fn send_requests_with_short_timeout(&self) -> Load {
        Load::probes(&self.station, &format!("{VIP}:80"), PAUSE)
    }

    /// Starts to send further datagrams from the station.
    pub fn start_probe(&self, interval: Duration) -> UdpProbe {
        UdpProbe::start(&self.station, VIP.parse().expect("an address"), interval)
    }

    /// Stops all daemons with SIGTERM.
    pub fn stop(mut self) {
        for director in &self.directors {
            director.daemon.signal(Signal::SIGTERM);
        }
        for director in &mut self.directors {
            director.daemon.wait();
        }
    }
}

impl Director {
    pub fn process(&self) -> u32 {
        self.daemon.id()
    }
}
