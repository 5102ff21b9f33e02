//! What the director reports when a source or the checks through VIPs reach a limit.

use super::*;
use crate::realservers::discovery::{Error, Found};
use crate::status::Health;

fn addresses(count: u16) -> Vec<String> {
    (0..count).map(|it| format!("10.0.{}.{}", it / 250, it % 250 + 1)).collect()
}

fn found(count: u16) -> Found {
    addresses(count).iter().map(|it| Server::new(it.parse().unwrap(), None)).collect::<Vec<_>>().into()
}

async fn problems(director: &mut Director) -> Vec<String> {
    let status = new_status(director).await;
    status
        .problems
        .iter()
        .filter(|it| it.object.to_string().starts_with("source "))
        .map(|it| it.what.clone())
        .collect()
}

#[tokio::test]
async fn a_source_that_grows_too_large_changes_nothing_and_blocks_nothing() {
    let machine = Machine::new();
    let services: Vec<(u8, &[u8])> =
        (1..=101).map(|it| (it, if it == 1 { &[1][..] } else { &[2] })).collect();
    let text = file(&services)
        .replace("\"10.0.0.1\"", "{ file = 'small' }")
        .replace("\"10.0.0.2\"", "{ file = 'large' }");
    let source = |name| Source::File(machine.directory.path().join(name));
    let mut director = machine.start_with(&text).await.unwrap();
    director.use_lookup((source("large"), Ok(found(2)))).await;
    let table = [(Ok(found(10_000)), "the limit is 1000000"), (Err(Error::TooMany), "the limit of 10000;")];
    for (small, (result, limit)) in (1..).zip(table) {
        director.use_lookup((source("large"), result)).await;
        director.use_lookup((source("small"), Ok(found(small)))).await;
        director.reload_file(false).await.unwrap();
        assert_eq!([1, 2].map(|it| machine.table()[&id(it)].destinations.len()), [usize::from(small), 2]);
        assert!(problems(&mut director).await[0].contains(limit));
    }
}

#[tokio::test]
async fn a_result_with_a_warning_is_used_and_reported_once() {
    let machine = Machine::new();
    let source = Source::File(machine.directory.path().join("list"));
    let text = file(&[(1, &[1])]).replace("\"10.0.0.1\"", "{ file = 'list' }");
    let mut director = machine.start_with(&text).await.unwrap();
    for warning in [Some("no address"), Some("no address"), None] {
        director
            .use_lookup((source.clone(), Ok(Found { warning: warning.map(Into::into), ..found(2) })))
            .await;
        assert_eq!(machine.table(), desired_table(&[(1, &[1, 2])]));
        assert_eq!(problems(&mut director).await, warning.as_slice());
    }
    assert_eq!(machine.kinds().iter().filter(|kind| **kind == Kind::LookupFailed).count(), 1);
}

#[tokio::test]
async fn paths_without_a_mark_are_a_finding_and_no_problem() {
    let text = |count| {
        let keys = "name = 's'\nvip = 'vip'\nport = 80\nforward = 'dr'\nmonitor = 'tcp'";
        format!("{}[[service]]\n{keys}\nrealservers = {:?}", file(&[]), addresses(count))
    };
    let machine = Machine::new();
    let mut director = machine.start_with(&text(568)).await.unwrap();
    for (count, findings) in [(568, 1), (567, 0)] {
        machine.reload_with(&mut director, &text(count), true).await.unwrap();
        let status = new_status(&mut director).await;
        assert_eq!(status.findings.iter().filter(|it| it.code == "paths_limited").count(), findings);
        assert_eq!(status.health, Health::Ok, "{:?}", status.problems);
    }
    assert_eq!(machine.events.since(0).iter().filter(|it| it.what.contains("limit of 567")).count(), 1);
}
