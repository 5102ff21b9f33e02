use super::*;
use crate::sample::Scenario::{self, DirectorDead, Healthy, NoQuorum};
use crate::sample::scenario::{fail, kill, place};
use crate::sample::{before, many, now, routed_vip};
use crate::summary::Summary;
use crate::{Conflict, Policy, Role, ServiceProtocol, ServiceState, text};

/// The title of a status, which must be the same after the status has passed through JSON.
fn title(status: &Status) -> String {
    let headline = Headline::of(status, now());
    let received = serde_json::from_str(&serde_json::to_string(status).unwrap()).unwrap();
    assert_eq!(Headline::of(&received, now()), headline);
    headline.to_string()
}

#[track_caller]
fn says(scenario: Scenario, change: impl FnOnce(&mut Status), expected: &str) {
    let title = title(&scenario.with(change));
    assert!(title.contains(expected), "{title}");
}

fn cluster(status: &mut Status) -> &mut Cluster {
    status.cluster.as_mut().unwrap()
}

#[test]
fn the_title_tells_each_scenario() {
    let expected = [
        "All 8 services are served.",
        "All 8 services are served. 1 realserver is down; 1 realserver is draining.",
        "All 8 services are served. lb1 died 25s ago, and public moved to lb2. One more failure stops all VIPs.",
        "No service is served by this director. There is no quorum: lb1 and lb3 are not heard. Unless other nodes still \
         have a quorum, no client reaches the VIPs public and internal.",
    ];
    assert_eq!(Scenario::ALL.map(|it| title(&it.status())), expected);
}

#[test]
fn a_tie_break_that_is_left_beside_three_voters_softens_no_warning() {
    let leave_tie_break = |status: &mut Status| cluster(status).tie_break = Some("ping".into());
    says(DirectorDead, leave_tie_break, "One more failure stops all VIPs.");
}

#[test]
fn the_text_shows_no_service_as_served_without_its_vip() {
    let status = NoQuorum.status();
    let text = text::render(&status, now(), text::Style::default());
    assert_eq!(text.lines().nth(1).unwrap(), title(&status));
    assert_eq!(text.matches("  not served here  ").count(), 8, "{text}");
    assert!(!text.contains("serving") && !text.contains("acquiring"), "{text}");
    let unowned =
        "4 of 8 services are not served: https, http, api and 1 more. No director answers for public.";
    says(Healthy, |it| place(&mut it.vips[0], None, now(), ""), unowned);
}

#[test]
fn a_minority_claims_only_what_it_knows() {
    says(NoQuorum, |it| cluster(it).nodes[0].state = NodeState::Left, "No service is served. ");
    says(NoQuorum, |it| it.services[0].vip = None, "7 of 8 services are not served by this director");
    says(NoQuorum, |it| cluster(it).votes = 2, "have not elected a leader yet.");
    let freeze = |it: &mut Status| (cluster(it).policy, it.vips[0].mine) = (Policy::Freeze, true);
    says(NoQuorum, freeze, "Another director may answer for the same VIPs.");
    let routed = |it: &mut Status| {
        it.vips = Vec::new();
        it.routed_vips = vec![routed_vip()];
        it.routed_vips[0].directors[0].node = "lb2".into();
        it.services.truncate(1);
        it.services[0].vip = Some("anycast".into());
    };
    says(NoQuorum, routed, "The service https is served. There is no quorum");
}

#[test]
fn the_checks_of_the_owner_decide() {
    let mut here = Healthy.with(|it| (0..5).for_each(|at| fail(&mut it.services[0], at)));
    let mut at_owner = Healthy.status();
    cluster(&mut at_owner).nodes[0].problems = std::mem::take(&mut cluster(&mut here).nodes[0].problems);
    assert_eq!(title(&at_owner), "1 of 8 services is not served: https.");
    cluster(&mut here).nodes[0].impaired_services = Summary::of(&at_owner).impaired_services;
    assert!(title(&here).starts_with("All 8 services are served."));
}

#[test]
fn a_standby_repeats_the_doubts_of_the_owner() {
    for (state, expected) in [
        (ServiceState::Degraded, "All 8 services are served."),
        (ServiceState::Panic, "1 of 8 services may be failing: https."),
        (ServiceState::Down, "1 of 8 services is not served: https."),
        (ServiceState::Fallback, "1 of 8 services has only its fallback: https."),
    ] {
        let mut standby = Healthy.status();
        let owner = Healthy.with(|it| {
            it.services[0].state = state;
            for realserver in &mut it.services[0].realservers {
                realserver.state = RealserverState::Held;
            }
        });
        cluster(&mut standby).nodes[0].impaired_services = Summary::of(&owner).impaired_services;
        assert_eq!(title(&standby), expected);
    }
}

