//! Invariants that must hold in every simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover::cib::{Digest, Document, DocumentId, Version};
use failover::core::{NodeView, Notice, ProposalError, Settings, TieBreak, View};
use failover::message::{ElectionMessage, Heartbeat};
use failover::{
    Connectivity, Deficit, NoQuorumPolicy, NodeId, NodeSet, NodeState, NotReady, PlacementReason, Placements,
    Role, Score, Term, VipFault, VipId,
};

use crate::members;
use crate::monitors;
use crate::node::Node;
use crate::setup;
use crate::world::Datagram;

/// A violated invariant, with its number and a description.
#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) invariant: &'static str,
    pub(crate) what: String,
}

/// Returns a violation if the condition is false.
macro_rules! ensure {
    ($holds:expr, $invariant:literal, $($what:tt)*) => {{
        let holds: bool = $holds;
        if !holds {
            return Err($crate::checks::Violation { invariant: $invariant, what: format!($($what)*) });
        }
    }};
}

pub(crate) use ensure;

/// Whether the DC must know that a node can own a VIP and is ready for it.
pub(crate) fn is_ready(view: &View, dc: NodeId, id: NodeId, vip: VipId) -> bool {
    let cib = view.document.cib();
    let (Some(node), Some(vip)) =
        (view.node(id), cib.declaration.vips.iter().find(|known| VipId::of(&known.name) == vip))
    else {
        return false;
    };
    let preference = vip.prefer.get(&node.name).copied().unwrap_or_default();
    node.role == Role::Director
        && node.state == NodeState::Online
        && node.status.peers_heard.contains(dc)
        && voters_heard(view, node) >= view.needed
        && node.status.not_ready.is_none()
        && node.status.faults.is_empty()
        && node.status.lacks.is_empty()
        && members::may_own(view, id)
        && monitors::are_met(vip, &node.status.verdicts)
        && node.status.connectivity.serves()
        && preference > Score::NEG_INFINITY
        && !cib.failures.contains_key(&(vip.name.clone(), node.name.clone()))
}

fn voters_heard(view: &View, node: &NodeView) -> usize {
    view.nodes().filter(|(id, it)| it.is_voter && node.status.peers_heard.contains(*id)).count()
}

/// The history that the invariants need.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Checks {
    /// The configuration permits decisions without a majority.
    unsafe_policy: bool,
    /// The gateway is the witness of a pair, which allows two DCs, but not two owners.
    has_gateway: bool,
    /// The majority in a document without voters.
    needed: usize,
    /// No lease of a member may expire.
    pub(crate) keeps_leases: bool,
    lease: Duration,
    dampen: Duration,
    /// The leader of each term.
    leaders: BTreeMap<Term, NodeId>,
    /// A node has at some time forgotten its promises without noticing that.
    pub(crate) lost_disk: bool,
    /// The nodes have not agreed since that loss, so a term can have two DCs, and a commit can be lost.
    pub(crate) is_suspended: bool,
    ever_committed: BTreeSet<Digest>,
    /// The documents that were committed since the checks last resumed.
    committed: BTreeMap<DocumentId, Digest>,
    /// All proposed documents, with their base versions. Two proposals can have the same content.
    proposed: BTreeMap<Digest, BTreeSet<Version>>,
    tickets: BTreeMap<u64, Digest>,
    pub(crate) answers: BTreeMap<&'static str, u64>,
    nodes: Vec<NodeHistory>,
    accepted: BTreeSet<usize>,
    /// The VIPs that have ever been on an interface. Only these can have connections.
    served: BTreeSet<VipId>,
    /// The time at which each VIP was last removed from an interface, and the node.
    removed: BTreeMap<VipId, (NodeId, Duration)>,
    /// The directors of a pair exchange claims.
    pub(crate) has_segment: bool,
    /// VIPs must not move at the moment.
    pub(crate) frozen: bool,
    /// A node has lost its network or its assignment. That outranks readiness and coverage, so I15, I17 and I18 no longer apply.
    pub(crate) has_unreachable_node: bool,
    /// A node has been unable to add addresses, or slow at that. Directors can then take turns.
    pub(crate) has_failed_takeover: bool,
    /// The nodes whose thread for copies has hung. Nobody waits for their connections.
    pub(crate) hung_senders: NodeSet,
    /// The longest time for which a moving VIP may be on no interface.
    pub(crate) gap_limit: Option<Duration>,
    pub(crate) longest_gap: Duration,
    /// The leader that must not change.
    pub(crate) expected_leader: Option<(NodeId, Term)>,
    pub(crate) sent: u64,
    /// Checks directly that nodes grant nothing too early (I8), not only the consequences (I1).
    pub(crate) hold_off: bool,
}

