//! A director with one service for each way of forwarding, each with its own port and realserver.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use crate::realserver::{Forward, Realserver, endpoint};
use crate::topology::{Topology, VIP, VIP6, config};

/// Shorter than the second after which a client repeats its SYN.
pub const TIMEOUT: Duration = Duration::from_millis(900);

/// A way of forwarding, with the port of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Dr = 8001,
    Tunnel,
    Nat,
    SourceNat,
}

pub struct SharedHost {
    pub vip: &'static str,
    realservers: Vec<(Way, Realserver)>,
    pub topology: Topology,
}

impl SharedHost {
    pub fn new(vip: &'static str, ways: &[Way]) -> Self {
        let topology = Topology::new();
        let realserver = |&way: &Way| {
            let realserver = topology.realserver(match way {
                Way::Dr => Forward::Dr,
                Way::Tunnel => Forward::Ipip,
                Way::Nat | Way::SourceNat => Forward::Nat,
            });
            let listener = realserver.node.enter(|| TcpListener::bind(("::", way as u16))).unwrap();
            std::thread::spawn(move || serve(&listener));
            (way, realserver)
        };
        Self { vip, realservers: ways.iter().map(realserver).collect(), topology }
    }

    pub fn realserver(&self, way: Way) -> &Realserver {
        &self.realservers.iter().find(|(it, _)| *it == way).unwrap().1
    }

    /// A file with the services of these ways, which are named after them.
    pub fn file(&self, ways: &[Way]) -> String {
        let mut services = String::new();
        for &way in ways {
            let it = self.realserver(way);
            let (vip, entry) = if self.vip == VIP { ("web", it.toml()) } else { ("web6", it.toml6()) };
            let (port, source_nat) = (way as u16, way == Way::SourceNat);
            let keys = format!("vip = '{vip}'\nport = {port}\nsource_nat = {source_nat}\nmonitor = 'none'");
            writeln!(services, "[[service]]\nname = '{way:?}'\n{keys}\nrealservers = [{entry}]").unwrap();
        }
        config(&services)
    }

    pub fn server(&self, way: Way) -> SocketAddr {
        endpoint(self.vip, way as u16).parse().unwrap()
    }

    /// Connects, and returns the source that the realserver sees. `None` if the client is not served.
    pub fn source(&self, way: Way) -> Option<IpAddr> {
        read_source(
            self.topology.client.enter(|| TcpStream::connect_timeout(&self.server(way), TIMEOUT)).ok()?,
        )
    }

    pub fn serves(&self, way: Way) -> bool {
        self.source(way).is_some()
    }

    pub fn client(&self) -> IpAddr {
        if self.vip == VIP6 { "fd00:4::100" } else { "192.168.4.100" }.parse().unwrap()
    }
}

/// Tells each client its address, and closes the connection first, as with HTTP/1.0.
fn serve(listener: &TcpListener) {
    while let Ok((mut stream, client)) = listener.accept() {
        drop(stream.write_all(client.ip().to_canonical().to_string().as_bytes()));
    }
}

pub fn read_source(mut stream: TcpStream) -> Option<IpAddr> {
    let mut answer = String::new();
    stream.set_read_timeout(Some(TIMEOUT)).and_then(|()| stream.read_to_string(&mut answer)).ok()?;
    answer.parse().ok()
}
