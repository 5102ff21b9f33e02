//! Faults of the segment of a pair, often together with a loss of its heartbeats.

use std::time::Duration;

use failover::{NodeId, NodeSet, claim_interval};

use super::{Fault, any, report_status};
use crate::checks::Violation;
use crate::network::{Effect, Impairment};
use crate::segment::SegmentFault;
use crate::world::{Occurrence, World};

const TOTAL: u64 = 256;

/// The shortest fault. A shorter loss of reception could hide the partner's claims between two answers.
pub(super) fn shortest(world: &World) -> Duration {
    round(world) * 5 / 2
}

fn round(world: &World) -> Duration {
    claim_interval(world.config.deadtime, world.config.keepalive)
}

/// Cuts the heartbeats in one direction or both, as a firewall does.
pub(super) fn cut_heartbeats(world: &mut World, id: u64) -> Fault {
    let all: NodeSet = world.ids().collect();
    let spared = world.random.once_in(3).then(|| any(world));
    let affected =
        world.ids().map(|from| if Some(from) == spared { NodeSet::default() } else { all }).collect();
    world
        .network
        .impair(id, Impairment { affected, link: None, effect: Effect::Loss(TOTAL), flap_period: None });
    Fault::Network("lost heartbeats", id)
}

pub(super) fn any_fault(world: &mut World, id: u64) -> Fault {
    let node = any(world);
    let loss = world.random.pick(&[TOTAL, TOTAL, 32, 128]);
    // With lost broadcasts, each further loss of a port could drop the unicast copies, and so isolate the ports.
    let faults: Vec<_> = world.segment_faults().collect();
    let has_lost_broadcasts = faults.iter().any(|fault| matches!(fault, SegmentFault::ReceivedBroadcasts(_)));
    let has_lossy_port =
        faults.iter().any(|fault| matches!(fault, SegmentFault::Sending(_, loss) if *loss < TOTAL));
    let (name, faults) = match world.random.below(13) {
        0..=2 => return cut_heartbeats(world, id),
        3 | 4 => {
            cut_links_of(world, id, node);
            ("lost VLAN", vec![SegmentFault::Sending(node, TOTAL), SegmentFault::Receiving(node)])
        }
        5 => {
            cut_links_of(world, id, node);
            let ports = world
                .ids()
                .flat_map(|node| [SegmentFault::Sending(node, TOTAL), SegmentFault::Receiving(node)]);
            ("restart of the switch", ports.collect())
        }
        6 if !has_lost_broadcasts => ("port sends nothing", vec![SegmentFault::Sending(node, loss)]),
        7 => ("port receives nothing", vec![SegmentFault::Receiving(node)]),
        8 => ("storm control", vec![SegmentFault::SentBroadcasts(node)]),
        9 if !has_lost_broadcasts && !has_lossy_port => {
            ("no flooding", vec![SegmentFault::ReceivedBroadcasts(node)])
        }
        11 => return pause_owner(world, id),
        10 => ("silent gateway", vec![SegmentFault::Gateway(loss)]),
        _ => {
            let lateness = world.random.time(Duration::ZERO..round(world) * 17 / 10);
            // Late answers are dangerous while they are still on the way to a director that can no longer send.
            if !has_lost_broadcasts && world.random.once_in(2) {
                cut_links_of(world, id, node);
                let delay = world.random.time(world.config.deadtime..world.config.deadtime * 3);
                world.after(delay, Occurrence::ExtendFault(id, SegmentFault::Sending(node, TOTAL)));
            }
            ("late gateway", vec![SegmentFault::LateAnswers(node, lateness)])
        }
    };
    if let Some(segment) = &mut world.segment {
        for fault in faults {
            segment.add(id, fault);
        }
    }
    Fault::Network(name, id)
}

/// Pauses the machine of an owner, which receives nothing meanwhile.
fn pause_owner(world: &mut World, id: u64) -> Fault {
    let node = super::shared::owner(world);
    world.stop(node);
    cut_links_of(world, id, node);
    if let Some(segment) = &mut world.segment {
        segment.add(id, SegmentFault::Receiving(node));
    }
    Fault::PausedMachine(node, id)
}

/// The partner can die in the same moment, so that its last claims are not heard. Random faults hit that moment too rarely.
pub(super) fn end_pause(world: &mut World, node: NodeId, id: u64) -> Result<(), Violation> {
    if !world.faults_ended && world.random.once_in(2) {
        let partner = world.partner(node);
        world.crash(partner, false);
        world.after(world.config.deadtime * 2, Occurrence::Start(partner));
    }
    super::end(world, &Fault::Network("paused machine", id))?;
    world.resume(node)
}

/// Divides the pair for good, and adds another fault. Returns the names of the faults.
pub(super) fn lasting(world: &mut World) -> [&'static str; 2] {
    let id = world.random.number();
    let division = cut_heartbeats(world, id).name();
    let node = any(world);
    let other = match world.random.below(4) {
        0 => {
            world.node_mut(node).local_status.connectivity.realservers = 0;
            report_status(world, node, Duration::ZERO);
            "no realservers"
        }
        1 => {
            world.crash(node, true);
            "dead partner"
        }
        _ => any_fault(world, id).name(),
    };
    [division, other]
}

fn cut_links_of(world: &mut World, id: u64, node: NodeId) {
    let all: NodeSet = world.ids().collect();
    let affected =
        world.ids().map(|from| if from == node { all } else { NodeSet::from_iter([node]) }).collect();
    world
        .network
        .impair(id, Impairment { affected, link: None, effect: Effect::Loss(TOTAL), flap_period: None });
}
