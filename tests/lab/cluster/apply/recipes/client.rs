//! The client of a recipe, which alone decides whether a service works.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::background::BackgroundThread;
use harness::client::Load;
use harness::network::Node;

use super::servers::DNS_QUESTION;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(300);
/// Each connection to PostgreSQL starts a process, which is slow in an emulated guest.
const DATABASE_PAUSE: Duration = Duration::from_secs(1);
/// A monitor with an interval of 1 s fails within this time, and its VIP leaves.
const STEADY: Duration = Duration::from_secs(4);
/// The time for a move of the VIP, or for the first checks of realservers that a revert has brought back.
const RECOVERY: Duration = Duration::from_secs(15);

/// The messages `StartupMessage`, `Query` and `Terminate` of PostgreSQL. A replica refuses the query.
const WRITE: &[u8] =
    b"\0\0\0\x25\0\x03\0\0user\0lvsd\0database\0postgres\0\0Q\0\0\0\x15BEGIN READ WRITE\0X\0\0\0\x04";

#[derive(Clone, Copy)]
pub(super) enum Request {
    Http(u16),
    Smtp(u16),
    /// Sends plain text, and expects the server's alert. That spares the guest a handshake.
    Tls(u16),
    Dns,
    Write,
}

impl Request {
    pub(super) const fn port(self) -> u16 {
        match self {
            Self::Http(port) | Self::Smtp(port) | Self::Tls(port) => port,
            Self::Dns => 53,
            Self::Write => 5432,
        }
    }

    pub(super) const fn protocol(self) -> &'static str {
        if matches!(self, Self::Dns) { "udp" } else { "tcp" }
    }

    const fn pause(self) -> Duration {
        if matches!(self, Self::Write) { DATABASE_PAUSE } else { PAUSE }
    }

    fn is_answered(self, client: &Node, vip: Ipv4Addr) -> bool {
        let server = SocketAddr::from((vip, self.port()));
        let result = client.enter(|| match self {
            Self::Http(_) => exchange(server, b"GET / HTTP/1.0\r\n\r\n", b"200 OK"),
            Self::Smtp(_) => exchange(server, b"EHLO client\r\n", b"250 "),
            Self::Tls(_) => exchange(server, b"a NOOP\r\n", b"\x15\x03"),
            Self::Write => exchange(server, WRITE, b"BEGIN\0"),
            Self::Dns => query(server),
        });
        result.is_ok()
    }
}

fn exchange(server: SocketAddr, request: &[u8], expected: &[u8]) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&server, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(request)?;
    let mut answer = Vec::new();
    while !answer.windows(expected.len()).any(|window| window == expected) {
        let mut buffer = [0; 1024];
        match stream.read(&mut buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => answer.extend_from_slice(&buffer[..length]),
        }
    }
    Ok(())
}

fn query(server: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    socket.send(&[b"id\0\0\0\x01\0\0\0\0\0\0", DNS_QUESTION].concat())?;
    socket.recv(&mut [0; 512]).map(drop)
}

pub(super) fn is_served(client: &Node, vip: Ipv4Addr, requests: &[Request]) -> bool {
    is_served_for(Duration::ZERO, client, vip, requests)
}

pub(super) fn stays_served(client: &Node, vip: Ipv4Addr, requests: &[Request]) -> bool {
    is_served_for(STEADY, client, vip, requests)
}

/// Whether a period without a failed request begins within [`RECOVERY`].
fn is_served_for(period: Duration, client: &Node, vip: Ipv4Addr, requests: &[Request]) -> bool {
    let start = Instant::now();
    let mut last_failure = start;
    while last_failure < start + RECOVERY {
        if !requests.iter().all(|request| request.is_answered(client, vip)) {
            last_failure = Instant::now();
        } else if last_failure.elapsed() >= period {
            return true;
        }
        sleep(2 * requests[0].pause());
    }
    false
}

/// Open connections to each port whose servers can hold them.
pub(super) struct Connections(Vec<(Request, Load)>);

impl Connections {
    /// With round robin, each of two realservers gets a connection.
    const COUNT: usize = 2;

    pub(super) fn open(client: &Node, vip: Ipv4Addr, requests: &[Request]) -> Self {
        let open = |request: &Request| {
            let Request::Http(port) = request else { return None };
            Some((*request, Load::connections(client, &format!("{vip}:{port}"), Self::COUNT)))
        };
        Self(requests.iter().filter_map(open).collect())
    }

    pub(super) fn lost(&self, must_continue: impl Fn(&Request) -> bool) -> usize {
        let loads = self.0.iter().filter(|(request, _)| must_continue(request));
        loads.map(|(_, load)| Self::COUNT - load.count_alive()).sum()
    }
}

/// Repeats a request until it is dropped.
pub(super) struct Traffic {
    pub(super) request: Request,
    failures: Arc<AtomicUsize>,
    _thread: BackgroundThread<()>,
}

impl Traffic {
    pub(super) fn start(client: &Node, vip: Ipv4Addr, request: Request) -> Self {
        let client = client.clone();
        let failures = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&failures);
        let thread = BackgroundThread::start(move |stopped| {
            while !stopped.load(Ordering::Relaxed) {
                if !request.is_answered(&client, vip) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
                sleep(request.pause());
            }
        });
        Self { request, failures, _thread: thread }
    }

    /// The number of failed requests since the last call.
    pub(super) fn take_failures(&self) -> usize {
        self.failures.swap(0, Ordering::Relaxed)
    }
}
