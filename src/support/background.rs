//! Runs work that can block on a disk or a name service in dedicated threads, so that no caller waits without a timeout.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;

/// The time between two attempts to write to a disk that returns errors.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// Runs a function in a new thread. Returns `None` if there is no result within `limit`; the thread then ends whenever it can.
///
/// Tokio's blocking pool would run out of threads while a disk hangs.
pub(crate) async fn run<T: Send + 'static>(
    name: &str,
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = oneshot::channel();
    thread::Builder::new().name(name.into()).spawn(move || drop(sender.send(work()))).ok()?;
    tokio::time::timeout(limit, result).await.ok()?.ok()
}

/// A writer thread that coalesces writes: each value supersedes the previous value, so only the latest in the queue is written.
#[derive(Debug)]
pub(crate) struct Writer<T>(Sender<T>);

impl<T: Send + 'static> Writer<T> {
    /// Starts the thread and runs `open` in it. `open` returns the function that stores a value and tells whether it succeeded. A failed
    /// write is retried until a newer value arrives or the writer is dropped.
    pub(crate) fn start<W: FnMut(&T) -> bool>(
        name: &str,
        open: impl FnOnce() -> W + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, values) = mpsc::channel();
        thread::Builder::new().name(name.into()).spawn(move || {
            let mut write = open();
            let mut next = values.recv().ok();
            while let Some(first) = next {
                let value = values.try_iter().last().unwrap_or(first);
                next = if write(&value) {
                    values.recv().ok()
                } else {
                    match values.recv_timeout(RETRY) {
                        Err(RecvTimeoutError::Timeout) => Some(value),
                        newer => newer.ok(),
                    }
                };
            }
        })?;
        Ok(Self(queue))
    }

    pub(crate) fn write(&self, value: T) {
        // The thread runs as long as the queue exists.
        let _ = self.0.send(value);
    }
}
