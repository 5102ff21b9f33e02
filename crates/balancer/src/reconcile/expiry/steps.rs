//! The three steps of an expiry: a thread searches for the clients, the kernel flushes its table, and a thread gets the clients a reset.
//!
//! One search or flush runs at a time. The resets of earlier expiries continue beside it.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{mem, thread};

use ipvs::{Endpoint, ServiceId};
use kernel::{Clients, Destinations, KernelChange, KernelError, KernelState};
use support::background::Pending;
use support::events::{Cause, Kind};
use support::object::Object;
use support::watchdog::{Component, REPORT_INTERVAL, Watchdog};

use super::guard::Guard;
use super::{Expiry, failure_of};
use crate::reconcile::desired::Desired;
use crate::reconcile::state::HashWeights;
use crate::reconcile::{RETRY, Reconciler};

/// The minimum time between a flush and the next search.
const PAUSE: Duration = Duration::from_millis(250);
/// The director's thread waits for a flush of up to this length, so that commands and the status see no interim state of a small table.
const SHORT_FLUSH: Duration = Duration::from_millis(100);
/// A search is repeated if further destinations were deleted meanwhile, until both of these limits are reached.
const MAX_SEARCHES: u32 = 3;
const MAX_SEARCH_TIME: Duration = Duration::from_secs(5);
/// The limits while UDP flows, or connections with an `expire_after` of 0, wait for the flush. The time also limits each listing.
const URGENT_SEARCHES: u32 = 2;
const URGENT_SEARCH_TIME: Duration = Duration::from_millis(300);
/// How long a stop waits for the search and the resets together. It always waits for the end of a flush.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Search {
    /// The destinations that have been pending since the thread started.
    pub(super) covered: Destinations,
    clients: Pending<Clients>,
    number: u32,
    first_start: Instant,
}

pub(super) struct Flush {
    end: Instant,
    guard: Guard,
    clients: Clients,
    /// Whether the search has covered all destinations of the flush.
    is_covered: bool,
    dead: Destinations,
}

pub(super) struct Resets {
    ended: Destinations,
    /// The ended destinations that have failed. Deletions for other reasons have their own events.
    dead: Destinations,
    are_all_told: Pending<bool>,
}

impl Expiry {
    pub(in crate::reconcile) fn timeout(&self) -> Option<Instant> {
        self.next_step().into_iter().chain(self.next_search()).min()
    }

    fn next_step(&self) -> Option<Instant> {
        let step = match (&self.search, &self.flush) {
            (Some(search), _) => search.clients.finished_at(),
            (None, Some(flush)) => Some(flush.end),
            (None, None) => None,
        };
        self.resets.iter().filter_map(|resets| resets.are_all_told.finished_at()).chain(step).min()
    }

    pub(in crate::reconcile) const fn is_flushing(&self) -> bool {
        self.flush.is_some()
    }

    fn is_running(&self) -> bool {
        self.search.is_some() || self.flush.is_some() || !self.resets.is_empty()
    }

    fn next_search(&self) -> Option<Instant> {
        if self.pending.is_empty() || self.search.is_some() || self.flush.is_some() {
            None
        } else {
            self.earliest
        }
    }

