//! The mirror is compared with a list of whole records.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipvs::sync::records;
use ipvs::{ConnectionEntry, Forward, Protocol};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

const OPEN: &str = "TCP C6336401 03E8 C0000201 0050 C000020A 0050 ESTABLISHED 900";

/// The record for a line of `/proc/net/ip_vs_conn`.
pub(in crate::sync) fn listed(line: &str) -> Fields<'static> {
    let mut bytes = Vec::new();
    assert!(ConnectionEntry::parse(line).unwrap().append_record(Forward::Route, 0, &mut bytes));
    records(bytes.leak()).next().unwrap().unwrap().fields()
}

fn at(seconds: u32) -> BootTime {
    BootTime::from_origin(Duration::from_secs(seconds.into()))
}

fn with_port(mut fields: Fields<'static>, port: u16) -> Fields<'static> {
    fields.client.set_port(port);
    fields
}

fn encoded(fields: &Fields<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    fields.append(&mut bytes);
    bytes
}

fn retain(mirror: &mut Mirror, now: u32, keeps: impl Fn(Entry<'_>) -> bool) {
    let mut cursor = mirror.cursor(|_| true);
    while !cursor.is_at_end() {
        mirror.retain(&mut cursor, at(now), &keeps);
    }
}

prop_compose! {
    fn record()(
        line in select(&[
            OPEN,
            "TCP C6336401 03E8 C0000201 0050 C000020A 0050 FIN_WAIT 1",
            "TCP C6336401 03E8 C0000201 0050 C000020A 0050 SYN_RECV 1",
            "TCP C6336401 03E8 C0000201 0051 C000020A 0050 ESTABLISHED 1",
            "TCP C6336401 0000 C0000201 0050 C000020A 0050 ASSURED 1",
            "UDP C6336401 03E8 C0000201 0050 C000020A 0050 UDP 1",
            "UDP C6336401 0000 C0000201 13C4 C000020A 13C4 NONE 1 sip first",
            "UDP C6336401 0000 C0000201 13C4 C000020A 13C4 NONE 1 sip second",
            "IP C6336401 0000 00000007 0000 C000020A 0000 NONE 1",
        ][..]),
        is_ipv6: bool,
        hosts in [1..3_u16, 1..3, 1..3],
        mark in 0..2_u32,
        timeout in 1..40_u32,
    ) -> Fields<'static> {
        let mut fields = Fields { mark, timeout, ..listed(line) };
        for (address, host) in [&mut fields.client, &mut fields.virtual_, &mut fields.realserver].into_iter().zip(hosts) {
            let text = if is_ipv6 { format!("2001:db8:{host}::1") } else { format!("192.0.2.{host}") };
            address.set_ip(text.parse().unwrap());
        }
        fields
    }
}

/// What the kernel compares to find an entry.
fn identity(fields: &Fields<'static>) -> (Option<Protocol>, Option<SocketAddr>, SocketAddr, &'static [u8]) {
    (fields.protocol, fields.options.is_empty().then_some(fields.client), fields.virtual_, fields.options)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn content_and_counts_follow_records_time_and_ended_realservers(
        steps in prop::collection::vec((record(), 0..3_u32, prop::bool::weighted(0.05)), 0..80),
    ) {
        let mut mirror = Mirror::default();
        let mut model: Vec<Fields<'static>> = Vec::new();
        let mut now = 0;
        for (fields, elapsed, is_dead) in steps {
            mirror.insert(&fields, at(now), at(now));
            model.retain(|known| identity(known) != identity(&fields));
            model.push(fields);

            now += elapsed;
            let dead: Option<IpAddr> = is_dead.then(|| fields.realserver.ip());
            retain(&mut mirror, now, |entry| Some(entry.target().realserver.ip()) != dead);
            model.retain(|known| known.timeout >= elapsed && Some(known.realserver.ip()) != dead);
            for known in &mut model {
                known.timeout -= elapsed;
            }

            let mut targets = BTreeMap::new();
            for known in &model {
                prop_assert_eq!(mirror.get(known, at(now)).map(Entry::fields), Some(*known));
                if known.is_open() || known.is_template() {
                    *targets.entry(Target::of(known)).or_default() += 1;
                }
            }
            prop_assert_eq!(mirror.len(), model.len());
            prop_assert_eq!(mirror.targets(), targets);
            prop_assert_eq!(mirror.tally(|_| true).all, model.iter().filter(|known| known.is_open()).count() as u64);
        }
    }

    #[test]
    fn a_record_is_read_as_it_was_written(fields in record()) {
        let bytes = encoded(&fields);
        prop_assert_eq!(records(&bytes).next().unwrap().unwrap().fields(), fields);
    }

    #[test]
    fn a_cursor_skips_no_entry_while_others_come_and_go(count in 1..2000_u16, period in 2..9_usize) {
        let mut mirror = Mirror::default();
        let open = listed(OPEN);
        let lasting: Vec<u16> = (1..=count).map(|number| number * 2).collect();
        for port in &lasting {
            mirror.insert(&with_port(open, *port), at(0), at(0));
        }
        let mut cursor = mirror.cursor(|_| true);
        let mut visited = Vec::new();
        let mut now = 0;
        while !cursor.is_at_end() {
            for port in lasting.iter().step_by(period + now as usize) {
                mirror.insert(&Fields { timeout: 1, ..with_port(open, port + 1) }, at(now), at(now));
            }
            mirror.visit(&mut cursor, at(now), |entry| visited.push(entry.fields().client.port()));
            now += 2;
            retain(&mut mirror, now, |_| true);
        }
        visited.retain(|port| port % 2 == 0);
        visited.reverse();
        prop_assert_eq!(visited, lasting);
    }
}

#[test]
fn only_a_different_state_that_is_not_older_is_news() {
    let mut mirror = Mirror::default();
    let open = listed(OPEN);
    let closed = listed(&OPEN.replace("ESTABLISHED 900", "FIN_WAIT 120"));
    assert!(mirror.is_news(&open, at(0), at(10)));
    mirror.insert(&closed, at(10), at(10));
    assert!(!mirror.is_news(&open, at(9), at(11)), "the connection has closed since");
    assert!(mirror.is_news(&open, at(11), at(11)), "the client uses its port again");
    assert!(!mirror.is_news(&closed, at(11), at(11)));
    assert!(mirror.is_news(&closed, at(60), at(60)), "packets have extended the lifetime");
}

#[test]
fn a_full_mirror_refuses_new_entries_and_still_follows_the_others() {
    let mut mirror = Mirror { limit: 1, ..Mirror::default() };
    let open = listed(OPEN);
    mirror.insert(&open, at(0), at(0));
    mirror.insert(&open.into_half_open(), at(0), at(0));
    assert!(!mirror.take_overflow());
    mirror.insert(&with_port(open, 7), at(0), at(0));
    assert!(mirror.take_overflow());
    assert_eq!((mirror.len(), mirror.tally(|_| true).all), (1, 0));
}

#[test]
fn a_flow_that_changes_its_realserver_is_counted_unless_it_had_expired() {
    let mut mirror = Mirror::default();
    for (now, realserver, expected) in [(0, "0A", 0), (1, "0A", 0), (2, "0B", 1), (99, "0A", 1)] {
        let flow = listed(&format!("UDP C6336401 03E8 C0000201 0035 C00002{realserver} 0035 UDP 60"));
        mirror.insert(&flow, at(now), at(now));
        assert_eq!(mirror.rescheduled_flows(|_| true), expected);
    }
}

#[test]
fn a_missing_translation_counts_until_its_connection_ends() {
    let open = listed(OPEN);
    let ended = listed(&OPEN.replace("ESTABLISHED", "TIME_WAIT"));
    let rescheduled = listed(&OPEN.replace("C000020A", "C000020B"));
    for (later, expected) in [(&[open][..], 1), (&[ended], 0), (&[ended, open], 0), (&[rescheduled], 0)] {
        let mut mirror = Mirror::default();
        mirror.insert(&open, at(0), at(0));
        mirror.set_translation(&open, Translation::Missing);
        for fields in later {
            mirror.insert(fields, at(1), at(1));
            assert_eq!(mirror.get(fields, at(1)).map(Entry::fields), Some(*fields));
        }
        assert_eq!(mirror.untranslated(|_| true).len(), expected, "{later:?}");
    }
}
