mod availability;
mod properties;

use jiff::SignedDuration;
use sha2::{Digest as _, Sha256};
use support::events::Events;

use super::*;
use crate::RealserverState;
use crate::sample::{many, now, rich};

/// Records a status with this number of connections per second for each number of seconds after [`now`].
fn record(history: &mut History, samples: impl IntoIterator<Item = (i64, f64)>) -> Timestamp {
    let mut at = now();
    for (seconds, rate) in samples {
        at = now() + SignedDuration::from_secs(seconds);
        let mut status = Status { generated_at: at, ..rich() };
        status.services[0].traffic.connections_per_second = rate;
        history.record(&status);
    }
    at
}

/// The last connections per second of the first service.
fn last<const N: usize>(history: &History, range: Range, at: Timestamp) -> [Option<f32>; N] {
    let series = history.series("https", range, at);
    assert_eq!((series[0].metric.title, series[0].values.len()), ("new connections", range.rows().into()));
    *series[0].values.last_chunk().unwrap()
}

#[test]
fn longer_ranges_have_means() {
    let mut history = History::default();
    // 2026-11-21T02:00:00Z is the start of a step in all ranges.
    let end = record(&mut history, (0..48).map(|step| (step * 10, if step < 24 { 10.0 } else { 20.0 })));
    assert_eq!(last(&history, Range::QuarterHour, end), [Some(20.0); 3]);
    assert_eq!(last(&history, Range::SixHours, end), [None, Some(10.0), Some(20.0)]);
    assert_eq!(last(&history, Range::Week, end), [None, Some(15.0)]);
    let later = end + SignedDuration::from_secs(20);
    assert_eq!(last(&history, Range::QuarterHour, later), [Some(20.0), None, None]);
}

#[test]
fn repeated_values_are_stored_once() {
    let mut repeated = History::default();
    let mut recorded = History::default();
    let sample = repeated.record(&Status { generated_at: now(), ..rich() });
    for at in (0..100).map(|step| now() + SignedDuration::from_secs(step * 10)) {
        repeated.repeat(&sample, at);
        recorded.record(&Status { generated_at: at, ..rich() });
    }
    assert_eq!(repeated, recorded);
    for history in [History::decode(&repeated.encode()).unwrap(), repeated, recorded] {
        let first = &history.tables[0][0].values;
        assert!(history.tables.iter().flatten().all(|row| Arc::ptr_eq(&row.values, first)));
    }
}

#[test]
fn old_rows_are_forgotten() {
    let mut history = History::default();
    let end = record(&mut history, (0..8 * 24 * 12).map(|step| (step * 5 * 60, 1.0)));
    for (range, table) in zip(Range::VARIANTS, &history.tables) {
        assert!(table.len() <= range.rows().into(), "{range:?}");
    }
    assert_eq!(last(&history, Range::Week, end), [Some(1.0); 84]);
}

#[test]
fn a_clock_that_is_set_back_causes_only_a_gap() {
    let mut history = History::default();
    record(&mut history, [(0, 1.0), (10, 1.0), (300, 2.0), (310, 2.0)]);
    let end = record(&mut history, [(20, 3.0), (30, 3.0)]);
    assert_eq!(last(&history, Range::QuarterHour, end), [None, Some(1.0), Some(1.0), Some(3.0), Some(3.0)]);

    // A daemon that starts before the clock is set, with full tables.
    let end = record(&mut history, (0..200).map(|step| (1000 + step * 10, 4.0)));
    for second in 0..10 {
        let before = now() - SignedDuration::from_hours(24 * 365) + SignedDuration::from_secs(second * 10);
        history.record(&Status { generated_at: before, ..rich() });
    }
    assert_eq!(last(&history, Range::QuarterHour, end), [Some(4.0); 80]);
}

#[test]
fn realservers_keep_their_values_when_others_come_and_go() {
    let mut history = History::default();
    history.record(&rich());
    let mut changed = rich();
    changed.services[0].realservers.remove(0);
    changed.services.swap(0, 1);
    history.record(&changed);
    let connections =
        |name| history.series(name, Range::QuarterHour, rich().generated_at).first().map(|it| it.values[89]);
    assert_eq!(connections("https/apache2"), Some(Some(15.0)));
    assert_eq!(connections("https"), Some(Some(1_232.0)), "rounded to 8 bits");
    assert_eq!(connections("https/apache1"), None);
}