/// What a node has received from another one.
#[derive(Clone, Copy, Debug, Default)]
struct Reception {
    /// When the latest message was sent.
    sent: Duration,
    /// When the latest heartbeat was sent. Other messages say nothing about their sender.
    heartbeat_sent: Duration,
    /// When the last message was accepted.
    accepted: Duration,
    /// The end of the last silence of more than a lease.
    returned: Duration,
    /// When the sender's present process was first heard, or heard again after its messages were lost or delayed for more than a lease.
    met: Duration,
}

/// The history of one node.
#[derive(Clone, Debug, Default)]
struct NodeHistory {
    started: Duration,

    /// The time after its start in which it must grant nothing.
    silent: Duration,
    /// The latest term since its start.
    term: Term,
    /// The latest term in which it was the DC or voted for another node.
    voted: Term,
    /// The document on the disk that it has lost. Its acknowledgement can still be on the way.
    forgotten: Option<DocumentId>,
    /// For each sender: when the latest accepted message was sent.
    heard: Vec<Option<Duration>>,
    /// By sender.
    receptions: Vec<Reception>,
    /// For each other node: when this one had all its connections.
    copied: Vec<Duration>,
    /// For each sender: the latest process whose message was accepted.
    incarnations: Vec<u64>,
    /// The owners in its latest message.
    table: Placements,
    /// Since when its heartbeats name each owner.
    owners: BTreeMap<NodeId, Duration>,
    connectivity: Connectivity,
    connectivity_changed: Duration,
    /// The sizes of the majorities in its documents, each with the last time at which the node had that document.
    majorities: BTreeMap<usize, Duration>,
    /// When its last request for a lease on each VIP was sent or arrived.
    requests: BTreeMap<VipId, Duration>,
}

impl Checks {
    pub(crate) fn new(config: &Settings, count: usize) -> Self {
        let history = NodeHistory {
            heard: vec![None; count],
            receptions: vec![Reception::default(); count],
            copied: vec![Duration::ZERO; count],
            incarnations: vec![0; count],
            ..NodeHistory::default()
        };
        Self {
            unsafe_policy: config.declaration.policy == NoQuorumPolicy::Ignore || config.tie_break.is_some(),
            has_gateway: config.tie_break == Some(TieBreak::Gateway),
            keeps_leases: false,
            needed: config.count() / 2 + 1,
            lease: config.deadtime,
            dampen: config.dampen,
            leaders: BTreeMap::new(),
            lost_disk: false,
            is_suspended: false,
            ever_committed: BTreeSet::new(),
            committed: BTreeMap::new(),
            proposed: BTreeMap::new(),
            tickets: BTreeMap::new(),
            answers: BTreeMap::new(),
            nodes: vec![history; count],
            accepted: BTreeSet::new(),
            served: BTreeSet::new(),
            removed: BTreeMap::new(),
            has_segment: false,
            frozen: false,
            has_unreachable_node: false,
            has_failed_takeover: false,
            hung_senders: NodeSet::default(),
            gap_limit: None,
            longest_gap: Duration::ZERO,
            expected_leader: None,
            sent: 0,
            hold_off: true,
        }
    }

    /// Raises the longest possible lease.
    pub(crate) fn lengthen(&mut self, lease: Duration) {
        self.lease = self.lease.max(lease);
    }

