//! The thread that appends to the downtime log, whose disk may hang.

use std::path::PathBuf;
use std::sync::mpsc::{self, SyncSender};
use std::thread;

use super::outage::Downtime;
use crate::support::events::{Events, Kind};

/// The capacity of the writer's queue, in batches. Each batch has the outages that ended in one second.
const MAX_WAITING: usize = 3600;

/// A handle to the writer thread. When the handle is dropped, the thread writes the queued lines and exits.
pub(super) struct DowntimeLog {
    pub(super) path: PathBuf,
    lines: SyncSender<Vec<Downtime>>,
    events: Events,
}

impl DowntimeLog {
    pub(super) fn start(path: PathBuf, events: Events) -> Self {
        let (lines, waiting) = mpsc::sync_channel::<Vec<Downtime>>(MAX_WAITING);
        let log = Self { path: path.clone(), lines, events: events.clone() };
        let write = move || {
            for downtime in waiting.into_iter().flatten() {
                if let Err(error) = downtime.append_to(&path) {
                    let text = format!("write {}: {error}", path.display());
                    events.record(Kind::AlertFailed, downtime.service.as_str(), text, "check");
                }
            }
        };
        // Without the thread, `append` fails.
        drop(thread::Builder::new().name("downtime".into()).spawn(write));
        log
    }

    pub(super) fn append(&self, downtimes: Vec<Downtime>) {
        if !downtimes.is_empty() && self.lines.try_send(downtimes).is_err() {
            let text = format!("write {}: the disk does not answer", self.path.display());
            self.events.record(Kind::AlertFailed, "downtime", text, "check");
        }
    }
}
