use super::*;
use crate::status::explain::SubjectKind;
use crate::status::sample::{HOSTILE, hostile, many, now, rich};
use crate::support::events::{Events, Kind};

/// The page of a service, or the overview.
fn page_of(status: &Status, events: &Events, service: Option<&str>) -> String {
    document(&content_of(status, events, service)).unwrap()
}

fn content_of(status: &Status, events: &Events, service: Option<&str>) -> Content {
    let view = match service {
        None => View::Overview { filter: String::new() },
        Some(name) => {
            let object = Subject { kind: SubjectKind::Service, name: name.to_owned() };
            View::Object { object, range: Range::default() }
        }
    };
    let mut history = History::default();
    history.record(status);
    content(status, &history, &events.latest(usize::MAX), &view, now()).unwrap()
}

/// The overview of a status with many texts, filtered.
fn filtered(filter: &str) -> String {
    let view = View::Overview { filter: filter.to_owned() };
    content(&rich(), &History::default(), &[], &view, now()).unwrap().body
}

#[test]
fn hostile_text_is_escaped_in_html() {
    let events = Events::default();
    events.record(Kind::Refused, HOSTILE, HOSTILE, HOSTILE);
    for only in [None, Some(HOSTILE)] {
        let page = content_of(&hostile(), &events, only).body;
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
    for (realservers, services) in [(10_000, 1), (10_000, 100), (10_000, 10_000)] {
        for state in [RealserverState::Up, RealserverState::Down] {
            let status = many(realservers, services, state);
            for only in [None, Some("service-0")] {
                let page = page_of(&status, &events, only);
                let name = format!("{realservers} in {services}, {state:?}, {only:?}");
                assert!(page.len() < 300_000, "{name}: {}", page.len());
                assert!(page.contains(" more") || only.is_some(), "{name}");
            }
        }
    }
}

#[test]
fn the_page_begins_with_the_problems() {
    let page = page_of(&rich(), &Events::default(), None);
    let order =
        ["<h2>Problems</h2>", "<h2>Traffic</h2>", "<h2>Services</h2>", "<h2>Cluster</h2>", "<h2>VIPs</h2>"];
    let places: Vec<_> = order.iter().map(|part| page.find(part).unwrap()).collect();
    assert!(places.is_sorted(), "{places:?}");
    for part in [">quorate</b>", ">unsafe</b>", "its file differs", "192.168.69.202, 69 lost"] {
        assert!(page.contains(part), "{part}");
    }
}

#[test]
fn the_filter_selects_services_and_realservers() {
    // (filter, shown, hidden)
    let table: [(_, &[&str], &[&str]); 5] = [
        ("IMAP", &["mail1", "mail2", "service imap"], &["apache1", "<h2>Traffic</h2>"]),
        ("litstat2", &["litstat2"], &["litstat3", "mail1"]),
        ("http draining", &["litstat3"], &["litstat2", "mail1"]),
        ("down", &["litstat2", "mail1", "mail2"], &["apache1"]),
        ("nothing has this name", &["<p>none</p>"], &["apache1", "mail1"]),
    ];
    for (filter, shown, hidden) in table {
        let page = filtered(filter);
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
    let paths = traffic::paths(&status).list;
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
