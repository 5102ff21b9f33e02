//! Continuous requests while a test causes faults.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use super::background::BackgroundThread;
use super::client::Connection;
use super::network::Node;
use super::wait::until;
use crate::is_long_run;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(10);

/// A client that sends requests continuously, over new connections and over some that stay open.
pub(crate) struct Load {
    rounds: Arc<AtomicUsize>,
    thread: BackgroundThread<Outcome>,
}

/// The results of all requests.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The number of requests over new connections.
    pub(crate) requests: usize,
    /// The number of requests over open connections.
    pub(crate) requests_on_kept: usize,
    /// The errors and their times.
    pub(crate) failures: Vec<(Instant, io::Error)>,
}

impl Load {
    /// Opens `kept` connections, starts the requests and returns when they succeed.
    pub(crate) fn start(client: &Node, server: &str, kept: usize) -> Self {
        let rounds = Arc::new(AtomicUsize::new(0));
        let kept = (0..kept).map(|_| client.connect(server).expect("a server that answers")).collect();
        let (client, server, counter) = (client.clone(), server.to_owned(), Arc::clone(&rounds));
        let thread =
            BackgroundThread::start(move |stopped| send_requests(&client, &server, kept, stopped, &counter));
        let load = Self { rounds, thread };
        load.wait_for_rounds(2);
        load
    }

    /// Waits until the client has completed this many more rounds.
    pub(crate) fn wait_for_rounds(&self, count: usize) {
        let enough = self.rounds.load(Ordering::Relaxed) + count;
        until("requests go on", || self.rounds.load(Ordering::Relaxed) >= enough);
    }

    pub(crate) fn stop(self) -> Outcome {
        self.thread.stop()
    }
}

fn send_requests(
    client: &Node,
    server: &str,
    mut kept: Vec<Connection>,
    stopped: &AtomicBool,
    rounds: &AtomicUsize,
) -> Outcome {
    let mut outcome = Outcome::default();
    // A request costs the emulator several milliseconds. Outside `scripts/test --long`, many kept connections take turns.
    let per_round = if is_long_run() || kept.len() <= 3 { kept.len() } else { kept.len().div_ceil(6) };
    let mut is_last = false;
    while !is_last {
        is_last = stopped.load(Ordering::Relaxed);
        if let Err(error) = client.request(server) {
            outcome.failures.push((Instant::now(), error));
        }
        outcome.requests += 1;
        for _ in 0..if is_last { kept.len() } else { per_round.min(kept.len()) } {
            let mut connection = kept.remove(0);
            match connection.request() {
                Ok(realserver) if realserver == connection.realserver => {
                    outcome.requests_on_kept += 1;
                    kept.push(connection);
                }
                Ok(other) => {
                    let what = format!("{} became {other}", connection.realserver);
                    outcome.failures.push((Instant::now(), io::Error::other(what)));
                }
                Err(error) => outcome.failures.push((Instant::now(), error)),
            }
        }
        rounds.fetch_add(1, Ordering::Relaxed);
        thread::sleep(PAUSE);
    }
    outcome
}
