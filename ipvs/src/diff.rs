//! The operations that turn one table into another.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::{Destination, Endpoint, Op, Refusal, ServiceEntry, ServiceId, Table, Weight};

/// The operations that turn `actual` into `wanted`.
///
/// Additions and edits come first, then edits to weight 0, then deletions. So a service that has destinations before
/// and after never lacks a destination in between. Likewise, an address family never lacks a service: when the kernel
/// deletes the last service of a family, it resets the family's connections.
///
/// New destinations are in the order of their addresses. Some schedulers (`mh`) depend on the order, and it should be
/// the same on all directors.
#[must_use]
pub fn diff(actual: &Table, wanted: &Table) -> Vec<Op> {
    let mut raised = Vec::new();
    let mut lowered = Vec::new();
    for (&id, entry) in wanted {
        match actual.get(&id) {
            None => {
                raised.push(Op::AddService(id, entry.service.clone()));
                raised.extend(additions(id, &ServiceEntry::new(entry.service.clone()), entry));
            }
            Some(old) if old == entry => {}
            Some(old) => {
                if old.service != entry.service {
                    raised.push(Op::EditService(id, entry.service.clone()));
                }
                raised.extend(additions(id, old, entry));
                let (quiesced, edited): (Vec<_>, Vec<_>) =
                    edits(old, entry).partition(|(_, destination)| destination.weight == Weight::QUIESCED);
                let edit =
                    |(endpoint, destination)| Op::EditDestination { service: id, endpoint, destination };
                raised.extend(edited.into_iter().map(edit));
                lowered.extend(quiesced.into_iter().map(edit));
            }
        }
    }
    raised.append(&mut lowered);
    raised.extend(deletions(actual, wanted));
    raised
}

fn additions(service: ServiceId, old: &ServiceEntry, new: &ServiceEntry) -> impl Iterator<Item = Op> {
    new.destinations
        .iter()
        .filter(|(endpoint, _)| !old.destinations.contains_key(endpoint))
        .map(move |(&endpoint, &destination)| Op::AddDestination { service, endpoint, destination })
}

fn edits(old: &ServiceEntry, new: &ServiceEntry) -> impl Iterator<Item = (Endpoint, Destination)> {
    new.destinations
        .iter()
        .filter(|(endpoint, destination)| {
            old.destinations.get(endpoint).is_some_and(|old| old != *destination)
        })
        .map(|(&endpoint, &destination)| (endpoint, destination))
}

fn deletions(actual: &Table, wanted: &Table) -> impl Iterator<Item = Op> {
    actual.iter().flat_map(|(&service, old)| {
        let new = wanted.get(&service);
        let gone = new.is_none().then_some(Op::DeleteService(service));
        let changed = new.filter(|new| new.destinations != old.destinations);
        let fewer = changed.into_iter().flat_map(move |new| {
            old.destinations
                .keys()
                .filter(|endpoint| !new.destinations.contains_key(endpoint))
                .map(move |&endpoint| Op::DeleteDestination { service, endpoint })
        });
        fewer.chain(gone)
    })
}

/// Simulates an operation on an in-memory table, with the result or the refusal that the kernel would give.
pub fn apply(table: &mut Table, op: &Op) -> Result<(), Refusal> {
    if let Some(reason) = op.invalid_reason() {
        return Err(Refusal::Invalid(reason));
    }
    match op {
        Op::AddService(id, service) => match table.entry(*id) {
            Entry::Vacant(vacant) => drop(vacant.insert(ServiceEntry::new(service.clone()))),
            Entry::Occupied(_) => return Err(Refusal::ServiceExists),
        },
        Op::EditService(id, service) => {
            table.get_mut(id).ok_or(Refusal::NoService)?.service = service.clone();
        }
        Op::DeleteService(id) => drop(table.remove(id).ok_or(Refusal::NoService)?),
        Op::AddDestination { service, endpoint, destination } => {
            match destinations_of(table, service)?.entry(*endpoint) {
                Entry::Vacant(vacant) => drop(vacant.insert(*destination)),
                Entry::Occupied(_) => return Err(Refusal::DestinationExists),
            }
        }
        Op::EditDestination { service, endpoint, destination } => {
            *destinations_of(table, service)?.get_mut(endpoint).ok_or(Refusal::NoDestination)? = *destination;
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
