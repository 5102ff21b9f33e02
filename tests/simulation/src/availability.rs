//! Checks I23 while faults last: if a majority can communicate and a director could serve a VIP, that VIP is served within a bounded time.
//!
//! The majority counts the voters that have their state and a disk that answers. Its nodes and the director hear each other without
//! losses. All other nodes and links can have any fault. `pair` adds the demands on two directors with a tie-break.

mod pair;

use std::collections::BTreeMap;
use std::time::Duration;

use failover::cib::Document;
use failover::{LinkId, NoQuorumPolicy, NodeId, NodeSet, NotReady, VipId};

use crate::checks::{Violation, ensure};
use crate::network::Path;
use crate::node::{Node, Takeover};
use crate::world::World;
use crate::{faults, members, monitors, setup};

#[derive(Clone, Debug)]
pub(crate) struct Availability {
    /// The faults of the earlier period last too.
    pub(crate) keeps_faults: bool,
    /// The time of the last restart or repair.
    last_change: Duration,
    /// When each VIP was first and last found unserved although it could be served. A moment of service does not end an outage.
    outages: BTreeMap<VipId, (Duration, Duration)>,
    /// When there last was such a VIP.
    last_outage: Duration,
}

impl Availability {
    pub(crate) fn new(world: &mut World, last_change: Duration) -> Self {
        let keeps_faults = world.random.once_in(2);
        // Otherwise, the earlier faults end by then.
        let faults_end = if keeps_faults { world.now } else { world.now + world.config.deadtime * 4 };
        let last_change = last_change.max(faults_end);
        Self { keeps_faults, last_change, outages: BTreeMap::new(), last_outage: world.now }
    }

    /// Returns whether the period can end: no VIP has been missing for a while, or the outages have been short for long enough.
    pub(crate) fn check(&mut self, world: &World) -> Result<bool, Violation> {
        let limit = limit(world);
        let majorities = majorities(world);
        let mut outages = BTreeMap::new();
        let vips = if is_demanded(world) { world.vips() } else { Vec::new() };
        for vip in vips {
            let connected = majorities.iter().flat_map(|nodes| nodes.iter());
            let lone = pair::lone_directors(world, vip);
            let mut directors: NodeSet =
                connected.chain(lone.iter()).filter(|id| could_serve(world, *id, vip)).collect();
            let is_contested = pair::is_contested(world, vip);
            if is_contested {
                directors = world.ids().collect();
            }
            let Some(director) = directors.iter().next() else { continue };
            let known = self.outages.get(&vip).copied();
            let is_served = if lone.contains(director) { pair::is_served } else { is_served };
            if (is_served(world, vip, director) && !is_contested) || follows_deaf_dc(world, director) {
                let recent = known.filter(|(_, last)| world.now < *last + world.config.deadtime * 2);
                // An owner with gaps is better than a director whose kernel lacks the services.
                let has_relief = directors.iter().any(|id| world.node(id).local_status.not_ready.is_none());
                outages.extend(recent.filter(|_| has_relief).map(|outage| (vip, outage)));
                continue;
            }
            let since = known.map_or(world.now, |(first, _)| first);
            ensure!(
                world.now < since + limit,
                "I23",
                "{vip:?} is not served since {since:?}, although {director} could serve it"
            );
            outages.insert(vip, (since, world.now));
            self.last_outage = world.now;
        }
        self.outages = outages;

        let is_stable = self.last_outage.max(self.last_change) + world.config.deadtime * 2 <= world.now;
        Ok(is_stable || (self.outages.is_empty() && self.last_change + limit <= world.now))
    }
}

/// The time in which an owner must confirm an address, as `failover/src/core/confirmations.rs` defines it.
pub(crate) fn takeover_limit(world: &World) -> Duration {
    world.config.deadtime.max(Duration::from_secs(1))
}

/// The longest outage. It covers the waits after a start, some rounds of an election, and the turns of directors that fail.
fn limit(world: &World) -> Duration {
    let config = &world.config;
    let slowest_disk = world.nodes.iter().map(|node| node.disk.latency).max().unwrap_or_default();
    let election = config.deadtime * 12 + slowest_disk * 12;

    let takeover_time =
        |node: &Node| if let Takeover::Slow(time) = node.takeover { time } else { Duration::ZERO };
    let slowest_takeover = world.nodes.iter().map(takeover_time).max().unwrap_or_default();
    let turns = if world.checks.has_failed_takeover {
        takeover_limit(world) * 20 + slowest_takeover * 4 * u32::try_from(config.count()).unwrap_or(1)
    } else {
        Duration::ZERO
    };
    config.initdead * 3 + election + turns
}

/// Whether an address of the VIP answers. A hanging owner does not count while `director` is ready to relieve it.
fn is_served(world: &World, vip: VipId, director: NodeId) -> bool {
    let is_ready =
        world.node(director).local_status.not_ready.is_none() && !world.checks.has_unreachable_node;
    let may_relieve = |owner: NodeId| {
        let [here, there] = [owner, director].map(|id| &world.node(id).local_status);
        is_ready
            && world.node(director).takeover == Takeover::Works
            && is_connected(world, owner, director)
            && here.connectivity == there.connectivity
            && here.verdicts.is_empty()
            && there.coverage.is_empty()
    };
    world.ids().filter(|id| world.node(*id).answers(vip, world.now)).any(|owner| {
        let hangs = world.node(owner).local_status.not_ready == Some(NotReady::Hung);
        !hangs || !may_relieve(owner)
    })
}

