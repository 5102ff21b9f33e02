//! The loop of the cluster thread: passes datagrams, timeouts, commands and results to the failover core, and does
//! what the core returns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use failover::channel::{Channel, Received};
use failover::cib::{Document, Version};
use failover::claim::{Claim, Pace};
use failover::core::{
    Core, Event, LocalStatus, Notice, Output, ProposalError, Recovery, Shutdown, View, VipView,
};
use failover::{
    BootId, BootTime, Evidence, LinkId, NodeId, NodeSet, NotReady, Reachabilities, Reachability, Role, VipId,
};
use kernel::lease_filter::{DROP_RESETS, LeaseFilter, Leases};
use kernel::nat::Rules;
use kernel::neighbour::gateway::GatewayPath;
use kernel::{BOOT_ID, boot_id, random};
use model::vip_monitors::MonitorResults;
use support::format::error_text;
use support::watchdog::{Component, Watchdog};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot, watch};

use super::claims::Claims;
use super::first_placements::FirstPlacements;
use super::handovers::{FinishedHandover, Handovers};
use super::leases::{HeldLeases, not_enforced_text};
use super::links::Links;
use super::os::{self, Timer, Waker, now};
use super::relay::{Relay, try_receive};
use super::report::{Announced, ClusterEvent, ClusterReport, Command};
use super::settings::ClusterSettings;
use super::storage::{Identity, Recovered, Storage, Written};
use super::sync::Successor;
use super::sync::Vips;
use super::takeover::addresses::Outcome;
use super::takeover::adopt::adopt_vips;
use super::takeover::interfaces::Linux;
use super::takeover::neighbours::link_probe::Claiming;
use super::takeover::{self, Reply, Takeover, TakeoverThread};

/// The minimum interval between the cluster thread's state reports while nothing happens.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How long a state report that is due waits for the cluster thread to wake for another reason, such as a heartbeat.
const REPORT_DELAY: Duration = Duration::from_millis(800);
/// After this fraction of `keepalive`, the answers to heartbeats are usually there. Reading them together saves wake-ups.
const ANSWER_TIME_DIVISOR: u32 = 20;
/// During a flood of datagrams, reading pauses for at most this fraction of `keepalive`, so that heartbeats are still read in time.
const MAX_PAUSE_DIVISOR: u32 = 10;

type ProposalReply = oneshot::Sender<Result<Version, ProposalError>>;

pub(super) struct Driver {
    core: Core,
    channel: Channel,
    links: Links,
    claims: Claims,
    /// The thread that adds and removes VIP addresses. `None` on a witness.
    takeover: Option<TakeoverThread>,
    takeover_status: takeover::Status,
    /// The VIPs that the takeover thread believes to be on other nodes.
    elsewhere: BTreeSet<VipId>,
    /// The evidence of the other directors, as last sent to the takeover thread.
    peer_evidence: BTreeSet<(VipId, Evidence)>,
    /// The yielded addresses last sent to the takeover thread.
    yielded: BTreeSet<IpAddr>,
    handovers: Handovers,
    first_placements: FirstPlacements,
    leases: HeldLeases,
    /// Why the kernel cannot enforce any lease.
    lease_filter_error: Option<String>,
    storage: Storage,
    /// The unusable CIB files that were not reported to the director yet.
    rejected_files: Vec<String>,
    /// The names of the voters in the committed document, kept to detect changes.
    voters: Vec<String>,

    settings: ClusterSettings,
    /// The nodes on which another program may still manage the VIPs: with `adopt`, every peer from which no heartbeat has arrived yet.
    foreign: BTreeSet<NodeId>,
    /// The link addresses of the directors that are foreign or that no node has ever heard, as last sent to the takeover thread.
    unheard: BTreeMap<IpAddr, NodeId>,
    watchdog: Watchdog,
    director_status: LocalStatus,
    monitors: MonitorResults,
    reachability: Reachabilities,
    /// This node's status as last passed to the failover core, kept to detect changes.
    reported_status: Option<LocalStatus>,
    /// The reply channels of pending CIB proposals, by ticket number.
    proposals: BTreeMap<u64, ProposalReply>,
    last_ticket: u64,
    /// Results of CIB proposals, held back until the next cluster report so that the proposer finds its change in that report.
    proposal_results: Vec<(ProposalReply, Result<Version, ProposalError>)>,

