//! Receivers that keep incidents get each start, each end, and repetitions.

use std::sync::Arc;

use config::{Alert, Occasion, WebhookFormat};
use failover::NodeState;
use support::events::{Kind, Subkind};
use support::faults::{FaultKind, Faults};

use super::cluster::Cluster;
use super::delivery::message;
use super::{Clock, config, name, sample, seconds, with_alerts};
use crate::message::{Message, Origin};
use crate::queue::{Delivery, Queue};
use crate::webhook::body;
use crate::{Alerts, ServiceSample};

fn alertmanager(keys: &str) -> Alert {
    config(&format!("[[alert]]\nwebhook = 'https://example.com/'\nformat = 'alertmanager'\n{keys}"))
        .alerts
        .remove(0)
}

pub(super) fn down(service: &str) -> ServiceSample {
    sample(service, &[("web1", "no route")], 1)
}

pub(super) fn unserved(service: &str) -> ServiceSample {
    sample(service, &[("web1", "no route"), ("web2", "no route")], 1)
}

struct Director(Alerts, Clock);

impl Director {
    fn new(keys: &str) -> Self {
        Self(with_alerts(&[alertmanager(keys)]), Clock::start())
    }

    fn due(&mut self, second: u64, samples: &[ServiceSample]) -> Vec<&'static str> {
        let now = self.1.after(seconds(second));
        self.0.track_outages(&now, samples);
        self.0.due(&now, samples, None).iter().map(|it| it.message.occasion.name()).collect()
    }
}

#[test]
fn an_open_incident_is_repeated_and_resolved_whatever_the_conditions_are() {
    for keys in ["", "on = ['down']", "limit = 1", "up_after = '1h'", "period = 'hr {8}'"] {
        for end in [vec![sample("http", &[], 0)], Vec::new()] {
            let mut director = Director::new(keys);
            let sent: Vec<_> =
                (0..150).filter(|second| director.due(*second, &[down("http")]) == ["down"]).collect();
            assert_eq!(sent, [0, 60, 120], "{keys}");
            assert_eq!(director.due(150, &end), ["up"], "{keys}");
            assert!(director.due(300, &end).is_empty(), "{keys}");
        }
    }
}

#[test]
fn an_incident_outlasts_a_change_of_its_alert_but_not_its_recipient() {
    let mut director = Director::new("");
    director.due(0, &[down("http")]);
    director.0.set_alerts(&[alertmanager("after = '1h'")]);
    assert_eq!(director.due(60, &[down("http")]), ["down"]);
    director.0.set_alerts(&[]);
    assert!(director.due(120, &[down("http")]).is_empty());
}

#[test]
fn each_of_many_outages_is_an_incident() {
    let samples: Vec<_> = (0..30).map(|number| down(&format!("s{number}"))).collect();
    let mut director = Director::new("");
    assert_eq!(director.due(0, &samples), ["down"; 30]);
    assert_eq!(director.due(1, &samples[12..]), ["up"; 12]);
}

#[test]
fn only_events_with_an_end_are_repeated() {
    let table = [
        (Kind::NodeDead, "node b", Some(Kind::NodeUp)),
        (Kind::RulesError, "rules", None),
        (Kind::RealserverDown, "http/web1", Some(Kind::RealserverUp)),
        (Kind::RealserverDown, "5 more", None),
        (Kind::KernelError, "connections", None),
        (Kind::KernelError, "192.0.2.1/24 on eth0", None),
        (Kind::VipMoved, "vip web", None),
    ];
    let samples = [down("http")];
    for (start, object, end) in table {
        let mut director = Director::new(&format!("on = ['{start}']"));
        director.0.events.record(start, object, "starts", "check");
        assert_eq!(director.due(0, &samples), [start.into_str()]);
        if let Some(end) = end {
            assert_eq!(director.due(60, &samples), [start.into_str()]);
            director.0.events.record(end, object, "ends", "check");
            assert_eq!(director.due(61, &samples), [end.into_str()]);
        }
        assert!(director.due(200, &samples).is_empty(), "{object}");
    }
}

