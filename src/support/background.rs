//! Runs work that can block on a disk, a name service or a large table in dedicated threads, so that no caller waits without a timeout.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::support::threads;

/// The time between two attempts to write to a disk that returns errors.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// A lookup or a disk access that runs in a thread of its own, with a deadline. After the deadline, the thread ends whenever it can.
///
/// Tokio's blocking pool would run out of threads while a disk hangs.
pub(crate) struct Pending<T> {
    result: mpsc::Receiver<T>,
    finished: oneshot::Receiver<()>,
    start: Instant,
    limit: Duration,
}

impl<T: Send + 'static> Pending<T> {
    pub(crate) fn start(name: &str, limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let ((sender, result), (finish, finished)) = (mpsc::channel(), oneshot::channel());
        // If the thread cannot start, both channels close, and there is no result.
        drop(threads::spawn(name, move || drop((sender.send(work()), finish))));
        Self { result, finished, start: Instant::now(), limit }
    }

    /// Blocks until the background work has a result. Returns `None` at the deadline.
    pub(crate) fn wait(self) -> Option<T> {
        self.result.recv_timeout(self.limit.saturating_sub(self.start.elapsed())).ok()
    }

    /// Awaits the result of the background work. Returns `None` at the deadline.
    pub(crate) async fn result(self) -> Option<T> {
        drop(tokio::time::timeout(self.limit.saturating_sub(self.start.elapsed()), self.finished).await);
        self.result.try_recv().ok()
    }
}

/// Work that limits its own time, in a thread of its own. An event loop keeps the task while it handles other events.
pub(crate) enum Task<T> {
    Running(oneshot::Receiver<T>),
    Finished { result: T, at: Instant },
}

impl<T: Default + Send + 'static> Task<T> {
    /// If the thread cannot start or panics, the result is the default value.
    pub(crate) fn start(name: &str, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, result) = oneshot::channel();
        drop(threads::spawn(name, move || drop(sender.send(work()))));
        Self::Running(result)
    }

    pub(crate) fn finished(result: T) -> Self {
        Self::Finished { result, at: Instant::now() }
    }

    /// Returns whether this call has received the result.
    pub(crate) fn receive(&mut self, context: &mut Context<'_>) -> bool {
        let Self::Running(receiver) = self else { return false };
        let Poll::Ready(result) = Pin::new(receiver).poll(context) else { return false };
        *self = Self::finished(result.unwrap_or_default());
        true
    }

    pub(crate) const fn finished_at(&self) -> Option<Instant> {
        match self {
            Self::Running(_) => None,
            Self::Finished { at, .. } => Some(*at),
        }
    }

    /// Returns the default value if the result was not received yet.
    pub(crate) fn into_result(self) -> T {
        match self {
            Self::Running(_) => T::default(),
            Self::Finished { result, .. } => result,
        }
    }
}

/// A writer thread that coalesces writes: each value supersedes the previous value, so only the latest in the queue is written.
#[derive(Debug)]
pub(crate) struct LatestWriter<T>(Sender<T>);

impl<T: Send + 'static> LatestWriter<T> {
    /// Starts the writer thread and runs `open` in it. `open` returns the function that stores a value and tells whether it succeeded. A
    /// failed write is retried until a newer value arrives or the writer is dropped.
    pub(crate) fn start<W: FnMut(&T) -> bool>(
        name: &str,
        open: impl FnOnce() -> W + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, values) = mpsc::channel();
        threads::spawn(name, move || {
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
        // Sending cannot fail, since the writer thread runs as long as its queue exists.
        let _ = self.0.send(value);
    }
}

/// A writer thread for a log, which writes all entries in order. Clones share the bounded queue, and the thread ends after the last clone.
#[derive(Clone)]
pub(crate) struct AppendWriter<T> {
    entries: Sender<(T, usize)>,
    /// The total size of the log entries that are not written yet.
    waiting: Arc<AtomicUsize>,
    capacity: usize,
}

impl<T: Send + 'static> AppendWriter<T> {
    pub(crate) fn start(
        name: &str,
        capacity: usize,
        mut write: impl FnMut(T) + Send + 'static,
    ) -> io::Result<Self> {
        let (entries, queue) = mpsc::channel();
        let writer = Self { entries, waiting: Arc::default(), capacity };
        let waiting = Arc::clone(&writer.waiting);
        threads::spawn(name, move || {
            for (entry, size) in queue {
                write(entry);
                waiting.fetch_sub(size, Ordering::Release);
            }
        })?;
        Ok(writer)
    }

    /// Queues a log entry, whose `size` counts towards the capacity. Returns `false` if the queue is full.
    pub(crate) fn append(&self, entry: T, size: usize) -> bool {
        let reserve = |waiting| (waiting < self.capacity).then(|| waiting + size);
        self.waiting.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reserve).is_ok()
            && self.entries.send((entry, size)).is_ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::Acquire) == 0
    }
}
