use super::*;
use crate::ServiceState;
use crate::sample::Scenario::{self, DirectorDead, Healthy, NoQuorum, RealserverDown};
use crate::sample::scenario::{fail, place};
use crate::sample::{before, hostile, now};

fn causes<'a>(status: &'a Status, events: &[Event], now: Timestamp) -> Vec<Cause<'a>> {
    super::causes(status, events, now, usize::MAX, |_, _| true).0
}

fn lines(status: &Status) -> Vec<String> {
    let line = |it: &Cause<'_>| format!("{} | {} | {}", it.title, it.effect, it.runbook);
    causes(status, &[], now()).iter().map(line).collect()
}

#[test]
fn each_problem_has_one_cause_with_a_runbook() {
    for status in Scenario::ALL.map(Scenario::status).into_iter().chain([hostile()]) {
        let causes = causes(&status, &[], now());
        assert_eq!(causes.iter().map(|it| it.symptoms.len()).sum::<usize>(), status.problems.len());
        assert!(causes.iter().all(|it| runbooks::find(it.runbook).is_some()));
    }
    assert!(lines(&Healthy.status()).is_empty());
}

#[test]
fn a_failed_realserver_has_its_request_and_the_preceding_reload() {
    let status = RealserverDown.status();
    let mut events = RealserverDown.events();
    let expected = [
        "api3 fails its checks in api | api is served by 4 of 5 realservers. | realserver-down",
        "media2 is draining in media | An operator has done this on purpose, with 37 connections still \
         open. | drain-does-not-end",
    ];
    assert_eq!(lines(&status), expected);
    let cause = causes(&status, &events, now()).remove(0);
    assert_eq!((cause.since, &*cause.command), (before(252), "lvsd explain realserver api/api3"));
    assert!(cause.request.unwrap().starts_with("GET http://10.0.2.3:8443/"));
    assert_eq!(cause.change.unwrap(), "The configuration was reloaded 38s before the fault.");
    let mut restored = events.clone();
    for event in &mut restored {
        event.earlier_start = Some(before(900));
    }
    assert_eq!(causes(&status, &restored, now())[0].change, None);
    // The drain in another service is no explanation either.
    for unrelated in [before(250), before(900)] {
        events.iter_mut().find(|it| it.kind == Kind::Applied).unwrap().at = unrelated;
        assert_eq!(causes(&status, &events, now())[0].change, None);
    }
}

#[test]
fn one_host_and_equal_failures_are_one_cause_each() {
    let status = Healthy.with(|it| {
        (0..2).for_each(|service| fail(&mut it.services[service], 0));
        (0..5).for_each(|position| fail(&mut it.services[5], position));
    });
    let expected = [
        "auth1, auth2, auth3 and 2 more fail their checks in auth | auth is not served. | realserver-down",
        "web1 fails its checks in https and http | https and http are still served. | realserver-down",
    ];
    assert_eq!(lines(&status), expected);
}

#[test]
fn a_service_at_its_thresholds_is_a_cause_of_its_own() {
    let status = RealserverDown.with(|it| it.services[2].state = ServiceState::Down);
    assert!(lines(&status)[0].ends_with("| api is not served. | connection-refused"));
}

#[test]
fn a_dead_director_explains_its_vips_and_its_realservers() {
    let moved =
        "lb1 is silent on all links | public moved to lb2, 1.0s after the last heartbeat. | node-dead";
    assert_eq!(lines(&DirectorDead.status()), [moved]);
    let status = DirectorDead.with(|it| {
        it.vips[0].owner = Some("lb1".into());
        place(&mut it.vips[0], None, before(24), "no director can own it");
        it.services[5].realservers[0].address = "10.9.1.1:80".parse().unwrap();
        fail(&mut it.services[5], 0);
    });
    let [cause] = &causes(&status, &[], now())[..] else { panic!("{:?}", lines(&status)) };
    assert_eq!(cause.effect, "No client reaches public. auth is served by 4 of 5 realservers.");
    assert_eq!(cause.severity, Level::Bad);
}

#[test]
fn a_lost_quorum_includes_the_dead_nodes() {
    let expected = "No quorum: lb1 and lb3 are not heard | To rule out two owners, a director needs the votes of 2 nodes \
                    for a VIP. Unless other nodes still have a quorum, no client reaches \
                    the VIPs public and internal. | no-quorum";
    assert_eq!(lines(&NoQuorum.status()), [expected]);
}

#[test]
fn the_worst_selected_causes_are_described_and_the_others_counted() {
    let status = RealserverDown.with(|it| (0..5).for_each(|at| fail(&mut it.services[5], at)));
    for (word, first, others) in [("", "auth1", 2), ("api", "api3", 0), ("draining", "media2", 0)] {
        let (list, more) = super::causes(&status, &[], now(), 1, |_, title| title().contains(word));
        assert_eq!((list.len(), more), (1, others), "{word}");
        assert!(list[0].title.starts_with(first), "{list:?}");
    }
}
