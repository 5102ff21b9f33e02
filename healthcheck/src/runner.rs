//! The task that runs health checks: it starts the checks that are due according to [`Checker`], and passes the results back.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::ops::Bound;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{mem, thread};

use rustc_hash::FxHashMap;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet, yield_now};
use tokio::time::sleep_until;

use crate::shortage::SHORTAGE;
use crate::{
    CheckId, Checker, Code, Health, HealthChange, LastCheck, Monitor, Neighbour, Outcome, Target,
    TargetHealth,
};

/// The capacity of the task's channels for commands and for reports of held connections. Senders wait while a channel is full.
const QUEUE_LENGTH: usize = 64;

/// How many checks start before the running checks get their turn. Tokio runs tasks in order, so a result waits for all earlier starts.
const MAX_STARTS: usize = 64;

/// How many hosts of an overview the task copies at a time. The results of checks wait meanwhile.
const PAGE_LENGTH: usize = 2048;

/// A handle to the task that runs checks. The task ends when all handles, or the receiver of changes, are dropped.
#[derive(Clone, Debug)]
pub struct CheckerHandle<K> {
    commands: mpsc::Sender<Command<K>>,
}

/// The health of all checked hosts, with the statistics of the checks.
#[derive(Clone, Debug)]
pub struct Overview<K> {
    /// The health of each checked host.
    pub targets: BTreeMap<K, TargetHealth>,
    /// The statistics of the health checks since their task started.
    pub counters: Counters,
}

/// Counters of the checks since the start of the task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// How many checks ended with each result code, such as `L4OK`.
    pub made: BTreeMap<Code, u64>,
    /// How long after their scheduled time the checks started.
    pub lateness: Histogram,
    /// How long the health checks took, by virtual service. A check shared by several realservers counts once for each of them.
    pub durations: BTreeMap<Arc<str>, Histogram>,
    /// How many checks are running, not counting idle checks that hold a connection and programs that wait for their turn.
    pub in_flight: usize,
    /// How many idle checks hold a connection.
    pub held: usize,
    /// Whether the number of running health checks has reached the limit, so that further checks start late.
    pub is_at_limit: bool,
    /// When and why a check last could not run, because this machine lacked a slot, a socket, a port or memory.
    pub last_shortage: Option<(Instant, String)>,
}

/// A histogram of the durations or start delays of health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The number of health checks that the histogram has recorded.
    pub count: u64,
    /// The sum of all recorded durations.
    pub sum: Duration,
    buckets: [u64; Self::BOUNDS.len()],
}

impl Histogram {
    /// The upper bounds of the histogram's buckets.
    pub const BOUNDS: [Duration; 13] = [
        Duration::from_millis(1),
        Duration::from_millis(2),
        Duration::from_millis(5),
        Duration::from_millis(10),
        Duration::from_millis(20),
        Duration::from_millis(50),
        Duration::from_millis(100),
        Duration::from_millis(200),
        Duration::from_millis(500),
        Duration::from_secs(1),
        Duration::from_secs(2),
        Duration::from_secs(5),
        Duration::from_secs(10),
    ];

    fn record(&mut self, time: Duration) {
        self.count += 1;
        self.sum = self.sum.saturating_add(time);
        if let Some(bucket) = self.buckets.get_mut(Self::BOUNDS.partition_point(|&bound| bound < time)) {
            *bucket += 1;
        }
    }

    /// Each bucket's upper bound, and the number of checks in this bucket alone.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        Self::BOUNDS.into_iter().zip(self.buckets)
    }
}

/// A part of an [`Overview`].
#[derive(Debug)]
struct Page<K> {
    targets: Vec<(K, TargetHealth)>,
    /// Only the last page has the counters.
    counters: Option<Counters>,
}

#[derive(Debug)]
enum Command<K> {
    Watch(Vec<(K, Target)>),
    Neighbours(Vec<Neighbour>),
    Recheck(Vec<K>),
    Overview(Bound<K>, oneshot::Sender<Page<K>>),
    HealthOf(Vec<K>, oneshot::Sender<Vec<(K, TargetHealth)>>),
    LatestResults(K, oneshot::Sender<Vec<Option<LastCheck>>>),
    Renew(oneshot::Sender<()>),
}

/// Lets a check that holds a connection, or waits for a slot, report results before it ends.
#[derive(Debug)]
pub struct CheckContext {
    id: CheckId,
    reports: mpsc::Sender<(CheckId, Outcome)>,
    /// When the check was requested, if it is a recheck.
    pub(crate) recheck: Option<Instant>,
    /// The runner's number of checks that wait for their turn.
    waiting: watch::Sender<usize>,
}

