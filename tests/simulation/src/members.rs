//! Operators who let nodes join and remove them, as `lvsd cluster` does. Each node gets the new file at its own time, and a removed node
//! keeps running with its former file until a new member needs its slot.

use std::time::Duration;

use failover::cib::{Cib, Document, Voters};
use failover::core::{Settings, View};
use failover::{MemberId, NodeId, Role};

use crate::faults;
use crate::node::Disk;
use crate::setup;
use crate::trace::trace;
use crate::world::{Occurrence, World};

/// The number of slots that members use.
pub(crate) const MACHINES: usize = 5;

/// The members in the file of a node.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) ids: Vec<MemberId>,
    pub(crate) nodes: Vec<(String, Role)>,
}

impl File {
    /// The file of a node. `None` if the node is no member.
    pub(crate) fn of(config: &Settings, node: NodeId) -> Option<Self> {
        config.member(node).map(|_| Self { ids: config.ids.clone(), nodes: config.declaration.nodes.clone() })
    }
}

/// Takes the next step of a join or a removal. Without `may_begin`, only completes a removal.
pub(crate) fn operate(world: &mut World, may_begin: bool) {
    let Some((at, document)) = latest(world) else { return };
    let Some(voters) = &document.cib().voters else {
        if may_begin && world.config.ids.is_empty() {
            let all = world.config.members().map(|id| (id, setup::name(id.slot().index()))).collect();
            world.edit(at, |cib| cib.voters = Some(Voters::new(all)));
        }
        return;
    };
    let retiring = world.config.members().find(|id| voters.retiring.contains(id));
    if let Some(id) = retiring.filter(|id| !voters.nodes.contains_key(id) && world.maintained.is_empty()) {
        if world.view(at).is_some_and(|view| view.vips.iter().all(|vip| vip.owner != Some(id.slot()))) {
            change_file(world, id, None);
        }
    } else if may_begin {
        let node = faults::any(world);
        match world.config.member(node) {
            None if world.config.count() < world.most_members && world.random.once_in(2) => {
                join(world, node, voters)
            }
            Some(id)
                if retiring.is_none()
                    && world.random.once_in(12)
                    && other_directors(world, node).next().is_some() =>
            {
                world.edit(at, |cib| cib.voters.iter_mut().for_each(|it| it.retiring.extend([id])));
            }
            _ => {}
        }
    }
}

fn latest(world: &World) -> Option<(NodeId, Document)> {
    world.config.nodes().filter_map(|id| Some((id, world.document(id)?))).max_by_key(|(_, it)| it.id())
}

fn other_directors(world: &World, node: NodeId) -> impl Iterator<Item = NodeId> {
    world.config.nodes().filter(move |other| *other != node && world.config.role(*other) == Role::Director)
}

fn join(world: &mut World, node: NodeId, voters: &Voters) {
    let highest = world
        .nodes
        .iter()
        .flat_map(|it| &it.file)
        .flat_map(|it| &it.ids)
        .copied()
        .fold(voters.highest, MemberId::max);
    let mut ids = (highest.get() + 1..u16::MAX).filter_map(MemberId::new);
    let id = ids.find(|id| id.slot() == node).expect("a free id");
    world.crash(node, true);
    world.node_mut(node).disk = Disk { latency: world.config.keepalive / 10, ..Disk::default() };
    world.checks.joins(node);
    let role = if world.random.once_in(4) { Role::Witness } else { Role::Director };
    change_file(world, id, Some(role));
    world.node_mut(node).file = File::of(&world.config, node);
    let delay = world.random.time(Duration::ZERO..world.config.deadtime);
    world.after(delay, Occurrence::Start(node));
}

/// Adds a member with a role, or removes it.
fn change_file(world: &mut World, id: MemberId, role: Option<Role>) {
    trace!(world, "member {id} in the slot of {} becomes {role:?}", id.slot());
    for node in world.ids() {
        world.node_mut(node).former_file = File::of(&world.config, node);
    }
    let others =
        world.config.members().zip(world.config.declaration.nodes.clone()).filter(|(it, _)| *it != id);
    let new = role.map(|role| (id, (setup::name(id.slot().index()), role)));
    (world.config.ids, world.config.declaration.nodes) = others.chain(new).unzip();
    for node in world.config.nodes() {
        let longest = if world.has_faults() { world.random.pick(&[1, 1, 8]) } else { 1 };
        let delay = world.random.time(Duration::ZERO..world.config.deadtime * longest);
        world.after(delay, Occurrence::Reload(node));
    }
}

/// The only voter, if there is only one.
pub(crate) fn sole_voter(cib: &Cib) -> Option<NodeId> {
    cib.voters.as_ref().filter(|it| it.nodes.len() == 1)?.nodes.keys().next().map(|id| id.slot())
}

/// Whether the voters certainly let a node own VIPs.
pub(crate) fn may_own(view: &View, id: NodeId) -> bool {
    sole_voter(view.document.cib()).is_none_or(|sole| sole == id) && is_current_director(view, id)
}

/// Whether a node is a director that stays a member, and has the document of the DC.
pub(crate) fn is_current_director(view: &View, id: NodeId) -> bool {
    let cib = view.document.cib();
    let (Some(voters), Some(node)) = (&cib.voters, view.node(id)) else { return cib.voters.is_none() };
    let own = view.leader.and_then(|dc| view.node(dc)?.document).map(|it| it.id);
    !voters.retiring.contains(&node.member)
        && cib.declaration.nodes.contains(&(node.name.clone(), Role::Director))
        && node.document.map(|it| it.id) == own
}

/// Checks that all removals are complete, and that as many nodes vote as is useful.
pub(crate) fn check_settled(world: &World, cib: &Cib) -> Result<(), String> {
    let Some(voters) = &cib.voters else { return Ok(()) };
    let (count, members) = (voters.nodes.len(), world.config.count());
    let is_settled = match world.config.members().find(|id| voters.retiring.contains(id)) {
        // The sole voter waits for a director that is ready.
        Some(id) => {
            let is_unfit = |node| faults::is_standby(world, node) || world.node(node).not_ready.is_some();
            sole_voter(cib) == Some(id.slot()) && other_directors(world, id.slot()).all(is_unfit)
        }
        None => (count..=count + count % 2).contains(&members) && voters.provisional.is_none(),
    };
    if is_settled { Ok(()) } else { Err(format!("the members {:?} have {voters:?}", world.config.ids)) }
}
