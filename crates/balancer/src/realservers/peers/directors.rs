//! The other directors, and which director forwards a service.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{Config, VirtualService};
use failover::{NodeId, VipId};
use model::health_report::HealthReport;

/// The cluster, as far as decisions about realservers depend on it.
#[derive(Clone, Debug)]
pub struct DirectorSet {
    pub me: NodeId,
    pub peers: BTreeMap<NodeId, PeerDirector>,
    /// The owner of each VIP, in the order of the configuration.
    pub owners: Vec<Option<NodeId>>,
    /// For each VIP, whether an operator has moved it to its owner or reserved it there.
    pub pinned: Vec<bool>,
    /// For each routed VIP that this director does not advertise, the first director that does.
    pub advertisers: Vec<Option<NodeId>>,
    /// The pairs of VIPs that `with` or a colocation always keeps together.
    pub colocated: Vec<(VipId, VipId)>,
}

/// Another director.
#[derive(Clone, Debug)]
pub struct PeerDirector {
    /// Whether the director is heard, and does not hang.
    pub is_alive: bool,
    /// `None` unless the director is alive, and its stream is connected.
    pub report: Option<Arc<HealthReport>>,
    pub has_same_config: bool,
    /// By link.
    pub heartbeats: Vec<Heartbeats>,
}

/// The total numbers of heartbeats from a director on one link.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heartbeats {
    pub received: u64,
    pub lost: u64,
}

impl DirectorSet {
    /// The directors that get the packets of a service. A firewall mark can belong to any VIP. A service at a routed VIP, or at an address
    /// that lvsd does not move, counts as this director's.
    pub(super) fn forwarding(&self, config: &Config, service: &VirtualService) -> Vec<NodeId> {
        let Some(owners) = self.owners_of(config, service) else { return vec![self.me] };
        let mut owners: Vec<_> = owners.flatten().collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    /// The director whose checks say what the clients of a service meet. `None` unless the service has exactly one such director.
    pub(super) fn representative(&self, config: &Config, service: &VirtualService) -> Option<NodeId> {
        let [owner] = self.forwarding(config, service)[..] else { return None };
        let routed =
            config.routed_vips.iter().zip(&self.advertisers).find(|(vip, _)| vip.has_service(service));
        routed.and_then(|(_, advertiser)| *advertiser).or(Some(owner))
    }

    /// The owner of each VIP of a service. `None` if this director can get the service's packets without owning a VIP.
    pub(super) fn owners_of(
        &self,
        config: &Config,
        service: &VirtualService,
    ) -> Option<impl Iterator<Item = Option<NodeId>>> {
        let mut vips =
            config.vips.iter().zip(&self.owners).filter(|(vip, _)| vip.has_service(service)).peekable();
        let may_be_routed = service.endpoints().next().is_none() && !config.routed_vips.is_empty();
        if vips.peek().is_none() || may_be_routed {
            return None;
        }
        Some(vips.map(|(_, owner)| *owner))
    }

    pub(super) fn report(&self, peer: NodeId) -> Option<&HealthReport> {
        self.peers.get(&peer)?.report.as_deref()
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &HealthReport> {
        self.peers.values().filter_map(|peer| peer.report.as_deref())
    }
}
