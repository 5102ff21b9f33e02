//! The decisions of the designated coordinator (DC): the placement of VIPs, and the nodes and failures in the CIB document.

use std::collections::BTreeMap;

use super::event::{Notice, Outbox};
use super::grace::GracePeriods;
use super::membership::Report;
use super::reach::Reach;
use super::settings::Env;
use super::trust::FlapDamping;
use super::voting::Preparation;
use crate::boot_time::BootTime;
use crate::cib::{Cib, Declaration, Document};
use crate::guard::Guard;
use crate::message::NodeStatus;
use crate::placement::{Constraints, NodeFacts, Readiness, file_digest, majority_config};
use crate::reachability::Reachabilities;
use crate::types::{NodeId, NodeSet, NodeState, Placement, PlacementReason, Placements, VipId};

#[derive(Debug, Default)]
pub(super) struct Coordinator {
    reach: Reach,
    pub(super) grace: GracePeriods,
    pub(super) preparation: Preparation,
    /// Until when a new cluster leader (DC) postpones placement, so that the previous DC's uncommitted CIB document can be committed first.
    wait_for_document: Option<BootTime>,
    /// The last revision of the CIB document that was invalid (too large, for example), kept so that it is reported only once.
    rejected: Option<Cib>,
    /// The fail count of each VIP on each node, and when the count last changed.
    failures: BTreeMap<(VipId, NodeId), (u32, BootTime)>,
    /// Since when the committed CIB document contains fail counts that an operator has reset to 0.
    reset_since: Option<BootTime>,
    /// Pending preemptions by VIP: the node that is preferred to the working owner, and when its `preempt_delay` began.
    preemptions: BTreeMap<VipId, (NodeId, BootTime)>,
}

/// What the cluster leader (DC) knows about all nodes.
#[derive(Debug)]
pub(super) struct Nodes<'a> {
    pub(super) reports: &'a [Report<'a>],
    pub(super) trust: &'a FlapDamping,
    pub(super) majority: usize,
    /// The nodes that get no lease because their CIB document is too old.
    pub(super) fenced: NodeSet,
}

impl Nodes<'_> {
    /// How ready a node is to take a VIP over from `owner`. `config` is the file digest of the majority's configuration.
    fn readiness(
        &self,
        env: &Env,
        reach: &Reach,
        report: &Report<'_>,
        config: u64,
        owner: Option<NodeId>,
    ) -> Readiness {
        let (node, Some(status)) = (report.node, report.connected()) else { return Readiness::Minority };
        Readiness::of(status.not_ready, file_digest(status.config_digest) == config).limited(
            !reach.is_minority(env, node, owner),
            owner.is_none_or(|owner| status.peers_heard.contains(owner) && report.knows_owner(owner)),
            self.trust.distrusted_until(env.now, node).is_none(),
        )
    }
}

