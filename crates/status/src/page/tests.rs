use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::SignedDuration;
use sha2::{Digest, Sha256};
use support::events::{Events, Kind};

use super::limits::{Limited, worst};
use super::*;
use crate::config_history::PublicVersion;
use crate::explain::SubjectKind;
use crate::history::History;
use crate::history::sample::quarter_hour;
use crate::sample::{HOSTILE, Scenario, hostile, many, now, rich};
use crate::summary::Traffic;
use crate::wording::Level;
use crate::{RealserverState, ReasonKind, ServiceState, Status, Vip};

const CLUSTER: View = View::Cluster { range: Range::QuarterHour };

fn overview(filter: &str) -> View {
    View::Overview { filter: filter.to_owned(), range: Range::default() }
}

fn service(name: &str) -> View {
    View::Object {
        object: Subject { kind: SubjectKind::Service, name: name.to_owned() },
        range: Range::default(),
    }
}

/// The page of a service, or the overview.
fn page_of(status: &Status, events: &Events, only: Option<&str>) -> String {
    document(&content_of(status, events, &only.map_or_else(|| overview(""), service))).unwrap()
}

fn content_of(status: &Status, events: &Events, view: &View) -> Content {
    let mut history = History::default();
    let events = events.latest(usize::MAX);
    history.record(status);
    let versions = &[PublicVersion { name: "7".to_owned(), at: now(), keys: vec![HOSTILE.to_owned()] }];
    content(&Context { versions, has_actions: true, ..Context::new(status, &history, &events, now()) }, view)
        .unwrap()
}

fn body(status: &Status, view: &View) -> String {
    content_of(status, &Events::default(), view).body
}

#[track_caller]
fn assert_shows(page: &str, parts: &[&str]) {
    for part in parts {
        assert!(page.contains(part), "{part} in {page}");
    }
}

#[test]
fn hostile_text_is_escaped_in_html() {
    let events = Events::default();
    events.record(Kind::Refused, HOSTILE, HOSTILE, HOSTILE);
    let log = View::Events { filter: String::new() };
    for view in [overview(""), overview(HOSTILE), service(HOSTILE), CLUSTER, log, View::Versions] {
        let page = content_of(&hostile(), &events, &view).body;
        assert!(!page.contains("<script"), "{page}");
        assert!(!page.contains("script>\"") && !page.contains("x'&\\"), "{page}");
        assert!(!page.contains(|c: char| c != '\n' && (c.is_control() || c == '\u{202e}')));
        assert!(page.contains("&#60;script&#62;&#34;x&#39;&#38;\\"), "{page}");
    }
}

#[test]
fn the_page_satisfies_its_content_security_policy() {
    let page = page_of(&rich(), &Events::default(), None);
    let (_, rest) = page.split_once("<style>").unwrap();
    let (style, rest) = rest.split_once("</style>").unwrap();
    let (html, script) = rest.split_once("<script>").unwrap();
    let (script, _) = script.split_once("</script>").unwrap();
    for text in [style, script] {
        assert!(policy().contains(&BASE64_STANDARD.encode(Sha256::digest(text))));
    }
    for forbidden in ["style=", "<style", "onclick=", "src=", "<link", "url("] {
        assert!(!html.contains(forbidden), "{forbidden}");
    }
}

#[test]
fn the_size_of_a_page_is_limited() {
    let events = Events::default();
    for _ in 0..50 {
        events.record(Kind::Refused, "x".repeat(1000), "x".repeat(1000), "reload");
    }
    // (realservers, services)
    for (realservers, services) in [(10_000, 1), (10_000, 100), (10_000, 1_000), (10_000, 10_000)] {
        for state in [RealserverState::Up, RealserverState::Down] {
            let status = many(realservers, services, state);
            for only in [None, Some("service-0")] {
                let page = page_of(&status, &events, only);
                let name = format!("{realservers} in {services}, {state:?}, {only:?}");
                assert!(
                    page.len() < if only.is_some() { 300_000 } else { 175_000 },
                    "{name}: {}",
                    page.len()
                );
                assert!(page.contains(" more") || only.is_some(), "{name}");
            }
        }
    }
}

#[test]
fn the_page_begins_with_the_problems() {
    let page = page_of(&rich(), &Events::default(), None);
    let order = ["problems", "traffic", "services", "cluster", "vips", "events"];
    let places = order.map(|id| page.find(&format!("id=\"{id}\"")).unwrap());
    assert!(places.is_sorted(), "{places:?}");
    assert_shows(
        &body(&rich(), &CLUSTER),
        &["quorate", ">unsafe</b>", "its configuration file differs", "192.168.69.202, 69 lost"],
    );
}

#[test]
fn the_overview_has_the_released_anchors_of_objects() {
    let page = body(&rich(), &overview(""));
    for id in [
        "service/http",
        "realserver/http/apache1",
        "node/litsha22",
        "vip/web",
        "path/web",
        "path-to/http",
        "problem//service imap/0",
    ] {
        assert_eq!(page.matches(&format!(" id=\"{id}\"")).count(), 1, "{id}");
    }
}

