//! New clients of a service. Each has an address and a port that no earlier client had.
//!
//! They are asynchronous, unlike those of the harness, since dozens of them can wait for an answer at the same time.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use socket2::Type;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::scenario::{Scenario, host_name};
use crate::harness::network::Node;
use crate::harness::responder::bind;
use crate::runtime;

/// The time between two requests of a busy client, two new clients of a service, and two attempts with UDP.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// A planned move can lose a packet. Within this time, TCP repeats a SYN twice.
const TIMEOUT: Duration = Duration::from_millis(3500);

#[derive(Clone)]
pub(super) struct Clients {
    node: Node,
    service: usize,
    server: SocketAddr,
    is_udp: bool,
    /// The realservers, each with the name of its host, with which it answers.
    names: Arc<[(usize, String)]>,
}

pub(super) enum Flow {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

/// The only request of a new client.
pub(super) struct Request {
    pub(super) service: usize,
    pub(super) began: Instant,
    /// The realserver that answered.
    pub(super) answer: io::Result<usize>,
}

/// Starts a new client of each service after each [`PAUSE`].
pub(super) struct Traffic {
    task: JoinHandle<()>,
    requests: Arc<Mutex<JoinSet<Request>>>,
}

impl Clients {
    pub(super) fn new(node: &Node, scenario: &Scenario, index: usize) -> Self {
        let service = &scenario.services[index];
        Self {
            node: node.clone(),
            service: index,
            server: SocketAddr::new(scenario.service_address(service).parse().unwrap(), service.port),
            is_udp: service.is_udp,
            names: scenario.servers(index).map(|it| (it, host_name(scenario.realservers[it].host))).collect(),
        }
    }

    pub(super) fn new_address(&self) -> IpAddr {
        static NEXT: AtomicU16 = AtomicU16::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let [high, low] = number.to_be_bytes();
        if self.server.is_ipv4() {
            [10, 4, high, low].into()
        } else {
            [0xfd00, 5, 0, 0, 0, 0, 0, number].into()
        }
    }

    /// Connects from a new port, and sends the first request.
    pub(super) async fn open(&self, address: IpAddr) -> io::Result<(Flow, usize)> {
        static PORT: AtomicU16 = AtomicU16::new(10_000);
        let source = SocketAddr::new(address, PORT.fetch_add(1, Ordering::Relaxed));
        let kind = if self.is_udp { Type::DGRAM } else { Type::STREAM };
        let socket = self.node.enter(|| bind(source, kind)).expect("a socket");
        let open = async {
            let mut flow = if self.is_udp {
                socket.connect(&self.server.into())?;
                Flow::Udp(UdpSocket::from_std(socket.into())?)
            } else {
                Flow::Tcp(TcpSocket::from_std_stream(socket.into()).connect(self.server).await?)
            };
            let realserver = self.ask(&mut flow).await?;
            Ok((flow, realserver))
        };
        timeout(TIMEOUT, open).await?
    }

    /// Sends a request, waits without a limit, and returns the realserver that answered.
    pub(super) async fn ask(&self, flow: &mut Flow) -> io::Result<usize> {
        let mut answer = [0; 128];
        let length = match flow {
            Flow::Tcp(stream) => {
                stream.write_all(b"?").await?;
                stream.read(&mut answer).await?
            }
            Flow::Udp(socket) => loop {
                // A request that was repeated can have got two answers.
                while socket.try_recv(&mut answer).is_ok() {}
                socket.send(b"?").await?;
                if let Ok(length) = timeout(PAUSE, socket.recv(&mut answer)).await {
                    break length?;
                }
            },
        };
        let found = self.names.iter().find(|(_, name)| answer[..length].ends_with(name.as_bytes()));
        Ok(found.ok_or(io::ErrorKind::UnexpectedEof)?.0)
    }

    pub(super) async fn request(self) -> Request {
        let began = Instant::now();
        let answer = self.open(self.new_address()).await.map(|(_, realserver)| realserver);
        Request { service: self.service, began, answer }
    }
}

/// Sends `count` requests to each of these services at the same time.
pub(super) fn burst<'a>(services: impl Iterator<Item = &'a Clients>, count: usize) -> Vec<Request> {
    let requests = services.flat_map(|clients| (0..count).map(|_| clients.clone().request()));
    runtime().block_on(async { requests.collect::<JoinSet<_>>().join_all().await })
}

impl Traffic {
    pub(super) fn start(services: Vec<Clients>) -> Self {
        let requests = Arc::new(Mutex::new(JoinSet::new()));
        let started = Arc::clone(&requests);
        let task = runtime().spawn(async move {
            for clients in services.iter().cycle() {
                started.lock().unwrap().spawn(clients.clone().request());
                sleep(PAUSE / u32::try_from(services.len()).unwrap()).await;
            }
        });
        Self { task, requests }
    }

    /// Waits for the results of all requests.
    pub(super) fn stop(self) -> Vec<Request> {
        self.task.abort();
        let requests = std::mem::take(&mut *self.requests.lock().unwrap());
        runtime().block_on(requests.join_all())
    }
}
