//! Finds the problems of a cluster whose nodes have ids: too few voters, and changes of members that have not ended.

use config::text::operand;
use support::object::Object;

use super::{Kind, ProblemList};
use crate::cluster::Cluster;

const TOKEN: &str = "lvsd cluster token";

impl ProblemList<'_> {
    pub(crate) fn voters(&mut self, cluster: &Cluster) {
        if let Some((what, command)) = too_few_voters(cluster) {
            self.degraded(Kind::Voters, "cluster".into(), what, command);
        }
        for name in &cluster.missing_voters {
            let what = "the node has a vote, but counts as silent, because this node's configuration lacks it. \
                        Copy the current file from a director and restart lvsd; if no director has such a file, \
                        remove the vote with `lvsd cluster remove`";
            self.degraded(Kind::Voters, Object::Node(name.clone()), what, "lvsd history");
        }
        for node in cluster.nodes.iter().filter(|node| node.retiring) {
            let name = operand(&node.name);
            // The document does not say which command has retired the node.
            let what = format!(
                "the removal of the node has not finished; let a successor join \
                 (`lvsd cluster replace {name}`), or else repeat the removal"
            );
            let command = format!("lvsd cluster remove {name}");
            self.degraded(Kind::Retiring, Object::Node(node.name.clone()), what, command);
        }
    }
}

/// Describes why the cluster cannot lose a voter, and returns the command that helps.
/// `None` if there is nothing to report, or if the nodes have no ids.
fn too_few_voters(cluster: &Cluster) -> Option<(String, &'static str)> {
    let members = cluster.nodes.iter().filter(|node| !node.retiring).count();
    let has_tie_break = cluster.tie_break.is_some();
    let (what, wanted_members) = match cluster.voters? {
        1 => {
            let voter = &cluster.nodes.iter().find(|node| node.voter)?.name;
            (
                format!("there is no failover yet, because only {voter} votes"),
                if has_tie_break { 2 } else { 3_usize },
            )
        }
        // The operator has chosen this risk, and the status lists it.
        2 if has_tie_break && cluster.nodes.len() == 2 => return None,
        2 if cluster.pair.as_ref().is_some_and(|pair| pair.gateway.is_some()) => {
            ("only two nodes vote, so the gateway is still their witness".to_owned(), 3)
        }
        2 if has_tie_break => {
            ("only two nodes vote, so tie_break applies, which can give a VIP two owners".to_owned(), 3)
        }
        2 => ("only two nodes vote, so if one of them fails, the other has no majority".to_owned(), 3),
        _ => return None,
    };

    let missing_members = wanted_members.saturating_sub(members);
    let has_one_director = cluster.directors().count() == 1;
    let (help, command) = match missing_members {
        0 | 1 if has_one_director => ("let another director join", TOKEN),
        0 => {
            ("further nodes get a vote once they are up to date and all nodes hear each other", "lvsd events")
        }
        1 => ("let a witness or another director join", TOKEN),
        _ => ("let another director and a witness join", TOKEN),
    };
    Some((format!("{what}; {help}"), command))
}