    /// Waits until a thread finishes, which makes the timeout due.
    pub(in crate::reconcile) async fn progress(&mut self) {
        poll_fn(|context| {
            let has_result = self.search.as_mut().is_some_and(|search| search.clients.poll_end(context))
                || self.resets.iter_mut().any(|resets| resets.are_all_told.poll_end(context));
            if has_result { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns what can be done of `changes` now. The rest follows at the end of the flush.
    pub(in crate::reconcile) fn restrict(
        &mut self,
        mut changes: Vec<KernelChange>,
        observed: &KernelState,
        desired: &Desired,
    ) -> Vec<KernelChange> {
        if let Some(flush) = &mut self.flush {
            flush.guard.restrict(&mut changes, &observed.table, desired);
        }
        changes
    }

    /// Removes the `mh` weights that restricted changes may not have set. They are then set after the flush, or after a crash.
    pub(in crate::reconcile) fn remove_unknown(&self, weights: &mut HashWeights) {
        if let Some(flush) = &self.flush {
            weights.retain(|service, _| !flush.guard.altered.contains(service));
        }
    }
}

impl Reconciler {
    /// Finishes a running expiry before a stop, while the VIPs are still here, and begins no other.
    /// The next daemon would neither know the clients, nor that the kernel's flush still runs.
    pub async fn finish_expiry(&mut self, watchdog: &Watchdog) {
        let mut remaining = STOP_TIMEOUT;
        while self.expiry.flush.is_some() || (self.expiry.is_running() && !remaining.is_zero()) {
            watchdog.report(Component::Director);
            self.renew_routes();

            let start = Instant::now();
            let latest = start + REPORT_INTERVAL;
            let timeout = self.expiry.next_step().unwrap_or(latest).min(latest);
            let _ = tokio::time::timeout_at(timeout.into(), self.expiry.progress()).await;
            // The time of a flush does not count against `STOP_TIMEOUT`.
            if self.expiry.flush.is_none() {
                remaining = remaining.saturating_sub(start.elapsed());
            }
            self.continue_expiry(Instant::now());
        }
        for resets in mem::take(&mut self.expiry.resets) {
            self.report_resets(resets);
        }
    }

    /// Takes the steps that are due. Returns whether the start of a flush has read the kernel.
    pub(in crate::reconcile) fn expire(&mut self, now: Instant) -> bool {
        if self.expiry.next_search().is_some_and(|due| due <= now) {
            self.start_search(1, now);
        }
        self.continue_expiry(now)
    }

    /// Follows up on the flush, the search and the resets that have ended. Returns whether the start of a flush has read the kernel.
    fn continue_expiry(&mut self, now: Instant) -> bool {
        if let Some(flush) = self.expiry.flush.take_if(|flush| flush.end <= now) {
            let observed = Arc::clone(&self.observed);
            self.start_resets(flush, Arc::clone(&observed));
            self.converge(observed, Cause::Check);
        }

        let mut has_read = false;
        if let Some(search) = self.expiry.search.take_if(|search| search.clients.finished_at().is_some()) {
            has_read = self.end_search(search);
        }

        let is_finished = |resets: &mut Resets| resets.are_all_told.finished_at().is_some();
        let finished: Vec<_> = self.expiry.resets.extract_if(.., is_finished).collect();
        for resets in finished {
            self.report_resets(resets);
        }
        has_read
    }

    fn may_have_clients(&self, destinations: &Destinations) -> bool {
        destinations.iter().any(|(service, _)| Clients::can_use(*service))
            && self.kernel.lock().has_connection_table()
    }

    fn start_search(&mut self, number: u32, first_start: Instant) {
        let covered = self.expiry.pending.clone();
        let clients = if self.may_have_clients(&covered) {
            let destinations = covered.clone();
            let mirror = self.expiry.mirror.clone();
            let observed = Arc::clone(&self.observed);
            let is_urgent = Arc::clone(&self.expiry.is_urgent);
            let start = Instant::now();
            let must_end = move || is_urgent.load(Ordering::Relaxed) && start.elapsed() >= URGENT_SEARCH_TIME;
            Pending::start("expiry", Duration::MAX, move || {
                Clients::find(destinations, mirror, &observed, must_end)
            })
        } else {
            Pending::ready(Clients::default())
        };
        self.expiry.search = Some(Search { covered, clients, number, first_start });
    }

    /// Starts the flush, unless all realservers have returned or another search is needed. Returns whether it has read the kernel.
    fn end_search(&mut self, search: Search) -> bool {
        if self.expiry.pending.is_empty() {
            return false;
        }
        let deleted_meanwhile = &self.expiry.pending - &search.covered;
        let is_covered = !self.may_have_clients(&deleted_meanwhile);
        let may_repeat = if self.expiry.is_urgent.load(Ordering::Relaxed) {
            search.number < URGENT_SEARCHES || search.first_start.elapsed() < URGENT_SEARCH_TIME
        } else {
            search.number < MAX_SEARCHES || search.first_start.elapsed() < MAX_SEARCH_TIME
        };
        if !is_covered && may_repeat {
            self.start_search(search.number + 1, search.first_start);
            return false;
        }

        let mut observed = Arc::clone(&self.observed);
        let clients = search.clients.try_result().unwrap_or_default();
        let result = self.start_flush(clients, is_covered, &mut observed);
        let had_failed = self.expiry.has_failed;
        self.expiry.has_failed = result.is_err();
        let end = self.expiry.flush.as_ref().map_or_else(Instant::now, |flush| flush.end);
        let pause = if result.is_ok() { PAUSE } else { RETRY };
        self.expiry.earliest = Some(end + pause);
        if !had_failed && let Err(error) = result {
            let what = format!(
                "lvsd cannot remove the IPVS connections of dead realservers, and tries again: {error}"
            );
            self.events.record(Kind::KernelError, Object::Connections, what, Cause::Check);
        }

        let remaining = end.saturating_duration_since(Instant::now());
        if remaining <= SHORT_FLUSH
            && let Some(flush) = self.expiry.flush.take()
        {
            thread::sleep(remaining);
            self.start_resets(flush, Arc::clone(&observed));
        }
        if observed != self.observed {
            self.converge(observed, Cause::Check);
        }
        true
    }

    fn start_flush(
        &mut self,
        clients: Clients,
        is_covered: bool,
        observed: &mut Arc<KernelState>,
    ) -> Result<(), KernelError> {
        let deleted = self.expiry.pending_entries(observed).max(clients.count());
        self.prepare_flush(observed)?;
        let duration = self.kernel.lock().flush_time(deleted)?;
        let result = self.kernel.lock().expire_connections();
        let end = Instant::now() + duration;

        // The flush may run despite an error, so the other destinations need the guard in any case.
        let mut guard = Guard { mirrored: clients.mirrored_services(), ..Guard::default() };
        if result.is_ok() {
            guard.ending = mem::take(&mut self.expiry.pending);
            self.expiry.mirror.forget(guard.ending.clone());
        }
        let mut dead = guard.ending.clone();
        dead.retain(|destination| failure_of(&self.expiry.failed, *destination).is_some());
        self.expiry.flush = Some(Flush { end, guard, clients, is_covered, dead });
        result
    }

    fn start_resets(&mut self, flush: Flush, observed: Arc<KernelState>) {
        let Flush { guard, clients, is_covered, dead, .. } = flush;
        let mut returned = guard.ending.clone();
        returned.retain(|destination| observed.has_destination(*destination));
        if !returned.is_empty() {
            self.expiry.mirror.doubt(returned);
        }

        let are_all_told = if self.may_have_clients(&guard.ending) {
            Pending::start("expiry", Duration::MAX, move || {
                let are_found_told = clients.reset(&observed);
                are_found_told && is_covered
            })
        } else {
            Pending::ready(true)
        };
        self.expiry.resets.push(Resets { ended: guard.ending, dead, are_all_told });
    }

    fn report_resets(&self, resets: Resets) {
        let Resets { ended: mut untold, dead, are_all_told } = resets;
        if are_all_told.try_result() == Some(true) {
            untold.clear();
        }
        untold.retain(|(service, _)| Clients::can_use(*service));
        self.report_deaths(dead.difference(&untold));

        let describe = |(service, endpoint): (ServiceId, Endpoint)| {
            let state = if dead.contains(&(service, endpoint)) { "dead" } else { "removed" };
            let what = format!(
                "{endpoint} is {state}, so lvsd ended its connections; some waiting clients may have got \
                 no TCP reset"
            );
            (self.service_name(service), what)
        };
        self.events.record_all(Kind::ConnectionsExpired, untold, describe, Cause::Check);
    }
}