    fn history(&mut self, id: NodeId) -> &mut NodeHistory {
        self.nodes.get_mut(id.index()).expect("a known node")
    }

    pub(crate) fn starts(&mut self, id: NodeId, now: Duration, silent: Duration) {
        let history = self.history(id);
        history.started = now;
        history.silent = silent;
        history.term = Term(0);
        history.incarnations.fill(0);
        history.receptions.fill(Reception {
            sent: now,
            accepted: now,
            returned: now,
            met: now,
            ..Reception::default()
        });
    }

    /// A node has all connections of another one.
    pub(crate) fn copies(&mut self, now: Duration, id: NodeId, from: NodeId) {
        if let Some(copied) = self.history(id).copied.get_mut(from.index()) {
            *copied = now;
        }
    }

    /// A new member takes a slot.
    pub(crate) fn joins(&mut self, id: NodeId) {
        self.history(id).voted = Term(0);
    }

    /// A node is about to lose its stored state, or a part of it.
    pub(crate) fn forgets(&mut self, nodes: &[Node], id: NodeId) {
        let accepted = nodes.get(id.index()).and_then(|node| node.disk.documents.accepted.as_ref());
        let history = self.history(id);
        history.voted = Term(0);
        history.forgotten = accepted.map(Document::id);
    }

    pub(crate) const fn suspend(&mut self) {
        self.lost_disk = true;
        self.is_suspended = true;
    }

    /// Begins the history again with the DC and the document on which all nodes agree.
    pub(crate) fn resume(&mut self, dc: NodeId, document: &Document) {
        self.is_suspended = false;
        self.leaders = [(document.id().term, dc)].into();
        self.committed = [(document.id(), document.digest())].into();
        // The new history lacks the base of this document.
        self.proposed.remove(&document.digest());
    }

    /// Checks I1, I11 and I13 after a change of an interface.
    pub(crate) fn changes(
        &mut self,
        nodes: &[Node],
        now: Duration,
        id: NodeId,
        vip: VipId,
    ) -> Result<(), Violation> {
        let answering: Vec<NodeId> =
            nodes.iter().filter(|node| node.answers(vip, now)).map(|node| node.settings.me).collect();
        let with_lease = nodes.iter().filter(|node| node.answers(vip, now) && !node.has_frozen(vip, now));
        ensure!(
            with_lease.count() < 2 || self.unsafe_policy && !self.keeps_leases && !self.has_gateway,
            "I1",
            "{vip:?} is at {answering:?}"
        );
        ensure!(!self.frozen, "I13", "{id} moves {vip:?}");
        self.served.insert(vip);
        if answering.is_empty() {
            self.removed.entry(vip).or_insert((id, now));
        } else if let Some((from, since)) = self.removed.remove(&vip)
            && let Some(limit) = self.gap_limit
            && from != id
        {
            let gap = now.saturating_sub(since);
            self.longest_gap = self.longest_gap.max(gap);
            ensure!(
                gap <= limit,
                "I11",
                "{vip:?} was on no interface for {gap:?}, and not for {limit:?} at most"
            );
        }
        Ok(())
    }

    /// Checks I3 and I6: an owner has heard from a majority within its lease.
    pub(crate) fn holds(&mut self, nodes: &[Node], now: Duration, id: NodeId) -> Result<(), Violation> {
        let Some((node, history)) = nodes.get(id.index()).zip(self.nodes.get_mut(id.index())) else {
            return Ok(());
        };
        if self.unsafe_policy {
            return Ok(());
        }
        let lately = |sent: &&Duration| **sent + self.lease >= now;
        let voters = node.disk.documents.accepted.as_ref().and_then(|it| it.cib().voters.as_ref());
        history.majorities.insert(voters.map_or(self.needed, |it| it.nodes.len() / 2 + 1), now);
        let needed = history
            .majorities
            .iter()
            .find(|(_, last)| **last + self.lease * 2 >= now)
            .map_or(self.needed, |(size, _)| *size);
        let others = history.heard.iter().flatten().filter(lately).count();
        let held = node.interface.iter().filter(|(_, address)| !address.is_unmanaged());
        let held =
            held.map(|(vip, _)| vip).find(|vip| node.answers(**vip, now) && !node.has_frozen(**vip, now));
        let Some(vip) = held.filter(|_| others + 1 < needed) else { return Ok(()) };
        ensure!(false, "I6", "{id} has {vip:?} and heard {others} others within a lease");
        Ok(())
    }

