//! Compares what this director can serve of each VIP with what the other directors can serve.

use failover::{Coverage, Deficit, NodeId, VipId};
use healthcheck::{Health, Status};
use ipvs::Forward;

use super::failure::Failure;
use super::report::RecheckAnswer;
use super::{DirectorSet, HealthReport, PeerHealth};
use crate::config::{Config, Realserver, Vip, VirtualService};
use crate::realservers::health::{HealthTracker, Key, share};

/// How one service on this director compares with the same service on the others.
struct Comparison {
    reached: usize,
    /// The realservers that are down for a reason that may lie with this director.
    lost: usize,
    deficits: Vec<(NodeId, Deficit)>,
}

impl PeerHealth {
    /// The coverage of each VIP. Empty if nothing fails, or if a node has an earlier release.
    #[must_use]
    pub fn coverage(&self, config: &Config, health: &HealthTracker) -> Vec<Coverage> {
        let has_faults = !self.failures.is_empty() || !self.report.unserved.is_empty();
        let Some(directors) = self.directors.as_ref().filter(|_| has_faults) else { return Vec::new() };
        let me = Some(directors.me);
        let present = groups(config, directors, |one, other| one == other);
        // A VIP that comes here joins the VIPs of this director. If their deficits did not keep it away, they would drive it off again.
        let after_move = groups(config, directors, |one, other| one == other || one == me || other == me);
        let services: Vec<_> = config
            .services
            .iter()
            .map(|service| {
                let vips = config.vips.iter().enumerate().filter(|(_, vip)| vip.has_service(service));
                (vips.map(|(index, _)| index).collect::<Vec<_>>(), self.compare(service, health, directors))
            })
            .collect();
        let is_pinned = |index: usize| directors.pinned.get(index) == Some(&true);
        let coverage = |(index, (vip, owner)): (usize, (&Vip, &Option<NodeId>))| {
            let groups = if *owner == me { &present } else { &after_move };
            // The failures of a VIP that cannot move must not separate the other VIPs from it.
            let counts = |other: &usize| {
                *other == index || groups.get(*other) == groups.get(index) && !is_pinned(*other)
            };
            // A VIP without services, such as the address of another program, follows the share of all realservers, unless it has monitors.
            let has_services = services.iter().any(|(vips, _)| vips.iter().any(counts));
            let own = services
                .iter()
                .filter(|(vips, _)| !has_services && vip.monitors.is_empty() || vips.iter().any(counts))
                .map(|(_, it)| it);
            let (reached, lost) = own.clone().fold((0, 0), |sum, it| (sum.0 + it.reached, sum.1 + it.lost));
            let mut coverage =
                Coverage::without_deficits(VipId::of(vip.name.as_str()), share(reached, reached + lost));
            for (peer, deficit) in own.filter(|_| has_services).flat_map(|it| &it.deficits) {
                coverage.add(*peer, *deficit);
            }
            coverage
        };
        config.vips.iter().zip(&directors.owners).enumerate().map(coverage).collect()
    }

    /// Whether a service has no working realserver here, and other directors are asked about that.
    #[must_use]
    pub fn lacks(&self, service: &VirtualService) -> bool {
        service.ids.iter().any(|id| self.report.unserved.contains(id))
    }

    /// Whether another director has a working realserver for more of these services than this director, and has proved that by a recheck.
    #[must_use]
    pub fn serves_more(&self, peer: NodeId, services: &[&VirtualService]) -> bool {
        let Some((theirs, _)) = self.recent.get(&peer) else { return false };
        let unserved = |report: &HealthReport| {
            // All ports of an address fail together, and count once.
            let ids = services.iter().flat_map(|it| {
                it.ids.iter().filter(|id| id.endpoint().is_none() || it.first_ids.contains(id))
            });
            ids.filter(|id| report.unserved.contains(id)).count()
        };
        let lacking = services
            .iter()
            .filter(|it| self.lacks(it))
            .filter_map(|it| self.report.services.get(it.name.as_str()));
        let mut failures = lacking.flat_map(|it| it.failures.values());
        unserved(theirs) < unserved(&self.report)
            && failures.any(|it| theirs.answers.get(&it.request) == Some(&RecheckAnswer::Passed))
    }

