use std::future::pending;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{advance, sleep};

use super::{CheckContext, CheckerHandle, Histogram, MAX_STARTS, PAGE_LENGTH};
use crate::{Check, CheckTiming, Code, Health, HealthChange, Monitor, Origin, Outcome, Target};

const SECOND: Duration = Duration::from_secs(1);

/// All intervals 1 s, rise 2, fall 3.
fn target(number: u8, check: Check) -> (u8, Target) {
    let pace = CheckTiming {
        interval: SECOND,
        fast_interval: SECOND,
        down_interval: SECOND,
        rise: NonZeroU32::new(2).unwrap(),
        fall: NonZeroU32::new(3).unwrap(),
    };
    let origin = Origin::default();
    let timeout = SECOND;
    let monitor = Arc::new(Monitor { check, address: None, port: None, origin, timeout, pace });
    let realserver = SocketAddr::from(([10, 0, 0, number], 80));
    let group = Some(Arc::from(if number.is_multiple_of(2) { "even" } else { "odd" }));
    (number, Target { group, ..Target::new(realserver, vec![monitor]) })
}

fn tcp(numbers: impl IntoIterator<Item = u8>) -> Vec<(u8, Target)> {
    numbers.into_iter().map(|number| target(number, Check::Tcp)).collect()
}

fn outcome(passed: bool) -> Outcome {
    Outcome::new(if passed { Code::L4Ok } else { Code::L4Connection }, "", Duration::ZERO)
}

fn limit(limit: usize) -> NonZeroUsize {
    NonZeroUsize::new(limit).unwrap()
}

fn start<P, F>(
    seed: u64,
    limit: NonZeroUsize,
    probe: P,
) -> (CheckerHandle<u8>, mpsc::Receiver<Vec<HealthChange<u8>>>)
where
    P: Fn(SocketAddr, Arc<Monitor>, CheckContext) -> F + Send + 'static,
    F: Future<Output = Outcome> + Send + 'static,
{
    let (handle, receiver, work) = CheckerHandle::new(seed, limit, probe);
    tokio::spawn(work);
    (handle, receiver)
}

async fn changes(receiver: &mut mpsc::Receiver<Vec<HealthChange<u8>>>) -> Vec<(u8, Health, Health)> {
    receiver.recv().await.unwrap().into_iter().map(|it| (it.key, it.from, it.to)).collect()
}

async fn health(handle: &CheckerHandle<u8>, key: u8) -> Health {
    handle.overview().await.unwrap().targets[&key].health
}

/// Counts its instances.
struct Guard(Arc<AtomicUsize>);

impl Guard {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_are_sent_and_the_overview_has_everything() {
    let works = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&works);
    let (handle, mut receiver) = start(1, limit(10), move |_, _, _| {
        let passed = seen.load(Ordering::Relaxed);
        async move { outcome(passed) }
    });
    handle.watch(tcp([1])).await;
    assert_eq!(changes(&mut receiver).await, [(1, Health::Unknown, Health::Up)]);
    works.store(false, Ordering::Relaxed);
    assert_eq!(changes(&mut receiver).await, [(1, Health::Up, Health::Down)]);

    let overview = handle.overview().await.unwrap();
    assert_eq!(overview.targets[&1].health, Health::Down);
    assert_eq!(
        overview.counters.made.into_iter().collect::<Vec<_>>(),
        [(Code::L4Ok, 1), (Code::L4Connection, 3)]
    );
    assert_eq!((overview.counters.lateness.count, overview.counters.in_flight), (4, 0));
    assert!(!overview.counters.is_at_limit);
}

#[tokio::test(start_paused = true)]
async fn an_overview_has_the_hosts_of_all_pages() {
    let (handle, _receiver, work) = CheckerHandle::new(1, limit(1), |_, _, _| pending());
    tokio::spawn(work);
    for count in [0, PAGE_LENGTH, 2 * PAGE_LENGTH + 1] {
        handle.watch((0..count).map(|key| (key, target(1, Check::Tcp).1)).collect()).await;
        assert!(handle.overview().await.unwrap().targets.into_keys().eq(0..count));
    }
}

