//! The traffic and the checks of the last seven days, for charts.
//!
//! Three tables have the same columns, and rows for 15 minutes, 6 hours and 7 days. A row of a longer range is the mean of the rows of
//! the next shorter one. With 10,000 realservers in 1,000 services, they need at most 13.2 MB.

mod availability;
mod file;
#[cfg(any(test, feature = "test-util"))]
pub mod sample;
#[cfg(test)]
mod tests;
mod window;

use std::collections::VecDeque;
use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use compact_str::CompactString;
use jiff::Timestamp;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use support::events::{Event, Kind};
use support::object::Object;

use super::Status;
use super::charts::{self, Metric, metrics};
use super::delivery::Deliveries;

use availability::Availabilities;

pub(super) use window::Window;

/// The sampling interval of the charts' shortest time range.
pub const INTERVAL: Duration = Duration::from_secs(10);
const MAX_ANNOTATIONS: usize = 1000;
/// The events that can explain a change in a chart.
const ANNOTATED: [Kind; 17] = [
    Kind::OverrideChanged,
    Kind::QuorumGained,
    Kind::QuorumLost,
    Kind::NodeLeft,
    Kind::NodeStandby,
    Kind::NodeOnline,
    Kind::VipAdvertised,
    Kind::VipWithdrawn,
    Kind::RealserverUp,
    Kind::RealserverDown,
    Kind::ServiceChanged,
    Kind::NodeUp,
    Kind::NodeDead,
    Kind::VipMoved,
    Kind::VipAcquired,
    Kind::VipReleased,
    Kind::LeaseExpired,
];

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, VariantArray, IntoStaticStr, Deserialize,
)]
#[strum(const_into_str)]
pub enum Range {
    #[default]
    #[serde(rename = "15m")]
    #[strum(serialize = "15m")]
    QuarterHour,
    #[serde(rename = "6h")]
    #[strum(serialize = "6h")]
    SixHours,
    #[serde(rename = "7d")]
    #[strum(serialize = "7d")]
    Week,
}

impl Range {
    /// The time between two samples in this time range of the charts, in seconds.
    #[must_use]
    pub(crate) const fn step(self) -> i64 {
        match self {
            Self::QuarterHour => 10,
            Self::SixHours => 4 * 60,
            Self::Week => 2 * 60 * 60,
        }
    }

    #[must_use]
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::QuarterHour => "15 minutes",
            Self::SixHours => "6 hours",
            Self::Week => "7 days",
        }
    }

    #[must_use]
    pub(crate) const fn rows(self) -> u8 {
        match self {
            Self::QuarterHour | Self::SixHours => 90,
            Self::Week => 84,
        }
    }
}

/// The name of a realserver in the chart history.
#[must_use]
pub fn realserver_name(service: &str, realserver: &str) -> String {
    [service, "/", realserver].concat()
}

/// The name under which the history has the open connections and the availability of a service. Earlier releases read it as a
/// realserver, which also has two metrics, so they still accept the file.
#[must_use]
pub(crate) fn pool_name(service: &str) -> String {
    ["/", service].concat()
}

/// The name of a node in the chart history. It cannot collide with a service name, which has no spaces.
#[must_use]
pub(crate) fn node_name(node: &str) -> String {
    format!("node {node}")
}

/// A bfloat16: the upper half of an `f32`, with 8 significant bits. NaN marks a missing value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Value(u16);

impl Value {
    const NONE: Self = Self(0x7fc0);

    #[expect(clippy::cast_possible_truncation, reason = "charts need less precision")]
    fn new(value: f64) -> Self {
        let bits = (value as f32).to_bits();
        // Round the `f32` to the nearest bfloat16.
        if value.is_finite() { Self((bits.saturating_add(0x8000) >> 16) as u16) } else { Self::NONE }
    }

    /// Never rounds up to 1, which would hide a short outage in the availability of two hours.
    fn of_mean(mean: f64) -> Self {
        const LARGEST_BELOW_ONE: f64 = 255.0 / 256.0;
        Self::new(if mean < 1.0 { mean.min(LARGEST_BELOW_ONE) } else { mean })
    }

