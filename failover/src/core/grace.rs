//! How long the DC waits for the owner of a VIP with required monitors, because any other node on which they pass may be a former primary.

use std::collections::BTreeMap;
use std::time::Duration;

use super::membership::Report;
use super::settings::Env;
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
        reports: &[Report<'_>],
        placements: &Placements,
        constraints: &mut Constraints,
    ) {
        let before = std::mem::take(&mut self.0);
        for vip in constraints.vips.iter_mut().filter(|vip| vip.declared.has_required_monitor()) {
            vip.awaits = None;
            vip.kept_by = None;
            vip.has_unchecked_owner = false;
            let was_awaited = |node| before.contains_key(&(vip.id, Awaited::Restart(node)));
            let Some(awaited) = awaited(vip, reports, placements, was_awaited) else { continue };
            let period =
                if matches!(awaited, Awaited::Restart(_)) { env.settings.initdead * 2 } else { RELOAD };
            let mut end = before.get(&(vip.id, awaited)).copied().unwrap_or(env.now + period);
            let verdicts = |report: &Report<'_>| {
                Verdicts::complete(
                    &report.connected().filter(|it| !it.leaving)?.verdicts,
                    vip.id,
                    &vip.declared,
                )
            };
            match awaited {
                Awaited::Restart(node) => {
                    let report = Report::find(reports, node);
                    let keeps = |it: &Report<'_>| it.is_connected && it.lease_requests.contains(&vip.id);
                    vip.kept_by = placements.owner(vip.id).filter(|_| report.is_some_and(keeps));
                    let own = report.and_then(verdicts);
                    if vip.kept_by.is_some() || own.is_some_and(|it| it.unknown != 0) {
                        // The node has not left yet, or is back. If its first result takes too long, it reports a failure.
                        end = env.now + period;
                    }
                    let may_return =
                        own.is_none_or(|it| it.permit(true)) && !constraints.standby.contains(node);
                    vip.awaits = (may_return && env.now < end).then_some(node);
                }
                Awaited::Reload(_) => {
                    vip.has_unchecked_owner =
                        end <= env.now && reports.iter().filter_map(verdicts).any(|it| it.permit(false))
                }
            }
            self.0.insert((vip.id, awaited), end);
        }
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = BootTime> {
        self.0.values().copied()
    }
}

fn awaited(
    vip: &Vip,
    reports: &[Report<'_>],
    placements: &Placements,
    was_awaited: impl Fn(NodeId) -> bool,
) -> Option<Awaited> {
    let placement = placements.get(vip.id)?;
    if let (None, PlacementReason::Left(node)) = (placement.owner, placement.reason) {
        return Some(Awaited::Restart(node));
    }
    let owner = placement.owner?;
    let report = Report::find(reports, owner)?;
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