#[test]
fn omitted_objects_keep_their_released_anchors() {
    let mut status = many(1200, 120, RealserverState::Up);
    status.problems.iter_mut().for_each(|it| it.object = "vip web".into());
    status.vips.extend((0..20).map(|number| Vip { name: format!("v{number}"), ..Vip::default() }));
    status.services[110].vip = Some("v0".into());
    let events = Events::default();
    (0..50).for_each(|_| events.record(Kind::Refused, "file", "", "reload"));
    let page = content_of(&status, &events, &overview("")).body;
    let mut ids = std::collections::BTreeSet::new();
    for id in page.split(" id=\"").skip(1).filter_map(|it| it.split('"').next()) {
        assert!(ids.insert(id), "{id} occurs twice");
    }
    let released = (0..100)
        .map(|it| format!("service/service-{it}"))
        .chain((0..200).map(|it| format!("realserver/service-{0}/realserver-{0}-{1}", it / 10, it % 10)))
        .chain((0..20).map(|it| format!("vip/v{it}")))
        .chain((0..50).flat_map(|it| [format!("event/{}", it + 1), format!("problem//vip web/{it}")]))
        .chain(["path-to/service-110".to_owned()]);
    for id in released {
        assert!(ids.contains(&*id), "{id}");
    }
    assert_shows(&page, &["href=\"/service/service-99\""]);
}

#[test]
fn a_service_that_is_down_only_on_a_standby_is_not_red() {
    let mut status = Scenario::Healthy.status();
    status.services[0].state = ServiceState::Down;
    status.cluster.as_mut().unwrap().nodes[0].impaired_services = Some([].into());
    let page = body(&status, &overview(""));
    assert_shows(&page, &["All 8 services are served.", "\"warn\">down here<", "was not always up"]);
    assert!(!page.contains("class=\"bad\""), "{page}");
}

#[test]
fn a_row_says_nothing_twice_whatever_the_words_of_the_reason() {
    use RealserverState::{Down, Failing, Up};
    // (state, kind, whether the reason and the check are shown)
    for (state, kind, expected) in [
        (Up, ReasonKind::ChecksPass, [false, true]),
        (Up, ReasonKind::Other, [true, true]),
        (Down, ReasonKind::QuotesCheck, [true, false]),
        (Failing, ReasonKind::QuotesCheck, [true, false]),
        (Down, ReasonKind::Other, [true, true]),
    ] {
        let mut status = many(1, 1, state);
        let it = &mut status.services[0].realservers[0];
        it.reason = "words about L7STS".into();
        it.reason_kind = kind;
        let page = body(&status, &overview(""));
        assert_eq!(
            ["words about", "L7STS <bdi>"].map(|it| page.contains(it)),
            expected,
            "{state:?} {kind:?}"
        );
    }
}

#[test]
fn only_what_fails_or_drains_is_expanded() {
    let expanded = Scenario::ALL.map(|it| body(&it.status(), &overview("")).matches(" data-open").count());
    assert_eq!(expanded, [0, 2, 0, 0]);
}

#[test]
fn the_loss_of_the_quorum_is_in_tiles_rows_and_chart() {
    let status = Scenario::NoQuorum.status();
    let events = Scenario::NoQuorum.events();
    let history = quarter_hour(&status, &events);
    let page = content(&Context::new(&status, &history, &events, now()), &overview("")).unwrap().body;
    assert_shows(
        &page,
        &["<main class=\"muted\">", ">0</strong> of 8 served", ">quorum lost", "/runbook/no-quorum"],
    );
    assert!(!page.contains("had an outage"), "the other two directors may serve");
    assert!(!page.contains("/action/"));
}

#[test]
fn a_director_without_the_vip_shows_the_traffic_of_the_owner_or_none() {
    let mut status = Scenario::Healthy.status();
    status.services[0].traffic = Traffic::default();
    status.services[0].elsewhere.connections_per_second = 777.0;
    assert_shows(&body(&status, &overview("")), &[">777<", "at all directors"]);
    status.cluster.iter_mut().flat_map(|it| &mut it.nodes).for_each(|node| node.version = None);
    assert_shows(&body(&status, &overview("")), &[">\u{2013}<", "at lb2 only", "no counters"]);
}

#[test]
fn old_counters_slow_checks_and_low_rates_are_marked() {
    let marks = ["counters 22s old", "slow: 2.0s of 3.0s", ">&#60;1<"];
    let mut status = Scenario::Healthy.status();
    let page = body(&status, &overview(""));
    assert_eq!(marks.map(|mark| page.contains(mark)), [false; 3]);
    status.counters_everywhere_at = Some(now() - SignedDuration::from_secs(22));
    let first = &mut status.services[0];
    (first.traffic, first.elsewhere) = Default::default();
    let check = first.realservers[0].check.as_mut().unwrap();
    check.seconds = 2.0;
    check.timeout_seconds = Some(3.0);
    assert_shows(&body(&status, &overview("")), &marks);
    // A UDP check can pass by silence until its timeout.
    status.services[0].realservers[0].check.as_mut().unwrap().seconds = 3.0;
    assert!(!body(&status, &overview("")).contains("slow"));
}

