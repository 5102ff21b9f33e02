//! Judges the trials of the nodes, and refuses a file that would stop a service or a VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::ensure;
use failover::rollout::Origin;
use failover::{Role, VipFault, VipId};

use super::Proposal;
use crate::cluster::ClusterReport;
use crate::cluster::cib::{ClusterState, ConnectivityChecks, PredictedPlacement};
use crate::config::{Config, Name, Vip};
use crate::rollout::message::NodePlan;
use crate::rollout::outcome::grouped;
use crate::support::format::listed;

/// The most services or VIPs that a refusal names.
const MAX_LISTED: usize = 5;

impl Proposal<'_> {
    /// Why the result of a node's trial prevents the change.
    pub(super) fn objection_to(&self, plan: &NodePlan) -> Option<String> {
        let own_name = &self.context.name;
        if !plan.emptied.is_empty() && !self.options.force {
            let services = listed(&plan.emptied, MAX_LISTED);
            return Some(format!(
                "service {services} would have no realserver; correct the file, or use --force"
            ));
        }
        if plan.edited && self.change.changes_members {
            return Some(format!(
                "its file was edited by hand, or is outdated; give it the active file of {own_name} and run `lvsd reload` there, or run `lvsd apply --overwrite FILE` first"
            ));
        }
        if plan.edited && plan.node != *own_name && !self.options.overwrite {
            return Some("its file was edited by hand; --overwrite replaces that file, and keeps it in the history there".to_owned());
        }
        plan.error.clone()
    }

    /// Refuses a file after which no director would have an address that clients use now.
    pub(super) async fn check_owners(&self) -> anyhow::Result<()> {
        if self.options.force {
            return Ok(());
        }
        let mut outages = self.ownerless_vips().await?;
        if self.heeds_forecasts() {
            outages.extend(self.report.nodes.iter().flat_map(|plan| &plan.outages).cloned());
        }
        ensure!(outages.is_empty(), refusal(outages));
        Ok(())
    }

    /// A rollback is the repair during an incident, and a forecast must not take that away.
    fn heeds_forecasts(&self) -> bool {
        self.change.origin != Origin::Rollback
    }

    /// Describes each VIP that would have no owner because of the file. A single director refuses a missing interface in its plan.
    async fn ownerless_vips(&self) -> anyhow::Result<Vec<String>> {
        let Some(peers) = &self.context.peers else { return Ok(Vec::new()) };
        let plans = &self.report.nodes;
        if !self.heeds_forecasts() && plans.iter().all(|plan| plan.without_interface.is_empty()) {
            return Ok(Vec::new());
        }
        let former = self.context.text(self.former).await?;
        let (before, after) = tokio::try_join!(self.describe(former), self.describe(Arc::clone(&self.text)))?;

        let mut causes = BTreeMap::new();
        if self.heeds_forecasts() {
            let report = Arc::clone(&peers.report.borrow());
            causes = unplaced_vips(report, &before, &after, plans);
        }
        for vip in after.vips.iter().filter(|vip| self.lacks_new_interface(vip, &before)) {
            causes.insert(vip.name.clone(), "no running director has its `interface`".to_owned());
        }
        Ok(causes.iter().map(|(vip, cause)| format!("vip {vip} would have no owner ({cause})")).collect())
    }

    /// Also holds for a new VIP. An unchanged interface has failed, which must not block other changes.
    fn lacks_new_interface(&self, vip: &Vip, before: &Config) -> bool {
        let is_witness = |node: &str| self.peers.iter().any(|peer| peer.name == node && !peer.is_director);
        let mut directors = self.report.nodes.iter().filter(|plan| !is_witness(&plan.node));
        directors.all(|plan| plan.without_interface.iter().any(|name| name == vip.name.as_str()))
            && !before.vips.iter().any(|old| old.name == vip.name && old.selects_same_interface(vip))
    }
}

fn refusal(mut outages: Vec<String>) -> String {
    let mut seen = BTreeSet::new();
    outages.retain(|outage| seen.insert(outage.clone()));
    if outages.len() > MAX_LISTED {
        let rest = outages.len() - MAX_LISTED;
        outages.truncate(MAX_LISTED);
        outages.push(format!("and {rest} more"));
    }
    format!("{}\ncorrect the file, or use --force", outages.join("\n"))
}

/// The VIPs that the DC places with the former file, but would not place with the new one, with the obstacles. Both placements use the
/// same report, so that a fault of the cluster is not held against the file.
fn unplaced_vips(
    report: Arc<ClusterReport>,
    before: &Config,
    after: &Config,
    plans: &[NodePlan],
) -> BTreeMap<Name, String> {
    let Some(cluster) = &after.cluster else { return BTreeMap::new() };
    let mut state = ClusterState { report, checks: ConnectivityChecks::of(before), without: None };
    let mut owned = state.predict(state.committed());
    owned.retain(|placement| placement.now.is_some() && placement.then.is_some());

    let mut declaration = cluster.declares(&after.vips);
    for (vip, declared) in after.vips.iter().zip(&mut declaration.vips) {
        if !before.vips.iter().any(|old| vip.makes_same_demands(old)) {
            declared.monitors.clear();
            use_trials(Arc::make_mut(&mut state.report), vip, plans);
        }
    }
    let mut cib = state.committed().clone();
    cib.declare(declaration);

    let mut lost = BTreeMap::new();
    for (vip, placement) in after.vips.iter().zip(state.predict(&cib)) {
        let Some(old) = vip.predecessor(&before.vips) else { continue };
        if placement.then.is_none() && owned.iter().any(|former| former.vip == old.name.as_str()) {
            lost.insert(vip.name.clone(), obstacles(&state, &placement, plans));
        }
    }
    lost
}

/// Replaces what the heartbeats say about a changed VIP by the results of the trials.
fn use_trials(report: &mut ClusterReport, vip: &Vip, plans: &[NodePlan]) {
    let id = VipId::of(vip.name.as_str());
    for node in &mut report.view.nodes {
        node.status.verdicts.retain(|verdicts| verdicts.vip != id);
        node.status.faults.retain(|(faulty, _)| *faulty != id);
        if tried_obstacle(plans, &node.name, vip.name.as_str()).is_some() {
            node.status.faults.push((id, VipFault::Other));
        }
    }
}

fn tried_obstacle<'a>(plans: &'a [NodePlan], node: &str, vip: &str) -> Option<&'a String> {
    plans.iter().find(|plan| plan.node == node)?.obstacles.get(vip)
}

/// Why each director cannot own a VIP.
fn obstacles(state: &ClusterState, placement: &PredictedPlacement, plans: &[NodePlan]) -> String {
    let directors = state.view().nodes().filter(|(_, node)| node.role == Role::Director);
    let reasons = directors.filter_map(|(id, node)| {
        let predicted = placement.candidate(id)?.obstacle.as_ref();
        let why = tried_obstacle(plans, &node.name, &placement.vip).or(predicted)?;
        Some((node.name.clone(), why.clone()))
    });
    grouped(reasons).iter().map(|(nodes, why)| format!("{nodes}: {why}")).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_each_outage_once_and_counts_the_rest() {
        let of = |outages: &str| refusal(outages.chars().map(String::from).collect());
        assert_eq!(of("baba"), "b\na\ncorrect the file, or use --force");
        assert!(of("abcdefgg").starts_with("a\nb\nc\nd\ne\nand 2 more\ncorrect"));
    }
}
