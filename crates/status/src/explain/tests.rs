use super::*;
use crate::sample::{Scenario, before, now, rich};

fn object(text: &str) -> Subject {
    Subject::of(&text.into()).unwrap()
}

#[test]
fn objects_include_their_problems_and_events() {
    // (object, part of it, not part of it)
    let table: [(_, &[&str], &[&str]); 4] = [
        (
            "service http",
            &["service http", "realserver http/a", "http", "http/a", "http (tcp 192.0.2.1:80)"],
            &["service https", "https/a", "vip http", "realserver https/http"],
        ),
        ("realserver http/a", &["realserver http/a", "http/a"], &["http", "http/ab", "service http"]),
        ("vip web", &["vip web"], &["vip web2", "web", "node web"]),
        ("node n1", &["node n1", "link 2 to n1"], &["node n12", "link 2 to n12", "n1"]),
    ];
    for (text, parts, others) in table {
        let object = object(text);
        assert_eq!(object.to_string(), text);
        for part in parts {
            assert!(object.includes(&part.into()), "{text}: {part}");
        }
        for other in others {
            assert!(!object.includes(&other.into()), "{text}: {other}");
        }
    }
    assert_eq!(Subject::of(&"cluster".into()), None);
    assert_eq!(Subject::of(&"source web.example".into()), None);
}

#[test]
fn explanations_have_the_reason_and_the_facts() {
    let status = rich();
    // (object, state, reason, a fact)
    let table = [
        (
            "service http",
            "panic",
            "2 healthy, at least 3 serve",
            ("serving", "3 of 7 realservers, at least 3"),
        ),
        (
            "realserver http/litstat3",
            "draining",
            "root: new disk; 37 connections left",
            ("weight", "0 instead of 2"),
        ),
        (
            "realserver http/litstat2",
            "down",
            "3 checks failed",
            ("last check", "L4TOUT no answer within 3s, 2s ago"),
        ),
        (
            "vip spare",
            "no owner",
            "no director can own it; litsha21: its interface has no carrier; litsha23: it is a witness",
            ("litsha21", "cannot take it over: its interface has no carrier"),
        ),
        (
            "vip anycast",
            "advertised",
            "can serve 2 of 2 services; not advertised by litsha22: litsha21 can serve 2 of 2 services, and litsha22 only 1; litsha22 selects other realservers",
            ("advertised by", "1 of 2 directors"),
        ),
        ("node litsha23", "dead", "", ("heard", "4m 12s ago")),
    ];
    for (name, state, reason, fact) in table {
        let object = object(name);
        let explanation = status.explain(&object, now()).expect(name);
        assert_eq!((explanation.state.as_str(), explanation.reason.as_str()), (state, reason), "{name}");
        assert!(
            explanation.facts.contains(&(fact.0.to_owned(), fact.1.to_owned())),
            "{name}: {:?}",
            explanation.facts
        );
    }
    let http = object("service http");
    let problems = status.explain(&http, now()).unwrap().problems;
    let problems: Vec<_> = problems.iter().map(|problem| problem.object.to_string()).collect();
    assert_eq!(problems, ["service http", "realserver http/litstat2"]);
}

#[test]
fn an_unknown_object_is_answered_with_the_known_ones() {
    let status = rich();
    let table = [
        ("service htp", "there is no service \"htp\"; the services are https, http, imap"),
        ("vip x", "there is no vip \"x\"; the vips are web, mail, spare, anycast"),
        ("node x", "there is no node \"x\"; the nodes are litsha21, litsha22, litsha23"),
    ];
    for (name, expected) in table {
        let object = object(name);
        assert!(status.explain(&object, now()).is_none());
        assert_eq!(status.missing(&object), expected);
    }
    let alone = Status { cluster: None, ..status };
    assert_eq!(alone.missing(&object("node x")), "there is no node \"x\"; there are no nodes");
}

#[test]
fn a_rate_that_the_kernel_rounds_to_0_is_below_1() {
    let status = Scenario::Healthy.with(|it| {
        it.services.iter_mut().for_each(|it| it.traffic = Traffic::default());
        it.services[1].realservers.iter_mut().for_each(|it| (it.active, it.inactive) = (0, 0));
    });
    for (name, rate) in
        [("service https", "<1"), ("service http", "0"), ("node lb1", "<1"), ("node lb3", "0")]
    {
        let facts = status.explain(&object(name), now()).unwrap().facts;
        assert!(
            facts.contains(&("traffic".to_owned(), format!("{rate} conn/s, 0B/s in, 0B/s out"))),
            "{name}: {facts:?}"
        );
    }
}

#[test]
fn a_failing_monitor_and_a_missing_counter_are_explained() {
    let status = Scenario::Healthy.with(|it| {
        it.services[0].realservers[0].in_kernel = false;
        it.vips[0].monitors = vec![VipMonitor {
            name: "process haproxy".into(),
            fails_on: vec!["lb2".into()],
            ..VipMonitor::default()
        }];
    });
    let removed = format!("realserver https/{}", status.services[0].realservers[0].name);
    for (name, key, start) in [
        ("vip public", "lb2", "can take it over, but"),
        (removed.as_str(), "so far at this director", "unknown"),
    ] {
        let facts = status.explain(&object(name), now()).unwrap().facts;
        assert!(facts.iter().any(|it| it.0 == key && it.1.starts_with(start)), "{facts:?}");
    }
}

#[test]
fn a_service_without_a_quorum_blames_the_quorum() {
    let status = Scenario::NoQuorum.with(|it| it.services[0].vip = None);
    for name in ["service http", "vip public"] {
        let explanation = status.explain(&object(name), now()).unwrap();
        assert!(explanation.reason.contains("no quorum"), "{explanation:?}");
        assert!(explanation.problems[0].what.starts_with("this node has no quorum"), "{explanation:?}");
        assert_eq!(explanation.since, Some(before(39)));
    }
    assert!(status.explain(&object("service https"), now()).unwrap().problems.is_empty());
}
