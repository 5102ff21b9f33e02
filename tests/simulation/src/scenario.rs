//! Scenarios: a period with faults, a period in which faults last, a period without faults, and the expected final state.

use std::time::Duration;

use failover::cib::Document;
use failover::{Connectivity, NodeId, NodeState, NotReady, Term, VipId};

use crate::availability::{Availability, takeover_limit};
use crate::checks::{Violation, ensure, is_ready};
use crate::faults::{self, Fault};
use crate::maintenance;
use crate::members;
use crate::monitors;
use crate::network::Impairment;
use crate::world::{ADD_LIMIT, Occurrence, World};

/// The connectivity of a node without faults.
pub(crate) const REACH: Connectivity = Connectivity { pings: 2, realservers: 2 };

/// The kinds of scenarios. Each checks additional invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// All faults.
    AllFaults,
    /// Faults of one node that is not the DC (I16).
    OneFollower,
    /// Operators move VIPs back and forth on a bad network.
    Moves,
    /// One node after the other is isolated, and votes are lost before they are on disk.
    Election,
    /// No faults: operators move VIPs, and all nodes lose the same connectivity (I11, I13).
    NoFaults,
    /// Nodes join and are removed during all faults.
    Members,
    /// Nodes join and are removed, and operators move VIPs. No lease expires (I22).
    MembersWithoutFaults,
    /// All faults of two directors with a tie-break, and of their segment.
    Pair,
    /// Such a pair loses only its heartbeats, which moves no VIP (I13).
    LostHeartbeats,
}

impl Kind {
    /// Whether the scenario checks availability (I23). The others promise that nothing happens to the DC or to the leases.
    const fn has_lasting_faults(self) -> bool {
        matches!(self, Self::AllFaults | Self::Moves | Self::Election | Self::Members | Self::Pair)
    }

    pub(crate) const fn changes_members(self) -> bool {
        matches!(self, Self::Members | Self::MembersWithoutFaults)
    }
}

/// A step of a scenario.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Checks the state of the cluster.
    Check,
    /// Begins a fault.
    BeginFault,
    /// Impairs the network, unless all faults have ended.
    Impair(u64, Impairment),
    /// Ends a fault.
    EndFault(Fault),
    /// Ends a fault while the others last.
    Repair(Fault),
}

/// The progress of a scenario.
#[derive(Clone, Debug)]
enum Phase {
    /// Faults occur until then.
    Faults(Duration),
    /// No further fault begins at random, and VIPs must be served while the others last.
    Lasting(Availability),
    /// The cluster must agree on its state before then.
    Settling(Duration),
    /// The cluster agrees. VIPs may still move until then.
    Resting(Duration),
    /// Nothing may change until then.
    Unchanged(Duration, Settled, u64),
    Finished,
}

/// The state on which all nodes agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settled {
    pub(crate) leader: NodeId,
    term: Term,
    owners: Vec<Option<NodeId>>,
    document: Document,
}

#[derive(Debug)]
pub(crate) struct Scenario {
    kind: Kind,
    phase: Phase,
    /// Whether the cluster has already settled once.
    formed: bool,
    fault_period: Duration,
    faults_ended_at: Duration,
    /// The names of all faults until now.
    pub(crate) faults: Vec<&'static str>,
    /// The messages per keepalive interval that a node sends to each other one while nothing changes.
    pub(crate) message_rate: f64,
    next: u64,
}

impl Scenario {
    pub(crate) fn new(kind: Kind, fault_period: Duration) -> Self {
        let settles_first = matches!(kind, Kind::OneFollower | Kind::NoFaults | Kind::LostHeartbeats);
        Self {
            kind,
            phase: if settles_first { Phase::Settling(Duration::ZERO) } else { Phase::Faults(fault_period) },
            formed: !settles_first,
            fault_period,
            faults_ended_at: Duration::ZERO,
            faults: Vec::new(),
            message_rate: 0.0,
            next: 0,
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Finished)
    }

