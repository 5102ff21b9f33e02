//! Imported files, locations in them, and the errors and notes that refer to these locations.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use config::{Diagnostic, Place, read_limited, text};

pub(super) use config::Location;

/// The maximum size of a file in bytes. The configuration of 30,000 realservers in keepalived takes less.
const MAX_BYTES: usize = 32 * 1024 * 1024;

/// A configuration file to import, with its decoded text.
#[derive(Clone, Debug)]
pub(super) struct Source {
    name: Arc<str>,
    pub(super) text: String,
}

impl Source {
    pub(super) fn read(path: &Path) -> Result<Self, Error> {
        let name: Arc<str> = path.display().to_string().into();
        let error = |what: &str, help| Error::new(&Location { file: name.clone(), line: 0 }, what, help);
        let bytes = read_limited(path, MAX_BYTES).map_err(|cause| match cause.kind() {
            ErrorKind::FileTooLarge => error("the file is larger than 32 MiB", "is it the right one?"),
            ErrorKind::IsADirectory => error(&format!("cannot read the file: {cause}"), "name a file in it"),
            _ => error(&format!("cannot read the file: {cause}"), "name a file that this user can read"),
        })?;
        let text = text::decode(&bytes).into_owned();
        if text.contains('\0') {
            return Err(error("this is not a text file", "is it the right one?"));
        }
        Ok(Self { name, text })
    }

    /// Creates the input of an import from a string instead of a file.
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

/// An error that aborts the whole import.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Error {
    pub(super) cause: Box<Diagnostic>,
    /// Notes on the settings that were left out, which may explain why the import failed.
    pub notes: Vec<Diagnostic>,
}

impl Error {
    pub(super) fn new(at: &Location, what: impl AsRef<str>, help: &'static str) -> Self {
        let cause = Diagnostic::error(Place::Named(at.to_string()), printable(what.as_ref()), help);
        Self { cause: Box::new(cause), notes: Vec::new() }
    }
}

/// The warnings of an import about settings that lvsd does not have, or that need a decision.
#[derive(Debug, Default)]
pub(super) struct Notes(Vec<Diagnostic>);

impl Notes {
    /// Adds a note. `setting` is quoted from the imported file; `advice` says what changes, and what to do instead.
    pub(super) fn add(&mut self, at: &Location, setting: impl AsRef<str>, advice: impl AsRef<str>) {
        let place = Place::Setting(at.clone(), printable(setting.as_ref()));
        self.0.push(Diagnostic::warning(place, printable(advice.as_ref()), ""));
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the notes by file and line, without duplicates.
    pub(super) fn sorted(mut self) -> Vec<Diagnostic> {
        self.0.sort();
        self.0.dedup();
        self.0
    }
}

/// Truncates text from an imported file and replaces its control characters, which must not reach a terminal.
fn printable(text: &str) -> String {
    /// The length limit in characters. A file of the wrong format can be a single line of several megabytes.
    const MAX_LENGTH: usize = 2000;
    let (shown, rest) = text.split_at(text.char_indices().nth(MAX_LENGTH).map_or(text.len(), |(end, _)| end));
    text::readable(shown).replace(char::is_control, " ") + if rest.is_empty() { "" } else { "..." }
}
