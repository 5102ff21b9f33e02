//! When the conntrack entry of each connection is looked up. This module does no I/O.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use failover::BootTime;
use kernel::nat::conntrack::transfer::FlowKey;

use super::BATCH;

/// Lookups share wakeups: their times are rounded up to these milliseconds.
const TICK: u64 = 100;
/// The limit of each schedule, for a director that cannot keep up.
const MAX_KEYS: usize = 1_000_000;

#[derive(Default)]
pub(super) struct Queue {
    /// The connections whose entry no peer has yet.
    first: Schedule,
    /// The connections that the master daemon has reported again.
    updates: Schedule,
    /// The UDP flows whose copies are about to expire.
    renewals: Schedule,
    renewed: HashSet<FlowKey>,
}

#[derive(Default)]
struct Schedule {
    ticks: BTreeMap<BootTime, Vec<FlowKey>>,
    len: usize,
}

impl Queue {
    /// Returns `false` if the queue is full.
    pub(super) fn push_first(&mut self, key: FlowKey, due: BootTime) -> bool {
        self.first.push(key, due)
    }

    /// Returns `false` if the queue is full.
    pub(super) fn push_update(&mut self, key: FlowKey, due: BootTime) -> bool {
        self.updates.push(key, due)
    }

    pub(super) fn updates(&self) -> impl Iterator<Item = &FlowKey> {
        self.updates.ticks.values().flatten()
    }

    /// Keeps a renewal that is already queued. Returns `false` if the queue is full.
    pub(super) fn push_renewal(&mut self, key: FlowKey, due: BootTime) -> bool {
        if self.renewed.contains(&key) {
            return true;
        }
        let is_queued = self.renewals.push(key, due);
        if is_queued {
            self.renewed.insert(key);
        }
        is_queued
    }

    pub(super) fn next_due(&self) -> Option<BootTime> {
        let ticks = [&self.first, &self.updates, &self.renewals].map(|schedule| schedule.ticks.keys().next());
        ticks.into_iter().flatten().min().copied()
    }

    /// The first lookups that were due before `time`.
    pub(super) fn due_before(&self, time: BootTime) -> impl Iterator<Item = &FlowKey> {
        self.first.ticks.range(..time).flat_map(|(_, keys)| keys)
    }

    /// Takes a batch that is due. First lookups precede the others.
    pub(super) fn take(&mut self, now: BootTime) -> Option<Vec<FlowKey>> {
        if let Some(keys) = self.first.take(now).or_else(|| self.updates.take(now)) {
            return Some(keys);
        }
        let keys = self.renewals.take(now)?;
        for key in &keys {
            self.renewed.remove(key);
        }
        if self.renewed.is_empty() {
            self.renewed.shrink_to_fit();
        }
        Some(keys)
    }

    /// Takes all first lookups, also those that are not due.
    pub(super) fn take_first(&mut self) -> Vec<FlowKey> {
        std::mem::take(&mut self.first).ticks.into_values().flatten().collect()
    }
}

impl Schedule {
    fn push(&mut self, key: FlowKey, due: BootTime) -> bool {
        if self.len >= MAX_KEYS {
            return false;
        }
        let milliseconds = u64::try_from(due.since_origin().as_millis()).unwrap_or_default();
        let tick = BootTime::from_origin(Duration::from_millis(milliseconds.next_multiple_of(TICK)));
        self.ticks.entry(tick).or_default().push(key);
        self.len += 1;
        true
    }

    fn take(&mut self, now: BootTime) -> Option<Vec<FlowKey>> {
        let mut tick = self.ticks.first_entry().filter(|tick| *tick.key() <= now)?;
        let keys = match tick.get().len().saturating_sub(BATCH) {
            0 => tick.remove(),
            rest => tick.get_mut().split_off(rest),
        };
        self.len -= keys.len();
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(port: u16) -> FlowKey {
        FlowKey {
            protocol: 6,
            client: ([198, 51, 100, 1], port).into(),
            service: ([192, 0, 2, 1], 80).into(),
        }
    }

    fn at(seconds: u64) -> BootTime {
        BootTime::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    fn a_handover_waits_for_new_connections_and_for_no_renewal() {
        let mut queue = Queue::default();
        queue.push_renewal(key(1), at(1));
        queue.push_first(key(2), at(9));
        assert_eq!([9, 10].map(|time| queue.due_before(at(time)).count()), [0, 1]);
        assert_eq!(queue.take_first(), [key(2)]);
        assert_eq!(queue.next_due(), Some(at(1)));
    }

    #[test]
    fn each_connection_has_one_renewal() {
        let mut queue = Queue::default();
        for port in (0..300).chain(0..300) {
            assert!(queue.push_renewal(key(port), at(1)));
        }
        assert_eq!(queue.take(at(0)), None);
        let batches: Vec<_> = std::iter::from_fn(|| queue.take(at(1))).map(|keys| keys.len()).collect();
        assert_eq!(batches, [BATCH, BATCH, 300 - 2 * BATCH]);
        queue.push_renewal(key(1), at(2));
        assert_eq!(queue.take(at(2)), Some(vec![key(1)]));
    }
}
