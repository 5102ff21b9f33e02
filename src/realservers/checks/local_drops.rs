//! Finds out whether a full table of this machine's kernel may have caused the failure of a check.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep_until, timeout};

use crate::kernel::tables::{self, Overflows, Usage};
use crate::support::threads;

/// The minimum time between two readings of the kernel's tables. The checks that fail meanwhile share the next reading.
const PAUSE: Duration = Duration::from_millis(10);
/// How long failed checks wait for a reading of the neighbour tables, which other programs can block for seconds.
const MAX_READING: Duration = Duration::from_millis(100);

/// The overflows of the kernel's tables. Failed checks and the status both contribute readings.
#[derive(Default)]
pub(crate) struct LocalDrops {
    overflows: Mutex<Overflows>,
    reading: tokio::sync::Mutex<Reading>,
}

/// The latest reading of the kernel's tables for failed checks.
#[derive(Default)]
struct Reading {
    start: Option<Instant>,
    /// The reading's task if it has exceeded `MAX_READING`. No further task starts until it has ended.
    blocked: Option<JoinHandle<Vec<Usage>>>,
}

impl LocalDrops {
    /// Takes a new reading of the kernel's tables, and returns the overflows so far.
    pub(crate) fn record(&self, tables: &[Usage]) -> Overflows {
        let mut overflows = threads::lock(&self.overflows);
        overflows.record(Instant::now(), tables);
        overflows.clone()
    }

    /// Whether a full table may have dropped packets to this address in the last `period`.
    pub(super) async fn occurred_within(&self, period: Duration, to: IpAddr) -> bool {
        let end = Instant::now();
        let mut reading = self.reading.lock().await;
        if reading.start.is_none_or(|start| start < end) {
            self.record(&reading.repeat().await);
        }
        let overflows = threads::lock(&self.overflows);
        overflows
            .latest
            .iter()
            .any(|(table, it)| table.affects(to) && end.saturating_duration_since(it.noticed) <= period)
    }
}

impl Reading {
    async fn repeat(&mut self) -> Vec<Usage> {
        if let Some(start) = self.start {
            sleep_until((start + PAUSE).into()).await;
        }
        self.start = Some(Instant::now());
        if self.blocked.as_ref().is_none_or(JoinHandle::is_finished) {
            let mut task = spawn_blocking(tables::read);
            match timeout(MAX_READING, &mut task).await {
                Ok(tables) => return tables.unwrap_or_default(),
                Err(_) => self.blocked = Some(task),
            }
        }
        tables::conntrack().into_iter().collect()
    }
}
