//! Writes coloured lines, rows and paragraphs within the width of a terminal.

use std::borrow::Cow;

use support::format::truncated;
use unicode_width::UnicodeWidthStr;

use super::Style;
use super::wrap::{self, visible_width};
use crate::wording::Level;

#[derive(Clone, Copy)]
pub(super) enum Align {
    Left,
    Right,
}

#[derive(Clone)]
pub(super) struct Cell {
    /// The cell's text, free of control characters even if it came from another host.
    pub(super) text: String,
    pub(super) level: Option<Level>,
    pub(super) align: Align,
}

impl Cell {
    /// The maximum length of a table cell's text, in characters.
    const MAX: usize = 500;

    pub(super) fn new(text: impl AsRef<str>) -> Self {
        Self { text: truncated(text.as_ref(), Self::MAX), level: None, align: Align::Left }
    }

    /// A cell for a reason or a command, which can list all realservers and could mislead if it were cut off.
    pub(super) fn whole(text: &str) -> Self {
        Self { text: truncated(text, usize::MAX), level: None, align: Align::Left }
    }

    pub(super) fn coloured(level: Level, text: impl AsRef<str>) -> Self {
        Self { level: Some(level), ..Self::new(text) }
    }
}

/// The width of each column of a table.
pub(super) fn widths<'a>(rows: impl IntoIterator<Item = &'a Vec<Cell>>) -> Vec<usize> {
    let mut widths = Vec::new();
    for row in rows {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.text.width().max(*width);
        }
    }
    widths
}

pub(super) struct StyledWriter {
    style: Style,
    pub(super) text: String,
}

impl StyledWriter {
    /// The space between the columns of a table.
    pub(super) const GAP: &'static str = "  ";
    /// The indentation of the continuation lines of a wrapped table row.
    const INDENT: usize = 8;
    /// The narrowest column in which text wraps.
    const MIN_TEXT_WIDTH: usize = 28;
    /// The indentation of a text that has no room beside its row.
    const TEXT_INDENT: usize = 4;

    pub(super) const fn new(style: Style) -> Self {
        Self { style, text: String::new() }
    }

    pub(super) fn width(&self) -> usize {
        self.style.width.unwrap_or(usize::MAX)
    }

    pub(super) const fn is_terminal(&self) -> bool {
        self.style.width.is_some()
    }

    /// The number of lines that the text takes so far on the terminal.
    pub(super) fn height(&self) -> usize {
        let width = self.width().max(1);
        self.text.trim_end().lines().map(|line| visible_width(line).div_ceil(width).max(1)).sum()
    }

