//! Decides when a realserver has to be checked outside its schedule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use healthcheck::Health;

use crate::realservers::health::{HealthRecord, Key};

/// How old a recheck gets before it is repeated, if it contradicts the regular checks. One of the two has then seen a transient fault.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct RecheckRequests {
    /// The latest request for each realserver.
    requested: BTreeMap<Key, RecheckRequest>,
    due: Vec<Key>,
}

#[derive(Debug)]
struct RecheckRequest {
    at: Instant,
    /// Whether the result was needed since the last [`RecheckRequests::take_due`].
    is_needed: bool,
}

impl RecheckRequests {
    /// Whether a recheck that began at or after `since` has passed. Requests one if there is none, or if its result is not `expected`.
    /// Returns `None` while no such recheck has a result.
    pub(super) fn result(
        &mut self,
        now: Instant,
        key: &Key,
        record: &HealthRecord,
        since: Instant,
        expected: Health,
    ) -> Option<bool> {
        let latest = record.recheck.filter(|recheck| recheck.requested >= since);
        let passed = latest.and_then(|recheck| recheck.passed);
        let expects_pass = expected == Health::Up;
        if passed == Some(expects_pass) {
            return passed;
        }

        let is_unanswered = |at: Instant| latest.is_none_or(|recheck| recheck.requested < at);
        let is_current = |at: Instant| at >= since && (now < at + RETRY || is_unanswered(at));
        if let Some(request) = self.requested.get_mut(key)
            && is_current(request.at)
        {
            request.is_needed = true;
        } else {
            self.due.push(key.clone());
            self.requested.insert(key.clone(), RecheckRequest { at: now, is_needed: true });
        }
        passed
    }

    /// Returns the realservers to recheck now, and forgets the requests that nobody waits for.
    pub(super) fn take_due(&mut self) -> Vec<Key> {
        self.requested.retain(|_, request| request.is_needed);
        for request in self.requested.values_mut() {
            request.is_needed = false;
        }
        std::mem::take(&mut self.due)
    }
}
