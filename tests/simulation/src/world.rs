//! The simulated cluster and its event loop.

mod driver;

use std::cmp::Ordering;
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt;
use std::hash::DefaultHasher;
use std::time::Duration;

use failover::cib::{Cib, Document};
use failover::core::{Event, HardState, Settings, View};
use failover::keys::KeyRing;
use failover::{BootTime, Guard, NodeId, VipId};
use fixtures::random::Random;

use crate::attacker::Attacker;
use crate::checks::{Checks, Violation};
use crate::maintenance::Maintenance;
use crate::members::File;
use crate::network::{Network, Path};
use crate::node::Node;
use crate::scenario::{Kind, Scenario, Step};
use crate::segment::{Segment, SegmentFault};
use crate::trace::Trace;

/// The longest time until an address is on the interface.
pub(crate) const ADD_LIMIT: Duration = Duration::from_millis(20);

/// A scheduled event.
#[derive(Clone, Debug)]
pub(crate) enum Occurrence {
    /// A node starts a director.
    Start(NodeId),
    /// A timer of a core expires.
    Timeout { node: NodeId, incarnation: u64, timer: u64 },
    /// A datagram arrives.
    Receive { to: NodeId, datagram: Datagram },
    /// A claim or an answer of the gateway arrives at the port of a director.
    Frame { to: NodeId, event: Box<Event> },
    /// A fault of the segment gets a further part.
    ExtendFault(u64, SegmentFault),
    /// A director's kernel asks for the gateway's MAC address.
    Resolve(NodeId),
    /// A node has written its hard state.
    HardStateWritten { node: NodeId, incarnation: u64, hard_state: HardState },
    /// A node has written a document.
    DocumentWritten { node: NodeId, incarnation: u64, document: Document },
    /// A director adds a VIP to its interface.
    AddAddress { node: NodeId, incarnation: u64, vip: VipId, order: u64 },
    /// A director removes a VIP from its interface.
    RemoveAddress { node: NodeId, incarnation: u64, vip: VipId, order: u64 },
    /// A node loses power.
    PowerLoss { node: NodeId, incarnation: u64 },
    /// A core receives an event.
    Deliver { node: NodeId, incarnation: u64, event: Box<Event> },
    /// A director reports its local status to the core.
    ReportStatus(NodeId),
    /// A director reloads its configuration.
    Reload(NodeId),
    /// A director has copied all connections of another one, since they hear each other.
    Copied { node: NodeId, incarnation: u64, from: NodeId, since: BootTime },
    /// Operators continue the maintenance of a VIP.
    Maintenance(Box<Maintenance>),
    /// The next step of the scenario.
    Scenario(Box<Step>),
}

/// A datagram, with details for the checks.
#[derive(Clone)]
pub(crate) struct Datagram {
    pub(crate) id: usize,
    pub(crate) path: Path,
    pub(crate) sent: Duration,
    /// The number of the process that sent it.
    pub(crate) incarnation: u64,
    pub(crate) bytes: Vec<u8>,
}

impl fmt::Debug for Datagram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Path { from, to, link } = self.path;
        write!(f, "#{} from {from} to {to} on {link:?}, sent at {:?}", self.id, self.sent)
    }
}

struct Entry {
    at: Duration,
    serial: u64,
    occurrence: Occurrence,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.serial == other.serial
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.serial).cmp(&(self.at, self.serial))
    }
}

/// The simulated cluster and its environment.
pub(crate) struct World {
    pub(crate) kind: Kind,
    /// The latest generation of the voters that a node has stored.
    pub(crate) generation: u32,
    pub(crate) now: Duration,
    pub(crate) random: Random,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    /// Only pairs have one.
    pub(crate) segment: Option<Segment>,
    pub(crate) attacker: Attacker,
    pub(crate) checks: Checks,
    pub(crate) config: Settings,
    pub(crate) trace: Trace,
    pub(crate) without: Option<Guard>,
    /// The digest of a file that one node gets only when the faults end.
    pub(crate) withheld_file: Option<u64>,
    /// No machine joins a cluster of this size.
    pub(crate) most_members: usize,
    /// The names of the VIPs under maintenance.
    pub(crate) maintained: BTreeSet<String>,
    /// All faults have ended.
    pub(crate) faults_ended: bool,
    /// Whether the monitor of the first VIP, if it is required, has `stateless`.
    pub(crate) has_stateless_monitor: bool,
    /// A digest of all datagrams and of the times of all outputs.
    pub(crate) digest: DefaultHasher,
    keys: KeyRing,
    queue: BinaryHeap<Entry>,
    serial: u64,
    datagrams: usize,
    tickets: u64,
}

