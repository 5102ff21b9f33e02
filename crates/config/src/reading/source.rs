//! Reads the file and parses its TOML.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

use regex::{Match, Regex};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error};
use toml_parser::lexer::TokenKind;

use super::foreign;
use crate::diagnostic::Span;
use crate::files::read_limited;
use crate::report::{Fault, Problems, Report, Reported, quoted};
use crate::text::find_raw;

/// The maximum size of the file in bytes. A hundred thousand realservers take less.
pub const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The limit on value and line separators, each of which costs the TOML parser about 200 bytes. 16 MiB of realservers stay below the limit.
const MAX_SEPARATORS: usize = 4_000_000;

/// The bytes that the TOML parser allocates for a table with one key, including its tokens.
const MEMORY_PER_TABLE: usize = 1500;

/// Any file can have this many tables.
const MIN_TABLE_LIMIT: usize = 100_000;

/// A larger file can have a table for each so many bytes outside comments and indentation. No valid file is denser:
/// `monitor.headers.a.file="a"` takes 9 bytes for each table.
const BYTES_PER_TABLE: usize = 8;

/// Above this file size, only the first syntax error is reported: the parser allocates each error, and a binary file has millions.
const MAX_RECOVERABLE_BYTES: usize = 1024 * 1024;

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Report> {
    let (what, help) = match read_limited(path, MAX_BYTES) {
        Ok(bytes) => return Ok(bytes),
        Err(cause) if cause.kind() == ErrorKind::FileTooLarge => {
            ("the file is larger than 16 MiB".to_owned(), "check that this is the right file")
        }
        Err(cause) => {
            let help = match cause.kind() {
                ErrorKind::NotFound => {
                    "create it, or name another one; examples are in /usr/share/doc/lvsd/examples/"
                }
                ErrorKind::PermissionDenied => "let this user read it",
                ErrorKind::IsADirectory => "name a file, not a directory",
                _ => "name a file that can be read",
            };
            (format!("lvsd cannot read the file: {cause}"), help)
        }
    };
    let problems = Problems::default();
    problems.add_to_file(what, help);
    Err(problems.into_report(path, String::new()))
}

/// Parses TOML. Duplicate keys are reported, but the rest of the file is still checked.
pub(crate) fn document<'a>(text: &'a str, problems: &Problems) -> Result<DeTable<'a>, Reported> {
    let separators = text.bytes().filter(|byte| matches!(byte, b',' | b'=' | b'[' | b'{' | b'\n')).count();
    if separators > MAX_SEPARATORS {
        let what = format!("the file has more values and lines than the limit of {MAX_SEPARATORS}");
        return Err(problems.add_to_file(what, "move realservers into a [[pool]] or a `file`"));
    }
    check_tables(text, problems)?;

    let parsed = DeTable::parse(text);
    if let Some(span) = first_raw_byte(text, parsed.as_ref().ok().map(Spanned::get_ref)) {
        return Err(problems.add(
            span,
            "the file is not valid UTF-8",
            "save the file as UTF-8, or check that this is the right file",
        ));
    }
    match parsed {
        Ok(file) => Ok(file.into_inner()),
        Err(error) if text.len() > MAX_RECOVERABLE_BYTES => Err(report_syntax_error(text, &error, problems)),
        Err(_) => recover(text, problems),
    }
}

/// Reports all syntax errors of an invalid text. Still returns its values if the only errors are single duplicate keys.
fn recover<'a>(text: &'a str, problems: &Problems) -> Result<DeTable<'a>, Reported> {
    let (file, mut errors) = DeTable::parse_recoverable(text);
    // A key that is nested too deeply gets two errors, one of them without a place.
    if errors.iter().any(|error| error.span().is_some()) {
        errors.retain(|error| error.span().is_some());
    }
    errors.sort_by_key(start);
    // Each list that is still open at the end of the file has the same error.
    errors.dedup_by(|a, b| (a.span(), a.message()) == (b.span(), b.message()));

    // Without its header, a table repeats the keys of the table above. One message replaces the errors about those keys.
    let mut outcome = Ok(());
    for table in joined_tables(text, &errors) {
        let is_inside = |error: &mut Error| error.message() == DUPLICATE && table.contains(&start(error));
        let duplicates: Vec<_> = errors.extract_if(.., is_inside).collect();
        if let Some(span) = duplicates.iter().filter_map(Error::span).map(Span::from).min() {
            let what = "this table has a second `name`, so the header of a new table seems to be missing";
            let help = "begin each service with a line [[service]], each VIP with [[vip]], and each pool with \
                        [[pool]]";
            outcome = Err(problems.add(span, what, help));
        }
    }

    let mut line_end = 0;
    for error in &errors {
        let is_fatal = error.message() != DUPLICATE;
        if is_fatal && start(error) < line_end {
            continue;
        }
        let reported = report_syntax_error(text, error, problems);
        if is_fatal {
            outcome = Err(reported);
            // Skip the rest of the line: further errors there mostly follow from the first error.
            let rest = text.get(start(error)..).unwrap_or_default();
            line_end = start(error) + rest.find('\n').unwrap_or(rest.len()) + 1;
        }
    }
    outcome.map(|()| file.into_inner())
}

