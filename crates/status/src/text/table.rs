//! A table with headings that adapts to the width of the terminal. Names are never cut, because users type them.

use unicode_width::UnicodeWidthStr;

use super::writer::{Align, Cell, StyledWriter, widths};

#[derive(Clone, Copy)]
pub(super) struct Heading {
    title: &'static str,
    align: Align,
    is_optional: bool,
}

impl Heading {
    pub(super) const fn text(title: &'static str) -> Self {
        Self { title, align: Align::Left, is_optional: false }
    }

    pub(super) const fn number(title: &'static str) -> Self {
        Self { align: Align::Right, ..Self::text(title) }
    }

    /// Lets a narrow terminal omit the column. The rightmost such column goes first.
    pub(super) const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }
}

pub(super) struct Row {
    /// The name of the object comes first.
    pub(super) cells: Vec<Cell>,
    /// Free text of any length, which stands beside or below the cells.
    pub(super) note: String,
}

/// Writes nothing without rows.
pub(super) fn write_table(writer: &mut StyledWriter, headings: &[Heading], mut rows: Vec<Row>) {
    if rows.is_empty() {
        return;
    }
    let titles = headings.iter().map(|heading| Cell::new(heading.title)).collect();
    rows.insert(0, Row { cells: titles, note: String::new() });
    for row in &mut rows {
        for (cell, heading) in row.cells.iter_mut().zip(headings) {
            cell.align = heading.align;
        }
    }

    let widths = fit(headings, &mut rows, writer.width());
    let has_note_beside =
        rows.iter().any(|row| !row.note.is_empty() && writer.fits_beside(&widths, &row.note));
    if has_note_beside && let Some(titles) = rows.first_mut() {
        titles.note.push_str("NOTE");
    }

    let name_width = widths.first().copied().unwrap_or_default();
    for Row { mut cells, note } in rows {
        if let Some(name) = cells.first_mut()
            && name.text.width() > name_width
        {
            writer.line(&[std::mem::replace(name, Cell::new(""))]);
        }
        writer.row_with_text(&cells, &widths, &Cell::new(note));
    }
}

/// Removes optional columns until the rows fit, and returns the widths of the others. A long name can exceed its column.
fn fit(headings: &[Heading], rows: &mut [Row], available: usize) -> Vec<usize> {
    let mut widths = widths(rows.iter().map(|row| &row.cells));
    let fits = |widths: &[usize]| StyledWriter::column_after(widths) - StyledWriter::GAP.len() <= available;

    // One long name must not take the columns from all other rows.
    if !fits(&widths)
        && let Some(name_width) = widths.first_mut()
    {
        let names = rows.iter().filter_map(|row| row.cells.first()).map(|name| name.text.width());
        *name_width = names.filter(|width| *width <= available * 2 / 5).max().unwrap_or_default();
    }
    for (position, heading) in headings.iter().enumerate().rev() {
        if !heading.is_optional || fits(&widths) {
            continue;
        }
        widths.remove(position);
        for row in rows.iter_mut().filter(|row| position < row.cells.len()) {
            row.cells.remove(position);
        }
    }
    widths
}