/// The digests of this node's configuration file and of the file that most voters have.
fn config_digests(env: &Env, reports: &[Report<'_>]) -> Option<(u64, u64)> {
    let own = reports.iter().find(|report| report.node == env.settings.me)?.status?.config_digest;
    let own = file_digest(own);
    let digests = |statuses: &mut dyn Iterator<Item = &NodeStatus>| -> Vec<u64> {
        statuses.map(|status| file_digest(status.config_digest)).collect()
    };
    let voters = || reports.iter().filter(|report| env.voters.nodes.contains(report.node));
    let connected = digests(&mut voters().filter_map(Report::connected));
    let known = digests(&mut voters().filter_map(|report| report.status));
    Some((own, majority_config(&connected, &known, Some(own)).unwrap_or(own)))
}

/// Adds the VIPs that no cluster leader (DC) has placed yet, but for which a node has resumed a lease from an earlier run. The lease holder
/// counts as the owner, so that these VIPs do not move needlessly.
fn with_lease_holders(placements: &Placements, reports: &[Report<'_>]) -> Placements {
    let mut placements = placements.clone();
    for report in reports.iter().filter(|report| report.is_connected) {
        for vip in report.lease_requests {
            if let Err(index) = placements.vips.binary_search_by_key(vip, |placement| placement.vip) {
                let owner = Some(report.node);
                let reason = PlacementReason::Unowned;
                placements.vips.insert(index, Placement { vip: *vip, owner, reason });
            }
        }
    }
    placements
}

impl Coordinator {
    /// A new cluster leader (DC) starts from the present state, so no VIP moves because of the election.
    pub(super) fn new(env: &Env, reports: &[Report<'_>], has_uncommitted: bool) -> Self {
        let wait_for_document = has_uncommitted.then(|| env.now + env.settings.keepalive);
        Self { reach: Reach::new(reports), wait_for_document, ..Self::default() }
    }

    /// Clears the slot of a former member.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.reach.forget(node);
        self.failures.retain(|(_, failed), _| *failed != node);
        self.preemptions.retain(|_, (preferred, _)| *preferred != node);
    }

    /// Returns the placement of each VIP, or `None` while the cluster leader (DC) waits for a commit or for nodes to start.
    pub(super) fn place(
        &mut self,
        env: &Env,
        nodes: &Nodes<'_>,
        constraints: &Constraints,
        placements: &Placements,
        has_uncommitted: bool,
    ) -> Option<Vec<Placement>> {
        let Nodes { reports, majority, fenced, .. } = *nodes;
        self.reach.update(env, reports);
        for report in reports {
            let has_majority = report.connected().is_none_or(|status| {
                env.voters.among(status.peers_heard) >= majority && !fenced.contains(report.node)
            });
            self.reach.update_majority(env, report.node, has_majority);
        }
        if has_uncommitted && self.wait_for_document.is_some_and(|until| env.now < until) {
            return None;
        }
        let is_starting = env.now < env.started + env.settings.initdead;
        let is_incomplete = reports
            .iter()
            .any(|report| env.voters.nodes.contains(report.node) && report.connected().is_none());
        if is_starting && is_incomplete && placements.vips.iter().all(|vip| vip.owner.is_none()) {
            return None;
        }
        let (_, config) = config_digests(env, reports)?;
        let last = reports.last()?.node;
        let slots = || (0..=last.index()).filter_map(NodeId::new).map(|node| Report::find(reports, node));
        let facts = |owner: Option<NodeId>| -> Vec<NodeFacts<'_>> {
            let facts = slots().map(|report| {
                let Some(report) = report else { return NodeFacts::VACANT };
                let status = report.connected();
                let reach = self.reach.get(env, report.node, owner);
                let connectivity = reach.map(|it| it.connectivity).unwrap_or_default();
                NodeFacts {
                    state: match status {
                        None => NodeState::Dead,
                        Some(status) if status.leaving => NodeState::Leaving,
                        Some(_) => NodeState::Online,
                    },
                    pings: status.filter(|_| env.settings.pings).map(|_| connectivity.pings.into()),
                    realservers: connectivity.realservers,
                    coverage: reach.filter(|_| env.guards(Guard::Coverage)).map_or(&[], |it| &it.coverage),
                    reachability: reach.map_or(Reachabilities::UNKNOWN, |sample| &sample.reachability),
                    is_dc: report.node == env.settings.me,
                    faults: status.map_or(&[], |status| &status.faults),
                    verdicts: status.map_or(&[], |status| &status.verdicts),
                    readiness: nodes.readiness(env, &self.reach, report, config, owner),
                }
            });
            facts.collect()
        };
        // Describe the nodes once for each possible owner of a VIP, since their rank depends on the owner, and once more for VIPs without a
        // connected owner.
        let owners = slots().map(|report| report.filter(|it| it.connected().is_some()).map(|it| it.node));
        let facts: Vec<_> = owners.chain([None]).map(facts).collect();
        let nodes = |owner: Option<NodeId>| {
            let facts = owner.and_then(|owner| facts.get(owner.index())).or_else(|| facts.last());
            facts.map_or(&[][..], Vec::as_slice)
        };
        let before = std::mem::take(&mut self.preemptions);
        let placements = with_lease_holders(placements, reports);
        Some(constraints.place(nodes, &placements, is_starting, |vip, node| {
            let known = before.get(&vip.id).filter(|(known, _)| *known == node);
            let since = known.map_or(env.now, |(_, since)| *since);
            self.preemptions.insert(vip.id, (node, since));
            since + vip.declared.preempt_delay <= env.now
        }))
    }

    /// Returns a new version of the committed CIB document if its fail counts are outdated, or if its declaration differs from this node's
    /// configuration while most nodes share that configuration.
    pub(super) fn revise(
        &mut self,
        env: &Env,
        reports: &[Report<'_>],
        constraints: &Constraints,
        committed: &Cib,
        declaration: &Declaration,
        out: &mut Outbox,
    ) -> Option<Document> {
        let (own, majority) = config_digests(env, reports)?;
        let failures = self.uncommitted_failures(env, reports, constraints);
        let is_declared = committed.declaration == *declaration || majority != own;
        // Keep zeroed fail counts in the CIB document for `deadtime`, so that all nodes see the operator's reset.
        let is_reset = committed.failures.values().any(|count| *count == 0);
        self.reset_since = is_reset.then(|| self.reset_since.unwrap_or(env.now));
        let has_cleaned = self.reset_since.is_some_and(|since| since + env.settings.deadtime <= env.now);
        // The move of a VIP with required monitors happens now or never. Later, it could lead back to a former primary.
        let is_spent = |vip: &String| committed.declaration.has_required_monitor(vip);
        if is_declared && failures.is_empty() && !has_cleaned && !committed.moves.keys().any(is_spent) {
            return None;
        }
        let mut cib = committed.clone();
        cib.moves.retain(|vip, _| !is_spent(vip));
        cib.failures.extend(failures);
        cib.failures.retain(|_, count| *count > 0);
        cib.version = if is_declared { cib.version.next_update() } else { cib.version.next_epoch() };
        if !is_declared {
            cib.declare(declaration.clone());
        }
        self.document(cib, out)
    }

    /// Writes a revised CIB document, or reports why it is invalid.
    pub(super) fn document(&mut self, cib: Cib, out: &mut Outbox) -> Option<Document> {
        if self.rejected.as_ref() == Some(&cib) {
            return None;
        }
        match Document::write(&cib) {
            Ok(document) => Some(document),
            Err(problems) => {
                out.notify(Notice::DeclarationRejected(problems.to_string()));
                self.rejected = Some(cib);
                None
            }
        }
    }

    /// The fail counts that differ from the committed CIB document, by VIP name and node name. A count drops to 0 after `failure_timeout`.
    fn uncommitted_failures(
        &mut self,
        env: &Env,
        reports: &[Report<'_>],
        constraints: &Constraints,
    ) -> Vec<((String, String), u32)> {
        let mut failures = BTreeMap::new();
        let mut uncommitted = Vec::new();
        for vip in &constraints.vips {
            for Report { node, fail_count, .. } in reports {
                let committed = vip.fail_count(*node);
                let reported = fail_count.filter(|reported| reported.vip == vip.id);
                let count = reported.map_or(0, |reported| reported.count.into()).max(committed);
                if count == 0 {
                    continue;
                }
                let known = self.failures.get(&(vip.id, *node)).filter(|(known, _)| *known == count);
                let last = known.map_or(env.now, |(_, last)| *last);
                let remembered = if last + vip.declared.failure_timeout <= env.now { 0 } else { count };
                if remembered != committed {
                    let name = env.settings.name(*node).to_owned();
                    uncommitted.push(((vip.declared.name.clone(), name), remembered));
                }
                failures.insert((vip.id, *node), (count, last));
            }
        }
        self.failures = failures;
        uncommitted
    }

    pub(super) fn timeouts(&self, env: &Env, constraints: &Constraints) -> impl Iterator<Item = BootTime> {
        let failures = self.failures.iter().map(|((vip, _), (_, last))| {
            *last + constraints.vip(*vip).map(|vip| vip.declared.failure_timeout).unwrap_or_default()
        });
        let preemptions = self.preemptions.iter().map(|(vip, (_, since))| {
            *since + constraints.vip(*vip).map(|vip| vip.declared.preempt_delay).unwrap_or_default()
        });
        let reset = self.reset_since.map(|since| since + env.settings.deadtime);
        failures
            .chain(preemptions)
            .chain(self.reach.timeouts(env))
            .chain(self.wait_for_document)
            .chain(reset)
            .chain(self.grace.timeouts())
    }
}