    /// Writes an empty line, unless one precedes.
    pub(super) fn separate(&mut self) {
        if !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    /// The text without an empty last line.
    pub(super) fn finish(mut self) -> String {
        if self.text.ends_with("\n\n") {
            self.text.pop();
        }
        self.text
    }

    pub(super) fn title(&mut self, title: &str) {
        self.text.extend(["\n", &truncated(title, Cell::MAX).to_uppercase(), "\n"]);
    }

    /// Writes a line of styled text outside any table, without wrapping it.
    pub(super) fn line(&mut self, cells: &[Cell]) {
        for (index, cell) in cells.iter().enumerate() {
            if index > 0 {
                self.text.push_str(Self::GAP);
            }
            self.write(cell);
        }
        self.text.push('\n');
    }

    pub(super) fn table(&mut self, rows: &[Vec<Cell>]) {
        let widths = widths(rows);
        for row in rows {
            self.row(row, &widths);
        }
    }

    /// Writes a table whose last column wraps between words.
    pub(super) fn table_with_text(&mut self, rows: &[Vec<Cell>]) {
        let mut widths = widths(rows);
        widths.pop();
        for (text, cells) in rows.iter().filter_map(|row| row.split_last()) {
            self.row_with_text(cells, &widths, text);
        }
    }

    /// Writes cells like [`Self::line`], but wraps them like a row.
    pub(super) fn heading(&mut self, cells: &[Cell]) {
        self.row(cells, &vec![0; cells.len()]);
    }

    /// Writes a table row. A cell that would exceed the width of the terminal starts a continuation line.
    pub(super) fn row(&mut self, cells: &[Cell], widths: &[usize]) {
        self.write_cells(cells, widths);
        self.text.push('\n');
    }

    /// Writes a table row, and a text that wraps between words: as a further column, or else below the row.
    pub(super) fn row_with_text(&mut self, cells: &[Cell], widths: &[usize], text: &Cell) {
        let mut column = self.write_cells(cells, widths);
        if text.text.is_empty() {
            self.text.push('\n');
            return;
        }
        let mut indent = Self::column_after(widths);
        if !self.fits_beside(widths, &text.text) {
            if column > 0 {
                self.text.push('\n');
            }
            column = 0;
            indent = Self::TEXT_INDENT;
        }
        self.text.push_str(&" ".repeat(indent.saturating_sub(column)));
        self.wrap(std::slice::from_ref(text), indent);
    }

    /// Where the next column would begin.
    pub(super) fn column_after(widths: &[usize]) -> usize {
        widths.iter().map(|width| width + Self::GAP.len()).sum()
    }

    pub(super) fn fits_beside(&self, widths: &[usize], text: &str) -> bool {
        let room = self.width().saturating_sub(Self::column_after(widths));
        text.width() <= room
            || (room >= Self::MIN_TEXT_WIDTH && wrap::words(text).all(|word| word.width() <= room))
    }

    /// Writes texts with a space between them, and wraps between words.
    pub(super) fn paragraph(&mut self, cells: &[Cell]) {
        self.wrap(cells, 0);
    }

    /// Writes a paragraph that is indented by `depth` gaps.
    pub(super) fn indented(&mut self, depth: usize, text: impl AsRef<str>) {
        let indent = Self::GAP.repeat(depth);
        self.text.push_str(&indent);
        self.wrap(&[Cell::whole(text.as_ref())], indent.len());
    }

    /// Writes a paragraph whose lines begin at `indent`. The current line has already reached that column.
    fn wrap(&mut self, cells: &[Cell], indent: usize) {
        let painted: Vec<_> = cells.iter().map(|cell| (is_aside(&cell.text), self.painted(cell))).collect();
        let words = painted
            .iter()
            .flat_map(|(is_aside, text)| if *is_aside { vec![&**text] } else { wrap::words(text).collect() });
        let room = self.width().saturating_sub(indent);
        let line_break = format!("\n{}", " ".repeat(indent));
        self.text.push_str(&wrap::fill(words, room, room).join(&line_break));
        self.text.push('\n');
    }

    /// Returns the column after the last text.
    fn write_cells(&mut self, cells: &[Cell], widths: &[usize]) -> usize {
        let end = self.width();
        let mut column = 0;
        // Spaces are written only before text, so that no line ends with padding.
        let mut spaces = 0;
        for (cell, &width) in cells.iter().zip(widths) {
            let size = cell.text.width();
            let padding = width.saturating_sub(size);
            let (before, after) = match cell.align {
                Align::Left => (0, padding),
                Align::Right => (padding, 0),
            };
            spaces += before;
            if size > 0 {
                if column > 0 && column + spaces + size > end {
                    self.text.push('\n');
                    column = 0;
                    spaces = Self::INDENT;
                }
                self.text.extend(std::iter::repeat_n(' ', spaces));
                column = self.write_wrapped(cell, column + spaces);
                spaces = 0;
            }
            spaces += after + Self::GAP.len();
        }
        column
    }

    /// Writes a cell that begins at `column`, in several lines if necessary. Returns the column after it.
    fn write_wrapped(&mut self, cell: &Cell, column: usize) -> usize {
        let mut end = column;
        for (position, text) in
            wrap::wrap(&cell.text, self.width().saturating_sub(column)).into_iter().enumerate()
        {
            if position > 0 {
                self.text.push('\n');
                self.text.push_str(&" ".repeat(column));
            }
            end = column + text.width();
            self.write(&Cell { text, level: cell.level, align: cell.align });
        }
        end
    }

    fn write(&mut self, cell: &Cell) {
        let text = self.painted(cell);
        self.text.push_str(&text);
    }

    /// The text of a cell with its colour codes.
    fn painted<'a>(&self, cell: &'a Cell) -> Cow<'a, str> {
        let Some(level) = cell.level.filter(|_| self.style.colour) else { return Cow::from(&cell.text) };
        // The ANSI codes for green, cyan, yellow and bold red.
        let colour = match level {
            Level::Good => "32",
            Level::Note => "36",
            Level::Warn => "33",
            Level::Bad => "1;31",
        };
        format!("\x1b[{colour}m{}\x1b[0m", cell.text).into()
    }
}

/// A short text in parentheses, such as an age, counts as one word.
fn is_aside(text: &str) -> bool {
    let is_enclosed = text.starts_with('(') && text.trim_end_matches(',').ends_with(')');
    is_enclosed && text.width() <= StyledWriter::MIN_TEXT_WIDTH
}
