//! Checks realservers that were deleted from the configuration while they drain, since persistent clients and UDP flows still go there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use config::{Config, Name, VirtualService};
use healthcheck::{Health, HealthChange};
use ipvs::{Endpoint, ServiceId};

use super::targets::is_checked;
use super::{HealthRecord, HealthTracker, Key, strands_clients};

/// How long a dead realserver keeps its record although its drain has ended. Meanwhile the standbys learn of the end.
const LINGER: Duration = Duration::from_secs(60);

/// Whether the deleted realservers of a service are checked while they drain.
fn checks_drains(service: &VirtualService) -> bool {
    let strands_when_down = strands_clients(service, true);
    strands_when_down && service.policy.expiry.removed.is_some() && is_checked(service)
}

impl HealthTracker {
    /// Gives records to the realservers that drain. Returns whether the targets of the checks have changed.
    pub fn follow_drains(
        &mut self,
        now: Instant,
        config: &Config,
        drains: impl Iterator<Item = (ServiceId, Endpoint)>,
    ) -> bool {
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        for (id, endpoint) in drains {
            by_id.entry(id).or_default().push(endpoint);
        }
        if by_id.is_empty() && self.draining.is_empty() {
            return false;
        }

        let mut draining = BTreeMap::new();
        for service in config.services.iter().filter(|service| checks_drains(service)) {
            let mut endpoints = self.lingering_drains(now, service);
            for id in &service.ids {
                let Some(destinations) = by_id.get(id) else { continue };
                endpoints.extend(destinations.iter().map(|destination| service.server(*id, *destination)));
            }
            if !endpoints.is_empty() {
                draining.insert(service.name.clone(), endpoints);
            }
        }
        if draining == self.draining {
            return false;
        }

        self.records.retain(|key, _| match key {
            Key::Draining(service, endpoint) => {
                draining.get(service).is_some_and(|endpoints| endpoints.contains(endpoint))
            }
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

    /// The deleted realservers of a service that have died within [`LINGER`], and are not configured again.
    fn lingering_drains(&self, now: Instant, service: &VirtualService) -> BTreeSet<Endpoint> {
        let mut endpoints = BTreeSet::new();
        for (_, endpoint, record) in self.draining_of(&service.name) {
            if record.is_expiry_due && now < record.since + LINGER {
                endpoints.insert(endpoint);
            }
        }
        for (configured, _) in service.servers() {
            endpoints.remove(&configured);
        }
        endpoints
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
            .is_some_and(|record| record.health != Health::Unknown || change.to == Health::Up)
    }

    /// The deleted realservers of a service that are dead, each with whether it only refuses new connections.
    pub fn dead_drains<'a>(&'a self, service: &'a Name) -> impl Iterator<Item = (Endpoint, bool)> {
        let is_expired = |key, record: &HealthRecord| {
            self.expired.as_ref().map_or(record.is_expiry_due, |keys| keys.contains(key))
        };
        self.draining_of(service)
            .filter(move |(key, _, record)| is_expired(*key, record))
            .map(|(_, endpoint, record)| (endpoint, record.refuses))
    }
}
