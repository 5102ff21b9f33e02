//! This director as a member of a cluster: reports its readiness, records events, and runs operators' commands.

mod announcements;
pub(super) mod cib;
mod commands;
mod events;
mod forwarding;
mod maintenance;
pub(super) mod overrides;
mod peers;
mod recovery;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use failover::core::{LocalStatus, NodeView, Notice, Shutdown};
use failover::{Feature, NodeId, NotReady, Role, VipFault, VipId};
use jiff::Timestamp;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::{Cause, MoveTarget, RequestError};
use crate::alert::{DirectorState, Directors, Reach};
use crate::cluster::cib::ConnectivityChecks;
use crate::cluster::history::History;
use crate::cluster::peers::Topic;
use crate::cluster::{ClusterEvent, ClusterReport, ClusterSettings, Command, Handle, Names, now};
use crate::config::{Config, Node};
use crate::model::vip_monitors::MonitorResults;
use crate::model::{Call, PeerReport};
use crate::realservers::checks::Checks;
use crate::realservers::peers::PeerHealth;
use crate::support::events::{Events, Kind};
use crate::support::faults::{FaultKind, Faults};
use crate::support::object::Object;
use crate::support::watchdog::{Component, Watchdog};

use events::Description;
use overrides::{SharedCommand, SharedOverrides};
use recovery::RecoveryTracker;
use routes::ClusterRoutes;

/// How long a director that shuts down waits for other nodes to take over, in addition to the deadtime.
const HANDOVER: Duration = Duration::from_secs(2);
/// How often a stopping director checks whether its VIPs have new owners.
const HANDOVER_CHECK: Duration = Duration::from_millis(5);
/// How long a director that starts waits for the latest CIB, in addition to the deadtime.
const DOCUMENT_TRANSFER: Duration = Duration::from_secs(1);

pub(super) struct ClusterMember {
    pub(super) handle: Handle,
    /// The name of this node.
    node: String,
    pub(super) me: Option<NodeId>,
    /// The nodes of the active configuration.
    members: Vec<Node>,
    deadtime: Duration,
    connectivity_checks: ConnectivityChecks,
    pub(super) history: History,
    /// How often other nodes have restarted without being declared dead in between.
    restarts: BTreeMap<NodeId, u32>,
    /// This director's readiness to take VIPs over, as last sent to the cluster thread.
    reported_status: Option<LocalStatus>,
    reported_monitors: MonitorResults,
    expired_monitors: BTreeSet<Object>,
    /// The object named in the event that reported each ongoing VIP fault. The recovery event must name the same object, even if a reload
    /// has removed the VIP.
    fault_objects: BTreeMap<VipId, Object>,
    recovery: RecoveryTracker,
    pub(super) overrides: SharedOverrides,
    /// Until when this director waits for the latest CIB after its start.
    awaits_document: Option<Instant>,
    /// Since when this director waits to switch forwarding on after its start. `None` if forwarding does not wait.
    forwarding_postponed_since: Option<Instant>,
    /// The cluster state on which the last decisions about routed VIPs and VIP programs were based.
    pub(super) routes: ClusterRoutes,
    /// The VIPs whose drains this director reports to its peers, each with the last time at which this director owned the VIP.
    recently_owned: BTreeMap<VipId, Instant>,
    /// Has an unseen value if the cluster has changed since a status was last scheduled.
    pub(super) status_changes: watch::Receiver<Arc<ClusterReport>>,
    pub(super) peer_reports: watch::Receiver<BTreeMap<NodeId, PeerReport>>,
    usage_calls: mpsc::Receiver<Call>,
    events: Events,
}

/// A cluster-related event that wakes the director's event loop.
pub(super) enum NextEvent {
    Cluster(ClusterEvent),
    /// All health checks have been repeated since this director returned to the cluster.
    ChecksRenewed,
    /// The report of a peer has changed or expired.
    PeerReport,
    /// The attempt to store a realserver override in the CIB has succeeded or failed.
    Override(Box<SharedCommand>),
    /// Another director asks how this one uses a realserver.
    UsageCall(Box<Call>),
}

/// Waits for the next cluster event, forever if there is no cluster. Returns `None` if the cluster thread has ended.
pub(super) async fn next_event(member: &mut Option<ClusterMember>) -> Option<NextEvent> {
    let Some(ClusterMember { handle, recovery, overrides, peer_reports, usage_calls, .. }) = member else {
        return std::future::pending().await;
    };
    tokio::select! {
        event = handle.events.recv() => event.map(NextEvent::Cluster),
        Ok(()) = peer_reports.changed() => Some(NextEvent::PeerReport),
        Some(call) = usage_calls.recv() => Some(NextEvent::UsageCall(Box::new(call))),
        () = recovery.renewed() => Some(NextEvent::ChecksRenewed),
        Some(Ok(command)) = overrides.commands.join_next() => Some(NextEvent::Override(Box::new(command))),
    }
}

