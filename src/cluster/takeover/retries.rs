//! Paces the attempts to take over a VIP for which this node has the lease, but has failed to add any address or the SNAT rules.

use std::collections::BTreeMap;
use std::time::Duration;

use failover::{BootTime, VipId};

/// The first delays are short, because the VIP moves only after `migration_threshold` failures. Each delay is twice the last one.
const FIRST_DELAY: Duration = Duration::from_millis(20);
const LONGEST_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Retries(BTreeMap<VipId, Retry>);

#[derive(Clone, Copy, Debug)]
struct Retry {
    /// `None` while an attempt runs.
    at: Option<BootTime>,
    delay: Duration,
}

/// An attempt that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) vip: VipId,
    /// So much time has passed since the first failure that another host may have taken an address.
    pub(super) needs_probe: bool,
}

impl Retries {
    pub(super) fn has_failed(&self, vip: VipId) -> bool {
        self.0.contains_key(&vip)
    }

    pub(super) fn schedule(&mut self, vip: VipId, now: BootTime) {
        let delay = self.0.get(&vip).map_or(FIRST_DELAY, |last| (last.delay * 2).min(LONGEST_DELAY));
        self.0.insert(vip, Retry { at: Some(now + delay), delay });
    }

    pub(super) fn cancel(&mut self, vip: VipId) {
        self.0.remove(&vip);
    }

    pub(super) fn take_due(&mut self, now: BootTime) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        for (vip, retry) in &mut self.0 {
            if retry.at.take_if(|at| *at <= now).is_some() {
                attempts.push(Attempt { vip: *vip, needs_probe: retry.delay == LONGEST_DELAY });
            }
        }
        attempts
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        self.0.values().filter_map(|retry| retry.at).min()
    }
}
