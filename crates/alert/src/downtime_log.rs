//! The thread that appends to the downtime log, whose disk may hang.

use std::path::PathBuf;

use support::background::AppendWriter;
use support::events::{Events, Kind};

use super::outage::Downtime;

/// The capacity of the downtime log's write queue, in batches. Each batch has the outages that ended in one second.
const MAX_WAITING: usize = 3600;

/// A handle to the thread that writes the downtime log. When the handle is dropped, the thread writes the queued lines and exits.
pub(super) struct DowntimeLog {
    pub(super) path: PathBuf,
    lines: Option<AppendWriter<Vec<Downtime>>>,
    events: Events,
}

impl DowntimeLog {
    pub(super) fn start(path: PathBuf, events: Events) -> Self {
        let log = Self { path: path.clone(), lines: None, events: events.clone() };
        let write = move |downtimes: Vec<Downtime>| {
            for downtime in downtimes {
                if let Err(error) = downtime.append_to(&path) {
                    let text = format!("lvsd cannot write the downtime log {}: {error}", path.display());
                    events.record(Kind::AlertFailed, downtime.service.as_str(), text, "check");
                }
            }
        };
        // If the writer thread cannot start, each later write to the downtime log reports a failure.
        Self { lines: AppendWriter::start("downtime", MAX_WAITING, write).ok(), ..log }
    }

    pub(super) fn append(&self, downtimes: Vec<Downtime>) {
        if downtimes.is_empty() {
            return;
        }
        let is_queued = match &self.lines {
            Some(writer) => writer.append(downtimes, 1),
            None => false,
        };
        if !is_queued {
            let text = format!(
                "lvsd cannot write the downtime log {}, because the disk does not answer",
                self.path.display()
            );
            self.events.record(Kind::AlertFailed, "downtime", text, "check");
        }
    }
}
