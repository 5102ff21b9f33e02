//! Paces the attempts to add the addresses that a VIP lacks although this node has its lease.
//!
//! A VIP lacks an address because the kernel has refused it, its SNAT rules have failed, another host has it, or a reload has added it.

use std::collections::BTreeMap;
use std::time::Duration;

use failover::{BootTime, VipId};

use super::neighbours::ProbeResult;

/// The first delays are short, because the VIP moves only after `migration_threshold` failures. Each delay is twice the last one.
const FIRST_DELAY: Duration = Duration::from_millis(20);
const LONGEST_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Retries(BTreeMap<VipId, Retry>);

#[derive(Clone, Copy, Debug)]
struct Retry {
    /// `None` while an attempt runs.
    at: Option<BootTime>,
    /// Zero until an attempt has failed.
    delay: Duration,
    last_probe: ProbeResult,
}

/// An attempt that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) vip: VipId,
    /// So much time has passed since the first failure that another host may have taken an address.
    pub(super) needs_probe: bool,
}

impl Retries {
    pub(super) fn contains(&self, vip: VipId) -> bool {
        self.0.contains_key(&vip)
    }

    /// Schedules a first attempt, unless the VIP already has one.
    pub(super) fn begin(&mut self, vip: VipId, at: BootTime) {
        self.entry(vip, at);
    }

    /// Schedules the next attempt after one that has left addresses missing.
    pub(super) fn schedule(&mut self, vip: VipId, now: BootTime) {
        let retry = self.entry(vip, now);
        // Other hosts are asked only once per second.
        let shortest = if retry.last_probe.is_free() { FIRST_DELAY } else { LONGEST_DELAY };
        retry.delay = (retry.delay * 2).clamp(shortest, LONGEST_DELAY);
        retry.at = Some(now + retry.delay);
    }

    /// Stores the result of an attempt's probe, and returns the result before it.
    pub(super) fn replace_probe(&mut self, vip: VipId, result: ProbeResult, now: BootTime) -> ProbeResult {
        std::mem::replace(&mut self.entry(vip, now).last_probe, result)
    }

    fn entry(&mut self, vip: VipId, at: BootTime) -> &mut Retry {
        let first = Retry { at: Some(at), delay: Duration::ZERO, last_probe: ProbeResult::Free };
        self.0.entry(vip).or_insert(first)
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
