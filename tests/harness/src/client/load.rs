//! Requests and sessions that continue while a test causes faults.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use super::report::{self, Report, Request};
use super::{Activity, Client, Ending, Session, blocking};
use crate::network::Node;
use crate::wait::until;
use crate::{is_long_run, runtime};

/// The usual pause between two requests.
pub const PAUSE: Duration = Duration::from_millis(10);

/// When the next request begins.
#[derive(Clone, Copy)]
pub enum Pace {
    /// At this interval, also while earlier requests wait.
    Every(Duration),
    /// This long after an answer. After a failure, and while a test waits for answers, the pause is [`PAUSE`].
    After(Duration),
}

/// The traffic of one client. It ends when it is stopped or dropped.
pub struct Load {
    client: Client,
    sessions: Vec<Session>,
    shared: Arc<Shared>,
    sender: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    stop: Notify,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    requests: Vec<Request>,
    begun: usize,
    answered: usize,
    /// The number of answers for which a test waits.
    awaited: usize,
}

/// The loads of most tests.
impl Load {
    /// Sends requests continuously, over new connections and over `kept` sessions. Returns after the first requests.
    pub fn start(node: &Node, server: &str, kept: usize) -> Self {
        // A request costs the emulator several milliseconds.
        let pause = if is_long_run() || kept <= 3 { PAUSE } else { 6 * PAUSE };
        let client = Client { timeout: blocking::TIMEOUT, ..Client::new(node, server) };
        let load = Self::new(client)
            .with_sessions(kept, Activity::Requests(pause))
            .with_requests(Pace::After(PAUSE));
        load.wait_for_requests(2);
        load
    }

    /// Opens this many connections in each second.
    pub fn at_rate(node: &Node, server: &str, per_second: u32) -> Self {
        Self::new(Client::new(node, server)).with_requests(Pace::Every(Duration::from_secs(1) / per_second))
    }

    /// Measures gaps. A request fails before TCP retransmits a SYN, so that the next request soon shows the end of the gap.
    pub fn probes(node: &Node, server: &str, pause: Duration) -> Self {
        let client = Client {
            timeout: Duration::from_millis(300),
            ending: Ending::Reset,
            ..Client::new(node, server)
        };
        Self::new(client).with_requests(Pace::After(pause))
    }

    /// Measures gaps for a client that relies on TCP to retransmit lost segments.
    pub fn patient_probes(node: &Node, server: &str) -> Self {
        let client =
            Client { timeout: Duration::from_secs(10), ending: Ending::Reset, ..Client::new(node, server) };
        Self::new(client).with_requests(Pace::After(PAUSE))
    }

    /// Holds idle, uploading and downloading connections to a `Responder`.
    pub fn connections(node: &Node, server: &str, count: usize) -> Self {
        Self::new(Client::new(node, server)).with_mixed_sessions(count)
    }
}

impl Load {
    pub fn new(client: Client) -> Self {
        Self { client, sessions: Vec::new(), shared: Arc::default(), sender: JoinSet::new() }
    }

    /// Starts to send requests over new connections.
    pub fn with_requests(mut self, pace: Pace) -> Self {
        assert!(self.sender.is_empty(), "a load has one pace");
        let client = self.client.clone();
        let shared = Arc::clone(&self.shared);
        let _runtime = runtime().enter();
        match pace {
            Pace::Every(period) => self.sender.spawn(send_at_rate(client, period, shared)),
            Pace::After(pause) => self.sender.spawn(send_in_turn(client, pause, shared)),
        };
        self
    }

    pub fn with_sessions(self, count: usize, activity: Activity) -> Self {
        self.with_activities(&vec![activity; count])
    }

    /// Adds sessions of which a quarter upload, a quarter download, and the others are idle.
    pub fn with_mixed_sessions(self, count: usize) -> Self {
        // With consecutive sessions of one kind, round robin gives each realserver each kind.
        let mut activities =
            [Activity::Download, Activity::Upload].map(|kind| vec![kind; count.div_ceil(4)]).concat();
        activities.resize(count, Activity::Idle);
        let load = self.with_activities(&activities);
        load.assert_alive("their start");
        load
    }

    fn with_activities(mut self, activities: &[Activity]) -> Self {
        let open = |_| self.client.open().unwrap_or_else(|error| panic!("{}: {error}", self.client.server));
        // Sessions that start together share their wakeups.
        let opened: Vec<_> = activities.iter().map(open).collect();
        for (connection, activity) in opened.into_iter().zip(activities) {
            self.sessions.push(connection.start(*activity));
        }
        self
    }

