//! A file of the state directory, which a thread writes.
//!
//! As long as the disk lacks the latest content, a copy in the runtime directory has it. So a daemon that restarts finds what its
//! predecessor has saved, even if the disk is full, read-only or hangs. The copy is on tmpfs: like the kernel's tables, it is lost at
//! reboot.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use support::background::LatestWriter;
use support::files::write_unsynchronised;
use support::paths::in_memory;
use support::threads;

use super::StoreError;

/// A disk that has not finished a write for so long counts as hung.
const HANG: Duration = Duration::from_secs(5);

/// Replaces the content of a file.
pub(super) type Replace = fn(&Path, &[u8]) -> io::Result<()>;

#[derive(Debug)]
pub(super) struct StateFile {
    /// The writer thread, which gets each version of the file's content with its sequence number.
    writer: LatestWriter<(u64, Vec<u8>)>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    copy: Option<PathBuf>,
    progress: Mutex<Progress>,
    attempted: Condvar,
}

#[derive(Debug, Default)]
struct Progress {
    /// The sequence number of the latest content queued for writing to the file.
    requested: u64,
    /// The sequence number of the latest write to disk that has succeeded or failed.
    attempted: u64,
    /// The error of the latest write to disk, if it failed.
    error: Option<io::Error>,
    /// Since when content has been waiting without any successful write. `None` if the disk is up to date.
    behind_since: Option<Instant>,
}

impl StateFile {
    pub(super) fn start(name: &str, path: PathBuf, replace: Replace) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            copy: in_memory(&path),
            path,
            progress: Mutex::default(),
            attempted: Condvar::new(),
        });
        let target = Arc::clone(&shared);
        let write = move |(number, content): &(u64, Vec<u8>)| {
            let result = replace(&target.path, content);
            target.record(*number, result)
        };
        let file = Self { writer: LatestWriter::start(name, || write)?, shared };
        // A leftover copy on tmpfs has content that the previous process could not write to disk.
        if let Some(Ok(content)) = file.shared.copy.as_ref().map(fs::read) {
            file.write(content);
        }
        Ok(file)
    }

    /// Updates the copy on tmpfs, and queues `content` for the writer thread. Does not wait for the disk.
    pub(super) fn write(&self, content: Vec<u8>) {
        let mut progress = self.shared.progress();
        if let Some(copy) = &self.shared.copy
            && write_unsynchronised(copy, &content).is_err()
        {
            // Remove the outdated copy, which readers would prefer to the newer file on disk.
            drop(fs::remove_file(copy));
        }
        progress.requested += 1;
        progress.behind_since.get_or_insert_with(Instant::now);
        self.writer.write((progress.requested, content));
    }

    /// Waits until the disk has the file's latest content, the write has failed, or the time `limit` has passed.
    pub(super) fn flush(&self, limit: Duration) -> Result<(), StoreError> {
        let progress = self.shared.progress();
        let latest = progress.requested;
        let waited =
            self.shared.attempted.wait_timeout_while(progress, limit, |progress| progress.attempted < latest);
        let (progress, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        self.error(&progress, wait.timed_out()).map_or(Ok(()), Err)
    }

    /// Why the file on disk is outdated, if a write has failed or hangs.
    pub(super) fn failure(&self) -> Option<StoreError> {
        let progress = self.shared.progress();
        let since = progress.behind_since?;
        let is_hung = progress.error.is_none() && since.elapsed() >= HANG;
        self.error(&progress, is_hung)
    }

    fn error(&self, progress: &Progress, is_hung: bool) -> Option<StoreError> {
        let cause = match &progress.error {
            _ if is_hung => io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer"),
            Some(error) => io::Error::new(error.kind(), error.to_string()),
            None => return None,
        };
        Some(StoreError::io("write", &self.shared.path)(cause))
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        threads::lock(&self.progress)
    }

    /// Records the result of writing the file to disk, and returns whether the write succeeded.
    fn record(&self, number: u64, result: io::Result<()>) -> bool {
        let mut progress = self.progress();
        progress.attempted = number;
        progress.error = result.err();
        if progress.error.is_none() {
            progress.behind_since = (number < progress.requested).then(Instant::now);
        }
        if progress.behind_since.is_none()
            && let Some(copy) = &self.copy
        {
            drop(fs::remove_file(copy));
        }
        self.attempted.notify_all();
        progress.error.is_none()
    }
}

/// Reads a file's latest content: its copy on tmpfs if there is one, otherwise the file on disk.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    in_memory(path).and_then(|copy| fs::read(copy).ok()).map_or_else(|| fs::read(path), Ok)
}
