//! Builds the cluster part of the status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::cib::{Digest, DocumentId, Time};
use failover::core::{self, Missing, NodeView, VipView};
use failover::placement::{Readiness, file_digest};
use failover::{Assignment, BootTime, LinkId, NodeId, NodeState, Reachability, Role, Verdicts, VipId};
use jiff::{SignedDuration, Timestamp};

use crate::cluster::cib::PredictedPlacement;
use crate::cluster::history::{History, Subject};
use crate::cluster::{self as thread, Names, Report, Tense, sync};
use crate::config;
use crate::status::cluster::{
    Announced, Cib, Cluster, LeaseState, Link, LinkState, Node, PlannedMove, Sync, SyncDirection, SyncState,
};
use crate::status::summary::{Summary, Traffic};
use crate::status::{Awaited, Vip, VipMonitor};

pub(crate) struct ClusterSnapshot<'a> {
    pub(crate) names: &'a Names,
    pub(crate) me: NodeId,
    pub(crate) report: Arc<Report>,
    pub(crate) sync: Arc<sync::Report>,
    /// The status summaries received from the other directors.
    pub(crate) summaries: BTreeMap<NodeId, Arc<Summary>>,
    pub(crate) history: &'a History,
    /// Which node would get each VIP if its owner failed.
    pub(crate) takeovers: Vec<PredictedPlacement>,
    /// Which node should own each VIP in the cluster's current state.
    pub(crate) placements: Vec<PredictedPlacement>,
    /// The current time on the boot clock, which the cluster thread's report uses.
    pub(crate) moment: BootTime,
    pub(crate) now: Timestamp,
}

