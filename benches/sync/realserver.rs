//! A realserver with NAT, and the services for it on the directors.

use std::net::{Ipv4Addr, UdpSocket};

use common::failover::daemon::Services;
use harness::network::Node;
use harness::responder::Responder;
use socket2::Protocol;

pub(crate) const VIP: &str = "192.168.71.205";
pub(crate) const REALSERVER: &str = "192.168.71.220";
/// The port of the services for TCP and for UDP.
pub(crate) const PORT: u16 = 1080;

pub(crate) const SERVICES: Services = Services { toml: service, write_table, prepare_director };

/// Returns the services in lvsd's file.
fn service() -> String {
    let service = |protocol: &str| {
        format!(
            "\n[[service]]\nname = \"{protocol}\"\nvip = \"web\"\nport = {PORT}\nprotocol = \"{protocol}\"\n\
             scheduler = \"rr\"\nforward = \"nat\"\nmonitor = \"none\"\nrealservers = [\"{REALSERVER}\"]\n"
        )
    };
    ["tcp", "udp"].map(service).concat()
}

/// Creates the same services on a director whose daemon does not manage IPVS.
fn write_table(director: &Node) {
    let service = format!("{VIP}:{PORT}");
    for protocol in ["-t", "-u"] {
        director.run(["ipvsadm", "-A", protocol, &service, "-s", "rr"]);
        director.run(["ipvsadm", "-a", protocol, &service, "-r", REALSERVER, "-m"]);
    }
}

/// Lets a director forward the replies of the realserver. A redirect would make them bypass it.
fn prepare_director(director: &Node) {
    director.set_sysctl("ipv4/ip_forward", "1");
    for interface in ["all", "eth0"] {
        director.set_sysctl(&format!("ipv4/conf/{interface}/send_redirects"), "0");
    }
}

/// Answers TCP connections and ignores datagrams.
pub(crate) struct Servers {
    _tcp: Responder,
    /// Without it, the realserver would refuse datagrams.
    _udp: UdpSocket,
}

impl Servers {
    pub(crate) fn start(realserver: &Node) -> Self {
        let udp = realserver.enter(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT))).expect("a free port");
        Self {
            _tcp: Responder::for_streams(Protocol::TCP, realserver, [format!("0.0.0.0:{PORT}")]),
            _udp: udp,
        }
    }
}
