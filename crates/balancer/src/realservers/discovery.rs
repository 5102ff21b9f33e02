//! Finds realservers in DNS or in files, and follows changes.

mod found;
pub mod list;
mod srv;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use config::{Config, Discovered, Server, Source, names};
use support::background::Pending;
use support::threads;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use found::MAX_SERVERS;
use srv::Targets;

pub use found::{Error, Found};

/// How often a host name is looked up. The system's resolver does not tell how long an answer is valid.
const HOST_INTERVAL: Duration = Duration::from_secs(10);
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// How often an unchanged discovery result is reported, so that the director can try again to use it.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The realservers found in a DNS name or file, or why they are unknown.
pub type Lookup = (Source, Result<Found, Error>);

/// Looks up the realservers of a DNS name or file, and also returns the time until the next lookup. The system's resolver can block for
/// many seconds.
fn look_up(source: &Source, targets: &mut Targets) -> (Result<Found, Error>, Duration) {
    let (result, interval) = match source {
        Source::Host(name) => (look_up_host(name), HOST_INTERVAL),
        Source::File(path) => (list::read(path).map(Found::from).map_err(Error::of), FILE_INTERVAL),
        Source::Srv(name) => match srv::look_up(name, targets) {
            Ok((found, ttl)) => (Ok(found), ttl.clamp(FILE_INTERVAL, HOST_INTERVAL)),
            Err(error) => (Err(error), HOST_INTERVAL),
        },
    };
    let result = result.and_then(|found| {
        if found.servers.is_empty() {
            return Err(Error::Failed(
                found.warning.unwrap_or_else(|| "the lookup found no realservers".to_owned()),
            ));
        }
        Ok(Found { servers: distinct(found.servers), ..found })
    });
    (result, interval)
}

/// Sorts realservers, and keeps one of each address and port.
#[must_use]
pub fn distinct(mut servers: Vec<Server>) -> Vec<Server> {
    servers.sort_unstable();
    servers.dedup_by_key(|server| (server.address, server.port));
    servers
}

fn look_up_host(name: &str) -> Result<Found, Error> {
    let addresses = names::addresses(name).map_err(Error::of)?;
    if addresses.len() > MAX_SERVERS {
        return Err(Error::TooMany);
    }
    Ok(addresses.into_iter().map(|address| Server::new(address, None)).collect::<Vec<_>>().into())
}

/// Looks up the realservers of several DNS names or files concurrently.
pub fn look_up_all<'a>(sources: impl IntoIterator<Item = &'a Source>, timeout: Duration) -> Vec<Lookup> {
    let start = |source: &Source| {
        let thread_source = source.clone();
        let lookup = Pending::start("discovery", timeout, move || {
            let (result, _interval) = look_up(&thread_source, &mut Targets::new());
            result
        });
        (source.clone(), lookup)
    };
    // Collecting starts all lookups before the wait for the first one.
    let pending: Vec<_> = sources.into_iter().map(start).collect();
    let unanswered = || Err(Error::Failed(format!("the lookup got no answer within {timeout:?}")));
    pending.into_iter().map(|(source, lookup)| (source, lookup.wait().unwrap_or_else(unanswered))).collect()
}

/// Looks up the DNS names and files without `known` realservers, and adds those found in time. Returns the results of the lookups.
pub fn look_up_missing(known: &mut Discovered, sources: &Discovered) -> Vec<Lookup> {
    // The longest time for which the daemon's start or a command waits for the discovery of realservers.
    const TIMEOUT: Duration = Duration::from_secs(5);
    known.retain(|_, servers| !servers.is_empty());
    let missing = sources.keys().filter(|source| !known.contains_key(source));
    let mut lookups = look_up_all(missing, TIMEOUT);
    lookups.sort();
    for (source, result) in &lookups {
        if let Ok(found) = result {
            known.insert(source.clone(), found.servers.clone());
        }
    }
    lookups
}

/// Adds saved and newly discovered realservers to `config`. Leaves out a source (DNS name or file) that contradicts the configuration file
/// or another source, or that exceeds the size limit of the IPVS table. The director reports such a source later.
#[must_use]
pub fn add_usable(mut config: Config, mut saved: Discovered) -> Config {
    let new_lookups: BTreeMap<_, _> = look_up_missing(&mut saved, &config.discovered).into_iter().collect();
    if let Ok(complete_config) = config.with_discovered(&saved) {
        return complete_config;
    }

    // New and large sources come last, so that they do not displace the realservers of other services.
    let mut sources = Vec::from_iter(saved);
    sources.sort_by_key(|(source, servers)| (new_lookups.contains_key(source), servers.len()));
    for (source, servers) in sources {
        let mut discovered = config.discovered.clone();
        discovered.insert(source, servers);
        if let Ok(extended_config) = config.with_discovered(&discovered) {
            config = extended_config;
        }
    }
    config
}

/// Looks up realservers in DNS and in files periodically. Each name or file has a thread, since the system's resolver blocks.
pub struct Discovery {
    /// The lookup thread of each DNS name or file. A thread ends when its sender is dropped.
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
    /// Starts and stops lookup threads, so that exactly these DNS names and files are polled.
    pub fn follow(&mut self, sources: &Discovered) {
        self.threads.retain(|source, _| sources.contains_key(source));
        for (source, saved) in sources {
            if self.threads.contains_key(source) {
                continue;
            }
            let (end, ended) = mpsc::channel();
            let followed = source.clone();
            let saved = saved.clone();
            let results = self.results.clone();
            match threads::spawn("discovery", move || follow(&followed, saved, &ended, &results)) {
                Ok(_) => {
                    self.threads.insert(source.clone(), end);
                }
                Err(error) => {
                    let _ = self.results.send((source.clone(), Err(Error::of(error))));
                }
            }
        }
    }

    /// Waits for the next lookup result of any DNS name or realserver file. An unchanged result is returned only once a minute.
    pub async fn next(&mut self) -> Lookup {
        match self.changes.recv().await {
            Some(lookup) => lookup,
            // The channel never closes, since `self` holds a sender.
            None => std::future::pending().await,
        }
    }
}

fn follow(
    source: &Source,
    mut saved: Vec<Server>,
    ended: &mpsc::Receiver<Infallible>,
    results: &UnboundedSender<Lookup>,
) {
    let mut last_report = None;
    let mut targets = Targets::new();
    loop {
        let (result, interval) = look_up(source, &mut targets);
        let result = result.map(|found| found.with_saved(&mut saved));
        let is_reported =
            |(at, reported): &(Instant, _)| *reported == result && at.elapsed() < REPORT_INTERVAL;
        if !last_report.as_ref().is_some_and(is_reported) {
            last_report = Some((Instant::now(), result.clone()));
            if results.send((source.clone(), result)).is_err() {
                return;
            }
        }
        let is_stopped = ended.recv_timeout(interval) != Err(RecvTimeoutError::Timeout);
        if is_stopped {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