#[test]
fn a_damaged_file_is_rejected() {
    let mut history = History::default();
    let end = record(&mut history, [(0, 1.0), (10, 2.0)]);
    let events = Events::default();
    events.record(Kind::RealserverDown, "https/apache1", "L4CON", "http");
    events.record(Kind::Applied, "lvsd.toml", "1 change", "reload");
    events.record(Kind::Applied, "lvsd.toml", "1 change", "discovery");
    history.annotate(&events.since(0));
    assert_eq!(history.annotations.len(), 2);

    let file = history.encode();
    let read = History::decode(&file).unwrap();
    assert_eq!(read, history);
    assert_eq!(last(&read, Range::QuarterHour, end), [Some(1.0), Some(2.0)]);
    assert_eq!(History::decode(&History::default().encode()), Some(History::default()));
    for place in 0..file.len() {
        let mut damaged = file.clone();
        damaged[place] ^= 1;
        assert_eq!(History::decode(&damaged), None, "byte {place}");
        assert_eq!(History::decode(&file[..place]), None, "the first {place} bytes");
    }
}

#[test]
fn a_file_of_a_later_release_is_read() {
    const MAGIC: usize = b"lvsd history 1\n".len();
    let mut history = History::default();
    record(&mut history, [(0, 1.0), (10, 2.0)]);
    let file = history.encode();
    let (magic, rest) = file.split_at(MAGIC);
    let (length, rest) = rest.split_first_chunk().unwrap();
    let (head, rest) = rest.split_at(u64::from_be_bytes(*length).try_into().unwrap());
    let (values, _) = rest.split_at(rest.len() - 32);

    let mut head: serde_json::Value = serde_json::from_slice(head).unwrap();
    head["more"] = 1.into();
    head["annotations"] = serde_json::json!([{ "at": now(), "kind": "unheard_of", "object": "web" }]);
    let head = serde_json::to_vec(&head).unwrap();
    let metric_more = values.chunks(2 * history.width).flat_map(|row| [row, &[0, 0]].concat()).collect();
    let mut later = [magic, &(head.len() as u64).to_be_bytes(), &head].concat();
    later.extend::<Vec<u8>>(metric_more);
    later.extend(Sha256::digest(&later));
    assert_eq!(History::decode(&later), Some(history));
}

#[test]
fn the_files_of_releases_keep_all_their_values() {
    for release in ["c600372", "4222e03", "777ffa7", "928e853"] {
        let path = fixtures::repository().join(format!("tests/compatibility/{release}/state/history"));
        let file = std::fs::read(path).unwrap();
        let values = |file: &[u8]| {
            let (length, rest) = file[b"lvsd history 1\n".len()..].split_first_chunk().unwrap();
            rest[usize::try_from(u64::from_be_bytes(*length)).unwrap()..rest.len() - 32].to_vec()
        };
        assert_eq!(values(&History::decode(&file).unwrap().encode()), values(&file), "{release}");
    }
}

#[test]
fn releases_compute_the_same_width_of_a_row() {
    let mut history = History::default();
    history.record(&rich());
    let widths = history.columns.keys().map(|name| if name.contains('/') { 2 } else { 3 });
    assert_eq!(widths.sum::<usize>(), history.width);
}

#[test]
fn ten_thousand_realservers_need_less_than_16_megabytes() {
    let mut history = History::default();
    let status = many(10_000, 1_000, RealserverState::Up);
    for step in 0..9 {
        history
            .record(&Status { generated_at: now() + SignedDuration::from_secs(step * 10), ..status.clone() });
    }
    let rows: usize = history.tables.iter().map(VecDeque::len).sum();
    let of_row = history.width * size_of::<Value>();
    let all_rows: usize = Range::VARIANTS.iter().map(|range| usize::from(range.rows())).sum();
    assert!(history.encode().len() + (all_rows - rows) * of_row < 16_000_000);
}

#[test]
fn a_file_with_an_overflowing_column_or_time_is_refused() {
    let mut history = History::default();
    record(&mut history, [(0, 1.0)]);

    let mut wrong_column = history.clone();
    wrong_column.columns.insert("https".into(), usize::MAX);
    assert_eq!(History::decode(&wrong_column.encode()), None);

    let mut wrong_time = history;
    wrong_time.tables[0][0].start = i64::MIN;
    assert_eq!(History::decode(&wrong_time.encode()), None);
}
