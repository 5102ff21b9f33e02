//! Errors and warnings about files: `lvsd.toml`, the cluster document, and the files that `lvsd import` reads.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// An error or warning about a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    pub severity: Severity,
    pub place: Place,
    /// What is wrong. Errors in `lvsd.toml` put text from the file in double quotes, so that logs can redact it, unless the text is a
    /// valid name, address or number.
    pub message: String,
    /// How to correct the file; empty if there is no advice beyond the message.
    pub help: Cow<'static, str>,
    /// The name of the lint, such as `even-voters`, for the diagnostics of `lvsd cib`.
    pub code: Option<&'static str>,
    /// Whether a warning only points out a risk of a setting that works as written. `lvsd import` notes all other warnings.
    pub is_advice: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Severity {
    /// lvsd refuses the file.
    Error,
    /// lvsd accepts the file, but its effect may be unintended.
    Warning,
}

/// The part of a file that a diagnostic refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// The diagnostic refers to the whole file.
    File,
    /// An item of `lvsd.toml` and, in a conflict, the earlier item. Only a [`Report`](crate::Report) has the text to show them.
    Span(Span, Option<Span>),
    /// A line of `lvsd.toml`, counted from 1.
    Line(usize),
    /// A configuration object, a key or another file that the diagnostic names, such as `service http`.
    Named(String),
    /// A setting of an imported file, as it is written there.
    Setting(Location, String),
}

/// A range of bytes in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub(crate) start: usize,
    pub(crate) end: usize,
}

/// A line of an imported file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub file: Arc<str>,
    /// The line number, counted from 1; 0 stands for the whole file.
    pub line: usize,
}

impl Diagnostic {
    pub fn error(place: Place, message: impl Into<String>, help: impl Into<Cow<'static, str>>) -> Self {
        Self {
            severity: Severity::Error,
            place,
            message: message.into(),
            help: help.into(),
            code: None,
            is_advice: false,
        }
    }

    pub fn warning(place: Place, message: impl Into<String>, help: impl Into<Cow<'static, str>>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(place, message, help) }
    }

    pub(crate) fn into_advice(self) -> Self {
        Self { is_advice: true, ..self }
    }

    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    pub(crate) fn span(&self) -> Option<Span> {
        if let Place::Span(span, _) = self.place { Some(span) } else { None }
    }
}

/// Formats a warning as `PLACE: MESSAGE; HELP`, and a lint with `SEVERITY[CODE]` before that. Other errors have their help on a second line.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { severity, place, message, help, code, .. } = self;
        if let Some(code) = code {
            write!(f, "{severity}[{code}] ")?;
        }
        match place {
            Place::File | Place::Span(..) => {}
            Place::Line(line) => write!(f, "line {line}: ")?,
            Place::Named(name) => write!(f, "{name}: ")?,
            Place::Setting(at, setting) => write!(f, "{at}: {setting}: ")?,
        }
        let separator = if self.is_error() && code.is_none() { "\n    help: " } else { "; " };
        if help.is_empty() { f.write_str(message) } else { write!(f, "{message}{separator}{help}") }
    }
}

impl From<Range<usize>> for Span {
    fn from(range: Range<usize>) -> Self {
        Self { start: range.start, end: range.end }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}
