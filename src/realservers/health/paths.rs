//! Keeps realservers in service whose checks through the VIP may fail because of this director.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use healthcheck::{Health, PathHealth, Status, Via};
use ipvs::Family;

use super::{HealthTracker, Key, monitors, requested_state};
use crate::config::{Realserver, VirtualService};
use crate::realservers::overrides::Overrides;

impl HealthTracker {
    /// Decides which realservers of a service fail open: only their checks through the VIP fail, and no other realserver passes such a
    /// check. A sysctl or a firewall of this director would otherwise remove all realservers. A realserver that was already removed returns
    /// only if no other is left.
    ///
    /// No realserver fails open while this machine is a healthy local node. Otherwise a pair would never remove its dead machine.
    pub(super) fn fail_open(&mut self, service: &VirtualService, overrides: &Overrides) {
        let key = |it: &Realserver| Key::Realserver(service.name.clone(), it.name.clone());
        let families = |it: &Realserver| -> Vec<Family> {
            service.ids.iter().filter(|id| it.serves(**id)).map(|id| id.family()).collect()
        };
        let [mut proven, mut served, mut served_here] = [const { BTreeSet::new() }; 3];
        let was_removed = |tracker: &Self, it: &Realserver| {
            tracker.realserver(&service.name, &it.name).is_some_and(|member| member.status == Status::Down)
        };
        for realserver in &service.realservers {
            let record = self.records.get(&key(realserver));
            if !matches!(requested_state(service, realserver, record, overrides), (None, 1..)) {
                continue;
            }
            let (health, path) = record.map_or((Health::Up, None), |record| (record.health, record.path));
            let uses_vip = monitors(service, realserver).iter().any(|it| it.origin.via == Some(Via::Vip));
            if uses_vip && path == Some(PathHealth::Works) {
                proven.extend(families(realserver));
            }
            if health == Health::Up && self.own_addresses.contains(&realserver.endpoint.address()) {
                served_here.extend(families(realserver));
            }
            if health != Health::Down || path.is_some() && !was_removed(self, realserver) {
                served.extend(families(realserver));
            }
        }
        for realserver in &service.realservers {
            let was_removed = was_removed(self, realserver);
            let Some(record) = self.records.get_mut(&key(realserver)) else { continue };
            record.fails_open = match (record.health, record.path) {
                (Health::Down, Some(PathHealth::Broken { vip, is_confirmed })) => {
                    let family = Family::from(vip.ip());
                    let is_needed = !proven.contains(&family) && (!was_removed || !served.contains(&family));
                    (!is_confirmed || is_needed) && !served_here.contains(&family)
                }
                _ => false,
            };
        }
    }

    /// The VIP and the realserver of each broken forwarding path that other directors should know. Leaves out realservers that are held in
    /// service, and services without any working path, since the cause may then be this director.
    #[must_use]
    pub fn broken_paths(&self) -> Vec<(SocketAddr, SocketAddr)> {
        let (mut working, mut broken) = (BTreeSet::new(), Vec::new());
        for (key, record) in &self.records {
            let (Key::Realserver(service, name), Some(path)) = (key, record.path) else { continue };
            match path {
                PathHealth::Works => drop(working.insert(service)),
                PathHealth::Broken { vip, .. } => {
                    let is_held = self.realserver(service, name).is_some_and(|it| it.status == Status::Held);
                    broken.extend(record.endpoint.filter(|_| !is_held).map(|it| (service, (vip, it.into()))));
                }
            }
        }
        broken.into_iter().filter(|(service, _)| working.contains(service)).map(|(_, path)| path).collect()
    }
}
