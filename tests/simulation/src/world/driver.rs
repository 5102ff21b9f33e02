//! The driver of each node: it passes events to the core and executes the outputs.

use std::collections::VecDeque;
use std::hash::Hash as _;
use std::time::Duration;

use failover::channel::{Channel, Received};
use failover::cib::Document;
use failover::claim::Claim;
use failover::core::{Core, Event, HardState, Output};
use failover::message::{DocumentMessage, Message, Origin};
use failover::{BootTime, LinkId, NoQuorumPolicy, NodeId, VipId};

use super::{ADD_LIMIT, Datagram, Occurrence, World};
use crate::checks::Violation;
use crate::faults;
use crate::monitors;
use crate::network::Path;
use crate::node::{Process, Takeover};
use crate::segment::{Delivery, Destination};
use crate::trace::trace;

/// The delay after which a failed write or a failed addition of addresses is repeated.
const RETRY: Duration = Duration::from_millis(200);
/// The most events that a stopped process receives when it continues.
const BACKLOG: usize = 300;

impl World {
    /// Returns the process if it runs and has the given number. A stopped process receives the event later.
    pub(super) fn ready(
        &mut self,
        node: NodeId,
        incarnation: u64,
        occurrence: &Occurrence,
    ) -> Option<&mut Process> {
        let node = self.nodes.get_mut(node.index()).filter(|node| node.incarnation == incarnation)?;
        let process = node.process.as_mut()?;
        match &mut process.backlog {
            None => Some(process),
            Some(backlog) => {
                if backlog.len() < BACKLOG || !matches!(occurrence, Occurrence::Receive { .. }) {
                    backlog.push_back(occurrence.clone());
                }
                None
            }
        }
    }