/// Whether a director follows a DC that does not hear it, which lasts only with the policy `ignore`. A second DC would cause two owners.
fn follows_deaf_dc(world: &World, director: NodeId) -> bool {
    let ignores_quorum = world.config.declaration.policy == NoQuorumPolicy::Ignore;
    let dc = || world.view(director)?.leader;
    ignores_quorum && dc().is_some_and(|dc| !is_connected(world, dc, director))
}

/// The documents that the members have accepted or committed. Any of them can decide.
fn documents(world: &World) -> impl Iterator<Item = &Document> {
    let stored = world.config.nodes().map(|id| &world.node(id).disk.documents);
    stored.flat_map(|documents| documents.accepted.iter().chain(&documents.committed))
}

/// Whether operators leave the VIPs to the cluster. A new VIP also needs a change of the document, which waits for the disk of the DC.
fn is_demanded(world: &World) -> bool {
    let is_reserved = documents(world).any(|document| !document.cib().reservations.is_empty());
    let can_change = world.nodes.iter().all(|node| !node.disk.hangs && !node.earlier);
    let is_declared = |document: &Document| document.cib().declaration.vips == world.config.declaration.vips;
    let is_known = documents(world).next().is_some() && documents(world).all(is_declared);
    !is_reserved && (is_known || (can_change && has_one_declaring_dc(world)))
}

/// Whether one DC can declare new VIPs. Across broken links, a DC may not hear which file most nodes have, and with the policy `ignore`,
/// a minority elects a rival.
fn has_one_declaring_dc(world: &World) -> bool {
    let needs_all_links =
        world.withheld_file.is_some() || world.config.declaration.policy == NoQuorumPolicy::Ignore;
    let nodes = || world.config.nodes();
    !needs_all_links || nodes().all(|one| nodes().all(|other| is_connected(world, one, other)))
}

fn could_serve(world: &World, id: NodeId, vip: VipId) -> bool {
    let node = world.node(id);
    let name = setup::name(id.index());
    let is_standby = documents(world).any(|document| document.cib().standby.contains(&name));
    // A director without a vote serves only if the sole voter cannot.
    let has_carrier = |voter: NodeId| !world.node(voter).local_status.faults.contains_key(&vip);
    let must_yield = |document: &Document| {
        members::sole_voter(document.cib()).is_some_and(|voter| voter != id && has_carrier(voter))
    };
    let is_member = !world.kind.changes_members()
        || world.view(id).is_some_and(|view| members::is_current_director(&view, id));
    let is_fit = faults::declared(world, vip).is_none_or(|vip| {
        let lacks_monitor = node.lacks_monitor() && vip.with.is_none();
        lacks_monitor || monitors::are_met(vip, &node.local_status.verdicts)
    });
    faults::is_allowed(world, id, vip)
        && is_member
        && is_fit
        && !is_standby
        && !documents(world).any(must_yield)
        && !node.local_status.faults.contains_key(&vip)
        && !matches!(node.takeover, Takeover::Fails | Takeover::Hangs)
}

/// The sets of working nodes that hear each other, and include a majority of the voters of each document.
fn majorities(world: &World) -> Vec<NodeSet> {
    let working: NodeSet = world.config.nodes().filter(|id| works(world, *id)).collect();
    let subsets = (1..=working.bits()).filter(|bits| bits & !working.bits() == 0).map(NodeSet::from_bits);
    let is_clique =
        |nodes: &NodeSet| nodes.iter().all(|one| nodes.iter().all(|other| is_connected(world, one, other)));
    subsets.filter(|nodes| is_majority(world, *nodes)).filter(is_clique).collect()
}

fn is_majority(world: &World, nodes: NodeSet) -> bool {
    let among_all = nodes.len() * 2 > world.config.count();
    let among_voters = |document: &Document| {
        let Some(voters) = &document.cib().voters else { return among_all };
        let is_counted = |id: &&_| nodes.iter().any(|node| world.config.member(node) == Some(**id));
        voters.nodes.keys().filter(is_counted).count() * 2 > voters.nodes.len()
    };
    if documents(world).next().is_some() { documents(world).all(among_voters) } else { among_all }
}

/// Whether a member runs with the present file or lacks only its monitor, has its state, and can write to its disk.
fn works(world: &World, id: NodeId) -> bool {
    let node = world.node(id);
    let has_declaration = if node.lacks_monitor() {
        node.settings.declaration == monitors::without_monitors(&world.config.declaration)
    } else {
        node.settings.declaration == world.config.declaration
    };
    let has_file = has_declaration && node.settings.ids == world.config.ids;
    let has_state = world.config.ids.len() <= 1 || node.disk.has_state();
    let stays = node.process.as_ref().is_some_and(|process| !process.leaving);
    node.runs()
        && stays
        && has_file
        && has_state
        && !node.earlier
        // A node whose takeover hangs cannot prove that it lacks an address, and so must not grant the lease to another node.
        && node.takeover != Takeover::Hangs
        && !node.disk.hangs
        && !node.disk.power_loss_on_write
}

fn is_connected(world: &World, one: NodeId, other: NodeId) -> bool {
    let links = || (0..world.config.links).filter_map(|link| u8::try_from(link).ok()).map(LinkId);
    let reaches = |from, to| links().any(|link| !world.network.is_impaired(Path { from, to, link }));
    one == other || (reaches(one, other) && reaches(other, one))
}
