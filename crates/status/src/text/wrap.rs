//! Breaks lines between words.

use std::iter;

use unicode_width::UnicodeWidthStr;

/// The further indentation of the continuation of an indented line, such as an item of a list.
const HANGING: usize = 2;

/// Splits a line, which can have colour codes, into lines of at most `width` columns. A longer word or command gets a line of its own.
#[must_use]
pub fn wrap(line: &str, width: usize) -> Vec<String> {
    if visible_width(line) <= width {
        return vec![line.to_owned()];
    }
    let text = line.trim_start_matches(' ');
    let first_indent = line.len() - text.len();
    let next_indent = if first_indent > 0 { first_indent + HANGING } else { 0 };

    let indents = iter::once(first_indent).chain(iter::repeat(next_indent));
    let lines = fill(words(text), width.saturating_sub(first_indent), width.saturating_sub(next_indent));
    iter::zip(indents, lines).map(|(indent, line)| " ".repeat(indent) + &line).collect()
}

/// Joins words into lines. The first line has `first_room` columns, and the others `next_room`.
pub(super) fn fill<'a>(
    words: impl Iterator<Item = &'a str>,
    first_room: usize,
    next_room: usize,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut current = String::new();
    let mut column = 0;
    let mut room = first_room;
    for word in words {
        let size = visible_width(word);
        if column > 0 && size > 0 && column + 1 + size > room {
            lines.push(current.trim_end().to_owned());
            current.clear();
            column = 0;
            room = next_room;
        } else if column > 0 {
            current.push(' ');
            column += 1;
        }
        current.push_str(word);
        column += size;
    }
    lines.push(current.trim_end().to_owned());
    lines
}

/// A command in backticks counts as one word, so that it can be copied. A backtick without a partner begins no command.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut paired_backticks = text.matches('`').count() / 2 * 2;
    text.split(move |character: char| {
        if character == '`' {
            paired_backticks = paired_backticks.saturating_sub(1);
        }
        character == ' ' && paired_backticks.is_multiple_of(2)
    })
}

/// The width of a line without its colour codes.
pub(super) fn visible_width(line: &str) -> usize {
    let mut parts = line.split('\x1b');
    let before_codes = parts.next().unwrap_or_default();
    let after_codes = parts.filter_map(|part| part.split_once('m')).map(|(_code, text)| text.width());
    before_codes.width() + after_codes.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words() {
        // (line, its parts at a width of 12)
        let table = [
            ("  it  fits  ", "  it  fits  "),
            ("one two three four", "one two|three four"),
            ("  one two three", "  one two|    three"),
            ("twelve-chars  and", "twelve-chars|and"),
            ("run `lvsd node standby` now", "run|`lvsd node standby`|now"),
            ("a `stray backtick stays text", "a `stray|backtick|stays text"),
            ("\x1b[1;31mone two six\x1b[0m four", "\x1b[1;31mone two six\x1b[0m|four"),
            (
                "\u{5bbd}\u{5bbd}\u{5bbd} \u{5bbd}\u{5bbd}\u{5bbd}",
                "\u{5bbd}\u{5bbd}\u{5bbd}|\u{5bbd}\u{5bbd}\u{5bbd}",
            ),
        ];
        for (line, expected) in table {
            assert_eq!(wrap(line, 12).join("|"), expected);
        }
    }
}
