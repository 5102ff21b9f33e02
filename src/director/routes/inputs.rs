//! Derives from the director's components what it can serve of each routed VIP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use failover::{NodeId, VipId};
use healthcheck::Health;

use crate::config::{Config, Name, RoutedVip, VirtualService};
use crate::director::cluster::ClusterMember;
use crate::model::ServiceState;
use crate::realservers::health::{HealthTracker, Key};
use crate::realservers::peers::PeerHealth;
use crate::reconcile::Reconciler;
use crate::reconcile::routed_vips::{Realservers, RouteInputs, RouteState, RoutedVips};

/// A read-only view of the components that routed VIPs depend on.
pub(in crate::director) struct Routing<'a> {
    pub(super) config: &'a Config,
    pub(super) health: &'a HealthTracker,
    pub(super) peers: &'a PeerHealth,
    pub(super) reconciler: &'a Reconciler,
    pub(super) cluster: Option<&'a ClusterMember>,
}

impl Routing<'_> {
    pub(in crate::director) fn all_inputs(&self) -> BTreeMap<Name, RouteInputs> {
        self.config.routed_vips.iter().map(|vip| (vip.name.clone(), self.inputs(vip))).collect()
    }

    /// The inputs for deciding whether to advertise a routed VIP.
    pub(in crate::director) fn inputs(&self, vip: &RoutedVip) -> RouteInputs {
        let services: Vec<_> = self.services_of(vip).collect();
        let is_known = services.iter().all(|service| self.health.is_known(&service.name))
            && !self.cluster.is_some_and(ClusterMember::awaits_document);
        let routes = self.cluster.map(|member| &member.routes);
        let advertisers = routes.and_then(|routes| routes.elsewhere.get(&VipId::of(vip.name.as_str())));
        let serving = self.serving(vip);
        let serving_elsewhere = advertisers.and_then(|advertisers| advertisers.values().copied().max());

        let has_more_realservers = |(peer, peer_serving): (&NodeId, &u8)| {
            *peer_serving == serving && self.peers.serves_more(*peer, &services)
        };
        let lacks_realservers = services.iter().any(|service| self.peers.lacks(service));
        let realservers = if !lacks_realservers {
            Realservers::Here
        } else if advertisers.is_some_and(|advertisers| advertisers.iter().any(has_more_realservers)) {
            Realservers::Elsewhere
        } else {
            Realservers::Missing
        };

        // The counts are equal if this director counts a fallback in the network that it has lost.
        let peer_serves_more =
            serving_elsewhere.is_some_and(|count| count > serving) || realservers == Realservers::Elsewhere;
        let has_lost_network =
            routes.is_some_and(|routes| routes.isolated || (routes.has_silent_link && peer_serves_more));
        let has_failures = services
            .iter()
            .filter_map(|service| self.health.service(&service.name))
            .any(|health| health.state != ServiceState::Up);
        RouteInputs {
            serving: is_known.then_some(serving),
            services: saturating_u8(services.len()),
            elsewhere: serving_elsewhere,
            realservers,
            has_failures,
            has_former_results: self.cluster.is_some_and(ClusterMember::has_former_results),
            cut_off: has_lost_network && self.reaches_no_realserver(vip),
            standby: self.is_standby(),
        }
    }

    /// Whether the checks of all realservers of a VIP fail, and no fallback serves. Realservers without checks say nothing about the network.
    fn reaches_no_realserver(&self, vip: &RoutedVip) -> bool {
        let mut has_checks = false;
        for service in self.services_of(vip) {
            for realserver in &service.realservers {
                let key = Key::Realserver(service.name.clone(), realserver.name.clone());
                let Some(record) = self.health.get(&key) else { continue };
                if record.health != Health::Down {
                    return false;
                }
                has_checks = true;
            }
        }
        let mut fallbacks = self.services_of(vip).filter_map(|service| service.fallback);
        has_checks && fallbacks.all(|fallback| self.is_unreachable(fallback.endpoint.address()))
    }

    fn is_unreachable(&self, fallback: IpAddr) -> bool {
        self.cluster.is_some_and(|member| member.routes.unreachable_fallbacks.contains(&fallback))
    }

    fn services_of(&self, vip: &RoutedVip) -> impl Iterator<Item = &VirtualService> {
        self.config.services.iter().filter(|service| vip.has_service(service))
    }

    /// The number of services of a routed VIP that have a server available on this director.
    fn serving(&self, vip: &RoutedVip) -> u8 {
        saturating_u8(self.services_of(vip).filter(|service| self.reconciler.serves(service)).count())
    }

    pub(in crate::director) fn is_standby(&self) -> bool {
        match self.cluster {
            Some(member) => member.routes.standby,
            None => self.reconciler.state().standby,
        }
    }

    /// The state of the routed VIPs for the other directors.
    pub(in crate::director) fn report(&self, routed_vips: &RoutedVips) -> Vec<failover::RoutedVip> {
        if self.cluster.is_none() {
            return Vec::new();
        }
        let report = |vip: &RoutedVip| failover::RoutedVip {
            vip: VipId::of(vip.name.as_str()),
            advertised: routed_vips.get(&vip.name).is_some_and(|vip| vip.state == RouteState::Advertised),
            serving: self.serving(vip),
            selection: self.selection(vip),
        };
        self.config.routed_vips.iter().map(report).collect()
    }

    /// A digest of the realservers that this director selects for the clients of a VIP.
    fn selection(&self, vip: &RoutedVip) -> u32 {
        self.reconciler.selection(self.services_of(vip).flat_map(|service| &service.ids))
    }
}

fn saturating_u8(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}
