//! Defines the charts on the pages of services, nodes and realservers.
//!
//! The history records their values every 10 seconds. Adding a chart also affects the file format: see `history::file`.

use super::Realserver;
use super::summary::Traffic;
use crate::support::format::{duration, rate};

/// The quantity that a chart on the status page shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    pub title: &'static str,
    unit: Unit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    One,
    PerSecond,
    BytesPerSecond,
    Seconds,
}

/// A chart: its metric, and the function that reads its value.
pub(super) type Chart<T> = (Metric, fn(&T) -> f64);

/// The traffic charts of services and nodes.
pub(super) const TRAFFIC: [Chart<Traffic>; 3] = [
    (Metric { title: "new connections", unit: Unit::PerSecond }, |traffic| traffic.connections_per_second),
    (Metric { title: "from clients", unit: Unit::BytesPerSecond }, |traffic| traffic.bytes_in_per_second),
    (Metric { title: "to clients", unit: Unit::BytesPerSecond }, |traffic| traffic.bytes_out_per_second),
];
pub(super) const REALSERVER: [Chart<Realserver>; 2] = [
    (Metric { title: "connections", unit: Unit::One }, |realserver| {
        f64::from(realserver.active_everywhere) + f64::from(realserver.inactive_everywhere)
    }),
    (Metric { title: "duration of checks", unit: Unit::Seconds }, |realserver| {
        realserver.check.as_ref().map_or(f64::NAN, |check| check.seconds)
    }),
];

/// The charted metrics of the service, realserver or node with this name. Only the names of realservers contain a `/`.
#[must_use]
pub fn metrics(name: &str) -> Vec<Metric> {
    if name.contains('/') {
        REALSERVER.iter().map(|(metric, _)| *metric).collect()
    } else {
        TRAFFIC.iter().map(|(metric, _)| *metric).collect()
    }
}

impl Metric {
    pub(super) fn text(self, value: f32) -> String {
        let value = f64::from(value);
        match self.unit {
            Unit::One => rate(value),
            Unit::PerSecond => format!("{}/s", rate(value)),
            Unit::BytesPerSecond => format!("{}B/s", rate(value)),
            Unit::Seconds => duration(value),
        }
    }
}
