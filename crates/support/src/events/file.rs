//! The file that keeps events for the next start: one JSON object per line, oldest first.
//!
//! New events are appended without `fsync`, so that they delay no vote on the same disk. A release can add fields and kinds.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::de::IgnoredAny;

use super::{CAPACITY, Event, Events};
use crate::files::write_atomically;

const MAX_BYTES: u64 = 1024 * 1024;
/// A rewritten file is at most half full, so that rewriting costs no more than appending has.
const MAX_REWRITTEN_BYTES: usize = 512 * 1024;
/// Longer texts are cut, so that one event cannot displace all others.
const MAX_TEXT_CHARS: usize = 2000;

pub struct EventFile {
    path: PathBuf,
    events: Events,
    /// Tells the events of this daemon from those of other starts.
    start: Timestamp,
    saved_id: u64,
    /// The bytes that are known to be intact lines. A file of another length is rewritten.
    intact_length: u64,
}

impl EventFile {
    #[must_use]
    pub fn new(path: PathBuf, events: Events) -> Self {
        Self { path, events, start: Timestamp::now(), saved_id: 0, intact_length: 0 }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Restores the events of earlier starts. Damaged lines are an error, but the other lines are still restored.
    pub fn load(&mut self) -> io::Result<()> {
        let bytes = match read_end(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result?,
        };
        let mut lines = bytes.rsplit(|byte| *byte == b'\n');
        // An incomplete last line is normal after a power loss.
        let torn_line = lines.next().unwrap_or_default();

        let mut earlier = Vec::new();
        let mut is_damaged = false;
        for line in lines.take(CAPACITY) {
            match serde_json::from_slice::<Event>(line) {
                Ok(event) if event.earlier_start.is_some() => earlier.push(event),
                // Other valid JSON can be an event of a later release.
                _ => is_damaged |= serde_json::from_slice::<IgnoredAny>(line).is_err(),
            }
        }
        earlier.reverse();
        self.events.restore(earlier);

        if is_damaged {
            return Err(io::Error::other("it has damaged lines"));
        }
        self.intact_length = (bytes.len() - torn_line.len()) as u64;
        Ok(())
    }

    /// Writes the events that the file lacks.
    pub fn save(&mut self) -> io::Result<()> {
        let new = self.events.since(self.saved_id);
        let Some(last_id) = new.last().map(|event| event.id) else { return Ok(()) };
        let mut bytes = Vec::new();
        for event in new {
            bytes.extend(self.line(event)?);
        }

        let length = fs::metadata(&self.path).map_or(0, |metadata| metadata.len());
        let new_length = length + bytes.len() as u64;
        if length != self.intact_length || new_length > MAX_BYTES {
            return self.rewrite();
        }
        File::options().append(true).create(true).open(&self.path)?.write_all(&bytes)?;
        self.intact_length = new_length;
        self.saved_id = last_id;
        Ok(())
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let events = self.events.latest_of_all_starts();
        let last_id = events.first().map_or(0, |event| event.id);
        let mut lines = Vec::new();
        let mut length = 0;
        for event in events {
            let line = self.line(event)?;
            if length + line.len() > MAX_REWRITTEN_BYTES {
                break;
            }
            length += line.len();
            lines.push(line);
        }
        lines.reverse();

        write_atomically(&self.path, &lines.concat())?;
        self.intact_length = length as u64;
        self.saved_id = last_id;
        Ok(())
    }

    fn line(&self, mut event: Event) -> io::Result<Vec<u8>> {
        event.earlier_start.get_or_insert(self.start);
        event.what = shortened(event.what);
        event.object = shortened(event.object.to_string()).into();
        let mut line = serde_json::to_vec(&event)?;
        line.push(b'\n');
        Ok(line)
    }
}

/// Unlike `format::truncated`, keeps line breaks and control characters, so that an event is the same after a restart.
fn shortened(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS) {
        text.truncate(end);
        text.push('\u{2026}');
    }
    text
}

/// Reads at most the last [`MAX_BYTES`] of a file.
fn read_end(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let excess = file.metadata()?.len().saturating_sub(MAX_BYTES);
    file.seek(SeekFrom::Start(excess))?;
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
