//! How long the DC waits for the owner of a stateful VIP, because any other node on which its monitors pass may be a former primary.

use std::collections::BTreeMap;
use std::time::Duration;

use super::env::Env;
use super::membership::NodeReport;
use crate::boot_time::BootTime;
use crate::placement::{Constraints, Vip};
use crate::types::{NodeId, PlacementReason, Placements, VipId};
use crate::verdicts::Verdicts;

/// The time in which an owner must load a file with the required monitors that most nodes have.
const RELOAD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Restart(NodeId),
    Reload(NodeId),
}

/// When each wait ends. A new DC counts from its election.
#[derive(Debug, Default)]
pub(super) struct GracePeriods(BTreeMap<(VipId, Awaited), BootTime>);

impl GracePeriods {
    /// Sets [`Vip::awaits`], [`Vip::kept_by`] and [`Vip::has_unchecked_owner`].
    pub(super) fn update(
        &mut self,
        env: &Env,
        reports: &[NodeReport<'_>],
        placements: &Placements,
        constraints: &mut Constraints,
    ) {
        let former_ends = std::mem::take(&mut self.0);
        for vip in constraints.vips.iter_mut().filter(|vip| vip.declared.is_stateful()) {
            vip.awaits = None;
            vip.kept_by = None;
            vip.has_unchecked_owner = false;

            let was_awaited = |node| former_ends.contains_key(&(vip.id, Awaited::Restart(node)));
            let Some(awaited) = awaited(vip, reports, placements, was_awaited) else { continue };
            let period =
                if matches!(awaited, Awaited::Restart(_)) { env.settings.initdead * 2 } else { RELOAD };
            let mut end = former_ends.get(&(vip.id, awaited)).copied().unwrap_or(env.now + period);
            let verdicts_of = |report: &NodeReport<'_>| {
                let status = report.connected().filter(|status| !status.leaving)?;
                Verdicts::complete(&status.verdicts, vip.id, &vip.declared)
            };

            match awaited {
                Awaited::Restart(node) => {
                    let report = NodeReport::find(reports, node);
                    let requests_lease = report
                        .is_some_and(|report| report.is_connected && report.lease_requests.contains(&vip.id));
                    if requests_lease {
                        vip.kept_by = placements.owner(vip.id);
                    }
                    let verdicts = report.and_then(verdicts_of);
                    let awaits_results = verdicts.is_some_and(|verdicts| verdicts.unknown != 0);
                    if vip.kept_by.is_some() || awaits_results {
                        // The node has not left yet, or is back. If its first result takes too long, it reports a failure.
                        end = env.now + period;
                    }
                    let may_keep = verdicts.is_none_or(|verdicts| verdicts.permit(true));
                    let may_return = may_keep && !constraints.standby.contains(node);
                    if may_return && env.now < end {
                        vip.awaits = Some(node);
                    }
                }
                Awaited::Reload(_) => {
                    let may_acquire = |verdicts: Verdicts| verdicts.permit(false);
                    vip.has_unchecked_owner =
                        end <= env.now && reports.iter().filter_map(verdicts_of).any(may_acquire);
                }
            }
            self.0.insert((vip.id, awaited), end);
        }
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = BootTime> {
        self.0.values().copied()
    }
}

/// The restart or reload of a VIP's present or former owner for which the DC may have to wait, if any.
fn awaited(
    vip: &Vip,
    reports: &[NodeReport<'_>],
    placements: &Placements,
    was_awaited: impl Fn(NodeId) -> bool,
) -> Option<Awaited> {
    let placement = placements.get(vip.id)?;
    if let (None, PlacementReason::Left(node)) = (placement.owner, placement.reason) {
        return Some(Awaited::Restart(node));
    }

    let owner = placement.owner?;
    let report = NodeReport::find(reports, owner)?;
    let status = report.status?;
    let runs_monitors = Verdicts::complete(&status.verdicts, vip.id, &vip.declared).is_some();
    // The first heartbeats of the next process can arrive before that process hears the DC.
    if !status.leaving && !report.is_connected && was_awaited(owner) {
        return Some(Awaited::Restart(owner));
    }
    if status.leaving {
        return runs_monitors.then_some(Awaited::Restart(owner));
    }
    (!runs_monitors).then_some(Awaited::Reload(owner))
}
