//! Draws the rows of objects. A reason that has no room beside its row stands below it.

use std::collections::VecDeque;

use lvsd::status::text::wrap;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize as _};
use ratatui::text::Line;

/// The number of samples in the widest sparkline.
pub(super) const CHART: usize = 30;
/// The number of samples in the narrowest sparkline.
const MIN_CHART: usize = 8;
/// The sparkline grows only into the width beyond this many columns.
const TEXT_WIDTH: usize = 90;
/// The characters of a sparkline, from empty to full.
const BARS: [char; 9] =
    [' ', '\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}', '\u{2588}'];
/// A sample of a sparkline whose value is unknown.
const UNKNOWN: char = '?';
/// The maximum widths of the columns before the sparkline: name, state, since and load.
const MAX_WIDTHS: [usize; 4] = [36, 24, 9, 7];
const INDENT: &str = "    ";

pub(super) struct Row<'a> {
    /// Name, state, since and load.
    pub(super) cells: [Line<'static>; 4],
    /// Oldest first.
    pub(super) loads: Option<&'a VecDeque<Option<f64>>>,
    pub(super) reason: String,
    /// Whether the state needs attention. The long reason of any other row appears only while the row is selected.
    pub(super) is_unusual: bool,
    pub(super) is_selected: bool,
}

/// Draws the titles and as many rows as fit. Leading rows give way to the selected one.
pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, rows: &[Row<'_>]) {
    let titles = ["", "state", "since", "load", "", "reason"].map(|title| Line::from(title).dim());
    let chart_width = usize::from(area.width).saturating_sub(TEXT_WIDTH).clamp(MIN_CHART, CHART);
    let mut widths = titles.each_ref().map(Line::width);
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(&row.cells) {
            *width = cell.width().max(*width);
        }
    }
    let fixed = widths.into_iter().zip(MAX_WIDTHS).map(|(width, max)| length(width.min(max)));
    let columns = Layout::horizontal(fixed.chain([length(chart_width), Constraint::Fill(1)])).spacing(1);
    let reason_width = columns.split(area).last().map_or(0, |column| usize::from(column.width));

    let fits_beside = |row: &Row<'_>| Line::from(row.reason.as_str()).width() <= reason_width;
    let lines_below = |row: &Row<'_>| {
        let is_wanted = row.is_unusual || row.is_selected;
        if is_wanted && !fits_beside(row) { indented(&row.reason, area.width.into()) } else { Vec::new() }
    };
    let heights: Vec<usize> = rows.iter().map(|row| 1 + lines_below(row).len()).collect();
    let selected = rows.iter().position(|row| row.is_selected).unwrap_or_default();
    let first = first_visible(&heights, selected, usize::from(area.height).saturating_sub(1));

    let mut places = area.rows();
    let draw_cells = |frame: &mut Frame<'_>, place: Rect, cells: Vec<Line<'_>>| {
        for (cell, column) in cells.into_iter().zip(columns.split(place).iter()) {
            frame.render_widget(cell, *column);
        }
    };
    let Some(place) = places.next() else { return };
    draw_cells(frame, place, titles.into());
    let mut free = usize::from(area.height) - 1;
    for (row, height) in rows.iter().zip(heights).skip(first) {
        if height > free && !row.is_selected {
            break;
        }
        free = free.saturating_sub(height);
        let Some(place) = places.next() else { return };
        let mut cells = row.cells.to_vec();
        cells.push(Line::from(row.loads.map_or_default(|loads| sparkline(loads, chart_width))));
        cells.push(Line::from(if fits_beside(row) { row.reason.as_str() } else { "" }));
        draw_cells(frame, place, cells);
        if row.is_selected {
            frame.buffer_mut().set_style(place, Style::new().reversed());
        }
        for (line, place) in lines_below(row).into_iter().zip(&mut places) {
            frame.render_widget(line, place);
        }
    }
}

/// The first row from which the rows up to the selected one fit into `available` lines.
fn first_visible(heights: &[usize], selected: usize, available: usize) -> usize {
    let needed = |first: usize| heights.iter().take(selected + 1).skip(first).sum::<usize>();
    (0..selected).find(|first| needed(*first) <= available).unwrap_or(selected)
}

/// Wraps a text that belongs to the line above it.
pub(super) fn indented(text: &str, width: usize) -> Vec<Line<'static>> {
    let lines = wrap(text, width.saturating_sub(INDENT.len()));
    lines.into_iter().map(|line| Line::from(format!("{INDENT}{line}"))).collect()
}

pub(super) fn length(cells: usize) -> Constraint {
    Constraint::Length(u16::try_from(cells).unwrap_or(u16::MAX))
}

/// Draws the latest load samples as a sparkline, scaled to the highest sample.
fn sparkline(values: &VecDeque<Option<f64>>, width: usize) -> String {
    let max = values.iter().flatten().copied().fold(1.0, f64::max);
    let bar = |value: f64| {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number from 0 to 8")]
        let level = (value / max * 8.0).ceil() as usize;
        BARS.get(level).copied().unwrap_or(' ')
    };
    values.iter().skip(values.len().saturating_sub(width)).map(|value| value.map_or(UNKNOWN, bar)).collect()
}