#[test]
fn the_end_of_a_vip_fault_resolves_its_incident() {
    let mut director = Director::new("");
    director.0.events.record(Kind::VipFault, "vip web", "starts", "cluster");
    assert_eq!(director.due(0, &[]), ["vip_fault"]);
    assert_eq!(director.due(60, &[]), ["vip_fault"]);
    director.0.events.record_with_subkind(
        Kind::VipFault,
        Some(Subkind::FaultEnded),
        "vip web".into(),
        "ends".into(),
        "cluster",
    );
    let end = director.0.due(&director.1.after(seconds(61)), &[], None).remove(0).message;
    let sent = body(&WebhookFormat::Alertmanager, Origin { node: "a", cluster: None }, &end);
    assert_eq!(sent[0]["endsAt"], (end.at - seconds(2)).to_string());
    assert!(director.due(200, &[]).is_empty());
}

#[test]
fn directors_share_an_incident_unless_it_is_about_one_of_them() {
    let labels = |cluster, node, occasion| {
        let message = Message { occasion, ..message("http") };
        body(&WebhookFormat::Alertmanager, Origin { node, cluster }, &message)[0]["labels"].clone()
    };
    let one = Some("one");
    let event = Occasion::Event;
    assert_eq!(labels(one, "a", Occasion::Down), labels(one, "b", Occasion::Up));
    assert_eq!(labels(one, "a", event(Kind::NodeDead)), labels(one, "b", event(Kind::NodeUp)));
    assert_eq!(labels(one, "a", event(Kind::KernelError)), labels(one, "a", event(Kind::KernelRecovered)));
    assert_ne!(labels(one, "a", event(Kind::KernelError)), labels(one, "b", event(Kind::KernelRecovered)));
    assert_ne!(labels(one, "a", Occasion::Down), labels(Some("two"), "a", Occasion::Up));
    assert_ne!(labels(None, "a", Occasion::Down), labels(None, "b", Occasion::Up));
}

#[test]
fn another_director_continues_an_incident() {
    let mut cluster = Cluster::with(&alertmanager(""));
    cluster.observe_all(0, &[]);
    assert_eq!(cluster.observe_all(10, &[down("http")]), ["0: down http"]);
    assert!(cluster.observe_all(20, &[down("http")]).is_empty());
    cluster.states[0] = NodeState::Dead;
    assert_eq!(cluster.observe_all(70, &[down("http")]), ["1: down http"]);
    assert_eq!(cluster.observe_all(80, &[sample("http", &[], 0)]), ["1: up http"]);
}

#[test]
fn a_director_resolves_an_incident_that_the_first_one_has_never_seen() {
    let mut cluster = Cluster::with(&alertmanager(""));
    cluster.states[0] = NodeState::Dead;
    cluster.observe(1, 0, &[]);
    cluster.record(Kind::QuorumLost, "cluster", "no majority");
    assert_eq!(cluster.observe(1, 10, &[]), ["quorum_lost cluster"]);
    cluster.states[0] = NodeState::Online;
    cluster.observe(1, 20, &[]);
    assert_eq!(cluster.observe(1, 70, &[]), ["quorum_lost cluster"]);
    cluster.record(Kind::QuorumGained, "cluster", "a majority");
    assert_eq!(cluster.observe(1, 71, &[]), ["quorum_gained cluster"]);
}

#[test]
fn a_director_that_starts_resolves_the_incidents_of_its_former_daemon() {
    let mut cluster = Cluster::with(&alertmanager(""));
    cluster.record(Kind::NodeUp, "node b", "is heard");
    assert_eq!(cluster.observe(0, 0, &[]), ["node_up node b"]);
}

