//! A client that sends requests continuously and measures the gaps between answers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::background::BackgroundThread;
use super::network::Node;
use super::wait::until;

/// Short, to send a new request soon.
const TIMEOUT: Duration = Duration::from_millis(300);
/// Long enough for TCP to retransmit lost segments.
const LONG_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);

pub(crate) struct ProbeClient {
    progress: Arc<Progress>,
    thread: BackgroundThread<ProbeResults>,
}

#[derive(Default)]
struct Progress {
    answers: AtomicUsize,
    /// The number of answers for which a test waits.
    awaited: AtomicUsize,
    longest_gap_millis: AtomicU64,
}

/// The results of all requests.
#[derive(Debug, Default)]
pub(crate) struct ProbeResults {
    /// The time of each answer.
    answers: Vec<Instant>,
    /// The number of requests without an answer.
    pub(crate) failed: usize,
}

impl ProbeClient {
    pub(crate) fn start(client: &Node, server: &str) -> Self {
        Self::with_idle_pause(client, server, PAUSE)
    }

    /// Starts a client that makes this pause between requests while it gets answers and no test waits for them.
    pub(crate) fn with_idle_pause(client: &Node, server: &str, idle_pause: Duration) -> Self {
        Self::with_timing(client, server, TIMEOUT, idle_pause)
    }

    /// Starts a client that relies on TCP to retransmit lost segments.
    pub(crate) fn with_long_timeout(client: &Node, server: &str) -> Self {
        Self::with_timing(client, server, LONG_TIMEOUT, PAUSE)
    }

    fn with_timing(client: &Node, server: &str, timeout: Duration, idle_pause: Duration) -> Self {
        let server: SocketAddr = server.parse().expect("an address");
        let progress = Arc::new(Progress::default());
        let (client, shared) = (client.clone(), Arc::clone(&progress));
        let thread = BackgroundThread::start(move |stopped| {
            client.enter(|| send_requests(server, timeout, idle_pause, stopped, &shared))
        });
        Self { progress, thread }
    }

    /// Waits for this many more answers.
    #[track_caller]
    pub(crate) fn wait_for_answers(&self, count: usize) {
        let enough = self.progress.answers.load(Ordering::Relaxed) + count;
        self.progress.awaited.store(enough, Ordering::Relaxed);
        until("the service answers", || self.progress.answers.load(Ordering::Relaxed) >= enough);
    }

    /// Returns the longest time between two answers until now.
    pub(crate) fn gap_so_far(&self) -> Duration {
        Duration::from_millis(self.progress.longest_gap_millis.load(Ordering::Relaxed))
    }

    pub(crate) fn stop(self) -> ProbeResults {
        self.thread.stop()
    }
}

impl ProbeResults {
    /// Returns the number of answers.
    pub(crate) fn count(&self) -> usize {
        self.answers.len()
    }

    /// Returns the longest time between two answers.
    pub(crate) fn longest_gap(&self) -> Duration {
        let gaps = self.answers.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }
}

fn send_requests(
    server: SocketAddr,
    timeout: Duration,
    idle_pause: Duration,
    stopped: &AtomicBool,
    progress: &Progress,
) -> ProbeResults {
    let mut results = ProbeResults::default();
    while !stopped.load(Ordering::Relaxed) {
        let is_answered = request(server, timeout).is_ok();
        if is_answered {
            let now = Instant::now();
            let gap = results.answers.last().map(|last| now - *last).unwrap_or_default();
            let millis = u64::try_from(gap.as_millis()).unwrap_or(u64::MAX);
            progress.longest_gap_millis.fetch_max(millis, Ordering::Relaxed);
            results.answers.push(now);
            progress.answers.fetch_add(1, Ordering::Relaxed);
        } else {
            results.failed += 1;
        }
        let is_awaited = results.count() < progress.awaited.load(Ordering::Relaxed);
        thread::sleep(if is_answered && !is_awaited { idle_pause } else { PAUSE });
    }
    results
}

fn request(server: SocketAddr, timeout: Duration) -> std::io::Result<()> {
    use std::io::{Read, Write};
    let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.connect_timeout(&server.into(), timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    let mut socket = std::net::TcpStream::from(socket);
    socket.write_all(b"GET / HTTP/1.1\r\nHost: lab\r\n\r\n")?;
    match socket.read(&mut [0; 512])? {
        0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}
