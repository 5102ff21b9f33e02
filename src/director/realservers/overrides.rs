//! Validates the commands of operators for realservers, and puts overrides into force.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ipvs::ServiceId;
use jiff::Timestamp;

use super::Realservers;
use crate::config::{Config, PortGroup, Realserver, VirtualService};
use crate::director::names::stored_name;
use crate::director::{OverrideCommand, RequestError};
use crate::kernel::{ServiceLoad, expires_quiescent_templates};
use crate::model::{Action, Persistence};
use crate::realservers::health::has_udp;
use crate::realservers::overrides::{InForce, Override, Overrides, bindings, selected};
use crate::realservers::persistence::persistent_clients;
use crate::reconcile::Reconciler;
use crate::status::wording::override_effect;
use crate::support::events::{Cause, Kind};
use crate::support::format::instant;
use crate::support::object::Object;

impl Realservers {
    /// Returns the realserver override for an operator's command on the director `node`, and a sentence about its effect.
    /// The commands of a batch share `loads`, so that the kernel lists each service only once.
    pub(in crate::director) fn check_override(
        &self,
        config: &Config,
        reconciler: &Reconciler,
        node: &str,
        command: OverrideCommand,
        loads: &mut BTreeMap<ServiceId, ServiceLoad>,
    ) -> Result<(Override, String), RequestError> {
        let OverrideCommand { service, mut realserver, action, duration, user, is_local, keep: _ } = command;
        // Normalise the spelling of an address.
        if service.is_none()
            && let Ok(address) = realserver.parse::<IpAddr>()
        {
            realserver = address.to_string();
        }
        // DNS may omit the realserver at the moment. Its override must still be removable.
        let has_same_target = |entry: &Override| {
            entry.realserver == realserver && (service.is_none() || service == entry.service)
        };
        let ends_override = action == Action::Enable && self.overrides.iter().any(has_same_target);
        let (service, realserver) =
            if ends_override { (service, realserver) } else { stored_name(config, service, realserver)? };

        let now = Timestamp::now();
        let new = Override {
            at: Some(self.overrides.next_time(now)),
            realserver,
            service,
            action,
            until: duration.and_then(|duration| now.checked_add(duration).ok()),
            by: user,
            node: Some(node.to_owned()),
            is_local,
            former_names: Vec::new(),
        };
        let members: Vec<_> = selected(config, new.service.as_deref(), &new.realserver).collect();
        if members.is_empty() && !ends_override {
            return Err(RequestError::unknown_realserver(config, new.service.as_deref(), new.realserver));
        }

        let mut connections: u32 = 0;
        let mut persistent = Vec::new();
        for (service, realserver) in members {
            for (id, destination) in service.destinations(realserver.endpoint) {
                let load = match loads.entry(id) {
                    Entry::Occupied(entry) => entry.get().of(destination),
                    Entry::Vacant(entry) => entry.insert(reconciler.load(id)?).of(destination),
                };
                connections = connections.saturating_add(load.open(has_udp(service, id)));
                let group = PortGroup::of(id, &service.marks);
                persistent.extend(persistent_clients(
                    config,
                    reconciler.observed(),
                    id,
                    group,
                    load.templates,
                ));
            }
        }

        let persistence = if expires_quiescent_templates() { None } else { Persistence::total(persistent) };
        let effect = override_effect(action, connections, persistence);
        let until =
            new.until.map_or_default(|until| format!("; the override lasts until {}", instant(until)));
        Ok((new, effect + &until))
    }

    pub(in crate::director) fn next_override_end(&self) -> Option<Instant> {
        let next_end = self.overrides.iter().filter_map(|entry| entry.until).min()?;
        let left = Timestamp::now().duration_until(next_end);
        Instant::now().checked_add(left.try_into().unwrap_or_default())
    }

    /// Merges the local overrides with the cluster's `shared` overrides, and updates the IPVS table.
    pub(in crate::director) fn apply_overrides(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        shared: &Overrides,
    ) {
        let now = Timestamp::now();
        let mut local = reconciler.state().overrides.clone();
        local.tidy(shared, config, now);
        let former_overrides = std::mem::replace(&mut self.overrides, local.with(shared, now));
        let bindings = bindings::bind(&self.overrides, config, &reconciler.state().override_bindings);
        reconciler.set_overrides(local, bindings);

        let mut changes = Vec::new();
        let mut services = BTreeSet::new();
        for (service, realserver) in config.realservers() {
            let before = former_overrides.get(service, realserver);
            let after = self.overrides.get(service, realserver);
            if before.state() != after.state() || before.weight() != after.weight() {
                changes.push((service, realserver, after));
                services.insert(service.name.clone());
            }
        }

        let describe = |(service, realserver, after): (&VirtualService, &Realserver, InForce<'_>)| {
            let clauses: Vec<_> = after.state.iter().chain(&after.weight).map(ToString::to_string).collect();
            let what = if clauses.is_empty() {
                "it has no override any more, so its checks decide whether it serves".to_owned()
            } else {
                format!("it was {}", clauses.join(", and "))
            };
            (Object::Member(service.name.to_string(), realserver.name.to_string()), what)
        };
        self.events.record_all(Kind::OverrideChanged, changes, describe, Cause::Operator);

        if !services.is_empty() {
            let changes =
                self.update_services(config, reconciler, Instant::now(), &services, Cause::Operator);
            self.report_service_changes(&changes, Cause::Operator);
        }
    }
}
