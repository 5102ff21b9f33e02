use config::{Alert, Occasion};

use super::{Clock, alert, observe, sample, seconds, with_alerts};
use crate::message::MAX_MESSAGES;
use crate::{Delivery, ServiceSample};

/// This many services, of which some fail.
fn services(count: usize, fails: impl Fn(usize) -> bool) -> Vec<ServiceSample> {
    let both: &[_] = &[("web1", "refused"), ("web2", "refused")];
    let service = |index| sample(&format!("s{index}"), if fails(index) { both } else { &[] }, 1);
    (0..count).map(service).collect()
}

fn names(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| delivery.message.service.as_str()).collect()
}

#[test]
fn ten_failures_at_once_cause_ten_messages() {
    let deliveries =
        observe(&mut with_alerts(&[alert()]), &Clock::start().after(seconds(0)), &services(10, |_| true));
    assert_eq!(names(&deliveries), ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8", "s9"]);
}

#[test]
fn the_tenth_message_summarises_all_further_failures() {
    let clock = Clock::start();
    let mut alerts = with_alerts(&[alert()]);
    let deliveries = observe(&mut alerts, &clock.after(seconds(0)), &services(1000, |_| true));
    assert_eq!(names(&deliveries), ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8", "991 services"]);
    let digest = &deliveries[MAX_MESSAGES - 1].message;
    assert_eq!(
        digest.text.summary,
        "991 more services (991 down) with 1982 failing realservers: s9 s10 s11 s12 s13 s14 s15 s16 s17 s18 ..."
    );
    assert_eq!((digest.occasion, digest.services, digest.group.as_str()), (Occasion::Down, 991, "lvsd"));
    let lines: Vec<&str> = digest.text.detail.lines().collect();
    assert_eq!((lines.len(), lines[0]), (991, "down web/s9: web1 web2"));
    // Failures in a summary are not reported again.
    assert_eq!(observe(&mut alerts, &clock.after(seconds(1)), &services(1000, |_| true)).len(), 0);
    // The same limit applies to recoveries.
    assert_eq!(
        observe(&mut alerts, &clock.after(seconds(2)), &services(1000, |_| false)).len(),
        MAX_MESSAGES
    );
}

#[test]
fn failures_are_sent_before_recoveries() {
    let clock = Clock::start();
    let mut alerts = with_alerts(&[alert()]);
    observe(&mut alerts, &clock.after(seconds(0)), &services(12, |index| index < 8));
    let deliveries = observe(&mut alerts, &clock.after(seconds(1)), &services(12, |index| index >= 8));
    assert_eq!(names(&deliveries), ["s8", "s9", "s10", "s11", "s0", "s1", "s2", "s3", "s4", "3 services"]);
    let digest = &deliveries[MAX_MESSAGES - 1].message;
    assert_eq!(digest.text.summary, "3 more services (3 up) with 0 failing realservers: s5 s6 s7");
}

#[test]
fn the_limit_applies_to_each_alert() {
    let other = Alert { every: Some(seconds(60)), ..alert() };
    let deliveries = observe(
        &mut with_alerts(&[alert(), other]),
        &Clock::start().after(seconds(0)),
        &services(50, |_| true),
    );
    assert_eq!(deliveries.len(), 2 * MAX_MESSAGES);
}