/// Counts a check as waiting until the wait ends or the check is aborted.
struct WaitGuard<'a>(&'a watch::Sender<usize>);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl CheckContext {
    /// Creates the handle by which a health check that holds a connection open sends interim results to `reports`.
    #[must_use]
    pub fn new(id: CheckId, reports: mpsc::Sender<(CheckId, Outcome)>) -> Self {
        Self { id, reports, recheck: None, waiting: watch::Sender::default() }
    }

    /// Awaits the check's turn. Meanwhile the check has no file descriptor, and does not count towards the limit of concurrent checks.
    pub(crate) async fn wait<T>(&self, turn: impl Future<Output = T>) -> T {
        self.waiting.send_modify(|count| *count += 1);
        let _guard = WaitGuard(&self.waiting);
        turn.await
    }

    /// Reports an interim result. Unless the result is inconclusive, the connection is still open, which counts towards rise and fall.
    pub async fn report(&self, outcome: Outcome) {
        // Sending fails only if the runner task has ended, which also aborts this check.
        let _ = self.reports.send((self.id, outcome)).await;
    }
}

impl<K: Ord + Clone + Send + 'static> CheckerHandle<K> {
    /// Prepares a task that runs checks with `probe`, at most `limit` at the same time. A check that is due while the
    /// limit is reached starts late. A check that holds a connection does not count from its first report on. `seed` is
    /// passed to [`Checker::new`].
    ///
    /// Returns a handle, a receiver of health changes, and the task. The task needs a tokio runtime with timers and
    /// I/O. It is most efficient in a single-threaded runtime of its own, because no check wakes another thread there.
    ///
    /// Changes come in batches. While the receiver is busy, several changes of a target are merged.
    pub fn new<P, F>(
        seed: u64,
        limit: NonZeroUsize,
        probe: P,
    ) -> (Self, mpsc::Receiver<Vec<HealthChange<K>>>, impl Future<Output = ()> + Send + 'static)
    where
        P: Fn(SocketAddr, Arc<Monitor>, CheckContext) -> F + Send + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        let (commands, command_receiver) = mpsc::channel(QUEUE_LENGTH);
        // One batch of health changes waits in the channel while the task collects the next one.
        let (batches, batch_receiver) = mpsc::channel(1);
        let (report_sender, reports) = mpsc::channel(QUEUE_LENGTH);
        let runner = Runner {
            checker: Checker::new(seed),
            probe,
            limit: limit.get(),
            running: JoinSet::new(),
            abort_handles: FxHashMap::default(),
            held: BTreeSet::new(),
            waiting: watch::Sender::default(),
            report_sender,
            reports,
            changes: BTreeMap::new(),
            renewal: None,
            counters: Counters::default(),
        };
        (Self { commands }, batch_receiver, runner.run(command_receiver, batches))
    }

    /// Replaces the hosts to check, see [`Checker::watch`]. Running checks that are no longer needed are aborted.
    pub async fn watch(&self, targets: Vec<(K, Target)>) {
        // Sending fails only if the task has ended, which the caller learns from the closed channel of health changes.
        let _ = self.commands.send(Command::Watch(targets)).await;
    }

    /// Replaces the hosts that only test this machine's network, see [`Checker::set_neighbours`].
    pub async fn set_neighbours(&self, neighbours: Vec<Neighbour>) {
        let _ = self.commands.send(Command::Neighbours(neighbours)).await;
    }

    /// Runs the checks of these hosts once more, see [`Checker::recheck`].
    pub async fn recheck(&self, keys: Vec<K>) {
        let _ = self.commands.send(Command::Recheck(keys)).await;
    }

    /// Returns the health of all checked hosts and the counters, or `None` if the task has ended. Checks continue meanwhile, so
    /// later hosts can have newer results.
    pub async fn overview(&self) -> Option<Overview<K>> {
        let mut targets: Vec<(K, _)> = Vec::new();
        loop {
            let start = targets.last().map_or(Bound::Unbounded, |(key, _)| Bound::Excluded(key.clone()));
            let (sender, page) = oneshot::channel();
            self.commands.send(Command::Overview(start, sender)).await.ok()?;
            let page = page.await.ok()?;
            targets.extend(page.targets);
            if let Some(counters) = page.counters {
                return Some(Overview { targets: targets.into_iter().collect(), counters });
            }
        }
    }

    /// Returns the health of those of these hosts that are checked, or `None` if the task has ended.
    pub async fn health_of(&self, keys: Vec<K>) -> Option<Vec<(K, TargetHealth)>> {
        let (sender, health) = oneshot::channel();
        self.commands.send(Command::HealthOf(keys, sender)).await.ok()?;
        health.await.ok()
    }

    /// Returns [`Checker::latest_results`], or `None` if the task has ended.
    pub async fn latest_results(&self, key: K) -> Option<Vec<Option<LastCheck>>> {
        let (sender, results) = oneshot::channel();
        self.commands.send(Command::LatestResults(key, sender)).await.ok()?;
        results.await.ok()
    }

    /// Waits until all checks have confirmed or changed the health that they have now, see [`Checker::renew`]. Returns `None` if the task
    /// has ended, or if there was a later call.
    pub fn renew(&self) -> impl Future<Output = Option<()>> + Send + use<K> {
        let commands = self.commands.clone();
        async move {
            let (sender, renewed) = oneshot::channel();
            commands.send(Command::Renew(sender)).await.ok()?;
            renewed.await.ok()
        }
    }
}

