//! The problems of a file, each with its place, an excerpt and a remedy.

mod excerpt;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use healthcheck::Secret;
use regex::Regex;

use crate::diagnostic::{Diagnostic, Place, Span};
use crate::text::{nearest, shell_word};
use excerpt::{Position, Source};

/// Why a configuration value is invalid, and how to correct it.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) what: String,
    pub(crate) help: Cow<'static, str>,
}

impl Fault {
    pub(crate) fn new(what: impl Into<String>, help: impl Into<Cow<'static, str>>) -> Self {
        Self { what: what.into(), help: help.into() }
    }
}

/// Proof that a problem was added to [`Problems`].
///
/// `Reported` stands in for a value that could not be read. A reader that depends on the value passes `Reported` on instead of adding a
/// follow-up error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reported(());

/// Lets `?` return the error of a borrowed result.
impl From<&Self> for Reported {
    fn from(reported: &Self) -> Self {
        *reported
    }
}

/// The errors and warnings found so far in the configuration file.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    kept: RefCell<Vec<Diagnostic>>,
    dropped: Cell<usize>,
    /// The warnings in file order. The set removes duplicates from tables that are read once for each service sharing them.
    warnings: RefCell<BTreeSet<Diagnostic>>,
    first_secret: Cell<Option<Span>>,
}

impl Problems {
    /// How many problems are stored, which bounds the memory that an invalid file takes. Problems are not found in file order, so more are
    /// stored than a [`Report`] shows.
    const KEPT: usize = 10_000;

    pub(crate) fn add(
        &self,
        span: Span,
        what: impl Into<String>,
        help: impl Into<Cow<'static, str>>,
    ) -> Reported {
        self.push(Diagnostic::error(Place::Span(span, None), what, help))
    }

    pub(crate) fn add_collision(
        &self,
        span: Span,
        earlier: Span,
        what: impl Into<String>,
        help: impl Into<Cow<'static, str>>,
    ) -> Reported {
        self.push(Diagnostic::error(Place::Span(span, Some(earlier)), what, help))
    }

    pub(crate) fn add_to_file(&self, what: impl Into<String>, help: &'static str) -> Reported {
        self.push(Diagnostic::error(Place::File, what, help))
    }

    /// Records a warning about a setting that is valid but may be unintended.
    pub(crate) fn warn(&self, span: Span, what: &str, help: impl Into<Cow<'static, str>>) {
        self.warnings.borrow_mut().insert(Diagnostic::warning(Place::Span(span, None), what, help));
    }

    /// Like [`Self::warn`], for [advice](Diagnostic::is_advice).
    pub(crate) fn advise(&self, span: Span, what: &str, help: impl Into<Cow<'static, str>>) {
        self.warnings
            .borrow_mut()
            .insert(Diagnostic::warning(Place::Span(span, None), what, help).into_advice());
    }

    /// Records a warning about the content of another file, once for all settings that name the file.
    pub(crate) fn warn_of_file(&self, path: &Path, what: &str, help: impl Into<Cow<'static, str>>) {
        let place = Place::Named(path.display().to_string());
        self.warnings.borrow_mut().insert(Diagnostic::warning(place, what, help));
    }

    /// Records that a secret is written inline at `span`.
    pub(crate) fn note_secret(&self, span: Span) {
        if self.first_secret.get().is_none_or(|first| span < first) {
            self.first_secret.set(Some(span));
        }
    }

    /// Returns the number of the first line with an inline secret. `text` is the content of the file.
    pub(crate) fn first_secret(&self, text: &str) -> Option<usize> {
        self.first_secret.get().map(|span| Source::new(text).position(span.start).line)
    }

    /// Returns the warnings, with line numbers instead of spans. `text` is the content of the file.
    pub(crate) fn into_warnings(self, text: &str) -> Vec<Diagnostic> {
        let source = Source::new(text);
        let line = |span: Span| Place::Line(source.position(span.start).line);
        let warnings = self.warnings.into_inner().into_iter();
        warnings
            .map(|warning| Diagnostic { place: warning.span().map_or(warning.place, line), ..warning })
            .collect()
    }

    fn push(&self, error: Diagnostic) -> Reported {
        let mut kept = self.kept.borrow_mut();
        if kept.len() < Self::KEPT {
            kept.push(error);
        } else {
            self.dropped.set(self.dropped.get().saturating_add(1));
        }
        Reported(())
    }

    /// Suggests the candidate that `word` is probably a misspelling of.
    pub(crate) fn nearest<'c>(
        &self,
        word: &str,
        candidates: impl IntoIterator<Item = &'c str>,
    ) -> Option<&'c str> {
        // Searching for a suggestion is slow, so stop once there are as many problems as a report shows.
        if self.kept.borrow().len() >= Report::SHOWN {
            return None;
        }
        nearest(word, candidates, (word.len() / 3).clamp(1, 3))
    }

    /// Returns the help for an unknown word: the nearest candidate, or else `help`.
    pub(crate) fn help_for_unknown<'c>(
        &self,
        word: &str,
        candidates: impl IntoIterator<Item = &'c str>,
        help: impl Into<Cow<'static, str>>,
    ) -> Cow<'static, str> {
        self.nearest(word, candidates).map_or_else(|| help.into(), |nearest| did_you_mean(nearest).into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.kept.borrow().is_empty()
    }

    pub(crate) fn into_report(self, path: &Path, text: String) -> Report {
        let mut problems = self.kept.into_inner();
        // Remove duplicates: each service that uses a pool reports the pool's problems again.
        problems.sort_by(|a, b| (a.span(), &a.message).cmp(&(b.span(), &b.message)));
        problems.dedup();
        let count = problems.len() + self.dropped.get();
        Report { path: path.to_owned(), text: Secret::new(text), count, problems }
    }
}

