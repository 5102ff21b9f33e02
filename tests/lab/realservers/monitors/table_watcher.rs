//! Records how many realservers a director's IPVS table has for each port.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use harness::background::BackgroundThread;
use harness::network::Node;
use ipvs::{Connection, Listing, ServiceId};
use jiff::Timestamp;

/// The interval between two readings.
const INTERVAL: Duration = Duration::from_millis(100);

type Counts = BTreeMap<u16, usize>;

pub(super) struct TableWatcher(BackgroundThread<TableHistory>);

/// All different readings.
#[derive(Debug)]
pub(super) struct TableHistory(Vec<(Timestamp, Counts)>);

impl TableWatcher {
    pub(super) fn start(director: &Node) -> Self {
        let director = director.clone();
        Self(BackgroundThread::start(move |stopped| director.enter(|| record(stopped))))
    }

    pub(super) fn stop(self) -> TableHistory {
        self.0.stop()
    }
}

impl TableHistory {
    /// Returns when a port had this number of realservers for the first time.
    pub(super) fn first(&self, port: u16, count: usize) -> Option<Timestamp> {
        let (at, _) = self.0.iter().find(|(_, counts)| counts.get(&port) == Some(&count))?;
        Some(*at)
    }
}

fn record(stopped: &AtomicBool) -> TableHistory {
    let mut connection = Connection::open().expect("a connection to IPVS");
    let mut history: Vec<(Timestamp, Counts)> = Vec::new();
    while !stopped.load(Ordering::Relaxed) {
        let counts = counts(&connection.list().expect("a table that can be read"));
        if history.last().is_none_or(|(_, last)| *last != counts) {
            history.push((Timestamp::now(), counts));
        }
        thread::sleep(INTERVAL);
    }
    TableHistory(history)
}

fn counts(listing: &Listing) -> Counts {
    let services = listing.services.iter().filter_map(|service| match service.id {
        ServiceId::Address { endpoint, .. } => Some((endpoint.port(), service.destinations.len())),
        ServiceId::Mark { .. } => None,
    });
    services.collect()
}
