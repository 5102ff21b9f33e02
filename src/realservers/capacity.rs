//! Counts the realservers that serve before or after an operator's command, for dry runs and `--keep`.

use healthcheck::{Health, Reason, Status, TableEntry};

use super::health::{HealthTracker, Key};
use super::overrides::Override;
use crate::config::VirtualService;

/// The realservers of a service that get new connections.
#[derive(Default)]
pub(crate) struct Capacity {
    pub(crate) serving: usize,
    /// The serving realservers whose checks do not fail.
    pub(crate) working: usize,
    /// The serving realservers that pass their checks or have none, except those that the command names.
    pub(crate) others_up: usize,
    total_weight: u64,
    /// The weight of the realservers that the command names.
    target_weight: u64,
    /// Whether a realserver that the command names is in its slow start.
    pub(crate) is_in_slow_start: bool,
}

impl Capacity {
    /// Returns the capacity at each port and address family to which `new` applies.
    pub(crate) fn of(
        service: &VirtualService,
        new: &Override,
        health: &HealthTracker,
    ) -> impl Iterator<Item = Self> {
        let ids = service
            .ids
            .iter()
            .filter(|id| service.realservers_of(**id).any(|it| new.applies_to(service, it)));
        ids.map(|id| {
            let mut capacity = Self::default();
            for realserver in service.realservers_of(*id) {
                let state = health.realserver(&service.name, &realserver.name);
                let configured = TableEntry::Serving { weight: realserver.destination.weight.get() };
                let TableEntry::Serving { weight: weight @ 1.. } = state.map_or(configured, |it| it.entry)
                else {
                    continue;
                };
                capacity.serving += 1;
                capacity.working += usize::from(state.is_none_or(|it| it.status != Status::Held));
                capacity.total_weight += u64::from(weight);
                if new.applies_to(service, realserver) {
                    capacity.target_weight += u64::from(weight);
                    capacity.is_in_slow_start |= state.is_some_and(|it| it.reason == Reason::SlowStart);
                } else {
                    let record = health.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
                    capacity.others_up += usize::from(record.is_none_or(|it| it.health == Health::Up));
                }
            }
            capacity
        })
    }

    /// The target's share of the weight, in percent.
    pub(crate) fn share(&self) -> u64 {
        (100 * self.target_weight + self.total_weight / 2) / self.total_weight.max(1)
    }
}
