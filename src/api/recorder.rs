//! Records the history of the status, and saves it for the next start.
//!
//! The status is sampled every 10 seconds. A director without a cluster, checks or traffic builds no status for the recorder, which then
//! repeats the last sample.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::status::StatusApi;
use crate::director::Request;
use crate::status::history::{History, INTERVAL, Sample};
use crate::support::background::LatestWriter;
use crate::support::events::{Event, Kind};
use crate::support::files::write_atomically;

/// How often the chart history is saved, which bounds how much of it a crash loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// How often the chart history is saved while it only repeats the last sample.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(3600);
/// The `cause` and `object` of events about the chart history's file.
const CAUSE: &str = "history";

/// The time until the middle of the chart history's next time step. Sampling in the middle avoids skipping a step.
fn until_next_step(now: Timestamp) -> Duration {
    let step = i64::try_from(INTERVAL.as_millis()).unwrap_or(i64::MAX);
    let elapsed = now.as_millisecond().rem_euclid(step);
    Duration::from_millis((step * 3 / 2 - elapsed).unsigned_abs())
}

/// A recorded time step of the charts.
struct Step {
    /// The number of the status that was sampled.
    snapshot: u64,
    sample: Sample,
}

impl StatusApi {
    /// Loads the chart history from `path`, then samples the status and saves the history periodically until shutdown.
    pub async fn record_history(self, path: PathBuf, end: impl Future<Output = ()>) {
        tokio::pin!(end);
        let api = self.clone();
        let file = path.clone();
        let _ = spawn_blocking(move || api.load_history(&file)).await;

        let mut last_save = Instant::now();
        let api = self.clone();
        let (failed, mut has_failed) = watch::channel(false);
        // Save the history in the background: sampling also sends status summaries to the other directors, so it must go on while the disk
        // hangs.
        let save = move |(): &()| {
            api.save_history(&path, &failed);
            // The history file is too large to retry a failed write each second.
            true
        };
        let writer = LatestWriter::start("history", || save)
            .inspect_err(|error| tracing::warn!(%error, "the history is not saved"));

        let mut last_step = None;
        let mut last_event = 0;
        let mut saved_snapshot = None;
        let mut is_ending = false;
        while !is_ending {
            let events = self.events.since(last_event);
            last_event = events.last().map_or(last_event, |event| event.id);
            last_step = self.record_step(last_step, events).await;
            tokio::select! {
                () = &mut end => is_ending = true,
                () = tokio::time::sleep(until_next_step(Timestamp::now())) => {}
            }

            let snapshot = last_step.as_ref().map(|step| step.snapshot);
            let is_saved = snapshot == saved_snapshot && !*has_failed.borrow();
            let interval = if is_saved { IDLE_SAVE_INTERVAL } else { SAVE_INTERVAL };
            if let Ok(writer) = &writer
                && (is_ending || last_save.elapsed() >= interval)
            {
                last_save = Instant::now();
                saved_snapshot = snapshot;
                writer.write(());
            }
        }

        drop(writer);
        // The channel closes when the writer thread has finished.
        while has_failed.changed().await.is_ok() {}
    }

    /// Saves the chart history, and notes in `failed` whether that has failed. Only the first of consecutive failures is recorded as an
    /// event.
    fn save_history(&self, path: &Path, failed: &watch::Sender<bool>) {
        let bytes = self.history.read().encode();
        let result = write_atomically(path, &bytes);
        let had_failed = failed.send_replace(result.is_err());
        if !had_failed && let Err(error) = result {
            let what = format!("cannot write {}: {error}; its charts end with the daemon", path.display());
            self.events.record(Kind::StateError, CAUSE, what, CAUSE);
        }
    }

    /// Samples the status for the charts. An idle director builds no status, so the previous sample is repeated.
    /// Returns `None` if the recording task has panicked or was cancelled.
    async fn record_step(&self, last: Option<Step>, events: Vec<Event>) -> Option<Step> {
        let history = self.history.clone();
        let recorded = if let Some(last) = last
            && events.is_empty()
            && self.is_idle_since(last.snapshot).await
        {
            spawn_blocking(move || {
                history.write().repeat(&last.sample, Timestamp::now());
                last
            })
        } else {
            let status = self.status().await;
            spawn_blocking(move || {
                let mut history = history.write();
                history.annotate(&events);
                let sample = history.record(&status);
                Step { snapshot: status.snapshot, sample }
            })
        };
        recorded.await.ok()
    }

    async fn is_idle_since(&self, snapshot: u64) -> bool {
        self.ask(|reply| Request::IsIdle { since: snapshot, reply }).await == Some(true)
    }

    fn load_history(&self, path: &Path) {
        let problem = match fs::read(path) {
            Ok(bytes) => match History::decode(&bytes) {
                Some(history) => {
                    *self.history.write() = history;
                    return;
                }
                None => "it is damaged".to_owned(),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => error.to_string(),
        };
        let what = format!("cannot read {}: {problem}; the charts begin again", path.display());
        self.events.record(Kind::StateError, CAUSE, what, CAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::status::history::Range;
    use crate::status::sample::rich;
    use crate::support::events::Events;
    use crate::support::watchdog::Watchdog;

    /// Records a status, saves the history and returns the events about that.
    async fn record(path: &Path) -> Vec<String> {
        let (_director, status) = watch::channel(Arc::new(rich()));
        let events = Events::default();
        let api = StatusApi::new(status, events.clone(), Watchdog::default());
        api.record_history(path.to_owned(), std::future::ready(())).await;
        events.since(0).into_iter().map(|event| event.what).collect()
    }

    #[tokio::test]
    async fn a_damaged_file_and_a_full_disk_are_only_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        assert_eq!(record(&path).await, [""; 0], "there is no file yet");
        assert!(History::decode(&fs::read(&path).unwrap()).is_some());
        fs::write(&path, "damaged").unwrap();
        let problems = record(&path).await;
        assert!(matches!(&problems[..], [problem] if problem.contains("it is damaged")), "{problems:?}");
        assert!(History::decode(&fs::read(&path).unwrap()).is_some(), "it was replaced");

        // A missing directory makes the write fail, as a full disk would.
        let problems = record(&directory.path().join("missing/history")).await;
        assert!(matches!(&problems[..], [problem] if problem.contains("cannot write")), "{problems:?}");
    }

    #[tokio::test]
    async fn a_restarted_daemon_continues_the_history() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        record(&path).await;
        let (_director, status) = watch::channel(Arc::new(rich()));
        let api = StatusApi::new(status, Events::default(), Watchdog::default());
        api.load_history(&path);
        let series = api.history.read().series("http", Range::QuarterHour, rich().generated_at);
        assert!(series.iter().any(|series| series.values.last().is_some_and(Option::is_some)), "{series:?}");
    }

    #[test]
    fn each_step_is_recorded_once() {
        for (now, expected) in [(0, 15_000), (4_999, 10_001), (5_000, 10_000), (9_999, 5_001)] {
            let now = Timestamp::from_millisecond(1_000_000 + now).unwrap();
            assert_eq!(until_next_step(now), Duration::from_millis(expected), "{now}");
        }
    }
}
