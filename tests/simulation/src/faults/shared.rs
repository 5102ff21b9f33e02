//! Faults that hit all nodes at once, or that hit the node on which service depends. They last until availability is proven.

use std::time::Duration;

use failover::cib::Resource;
use failover::{NodeId, NodeSet, NotReady, VipFault};

use super::{Fault, any, report_status, set_takeover};
use crate::availability::takeover_limit;
use crate::monitors;
use crate::network::{Effect, Impairment};
use crate::node::Takeover;
use crate::scenario::{Step, step};
use crate::world::{Occurrence, World};

/// Begins up to three faults. Returns their names, and the time of the last repair or restart that belongs to them.
pub(crate) fn begin(world: &mut World) -> (Vec<&'static str>, Duration) {
    // No lease survives the losses and delays that the earlier period can have on all links.
    world.network.loss = None;
    world.network.delay.1 = world.network.delay.1.min(world.config.keepalive / 8);
    world.ids().for_each(|node| monitors::time_out(world, node));

    let mut names = Vec::new();
    let mut last_change = Duration::ZERO;
    for _ in 0..world.random.below(4) {
        let (name, delay) = any_fault(world);
        names.push(name);
        last_change = last_change.max(delay);
    }
    if world.segment.is_some() && !world.random.once_in(4) {
        names.extend(super::pair::lasting(world));
    }
    (names, world.now + last_change)
}

/// Returns the name of the fault, and the delay of its last step.
fn any_fault(world: &mut World) -> (&'static str, Duration) {
    let deadtime = world.config.deadtime;
    let name = match world.random.below(39) {
        0..=5 => {
            let latency = world.random.time(world.config.keepalive / 3..deadtime * 8);
            world.nodes.iter_mut().for_each(|node| node.disk.latency = latency);
            "slow disks of all"
        }
        6 | 7 => {
            let delay = world.random.time(deadtime / 5..deadtime * 5 / 8);
            impair_first_node(world, Effect::Latency(delay));
            "slow links of one"
        }
        8..=10 => {
            let slowest = world.random.time(deadtime / 8..deadtime / 4);
            world.network.delay = (slowest * 7 / 8, slowest);
            "slow links of all"
        }
        11..=14 => return ("power loss of all", restart_all(world, true)),
        15 | 16 => return ("restart of all", restart_all(world, false)),
        17 | 18 => {
            separate_dc(world);
            "DC without a director"
        }
        19..=21 => {
            let node = dc(world);
            world.crash(node, true);
            "dead DC"
        }
        22 | 23 => {
            let node = any(world);
            world.node_mut(node).disk.hangs = true;
            "hanging disk"
        }
        24 | 25 => return ("failed addresses of all", fail_takeovers(world)),
        26 => {
            for node in world.ids() {
                set_takeover(world, node, Takeover::Partial);
            }
            restart_owner(world);
            "partial addresses of all"
        }
        27 => {
            let time = world.random.time(Duration::ZERO..takeover_limit(world) * 8);
            for node in world.ids() {
                set_takeover(world, node, Takeover::Slow(time));
            }
            restart_owner(world);
            "slow takeovers of all"
        }
        28 | 29 => {
            let node = owner(world);
            set_takeover(world, node, Takeover::Hangs);
            restart_owner(world);
            "hanging takeover"
        }
        30 | 31 => {
            let loss = 96 + world.random.number() % 112;
            impair_first_node(world, Effect::Loss(loss));
            "lossy links of one"
        }
        32..=35 => {
            let node = any(world);
            leave_only(world, node);
            monitors::remove(world, node);
            "one director left"
        }
        36 => {
            let node = owner(world);
            interrupt_leases(world, node);
            if world.random.once_in(2) {
                outlast_leases(world, node);
            }
            "short leases of an owner"
        }
        37 => return ("hanging copies", hang_copies(world)),
        _ => {
            add_vip_except_on_dc(world);
            "DC with an older file"
        }
    };
    (name, Duration::ZERO)
}

/// Cuts the links between the DC and another node, and takes the carrier from all nodes but that one.
fn separate_dc(world: &mut World) {
    let ends = [dc(world), any(world)];
    let affected =
        world.ids().map(|from| ends.into_iter().filter(|to| ends.contains(&from) && *to != from).collect());
    let impairment =
        Impairment { affected: affected.collect(), link: None, effect: Effect::Loss(256), flap_period: None };
    let id = world.random.number();
    world.network.impair(id, impairment);
    leave_only(world, ends[1]);
}

