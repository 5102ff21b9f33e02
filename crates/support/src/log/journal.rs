//! Writes to the journal of systemd, with each field of a line as a field of the journal.
//!
//! `journalctl` prints only the message, so the message contains the fields, too. That is why this does not use the crate
//! `tracing-journald`, whose message lacks them.

use std::fmt::{self, Write as _};
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// The priority of errors in syslog(3).
pub(super) const ERROR: u8 = 3;

pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    /// The number of log entries dropped since the last one that reached the journal.
    dropped: AtomicUsize,
}

impl Journal {
    /// A connection to journald's socket at `path`, which does not have to exist yet.
    pub(super) fn new(path: impl Into<PathBuf>) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        // A journal that hangs must not stop the threads that log.
        socket.set_nonblocking(true)?;
        Ok(Self { socket, path: path.into(), dropped: AtomicUsize::new(0) })
    }
}

impl<S: Subscriber> Layer<S> for Journal {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let priority = priority(*event.metadata().level());
        let mut message = message(event);
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let _ = write!(message, " (the journal was busy: {dropped} entries before this one are lost)");
        }
        let entry = entry(priority, &message, event);
        match self.socket.send_to(&entry, &self.path) {
            Ok(_) => {}
            // The journal is busy, so drop the entry: falling back to standard error would block.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.dropped.fetch_add(dropped + 1, Ordering::Relaxed);
            }
            // The journal may be restarting, or the entry may be too large for a datagram.
            Err(_) => print(priority, &message),
        }
    }
}

/// Prints a text to standard error, which is connected to the journal. The journal reads the priority from a prefix of each line.
///
/// Source: sd-daemon(3).
pub(super) fn print(priority: u8, text: &str) {
    for line in text.lines() {
        eprintln!("<{priority}>{line}");
    }
}

fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => ERROR,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

/// Formats a log message with all fields, as in the log on standard error.
fn message(fields: impl RecordFields) -> String {
    let mut message = String::new();
    // Writing to a string does not fail.
    let _ = DefaultFields::new().format_fields(Writer::new(&mut message), fields);
    message
}

/// An entry in the journal's native protocol.
///
/// Source: <https://systemd.io/JOURNAL_NATIVE_PROTOCOL>.
fn entry(priority: u8, message: &str, fields: impl RecordFields) -> Vec<u8> {
    let mut entry = Entry(Vec::new());
    entry.add("PRIORITY", &priority.to_string());
    entry.add("SYSLOG_IDENTIFIER", "lvsd");
    entry.add("MESSAGE", message);
    fields.record(&mut entry);
    entry.0
}

struct Entry(Vec<u8>);

impl Entry {
    /// Adds a field to a journal entry, in the form that allows values with several lines.
    fn add(&mut self, name: &str, value: &str) {
        self.0.extend_from_slice(name.as_bytes());
        self.0.push(b'\n');
        self.0.extend_from_slice(&(value.len() as u64).to_le_bytes());
        self.0.extend_from_slice(value.as_bytes());
        self.0.push(b'\n');
    }
}

impl Visit for Entry {
    fn record_str(&mut self, field: &Field, value: &str) {
        // Skip the fields that the `log` crate adds, which have a dot in their names and contain source locations.
        if field.name() != "message" && !field.name().contains('.') {
            self.add(&format!("LVSD_{}", field.name().to_ascii_uppercase()), value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
