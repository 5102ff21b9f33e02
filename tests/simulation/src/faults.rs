//! Faults: how they begin and end.

pub(crate) mod disks;
mod network;
mod pair;
mod services;
pub(crate) mod shared;
pub(crate) mod voters;

use std::time::Duration;

use failover::cib::Resource;
use failover::core::Event;
use failover::{
    Assignment, Connectivity, Network, NodeId, NodeSet, NotReady, Reachability, Role, Score, VipFault, VipId,
};

use crate::checks::Violation;
use crate::maintenance;
use crate::members;
use crate::monitors;
use crate::node::Takeover;
use crate::scenario::{Kind, REACH};
use crate::segment::Segment;
use crate::setup;
use crate::world::{Occurrence, World};

/// A fault, with what its end must repair.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Kill(NodeId),
    Restart,
    PowerLoss(NodeId),
    LostDisk(NodeId),
    RestoredState(NodeId),
    OldFile(NodeId),
    NarrowCommit { node: NodeId, dc: NodeId },
    Stop(NodeId),
    PausedMachine(NodeId, u64),
    Network(&'static str, u64),
    SlowDisk(NodeId),
    TornWrite(NodeId),
    FailedWrite,
    NoCarrier(NodeId),
    BrokenInterface(NodeId),
    Connectivity(NodeId),
    Unreachable(NodeId),
    Unserved(NodeId),
    NotReady(NodeId),
    CommonConnectivity,
    CommonNetwork,
    Standby,
    MovedVip,
    ConcurrentWrites,
    OldRelease(NodeId),
    Leave(NodeId),
    Maintenance,
    NewConfig,
    UnchangedConfig,
    Isolation,
}

impl Fault {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kill",
            Self::Restart => "kill and restart",
            Self::PowerLoss(_) => "power loss",
            Self::LostDisk(_) => "lost disk",
            Self::RestoredState(_) => "restored state",
            Self::OldFile(_) => "old file",
            Self::NarrowCommit { .. } => "narrow commit",
            Self::Stop(_) => "stopped process",
            Self::PausedMachine(..) => "paused machine",
            Self::Network(name, _) => name,
            Self::SlowDisk(_) => "slow disk",
            Self::TornWrite(_) => "power loss while writing",
            Self::FailedWrite => "failed write",
            Self::NoCarrier(_) => "no carrier",
            Self::BrokenInterface(_) => "failed address",
            Self::Connectivity(_) => "connectivity of one",
            Self::Unreachable(_) => "network or assignment of one",
            Self::CommonNetwork => "network of all",
            Self::Unserved(_) => "lost service",
            Self::NotReady(_) => "not ready",
            Self::CommonConnectivity => "connectivity of all",
            Self::Standby => "standby",
            Self::MovedVip => "moved VIP",
            Self::ConcurrentWrites => "two writers",
            Self::OldRelease(_) => "earlier release",
            Self::Leave(_) => "leave",
            Self::Maintenance => "unmanaged VIP",
            Self::NewConfig => "new file",
            Self::UnchangedConfig => "unchanged file",
            Self::Isolation => "isolation",
        }
    }
}

/// Begins a fault and returns its duration.
pub(crate) fn begin(world: &mut World, kind: Kind, id: u64) -> (Fault, Duration) {
    world.checks.frozen = false;
    let lasts = world.random.time(Duration::ZERO..world.config.deadtime * 4);
    let fault = match kind {
        Kind::Pair if world.random.once_in(2) => {
            return (pair::any_fault(world, id), lasts * 2 + pair::shortest(world));
        }
        Kind::AllFaults | Kind::Members | Kind::Pair => any_fault(world, id),
        Kind::MembersWithoutFaults => {
            let node = any(world);
            move_vip(world, node)
        }
        Kind::OneFollower => network::fault_of_one_follower(world, id),
        Kind::Moves => move_or_network_fault(world, id),
        Kind::Election => network::election(world, id),
        Kind::NoFaults => return operator_action(world, id),
        Kind::LostHeartbeats => {
            world.checks.frozen = true;
            pair::cut_heartbeats(world, id)
        }
    };
    (fault, lasts)
}