    commands: mpsc::Receiver<Command>,
    pub(super) waker: Waker,
    timer: Timer,
    /// Which sockets of [`Links::fds`] were readable when the thread woke; `None` if they were not polled.
    readable: Option<Vec<bool>>,
    /// Whether a socket of [`Claims::fds`] may be readable.
    may_have_claims: bool,
    /// The end of the pause in reading datagrams during a flood.
    paused_until: BootTime,

    /// Sends events, reports and the results of proposals.
    relay: Relay,
    events: mpsc::Sender<ClusterEvent>,
    lost_events: u64,
    report: watch::Sender<Arc<ClusterReport>>,
    /// The last report without its timestamps and counters. Reading `report` could wait for the relay.
    steady_report: ClusterReport,
    next_report: BootTime,
}

impl Driver {
    /// Resumes the VIPs whose leases are still valid, and removes the addresses of all others from this machine. Opens files
    /// and sockets.
    pub(super) fn prepare(
        settings: ClusterSettings,
        directory: &Path,
        commands: mpsc::Receiver<Command>,
        events: mpsc::Sender<ClusterEvent>,
        rules: Rules,
        vips: Vips,
        watchdog: Watchdog,
    ) -> anyhow::Result<(Self, watch::Receiver<Arc<ClusterReport>>)> {
        let waker = Waker::new()?;
        let foreign = if settings.adopt {
            settings.peers.iter().map(|(node, _)| *node).collect()
        } else {
            BTreeSet::new()
        };
        let StartedTakeover { leases, takeover, lease_filter_error, claim_path } =
            start_takeover(&settings, &foreign, rules, waker.clone(), watchdog.clone())?;

        let identity = Identity { cluster: settings.cluster.clone(), node: settings.node.clone() };
        let (storage, recovered) = Storage::open(directory, &identity, &waker)
            .context("cannot open the files of the vote and the document")?;
        let Recovered { hard_state, documents, rejected } = recovered;

        let now = now();
        let seed = u64::from_ne_bytes(random()?);
        let relay = Relay::start(watchdog.clone()).context("cannot start a thread")?;
        let mut handovers = Handovers::new(vips, relay.clone(), waker.clone());
        let mut core = Core::new(settings.core.clone(), now, hard_state, documents, seed);
        for (vip, lease) in leases.iter() {
            core.resume(vip, lease.end());
            handovers.acquired(vip, lease, false);
        }
        let channel = new_channel(&settings)?;

        let resumed: Vec<_> = leases.iter().map(|(vip, _)| (vip, Announced::default())).collect();
        let report = ClusterReport {
            at: now,
            view: core.view(now),
            announced: resumed.clone(),
            enforced: Vec::new(),
            refused: Vec::new(),
            yielded: Vec::new(),
            enforcement_error: None,
            rejections: Vec::new(),
            unknown_senders: 0,
            duplicates: NodeSet::default(),
            storage_errors: Vec::new(),
            left: false,
            staying: Vec::new(),
            unreachable_fallbacks: BTreeSet::new(),
        };
        let voters = voters(&report.view.document);
        let steady_report = report.clone().steady();
        let (report, reports) = watch::channel(Arc::new(report));

        let driver = Self {
            core,
            channel,
            links: Links::open(now, settings.port, &settings.own, &settings.peers),
            claims: Claims::default(),
            takeover,
            takeover_status: takeover::Status {
                announced: resumed,
                claim_path,
                ..takeover::Status::default()
            },
            elsewhere: BTreeSet::new(),
            peer_evidence: BTreeSet::new(),
            yielded: BTreeSet::new(),
            handovers,
            first_placements: FirstPlacements::default(),
            leases,
            lease_filter_error,
            storage,
            rejected_files: rejected,
            voters,
            settings,
            foreign,
            unheard: BTreeMap::new(),
            watchdog,
            director_status: LocalStatus {
                recovery: Recovery { checked: Some(BootTime::default()), ..Recovery::default() },
                ..LocalStatus::default()
            },
            monitors: MonitorResults::default(),
            reachability: Reachabilities::default(),
            reported_status: None,
            proposals: BTreeMap::new(),
            last_ticket: 0,
            proposal_results: Vec::new(),
            commands,
            waker,
            timer: Timer::new().context("cannot create a timer")?,
            readable: None,
            may_have_claims: false,
            paused_until: now,
            relay,
            events,
            lost_events: 0,
            report,
            steady_report,
            next_report: now,
        };
        Ok((driver, reports))
    }

