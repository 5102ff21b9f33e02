//! Dampening of the connectivity (ping hosts and realservers reached) by which the DC ranks nodes.
//!
//! Nodes notice the same failure at different times. So a VIP's owner is ranked by its best connectivity within the last `dampen`, and the
//! other nodes by their worst. A failure that all nodes notice within `dampen` moves no VIP, and a node that has just lost connectivity
//! takes no VIP from an owner that still has connectivity.

use std::collections::BTreeMap;
use std::time::Duration;

use super::settings::Env;
use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::types::{Connectivity, NodeId};

/// The recent connectivity of each node, indexed by node id.
#[derive(Debug, Default)]
pub(super) struct Reach(Vec<NodeReach>);

#[derive(Clone, Debug, Default)]
struct NodeReach {
    latest: Connectivity,
    /// The node's earlier connectivity values within the dampening period, each with the time at which it was replaced.
    earlier: BTreeMap<Connectivity, BootTime>,
    /// When the node stopped hearing a majority of the nodes.
    minority_since: Option<BootTime>,
}

impl Reach {
    /// A new cluster leader (DC) starts from the present state, so no VIP moves because of the election.
    pub(super) fn new(latest: impl Iterator<Item = Connectivity>) -> Self {
        Self(latest.map(|latest| NodeReach { latest, ..NodeReach::default() }).collect())
    }

    pub(super) fn update(&mut self, env: &Env, latest: impl Iterator<Item = Connectivity>) {
        for (node, latest) in self.0.iter_mut().zip(latest) {
            let before = std::mem::replace(&mut node.latest, latest);
            if before != latest {
                node.earlier.insert(before, env.now);
            }
            node.earlier.retain(|_, until| *until + dampen(env) > env.now);
        }
    }

    /// Registers whether a node hears a majority of the nodes.
    pub(super) fn update_majority(&mut self, env: &Env, node: NodeId, has_majority: bool) {
        if let Some(node) = self.0.get_mut(node.index()) {
            node.minority_since = (!has_majority).then(|| node.minority_since.unwrap_or(env.now));
        }
    }

    /// Whether a node hears no majority, and so gets no leases. An owner has a grace period of `deadtime`: its lease can last that long,
    /// and a node that has just started takes a moment to hear its peers.
    pub(super) fn is_minority(&self, env: &Env, node: NodeId, owner: Option<NodeId>) -> bool {
        let grace = if owner == Some(node) { env.settings.deadtime } else { Duration::ZERO };
        let since = self.0.get(node.index()).and_then(|node| node.minority_since);
        since.is_some_and(|since| since + grace <= env.now) && env.guards(Guard::Majority)
    }

    /// The connectivity by which `node` is ranked for the VIPs of `owner`: the owner's best recent value, and any other node's worst.
    /// Without a connected owner, the latest value applies.
    pub(super) fn get(&self, env: &Env, node: NodeId, owner: Option<NodeId>) -> Connectivity {
        let Some(NodeReach { latest, earlier, .. }) = self.0.get(node.index()) else {
            return Connectivity::default();
        };
        let choose = match owner {
            None => return *latest,
            Some(owner) if owner == node => u8::max,
            Some(_) if env.guards(Guard::LostConnectivity) => u8::min,
            Some(_) => u8::max,
        };
        earlier.keys().fold(*latest, |one, other| Connectivity {
            pings: choose(one.pings, other.pings),
            realservers: choose(one.realservers, other.realservers),
        })
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let (dampen, deadtime) = (dampen(env), env.settings.deadtime);
        let regained = self.0.iter().flat_map(|node| node.earlier.values()).map(move |until| *until + dampen);
        regained
            .chain(self.0.iter().filter_map(|node| node.minority_since).map(move |since| since + deadtime))
    }
}

fn dampen(env: &Env) -> Duration {
    if env.guards(Guard::Dampening) { env.settings.dampen } else { Duration::ZERO }
}
