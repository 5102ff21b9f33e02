//! A simulated cluster. By default, messages and disk writes take a millisecond.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::boot_time::BootTime;
use crate::cib::{Cib, Declaration, Document, Resource, Version as CibVersion};
use crate::core::{
    Core, Event, HardState, LeaseState, LocalStatus, Notice, Output, ProposalError, Settings, Shutdown,
    StoredDocuments, View,
};
use crate::message::{Message, Origin};
use crate::score::Score;
use crate::types::{
    Connectivity, LinkId, MAX_NODES, MemberId, NoQuorumPolicy, NodeId, Placement, PlacementReason,
    PlacementRevision, Placements, Role, Term, VipFault, VipId,
};
use crate::wire::SEQUENCE_START;

/// The id of the VIP `web`.
pub(super) const VIP: VipId = VipId::from_bits(0x4b5e_57f6);
const STEP: Duration = ms(1);
/// The delay before another attempt to add addresses.
const RETRY: Duration = ms(100);

pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub(super) fn node(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

/// Three directors, of which the first is preferred.
pub(super) fn three() -> Settings {
    Settings {
        me: node(0),
        links: 1,
        keepalive: ms(200),
        warntime: ms(500),
        deadtime: ms(1_000),
        initdead: ms(5_000),
        declaration: declared(3),
        ids: Vec::new(),
        tie_break: None,
        pings: false,
        dampen: ms(2_000),
        dampens_lost_network: false,
    }
}

/// Directors `a`, `b` and so on, and the VIP `web`.
fn declared(nodes: usize) -> Declaration {
    let web = Resource {
        name: "web".into(),
        addresses: vec!["192.0.2.1/24".into()],
        interface: "eth0".into(),
        prefer: [(name(0), Score::new(200))].into(),
        stickiness: Score::default(),
        migration_threshold: 3,
        failure_timeout: Duration::from_secs(600),
        preempt_delay: Duration::ZERO,
        ..Resource::default()
    };
    Declaration {
        policy: NoQuorumPolicy::Stop,
        nodes: (0..nodes).map(|id| (name(id), Role::Director)).collect(),
        vips: vec![web],
        ..Declaration::default()
    }
}

pub(super) fn name(node: usize) -> String {
    ["a", "b", "c", "d", "e"][node].into()
}

/// A cluster with another policy.
pub(super) fn with_policy(policy: NoQuorumPolicy) -> Settings {
    let settings = three();
    Settings { declaration: Declaration { policy, ..settings.declaration.clone() }, ..settings }
}

/// Two directors.
pub(super) fn two() -> Settings {
    Settings { declaration: declared(2), ..three() }
}

/// Directors with these ids, which are named after their slots.
pub(super) fn with_ids(ids: &[u16]) -> Settings {
    let mut settings =
        Settings { ids: ids.iter().map(|id| MemberId::new(*id).unwrap()).collect(), ..three() };
    settings.declaration.nodes =
        settings.ids.iter().map(|id| (name(id.slot().index()), Role::Director)).collect();
    settings
}

/// Placements in which a node owns the VIP.
pub(super) fn placements_of(owner: NodeId) -> Placements {
    let grant = Placement { vip: VIP, owner: Some(owner), reason: PlacementReason::Unowned };
    Placements { revision: PlacementRevision { term: Term(1), number: 1 }, vips: vec![grant] }
}

/// What happens when a node adds addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takeover {
    Works,
    /// The node adds only some addresses.
    Partial,
    Fails,
    /// The node begins, but does not finish.
    Slow,
    /// The node reports nothing.
    Hangs,
}

