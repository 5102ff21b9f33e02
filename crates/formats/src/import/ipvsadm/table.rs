//! The IPVS table that a script builds. Later commands can edit or delete earlier entries.

use std::collections::HashMap;

use ipvs::{Endpoint, Op, ServiceId};
use itertools::Itertools;

use crate::import::draft::{Realserver, Service};
use crate::import::source::Location;

/// An entry with the sequence number of the command that added it, for restoring the order of the file.
struct Numbered<T> {
    number: usize,
    value: T,
}

struct ServiceEntry {
    /// The sequence number of the command that added the service.
    number: usize,
    service: Service,
    realservers: HashMap<Endpoint, Numbered<Realserver>>,
}

#[derive(Default)]
pub(super) struct Table {
    services: HashMap<ServiceId, ServiceEntry>,
    changes: usize,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Applies an ipvsadm operation. Like the kernel, refuses to add an existing entry or to edit a missing entry.
    pub(super) fn change(&mut self, at: &Location, op: Op) -> Result<(), &'static str> {
        const NO_SERVICE: &str = "there is no such service before this line";
        const NO_REALSERVER: &str = "there is no such realserver before this line";
        self.changes += 1;
        match op {
            Op::AddService(id, _) if self.services.contains_key(&id) => {
                return Err("this service exists already");
            }
            Op::AddService(id, settings) => {
                let service = Service::new(at, Some(id), settings);
                self.services
                    .insert(id, ServiceEntry { number: self.changes, service, realservers: HashMap::new() });
            }
            Op::EditService(id, settings) => {
                let entry = self.services.get_mut(&id).ok_or(NO_SERVICE)?;
                entry.service.settings = settings;
            }
            Op::DeleteService(id) => {
                self.services.remove(&id);
            }
            Op::AddDestination { service, endpoint, destination } => {
                let ServiceEntry { realservers, .. } = self.services.get_mut(&service).ok_or(NO_SERVICE)?;
                if realservers.contains_key(&endpoint) {
                    return Err("this realserver exists already");
                }
                let realserver =
                    Realserver { at: at.clone(), name: None, endpoint, destination, monitors: Vec::new() };
                realservers.insert(endpoint, Numbered { number: self.changes, value: realserver });
            }
            Op::EditDestination { service, endpoint, destination } => {
                let ServiceEntry { realservers, .. } = self.services.get_mut(&service).ok_or(NO_SERVICE)?;
                let realserver = realservers.get_mut(&endpoint).ok_or(NO_REALSERVER)?;
                realserver.value.destination = destination;
            }
            Op::DeleteDestination { service, endpoint } => {
                let ServiceEntry { realservers, .. } = self.services.get_mut(&service).ok_or(NO_SERVICE)?;
                realservers.remove(&endpoint).ok_or(NO_REALSERVER)?;
            }
        }
        Ok(())
    }

    pub(super) fn into_services(self) -> Vec<Service> {
        let services = self.services.into_values();
        in_order(services.map(|ServiceEntry { number, service, realservers }| {
            let realservers = in_order(realservers.into_values());
            Numbered { number, value: Service { realservers, ..service } }
        }))
    }
}

fn in_order<T>(items: impl Iterator<Item = Numbered<T>>) -> Vec<T> {
    items.sorted_by_key(|item| item.number).map(|item| item.value).collect()
}
