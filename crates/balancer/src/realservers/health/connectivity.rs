//! What this director reaches and can serve, according to its own checks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Cluster, Name, Realserver, VirtualService};
use failover::{Connectivity, NotReady};
use healthcheck::{Health, Reason, Status, Substitute};
use ipvs::ServiceId;
use model::ServiceState;

use super::{HealthRecord, HealthTracker, Key};

/// The share of realservers that are up, as in [`Connectivity::realservers`]. Without checked realservers, it is the best.
pub(in crate::realservers) const fn share(up: usize, all: usize) -> u8 {
    match up {
        0 if all > 0 => 0,
        up if 2 * up < all => 1,
        _ => 2,
    }
}

impl HealthTracker {
    /// Whether this director reaches a realserver. A broken path through the VIP does not count: perhaps only the VIP's owner sees that
    /// fault, and the next owner would see it too.
    pub(in crate::realservers) fn reaches(&self, record: &HealthRecord) -> bool {
        record.health == Health::Up
            || record.path.is_some()
            || record.endpoint.is_some_and(|endpoint| self.broken_at_owners.contains(&endpoint))
    }

    /// Whether a realserver can get new clients while it is up.
    pub(in crate::realservers) fn is_enabled(
        &self,
        service: &VirtualService,
        realserver: &Realserver,
    ) -> bool {
        self.realserver(&service.name, &realserver.name)
            .is_none_or(|member| member.full_weight > 0 && member.reason != Reason::Overridden)
    }

    /// Whether a service has a realserver for its address `id` that is not known to fail. A fallback and held realservers do not count.
    pub(in crate::realservers) fn serves(&self, service: &VirtualService, id: ServiceId) -> bool {
        let works = |realserver: &Realserver| {
            let record = self.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
            self.is_enabled(service, realserver)
                && record.is_none_or(|record| record.health == Health::Unknown || self.reaches(record))
        };
        service.realservers_of(id).any(works) || self.has_retiring(service)
    }

    /// Whether realservers that have left the file still serve.
    pub(in crate::realservers) fn has_retiring(&self, service: &VirtualService) -> bool {
        self.decisions
            .get(&service.name)
            .is_some_and(|decision| decision.substitute == Some(Substitute::Retiring))
    }

    /// Whether each realserver of a service fails or is out of service. Unlike for [`Self::serves`], a broken path is a failure.
    pub(in crate::realservers) fn is_unserved(&self, service: &VirtualService) -> bool {
        let fails = |realserver: &Realserver| {
            let member = self.realserver(&service.name, &realserver.name);
            member.is_some_and(|member| matches!(member.status, Status::Down | Status::Held))
        };
        // A service that is only checked has no clients who would miss a disabled realserver.
        if service.ids.is_empty() && !service.realservers.iter().any(fails) {
            return false;
        }
        let is_unusable = |realserver| fails(realserver) || !self.is_enabled(service, realserver);
        service.realservers.iter().all(is_unusable) && !self.has_retiring(service)
    }

    /// The services that are not up, or in which a realserver is down.
    pub(in crate::realservers) fn impaired_services(&self) -> BTreeSet<&Name> {
        let down = self
            .records
            .iter()
            .filter(|(_, record)| record.health == Health::Down)
            .filter_map(|(key, _)| key.service());
        let not_up =
            self.services.iter().filter(|(_, health)| health.state != ServiceState::Up).map(|(name, _)| name);
        down.chain(not_up).collect()
    }

    /// The number of ping hosts that answer and of monitors that do not fail. Without any ping host, a director is cut off, whatever
    /// its monitors say.
    fn pings(&self, cluster: &Cluster) -> usize {
        // Monitors without a result count as passing, so that a restarted director keeps its VIPs.
        let monitors = cluster.monitors.len().saturating_sub(self.failing_monitors().count());
        let is_up = |host: &&IpAddr| {
            self.records.get(&Key::Ping(**host)).is_some_and(|record| record.health == Health::Up)
        };
        let Some(ping) = &cluster.ping else { return monitors };
        let hosts = ping.hosts.iter().filter(is_up).count();
        if hosts == 0 { 0 } else { hosts + monitors }
    }

    /// This director's connectivity and readiness. It is not ready until all realservers and cluster monitors have a first result.
    #[must_use]
    pub fn connectivity(&self, cluster: Option<&Cluster>) -> (Connectivity, Option<NotReady>) {
        let mut realservers = 0;
        let mut reached = 0;
        let mut monitors_with_result = 0;
        let mut lacks_results = false;
        for (key, record) in &self.records {
            let has_result = record.health != Health::Unknown;
            match key {
                Key::Realserver(..) => {
                    realservers += 1;
                    if self.reaches(record) {
                        reached += 1;
                    }
                    lacks_results |= !has_result;
                }
                Key::Monitor(..) if has_result => monitors_with_result += 1,
                Key::Monitor(..) | Key::Ping(_) | Key::Draining(..) | Key::VipMonitor { .. } => {}
            }
        }
        lacks_results |= monitors_with_result < cluster.map_or(0, |cluster| cluster.monitors.len());

        let connectivity = Connectivity {
            pings: cluster.map_or(0, |cluster| self.pings(cluster).try_into().unwrap_or(u8::MAX)),
            realservers: share(reached, realservers),
        };
        (connectivity, lacks_results.then_some(NotReady::Checks))
    }

    /// The monitors of the cluster that fail.
    pub fn failing_monitors(&self) -> impl Iterator<Item = (&Key, &HealthRecord)> {
        self.records
            .iter()
            .filter(|(key, record)| matches!(key, Key::Monitor(..)) && record.health == Health::Down)
    }
}
