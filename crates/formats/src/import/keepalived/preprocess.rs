//! Included files, conditions, definitions and sequences of `keepalived.conf`.

use std::collections::HashMap;

use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern, glob_with};

use crate::import::source::{Error, Location, Notes, Source};
use crate::import::words::{self, Syntax, is_identifier, is_name_character};

/// How deeply files can include each other, and definitions can contain each other.
const MAX_DEPTH: usize = 20;

/// The maximum number of lines processed, counting each intermediate step of an expansion.
const MAX_LINES: usize = 1_000_000;
/// The maximum number of bytes processed, counting each intermediate step of an expansion and each inclusion of a file.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// The directives that include files. They differ only in which errors they report.
const INCLUDES: [&str; 6] = ["include", "includea", "includeb", "includem", "includer", "includew"];

/// The lines of `keepalived.conf` after preprocessing.
pub(super) struct Preprocessed {
    pub(super) lines: Vec<(Location, String)>,
    /// Whether the preprocessed file depends on keepalived's `--config-id`.
    pub(super) depends_on_id: bool,
    /// The identifiers in `@` conditions, in lower case, each with the location of its first use.
    pub(super) conditions: HashMap<String, Location>,
}

/// Reads a file as keepalived does if it runs with this identifier (`--config-id`).
pub(super) fn preprocess(source: &Source, id: &str, notes: &mut Notes) -> Result<Preprocessed, Error> {
    let result = Preprocessed { lines: Vec::new(), depends_on_id: false, conditions: HashMap::new() };
    let mut preprocessor = Preprocessor {
        id,
        definitions: HashMap::new(),
        result,
        directory: PathBuf::new(),
        includes: 0,
        count: 0,
        bytes: 0,
        notes,
    };
    preprocessor.file(source)?;
    Ok(preprocessor.result)
}

struct Preprocessor<'a> {
    id: &'a str,
    /// The lines of each `$NAME=VALUE` definition, by name.
    definitions: HashMap<String, Vec<String>>,
    result: Preprocessed,
    /// The directory of the current file, where relative includes start.
    directory: PathBuf,
    /// The current nesting depth of included files.
    includes: usize,
    /// The lines processed so far, limited by [`MAX_LINES`].
    count: usize,
    /// The bytes processed so far, limited by [`MAX_BYTES`].
    bytes: usize,
    notes: &'a mut Notes,
}