/// Refuses a file whose tables would take much more memory than those of any valid file of its size, or more than this process can get.
fn check_tables(text: &str, problems: &Problems) -> Result<(), Reported> {
    let mut tables = 0;
    let mut bytes = 0;
    let mut previous = TokenKind::Newline;
    for token in toml_parser::Source::new(text).lex() {
        match token.kind() {
            TokenKind::Whitespace | TokenKind::Comment => continue,
            TokenKind::LeftCurlyBracket | TokenKind::Dot => tables += 1,
            TokenKind::LeftSquareBracket if previous == TokenKind::Newline => tables += 1,
            _ => {}
        }
        bytes += token.span().len();
        previous = token.kind();
    }

    let limit = MIN_TABLE_LIMIT.max(bytes / BYTES_PER_TABLE);
    if tables > limit {
        let what = format!(
            "the file has {tables} tables and dots outside quotes; the limit for its size is {limit}"
        );
        return Err(
            problems.add_to_file(what, "put addresses in quotes, or check that this is the right file")
        );
    }
    // A fixed limit would refuse valid files that releases have accepted.
    let memory = tables.saturating_mul(MEMORY_PER_TABLE);
    if tables > MIN_TABLE_LIMIT && !can_allocate(memory) {
        let megabytes = memory / 1_000_000;
        let what =
            format!("the file's {tables} tables need about {megabytes} MB of memory, which lvsd cannot get");
        return Err(problems.add_to_file(what, "write realservers as strings, or move them into a `file`"));
    }
    Ok(())
}

/// Whether the kernel grants this much address space. A failed allocation in the parser would abort the process.
fn can_allocate(bytes: usize) -> bool {
    let mut trial = Vec::<u8>::new();
    let result = trial.try_reserve_exact(bytes);
    // The compiler may omit an unused allocation.
    std::hint::black_box(&trial);
    result.is_ok()
}

