//! Finds the voters that abstain because they lack their stored state, and the way out if no majority is left.

use failover::Role;
use failover::core::{NodeView, View};

use super::{Kind, ProblemList};
use crate::config::text::operand;
use crate::status::Health;
use crate::status::build::cluster::ClusterSnapshot;
use crate::support::object::Object;

const RECOVER: &str = "lvsd cluster recover";

pub(super) fn lost_state(list: &mut ProblemList<'_>, cluster: &ClusterSnapshot<'_>) {
    let view = &cluster.report.view;
    // The advice for a lost key needs a majority.
    if lacks_majority(cluster) {
        let stateless = view.nodes.iter().filter(|node| node.awaits_document());
        let names: Vec<_> = stateless.map(|node| node.name.as_str()).collect();
        let (help, command) = way_out(cluster);
        let what = format!(
            "there is no majority, because nodes without their stored state do not vote ({}); {help}",
            names.join(", ")
        );
        list.add_detected(Kind::LostState, Health::Critical, "cluster".into(), what, command);
        return;
    }

    super::keys::lost_keys(list, cluster);
    for node in view.nodes.iter().filter(|node| view.abstains(node)) {
        let what = "the node has lost its stored state, and does not vote until it has received the cluster \
                    document from the other voters";
        let command = run_on(cluster, node, "lvsd status");
        list.degraded(Kind::Voters, Object::Node(node.name.clone()), what, command);
    }
}

/// Whether voters abstain, and too few others are heard for them to catch up.
fn lacks_majority(cluster: &ClusterSnapshot<'_>) -> bool {
    let view = &cluster.report.view;
    if view.quorate {
        return false;
    }
    let hears_all = silent_members(view).next().is_none();
    if view.voters == 0 {
        // A new member knows no voters either, but has its key. Silent nodes may be a majority.
        let has_lost_key = cluster.keys.lost.iter().any(|member| member.slot() == cluster.me);
        return (has_lost_key && hears_all) || view.nodes.iter().all(NodeView::lacks_document);
    }

    let abstaining = view.nodes.iter().filter(|node| view.abstains(node)).count();
    let can_catch_up = view.hears_majority() || (hears_all && abstaining * 2 <= view.voters);
    abstaining > 0 && !can_catch_up
}

/// The members that are not heard, except those that have retired.
fn silent_members(view: &View) -> impl Iterator<Item = &NodeView> {
    let voters = view.document.cib().voters.as_ref();
    let silent = view.nodes.iter().filter(|node| !node.state.is_heard());
    silent.filter(move |node| {
        node.is_voter || voters.is_none_or(|voters| !voters.retiring.contains(&node.member))
    })
}

/// Returns the advice and its command. Nodes that hear each other choose the same director, since two recoveries would give two owners.
fn way_out(cluster: &ClusterSnapshot<'_>) -> (String, String) {
    let view = &cluster.report.view;
    let directors = view.nodes.iter().filter(|node| node.role == Role::Director && node.state.is_heard());
    let survivor = directors.rev().max_by_key(|node| node.document.map(|document| document.id));
    let knows_voters = !view.node(cluster.me).is_some_and(NodeView::lacks_document);
    if let Some(survivor) = survivor.filter(|node| !knows_voters && !node.lacks_document()) {
        return (
            format!("see the status on {}, which knows the voters", survivor.name),
            run_on(cluster, survivor, "lvsd status"),
        );
    }

    if let Some(node) = silent_members(view).min_by_key(|node| !node.is_voter) {
        let help = format!(
            "start {}, or run `{RECOVER}` on one director if the silent nodes are lost for good",
            node.name
        );
        return (help, run_on(cluster, node, "systemctl status lvsd"));
    }

    let has_only_witness_state =
        survivor.is_some_and(NodeView::lacks_document) && !view.nodes.iter().all(NodeView::lacks_document);
    let first_step = if has_only_witness_state { "stop each witness, " } else { "" };
    let help = format!("{first_step}run `{RECOVER}` on one director, and let the other nodes join again");
    (help, survivor.map_or_else(|| RECOVER.to_owned(), |node| run_on(cluster, node, RECOVER)))
}

fn run_on(cluster: &ClusterSnapshot<'_>, node: &NodeView, command: &str) -> String {
    if node.member.slot() == cluster.me {
        return command.to_owned();
    }
    format!("ssh {} {command}", operand(&node.name))
}
