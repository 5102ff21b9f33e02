//! Imported files, locations in them, and the errors and notes that refer to these locations.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use config::text;

/// The maximum size of a file in bytes. The configuration of 30,000 realservers in keepalived takes less.
const MAX_BYTES: u64 = 32 * 1024 * 1024;

/// The text of a file.
#[derive(Clone, Debug)]
pub(super) struct Source {
    name: Arc<str>,
    pub(super) text: String,
}

impl Source {
    pub(super) fn read(path: &Path) -> Result<Self, Error> {
        let name: Arc<str> = path.display().to_string().into();
        let error = |what: String, help| Error::new(&Location { file: name.clone(), line: 0 }, what, help);
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
        if let Err(cause) = read {
            let help = match cause.kind() {
                io::ErrorKind::IsADirectory => "name a file in it",
                _ => "name a file that this user can read",
            };
            return Err(error(format!("cannot read the file: {cause}"), help));
        }
        if bytes.len() as u64 > MAX_BYTES {
            return Err(error("the file is larger than 32 MiB".to_owned(), "is it the right one?"));
        }
        let text = text::decode(&bytes).into_owned();
        if text.contains('\0') {
            return Err(error("this is not a text file".to_owned(), "is it the right one?"));
        }
        Ok(Self { name, text })
    }

    /// A text that was not read from a file.
    pub(super) fn new(name: &str, text: &str) -> Self {
        Self { name: name.into(), text: text.to_owned() }
    }

    /// The name of the file, without its directory.
    pub(super) fn file_name(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn path(&self) -> &Path {
        Path::new(&*self.name)
    }

    /// The location of a line. Lines count from 1; 0 stands for the whole file.
    pub(super) fn at(&self, line: usize) -> Location {
        Location { file: self.name.clone(), line }
    }

    /// The lines of the file with their locations.
    pub(super) fn lines(&self) -> impl Iterator<Item = (Location, &str)> {
        (1..).zip(self.text.lines()).map(|(line, text)| (self.at(line), text))
    }
}

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    file: Arc<str>,
    line: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// Why nothing can be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    pub(super) at: Location,
    pub(super) what: String,
    pub(super) help: &'static str,
    /// Notes on the settings that were left out before the import failed.
    pub(super) notes: Vec<Note>,
}

impl Error {
    pub(super) fn new(at: &Location, what: impl Into<String>, help: &'static str) -> Self {
        Self { at: at.clone(), what: what.into(), help, notes: Vec::new() }
    }

    /// Notes on the settings that were left out, which may explain why the import failed.
    #[must_use]
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n    help: {}", self.at, printable(&self.what), self.help)
    }
}

/// Truncates text from an imported file and replaces its control characters, which must not reach a terminal.
fn printable(text: &str) -> String {
    /// The length limit in characters. A file of the wrong format can be a single line of several megabytes.
    const MAX_LENGTH: usize = 2000;
    let (shown, rest) = text.split_at(text.char_indices().nth(MAX_LENGTH).map_or(text.len(), |(end, _)| end));
    text::readable(shown).replace(char::is_control, " ") + if rest.is_empty() { "" } else { "..." }
}

/// A setting that lvsd does not have, or that needs a decision.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    pub(super) at: Location,
    /// The setting as it is in the file.
    pub(super) setting: String,
    /// What changes, and what to do instead.
    pub(super) advice: String,
}

impl Note {
    pub(super) fn new(at: &Location, setting: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { at: at.clone(), setting: setting.into(), advice: advice.into() }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.at, printable(&self.setting), printable(&self.advice))
    }
}