impl Preprocessor<'_> {
    fn file(&mut self, source: &Source) -> Result<(), Error> {
        let directory = source.path().parent().map_or_default(Path::to_owned);
        let outer_directory = std::mem::replace(&mut self.directory, directory);
        self.includes += 1;

        let lines = source.lines().filter_map(|(at, line)| {
            let line = words::without_comment(line, &['#', '!'], Syntax::Plain).trim();
            (!line.is_empty()).then_some((at, line))
        });
        for (at, parts) in words::continued(lines) {
            let line = parts.first().copied().unwrap_or_default();
            if parts.len() > 1
                && let Some((name, first)) = definition(line)
            {
                let first = Some(first).filter(|first| !first.is_empty());
                let rest = parts.iter().skip(1).copied();
                let value = first.into_iter().chain(rest).map(str::to_owned).collect();
                self.definitions.insert(name.to_owned(), value);
            } else {
                self.line(&at, &parts.join(" "), 0)?;
            }
        }

        self.directory = outer_directory;
        self.includes -= 1;
        Ok(())
    }

    fn include(&mut self, at: &Location, pattern: &str) -> Result<(), Error> {
        if self.includes > MAX_DEPTH {
            return Err(Error::new(at, "the files include each other without end", "take this line out"));
        }
        let files = matching_files(&self.directory, pattern.trim_matches(['"', '\'']));
        if files.is_empty() {
            let advice =
                "left out: there is no such file here; copy it to this machine, or import on the director";
            self.notes.add(at, format!("include {pattern}"), advice);
        }
        for file in files {
            let source = Source::read(&file)?;
            self.count_bytes(at, source.text.len())?;
            self.file(&source)?;
        }
        Ok(())
    }

    fn count_bytes(&mut self, at: &Location, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > MAX_BYTES {
            let help = "use fewer or shorter definitions, sequences and included files";
            return Err(Error::new(at, "the file expands to more than the limit of 64 MiB", help));
        }
        Ok(())
    }

    /// Expands a line recursively, and appends the resulting lines to the output.
    fn line(&mut self, at: &Location, line: &str, depth: usize) -> Result<(), Error> {
        self.count_bytes(at, line.len())?;
        let line = line.trim();
        let endless = |what: &str| Error::new(at, what, "shorten it");
        self.count += 1;
        if self.count > MAX_LINES {
            return Err(endless("the file becomes longer than a million lines"));
        }
        if depth > MAX_DEPTH * 10 {
            return Err(endless("this definition contains itself"));
        }

        self.result.depends_on_id |= line.starts_with('@') || line.contains("_INSTANCE");
        if let Some(condition) = line.strip_prefix('@') {
            let (id, rest) = condition.split_once(char::is_whitespace).unwrap_or((condition, ""));
            let is_wanted = match id.strip_prefix('^') {
                Some(other) => !other.eq_ignore_ascii_case(self.id),
                None => id.eq_ignore_ascii_case(self.id),
            };
            self.result
                .conditions
                .entry(id.trim_start_matches('^').to_lowercase())
                .or_insert_with(|| at.clone());
            return if is_wanted { self.line(at, rest, depth + 1) } else { Ok(()) };
        }
        if let Some((name, value)) = definition(line) {
            self.definitions.insert(name.to_owned(), vec![value.to_owned()]);
            return Ok(());
        }
        if line.starts_with("~SEQ") || line.starts_with("~LST") {
            return self.sequence(at, line, depth);
        }
        if let Some(lines) = self.replace_first(line) {
            return lines.iter().try_for_each(|line| self.line(at, line, depth + 1));
        }
        if let Some(pattern) =
            INCLUDES.iter().find_map(|name| line.strip_prefix(name)?.strip_prefix(char::is_whitespace))
        {
            return self.include(at, pattern.trim());
        }
        self.result.lines.push((at.clone(), line.to_owned()));
        Ok(())
    }

    /// Replaces the first parameter of a line that is defined: `$NAME` before white space, or `${NAME}`.
    fn replace_first(&self, line: &str) -> Option<Vec<String>> {
        line.match_indices('$').find_map(|(start, _)| {
            let before = line.get(..start)?;
            let after = line.get(start + 1..)?;
            let (name, rest) = if let Some(braced) = after.strip_prefix('{') {
                // Stop at the next `$`, which no name contains, so that scanning a line stays linear.
                let (name, rest) = braced.split_at(braced.find(['}', '$'])?);
                (name, rest.strip_prefix('}')?)
            } else {
                let end = after.find(|character: char| !is_name_character(character)).unwrap_or(after.len());
                let (name, rest) = after.split_at(end);
                if !rest.is_empty() && !rest.starts_with(char::is_whitespace) {
                    return None;
                }
                (name, rest)
            };

            match name.split_whitespace().next()? {
                "_INSTANCE" => return Some(vec![format!("{before}{}{rest}", self.id)]),
                "_PWD" => return Some(vec![format!("{before}{}{rest}", self.directory.display())]),
                "_RANDOM" => return Some(vec![format!("{before}0{rest}")]),
                "_HASH" => return Some(vec![format!("{before}#{rest}")]),
                "_BANG" => return Some(vec![format!("{before}!{rest}")]),
                _ => {}
            }
            let mut lines = self.definitions.get(name)?.clone();
            if let Some(first) = lines.first_mut() {
                first.insert_str(0, before);
            }
            if let Some(last) = lines.last_mut() {
                last.push_str(rest);
            }
            Some(lines)
        })
    }

    /// Repeats the rest of a line for each value: `~SEQ(NAME, START, STEP, END)` or `~LST(NAME, VALUE, ...)`.
    fn sequence(&mut self, at: &Location, line: &str, depth: usize) -> Result<(), Error> {
        let invalid = || {
            let help = "write ~SEQ(NAME, START, END) or ~LST(NAME, VALUE, VALUE) before what is repeated";
            Error::new(at, format!("{line:?} is not a sequence"), help)
        };
        let (kind, rest) = line.split_once('(').ok_or_else(invalid)?;
        let (arguments, rest) = rest.split_once(')').ok_or_else(invalid)?;
        let values: Box<dyn Iterator<Item = Assignments<'_>>> = match kind {
            "~LST" => Box::new(list(arguments).ok_or_else(invalid)?),
            "~SEQ" | "~SEQx" => {
                let (name, numbers) = numbers(arguments).ok_or_else(invalid)?;
                let text = move |number: i64| {
                    if kind == "~SEQx" { format!("{number:x}") } else { number.to_string() }
                };
                Box::new(numbers.map(move |number| vec![(name, text(number))]))
            }
            _ => return Err(invalid()),
        };
        for assignments in values {
            for (name, value) in assignments {
                self.count_bytes(at, name.len())?;
                self.definitions.insert(name.to_owned(), vec![value]);
            }
            self.line(at, rest, depth + 1)?;
        }
        Ok(())
    }
}

