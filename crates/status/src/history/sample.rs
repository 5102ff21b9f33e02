//! A history for tests and screenshots.

use jiff::SignedDuration;

use super::{Event, History, Kind, Status};
use crate::sample::Scenario;
use crate::summary::Traffic;

/// A quarter of an hour of varying traffic that ends with `status`. Before its first problem, the cluster was healthy.
pub fn quarter_hour(status: &Status, events: &[Event]) -> History {
    let mut history = History::default();
    let mut events = events.to_vec();
    events.sort_by_key(|event| event.at);
    history.annotate(&events);
    let [healthy, failed_over] = [Scenario::Healthy, Scenario::DirectorDead].map(Scenario::status);
    for step in (0..90).rev() {
        let at = status.generated_at - SignedDuration::from_secs(10) * step;
        let loses_quorum_later = status.cluster.as_ref().is_some_and(|it| !it.quorate && it.since > at);
        let source = match step {
            1.. if status.problems.iter().all(|problem| problem.since > at) => &healthy,
            1.. if loses_quorum_later => &failed_over,
            _ => status,
        };
        let mut sample = Status { generated_at: at, ..source.clone() };
        let is_failover =
            |it: &Event| it.kind == Kind::NodeDead && (0..10).contains(&at.duration_since(it.at).as_secs());
        let dip = if events.iter().any(is_failover) { 0.7 } else { 1.0 };
        let wave = |number: i32| {
            let step = f64::from(step);
            let number = f64::from(number);
            dip * (1.0 - 0.16 * (step / (9.0 + number)).sin() + 0.04 * (step * (0.7 + number / 3.0)).sin())
        };
        for (service, number) in sample.services.iter_mut().zip(0..) {
            scale(&mut service.traffic, wave(number));
            scale(&mut service.elsewhere, wave(number));
        }
        for (node, number) in sample.cluster.iter_mut().flat_map(|it| &mut it.nodes).zip(0..) {
            scale(&mut node.traffic, wave(number));
        }
        history.record(&sample);
    }
    history
}

fn scale(traffic: &mut Traffic, factor: f64) {
    traffic.connections_per_second *= factor;
    traffic.bytes_in_per_second *= factor;
    traffic.bytes_out_per_second *= factor;
}
