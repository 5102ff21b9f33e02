//! Finds the VIPs that depend on a single machine because other nodes are stopped, silent or in standby.
//!
//! A cluster that is too small with all its nodes has lost nothing. The problems of its voters and `lvsd check` report that.

use super::cluster::{Cluster, Node, NodeState};
use super::wording::{clause, joined, names};
use super::{Status, Vip};
use crate::config::text::operand;

pub(crate) struct LostRedundancy<'a> {
    cluster: &'a Cluster,
    /// The nodes whose return would help.
    absent: Vec<&'a Node>,
    /// The VIPs that need a quorum, if the cluster has no vote to spare.
    without_spare_vote: Vec<&'a str>,
    without_spare_director: Vec<&'a str>,
}

impl<'a> LostRedundancy<'a> {
    pub(crate) fn of(status: &'a Status) -> Option<Self> {
        let cluster = status.cluster.as_ref()?;
        let mut without_spare_vote = Vec::new();
        if needs_every_vote(cluster) {
            without_spare_vote.extend(status.vips.iter().map(|vip| vip.name.as_str()));
        }

        let mut without_spare_director = Vec::new();
        if cluster.nodes.iter().any(is_absent_director) {
            let owned = status.vips.iter().filter(|vip| eligible_directors(cluster, &status.vips, vip) < 2);
            without_spare_director.extend(owned.map(|vip| vip.name.as_str()));
            let routed = status.routed_vips.iter().filter(|vip| vip.advertisers().count() < 2);
            without_spare_director.extend(routed.map(|vip| vip.name.as_str()));
        }

        let lacks_vote = !without_spare_vote.is_empty();
        let lacks_director = !without_spare_director.is_empty();
        if !lacks_vote && !lacks_director {
            return None;
        }
        let would_help = |node: &&Node| {
            (lacks_vote && is_absent_voter(node)) || (lacks_director && is_absent_director(node))
        };
        let absent = cluster.nodes.iter().filter(would_help).collect();
        Some(Self { cluster, absent, without_spare_vote, without_spare_director })
    }

    pub(crate) fn affects(&self, vip: &str) -> bool {
        self.without_spare_vote.contains(&vip) || self.without_spare_director.contains(&vip)
    }

    /// A node that was stopped or put into standby. Silent nodes, unfinished removals and a lost quorum are problems of their own.
    pub(crate) fn forgotten_node(&self) -> Option<&'a Node> {
        if !self.cluster.quorate {
            return None;
        }
        self.absent.iter().copied().find(|node| !node.is_lost() && !node.retiring)
    }

    /// Names the absent nodes, and the risk. A VIP can also lack a successor for further reasons.
    pub(crate) fn describe(&self) -> String {
        let nodes = |test: fn(&Node) -> bool| -> Vec<&str> {
            self.absent.iter().filter(|node| test(node)).map(|node| node.name.as_str()).collect()
        };
        let causes = [
            clause(&nodes(|node| node.state == NodeState::Left), ["was stopped", "were stopped"]),
            clause(&nodes(|node| node.state == NodeState::Standby), ["is in standby", "are in standby"]),
            clause(&nodes(Node::is_lost), ["is not heard", "are not heard"]),
        ];

        let mut effects = Vec::new();
        if !self.without_spare_vote.is_empty() {
            effects.push("the cluster cannot lose another voter".to_owned());
        }
        if !self.without_spare_director.is_empty() {
            effects.push(format!("no other director can take over {}", names(&self.without_spare_director)));
        }
        format!("{}; {}", joined(causes, " and ").unwrap_or_default(), effects.join(", and "))
    }

    /// The note of `lvsd doctor`.
    pub(crate) fn note(&self) -> Option<String> {
        let command = return_command(self.forgotten_node()?);
        Some(format!("redundancy_lost: {}; run `{command}`", self.describe()))
    }
}

/// The command that brings back a node that was stopped or is in standby.
pub(super) fn return_command(node: &Node) -> String {
    let name = operand(&node.name);
    if node.state == NodeState::Standby {
        return format!("lvsd node online {name}");
    }
    let unit = if node.role == "witness" { "lvsd-witness" } else { "lvsd" };
    format!("ssh {name} systemctl start {unit}")
}

/// Whether absent or abstaining voters have left the cluster with a bare majority, or with less.
pub(super) fn needs_every_vote(cluster: &Cluster) -> bool {
    let lacks_voter = !cluster.missing_voters.is_empty()
        || !cluster.abstaining.is_empty()
        || cluster.nodes.iter().any(is_absent_voter);
    lacks_voter && cluster.usable_votes() <= cluster.votes_needed
}

/// Whether a node is heard, and not in standby.
pub(super) const fn is_active(node: &Node) -> bool {
    matches!(node.state, NodeState::Online | NodeState::Suspect)
}

fn is_absent_voter(node: &Node) -> bool {
    node.voter && !node.state.is_heard()
}

fn is_absent_director(node: &Node) -> bool {
    node.role == "director" && !is_active(node)
}

/// The number of directors that own a VIP or could take it over.
fn eligible_directors(cluster: &Cluster, vips: &[Vip], vip: &Vip) -> usize {
    let leader = vips.iter().find(|other| vip.with.as_ref() == Some(&other.name)).unwrap_or(vip);
    // A required monitor normally fails on all but the owner, as on the replicas of a database.
    let awaits_promotion = |node: &Node| {
        leader.monitors.iter().any(|monitor| monitor.required && monitor.fails_on.contains(&node.name))
    };
    let active = cluster.directors().filter(|node| is_active(node));
    active.filter(|node| !vip.obstacles.contains_key(&node.name) || awaits_promotion(node)).count()
}

#[cfg(test)]
mod tests;
