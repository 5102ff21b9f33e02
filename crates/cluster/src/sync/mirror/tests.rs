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
const CLOSED: &str = "TCP C6336401 03E8 C0000201 0050 C000020A 0050 FIN_WAIT 120";
const FLOW: &str = "UDP C6336401 03E8 C0000201 0035 C000020A 0035 UDP 300";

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
            let mut unexpired = 0;
            let mut cursor = mirror.cursor(|_| true);
            while !cursor.is_at_end() {
                mirror.visit(&mut cursor, at(now), |_| unexpired += 1);
            }
            prop_assert_eq!(unexpired, model.len());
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
        visited.sort_unstable();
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

/// A mirror for 4,000 entries, whose sweep makes a pass every 10 s.
struct Small {
    mirror: Mirror,
    sweep: Sweep,
    now: u32,
    clients: u32,
}

impl Small {
    fn new() -> Self {
        Self {
            mirror: Mirror { limit: 4000, ..Mirror::default() },
            sweep: Sweep::default(),
            now: 0,
            clients: 0,
        }
    }

    /// Adds an entry for each of `count` new clients, and returns the last. A closed connection was open before.
    fn add(&mut self, line: &str, count: u32) -> Fields<'static> {
        let mut fields = listed(line);
        for _ in 0..count {
            self.clients += 1;
            let hash = self.clients.wrapping_mul(2_654_435_761);
            fields.client = (std::net::Ipv4Addr::from_bits(hash), u16::try_from(hash >> 16).unwrap()).into();
            if line == CLOSED {
                self.mirror.insert(
                    &Fields { client: fields.client, ..listed(OPEN) },
                    at(self.now),
                    at(self.now),
                );
            }
            self.mirror.insert(&fields, at(self.now), at(self.now));
        }
        fields
    }

    /// Lets time pass with so many new entries of each line in each second.
    fn run(&mut self, seconds: u32, rates: &[(&str, u32)]) {
        for _ in 0..seconds {
            self.now += 1;
            for (line, rate) in rates {
                self.add(line, *rate);
            }
            if self.now.is_multiple_of(10) {
                self.sweep = std::mem::take(&mut self.sweep).next(&self.mirror);
            }
            self.sweep.step(&mut self.mirror, at(self.now));
            while self.now % 10 == 9 && !self.sweep.is_at_end() {
                self.sweep.step(&mut self.mirror, at(self.now));
            }
        }
    }

    fn has(&self, fields: &Fields<'_>) -> bool {
        self.mirror.get(fields, at(self.now)).is_some()
    }
}

#[test]
fn a_full_mirror_gives_up_the_oldest_closed_connections_first() {
    let mut small = Small::new();
    small.add(FLOW, 300);
    // The last rate stands for 100,000 connections per second.
    for rate in [40, 100] {
        small.run(60, &[(CLOSED, rate), (OPEN, 2)]);
        let older = small.add(CLOSED, 1);
        small.run(60, &[(CLOSED, rate), (OPEN, 2)]);
        assert_eq!(small.has(&older), rate == 40);
    }
    let half_closed = small.add(CLOSED, 1);
    small.run(14, &[(CLOSED, 100)]);
    assert!(small.has(&half_closed));
    assert_eq!(small.mirror.tally(|_| true), Tally { all: 780, active: 480, templates: 0 });
    assert_eq!(small.mirror.take_overflow(), Some(Overflow::Closed));
}

#[test]
fn a_mirror_that_flows_fill_gives_up_the_oldest_of_all_services() {
    let mut small = Small::new();
    let rates = [(FLOW, 30), (OPEN, 1), (CLOSED, 5)];
    small.run(100, &rates);
    let older = small.add(FLOW, 1);
    small.run(100, &rates);
    let of_small_service = small.add(&FLOW.replace("C0000201", "C0000200"), 1);
    small.run(70, &rates);
    assert!(small.has(&of_small_service) && !small.has(&older));
    assert_eq!(small.mirror.tally(|_| true).active, 270);
    assert_eq!(small.mirror.take_overflow(), Some(Overflow::UdpFlows));
}

#[test]
fn a_mirror_that_open_connections_fill_refuses_more_and_still_follows_the_others() {
    let mut small = Small::new();
    let open = small.add(OPEN, 4250);
    let half_open = small.add(&OPEN.replace("ESTABLISHED", "SYN_RECV"), 1);
    assert!(small.mirror.is_exhausted() && !small.has(&half_open));
    assert_eq!(small.mirror.take_overflow(), Some(Overflow::Closed));

    small.run(30, &[(OPEN, 10)]);
    assert_eq!((small.mirror.len(), small.mirror.take_overflow()), (4500, Some(Overflow::Open)));
    small.mirror.insert(&Fields { client: open.client, ..listed(CLOSED) }, at(30), at(30));
    assert_eq!((small.mirror.tally(|_| true).all, small.mirror.take_overflow()), (4499, None));
}

#[test]
fn a_copy_has_the_open_connections_of_all_groups_first() {
    let mut small = Small::new();
    small.run(10, &[(CLOSED, 90), (OPEN, 70), (FLOW, 60)]);
    let mut cursor = small.mirror.cursor_with_open_first(|_| true);
    let mut are_open = Vec::new();
    while !cursor.is_at_end() {
        small.mirror.visit(&mut cursor, at(10), |entry| are_open.push(entry.is_counted()));
    }
    assert_eq!(are_open, [vec![true; 1300], vec![false; 900]].concat());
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

#[test]
fn a_closed_connection_stays_as_long_as_the_kernel_may_have_it() {
    let other_server = listed("TCP C6336401 03E8 C0000201 0050 C000020B 0050 FIN_WAIT 120");
    for (now, is_known) in [(120 + group::LATE_TIMER, true), (121 + group::LATE_TIMER, false)] {
        let mut mirror = Mirror::default();
        mirror.insert(&listed(CLOSED), at(0), at(0));
        retain(&mut mirror, now, |_| true);
        assert_eq!(mirror.len(), usize::from(is_known));
        assert_eq!(mirror.insert(&other_server, at(now), at(now)).is_rescheduled, is_known);
    }
}

#[test]
fn an_ended_connection_leaves_only_one_of_the_counts_without_a_conntrack_entry() {
    let remaining = |ended| {
        let counts = Untranslated { missing: 3, absent: 2 }.without_ended(ended);
        (counts.missing, counts.absent)
    };
    assert_eq!([0, 2, 4, 9].map(remaining), [(3, 2), (3, 0), (1, 0), (0, 0)]);
}
