//! Records what the reconciler does: each change once, and a limited number of events however much changes.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use config::Interface;
use ipvs::{Endpoint, Op, ServiceId};
use kernel::{Failure, KernelChange, KernelError, KernelState, expires_quiescent_templates, is_path_check};
use support::events::{Cause, Kind, MAX_EVENTS, Subkind};
use support::faults::FaultKind;
use support::format::listed;
use support::object::Object;

use super::Reconciler;
use super::describe::{Difference, KernelObject, differences};
use super::plan::ends_drain;
use super::state::{OwnedService, State};

/// How many realservers are named in one event.
const MAX_NAMES: usize = 10;

impl Reconciler {
    /// Records events for the changes by other programs that are about to be undone.
    pub(super) fn report_drift(&self, changes: &[KernelChange], observed: &KernelState) {
        let is_drift = |op: &Op| !ends_drain(op, &self.desired, &self.state);
        let drift = |change: &KernelChange| match change {
            KernelChange::Table(ops) => {
                Some(KernelChange::Table(ops.iter().filter(|op| is_drift(op)).cloned().collect()))
            }
            // Restoring a sysctl that is no longer desired is not drift: it happens when the last drain ends.
            KernelChange::Sysctl(sysctl, _) if !self.desired.sysctls.contains_key(sysctl) => None,
            KernelChange::RemoveAddress(address) if self.desired.is_for_local_node(address) => None,
            change => Some(change.clone()),
        };
        let repairs: Vec<_> = changes.iter().filter_map(drift).collect();

        let differences = differences(&repairs, observed);
        let others = differences.len().saturating_sub(MAX_EVENTS);
        for Difference { object, found, .. } in differences.into_iter().take(MAX_EVENTS) {
            let (object, subkind) = match object {
                KernelObject::Service(id) => (self.service_name(id), None),
                KernelObject::MissingAddress(address) => (address.object(), Some(Subkind::AddressRestored)),
                KernelObject::Host(object) => (object.into(), None),
            };
            let what = format!("{found}; lvsd undoes this change");
            self.events.record_with_subkind(Kind::DriftRepaired, subkind, object, what, Cause::Drift.into());
        }
        self.events.record_others(Kind::DriftRepaired, others, Cause::Drift);
    }

    pub(super) fn report_started_drains(&self, next: &State, cause: Cause) {
        self.report_drains(Kind::DrainStarted, next, &self.state, "IPVS sends no new connections to", cause);
    }

    /// Records the drains that have started since the state was `before`.
    pub(super) fn report_drains_since(&self, before: &State, cause: Cause) {
        self.report_drains(
            Kind::DrainStarted,
            &self.state,
            before,
            "IPVS sends no new connections to",
            cause,
        );
    }

    pub(super) fn report_ended_drains(&self, next: &State) {
        self.report_drains(
            Kind::DrainEnded,
            &self.state,
            next,
            "the drain has ended, so lvsd removed",
            Cause::Drain,
        );
    }

    /// Records one event for each service with realservers that drain in `state` but not in `other`.
    fn report_drains(&self, kind: Kind, state: &State, other: &State, what: &str, cause: Cause) {
        let mut drains = Vec::new();
        for (id, owned) in state.services.iter().filter(|(id, _)| !is_path_check(**id)) {
            let Some(entry) = self.observed.table.get(id) else { continue };
            let drains_in_other = |realserver| {
                other.services.get(id).is_some_and(|service| service.draining.contains_key(realserver))
            };
            let realservers: Vec<_> = owned
                .draining
                .keys()
                .filter(|realserver| {
                    entry.destinations.contains_key(*realserver) && !drains_in_other(*realserver)
                })
                .collect();
            if !realservers.is_empty() {
                drains.push((id, owned, realservers));
            }
        }

        let expires_templates = LazyCell::new(expires_quiescent_templates);
        let describe = |(id, owned, realservers): (&ServiceId, &OwnedService, Vec<&Endpoint>)| {
            let object = Object::IpvsService(owned.name.clone(), id.to_string());
            let is_persistent =
                self.observed.table.get(id).is_some_and(|entry| entry.service.persistence.is_some());
            let keeps_clients = kind == Kind::DrainStarted && is_persistent && !*expires_templates;
            let exception = if keeps_clients { ", except from persistent clients" } else { "" };
            (object, format!("{what} {}{exception}", listed(&realservers, MAX_NAMES)))
        };
        self.events.record_all(kind, drains, describe, cause);
    }

    /// Records events for IPVS services of other programs that appear or disappear.
    pub(super) fn report_foreign(&mut self, observed: &KernelState, cause: Cause) {
        let is_owned =
            |id: &&ServiceId| self.desired.table.contains_key(id) || self.state.services.contains_key(id);
        let foreign: BTreeSet<ServiceId> =
            observed.table.keys().filter(|id| !is_owned(id)).copied().collect();
        if foreign == self.foreign {
            return;
        }

        let record = |kind, mut services: BTreeSet<ServiceId>, what: &str| {
            // A service that lvsd has taken over is no longer foreign, but is not gone.
            services.retain(|id| !is_owned(&id));
            self.events.record_all(kind, services, |id| (id.to_string(), what.to_owned()), cause);
        };
        record(
            Kind::ForeignAppeared,
            &foreign - &self.foreign,
            "another program created this IPVS service, so lvsd leaves it alone",
        );
        record(Kind::ForeignGone, &self.foreign - &foreign, "the IPVS service of another program is gone");
        self.foreign = foreign;
    }

    /// Reports the interfaces of VIPs that do not exist. Ordinary reconciliation restores their addresses when they appear.
    pub(super) fn report_interfaces(&self, observed: &KernelState, cause: Cause) {
        let interfaces = self.desired.addresses.iter().map(|address| &address.interface);
        let missing: BTreeSet<&Interface> =
            interfaces.filter(|interface| !observed.links.contains_key(interface)).collect();
        let reason = "the interface does not exist; lvsd adds its VIPs when it appears";
        let faults = missing.into_iter().map(|name| (name.as_str().into(), reason.to_owned()));
        self.faults.replace(FaultKind::Interface, faults, cause);
    }

    /// Records new failures to change the kernel, and schedules the next attempt.
    pub(super) fn report_failures(&mut self, failures: &[Failure], cause: Cause) {
        let lasting: Vec<_> =
            failures.iter().filter(|failure| matches!(failure, Failure::Refused(_))).collect();
        if !failures.is_empty() {
            self.retry_later();
        }
        let error = if lasting.is_empty() { None } else { Some(listed(&lasting, MAX_NAMES)) };
        self.set_error(error, cause);
    }

    pub(super) fn on_read_error(&mut self, error: &KernelError, cause: Cause) {
        self.retry_later();
        self.set_error(Some(error.to_string()), cause);
    }

    fn set_error(&self, error: Option<String>, cause: Cause) {
        self.faults.set(FaultKind::Kernel, "kernel", error, cause);
    }

    pub(super) fn service_name(&self, id: ServiceId) -> Object {
        match self.state.services.get(&id) {
            Some(owned) => Object::IpvsService(owned.name.clone(), id.to_string()),
            None => Object::Named(id.to_string()),
        }
    }
}