impl ClusterSnapshot<'_> {
    /// Builds the cluster's status. `traffic` is this director's own traffic.
    pub(super) fn cluster(&self, cluster: &config::Cluster, traffic: Traffic) -> Cluster {
        let view = &self.report.view;
        // After a change of members, the cluster thread's report lags behind the configuration for a moment.
        let nodes = cluster.slots().filter_map(|(id, node)| {
            Some(self.node(id, node, view.node(id).filter(|it| it.member == node.id)?, traffic))
        });
        let nodes: Vec<Node> = nodes.collect();
        let voters = &view.latest_document().cib().voters;
        let missing = voters
            .iter()
            .flat_map(|it| &it.nodes)
            .filter(|(id, name)| cluster.node(name).is_none_or(|it| it.id != **id));
        let rejected = self.report.rejections.iter();
        Cluster {
            quorate: view.quorate,
            since: self.history.since(Subject::Quorum),
            dc: view.leader.map(|leader| self.names.node(leader)),
            term: view.term.0,
            policy: cluster.policy.name().to_owned(),
            tie_break: cluster.tie_break.map(|it| <&str>::from(it).to_owned()),
            risks: cluster.risks(),
            voters: (cluster.has_ids || voters.is_some()).then_some(view.voters),
            missing_voters: missing.map(|(_, name)| name.clone()).collect(),
            votes: nodes.iter().filter(|node| node.voter && node.state.is_heard()).count(),
            votes_needed: view.needed,
            cib: Cib { committed: true, ..cib(view.document.id(), view.document.digest()) },
            nodes,
            rejected: rejected.map(|(why, count)| ((*why).to_owned(), *count)).collect(),
            unknown_senders: self.report.unknown_senders,
            storage_error: self.report.storage_error.clone(),
            enforcement_error: self.report.enforcement_error.clone(),
            sync_error: self.sync.error.clone(),
            age_seconds: self.moment.since(self.report.at).as_secs_f64(),
        }
    }

    pub(super) fn vip(&self, vip: &config::Vip) -> Vip {
        let id = VipId::of(vip.name.as_str());
        let view = &self.report.view;
        let seen = view.vip(id);
        let (lease, remaining) = match seen.map(|seen| seen.lease) {
            None | Some(core::LeaseState::None) => (LeaseState::None, None),
            Some(core::LeaseState::Requested) => (LeaseState::Requested, None),
            Some(core::LeaseState::Held { until, .. }) => {
                let ends = until < BootTime::MAX;
                (LeaseState::Held, ends.then(|| until.since(self.moment)))
            }
            Some(core::LeaseState::Releasing) => (LeaseState::Releasing, None),
        };
        let mine = lease == LeaseState::Held;
        // Without a quorum, this node does not know the decisions of the majority.
        let owner = if mine { Some(self.me) } else { seen.and_then(|it| it.owner).filter(|_| view.quorate) };
        let announced = self.report.announced.iter().find(|(announced, _)| *announced == id && mine);
        let reserved_for = seen.and_then(|seen| seen.reserved_for).map(|node| self.names.node(node));
        let is_reached = self.report.is_network_reached(id);
        Vip {
            name: vip.name.to_string(),
            addresses: vip.addresses.iter().map(ToString::to_string).collect(),
            interface: vip.interface.to_string(),
            owner: owner.map(|owner| self.names.node(owner)),
            previous_owner: self
                .history
                .previous_owner(id)
                .filter(|it| view.node(*it).is_some())
                .map(|it| self.names.node(it)),
            mine,
            since: self.history.since(Subject::Vip(id)),
            reason: self.reason(seen, mine),
            lease,
            lease_remaining_seconds: remaining.map(|left| left.as_secs_f64()),
            moved_to: seen.and_then(|seen| seen.moved_to).map(|node| self.names.node(node)),
            reserved_for: reserved_for.clone(),
            unmanaged_at: reserved_for.filter(|_| seen.is_some_and(|seen| seen.unmanaged)),
            obstacles: self.obstacles(vip, owner),
            awaits: self.awaits(vip),
            announced: announced.map(|(_, announced)| self::announced(announced)),
            moves_total: self.history.changes(Subject::Vip(id)),
            last_move: self.last_move(id),
            with: vip.with.as_ref().map(ToString::to_string),
            monitors: self.monitors(id, vip),
            isolated: self.directors_with(id, |it| it.network.is_isolated(is_reached)),
            pending: owner
                .and_then(|owner| view.node(owner))
                .is_some_and(|owner| owner.status.reachability.of(id).assignment != Assignment::Holds),
            assignment_failed: self.directors_with(id, |it| it.assignment == Assignment::Failed),
            ..Vip::default()
        }
    }

    /// The names of the heard directors on which a VIP has a matching reachability.
    fn directors_with(&self, vip: VipId, matches: impl Fn(Reachability) -> bool) -> Vec<String> {
        let heard = self.report.view.nodes.iter().filter(|node| node.state.is_heard());
        heard.filter(|node| matches(node.status.reachability.of(vip))).map(|node| node.name.clone()).collect()
    }

    fn monitors(&self, id: VipId, vip: &config::Vip) -> Vec<VipMonitor> {
        let view = &self.report.view;
        let file = |node: &NodeView| file_digest(node.status.config_digest);
        let nodes = |position, set: fn(&Verdicts) -> u8| {
            // In another file, the same position can belong to another monitor.
            let alike = view
                .nodes
                .iter()
                .filter(|node| node.state.is_heard() && view.node(self.me).map(file) == Some(file(node)));
            let is_listed =
                |it: &Verdicts| it.vip == id && Verdicts::positions(set(it)).any(|it| it == position);
            alike
                .filter(|node| node.status.verdicts.iter().any(is_listed))
                .map(|node| node.name.clone())
                .collect()
        };
        let monitors = vip.monitors.iter().enumerate().map(|(position, it)| VipMonitor {
            name: it.name(),
            required: it.required,
            passes_on: nodes(position, |it| !(it.failing | it.unknown)),
            fails_on: nodes(position, |it| it.failing),
            last_check: None,
        });
        monitors.collect()
    }

    fn last_move(&self, vip: VipId) -> Option<PlannedMove> {
        let moved =
            self.sync.moved.get(&vip).filter(|_| self.report.view.format_level >= sync::COMPARE_LEVEL)?;
        Some(PlannedMove {
            at: self.ago(moved.at.elapsed()),
            to: self.names.node(moved.to),
            connections: moved.synced,
            connections_total: moved.total,
            verified: moved.is_verified,
        })
    }

    /// How many connections a node lacks, according to the directors that forward them.
    fn missing_connections(&self, node: &str) -> u64 {
        let own = self.sync.missing();
        let all = self.summaries.values().map(|summary| &summary.missing_connections).chain([&own]);
        all.filter_map(|missing| missing.get(node).copied()).fold(0, u64::saturating_add)
    }

    /// The node that will own a VIP when it is ready, or when `preempt_delay` has passed.
    fn awaits(&self, vip: &config::Vip) -> Option<Awaited> {
        let placement = self.placements.iter().find(|it| it.vip == vip.name.as_str())?;
        placement.now?;
        if placement.then != placement.now {
            let node = placement.candidate(placement.then?)?.name.clone();
            let delay = Time(vip.preempt_delay);
            return (!vip.preempt_delay.is_zero())
                .then(|| Awaited { node, why: format!("preempt_delay is {delay}") });
        }
        let (awaited, why) = placement.awaited()?;
        let id = awaited.priority.node.0;
        let detail = self.report.view.node(id).and_then(|node| self.not_ready(id, node));
        let why = detail.filter(|_| awaited.priority.readiness == Readiness::Checks).unwrap_or(why);
        Some(Awaited { node: awaited.name.clone(), why })
    }

    /// Why a node is not ready to take over VIPs. Heartbeats tell only the kind of reason.
    fn not_ready(&self, id: NodeId, node: &NodeView) -> Option<String> {
        let kind = Readiness::of(Some(node.status.not_ready?), true);
        let detail = match self.summaries.get(&id) {
            _ if kind != Readiness::Checks => None,
            _ if id == self.me => self.missing(),
            summary => summary.and_then(|summary| summary.not_ready.clone()),
        };
        Some(detail.unwrap_or_else(|| kind.to_string()))
    }

    /// What this node still needs after rejoining the cluster before it can take over VIPs, such as synchronised connections.
    fn missing(&self) -> Option<String> {
        let Missing { connections, checks, packets } = self.report.view.missing;
        let names: Vec<_> = connections.iter().map(|node| self.names.node(node)).collect();
        let copies: Vec<_> =
            connections.iter().filter_map(|node| self.sync.peers.get(&node)?.receiving.progress()).collect();
        let progress = if copies.is_empty() { String::new() } else { format!(" ({})", copies.join("; ")) };
        let missing = [
            (!names.is_empty()).then(|| {
                format!("it does not have the connections of {} yet{progress}", names.join(" and "))
            }),
            checks.then(|| "its checks have not been repeated since it returned".to_owned()),
            packets.then(|| "no host has answered since its interface has a carrier".to_owned()),
        ];
        let missing: Vec<_> = missing.into_iter().flatten().collect();
        (!missing.is_empty()).then(|| missing.join(", "))
    }

    /// Why the other nodes cannot take over a VIP from its owner.
    fn obstacles(&self, vip: &config::Vip, owner: Option<NodeId>) -> BTreeMap<String, String> {
        let nodes = self.report.view.nodes().map(|(id, _)| id);
        // The prediction for a follower excludes all nodes but the next owner of its leader, although others could take the group over.
        let deciding = vip.with.as_ref().filter(|_| owner.is_some()).unwrap_or(&vip.name);
        let takeover = self.takeovers.iter().find(|takeover| takeover.vip == deciding.as_str());
        let id = VipId::of(vip.name.as_str());
        let fault = |node| {
            let mut faults = self.report.view.node(node).filter(|_| vip.with.is_some())?.status.faults.iter();
            faults.find(|(vip, _)| *vip == id).map(|(_, fault)| fault.to_string())
        };
        let obstacle = |node| match takeover {
            Some(takeover) if takeover.now == Some(node) => None,
            Some(takeover) => Some(takeover.candidate(node)?.move_error.as_ref()?.why.clone()),
            None => Some("the active document does not declare it".to_owned()),
        };
        let others = nodes.filter(|node| Some(*node) != owner);
        others
            .filter_map(|node| Some((self.names.node(node), obstacle(node).or_else(|| fault(node))?)))
            .collect()
    }

    fn reason(&self, seen: Option<&VipView>, mine: bool) -> String {
        match seen.and_then(|seen| Some((seen.id, seen.reason?))) {
            _ if !self.report.view.quorate && !mine => "no quorum, so the owner is unknown".to_owned(),
            None => "not placed yet".to_owned(),
            Some((vip, cause)) => self.names.reason(vip, cause, Tense::Past),
        }
    }

    fn node(&self, id: NodeId, node: &config::Node, seen: &NodeView, own_traffic: Traffic) -> Node {
        let own = self.report.view.node(self.me);
        let own_config = own.and_then(NodeView::config_digest);
        let state = seen.state;
        let heard = match seen.silence {
            _ if id == self.me => Some(Duration::ZERO),
            silence => silence.map(|silence| silence + self.moment.since(self.report.at)),
        };
        let links = (0..).map(LinkId).zip(&node.links).zip(&seen.links);
        let faults = seen.status.faults.iter();
        let summary = self.summaries.get(&id);
        let voters = self.report.view.latest_document().cib().voters.as_ref();
        Node {
            name: node.name.to_string(),
            role: node.role.name().to_owned(),
            voter: seen.is_voter,
            retiring: voters.is_some_and(|it| it.retiring.contains(&node.id)),
            state,
            since: match state {
                NodeState::Suspect | NodeState::Dead | NodeState::Left => self.ago(heard.unwrap_or_default()),
                _ => self.history.since(Subject::Node(id)),
            },
            last_heard_seconds: heard.map(|heard| heard.as_secs_f64()),
            late: seen.late,
            config_match: seen
                .config_digest()
                .map(|digest| own_config.map(file_digest) == Some(file_digest(digest))),
            realservers_match: seen
                .config_digest()
                .filter(|_| own.into_iter().chain([seen]).all(|node| node.role == Role::Director))
                .map(|digest| own_config == Some(digest)),
            cib: seen.document.map(|it| Cib { committed: it.committed, ..cib(it.id, it.digest) }),
            cib_match: seen.document.map(|it| it.digest == self.report.view.document.digest()),
            deadtime_match: seen.lease.map(|lease| own.is_some_and(|own| own.lease == Some(lease))),
            not_ready: self.not_ready(id, seen),
            distrusted_until: seen.distrusted_until.and_then(|until| {
                let left = SignedDuration::try_from(until.since(self.moment)).ok()?;
                self.now.checked_add(left).ok()
            }),
            peers_heard: seen
                .status
                .peers_heard
                .iter()
                .filter(|it| self.report.view.node(*it).is_some())
                .map(|it| self.names.node(it))
                .collect(),
            connectivity: seen.status.connectivity,
            faults: faults.map(|(vip, fault)| (self.names.vip(*vip), fault.to_string())).collect(),
            links: links
                .map(|((link, address), seen)| Link {
                    address: address.to_string(),
                    state: if seen.up { LinkState::Up } else { LinkState::Down },
                    since: self.history.since(Subject::Link(id, link)),
                    received: seen.received,
                    lost: seen.lost,
                })
                .collect(),
            sync: self.sync.peers.get(&id).map(|peer| Sync {
                sent: self.sync_direction(&peer.sending),
                received: self.sync_direction(&peer.receiving),
            }),
            missing_connections: self.missing_connections(node.name.as_str()),
            traffic: match summary {
                _ if id == self.me => own_traffic,
                summary => summary.map(|summary| summary.traffic()).unwrap_or_default(),
            },
            problems: summary.map(|summary| summary.problems.clone()).unwrap_or_default(),
            impaired_services: summary.and_then(|summary| summary.impaired_services.clone()),
            version: summary.map(|summary| summary.version.clone()),
            clock_offset_seconds: summary.and_then(|summary| {
                Some(summary.generated_at?.duration_since(summary.received_at?).as_secs_f64())
            }),
        }
    }

    fn sync_direction(&self, direction: &sync::Direction) -> SyncDirection {
        let (state, reason) = match &direction.state {
            sync::State::Connecting => (SyncState::Connecting, None),
            sync::State::Copying => (SyncState::Copying, None),
            sync::State::Complete => (SyncState::Complete, None),
            sync::State::Failed(reason) => (SyncState::Failed, Some(reason.clone())),
        };
        SyncDirection {
            state,
            reason,
            since: self.ago(direction.since.elapsed()),
            connections: direction.synced.min(direction.total),
            connections_total: direction.total,
            last_message_seconds: direction.last_message.map(|at| at.elapsed().as_secs_f64()),
            lost: direction.lost,
        }
    }

    fn ago(&self, elapsed: Duration) -> Timestamp {
        self.now.checked_sub(elapsed).unwrap_or(self.now)
    }
}

fn cib(id: DocumentId, digest: Digest) -> Cib {
    let (version, term) = (id.version.to_string(), id.term.0);
    Cib { version, term, digest: digest.to_string(), committed: false }
}

fn announced(announced: &thread::Announced) -> Announced {
    let words = |addresses: &[IpAddr]| addresses.iter().map(ToString::to_string).collect();
    Announced {
        times: announced.times,
        asked: words(&announced.asked),
        confirmed: words(&announced.confirmed),
    }
}

#[cfg(test)]
mod tests;
