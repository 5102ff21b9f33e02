//! Keeps realservers in service whose checks through the VIP may fail because of this director.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use config::{Realserver, VirtualService};
use healthcheck::{Health, PathHealth, Status, Via};
use ipvs::Family;

use super::{HealthTracker, Key, monitors, requested_state};
use crate::realservers::overrides::Overrides;

/// The address families in which a service has an enabled realserver of a certain kind.
#[derive(Default)]
struct ServedFamilies {
    /// The realserver passes a check through the VIP.
    through_vip: BTreeSet<Family>,
    /// The realserver is this machine, and is up.
    by_this_machine: BTreeSet<Family>,
    /// The realserver is not down, or fails only through the VIP and has not been removed.
    by_any: BTreeSet<Family>,
}

impl HealthTracker {
    /// Decides which realservers of a service fail open: only their checks through the VIP fail, and no other realserver passes such a
    /// check. A sysctl or a firewall of this director would otherwise remove all realservers. A realserver that was already removed returns
    /// only if no other is left.
    ///
    /// No realserver fails open while this machine is a healthy local node. Otherwise a pair would never remove its dead machine.
    pub(super) fn fail_open(&mut self, service: &VirtualService, overrides: &Overrides) {
        let families = self.served_families(service, overrides);
        for realserver in &service.realservers {
            let was_removed = self.was_removed(service, realserver);
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let Some(record) = self.records.get_mut(&key) else { continue };
            record.fails_open = match (record.health, record.path) {
                (Health::Down, Some(PathHealth::Broken { vip, is_confirmed })) => {
                    let family = Family::from(vip.ip());
                    let stays_removed = was_removed && families.by_any.contains(&family);
                    let is_dispensable = families.through_vip.contains(&family) || stays_removed;
                    let must_leave = is_confirmed && is_dispensable;
                    !must_leave && !families.by_this_machine.contains(&family)
                }
                _ => false,
            };
        }
    }

    fn served_families(&self, service: &VirtualService, overrides: &Overrides) -> ServedFamilies {
        let mut served = ServedFamilies::default();
        for realserver in &service.realservers {
            let record = self.records.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
            let (overridden, weight) = requested_state(service, realserver, record, overrides);
            if overridden.is_some() || weight == 0 {
                continue;
            }

            let families = || service.ids.iter().filter(|id| realserver.serves(**id)).map(|id| id.family());
            let health = record.map_or(Health::Up, |record| record.health);
            let path = record.and_then(|record| record.path);
            let uses_vip =
                monitors(service, realserver).iter().any(|monitor| monitor.origin.via == Some(Via::Vip));
            if uses_vip && path == Some(PathHealth::Works) {
                served.through_vip.extend(families());
            }
            if health == Health::Up && self.own_addresses.contains(&realserver.endpoint.address()) {
                served.by_this_machine.extend(families());
            }
            if health != Health::Down || (path.is_some() && !self.was_removed(service, realserver)) {
                served.by_any.extend(families());
            }
        }
        served
    }

    /// Whether the previous decision took a realserver out of service because it was down.
    fn was_removed(&self, service: &VirtualService, realserver: &Realserver) -> bool {
        self.realserver(&service.name, &realserver.name).is_some_and(|member| member.status == Status::Down)
    }

    /// The VIP and the realserver of each broken forwarding path that other directors should know. Leaves out realservers that are held in
    /// service, and services without any working path, since the cause may then be this director.
    #[must_use]
    pub fn broken_paths(&self) -> Vec<(SocketAddr, SocketAddr)> {
        let mut working_services = BTreeSet::new();
        let mut broken = Vec::new();
        for (key, record) in &self.records {
            let Key::Realserver(service, name) = key else { continue };
            let Some(path) = record.path else { continue };
            match path {
                PathHealth::Works => {
                    working_services.insert(service);
                }
                PathHealth::Broken { vip, .. } => {
                    let is_held =
                        self.realserver(service, name).is_some_and(|member| member.status == Status::Held);
                    if !is_held && let Some(endpoint) = record.endpoint {
                        broken.push((service, (vip, endpoint.into())));
                    }
                }
            }
        }
        broken
            .into_iter()
            .filter(|(service, _)| working_services.contains(service))
            .map(|(_, path)| path)
            .collect()
    }
}
