//! Connections of TCP and SCTP that stay open while VIPs move, and a server for them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout, timeout_at};

use crate::harness::network::Node;
use crate::runtime;

/// The client requests bytes at regular intervals.
const START: u8 = b's';
const INTERVAL: Duration = Duration::from_millis(500);
/// The client requests one answer.
const PING: u8 = b'p';
const PONG: u8 = b'P';
/// The client requests an answer of many full packets.
const LARGE_PING: u8 = b'l';
static LARGE: [u8; 65_536] = [b'.'; 65_536];

/// Long enough for TCP to retransmit several times.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Serves connections until it is dropped.
pub(crate) struct Server(JoinSet<()>);

impl Server {
    /// Listens at each endpoint, `ADDRESS:PORT`.
    pub(crate) fn start(node: &Node, endpoints: &[String]) -> Self {
        Self::start_with(Protocol::TCP, node, endpoints)
    }

    pub(crate) fn start_with(protocol: Protocol, node: &Node, endpoints: &[String]) -> Self {
        let mut tasks = JoinSet::new();
        let _runtime = runtime().enter();
        for endpoint in endpoints {
            let address: SocketAddr = endpoint.parse().expect("an address");
            let listener = node.enter(|| {
                let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(protocol))?;
                socket.bind(&address.into())?;
                socket.listen(1024)?;
                socket.set_nonblocking(true)?;
                io::Result::Ok(socket)
            });
            let listener = listener.unwrap_or_else(|error| panic!("{endpoint}: {error}"));
            tasks.spawn(serve(
                net::TcpListener::from_std(listener.into()).expect("a listener for the runtime"),
            ));
        }
        Self(tasks)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        runtime().block_on(self.0.shutdown());
    }
}

async fn serve(listener: net::TcpListener) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(answer(stream));
    }
}

async fn answer(mut stream: net::TcpStream) {
    let (mut request, mut is_started, mut next) = ([0; 1], false, interval(INTERVAL));
    loop {
        let answer = tokio::select! {
            read = stream.read(&mut request) => match (read, request) {
                (Ok(1), [START]) => {
                    is_started = true;
                    continue;
                }
                (Ok(1), [PING]) => PONG,
                (Ok(1), [LARGE_PING]) => {
                    if stream.write_all(&LARGE).await.is_err() {
                        return;
                    }
                    PONG
                }
                _ => return,
            },
            _ = next.tick(), if is_started => b'.',
        };
        if stream.write_all(&[answer]).await.is_err() {
            return;
        }
    }
}

/// Open connections. The server sends a byte every 500 ms on every second one; the others are idle.
pub(crate) struct Connections {
    server: String,
    streams: Vec<net::TcpStream>,
}

impl Connections {
    pub(crate) fn open(client: &Node, server: &str, count: usize) -> Self {
        Self::open_with(Protocol::TCP, client, server, count)
    }

    pub(crate) fn open_with(protocol: Protocol, client: &Node, server: &str, count: usize) -> Self {
        let address: SocketAddr = server.parse().expect("an address");
        let _runtime = runtime().enter();
        let open = |_| {
            let stream = client.enter(|| {
                let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(protocol))?;
                socket.connect_timeout(&address.into(), TIMEOUT)?;
                socket.set_nonblocking(true)?;
                io::Result::Ok(socket)
            });
            let stream = stream.unwrap_or_else(|error| panic!("{server}: {error}"));
            net::TcpStream::from_std(stream.into()).expect("a stream for the runtime")
        };
        let mut streams: Vec<_> = (0..count).map(open).collect();
        runtime().block_on(async {
            for stream in streams.iter_mut().step_by(2) {
                stream.write_all(&[START]).await.expect("an open connection");
            }
        });
        let mut connections = Self { server: server.to_owned(), streams };
        assert_eq!(connections.count_alive(), count, "{server}: connections that were just opened");
        connections
    }

    /// Returns how many connections still answer.
    pub(crate) fn count_alive(&mut self) -> usize {
        self.count_answers(PING)
    }

    /// Returns how many connections transfer a large answer.
    pub(crate) fn count_large_answers(&mut self) -> usize {
        self.count_answers(LARGE_PING)
    }

    fn count_answers(&mut self, request: u8) -> usize {
        runtime().block_on(async {
            let deadline = Instant::now() + TIMEOUT;
            for stream in &mut self.streams {
                let _ = timeout(TIMEOUT, stream.write_all(&[request])).await;
            }
            let mut alive = 0;
            for stream in &mut self.streams {
                let answers = async {
                    // An SCTP socket returns one message at a time. If that does not fill the buffer, tokio waits for the next one,
                    // although others have arrived.
                    let mut buffer = vec![0; if request == PING { 1 } else { 4096 }];
                    while let Ok(length @ 1..) = stream.read(&mut buffer).await {
                        if buffer[..length].contains(&PONG) {
                            return true;
                        }
                    }
                    false
                };
                alive += usize::from(timeout_at(deadline, answers).await.unwrap_or_default());
            }
            alive
        })
    }

    /// Panics unless all connections still answer.
    #[track_caller]
    pub(crate) fn assert_all_alive(&mut self, after: &str) {
        self.assert_alive(self.streams.len(), after);
    }

    /// Panics unless at least this many connections still answer.
    #[track_caller]
    pub(crate) fn assert_alive(&mut self, at_least: usize, after: &str) {
        let (alive, count) = (self.count_alive(), self.streams.len());
        println!("{}: {alive} of {count} connections are alive after {after}", self.server);
        assert!(alive >= at_least, "{}: {alive} of {count} connections are alive after {after}", self.server);
    }
}