fn move_or_network_fault(world: &mut World, id: u64) -> Fault {
    match world.random.below(8) {
        0 => network::any_fault(world, id),
        1 | 2 => network::delay_one(world, id),
        _ => {
            let to = NodeId::new(usize::try_from(id % 2).unwrap_or(0)).expect("a known node");
            let vip = world.config.declaration.vips.first().expect("a vip").name.clone();
            move_vip_to(world, vip, Some(to))
        }
    }
}

pub(crate) fn any(world: &mut World) -> NodeId {
    let at = world.random.below(world.nodes.len());
    NodeId::new(at).expect("a known node")
}

fn any_of(world: &mut World) -> NodeSet {
    NodeSet::from_bits(u16::try_from(world.random.number() & 0x1f).unwrap_or(0))
}

fn any_vip(world: &mut World) -> VipId {
    VipId::of(&any_vip_name(world))
}

fn any_vip_name(world: &mut World) -> String {
    let at = world.random.below(world.config.declaration.vips.len());
    world.config.declaration.vips.get(at).expect("a known VIP").name.clone()
}

fn any_fault(world: &mut World, id: u64) -> Fault {
    let node = any(world);
    world.ids().for_each(|node| monitors::change(world, node));
    world.ids().for_each(|node| disks::take_snapshot(world, node));
    match world.random.below(34) {
        0 | 1 => {
            world.crash(node, false);
            Fault::Kill(node)
        }
        2 => {
            world.crash(node, true);
            Fault::PowerLoss(node)
        }
        3 | 25 | 26 if world.kind.changes_members() => disks::mishap_of_member(world, node),
        3 if world.random.once_in(2) => disks::forget_unnoticed(world, node),
        4 | 5 => {
            world.stop(node);
            Fault::Stop(node)
        }
        6 => {
            world.node_mut(node).disk.latency = world.config.deadtime;
            Fault::SlowDisk(node)
        }
        7 => {
            world.node_mut(node).disk.next_write_fails = true;
            Fault::FailedWrite
        }
        16 | 17 => {
            let latency = world.config.deadtime / 4;
            let disk = &mut world.node_mut(node).disk;
            (disk.power_loss_on_write, disk.latency) = (true, latency);
            Fault::TornWrite(node)
        }
        8 => {
            let vip = any_vip(world);
            world.node_mut(node).local_status.faults.insert(vip, VipFault::LinkDown);
            report_status(world, node, Duration::ZERO);
            Fault::NoCarrier(node)
        }
        9 => {
            let takeover = world.random.pick(&[Takeover::Fails, Takeover::Partial, Takeover::Hangs]);
            set_takeover(world, node, takeover);
            Fault::BrokenInterface(node)
        }
        10 => {
            let reach = Connectivity {
                pings: world.random.pick(&[0, 1]),
                realservers: world.random.pick(&[0, 1, 2]),
            };
            if reach == (Connectivity { pings: 1, realservers: 2 }) {
                return make_unreachable(world, node, id);
            }
            world.node_mut(node).local_status.connectivity = reach;
            report_status(world, node, Duration::ZERO);
            Fault::Connectivity(node)
        }
        32 | 33 => {
            let unserved = world.random.pick(&[1, 2, 3]);
            services::set_unserved(world, node, unserved);
            Fault::Unserved(node)
        }
        21 | 22 => {
            world.node_mut(node).local_status.not_ready = Some(NotReady::Ipvs);
            report_status(world, node, Duration::ZERO);
            Fault::NotReady(node)
        }
        11 => common_connectivity(world),
        12 => toggle_standby(world, node),
        13 => move_vip(world, node),
        14 => leave(world, node),
        15 => new_config(world),
        18 | 19 => concurrent_writes(world),
        23 | 24 => {
            let vip = any_vip_name(world);
            maintenance::begin(world, vip);
            Fault::Maintenance
        }
        20 => {
            world.node_mut(node).earlier = true;
            Fault::OldRelease(node)
        }
        _ => network::any_fault(world, id),
    }
}

fn set_takeover(world: &mut World, node: NodeId, takeover: Takeover) {
    let incomplete = if takeover == Takeover::Partial { world.vips() } else { Vec::new() };
    world.node_mut(node).takeover = takeover;
    world.node_mut(node).local_status.incomplete = incomplete.into_iter().collect();
    world.checks.has_failed_takeover |= takeover != Takeover::Works;
    report_status(world, node, Duration::ZERO);
}