    /// Checks I2 and I8 for a sent message.
    pub(crate) fn sends(&mut self, now: Duration, id: NodeId, message: &Heartbeat) -> Result<(), Violation> {
        self.sent += 1;
        let history = self.history(id);
        let term = message.term;
        ensure!(term >= history.term, "I2", "{id} goes back from {:?} to {term:?}", history.term);
        history.term = term;
        let owners = message.placements.vips.iter().filter_map(|it| it.owner);
        history.owners = owners.map(|it| (it, history.owners.get(&it).copied().unwrap_or(now))).collect();
        history.table.clone_from(&message.placements);
        if std::mem::replace(&mut history.connectivity, message.status.connectivity)
            != message.status.connectivity
        {
            history.connectivity_changed = now;
        }
        history.requests.extend(message.lease_requests.iter().map(|vip| (*vip, now)));
        let voted = message.leader == Some(id) || matches!(message.election, Some(ElectionMessage::Vote(..)));
        if voted {
            ensure!(term >= history.voted, "I2", "{id} forgot {:?} and is in {term:?}", history.voted);
            history.voted = term;
        }
        let (since, silent) = (now.saturating_sub(history.started), history.silent);
        let too_early = since < silent && self.hold_off;
        let promises = message.ack.as_ref().is_some_and(|ack| !ack.vips.is_empty());
        let elects =
            matches!(message.election, Some(ElectionMessage::PreVote(..) | ElectionMessage::Vote(..)));
        ensure!(!(promises || elects) || !too_early, "I8", "{id} grants something {since:?} after its start");
        if message.leader == Some(id) {
            self.leads(id, term)?;
        }
        Ok(())
    }

    /// A receiver cannot know that a heartbeat was delayed, and takes its requests for current.
    pub(crate) fn receives(&mut self, now: Duration, from: NodeId, message: &Heartbeat) {
        self.history(from).requests.extend(message.lease_requests.iter().map(|vip| (*vip, now)));
    }

    fn leads(&mut self, id: NodeId, term: Term) -> Result<(), Violation> {
        let known = *self.leaders.entry(term).or_insert(id);
        if self.is_suspended || self.unsafe_policy {
            self.leaders.insert(term, id);
            return Ok(());
        }
        ensure!(known == id, "I2", "{known} and {id} are both the DC of {term:?}");
        Ok(())
    }

    /// Whether a message contains new placements of its sender.
    pub(crate) fn writes(&self, id: NodeId, message: &Heartbeat) -> bool {
        let known = self.nodes.get(id.index()).map(|history| &history.table);
        let own = message.leader == Some(id) && message.placements.revision.term == message.term;
        // After its election or a split, a DC can give its former table a new revision, which decides nothing.
        // That table can have arrived together with the last vote.
        let mut earlier =
            self.nodes.iter().map(|history| &history.table).filter(|it| it.revision.term < message.term);
        let is_inherited = earlier.any(|it| it.vips == message.placements.vips);
        let is_new = |it: &Placements| {
            it.revision != message.placements.revision && it.vips != message.placements.vips
        };
        own && !is_inherited && known.is_none_or(is_new)
    }

