//! Each character of a timeline stands for one second.

use config::{After, Alert, Compare, Occasion, Period};
use proptest::prelude::*;

use super::{Clock, alert, limit, name, observe, sample, seconds, with_alerts};
use crate::{Alerts, ServiceSample};

/// `.` no failure, `a` web1 fails, `b` web2, `c` both, `x` web1 for another reason, `h` web1, but suppressed.
fn sample_for(letter: char, failures: u32) -> ServiceSample {
    let failing: &[_] = match letter {
        'a' | 'h' => &[("web1", "refused")],
        'x' => &[("web1", "no route")],
        'b' => &[("web2", "refused")],
        'c' => &[("web1", "refused"), ("web2", "refused")],
        _ => &[],
    };
    let suppressed_by = (letter == 'h').then(|| "service db is down".to_owned());
    ServiceSample { suppressed_by, ..sample("http", failing, failures) }
}

/// The messages: `D` outage, `U` its end, `S` start, `-` none.
fn messages(alerts: &mut Alerts, timeline: &str) -> String {
    let clock = Clock::start();
    let mut failures = 0;
    let mut letter = |(second, letter)| {
        failures = if letter == '.' { 0 } else { failures + 1 };
        let deliveries = observe(alerts, &clock.after(seconds(second)), &[sample_for(letter, failures)]);
        match deliveries.as_slice() {
            [] => '-',
            [delivery] => match delivery.message.occasion {
                Occasion::Down => 'D',
                Occasion::Up => 'U',
                Occasion::Startup => 'S',
                Occasion::Event(_) | Occasion::Test | Occasion::ServiceDown | Occasion::ServiceUp => 'E',
            },
            several => panic!("{several:?}"),
        }
    };
    (0..).zip(timeline.chars()).map(&mut letter).collect()
}

#[test]
fn messages_are_sent_when_mon_would_send_them() {
    use Occasion::{Down, Startup, Up};
    let down_and_up = alert;
    let every = |count| Alert { every: Some(seconds(count)), ..alert() };
    let after = |after| Alert { after, ..alert() };
    let period = |text| Alert { period: Period::parse(text).unwrap(), ..alert() };
    let table = [
        ("nothing", down_and_up(), "....", "----"),
        ("begin and end", down_and_up(), "..aaa..", "--D--U-"),
        ("only the begin", Alert { on: [Down].into(), ..alert() }, "aa.", "D--"),
        ("only the end", Alert { on: [Up].into(), ..alert() }, "aa.", "--U"),
        ("the start", Alert { on: [Startup].into(), ..alert() }, ".a.", "S--"),
        (
            "a failure replaces the message about the start",
            Alert { on: [Down, Startup].into(), ..alert() },
            "a.",
            "D-",
        ),
        ("out of period at the start", Alert { on: [Startup].into(), ..period("none") }, "..", "--"),
        ("other failures in an outage", down_and_up(), "aabbc.", "D-D-DU"),
        ("other details in an outage", down_and_up(), "aaxx.", "D---U"),
        (
            "other details, if they are compared",
            Alert { compare: Compare::Detail, ..alert() },
            "aaxx.",
            "D-D-U",
        ),
        ("again", every(3), "aaaaaaaa.", "D--D--D-U"),
        ("again, others meanwhile", every(3), "aabbbb", "D-D--D"),
        ("an end resets the time", every(9), "aa.aa.", "D-UD-U"),
        (
            "an end does not reset it if nothing is compared",
            Alert { compare: Compare::Nothing, ..every(4) },
            "ab.a.aa.",
            "D-U--D-U",
        ),
        ("a number of failures in a row", after(After::Failures(3)), "aa.aaaa.", "-----D-U"),
        ("a time of failure", after(After::Time(seconds(3))), "aa.aaaaa.", "------D-U"),
        ("failures within a time", after(After::FailuresWithin(3, seconds(4))), "a.a.a.", "----DU"),
        ("failures too far apart", after(After::FailuresWithin(3, seconds(3))), "a.a.a.", "------"),
        ("the limit, for each outage", Alert { limit: limit(2), ..every(1) }, "aaaa.aaa", "DD--UDD-"),
        ("the limit applies to other failures, too", Alert { limit: limit(2), ..every(9) }, "abc.", "DD-U"),
        ("no end where the begin was not sent", after(After::Failures(3)), "aa.", "---"),
        ("unless `always_up` is set", Alert { always_up: true, ..after(After::Failures(3)) }, "aa..", "--U-"),
        ("an end after long outages only", Alert { up_after: seconds(3), ..alert() }, "aa.aaa.", "D--D--U"),
        ("suppressed at first", down_and_up(), "hha.", "--DU"),
        ("suppressed until the end", down_and_up(), "hh.", "---"),
        ("suppressed after the first message", every(1), "ahha.", "D--DU"),
        ("the period begins at nine", period("hr {9-17}"), "aaaaaaaaaaaa.", "----------D-U"),
        ("the end is out of the period", period("sec {50-52}"), "aaaa.a", "D-----"),
        ("never", period("none"), "aa.", "---"),
        ("for another service", Alert { services: Some([name("smtp")].into()), ..alert() }, "aa.", "---"),
        ("for this service", Alert { services: Some([name("http")].into()), ..alert() }, "aa.", "D-U"),
    ];
    for (case, alert, timeline, expected) in table {
        assert_eq!(messages(&mut with_alerts(&[alert]), timeline), expected, "{case}: {timeline}");
    }
}