    pub(crate) fn begin(&mut self, world: &mut World) {
        if matches!(self.phase, Phase::Settling(_)) {
            self.phase = Phase::Settling(settle_limit(world));
        }
        for id in world.ids() {
            let delay = world.random.time(Duration::ZERO..world.config.deadtime);
            world.after(delay, Occurrence::Start(id));
        }
        if self.formed {
            step(world, Duration::ZERO, Step::BeginFault);
        }
        step(world, world.config.keepalive, Step::Check);
    }

    pub(crate) fn advance(&mut self, world: &mut World, what: Step) -> Result<(), Violation> {
        match what {
            Step::Check => {
                world.copy_connections();
                faults::disks::resume_checks(world);
                if self.kind.changes_members() {
                    members::operate(world, matches!(self.phase, Phase::Faults(_)));
                }
                self.check(world)?;
                step(world, world.config.keepalive, Step::Check);
                world.ids().try_for_each(|id| world.checks.holds(&world.nodes, world.now, id))
            }
            Step::BeginFault if !matches!(self.phase, Phase::Faults(_)) => Ok(()),
            Step::BeginFault => {
                self.next += 1;
                let (fault, lasts) = faults::begin(world, self.kind, self.next);
                self.faults.push(fault.name());
                step(world, lasts, Step::EndFault(fault));
                let pause = match self.kind {
                    Kind::Pair => world.random.time(Duration::ZERO..world.config.deadtime),
                    Kind::LostHeartbeats => world.random.time(Duration::ZERO..world.config.deadtime * 5),
                    Kind::AllFaults | Kind::OneFollower => {
                        world.random.time(Duration::ZERO..world.config.deadtime * 2)
                    }
                    Kind::Members | Kind::MembersWithoutFaults => {
                        world.random.time(Duration::ZERO..world.config.deadtime * 3)
                    }
                    Kind::Moves => world.random.time(Duration::ZERO..world.config.deadtime / 2),
                    Kind::Election if self.next.is_multiple_of(2) => {
                        world.random.time(world.config.deadtime * 2..world.config.deadtime * 4)
                    }
                    Kind::Election => Duration::ZERO,
                    Kind::NoFaults => lasts + world.config.dampen * 2 + world.config.deadtime,
                };
                step(world, pause, Step::BeginFault);
                Ok(())
            }
            Step::Impair(id, impairment) => {
                if !world.faults_ended {
                    world.network.impair(id, impairment);
                }
                Ok(())
            }
            Step::EndFault(fault) if matches!(&self.phase, Phase::Lasting(it) if it.keeps_faults) => {
                step(world, world.config.deadtime, Step::EndFault(fault));
                Ok(())
            }
            Step::EndFault(fault) | Step::Repair(fault) => faults::end(world, &fault),
        }
    }