impl World {
    pub(crate) fn new(
        kind: Kind,
        config: Settings,
        nodes: Vec<Node>,
        network: Network,
        attacker: Attacker,
        random: Random,
    ) -> Self {
        Self {
            kind,
            generation: 0,
            now: Duration::ZERO,
            random,
            checks: Checks::new(&config, nodes.len()),
            nodes,
            network,
            segment: None,
            attacker,
            config,
            trace: Trace::default(),
            without: None,
            withheld_file: None,
            most_members: usize::MAX,
            maintained: BTreeSet::new(),
            faults_ended: false,
            has_stateless_monitor: false,
            digest: DefaultHasher::new(),
            keys: KeyRing::parse("auth 1\n1 sha256 a secret that all of them share").expect("a valid key"),
            queue: BinaryHeap::new(),
            serial: 0,
            datagrams: 0,
            tickets: 0,
        }
    }

    pub(crate) fn after(&mut self, delay: Duration, occurrence: Occurrence) {
        self.serial += 1;
        self.queue.push(Entry { at: self.now + delay, serial: self.serial, occurrence });
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len()).filter_map(NodeId::new)
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        self.nodes.get(id.index()).expect("a known node")
    }

    pub(crate) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(id.index()).expect("a known node")
    }

    pub(crate) fn segment_faults(&self) -> impl Iterator<Item = SegmentFault> {
        self.segment.iter().flat_map(Segment::faults)
    }

    /// The other director of a pair.
    pub(crate) fn partner(&self, id: NodeId) -> NodeId {
        self.ids().find(|other| *other != id).expect("a pair")
    }

    /// Returns the VIPs of the configuration.
    pub(crate) fn vips(&self) -> Vec<VipId> {
        self.config.declaration.vips.iter().map(|vip| VipId::of(&vip.name)).collect()
    }

    /// Returns the document of a node whose process runs.
    pub(crate) fn document(&self, id: NodeId) -> Option<Document> {
        self.view(id).map(|view| view.document)
    }

    pub(crate) fn view(&self, id: NodeId) -> Option<View> {
        let node = self.node(id);
        let process = node.process.as_ref().filter(|_| node.runs())?;
        Some(process.core.view(node.now(self.now)))
    }

    /// Whether faults may accompany a change of the members.
    pub(crate) fn has_faults(&self) -> bool {
        self.kind == Kind::Members && !self.faults_ended
    }

    /// Returns the configuration with the members that a node's file has.
    fn settings(&self, me: NodeId) -> Option<Settings> {
        let File { ids, nodes } = self.node(me).file.clone()?;
        let mut settings = Settings { me, ids, ..self.config.clone() };
        settings.declaration.nodes = nodes;
        Some(settings)
    }

    /// Changes the document at a node.
    pub(crate) fn edit(&mut self, id: NodeId, change: impl FnOnce(&mut Cib)) {
        let Some(committed) = self.document(id) else { return };
        let mut cib = Cib::clone(committed.cib());
        change(&mut cib);
        if cib == **committed.cib() {
            return;
        }
        let base = committed.version();
        // A version may skip numbers. The base version stays the same.
        cib.version = base.next_epoch();
        if self.random.once_in(2) {
            cib.version = cib.version.next_epoch();
        }
        // I5 recognises a proposal by its text, which the DC must not write by chance. The DC's own epochs begin with update 0.
        cib.version.num_updates = 100;
        let Ok(document) = Document::write(&cib) else { return };
        self.tickets += 1;
        let (ticket, incarnation) = (self.tickets, self.node(id).incarnation);
        self.checks.proposes(ticket, base, &document);
        let event = Box::new(Event::Propose { ticket, base, document });
        self.after(Duration::ZERO, Occurrence::Deliver { node: id, incarnation, event });
    }

    /// Directors begin to copy the connections of those that they hear again.
    pub(crate) fn copy_connections(&mut self) {
        for (node, from) in
            self.ids().flat_map(|node| self.ids().map(move |from| (node, from))).collect::<Vec<_>>()
        {
            let known = self.node(node).copying.get(&from).copied();
            let process = self.node(node).process.as_ref().filter(|_| self.node(node).runs());
            let since = process.and_then(|process| process.core.connected_since(from));
            if let Some(since) = since.filter(|since| Some(*since) > known) {
                self.node_mut(node).copying.insert(from, since);
                let delay = self.random.time(Duration::ZERO..self.config.deadtime);
                let incarnation = self.node(node).incarnation;
                self.after(delay, Occurrence::Copied { node, incarnation, from, since });
            }
        }
    }

    fn copied(
        &mut self,
        id: NodeId,
        incarnation: u64,
        from: NodeId,
        since: BootTime,
    ) -> Result<(), Violation> {
        let node = self.node(id);
        let process = node.process.as_ref().filter(|_| node.incarnation == incarnation);
        if self.node(from).local_status.is_sync_hung {
            self.after(self.config.deadtime, Occurrence::Copied { node: id, incarnation, from, since });
            return Ok(());
        }
        // The stream breaks when they no longer hear each other.
        if process.is_none_or(|process| process.core.connected_since(from) != Some(since)) {
            return Ok(());
        }
        self.checks.copies(self.now, id, from);
        let recovery = &mut self.node_mut(id).local_status.recovery;
        recovery.synced.get_or_insert_default().insert(from, since);
        self.process(Occurrence::ReportStatus(id))
    }

    /// Runs a scenario to its end.
    pub(crate) fn run(&mut self, scenario: &mut Scenario) -> Result<(), Violation> {
        scenario.begin(self);
        while let Some(Entry { at, occurrence, .. }) = self.queue.pop() {
            self.now = at;
            match occurrence {
                Occurrence::Scenario(occurrence) => scenario.advance(self, *occurrence)?,
                occurrence => self.process(occurrence)?,
            }
            if scenario.is_over() {
                break;
            }
        }
        Ok(())
    }

    fn process(&mut self, occurrence: Occurrence) -> Result<(), Violation> {
        match occurrence {
            Occurrence::Start(node) => self.start(node),
            Occurrence::Receive { to, datagram } => self.arrive(to, datagram),
            Occurrence::Frame { to, event } if self.segment.as_ref().is_some_and(|it| it.receives(to)) => {
                self.process(Occurrence::Deliver { node: to, incarnation: self.node(to).incarnation, event })
            }
            Occurrence::ExtendFault(id, fault) => {
                self.segment.iter_mut().for_each(|segment| segment.extend(id, fault));
                Ok(())
            }
            Occurrence::Resolve(node) => {
                self.resolve_gateway(node);
                Ok(())
            }
            Occurrence::HardStateWritten { node, incarnation, hard_state } => {
                self.hard_state_written(node, incarnation, hard_state)
            }
            Occurrence::DocumentWritten { node, incarnation, document } => {
                self.document_written(node, incarnation, document)
            }
            Occurrence::Timeout { node, incarnation, timer } => {
                match self.ready(node, incarnation, &occurrence) {
                    Some(process) if process.timer == timer => self.deliver(node, Event::Timeout),
                    _ => Ok(()),
                }
            }
            Occurrence::Deliver { node, incarnation, ref event } => {
                match self.ready(node, incarnation, &occurrence) {
                    Some(_) => self.deliver(node, (**event).clone()),
                    None => Ok(()),
                }
            }
            Occurrence::AddAddress { node, incarnation, vip, order } => {
                match self.ready(node, incarnation, &occurrence) {
                    Some(_) => self.add_address(node, vip, order),
                    None => Ok(()),
                }
            }
            Occurrence::RemoveAddress { node, incarnation, vip, order } => {
                match self.ready(node, incarnation, &occurrence) {
                    Some(_) => self.remove_address(node, vip, order),
                    None => Ok(()),
                }
            }
            Occurrence::PowerLoss { node, incarnation } => {
                if self.node(node).incarnation == incarnation
                    && std::mem::take(&mut self.node_mut(node).disk.power_loss_on_write)
                {
                    self.crash(node, true);
                }
                Ok(())
            }
            Occurrence::ReportStatus(node) => {
                let (incarnation, status) =
                    (self.node(node).incarnation, self.node(node).local_status.clone());
                let event = Box::new(Event::LocalStatus(status));
                self.process(Occurrence::Deliver { node, incarnation, event })
            }
            Occurrence::Copied { node, incarnation, from, since } => {
                self.copied(node, incarnation, from, since)
            }
            Occurrence::Reload(node) => {
                let incarnation = self.node(node).incarnation;
                let Some(file) = File::of(&self.config, node) else { return Ok(()) };
                self.node_mut(node).file = Some(file);
                let settings = Settings { me: node, ..self.config.clone() };
                let config_digest = self.node(node).local_status.config_digest;
                let event = Box::new(Event::Reconfigured { settings: Box::new(settings), config_digest });
                self.process(Occurrence::Deliver { node, incarnation, event })
            }
            Occurrence::Maintenance(maintenance) => {
                maintenance.advance(self);
                Ok(())
            }
            Occurrence::Frame { .. } | Occurrence::Scenario(_) => Ok(()),
        }
    }
}