/// Whether a VIP depends on the node after the DC, which has the faults of [`Kind::OneFollower`].
pub(crate) fn needs_follower(world: &World, leader: NodeId) -> bool {
    let follower = network::follower(world, leader);
    let has_other = |vip| world.ids().any(|id| id != follower && can_own(world, id, vip));
    world.vips().into_iter().any(|vip| can_own(world, follower, vip) && !has_other(vip))
}

fn operator_action(world: &mut World, id: u64) -> (Fault, Duration) {
    let lasts = world.config.dampen * 2 + world.config.deadtime * 2;
    let node = any(world);
    let others_serve = world
        .ids()
        .all(|id| id == node || world.node(id).runs() && !is_standby(world, id) && !is_leaving(world, id));
    let fault = match world.random.below(7) {
        0 if id % 3 == 2 => common_network(world),
        0 => common_connectivity(world),
        4 => unchanged_config(world),
        1 if others_serve => toggle_standby(world, node),
        2 if others_serve && world.nodes.len() > 2 => leave(world, node),
        5 | 6 if others_serve && world.node(node).runs() && world.nodes.len() > 2 => restart(world, node),
        _ => move_vip(world, node),
    };
    world.checks.frozen = matches!(
        fault,
        Fault::CommonConnectivity | Fault::CommonNetwork | Fault::UnchangedConfig | Fault::Restart
    );
    (fault, lasts)
}

/// Restarts a killed process before its leases end.
fn restart(world: &mut World, node: NodeId) -> Fault {
    world.crash(node, false);
    let delay = world.random.time(Duration::ZERO..world.config.deadtime / 8);
    world.after(delay, Occurrence::Start(node));
    Fault::Restart
}

fn common_connectivity(world: &mut World) -> Fault {
    let reach = world.random.pick(&[
        Connectivity { pings: 0, ..REACH },
        Connectivity { realservers: 0, ..REACH },
        Connectivity { pings: 0, realservers: 0 },
    ]);
    set_connectivity(world, reach);
    Fault::CommonConnectivity
}

/// Gives all nodes the same connectivity, each at its own time.
fn set_connectivity(world: &mut World, reach: Connectivity) {
    let window = world.config.dampen * 3 / 4;
    for id in world.ids() {
        let delay = world.random.time(Duration::ZERO..window);
        world.node_mut(id).local_status.connectivity = reach;
        report_status(world, id, delay);
    }
}

/// Takes the network or the provider's assignment from a node, whose heartbeats still pass.
fn make_unreachable(world: &mut World, node: NodeId, id: u64) -> Fault {
    let (network, assignment) = match id % 3 {
        0 => (Network::Lost, Assignment::Holds),
        1 => (Network::Silent, Assignment::Holds),
        _ => (Network::Reached, Assignment::Failed),
    };
    world.checks.has_unreachable_node = true;
    world.node_mut(node).local_status.reachability.usual =
        Reachability { network, assignment, ..Reachability::default() };
    report_status(world, node, Duration::ZERO);
    Fault::Unreachable(node)
}

fn common_network(world: &mut World) -> Fault {
    set_network(world, Network::Lost);
    Fault::CommonNetwork
}

/// Gives all nodes the same state of the network, each at its own time.
fn set_network(world: &mut World, network: Network) {
    let window = world.config.dampen * 3 / 4;
    for id in world.ids() {
        let delay = world.random.time(Duration::ZERO..window);
        world.node_mut(id).local_status.reachability.usual.network = network;
        report_status(world, id, delay);
    }
}

fn toggle_standby(world: &mut World, node: NodeId) -> Fault {
    let from = any(world);
    toggle_standby_at(world, from, node);
    Fault::Standby
}

fn toggle_standby_at(world: &mut World, from: NodeId, node: NodeId) {
    let name = setup::name(node.index());
    world.edit(from, |cib| {
        if !cib.standby.remove(&name) {
            cib.standby.insert(name);
        }
    });
}

fn move_vip(world: &mut World, node: NodeId) -> Fault {
    let vip = any_vip_name(world);
    let to = (!world.random.once_in(3)).then_some(node);
    move_vip_to(world, vip, to)
}

fn move_vip_to(world: &mut World, vip: String, to: Option<NodeId>) -> Fault {
    let (from, pin) = (any(world), to.map(|node| setup::name(node.index())));
    world.edit(from, |cib| {
        cib.moves.remove(&vip);
        cib.moves.extend(pin.map(|pin| (vip, pin)));
    });
    Fault::MovedVip
}