    fn get(self) -> Option<f32> {
        let value = f32::from_bits(u32::from(self.0) << 16);
        value.is_finite().then_some(value)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    /// The start of the time step that this history row covers, in seconds since the Unix epoch.
    start: i64,
    /// One value per charted time series. Consecutive rows with equal values share the allocation.
    values: Arc<[Value]>,
}

/// The values of all charted metrics at one moment.
#[derive(Clone, Debug)]
pub struct Sample {
    values: Arc<[Value]>,
    /// Whether the same status can give other values later, so that the sample must not be repeated.
    pub is_transient: bool,
}

/// An event that can explain a change in a chart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Annotation {
    pub at: Timestamp,
    pub kind: Kind,
    pub object: Object,
}

/// The values of one metric over a chart's time range.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub metric: Metric,
    /// The metric's value in each time step, oldest first. `None` is a gap.
    pub values: Vec<Option<f32>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The index of the first history column of each service, realserver and node, by name.
    columns: FxHashMap<CompactString, usize>,
    /// The number of columns in the chart history, one per time series.
    width: usize,
    /// The chart history: one table of samples per time [`Range`], oldest row first.
    tables: [VecDeque<Row>; Range::VARIANTS.len()],
    annotations: VecDeque<Annotation>,
    /// When this daemon began to record. The file does not have this time.
    started_at: Option<Timestamp>,
}

impl History {
    pub const fn set_start(&mut self, now: Timestamp) {
        self.started_at = Some(now);
    }

    fn rows(&self, range: Range) -> impl DoubleEndedIterator<Item = &Row> {
        self.tables.get(range as usize).into_iter().flatten()
    }

    fn column(&self, name: &str, metric: Metric) -> Option<usize> {
        let offset = metrics(name).iter().position(|recorded| *recorded == metric)?;
        Some(self.columns.get(name)? + offset)
    }

    /// Records the values of a status, replacing any earlier sample in the same time step.
    pub fn record(&mut self, status: &Status) -> Sample {
        let mut columns = Vec::with_capacity(self.columns.len());
        let mut values = Vec::with_capacity(self.width);
        let deliveries = Deliveries::new(status);
        let availabilities = Availabilities::new(self, status, &deliveries);
        let mut is_transient = false;
        for service in &status.services {
            let counter = if deliveries.lacks_counters(service) { |_| Value::NONE } else { Value::new };
            columns.push((service.name.as_str().into(), values.len()));
            values.extend(charts::traffic(service.total()).map(counter));
            columns.push((pool_name(&service.name).into(), values.len()));
            let availability = availabilities.of(service);
            is_transient |= availability.is_transient();
            values.extend([counter(charts::open_connections(service)), Value::new(availability.value())]);
            for realserver in &service.realservers {
                columns.push((realserver_name(&service.name, &realserver.name).into(), values.len()));
                let [connections, check] = charts::realserver(realserver);
                values.extend([counter(connections), Value::new(check)]);
            }
        }
        for node in status.cluster.iter().flat_map(|cluster| &cluster.nodes) {
            let counter =
                if deliveries.lacks_counters_of(status, node) { |_| Value::NONE } else { Value::new };
            columns.push((node_name(&node.name).into(), values.len()));
            values.extend(charts::traffic(node.traffic).map(counter));
        }

        let has_same_columns = columns.len() == self.columns.len()
            && columns.iter().all(|(name, first)| self.columns.get(name) == Some(first));
        if !has_same_columns {
            self.set_columns(columns.into_iter().collect(), values.len());
        }

        let last_row = self.tables.first().and_then(VecDeque::back);
        let mut last_values = last_row.map_or_default(|row| Arc::clone(&row.values));
        let sample = Sample { values: share(values, &mut last_values), is_transient };
        self.repeat(&sample, status.generated_at);
        sample
    }