pub(super) struct Net {
    settings: Settings,
    now: BootTime,
    session: u64,
    nodes: Vec<Option<Core>>,
    sessions: Vec<u64>,
    statuses: Vec<LocalStatus>,
    pub(super) hard_states: Vec<Option<HardState>>,
    pub(super) documents: Vec<StoredDocuments>,
    /// The nodes whose disks are full.
    pub(super) full_disks: BTreeSet<usize>,
    /// The nodes with a release of format level 0.
    pub(super) first_release: BTreeSet<usize>,
    /// The ticket and the result of each proposal.
    pub(super) answers: Vec<(u64, Result<CibVersion, ProposalError>)>,
    owned: Vec<BTreeSet<VipId>>,
    pub(super) takeovers: Vec<Takeover>,
    /// The next attempt of a node to add the addresses of a VIP.
    retries: Vec<(BootTime, usize, VipId)>,
    /// The time that a write of the hard state takes on each node.
    pub(super) write_times: Vec<Duration>,
    /// The time that each message takes.
    pub(super) delay: Duration,
    /// Whether two owners are expected, as in a divided pair with a tie-break.
    pub(super) allows_two_owners: bool,
    /// The number of failed acquisitions.
    pub(super) failed_acquisitions: usize,
    /// The senders and receivers between which all messages are lost.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// The directors whose claims reach each other and the gateway.
    pub(super) plugged: BTreeSet<usize>,
    in_flight: VecDeque<(BootTime, usize, Event)>,
    /// The sender and the receiver of each heartbeat.
    pub(super) heartbeats: Vec<(usize, usize)>,
    /// The node and the VIP of each address probe.
    pub(super) probes: Vec<(usize, VipId)>,
    /// The placements that each node has reported.
    pub(super) granted: Vec<(usize, VipId, Option<NodeId>)>,
    pub(super) faults: Vec<Option<VipFault>>,
    /// The hard states that each node has stored.
    pub(super) stored: Vec<(usize, HardState)>,
}

impl Net {
    pub(super) fn new(settings: &Settings) -> Self {
        let count = MAX_NODES;
        let reach = Connectivity { pings: 0, realservers: 2 };
        let status =
            LocalStatus { not_ready: None, config_digest: 1, connectivity: reach, ..LocalStatus::default() };
        let mut net = Self {
            settings: settings.clone(),
            now: BootTime::default(),
            session: 0,
            nodes: (0..count).map(|_| None).collect(),
            sessions: vec![0; count],
            statuses: vec![status; count],
            hard_states: vec![None; count],
            documents: vec![StoredDocuments::default(); count],
            full_disks: BTreeSet::new(),
            first_release: BTreeSet::new(),
            answers: Vec::new(),
            owned: vec![BTreeSet::new(); count],
            takeovers: vec![Takeover::Works; count],
            retries: Vec::new(),
            write_times: vec![STEP; count],
            delay: STEP,
            allows_two_owners: false,
            failed_acquisitions: 0,
            cut: BTreeSet::new(),
            plugged: BTreeSet::new(),
            in_flight: VecDeque::new(),
            heartbeats: Vec::new(),
            probes: Vec::new(),
            granted: Vec::new(),
            faults: Vec::new(),
            stored: Vec::new(),
        };
        settings.nodes().for_each(|id| net.start(id.index()));
        net
    }

    pub(super) fn start(&mut self, id: usize) {
        self.start_with(id, None);
    }

    /// Starts a node with a lease from an earlier run, which ends at that time.
    pub(super) fn start_with(&mut self, id: usize, lease: Option<BootTime>) {
        self.session += 1;
        self.sessions[id] = self.session;
        let settings = Settings { me: node(id), ..self.settings.clone() };
        self.nodes[id] = Some(Core::new(
            settings,
            self.now,
            self.hard_states[id],
            self.documents[id].clone(),
            self.session,
        ));
        if let (Some(core), Some(end)) = (&mut self.nodes[id], lease) {
            core.resume(VIP, end);
            self.owned[id].insert(VIP);
        }
        self.deliver(id, Event::LocalStatus(self.statuses[id].clone()));
        if lease.is_some() {
            self.deliver(id, Event::Serving(VIP, true));
        }
    }

    pub(super) fn kill(&mut self, id: usize) {
        self.nodes[id] = None;
        self.owned[id].clear();
        self.retries.retain(|(_, node, _)| *node != id);
        self.in_flight
            .retain(|(_, to, event)| *to != id || matches!(event, Event::Message(_, Message::Heartbeat(_))));
    }

    pub(super) fn cut(&mut self, a: usize, b: usize) {
        self.cut.extend([(a, b), (b, a)]);
    }

    pub(super) fn restore_links(&mut self) {
        self.cut.clear();
    }

    pub(super) fn change_status(&mut self, id: usize, change: impl FnOnce(&mut LocalStatus)) {
        change(&mut self.statuses[id]);
        self.deliver(id, Event::LocalStatus(self.statuses[id].clone()));
    }