    pub(super) fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(settings) = self.settings(id) else { return Ok(()) };
        let (now, without, random) = (self.now, self.without, self.random.number());
        let session = failover::BootId::of(&self.node(id).boots.unwrap_or_default().to_string())
            .session(self.random.number());
        let secret = [(); 4].map(|()| self.random.number().to_be_bytes()).concat();
        let secret = secret.try_into().unwrap_or([0; 32]);
        let links = u8::try_from(self.config.links).unwrap_or(u8::MAX);
        let members: Vec<_> = settings.members().collect();
        let mut channel = Channel::new(id, "simulated", &members, links, session, secret, &self.keys);
        let node = self.nodes.get_mut(id.index()).expect("a known node");
        if node.process.is_some() {
            return Ok(());
        }
        node.settings = settings;
        node.incarnation += 1;
        node.disk.writing.clear();
        node.disk.writing_documents.clear();
        let expired = node.remove_expired(now);
        let started = node.clock.shows(now);
        let mut core =
            Core::new(node.settings.clone(), started, node.disk.durable, node.disk.documents.clone(), random);
        if let Some(guard) = without {
            core = core.without(guard);
            channel.without(guard);
        }
        let mut resumed = Vec::new();
        for (vip, address) in node.interface.iter().filter(|(_, address)| address.on) {
            resumed.push(*vip);
            let end = if address.is_unmanaged() { BootTime::MAX } else { node.clock.shows(address.until) };
            core.resume(*vip, end);
        }
        node.process = Some(Process { core, channel, timer: 0, backlog: None, leaving: false });
        let status = node.local_status.clone();
        trace!(self, "{id} starts with {:?}", self.node(id).disk.durable);
        let silent = self.config.deadtime;
        self.checks.starts(id, now, silent);
        for vip in expired {
            self.checks.changes(&self.nodes, now, id, vip)?;
        }
        self.deliver(id, Event::LocalStatus(status))?;
        resumed.into_iter().try_for_each(|vip| self.deliver(id, Event::Serving(vip, true)))
    }

    /// Passes an event to a core and executes its outputs.
    pub(crate) fn deliver(&mut self, id: NodeId, event: Event) -> Result<(), Violation> {
        let now = self.now;
        trace!(self, "{id} {}", describe_event(&event));
        let Some(node) = self.nodes.get_mut(id.index()) else { return Ok(()) };
        let Some(process) = node.process.as_mut().filter(|process| process.backlog.is_none()) else {
            return Ok(());
        };
        if let Event::Reconfigured { settings, .. } = &event {
            if settings.ids != node.settings.ids {
                process.channel.set_members(&settings.ids, &self.keys);
            }
            node.settings.clone_from(settings);
        }
        process.core.handle(node.clock.shows(now), event);
        let outputs: Vec<Output> = std::iter::from_fn(|| process.core.poll_output()).collect();
        if node.local_status.verdicts.iter().any(|it| it.failing | it.unknown != 0) {
            monitors::check_leases(&process.core, id, node.clock.shows(now), &outputs)?;
        }
        let wake = process.core.poll_timeout().map(|at| node.clock.real(at));
        process.timer += 1;
        let (incarnation, timer, left) = (node.incarnation, process.timer, process.core.has_left());
        node.renew();
        for output in outputs {
            self.execute(id, output)?;
        }
        if let Some(wake) = wake {
            let late = self.random.time(Duration::ZERO..Duration::from_micros(200));
            self.after(wake.saturating_sub(now) + late, Occurrence::Timeout { node: id, incarnation, timer });
        }
        if left {
            trace!(self, "{id} has left");
            self.node_mut(id).process = None;
        }
        self.checks.holds(&self.nodes, now, id)
    }

    fn execute(&mut self, id: NodeId, output: Output) -> Result<(), Violation> {
        if !matches!(
            output,
            Output::Notice(_) | Output::Committed(_) | Output::ProposalDone(..) | Output::ReachabilityChanged
        ) {
            (self.now, id).hash(&mut self.digest);
        }
        let incarnation = self.node(id).incarnation;
        match output {
            Output::Transmit { to, sequence, message } => self.send_message(id, to, sequence, message)?,
            Output::Claim(claim, _) => self.send_claim(id, claim),
            Output::StoreHardState(hard_state) => {
                trace!(self, "    {id} stores {hard_state:?}");
                let disk = &mut self.node_mut(id).disk;
                disk.writing.push_back(hard_state);
                let power_loss = disk.power_loss_on_write.then_some(disk.latency);
                if disk.writing.len() == 1 {
                    self.write_hard_state(id, incarnation, hard_state);
                }
                if let Some(latency) = power_loss {
                    let delay = self.random.time(Duration::ZERO..latency);
                    self.after(delay, Occurrence::PowerLoss { node: id, incarnation });
                }
            }
            Output::Acquire(vip) => {
                trace!(self, "    {id} acquires {vip:?}");
                let now = self.now;
                let address = self.node_mut(id).interface.entry(vip).or_default();
                address.acquired = now;
                address.order += 1;
                let order = address.order;
                let delay = self.random.time(Duration::ZERO..ADD_LIMIT);
                self.after(delay, Occurrence::AddAddress { node: id, incarnation, vip, order });
            }
            Output::Release(vip) => {
                trace!(self, "    {id} releases {vip:?}");
                let limit = self.node(id).settings.deadtime / 12;
                let address = self.node_mut(id).interface.entry(vip).or_default();
                address.order += 1;
                let order = address.order;
                let delay = self.random.time(Duration::ZERO..limit);
                self.after(delay, Occurrence::RemoveAddress { node: id, incarnation, vip, order });
            }
            // The simulation has no other hosts that could answer.
            Output::Probe(_)
            | Output::Announce
            | Output::RoutedVipsChanged
            | Output::LacksChanged
            | Output::ReachabilityChanged => {}
            Output::StoreDocument(document) => {
                trace!(
                    self,
                    "    {id} stores {document:?} {:?}",
                    (&document.cib().voters, &document.cib().reservations)
                );
                faults::voters::on_store(self, id, &document);
                let disk = &mut self.node_mut(id).disk;
                disk.writing_documents.push_back(document.clone());
                let power_loss = disk.power_loss_on_write.then_some(disk.latency);
                if disk.writing_documents.len() == 1 {
                    self.write_document(id, incarnation, document);
                }
                if let Some(latency) = power_loss {
                    let delay = self.random.time(Duration::ZERO..latency);
                    self.after(delay, Occurrence::PowerLoss { node: id, incarnation });
                }
            }
            Output::Committed(document) => {
                trace!(self, "    {id} commits {document:?}");
                self.checks.commits(&self.nodes, id, &document)?;
                self.node_mut(id).disk.documents.committed = Some(document);
            }
            Output::ProposalDone(ticket, outcome) => {
                trace!(self, "    {id} finishes proposal {ticket}: {outcome:?}");
                self.checks.answers(ticket, &outcome)?;
            }
            Output::Notice(notice) => {
                trace!(self, "    {id} reports {notice:?}");
                self.checks.notes(id, &notice)?;
            }
        }
        Ok(())
    }

    fn send_message(
        &mut self,
        id: NodeId,
        to: NodeId,
        sequence: u64,
        mut message: Message,
    ) -> Result<(), Violation> {
        let now = self.node(id).now(self.now);
        if self.node(id).boots.is_some()
            && let Some(process) = &mut self.node_mut(id).process
        {
            process.channel.complete(now, to, &mut message);
        }
        trace!(self, "    {id} to {to} {sequence}: {}", describe_message(&message));
        match &message {
            Message::Heartbeat(heartbeat) => {
                if self.checks.writes(id, heartbeat)
                    && let Some(process) = &self.node(id).process
                {
                    let view = process.core.view(self.node(id).now(self.now));
                    self.checks.grants(self.now, id, heartbeat, &view)?;
                }
                self.checks.sends(self.now, id, heartbeat)?;
            }
            Message::Document(_) if self.node(id).earlier => return Ok(()),
            Message::Document(_) => {}
        }
        for link in (0..self.config.links).filter_map(|link| u8::try_from(link).ok()).map(LinkId) {
            let Some(process) = &mut self.node_mut(id).process else { break };
            let bytes = process.channel.seal(to, link, sequence, &message);
            self.transmit(Path { from: id, to, link }, bytes);
        }
        Ok(())
    }

    fn send_claim(&mut self, id: NodeId, claim: Claim) {
        trace!(self, "    {id} sends {claim:?}");
        let to = if claim.is_unicast { Destination::Partner } else { Destination::All };
        self.send_request(id, to, Some(claim));
    }

    /// Sends a request for the gateway's MAC address.
    fn send_request(&mut self, from: NodeId, to: Destination, claim: Option<Claim>) {
        let Some(segment) = &self.segment else { return };
        let Delivery { to_partner, answer } = segment.carry(&mut self.random, from, to);
        if let Some((delay, claim)) = to_partner.zip(claim) {
            self.after(
                delay,
                Occurrence::Frame { to: self.partner(from), event: Box::new(Event::Claim(from, claim)) },
            );
        }
        if let Some(delay) = answer {
            self.after(delay, Occurrence::Frame { to: from, event: Box::new(Event::GatewayAnswered) });
        }
    }

    /// The daemon cannot tell the answer to the kernel's request from that to a claim.
    pub(super) fn resolve_gateway(&mut self, id: NodeId) {
        self.send_request(id, Destination::Gateway, None);
        let pause = self.random.time(self.config.deadtime * 2..self.config.deadtime * 10);
        self.after(pause, Occurrence::Resolve(id));
    }

    fn transmit(&mut self, path: Path, bytes: Vec<u8>) {
        bytes.hash(&mut self.digest);
        let datagram = Datagram {
            id: self.datagrams,
            path,
            sent: self.now,
            incarnation: self.node(path.from).incarnation,
            bytes,
        };
        self.datagrams += 1;
        if let Some((delay, to, forged)) = self.attacker.observe(&mut self.random, &datagram) {
            self.after(delay, Occurrence::Receive { to, datagram: forged });
        }
        let [first, copy] = self.network.carry(&mut self.random, self.now, path);
        if let Some(delay) = copy {
            self.after(delay, Occurrence::Receive { to: path.to, datagram: datagram.clone() });
        }
        if let Some(delay) = first {
            self.after(delay, Occurrence::Receive { to: path.to, datagram });
        }
    }

    pub(super) fn arrive(&mut self, to: NodeId, datagram: Datagram) -> Result<(), Violation> {
        let (now, incarnation) = (self.now, self.node(to).incarnation);
        let moment = self.node(to).now(now);
        let occurrence = Occurrence::Receive { to, datagram };
        let Some(process) = self.ready(to, incarnation, &occurrence) else { return Ok(()) };
        let Occurrence::Receive { datagram, .. } = occurrence else { return Ok(()) };
        match process.channel.open(moment, &datagram.bytes) {
            Ok(Received::Message(origin, message)) => {
                self.checks.accepts(now, to, &datagram, matches!(message, Message::Heartbeat(_)))?;
                if let Message::Heartbeat(heartbeat) = &message {
                    self.checks.receives(now, origin.from, heartbeat);
                }
                if self.node(to).earlier && matches!(message, Message::Document(_)) {
                    return Ok(());
                }
                self.deliver(to, Event::Message(origin, message))
            }
            Ok(Received::Hello { from, link, reply }) => {
                if let Some(reply) = reply {
                    self.transmit(Path { from: to, to: from, link }, reply);
                }
                Ok(())
            }
            Err(rejection) => {
                trace!(self, "{to} rejects {datagram:?}: {rejection:?}");
                Ok(())
            }
        }
    }

    fn write_hard_state(&mut self, node: NodeId, incarnation: u64, hard_state: HardState) {
        let latency = self.random.time(Duration::ZERO..self.node(node).disk.latency);
        self.after(latency, Occurrence::HardStateWritten { node, incarnation, hard_state });
    }

    pub(super) fn hard_state_written(
        &mut self,
        id: NodeId,
        incarnation: u64,
        hard_state: HardState,
    ) -> Result<(), Violation> {
        let node = self.node_mut(id);
        if node.incarnation != incarnation || node.process.is_none() {
            return Ok(());
        }
        if node.disk.next_write_fails || node.disk.hangs {
            node.disk.next_write_fails = false;
            self.after(RETRY, Occurrence::HardStateWritten { node: id, incarnation, hard_state });
            return Ok(());
        }
        node.disk.durable = Some(hard_state);
        node.disk.writing.pop_front();
        keep_latest(&mut node.disk.writing);
        if let Some(next) = node.disk.writing.front().copied() {
            self.write_hard_state(id, incarnation, next);
        }
        let event = Box::new(Event::HardStateStored(hard_state));
        self.process(Occurrence::Deliver { node: id, incarnation, event })
    }

    fn write_document(&mut self, node: NodeId, incarnation: u64, document: Document) {
        let latency = self.random.time(Duration::ZERO..self.node(node).disk.latency);
        self.after(latency, Occurrence::DocumentWritten { node, incarnation, document });
    }

    pub(super) fn document_written(
        &mut self,
        id: NodeId,
        incarnation: u64,
        document: Document,
    ) -> Result<(), Violation> {
        let node = self.node_mut(id);
        if node.incarnation != incarnation || node.process.is_none() {
            return Ok(());
        }
        if node.disk.next_write_fails || node.disk.hangs {
            node.disk.next_write_fails = false;
            self.after(RETRY, Occurrence::DocumentWritten { node: id, incarnation, document });
            return Ok(());
        }
        let stamp = document.id();
        node.disk.stale = node.disk.documents.accepted.replace(document);
        node.disk.writing_documents.pop_front();
        keep_latest(&mut node.disk.writing_documents);
        if let Some(next) = node.disk.writing_documents.front().cloned() {
            self.write_document(id, incarnation, next);
        }
        self.process(Occurrence::Deliver {
            node: id,
            incarnation,
            event: Box::new(Event::DocumentStored(stamp)),
        })
    }

    /// Adds an address if its lease is valid, and otherwise tries again until the core releases the VIP.
    pub(super) fn add_address(&mut self, id: NodeId, vip: VipId, order: u64) -> Result<(), Violation> {
        let now = self.now;
        let node = self.node_mut(id);
        let moment = node.now(now);
        let Some(process) = &node.process else { return Ok(()) };
        let lease = process.core.lease(vip).filter(|lease| *lease > moment);
        let takeover = node.takeover;
        let retry = Occurrence::AddAddress { node: id, incarnation: node.incarnation, vip, order };
        let until = lease.map(|lease| node.clock.real(lease));
        let Some(address) = node.interface.get_mut(&vip).filter(|address| address.order == order) else {
            return Ok(());
        };
        let Some(until) = until else {
            self.after(RETRY, retry);
            return Ok(());
        };
        let has_begun = match takeover {
            Takeover::Slow(time) => now >= address.acquired + time / 4,
            takeover => takeover != Takeover::Hangs,
        };
        let takeover = match takeover {
            Takeover::Slow(time) if now < address.acquired + time => Takeover::Hangs,
            takeover => takeover,
        };
        let is_added = !matches!(takeover, Takeover::Fails | Takeover::Hangs);
        if is_added {
            address.on = true;
            address.until = until;
            trace!(self, "{id} has {vip:?}");
            self.checks.changes(&self.nodes, now, id, vip)?;
            self.deliver(id, Event::Serving(vip, true))?;
        }
        match takeover {
            Takeover::Works | Takeover::Slow(_) => Ok(()),
            Takeover::Hangs => {
                self.after(RETRY, retry);
                if has_begun { self.deliver(id, Event::TakeoverBegun) } else { Ok(()) }
            }
            Takeover::Partial | Takeover::Fails => {
                self.after(RETRY, retry);
                self.deliver(id, Event::AcquireFailed(vip))
            }
        }
    }

    pub(super) fn remove_address(&mut self, id: NodeId, vip: VipId, order: u64) -> Result<(), Violation> {
        let now = self.now;
        let node = self.node_mut(id);
        let Some(address) = node.interface.get_mut(&vip).filter(|address| address.order == order) else {
            return Ok(());
        };
        // The kernel silences an address that it has. Otherwise, only the thread can confirm that the address is not there.
        if node.takeover == Takeover::Hangs && !address.on {
            let retry = Occurrence::RemoveAddress { node: id, incarnation: node.incarnation, vip, order };
            self.after(RETRY, retry);
            return Ok(());
        }
        address.on = false;
        trace!(self, "{id} no longer has {vip:?}");
        self.checks.changes(&self.nodes, now, id, vip)?;
        self.deliver(id, Event::Released(vip))
    }

    /// Ends a process, and with `machine` the whole node. Unfinished writes may or may not be on disk.
    pub(crate) fn crash(&mut self, id: NodeId, machine: bool) {
        trace!(self, "{id} {}", if machine { "loses power" } else { "is killed" });
        let survivors = self.random.below(self.node(id).disk.writing.len() + 1);
        let documents = self.random.below(self.node(id).disk.writing_documents.len() + 1);
        let node = self.node_mut(id);
        node.process = None;
        let writing: Vec<HardState> = node.disk.writing.drain(..).collect();
        if let Some(hard_state) = survivors.checked_sub(1).and_then(|last| writing.get(last)) {
            node.disk.durable = Some(*hard_state);
        }
        let writing_documents: Vec<Document> = node.disk.writing_documents.drain(..).collect();
        if let Some(document) = documents.checked_sub(1).and_then(|last| writing_documents.get(last)) {
            node.disk.stale = node.disk.documents.accepted.replace(document.clone());
        }
        if machine {
            node.boots = node.boots.map(|it| it + 1);
            node.interface.values_mut().for_each(|address| address.on = false);
        }
    }

    pub(crate) fn stop(&mut self, id: NodeId) {
        if let Some(process) = &mut self.node_mut(id).process {
            process.backlog.get_or_insert_with(VecDeque::new);
            trace!(self, "{id} is stopped");
        }
    }

    /// Continues a stopped process.
    pub(crate) fn resume(&mut self, id: NodeId) -> Result<(), Violation> {
        let now = self.now;
        let node = self.node_mut(id);
        // With `freeze`, the process keeps its addresses, and renews the kernel's leases.
        let expires = node.enforces_leases && node.settings.declaration.policy != NoQuorumPolicy::Freeze;
        let removed = if expires { node.remove_expired(now) } else { Vec::new() };
        let Some(backlog) = node.process.as_mut().and_then(|process| process.backlog.take()) else {
            return Ok(());
        };
        // With `ignore`, the core can renew an ended lease by itself. The daemon then restores the address.
        if node.settings.declaration.policy == NoQuorumPolicy::Ignore {
            for vip in removed {
                let node = self.node(id);
                let order = node.interface.get(&vip).map_or(0, |address| address.order);
                self.after(
                    RETRY,
                    Occurrence::AddAddress { node: id, incarnation: node.incarnation, vip, order },
                );
            }
        }
        trace!(self, "{id} continues");
        for vip in self.vips() {
            self.checks.changes(&self.nodes, now, id, vip)?;
        }
        backlog.into_iter().try_for_each(|occurrence| self.process(occurrence))
    }
}

