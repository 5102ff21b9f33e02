//! The line of the file with a problem, cut to the width of a terminal, with carets below.

use std::ops::Range;

use unicode_width::UnicodeWidthChar;

/// The maximum width, in columns, of a configuration line quoted in an error report. With its indentation and two ellipses, it fills 80.
const WIDTH: usize = 74;
/// How many columns of an overlong line are shown before and after the first caret.
const BEFORE: usize = 30;
const AFTER: usize = WIDTH - BEFORE;

/// The text of a file and the offsets of its lines.
pub(super) struct Source<'a> {
    text: &'a str,
    lines: Vec<usize>,
}

/// Both numbers start at 1, and columns count characters.
pub(super) struct Position {
    pub(super) line: usize,
    pub(super) column: usize,
}

pub(super) struct Excerpt {
    pub(super) line: String,
    pub(super) indent: String,
    pub(super) carets: String,
}

impl<'a> Source<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let after_newlines = text.bytes().enumerate().filter(|&(_, byte)| byte == b'\n');
        let lines = std::iter::once(0).chain(after_newlines.map(|(at, _)| at + 1)).collect();
        Self { text, lines }
    }

    pub(super) fn position(&self, offset: usize) -> Position {
        let (number, start) = self.line_start(offset);
        let before = self.text.get(start..self.floor(offset)).unwrap_or_default();
        Position { line: number, column: before.chars().count() + 1 }
    }

    pub(super) fn excerpt(&self, span: Range<usize>) -> Excerpt {
        let start = self.floor(span.start);
        let (_, line_start) = self.line_start(start);
        let before = self.text.get(line_start..start).unwrap_or_default();
        let rest = self.text.get(start..).unwrap_or_default();
        let rest = rest.split('\n').next().unwrap_or_default().trim_end_matches('\r');
        let marked_bytes = self.floor(span.end).saturating_sub(start).min(rest.len());
        let (marked, after) = rest.split_at_checked(marked_bytes).unwrap_or((rest, ""));

        let is_short = before.len() + rest.len() <= WIDTH;
        let room_before = if is_short { WIDTH } else { BEFORE };
        let room_after = if is_short { WIDTH } else { AFTER };
        let before = Visible::last(before, room_before);
        let marked = Visible::first(marked, room_after);
        let after = if marked.cut {
            Visible::default()
        } else {
            Visible::first(after, room_after.saturating_sub(marked.width))
        };
        Excerpt {
            line: format!("{}{}{}", before.text, marked.text, after.text),
            indent: " ".repeat(before.width),
            carets: "^".repeat(marked.width.max(1)),
        }
    }

    /// Returns the number of the line with `offset` and the offset of its start.
    fn line_start(&self, offset: usize) -> (usize, usize) {
        let number = self.lines.partition_point(|&start| start <= offset);
        let start = self.lines.get(number.saturating_sub(1)).copied();
        (number, start.unwrap_or_default())
    }

    /// Returns the start of the character at `offset`.
    fn floor(&self, offset: usize) -> usize {
        let mut at = offset.min(self.text.len());
        while !self.text.is_char_boundary(at) {
            at -= 1;
        }
        at
    }
}

/// Text without characters that move the cursor of a terminal.
#[derive(Default)]
struct Visible {
    text: String,
    width: usize,
    cut: bool,
}

impl Visible {
    /// Takes at most `room` columns from the start of `text`.
    fn first(text: &str, room: usize) -> Self {
        let mut visible = Self::default();
        for c in text.chars() {
            let (shown, width) = visible_char(c);
            if visible.width + width > room {
                visible.text.push('…');
                visible.cut = true;
                break;
            }
            visible.text.push(shown);
            visible.width += width;
        }
        visible
    }

    /// Takes at most `room` columns from the end of `text`.
    fn last(text: &str, room: usize) -> Self {
        let mut width = 0;
        let mut start = text.len();
        for (offset, c) in text.char_indices().rev() {
            let (_, char_width) = visible_char(c);
            width += char_width;
            if width > room {
                break;
            }
            start = offset;
        }

        let mut visible = Self::first(text.get(start..).unwrap_or_default(), room);
        if start > 0 {
            visible.text.insert(0, '…');
            visible.width += 1;
        }
        visible
    }
}

/// Returns the character to show for `c` and its width in columns.
fn visible_char(c: char) -> (char, usize) {
    let reorders = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    match c.width() {
        _ if c == '\t' => (' ', 1),
        Some(width) if !reorders => (c, width),
        _ => (char::REPLACEMENT_CHARACTER, 1),
    }
}
