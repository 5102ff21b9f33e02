//! Records the history of the status, and saves it and the events for the next start.
//!
//! The status is sampled every 10 seconds. A director without a cluster, checks or traffic builds no status for the recorder, which then
//! repeats the last sample.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::status::StatusApi;
use crate::director::Request;
use crate::status::history::{History, INTERVAL, Sample};
use crate::support::background::LatestWriter;
use crate::support::events::file::EventFile;
use crate::support::events::{Event, Kind};
use crate::support::files::write_atomically;

/// How often the chart history is saved, which bounds how much of it a crash loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// How often the chart history is saved while it only repeats the last sample.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(3600);
/// The least time between two writes of events, which bounds the cost of a storm and what a kill loses.
const EVENT_PAUSE: Duration = Duration::from_millis(200);
const EVENT_FILE: &str = "events.jsonl";
/// The `cause` of events about the recorder's files.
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

/// What the thread `history` writes. Only the first of consecutive failures of a file is recorded as an event.
struct Files {
    api: StatusApi,
    history_path: PathBuf,
    event_file: EventFile,
    has_history_failed: bool,
    have_events_failed: bool,
}

impl Files {
    fn load(api: StatusApi, history_path: PathBuf) -> Self {
        let mut event_file = EventFile::new(history_path.with_file_name(EVENT_FILE), api.events.clone());
        if let Err(error) = event_file.load() {
            let what = format!(
                "lvsd cannot read {}: {error}; the log has the missing events",
                event_file.path().display()
            );
            api.events.record(Kind::StateError, "events", what, CAUSE);
        }
        api.load_history(&history_path);
        Self { api, history_path, event_file, has_history_failed: false, have_events_failed: false }
    }

    fn save_events(&mut self) {
        let result = self.event_file.save();
        if !self.have_events_failed
            && let Err(error) = &result
        {
            let path = self.event_file.path().display();
            let what = format!(
                "lvsd cannot write {path}: {error}; after a restart, only the log has the new events"
            );
            self.api.events.record(Kind::StateError, "events", what, CAUSE);
        }
        self.have_events_failed = result.is_err();
    }

    fn save_history(&mut self) {
        let bytes = self.api.history.read().encode();
        let result = write_atomically(&self.history_path, &bytes);
        if !self.has_history_failed
            && let Err(error) = &result
        {
            let path = self.history_path.display();
            let what = format!("lvsd cannot write {path}: {error}; a restart will lose the charts");
            self.api.events.record(Kind::StateError, "history", what, CAUSE);
        }
        self.has_history_failed = result.is_err();
    }
}

/// Saves in the background: sampling also sends status summaries to the other directors, so it must go on while the disk hangs.
struct Saver {
    /// `None` if the thread could not start.
    writer: Option<LatestWriter<()>>,
    is_history_due: Arc<AtomicBool>,
    has_failed: watch::Receiver<bool>,
}

impl Saver {
    fn start(mut files: Files) -> Self {
        let (failed, has_failed) = watch::channel(false);
        let is_history_due = Arc::new(AtomicBool::new(false));
        let is_due = Arc::clone(&is_history_due);
        let save = move |(): &()| {
            if is_due.swap(false, Ordering::AcqRel) {
                files.save_events();
                files.save_history();
            } else if !files.have_events_failed {
                files.save_events();
            }
            failed.send_replace(files.has_history_failed || files.have_events_failed);
            // The files are too large to retry a failed write each second, which would take the last free space from votes.
            true
        };
        let writer = LatestWriter::start("history", || save)
            .inspect_err(|error| tracing::warn!(%error, "the history and the events are not saved"));
        Self { writer: writer.ok(), is_history_due, has_failed }
    }

    fn save_events(&self) {
        if let Some(writer) = &self.writer {
            writer.write(());
        }
    }

    fn save_all(&self) {
        self.is_history_due.store(true, Ordering::Release);
        self.save_events();
    }

    async fn finish(mut self) {
        self.writer = None;
        // The channel closes when the writer thread has finished.
        while self.has_failed.changed().await.is_ok() {}
    }
}

impl StatusApi {
    /// Loads the chart history from `path` and the events from a file beside it. Then samples the status and saves both until shutdown.
    pub async fn record_history(self, path: PathBuf, end: impl Future<Output = ()>) {
        let api = self.clone();
        let Ok(files) = spawn_blocking(move || Files::load(api, path)).await else { return };
        let saver = Saver::start(files);
        tokio::select! {
            () = self.record_steps(&saver, end) => {}
            never = self.save_new_events(&saver) => match never {},
        }
        saver.finish().await;
    }

    async fn save_new_events(&self, saver: &Saver) -> Infallible {
        let mut last_event = 0;
        loop {
            self.events.wait_after(last_event).await;
            last_event = self.events.last_id();
            saver.save_events();
            tokio::time::sleep(EVENT_PAUSE).await;
        }
    }

    async fn record_steps(&self, saver: &Saver, end: impl Future<Output = ()>) {
        tokio::pin!(end);
        self.history.write().set_start(Timestamp::now());
        let mut last_save = Instant::now();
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
            let is_saved = snapshot == saved_snapshot && !*saver.has_failed.borrow();
            let interval = if is_saved { IDLE_SAVE_INTERVAL } else { SAVE_INTERVAL };
            if is_ending || last_save.elapsed() >= interval {
                last_save = Instant::now();
                saved_snapshot = snapshot;
                saver.save_all();
            }
        }
    }

    /// Samples the status for the charts. An idle director builds no status, so the previous sample is repeated.
    /// Returns `None` if the recording task has panicked or was cancelled.
    async fn record_step(&self, last: Option<Step>, events: Vec<Event>) -> Option<Step> {
        let history = self.history.clone();
        let recorded = if let Some(last) = last
            && !last.sample.is_transient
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
        let what = format!("lvsd cannot read {}: {problem}; the charts start empty", path.display());
        self.events.record(Kind::StateError, "history", what, CAUSE);
    }
}

#[cfg(test)]
mod tests {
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

    fn api_with_event() -> StatusApi {
        let (_, status) = watch::channel(Arc::new(rich()));
        let api = StatusApi::new(status, Events::default(), Watchdog::default());
        api.events.record(Kind::NodeDead, "node a", "silent", "cluster");
        api
    }

    #[tokio::test]
    async fn events_are_saved_without_the_charts_while_the_daemon_runs() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        let until_restorable = async {
            while Files::load(api_with_event(), path.clone()).api.events.latest_of_all_starts().len() < 2 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            assert!(!path.exists());
        };
        api_with_event().record_history(path.clone(), until_restorable).await;
    }

    #[test]
    fn the_event_about_unsaved_events_causes_no_further_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = Files::load(api_with_event(), directory.path().join("missing/history"));
        files.save_events();
        files.save_events();
        assert_eq!(files.api.events.totals()[&Kind::StateError], 1);
    }

    #[test]
    fn each_step_is_recorded_once() {
        for (now, expected) in [(0, 15_000), (4_999, 10_001), (5_000, 10_000), (9_999, 5_001)] {
            let now = Timestamp::from_millisecond(1_000_000 + now).unwrap();
            assert_eq!(until_next_step(now), Duration::from_millis(expected), "{now}");
        }
    }
}
