//! Finds out whether a full table of this machine's kernel, or a lack of source ports, may have caused the failure of a check.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use healthcheck::{Check, Hosts, Monitor, Outcome};
use kernel::tables::{self, Overflows, Usage};
use support::threads;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep_until, timeout};

use super::port_shortage::PortShortage;

/// The minimum time between two readings of the kernel's tables. The checks that fail meanwhile share the next reading.
const PAUSE: Duration = Duration::from_millis(10);
/// How long failed checks wait for a reading of the neighbour tables, which other programs can block for seconds.
const MAX_READING: Duration = Duration::from_millis(100);
/// Covers the time between the end of a check and the search for drops.
const MARGIN: Duration = Duration::from_millis(10);

/// The overflows of the kernel's tables. Failed checks and the status both contribute readings.
#[derive(Default)]
pub struct LocalDrops {
    overflows: Mutex<Overflows>,
    reading: tokio::sync::Mutex<Reading>,
    pub(super) ports: PortShortage,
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
    pub fn record(&self, tables: &[Usage]) -> Overflows {
        let mut overflows = threads::lock(&self.overflows);
        overflows.record(Instant::now(), tables);
        overflows.clone()
    }

    /// Whether the kernel may have dropped packets of a check that has just ended.
    pub(super) async fn occurred_during(&self, monitor: &Monitor, outcome: &Outcome, to: SocketAddr) -> bool {
        let end = Instant::now();
        let period = look_back(monitor, outcome.took);

        // A reading that another check has started since the end of this one is recent enough.
        let mut reading = self.reading.lock().await;
        if reading.start.is_none_or(|start| start < end) {
            let tables = reading.repeat().await;
            self.record(&tables);
        }
        drop(reading);

        let overflows = threads::lock(&self.overflows).clone();
        let is_recent = |noticed: Instant| end.saturating_duration_since(noticed) <= period;
        let has_overflow = overflows
            .latest
            .iter()
            .any(|(table, overflow)| table.affects(to.ip()) && is_recent(overflow.noticed));
        if has_overflow {
            return true;
        }
        overflows.conntrack_dropped.is_some_and(is_recent) && self.ports.explains(monitor, outcome, to).await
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
        tables::conntrack_tables()
    }
}

/// How long before the end of a check a dropped packet can explain the failure.
fn look_back(monitor: &Monitor, took: Duration) -> Duration {
    let cycle = monitor.pace.interval + monitor.timeout;
    match &monitor.check {
        // The result can stem from a shared run that has ended up to an interval before the check.
        Check::Exec(exec) if matches!(exec.hosts, Hosts::All(_)) => took + cycle,
        // An idle connection lasts for days.
        Check::Idle => cycle,
        // A check ends a little after its timeout, and may have sent its only packet at the start.
        _ => took.max(monitor.timeout) + MARGIN,
    }
}

#[cfg(test)]
mod tests {
    use config::Config;

    use super::*;

    #[test]
    fn a_drop_counts_from_the_first_packet_that_the_result_depends_on() {
        let shared = "type = 'exec', command = ['/bin/true'], append_host = 'all'";
        // The duration of the check and the age of the drop are in milliseconds.
        for (keys, took, age, counts) in [
            ("type = 'tcp'", 1050, 1049, true),
            ("type = 'tcp'", 1050, 1500, false),
            (shared, 0, 5500, true),
            (shared, 0, 6500, false),
            ("type = 'idle'", 1050, 1049, true),
            ("type = 'idle'", 3_600_000, 60_000, false),
        ] {
            let text = format!(
                "[[service]]\nname = 'web'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nrealservers = ['10.0.0.1']\n\
                 monitor = {{ {keys}, interval = '5s', timeout = '1s' }}"
            );
            let config = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
            let period = look_back(&config.services[0].monitors[0], Duration::from_millis(took));
            assert_eq!(Duration::from_millis(age) <= period, counts, "{keys}: {age} ms");
        }
    }
}
