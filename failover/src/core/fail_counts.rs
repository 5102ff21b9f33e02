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
    /// When the last failure of each VIP was counted.
    counted_at: BTreeMap<VipId, BootTime>,
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    committed: u32,
    new: u32,
}

impl FailCounts {
    /// Counts a failure to add a VIP's addresses.
    ///
    /// Each count rewrites the document on all nodes. Above the threshold, this node therefore counts only often enough to keep the count
    /// from expiring.
    pub(super) fn failed(&mut self, env: &Env, vip: VipId, constraints: &Constraints, out: &mut Outbox) {
        let Some(declared) = constraints.vip(vip).map(|vip| &vip.declared) else { return };
        let is_recent =
            self.counted_at.get(&vip).is_some_and(|at| env.now < *at + declared.failure_timeout / 2);
        let has_threshold = declared.migration_threshold > 0;
        if is_recent && (self.is_exceeded(vip) || !has_threshold) {
            return;
        }

        self.counted_at.insert(vip, env.now);
        let committed = committed(env, vip, constraints);
        let failures = self.uncommitted.entry(vip).or_insert(Failures { committed, new: 0 });
        failures.new = failures.new.saturating_add(1);
        out.urgent = true;
        self.update_exceeded(env, constraints, out);
    }

    /// Drops the pending VIP failures that a newly committed CIB document includes.
    pub(super) fn committed(&mut self, env: &Env, constraints: &Constraints, out: &mut Outbox) {
        self.uncommitted.retain(|vip, failures| {
            let committed = committed(env, *vip, constraints);
            // The committed fail count decreases when an operator clears it.
            failures.committed = failures.committed.min(committed);
            constraints.vip(*vip).is_some() && committed < failures.committed + failures.new
        });
        self.counted_at.retain(|vip, _| constraints.vip(*vip).is_some());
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

    pub(super) fn count(&self, env: &Env, vip: VipId, constraints: &Constraints) -> u32 {
        let known =
            self.uncommitted.get(&vip).map_or(0, |failures| failures.committed.saturating_add(failures.new));
        known.max(committed(env, vip, constraints))
    }

    pub(super) fn exceeded(&self) -> impl Iterator<Item = VipId> {
        self.exceeded.iter().copied()
    }

    pub(super) fn is_exceeded(&self, vip: VipId) -> bool {
        self.exceeded.contains(&vip)
    }

    /// The uncommitted fail count to report to the cluster leader (DC), for one VIP at a time.
    pub(super) fn report(&self, env: &Env, constraints: &Constraints) -> Option<FailCount> {
        let (vip, _) = self.uncommitted.first_key_value()?;
        let count = u16::try_from(self.count(env, *vip, constraints)).unwrap_or(u16::MAX);
        Some(FailCount { vip: *vip, count })
    }
}

fn committed(env: &Env, vip: VipId, constraints: &Constraints) -> u32 {
    constraints.vip(vip).map_or(0, |vip| vip.fail_count(env.settings.me))
}
