//! Postpones the changes of the IPVS table that would interfere with the kernel's flush.
//!
//! The flush ends the connections of each destination that is out of the table when it reaches them, if only for the moment in which `mh`
//! gets its order. Conversely, it spares the connections of a destination that is added again too early.

use std::collections::{BTreeMap, BTreeSet};

use ipvs::{Destination, Endpoint, Op, ServiceId, Table, Weight};
use kernel::{Clients, Destinations, KernelChange, is_path_check};

use super::failure_of;
use crate::reconcile::desired::{Desired, Failed};

#[derive(Default)]
pub(super) struct Guard {
    /// The destinations whose connections the flush ends.
    pub(super) ending: Destinations,
    /// The services whose clients can be found even after the flush has ended their connections.
    pub(super) mirrored: BTreeSet<ServiceId>,
    /// The services whose `mh` lookup table may not be as planned.
    pub(super) altered: BTreeSet<ServiceId>,
}

impl Guard {
    /// Rewrites the changes from `present` to `desired`, so that destinations get weight 0 instead of being deleted.
    pub(super) fn restrict(&mut self, changes: &mut Vec<KernelChange>, present: &Table, desired: &Desired) {
        changes.retain_mut(|change| {
            let KernelChange::Table(ops) = change else { return true };
            *ops = self.restrict_ops(ops, present, desired);
            !ops.is_empty()
        });
    }

    fn restrict_ops(&mut self, ops: &[Op], present: &Table, desired: &Desired) -> Vec<Op> {
        let current = |service: ServiceId, endpoint: Endpoint| {
            present.get(&service)?.destinations.get(&endpoint).copied()
        };
        let mut allowed = Vec::new();
        // What the last operation makes of each present destination. `None` stands for a deletion.
        let mut outcomes = BTreeMap::new();
        for op in ops {
            match *op {
                Op::DeleteService(service) if !is_path_check(service) => {
                    let endpoints =
                        present.get(&service).into_iter().flat_map(|entry| entry.destinations.keys());
                    outcomes.extend(endpoints.map(|endpoint| ((service, *endpoint), None)));
                }
                Op::DeleteDestination { service, endpoint } if !is_path_check(service) => {
                    outcomes.insert((service, endpoint), None);
                }
                Op::AddDestination { service, endpoint, destination }
                | Op::EditDestination { service, endpoint, destination } => {
                    if current(service, endpoint).is_some() {
                        outcomes.insert((service, endpoint), Some(destination));
                    } else if self.admits(service, endpoint, &desired.table) {
                        allowed.push(op.clone());
                    }
                }
                _ => allowed.push(op.clone()),
            }
        }

        // As in `ipvs::diff`, edits to weight 0 come last, so that a service never lacks a destination in between.
        let mut quiescing = Vec::new();
        for ((service, endpoint), outcome) in outcomes {
            let Some(before) = current(service, endpoint) else { continue };
            self.altered.insert(service);
            if outcome.is_none() && self.may_delete(service, endpoint, desired) {
                quiescing.push(Op::DeleteDestination { service, endpoint });
                continue;
            }
            let destination = outcome.unwrap_or(Destination { weight: Weight::QUIESCED, ..before });
            if destination != before {
                let edit = Op::EditDestination { service, endpoint, destination };
                if destination.weight == Weight::QUIESCED {
                    quiescing.push(edit);
                } else {
                    allowed.push(edit);
                }
            }
        }
        allowed.append(&mut quiescing);
        allowed
    }

    /// Whether the connections of a destination must end anyway, and the next expiry can still tell their clients.
    fn may_delete(&self, service: ServiceId, endpoint: Endpoint, desired: &Desired) -> bool {
        failure_of(&desired.failed, (service, endpoint)) == Some(Failed::Expired)
            && !self.ending.contains(&(service, endpoint))
            && (!Clients::can_use(service) || self.mirrored.contains(&service))
    }

    /// Whether a destination may be added now. One whose connections are ending waits, unless its service would have no server.
    fn admits(&self, service: ServiceId, endpoint: Endpoint, desired: &Table) -> bool {
        let is_ending = |endpoint: Endpoint| self.ending.contains(&(service, endpoint));
        let serves = |destination: &Destination| destination.weight != Weight::QUIESCED;
        if !is_ending(endpoint) {
            return true;
        }
        let Some(entry) = desired.get(&service) else { return false };
        if !entry.destinations.get(&endpoint).is_some_and(serves) {
            return false;
        }
        let has_other_server =
            entry.destinations.iter().any(|(other, destination)| !is_ending(*other) && serves(destination));
        !has_other_server
    }
}