/// Drops the queued values that a later one supersedes, as the daemon's writers do.
fn keep_latest<T>(queue: &mut VecDeque<T>) {
    queue.drain(..queue.len().saturating_sub(1));
}

fn describe_event(event: &Event) -> String {
    match event {
        Event::Message(Origin { from, link, sequence, .. }, message) => {
            format!("receives from {from} on {link:?} {sequence}: {}", describe_message(message))
        }
        event => format!("handles {event:?}"),
    }
}

fn describe_message(message: &Message) -> String {
    let message = match message {
        Message::Heartbeat(heartbeat) => heartbeat,
        Message::Document(DocumentMessage::Chunk { digest, length, offset, .. }) => {
            return format!("chunk of {digest} at {offset} of {length}");
        }
        Message::Document(message) => return format!("{message:?}"),
    };
    let owners: Vec<_> =
        message.placements.vips.iter().map(|grant| (grant.vip.bits(), grant.owner)).collect();
    let claims: Vec<_> = message.lease_requests.iter().map(|vip| vip.bits()).collect();
    let version = message.placements.revision;
    format!(
        "term {} leader {:?} leaves {:?} hears {:b} table {}.{} {owners:?} claims {claims:?} {:?} urgent {} {:?} {:?}",
        message.term.0,
        message.leader.map(NodeId::index),
        message.status.leaving,
        message.status.peers_heard.bits(),
        version.term.0,
        version.number,
        message.election,
        message.wants_ack,
        message.ack,
        message.document,
    )
}
