//! Filters, and entries of the journal.

use std::os::unix::net::UnixDatagram;

use tracing::Level;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry;

use super::filter::Filter;
use super::journal::Journal;
use super::{FilterError, filter, parse, set_filter};
use crate::events::{Events, Kind};

#[test]
fn filters_are_levels_for_all_or_single_modules() {
    // (text, filter)
    let table = [
        ("info", Some("info")),
        ("OFF", Some("off")),
        ("warn, lvsd::cluster=debug", Some("lvsd::cluster=debug,warn")),
        ("lvsd::events=off", Some("lvsd::support::events=off,lvsd::events=off")),
        ("inof", None),
        ("", None),
        ("3", None),
        ("info,", None),
        ("lvsd", None),
        ("lvsd=", None),
        ("=debug", None),
        ("lvsd=debugg", None),
        ("a=b=debug", None),
    ];
    for (text, expected) in table {
        let parsed = parse(text);
        assert_eq!(parsed.as_ref().map(ToString::to_string).ok().as_deref(), expected, "{text}");
        if let Ok(filter) = parsed {
            assert_eq!(parse(&filter.to_string()), Ok(filter), "{text}");
        }
    }
}

#[test]
fn a_filter_names_the_modules_of_other_crates_as_modules_of_lvsd() {
    // The filter, and whether it lets the messages below pass.
    for (text, expected) in [
        ("warn,lvsd::cluster=debug", [true, false, false, true, false]),
        ("warn,lvsd::sync=debug", [true, false, false, false, false]),
        ("warn,lvsd::reconcile=debug", [false, true, false, false, false]),
        ("warn,lvsd=debug", [true, true, true, true, false]),
        ("debug,lvsd::kernel=off", [true, true, false, true, true]),
    ] {
        let log = registry().with(Filter(parse(text).unwrap()));
        let passes = tracing::subscriber::with_default(log, || {
            [
                tracing::enabled!(target: "cluster::sync::sender", Level::DEBUG),
                tracing::enabled!(target: "balancer::reconcile::plan", Level::DEBUG),
                tracing::enabled!(target: "kernel", Level::DEBUG),
                tracing::enabled!(target: "lvsd::daemon::stale_vips", Level::DEBUG),
                tracing::enabled!(target: "kernel_of_another_crate", Level::DEBUG),
            ]
        });
        assert_eq!(passes, expected, "{text}");
    }
}

#[test]
fn without_a_log_the_filter_cannot_be_read_or_changed() {
    assert_eq!(filter(), Err(FilterError::NoLog));
    assert_eq!(set_filter("debug"), Err(FilterError::NoLog));
}

#[test]
fn events_are_journal_entries_with_fields() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let socket = UnixDatagram::bind(&path).unwrap();
    tracing::subscriber::with_default(registry().with(Journal::new(path).unwrap()), || {
        Events::default().record(Kind::RealserverDown, "http/web1", "L4CON\nrefused", "http");
    });
    let mut datagram = [0; 1000];
    let length = socket.recv(&mut datagram).unwrap();
    let mut entry = &datagram[..length];
    let mut fields = Vec::new();
    while let Some(end) = entry.iter().position(|&byte| byte == b'\n') {
        let (name, rest) = entry.split_at(end);
        let (size, rest) = rest[1..].split_first_chunk().unwrap();
        let (value, rest) = rest.split_at(usize::try_from(u64::from_le_bytes(*size)).unwrap());
        fields.push((str::from_utf8(name).unwrap(), str::from_utf8(value).unwrap()));
        entry = rest.strip_prefix(b"\n").unwrap();
    }
    let expected = [
        ("PRIORITY", "4"),
        ("SYSLOG_IDENTIFIER", "lvsd"),
        ("MESSAGE", "L4CON\nrefused kind=\"realserver_down\" object=\"http/web1\" cause=\"http\""),
        ("LVSD_KIND", "realserver_down"),
        ("LVSD_OBJECT", "http/web1"),
        ("LVSD_CAUSE", "http"),
    ];
    assert_eq!(fields, expected);
}

#[test]
fn entries_are_dropped_and_counted_while_the_journal_hangs() {
    const ENTRIES: usize = 5000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut datagram = [0; 1000];
    let mut receive = || {
        let length = socket.recv(&mut datagram).ok()?;
        Some(String::from_utf8_lossy(&datagram[..length]).into_owned())
    };
    tracing::subscriber::with_default(registry().with(Journal::new(path).unwrap()), || {
        for _ in 0..ENTRIES {
            tracing::info!("busy");
        }
        let received = std::iter::from_fn(&mut receive).count();
        assert!((1..ENTRIES).contains(&received), "{received}");

        tracing::info!("first");
        let first = receive().unwrap();
        let dropped =
            format!("first (the journal was busy: {} entries before this one are lost)", ENTRIES - received);
        assert!(first.contains(&dropped), "{first}");
        tracing::info!("second");
        let second = receive().unwrap();
        assert!(second.contains("second\n"), "{second}");
    });
}
