//! Messages about events, and which director sends them.

use std::ops::Range;
use std::time::Duration;

use config::{Alert, Occasion};
use failover::{Connectivity, NodeId, NodeState};
use support::events::{Events, Kind};

use super::{Clock, alert, sample, seconds};
use crate::{Alerts, DirectorState, Directors, Moment, Reach, ServiceSample};

const ONLINE: NodeState = NodeState::Online;

/// An alert for events and outages, on each of three directors.
pub(super) struct Cluster {
    clock: Clock,
    directors: Vec<(Alerts, Events)>,
    pub(super) states: [NodeState; 3],
    restarts: [u32; 3],
    /// See [`Connectivity::realservers`].
    pub(super) realservers: [u8; 3],
    pub(super) has_interfaces: [bool; 3],
    pub(super) is_isolated: bool,
}

impl Cluster {
    fn new(on: &[Occasion]) -> Self {
        Self::with(&Alert { on: on.iter().copied().collect(), ..alert() })
    }

    pub(super) fn with(configured: &Alert) -> Self {
        let director = |name: &&str| {
            let events = Events::default();
            let mut alerts = Alerts::new(name, events.clone());
            alerts.set_alerts(std::slice::from_ref(configured));
            (alerts, events)
        };
        let directors = ["a", "b", "c"].iter().map(director).collect();
        Self {
            clock: Clock::start(),
            directors,
            states: [ONLINE; 3],
            restarts: [0; 3],
            realservers: [2; 3],
            has_interfaces: [true; 3],
            is_isolated: false,
        }
    }

    /// Records an event on all directors that are online.
    pub(super) fn record(&self, kind: Kind, object: &str, what: &str) {
        for ((_, events), _) in self.directors.iter().zip(self.states).filter(|(_, state)| *state == ONLINE) {
            events.record(kind, object, what, "cluster");
        }
    }

    /// Lets one director look for messages. Returns those that it sends.
    pub(super) fn observe(&mut self, index: usize, second: u64, samples: &[ServiceSample]) -> Vec<String> {
        let id = |index| NodeId::new(index).unwrap();
        let state = |(index, state): (usize, &NodeState)| DirectorState {
            id: id(index),
            state: *state,
            restarts: self.restarts[index],
            has_settled: self.directors[index].0.has_settled(),
            reach: Reach {
                has_interfaces: self.has_interfaces[index],
                connectivity: Connectivity { pings: 0, realservers: self.realservers[index] },
            },
        };
        let directors = Directors {
            me: id(index),
            states: self.states.iter().enumerate().map(state).collect(),
            deadtime: Duration::from_secs(1),
            is_isolated: self.is_isolated,
            sampled_by_owners: ["owned".to_owned()].into(),
        };
        let now: Moment = self.clock.after(seconds(second));
        let alerts = &mut self.directors[index].0;
        alerts.track_outages(&now, samples);
        let deliveries = alerts.due(&now, samples, Some(&directors));
        let text = |it: &super::Delivery| format!("{} {}", it.message.occasion.name(), it.message.service);
        deliveries.iter().map(text).collect()
    }

    /// The messages of all directors that are online, with their senders.
    pub(super) fn observe_all(&mut self, second: u64, samples: &[ServiceSample]) -> Vec<String> {
        let online: Vec<usize> = (0..3).filter(|index| self.states[*index] == ONLINE).collect();
        let messages = |index| {
            let messages = self.observe(index, second, samples);
            messages.into_iter().map(move |message| format!("{index}: {message}"))
        };
        online.into_iter().flat_map(messages).collect()
    }
}

/// The messages of two minutes. Each director sees all realservers fail during its range of seconds, and one during `partial`.
fn outages(all_fail: &[Range<u64>; 3], partial: Range<u64>) -> Vec<String> {
    let mut cluster = Cluster::new(&[Occasion::Down, Occasion::Up]);
    let mut messages = Vec::new();
    for second in 0..120 {
        cluster.realservers = all_fail.each_ref().map(|range| if range.contains(&second) { 0 } else { 2 });
        for (index, range) in all_fail.iter().enumerate() {
            let count = if range.contains(&second) { 2 } else { usize::from(partial.contains(&second)) };
            let samples = [sample("http", &[("web1", "no route"), ("web2", "no route")][..count], 1)];
            messages
                .extend(cluster.observe(index, second, &samples).iter().map(|it| format!("{index}: {it}")));
        }
    }
    messages
}