#[test]
fn the_reason_for_suppression_is_known() {
    let period = Alert { period: Period::parse("none").unwrap(), ..alert() };
    let table = [
        ("no failure", alert(), "a.", None),
        ("sent just now", alert(), "a", None),
        ("sent", alert(), "aa", Some("sent")),
        ("sent, again", Alert { every: Some(seconds(9)), ..alert() }, "aaa", Some("sent; repeated in 7s")),
        ("suppressed", alert(), "h", Some("suppressed: service db is down")),
        ("period", period, "a", Some("outside its period")),
        ("limit", Alert { limit: limit(1), ..alert() }, "ab", Some("limit reached: 1")),
        ("not due", Alert { after: After::Failures(2), ..alert() }, "a", Some("not due yet")),
    ];
    for (case, alert, timeline, expected) in table {
        let mut alerts = with_alerts(&[alert]);
        messages(&mut alerts, timeline);
        let reasons: Vec<String> = alerts.suppressions().map(|(_, reason)| reason.to_string()).collect();
        assert_eq!(reasons, expected.into_iter().collect::<Vec<_>>(), "{case}");
    }
}

#[test]
fn each_alert_has_its_own_state_which_survives_a_reload() {
    let once = alert();
    let twice = Alert { every: Some(seconds(1)), limit: limit(2), ..alert() };
    let mut alerts = with_alerts(&[once.clone(), twice.clone()]);
    let clock = Clock::start();
    let count = |alerts: &mut Alerts, second| {
        observe(alerts, &clock.after(seconds(second)), &[sample_for('a', 1)]).len()
    };
    assert_eq!(count(&mut alerts, 0), 2);
    alerts.set_alerts(&[twice.clone(), once]);
    assert_eq!(count(&mut alerts, 1), 1);
    assert_eq!(count(&mut alerts, 2), 0);
    // A new alert does not count the messages of others.
    alerts.set_alerts(&[twice, Alert { limit: limit(3), ..alert() }]);
    assert_eq!(count(&mut alerts, 3), 1);
}

#[test]
fn the_end_of_an_outage_is_logged() {
    let mut alerts = with_alerts(&[]);
    let clock = Clock::start();
    let mut downtimes = Vec::new();
    for (second, letter) in (0..).zip(".aab..c.".chars()) {
        downtimes.extend(alerts.track_outages(&clock.after(seconds(second)), &[sample_for(letter, 1)]));
    }
    let begin = clock.after(seconds(0)).timestamp().as_second();
    let lines: Vec<String> = downtimes.iter().map(ToString::to_string).collect();
    let expected = [
        format!("{} web http {} 3 6 web2", begin + 4, begin + 1),
        format!("{} web http {} 1 6 web1 web2", begin + 7, begin + 6),
    ];
    assert_eq!(lines, expected);
}

fn any_alert() -> impl Strategy<Value = Alert> {
    let after = prop_oneof![
        (1..4_u32).prop_map(After::Failures),
        (0..4_u64).prop_map(|time| After::Time(seconds(time))),
        (1..4_u32, 1..9_u64).prop_map(|(count, within)| After::FailuresWithin(count, seconds(within))),
    ];
    let compare = prop_oneof![Just(Compare::Summary), Just(Compare::Detail), Just(Compare::Nothing)];
    (after, compare, 1..9_u64, 0..4_u32, 0..4_u64).prop_map(|(after, compare, every, most, up_after)| Alert {
        after,
        compare,
        every: Some(seconds(every)),
        limit: limit(most),
        up_after: seconds(up_after),
        ..alert()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn messages_respect_the_limits_and_an_end_follows_a_start(
        alert in any_alert(),
        timeline in "[.aabchx]{0,60}",
    ) {
        let every = alert.every.unwrap().as_secs();
        let sent = messages(&mut with_alerts(std::slice::from_ref(&alert)), &timeline);
        let mut in_outage = Vec::new();
        let mut before = None;
        for (second, (letter, sent)) in (0_u64..).zip(timeline.chars().zip(sent.chars())) {
            // Both failures of web1 have the same summary.
            let summary = if letter == 'x' { 'a' } else { letter };
            match sent {
                'D' => {
                    prop_assert!(!matches!(letter, '.' | 'h'), "{second}");
                    in_outage.push((second, letter, summary));
                    prop_assert!(alert.limit.is_none_or(|limit| in_outage.len() <= limit.get() as usize));
                    let same = |&&(_, other, words): &&(u64, char, char)| match alert.compare {
                        Compare::Summary => words == summary,
                        Compare::Detail => other == letter,
                        Compare::Nothing => true,
                    };
                    if let [.., last, _] = in_outage.as_slice() && same(&last) {
                        prop_assert!(second - last.0 >= every, "{second}");
                    }
                    if let Some(before) = before.filter(|_| alert.compare == Compare::Nothing) {
                        prop_assert!(second - before >= every, "{second}");
                    }
                    before = Some(second);
                }
                'U' => prop_assert!(letter == '.' && !in_outage.is_empty(), "{second}"),
                _ => {}
            }
            if letter == '.' {
                in_outage.clear();
            }
        }
    }
}
