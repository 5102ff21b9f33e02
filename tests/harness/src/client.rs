//! The client of packet tests and benchmarks.
//!
//! A [`Client`] says where requests go. A [`Load`] sends them in the background, over new connections and over [`Session`]s that stay
//! open. Its [`Report`] has the failed requests, the lost connections and the gaps. For single requests, [`Node`] has methods that block.
//!
//! A request fails unless a complete answer with status 200 arrives within the client's timeout. A session is lost if its connection
//! ends, if another realserver answers, or if expected data does not arrive within that timeout.

mod blocking;
mod flow;
mod load;
mod report;
mod session;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::network::Node;
pub use blocking::{Connection, Datagrams};
use flow::Flow;
pub use load::{Load, PAUSE, Pace};
pub use report::{Report, Request};
pub use session::{Activity, Opened, Session};

/// The source and the destination of requests.
#[derive(Clone)]
pub struct Client {
    pub node: Node,
    pub server: SocketAddr,
    pub transport: Transport,
    pub source: Source,
    pub timeout: Duration,
    pub ending: Ending,
}

#[derive(Clone)]
pub enum Transport {
    Tcp,
    Sctp,
    Tls(TlsConnector, ServerName<'static>),
    /// An unanswered request is repeated after each second.
    Udp,
}

/// The address and the port of a new connection.
#[derive(Clone, Copy)]
pub enum Source {
    /// The kernel chooses both.
    Any,
    /// This address, with a port that no earlier connection had.
    Address(IpAddr),
    /// An address of [`NETWORKS`] and a port that no earlier connection had. Persistence and hashing schedulers then see a new client.
    Distinct,
    /// Such an address with this port. Source NAT can keep the port for only one client of each source address and realserver.
    Port(u16),
}

/// The networks of [`Source::Distinct`], which must be routed to the client's node.
pub const NETWORKS: [&str; 2] = ["10.4.0.0/16", "fd00:5::/64"];

/// What follows the answer on a connection that is no session.
#[derive(Clone, Copy)]
pub enum Ending {
    Close,
    /// After a RST segment, IPVS soon forgets the connection.
    Reset,
    /// A pause, and a second request that must succeed too.
    SecondRequest(Duration),
}

impl Client {
    /// A client of the TCP server at `ADDRESS:PORT`. Its timeout lets TCP retransmit several times.
    pub fn new(node: &Node, server: &str) -> Self {
        Self {
            node: node.clone(),
            server: endpoint(server),
            transport: Transport::Tcp,
            source: Source::Any,
            timeout: Duration::from_secs(20),
            ending: Ending::Close,
        }
    }

    /// Sends a request over a new connection.
    pub async fn request(self) -> Request {
        let began = Instant::now();
        let answer = self.exchange().await;
        Request { began, ended: Instant::now(), answer }
    }

    async fn exchange(&self) -> io::Result<String> {
        let (mut flow, realserver) = self.first_request().await?;
        if let Ending::SecondRequest(pause) = self.ending {
            sleep(pause).await;
            timeout(self.timeout, flow.request()).await??;
        }
        Ok(realserver)
    }

    /// Returns a new connection, and the name of the realserver that has answered on it.
    async fn first_request(&self) -> io::Result<(Flow, String)> {
        let request = async {
            let mut flow = Flow::connect(self).await?;
            let realserver = flow.request().await?;
            Ok((flow, realserver))
        };
        timeout(self.timeout, request).await?
    }
}

fn endpoint(text: &str) -> SocketAddr {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}