#[test]
fn repetitions_do_not_pile_up() {
    let message = Message { is_repetition: true, ..message("http") };
    let envelope = Delivery { alert: Arc::new(alertmanager("")), message }.envelopes().next().unwrap();
    let mut queue = Queue::default();
    for _ in 0..2 {
        assert!((0..3).all(|_| queue.push(envelope.clone()).is_none()));
        assert!(queue.start_next().is_some());
        queue.finish(&envelope.key());
        assert!(queue.start_next().is_none());
    }
}

#[test]
fn a_new_token_keeps_an_incident_and_a_narrower_alert_resolves_it() {
    let mut director = Director::new("headers = { Authorization = 'old' }");
    director.0.events.record(Kind::NodeDead, "node b", "is silent", "cluster");
    assert_eq!(director.due(0, &[]), ["node_dead"]);
    director.0.set_alerts(&[alertmanager("headers = { Authorization = 'new' }")]);
    assert_eq!(director.due(60, &[]), ["node_dead"]);
    director.0.set_alerts(&[alertmanager("on = ['down']")]);
    assert_eq!(director.due(61, &[]), ["node_up"]);
    assert!(director.due(200, &[]).is_empty());
}

#[test]
fn disabling_a_dead_realserver_does_not_resolve_its_incident() {
    let mut director = Director::new("on = ['realserver_down']");
    director.0.events.record(Kind::RealserverDown, "http/web1", "fails", "check");
    assert_eq!(director.due(0, &[down("http")]), ["realserver_down"]);
    assert!(director.due(1, &[ServiceSample { failing: [].into(), ..down("http") }]).is_empty());
    assert_eq!(director.due(2, &[sample("http", &[], 0)]), ["realserver_up"]);
}

#[test]
fn a_dead_node_is_repeated_although_the_first_director_does_not_know_of_it() {
    let mut cluster = Cluster::with(&alertmanager(""));
    cluster.observe(1, 0, &[]);
    cluster.record(Kind::NodeDead, "node c", "is silent");
    assert!(cluster.observe(1, 10, &[]).is_empty());
    assert_eq!(cluster.observe(1, 70, &[]), ["node_dead node c"]);
}

#[test]
fn pagerduty_gets_the_end_of_a_problem_from_before_a_restart_once() {
    let file = "[[alert]]\non = ['link_down']\nwebhook = 'https://example.com/'\nformat = 'pagerduty'\nrouting_key = 'k'";
    let mut director = Director(with_alerts(&config(file).alerts), Clock::start());
    for (second, expected) in [(0, &["link_up"][..]), (1, &[])] {
        director.0.events.record(Kind::LinkUp, "link 1", "is heard", "cluster");
        assert_eq!(director.due(second, &[]), expected);
    }
}

#[test]
fn the_removal_of_a_node_resolves_its_incidents() {
    for (start, object, end) in
        [(Kind::NodeDead, "node b", "node_up"), (Kind::LinkDown, "link 1 to b", "link_up")]
    {
        let mut director = Director::new(&format!("on = ['{start}']"));
        director.0.incidents.nodes = Some([(name("a"), 1), (name("b"), 1)].into());
        director.0.events.record(start, object, "is silent", "cluster");
        assert_eq!(director.due(0, &[]), [start.into_str()]);
        director.0.incidents.nodes.as_mut().unwrap().pop_last();
        assert_eq!(director.due(1, &[]), [end]);
        assert!(director.due(200, &[]).is_empty());
    }
}

