//! The decisions of the designated coordinator (DC): the placement of VIPs, and the nodes and failures in the CIB document.

use std::collections::BTreeMap;

use super::env::Env;
use super::event::{Notice, Outbox};
use super::grace::GracePeriods;
use super::membership::NodeReport;
use super::reach::Reach;
use super::trust::FlapDamping;
use super::voting::Preparation;
use crate::boot_time::BootTime;
use crate::cib::{Cib, Declaration, Document};
use crate::guard::Guard;
use crate::message::NodeStatus;
use crate::placement::{Constraints, NodeFacts, Readiness, file_digest, majority_config};
use crate::reachability::Reachabilities;
use crate::types::{NodeId, NodeSet, NodeState, NotReady, Placement, PlacementReason, Placements, VipId};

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
    /// Pending preemptions by VIP.
    preemptions: BTreeMap<VipId, Preemption>,
}

#[derive(Debug)]
struct Preemption {
    /// The node that is preferred to the working owner.
    node: NodeId,
    /// When the `preempt_delay` began.
    since: BootTime,
}

/// What the cluster leader (DC) knows about all nodes.
#[derive(Debug)]
pub(super) struct Nodes<'a> {
    pub(super) reports: &'a [NodeReport<'a>],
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
        report: &NodeReport<'_>,
        config: u64,
        owner: Option<NodeId>,
    ) -> Readiness {
        let Some(status) = report.connected() else { return Readiness::Minority };
        let is_hung_standby = status.not_ready == Some(NotReady::Hung) && owner != Some(report.node);
        if is_hung_standby && !env.guards(Guard::HungCandidate) {
            return Readiness::Minority;
        }
        let has_majority_config = file_digest(status.config_digest) == config;
        let hears_majority = !reach.is_minority(env, report.node, owner);
        let hears_owner =
            owner.is_none_or(|owner| status.peers_heard.contains(owner) && report.knows_owner(owner));
        let is_trusted = self.trust.distrusted_until(env.now, report.node).is_none();
        Readiness::of(status.not_ready, has_majority_config).limited(hears_majority, hears_owner, is_trusted)
    }

    /// Describes a node as a candidate for the VIPs of `owner`. `config` is the file digest of the majority's configuration.
    fn facts<'a>(
        &self,
        env: &Env,
        reach: &'a Reach,
        report: &NodeReport<'a>,
        config: u64,
        owner: Option<NodeId>,
    ) -> NodeFacts<'a> {
        let status = report.connected();
        let sample = reach.get(env, report.node, owner);
        let connectivity = sample.map_or_default(|sample| sample.connectivity);
        let has_pings = status.is_some() && env.settings.pings;
        NodeFacts {
            state: match status {
                None => NodeState::Dead,
                Some(status) if status.leaving => NodeState::Leaving,
                Some(_) => NodeState::Online,
            },
            pings: has_pings.then(|| connectivity.pings.into()),
            realservers: connectivity.realservers,
            coverage: match sample {
                Some(sample) if env.guards(Guard::Coverage) => &sample.coverage,
                _ => &[],
            },
            reachability: sample.map_or(Reachabilities::UNKNOWN, |sample| &sample.reachability),
            is_dc: report.node == env.settings.me,
            faults: status.map_or(&[], |status| &status.faults),
            lacks: status.map_or(&[], |status| &status.lacks),
            verdicts: status.map_or(&[], |status| &status.verdicts),
            readiness: self.readiness(env, reach, report, config, owner),
        }
    }
}

pub(super) struct ConfigDigests {
    /// The digest of this node's configuration file.
    local: u64,
    /// The digest of the file that most voters have.
    pub(super) majority: u64,
}

