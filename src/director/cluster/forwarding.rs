//! Decides when a director that starts may switch forwarding on. The module `forwarding` of the reconciler explains the danger.
//!
//! Peers refuse the heartbeats of a new boot while a lease of the former boot can last, and move the VIPs meanwhile. So the first heard peer
//! ends the wait. After a slow boot, that takes one round trip.

use failover::FormatLevel;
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
            let longest_wait = cluster.deadtime * MAX_LEASES;
            self.forwarding_postponed_until = Some(Instant::now() + longest_wait);
            reconciler.postpone_forwarding();
        }
    }

    pub(in crate::director) fn allow_forwarding_when_due(&mut self, reconciler: &mut Reconciler) {
        let Some(deadline) = self.forwarding_postponed_until else { return };
        if Instant::now() >= deadline || self.has_joined() {
            self.forwarding_postponed_until = None;
            reconciler.allow_forwarding();
        }
    }

    fn has_joined(&self) -> bool {
        let report = self.handle.report.borrow();
        let hears_peer = report.view.nodes().any(|(id, node)| Some(id) != self.me && node.state.is_heard());
        hears_peer || report.view.quorate || !report.announced.is_empty()
    }
}

/// Whether services use NAT, and none of them has a routed VIP, which gets clients without the cluster.
fn is_gateway_only_as_owner(config: &Config) -> bool {
    let is_routed = |service| config.routed_vips.iter().any(|vip| vip.has_service(service));
    let with_nat: Vec<_> = config.services.iter().filter(|service| uses_nat(service)).collect();
    !with_nat.is_empty() && !with_nat.into_iter().any(is_routed)
}

fn uses_nat(service: &VirtualService) -> bool {
    service.servers().any(|(_, destination)| destination.forward == Forward::Masquerade)
}
