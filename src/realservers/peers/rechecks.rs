//! Decides when a realserver has to be checked outside its schedule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::realservers::health::{HealthRecord, Key};

/// How old a recheck gets before it is repeated, if it contradicts the regular checks. One of both has then met a passing fault.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct RecheckRequests {
    /// When the latest recheck of each realserver was requested, and whether it was needed since the last [`Self::take_due`].
    requested: BTreeMap<Key, (Instant, bool)>,
    due: Vec<Key>,
}

impl RecheckRequests {
    /// Whether a recheck that began at or after `since` has passed. Requests one if there is none, or if its result is not `expected`.
    pub(super) fn result(
        &mut self,
        now: Instant,
        key: &Key,
        record: &HealthRecord,
        since: Instant,
        expected: bool,
    ) -> Option<bool> {
        let latest = record.recheck.filter(|it| it.requested >= since);
        let passed = latest.and_then(|it| it.passed);
        if passed != Some(expected) {
            let requested = self.requested.get(key).map(|(at, _)| *at).filter(|at| *at >= since);
            let current =
                requested.filter(|at| now < *at + RETRY || latest.is_none_or(|it| it.requested < *at));
            self.due.extend(current.is_none().then(|| key.clone()));
            self.requested.insert(key.clone(), (current.unwrap_or(now), true));
        }
        passed
    }

    /// Returns the realservers to recheck now, and forgets the requests that nobody waits for.
    pub(super) fn take_due(&mut self) -> Vec<Key> {
        self.requested.retain(|_, (_, is_needed)| std::mem::take(is_needed));
        std::mem::take(&mut self.due)
    }
}