/// Returns the byte ranges of the `[[tables]]` that have `name` twice, up to as many as a report shows.
fn joined_tables(text: &str, errors: &[Error]) -> Vec<Range<usize>> {
    static HEADER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(?m)^[ \t]*\[\[?").expect("a valid pattern"));
    let headers: Vec<_> = HEADER.find_iter(text).collect();
    let table = |error: &Error| {
        let key = error.span().filter(|span| text.get(span.clone()) == Some("name"))?;
        let begins_line = text.get(..key.start)?.trim_end_matches([' ', '\t']).ends_with('\n');
        let next = headers.partition_point(|header| header.start() < key.start);
        let header = headers.get(next.checked_sub(1)?)?;
        if !begins_line || !header.as_str().ends_with("[[") {
            return None;
        }
        Some(header.end()..headers.get(next).map_or(text.len(), Match::start))
    };
    errors.iter().filter(|error| error.message() == DUPLICATE).filter_map(table).take(Report::SHOWN).collect()
}

/// Finds a non-UTF-8 byte outside comments, which may have any encoding. Without a parsed `file`, comments are guessed from `#`.
fn first_raw_byte(text: &str, file: Option<&DeTable<'_>>) -> Option<Span> {
    let raw_byte_in = |span: Range<usize>| {
        let found = find_raw(text.get(span.clone())?)?;
        Some(Span { start: span.start + found.start, end: span.start + found.end })
    };
    let first = raw_byte_in(0..text.len())?;
    let Some(file) = file else {
        let line = text.get(..first.start)?.rsplit('\n').next()?;
        return if line.contains('#') { None } else { Some(first) };
    };

    let mut strings: Vec<_> = file.keys().map(Spanned::span).collect();
    let mut values: Vec<_> = file.values().collect();
    while let Some(value) = values.pop() {
        match value.get_ref() {
            DeValue::Array(array) => values.extend(array.iter()),
            DeValue::Table(table) => {
                strings.extend(table.keys().map(Spanned::span));
                values.extend(table.values());
            }
            _ => strings.push(value.span()),
        }
    }
    strings.into_iter().filter_map(raw_byte_in).min()
}

/// The error message of [`toml`]'s parser for a duplicate key.
const DUPLICATE: &str = "duplicate key";

/// Returns the byte offset of a syntax error.
fn start(error: &Error) -> usize {
    error.span().map_or(0, |span| span.start)
}

fn report_syntax_error(text: &str, error: &Error, problems: &Problems) -> Reported {
    const GRAMMAR: &str = "see https://toml.io for the grammar";
    let Some(span) = error.span() else {
        return problems.add_to_file(error.message(), GRAMMAR);
    };
    if error.message() == DUPLICATE {
        let key = quoted(text.get(span.clone()).unwrap_or_default());
        let what = format!("the key {key} appears twice");
        return problems.add(span.into(), what, "remove one of them");
    }

    let (before, rest) = text.split_at_checked(span.start).unwrap_or_default();
    let line_head = before.rsplit('\n').next().unwrap_or_default();
    let line_tail = rest.lines().next().unwrap_or_default();
    let line = format!("{line_head}{line_tail}");
    if let Some(fault) = lookalike(&line).or_else(|| foreign_syntax(&line, error)) {
        return problems.add(span.into(), fault.what, fault.help);
    }

    let Some((span, word)) = bare_word(before, rest) else {
        return problems.add(span.into(), error.message(), GRAMMAR);
    };
    let help = match word.to_lowercase().as_str() {
        "true" | "yes" | "on" => "write true".to_owned(),
        "false" | "no" | "off" => "write false".to_owned(),
        _ => format!("put text in quotes, as in {}", quoted(&word)),
    };
    problems.add(span, format!("{} is not a valid value", quoted(&word)), help)
}

/// Recognises the syntax of other formats in the line of an error.
fn foreign_syntax(line: &str, error: &Error) -> Option<Fault> {
    static COMMENT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^\s*(!|//)|^([^"'#]|"([^"\\]|\\.)*"|'[^']*')*(;|\s//|\s!)"#).expect("a valid pattern")
    });
    if line.trim_start().starts_with("```") {
        Some(Fault::new("this line is a Markdown code fence", "remove it"))
    } else if line.contains('\\') && ["escape", "unicode"].iter().any(|word| error.message().contains(word)) {
        Some(Fault::new(
            "this is not a valid escape sequence; in double quotes, a backslash starts one",
            r"use single quotes, which keep backslashes: matches = '\d+'",
        ))
    } else if COMMENT.is_match(line) {
        Some(Fault::new(
            "`;`, `//` and `!` have no meaning in this file",
            "comments begin with `#`, and each key has its own line",
        ))
    } else {
        foreign::section(line)
    }
}

/// Recognises the characters that web pages and word processors put in place of ASCII. Comments and strings may contain them.
fn lookalike(line: &str) -> Option<Fault> {
    if line.contains('#') {
        return None;
    }
    let unquoted_parts = line.split(['"', '\'']).step_by(2);
    for part in unquoted_parts {
        if part.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
            return Some(Fault::new("this line has typographic quotes", "replace them with \""));
        }
        if part.contains(['\u{a0}', '\u{202f}']) {
            return Some(Fault::new("this line has a no-break space", "replace it with an ordinary space"));
        }
    }
    None
}

/// Returns the unquoted word that spans the boundary of `before` and `rest`, if the word stands where TOML expects a value.
fn bare_word(before: &str, rest: &str) -> Option<(Span, String)> {
    let is_delimiter = |c: char| c.is_whitespace() || "=,[]{}#\"'".contains(c);
    let head = before.rsplit(is_delimiter).next()?;
    let tail = rest.split(is_delimiter).next()?;
    let span = Span { start: before.len() - head.len(), end: before.len() + tail.len() };
    let is_value = before.get(..span.start)?.trim_end().ends_with(['=', ',', '[']);
    let word = [head, tail].concat();
    let is_number = word.bytes().all(|byte| byte.is_ascii_digit());
    (is_value && !is_number && word.starts_with(char::is_alphanumeric)).then_some((span, word))
}