/// Gives all nodes but the DC a file with a further VIP.
fn add_vip_except_on_dc(world: &mut World) {
    let dc = dc(world);
    let vips = &mut world.config.declaration.vips;
    let Some(first) = vips.first() else { return };
    let name = format!("further{}", vips.len());
    vips.push(Resource { name, prefer: [].into(), monitors: Vec::new(), with: None, ..first.clone() });

    let digest = world.random.number();
    world.withheld_file = Some(digest);
    for node in world.ids().filter(|node| *node != dc) {
        monitors::restore(world, node);
        world.node_mut(node).local_status.config_digest = digest;
        world.after(Duration::ZERO, Occurrence::Reload(node));
        report_status(world, node, Duration::ZERO);
    }
}

/// Takes the carrier from all other nodes.
fn leave_only(world: &mut World, last: NodeId) {
    let faults: Vec<_> = world.vips().into_iter().map(|vip| (vip, VipFault::LinkDown)).collect();
    for node in world.ids().filter(|node| *node != last) {
        world.node_mut(node).local_status.faults.extend(faults.iter().copied());
        report_status(world, node, Duration::ZERO);
    }
}

/// Impairs all datagrams from and to the node that stands first in elections.
fn impair_first_node(world: &mut World, effect: Effect) {
    let Some(first) = world.config.nodes().next() else { return };
    impair_node(world, first, effect, None);
}

fn impair_node(world: &mut World, node: NodeId, effect: Effect, flap_period: Option<Duration>) {
    let all: NodeSet = world.ids().collect();
    let affected =
        world.ids().map(|from| if from == node { all } else { NodeSet::from_iter([node]) }).collect();
    let id = world.random.number();
    world.network.impair(id, Impairment { affected, link: None, effect, flap_period });
}

/// In each slow period, a round trip takes longer than a lease, but nobody is silent for that long.
fn interrupt_leases(world: &mut World, owner: NodeId) {
    let deadtime = world.config.deadtime;
    impair_node(world, owner, Effect::Latency(deadtime * 15 / 32), Some(deadtime * 15 / 16));
}

/// Makes the takeovers of that owner longer than its leases. All other nodes lack their services, and so rank below it.
fn outlast_leases(world: &mut World, owner: NodeId) {
    set_takeover(world, owner, Takeover::Slow(world.config.deadtime * 3));
    for node in world.ids().filter(|node| *node != owner) {
        world.node_mut(node).local_status.not_ready = Some(NotReady::Ipvs);
        report_status(world, node, Duration::ZERO);
    }
}

fn dc(world: &mut World) -> NodeId {
    let dc = world.ids().find_map(|id| world.view(id)?.leader);
    dc.unwrap_or_else(|| any(world))
}

/// The owner of the first VIP that has one.
pub(super) fn owner(world: &mut World) -> NodeId {
    let answering = |vip| world.ids().find(|id| world.node(*id).answers(vip, world.now));
    let owner = world.vips().into_iter().find_map(answering);
    owner.unwrap_or_else(|| any(world))
}

/// Makes an owner lose its addresses, so that a takeover is needed.
fn restart_owner(world: &mut World) {
    let node = owner(world);
    world.crash(node, true);
    world.after(Duration::ZERO, Occurrence::Start(node));
}

fn restart_all(world: &mut World, is_power_loss: bool) -> Duration {
    let longest = world.config.deadtime * 2;
    for node in world.ids() {
        world.crash(node, is_power_loss);
        let delay = world.random.time(Duration::ZERO..longest);
        world.after(delay, Occurrence::Start(node));
    }
    longest
}

/// Lets all nodes fail to add addresses, and later repairs one of them.
fn fail_takeovers(world: &mut World) -> Duration {
    for node in world.ids() {
        set_takeover(world, node, Takeover::Fails);
    }
    restart_owner(world);
    let delay = world.random.time(Duration::ZERO..world.config.initdead + takeover_limit(world) * 8);
    let repaired = any(world);
    step(world, delay, Step::Repair(Fault::BrokenInterface(repaired)));
    delay
}

/// Lets the owner's thread for copies hang, and restarts the other nodes, which then lack its connections. The watchdog reports the thread.
fn hang_copies(world: &mut World) -> Duration {
    let owner = owner(world);
    world.checks.hung_senders.insert(owner);
    let status = &mut world.node_mut(owner).local_status;
    status.is_sync_hung = true;
    status.not_ready = Some(NotReady::Hung);
    for node in world.ids().filter(|node| *node != owner) {
        world.crash(node, false);
        world.after(Duration::ZERO, Occurrence::Start(node));
    }
    let delay = world.config.deadtime;
    report_status(world, owner, delay);
    delay
}