    /// Checks I17: a VIP leaves an owner that works only for a node that serves clients as well.
    fn moves(&self, id: NodeId, vip: VipId, to: NodeId, from: NodeId, view: &View) -> Result<(), Violation> {
        let (Some(node), Some(owner)) = (view.node(to), view.node(from)) else {
            return Ok(());
        };
        let (heard, needed) = (voters_heard(view, node), view.needed);
        ensure!(heard >= needed, "I17", "{id} moves a VIP to {to}, which hears {heard} nodes");
        let lacks = node.status.coverage_of(vip).deficit(from);
        ensure!(lacks < Deficit::Service, "I17", "{id} moves a VIP to {to}, which lacks a service of {from}");
        let gains = owner.status.coverage_of(vip).deficit(to) == Deficit::ConfirmedService;
        let [more, less] = [&owner.status, &node.status]
            .map(|it| Connectivity { realservers: it.coverage_of(vip).realservers, ..it.connectivity });
        ensure!(
            more <= less || gains,
            "I17",
            "{id} moves a VIP from {from}, which reaches {more:?}, to {to}: {less:?}"
        );
        let (Some(there), Some(here)) = (self.nodes.get(to.index()), self.nodes.get(id.index())) else {
            return Ok(());
        };
        let returned = there.receptions.get(from.index()).copied().unwrap_or_default().returned;
        let copied = there.copied.get(from.index()).copied().unwrap_or_default();

        // The DC may still have a message from before the return.
        let is_known = id == to || here.heard.get(to.index()).copied().flatten() > Some(returned);
        ensure!(
            copied >= returned
                || !is_known
                || self.hung_senders.contains(from)
                || !self.served.contains(&vip),
            "I17",
            "{id} moves a VIP from {from} to {to}, which hears {from} since {returned:?} and has its connections of {copied:?}"
        );
        Ok(())
    }

    /// Checks I10 and I15: the DC grants VIPs only to nodes that can own them. It prefers ready nodes for new grants.
    pub(crate) fn grants(
        &self,
        now: Duration,
        id: NodeId,
        message: &Heartbeat,
        view: &View,
    ) -> Result<(), Violation> {
        monitors::check_group(view, &message.placements)?;
        for grant in &message.placements.vips {
            let Some(owner) = grant.owner else { continue };
            let vip = grant.vip;
            // A reserved VIP stays at its node.
            if view.document.cib().reservations.keys().any(|name| VipId::of(name) == vip) {
                continue;
            }
            // The DC of a divided pair leaves VIPs to a partner that it knows only by its claims.
            if view.pair.as_ref().is_some_and(|pair| pair.partner == owner) && self.has_segment {
                continue;
            }
            let Some(node) = view.node(owner) else { continue };
            let there = matches!(node.state, NodeState::Online | NodeState::Suspect)
                || node.state == NodeState::Leaving
                    && (view.voters == 1 && node.is_voter
                        || monitors::may_stay(view, vip, &node.status.verdicts));
            let fault = node.status.faults.iter().find(|it| it.0 == vip && it.1 != VipFault::FailedTooOften);
            let is_standby = view.document.cib().standby.contains(&setup::name(owner.index()));
            let can = there && node.role == Role::Director && fault.is_none() && !is_standby;
            ensure!(can, "I10", "{id} grants {vip:?} to {owner}: {:?}, {is_standby}, {fault:?}", node.state);
            if self.has_unreachable_node {
                continue;
            }
            let before = self.nodes.get(id.index()).and_then(|history| history.table.owner(vip));
            if let Some(from) = before.filter(|from| *from != owner && is_ready(view, id, *from, vip))
                && matches!(grant.reason, PlacementReason::Preferred | PlacementReason::Connectivity(_))
                && !self.unsafe_policy
            {
                monitors::check_move(view, vip, grant.reason)?;
                self.moves(id, vip, owner, from, view)?;
            }
            let was_placed = self.nodes.iter().any(|history| history.table.owner(vip) == Some(owner));
            let requested = self.nodes.get(owner.index()).and_then(|history| history.requests.get(&vip));
            let had = was_placed || requested.is_some_and(|requested| now < *requested + self.lease);
            // The readiness of the DC itself can change with these grants.
            let mut others = view.nodes().map(|(it, _)| it).filter(|it| *it != id);
            // What a node has regained counts later.
            let is_stable = |node: &NodeId| {
                let changed = self.nodes.get(node.index()).map(|history| history.connectivity_changed);
                // The DC counts a node as having reached nothing before it was heard, and learns of changes during a silence only afterwards.
                let reception = self.nodes.get(id.index()).and_then(|it| it.receptions.get(node.index()));
                let met = reception.map(|it| it.met);
                changed.max(met).is_none_or(|changed| changed + self.dampen + self.lease < now)
            };
            let hears_owner = |node: &NodeId| {
                let heard = self.nodes.get(id.index()).and_then(|it| it.receptions.get(node.index()));
                let heard = heard.map(|it| it.heartbeat_sent);
                before.is_none_or(|owner| {
                    let known = self.nodes.get(node.index()).and_then(|it| it.owners.get(&owner));
                    known.is_some_and(|since| heard > Some(*since))
                        && view.node(*node).is_some_and(|it| it.status.peers_heard.contains(owner))
                })
            };
            let ready = others.find(|it| is_ready(view, id, *it, vip) && is_stable(it) && hears_owner(it));
            // An operator can move a VIP to a node that lacks connections.
            let is_commanded = (grant.reason == PlacementReason::Moved
                || view.vip(vip).is_some_and(|it| it.moved_to == Some(owner)))
                && node.status.not_ready == Some(NotReady::Checks);
            ensure!(
                had || owner == id
                    || node.status.not_ready.is_none()
                    || ready.is_none()
                    || is_commanded
                    || monitors::is_held_by_follower(view, vip)
                    || monitors::is_stateful(view, vip),
                "I15",
                "{id} grants {vip:?} to {owner} ({:?}): {:?}, and {ready:?} is ready",
                grant.reason,
                node.status.not_ready
            );
        }
        Ok(())
    }

