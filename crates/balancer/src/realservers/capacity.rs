//! Counts the realservers that serve before or after an operator's command, for dry runs and `--keep`.

use config::VirtualService;
use healthcheck::{Health, Reason, Status, TableEntry};
use ipvs::ServiceId;

use super::health::{HealthTracker, Key};
use super::overrides::Overrides;

/// The realservers of a service that get new connections.
#[derive(Default)]
pub struct Capacity {
    pub serving: usize,
    /// The serving realservers whose checks do not fail.
    pub working: usize,
    /// The serving realservers that pass their checks or have none, except those that the command names.
    pub(crate) others_up: usize,
    total_weight: u64,
    /// The weight of the realservers that the command names.
    target_weight: u64,
    /// Whether a realserver that the command names is in its slow start.
    pub is_in_slow_start: bool,
}

impl Capacity {
    /// Returns the capacity at each port and address family to which `new` applies.
    pub fn of(
        service: &VirtualService,
        new: &Overrides,
        health: &HealthTracker,
    ) -> impl Iterator<Item = Self> {
        let is_affected = |id: &&ServiceId| {
            service.realservers_of(**id).any(|realserver| new.applies_to(service, realserver))
        };
        service.ids.iter().filter(is_affected).map(|id| Self::at(*id, service, new, health))
    }

    /// The capacity of one IPVS service of `service`.
    fn at(id: ServiceId, service: &VirtualService, new: &Overrides, health: &HealthTracker) -> Self {
        let mut capacity = Self::default();
        for realserver in service.realservers_of(id) {
            let member = health.realserver(&service.name, &realserver.name);
            let weight = match member.map(|member| member.entry) {
                // A service without a decision uses all its realservers as configured.
                None => realserver.destination.weight.get(),
                Some(TableEntry::Serving { weight }) => weight,
                Some(_) => 0,
            };
            if weight == 0 {
                continue;
            }

            capacity.serving += 1;
            if member.is_none_or(|member| member.status != Status::Held) {
                capacity.working += 1;
            }
            capacity.total_weight += u64::from(weight);
            if new.applies_to(service, realserver) {
                capacity.target_weight += u64::from(weight);
                capacity.is_in_slow_start |= member.is_some_and(|member| member.reason == Reason::SlowStart);
            } else {
                let record = health.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
                if record.is_none_or(|record| record.health == Health::Up) {
                    capacity.others_up += 1;
                }
            }
        }
        capacity
    }

    /// The target's share of the weight, in percent.
    #[must_use]
    pub fn share(&self) -> u64 {
        (100 * self.target_weight + self.total_weight / 2) / self.total_weight.max(1)
    }
}
