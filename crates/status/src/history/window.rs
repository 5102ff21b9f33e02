//! Reads the history for one time axis.

use jiff::Timestamp;

use super::{Annotation, History, Metric, Range, Value};

/// The fewest steps of a fitted window: one minute in the shortest range.
const MIN_STEPS: usize = 7;

/// Consecutive time steps of the history.
pub(crate) struct Window<'a> {
    history: &'a History,
    pub(crate) range: Range,
    /// The start of the first step, in seconds since the Unix epoch.
    pub(crate) start: i64,
    now: Timestamp,
    /// The values of each step. Empty for a step without a sample.
    rows: Vec<&'a [Value]>,
}

impl History {
    /// All steps of a range that ends now.
    pub(crate) fn window(&self, range: Range, now: Timestamp) -> Window<'_> {
        let step = range.step();
        let start = (now.as_second().div_euclid(step) + 1 - i64::from(range.rows())) * step;
        let mut rows: Vec<&[Value]> = vec![&[]; range.rows().into()];
        for row in self.rows(range) {
            let index = usize::try_from((row.start - start) / step).ok();
            if let Some(place) = index.and_then(|index| rows.get_mut(index)) {
                *place = &row.values;
            }
        }
        Window { history: self, range, start, now, rows }
    }
}

impl Window<'_> {
    /// Leaves out the steps before the first sample, and the current step until it has a sample.
    pub(crate) fn fitted(mut self) -> Self {
        self.rows.pop_if(|row| row.is_empty());
        let max_omitted = self.steps() - MIN_STEPS;
        let omitted = self.rows.iter().take(max_omitted).take_while(|row| row.is_empty()).count();
        self.start = self.time(omitted);
        self.rows.drain(..omitted);
        self
    }

    pub(crate) const fn steps(&self) -> usize {
        self.rows.len()
    }

    /// The start of a step, in seconds since the Unix epoch.
    pub(crate) fn time(&self, step: usize) -> i64 {
        self.start + self.range.step() * i64::try_from(step).unwrap_or_default()
    }

    /// The value in each step, oldest first. Returns `None` if the history has no such metric under this name.
    pub(crate) fn values(&self, name: &str, metric: Metric) -> Option<impl Iterator<Item = Option<f32>>> {
        let column = self.history.column(name, metric)?;
        Some(self.rows.iter().map(move |row| row.get(column)?.get()))
    }

    /// The events from the first step until now, oldest first.
    pub(crate) fn annotations(&self) -> impl Iterator<Item = &Annotation> {
        self.history
            .annotations
            .iter()
            .filter(|event| event.at.as_second() >= self.start && event.at <= self.now)
    }
}