    fn check(&mut self, world: &mut World) -> Result<(), Violation> {
        match self.phase.clone() {
            Phase::Faults(until) if until <= world.now && self.kind.has_lasting_faults() => {
                let (names, last_change) = faults::shared::begin(world);
                self.faults.extend(names);
                self.phase = Phase::Lasting(Availability::new(world, last_change));
            }
            Phase::Faults(until) if until <= world.now => self.end_faults(world)?,
            Phase::Lasting(mut availability) => {
                let is_proven = availability.check(world)?;
                self.phase = Phase::Lasting(availability);
                if is_proven {
                    self.end_faults(world)?;
                }
            }
            Phase::Settling(until) => match settled(world) {
                // The last proposal of an operator may still begin a removal.
                Ok(_)
                    if self.kind.changes_members()
                        && world.now < self.faults_ended_at + world.config.deadtime * 3 => {}
                Ok(_) => {
                    let rest = world.config.dampen * 2 + world.config.deadtime * 2;
                    self.phase = Phase::Resting(world.now + rest);
                }
                Err(why) => {
                    maintenance::repeat_end(world);
                    ensure!(world.now < until + longest_pause(world), "I12", "{why}");
                }
            },
            Phase::Resting(until) if until <= world.now => {
                let rest = world.config.deadtime * 2;
                let still = world.now + rest;
                if let Some(trusted) = next_trusted(world).filter(|trusted| *trusted < still + rest) {
                    self.phase = Phase::Resting(trusted + rest);
                    return Ok(());
                }
                match settled(world) {
                    Ok(settled) => self.phase = Phase::Unchanged(still, settled, world.checks.sent),
                    Err(why) => ensure!(false, "I12", "no longer settled: {why}"),
                }
            }
            // A node that is trusted again just before the last check of the rest can still be getting its VIPs then.
            Phase::Resting(until) if until <= world.now + world.config.deadtime => {
                if let Some(trusted) = next_trusted(world).filter(|it| *it <= until + world.config.keepalive)
                {
                    self.phase = Phase::Resting(trusted + world.config.deadtime * 2);
                }
            }
            Phase::Unchanged(until, before, sent) => {
                let now = settled(world);
                ensure!(now.as_ref() == Ok(&before), "I12", "{before:?} became {now:?} without a reason");
                if until <= world.now {
                    if !world.checks.has_unreachable_node {
                        check_services(world, &before)?;
                    }
                    self.finish_phase(world, &before, sent)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn end_faults(&mut self, world: &mut World) -> Result<(), Violation> {
        faults::end_all(world)?;
        self.faults_ended_at = world.now;
        self.phase = Phase::Settling(world.now + settle_limit(world));
        Ok(())
    }

    /// Ends a phase in which nothing changed.
    fn finish_phase(&mut self, world: &mut World, settled: &Settled, sent: u64) -> Result<(), Violation> {
        ensure!(!world.checks.is_suspended, "I12", "the checks have not resumed after a lost disk");
        let pairs = number(world.nodes.len() * (world.nodes.len() - 1));
        let keepalives = (world.config.deadtime * 2).div_duration_f64(world.config.keepalive);
        self.message_rate = number(world.checks.sent - sent) / pairs / keepalives;
        ensure!(
            self.message_rate < 3.0,
            "pace",
            "{} messages in a keepalive from each to each",
            self.message_rate
        );
        if self.formed {
            self.phase = Phase::Finished;
            return Ok(());
        }
        self.formed = true;
        self.phase = Phase::Faults(world.now + self.fault_period);
        match self.kind {
            // The DC resigns for a VIP that only the follower can own.
            Kind::OneFollower if faults::needs_follower(world, settled.leader) => {}
            Kind::OneFollower => world.checks.expected_leader = Some((settled.leader, settled.term)),
            Kind::NoFaults => {
                let (_, slowest) = world.network.delay;
                world.checks.gap_limit = Some(ADD_LIMIT + slowest * 6 + Duration::from_millis(2));
            }
            _ => {}
        }
        step(world, Duration::ZERO, Step::BeginFault);
        Ok(())
    }
}

/// Converts a small count for a division.
pub(crate) fn number(count: impl TryInto<u32>) -> f64 {
    count.try_into().map_or(f64::INFINITY, f64::from)
}

pub(crate) fn step(world: &mut World, delay: Duration, step: Step) {
    world.after(delay, Occurrence::Scenario(Box::new(step)));
}

/// Returns the longest time in which the cluster must settle.
fn settle_limit(world: &World) -> Duration {
    let changes = if world.kind.changes_members() { world.config.deadtime * 16 } else { Duration::ZERO };
    // A slow write can still be running, and a director that has failed can still pause.
    let lasting = if world.kind.has_lasting_faults() { world.config.deadtime * 8 } else { Duration::ZERO };
    let pause = if world.checks.has_failed_takeover { takeover_limit(world) * 17 } else { Duration::ZERO };
    changes + lasting + pause + world.config.initdead * 3 + world.config.dampen + world.config.keepalive * 10
}

/// How long a director that has failed can pause while all VIPs are served; see `failover/src/core/confirmations.rs`.
fn longest_pause(world: &World) -> Duration {
    let is_served = |vip| world.ids().any(|id| world.node(id).answers(vip, world.now));
    let may_pause = world.checks.has_failed_takeover && world.vips().into_iter().all(is_served);
    if may_pause { takeover_limit(world) * 512 } else { Duration::ZERO }
}

/// Returns when a node is trusted again, which can move VIPs.
fn next_trusted(world: &World) -> Option<Duration> {
    let trusted = world.nodes.iter().flat_map(|node| {
        let now = node.now(world.now);
        let view = node.process.as_ref().map(|process| process.core.view(now));
        let nodes = view.map_or_default(|view| view.nodes).into_iter();
        nodes.filter_map(move |other| Some(world.now + other.distrusted_until?.since(now)))
    });
    trusted.min()
}

/// Returns the state on which all nodes agree, or the reason why they do not.
pub(crate) fn settled(world: &World) -> Result<Settled, String> {
    let mut common: Option<(NodeId, Term, Vec<Option<NodeId>>, Document)> = None;
    for node in world.config.nodes().map(|id| world.node(id)) {
        let me = node.settings.me;
        let process =
            node.process.as_ref().filter(|_| node.runs()).ok_or_else(|| format!("{me} does not run"))?;
        let view = process.core.view(node.now(world.now));
        let leader = view.leader.filter(|_| view.quorate).ok_or_else(|| format!("{me} has no DC"))?;
        if let Some(silent) = view
            .nodes
            .iter()
            .find(|node| !matches!(node.state, NodeState::Online | NodeState::Standby | NodeState::Suspect))
        {
            return Err(format!("{me} sees {:?}", silent.state));
        }
        if let Some(lacking) = view.nodes.iter().find(|node| !node.status.lacks.is_empty()) {
            return Err(format!("{me} sees that {} lacks {:?}", lacking.name, lacking.status.lacks));
        }
        if let Some(slow) = view.nodes.iter().find(|node| node.status.not_ready == Some(NotReady::Leases)) {
            return Err(format!("{me} sees that the leases of {} have expired repeatedly", slow.name));
        }
        if !node.disk.writing_documents.is_empty() {
            return Err(format!("{me} is writing a document"));
        }
        let owners = view.vips.iter().map(|vip| vip.owner).collect();
        let mine = (leader, view.term, owners, view.document);
        if let Some(theirs) = common.replace(mine.clone())
            && theirs != mine
        {
            return Err(format!("some have {theirs:?}, {me} has {mine:?}"));
        }
    }
    let (leader, term, owners, document) = common.ok_or("there are no nodes")?;
    members::check_settled(world, document.cib())?;
    world.checks.keeps(document.id())?;
    if document.cib().declaration != world.config.declaration {
        return Err(format!("{document:?} differs from the configuration"));
    }
    if !document.cib().reservations.is_empty() {
        return Err(format!("{document:?} still reserves VIPs"));
    }
    for (vip, owner) in world.vips().into_iter().zip(&owners) {
        check_owner(world, vip, *owner)?;
    }
    Ok(Settled { leader, term, owners, document })
}

/// Checks I18: no ready node serves all services of a VIP's owner and one more, unless an operator or a required monitor holds the VIP.
fn check_services(world: &World, settled: &Settled) -> Result<(), Violation> {
    let dc = world.node(settled.leader);
    let Some(view) = dc.process.as_ref().map(|it| it.core.view(dc.now(world.now))) else { return Ok(()) };
    for vip in
        view.vips.iter().filter(|vip| vip.moved_to != vip.owner && !monitors::is_stateful(&view, vip.id))
    {
        let Some(owner) = vip.owner else { continue };
        for other in world.ids().filter(|it| is_ready(&view, settled.leader, *it, vip.id)) {
            let [here, there] = [owner, other].map(|it| world.node(it).unserved);
            ensure!(
                here == there || there & !here != 0,
                "I18",
                "{:?} stays on {owner}, and {other} serves more",
                vip.id
            );
        }
    }
    Ok(())
}

fn check_owner(world: &World, vip: VipId, owner: Option<NodeId>) -> Result<(), String> {
    let held: Vec<NodeId> = world.ids().filter(|id| world.node(*id).answers(vip, world.now)).collect();
    if held.as_slice() != owner.as_slice() {
        return Err(format!("{vip:?} is {owner:?}'s, and at {held:?}"));
    }
    let sure: Vec<NodeId> = world.config.nodes().filter(|id| faults::can_own(world, *id, vip)).collect();
    if owner.is_none() && !sure.is_empty() {
        return Err(format!("{vip:?} has no owner, but could be at {sure:?}"));
    }
    match owner {
        Some(node) if faults::is_standby(world, node) => Err(format!("{vip:?} is at {owner:?}, a standby")),
        _ => Ok(()),
    }
}
