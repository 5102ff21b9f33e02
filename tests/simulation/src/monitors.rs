//! Clusters in which the first VIP has a monitor, and the second stays with it.

use std::time::Duration;

use failover::cib::{Declaration, DeclaredMonitor, Resource};
use failover::core::{Core, Event, Output, Shutdown, View};
use failover::{BootTime, NodeId, PlacementReason, Placements, Score, Verdicts, VipId};

use crate::checks::{Violation, ensure};
use crate::world::{Occurrence, World};

const LEADER: &str = "v1";
const FOLLOWER: &str = "v2";

/// Adds the monitor to a new cluster. It passes on all nodes.
pub(crate) fn set_up(world: &mut World, seed: u64) {
    let verdicts =
        Verdicts { vip: VipId::of(LEADER), required: world.random.pick(&[0, 1]), failing: 0, unknown: 0 };
    world.nodes.iter_mut().for_each(|node| node.local_status.verdicts = vec![verdicts]);
    world.has_stateless_monitor = seed.is_multiple_of(3);
    declare(world);
}

/// Adds the monitor and `with` to a new configuration, if the nodes have a monitor.
pub(crate) fn declare(world: &mut World) {
    let Some(verdicts) = world.nodes.first().and_then(|node| node.local_status.verdicts.first()) else {
        return;
    };
    for vip in &mut world.config.declaration.vips {
        match vip.name.as_str() {
            LEADER => {
                let required = verdicts.required != 0;
                let stateless = required && world.has_stateless_monitor;
                vip.monitors = vec![DeclaredMonitor { name: "program".into(), required, stateless }]
            }
            FOLLOWER => {
                (vip.with, vip.prefer, vip.stickiness) = (Some(LEADER.into()), [].into(), Score::default())
            }
            _ => {}
        }
    }
}

/// Lets the monitor of a node pass, fail or lose its result, if it has one.
pub(crate) fn change(world: &mut World, node: NodeId) {
    let Some(before) = world.node(node).local_status.verdicts.first().copied() else { return };
    let (failing, unknown) = world.random.pick(&[(0, 0), (0, 0), (1, 0), (0, u8::from(!world.faults_ended))]);
    world.node_mut(node).local_status.verdicts = vec![Verdicts { failing, unknown, ..before }];
    world.after(Duration::ZERO, Occurrence::ReportStatus(node));
}

/// Lets a monitor without a result fail, as it does when its first check takes too long.
pub(crate) fn time_out(world: &mut World, node: NodeId) {
    for verdicts in &mut world.node_mut(node).local_status.verdicts {
        verdicts.failing |= std::mem::take(&mut verdicts.unknown);
    }
    world.after(Duration::ZERO, Occurrence::ReportStatus(node));
}

/// Gives a running node a file without the monitor, if that monitor is optional.
pub(crate) fn remove(world: &mut World, node: NodeId) {
    let is_optional = world.node(node).local_status.verdicts.iter().any(|verdicts| verdicts.required == 0);
    if !is_optional || !world.node(node).runs() {
        return;
    }
    let mut settings = world.node(node).settings.clone();
    settings.declaration = without_monitors(&settings.declaration);
    let config_digest = world.random.number();
    let machine = world.node_mut(node);
    machine.former_status = Some(machine.local_status.clone());
    machine.local_status.verdicts.clear();
    machine.local_status.config_digest = config_digest;

    let incarnation = machine.incarnation;
    let event = Box::new(Event::Reconfigured { settings: Box::new(settings), config_digest });
    world.after(Duration::ZERO, Occurrence::Deliver { node, incarnation, event });
    world.after(Duration::ZERO, Occurrence::ReportStatus(node));
}

/// Undoes [`remove`] before the next reload.
pub(crate) fn restore(world: &mut World, node: NodeId) {
    let machine = world.node_mut(node);
    if let Some(former) = machine.former_status.take() {
        machine.local_status.verdicts = former.verdicts;
        machine.local_status.config_digest = former.config_digest;
    }
}

