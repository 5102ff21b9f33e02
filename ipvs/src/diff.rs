//! The operations that turn one IPVS table into another.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::{Destination, Endpoint, Op, Refusal, ServiceEntry, ServiceId, Table, Weight};

/// The operations that turn the IPVS table `actual` into `wanted`.
///
/// Additions and edits come first, then edits to weight 0, then deletions. So a service that has destinations before
/// and after never lacks a destination in between. Likewise, an address family never lacks a service: when the kernel
/// deletes the last service of a family, it resets the family's connections.
///
/// New destinations are in the order of their addresses. Some schedulers (`mh`) depend on the order, and it should be
/// the same on all directors.
#[must_use]
pub fn diff(actual: &Table, wanted: &Table) -> Vec<Op> {
    let mut ops = Vec::new();
    let mut quiescing = Vec::new();
    for (&service, new) in wanted {
        let old = actual.get(&service);
        match old {
            None => ops.push(Op::AddService(service, new.service.clone())),
            Some(old) if old == new => continue,
            Some(old) if old.service == new.service => {}
            Some(_) => ops.push(Op::EditService(service, new.service.clone())),
        }
        let mut edits = Vec::new();
        for (&endpoint, &destination) in &new.destinations {
            let edit = Op::EditDestination { service, endpoint, destination };
            match old.and_then(|old| old.destinations.get(&endpoint)) {
                None => ops.push(Op::AddDestination { service, endpoint, destination }),
                Some(old) if *old == destination => {}
                Some(_) if destination.weight == Weight::QUIESCED => quiescing.push(edit),
                Some(_) => edits.push(edit),
            }
        }
        ops.append(&mut edits);
    }
    ops.append(&mut quiescing);

    for (&service, old) in actual {
        match wanted.get(&service) {
            None => ops.push(Op::DeleteService(service)),
            Some(new) if new.destinations == old.destinations => {}
            Some(new) => {
                let gone =
                    old.destinations.keys().filter(|endpoint| !new.destinations.contains_key(endpoint));
                ops.extend(gone.map(|&endpoint| Op::DeleteDestination { service, endpoint }));
            }
        }
    }
    ops
}

/// Simulates an operation on an in-memory IPVS table, with the result or the refusal that the kernel would give.
pub fn apply(table: &mut Table, op: &Op) -> Result<(), Refusal> {
    if let Some(reason) = op.invalid_reason() {
        return Err(Refusal::Invalid(reason));
    }
    match op {
        Op::AddService(id, service) => match table.entry(*id) {
            Entry::Vacant(vacant) => {
                vacant.insert(ServiceEntry::new(service.clone()));
            }
            Entry::Occupied(_) => return Err(Refusal::ServiceExists),
        },
        Op::EditService(id, service) => {
            table.get_mut(id).ok_or(Refusal::NoService)?.service = service.clone();
        }
        Op::DeleteService(id) => {
            table.remove(id).ok_or(Refusal::NoService)?;
        }
        Op::AddDestination { service, endpoint, destination } => {
            match destinations_of(table, service)?.entry(*endpoint) {
                Entry::Vacant(vacant) => {
                    vacant.insert(*destination);
                }
                Entry::Occupied(_) => return Err(Refusal::DestinationExists),
            }
        }
        Op::EditDestination { service, endpoint, destination } => {
            let entry = destinations_of(table, service)?.get_mut(endpoint).ok_or(Refusal::NoDestination)?;
            *entry = *destination;
        }
        Op::DeleteDestination { service, endpoint } => {
            destinations_of(table, service)?.remove(endpoint).ok_or(Refusal::NoDestination)?;
        }
    }
    Ok(())
}

fn destinations_of<'a>(
    table: &'a mut Table,
    id: &ServiceId,
) -> Result<&'a mut BTreeMap<Endpoint, Destination>, Refusal> {
    Ok(&mut table.get_mut(id).ok_or(Refusal::NoService)?.destinations)
}
