use std::time::Duration;

use config::Interface;
use failover::BootTime;

use super::{AnnouncementSchedule, SPACING};
use crate::InterfaceAddress;

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn address(number: u16) -> InterfaceAddress {
    let [high, low] = number.to_be_bytes();
    let net = format!("10.0.{high}.{low}/16").parse().unwrap();
    InterfaceAddress { interface: Interface::new("eth0").unwrap(), net }
}

/// Polls a schedule at each timeout until its end. Returns what was announced, with the milliseconds since `start`.
fn follow(schedule: &mut AnnouncementSchedule, start: BootTime) -> Vec<(u128, InterfaceAddress)> {
    let mut sent = Vec::new();
    while let Some(now) = schedule.poll_timeout() {
        let address = schedule.poll(now).expect("an announcement is due");
        sent.push((now.since(start).as_millis(), address));
        assert!(sent.len() < 1000, "announcements end");
    }
    sent
}

#[test]
fn an_address_is_announced_five_times() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    schedule.start(start, address(1));
    let expected = [0, 250, 1000, 3000, 10_000].map(|at| (at, address(1)));
    assert_eq!(follow(&mut schedule, start), expected);
    assert_eq!(schedule.poll(start + millis(60_000)), None);
}

#[test]
fn nothing_is_announced_early() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    assert_eq!((schedule.poll(start), schedule.poll_timeout()), (None, None));
    schedule.start(start, address(1));
    assert_eq!(schedule.poll(start), Some(address(1)));
    assert_eq!(schedule.poll(start), None);
    assert_eq!(schedule.poll(start + millis(249)), None);
    assert_eq!(schedule.poll(start + millis(250)), Some(address(1)));
}

#[test]
fn a_late_poll_causes_no_burst() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    schedule.start(start, address(1));
    assert_eq!(schedule.poll(start), Some(address(1)));
    let late = start + millis(5000);
    assert_eq!(schedule.poll(late), Some(address(1)));
    assert_eq!(schedule.poll(late), None);
    assert_eq!(schedule.poll_timeout(), Some(late + millis(750)));
}

#[test]
fn a_stopped_address_is_no_longer_announced() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    schedule.start(start, address(1));
    schedule.start(start, address(2));
    assert_eq!(schedule.poll(start), Some(address(1)));
    schedule.stop(&address(1));
    schedule.stop(&address(3));
    assert!(follow(&mut schedule, start).iter().all(|(_, sent)| *sent == address(2)));
}

#[test]
fn a_second_start_repeats_the_whole_schedule() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    schedule.start(start, address(1));
    assert_eq!(schedule.poll(start), Some(address(1)));
    let again = start + millis(100);
    schedule.start(again, address(1));
    let expected = [0, 250, 1000, 3000, 10_000].map(|at| (at, address(1)));
    assert_eq!(follow(&mut schedule, again), expected);
}

#[test]
fn announcements_of_many_addresses_are_spaced() {
    let start = BootTime::now();
    let mut schedule = AnnouncementSchedule::default();
    for number in 0..300 {
        schedule.start(start, address(number));
    }
    let mut counts = [0; 300];
    let mut last = None;
    let mut first_round = start;
    while let Some(now) = schedule.poll_timeout() {
        assert!(last.is_none_or(|last| now >= last + SPACING));
        let sent = schedule.poll(now).unwrap();
        let number = (0..300).find(|number| address(*number) == sent).unwrap();
        let count = &mut counts[usize::from(number)];
        if *count == 0 {
            first_round = now;
        }
        *count += 1;
        last = Some(now);
    }
    assert_eq!(counts, [5; 300]);
    // The first announcement of each address precedes all repetitions.
    assert_eq!(first_round, start + 299 * SPACING);
}