    /// Proposes a changed document at a node.
    pub(super) fn edit(&mut self, id: usize, change: impl FnOnce(&mut Cib)) {
        let committed = self.view(id).document;
        let mut cib = Cib::clone(committed.cib());
        change(&mut cib);
        cib.version = cib.version.next_epoch();
        let document = Document::write(&cib).unwrap();
        self.deliver(id, Event::Propose { ticket: id as u64, base: committed.version(), document });
    }

    pub(super) fn propose(&mut self, id: usize, proposal: Event) {
        self.deliver(id, proposal);
    }

    pub(super) fn standby(&mut self, id: usize, standby: bool) {
        self.edit(id, |cib| {
            if standby {
                cib.standby.insert(name(id));
            } else {
                cib.standby.remove(&name(id));
            }
        });
    }

    pub(super) fn move_vip(&mut self, at: usize, to: Option<usize>) {
        self.edit(at, |cib| {
            cib.moves.remove("web");
            cib.moves.extend(to.map(|to| ("web".to_owned(), name(to))));
        });
    }

    pub(super) fn configure(&mut self, id: usize, settings: Settings) {
        self.reload(id, settings, self.statuses[id].config_digest);
    }

    pub(super) fn reload(&mut self, id: usize, settings: Settings, config_digest: u64) {
        self.statuses[id].config_digest = config_digest;
        let settings = Box::new(Settings { me: node(id), ..settings });
        self.deliver(id, Event::Reconfigured { settings, config_digest });
    }

    pub(super) fn yields_address(&self, id: usize) -> bool {
        !self.nodes[id].as_ref().unwrap().yielded_addresses().is_empty()
    }

    /// Gives all nodes a file with other members. Former members stop, and new ones start with empty disks.
    pub(super) fn set_members(&mut self, ids: &[u16]) {
        let before = self.settings.clone();
        let Settings { ids, declaration, .. } = with_ids(ids);
        self.settings.ids = ids;
        self.settings.declaration.nodes = declaration.nodes;
        for id in 0..MAX_NODES {
            let member = self.settings.member(node(id));
            if member == before.member(node(id)) {
                self.configure(id, self.settings.clone());
                continue;
            }
            self.kill(id);
            (self.hard_states[id], self.documents[id]) = Default::default();
            if member.is_some() {
                self.start(id);
            }
        }
    }

    /// Passes placements to a node.
    pub(super) fn merge_placements(&mut self, id: usize, table: &Placements) {
        let core = self.nodes[id].as_mut().unwrap();
        core.placements.merge(table, None, &mut core.out);
    }

    pub(super) fn lease(&self, id: usize) -> Option<BootTime> {
        self.nodes[id].as_ref().unwrap().lease(VIP)
    }

    pub(super) const fn now(&self) -> BootTime {
        self.now
    }

    pub(super) fn leave(&mut self, id: usize) {
        self.shut_down(id, Shutdown::Unknown);
    }

    pub(super) fn shut_down(&mut self, id: usize, shutdown: Shutdown) {
        self.deliver(id, Event::Leave(shutdown));
    }

    pub(super) fn fail_acquisitions(&mut self, id: usize, fail: bool) {
        self.takeovers[id] = if fail { Takeover::Fails } else { Takeover::Works };
    }

    pub(super) fn view(&self, id: usize) -> View {
        self.nodes[id].as_ref().unwrap().view(self.now)
    }

    pub(super) fn has_left(&self, id: usize) -> bool {
        self.nodes[id].as_ref().unwrap().has_left()
    }

    pub(super) fn held_since(&self, id: usize) -> BootTime {
        let LeaseState::Held { since, .. } = self.view(id).vips[0].lease else { panic!("not held") };
        since
    }