/// Splits a keepalived parameter definition, `$NAME=VALUE`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    is_identifier(name).then(|| (name, value.trim()))
}

/// Parses the arguments of `~SEQ`, `NAME, [START,] [STEP,] END`, into the name and the sequence of numbers.
fn numbers(arguments: &str) -> Option<(&str, Box<dyn Iterator<Item = i64>>)> {
    let mut words = arguments.split(',').map(str::trim);
    let name = words.next()?;
    let number = |word: &str| match word.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16).ok(),
        None => word.parse::<i64>().ok(),
    };
    let numbers = words.map(number).collect::<Option<Vec<_>>>()?;
    let (start, step, end) = match *numbers {
        [end] => (end.signum(), end.signum(), end),
        [start, end] => (start, end.saturating_sub(start).signum(), end),
        [start, step, end] => (start, step, end),
        _ => return None,
    };

    let moves_towards_end = if end > start { step > 0 } else { step < 0 };
    if start != end && !moves_towards_end {
        return None;
    }
    let is_inside = move |number: &i64| if step < 0 { *number >= end } else { *number <= end };
    let next = move |number: &i64| if step == 0 { None } else { number.checked_add(step) };
    Some((name, Box::new(std::iter::successors(Some(start), next).take_while(is_inside))))
}

type Assignments<'a> = Vec<(&'a str, String)>;

/// Parses the arguments of `~LST`: `NAME, VALUE, ...` or `{NAME, NAME}, {VALUE, VALUE}, ...`.
fn list(arguments: &str) -> Option<impl Iterator<Item = Assignments<'_>>> {
    let groups: Vec<Vec<&str>> = if arguments.trim_start().starts_with('{') {
        let groups = arguments.split('{').skip(1);
        groups
            .map(|group| Some(group.split_once('}')?.0.split(',').map(str::trim).collect()))
            .collect::<Option<_>>()?
    } else {
        arguments.split(',').map(|value| vec![value.trim()]).collect()
    };
    let mut groups = groups.into_iter();
    let names = groups.next()?;
    Some(groups.map(move |values| names.iter().copied().zip(values.into_iter().map(str::to_owned)).collect()))
}

/// Finds files as glob(3) does, with one list in braces. A relative pattern begins in `directory`.
fn matching_files(directory: &Path, pattern: &str) -> Vec<PathBuf> {
    let patterns = if let Some((before, rest)) = pattern.split_once('{')
        && let Some((list, after)) = rest.split_once('}')
    {
        list.split(',').map(|part| [before, part, after].concat()).collect()
    } else {
        vec![pattern.to_owned()]
    };

    let directory = PathBuf::from(Pattern::escape(&directory.to_string_lossy()));
    let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
    let mut files = Vec::new();
    for pattern in patterns {
        // `**` is recursive in the `glob` crate but not in glob(3), so reduce it to `*`.
        let full_pattern = directory.join(pattern.replace("**", "*"));
        if let Ok(paths) = glob_with(&full_pattern.to_string_lossy(), options) {
            files.extend(paths.flatten().filter(|path| path.is_file()));
        }
    }
    files
}
