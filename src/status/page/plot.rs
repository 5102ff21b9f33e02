//! Draws the charts of the history.

use std::fmt::Write as _;

use jiff::{SignedDuration, Timestamp};

use crate::status::Status;
use crate::status::explain::{Subject, SubjectKind};
use crate::status::history::{History, Range, Series, node_name};

/// The size of a large chart, in SVG user units. Browsers scale the chart.
const SIZE: (usize, usize) = (900, 140);
/// The size of a sparkline in a table row.
const SMALL: (usize, usize) = (60, 14);
/// The number of points in a sparkline. Each point is the mean of several samples.
const SMALL_VALUES: usize = 30;

/// The charts of an object, which share one time axis.
pub(super) struct Charts {
    pub(super) list: Vec<Chart>,
    /// The x coordinate, time and text of each event marker.
    pub(super) annotations: Vec<(usize, Timestamp, String)>,
    /// The x coordinate and UTC label of each tick on the time axis.
    pub(super) ticks: Vec<(usize, String)>,
    /// The time of the charts' first value.
    pub(super) start: Timestamp,
    /// The time between two values of a chart, in seconds.
    pub(super) step: i64,
}

pub(super) struct Chart {
    pub(super) title: &'static str,
    pub(super) last: String,
    pub(super) highest: String,
    pub(super) line: String,
    /// All values of the chart as text, separated by commas.
    pub(super) values: String,
}

impl Charts {
    pub(super) fn new(
        status: &Status,
        history: &History,
        object: &Subject,
        range: Range,
        now: Timestamp,
    ) -> Self {
        let (names, related) = subject(status, object);
        let step = range.step();
        let end = Timestamp::from_second(now.as_second().div_euclid(step) * step).unwrap_or(now);
        let span = SignedDuration::from_secs(step * (i64::from(range.rows()) - 1));
        let start = end.checked_sub(span).unwrap_or(end);
        let annotations = history.annotations(range, now);
        let annotations = annotations.filter(|it| related.iter().any(|object| object.includes(&it.object)));
        let place = |second: i64| {
            let steps = (second - start.as_second()) / step;
            usize::try_from(steps).unwrap_or_default() * SIZE.0 / usize::from(range.rows())
        };
        let annotations = annotations.map(|annotation| {
            let text = format!("{} {}", annotation.kind.into_str(), annotation.object);
            (place(annotation.at.as_second()), annotation.at, text)
        });
        let annotations = annotations.collect();
        let (interval, format) = ticks(range);
        let first = (start.as_second() / interval + 1) * interval;
        let ticks = (first..=end.as_second()).step_by(usize::try_from(interval).unwrap_or(usize::MAX));
        let ticks = ticks.filter_map(|second| {
            Some((place(second), Timestamp::from_second(second).ok()?.strftime(format).to_string()))
        });
        let ticks = ticks.collect();
        let all = names.iter().map(|name| history.series(name, range, now));
        let list = all.reduce(add).into_iter().flatten().map(Chart::new).collect();
        Self { list, annotations, ticks, start, step }
    }
}

/// The seconds between two ticks on a chart's time axis, and the format of their labels.
const fn ticks(range: Range) -> (i64, &'static str) {
    match range {
        Range::QuarterHour => (5 * 60, "%H:%M"),
        Range::SixHours => (2 * 60 * 60, "%H:%M"),
        Range::Week => (24 * 60 * 60, "%b %-d"),
    }
}

impl Chart {
    fn new(Series { metric, values }: Series) -> Self {
        let text =
            |value: Option<f32>| value.map_or_else(|| "no data".to_owned(), |value| metric.text(value));
        Self {
            title: metric.title,
            // The current time step may have no sample yet, so fall back to the previous step.
            last: text(values.iter().rev().take(2).find_map(|value| *value)),
            highest: text(values.iter().flatten().copied().reduce(f32::max)),
            line: line(&values, SIZE),
            values: values.iter().map(|value| text(*value)).collect::<Vec<_>>().join(","),
        }
    }
}

