//! Decides when a director that starts may switch forwarding on. The module `forwarding` of the reconciler explains the danger.
//!
//! Peers refuse the heartbeats of a new boot while a lease of the former boot can last. A majority moves the VIPs meanwhile, so hearing
//! one ends the wait. After a slow boot, that takes one round trip. Fewer peers, as in a pair, need this node's grant, which it gives only
//! a `deadtime` after its start.

use std::time::Duration;

use failover::FormatLevel;
use failover::core::LeaseState;
use ipvs::Forward;
use tokio::time::Instant;

use super::ClusterMember;
use crate::config::{Config, VirtualService};
use crate::reconcile::Reconciler;

/// Peers refuse a new boot for at most this many leases, see `failover::channel`. A longer silence has another cause.
const MAX_LEASES: u32 = 2;

impl ClusterMember {
    /// Call this before the first configuration is applied.
    pub(in crate::director) fn postpone_forwarding(&mut self, config: &Config, reconciler: &mut Reconciler) {
        let Some(cluster) = &config.cluster else { return };
        // The level is stored once this node has heard its peers, and survives a boot.
        let has_been_member = reconciler.state().cluster_format_level != FormatLevel::default();
        if has_been_member && cluster.nodes.len() > 1 && is_gateway_only_as_owner(config) {
            self.forwarding_postponed_since = Some(Instant::now());
            reconciler.postpone_forwarding();
        }
    }

    pub(in crate::director) fn allow_forwarding_when_due(&mut self, reconciler: &mut Reconciler) {
        let Some(since) = self.forwarding_postponed_since else { return };
        if since.elapsed() >= self.forwarding_delay() {
            self.forwarding_postponed_since = None;
            reconciler.allow_forwarding();
        }
    }

    fn forwarding_delay(&self) -> Duration {
        let view = &self.handle.report.borrow().view;
        let heard = || view.nodes().filter(|(id, node)| Some(*id) != self.me && node.state.is_heard());
        let have_peers_majority = heard().filter(|(_, node)| node.is_voter).count() * 2 > view.voters;
        let becomes_owner = view.vips.iter().any(|vip| vip.lease != LeaseState::None);
        if have_peers_majority || becomes_owner {
            Duration::ZERO
        } else if heard().next().is_some() || view.quorate {
            self.deadtime * 3 / 2
        } else {
            self.deadtime * MAX_LEASES
        }
    }
}

/// Whether services use NAT, and none of them has a routed VIP, which gets clients without the cluster.
fn is_gateway_only_as_owner(config: &Config) -> bool {
    let is_routed = |service| config.routed_vips.iter().any(|vip| vip.has_service(service));
    let with_nat: Vec<_> = config.services.iter().filter(|service| uses_nat(service)).collect();
    !with_nat.is_empty() && !with_nat.into_iter().any(is_routed)
}

pub(super) fn uses_nat(service: &VirtualService) -> bool {
    service.servers().any(|(_, destination)| destination.forward == Forward::Masquerade)
}
