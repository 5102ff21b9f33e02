//! Faults that begin with a change of the voters. Random faults hit that moment too rarely.

use std::time::Duration;

use failover::cib::Document;
use failover::{NodeId, NodeSet};

use super::Fault;
use crate::network::{Effect, Impairment};
use crate::scenario::{Step, step};
use crate::world::World;

/// May keep some nodes from learning of the change, if a document is the first with its voters.
pub(crate) fn on_store(world: &mut World, dc: NodeId, document: &Document) {
    let Some(voters) = document.cib().voters.as_ref().filter(|it| it.generation > world.generation) else {
        return;
    };
    world.generation = voters.generation;
    if !world.has_faults() {
        return;
    }
    let deadtime = world.config.deadtime;
    let before = world.node(dc).disk.documents.accepted.iter().flat_map(|it| &it.cib().voters);
    let followers: NodeSet =
        before.flat_map(|it| it.nodes.keys()).map(|id| id.slot()).filter(|it| *it != dc).collect();
    match world.random.below(4) {
        // The former voters get no documents, and are then left to themselves.
        0 => {
            for node in followers.iter() {
                world.node_mut(node).earlier = true;
            }
            let delay = world.random.time(Duration::ZERO..deadtime * 3);
            cut(world, delay, followers, None);
            followers.iter().for_each(|node| step(world, delay, Step::EndFault(Fault::OldRelease(node))));
        }
        // An owner renews its leases with one former voter for a while, and is then isolated.
        1 => {
            let owns =
                |node: &NodeId| world.vips().iter().any(|vip| world.node(*node).answers(*vip, world.now));
            let owner: NodeSet = followers.iter().find(owns).into_iter().collect();
            cut(world, Duration::ZERO, owner, followers.iter().find(|it| !owner.contains(*it)));
            let delay = world.random.time(deadtime / 2..deadtime);
            cut(world, delay, owner, None);
        }
        _ => {}
    }
}

/// Separates `side` from all other nodes but `bridge`, after a delay.
pub(super) fn cut(world: &mut World, delay: Duration, side: NodeSet, bridge: Option<NodeId>) {
    let is_cut =
        |from, to| side.contains(from) != side.contains(to) && bridge.is_none_or(|it| it != from && it != to);
    let affected = world.ids().map(|from| world.ids().filter(|to| is_cut(from, *to)).collect()).collect();
    let id = world.random.number();
    step(
        world,
        delay,
        Step::Impair(id, Impairment { affected, link: None, effect: Effect::Loss(256), flap_period: None }),
    );
    step(world, delay + world.config.deadtime * 3, Step::EndFault(Fault::Network("partition", id)));
}