#[test]
fn a_service_shows_the_shares_of_its_realservers() {
    let mut status = many(2, 1, RealserverState::Up);
    for (it, active) in status.services[0].realservers.iter_mut().zip([30, 10]) {
        it.active_everywhere = active;
        it.inactive_everywhere = 0;
    }
    let parts = [">75%<", ">25%<", "open connections, peak 40,", "by realserver"];
    assert_shows(&body(&status, &service("service-0")), &parts);
}

#[test]
fn an_unknown_runbook_leads_to_the_others() {
    for (name, is_found) in [("no-quorum", true), ("nothing", false)] {
        let page = content_of(&rich(), &Events::default(), &View::Runbook { name: name.to_owned() });
        assert_eq!(page.is_found, is_found);
        assert_shows(&page.body, &["/runbook/node-dead"]);
    }
}

#[test]
fn the_filter_selects_services_and_realservers() {
    // (filter, shown, hidden)
    let table: [(_, &[&str], &[&str]); 5] = [
        ("IMAP", &["mail1", "mail2", "service imap"], &["apache1", ">Traffic</h2>"]),
        ("litstat2", &["litstat2"], &["litstat3", "mail1"]),
        ("http draining", &["litstat3"], &["litstat2", "mail1"]),
        ("down", &["litstat2", "mail1", "mail2"], &["apache1"]),
        ("nothing has this name", &["<p>none</p>"], &["apache1", "mail1"]),
    ];
    for (filter, shown, hidden) in table {
        let page = body(&rich(), &overview(filter));
        for name in shown {
            assert!(page.contains(name), "{filter}: {name}");
        }
        for name in hidden {
            assert!(!page.contains(name), "{filter}: {name}");
        }
    }
}

#[test]
fn a_long_list_keeps_its_order() {
    let levels = [Level::Good, Level::Bad, Level::Good, Level::Warn];
    let Limited { list, more } = worst(levels.into_iter().enumerate(), 3, |(_, level)| *level);
    assert_eq!((list, more), (vec![(0, Level::Good), (1, Level::Bad), (3, Level::Warn)], 1));
}

#[test]
fn the_diagram_shows_who_gets_the_packets() {
    let status = rich();
    let history = History::default();
    let paths = traffic::paths(&Context::new(&status, &history, &[], now())).list;
    let path = |name: &str| paths.iter().find(|path| path.vip.as_ref().is_some_and(|vip| vip.name == name));
    let directors = |name| -> Vec<(&str, &str, bool)> {
        path(name).unwrap().directors.iter().map(|it| (it.name, it.role, it.serves)).collect()
    };
    assert_eq!(directors("web"), [("litsha21", "owns it", true), ("litsha22", "ready", false)]);
    assert_eq!(directors("mail"), [("litsha21", "ready", false), ("litsha22", "owns it", true)]);
    assert_eq!(directors("spare"), [("litsha21", "cannot take over", false), ("litsha22", "ready", false)]);
    assert!(!path("spare").unwrap().is_served());
    let services = |name| path(name).unwrap().services.list.len();
    assert_eq!((services("web"), services("mail")), (3, 0));
}

#[test]
fn a_standalone_director_has_no_cluster_on_its_page() {
    let alone = Status { cluster: None, ..rich() };
    assert!(!page_of(&alone, &Events::default(), None).contains("<h2>Cluster</h2>"));
}

#[test]
fn a_healthy_replica_is_no_fault_in_the_tile_of_realservers() {
    let mut status = many(2, 1, RealserverState::Up);
    let replica = &mut status.services[0].realservers[1];
    replica.state = RealserverState::Down;
    replica.other_role = true;

    let tiles = tiles::tiles(&Context::new(&status, &History::default(), &[], now()));
    let tile = tiles.iter().find(|tile| tile.title == "Realservers").unwrap();
    assert_eq!(tile.level, Some(Level::Note));
    assert_eq!(tile.note, "1 in another role");
}

#[test]
fn a_row_has_rate_total_and_downtime() {
    let page = body(&Scenario::RealserverDown.status(), &service("api"));
    assert_shows(&page, &["<td>2/2<td>55<td>273<td>", "<td>4.7k<td>0s<td>", "<td>\u{2013}<td>4m 12s<td>"]);
}

#[test]
fn a_pinned_vip_is_marked() {
    for view in [overview(""), CLUSTER] {
        let mut status = Scenario::Healthy.status();
        assert!(!body(&status, &view).contains("pinned"));
        status.vips.iter_mut().for_each(|vip| vip.moved_to = Some("lb1".into()));
        assert_shows(&body(&status, &view), &[">pinned<", ">pinned to lb1<"]);
    }
}

#[test]
fn only_the_drain_of_an_operator_can_be_enabled() {
    let mut status = Scenario::RealserverDown.status();
    assert_eq!(body(&status, &overview("")).matches(">Enable</a>").count(), 2, "card and row");
    status.services[3].realservers[1].overrides.clear();
    assert!(!body(&status, &overview("")).contains(">Enable</a>"));
}
