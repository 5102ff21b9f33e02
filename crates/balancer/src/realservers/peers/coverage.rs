//! Compares what this director can serve of each VIP with what the other directors can serve.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, Realserver, Vip, VirtualService};
use failover::{Coverage, Deficit, NodeId, VipId};
use healthcheck::{Health, Status};
use ipvs::Forward;
use model::health_report::{HealthReport, RecheckAnswer};

use super::failure::Failure;
use super::{DirectorSet, PeerHealth};
use crate::realservers::health::{HealthTracker, Key, share};

/// How one service on this director compares with the same service on the others.
struct Comparison {
    /// The positions of the service's VIPs in the configuration.
    vips: Vec<usize>,
    reached: usize,
    /// The realservers that are down for a reason that may lie with this director.
    lost: usize,
    deficits: Vec<(NodeId, Deficit)>,
}

/// Another director forwards connections to a deleted realserver that this director lacks. They would break if their VIP came here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingDrain {
    pub peer: NodeId,
    /// The position of the VIP in the configuration.
    pub vip: usize,
}

impl PeerHealth {
    /// The coverage of each VIP. Empty if nothing fails or is missing, or if a node has an earlier release.
    #[must_use]
    pub fn coverage(
        &self,
        config: &Config,
        health: &HealthTracker,
        missing_drains: &BTreeSet<MissingDrain>,
    ) -> Vec<Coverage> {
        let has_faults = !self.failures.is_empty() || !self.report.unserved.is_empty();
        let Some(directors) = &self.directors else { return Vec::new() };
        if !has_faults && missing_drains.is_empty() {
            return Vec::new();
        }

        let me = Some(directors.me);
        let present_groups = groups(config, directors, |one, other| one == other);
        // A VIP that comes here joins the VIPs of this director. If their deficits did not keep it away, they would drive it off again.
        let groups_after_move =
            groups(config, directors, |one, other| one == other || one == me || other == me);
        let comparisons: Vec<_> =
            config.services.iter().map(|service| self.compare(config, service, health, directors)).collect();
        let is_pinned = |index: usize| directors.pinned.get(index) == Some(&true);

        let mut coverages = Vec::with_capacity(config.vips.len());
        for (index, (vip, owner)) in config.vips.iter().zip(&directors.owners).enumerate() {
            let groups = if *owner == me { &present_groups } else { &groups_after_move };
            // The failures of a VIP that cannot move must not separate the other VIPs from it.
            let is_in_group = |other: usize| {
                other == index || (groups.get(other) == groups.get(index) && !is_pinned(other))
            };
            let mut coverage = vip_coverage(vip, &comparisons, is_in_group);
            for drain in missing_drains.iter().filter(|drain| is_in_group(drain.vip)) {
                coverage.add(drain.peer, Deficit::Realserver);
            }
            coverages.push(coverage);
        }
        coverages
    }

    /// Whether a service has no working realserver here, and other directors are asked about that.
    #[must_use]
    pub fn lacks(&self, service: &VirtualService) -> bool {
        service.ids.iter().any(|id| self.report.unserved.contains(id))
    }

    /// Whether another director has a working realserver for more of these services than this director, and has proved that by a recheck.
    #[must_use]
    pub fn serves_more(&self, peer: NodeId, services: &[&VirtualService]) -> bool {
        let Some((peer_report, _)) = self.recent.get(&peer) else { return false };
        if count_unserved(peer_report, services) >= count_unserved(&self.report, services) {
            return false;
        }
        services
            .iter()
            .filter(|service| self.lacks(service))
            .filter_map(|service| self.report.services.get(service.name.as_str()))
            .flat_map(|report| report.failures.values())
            .any(|failure| peer_report.answers.get(&failure.request) == Some(&RecheckAnswer::Passed))
    }

    fn compare(
        &self,
        config: &Config,
        service: &VirtualService,
        health: &HealthTracker,
        directors: &DirectorSet,
    ) -> Comparison {
        let mut vips = Vec::new();
        for (index, vip) in config.vips.iter().enumerate() {
            if vip.has_service(service) {
                vips.push(index);
            }
        }

        let is_enabled = |realserver: &Realserver| health.is_enabled(service, realserver);
        let is_reached = |realserver: &Realserver| {
            let record = health.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
            record.is_some_and(|record| record.health == Health::Unknown || health.reaches(record))
        };
        let reached =
            service.realservers.iter().filter(|server| is_enabled(server) && is_reached(server)).count();
        let unreached = self.unreached_realservers(service, health);
        let lost =
            unreached.iter().filter(|(server, failure)| is_enabled(server) && failure.is_local()).count();

        let mut deficits = Vec::new();
        for &peer in directors.peers.keys() {
            if let Some(deficit) = self.deficit(service, health, &unreached, peer, directors.report(peer)) {
                deficits.push((peer, deficit));
            }
        }
        Comparison { vips, reached, lost, deficits }
    }