    /// The nodes that own the VIP.
    pub(super) fn owners(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|id| self.owned[*id].contains(&VIP)).collect()
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            while self.in_flight.front().is_some_and(|(at, ..)| *at <= self.now) {
                let Some((_, to, event)) = self.in_flight.pop_front() else { break };
                self.deliver(to, event);
            }
            let due: Vec<_> = self.retries.extract_if(.., |(at, ..)| *at <= self.now).collect();
            for (_, id, vip) in due {
                self.add_addresses(id, vip).into_iter().for_each(|reply| self.deliver(id, reply));
            }
            for id in 0..self.nodes.len() {
                let due = |core: &Core| core.poll_timeout().is_some_and(|at| at <= self.now);
                if self.nodes[id].as_ref().is_some_and(due) {
                    self.deliver(id, Event::Timeout);
                }
            }
            assert!(self.allows_two_owners || self.owners().len() <= 1, "two owners at {:?}", self.now);
        }
    }

    /// Returns the daemon's answers.
    fn add_addresses(&mut self, id: usize, vip: VipId) -> Vec<Event> {
        let takeover = self.takeovers[id];
        let mut replies = Vec::new();
        if matches!(takeover, Takeover::Works | Takeover::Partial) {
            self.owned[id].insert(vip);
            replies.push(Event::Serving(vip, true));
        }
        if matches!(takeover, Takeover::Partial | Takeover::Fails) {
            self.failed_acquisitions += 1;
            replies.push(Event::AcquireFailed(vip));
        }
        if takeover == Takeover::Slow {
            replies.push(Event::TakeoverBegun);
        }
        if takeover != Takeover::Works {
            self.retries.push((self.now + RETRY, id, vip));
        }
        replies
    }

    /// Delivers an event after a delay, and after the earlier events for the same time.
    fn schedule(&mut self, delay: Duration, to: usize, event: Event) {
        let at = self.now + delay;
        let position = self.in_flight.partition_point(|(other, ..)| *other <= at);
        self.in_flight.insert(position, (at, to, event));
    }

    fn deliver(&mut self, id: usize, mut event: Event) {
        let Some(core) = &mut self.nodes[id] else { return };
        let is_first_release = self.first_release.contains(&id);
        if let Event::Message(_, Message::Heartbeat(heartbeat)) = &mut event
            && let Some(ack) = heartbeat.ack.as_mut().filter(|_| is_first_release)
        {
            ack.sequence += SEQUENCE_START;
        }
        core.handle(self.now, event);
        let mut replies = Vec::new();
        let outputs: Vec<Output> = std::iter::from_fn(|| core.poll_output()).collect();
        for output in outputs {
            match output {
                Output::Transmit { to, sequence, message } => {
                    if matches!(message, Message::Heartbeat(_)) {
                        self.heartbeats.push((id, to.index()));
                    }
                    if !self.cut.contains(&(id, to.index())) {
                        let from = node(id);
                        let session = self.sessions[id];
                        let sequence = sequence - if is_first_release { SEQUENCE_START } else { 0 };
                        let origin = Origin { from, link: LinkId(0), session, sequence };
                        let event = Event::Message(origin, message);
                        self.schedule(self.delay, to.index(), event);
                    }
                }
                Output::StoreHardState(hard_state) => {
                    self.stored.push((id, hard_state));
                    self.hard_states[id] = Some(hard_state);
                    self.schedule(self.write_times[id], id, Event::HardStateStored(hard_state));
                }
                Output::Claim(claim, _) if self.plugged.contains(&id) => {
                    if !claim.is_unicast {
                        self.schedule(self.delay * 2, id, Event::GatewayAnswered);
                    }
                    for to in self.plugged.clone().into_iter().filter(|to| *to != id) {
                        self.schedule(self.delay, to, Event::Claim(node(id), claim.clone()));
                    }
                }
                Output::Acquire(vip) => replies.extend(self.add_addresses(id, vip)),
                Output::Release(vip) => {
                    self.retries.retain(|retry| (retry.1, retry.2) != (id, vip));
                    self.owned[id].remove(&vip);
                    replies.push(Event::Released(vip));
                }
                Output::Probe(vip) => self.probes.push((id, vip)),
                Output::StoreDocument(_) if self.full_disks.contains(&id) => {}
                Output::StoreDocument(document) => {
                    self.schedule(self.write_times[id], id, Event::DocumentStored(document.id()));
                    self.documents[id].accepted = Some(document);
                }
                Output::Committed(document) => self.documents[id].committed = Some(document),
                Output::ProposalDone(ticket, answer) => self.answers.push((ticket, answer)),
                Output::Notice(Notice::Placed { vip, to, .. }) => self.granted.push((id, vip, to)),
                Output::Notice(Notice::VipFault(_, fault)) => self.faults.push(fault),
                Output::Claim(..)
                | Output::Announce
                | Output::RoutedVipsChanged
                | Output::LacksChanged
                | Output::ReachabilityChanged
                | Output::Notice(_) => {}
            }
        }
        for reply in replies {
            self.deliver(id, reply);
        }
    }
}
