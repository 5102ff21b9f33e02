//! Decides the results of the monitors with `owner_only`, whose program runs only on the owner of their VIP.
//!
//! The checks run on all directors, but fail by design where the program is stopped. This module replaces their results with those of a
//! `Judge` before the cluster gets them, so the DC places such a VIP like any other.

mod judge;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use failover::VipId;
use healthcheck::{Health, Monitor};

use super::cluster::ClusterMember;
use super::vip_programs::VipPrograms;
use crate::config::Vip;
use crate::model::vip_monitors::MonitorResults;
use crate::support::events::{Cause, Events, Kind};
use crate::support::object::Object;

use judge::{Change, Judge, Limits, Situation};

pub(super) struct OwnerMonitors {
    /// By the VIP and the position of the monitor.
    records: BTreeMap<(VipId, usize), Record>,
    events: Events,
}

struct Record {
    object: Object,
    judge: Judge,
}

impl OwnerMonitors {
    pub(super) const fn new(events: Events) -> Self {
        Self { records: BTreeMap::new(), events }
    }

    /// Replaces the results of the monitors with `owner_only`.
    pub(super) fn apply(
        &mut self,
        results: &mut MonitorResults,
        vips: &[Vip],
        cluster: &ClusterMember,
        programs: &VipPrograms,
    ) {
        let mut former = std::mem::take(&mut self.records);
        for vip in vips.iter().filter(|vip| vip.monitors.iter().any(|monitor| monitor.owner_only)) {
            let id = VipId::of(vip.name.as_str());
            let Some((_, results)) = results.0.iter_mut().find(|(other, _)| *other == id) else { continue };
            let monitors = vip.monitors.iter().zip(results).enumerate();
            for (position, (entry, result)) in monitors.filter(|(_, (entry, _))| entry.owner_only) {
                let known = former.remove(&(id, position)).filter(|record| record.object == result.object);
                let mut judge = known.map_or_default(|record| record.judge);
                let situation = Situation {
                    is_owner: cluster.routes.owned.contains(&id),
                    runs_hook: programs.runs_hook(&vip.name),
                    passes: result.health == Health::Up,
                    has_working_owner: cluster.has_working_owner(id),
                };
                if let Some(change) = judge.update(situation, limits(vip, &entry.monitor), Instant::now()) {
                    self.record(&result.object, change);
                }
                result.health = if judge.has_failed() { Health::Down } else { Health::Up };
                self.records.insert((id, position), Record { object: result.object.clone(), judge });
            }
        }
    }

    fn record(&self, monitor: &Object, change: Change) {
        let (kind, what) = match change {
            Change::Failed => {
                (Kind::VipMonitorFailed, "the monitor fails on this director, which owns the VIP")
            }
            Change::Passed => (Kind::VipMonitorPassed, "the monitor passes again"),
            Change::Forgotten => {
                (Kind::VipMonitorPassed, "the monitor's failure on this director no longer counts")
            }
        };
        self.events.record(kind, monitor.clone(), what, Cause::Check);
    }

    /// Forgets the failures of the VIPs that an operator has cleaned up.
    pub(super) fn clean_up(&mut self, vips: &[VipId]) {
        for (_, record) in self.records.iter_mut().filter(|((vip, _), _)| vips.contains(vip)) {
            record.judge.clean_up();
        }
    }

    /// Whether the last event about this monitor has reported a failure.
    pub(super) fn has_failed(&self, monitor: &Object) -> bool {
        self.records.values().any(|record| record.object == *monitor && record.judge.is_reported())
    }
}

/// A program gets as long for its start as it may fail later. The checks then need time to notice that it runs.
fn limits(vip: &Vip, Monitor { pace, timeout, .. }: &Monitor) -> Limits {
    let tolerance = pace.interval * pace.fall.get();
    let rise = pace.down_interval + pace.fast_interval * (pace.rise.get() - 1);
    Limits {
        start: tolerance + rise + *timeout,
        hook: vip.on_acquire.iter().map(|program| program.timeout).max().unwrap_or(Duration::ZERO),
        failure_timeout: vip.failure_timeout,
    }
}
