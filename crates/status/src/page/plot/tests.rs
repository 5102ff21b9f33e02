use jiff::SignedDuration;
use support::events::{Event, Events, Kind};

use super::*;
use crate::charts::NEW;
use crate::history::{History, Range, node_name};
use crate::sample::{Scenario, many, now, rich};
use crate::{RealserverState, ServiceState, Status};

fn record(history: &mut History, age: i64, status: &Status) {
    history.record(&Status { generated_at: now() - SignedDuration::from_secs(age), ..status.clone() });
}

#[test]
fn ticks_are_at_round_times_within_the_data() {
    // (range, age of the first sample in seconds, the ticks until 02:00 on November 21)
    let table = [
        (Range::QuarterHour, 0, "50 01:59:30, 100 02:00:00"),
        (Range::QuarterHour, 240, "25 01:57, 50 01:58, 75 01:59, 100 02:00"),
        (Range::SixHours, 7200, "25 00:30, 50 01:00, 75 01:30, 100 02:00"),
        (Range::Week, 50 * 3600, "48 Nov 20, 96 Nov 21"),
    ];
    for (range, age, expected) in table {
        let mut history = History::default();
        record(&mut history, age, &rich());
        record(&mut history, 0, &rich());
        let ticks = axes::ticks(&history.window(range, now()).fitted());
        let ticks: Vec<_> = ticks.iter().map(|(x, text)| format!("{x} {text}")).collect();
        assert_eq!(ticks.join(", "), expected);
    }
}

#[test]
fn gaps_interrupt_the_area() {
    let path = area(&[Some(1.0), Some(2.0), None, Some(1.0)], 2.0);
    assert_eq!(path, "M0 400h-.5V200L0 200 1 0h.5V400zM3 400h-.5V200L3 200h.5V400z");
    assert_eq!(area(&[None, None], 2.0), "");
}

#[test]
fn the_smallest_services_share_a_band() {
    let mut status = many(10, 10, RealserverState::Up);
    let mut history = History::default();
    for (service, rate) in zip(&mut status.services, 1..) {
        service.traffic.connections_per_second = f64::from(rate) / 4.0;
    }
    record(&mut history, 0, &status);
    let parts: Vec<_> = status.services.iter().map(|it| Part::new(&it.name, it.name.clone())).collect();
    let chart = Chart::new(&history.window(Range::QuarterHour, now()).fitted(), NEW, &parts, |_| true);
    let band =
        |index: usize| format!("{}{}", chart.bands[index].label, chart.texts(&chart.bands[index].values));
    assert_eq!([band(0), band(7)], ["service-3,,,,,,1/s", "3 others,,,,,,1.5/s"]);
    assert_eq!(chart.scale().map(|(_, label)| label), ["16/s", "8/s", "0/s"]);
}

#[test]
fn labels_of_events_do_not_overlap() {
    let events = Events::default();
    events.record(Kind::RealserverUp, "http/web1", "", "check");
    events.record(Kind::Applied, "lvsd.toml", "", "reload");
    events.record(Kind::NodeDead, "node lb1", "", "cluster");
    events.record(Kind::VipMoved, "vip public", "", "cluster");
    events.record(Kind::VipAcquired, "vip public", "", "cluster");
    let aged = |(event, age)| Event { at: now() - SignedDuration::from_secs(age), ..event };
    let mut history = History::default();
    history.annotate(&zip(events.since(0), [120, 80, 25, 25, 24]).map(aged).collect::<Vec<_>>());
    let markers = axes::markers(&history.window(Range::QuarterHour, now()), |_| true);
    let labels: Vec<_> = markers.iter().map(|it| (&*it.label, it.lane)).collect();
    assert_eq!(labels, [("lb1 dead, public moved", Some(0)), ("reload", Some(1)), ("web1 up", None)]);
}

#[test]
fn a_strip_shows_an_outage_of_one_step() {
    let mut status = many(1, 1, RealserverState::Up);
    let mut history = History::default();
    for step in (0..90).rev() {
        status.services[0].state = if step == 4 { ServiceState::Down } else { ServiceState::Up };
        record(&mut history, step * 10, &status);
    }
    let strip = Strip::new(&history.window(Range::QuarterHour, now()), "service-0");
    assert_eq!(strip.paths, [(Level::Good, "M0 2h28M29 2h1".into()), (Level::Bad, "M28 2h1".into())]);
}

#[test]
fn the_traffic_of_a_director_that_is_not_heard_is_unknown_instead_of_zero() {
    let [healthy, no_quorum] = [Scenario::Healthy, Scenario::NoQuorum].map(Scenario::status);
    let mut history = History::default();
    for step in (0..=10).rev() {
        record(&mut history, step * 10, if (3..=4).contains(&step) { &no_quorum } else { &healthy });
    }
    let window = history.window(Range::QuarterHour, now()).fitted();
    let service = &healthy.services[0].name;
    let nodes = ["lb1", "lb2"].map(|name| Part::new(name, node_name(name)));
    for parts in [&[Part::new(service, service.clone())][..], &nodes] {
        let chart = Chart::new(&window, NEW, parts, |_| true);
        assert_eq!(chart.bands[0].values[6..8], [None, None]);
        assert_eq!(chart.unknown, [("55.0".to_owned(), "20.0".to_owned())]);
    }
}

#[test]
fn the_time_before_a_new_service_is_not_unknown() {
    let mut history = History::default();
    for step in (0..=10).rev() {
        record(&mut history, step * 10, &many(if step > 5 { 1 } else { 2 }, 1, RealserverState::Up));
    }
    let parts = ["service-0", "service-1"].map(|name| Part::new(name, name.to_owned()));
    let chart = Chart::new(&history.window(Range::QuarterHour, now()).fitted(), NEW, &parts, |_| true);
    assert_eq!(chart.unknown, []);
}