struct Runner<K, P> {
    checker: Checker<K>,
    probe: P,
    limit: usize,
    running: JoinSet<(CheckId, Outcome)>,
    /// The abort handles of the running checks that are still needed.
    abort_handles: FxHashMap<CheckId, AbortHandle>,
    /// The running checks that hold a connection.
    held: BTreeSet<CheckId>,
    /// The number of running checks that wait for a slot, or for the program of another check.
    waiting: watch::Sender<usize>,
    report_sender: mpsc::Sender<(CheckId, Outcome)>,
    reports: mpsc::Receiver<(CheckId, Outcome)>,
    /// The next batch of health changes to send, merged per checked host.
    changes: BTreeMap<K, HealthChange<K>>,
    /// Wakes the caller of `renew` once all checks have confirmed or changed their health.
    renewal: Option<oneshot::Sender<()>>,
    counters: Counters,
}

impl<K, P, F> Runner<K, P>
where
    K: Ord + Clone,
    P: Fn(SocketAddr, Arc<Monitor>, CheckContext) -> F,
    F: Future<Output = Outcome> + Send + 'static,
{
    async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command<K>>,
        batches: mpsc::Sender<Vec<HealthChange<K>>>,
    ) {
        // One timer for all iterations, because most of them do not change its deadline.
        let mut timer = pin!(sleep_until(now().into()));
        let mut waiting = self.waiting.subscribe();
        loop {
            self.collect_changes();
            // Report that all checks have fresh results only after all health changes are sent, or the caller would act on stale health.
            if self.changes.is_empty()
                && self.checker.is_renewed()
                && let Some(renewal) = self.renewal.take()
            {
                let _ = renewal.send(());
            }

            let is_at_limit = self.in_flight() >= self.limit;
            let timeout = if is_at_limit { None } else { self.checker.poll_timeout() };
            if let Some(deadline) = timeout
                && deadline != timer.deadline().into_std()
            {
                timer.as_mut().reset(deadline.into());
            }

            tokio::select! {
                // Verdicts come first, since a failed realserver gets new connections until the receiver knows of the failure.
                biased;
                permit = batches.reserve(), if !self.changes.is_empty() => match permit {
                    Ok(permit) => self.send_changes(permit),
                    Err(_) => return,
                },
                Some(result) = self.running.join_next() => self.on_finished(result),
                Some((id, outcome)) = self.reports.recv() => self.on_report(id, outcome),
                command = commands.recv() => {
                    let Some(command) = command else { return };
                    self.on_command(command);
                    // The next command can be there already, so due and running checks get their turn here.
                    self.start_due_checks();
                    yield_now().await;
                }
                () = timer.as_mut(), if timeout.is_some() => {
                    if self.start_due_checks() == MAX_STARTS {
                        yield_now().await;
                    }
                }
                // A check that begins to wait leaves `in_flight`, which makes room for another check.
                Ok(()) = waiting.changed(), if is_at_limit => {}
            }
        }
    }

    fn send_changes(&mut self, permit: mpsc::Permit<'_, Vec<HealthChange<K>>>) {
        let has_failure =
            self.changes.values().any(|change| change.from == Health::Up && change.to == Health::Down);
        permit.send(mem::take(&mut self.changes).into_values().collect());
        if has_failure {
            // If the receiver's thread wakes on this processor, it would otherwise wait while this thread closes sockets and cross-checks.
            thread::yield_now();
        }
    }

    /// How many running checks count towards the limit of concurrent checks.
    fn in_flight(&self) -> usize {
        self.running.len().saturating_sub(self.held.len() + *self.waiting.borrow())
    }

    /// Starts up to `MAX_STARTS` checks, and returns their number.
    fn start_due_checks(&mut self) -> usize {
        let now = now();
        let room = self.limit.saturating_sub(self.in_flight()).min(MAX_STARTS);
        for started in 0..room {
            let Some(check) = self.checker.poll(now) else { return started };
            let id = check.id;
            let context = CheckContext {
                id,
                reports: self.report_sender.clone(),
                recheck: self.checker.is_recheck(id).then_some(check.due),
                waiting: self.waiting.clone(),
            };
            let probe = (self.probe)(check.address, check.monitor, context);
            let abort_handle = self.running.spawn(async move { (id, probe.await) });
            self.abort_handles.insert(id, abort_handle);
            self.counters.lateness.record(now.saturating_duration_since(check.due));
        }
        room
    }

    fn on_command(&mut self, command: Command<K>) {
        match command {
            Command::Watch(targets) => {
                let groups: BTreeSet<_> =
                    targets.iter().filter_map(|(_, target)| target.group.clone()).collect();
                self.counters.durations.retain(|group, _| groups.contains(group));
                self.checker.watch(now(), targets);
                self.changes.retain(|key, _| self.checker.target_health(key).is_some());
                self.abort_handles.retain(|&id, handle| {
                    let is_needed = self.checker.has(id);
                    if !is_needed {
                        handle.abort();
                    }
                    is_needed
                });
                self.held.retain(|&id| self.checker.has(id));
            }
            Command::Neighbours(neighbours) => self.checker.set_neighbours(neighbours),
            Command::Recheck(keys) => {
                for key in keys {
                    self.checker.recheck(now(), key);
                }
            }
            Command::Overview(start, sender) => {
                let targets = self.checker.targets(start).take(PAGE_LENGTH);
                let targets: Vec<_> = targets.map(|(key, health)| (key.clone(), health)).collect();
                let in_flight = self.in_flight();
                let held = self.held.len();
                let is_last_page = targets.len() < PAGE_LENGTH;
                let counters = is_last_page.then(|| Counters {
                    in_flight,
                    held,
                    is_at_limit: in_flight >= self.limit,
                    ..self.counters.clone()
                });
                // Ignore a failure to send the health overview: the task that asked for it may have been cancelled.
                let _ = sender.send(Page { targets, counters });
            }
            Command::HealthOf(keys, sender) => {
                let health = |key| self.checker.target_health(&key).map(|health| (key, health));
                let _ = sender.send(keys.into_iter().filter_map(health).collect());
            }
            Command::LatestResults(key, sender) => {
                let _ = sender.send(self.checker.latest_results(&key));
            }
            Command::Renew(sender) => {
                self.checker.renew();
                self.renewal = Some(sender);
            }
        }
    }

    fn on_report(&mut self, id: CheckId, outcome: Outcome) {
        self.note_shortage(&outcome);
        if self.abort_handles.contains_key(&id) && !outcome.is_inconclusive {
            if self.held.insert(id) {
                self.record_duration(id, outcome.took);
            }
            self.checker.report(now(), id, outcome);
        }
    }

    /// Handles the end of a check, and of all others that ended meanwhile.
    fn on_finished(&mut self, result: Result<(CheckId, Outcome), JoinError>) {
        let now = now();
        self.finish(now, result);
        while let Some(result) = self.running.try_join_next() {
            self.finish(now, result);
        }
    }

    fn finish(&mut self, now: Instant, result: Result<(CheckId, Outcome), JoinError>) {
        let Some((id, outcome)) = result.map_or_else(|error| self.panicked(&error), Some) else { return };
        // Handle queued reports first, so that none of this check's reports is applied after its final result.
        while let Ok((id, outcome)) = self.reports.try_recv() {
            self.on_report(id, outcome);
        }
        self.abort_handles.remove(&id);
        // The lifetime of a held connection is not a check duration. Its connect time was recorded at the first report.
        if !self.held.remove(&id) {
            self.record_duration(id, outcome.took);
        }
        *self.counters.made.entry(outcome.code).or_default() += 1;
        self.note_shortage(&outcome);
        self.checker.finish(now, id, outcome);
    }

    fn note_shortage(&mut self, outcome: &Outcome) {
        if outcome.error == Some(SHORTAGE) {
            self.counters.last_shortage = Some((now(), outcome.detail.clone()));
        }
    }

    fn record_duration(&mut self, id: CheckId, took: Duration) {
        for group in self.checker.groups(id) {
            self.counters.durations.entry(Arc::clone(group)).or_default().record(took);
        }
    }

    /// The outcome of a check that panicked: a failure. Without an outcome, the check would never run again. `None` if
    /// the check was aborted.
    fn panicked(&self, error: &JoinError) -> Option<(CheckId, Outcome)> {
        let (&id, _) = self.abort_handles.iter().find(|(_, handle)| handle.id() == error.id())?;
        Some((id, Outcome::new(Code::L7Response, "internal error: the check panicked", Duration::ZERO)))
    }

    /// Merges new health changes into the next batch.
    fn collect_changes(&mut self) {
        while let Some(change) = self.checker.poll_change() {
            match self.changes.get_mut(&change.key) {
                None => {
                    self.changes.insert(change.key.clone(), change);
                }
                Some(queued) if change.from == change.to => queued.findings = change.findings,
                Some(queued) => *queued = HealthChange { from: queued.from, ..change },
            }
        }
    }
}

/// The time of the runtime's clock, which tests can pause.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
