//! Draws the history: charts of stacked areas, and strips of availability.

use std::fmt::Write as _;
use std::iter::zip;

use askama::Template;

use super::axes::{self, Marker};
use super::limits::short;
use crate::charts::{AVAILABILITY, Metric};
use crate::history::{Annotation, Window, pool_name};
use crate::wording::Level;

/// The height of a plot in SVG user units. Each time step is one unit wide, and browsers scale both.
const HEIGHT: u16 = 400;
/// The number of colours for bands in the style sheet.
const MAX_BANDS: usize = 8;
/// The number of cells in a strip of availability, as in the style sheet.
const CELLS: usize = 30;

/// A part of a chart's total, such as one service.
pub(super) struct Part<'a> {
    label: &'a str,
    history_name: String,
}

impl<'a> Part<'a> {
    pub(super) const fn new(label: &'a str, history_name: String) -> Self {
        Self { label, history_name }
    }
}

/// One value for each time step. `None` is a gap.
type Values = Vec<Option<f64>>;

#[derive(Template)]
#[template(path = "page/chart.html")]
pub(super) struct Chart {
    title: String,
    metric: Metric,
    /// The bands from the bottom to the top.
    bands: Vec<Band>,
    total: Values,
    /// The periods in which the total lacks a part or all parts: the start and the width, in percent.
    unknown: Vec<(String, String)>,
    highest: f64,
    ticks: Vec<(f64, String)>,
    markers: Vec<Marker>,
    /// The time of the first value and the time between two values, in seconds.
    start: i64,
    step: i64,
}

struct Band {
    label: String,
    values: Values,
    /// The SVG path of the area below the band's upper edge. Lower bands are painted over it.
    area: String,
}

impl Chart {
    /// Stacks the parts in their order. If there are too many, the smallest ones share a band.
    pub(super) fn new(
        window: &Window<'_>,
        metric: Metric,
        parts: &[Part<'_>],
        is_relevant: impl Fn(&Annotation) -> bool,
    ) -> Self {
        let (mut layers, total) = largest(window, metric, parts);
        let has_omitted_parts = layers.len() < parts.len();
        if has_omitted_parts {
            let mut rest = total.clone();
            for (_, values) in &layers {
                let negated = values.iter().map(|step| step.map(|value| -value));
                add(&mut rest, negated);
            }
            layers.push((format!("{} others", parts.len() - layers.len()), rest));
        }

        let highest = total.iter().flatten().copied().fold(0.0, f64::max);
        let mut upper_edge = vec![None; window.steps()];
        let mut bands = Vec::new();
        for (label, values) in layers {
            add(&mut upper_edge, values.iter().copied());
            bands.push(Band { label, values, area: area(&upper_edge, axes::ceiling(highest)) });
        }

        Self {
            title: metric.title.to_owned(),
            metric,
            bands,
            unknown: periods(&unknown_steps(window, metric, parts, &total)),
            total,
            highest,
            ticks: axes::ticks(window),
            markers: axes::markers(window, is_relevant),
            start: window.start,
            step: window.range.step(),
        }
    }

    /// Names the kind of the parts in the title.
    pub(super) fn by(self, kind: &str) -> Self {
        Self { title: format!("{} by {kind}", self.title), ..self }
    }

    /// Whether all values are 0 or unknown.
    pub(super) fn is_flat(&self) -> bool {
        self.highest <= 0.0
    }

    fn has_values(&self) -> bool {
        self.total.iter().any(Option::is_some)
    }

    /// The labels of the value axis, with their distances from the top in percent.
    fn scale(&self) -> [(u8, String); 3] {
        let value = |y: u8| axes::ceiling(self.highest) * f64::from(100 - y) / 100.0;
        [0, 50, 100].map(|y| (y, self.metric.text(value(y)).replace(".0", "")))
    }

    /// The values that the script shows under the pointer, separated by commas. A gap is empty.
    fn texts(&self, values: &[Option<f64>]) -> String {
        let texts = values.iter().map(|step| step.map_or_default(|value| self.metric.text(value)));
        texts.collect::<Vec<_>>().join(",")
    }
}

/// The labels and values of the parts that get a band of their own, and the total of all parts.
fn largest(window: &Window<'_>, metric: Metric, parts: &[Part<'_>]) -> (Vec<(String, Values)>, Values) {
    struct Candidate<'a> {
        part: &'a Part<'a>,
        position: usize,
        sum: f64,
    }

    let mut total = vec![None; window.steps()];
    let mut candidates = Vec::with_capacity(parts.len());
    for (position, part) in parts.iter().enumerate() {
        let sum = add_part(&mut total, window, metric, part);
        candidates.push(Candidate { part, position, sum });
    }
    if candidates.len() > MAX_BANDS {
        candidates.sort_by(|a, b| b.sum.total_cmp(&a.sum));
        // One band remains for the sum of the other parts.
        candidates.truncate(MAX_BANDS - 1);
        candidates.sort_by_key(|candidate| candidate.position);
    }

    let mut layers = Vec::new();
    for Candidate { part, .. } in candidates {
        let mut values = vec![None; window.steps()];
        add_part(&mut values, window, metric, part);
        layers.push((short(part.label), values));
    }
    (layers, total)
}

