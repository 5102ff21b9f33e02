//! Finds the keys in state directories that contradict the operator's files.

use failover::Role;
use failover::core::{NodeView, View};

use super::{Kind, ProblemList};
use crate::cluster::KeyState;
use crate::config::text::{operand, shell_word};
use crate::status::build::cluster::ClusterSnapshot;
use crate::support::object::Object;

pub(super) fn lost_keys(list: &mut ProblemList<'_>, cluster: &ClusterSnapshot<'_>) {
    let view = &cluster.report.view;
    let heard = view.nodes.iter().filter(|node| node.state.is_heard());
    for node in heard.filter(|node| cluster.keys.lost.contains(&node.member)) {
        let helpers = directors_to_replace(node, view, &cluster.keys);
        let is_helper = helpers.iter().any(|helper| helper.member.slot() == cluster.me);
        let replace = format!("lvsd cluster replace {}", operand(&node.name));
        let (help, command) = match helpers.first() {
            Some(_) if is_helper => ("replace the node", replace),
            Some(helper) => ("replace the node", format!("ssh {} {replace}", operand(&helper.name))),
            None => (
                "no director can replace it, so stop all nodes but one director, and recover there",
                "lvsd cluster recover".to_owned(),
            ),
        };
        let what = format!(
            "the node has lost the node key that the configuration lists for it, as after a \
             reinstallation, and blocks all changes; {help}"
        );
        list.degraded(Kind::Keys, Object::Node(node.name.clone()), what, command);
    }
}

/// A witness never returns to `authkeys` by itself, since a removed node has that key too.
pub(super) fn received_keys(list: &mut ProblemList<'_>, cluster: &ClusterSnapshot<'_>) {
    let Some(path) = &cluster.keys.received else { return };
    let report = &cluster.report;
    let hears_director =
        report.view.nodes.iter().any(|node| node.role == Role::Director && node.state.is_heard());
    if hears_director || !cluster.keys.sees_other_key {
        return;
    }

    let what = "this witness rejects heartbeats, because it uses the key of `lvsd cluster rotate-key` instead \
                of its authkeys; if the directors have the same authkeys as this witness, move the file of that \
                command away";
    let command = format!("mv {0} {0}.old && lvsd reload", shell_word(&path.to_string_lossy()));
    list.degraded(Kind::Keys, "keys".into(), what, command);
}

/// The directors that could replace a node, beginning with those that are heard. A sole voter without its state commits no change.
fn directors_to_replace<'a>(node: &NodeView, view: &'a View, keys: &KeyState) -> Vec<&'a NodeView> {
    if node.is_voter && view.voters == 1 {
        return Vec::new();
    }
    let directors = view.nodes.iter().filter(|other| other.role == Role::Director);
    let mut helpers: Vec<_> = directors.filter(|other| !keys.lost.contains(&other.member)).collect();
    helpers.sort_by_key(|helper| !helper.state.is_heard());
    helpers
}
