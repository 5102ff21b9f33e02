//! Checks realservers that were deleted from the configuration while they drain, since persistent clients and UDP flows still go there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use healthcheck::{Health, HealthChange};
use ipvs::{Endpoint, ServiceId};

use super::targets::is_checked;
use super::{HealthRecord, HealthTracker, Key, strands_clients};
use crate::config::{Config, Name, VirtualService};

/// How long a dead realserver keeps its record although its drain has ended. Meanwhile the standbys learn of the end.
const LINGER: Duration = Duration::from_secs(60);

impl HealthTracker {
    /// Gives records to the realservers that drain. Returns whether the targets of the checks have changed.
    pub fn follow_drains(
        &mut self,
        now: Instant,
        config: &Config,
        drains: impl Iterator<Item = (ServiceId, Endpoint)>,
    ) -> bool {
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        drains.for_each(|(id, endpoint)| by_id.entry(id).or_default().push(endpoint));
        if by_id.is_empty() && self.draining.is_empty() {
            return false;
        }
        let needs_checks = |it: &&VirtualService| {
            strands_clients(it, true) && it.policy.expiry.removed.is_some() && is_checked(it)
        };
        let draining = config.services.iter().filter(needs_checks).filter_map(|service| {
            let dead = self
                .draining_of(&service.name)
                .filter(|(.., it)| it.is_expiry_due && now < it.since + LINGER);
            let mut endpoints: BTreeSet<_> = dead.map(|(_, endpoint, _)| endpoint).collect();
            for (configured, _) in service.servers() {
                endpoints.remove(&configured);
            }
            for id in &service.ids {
                endpoints.extend(by_id.get(id).into_iter().flatten().map(|it| service.server(*id, *it)));
            }
            (!endpoints.is_empty()).then(|| (service.name.clone(), endpoints))
        });
        let draining: BTreeMap<_, _> = draining.collect();
        if draining == self.draining {
            return false;
        }
        self.records.retain(|key, _| match key {
            Key::Draining(service, endpoint) => draining.get(service).is_some_and(|it| it.contains(endpoint)),
            _ => true,
        });
        for (service, endpoints) in &draining {
            for endpoint in endpoints {
                let record = self.records.entry(Key::Draining(service.clone(), *endpoint));
                record.or_insert_with(|| HealthRecord::new(Health::Unknown, now, Some(*endpoint)));
            }
        }
        self.draining = draining;
        true
    }

    pub(super) fn draining_of<'a>(
        &'a self,
        service: &'a Name,
    ) -> impl Iterator<Item = (&'a Key, Endpoint, &'a HealthRecord)> {
        self.draining.get(service).into_iter().flatten().filter_map(|endpoint| {
            let (key, record) = self.records.get_key_value(&Key::Draining(service.clone(), *endpoint))?;
            Some((key, *endpoint, record))
        })
    }

    /// Whether a result counts for a deleted realserver. Failures count only after a pass, since the monitors may never have suited it.
    pub(super) fn accepts_for_drain(&self, change: &HealthChange<Key>) -> bool {
        self.records
            .get(&change.key)
            .is_some_and(|it| it.health != Health::Unknown || change.to == Health::Up)
    }

    /// The deleted realservers of a service that are dead, each with whether it only refuses new connections.
    pub fn dead_drains<'a>(&'a self, service: &'a Name) -> impl Iterator<Item = (Endpoint, bool)> {
        let is_expired = |key, record: &HealthRecord| {
            self.expired.as_ref().map_or(record.is_expiry_due, |it| it.contains(key))
        };
        self.draining_of(service)
            .filter(move |(key, _, record)| is_expired(*key, record))
            .map(|(_, endpoint, record)| (endpoint, record.refuses))
    }
}