#[test]
fn a_director_that_reaches_less_than_another_one_reports_no_outages() {
    let by = |index| vec![format!("{index}: down http"), format!("{index}: up http")];
    let table = [
        ("only the first one is cut off", [20..60, 0..0, 0..0], 0..0, Vec::new()),
        ("a realserver fails meanwhile", [20..90, 0..0, 0..0], 50..60, by(1)),
        ("a realserver fails before that is certain", [20..90, 0..0, 0..0], 22..60, by(1)),
        (
            "all fail meanwhile, and the first one notices their return last",
            [20..82, 50..80, 51..80],
            0..0,
            by(1),
        ),
        ("the first one notices their return first", [20..79, 50..80, 51..80], 0..0, by(1)),
        ("two are cut off", [20..90, 20..90, 0..0], 50..60, by(2)),
        ("the first one only notices a failure first", [20..60, 24..62, 28..58], 0..0, by(0)),
        ("it notices it last", [28..62, 24..60, 20..58], 0..0, by(0)),
        ("checks are rare", [20..90, 40..90, 60..90], 0..0, by(2)),
        ("the first one has returned", [20..40, 0..0, 0..0], 60..70, by(0)),
    ];
    for (case, all_fail, partial, expected) in table {
        assert_eq!(outages(&all_fail, partial), expected, "{case}");
    }
}

#[test]
fn a_director_ends_the_outage_that_it_has_reported_before_it_was_cut_off() {
    let mut cluster = Cluster::new(&[Occasion::Down, Occasion::Up]);
    let mut messages = Vec::new();
    for second in 0..90 {
        cluster.realservers[0] = if (21..60).contains(&second) { 0 } else { 2 };
        let failing: &[_] = if (20..60).contains(&second) { &[("web1", "no route")] } else { &[] };
        messages.extend(cluster.observe(0, second, &[sample("http", failing, 1)]));
    }
    assert_eq!(messages, ["down http", "up http"]);
}

#[test]
fn an_outage_at_the_owner_is_reported_once_whichever_realservers_the_sender_reaches() {
    let mut cluster = Cluster::new(&[Occasion::Down, Occasion::Up]);
    let mut messages = Vec::new();
    for second in 0..90 {
        cluster.realservers[0] = if second > 20 { 0 } else { 2 };
        let failing: &[_] = if (20..60).contains(&second) { &[("web1", "no route")] } else { &[] };
        messages.extend(cluster.observe_all(second, &[sample("owned", failing, 1)]));
    }
    assert_eq!(messages, ["0: down owned", "0: up owned"]);
}

/// The directors sample at different moments, so that they can notice the return and the outage in different seconds.
#[test]
fn no_outage_is_lost_when_the_first_director_becomes_the_sender_again() {
    for start in 55..80 {
        let mut cluster = Cluster::new(&[Occasion::Down]);
        let mut messages = Vec::new();
        for second in 0..100 {
            for (index, returns_at, fails_at) in [(0, 61, start), (1, 60, start + 1)] {
                cluster.has_interfaces[0] = !(20..returns_at).contains(&second);
                let failing: &[_] = if second >= fails_at { &[("web1", "no route")] } else { &[] };
                messages.extend(cluster.observe(index, second, &[sample("owned", failing, 1)]));
            }
        }
        assert!(!messages.is_empty(), "the outage from second {start} has no alert");
    }
}

#[test]
fn an_isolated_director_reports_outages_only_after_its_return() {
    let mut cluster = Cluster::new(&[Occasion::Down, Occasion::Up, Occasion::Event(Kind::QuorumLost)]);
    let mut messages = Vec::new();
    for second in 0..120 {
        // It hears the others before it knows the DC.
        cluster.is_isolated = (20..62).contains(&second);
        cluster.states[1..].fill(if (20..60).contains(&second) { NodeState::Dead } else { ONLINE });
        if second == 20 {
            cluster.record(Kind::QuorumLost, "cluster", "no majority");
        }
        let failing: &[_] =
            if (22..62).contains(&second) || second > 100 { &[("web1", "no route")] } else { &[] };
        messages.extend(cluster.observe(0, second, &[sample("http", failing, 1)]));
    }
    assert_eq!(messages, ["quorum_lost cluster", "down http"]);
}

fn events(kinds: &[Kind]) -> Vec<Occasion> {
    kinds.iter().copied().map(Occasion::Event).collect()
}

#[test]
fn one_director_reports_what_all_see() {
    let mut cluster = Cluster::new(&[events(&[Kind::VipMoved]), vec![Occasion::Down, Occasion::Up]].concat());
    let down = [sample("http", &[("web1", "connection refused")], 1)];
    assert!(cluster.observe_all(0, &[]).is_empty());
    cluster.record(Kind::VipMoved, "vip web", "moved");
    assert_eq!(cluster.observe_all(10, &[]), ["0: vip_moved vip web"]);
    assert_eq!(cluster.observe_all(11, &down), ["0: down http"]);
    // The first director stops, and another one reports the end of the same outage.
    assert!(cluster.observe_all(15, &down).is_empty());
    cluster.states[0] = NodeState::Left;
    assert_eq!(cluster.observe_all(20, &[sample("http", &[], 0)]), ["1: up http"]);
}