pub(super) fn config_digests(env: &Env, reports: &[NodeReport<'_>]) -> Option<ConfigDigests> {
    let digest = |status: &NodeStatus| file_digest(status.config_digest);
    let local_report = reports.iter().find(|report| report.node == env.settings.me)?;
    let local = digest(local_report.status?);

    let voters = || reports.iter().filter(|report| env.voters.nodes.contains(report.node));
    let connected_digests: Vec<u64> = voters().filter_map(NodeReport::connected).map(digest).collect();
    let all_digests: Vec<u64> = voters().filter_map(|report| report.status).map(digest).collect();
    let majority = majority_config(&connected_digests, &all_digests, Some(local)).unwrap_or(local);
    Some(ConfigDigests { local, majority })
}

/// Adds the VIPs that no cluster leader (DC) has placed yet, but for which a node has resumed a lease from an earlier run. The lease holder
/// counts as the owner, so that these VIPs do not move needlessly.
fn with_lease_holders(placements: &Placements, reports: &[NodeReport<'_>]) -> Placements {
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
    pub(super) fn new(env: &Env, reports: &[NodeReport<'_>], has_uncommitted: bool) -> Self {
        let wait_for_document = has_uncommitted.then(|| env.now + env.settings.keepalive);
        Self { reach: Reach::new(reports), wait_for_document, ..Self::default() }
    }

    /// Clears the slot of a former member.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.reach.forget(node);
        self.failures.retain(|(_, failed), _| *failed != node);
        self.preemptions.retain(|_, preemption| preemption.node != node);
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
            // A fenced node gets no lease, so it counts like a node in a minority.
            let has_majority = report.connected().is_none_or(|status| {
                env.voters.among(status.peers_heard) >= majority && !fenced.contains(report.node)
            });
            self.reach.update_majority(env, report.node, has_majority);
        }

        if has_uncommitted && self.wait_for_document.is_some_and(|until| env.now < until) {
            return None;
        }
        let is_starting = env.now < env.started + env.settings.initdead;
        let lacks_voter = reports
            .iter()
            .any(|report| env.voters.nodes.contains(report.node) && report.connected().is_none());
        if is_starting && lacks_voter && placements.vips.iter().all(|vip| vip.owner.is_none()) {
            return None;
        }

        let config = config_digests(env, reports)?.majority;
        let last = reports.last()?.node;
        let slots = || (0..=last.index()).filter_map(NodeId::new).map(|node| NodeReport::find(reports, node));
        let describe_nodes = |owner: Option<NodeId>| -> Vec<NodeFacts<'_>> {
            let facts = slots().map(|slot| match slot {
                Some(report) => nodes.facts(env, &self.reach, report, config, owner),
                None => NodeFacts::VACANT,
            });
            facts.collect()
        };
        // Describe the nodes once for each possible owner of a VIP, since their rank depends on the owner, and once more for VIPs without a
        // connected owner.
        let owners =
            slots().map(|slot| slot.filter(|report| report.connected().is_some()).map(|report| report.node));
        let facts_by_owner: Vec<_> = owners.map(describe_nodes).collect();
        let facts_without_owner = describe_nodes(None);
        let facts_for = |owner: Option<NodeId>| {
            let facts = owner.and_then(|owner| facts_by_owner.get(owner.index()));
            facts.unwrap_or(&facts_without_owner).as_slice()
        };

        // A preemption stays pending only while each run of the placement asks for it again.
        let former_preemptions = std::mem::take(&mut self.preemptions);
        let placements = with_lease_holders(placements, reports);
        Some(constraints.place(facts_for, &placements, is_starting, |vip, node| {
            let since = match former_preemptions.get(&vip.id) {
                Some(preemption) if preemption.node == node => preemption.since,
                _ => env.now,
            };
            self.preemptions.insert(vip.id, Preemption { node, since });
            since + vip.declared.preempt_delay <= env.now
        }))
    }

    /// Returns a new version of the committed CIB document if its fail counts are outdated, or if its declaration differs from this node's
    /// configuration while most nodes share that configuration.
    pub(super) fn revise(
        &mut self,
        env: &Env,
        reports: &[NodeReport<'_>],
        constraints: &Constraints,
        committed: &Cib,
        declaration: &Declaration,
        out: &mut Outbox,
    ) -> Option<Document> {
        let digests = config_digests(env, reports)?;
        let failures = self.uncommitted_failures(env, reports, constraints);
        let redeclares = committed.declaration != *declaration && digests.local == digests.majority;
        // Keep zeroed fail counts in the CIB document for `deadtime`, so that all nodes see the operator's reset.
        let is_reset = committed.failures.values().any(|count| *count == 0);
        self.reset_since = is_reset.then(|| self.reset_since.unwrap_or(env.now));
        let has_reset_expired =
            self.reset_since.is_some_and(|since| since + env.settings.deadtime <= env.now);
        // The move of a stateful VIP happens now or never. Later, it could lead back to a former primary.
        let is_spent = |vip: &String| committed.declaration.is_stateful(vip);
        let has_changes =
            redeclares || !failures.is_empty() || has_reset_expired || committed.moves.keys().any(is_spent);
        if !has_changes {
            return None;
        }

        let mut cib = committed.clone();
        cib.moves.retain(|vip, _| !is_spent(vip));
        cib.failures.extend(failures);
        cib.failures.retain(|_, count| *count > 0);
        if redeclares {
            cib.version = cib.version.next_epoch();
            cib.declare(declaration.clone());
        } else {
            cib.version = cib.version.next_update();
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
        reports: &[NodeReport<'_>],
        constraints: &Constraints,
    ) -> Vec<((String, String), u32)> {
        let mut failures = BTreeMap::new();
        let mut uncommitted = Vec::new();
        for vip in &constraints.vips {
            for NodeReport { node, fail_count, .. } in reports {
                let committed = vip.fail_count(*node);
                let reported = fail_count.filter(|reported| reported.vip == vip.id);
                let count = reported.map_or(0, |reported| reported.count.into()).max(committed);
                if count == 0 {
                    continue;
                }
                let known = self.failures.get(&(vip.id, *node)).filter(|(known, _)| *known == count);
                let changed_at = known.map_or(env.now, |(_, at)| *at);
                let has_expired = changed_at + vip.declared.failure_timeout <= env.now;
                let remembered = if has_expired { 0 } else { count };
                if remembered != committed {
                    let name = env.settings.name(*node).to_owned();
                    uncommitted.push(((vip.declared.name.clone(), name), remembered));
                }
                failures.insert((vip.id, *node), (count, changed_at));
            }
        }
        self.failures = failures;
        uncommitted
    }

    pub(super) fn timeouts(&self, env: &Env, constraints: &Constraints) -> impl Iterator<Item = BootTime> {
        let failures = self.failures.iter().map(|((vip, _), (_, last))| {
            *last + constraints.vip(*vip).map_or_default(|vip| vip.declared.failure_timeout)
        });
        let preemptions = self.preemptions.iter().map(|(vip, Preemption { since, .. })| {
            *since + constraints.vip(*vip).map_or_default(|vip| vip.declared.preempt_delay)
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
