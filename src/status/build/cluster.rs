//! Builds the cluster part of the status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::cib::{Digest, DocumentId, Time};
use failover::core::{self, Missing, NodeView, VipView};
use failover::placement::{Readiness, file_digest};
use failover::{
    Assignment, BootTime, Feature, Lack, LinkId, NodeId, NodeState, Reachability, Role, Score, Verdicts,
    VipFault, VipId,
};
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};

use crate::cluster::cib::PredictedPlacement;
use crate::cluster::history::{History, Subject};
use crate::cluster::{self as thread, ClusterReport, Names, Tense, sync};
use crate::config;
use crate::status::cluster::{
    Announced, Cib, Cluster, LeaseState, Link, LinkState, Node, Pair, PlannedMove, Sync, SyncDirection,
    SyncState,
};
use crate::status::summary::{Summary, Traffic};
use crate::status::{Awaited, Vip, VipMonitor};
use crate::support::format::listed;

pub(crate) struct ClusterSnapshot<'a> {
    pub(crate) names: &'a Names,
    pub(crate) me: NodeId,
    pub(crate) report: Arc<ClusterReport>,
    pub(crate) sync: Arc<sync::SyncReport>,
    /// The status summaries received from the other directors.
    pub(crate) summaries: BTreeMap<NodeId, Arc<Summary>>,
    pub(crate) keys: thread::KeyState,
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
        let mut nodes = Vec::new();
        for (id, configured) in cluster.slots() {
            // After a change of members, the cluster thread's report lags behind the configuration for a moment.
            if let Some(node_view) = view.node(id)
                && node_view.member == configured.id
            {
                nodes.push(self.node(id, configured, node_view, traffic));
            }
        }

        let voters = &view.latest_document().cib().voters;
        let mut missing_voters = Vec::new();
        for (id, name) in voters.iter().flat_map(|voters| &voters.nodes) {
            let is_configured = cluster.node(name).is_some_and(|node| node.id == *id);
            if !is_configured {
                missing_voters.push(name.clone());
            }
        }

        let rejected = self.report.rejections.iter();
        let abstaining = view.nodes.iter().filter(|node| node.state.is_heard() && view.abstains(node));
        Cluster {
            quorate: view.quorate,
            since: self.history.since(Subject::Quorum),
            dc: view.leader.map(|leader| self.names.node(leader)),
            term: view.term.0,
            policy: cluster.policy.into(),
            tie_break: cluster.tie_break.map(|tie_break| <&str>::from(tie_break).to_owned()),
            pair: view.pair.as_ref().map(|pair| self.pair(cluster, pair)),
            risks: cluster.risks(),
            voters: (cluster.has_ids || voters.is_some()).then_some(view.voters),
            missing_voters,
            votes: nodes.iter().filter(|node| node.voter && node.state.is_heard()).count(),
            abstaining: abstaining.map(|node| node.name.clone()).collect(),
            votes_needed: view.needed,
            cib: Cib { committed: true, ..cib(view.document.id(), view.document.digest()) },
            nodes,
            rejected: rejected.map(|(why, count)| ((*why).to_owned(), *count)).collect(),
            unknown_senders: self.report.unknown_senders,
            storage_error: self
                .report
                .storage_errors
                .first()
                .map(|error| format!("{}: {}", error.file, error.reason)),
            slow_write_seconds: view.slow_write.map(|time| time.as_secs_f64()),
            enforcement_error: self.report.enforcement_error.clone(),
            sync_error: self.sync.error.clone(),
            cut_off: None,
            age_seconds: self.moment.since(self.report.at).as_secs_f64(),
        }
    }

    fn pair(&self, cluster: &config::Cluster, view: &core::PairView) -> Pair {
        let pair = Pair {
            partner: self.names.node(view.partner),
            divided: view.is_divided,
            contested: view.contested.iter().map(|vip| self.names.vip(*vip)).collect(),
            ..Pair::default()
        };
        let Some(config::TieBreak::Gateway(gateway)) = cluster.tie_break else { return pair };
        Pair {
            gateway: Some(gateway),
            gateway_silent: view.is_gateway_silent,
            broadcasts_lost: view.are_broadcasts_lost,
            partner_unenforced: view.is_partner_unenforced,
            ..pair
        }
    }

    pub(super) fn vip(&self, vip: &config::Vip) -> Vip {
        let id = VipId::of(vip.name.as_str());
        let view = &self.report.view;
        let vip_view = view.vip(id);
        let (lease, remaining) = self.lease(vip_view);
        let mine = lease == LeaseState::Held;
        let owner = if mine {
            Some(self.me)
        } else if view.quorate {
            vip_view.and_then(|vip| vip.owner)
        } else {
            // Without a quorum, this node does not know the decisions of the majority.
            None
        };

        let placed_at = self.history.since(Subject::Vip(id));
        let changed_at = if mine {
            placed_at.max(self.history.since(Subject::Lease(id)))
        } else if view.quorate {
            placed_at
        } else {
            placed_at.max(self.history.since(Subject::Quorum))
        };

        let previous_owner = self.history.previous_owner(id).filter(|node| view.node(*node).is_some());
        let reserved_for = vip_view.and_then(|vip| vip.reserved_for).map(|node| self.names.node(node));
        let is_unmanaged = vip_view.is_some_and(|vip| vip.unmanaged);
        let is_network_reached = self.report.is_network_reached(id);
        let owner_view = owner.and_then(|owner| view.node(owner));
        let lacks_assignment =
            |node: &NodeView| node.status.reachability.of(id).assignment != Assignment::Holds;
        let bans = vip.prefer.iter().filter(|(_, score)| **score == Score::NEG_INFINITY);

        let mut reason = self.reason(vip_view, mine);
        let is_yielded = |address: &_| self.report.yielded.contains(address);
        let yielded: Vec<_> = vip.addresses.iter().map(IpNet::addr).filter(is_yielded).collect();
        if mine && !yielded.is_empty() {
            reason =
                format!("{reason}; a director with another file has {} in another VIP", listed(&yielded, 3));
        }

        Vip {
            name: vip.name.to_string(),
            addresses: vip.addresses.clone(),
            interface: vip.interface.to_string(),
            owner: owner.map(|owner| self.names.node(owner)),
            previous_owner: previous_owner.map(|node| self.names.node(node)),
            mine,
            since: placed_at,
            changed_at: Some(changed_at),
            reason,
            lease,
            lease_remaining_seconds: remaining.map(|left| left.as_secs_f64()),
            moved_to: vip_view.and_then(|vip| vip.moved_to).map(|node| self.names.node(node)),
            reserved_for: reserved_for.clone(),
            unmanaged_at: if is_unmanaged { reserved_for } else { None },
            obstacles: self.obstacles(vip, owner),
            banned: bans.map(|(node, _)| node.to_string()).collect(),
            awaits: self.awaits(vip),
            announced: if mine { self.announcements(id) } else { None },
            moves_total: self.history.changes(Subject::Vip(id)),
            last_move: self.last_move(id),
            with: vip.with.as_ref().map(ToString::to_string),
            monitors: self.monitors(id, vip, owner),
            isolated: self
                .directors_with(id, |reachability| reachability.network.is_isolated(is_network_reached)),
            pending: owner_view.is_some_and(lacks_assignment),
            assignment_failed: self
                .directors_with(id, |reachability| reachability.assignment == Assignment::Failed),
            missing_addresses: owner.map_or_default(|owner| self.missing_addresses(vip, owner)),
            incomplete_on: self.heard_nodes(|node| Lack::find(&node.status.lacks, id) == Some(Lack::Partial)),
            failed_on: self.heard_nodes(|node| node.status.faults.contains(&(id, VipFault::FailedTooOften))),
            ..Vip::default()
        }
    }

    /// The addresses of a VIP that its owner lacks. Heartbeats say whether there are any, and the owner's summary says which.
    fn missing_addresses(&self, vip: &config::Vip, owner: NodeId) -> Vec<IpNet> {
        let id = VipId::of(vip.name.as_str());
        let owner_view = self.report.view.node(owner).filter(|node| node.state.is_heard());
        let Some(lack) = owner_view.and_then(|node| Lack::find(&node.status.lacks, id)) else {
            return Vec::new();
        };
        let reported =
            self.summaries.get(&owner).and_then(|summary| summary.missing_addresses.get(vip.name.as_str()));
        let is_missing = |net: &&IpNet| match lack {
            Lack::Pending | Lack::Total => true,
            Lack::Partial if owner == self.me => self.report.refused.contains(&(id, net.addr())),
            Lack::Partial => reported.is_some_and(|reported| reported.contains(net)),
        };
        vip.addresses.iter().filter(is_missing).copied().collect()
    }

    /// The state of this node's lease on a VIP, and the remaining time if the lease can expire.
    fn lease(&self, vip: Option<&VipView>) -> (LeaseState, Option<Duration>) {
        match vip.map(|vip| vip.lease) {
            None | Some(core::LeaseState::None) => (LeaseState::None, None),
            Some(core::LeaseState::Requested) => (LeaseState::Requested, None),
            Some(core::LeaseState::Held { until, .. }) => {
                let expires = until < BootTime::MAX;
                (LeaseState::Held, expires.then(|| until.since(self.moment)))
            }
            Some(core::LeaseState::Releasing) => (LeaseState::Releasing, None),
        }
    }

    fn announcements(&self, vip: VipId) -> Option<Announced> {
        let (_, announcements) = self.report.announced.iter().find(|(id, _)| *id == vip)?;
        Some(announced(announcements))
    }

    /// The names of the heard directors on which a VIP has a matching reachability.
    fn directors_with(&self, vip: VipId, matches: impl Fn(Reachability) -> bool) -> Vec<String> {
        self.heard_nodes(|node| matches(node.status.reachability.of(vip)))
    }

    fn heard_nodes(&self, matches: impl Fn(&NodeView) -> bool) -> Vec<String> {
        let heard = self.report.view.nodes.iter().filter(|node| node.state.is_heard());
        heard.filter(|node| matches(node)).map(|node| node.name.clone()).collect()
    }

    fn monitors(&self, id: VipId, vip: &config::Vip, owner: Option<NodeId>) -> Vec<VipMonitor> {
        let passing = |verdicts: &Verdicts| !(verdicts.failing | verdicts.unknown);
        let failing = |verdicts: &Verdicts| verdicts.failing;
        let owner = owner.map(|owner| self.names.node(owner));
        let monitors = vip.monitors.iter().enumerate().map(|(position, monitor)| {
            let mut passes_on = self.nodes_with_verdict(id, position, passing);
            // The other directors report a pass only so that they can get the VIP.
            passes_on.retain(|node| !monitor.owner_only || owner.as_ref() == Some(node));
            let fails_on = self.nodes_with_verdict(id, position, failing);
            VipMonitor { passes_on, fails_on, ..VipMonitor::of(monitor) }
        });
        monitors.collect()
    }

    /// The heard nodes on which the VIP's monitor at `position` is in the bit set that `select` takes from their verdicts.
    fn nodes_with_verdict(&self, vip: VipId, position: usize, select: fn(&Verdicts) -> u8) -> Vec<String> {
        let view = &self.report.view;
        let local_digest = view.node(self.me).map(|node| file_digest(node.status.config_digest));
        let includes_monitor = |verdicts: &Verdicts| {
            verdicts.vip == vip && Verdicts::positions(select(verdicts)).any(|selected| selected == position)
        };

        let mut names = Vec::new();
        for node in view.nodes.iter().filter(|node| node.state.is_heard()) {
            // In another file, the same position can belong to another monitor.
            let has_same_file = local_digest == Some(file_digest(node.status.config_digest));
            if has_same_file && node.status.verdicts.iter().any(includes_monitor) {
                names.push(node.name.clone());
            }
        }
        names
    }

    fn last_move(&self, vip: VipId) -> Option<PlannedMove> {
        if !self.report.view.format_level.has(Feature::ComparedMoves) {
            return None;
        }
        let moved = self.sync.moved.get(&vip)?;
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
        let local_report = self.sync.missing();
        let reports =
            self.summaries.values().map(|summary| &summary.missing_connections).chain([&local_report]);
        reports.filter_map(|missing| missing.get(node).copied()).fold(0, u64::saturating_add)
    }

    /// The node that will own a VIP when it is ready, or when `preempt_delay` has passed.
    fn awaits(&self, vip: &config::Vip) -> Option<Awaited> {
        let placement = self.placements.iter().find(|placement| placement.vip == vip.name.as_str())?;
        let owner = placement.now?;
        let prefers_other_node = placement.then != Some(owner);
        if prefers_other_node {
            if vip.preempt_delay.is_zero() {
                return None;
            }
            let next_owner = placement.candidate(placement.then?)?;
            let why = format!("preempt_delay is {}", Time(vip.preempt_delay));
            return Some(Awaited { node: next_owner.name.clone(), why });
        }

        let (awaited, mut why) = placement.awaited()?;
        let id = awaited.priority.node.0;
        if awaited.priority.readiness == Readiness::Checks
            && let Some(node) = self.report.view.node(id)
            && let Some(detail) = self.not_ready(id, node)
        {
            why = detail;
        }
        Some(Awaited { node: awaited.name.clone(), why })
    }

    /// Why a node is not ready to take over VIPs. Heartbeats tell only the kind of reason.
    fn not_ready(&self, id: NodeId, node: &NodeView) -> Option<String> {
        let kind = Readiness::of(Some(node.status.not_ready?), true);
        if kind == Readiness::Config {
            // During a switch, all nodes report this reason, although their files are equal.
            return Some("it has not completed the switch to the cluster's current file".to_owned());
        }
        if kind != Readiness::Checks {
            return Some(kind.to_string());
        }
        let detail = if id == self.me {
            self.missing()
        } else {
            self.summaries.get(&id).and_then(|summary| summary.not_ready.clone())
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

        let mut missing = Vec::new();
        if !names.is_empty() {
            let names = names.join(" and ");
            missing.push(format!("it does not have the connections of {names} yet{progress}"));
        }
        if checks {
            missing.push("its checks have not been repeated since it returned".to_owned());
        }
        if packets {
            missing.push("no host has answered since its interface has a carrier".to_owned());
        }
        (!missing.is_empty()).then(|| missing.join(", "))
    }

    /// Why the other nodes cannot take over a VIP from its owner.
    /// These texts are released, as values of a label of `lvsd_takeover_blockers`.
    fn obstacles(&self, vip: &config::Vip, owner: Option<NodeId>) -> BTreeMap<String, String> {
        // The prediction for a follower excludes all nodes but the next owner of its leader, although others could take the group over.
        let deciding_vip = match &vip.with {
            Some(leader) if owner.is_some() => leader,
            _ => &vip.name,
        };
        let takeover = self.takeovers.iter().find(|takeover| takeover.vip == deciding_vip.as_str());

        let mut obstacles = BTreeMap::new();
        for (node, _) in self.report.view.nodes() {
            if Some(node) == owner {
                continue;
            }
            let mut obstacle = takeover_obstacle(takeover, node);
            if obstacle.is_none() && vip.with.is_some() {
                obstacle = self.fault(node, VipId::of(vip.name.as_str()));
            }
            if let Some(obstacle) = obstacle {
                obstacles.insert(self.names.node(node), obstacle);
            }
        }
        obstacles
    }

    /// The fault that keeps a node from owning a VIP.
    fn fault(&self, node: NodeId, vip: VipId) -> Option<String> {
        let faults = &self.report.view.node(node)?.status.faults;
        let (_, fault) = faults.iter().find(|(id, _)| *id == vip)?;
        (*fault != VipFault::FailedTooOften).then(|| fault.to_string())
    }

    fn reason(&self, vip: Option<&VipView>, mine: bool) -> String {
        if !self.report.view.quorate && !mine {
            "no quorum, so the owner is unknown".to_owned()
        } else if let Some(vip) = vip
            && let Some(cause) = vip.reason
        {
            self.names.reason(vip.id, cause, Tense::Past)
        } else {
            "not placed yet".to_owned()
        }
    }

    fn node(&self, id: NodeId, node: &config::Node, node_view: &NodeView, local_traffic: Traffic) -> Node {
        let local_node = self.report.view.node(self.me);
        let local_digest = local_node.and_then(NodeView::config_digest);
        let digest = node_view.config_digest();
        let both_are_directors =
            node_view.role == Role::Director && local_node.is_none_or(|local| local.role == Role::Director);

        let state = node_view.state;
        let report_age = self.moment.since(self.report.at);
        let silence = if id == self.me {
            Some(Duration::ZERO)
        } else {
            node_view.silence.map(|silence| silence + report_age)
        };

        let peers_heard =
            node_view.status.peers_heard.iter().filter(|peer| self.report.view.node(*peer).is_some());
        let faults = node_view.status.faults.iter();
        let summary = self.summaries.get(&id);
        let voters = self.report.view.latest_document().cib().voters.as_ref();
        Node {
            name: node.name.to_string(),
            role: node.role.into(),
            voter: node_view.is_voter,
            retiring: voters.is_some_and(|voters| voters.retiring.contains(&node.id)),
            state,
            since: match state {
                NodeState::Suspect | NodeState::Dead | NodeState::Left => {
                    self.ago(silence.unwrap_or_default())
                }
                _ => self.history.since(Subject::Node(id)),
            },
            last_heard_seconds: silence.map(|silence| silence.as_secs_f64()),
            late: node_view.late,
            config_match: digest.map(|digest| local_digest.map(file_digest) == Some(file_digest(digest))),
            realservers_match: if both_are_directors {
                digest.map(|digest| local_digest == Some(digest))
            } else {
                None
            },
            cib: node_view
                .document
                .map(|document| Cib { committed: document.committed, ..cib(document.id, document.digest) }),
            cib_match: node_view
                .document
                .map(|document| document.digest == self.report.view.document.digest()),
            deadtime_match: node_view
                .lease
                .map(|lease| local_node.is_some_and(|local| local.lease == Some(lease))),
            not_ready: self.not_ready(id, node_view),
            distrusted_until: node_view.distrusted_until.and_then(|until| {
                let left = SignedDuration::try_from(until.since(self.moment)).ok()?;
                self.now.checked_add(left).ok()
            }),
            peers_heard: peers_heard.map(|peer| self.names.node(peer)).collect(),
            connectivity: node_view.status.connectivity,
            faults: faults.map(|(vip, fault)| (self.names.vip(*vip), fault.to_string())).collect(),
            links: self.links(id, node, node_view),
            sync: self.sync.peers.get(&id).map(|peer| Sync {
                sent: self.sync_direction(&peer.sending),
                received: self.sync_direction(&peer.receiving),
            }),
            missing_connections: self.missing_connections(node.name.as_str()),
            traffic: if id == self.me {
                local_traffic
            } else {
                summary.map_or_default(|summary| summary.traffic())
            },
            problems: summary.map_or_default(|summary| summary.problems.clone()),
            impaired_services: summary.and_then(|summary| summary.impaired_services.clone()),
            version: summary.map(|summary| summary.version.clone()),
            clock_offset_seconds: summary.and_then(|summary| {
                Some(summary.generated_at?.duration_since(summary.received_at?).as_secs_f64())
            }),
        }
    }

    fn links(&self, id: NodeId, node: &config::Node, node_view: &NodeView) -> Vec<Link> {
        let mut links = Vec::new();
        for (number, (address, link)) in (0..).zip(node.links.iter().zip(&node_view.links)) {
            links.push(Link {
                address: *address,
                state: if link.up { LinkState::Up } else { LinkState::Down },
                since: self.history.since(Subject::Link(id, LinkId(number))),
                received: link.received,
                lost: link.lost,
            });
        }
        links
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

/// Why a node cannot get a VIP, according to the prediction for a failure of its owner.
fn takeover_obstacle(takeover: Option<&PredictedPlacement>, node: NodeId) -> Option<String> {
    let Some(takeover) = takeover else {
        return Some("the active document does not declare it".to_owned());
    };
    if takeover.now == Some(node) {
        return None;
    }
    let error = takeover.candidate(node)?.move_error.as_ref()?;
    Some(error.why.clone())
}

fn cib(id: DocumentId, digest: Digest) -> Cib {
    Cib { version: id.version.to_string(), term: id.term.0, digest: digest.to_string(), committed: false }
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