    /// Runs the cluster thread until its command queue is closed, or until the thread cannot wait for events any more. Then removes the
    /// addresses of the VIPs that do not stay.
    pub(super) fn run(mut self: Box<Self>) -> anyhow::Result<()> {
        for file in std::mem::take(&mut self.rejected_files) {
            self.send_event(ClusterEvent::StoredFileRejected(file));
        }
        for denied in os::use_realtime() {
            // A witness may run without privileges, so it does not warn that real-time scheduling is denied.
            if !self.settings.is_witness() {
                self.send_event(ClusterEvent::RealtimeDenied(denied));
            }
        }
        if let Some(error) = self.lease_filter_error.clone() {
            self.send_event(ClusterEvent::LeasesNotEnforced(error));
        }

        let result = loop {
            match self.run_once() {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break Ok(()),
                Err(error) => break Err(error),
            }
        };

        let staying = self.staying().collect();
        self.leases.end_all_except(&staying);
        self.send_to_takeover(takeover::Command::KeepAtExit(staying));
        self.relay.flush();
        result
    }

    /// Runs one iteration of the event loop.
    fn run_once(&mut self) -> anyhow::Result<ControlFlow<()>> {
        // Datagrams come before the timeout: if this thread could not run for a while, heartbeats are waiting, and
        // their senders must not be declared dead.
        let start = now();
        let is_paused = start < self.paused_until;
        let flooded = if is_paused { false } else { self.receive() | self.receive_claims() };
        self.links.maintain(start);

        if self.process_commands().is_break() {
            return Ok(ControlFlow::Break(()));
        }
        self.process_written();
        self.process_takeover()?;
        self.process_handovers();
        self.update_status();

        if self.core.poll_timeout().is_none_or(|at| at <= now()) {
            self.core.handle(now(), Event::Timeout);
            let only_heartbeats = self.process_outputs();
            // Nobody serves a VIP while it moves, so answers must then be read at once.
            let is_moving = self.core.awaits_lease() || self.handovers.poll_timeout().is_some();
            if only_heartbeats && !is_moving {
                self.paused_until = now() + self.settings.core.keepalive / ANSWER_TIME_DIVISOR;
            }
        }

        self.leases.renew(&self.core);
        self.publish();
        if flooded {
            self.pause(start);
        }
        self.wait()?;
        Ok(ControlFlow::Continue(()))
    }

    /// Stops reading datagrams for as long as this round has taken. Otherwise a flood would keep this thread busy,
    /// and its real-time priority would keep all other threads of the CPU from running.
    fn pause(&mut self, start: BootTime) {
        let end = now();
        self.paused_until = end + end.since(start).min(self.settings.core.keepalive / MAX_PAUSE_DIVISOR);
    }