/// Waits until the copy of a peer's connections advances or changes its state, or this director rejoins the cluster.
pub(super) fn recovery_change(member: Option<&ClusterMember>) -> impl Future<Output = ()> + use<> {
    let change = member.map(|member| {
        let Handle { report, sync, .. } = &member.handle;
        let RecoveryTracker { copies, returned, .. } = &member.recovery;
        recovery::change(report.clone(), sync.report.clone(), copies.clone(), *returned)
    });
    async move {
        match change {
            Some(change) => change.await,
            None => std::future::pending().await,
        }
    }
}

/// Waits for a change of the cluster state that routed VIPs and VIP programs depend on.
pub(super) fn routes_change(member: Option<&ClusterMember>) -> impl Future<Output = ()> + use<> {
    let watched = member.map(|member| (member.handle.report.clone(), member.me, member.routes.clone()));
    async move {
        if let Some((mut report, me, last_routes)) = watched
            && report.wait_for(|report| ClusterRoutes::new(report, me) != last_routes).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

impl ClusterMember {
    pub(super) fn new(handle: Handle, node: &str, events: Events) -> Self {
        Self {
            me: handle.names.node_named(node),
            status_changes: handle.report.clone(),
            peer_reports: handle.sync.summaries.reports(),
            usage_calls: handle.sync.calls.incoming(Topic::Usage),
            handle,
            node: node.to_owned(),
            members: Vec::new(),
            deadtime: Duration::ZERO,
            connectivity_checks: ConnectivityChecks::default(),
            history: History::new(Timestamp::now()),
            restarts: BTreeMap::new(),
            reported_status: None,
            expired_monitors: BTreeSet::new(),
            reported_monitors: MonitorResults::default(),
            fault_objects: BTreeMap::new(),
            recovery: RecoveryTracker::default(),
            overrides: SharedOverrides::default(),
            awaits_document: None,
            forwarding_postponed_since: None,
            routes: ClusterRoutes::default(),
            recently_owned: BTreeMap::new(),
            events,
        }
    }

    /// Joins the cluster. The IPVS table must be in the kernel.
    pub(super) fn start(&mut self, config: &Config) {
        self.read_config(config);
        self.awaits_document = Some(Instant::now() + self.deadtime + DOCUMENT_TRANSFER);
        if let Err(error) = self.handle.start() {
            self.events.record(Kind::ClusterError, "cluster", error.to_string(), Cause::Start);
        }
    }

    /// Applies a reloaded configuration to this director's cluster membership.
    pub(super) fn configure(&mut self, config: &Config, settings: ClusterSettings) {
        let before = std::mem::take(&mut self.members);
        self.read_config(config);
        self.record_members(&before);
        self.handle.configure(Names::of(config), settings);
    }

    /// Records the nodes that have left or joined.
    fn record_members(&mut self, before: &[Node]) {
        let lacks = |nodes: &[Node], node: &Node| nodes.iter().all(|member| member.id != node.id);
        let object = |node: &Node| Object::Node(node.name.to_string());
        for node in before.iter().filter(|node| lacks(&self.members, node)) {
            self.restarts.remove(&node.id.slot());
            self.events.record(
                Kind::NodeRemoved,
                object(node),
                "the node is no longer a member of the cluster",
                CLUSTER,
            );
        }
        let link_count = before.first().map_or(0, |node| node.links.len());
        for node in &self.members {
            self.history.on_links_added(node.id.slot(), link_count..node.links.len(), Timestamp::now());
        }
        for node in self.members.iter().filter(|node| lacks(before, node)) {
            self.history.on_joined(node.id.slot(), node.links.len(), Timestamp::now());
            let text =
                format!("the node has joined the cluster as a {} with the id {}", node.role.name(), node.id);
            self.events.record(Kind::NodeAdded, object(node), text, CLUSTER);
        }
    }

    fn read_config(&mut self, config: &Config) {
        let Some(cluster) = &config.cluster else { return };
        self.members.clone_from(&cluster.nodes);
        self.deadtime = cluster.deadtime;
        self.connectivity_checks = ConnectivityChecks::of(config);
    }

    /// States the faults of the cluster's threads.
    pub(super) fn report_faults(&self, faults: &Faults) {
        let report = Arc::clone(&self.handle.report.borrow());
        let errors = report.storage_errors.iter().map(|error| (error.object.into(), error.reason.clone()));
        faults.replace(FaultKind::ClusterStorage, errors, CLUSTER);

        let sync = Arc::clone(&self.handle.sync.report.borrow());
        let reason = sync.error.as_ref().map(|error| format!("connection sync does not work: {error}"));
        faults.set(FaultKind::Sync, Object::Connections, reason, "sync");
        let streams = sync.failures().map(|(node, why)| {
            (Object::Node(node.to_owned()), format!("connection sync from {node} does not work: {why}"))
        });
        faults.replace(FaultKind::Stream, streams, "sync");
    }

    /// Whether a VIP is placed on a director on which all its monitors pass.
    pub(super) fn has_working_owner(&self, vip: VipId) -> bool {
        let view = &self.handle.report.borrow().view;
        let Some(owner) = view.vip(vip).and_then(|vip| view.node(vip.owner?)) else { return false };
        owner.status.verdicts.iter().all(|verdicts| verdicts.vip != vip || verdicts.failing == 0)
    }

    pub(super) const fn expired_monitors(&self) -> &BTreeSet<Object> {
        &self.expired_monitors
    }

    /// Reports the results of the monitors of VIPs if they have changed, and records their expiries.
    pub(super) fn report_monitors(&mut self, results: MonitorResults) {
        let mut expired = BTreeSet::new();
        let mut unexpired = Vec::new();
        for (monitor, has_expired) in results.expiries(now()) {
            if has_expired {
                expired.insert(monitor.clone());
            } else {
                unexpired.push(monitor);
            }
        }

        for monitor in expired.difference(&self.expired_monitors) {
            let what = "the monitor counts as failed, because no check has passed for `fall` intervals";
            self.events.record(Kind::VipMonitorFailed, monitor.clone(), what, Cause::Check);
        }
        for monitor in self.expired_monitors.difference(&expired) {
            // A monitor that has failed or was removed is in neither collection.
            if unexpired.contains(&monitor) {
                self.events.record(
                    Kind::VipMonitorPassed,
                    monitor.clone(),
                    "the monitor passes again",
                    Cause::Check,
                );
            }
        }
        self.expired_monitors = expired;

        if self.reported_monitors != results {
            self.reported_monitors = results.clone();
            self.handle.send(Command::SetMonitors(results));
        }
    }

    /// Reports whether this director can take VIPs over, if that has changed.
    pub(super) fn report_readiness(&mut self, mut status: LocalStatus, checks: &Checks) {
        self.recovery.update(&self.handle, checks);
        status.recovery.synced.clone_from(&self.recovery.copies.synced);
        status.recovery.advanced.clone_from(&self.recovery.copies.advanced);
        status.recovery.checked = Some(self.recovery.checked);
        if self.reported_status.as_ref() != Some(&status) {
            self.reported_status = Some(status.clone());
            self.handle.send(Command::SetStatus(status));
        }
    }

    /// Notes that the results of the health checks repeated after rejoining the cluster have been handled.
    pub(super) fn finish_renewal(&mut self) {
        self.recovery.finish_renewal();
    }

    pub(super) const fn has_former_results(&self) -> bool {
        self.recovery.has_former_results()
    }

    pub(super) fn update_routes(&mut self) {
        let report = self.handle.report.borrow();
        self.routes = ClusterRoutes::new(&report, self.me);
        let is_applied = self.routes.is_latest && self.overrides.digest == Some(self.routes.document);
        if self.awaits_document.is_some_and(|deadline| is_applied || deadline <= Instant::now()) {
            self.awaits_document = None;
        }
        if let Some(me) = self.me {
            self.history.compare_selections(&report.view, me, Timestamp::now());
        }
    }

    /// Whether this director still waits for the latest CIB, in which realservers may have been drained while it was stopped.
    pub(super) const fn awaits_document(&self) -> bool {
        self.awaits_document.is_some()
    }

    /// The directors that can send alerts: neither witnesses nor directors that hang.
    pub(super) fn directors(&self, config: &Config, peers: &PeerHealth) -> Option<Directors> {
        let report = self.handle.report.borrow();
        let mut states = Vec::new();
        for (id, node) in report.view.nodes() {
            let is_hung_peer = Some(id) != self.me && node.status.not_ready == Some(NotReady::Hung);
            if node.role == Role::Witness || is_hung_peer {
                continue;
            }
            states.push(DirectorState {
                id,
                state: node.state,
                restarts: self.restarts.get(&id).copied().unwrap_or_default(),
                reach: reach(node, config, &report),
                has_settled: self.peer_reports.borrow().get(&id).is_some_and(|peer| peer.sends_alerts),
            });
        }

        // Routed VIPs need no cluster quorum.
        let needs_majority = !config.vips.is_empty() && config.routed_vips.is_empty();
        let is_isolated = needs_majority && !report.view.quorate && report.announced.is_empty();
        let owned_services = config.services.iter().filter(|service| peers.has_one_owner(config, service));
        let sampled_by_owners = owned_services.map(|service| service.name.to_string()).collect();
        Some(Directors { me: self.me?, states, deadtime: self.deadtime, is_isolated, sampled_by_owners })
    }

    pub(super) fn on_event(&mut self, event: ClusterEvent) {
        self.history.record(&event, Timestamp::now());
        match event {
            ClusterEvent::Notice(Notice::NodeRestarted(id)) => *self.restarts.entry(id).or_default() += 1,
            ClusterEvent::Notice(Notice::LinkDown(id, link)) => {
                self.handle.sync.summaries.on_link_down(id, link)
            }
            _ => {}
        }
        self.record_event(event);
    }

    /// Hands the VIPs over, and waits until other nodes have them or the time is up. With `hear_others`, waits at least until this
    /// node knows which others leave at the same time.
    pub(super) async fn leave(&mut self, shutdown: Shutdown, hear_others: bool, watchdog: &Watchdog) {
        let start = Instant::now();
        let earliest_end = if hear_others { start + self.deadtime } else { start };
        self.handle.send(Command::Leave(shutdown));
        while Instant::now() < earliest_end || self.awaits_handover(start) {
            watchdog.report(Component::Director);
            tokio::time::sleep(HANDOVER_CHECK).await;
        }
        watchdog.report(Component::Director);
        let _ = tokio::time::timeout(HANDOVER, self.handle.sync.vips.until_connections_ended()).await;

        while let Ok(event) = self.handle.events.try_recv() {
            self.record_event(event);
        }
    }

    /// Whether the handover that began at `start` is neither complete nor timed out.
    fn awaits_handover(&self, start: Instant) -> bool {
        let report = Arc::clone(&self.handle.report.borrow());
        // The stream to a dead director fails only after 10 s.
        let is_heard = |id| report.view.node(id).is_some_and(|node| node.state.is_heard());
        let is_handing_over = self.handle.sync.report.borrow().successors().any(is_heard);
        if report.left && !is_handing_over {
            return false;
        }
        // The timeout counts from the last progress, because the inventory of a large connection table takes seconds.
        let last_inventory = self.handle.sync.report.borrow().last_inventory();
        let last_progress = last_inventory.map_or(start, |at| start.max(at.into()));
        last_progress.elapsed() < self.deadtime + HANDOVER
    }

    /// The VIPs that stay on this director when its daemon ends.
    pub(super) fn staying_vips(&self) -> Vec<VipId> {
        self.handle.report.borrow().staying.clone()
    }

    /// The VIPs that no operator has left to another program.
    pub(super) fn managed_vips(&self) -> Vec<VipId> {
        let report = self.handle.report.borrow();
        report.view.vips.iter().filter(|vip| !vip.unmanaged).map(|vip| vip.id).collect()
    }

    /// Why the cluster thread ended unexpectedly.
    pub(super) fn failure(mut self) -> anyhow::Error {
        let error = self.handle.failure();
        let text = format!("the cluster thread ended: {error:#}");
        self.events.record(Kind::ClusterError, "cluster", text, CLUSTER);
        error.context("the cluster thread ended, so this director releases all VIPs and exits")
    }

    fn record_event(&mut self, event: ClusterEvent) {
        let names = &self.handle.names;
        if let ClusterEvent::Notice(Notice::Placed { vip, from: Some(from), to: Some(to), .. }) = event
            && let Some(warning) = commands::loss(&self.handle.report.borrow().view, names, vip, from, to)
        {
            self.events.record(Kind::Warned, Object::Vip(names.vip(vip)), warning, CLUSTER);
        }

        let fault = if let ClusterEvent::Notice(Notice::VipFault(vip, fault)) = event {
            Some((vip, fault))
        } else {
            None
        };
        let Some(description) = events::describe(names, &self.node, event) else { return };
        let Description { kind, subkind, mut object, what } = description;
        if let Some((vip, fault)) = fault {
            object = self.fault_objects.remove(&vip).unwrap_or(object);
            if fault.is_some() {
                self.fault_objects.insert(vip, object.clone());
            }
        }
        self.events.record_with_subkind(kind, subkind, object, what, CLUSTER);
    }
}

const CLUSTER: &str = "cluster";

/// How well a director is connected to the networks of the VIPs and the realservers.
fn reach(node: &NodeView, config: &Config, report: &ClusterReport) -> Reach {
    // Earlier lvsd releases leave all alerts to the first director, so ignore connectivity while the cluster has such a node.
    if !report.view.format_level.has(Feature::ReportsForOthers) {
        return Reach::default();
    }
    let status = &node.status;
    let lacks_link =
        status.faults.iter().any(|(_, fault)| matches!(fault, VipFault::LinkDown | VipFault::NoInterface));
    let is_cut_off = config.vips.iter().any(|vip| {
        let id = VipId::of(vip.name.as_str());
        status.reachability.of(id).network.is_isolated(report.is_network_reached(id))
    });
    Reach { has_interfaces: !lacks_link && !is_cut_off, connectivity: status.connectivity }
}
