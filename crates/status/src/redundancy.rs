//! Finds the VIPs that depend on a single machine because other nodes are stopped, silent or in standby.
//!
//! A cluster that is too small with all its nodes has lost nothing. The problems of its voters and `lvsd check` report that.

use std::collections::BTreeSet;

use config::text::operand;

use super::cluster::{Cluster, Node, NodeState};
use super::wording::{clause, joined, names};
use super::{Status, Vip};

pub struct LostRedundancy<'a> {
    cluster: &'a Cluster,
    /// The nodes whose return would help.
    absent: Vec<&'a Node>,
    /// The VIPs that need a quorum, if the cluster has no vote to spare.
    without_spare_vote: Vec<&'a str>,
    without_spare_director: Vec<&'a str>,
}

impl<'a> LostRedundancy<'a> {
    pub fn of(status: &'a Status) -> Option<Self> {
        let cluster = status.cluster.as_ref()?;
        let mut without_spare_vote = Vec::new();
        if needs_every_vote(cluster) {
            without_spare_vote.extend(status.vips.iter().map(|vip| vip.name.as_str()));
        }

        let mut without_spare_director = Vec::new();
        let mut missed_directors = BTreeSet::new();
        if cluster.nodes.iter().any(is_absent_director) {
            for vip in &status.vips {
                let missed = Candidacy::new(vip, &status.vips).missed_directors(cluster);
                if !missed.is_empty() {
                    without_spare_director.push(vip.name.as_str());
                    missed_directors.extend(missed);
                }
            }
            for vip in status.routed_vips.iter().filter(|vip| vip.advertisers().count() < 2) {
                without_spare_director.push(vip.name.as_str());
                let absent = cluster.nodes.iter().filter(|node| is_absent_director(node));
                missed_directors.extend(absent.map(|node| node.name.as_str()));
            }
        }

        let lacks_vote = !without_spare_vote.is_empty();
        let lacks_director = !without_spare_director.is_empty();
        if !lacks_vote && !lacks_director {
            return None;
        }
        let would_help = |node: &&Node| {
            (lacks_vote && is_absent_voter(node)) || missed_directors.contains(node.name.as_str())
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
    #[must_use]
    pub fn note(&self) -> Option<String> {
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
    let unit = if node.is_witness() { "lvsd-witness" } else { "lvsd" };
    format!("ssh {name} systemctl start {unit}")
}

/// Whether absent or abstaining voters have left the cluster with a bare majority, or with less.
pub(super) fn needs_every_vote(cluster: &Cluster) -> bool {
    let lacks_voter = !cluster.missing_voters.is_empty()
        || !cluster.abstaining.is_empty()
        || cluster.nodes.iter().any(is_absent_voter);
    lacks_voter && !has_spare_vote(cluster)
}

#[must_use]
pub fn has_spare_vote(cluster: &Cluster) -> bool {
    cluster.usable_votes() > cluster.votes_needed
}

/// Whether a node is heard, and not in standby.
pub(super) const fn is_active(node: &Node) -> bool {
    matches!(node.state, NodeState::Online | NodeState::Suspect)
}

fn is_absent_voter(node: &Node) -> bool {
    node.voter && !node.state.is_heard()
}

fn is_absent_director(node: &Node) -> bool {
    node.is_director() && !is_active(node)
}

/// Whether a director can own a VIP.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Eligibility {
    /// The director owns the VIP, or can take it over.
    Eligible,
    /// A required monitor fails. That is normal on all but the owner, as on the replicas of a database.
    AwaitsPromotion,
    /// The director is stopped, silent or in standby, and its return may help.
    Absent,
    Ineligible,
}

/// Decides which directors can take over a VIP.
pub struct Candidacy<'a> {
    vip: &'a Vip,
    /// The VIP that `vip` stays with, or else `vip` itself.
    leader: &'a Vip,
}

impl<'a> Candidacy<'a> {
    #[must_use]
    pub fn new(vip: &'a Vip, vips: &'a [Vip]) -> Self {
        let leader = vip.with.as_ref().and_then(|name| vips.iter().find(|other| other.name == *name));
        Self { vip, leader: leader.unwrap_or(vip) }
    }

    #[must_use]
    pub fn of(&self, director: &Node) -> Eligibility {
        let name = &director.name;
        let excludes = |vip: &Vip| {
            vip.banned.contains(name) || vip.reserved_for.as_ref().is_some_and(|other| other != name)
        };
        if excludes(self.vip) || excludes(self.leader) {
            Eligibility::Ineligible
        } else if !is_active(director) {
            Eligibility::Absent
        } else if !self.vip.obstacles.contains_key(name) {
            Eligibility::Eligible
        } else if self
            .leader
            .monitors
            .iter()
            .any(|monitor| monitor.is_stateful() && monitor.fails_on.contains(name))
        {
            Eligibility::AwaitsPromotion
        } else {
            Eligibility::Ineligible
        }
    }

    /// The absent directors that may own the VIP, unless it has a spare director without them.
    fn missed_directors<'c>(&self, cluster: &'c Cluster) -> Vec<&'c str> {
        let mut possible_owners = 0;
        let mut absent = Vec::new();
        for director in cluster.directors() {
            match self.of(director) {
                Eligibility::Eligible | Eligibility::AwaitsPromotion => possible_owners += 1,
                Eligibility::Absent => absent.push(director.name.as_str()),
                Eligibility::Ineligible => {}
            }
        }
        if possible_owners < 2 { absent } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests;
