//! Keeps realservers in service whose checks through the VIP may fail because of this director.

use std::collections::BTreeSet;

use healthcheck::{Health, PathHealth, Status, Via};
use ipvs::Family;

use super::{HealthTracker, Key, monitors};
use crate::config::{Realserver, VirtualService};
use crate::overrides::Overrides;

impl HealthTracker {
    /// Decides which realservers of a service are spared: only their checks through the VIP fail, and no other one passes them. A
    /// sysctl or a firewall of this director would otherwise remove all. One that was removed returns only if no other one is left.
    pub(super) fn spare(&mut self, service: &VirtualService, overrides: &Overrides) {
        let key = |it: &Realserver| Key::Realserver(service.name.clone(), it.name.clone());
        let families = |it: &Realserver| -> Vec<Family> {
            service.ids.iter().filter(|id| it.serves(**id)).map(|id| id.family()).collect()
        };
        let (mut proven, mut served) = (BTreeSet::new(), BTreeSet::new());
        let was_removed = |tracker: &Self, it: &Realserver| {
            tracker.realserver(&service.name, &it.name).is_some_and(|member| member.status == Status::Down)
        };
        for realserver in &service.realservers {
            let record = self.records.get(&key(realserver));
            let in_force = overrides.get(service, realserver);
            let state = in_force.state().or_else(|| record?.advice.as_override());
            if state.is_some()
                || in_force.weight().unwrap_or_else(|| realserver.destination.weight.get()) == 0
            {
                continue;
            }
            let (health, path) = record.map_or((Health::Up, None), |record| (record.health, record.path));
            let uses_vip = monitors(service, realserver).iter().any(|it| it.origin.via == Some(Via::Vip));
            if uses_vip && path == Some(PathHealth::Works) {
                proven.extend(families(realserver));
            }
            if health != Health::Down || path.is_some() && !was_removed(self, realserver) {
                served.extend(families(realserver));
            }
        }
        for realserver in &service.realservers {
            let was_removed = was_removed(self, realserver);
            let Some(record) = self.records.get_mut(&key(realserver)) else { continue };
            record.is_spared = match (record.health, record.path) {
                (Health::Down, Some(PathHealth::Broken { vip, is_confirmed })) => {
                    let family = Family::from(vip);
                    let is_needed = !proven.contains(&family) && (!was_removed || !served.contains(&family));
                    !is_confirmed || is_needed
                }
                _ => false,
            };
        }
    }
}
