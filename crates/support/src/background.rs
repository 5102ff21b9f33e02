//! Runs work that can block on a disk, a name service or a large table in dedicated threads, so that no caller waits without a timeout.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::task::Context;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::{Mutex as AsyncMutex, oneshot};

use crate::threads;
use crate::time_limit::TimeLimit;

/// The time between two attempts to write to a disk that returns errors.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The longest wait for one operation on a disk that has proved slow.
pub const MAX_DISK_TIMEOUT: Duration = Duration::from_secs(120);

/// Blocking work that runs in a thread of its own, with a deadline. After the deadline, the thread ends whenever it can.
///
/// Tokio's blocking pool would run out of threads while a disk hangs.
pub struct Pending<T> {
    /// The mutex only keeps the owner of this value `Sync`.
    result: Mutex<mpsc::Receiver<T>>,
    progress: Progress,
    start: Instant,
    limit: Duration,
}

enum Progress {
    /// The channel closes when the work ends.
    Running(oneshot::Receiver<()>),
    Finished(Instant),
}

impl<T: Send + 'static> Pending<T> {
    pub fn start(name: &str, limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, result) = mpsc::channel();
        let (finish, finished) = oneshot::channel();
        // If the thread cannot start, both channels close, and there is no result.
        let _ = threads::spawn(name, move || {
            // The caller may have timed out.
            let _ = sender.send(work());
            // This wakes `result`, which must find the value.
            drop(finish);
        });
        Self {
            result: Mutex::new(result),
            progress: Progress::Running(finished),
            start: Instant::now(),
            limit,
        }
    }

    /// A result that needs no work.
    pub fn ready(value: T) -> Self {
        let (sender, result) = mpsc::channel();
        drop(sender.send(value));
        let start = Instant::now();
        Self { result: Mutex::new(result), progress: Progress::Finished(start), start, limit: Duration::ZERO }
    }

    /// Blocks until the background work has a result. Returns `None` at the deadline.
    pub fn wait(self) -> Option<T> {
        self.result.into_inner().ok()?.recv_timeout(self.limit.saturating_sub(self.start.elapsed())).ok()
    }

    /// Awaits the result of the background work. Returns `None` at the deadline.
    pub async fn result(self) -> Option<T> {
        if let Progress::Running(finished) = self.progress {
            drop(tokio::time::timeout(self.limit.saturating_sub(self.start.elapsed()), finished).await);
        }
        self.result.into_inner().ok()?.try_recv().ok()
    }

    /// Returns the result if the work has one by now.
    pub fn try_result(self) -> Option<T> {
        self.result.into_inner().ok()?.try_recv().ok()
    }

    /// Lets an event loop watch the work, regardless of the deadline. Returns whether this call has noticed its end.
    pub fn poll_end(&mut self, context: &mut Context<'_>) -> bool {
        let Progress::Running(finished) = &mut self.progress else { return false };
        let has_ended = Pin::new(finished).poll(context).is_ready();
        if has_ended {
            self.progress = Progress::Finished(Instant::now());
        }
        has_ended
    }

    /// When the end of the work was noticed.
    pub const fn finished_at(&self) -> Option<Instant> {
        match self.progress {
            Progress::Running(_) => None,
            Progress::Finished(at) => Some(at),
        }
    }
}

/// Runs one operation on some files at a time, each in a thread of its own. A disk that hangs therefore blocks only one thread.
#[derive(Clone, Debug)]
pub struct DiskQueue<F> {
    files: Arc<AsyncMutex<F>>,
    thread_name: &'static str,
    /// How long an operation waits for its turn, and then for the disk. Only an operation that has ended raises this limit, so that a
    /// disk that hangs delays nobody longer.
    limit: TimeLimit,
}

impl<F: Send + 'static> DiskQueue<F> {
    pub fn new(thread_name: &'static str, limit: Duration, files: F) -> Self {
        let limit = TimeLimit::new(limit, MAX_DISK_TIMEOUT);
        Self { files: Arc::new(AsyncMutex::new(files)), thread_name, limit }
    }

    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&F) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        const HUNG: &str = "the disk does not answer";
        let turn = tokio::time::timeout(self.limit.get(), Arc::clone(&self.files).lock_owned());
        let files = turn.await.ok().context(HUNG)?;
        let limit = self.limit.clone();
        let measured = move || limit.measure(|| work(&files));
        Pending::start(self.thread_name, self.limit.get(), measured).result().await.context(HUNG)?
    }
}

/// A writer thread that coalesces writes: each value supersedes the previous value, so only the latest in the queue is written.
#[derive(Debug)]
pub struct LatestWriter<T>(Sender<T>);

impl<T: Send + 'static> LatestWriter<T> {
    /// Starts the writer thread and runs `open` in it. `open` returns the function that stores a value and tells whether it succeeded. A
    /// failed write is retried until a newer value arrives or the writer is dropped.
    pub fn start<W: FnMut(&T) -> bool>(
        name: &str,
        open: impl FnOnce() -> W + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, values) = mpsc::channel();
        threads::spawn(name, move || {
            let mut write = open();
            let mut next = values.recv().ok();
            while let Some(first) = next {
                let value = values.try_iter().last().unwrap_or(first);
                let is_stored = write(&value);
                next = if is_stored {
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

    pub fn write(&self, value: T) {
        // Sending cannot fail, since the writer thread runs as long as its queue exists.
        let _ = self.0.send(value);
    }
}

/// A writer thread for a log, which writes all entries in order. Clones share the bounded queue, and the thread ends after the last clone.
#[derive(Clone)]
pub struct AppendWriter<T> {
    entries: Sender<(T, usize)>,
    /// The total size of the log entries that are not written yet.
    waiting: Arc<AtomicUsize>,
    capacity: usize,
}

impl<T: Send + 'static> AppendWriter<T> {
    pub fn start(name: &str, capacity: usize, mut write: impl FnMut(T) + Send + 'static) -> io::Result<Self> {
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
    pub fn append(&self, entry: T, size: usize) -> bool {
        let reserve = |waiting| (waiting < self.capacity).then(|| waiting + size);
        self.waiting.try_update(Ordering::Relaxed, Ordering::Relaxed, reserve).is_ok()
            && self.entries.send((entry, size)).is_ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::Acquire) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_operation_that_is_too_slow_for_its_limit_succeeds_when_it_is_repeated() {
        let queue = DiskQueue::new("disk", Duration::from_millis(10), ());
        let write = |(): &()| {
            std::thread::sleep(Duration::from_millis(50));
            Ok(())
        };
        for _ in 0..100 {
            if queue.run(write).await.is_ok() {
                return;
            }
        }
        panic!("each attempt was interrupted");
    }
}
