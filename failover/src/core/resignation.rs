//! A DC resigns if a VIP is not served, and a director that it cannot reach might serve that VIP.
//!
//! For example, lb1 and lb2 do not hear each other, but both hear the witness. lb1 is the DC, and is put into standby. It cannot place the
//! VIP on lb2, so it resigns. The witness hears both directors, becomes the DC, and places the VIP on lb2.
//!
//! A DC also resigns if most nodes have changed to a file that it lacks. Only a DC with that file can declare the file's VIPs.

use std::time::Duration;

use super::Core;
use super::coordinator::{ConfigDigests, config_digests};
use super::env::Env;
use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::placement::{Vip, file_digest};
use crate::score::Score;
use crate::types::{Lack, NodeId, NodeSet, Role};

/// How long a VIP must be unserved before the first resignation, as a multiple of `deadtime`. By then, no peer hears a dead director.
const FIRST_WAIT: u32 = 2;
/// How often that time doubles. The next DC may be unable to place the VIP too, and each change of the DC can move other VIPs.
const DOUBLINGS: u32 = 8;
/// How long the VIPs must be served before the wait begins anew, as a multiple of `deadtime`.
const RECOVERY: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Resignation {
    /// Since when this node is the DC, and another DC might place a VIP.
    since: Option<BootTime>,
    /// When such a VIP last had no owner. A link that only loses most heartbeats lets this node place the VIP for moments.
    last: BootTime,
    /// How often this node has resigned since it last reached all directors as the DC, and had the majority's file.
    count: u32,
    /// The digest of the file whose VIPs this DC has declared.
    declared_file: Option<u64>,
}

impl Resignation {
    fn wait(&self, env: &Env) -> Duration {
        env.settings.deadtime * (FIRST_WAIT << self.count.min(DOUBLINGS))
    }

    /// How long this node leaves the election to the others. If it was elected again before, their links may be slow.
    fn head_start(&self, env: &Env) -> Duration {
        env.settings.deadtime * if self.count == 0 { 1 } else { 3 }
    }

    pub(super) fn timeout(&self, env: &Env) -> Option<BootTime> {
        self.since.map(|since| since + self.wait(env))
    }
}

impl Core {
    pub(super) fn update_resignation(&mut self) {
        if !self.election.is_dc() || !self.env.guards(Guard::Resignation) {
            self.resignation.since = None;
            self.resignation.declared_file = None;
            return;
        }
        let lacks_file = self.lacks_undeclared_file() && self.env.guards(Guard::MajorityFile);
        let unreachable = self.unreachable_directors();
        let might_serve =
            |vip: &Vip| unreachable.iter().any(|node| self.may_own(vip, node)) && !self.is_served(vip);
        if !self.constraints.vips.iter().any(might_serve) && !lacks_file {
            if self.env.now < self.resignation.last + self.env.settings.deadtime * RECOVERY {
                return;
            }
            self.resignation.since = None;
            if unreachable.is_empty() && self.other_majority_file().is_none() {
                self.resignation.count = 0;
            }
            return;
        }

        if self.constraints.vips.iter().any(|vip| might_serve(vip) && self.placements.owner(vip.id).is_none())
        {
            self.resignation.last = self.env.now;
        }
        let since = *self.resignation.since.get_or_insert(self.env.now);
        if since + self.resignation.wait(&self.env) <= self.env.now {
            let head_start = self.resignation.head_start(&self.env);
            self.resignation.since = None;
            self.resignation.count = self.resignation.count.saturating_add(1);
            let context = self.election_context();
            self.election.resign(&self.env, &context, head_start);
            self.out.urgent = true;
        }
    }

    /// Whether most nodes have a file that this DC neither has nor has declared. An edit of only the DC's file thus changes no DC.
    fn lacks_undeclared_file(&mut self) -> bool {
        // A DC that can write has already declared the majority's file, if it has that file.
        if !self.replica.is_writable(&self.env, self.leadership()) {
            return false;
        }
        let Some(majority) = self.other_majority_file() else {
            self.resignation.declared_file = Some(file_digest(self.status.config_digest));
            return false;
        };
        self.resignation.declared_file != Some(majority)
    }

    /// The digest of the file that most voters have, if this node has another file.
    pub(super) fn other_majority_file(&self) -> Option<u64> {
        let local = file_digest(self.status.config_digest);
        let mut heartbeats =
            self.env.settings.others().filter_map(|node| self.membership.last_heartbeat(node));
        if heartbeats.all(|last| file_digest(last.status.config_digest) == local) {
            return None;
        }
        let local_status = self.node_status();
        let reports = self.membership.reports(&self.env, &local_status, None, &[]);
        let ConfigDigests { majority, .. } = config_digests(&self.env, &reports)?;
        (majority != local).then_some(majority)
    }

    /// The directors that this node or a live peer hears.
    pub(super) fn heard_directors(&self) -> NodeSet {
        let settings = &self.env.settings;
        let heartbeats = settings.others().filter_map(|node| self.membership.heartbeat(&self.env, node));
        let heard_by_peers = heartbeats.flat_map(|last| last.status.peers_heard.iter());
        let heard: NodeSet = heard_by_peers.chain(self.membership.alive(&self.env).iter()).collect();
        settings
            .nodes()
            .filter(|node| heard.contains(*node) && settings.role(*node) == Role::Director)
            .collect()
    }

    /// The directors that are not connected to this node, but may be connected to a majority.
    fn unreachable_directors(&self) -> NodeSet {
        let connected = self.membership.connected(&self.env);
        if connected.len() == self.env.settings.count() {
            return NodeSet::default();
        }
        let may_have_majority = |node: &NodeId| {
            let heartbeat = self.membership.heartbeat(&self.env, *node);
            heartbeat.is_none_or(|last| self.env.voters.is_majority(last.status.peers_heard))
        };
        self.heard_directors()
            .iter()
            .filter(|node| !connected.contains(*node))
            .filter(may_have_majority)
            .collect()
    }

    /// Whether the decisions of operators let a director own a VIP.
    fn may_own(&self, vip: &Vip, node: NodeId) -> bool {
        let preference = vip.declared.prefer.get(self.env.settings.name(node));
        !self.constraints.standby.contains(node) && preference != Some(&Score::NEG_INFINITY)
    }

    /// Whether a VIP has an owner that has not failed to add its addresses.
    fn is_served(&self, vip: &Vip) -> bool {
        let Some(owner) = self.placements.owner(vip.id) else { return false };
        let lack = match self.membership.last_heartbeat(owner) {
            Some(last) => Lack::find(&last.status.lacks, vip.id),
            None => self.confirmations.lacks().find(|(id, _)| *id == vip.id).map(|(_, lack)| lack),
        };
        !matches!(lack, Some(Lack::Pending | Lack::Total))
    }
}