#[test]
fn another_director_reports_what_a_dead_one_could_not() {
    let mut cluster = Cluster::new(&events(&[Kind::VipMoved, Kind::NodeDead]));
    cluster.observe_all(0, &[]);
    cluster.observe_all(10, &[]);
    cluster.record(Kind::VipMoved, "vip web", "moved");
    // The first director dies before it looks for events, but the others do not know that yet.
    assert!(cluster.observe(1, 11, &[]).is_empty());
    assert!(cluster.observe(2, 11, &[]).is_empty());
    cluster.states[0] = NodeState::Dead;
    cluster.record(Kind::NodeDead, "node a", "is silent on all links");
    assert_eq!(cluster.observe_all(12, &[]), ["1: vip_moved vip web", "1: node_dead node a"]);
    assert!(cluster.observe_all(13, &[]).is_empty());
}

#[test]
fn a_director_that_has_just_started_ignores_old_events() {
    let mut cluster = Cluster::new(&[&events(&[Kind::VipMoved])[..], &[Occasion::Down]].concat());
    cluster.states[0] = NodeState::Dead;
    cluster.observe_all(0, &[]);
    let down = [sample("http", &[("web1", "connection refused")], 1)];
    assert_eq!(cluster.observe_all(10, &down), ["1: down http"]);
    cluster.states[0] = ONLINE;
    cluster.directors[0].1.record(Kind::VipMoved, "vip web", "moved to b: it had no owner", "cluster");
    // It does not know that the others have reported the outage.
    let messages: Vec<String> = (11..30).flat_map(|second| cluster.observe_all(second, &down)).collect();
    assert_eq!(messages, ["0: down http"]);
}

#[test]
fn a_director_that_restarts_quickly_is_replaced() {
    let mut cluster = Cluster::new(&events(&[Kind::VipMoved]));
    cluster.observe_all(0, &[]);
    cluster.restarts[0] = 1;
    cluster.record(Kind::VipMoved, "vip web", "moved");
    assert_eq!(cluster.observe(1, 10, &[]), ["vip_moved vip web"]);
    assert!(cluster.observe(2, 10, &[]).is_empty());
}

#[test]
fn each_director_reports_its_own_events() {
    let mut cluster = Cluster::new(&events(&[Kind::DriftRepaired]));
    cluster.observe_all(0, &[]);
    cluster.directors[2].1.record(Kind::DriftRepaired, "http", "was missing", "drift");
    assert_eq!(cluster.observe_all(1, &[]), ["2: drift_repaired http"]);
}

#[test]
fn repetitions_are_reported_after_ten_minutes() {
    let mut cluster = Cluster::new(&events(&[Kind::DriftRepaired]));
    let mut reported = Vec::new();
    for second in 0..=600 {
        cluster.directors[0].1.record(Kind::DriftRepaired, "http", "was missing", "drift");
        if !cluster.observe(0, second, &[]).is_empty() {
            reported.push(second);
        }
    }
    assert_eq!(reported, [0, 600]);
}

#[test]
fn only_the_end_of_a_known_problem_is_reported() {
    let mut cluster = Cluster::new(&events(&[Kind::NodeUp, Kind::NodeDead]));
    cluster.observe_all(0, &[]);
    cluster.record(Kind::NodeUp, "node b", "is heard");
    assert!(cluster.observe_all(10, &[]).is_empty());
    cluster.record(Kind::NodeDead, "node b", "is silent on all links");
    cluster.record(Kind::NodeUp, "node b", "is heard");
    assert_eq!(cluster.observe_all(11, &[]), ["0: node_dead node b", "0: node_up node b"]);
}

#[test]
fn many_events_are_summarised() {
    let mut cluster = Cluster::new(&events(&[Kind::VipFault]));
    for number in 1..=15 {
        cluster.directors[0].1.record(Kind::VipFault, format!("vip {number}"), "no carrier", "cluster");
    }
    let messages = cluster.observe(0, 0, &[]);
    assert_eq!((messages.len(), messages[9].as_str()), (10, "vip_fault 6 events"));
}

#[test]
fn a_director_that_has_just_started_repeats_no_ended_outage_and_loses_none() {
    for (case, starts, sender) in [("it joins", [30, 0, 0], 1), ("all start", [30; 3], 0)] {
        let mut cluster = Cluster::new(&[Occasion::Down, Occasion::Up]);
        let mut messages = Vec::new();
        for second in 0..60 {
            cluster.states = starts.map(|start| if second < start { NodeState::Left } else { ONLINE });
            let failing: &[_] = if (20..35).contains(&second) { &[("web1", "no route")] } else { &[] };
            messages.extend(cluster.observe_all(second, &[sample("http", failing, 1)]));
        }
        assert_eq!(messages, [format!("{sender}: down http"), format!("{sender}: up http")], "{case}");
    }
}