#[test]
fn each_vip_of_a_service_counts() {
    for lost in 0..2 {
        let change = |it: &mut Status| {
            it.services[0].other_vips = vec!["internal".into()];
            place(&mut it.vips[lost], None, now(), "");
        };
        says(Healthy, change, "1 of 8 services may be failing: https.");
    }
}

#[test]
fn special_services_are_not_counted_as_served() {
    says(
        Healthy,
        |it| it.services[5].state = ServiceState::Fallback,
        "1 of 8 services has only its fallback: auth.",
    );
    says(Healthy, |it| it.services[5].handshakes_fail = true, "1 of 8 services may be failing: auth.");
    says(Healthy, |it| it.services[5].protocol = ServiceProtocol::ChecksOnly, "All 7 services are served.");
}

#[test]
fn a_planned_move_is_no_failover() {
    let moved = |it: &mut Status| place(&mut it.vips[0], Some("lb3"), before(120), "");
    says(Healthy, moved, "served. public moved to lb3 2m ago.");
    let mut status = Healthy.with(moved);
    kill(&mut status, 0, 25);
    assert!(title(&status).contains("lb1 died 25s ago. public moved to lb3 2m ago."));
    says(DirectorDead, |it| cluster(it).nodes[0].state = NodeState::Left, "lb1 was stopped; public moved");
}

#[test]
fn the_warning_follows_the_votes() {
    says(DirectorDead, |it| cluster(it).policy = Policy::Freeze, "of a voter ends the majority.");
    let tie = |status: &mut Status| {
        let pair = cluster(status);
        pair.nodes.truncate(2);
        pair.voters = Some(2);
        pair.votes = 1;
        pair.tie_break = Some("ping".into());
    };
    says(DirectorDead, tie, "Without a majority, another director may answer");
    assert!(!title(&DirectorDead.with(|it| cluster(it).nodes[0].voter = false)).contains("One more"));
}

#[test]
fn witnesses_and_standalone_directors_have_a_title() {
    let witness = |it: &mut Status| (it.services, cluster(it).nodes[1].role) = (Vec::new(), Role::Witness);
    says(Healthy, witness, "Both VIPs have a director. This witness does not know");
    says(Healthy, |it| it.cluster = None, "4 of 8 services are not served: ");
    says(Healthy, |it| (it.cluster, it.vips, it.services) = Default::default(), "No service is offered");
}

#[test]
fn the_title_is_short_with_many_long_names() {
    let mut status = many(200, 100, RealserverState::Down);
    status.services[0].name = "x".repeat(1000);
    status.services[1].state = ServiceState::Up;
    assert!(title(&status).len() < 400, "{}", title(&status));
}

#[test]
fn an_earlier_move_does_not_get_the_age_of_the_latest() {
    for (ago, expected) in
        [(180, ". internal moved to lb3 12s ago."), (13, ". public and internal moved to lb3 12s ago.")]
    {
        let moved = |it: &mut Status| {
            place(&mut it.vips[0], Some("lb3"), before(ago), "");
            place(&mut it.vips[1], Some("lb3"), before(12), "");
        };
        says(Healthy, moved, expected);
    }
}

#[test]
fn an_unheard_director_may_serve_a_vip_for_which_another_host_answers() {
    let unowned = |state, role: Role, conflicts| {
        move |it: &mut Status| {
            let node = &mut cluster(it).nodes[0];
            node.state = state;
            node.role = role.clone();
            let conflict =
                Conflict { address: "192.0.2.205".into(), mac: "02:00:00:00:00:09".into(), at: now() };
            it.vips[0].conflicts = vec![conflict; conflicts];
            place(&mut it.vips[0], None, now(), "");
        }
    };
    let unknown =
        "not served by this director: https, http, api and 1 more. lb1 may still answer for public.";
    says(Healthy, unowned(NodeState::Unknown, Role::Director, 1), unknown);
    says(Healthy, unowned(NodeState::Unknown, Role::Director, 0), "No director answers for public.");
    says(Healthy, unowned(NodeState::Unknown, Role::Witness, 1), "No director answers for public.");
    says(Healthy, unowned(NodeState::Dead, Role::Director, 1), "No director answers for public.");
}
