//! Streams of changes over real sockets.

use std::fmt::Write as _;

use proptest::prelude::*;
use reqwest::Response as Answer;

use super::*;
use crate::api::tests::{client, listen_to};
use crate::status::sample::{many, rich};
use crate::status::{Health, RealserverState, Status};
use crate::support::events::Events;

mod browser;

fn apply(lines: &mut Vec<String>, edits: &str) {
    let edits: Vec<(usize, usize, Vec<String>)> = serde_json::from_str(edits).unwrap();
    for (start, removed, added) in edits {
        let end = (start + removed).min(lines.len());
        lines.splice(start..end, added);
    }
}

proptest! {
    #[test]
    fn edits_lead_to_the_new_page(pages in proptest::collection::vec("[abc\n]{0,12}", 1..6), skipped in 0_usize..6) {
        // The browser still has the lines of an earlier stream.
        let mut browser = (None, vec!["old".to_owned()]);
        let mut frame = Frame::default();
        for (number, page) in pages.iter().enumerate() {
            let Some(next) = frame.next(page) else {
                prop_assert_eq!(&frame.lines, &page.lines().collect::<Vec<_>>());
                continue;
            };
            frame = next;
            // A slow browser misses frames.
            if number != skipped {
                apply(&mut browser.1, &frame.edits_since(browser.0));
                browser.0 = Some(frame.number);
                prop_assert_eq!(&browser.1, &page.lines().collect::<Vec<_>>());
            }
        }
    }
}

/// Receives events until `part` is on the page.
async fn receive_until(answer: &mut Answer, lines: &mut Vec<String>, part: &str) -> usize {
    let mut received = String::new();
    let mut events = 0;
    while !lines.iter().any(|line| line.contains(part)) {
        let chunk = answer.chunk().await.unwrap().expect("the stream continues");
        write!(received, "{}", String::from_utf8_lossy(&chunk)).unwrap();
        while let Some((event, rest)) = received.split_once("\n\n") {
            if let Some(edits) = event.strip_prefix("data: ") {
                apply(lines, edits);
                events += 1;
            }
            received = rest.to_owned();
        }
    }
    events
}

fn with_realserver_down(mut status: Status) -> Status {
    let apache = &mut status.services[0].realservers[0];
    apache.state = RealserverState::Down;
    apache.reason = "its disk burns".into();
    status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn browsers_receive_what_changes_until_the_daemon_ends() {
    let (director, status) = watch::channel(Arc::new(rich()));
    let (address, _end) = listen_to(status, &Events::default()).await;
    let client = client(|it| it);
    let mut answer = client.get(format!("http://{address}/service/https"));
    answer = answer.header("Accept", "text/event-stream");
    let mut answer = answer.send().await.unwrap();
    assert_eq!(answer.headers()["content-type"], "text/event-stream");

    let mut lines = Vec::new();
    assert_eq!(receive_until(&mut answer, &mut lines, "apache1").await, 1, "the whole page");
    let whole = lines.len();
    director.send_replace(Arc::new(with_realserver_down(rich())));
    receive_until(&mut answer, &mut lines, "its disk burns").await;
    assert_eq!(lines.len(), whole);

    drop(director);
    while answer.chunk().await.unwrap().is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_number_of_different_pages_is_limited() {
    let (_director, status) = watch::channel(Arc::new(rich()));
    let api = StatusApi::new(status, Events::default(), support::watchdog::Watchdog::default());
    let open_pages = OpenPages { api, pages: Arc::default() };
    let view = |number: usize| View::Services { filter: number.to_string() };
    let pages: Vec<_> = (0..MAX_PAGES).map(|number| open_pages.open(view(number)).unwrap()).collect();
    assert!(open_pages.open(view(MAX_PAGES)).is_none());
    assert!(open_pages.open(view(0)).is_some(), "the same page");
    drop(pages);
    while open_pages.open(view(MAX_PAGES)).is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// To look at the pages: `cargo test --lib -- --ignored serve_sample_pages`.
#[tokio::test]
#[ignore = "runs until it is interrupted"]
async fn serve_sample_pages() {
    let healthy =
        Status { health: Health::Ok, problems: Vec::new(), ..many(1_000, 100, RealserverState::Up) };
    let mut servers = Vec::new();
    for (name, status) in [("with problems", rich()), ("large", healthy)] {
        let (director, status) = watch::channel(Arc::new(status));
        let (address, end) = listen_to(status, &Events::default()).await;
        println!("{name}: http://{address}/");
        servers.push((director, end));
    }
    std::future::pending::<()>().await;
}
