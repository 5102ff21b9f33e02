//! Work that can wait for a disk or for a name service. It runs in threads of its own, for which nobody waits without a limit.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;

/// The time between two attempts to write to a disk that returns errors.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// Runs a function in a new thread. Returns `None` if there is no result within `limit`; the thread then ends whenever it can.
///
/// The pool of a runtime would run out of threads while a disk hangs.
pub(crate) async fn run<T: Send + 'static>(
    name: &str,
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = oneshot::channel();
    thread::Builder::new().name(name.into()).spawn(move || drop(sender.send(work()))).ok()?;
    tokio::time::timeout(limit, result).await.ok()?.ok()
}

/// A thread that stores values of which each replaces the one before, so that it writes only the latest in its queue.
#[derive(Debug)]
pub(crate) struct Writer<T>(Sender<T>);

impl<T: Send + 'static> Writer<T> {
    /// `open` runs in the thread. The function that it returns stores a value, and tells whether it has succeeded. A failure is repeated
    /// until the writer is dropped.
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
