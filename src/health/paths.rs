//! Keeps realservers in service whose checks through the VIP may fail because of this director.

use std::collections::BTreeSet;

use healthcheck::{Health, PathHealth, Via};
use ipvs::Family;

use super::{HealthTracker, Key, monitors};
use crate::config::{Realserver, VirtualService};

impl HealthTracker {
    /// Decides which realservers of a service are spared: only their checks through the VIP fail, and no other one passes them. A
    /// sysctl or a firewall of this director would otherwise remove all.
    pub(super) fn spare(&mut self, service: &VirtualService) {
        let key = |it: &Realserver| Key::Realserver(service.name.clone(), it.name.clone());
        let works = |it: &&Realserver| {
            monitors(service, it).iter().any(|monitor| monitor.origin.via == Some(Via::Vip))
                && self.records.get(&key(it)).is_some_and(|record| record.path == Some(PathHealth::Works))
        };
        let working = service.realservers.iter().filter(works);
        let proven: BTreeSet<Family> = working
            .flat_map(|it| service.ids.iter().filter(|id| it.serves(**id)))
            .map(|id| id.family())
            .collect();
        for realserver in &service.realservers {
            let Some(record) = self.records.get_mut(&key(realserver)) else { continue };
            record.is_spared = record.health == Health::Down
                && matches!(record.path, Some(PathHealth::Broken { vip, is_confirmed })
                    if !is_confirmed || !proven.contains(&vip.into()));
        }
    }
}