#[test]
fn the_loss_of_the_last_realserver_is_an_incident_of_its_own() {
    let mut director = Director::new("on = ['down']\nlimit = 1\nafter = '5s'");
    director.due(0, &[down("http")]);
    assert_eq!(director.due(5, &[down("http")]), ["down"]);
    assert!(director.due(10, &[unserved("http")]).is_empty(), "`after` begins again");
    assert_eq!(director.due(15, &[unserved("http")]), ["service_down"]);
    let with_new_realserver = ServiceSample { unserved_for: None, is_known: false, ..unserved("http") };
    assert!(director.due(16, &[with_new_realserver]).is_empty());
    assert_eq!(director.due(75, &[unserved("http")]), ["down", "service_down"]);
    assert_eq!(director.due(76, &[down("http")]), ["service_up"]);
    assert_eq!(director.due(77, &[sample("http", &[], 0)]), ["up"]);
}

#[test]
fn a_reload_resolves_a_total_outage_without_its_service_or_its_alert() {
    for (keys, samples) in [("", Vec::new()), ("on = ['node_dead']", vec![unserved("http")])] {
        let mut director = Director::new("");
        assert_eq!(director.due(0, &[unserved("http")]), ["down", "service_down"]);
        director.0.set_alerts(&[alertmanager(keys)]);
        assert_eq!(director.due(1, &samples), ["up", "service_up"]);
    }
}

#[test]
fn all_directors_report_a_total_outage() {
    for service in ["owned", "http"] {
        let mut cluster = Cluster::with(&alertmanager("limit = 1"));
        cluster.observe_all(0, &[]);
        assert_eq!(cluster.observe_all(10, &[down(service)]), [format!("0: down {service}")]);
        for (second, sample, occasion) in
            [(11, unserved(service), "service_down"), (12, down(service), "service_up")]
        {
            let expected: Vec<_> = (0..3).map(|index| format!("{index}: {occasion} {service}")).collect();
            assert_eq!(cluster.observe_all(second, &[sample]), expected);
        }
    }
}

#[test]
fn the_first_director_to_find_a_total_outage_reports_it_unless_it_is_cut_off() {
    for (others_follow_at, expected) in [(18, &["service_down http"][..]), (60, &[])] {
        let mut cluster = Cluster::with(&alertmanager("limit = 1"));
        cluster.observe_all(0, &[]);
        let mut messages = Vec::new();
        for second in 10..40 {
            cluster.realservers = if second < others_follow_at { [2, 0, 2] } else { [0; 3] };
            messages.extend(cluster.observe(1, second, &[unserved("http")]));
        }
        assert_eq!(messages, expected);
    }
}

#[test]
fn a_director_that_is_cut_off_follows_its_late_resolution_with_the_next_outage() {
    let mut cluster = Cluster::with(&alertmanager("limit = 1"));
    cluster.observe_all(0, &[]);
    cluster.observe_all(10, &[unserved("owned")]);
    cluster.has_interfaces[2] = false;
    for second in 11..50 {
        cluster.observe_all(second, &[unserved("owned")]);
    }
    assert_eq!(cluster.observe(2, 50, &[down("owned")]), ["service_up owned"]);
    assert_eq!(cluster.observe(2, 51, &[unserved("owned")]), ["service_down owned"]);
}

#[test]
fn a_director_that_is_cut_off_does_not_end_an_outage_that_has_begun_again() {
    for configured in [super::alert(), alertmanager("limit = 1")] {
        let mut cluster = Cluster::with(&configured);
        let mut last_message = String::new();
        for second in 0..120 {
            // The end of the first outage waits until the first director counts as cut off, at second 33.
            cluster.has_interfaces[0] = !(20..60).contains(&second);
            let is_down = (15..22).contains(&second) || (25..100).contains(&second);
            let sample = if is_down { down("owned") } else { sample("owned", &[], 0) };
            last_message = cluster.observe_all(second, &[sample]).pop().unwrap_or(last_message);
            if second >= 25 {
                let expected = if is_down { ": down owned" } else { ": up owned" };
                assert!(last_message.ends_with(expected), "second {second}: {last_message}");
            }
        }
    }
}

