//! The history has the outages that clients had, and no others.

use super::*;
use crate::ServiceState;
use crate::sample::scenario::{fail, kill, place};
use crate::sample::{Scenario, before};

/// Records a status as that of `ago` seconds before now, and returns the availability of its first service.
fn sample(history: &mut History, ago: i64, status: &Status) -> Option<f32> {
    history.record(&Status { generated_at: before(ago), ..status.clone() });
    latest(history, Range::QuarterHour, ago)
}

fn latest(history: &History, range: Range, ago: i64) -> Option<f32> {
    *history.series(&pool_name("https"), range, before(ago))[1].values.last().unwrap()
}

fn healthy_until(ago: i64) -> History {
    let mut history = History::default();
    sample(&mut history, ago, &Scenario::Healthy.status());
    history
}

fn without_owner() -> Status {
    Scenario::Healthy.with(|status| place(&mut status.vips[0], None, before(100), "not placed yet"))
}

#[test]
fn a_first_start_is_no_outage_unless_it_fails() {
    let unchecked = Scenario::DirectorDead.with(|status| status.services[0].state = ServiceState::Down);
    for status in [without_owner(), unchecked] {
        let mut history = History::default();
        history.set_start(before(45));
        assert!(history.record(&Status { generated_at: before(45), ..status.clone() }).is_transient);
        assert_eq!([35, 25, 15].map(|ago| sample(&mut history, ago, &status)), [None, None, Some(0.0)]);
    }

    let failed =
        Scenario::DirectorDead.with(|status| (0..5).for_each(|it| fail(&mut status.services[0], it)));
    let mut history = History::default();
    history.set_start(before(5));
    assert_eq!(sample(&mut history, 5, &failed), Some(0.0));
}

#[test]
fn a_restarted_director_records_only_an_outage_that_it_knows() {
    for (status, expected) in [(Scenario::NoQuorum.status(), None), (without_owner(), Some(0.0))] {
        let mut history = healthy_until(15);
        history.set_start(before(5));
        assert_eq!(sample(&mut history, 5, &status), expected);
    }
}

#[test]
fn a_failover_between_two_samples_is_recorded_once_and_a_planned_move_is_not() {
    let failover = Scenario::Healthy.with(|status| kill(status, 0, 22));
    let planned =
        Scenario::Healthy.with(|status| place(&mut status.vips[0], Some("lb2"), before(21), "moved"));
    for (status, expected) in [(failover, 0.5), (planned, 1.0)] {
        let mut history = healthy_until(25);
        assert_eq!([15, 5].map(|ago| sample(&mut history, ago, &status)), [Some(expected), Some(1.0)]);
    }
}

#[test]
fn a_fault_that_ends_before_the_next_sample_is_recorded() {
    for (scenario, expected) in [(Scenario::DirectorDead, 0.5), (Scenario::Healthy, 1.0)] {
        // This director has the VIP only in the first scenario.
        let status = scenario.with(|status| status.services[0].recovered_at = Some(before(9)));
        assert_eq!(sample(&mut healthy_until(15), 5, &status), Some(expected), "{scenario:?}");
    }
    for (object, expected) in [("vip public", 0.5), ("vip internal", 1.0)] {
        let mut history = healthy_until(15);
        history.annotations.push_back(Annotation {
            at: before(9),
            kind: Kind::LeaseExpired,
            object: object.into(),
        });
        assert_eq!(sample(&mut history, 5, &Scenario::Healthy.status()), Some(expected), "{object}");
    }
}

#[test]
fn an_outage_of_one_sample_is_still_visible_in_the_week() {
    let mut history = History::default();
    let healthy = Scenario::Healthy.status();
    let earlier_steps = (1..30).rev().map(|step| step * 240 + 5);
    let last_step = (1..24).rev().map(|step| step * 10 + 5);
    for ago in earlier_steps.chain(last_step) {
        sample(&mut history, ago, &healthy);
    }
    sample(&mut history, 5, &without_owner());
    assert!(latest(&history, Range::Week, 5).unwrap() < 1.0);
}

#[test]
fn a_fault_of_a_standby_is_no_outage() {
    assert_eq!(sample(&mut healthy_until(15), 5, &Scenario::CutOff.status()), None);
    assert_eq!(sample(&mut healthy_until(15), 5, &Scenario::NoQuorum.status()), None);

    let quorum_regained = Scenario::DirectorDead.with(|status| {
        status.vips[0].since = before(24);
        status.vips[0].changed_at = Some(before(9));
    });
    assert_eq!(sample(&mut healthy_until(15), 5, &quorum_regained), Some(1.0));
}