    /// The realservers of a service that this director does not reach, except disabled ones.
    fn unreached_realservers<'a>(
        &self,
        service: &'a VirtualService,
        health: &HealthTracker,
    ) -> Vec<(&'a Realserver, &Failure)> {
        let has_failures = self.report.services.contains_key(service.name.as_str());
        if !has_failures {
            return Vec::new();
        }
        let mut unreached = Vec::new();
        for realserver in &service.realservers {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let Some(failure) = self.failures.get(&key) else { continue };
            let Some(member) = health.realserver(&service.name, &realserver.name) else { continue };
            if member.status != Status::Disabled
                && health.get(&key).is_some_and(|record| !health.reaches(record))
            {
                unreached.push((realserver, failure));
            }
        }
        unreached
    }

    /// The worst deficit of this director against `peer` in a service. A peer whose report is missing may serve everything.
    fn deficit(
        &self,
        service: &VirtualService,
        health: &HealthTracker,
        unreached: &[(&Realserver, &Failure)],
        peer: NodeId,
        peer_report: Option<&HealthReport>,
    ) -> Option<Deficit> {
        let mut service_deficit = None;
        for id in service.ids.iter().filter(|id| self.report.unserved.contains(id)) {
            if peer_report.is_some_and(|report| report.unserved.contains(id)) {
                continue;
            }
            let is_confirmed = unreached.iter().any(|(realserver, failure)| {
                realserver.serves(*id)
                    && health.is_enabled(service, realserver)
                    && failure.reached_by.contains(peer)
            });
            let deficit = if is_confirmed { Deficit::ConfirmedService } else { Deficit::Service };
            service_deficit = service_deficit.max(Some(deficit));
        }
        if service_deficit.is_some() {
            return service_deficit;
        }

        let peer_reaches_more = unreached.iter().any(|(realserver, _)| {
            peer_report.is_none_or(|report| report.failure(&service.name, realserver.endpoint).is_none())
        });
        peer_reaches_more.then_some(Deficit::Realserver)
    }
}

/// The coverage of a VIP, from the services of all VIPs whose position fulfils `is_in_group`.
fn vip_coverage(vip: &Vip, comparisons: &[Comparison], is_in_group: impl Fn(usize) -> bool) -> Coverage {
    let serves_group = |service: &Comparison| service.vips.iter().any(|index| is_in_group(*index));
    // A VIP without services, such as the address of another program, follows the share of all realservers, unless it has monitors.
    let follows_all = vip.monitors.is_empty() && !comparisons.iter().any(serves_group);
    let mut reached = 0;
    let mut lost = 0;
    for service in comparisons {
        if follows_all || serves_group(service) {
            reached += service.reached;
            lost += service.lost;
        }
    }

    let mut coverage =
        Coverage::without_deficits(VipId::of(vip.name.as_str()), share(reached, reached + lost));
    for service in comparisons.iter().filter(|service| serves_group(service)) {
        for (peer, deficit) in &service.deficits {
            coverage.add(*peer, *deficit);
        }
    }
    coverage
}

/// How many addresses and firewall marks of `services` have no working realserver according to `report`.
fn count_unserved(report: &HealthReport, services: &[&VirtualService]) -> usize {
    // All ports of an address fail together, and count once.
    let ids = services.iter().flat_map(|service| {
        service.ids.iter().filter(|id| id.endpoint().is_none() || service.first_ids.contains(id))
    });
    ids.filter(|id| report.unserved.contains(id)).count()
}

/// A number for each VIP of the configuration. VIPs with the same number get the same coverage, so that a failure does not separate them.
///
/// These are VIPs with a colocation, and a VIP with NAT and the VIPs that can be the gateway of its realservers, if their owners
/// fulfil `are_together`.
fn groups(
    config: &Config,
    directors: &DirectorSet,
    are_together: impl Fn(Option<NodeId>, Option<NodeId>) -> bool,
) -> Vec<usize> {
    let mut groups: Vec<usize> = (0..config.vips.len()).collect();
    let position = |id: &VipId| config.vips.iter().position(|vip| VipId::of(vip.name.as_str()) == *id);
    for (vip, partner) in &directors.colocated {
        if let Some(index) = position(vip)
            && let Some(partner_index) = position(partner)
        {
            merge_groups(&mut groups, index, partner_index);
        }
    }

    let vips = || config.vips.iter().zip(&directors.owners).enumerate();
    let has_services = |vip: &Vip| config.services.iter().any(|service| vip.has_service(service));
    let is_used: Vec<bool> = config.vips.iter().map(has_services).collect();
    for (index, (vip, owner)) in vips() {
        let realservers = nat_realservers(config, vip);
        for (gateway_index, (gateway, gateway_owner)) in vips() {
            let has_no_services = is_used.get(gateway_index) == Some(&false);
            let can_be_gateway = |realserver| has_no_services || may_share_network(gateway, realserver);
            if are_together(*owner, *gateway_owner) && realservers.iter().any(can_be_gateway) {
                merge_groups(&mut groups, index, gateway_index);
            }
        }
    }
    groups
}

/// Moves the VIP at `other_index`, and all VIPs of its group, into the group of the VIP at `index`.
fn merge_groups(groups: &mut [usize], index: usize, other_index: usize) {
    let Some(&new_group) = groups.get(index) else { return };
    let Some(&old_group) = groups.get(other_index) else { return };
    for group in groups {
        if *group == old_group {
            *group = new_group;
        }
    }
}

/// Realservers of a VIP that need the director as their gateway.
fn nat_realservers(config: &Config, vip: &Vip) -> Vec<IpAddr> {
    let services = config.services.iter().filter(|service| !service.source_nat && vip.has_service(service));
    // The realservers of a service are hardly behind different gateways, so the first of each service is enough.
    let servers = services.filter_map(|service| {
        service.servers().find(|(_, destination)| destination.forward == Forward::Masquerade)
    });
    servers.map(|(endpoint, _)| endpoint.address()).collect()
}

/// Whether a VIP may be in the network of a realserver. An address without a network, such as a /32, can be in any.
fn may_share_network(vip: &Vip, realserver: &IpAddr) -> bool {
    vip.addresses.iter().any(|net| net.contains(realserver) || net.prefix_len() == net.max_prefix_len())
}