#[test]
fn a_director_that_is_cut_off_does_not_repeat_an_outage_that_has_ended() {
    // The first director loses its network at second 20, for good. The others see the outage end at second 22.
    let table =
        [("its checks fail throughout", [15..200, 0..0]), ("its checks pass briefly", [15..22, 25..200])];
    for (case, failures) in table {
        let mut cluster = Cluster::with(&alertmanager("limit = 1"));
        let mut messages = Vec::new();
        for second in 0..200 {
            cluster.has_interfaces[0] = second < 20;
            for index in 0..3 {
                let is_down = match index {
                    0 => failures.iter().any(|range| range.contains(&second)),
                    _ => (15..22).contains(&second),
                };
                let sample = if is_down { down("http") } else { sample("http", &[], 0) };
                let sent = cluster.observe(index, second, &[sample]);
                messages.extend(sent.iter().map(|message| format!("{index}: {message}")));
            }
        }
        assert_eq!(messages, ["0: down http", "1: up http"], "{case}");
    }
}

#[test]
fn an_outage_is_repeated_after_its_first_sender_is_cut_off_or_left_alone() {
    for (others, sender) in [(NodeState::Online, 1), (NodeState::Dead, 0)] {
        let mut cluster = Cluster::with(&alertmanager("limit = 1"));
        cluster.observe_all(0, &[]);
        assert_eq!(cluster.observe_all(10, &[down("http")]), ["0: down http"]);
        assert!(cluster.observe_all(20, &[down("http")]).is_empty());
        cluster.has_interfaces[0] = false;
        cluster.states[1..].fill(others);
        cluster.is_isolated = others == NodeState::Dead;
        let messages: Vec<_> =
            (21..100).flat_map(|second| cluster.observe_all(second, &[down("http")])).collect();
        assert_eq!(messages, [format!("{sender}: down http")]);
    }
}

#[test]
fn a_director_that_returns_reopens_what_it_has_resolved_if_its_checks_still_fail() {
    let file =
        "[[alert]]\non = ['down']\nwebhook = 'https://example.com/'\nformat = 'pagerduty'\nrouting_key = 'k'";
    let table = [
        ("the second outage lasts", [10..30, 40..90], vec![10, 30, 69, 90]),
        ("the checks pass after the return", [10..30, 40..65], vec![10, 30]),
        ("the resolution has waited for a sender", [10..15, 30..90], vec![10, 24, 69, 90]),
        ("the second outage has begun before the resolution is sent", [10..15, 20..90], vec![10, 90]),
        ("nothing was resolved", [0..0, 40..200], Vec::new()),
    ];
    for (case, outages, expected) in table {
        let mut cluster = Cluster::with(&config(file).alerts[0]);
        let mut sent = Vec::new();
        for second in 0..100 {
            // The director counts as cut off from second 24 to second 68.
            cluster.has_interfaces[2] = !(11..60).contains(&second);
            let is_total = outages.iter().any(|outage| outage.contains(&second));
            let sample = if is_total { unserved("http") } else { down("http") };
            for message in cluster.observe(2, second, &[sample]) {
                assert_eq!(message, ["service_down http", "service_up http"][sent.len() % 2], "{case}");
                sent.push(second);
            }
        }
        assert_eq!(sent, expected, "{case}");
    }
}

#[test]
fn a_kernel_error_is_resolved_although_a_summary_replaces_its_recovery() {
    let mut director = Director::new("on = ['kernel_error']");
    Faults::new(director.0.events.clone()).set(
        FaultKind::Interface,
        "eth0",
        Some("is missing".into()),
        "drift",
    );
    director.0.set_lasting_problems(&[(Kind::KernelError, "eth0".into())]);
    assert_eq!(director.due(0, &[]), ["kernel_error"]);
    assert_eq!(director.due(60, &[]), ["kernel_error"]);
    director.0.set_lasting_problems(&[]);
    assert_eq!(director.due(61, &[]), ["kernel_recovered"]);
    assert!(director.due(200, &[]).is_empty());
}