    fn wait(&mut self) -> anyhow::Result<()> {
        let is_paused = now() < self.paused_until;
        let pause_end = is_paused.then_some(self.paused_until);
        let report_deadline = self.next_report + REPORT_DELAY;
        let timeouts =
            [self.core.poll_timeout(), self.handovers.poll_timeout(), Some(report_deadline), pause_end];
        if let Some(at) = timeouts.into_iter().flatten().min() {
            self.timer.set(at).context("cannot set a timer")?;
        }

        let mut fds: Vec<&dyn AsFd> = Vec::new();
        fds.push(&self.timer);
        fds.push(&self.waker);
        if !is_paused {
            fds.extend(self.links.fds());
            fds.extend(self.claims.fds());
        }
        let readable = os::poll(&fds).context("cannot wait for its sockets")?;

        if let [_timer, is_woken, sockets @ ..] = readable.as_slice() {
            if *is_woken {
                self.waker.reset();
            }
            let (links, claims) = sockets.split_at_checked(self.links.fds().count()).unwrap_or_default();
            self.readable = if is_paused { None } else { Some(links.to_vec()) };
            self.may_have_claims = is_paused || claims.contains(&true);
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) {
        self.core.handle(now(), event);
        self.process_outputs();
    }

    /// Executes the outputs of the failover core. Returns whether all of them were message transmissions.
    fn process_outputs(&mut self) -> bool {
        // The takeover thread must know the yielded addresses before it acquires their VIP.
        if self.yielded_addresses() != self.yielded {
            self.configure_takeover();
        }

        let mut only_messages = true;
        while let Some(output) = self.core.poll_output() {
            only_messages &= matches!(output, Output::Transmit { .. });
            match output {
                Output::Transmit { to, sequence, mut message } => {
                    self.channel.complete(now(), to, &mut message);
                    for link in self.all_links() {
                        let datagram = self.channel.seal(to, link, sequence, &message);
                        self.links.send(to, link, &datagram);
                    }
                }
                Output::Claim(claim, pace) => self.send_claim(claim, pace),
                Output::StoreHardState(hard_state) => self.storage.hard_state.write(hard_state),
                Output::StoreDocument(document) => {
                    // The leases of a sole voter must be finite before a second voter is on disk.
                    self.leases.renew(&self.core);
                    self.storage.accepted.write(document);
                }
                Output::Committed(document) => self.on_committed(document),
                Output::ProposalDone(ticket, result) => {
                    if let Some(reply) = self.proposals.remove(&ticket) {
                        self.proposal_results.push((reply, result));
                    }
                    self.request_report();
                }
                Output::Acquire(vip) => self.acquire(vip),
                Output::Release(vip) => self.stop_serving(vip),
                Output::Probe(vip) => self.send_to_takeover(takeover::Command::Probe(vip)),
                Output::Announce => self.send_to_takeover(takeover::Command::AnnounceAll),
                Output::RoutedVipsChanged | Output::LacksChanged | Output::ReachabilityChanged => {
                    self.request_report()
                }
                Output::Notice(notice) => self.on_notice(notice),
            }
        }
        only_messages
    }

    /// Begins the lease of a VIP, and has its addresses added.
    fn acquire(&mut self, vip: VipId) {
        let released = self.core.was_released_by_owner(vip);
        let lease_end = self.core.lease(vip).unwrap_or_default();
        let Some(lease) = self.leases.begin(vip, lease_end) else {
            self.core.handle(now(), Event::AcquireFailed(vip));
            return;
        };

        let was_unowned = self.core.was_unowned(vip);
        let is_synced = (released || was_unowned) && self.settings.sync.connections;
        let drop_resets_until = if is_synced { now() + DROP_RESETS } else { BootTime::default() };
        lease.drop_resets(drop_resets_until);
        // The sync thread can shorten that time.
        self.handovers.acquired(vip, lease, was_unowned);
        let released = released && !self.first_placements.may_be_unprobed(vip, now());
        self.send_to_takeover(takeover::Command::Acquire { vip, released, lease });
    }

    /// Passes the end of a VIP's lease to the kernel, and has its addresses removed.
    fn stop_serving(&mut self, vip: VipId) {
        self.leases.renew(&self.core);
        self.send_to_takeover(takeover::Command::Release(vip));
        let enforced = &mut self.takeover_status.enforced;
        if let Some(index) = enforced.iter().position(|other| *other == vip) {
            enforced.remove(index);
            // The kernel drops the VIP's traffic from now on, so another node need not wait until the addresses are gone.
            self.on_stopped(vip);
        }
    }

    /// Leaves out the addresses for which the network answers. A provider sends their traffic to a single machine of its own choice.
    fn yielded_addresses(&self) -> BTreeSet<IpAddr> {
        &self.core.yielded_addresses() - &self.settings.unprobed
    }

    fn configure_takeover(&mut self) {
        self.yielded = self.yielded_addresses();
        self.request_report();
        let config = self.settings.takeover_config(&self.foreign, self.yielded.clone());
        self.send_to_takeover(takeover::Command::Configure(Box::new(config)));
    }

    fn send_to_takeover(&mut self, command: takeover::Command) {
        if let Some(takeover) = &mut self.takeover {
            takeover.send(command);
        }
    }

    /// Handles a VIP that this node has stopped serving: starts the handover if the VIP has a successor, and otherwise releases it.
    fn on_stopped(&mut self, vip: VipId) {
        match self.core.successor(vip) {
            // Nobody serves the VIP during a handover, which a thread that hangs would never complete.
            Some(to) if self.watchdog.is_hung(Component::Sync) || self.core.is_sync_hung(to) => {
                self.send_event(ClusterEvent::ConnectionsLate(vip));
                self.release(vip);
            }
            Some(node) => {
                let format_level = self.steady_report.view.format_level;
                let successor = Successor { node, format_level, lost_links: self.lost_links(vip, node) };
                self.handovers.begin(vip, successor, now(), self.settings.core.deadtime)
            }
            None => {
                self.handovers.postpone(vip);
                self.release(vip);
            }
        }
    }

    /// A peer's addresses on the silent links, if this node is cut off from the network of a VIP. Otherwise a link can merely lose heartbeats.
    fn lost_links(&self, vip: VipId, peer: NodeId) -> Vec<IpAddr> {
        if self.reachability.of(vip).evidence != Evidence::CutOff {
            return Vec::new();
        }
        let Some((_, links)) = self.settings.peers.iter().find(|(node, _)| *node == peer) else {
            return Vec::new();
        };
        let silent = self.core.silent_links(peer);
        silent.filter_map(|link| links.get(usize::from(link.0))).copied().collect()
    }

    /// Lets other nodes own a VIP.
    fn release(&mut self, vip: VipId) {
        self.handovers.released(vip);
        self.core.handle(now(), Event::Released(vip));
    }

    fn process_handovers(&mut self) {
        for FinishedHandover { vip, is_transferred } in self.handovers.finish(now()) {
            if !is_transferred {
                self.send_event(ClusterEvent::ConnectionsLate(vip));
            }
            self.release(vip);
            self.process_outputs();
        }
    }

    fn all_links(&self) -> impl Iterator<Item = LinkId> + use<> {
        (0..self.settings.own.len()).filter_map(|link| u8::try_from(link).ok()).map(LinkId)
    }

    fn on_notice(&mut self, notice: Notice) {
        self.first_placements.on_notice(&notice, now());
        if let Notice::NodeUp(node) = notice {
            let was_foreign = self.foreign.remove(&node);
            if was_foreign {
                self.configure_takeover();
            }
        }
        match notice {
            // Other hosts may have been partitioned together with the returning node, and so have missed the announcements of VIPs.
            Notice::NodeUp(_) | Notice::NodeRestarted(_) | Notice::LinkUp(..) => {
                self.send_to_takeover(takeover::Command::AnnounceAll);
            }
            _ => {}
        }
        self.send_event(ClusterEvent::Notice(notice));
        self.request_report();
    }

    /// Reads and handles a batch of datagrams. Returns whether more may be waiting.
    fn receive(&mut self) -> bool {
        let Self { links, channel, readable, .. } = self;
        let mut events = Vec::new();
        let mut replies = Vec::new();
        let readable = readable.take().unwrap_or_else(|| vec![true; links.fds().count()]);
        let more = links.receive(&readable, |datagram| match channel.open(now(), datagram) {
            Ok(Received::Message(origin, message)) => events.push(Event::Message(origin, message)),
            Ok(Received::Hello { from, link, reply: Some(reply) }) => replies.push((from, link, reply)),
            Ok(Received::Hello { .. }) | Err(_) => {}
        });

        for (from, link, reply) in replies {
            self.links.send(from, link, &reply);
        }
        self.update_unheard();
        for event in events {
            self.handle(event);
        }
        more
    }

    /// Reads and handles a batch of claims and answers of the gateway. Returns whether more may be waiting.
    fn receive_claims(&mut self) -> bool {
        if !self.may_have_claims {
            return false;
        }
        let (events, more) = self.claims.receive();
        for event in events {
            self.handle(event);
        }
        more
    }

    fn send_claim(&mut self, claim: Claim, pace: Pace) {
        // This opens the sockets for the first claim, and after a failure.
        self.configure_claims();
        let before = self.claims.claiming();
        self.claims.send(claim, pace);
        self.follow_claiming(before.as_ref());
    }

    fn configure_claims(&mut self) {
        let before = self.claims.claiming();
        let path = self.takeover_status.claim_path.as_ref();
        if let Err(error) = self.claims.configure(self.settings.claims.as_ref(), path, &self.relay) {
            let text = format!(
                "this director cannot ask the gateway or hear its partner's claims: {}",
                error_text(&error)
            );
            self.send_event(ClusterEvent::InterfaceError(text));
        }
        self.follow_claiming(before.as_ref());
    }

    /// Tells the takeover thread if quick claims have begun or ended.
    fn follow_claiming(&mut self, before: Option<&Claiming>) {
        let claiming = self.claims.claiming();
        if claiming.as_ref() != before {
            self.send_to_takeover(takeover::Command::SetClaiming(claiming));
        }
    }

    /// Tells the takeover thread which directors can have VIPs without a lease.
    fn update_unheard(&mut self) {
        let heard = self.channel.ever_heard();
        let peers = self.settings.peers.iter().filter(|(node, _)| {
            let is_unheard = self.foreign.contains(node) || !heard.contains(*node);
            is_unheard && self.settings.core.role(*node) == Role::Director
        });
        let unheard = peers.flat_map(|(node, links)| links.iter().map(|link| (*link, *node))).collect();
        if unheard != self.unheard {
            self.unheard.clone_from(&unheard);
            self.send_to_takeover(takeover::Command::SetUnheard(unheard));
        }
    }

    /// Handles all queued commands. Breaks once the director has closed the command queue.
    fn process_commands(&mut self) -> ControlFlow<()> {
        loop {
            match try_receive(|context| self.commands.poll_recv(context)) {
                Ok(Command::SetStatus(status)) => {
                    self.director_status = status;
                    self.update_reachability();
                }
                Ok(Command::Announce) => self.send_to_takeover(takeover::Command::AnnounceAll),
                Ok(Command::SetMonitors(results)) => self.monitors = results,
                Ok(Command::Propose { base, document, reply }) => {
                    self.last_ticket += 1;
                    let ticket = self.last_ticket;
                    self.proposals.insert(ticket, reply);
                    self.handle(Event::Propose { ticket, base, document });
                }
                // Only the kernel can end a lease while no daemon runs.
                Ok(Command::Leave(Shutdown::Restart)) if self.enforcement_error().is_some() => {
                    self.handle(Event::Leave(Shutdown::Unknown))
                }
                Ok(Command::Leave(shutdown)) => self.handle(Event::Leave(shutdown)),
                Ok(Command::Reconfigure(settings)) => self.reconfigure(*settings),
                Err(TryRecvError::Empty) => return ControlFlow::Continue(()),
                Err(TryRecvError::Disconnected) => return ControlFlow::Break(()),
            }
        }
    }

    fn reconfigure(&mut self, settings: ClusterSettings) {
        self.channel.set_members(&settings.core.members().collect::<Vec<_>>(), &settings.keys);
        self.channel.set_links(u8::try_from(settings.core.links).unwrap_or(u8::MAX));
        self.links.set_own(&settings.own);
        self.links.set_peers(now(), &settings.peers);
        // A slot that has passed to another member is no longer foreign.
        self.foreign.retain(|node| settings.core.member(*node) == self.settings.core.member(*node));
        let core = Box::new(settings.core.clone());
        self.settings = settings;
        self.configure_claims();
        self.first_placements.on_reload(now());
        let config_digest = self.settings.config_digest;
        self.core.handle(now(), Event::Reconfigured { settings: core, config_digest });
        // The takeover thread gets the new file together with the addresses that this node now yields.
        self.configure_takeover();
        self.process_outputs();
    }

    fn on_committed(&mut self, document: Document) {
        let voters = voters(&document);
        if voters != self.voters && !voters.is_empty() {
            self.send_event(ClusterEvent::VotersChanged(voters.clone()));
        }
        self.voters = voters;
        self.storage.committed.write(document);
    }

    fn process_written(&mut self) {
        while let Some(written) = self.storage.poll() {
            match written {
                Written::HardState(hard_state) => self.handle(Event::HardStateStored(hard_state)),
                Written::Accepted(document) => self.handle(Event::DocumentStored(document)),
                Written::Committed => {}
                Written::Failed => self.request_report(),
            }
        }
    }

    /// Combines the networks, which the takeover thread tests, with the assignments, which the director knows.
    fn update_reachability(&mut self) {
        let assignments = &self.director_status.reachability;
        let networks = self.takeover_status.networks.iter();
        let vips = networks.map(|&(vip, (network, evidence))| {
            (vip, Reachability { network, evidence, ..assignments.of(vip) })
        });
        self.reachability = Reachabilities::new(vips.collect());
    }

    fn update_status(&mut self) {
        let mut status = self.director_status.clone();
        // If neither the kernel nor the takeover thread can silence an address, a move would cause two owners.
        let has_unenforced_vip = self.takeover_status.enforced.len() < self.takeover_status.announced.len();
        let cannot_release = has_unenforced_vip && self.watchdog.is_hung(Component::Takeover);
        if self.watchdog.hung().is_some() && !cannot_release {
            status.not_ready = Some(NotReady::Hung);
        }
        status.is_sync_hung = self.watchdog.is_hung(Component::Sync);
        status.enforces_leases = self.enforcement_error().is_none();
        status.incomplete.clone_from(&self.takeover_status.without_ipv6);
        status.incomplete.extend(self.takeover_status.refused.iter().map(|(vip, _)| *vip));
        status.verdicts = self.monitors.verdicts(now());
        status.config_digest = self.settings.config_digest;
        status.faults.extend(self.takeover_status.faults.iter().copied());
        status.reachability.clone_from(&self.reachability);
        status.recovery.is_untested = self.takeover_status.has_untested_link;
        if self.reported_status.as_ref() != Some(&status) {
            self.reported_status = Some(status.clone());
            self.handle(Event::LocalStatus(status));
        }
    }

    fn process_takeover(&mut self) -> anyhow::Result<()> {
        while let Some(takeover) = &mut self.takeover
            && let Some(reply) = takeover.poll()?
        {
            match reply {
                Reply::Outcome(Outcome::Released(vip), _) => {
                    // Keep the lease if it was acquired again or extended while the addresses were being removed.
                    if self.core.lease(vip).is_none() {
                        self.leases.remove(vip);
                        self.on_stopped(vip);
                    }
                    self.process_outputs();
                }
                Reply::Begun => self.handle(Event::TakeoverBegun),
                Reply::Outcome(Outcome::Serving(vip, is_serving), _) => {
                    self.handle(Event::Serving(vip, is_serving))
                }
                Reply::Outcome(Outcome::AcquireFailed(vip), _) => self.handle(Event::AcquireFailed(vip)),
                Reply::Event(event) => self.send_event(event),
                Reply::Status(status) => {
                    let announced = status.announced.iter().map(|(vip, _)| vip);
                    let announced_before = self.takeover_status.announced.iter().map(|(vip, _)| vip);
                    let have_acquired_vips_changed = !announced.eq(announced_before);
                    if have_acquired_vips_changed || status.refused != self.takeover_status.refused {
                        self.request_report();
                    }
                    self.takeover_status = *status;
                    self.configure_claims();
                    self.update_reachability();
                }
            }
        }
        Ok(())
    }

    /// Sends an event to the director without blocking. Events that do not fit into the queue are dropped and counted.
    fn send_event(&mut self, event: ClusterEvent) {
        if self.lost_events > 0 {
            let sent = self.try_send_event(ClusterEvent::EventsLost(self.lost_events));
            if sent {
                self.lost_events = 0;
            }
        }
        if !self.try_send_event(event) {
            self.lost_events += 1;
        }
    }

    fn try_send_event(&self, event: ClusterEvent) -> bool {
        let Ok(permit) = self.events.clone().try_reserve_owned() else { return false };
        self.relay.post(move || drop(permit.send(event)));
        true
    }

    fn follow_placement(&mut self, view: &View) {
        let is_elsewhere =
            |vip: &&VipView| view.quorate && vip.owner.is_some_and(|owner| owner != self.settings.core.me);
        let elsewhere = view.vips.iter().filter(is_elsewhere).map(|vip| vip.id).collect();
        if elsewhere != self.elsewhere {
            self.elsewhere.clone_from(&elsewhere);
            self.send_to_takeover(takeover::Command::SetElsewhere(elsewhere));
        }
    }

    fn follow_evidence(&mut self, view: &View) {
        let mut evidence = BTreeSet::new();
        for (_, peer) in
            view.nodes().filter(|(id, node)| *id != self.settings.core.me && node.state.is_heard())
        {
            evidence
                .extend(view.vips.iter().map(|vip| (vip.id, peer.status.reachability.of(vip.id).evidence)));
        }
        evidence.retain(|(_, evidence)| *evidence != Evidence::None);
        if evidence != self.peer_evidence {
            self.peer_evidence.clone_from(&evidence);
            self.send_to_takeover(takeover::Command::SetPeerEvidence(evidence));
        }
    }

    fn enforcement_error(&self) -> Option<&String> {
        self.lease_filter_error.as_ref().or(self.takeover_status.enforcement_error.as_ref())
    }

    /// The VIPs that keep their addresses and leases when the daemon ends.
    fn staying(&self) -> impl Iterator<Item = VipId> {
        let is_safe =
            |vip: &VipId| self.core.is_unmanaged(*vip) || self.takeover_status.enforced.contains(vip);
        self.leases.iter().map(|(vip, _)| vip).filter(|vip| self.core.stays(*vip)).filter(is_safe)
    }

    /// Makes the next report due at once.
    fn request_report(&mut self) {
        self.next_report = BootTime::default();
    }

    fn publish(&mut self) {
        let at = now();
        if at < self.next_report {
            return;
        }
        self.watchdog.report(Component::Cluster);

        let view = self.core.view(at);
        let me = self.settings.core.me;
        // A witness never has a VIP, but can run on a realserver with connections at that address.
        if !self.settings.is_witness() {
            self.handovers.report_losses(&view, me, at, self.settings.core.deadtime);
        }
        self.handovers.resume(&view, me, at, self.settings.core.deadtime);
        let awaits_successor = self.handovers.awaits_successor(&view, me);
        // The daemon ends as soon as the awaited heartbeat is reported.
        self.next_report = if awaits_successor { at } else { at + REPORT_INTERVAL };

        let dropped = self.links.dropped();
        let rejections = self.channel.rejections().map(|(reason, count)| (reason.name(), count));
        let report = ClusterReport {
            at,
            view,
            announced: self.takeover_status.announced.clone(),
            enforced: self.takeover_status.enforced.clone(),
            refused: self.takeover_status.refused.clone(),
            yielded: self.yielded.iter().copied().collect(),
            enforcement_error: self.enforcement_error().cloned(),
            rejections: rejections.chain([("overrun", dropped.overrun)]).collect(),
            unknown_senders: dropped.unknown_senders,
            duplicates: self.channel.duplicates(at),
            storage_errors: self.storage.errors(),
            left: self.core.has_left() && !awaits_successor,
            staying: self.staying().collect(),
            unreachable_fallbacks: self.takeover_status.unreachable_fallbacks.clone(),
        };

        self.follow_placement(&report.view);
        self.follow_evidence(&report.view);
        let reported_duplicates = self.steady_report.duplicates;
        for node in report.duplicates.iter().filter(|node| !reported_duplicates.contains(*node)) {
            self.send_event(ClusterEvent::Duplicate(node));
        }

        // Receivers always find the latest report, but are not woken for timestamps and counters.
        let steady = report.clone().steady();
        let has_news = steady != self.steady_report;
        self.steady_report = steady;
        let reports = self.report.clone();
        let proposal_results = std::mem::take(&mut self.proposal_results);
        self.relay.post(move || {
            reports.send_if_modified(|last| {
                *last = Arc::new(report);
                has_news
            });
            for (reply, result) in proposal_results {
                let _ = reply.send(result);
            }
        });
    }
}

fn voters(document: &Document) -> Vec<String> {
    document.cib().voters.iter().flat_map(|voters| voters.nodes.values().cloned()).collect()
}

fn new_channel(settings: &ClusterSettings) -> anyhow::Result<Channel> {
    let boot_id = boot_id().with_context(|| format!("cannot read {BOOT_ID}"))?;
    let boot = BootId::of(&boot_id);
    let session = boot.session(u64::from_ne_bytes(random()?));
    let members: Vec<_> = settings.core.members().collect();
    let links = u8::try_from(settings.core.links).unwrap_or(u8::MAX);
    Ok(Channel::new(settings.core.me, &settings.cluster, &members, links, session, random()?, &settings.keys))
}

struct StartedTakeover {
    /// The leases of the last run that are still valid.
    leases: HeldLeases,
    /// `None` on a witness.
    takeover: Option<TakeoverThread>,
    /// Why the kernel cannot enforce any lease.
    lease_filter_error: Option<String>,
    claim_path: Option<GatewayPath>,
}

/// Starts the thread that adds and removes addresses, unless this node is a witness.
fn start_takeover(
    settings: &ClusterSettings,
    foreign: &BTreeSet<NodeId>,
    rules: Rules,
    waker: Waker,
    watchdog: Watchdog,
) -> anyhow::Result<StartedTakeover> {
    if settings.is_witness() {
        let leases = HeldLeases::new(Leases::unenforced(), Vec::new());
        return Ok(StartedTakeover { leases, takeover: None, lease_filter_error: None, claim_path: None });
    }

    let opened = LeaseFilter::open();
    let lease_filter_error =
        opened.as_ref().err().map(|error| not_enforced_text(&error_text(error), settings.core.deadtime));
    let mut filter = opened.ok();
    if let Some(filter) = &mut filter {
        filter.set_tcx(settings.tcx);
        if !foreign.is_empty() {
            // Leases on adopted VIPs must outlast `initdead`: other nodes that start at the same time grant leases only after that.
            let end = now() + settings.core.initdead * 2;
            adopt_vips(filter, &settings.vips, end, "another program")
                .context("cannot take over VIPs of another program")?;
        }
        // The leases of a node that has just run `lvsd cluster init` begin without an expiry.
        if settings.was_standalone {
            adopt_vips(filter, &settings.vips, BootTime::MAX, "the daemon without a cluster")
                .context("cannot keep the VIPs")?;
        }
    }

    let lease_table = filter.as_ref().map_or_else(Leases::unenforced, LeaseFilter::leases);
    let takeover = Linux::open(filter)
        .and_then(|interfaces| {
            Ok(Takeover::new(interfaces, &settings.takeover_config(foreign, BTreeSet::new()), rules)?)
        })
        .context("cannot remove the addresses of all VIPs")?;
    let leases = HeldLeases::new(lease_table, takeover.leases());
    let claim_path = takeover.claim_path();
    let thread = TakeoverThread::start(takeover, waker, watchdog).context("cannot start a thread")?;
    Ok(StartedTakeover { leases, takeover: Some(thread), lease_filter_error, claim_path })
}
