//! When a message gets another attempt. The packet tests have the servers that refuse it.

use std::time::Duration;

use reqwest::StatusCode;

use super::seconds;
use crate::attempt::Retry;
use crate::send::pause;
use crate::webhook;

/// The ages of a message at all its attempts, in seconds.
fn attempts(retry: Retry) -> Vec<u64> {
    let mut ages = vec![0];
    while let Some(pause) = pause(retry, ages.len(), seconds(ages[ages.len() - 1])) {
        ages.push(ages[ages.len() - 1] + pause.as_secs());
    }
    ages
}

#[test]
fn only_temporary_failures_are_repeated_for_an_hour() {
    assert_eq!(attempts(Retry::Never), [0]);
    assert_eq!(attempts(Retry::Briefly), [0, 1, 6]);
    let later = attempts(Retry::Later);
    assert_eq!((&later[..8], later.last()), (&[0, 1, 6, 21, 51, 111, 231, 351][..], Some(&3591)));
    assert_eq!(attempts(Retry::After(seconds(1500))), [0, 1500, 3000]);
    assert_eq!(attempts(Retry::After(Duration::MAX)), [0]);
}

#[test]
fn the_answer_of_a_webhook_decides_about_the_next_attempt() {
    let now = "2026-11-20T09:00:00Z".parse().unwrap();
    let table = [
        (429, Some("30"), Retry::After(seconds(30))),
        (429, None, Retry::After(seconds(0))),
        (503, Some("Fri, 20 Nov 2026 09:02:00 GMT"), Retry::After(seconds(120))),
        (503, Some("Fri, 20 Nov 2026 08:00:00 GMT"), Retry::After(seconds(0))),
        (503, Some("soon"), Retry::Later),
        (408, None, Retry::Later),
        (404, None, Retry::Briefly),
    ];
    for (status, header, expected) in table {
        assert_eq!(
            webhook::retry(StatusCode::from_u16(status).unwrap(), header, now),
            expected,
            "{status} {header:?}"
        );
    }
}