    /// Checks I2, I16 and I22 for a notice.
    pub(crate) fn notes(&mut self, id: NodeId, notice: &Notice) -> Result<(), Violation> {
        ensure!(
            !(self.keeps_leases && matches!(notice, Notice::LeaseExpired(_))),
            "I22",
            "{id} reports {notice:?}"
        );
        if let Notice::Elected(leader, term) = *notice {
            if leader == id {
                self.leads(id, term)?;
            }
            if let Some(expected_leader) = self.expected_leader {
                ensure!(
                    expected_leader == (leader, term),
                    "I16",
                    "{id} takes {leader} for the DC of {term:?}, not {expected_leader:?}"
                );
            }
        }
        Ok(())
    }

    pub(crate) fn proposes(&mut self, ticket: u64, base: Version, document: &Document) {
        self.proposed.entry(document.digest()).or_default().insert(base);
        self.tickets.insert(ticket, document.digest());
    }

    /// Checks I5: committed versions have one content and only increase. Each commit is based on the previous one. A
    /// minority commits nothing.
    pub(crate) fn commits(
        &mut self,
        nodes: &[Node],
        id: NodeId,
        document: &Document,
    ) -> Result<(), Violation> {
        let (stamp, digest) = (document.id(), document.digest());
        let known = self.committed.insert(stamp, digest);
        self.ever_committed.insert(digest);
        if self.is_suspended || self.unsafe_policy {
            return Ok(());
        }
        ensure!(known.is_none_or(|it| it == digest), "I5", "{id} commits {stamp}, which was something else");
        if known.is_some() {
            return Ok(());
        }
        let fits = |earlier: (&DocumentId, &Digest), later: (&DocumentId, &Digest)| {
            let (before, after) = (earlier.0.version, later.0.version);
            before < after || before == after && earlier.1 == later.1
        };
        let before = self.committed.range(..stamp).next_back();
        let after = self.committed.range(stamp..).nth(1);
        let new = (&stamp, &digest);
        ensure!(before.is_none_or(|it| fits(it, new)), "I5", "{id} commits {document:?} after {before:?}");
        ensure!(after.is_none_or(|it| fits(new, it)), "I5", "{id} commits {document:?} before {after:?}");
        let replaced = self.committed.keys().rev().find(|it| **it < stamp && it.version < stamp.version);
        let replaced = replaced.map_or_default(|it| it.version);
        let bases = self.proposed.get(&digest);
        ensure!(
            bases.is_none_or(|bases| bases.contains(&replaced)),
            "I5",
            "{id} commits {document:?}, made from {bases:?}, in place of {replaced}"
        );
        let has = |node: &&Node| {
            let forgotten = self.nodes.get(node.settings.me.index()).and_then(|history| history.forgotten);
            node.disk.documents.accepted.as_ref().map(Document::id).max(forgotten) >= Some(stamp)
        };
        let (count, needed) = match &document.cib().voters {
            None => (nodes.iter().filter(has).count(), self.needed),
            Some(voters) => {
                let machines = voters.nodes.keys().filter_map(|id| nodes.get(id.slot().index()));
                (machines.filter(has).count(), voters.nodes.len() / 2 + 1)
            }
        };
        ensure!(count >= needed, "I5", "{id} commits {document:?}, which is on {count} disks");
        Ok(())
    }