    /// Waits until more than this many further requests have begun.
    #[track_caller]
    pub fn wait_for_requests(&self, count: usize) {
        let enough = self.shared.log().begun + count;
        until("requests go on", || self.shared.log().begun > enough);
    }

    /// Waits for this many more answers over new connections.
    #[track_caller]
    pub fn wait_for_answers(&self, count: usize) {
        let enough = self.shared.log().answered + count;
        self.shared.log().awaited = enough;
        until("the service answers", || self.shared.log().answered >= enough);
    }

    /// Returns [`Report::longest_gap`] for the requests until now.
    pub fn gap_so_far(&self) -> Duration {
        report::longest_gap(&self.shared.log().requests)
    }

    /// Sends a request in each session, and returns how many sessions are not lost.
    pub fn count_alive(&self) -> usize {
        self.sessions.len() - self.lost_sessions().len()
    }

    /// Sends a request in each session, and panics if a session is lost.
    #[track_caller]
    pub fn assert_alive(&self, after: &str) {
        let lost = self.lost_sessions();
        let count = self.sessions.len();
        let alive = count - lost.len();
        let summary =
            format!("{}: {alive} of {count} connections are alive after {after}", self.client.server);
        assert!(alive > 0 && lost.is_empty(), "{summary}\n{}", lost.join("\n"));
        println!("{summary}; longest gap {:.1?}", self.longest_session_gap());
    }

    /// Waits for the last answers, also for one more in each session.
    pub fn stop(mut self) -> Report {
        self.end_requests();
        runtime().block_on(mem::take(&mut self.sender).join_all());
        let requests = mem::take(&mut self.shared.log().requests);
        Report {
            requests,
            lost: self.lost_sessions(),
            session_answers: self.sessions.iter().map(Session::answers).sum(),
            longest_session_gap: self.longest_session_gap(),
        }
    }

    /// Ends the requests over new connections. Call this for several loads before the first waits in [`Self::stop`].
    pub fn end_requests(&self) {
        self.shared.stop.notify_one();
    }

    fn longest_session_gap(&self) -> Duration {
        self.sessions.iter().map(Session::longest_gap).max().unwrap_or_default()
    }

    fn lost_sessions(&self) -> Vec<String> {
        let asked = Instant::now();
        self.sessions.iter().for_each(Session::send_request);
        until("each session has an answer or is lost", || {
            self.sessions
                .iter()
                .all(|session| session.is_answered_since(asked) || self.loss(session).is_some())
        });
        self.sessions.iter().filter_map(|session| self.loss(session)).collect()
    }

    fn loss(&self, session: &Session) -> Option<String> {
        if let Some(end) = session.end() {
            return Some(format!("{session}: {end}"));
        }
        let gap = session.longest_gap();
        (gap > self.client.timeout).then(|| format!("{session}: no data for {gap:.1?}"))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        runtime().block_on(async {
            self.sender.shutdown().await;
            for session in self.sessions.drain(..) {
                session.close().await;
            }
        });
    }
}

impl Shared {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("the lock is not poisoned")
    }
}

async fn send_at_rate(client: Client, period: Duration, shared: Arc<Shared>) {
    let mut requests = JoinSet::new();
    let mut ticks = interval(period);
    loop {
        tokio::select! {
            _ = ticks.tick() => requests.spawn(send(client.clone(), Arc::clone(&shared))),
            () = shared.stop.notified() => break,
        };
    }
    requests.join_all().await;
}

async fn send_in_turn(client: Client, pause: Duration, shared: Arc<Shared>) {
    loop {
        send(client.clone(), Arc::clone(&shared)).await;
        let pause = if shared.log().is_urgent() { PAUSE } else { pause };
        if timeout(pause, shared.stop.notified()).await.is_ok() {
            break;
        }
    }
    // This request shows the effect of the test's last action.
    send(client, shared).await;
}

async fn send(client: Client, shared: Arc<Shared>) {
    shared.log().begun += 1;
    let request = client.request().await;
    let mut log = shared.log();
    log.answered += usize::from(request.answer.is_ok());
    log.requests.push(request);
}

impl Log {
    fn is_urgent(&self) -> bool {
        self.answered < self.awaited || self.requests.last().is_some_and(|request| request.answer.is_err())
    }
}