#[tokio::test(start_paused = true)]
async fn no_more_checks_than_the_limit_run_and_the_others_are_late() {
    let count = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let at_most = Arc::clone(&most);
    let now = Arc::clone(&count);
    let (handle, _receiver) = start(1, limit(3), move |_, _, _| {
        let guard = Guard::new(&now);
        at_most.fetch_max(now.load(Ordering::Relaxed), Ordering::Relaxed);
        async move {
            sleep(SECOND).await;
            drop(guard);
            outcome(true)
        }
    });
    handle.watch(tcp(0..30)).await;
    sleep(15 * SECOND).await;
    assert_eq!(most.load(Ordering::Relaxed), 3);
    let overview = handle.overview().await.unwrap();
    assert!(overview.targets.values().all(|target| target.health == Health::Up), "every check runs");
    assert_eq!((overview.counters.in_flight, overview.counters.is_at_limit), (3, true));
    assert!(overview.counters.lateness.sum > 60 * SECOND, "{:?}", overview.counters.lateness);
}

#[tokio::test(start_paused = true)]
async fn a_verdict_does_not_wait_for_all_checks_that_are_due() {
    let (handle, mut receiver) = start(1, limit(1000), |_, _, _| async { outcome(true) });
    handle.watch(tcp(0..=255)).await;
    assert_eq!(health(&handle, 0).await, Health::Unknown);
    advance(2 * SECOND).await;
    assert!(changes(&mut receiver).await.len() <= MAX_STARTS);
}

