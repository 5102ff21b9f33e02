//! Writes the log to standard error in a thread of its own. Standard error can be a file on a disk that hangs, or a pipe that nobody reads.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// How many bytes of log entries may be queued. Further entries are dropped and counted.
const MAX_WAITING: usize = 4 << 20;
/// How long the exiting process waits for queued entries to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Each write is one entry of the log. Clones share the queue.
#[derive(Clone)]
pub(super) struct Queue {
    entries: Sender<Vec<u8>>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    waiting_bytes: AtomicUsize,
    dropped: AtomicUsize,
}

impl Queue {
    pub(super) fn start(mut output: impl Write + Send + 'static) -> io::Result<Self> {
        let (entries, waiting) = mpsc::channel::<Vec<u8>>();
        let counts = Arc::<Counts>::default();
        let shared = Arc::clone(&counts);
        thread::Builder::new().name("log".into()).spawn(move || {
            for entry in waiting {
                // There is no other place to report an error.
                drop(output.write_all(&entry));
                if let dropped @ 1.. = shared.dropped.swap(0, Ordering::Relaxed) {
                    drop(writeln!(output, "standard error was blocked: {dropped} entries are lost"));
                }
                shared.waiting_bytes.fetch_sub(entry.len(), Ordering::Release);
            }
        })?;
        Ok(Self { entries, counts })
    }

    /// Waits a moment until all entries are written.
    pub(super) fn drain(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while self.counts.waiting_bytes.load(Ordering::Acquire) > 0 && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Write for Queue {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        if self.counts.waiting_bytes.load(Ordering::Relaxed) < MAX_WAITING {
            self.counts.waiting_bytes.fetch_add(entry.len(), Ordering::Relaxed);
            // The thread runs as long as the queue exists.
            drop(self.entries.send(entry.to_vec()));
        } else {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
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
        // Larger than a pipe.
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
