//! What I23 demands of a pair whose heartbeats are lost or late, in any share: a director that reaches the gateway serves each VIP, and only
//! one director does.

use failover::core::TieBreak;
use failover::{NodeId, NodeSet, VipId};

use super::{is_connected, works};
use crate::node::Takeover;
use crate::scenario::REACH;
use crate::segment::SegmentFault;
use crate::setup;
use crate::world::World;

/// The directors that must be able to serve a VIP without their partner.
pub(super) fn lone_directors(world: &World, vip: VipId) -> NodeSet {
    let declaration = &world.config.declaration;
    let needs_partner = declaration.vips.iter().any(|it| VipId::of(&it.name) == vip && it.is_stateful());
    if world.config.tie_break != Some(TieBreak::Gateway) || needs_partner {
        return NodeSet::default();
    }
    let is_alone = |id: &NodeId| {
        let partner = world.partner(*id);
        let is_divided = !is_connected(world, *id, partner);
        !world.node(partner).runs() || (is_divided && is_predictable(world, partner))
    };
    world.ids().filter(|id| works(world, *id) && reaches_gateway(world, *id)).filter(is_alone).collect()
}

/// Whether the clients of a VIP reach an owner that is about as good as `director`.
pub(super) fn is_served(world: &World, vip: VipId, director: NodeId) -> bool {
    let has_group = world.config.declaration.vips.iter().any(|vip| vip.with.is_some());
    let could_relieve = is_flawless(world, director) && !has_group;
    let serves =
        |owner: NodeId| world.node(owner).local_status.connectivity.realservers > 0 || !could_relieve;
    world.ids().any(|id| world.node(id).answers(vip, world.now) && serves(id))
}

/// Whether both directors of a pair with ping hosts answer for a VIP, although each hears the other's claims.
pub(super) fn is_contested(world: &World, vip: VipId) -> bool {
    let is_healthy = world.segment.as_ref().is_some_and(|segment| segment.faults().next().is_none());
    let contests = |id| works(world, id) && world.node(id).answers(vip, world.now);
    is_healthy && world.ids().all(contests)
}

fn is_flawless(world: &World, id: NodeId) -> bool {
    let node = world.node(id);
    let status = &node.local_status;
    status.not_ready.is_none()
        && status.connectivity == REACH
        && status.coverage.is_empty()
        && status.verdicts.is_empty()
        && status.reachability == setup::reachable()
        && node.takeover == Takeover::Works
}

fn reaches_gateway(world: &World, id: NodeId) -> bool {
    world.segment_faults().all(|fault| match fault {
        SegmentFault::Sending(node, _)
        | SegmentFault::Receiving(node)
        | SegmentFault::SentBroadcasts(node) => node != id,
        SegmentFault::ReceivedBroadcasts(_) | SegmentFault::Gateway(_) => false,
        SegmentFault::LateAnswers(..) => true,
    })
}

/// Whether a running partner either serves or leaves the VIPs alone. With a lossy port, it keeps regaining and losing its leases. With
/// another file, it can hold the addresses under another name. And if its takeover hangs, it cannot prove that it lacks an address.
fn is_predictable(world: &World, id: NodeId) -> bool {
    let node = world.node(id);
    let mut faults = world.segment_faults();
    let is_lossy =
        faults.any(|fault| matches!(fault, SegmentFault::Sending(node, loss) if node == id && loss < 256));
    !is_lossy && node.takeover != Takeover::Hangs && node.settings.declaration == world.config.declaration
}
