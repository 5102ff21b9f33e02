//! Imported files, locations in them, and the errors and notes that refer to these locations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use config::{Diagnostic, Place, read_limited, text};
use itertools::Itertools;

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
    pub notes: Vec<Note>,
}

impl Error {
    pub(super) fn new(at: &Location, what: impl AsRef<str>, help: &'static str) -> Self {
        let cause = Diagnostic::error(Place::Named(at.to_string()), printable(what.as_ref()), help);
        Self { cause: Box::new(cause), notes: Vec::new() }
    }
}

/// A note of an import about a setting that is changed or left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// Each place to which the note applies, by file and line.
    places: BTreeSet<Location>,
    content: Content,
}

/// What equal notes have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Content {
    setting: String,
    advice: String,
    needs_work: bool,
}

impl Note {
    /// Whether the operator has to decide or do something. Other notes only inform.
    #[must_use]
    pub const fn needs_work(&self) -> bool {
        self.content.needs_work
    }
}

/// Formats a note as `[info: ]PLACE: SETTING: ADVICE[ (also at PLACE, ...)]`.
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.needs_work() {
            f.write_str("info: ")?;
        }
        if let Some(first) = self.places.first() {
            write!(f, "{first}: ")?;
        }
        write!(f, "{}: {}", self.content.setting, self.content.advice)?;
        if self.places.len() > 1 {
            write!(f, " (also at {})", self.places.iter().skip(1).format(", "))?;
        }
        Ok(())
    }
}

/// The notes of an import so far, each with its places.
#[derive(Debug, Default)]
pub(super) struct Notes(BTreeMap<Content, BTreeSet<Location>>);

impl Notes {
    /// Adds a note that needs work. `setting` is quoted from the imported file; `advice` says what changes, and what to do instead.
    pub(super) fn add(&mut self, at: &Location, setting: impl AsRef<str>, advice: impl AsRef<str>) {
        self.insert(at, setting.as_ref(), advice.as_ref(), true);
    }

    /// Adds a note that needs no work: the result can be used as it is.
    pub(super) fn inform(&mut self, at: &Location, setting: impl AsRef<str>, text: impl AsRef<str>) {
        self.insert(at, setting.as_ref(), text.as_ref(), false);
    }

    fn insert(&mut self, at: &Location, setting: &str, advice: &str, needs_work: bool) {
        let content = Content { setting: printable(setting), advice: printable(advice), needs_work };
        self.0.entry(content).or_default().insert(at.clone());
    }

    /// The number of different notes.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the notes by file and line, those that need work first.
    pub(super) fn sorted(self) -> Vec<Note> {
        let mut notes: Vec<Note> =
            self.0.into_iter().map(|(content, places)| Note { places, content }).collect();
        notes.sort_by_cached_key(|note| (!note.needs_work(), note.places.first().cloned()));
        notes
    }
}

/// How a note at `here` names `other`. Within one file, that is only the line, so that equal files get equal notes.
pub(super) fn relative(other: &Location, here: &Location) -> String {
    if other.file == here.file { format!("line {}", other.line) } else { other.to_string() }
}

/// Truncates text from an imported file and replaces its control characters, which must not reach a terminal.
fn printable(text: &str) -> String {
    /// The length limit in characters. A file of the wrong format can be a single line of several megabytes.
    const MAX_LENGTH: usize = 2000;
    let (shown, rest) = text.split_at(text.char_indices().nth(MAX_LENGTH).map_or(text.len(), |(end, _)| end));
    text::readable(shown).replace(char::is_control, " ") + if rest.is_empty() { "" } else { "..." }
}
