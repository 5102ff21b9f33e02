//! Keeps a restarted, resumed or reconnected node from taking VIPs from working owners until it has caught up.
//!
//! `membership` records when this node regained each peer and the majority. The daemon then synchronises the IPVS connections, repeats all
//! health checks, probes interfaces that have regained their carrier, and reports its progress as `Recovery`. While anything is `Missing`,
//! heartbeats say that this node is not ready. Independently, `trust` on the DC holds back nodes that fail repeatedly.

use std::time::Duration;

use super::env::Env;
use super::event::Recovery;
use super::membership::Membership;
use crate::boot_time::BootTime;
use crate::coverage::Deficit;
use crate::guard::Guard;
use crate::types::{NodeId, NodeSet, NotReady};

/// The longest wait for synchronised connections and fresh health check results, which may never arrive. The wait for
/// connections begins again whenever their copy advances.
const LIMIT: Duration = Duration::from_secs(60);

/// What a rejoining node still lacks before it may take VIPs over: synchronised connections, fresh health checks or a tested interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The VIP owners whose IPVS connections are not yet synchronised to this node.
    pub connections: NodeSet,
    pub checks: bool,
    /// No host has answered yet on an interface that has regained its carrier.
    pub packets: bool,
}

impl Missing {
    /// Determines what a rejoining node has to catch up on. `owners` are the other nodes that own VIPs and are heard.
    pub(super) fn new(env: &Env, recovery: &Recovery, membership: &Membership, owners: NodeSet) -> Self {
        if !env.guards(Guard::Recovery) {
            return Self::default();
        }
        if owners.is_empty() {
            return Self {
                checks: recovery.checked.is_some() && membership.may_be_outdated(env),
                ..Self::default()
            };
        }

        // Synchronised connections or check results from before the reconnection at `since` do not count. `since` is `None` until then: a
        // peer that is heard may not hear this node yet.
        let lacks = |since: Option<BootTime>, received: Option<BootTime>| {
            since.is_none_or(|since| received < Some(since) && env.now < since + LIMIT)
        };
        // Readiness holds for all VIPs, so the copy from one owner would also delay the relief of another.
        let must_relieve = owners.iter().any(|owner| needs_relief(env, membership, owner));
        let is_catching_up = |owner: NodeId| {
            let is_advancing =
                recovery.advanced.get(&owner).is_some_and(|advanced| env.now < *advanced + LIMIT);
            is_advancing && !must_relieve
        };
        let mut connections = NodeSet::default();
        if let Some(synced) = &recovery.synced {
            for owner in owners.iter().filter(|owner| can_send_copy(env, membership, *owner)) {
                let synced_at = synced.get(&owner).copied();
                if lacks(membership.connected_since(owner), synced_at) || is_catching_up(owner) {
                    connections.insert(owner);
                }
            }
        }
        Self {
            connections,
            checks: recovery.checked.is_some_and(|checked| lacks(membership.returned(env), Some(checked))),
            packets: recovery.is_untested,
        }
    }

    pub(super) fn is_any(self) -> bool {
        self != Self::default()
    }
}

/// Whether the thread of `owner` that sends its connections works, as far as this node knows.
fn can_send_copy(env: &Env, membership: &Membership, owner: NodeId) -> bool {
    let is_hung = membership.last_heartbeat(owner).is_some_and(|last| last.status.is_sync_hung);
    !is_hung || !env.guards(Guard::HungCopy)
}

/// Whether `owner` hangs, or cannot serve a service that this node serves. Its clients must not wait for a long copy.
fn needs_relief(env: &Env, membership: &Membership, owner: NodeId) -> bool {
    let Some(heartbeat) = membership.last_heartbeat(owner) else { return false };
    let mut vips = heartbeat
        .status
        .coverage
        .iter()
        .filter(|coverage| heartbeat.placements.owner(coverage.vip) == Some(owner));
    heartbeat.status.not_ready == Some(NotReady::Hung)
        || vips.any(|coverage| coverage.deficit(env.settings.me) == Deficit::ConfirmedService)
}