    /// Checks that a confirmed proposal was committed.
    pub(crate) fn answers(
        &mut self,
        ticket: u64,
        outcome: &Result<Version, ProposalError>,
    ) -> Result<(), Violation> {
        let name = match outcome {
            Ok(_) => "committed",
            Err(ProposalError::Conflict(_)) => "conflict",
            Err(ProposalError::NoQuorum) => "no quorum",
            Err(ProposalError::Uncertain) => "unknown",
            Err(ProposalError::Invalid) => "invalid",
            Err(ProposalError::Busy) => "busy",
        };
        *self.answers.entry(name).or_default() += 1;
        let digest = self.tickets.get(&ticket);
        let is_correct =
            outcome.is_err() || digest.is_some_and(|digest| self.ever_committed.contains(digest));
        ensure!(is_correct, "I5", "{ticket} is reported as committed: {outcome:?}");
        Ok(())
    }

    /// Checks I5: the final document is not older than any committed one.
    pub(crate) fn keeps(&self, stamp: DocumentId) -> Result<(), String> {
        let latest = self.committed.keys().next_back().copied().unwrap_or_default();
        let kept = stamp >= latest || self.is_suspended || self.unsafe_policy;
        if kept { Ok(()) } else { Err(format!("{latest} was committed, and all have {stamp}")) }
    }

    /// Checks I14: a message is accepted once, and only from a current session.
    pub(crate) fn accepts(
        &mut self,
        now: Duration,
        id: NodeId,
        datagram: &Datagram,
        is_heartbeat: bool,
    ) -> Result<(), Violation> {
        let path = datagram.path;
        ensure!(path.to == id && path.from != id, "I14", "{id} accepts {datagram:?}");
        ensure!(self.accepted.insert(datagram.id), "I14", "{id} accepts {datagram:?} twice");
        let incarnation = datagram.incarnation;
        let silence = self.lease * 11 / 10;
        let history = self.history(id);
        if let Some(reception) = history.receptions.get_mut(path.from.index()) {
            if history.incarnations.get(path.from.index()) != Some(&incarnation)
                || reception.accepted + silence < now
            {
                reception.met = now;
            }
            // Neither a delay nor a stopped process is a silence.
            if reception.sent + silence < datagram.sent && reception.accepted + silence < now {
                reception.returned = now;
            }
            if is_heartbeat {
                reception.heartbeat_sent = reception.heartbeat_sent.max(datagram.sent);
            }
            (reception.sent, reception.accepted) = (reception.sent.max(datagram.sent), now);
        }
        ensure!(datagram.sent >= history.started, "I14", "{id} accepts {datagram:?} from before its start");
        if let Some(known) = history.incarnations.get_mut(path.from.index()) {
            ensure!(incarnation >= *known, "I14", "{id} accepts {datagram:?} of an earlier session");
            *known = incarnation;
        }
        if let Some(heard) = history.heard.get_mut(path.from.index()) {
            *heard = (*heard).max(Some(datagram.sent));
        }
        Ok(())
    }
}
