//! Faults of the network.

use std::time::Duration;

use failover::{LinkId, NodeId, NodeSet};

use super::{Fault, any, any_of, toggle_standby_at};
use crate::network::{Effect, Impairment};
use crate::world::World;

/// The node after the DC.
pub(super) fn follower(world: &World, leader: NodeId) -> NodeId {
    NodeId::new((leader.index() + 1) % world.nodes.len()).expect("a known node")
}

/// Only the node after the DC has faults.
pub(super) fn fault_of_one_follower(world: &mut World, id: u64) -> Fault {
    let count = world.nodes.len();
    let leader = world.checks.expected_leader.map_or(world.config.me, |(leader, _)| leader);
    let faulty = follower(world, leader);
    let other = NodeId::new((leader.index() + world.random.below(count)) % count).expect("a known node");
    match world.random.below(10) {
        0 => {
            world.stop(faulty);
            return Fault::Stop(faulty);
        }
        1 => {
            world.crash(faulty, true);
            return Fault::PowerLoss(faulty);
        }
        _ => {}
    }
    let all = world.ids().collect::<NodeSet>();
    let only = [faulty].into_iter().collect::<NodeSet>();
    let from_faulty =
        |node: NodeId, receivers: NodeSet| if node == faulty { receivers } else { NodeSet::default() };
    let (name, affected): (_, Vec<NodeSet>) = match world.random.below(4) {
        0 => ("no reception", world.ids().map(|_| only).collect()),
        1 => ("no transmission", world.ids().map(|node| from_faulty(node, all)).collect()),
        2 => {
            let from_other = |node: NodeId| if node == other { only } else { NodeSet::default() };
            ("no reception from one", world.ids().map(from_other).collect())
        }
        _ => ("partition", world.ids().map(|node| if node == faulty { all } else { only }).collect()),
    };
    impair_network(world, id, name, affected)
}

/// Isolates one node after the other, and lets other nodes lose power while they write.
pub(super) fn election(world: &mut World, id: u64) -> Fault {
    let count = world.nodes.len();
    let turn = usize::try_from(id / 2).unwrap_or(0);
    let node_at = |at: usize| NodeId::new(at % count).expect("a known node");
    if world.random.once_in(2) {
        let (from, target) = (any(world), any(world));
        toggle_standby_at(world, from, target);
    }
    if id.is_multiple_of(2) {
        let latency = world.config.deadtime / 4;
        let node = node_at(turn + world.random.below(count - 1));
        let disk = &mut world.node_mut(node).disk;
        (disk.power_loss_on_write, disk.latency) = (true, latency);
        return Fault::TornWrite(node);
    }
    world.network.clear();
    let all = world.ids().collect::<NodeSet>();
    let alone = node_at(turn);
    let only = [alone].into_iter().collect::<NodeSet>();
    let affected = world.ids().map(|id| if id == alone { all } else { only }).collect();
    world
        .network
        .impair(id, Impairment { affected, link: None, effect: Effect::Loss(256), flap_period: None });
    Fault::Isolation
}

pub(super) fn any_fault(world: &mut World, id: u64) -> Fault {
    let node = any(world);
    let all = world.ids().collect::<NodeSet>();
    let side = any_of(world);
    let other_side = NodeSet::from_bits(all.bits() & !side.bits());
    let only = [node].into_iter().collect::<NodeSet>();
    let count = world.nodes.len();
    let nobody = NodeSet::default();
    let across = |id: NodeId| if side.contains(id) { other_side } else { side };
    let (name, affected): (_, Vec<NodeSet>) = match world.random.below(10) {
        0 | 1 => ("partition", world.ids().map(across).collect()),
        2 => (
            "one-way cut",
            world.ids().map(|id| if side.contains(id) { other_side } else { nobody }).collect(),
        ),
        3 => {
            let without = |set: NodeSet| NodeSet::from_bits(set.bits() & !only.bits());
            ("bridge", world.ids().map(|id| if id == node { nobody } else { without(across(id)) }).collect())
        }
        4 => {
            let near = |id: NodeId, other: NodeId| (id.index() + 1) % count == other.index();
            let far = |id: NodeId| world.ids().filter(|it| !near(id, *it) && !near(*it, id)).collect();
            ("ring", world.ids().map(far).collect())
        }
        5..=7 => {
            // It hears only the next node.
            let next = (node.index() + 1) % count;
            let others = |from: NodeId| world.ids().filter(|to| to.index() != next && *to != from).collect();
            let affected = |id: NodeId| match id {
                id if id == node => others(id),
                id if id.index() == next => nobody,
                _ => only,
            };
            ("leaf", world.ids().map(affected).collect())
        }
        8 => ("no reception", world.ids().map(|_| only).collect()),
        _ => ("no transmission", world.ids().map(|id| if id == node { all } else { nobody }).collect()),
    };
    impair_network(world, id, name, affected)
}

/// Delays all datagrams to one node.
pub(super) fn delay_one(world: &mut World, id: u64) -> Fault {
    let only: NodeSet = [any(world)].into_iter().collect();
    let affected = world.ids().map(|_| only).collect();
    let effect = Effect::Delay(world.config.deadtime / 2);
    world.network.impair(id, Impairment { affected, link: None, effect, flap_period: None });
    Fault::Network("delay of one", id)
}

/// Impairs traffic between the affected nodes: loss or delay, on one link or all, permanently or intermittently.
fn impair_network(world: &mut World, id: u64, name: &'static str, affected: Vec<NodeSet>) -> Fault {
    let deadtime = world.config.deadtime;
    let (name, effect) = match world.random.below(8) {
        0 => ("loss", Effect::Loss(world.random.number() % 256)),
        1 => ("delay", Effect::Delay(world.random.time(Duration::ZERO..deadtime * 2))),
        _ => (name, Effect::Loss(256)),
    };
    let flap_period =
        world.random.once_in(4).then(|| world.random.time(world.config.keepalive / 4..deadtime * 2));
    let name = if flap_period.is_some() { "flapping" } else { name };
    let link = world.random.once_in(6).then_some(LinkId(0));
    world.network.impair(id, Impairment { affected, link, effect, flap_period });
    Fault::Network(name, id)
}
