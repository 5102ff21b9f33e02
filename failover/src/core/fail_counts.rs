//! How often VIPs failed at this node. A node reports a failure until the committed CIB document counts it.

use std::collections::{BTreeMap, BTreeSet};

use super::env::Env;
use super::event::Outbox;
use crate::boot_time::BootTime;
use crate::message::FailCount;
use crate::placement::Constraints;
use crate::types::VipId;

#[derive(Debug, Default)]
pub(super) struct FailCounts {
    /// This node's failures to bring up a VIP that the committed CIB document does not count yet, by VIP.
    uncommitted: BTreeMap<VipId, Failures>,
    /// VIPs that have reached their `migration_threshold` here.
    exceeded: BTreeSet<VipId>,
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    committed: u32,
    new: u32,
    last: BootTime,
}

impl FailCounts {
    /// Counts a failure to add a VIP's addresses.
    pub(super) fn failed(&mut self, env: &Env, vip: VipId, constraints: &Constraints, out: &mut Outbox) {
        let committed = committed(env, vip, constraints);
        let failures = self.uncommitted.entry(vip).or_insert(Failures { committed, new: 0, last: env.now });
        failures.new = failures.new.saturating_add(1);
        failures.last = env.now;
        out.urgent = true;
        self.update_exceeded(env, constraints, out);
    }

    /// Drops the pending VIP failures that a newly committed CIB document includes.
    pub(super) fn committed(&mut self, env: &Env, constraints: &Constraints, out: &mut Outbox) {
        self.uncommitted.retain(|vip, failures| {
            let committed = committed(env, *vip, constraints);
            // The committed fail count decreases when an operator clears it.
            failures.committed = failures.committed.min(committed);
            committed < failures.committed + failures.new
        });
        self.update_exceeded(env, constraints, out);
    }

    fn update_exceeded(&mut self, env: &Env, constraints: &Constraints, out: &mut Outbox) {
        let vips = constraints.vips.iter();
        let exceeded: BTreeSet<VipId> = vips
            .filter(|vip| vip.reaches_threshold(self.count(env, vip.id, constraints)))
            .map(|vip| vip.id)
            .collect();
        out.urgent |= exceeded != self.exceeded;
        self.exceeded = exceeded;
    }

    fn count(&self, env: &Env, vip: VipId, constraints: &Constraints) -> u32 {
        let known =
            self.uncommitted.get(&vip).map_or(0, |failures| failures.committed.saturating_add(failures.new));
        known.max(committed(env, vip, constraints))
    }

    pub(super) fn exceeded(&self) -> impl Iterator<Item = VipId> {
        self.exceeded.iter().copied()
    }

    /// Whether this node must not acquire a VIP: the VIP has reached `migration_threshold`, or has an uncommitted failure within the last
    /// `keepalive`. The pause lets the CIB document record the failure before the next attempt.
    pub(super) fn blocks(&self, env: &Env, vip: VipId) -> bool {
        let is_recent = |failures: &Failures| env.now < retry_time(env, failures);
        self.exceeded.contains(&vip) || self.uncommitted.get(&vip).is_some_and(is_recent)
    }

    /// The uncommitted fail count to report to the cluster leader (DC), for one VIP at a time.
    pub(super) fn report(&self, env: &Env, constraints: &Constraints) -> Option<FailCount> {
        let (vip, _) = self.uncommitted.first_key_value()?;
        let count = u16::try_from(self.count(env, *vip, constraints)).unwrap_or(u16::MAX);
        Some(FailCount { vip: *vip, count })
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        self.uncommitted.values().map(|failures| retry_time(env, failures))
    }
}

fn retry_time(env: &Env, failures: &Failures) -> BootTime {
    failures.last + env.settings.keepalive
}

fn committed(env: &Env, vip: VipId, constraints: &Constraints) -> u32 {
    constraints.vip(vip).map_or(0, |vip| vip.fail_count(env.settings.me))
}
