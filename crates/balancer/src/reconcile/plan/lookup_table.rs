//! Keeps the lookup tables of the scheduler `mh` equal on all directors.
//!
//! The kernel's table depends on the order in which destinations were added, and on the last weight above 0 of each (`last_weight` in
//! the kernel's `net/netfilter/ipvs`). So lvsd keeps them in the order of their addresses: if a new one belongs between others, those
//! after it are deleted and added again. Their connections continue, because the kernel keeps deleted destinations that have any.
//! It drops packets that arrive in between.

use std::borrow::Cow;

use ipvs::{Destination, Endpoint, Op, ServiceId, Table, Weight};
use kernel::KernelState;

use crate::reconcile::desired::Desired;
use crate::reconcile::state::{HashWeights, State};

#[derive(Clone, Copy)]
pub(super) struct LookupTables<'a> {
    pub desired: &'a Desired,
    pub state: &'a State,
    pub observed: &'a KernelState,
}

impl<'a> LookupTables<'a> {
    /// Alters the observed services so that destinations with the wrong place or weight in the `mh` lookup table differ from `target`.
    /// The diff then has an operation for each.
    pub(super) fn assumed_table(self, present: &'a Table, target: &Table) -> Cow<'a, Table> {
        let mut assumed = Cow::Borrowed(present);
        for (&id, entry) in target {
            if !entry.service.uses_maglev() || !uses_maglev(self.desired, id) {
                continue;
            }
            let Some(observed_entry) = self.observed.table.get(&id) else { continue };
            let mut by_age = self.observed.by_age(id);
            for (endpoint, destination) in &entry.destinations {
                let weight = counted_weight(self.desired, id, *endpoint, destination);
                // A destination that is out of order exhausts the iterator, so all following destinations are added again too.
                let is_in_order = weight == Weight::QUIESCED || by_age.any(|next| next == endpoint);
                let is_quiesced = destination.weight == Weight::QUIESCED;
                let is_counted = !is_quiesced || self.present_weight(id, *endpoint) == Some(weight);
                if (is_in_order && is_counted) || !observed_entry.destinations.contains_key(endpoint) {
                    continue;
                }

                let Some(service) = assumed.to_mut().get_mut(&id) else { continue };
                if !is_in_order {
                    service.destinations.remove(endpoint);
                } else if let Some(destination) = service.destinations.get_mut(endpoint) {
                    // The target is quiesced, so any other weight makes the diff edit the destination.
                    destination.weight = Weight::ONE;
                }
            }
        }
        assumed
    }

    /// Expands an IPVS operation so that it also gives the destination the right place and weight in the `mh` lookup table.
    pub(super) fn complete(self, op: Op) -> Vec<Op> {
        let (Op::AddDestination { service, endpoint, destination }
        | Op::EditDestination { service, endpoint, destination }) = op
        else {
            return vec![op];
        };
        let weight = counted_weight(self.desired, service, endpoint, &destination);
        let is_edit = matches!(op, Op::EditDestination { .. });
        if !uses_maglev(self.desired, service) {
            return vec![op];
        }
        if is_edit && self.present_weight(service, endpoint) == Some(weight) {
            return vec![op];
        }

        let counted = Destination { weight, ..destination };
        let present = self.observed.table.get(&service);
        let is_present = present.is_some_and(|service| service.destinations.contains_key(&endpoint));
        let mut ops = Vec::new();
        if is_edit && weight != Weight::QUIESCED {
            ops.push(Op::EditDestination { service, endpoint, destination: counted });
        } else {
            // The kernel's `last_weight` of a destination, which `mh` uses, becomes 0 only when the destination is added.
            if is_present {
                ops.push(Op::DeleteDestination { service, endpoint });
            }
            ops.push(Op::AddDestination { service, endpoint, destination: counted });
        }
        // A destination that is quiesced afterwards keeps its share of the lookup table.
        if counted != destination {
            ops.push(Op::EditDestination { service, endpoint, destination });
        }
        ops
    }

    /// The weight by which a destination counts in the kernel's `mh` lookup table, if it is known.
    fn present_weight(self, id: ServiceId, endpoint: Endpoint) -> Option<Weight> {
        match self.observed.table.get(&id)?.destinations.get(&endpoint)?.weight {
            Weight::QUIESCED => Weight::new(*self.state.hash_weights.get(&id)?.get(&endpoint)?).ok(),
            weight => Some(weight),
        }
    }
}

fn uses_maglev(desired: &Desired, id: ServiceId) -> bool {
    desired.table.get(&id).is_some_and(|entry| entry.service.uses_maglev())
}

/// The weight that a destination should have in the `mh` lookup table. It is 0 for a realserver that drains because it has left the
/// configuration: on other directors, that realserver may have no connections any more.
fn counted_weight(desired: &Desired, id: ServiceId, endpoint: Endpoint, destination: &Destination) -> Weight {
    let configured = || desired.hash_weights.get(&id)?.get(&endpoint).copied();
    match destination.weight {
        Weight::QUIESCED => {
            configured().and_then(|weight| Weight::new(weight).ok()).unwrap_or(Weight::QUIESCED)
        }
        weight => weight,
    }
}

/// The weights by which quiesced destinations count in the `mh` lookup table when the kernel is as desired.
pub(in crate::reconcile) fn hash_weights(desired: &Desired, observed: &KernelState) -> HashWeights {
    let mut weights = HashWeights::new();
    for (&id, _) in desired.table.iter().filter(|(_, entry)| entry.service.uses_maglev()) {
        let Some(entry) = observed.table.get(&id) else { continue };
        for (&endpoint, destination) in &entry.destinations {
            if destination.weight == Weight::QUIESCED {
                let weight = counted_weight(desired, id, endpoint, destination);
                weights.entry(id).or_default().insert(endpoint, weight.get());
            }
        }
    }
    weights
}