/// The problems of an invalid file, in file order.
///
/// An invalid line can contain a password. `Display`, `Debug` and [`Report::headline`] therefore quote nothing from the file.
#[derive(Clone)]
pub struct Report {
    path: PathBuf,
    text: Secret,
    problems: Vec<Diagnostic>,
    count: usize,
}

impl Report {
    /// How many problems a report shows. Further problems are only counted.
    pub(crate) const SHOWN: usize = 100;

    /// Names another file as the place of the problems, for a text that was read as if it were the daemon's file.
    #[must_use]
    pub fn in_file(self, path: PathBuf) -> Self {
        Self { path, ..self }
    }

    /// Returns the number of problems; at least one.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the line number and the message, including help, of each problem. Line 0 stands for the whole file.
    #[must_use]
    pub fn by_line(&self) -> Vec<(usize, String)> {
        let source = Source::new(self.text.expose());
        let line = |problem: &Diagnostic| problem.span().map_or(0, |span| source.position(span.start).line);
        self.problems
            .iter()
            .map(|problem| (line(problem), format!("{}; {}", problem.message, problem.help)))
            .collect()
    }

    /// Formats the report with excerpts of the file, which only the caller of `lvsd check`, `plan` or `reload` may see.
    #[must_use]
    pub fn with_excerpts(&self, colour: bool) -> impl fmt::Display {
        Rendered { report: self, style: if colour { &COLOURED } else { &PLAIN }, has_excerpts: true }
    }

    /// Returns the first problem as one line, `FILE:LINE:COLUMN: WHAT`, for logs and the status.
    #[must_use]
    pub fn headline(&self) -> String {
        let source = Source::new(self.text.expose());
        let more = match self.count {
            0 | 1 => String::new(),
            count => format!(" (and {} more)", count - 1),
        };
        match self.problems.first() {
            Some(problem) => {
                format!(
                    "{}: {}{more}",
                    self.place(&source, problem.span()),
                    without_quotations(&problem.message)
                )
            }
            None => self.path.display().to_string(),
        }
    }

    fn place(&self, source: &Source<'_>, span: Option<Span>) -> String {
        let path = self.path.display();
        match span.map(|span| source.position(span.start)) {
            Some(Position { line, column }) => format!("{path}:{line}:{column}"),
            None => path.to_string(),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Rendered { report: self, style: &PLAIN, has_excerpts: false })?;
        write!(f, "; `lvsd check {}` shows more", shell_word(&self.path.to_string_lossy()))
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Report {}

/// The terminal escape sequences that colour an error report.
struct Style {
    place: &'static str,
    caret: &'static str,
    help: &'static str,
    end: &'static str,
}

const PLAIN: Style = Style { place: "", caret: "", help: "", end: "" };

const COLOURED: Style = Style { place: "\x1b[1m", caret: "\x1b[1;31m", help: "\x1b[32m", end: "\x1b[0m" };

struct Rendered<'a> {
    report: &'a Report,
    style: &'static Style,
    has_excerpts: bool,
}

impl Rendered<'_> {
    fn problem(&self, f: &mut fmt::Formatter<'_>, source: &Source<'_>, problem: &Diagnostic) -> fmt::Result {
        let Style { place, caret, help, end } = self.style;
        let at = self.report.place(source, problem.span());
        let what = if self.has_excerpts {
            Cow::from(&problem.message)
        } else {
            without_quotations(&problem.message)
        };
        writeln!(f, "{place}{at}:{end} {what}")?;
        if let Some(span) = problem.span()
            && self.has_excerpts
        {
            let excerpt = source.excerpt(span.start..span.end);
            writeln!(f, "    {}", excerpt.line)?;
            writeln!(f, "    {}{caret}{}{end}", excerpt.indent, excerpt.carets)?;
        }
        if let Place::Span(_, Some(earlier)) = problem.place {
            writeln!(f, "    the other one is at {}", self.report.place(source, Some(earlier)))?;
        }
        // Borrowed help texts are constants and safe to log. Formatted help texts can contain a value from the file.
        if self.has_excerpts || matches!(problem.help, Cow::Borrowed(_)) {
            writeln!(f, "    {help}help:{end} {}", problem.help)?;
        }
        writeln!(f)
    }
}

impl fmt::Display for Rendered<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { path, text, problems, count } = self.report;
        let source = Source::new(text.expose());
        for problem in problems.iter().take(Report::SHOWN) {
            self.problem(f, &source, problem)?;
        }
        let path = path.display();
        let plural = if *count == 1 { "" } else { "s" };
        write!(f, "{path}: {count} problem{plural}")?;
        match count.saturating_sub(Report::SHOWN) {
            0 => Ok(()),
            more => write!(f, ", of which the last {more} are not shown"),
        }
    }
}

/// Quotes a word of the file for a message. Escapes control characters and cuts long words.
pub(crate) fn quoted(word: &str) -> String {
    const MAX_CHARS: usize = 60;
    match word.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{:?}...", word.get(..end).unwrap_or_default()),
        None => format!("{word:?}"),
    }
}

/// Redacts every [`quoted`] string in a message.
fn without_quotations(message: &str) -> Cow<'_, str> {
    static QUOTATION: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*""#).expect("a valid pattern"));
    QUOTATION.replace_all(message, "\"...\"")
}

/// Formats words as `` `a`, `b` and `c` ``.
pub(crate) fn listed(words: &[&str]) -> String {
    let words: Vec<String> = words.iter().map(|word| format!("`{word}`")).collect();
    match words.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => String::new(),
    }
}

pub(crate) fn did_you_mean(word: &str) -> String {
    format!("did you mean {}?", quoted(word))
}
