//! Writes the log to standard error in a thread of its own. Standard error can be a file on a disk that hangs, or a pipe that nobody reads.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::background::AppendWriter;

/// How many bytes of log entries may be queued. Further entries are dropped and counted.
const MAX_WAITING: usize = 4 << 20;
/// How long the exiting process waits for queued log entries to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue of log entries for standard error. Each write is one entry. Clones share the queue.
#[derive(Clone)]
pub(super) struct Queue {
    entries: AppendWriter<Vec<u8>>,
    dropped: Arc<AtomicUsize>,
}

impl Queue {
    pub(super) fn start(mut output: impl Write + Send + 'static) -> io::Result<Self> {
        let dropped = Arc::<AtomicUsize>::default();
        let lost = Arc::clone(&dropped);
        let entries = AppendWriter::start("log", MAX_WAITING, move |entry: Vec<u8>| {
            // A failed write to standard error cannot be reported anywhere.
            let _ = output.write_all(&entry);
            let count = lost.swap(0, Ordering::Relaxed);
            if count > 0 {
                let _ = writeln!(output, "standard error was blocked: {count} entries are lost");
            }
        })?;
        Ok(Self { entries, dropped })
    }

    /// Waits a moment until all queued log entries are written.
    pub(super) fn drain(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while !self.entries.is_empty() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Write for Queue {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let is_queued = self.entries.append(entry.to_vec(), entry.len());
        if !is_queued {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_that_nobody_reads_blocks_nobody_and_the_loss_is_reported() {
        let (reader, writer) = io::pipe().unwrap();
        let mut queue = Queue::start(writer).unwrap();
        // Each log entry exceeds the pipe's buffer, so the writer blocks.
        let entry = vec![b'\n'; MAX_WAITING / 2];
        for _ in 0..5 {
            queue.write_all(&entry).unwrap();
        }
        drop(queue);
        assert_eq!(
            io::read_to_string(reader).unwrap().trim(),
            "standard error was blocked: 3 entries are lost"
        );
    }
}
