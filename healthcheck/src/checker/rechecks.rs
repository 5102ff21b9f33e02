//! Probes of a target outside its schedule. Their results count neither towards `rise` nor towards `fall`.

use std::collections::BTreeMap;
use std::time::Instant;

use super::CheckId;
use crate::Outcome;

/// The result of running all checks of a target once more, see [`Checker::recheck`](super::Checker::recheck).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recheck {
    /// When the probes were requested. No probe began earlier.
    pub requested: Instant,
    /// Whether the target has passed. `None` if a probe was inconclusive.
    pub passed: Option<bool>,
}

/// What a set of probes is to find out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Whether the target is healthy: all probes must pass.
    Health,
    /// Whether the port of the service is open, at the target's own address or through the VIP: one probe must pass.
    ServicePort,
}

#[derive(Debug)]
struct Pending<K> {
    key: K,
    purpose: Purpose,
    requested: Instant,
    running: usize,
}

/// The running sets of probes.
#[derive(Debug)]
pub(super) struct Rechecks<K> {
    /// The sets without a result, by their first probe.
    pending: BTreeMap<CheckId, Pending<K>>,
    /// The first probe in the set of each running probe.
    running: BTreeMap<CheckId, CheckId>,
}

impl<K> Rechecks<K> {
    pub(super) const fn new() -> Self {
        Self { pending: BTreeMap::new(), running: BTreeMap::new() }
    }

    pub(super) fn start(&mut self, key: K, purpose: Purpose, requested: Instant, probes: &[CheckId]) {
        let Some(&first) = probes.first() else { return };
        self.pending.insert(first, Pending { key, purpose, requested, running: probes.len() });
        self.running.extend(probes.iter().map(|id| (*id, first)));
    }

    pub(super) fn is_running(&self, id: CheckId) -> bool {
        self.running.contains_key(&id)
    }

    /// Takes the outcome of a probe. If that ends its set, returns the target, the purpose and the result.
    pub(super) fn finish(&mut self, id: CheckId, outcome: &Outcome) -> Option<(K, Purpose, Recheck)> {
        let first = self.running.remove(&id)?;
        let pending = self.pending.get_mut(&first)?;
        let passed = outcome.code.passed();
        pending.running -= 1;
        let decides = passed == (pending.purpose == Purpose::ServicePort) || outcome.is_inconclusive;
        if !decides && pending.running > 0 {
            return None;
        }
        let Pending { key, purpose, requested, .. } = self.pending.remove(&first)?;
        Some((key, purpose, Recheck { requested, passed: (!outcome.is_inconclusive).then_some(passed) }))
    }
}