#[tokio::test(start_paused = true)]
async fn checks_without_a_target_are_aborted() {
    let count = Arc::new(AtomicUsize::new(0));
    let now = Arc::clone(&count);
    let (handle, receiver) = start(1, limit(10), move |_, _, _| {
        let guard = Guard::new(&now);
        async move {
            let _guard = guard;
            pending().await
        }
    });
    handle.watch(tcp(0..5)).await;
    sleep(2 * SECOND).await;
    assert_eq!(count.load(Ordering::Relaxed), 5);
    handle.watch(tcp(3..6)).await;
    sleep(2 * SECOND).await;
    assert_eq!(count.load(Ordering::Relaxed), 3);
    drop((handle, receiver));
    sleep(SECOND).await;
    assert_eq!(count.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_busy_receiver_delays_no_check_and_gets_merged_changes() {
    let works = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&works);
    let (handle, mut receiver) = start(1, limit(10), move |target: SocketAddr, _, _| {
        let passed = seen.load(Ordering::Relaxed) || target.ip().to_string() == "10.0.0.1";
        async move { outcome(passed) }
    });
    handle.watch(tcp([0])).await;
    sleep(2 * SECOND).await;
    // The first batch waits in the channel. Meanwhile, target 0 goes down and up, 1 is added, 2 is added and removed.
    works.store(false, Ordering::Relaxed);
    handle.watch(tcp([0, 1, 2])).await;
    sleep(10 * SECOND).await;
    assert_eq!(health(&handle, 0).await, Health::Down);
    works.store(true, Ordering::Relaxed);
    sleep(10 * SECOND).await;
    assert_eq!(health(&handle, 0).await, Health::Up);
    handle.watch(tcp([0, 1])).await;
    assert!(handle.overview().await.unwrap().counters.lateness.count > 50);

    assert_eq!(changes(&mut receiver).await, [(0, Health::Unknown, Health::Up)]);
    assert_eq!(changes(&mut receiver).await, [(0, Health::Up, Health::Up), (1, Health::Unknown, Health::Up)]);
    assert!(receiver.is_empty());
}

#[tokio::test(start_paused = true)]
async fn reports_of_a_held_connection_come_before_its_end() {
    let (handle, mut receiver) = start(1, limit(10), |_, _, held: CheckContext| async move {
        for _ in 0..2 {
            held.report(outcome(true)).await;
            sleep(60 * SECOND).await;
        }
        held.report(outcome(true)).await;
        outcome(false)
    });
    handle.watch(vec![target(1, Check::Idle)]).await;
    assert_eq!(changes(&mut receiver).await, [(1, Health::Unknown, Health::Up)]);
    sleep(90 * SECOND).await;
    let counters = handle.overview().await.unwrap().counters;
    assert_eq!((counters.in_flight, counters.held, counters.made.len()), (0, 1, 0));
    sleep(30 * SECOND + SECOND / 10).await;
    let target = handle.overview().await.unwrap().targets.remove(&1).unwrap();
    assert_eq!(
        target.last_check.unwrap().streak.to_string(),
        "1 of 3 failures",
        "the end is the last result"
    );
}

#[tokio::test(start_paused = true)]
async fn held_connections_do_not_count_towards_the_limit() {
    let (handle, _receiver) = start(1, limit(1), |_, monitor: Arc<Monitor>, held: CheckContext| async move {
        if monitor.check == Check::Idle {
            held.report(outcome(true)).await;
            pending().await
        }
        outcome(false)
    });
    let targets = (0..5).map(|number| target(number, Check::Idle)).chain(tcp([9])).collect();
    handle.watch(targets).await;
    sleep(10 * SECOND).await;
    let overview = handle.overview().await.unwrap();
    let up = overview.targets.values().filter(|target| target.health == Health::Up).count();
    assert_eq!((up, overview.counters.held, overview.targets[&9].health), (5, 5, Health::Down));
    handle.watch(tcp([9])).await;
    assert_eq!(handle.overview().await.unwrap().counters.held, 0);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_panics_fails_and_runs_again() {
    let count = Arc::new(AtomicUsize::new(0));
    let (handle, mut receiver) = start(1, limit(10), move |_, _, _| {
        let breaks = count.fetch_add(1, Ordering::Relaxed) < 3;
        async move {
            assert!(!breaks, "a defect");
            outcome(true)
        }
    });
    handle.watch(tcp([1])).await;
    assert_eq!(changes(&mut receiver).await, [(1, Health::Unknown, Health::Down)]);
    assert_eq!(changes(&mut receiver).await, [(1, Health::Down, Health::Down)], "a pass ends its death");
    assert_eq!(changes(&mut receiver).await, [(1, Health::Down, Health::Up)]);
}

#[tokio::test(start_paused = true)]
async fn the_task_ends_when_its_handles_or_the_receiver_are_dropped() {
    let begin = || start(1, limit(1), |_, _, _| async { outcome(true) });
    let (handle, mut receiver) = begin();
    drop(handle);
    assert!(receiver.recv().await.is_none());

    let (handle, receiver) = begin();
    drop(receiver);
    handle.watch(tcp([1])).await;
    sleep(5 * SECOND).await;
    assert!(handle.overview().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn durations_are_counted_by_group_until_it_has_no_targets() {
    let (handle, _receiver) =
        start(1, limit(10), |_, _, _| async { Outcome::new(Code::L4Ok, "", Duration::from_millis(15)) });
    handle.watch(tcp(1..=3)).await;
    sleep(5 * SECOND / 2).await;
    let durations = async || {
        let durations = handle.overview().await.unwrap().counters.durations;
        let counts = durations.iter().map(|(group, durations)| {
            let buckets: Vec<u64> = durations.buckets().map(|(_, count)| count).collect();
            (group.to_string(), durations.count, buckets[4])
        });
        counts.collect::<Vec<_>>()
    };
    let counts = durations().await;
    assert!(
        matches!(&counts[..], [(even, 2..=3, _), (odd, 4..=6, _)] if even == "even" && odd == "odd"),
        "{counts:?}"
    );
    assert!(counts.iter().all(|(_, count, within_20_ms)| count == within_20_ms), "{counts:?}");
    handle.watch(tcp([1])).await;
    assert!(matches!(&durations().await[..], [(odd, 4..=6, _)] if odd == "odd"));
}

#[test]
fn a_bucket_counts_the_times_up_to_its_bound() {
    let mut histogram = Histogram::default();
    for millis in [0, 1, 2, 3, 5000, 60_000] {
        histogram.record(Duration::from_millis(millis));
    }
    let counts: Vec<_> = histogram.buckets().map(|(_, count)| count).collect();
    assert_eq!(counts, [2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
    assert_eq!((histogram.count, histogram.sum), (6, Duration::from_millis(65_006)));
}