pub(crate) fn without_monitors(declaration: &Declaration) -> Declaration {
    let mut declaration = declaration.clone();
    declaration.vips.iter_mut().for_each(|vip| vip.monitors.clear());
    declaration
}

/// Chooses what a stopping node expects. Without a monitor, that has no effect.
pub(crate) fn shutdown(world: &mut World) -> Shutdown {
    if world.nodes.iter().all(|node| node.local_status.verdicts.is_empty()) {
        return Shutdown::Unknown;
    }
    world.random.pick(&[Shutdown::Stop, Shutdown::Restart, Shutdown::Unknown])
}

/// Whether neither a monitor nor `with` counts against a node with these verdicts.
pub(crate) fn are_met(vip: &Resource, verdicts: &[Verdicts]) -> bool {
    vip.with.is_none() && (vip.monitors.is_empty() || verdicts.iter().any(|it| it.failing | it.unknown == 0))
}

/// Whether a VIP is stateful in the committed document.
pub(crate) fn is_stateful(view: &View, vip: VipId) -> bool {
    let mut vips = view.document.cib().declaration.vips.iter();
    vips.any(|it| it.is_stateful() && VipId::of(&it.name) == vip)
}

/// Whether a VIP has to go to the node for which its follower is reserved.
pub(crate) fn is_held_by_follower(view: &View, vip: VipId) -> bool {
    let cib = view.document.cib();
    vip == VipId::of(cib.declaration.leader_of(FOLLOWER)) && cib.reservations.contains_key(FOLLOWER)
}

/// Whether a VIP may stay on a stopping node with these verdicts. A node that stops for good reports no required monitor.
pub(crate) fn may_stay(view: &View, vip: VipId, verdicts: &[Verdicts]) -> bool {
    [LEADER, FOLLOWER].map(VipId::of).contains(&vip)
        && is_stateful(view, VipId::of(LEADER))
        && verdicts.iter().any(|it| it.required != 0)
}

/// Checks I19: a node acquires no VIP of the group without a result, and has none while the required monitor fails.
pub(crate) fn check_leases(
    core: &Core,
    id: NodeId,
    now: BootTime,
    outputs: &[Output],
) -> Result<(), Violation> {
    let Some(verdicts) = core.view(now).node(id).and_then(|it| it.status.verdicts.first().copied()) else {
        return Ok(());
    };
    for vip in [LEADER, FOLLOWER].map(VipId::of) {
        let acquires = outputs.iter().any(|it| matches!(it, Output::Acquire(acquired) if *acquired == vip));
        let has = core.lease(vip).is_some() && !core.is_unmanaged(vip);
        ensure!(!acquires || verdicts.unknown == 0, "I19", "{id} acquires {vip:?} without a result");
        ensure!(
            !has || verdicts.failing & verdicts.required == 0,
            "I19",
            "{id} has {vip:?} against its monitor"
        );
    }
    Ok(())
}

/// Checks I20: the DC places a follower only on the owner of its leader, unless it is reserved.
pub(crate) fn check_group(view: &View, placements: &Placements) -> Result<(), Violation> {
    let cib = view.document.cib();
    if cib.declaration.leader_of(FOLLOWER) == LEADER && !cib.reservations.contains_key(FOLLOWER) {
        let [leader, follower] = [LEADER, FOLLOWER].map(|vip| placements.owner(VipId::of(vip)));
        ensure!(
            follower.is_none() || follower == leader,
            "I20",
            "the group is on {leader:?} and {follower:?}"
        );
    }
    Ok(())
}

/// Checks I21 for a VIP that leaves a working owner: it is not stateful.
pub(crate) fn check_move(view: &View, vip: VipId, reason: PlacementReason) -> Result<(), Violation> {
    ensure!(
        !is_stateful(view, vip),
        "I21",
        "{vip:?} leaves an owner whose required monitor passes: {reason:?}"
    );
    Ok(())
}