/// Returns the names of the series that an object's charts add up, and the objects whose events annotate the charts.
fn subject(status: &Status, object: &Subject) -> (Vec<String>, Vec<Subject>) {
    let vip = |name: &String| Subject { kind: SubjectKind::Vip, name: name.clone() };
    let name = Some(&object.name);
    match object.kind {
        SubjectKind::Realserver => (vec![object.name.clone()], vec![object.clone()]),
        SubjectKind::Service => {
            let service = status.services.iter().find(|service| service.name == object.name);
            let vip = service.and_then(|service| service.vip.as_ref()).map(vip);
            (vec![object.name.clone()], vip.into_iter().chain([object.clone()]).collect())
        }
        SubjectKind::Vip => {
            let services = status.services.iter().filter(|service| service.vip.as_ref() == name);
            (services.map(|service| service.name.clone()).collect(), vec![object.clone()])
        }
        SubjectKind::Node => {
            let vips = status.vips.iter().map(|it| vip(&it.name));
            (vec![node_name(&object.name)], vips.chain([object.clone()]).collect())
        }
    }
}

fn add(mut sum: Vec<Series>, other: Vec<Series>) -> Vec<Series> {
    for (sum, other) in sum.iter_mut().zip(other) {
        for (sum, value) in sum.values.iter_mut().zip(other.values) {
            *sum = value.map(|value| value + sum.unwrap_or_default()).or(*sum);
        }
    }
    sum
}

/// The chart in the row of a service or a realserver: its connections in the last 15 minutes. Empty if there were none.
pub(super) fn small(history: &History, name: &str, now: Timestamp) -> String {
    let Some(Series { values, .. }) = history.series(name, Range::QuarterHour, now).into_iter().next() else {
        return String::new();
    };
    let means = values.chunks(values.len() / SMALL_VALUES).map(|values| {
        let known: Vec<f32> = values.iter().flatten().copied().collect();
        #[expect(clippy::cast_precision_loss, reason = "the number of values is small")]
        let count = known.len() as f32;
        (!known.is_empty()).then(|| known.iter().sum::<f32>() / count)
    });
    let means: Vec<Option<f32>> = means.collect();
    if means.iter().flatten().all(|value| *value == 0.0) { String::new() } else { line(&means, SMALL) }
}

/// The SVG path of a line through all values, interrupted by gaps.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "coordinates are small"
)]
fn line(values: &[Option<f32>], (width, height): (usize, usize)) -> String {
    let highest = values.iter().flatten().copied().fold(f32::MIN_POSITIVE, f32::max);
    // Leave a margin, or half of the stroke would be clipped at the top and bottom.
    let room = (height - 2) as f32;
    let mut path = String::new();
    let mut is_connected = false;
    for (index, value) in values.iter().enumerate() {
        if let Some(value) = value {
            let x = index * width / values.len();
            let y = height - 1 - (value / highest * room) as usize;
            // A zero-length line draws an isolated value as a dot. Writing to a string does not fail.
            let _ = if is_connected { write!(path, " {x} {y}") } else { write!(path, "M{x} {y}L{x} {y}") };
        }
        is_connected = value.is_some();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::sample::rich;

    #[test]
    fn ticks_are_at_round_times() {
        let (status, history) = (rich(), History::default());
        let object = Subject { kind: SubjectKind::Service, name: "http".to_owned() };
        // (range, the ticks until 01:59:59 on November 21)
        let table = [
            (Range::QuarterHour, "300 01:50, 600 01:55"),
            (Range::SixHours, "300 22:00, 600 00:00"),
            (
                Range::Week,
                "117 Nov 15, 246 Nov 16, 375 Nov 17, 503 Nov 18, 632 Nov 19, 760 Nov 20, 889 Nov 21",
            ),
        ];
        for (range, expected) in table {
            let ticks = Charts::new(&status, &history, &object, range, status.generated_at).ticks;
            let ticks: Vec<_> = ticks.iter().map(|(place, text)| format!("{place} {text}")).collect();
            assert_eq!(ticks.join(", "), expected);
        }
    }

    #[test]
    fn gaps_interrupt_the_line() {
        let values = [Some(1.0), Some(2.0), None, Some(0.0)];
        assert_eq!(line(&values, (40, 12)), "M0 6L0 6 10 1M30 11L30 11");
        assert_eq!(line(&[None, None], (40, 12)), "");
    }
}
