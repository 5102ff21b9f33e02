//! Clients that expect to stay with their realserver: connections, UDP flows, and persistent clients.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fmt, io, mem};

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::flow::Flow;
use super::{Client, Source, Transport};
use crate::protocol::{BLOCK, BLOCK_INTERVAL, DOWNLOAD, LARGE_PING, PING};
use crate::runtime;

/// The pause after an error that ends no connection, such as an ICMP message for a UDP flow.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What a session does between the requests of [`Session::send_request`]. Uploads and downloads need a `Responder`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Idle,
    /// Sends a request after each such pause.
    Requests(Duration),
    Upload,
    /// After a failover, the first packet of such a connection comes from the realserver.
    Download,
    /// Is idle, and opens a new connection from the same address for each request.
    Persistent,
}

/// A connection on which a realserver has answered, and which can become a session.
pub struct Opened {
    pub realserver: String,
    source: SocketAddr,
    client: Client,
    flow: Flow,
}

/// A client that continues in the background until it is dropped.
pub struct Session {
    pub activity: Activity,
    pub realserver: String,
    pub source: SocketAddr,
    pub opened: Instant,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    request_wanted: Notify,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// When the latest request that got an answer was sent.
    answered: Option<Instant>,
    answers: usize,
    /// Since when the session waits for data.
    waiting_since: Option<Instant>,
    longest_gap: Duration,
    end: Option<String>,
}

impl Client {
    /// Connects, and sends a first request.
    pub fn open(&self) -> io::Result<Opened> {
        let (flow, realserver) = runtime().block_on(self.first_request())?;
        let source = flow.local_address()?;
        let client = Self { source: Source::Address(source.ip()), ..self.clone() };
        Ok(Opened { realserver, source, client, flow })
    }
}

impl Opened {
    /// Requests an answer of many full packets from a `Responder`.
    pub fn request_large_answer(&mut self) -> io::Result<String> {
        runtime().block_on(async { timeout(self.client.timeout, self.flow.ask(&[LARGE_PING])).await? })
    }

    pub fn start(mut self, activity: Activity) -> Session {
        let shared = Arc::new(Shared::default());
        Session {
            activity,
            realserver: self.realserver.clone(),
            source: self.source,
            opened: Instant::now(),
            shared: Arc::clone(&shared),
            task: runtime().spawn(async move {
                let Err(error) = self.run(activity, &shared).await;
                let mut progress = shared.progress();
                progress.end_wait();
                progress.end = Some(error.to_string());
            }),
        }
    }

    async fn run(&mut self, activity: Activity, shared: &Shared) -> io::Result<Infallible> {
        if activity == Activity::Download {
            self.flow.send(&[DOWNLOAD]).await?;
        }
        loop {
            self.until_next_request(activity, shared).await?;
            let sent = Instant::now();
            shared.progress().begin_wait();
            let realserver = self.request(activity).await?;
            if realserver != self.realserver {
                return Err(io::Error::other(format!("{realserver} answers instead")));
            }
            let mut progress = shared.progress();
            progress.end_wait();
            progress.answered = Some(sent);
            progress.answers += 1;
        }
    }

    async fn until_next_request(&mut self, activity: Activity, shared: &Shared) -> io::Result<()> {
        let wanted = || shared.request_wanted.notified();
        match activity {
            Activity::Idle | Activity::Persistent => wanted().await,
            Activity::Requests(pause) => _ = timeout(pause, wanted()).await,
            Activity::Upload => {
                while timeout(BLOCK_INTERVAL, wanted()).await.is_err() {
                    shared.progress().begin_wait();
                    self.flow.send(&BLOCK).await?;
                    self.flow.receive().await?;
                    shared.progress().end_wait();
                }
            }
            Activity::Download => loop {
                shared.progress().begin_wait();
                tokio::select! {
                    () = wanted() => break,
                    received = self.flow.receive() => received?,
                };
                shared.progress().end_wait();
            },
        }
        Ok(())
    }

    async fn request(&mut self, activity: Activity) -> io::Result<String> {
        let has_connection =
            activity != Activity::Persistent && !matches!(self.client.transport, Transport::Udp);
        loop {
            let answer = match activity {
                Activity::Idle | Activity::Requests(_) => self.flow.request().await,
                Activity::Upload | Activity::Download => self.flow.ask(&[PING]).await,
                Activity::Persistent => self.client.exchange().await,
            };
            if answer.is_ok() || has_connection {
                return answer;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl Session {
    /// Lets the session send a request. Only its answer shows that both directions work.
    pub fn send_request(&self) {
        self.shared.request_wanted.notify_one();
    }

    /// Whether a request that was sent since this time has its answer.
    pub fn is_answered_since(&self, time: Instant) -> bool {
        self.shared.progress().answered >= Some(time)
    }

    pub fn answers(&self) -> usize {
        self.shared.progress().answers
    }

    /// How the session has lost its realserver.
    pub fn end(&self) -> Option<String> {
        self.shared.progress().end.clone()
    }

    /// The longest wait for an answer or for a block of a transfer, including a wait that still lasts.
    pub fn longest_gap(&self) -> Duration {
        let progress = self.shared.progress();
        progress.longest_gap.max(progress.present_wait())
    }

    /// Returns the longest gap, and forgets the waits that have ended.
    pub fn take_longest_gap(&self) -> Duration {
        let mut progress = self.shared.progress();
        mem::take(&mut progress.longest_gap).max(progress.present_wait())
    }

    /// Returns when the socket is closed. After a mere drop, that happens a moment later.
    pub(super) async fn close(mut self) {
        self.task.abort();
        // The task was cancelled, unless it had ended.
        let _ = (&mut self.task).await;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.activity {
            Activity::Idle => "idle",
            Activity::Requests(_) => "busy",
            Activity::Upload => "uploading",
            Activity::Download => "downloading",
            Activity::Persistent => "persistent",
        };
        write!(f, "the {kind} client {} of {}", self.source, self.realserver)
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("the lock is not poisoned")
    }
}

impl Progress {
    fn begin_wait(&mut self) {
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    fn end_wait(&mut self) {
        self.longest_gap = self.longest_gap.max(self.present_wait());
        self.waiting_since = None;
    }

    fn present_wait(&self) -> Duration {
        self.waiting_since.map_or_default(|since| since.elapsed())
    }
}