/// Whether each step lacks a value. A part counts only from its first value on, because it may not have existed before.
fn unknown_steps(window: &Window<'_>, metric: Metric, parts: &[Part<'_>], total: &Values) -> Vec<bool> {
    let mut unknown: Vec<bool> = total.iter().map(Option::is_none).collect();
    for values in parts.iter().filter_map(|part| window.values(&part.history_name, metric)) {
        let since_first = zip(&mut unknown, values).skip_while(|(_, value)| value.is_none());
        for (is_unknown, value) in since_first {
            *is_unknown |= value.is_none();
        }
    }
    unknown
}

/// The start and the width of each run of selected steps, in percent. Like an [`area`], a run is extended by half a step.
#[expect(clippy::cast_precision_loss, reason = "a chart has at most 90 steps")]
fn periods(steps: &[bool]) -> Vec<(String, String)> {
    let last = steps.len().saturating_sub(1).max(1) as f64;
    let edge = |step: usize| ((step as f64 - 0.5) / last * 100.0).clamp(0.0, 100.0);
    let mut periods = Vec::new();
    let mut first = 0;
    for run in steps.chunk_by(PartialEq::eq) {
        let next = first + run.len();
        if run.first() == Some(&true) {
            periods.push((format!("{:.1}", edge(first)), format!("{:.1}", edge(next) - edge(first))));
        }
        first = next;
    }
    periods
}

/// Calls [`add`] with the recorded values of a part.
fn add_part(sums: &mut [Option<f64>], window: &Window<'_>, metric: Metric, part: &Part<'_>) -> f64 {
    let Some(values) = window.values(&part.history_name, metric) else { return 0.0 };
    add(sums, values.map(|value| value.map(f64::from)))
}

/// Adds each known value to the sum of its step. Returns how much was added in all.
fn add(sums: &mut [Option<f64>], values: impl Iterator<Item = Option<f64>>) -> f64 {
    let mut added = 0.0;
    for (sum, value) in zip(sums, values) {
        if let Some(value) = value {
            *sum = Some(sum.unwrap_or_default() + value);
            added += value;
        }
    }
    added
}

/// The SVG path of the area below the values, interrupted by gaps. Each run is extended by half a step, so that a single value is visible.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "coordinates are between 0 and `HEIGHT`"
)]
fn area(values: &[Option<f64>], ceiling: f64) -> String {
    let mut path = String::new();
    let mut is_open = false;
    // The appended gap closes the last run.
    for (x, value) in values.iter().chain([&None]).enumerate() {
        let y = value.map(|value| ((1.0 - value / ceiling) * f64::from(HEIGHT)).round() as u16);
        // Writing to a string does not fail.
        let _ = match y {
            Some(y) if is_open => write!(path, " {x} {y}"),
            Some(y) => write!(path, "M{x} {HEIGHT}h-.5V{y}L{x} {y}"),
            None if is_open => write!(path, "h.5V{HEIGHT}z"),
            None => Ok(()),
        };
        is_open = y.is_some();
    }
    path
}

/// The availability of a service over time. Each cell has the worst state of its steps.
#[derive(Template)]
#[template(path = "page/strip.html")]
pub(super) struct Strip {
    /// One SVG path for each level that occurs, worst last.
    paths: Vec<(Level, String)>,
}

impl Strip {
    pub(super) fn new(window: &Window<'_>, service: &str) -> Self {
        let level_of = |value: f32| match value {
            ..=0.0 => Level::Bad,
            1.0.. => Level::Good,
            _ => Level::Warn,
        };
        let name = pool_name(service);
        let steps: Vec<_> = window
            .values(&name, AVAILABILITY)
            .into_iter()
            .flatten()
            .map(|value| value.map(level_of))
            .collect();
        let cells: [Option<Level>; CELLS] = std::array::from_fn(|cell| {
            let first = cell * steps.len() / CELLS;
            let next = (cell + 1) * steps.len() / CELLS;
            // With fewer steps than cells, several cells show the same step.
            let end = next.max(first + 1);
            steps.get(first..end)?.iter().flatten().copied().max()
        });

        let mut paths = Vec::new();
        for level in [Level::Good, Level::Warn, Level::Bad] {
            let path = strip_path(&cells, level);
            if !path.is_empty() {
                paths.push((level, path));
            }
        }
        Self { paths }
    }

    fn label(&self) -> &'static str {
        match self.paths.last() {
            None => "no history yet",
            Some((Level::Good, _)) => "no outage is known",
            Some((Level::Bad, _)) => "had an outage",
            Some(_) => "was not always up",
        }
    }
}

/// The SVG path with a horizontal line for each run of cells that have this level.
fn strip_path(cells: &[Option<Level>], level: Level) -> String {
    let mut path = String::new();
    let mut x = 0;
    for run in cells.chunk_by(PartialEq::eq) {
        if run.first() == Some(&Some(level)) {
            let _ = write!(path, "M{x} 2h{}", run.len());
        }
        x += run.len();
    }
    path
}

#[cfg(test)]
mod tests;
