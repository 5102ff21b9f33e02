//! The axes of a chart, and the events on its time axis. Positions are percentages of the plot's width.

use jiff::Timestamp;
use support::format::{listed, truncated};

use super::events;
use crate::history::{Annotation, Window};
use crate::wording::Level;

const DAY: i64 = 24 * 3600;
/// The possible distances between two ticks, in seconds.
const INTERVALS: [i64; 12] = [30, 60, 120, 180, 300, 600, 1800, 3600, 7200, 6 * 3600, DAY, 2 * DAY];
/// As many labels of ticks fit on a phone.
const MAX_TICKS: i64 = 5;
/// Events that are closer than this share a marker.
const MIN_DISTANCE: f64 = 2.5;
/// The width of a character of a label, in the narrowest chart that shows all labels.
const CHARACTER: f64 = 1.3;
/// The longest label, in characters. It takes half of the width.
const MAX_LABEL: usize = 38;

/// A vertical line for events at about the same time.
pub(super) struct Marker {
    pub(super) x: f64,
    pub(super) level: Level,
    pub(super) label: String,
    pub(super) is_label_left: bool,
    /// The line of text above the plot that has room for the label, if any.
    pub(super) lane: Option<usize>,
}

/// The upper end of the value axis: a round number whose half is round, too.
pub(super) fn ceiling(highest: f64) -> f64 {
    if highest <= 0.0 {
        return 2.0;
    }
    let power = 10_f64.powf(highest.log10().floor());
    let factors = [1.0, 1.2, 1.6, 2.0, 3.0, 4.0, 6.0, 8.0];
    factors.into_iter().find(|factor| factor * power >= highest).unwrap_or(10.0) * power
}

#[expect(clippy::cast_precision_loss, reason = "a window has at most a week of seconds")]
fn position(window: &Window<'_>, second: i64) -> f64 {
    let span = window.time(window.steps() - 1) - window.start;
    ((second - window.start) * 1000 / span).min(1000) as f64 / 10.0
}

/// The positions and UTC labels of round times.
pub(super) fn ticks(window: &Window<'_>) -> Vec<(f64, String)> {
    let end = window.time(window.steps() - 1);
    let interval =
        INTERVALS.into_iter().find(|interval| interval * MAX_TICKS >= end - window.start).unwrap_or(DAY);
    let format = match interval {
        ..60 => "%T",
        DAY.. => "%b %-d",
        _ => "%H:%M",
    };
    let seconds = (window.start / interval + 1..=end / interval).map(|number| number * interval);
    let tick = |second| {
        let label = Timestamp::from_second(second).ok()?.strftime(format).to_string();
        Some((position(window, second), label))
    };
    seconds.filter_map(tick).collect()
}

/// The markers of the relevant events, newest first. Newer labels displace older ones.
#[expect(clippy::cast_precision_loss, reason = "labels are short")]
pub(super) fn markers(window: &Window<'_>, is_relevant: impl Fn(&Annotation) -> bool) -> Vec<Marker> {
    let mut groups: Vec<(f64, Vec<&Annotation>)> = Vec::new();
    for event in window.annotations().filter(|event| is_relevant(event)) {
        let x = position(window, event.at.as_second());
        match groups.last_mut() {
            Some((group_x, group)) if x - *group_x < MIN_DISTANCE => group.push(event),
            _ => groups.push((x, vec![event])),
        }
    }

    // Labels are placed from right to left. Each lane is free up to the left edge of its last label.
    let mut lanes_free_until = [f64::INFINITY; 2];
    let mut markers = Vec::new();
    for (x, group) in groups.into_iter().rev() {
        let (level, label) = summarise(group);
        let width = (label.len() + 1) as f64 * CHARACTER;
        let is_label_left = x > width;
        let left = if is_label_left { x - width } else { x };
        let lane = reserve_lane(&mut lanes_free_until, left, width);
        markers.push(Marker { x, level, label, is_label_left, lane });
    }
    markers
}

/// The worst level of the events that share a marker, and their label.
fn summarise(mut group: Vec<&Annotation>) -> (Level, String) {
    let has_cause = group.iter().any(|event| !events::is_consequence(event.kind));
    if has_cause {
        group.retain(|event| !events::is_consequence(event.kind));
    }
    group.sort_by_key(|event| std::cmp::Reverse(events::level(event.kind)));
    let level = group.first().map_or(Level::Note, |event| events::level(event.kind));

    let mut labels: Vec<_> = group.iter().map(|event| events::label(event.kind, &event.object)).collect();
    labels.dedup();
    let mut label = listed(&labels, 2);
    if label.len() > MAX_LABEL {
        label = listed(&labels, 1);
    }
    (level, truncated(&label, MAX_LABEL))
}

/// Reserves room for a label, and returns its lane. `None` if no lane has room.
fn reserve_lane(lanes_free_until: &mut [f64], left: f64, width: f64) -> Option<usize> {
    // The upper lane is filled first, so that the line of an older event ends below the label of a newer one.
    for (lane, free_until) in lanes_free_until.iter_mut().enumerate() {
        if left + width < *free_until {
            *free_until = left;
            return Some(lane);
        }
    }
    None
}