    fn compare(
        &self,
        service: &VirtualService,
        health: &HealthTracker,
        directors: &DirectorSet,
    ) -> Comparison {
        let has_failures = self.report.services.contains_key(service.name.as_str());
        let unreached = service.realservers.iter().filter(|_| has_failures).filter_map(|realserver| {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let failure = self.failures.get(&key)?;
            let is_used = health.realserver(&service.name, &realserver.name)?.status != Status::Disabled;
            (is_used && !health.reaches(health.get(&key)?)).then_some((realserver, failure))
        });
        let unreached: Vec<(&Realserver, &Failure)> = unreached.collect();
        // A director whose report is missing may serve everything.
        let deficit = |peer: NodeId| {
            let report = directors.report(peer);
            let unserved = service.ids.iter().filter(|id| self.report.unserved.contains(id));
            let missing = unserved.filter(|id| report.is_none_or(|it| !it.unserved.contains(id))).map(|id| {
                let mut candidates =
                    unreached.iter().filter(|(it, _)| it.serves(*id) && health.is_enabled(service, it));
                let is_confirmed = candidates.any(|(_, failure)| failure.reached_by.contains(peer));
                if is_confirmed { Deficit::ConfirmedService } else { Deficit::Service }
            });
            let is_up_there = |it: &Realserver| {
                report.is_none_or(|report| report.failure(&service.name, it.endpoint).is_none())
            };
            missing
                .max()
                .or_else(|| unreached.iter().any(|(it, _)| is_up_there(it)).then_some(Deficit::Realserver))
        };
        let is_reached = |it: &Realserver| {
            let record = health.get(&Key::Realserver(service.name.clone(), it.name.clone()));
            record.is_some_and(|it| it.health == Health::Unknown || health.reaches(it))
        };
        Comparison {
            reached: service
                .realservers
                .iter()
                .filter(|it| health.is_enabled(service, it) && is_reached(it))
                .count(),
            lost: unreached
                .iter()
                .filter(|(it, failure)| health.is_enabled(service, it) && failure.is_local())
                .count(),
            deficits: directors.peers.keys().filter_map(|peer| Some((*peer, deficit(*peer)?))).collect(),
        }
    }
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
    let mut join = |one: usize, other: usize| {
        if let (Some(&one), Some(&other)) = (groups.get(one), groups.get(other)) {
            groups.iter_mut().filter(|group| **group == other).for_each(|group| *group = one);
        }
    };
    let position = |id: &VipId| config.vips.iter().position(|vip| VipId::of(vip.name.as_str()) == *id);
    for (one, other) in
        directors.colocated.iter().filter_map(|(one, other)| position(one).zip(position(other)))
    {
        join(one, other);
    }
    let vips = || config.vips.iter().zip(&directors.owners).enumerate();
    let is_unused: Vec<_> =
        config.vips.iter().map(|vip| !config.services.iter().any(|it| vip.has_service(it))).collect();
    for (index, (vip, owner)) in vips() {
        let services =
            config.services.iter().filter(|service| !service.source_nat && vip.has_service(service));
        // The realservers of a service are hardly behind different gateways, so the first of each service is enough.
        let by_nat = services.filter_map(|it| it.servers().find(|(_, it)| it.forward == Forward::Masquerade));
        let by_nat: Vec<_> = by_nat.map(|(endpoint, _)| endpoint.address()).collect();
        for ((other, (gateway, its_owner)), is_unused) in vips().zip(&is_unused) {
            // An address without a network, such as a /32, can be the gateway of any realserver.
            let is_near = |to| {
                gateway
                    .addresses
                    .iter()
                    .any(|net| net.contains(to) || net.prefix_len() == net.max_prefix_len())
            };
            if are_together(*owner, *its_owner)
                && by_nat.iter().any(|realserver| *is_unused || is_near(realserver))
            {
                join(index, other);
            }
        }
    }
    groups
}
