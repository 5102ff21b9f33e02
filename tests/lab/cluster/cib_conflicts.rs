//! Concurrent changes of the CIB, and failures of the DC during a change.

use std::sync::Barrier;
use std::thread::{self, sleep};
use std::time::Duration;

use harness::three_directors::{NAMES, ThreeDirectors};
use harness::wait::until;
use lvsd::api::{Committed, Replaced};
use nix::sys::signal::Signal;

/// The delay of each link. It makes a change slow enough to interrupt it.
const LINK_DELAY: Duration = Duration::from_millis(20);

/// The writer, counted from the DC, and the delay after which the DC is killed, in milliseconds. A change takes about
/// 200 ms: it is offered to the DC, requested by the DC, requested by the others, and confirmed. A change at the DC
/// itself takes half of that.
const DC_KILLS: [(usize, u64); 5] = [(1, 60), (0, 20), (1, 130), (0, 60), (1, 190)];

/// The number of attempts to make two writers collide.
const ROUNDS: usize = 10;

/// Returns the document of a director.
fn query(cluster: &ThreeDirectors, index: usize) -> String {
    let (_, answer) = cluster.directors[index].request("GET", "/v1/cib").expect("lvsd answers");
    serde_json::from_str::<Committed>(&answer).expect("a document").text
}

#[track_caller]
fn until_all_agree(cluster: &ThreeDirectors) -> String {
    // What a director has accepted from a dead DC, the next DC can still commit.
    let committed = |index| {
        let mut nodes = cluster.status(index).cluster.expect("a cluster").nodes.into_iter();
        let accepted = nodes.find(|node| node.name == NAMES[index]).and_then(|node| node.cib)?;
        accepted.committed.then_some((accepted.version, accepted.digest))
    };
    until("all directors have the same document", || {
        let all = [0, 1, 2].map(committed);
        all[0].is_some() && all.iter().all(|document| *document == all[0])
    });
    query(cluster, 0)
}

/// Returns a constraint that moves no VIP.
fn constraint(id: &str) -> String {
    format!(
        "\n[[location]]\nid = \"{id}\"\nvip = \"web\"\nscore = 1\n\
         all = [{{ attribute = \"#uname\", operation = \"eq\", value = \"{}\" }}]\n",
        NAMES[0]
    )
}

/// Writes the document with one more constraint. Returns nothing if the connection fails.
fn write(cluster: &ThreeDirectors, index: usize, base: &str, id: &str) -> Option<Replaced> {
    let text = base.to_owned() + &constraint(id);
    let (_, answer) = cluster.directors[index].request_with_body("POST", "/v1/cib", &text).ok()?;
    Some(serde_json::from_str(&answer).expect("a JSON answer"))
}

fn has(document: &str, id: &str) -> bool {
    document.contains(&format!("id = \"{id}\""))
}

/// Starts a cluster with slow links.
fn start_with_slow_links() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    for node in &cluster.nodes {
        for index in [0, 1] {
            node.eth(index).delay(LINK_DELAY);
        }
    }
    cluster
}

/// Writes at two directors from the same version. Returns whether the writes were concurrent, so that the DC had to
/// choose.
fn race(cluster: &ThreeDirectors, id: &str) -> bool {
    let base = until_all_agree(cluster);
    let (ids, start) = ([1, 2].map(|index| format!("{id}-{index}")), Barrier::new(2));
    let outcomes = thread::scope(|scope| {
        let both = [1, 2].map(|index| {
            let (base, ids, start) = (&base, &ids, &start);
            scope.spawn(move || {
                start.wait();
                write(cluster, index, base, &ids[index - 1])
            })
        });
        both.map(|writer| writer.join().expect("a writer").expect("an answer"))
    });
    let after = until_all_agree(cluster);
    let done: Vec<usize> = (0..2).filter(|index| outcomes[*index].done).collect();
    assert_eq!(done.len(), 1, "one is first: {outcomes:?}");
    let (winner, loser) = (done[0], 1 - done[0]);
    assert!(has(&after, &ids[winner]) && !has(&after, &ids[loser]), "{outcomes:?}\n{after}");
    let why = &outcomes[loser].message;
    let concurrent = why.contains("another change was committed first, so version");
    assert!(concurrent || why.contains("is based on version"), "{why}");
    // The message names the change of the first writer.
    assert!(!concurrent || why.contains(&ids[winner]), "{why}");
    concurrent
}

#[test]
fn changes_are_atomic_and_concurrent_writers_conflict() {
    let mut cluster = start_with_slow_links();
    let mut interrupted = 0;
    for (number, (step, delay)) in DC_KILLS.into_iter().enumerate() {
        let base = until_all_agree(&cluster);
        let dc = cluster.until_dc(&[0, 1, 2]);
        let (writer, id) = ((dc + step) % NAMES.len(), format!("interrupted-{number}"));
        let answer = thread::scope(|scope| {
            let written = scope.spawn(|| write(&cluster, writer, &base, &id));
            sleep(Duration::from_millis(delay));
            interrupted += usize::from(!written.is_finished());
            cluster.directors[dc].signal(Signal::SIGKILL);
            written.join().expect("a writer")
        });
        cluster.directors[dc].wait();
        cluster.start_again(dc);
        cluster.until_dc(&[0, 1, 2]);
        let after = until_all_agree(&cluster);
        let there = has(&after, &id);
        println!("the DC died {delay} ms after {writer} wrote; written: {there}; answer: {answer:?}");
        let body = |text: &str| text.split_once('\n').expect("lines").1.to_owned();
        assert!(there || body(&after) == body(&base), "{after}");
        let Some(Replaced { done, message, .. }) = answer else { continue };
        assert!(!done || there, "the answer was that it is done: {message}");
        let denied = message.contains("nothing was changed") || message.contains("lacks your change");
        assert!(!denied || !there, "the answer was that it is not: {message}");
    }
    assert!(interrupted >= 3, "of {DC_KILLS:?}, {interrupted} DCs died before the writer was answered");

    let conflict = (1..=ROUNDS).find(|round| race(&cluster, &format!("race-{round}")));
    println!("first concurrent writes in round {conflict:?}");
    assert!(conflict.is_some(), "no writes were concurrent");
}