/// All nodes change the document at the same time.
fn concurrent_writes(world: &mut World) -> Fault {
    for from in world.ids() {
        let node = any(world);
        toggle_standby_at(world, from, node);
    }
    Fault::ConcurrentWrites
}

fn leave(world: &mut World, node: NodeId) -> Fault {
    if let Some(process) = &mut world.node_mut(node).process {
        process.leaving = true;
    }
    let shutdown = monitors::shutdown(world);
    deliver(world, node, Duration::ZERO, Event::Leave(shutdown));
    Fault::Leave(node)
}

/// Changes the configuration. Nodes reload it one after the other.
fn new_config(world: &mut World) -> Fault {
    world.config.declaration.vips = setup::vips(&mut world.random, world.nodes.len(), true);
    monitors::declare(world);
    // A director of a divided pair cannot learn of a longer lease from a partner that it does not hear.
    if world.random.once_in(2) && world.segment.is_none() {
        world.config.deadtime = world.config.warntime * 2 * world.random.pick(&[3, 4, 5]) / 4;
        let longest = world.config.deadtime;
        world.checks.lengthen(longest);
    }
    reload_all(world);
    Fault::NewConfig
}

/// Changes the configuration without any effect on VIPs.
fn unchanged_config(world: &mut World) -> Fault {
    reload_all(world);
    Fault::UnchangedConfig
}

fn reload_all(world: &mut World) {
    let file = world.random.number();
    for id in world.ids() {
        let delay = world.random.time(Duration::ZERO..world.config.deadtime);
        world.node_mut(id).local_status.config_digest = file;
        world.after(delay, Occurrence::Reload(id));
        report_status(world, id, delay);
    }
}

fn deliver(world: &mut World, node: NodeId, delay: Duration, event: Event) {
    let incarnation = world.node(node).incarnation;
    world.after(delay, Occurrence::Deliver { node, incarnation, event: Box::new(event) });
}

fn report_status(world: &mut World, node: NodeId, delay: Duration) {
    world.after(delay, Occurrence::ReportStatus(node));
}

fn is_leaving(world: &World, node: NodeId) -> bool {
    world.node(node).process.as_ref().is_some_and(|process| process.leaving)
}

/// Ends a fault.
pub(crate) fn end(world: &mut World, fault: &Fault) -> Result<(), Violation> {
    match *fault {
        Fault::Kill(node) | Fault::PowerLoss(node) | Fault::LostDisk(node) | Fault::RestoredState(node) => {
            world.after(Duration::ZERO, Occurrence::Start(node));
        }
        Fault::OldFile(node) => {
            world.after(Duration::ZERO, Occurrence::Start(node));
            world.after(world.config.deadtime * 4, Occurrence::Reload(node));
        }
        Fault::NarrowCommit { node, dc } => disks::end_narrow_commit(world, node, dc),
        Fault::Leave(node) => {
            if is_leaving(world, node) {
                world.crash(node, false);
            }
            world.after(Duration::ZERO, Occurrence::Start(node));
        }
        Fault::Stop(node) => world.resume(node)?,
        Fault::PausedMachine(node, id) => pair::end_pause(world, node, id)?,
        Fault::Network(_, id) => {
            world.network.remove(id);
            world.segment.iter_mut().for_each(|segment| segment.remove(id));
        }
        Fault::TornWrite(node) => {
            world.node_mut(node).disk.power_loss_on_write = false;
            world.node_mut(node).disk.latency = world.config.keepalive / 10;
            world.after(Duration::ZERO, Occurrence::Start(node));
        }
        Fault::SlowDisk(node) => world.node_mut(node).disk.latency = world.config.keepalive / 10,
        Fault::NoCarrier(node) => {
            world.node_mut(node).local_status.faults.clear();
            report_status(world, node, Duration::ZERO);
        }
        Fault::OldRelease(node) => world.node_mut(node).earlier = false,
        Fault::BrokenInterface(node) => set_takeover(world, node, Takeover::Works),
        Fault::Connectivity(node) => {
            world.node_mut(node).local_status.connectivity = REACH;
            report_status(world, node, Duration::ZERO);
        }
        // `end_all` chooses the services that the node lacks for good.
        Fault::Unserved(node) if !world.faults_ended => services::set_unserved(world, node, 0),
        Fault::NotReady(node) => {
            world.node_mut(node).local_status.not_ready = world.node(node).not_ready;
            report_status(world, node, Duration::ZERO);
        }
        Fault::CommonConnectivity => set_connectivity(world, REACH),
        Fault::CommonNetwork => set_network(world, Network::Reached),
        // After the last fault, the node stays unreachable, and all VIPs must get an owner anyway.
        Fault::Unreachable(node) if !world.faults_ended => {
            world.node_mut(node).local_status.reachability = setup::reachable();
            report_status(world, node, Duration::ZERO);
        }
        Fault::Unserved(_)
        | Fault::Unreachable(_)
        | Fault::FailedWrite
        | Fault::Restart
        | Fault::Maintenance
        | Fault::Standby
        | Fault::MovedVip
        | Fault::ConcurrentWrites
        | Fault::NewConfig
        | Fault::UnchangedConfig
        | Fault::Isolation => {}
    }
    Ok(())
}

