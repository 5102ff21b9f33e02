//! Edits TOML token by token, so that all other bytes stay. `toml_edit` would change line ends, and gather scattered dotted keys.

use std::borrow::Cow;
use std::ops::Range;

use toml_parser::lexer::TokenKind::{
    self, Comma, Comment, Eof, LeftCurlyBracket, LeftSquareBracket, Newline, RightCurlyBracket, Whitespace,
};

use crate::reading::section::Value;

const INDENT: &str = "  ";

struct Token<'a> {
    kind: TokenKind,
    /// The byte offset in the original text.
    start: usize,
    text: Cow<'a, str>,
}

/// The tokens of a valid document. Their indices never change: a removed token becomes empty white space, and new text joins a token.
pub(super) struct Tokens<'a> {
    list: Vec<Token<'a>>,
    newline: &'static str,
}

/// The line end that most lines of a text have.
pub(super) fn usual_newline(text: &str) -> &'static str {
    if text.matches("\r\n").count() * 2 > text.matches('\n').count() { "\r\n" } else { "\n" }
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let list = toml_parser::Source::new(text).lex().map(|token| {
            let span = token.span();
            let text = text.get(span.start()..span.end()).unwrap_or_default();
            Token { kind: token.kind(), start: span.start(), text: text.into() }
        });
        Self { list: list.collect(), newline: usual_newline(text) }
    }

    pub(super) fn into_text(self) -> String {
        self.list.into_iter().map(|token| token.text).collect()
    }

    /// Whether a table has a `[header]`, in contrast to braces or dotted keys.
    pub(super) fn has_header(&self, table: &Value<'_>) -> bool {
        self.kind(self.first(table)) == LeftSquareBracket
    }

    /// Replaces a string or an integer, each of which is one token.
    pub(super) fn replace(&mut self, value: &Value<'_>, text: &str) {
        let index = self.first(value);
        if let Some(token) = self.list.get_mut(index) {
            token.text = text.to_owned().into();
        }
    }

    /// Keeps at most `count` elements of an array, and appends the `new` elements in the line of the last kept element.
    pub(super) fn replace_tail(&mut self, array: &Value<'_>, count: usize, new: &[String]) {
        let Some(elements) = array.get_ref().as_array() else { return };
        let last_kept = elements.iter().take(count).next_back();
        let end = last_kept.map_or_else(|| self.first(array), |element| self.last(element));
        if let Some(last) = elements.last() {
            self.clear(end + 1..self.last(last) + 1);
        }
        if last_kept.is_some() && !new.is_empty() {
            self.append(end, ", ");
        }
        self.append(end, &new.join(", "));
    }

    /// Adds `key = value` at the end of a table that is not empty.
    pub(super) fn add_pair(&mut self, table: &Value<'_>, pair: &str) {
        let last = self.last_within(table);
        if self.has_header(table) {
            let first_value = values(table).map(|value| self.first(value)).min().unwrap_or(last);
            let line = format!("{}{}{pair}", self.newline, self.indentation(first_value));
            self.append(self.line_end(last) - 1, &line);
        } else {
            self.append(last, &format!(", {pair}"));
        }
    }

    /// Adds a line below the line in which a value ends.
    pub(super) fn add_line_below(&mut self, value: &Value<'_>, line: &str) {
        let line = format!("{}{}{line}", self.newline, self.indentation(self.first(value)));
        self.append(self.line_end(self.last(value)) - 1, &line);
    }

    /// Whether exactly this comment follows a value in its line.
    pub(super) fn has_comment(&self, value: &Value<'_>, comment: &str) -> bool {
        let next = self.skip(self.last(value) + 1, &[Whitespace]);
        self.list.get(next).is_some_and(|token| token.text.trim_end() == comment)
    }

    /// Removes a value with its key.
    pub(super) fn remove_pair(&mut self, value: &Value<'_>) {
        let start = self.start_after(self.first(value), &[Newline, Comma, LeftCurlyBracket]);
        let key = self.skip(start, &[Whitespace]);
        self.remove(key..self.last(value) + 1);
    }

    /// Removes what is left of a table without its pairs: the header, or the key and the braces.
    pub(super) fn remove_empty_table(&mut self, table: &Value<'_>) {
        let first = self.first(table);
        match self.kind(first) {
            LeftSquareBracket => self.remove(first..self.line_end(first)),
            LeftCurlyBracket => self.remove_pair(table),
            _ => {}
        }
    }

    /// Removes a table from its array, with the comments in its lines and directly above it.
    pub(super) fn remove_element(&mut self, table: &Value<'_>) {
        let mut first = self.first(table);
        let last = if self.has_header(table) { self.last_within(table) } else { self.last(table) };
        let is_last_in_line = self.skip(last + 1, &[Whitespace, Comma, Comment]) == self.line_end(last);
        if is_last_in_line && self.begins_line(first) {
            while let Some(comment) = self.comment_line_above(first) {
                first = comment;
            }
        }
        self.remove(first..last + 1);
    }

    /// The comment in the line above a token, if that line has nothing else.
    fn comment_line_above(&self, index: usize) -> Option<usize> {
        let newline = self.line_start(index).checked_sub(1)?;
        let token = newline.checked_sub(1)?;
        if self.kind(token) == Comment && self.begins_line(token) { Some(token) } else { None }
    }

    /// The token behind which [`Self::add_lines`] continues after a table with a header.
    pub(super) fn end_of_table(&self, table: &Value<'_>) -> usize {
        self.line_end(self.last_within(table))
    }

    /// Adds a blank line and `lines`, which are separated by LF.
    pub(super) fn add_lines(&mut self, end_of_table: usize, lines: &str) {
        self.append(end_of_table, &format!("\n{lines}\n").replace('\n', self.newline));
    }

    /// Appends to an array in brackets, and gives each of its `staying` and `new` elements a line and a comma.
    pub(super) fn extend_array(&mut self, array: &Value<'_>, staying: &[&Value<'_>], new: &[String]) {
        let mut indent = INDENT.to_owned();
        for element in staying {
            let first = self.first(element);
            if self.begins_line(first) {
                indent = self.indentation(first);
            } else {
                self.break_line(first, &indent);
            }
            let last = self.last(element);
            if self.kind(self.next_significant(last + 1)) != Comma {
                self.append(last, ",");
            }
        }

        let bracket = self.last(array);
        let end = if self.begins_line(bracket) {
            self.line_start(bracket) - 1
        } else {
            self.break_line(bracket, "");
            bracket - 1
        };
        for element in new {
            self.append(end, &format!("{indent}{element},{}", self.newline));
        }
    }

    /// Removes tokens with their comma, and their line if nothing but a comment remains of it.
    fn remove(&mut self, range: Range<usize>) {
        self.clear(range.clone());

        let next = self.next_significant(range.end);
        let previous = self.skip_back(range.start, &[Whitespace]).saturating_sub(1);
        if self.kind(next) == Comma {
            self.clear(next..self.skip(next + 1, &[Whitespace]));
        } else if self.kind(next) == RightCurlyBracket && self.kind(previous) == Comma {
            self.clear(previous..range.start);
        }

        let start = self.skip_back(range.start, &[Whitespace]);
        let end = self.skip(range.end, &[Whitespace, Comment]);
        if self.begins_line(start) && matches!(self.kind(end), Newline | Eof) {
            self.clear(start..end + 1);
        }
    }

    fn break_line(&mut self, before: usize, indent: &str) {
        self.clear(self.skip_back(before, &[Whitespace])..before);
        self.append(before - 1, &format!("{}{indent}", self.newline));
    }

    fn clear(&mut self, range: Range<usize>) {
        for token in self.list.get_mut(range).into_iter().flatten().filter(|token| token.kind != Eof) {
            token.kind = Whitespace;
            token.text = "".into();
        }
    }

    fn append(&mut self, index: usize, text: &str) {
        if let Some(token) = self.list.get_mut(index) {
            token.text.to_mut().push_str(text);
        }
    }

    fn kind(&self, index: usize) -> TokenKind {
        self.list.get(index).map_or(Eof, |token| token.kind)
    }

    fn first(&self, value: &Value<'_>) -> usize {
        self.list.partition_point(|token| token.start < value.span().start)
    }

    fn last(&self, value: &Value<'_>) -> usize {
        self.list.partition_point(|token| token.start < value.span().end).saturating_sub(1)
    }

    /// The last token of a table's last value.
    fn last_within(&self, table: &Value<'_>) -> usize {
        values(table).map(|value| self.last(value)).max().unwrap_or_else(|| self.last(table))
    }

    fn skip(&self, from: usize, kinds: &[TokenKind]) -> usize {
        from + (from..self.list.len()).take_while(|&index| kinds.contains(&self.kind(index))).count()
    }

    fn skip_back(&self, from: usize, kinds: &[TokenKind]) -> usize {
        from - (0..from).rev().take_while(|&index| kinds.contains(&self.kind(index))).count()
    }

    fn next_significant(&self, from: usize) -> usize {
        self.skip(from, &[Whitespace, Comment, Newline])
    }

    /// The token after the nearest of `separators` that precedes `from`.
    fn start_after(&self, from: usize, separators: &[TokenKind]) -> usize {
        (0..from).rfind(|&index| separators.contains(&self.kind(index))).map_or(0, |index| index + 1)
    }

    fn line_start(&self, from: usize) -> usize {
        self.start_after(from, &[Newline])
    }

    fn line_end(&self, from: usize) -> usize {
        (from..self.list.len()).find(|&index| matches!(self.kind(index), Newline | Eof)).unwrap_or(from)
    }

    fn begins_line(&self, index: usize) -> bool {
        let previous = self.skip_back(index, &[Whitespace]).checked_sub(1);
        previous.is_none_or(|previous| self.kind(previous) == Newline)
    }

    fn indentation(&self, index: usize) -> String {
        let line = self.list.iter().skip(self.line_start(index));
        line.take_while(|token| token.kind == Whitespace).map(|token| &*token.text).collect()
    }
}

fn values<'t, 'a>(table: &'t Value<'a>) -> impl Iterator<Item = &'t Value<'a>> {
    table.get_ref().as_table().into_iter().flatten().map(|(_, value)| value)
}