    /// Stores a sample in all tables at the time `now`. It must be the latest sample of `record`, since the columns can change.
    pub fn repeat(&mut self, sample: &Sample, now: Timestamp) {
        let now = now.as_second();
        // The first table gets the sample itself. Each further table gets the mean of the table before it.
        let mut finer: Option<&VecDeque<Row>> = None;
        for (range, table) in zip(Range::VARIANTS, &mut self.tables) {
            let start = now.div_euclid(range.step()) * range.step();
            let step = start..start + range.step();
            let values = match finer {
                None => Arc::clone(&sample.values),
                Some(finer) => mean(finer.iter().filter(|row| step.contains(&row.start)), self.width),
            };

            let place = table.partition_point(|row| row.start < start);
            match table.get_mut(place).filter(|row| row.start == start) {
                Some(row) => row.values = values,
                None => table.insert(place, Row { start, values }),
            }
            if table.len() > range.rows().into() {
                // Evict a history row from the future before the oldest row. Such a row exists if the clock was wrong, or is wrong now.
                let has_future_row = place + 1 < table.len();
                let evicted = if has_future_row { place + 1 } else { 0 };
                table.remove(evicted);
            }
            finer = Some(&*table);
        }
    }

    /// Adds events that can explain changes in charts.
    pub fn annotate(&mut self, events: &[Event]) {
        let events = events.iter().filter(|event| ANNOTATED.contains(&event.kind) || event.is_reload());
        self.annotations.extend(events.map(|Event { at, kind, object, .. }| Annotation {
            at: *at,
            kind: *kind,
            object: object.clone(),
        }));
        let excess = self.annotations.len().saturating_sub(MAX_ANNOTATIONS);
        self.annotations.drain(..excess);
    }

    /// Changes the column layout of the chart history, keeping the values of objects that still exist.
    fn set_columns(&mut self, columns: FxHashMap<CompactString, usize>, width: usize) {
        /// The consecutive columns of one object, by the old and the new index of the first one.
        struct Move {
            from: usize,
            to: usize,
            count: usize,
        }

        let mut moves = Vec::new();
        for (name, &to) in &columns {
            if let Some(&from) = self.columns.get(name) {
                moves.push(Move { from, to, count: metrics(name).len() });
            }
        }

        let mut last = Arc::default();
        for row in self.tables.iter_mut().flatten() {
            let mut values = vec![Value::NONE; width];
            for &Move { from, to, count } in &moves {
                let old_values = row.values.iter().skip(from).take(count);
                for (new, old) in zip(values.iter_mut().skip(to), old_values) {
                    *new = *old;
                }
            }
            row.values = share(values, &mut last);
        }
        self.columns = columns;
        self.width = width;
    }

    /// The metrics of a service (`http`), a realserver (`http/web1`) or a node (`node lb1`) until `now`.
    #[must_use]
    pub fn series(&self, name: &str, range: Range, now: Timestamp) -> Vec<Series> {
        let window = self.window(range, now);
        let series = |metric| Some(Series { metric, values: window.values(name, metric)?.collect() });
        metrics(name).iter().copied().filter_map(series).collect()
    }
}

/// Deduplicates rows: reuses the allocation of `last` if it equals `values`, and otherwise stores `values` in `last`.
fn share(values: Vec<Value>, last: &mut Arc<[Value]>) -> Arc<[Value]> {
    if **last != values {
        *last = values.into();
    }
    Arc::clone(last)
}

/// The mean of each time series over some history rows, ignoring missing values.
fn mean<'a>(rows: impl Iterator<Item = &'a Row>, width: usize) -> Arc<[Value]> {
    let rows: Vec<_> = rows.map(|row| &row.values).collect();
    if let Some(first) = rows.first()
        && rows.iter().all(|row| Arc::ptr_eq(row, first))
    {
        return Arc::clone(first);
    }

    let mut sums = vec![(0.0, 0.0); width];
    for row in rows {
        for ((sum, count), value) in zip(&mut sums, row.iter()) {
            if let Some(value) = value.get() {
                *sum += f64::from(value);
                *count += 1.0;
            }
        }
    }
    // A series without values yields NaN, which marks a missing value.
    sums.into_iter().map(|(sum, count)| Value::of_mean(sum / count)).collect()
}
