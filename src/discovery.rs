//! Finds realservers in DNS or in files, and follows changes.

pub mod list;
mod srv;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::config::{Discovered, Server, Source, names};

/// How often a host name is looked up. The system's resolver does not tell how long an answer is valid.
const HOST_INTERVAL: Duration = Duration::from_secs(10);
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// How often an unchanged result is reported, so that its receiver can try again to use it.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The realservers of a source, or why they are unknown.
pub type Lookup = (Source, Result<Vec<Server>, String>);

/// Also returns the time until the next lookup. Blocks for as long as the system's resolver, which can be many seconds.
fn look_up(source: &Source) -> (Result<Vec<Server>, String>, Duration) {
    let (found, interval) = match source {
        Source::Host(name) => {
            let servers = |addresses: Vec<_>| addresses.into_iter().map(|it| Server::new(it, None)).collect();
            (names::addresses(name).map(servers).map_err(|error| error.to_string()), HOST_INTERVAL)
        }
        Source::File(path) => (list::read(path).map_err(|error| error.to_string()), FILE_INTERVAL),
        Source::Srv(name) => match srv::look_up(name) {
            Ok((servers, valid)) => (Ok(servers), valid.clamp(FILE_INTERVAL, HOST_INTERVAL)),
            Err(error) => (Err(format!("{error:#}")), HOST_INTERVAL),
        },
    };
    let distinct = found.and_then(|mut servers| {
        servers.sort_unstable();
        servers.dedup_by_key(|server| (server.address, server.port));
        if servers.is_empty() { Err("it has no realservers".to_owned()) } else { Ok(servers) }
    });
    (distinct, interval)
}

/// Looks up several sources at the same time.
pub fn look_up_all<'a>(sources: impl IntoIterator<Item = &'a Source>, timeout: Duration) -> Vec<Lookup> {
    let deadline = Instant::now() + timeout;
    let (results, finished) = mpsc::channel();
    let mut pending = BTreeSet::new();
    for source in sources {
        pending.insert(source);
        let (source, results) = (source.clone(), results.clone());
        thread::spawn(move || {
            let (result, _) = look_up(&source);
            // Nobody waits after the deadline.
            drop(results.send((source, result)));
        });
    }
    drop(results);
    let mut lookups = Vec::new();
    while let Ok(lookup) = finished.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        pending.remove(&lookup.0);
        lookups.push(lookup);
    }
    lookups
        .extend(pending.into_iter().map(|source| (source.clone(), Err(format!("no answer in {timeout:?}")))));
    lookups
}

/// Adds the sources that `known` lacks, as far as they are found in time.
#[must_use]
pub fn complete(mut known: Discovered, sources: &Discovered) -> Discovered {
    // A start or a command does not wait longer.
    const TIMEOUT: Duration = Duration::from_secs(5);
    known.retain(|_, servers| !servers.is_empty());
    let missing = sources.keys().filter(|source| !known.contains_key(source));
    let found = look_up_all(missing, TIMEOUT);
    known.extend(found.into_iter().filter_map(|(source, result)| Some((source, result.ok()?))));
    known
}

/// Looks up sources again and again. Each one has a thread, since the system's resolver blocks.
pub struct Discovery {
    /// A thread ends when its sender is dropped.
    threads: BTreeMap<Source, mpsc::Sender<Infallible>>,
    results: UnboundedSender<Lookup>,
    changes: UnboundedReceiver<Lookup>,
}

impl Default for Discovery {
    fn default() -> Self {
        let (results, changes) = unbounded_channel();
        Self { threads: BTreeMap::new(), results, changes }
    }
}

impl Discovery {
    /// Follows exactly these sources.
    pub fn follow(&mut self, sources: &Discovered) {
        self.threads.retain(|source, _| sources.contains_key(source));
        for source in sources.keys().filter(|source| !self.threads.contains_key(source)).collect::<Vec<_>>() {
            let (end, ended) = mpsc::channel();
            let (followed, results) = (source.clone(), self.results.clone());
            thread::spawn(move || follow(&followed, &ended, &results));
            self.threads.insert(source.clone(), end);
        }
    }

    /// Waits for the result of a source. An unchanged one is returned only once a minute.
    pub async fn next(&mut self) -> Lookup {
        match self.changes.recv().await {
            Some(lookup) => lookup,
            // `self` has a sender, too.
            None => std::future::pending().await,
        }
    }
}

fn follow(source: &Source, ended: &mpsc::Receiver<Infallible>, results: &UnboundedSender<Lookup>) {
    let mut last = None;
    loop {
        let (result, interval) = look_up(source);
        let is_reported =
            |(at, reported): &(Instant, _)| *reported == result && at.elapsed() < REPORT_INTERVAL;
        if !last.as_ref().is_some_and(is_reported) {
            last = Some((Instant::now(), result.clone()));
            if results.send((source.clone(), result)).is_err() {
                return;
            }
        }
        if ended.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