/// Ends all faults. Operator commands remain in effect, and some nodes stay not ready or lack services. All VIPs must get an owner
/// anyway.
pub(crate) fn end_all(world: &mut World) -> Result<(), Violation> {
    world.faults_ended = true;
    world.checks.frozen = false;
    world.checks.gap_limit = None;
    world.network.clear();
    world.segment.iter_mut().for_each(Segment::clear);
    world.network.delay = (Duration::from_micros(50), world.config.keepalive / 8);
    world.attacker.attack_one_in = None;
    if world.nodes.iter().all(|node| node.local_status.reachability.usual.network == Network::Lost) {
        end(world, &Fault::CommonNetwork)?;
    }
    for node in world.ids() {
        world.node_mut(node).disk.hangs = false;
        world.node_mut(node).local_status.is_sync_hung = false;
        monitors::restore(world, node);
        if let Some(digest) = world.withheld_file {
            world.node_mut(node).local_status.config_digest = digest;
        }
        end(world, &Fault::Stop(node))?;
        end(world, &Fault::Leave(node))?;
        end(world, &Fault::TornWrite(node))?;
        end(world, &Fault::BrokenInterface(node))?;
        end(world, &Fault::OldRelease(node))?;
        world.after(Duration::ZERO, Occurrence::Reload(node));
        monitors::change(world, node);
        end(world, &Fault::NoCarrier(node))?;
        end(world, &Fault::Connectivity(node))?;
        world.node_mut(node).not_ready = world.random.once_in(4).then_some(NotReady::Ipvs);
        end(world, &Fault::NotReady(node))?;
        let unserved = world.random.pick(&[0, 0, 0, 1, 2, 3]);
        if !world.checks.frozen {
            services::set_unserved(world, node, unserved);
        }
    }
    Ok(())
}

/// Whether a node is in standby, according to its own document or that of another node.
pub(crate) fn is_standby(world: &World, id: NodeId) -> bool {
    let document = world.document(id).or_else(|| world.ids().find_map(|id| world.document(id)));
    document.is_some_and(|document| document.cib().standby.contains(&setup::name(id.index())))
}

/// Whether a node can certainly own a VIP.
pub(crate) fn can_own(world: &World, id: NodeId, vip: VipId) -> bool {
    let verdicts = &world.node(id).local_status.verdicts;
    let is_fit = declared(world, vip).is_none_or(|vip| monitors::are_met(vip, verdicts));
    let may_own =
        !world.kind.changes_members() || world.view(id).is_some_and(|view| members::may_own(&view, id));
    is_allowed(world, id, vip) && may_own && is_fit
}

/// Whether the operators let a node own a VIP.
pub(crate) fn is_allowed(world: &World, id: NodeId, vip: VipId) -> bool {
    let name = setup::name(id.index());
    let preference = declared(world, vip).and_then(|vip| vip.prefer.get(&name)).copied().unwrap_or_default();
    world.config.role(id) == Role::Director && !is_standby(world, id) && preference > Score::NEG_INFINITY
}

pub(crate) fn declared(world: &World, vip: VipId) -> Option<&Resource> {
    world.config.declaration.vips.iter().find(|known| VipId::of(&known.name) == vip)
}
