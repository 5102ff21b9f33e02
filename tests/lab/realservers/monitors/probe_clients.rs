//! Clients that send requests to many services at a fixed rate, without waiting for earlier answers.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use jiff::Timestamp;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpSocket,
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::tls::NAME;
use crate::harness::background::BackgroundThread;
use crate::harness::network::Node;
use crate::harness::wait::until;
use crate::runtime;

/// Long, since a busy guest answers late.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The address of a service, and the TLS configuration for HTTPS.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) server: SocketAddr,
    pub(super) tls: Option<TlsConnector>,
}

/// Sends requests until stopped.
pub(super) struct ProbeClients {
    started: Arc<AtomicUsize>,
    services: usize,
    thread: BackgroundThread<Vec<ProbeResult>>,
}

/// The result of one request over its own connection.
#[derive(Debug)]
pub(super) struct ProbeResult {
    pub(super) port: u16,
    pub(super) began: Timestamp,
    pub(super) ended: Timestamp,
    /// The name of the realserver.
    pub(super) answer: io::Result<String>,
}

impl ProbeClients {
    /// Sends a request to each service at this interval.
    pub(super) fn start(client: &Node, destinations: Vec<Destination>, interval: Duration) -> Self {
        let (started, services) = (Arc::new(AtomicUsize::new(0)), destinations.len());
        let (client, counter) = (client.clone(), Arc::clone(&started));
        let thread = BackgroundThread::start(move |stopped| {
            client.enter(|| send(&destinations, interval, stopped, &counter))
        });
        Self { started, services, thread }
    }

    /// Waits for this many more requests to each service.
    pub(super) fn wait_for_rounds(&self, count: usize) {
        let enough = self.started.load(Ordering::Relaxed) + (count + 1) * self.services;
        until("requests are sent", || self.started.load(Ordering::Relaxed) >= enough);
    }

    /// Sends no more requests and returns the results of all.
    pub(super) fn stop(self) -> Vec<ProbeResult> {
        self.thread.stop()
    }
}

/// Opens the sockets in this thread, since a socket belongs to the network namespace of the thread that opens it.
fn send(
    destinations: &[Destination],
    interval: Duration,
    stopped: &AtomicBool,
    started: &AtomicUsize,
) -> Vec<ProbeResult> {
    let pause = interval / u32::try_from(destinations.len()).expect("few services");
    let mut requests = JoinSet::new();
    for destination in destinations.iter().cycle() {
        if stopped.load(Ordering::Relaxed) {
            break;
        }
        let socket = match destination.server {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        };
        let socket = socket.expect("a socket for the runtime");
        requests.spawn_on(probe(socket, destination.clone()), runtime().handle());
        started.fetch_add(1, Ordering::Relaxed);
        thread::sleep(pause);
    }
    runtime().block_on(requests.join_all())
}

async fn probe(socket: TcpSocket, destination: Destination) -> ProbeResult {
    let (port, began) = (destination.server.port(), Timestamp::now());
    let answer = timeout(TIMEOUT, async {
        let stream = socket.connect(destination.server).await?;
        match destination.tls {
            None => request(stream).await,
            Some(tls) => {
                let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
                request(tls.connect(name, stream).await?).await
            }
        }
    });
    let answer = answer.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    ProbeResult { port, began, ended: Timestamp::now(), answer }
}

/// Returns the first word of a successful answer.
async fn request(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: lab\r\n\r\n").await?;
    let mut answer = Vec::new();
    while answer.len() < 2048 {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let text = String::from_utf8_lossy(&answer);
        match text.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.1 200 ") && body.starts_with("rs") => {
                return Ok(body.split_whitespace().next().unwrap_or_default().to_owned());
            }
            _ => {}
        }
    }
    Err(io::Error::other("it says something else"))
}
