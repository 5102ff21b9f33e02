//! Attaches mon's monitors to the virtual services imported from ipvsadm rules.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use crate::document::Value;
use crate::import::draft::{Realserver, Service};
use crate::import::monitor::Monitor;
use crate::import::source::Notes;

/// Moves the monitors of hosts that are realservers to their virtual services. All other hosts stay in `watched`.
pub(super) fn attach(watched: &mut [Service], services: &mut [Service], notes: &mut Notes) {
    let mut by_address: HashMap<IpAddr, Vec<(usize, &Service, &Realserver)>> = HashMap::new();
    for (index, watch) in watched.iter().enumerate() {
        for host in &watch.realservers {
            by_address.entry(host.endpoint.address()).or_default().push((index, watch, host));
        }
    }
    let mut moved = HashSet::new();
    for service in services.iter_mut().filter(|service| service.id.is_some()) {
        let suffix = format!(":{}", service.derived_name());
        let mut used = HashSet::new();
        for realserver in &mut service.realservers {
            let address = realserver.endpoint.address();
            let port = Value::from(realserver.endpoint.port());
            let all = by_address.get(&address).map_or(&[][..], Vec::as_slice);
            let has_port = |monitor: &Monitor| monitor.get("port") == Some(&port);
            let fits = |(_, watch, host): &&(_, &Service, &Realserver)| {
                host.monitors.iter().any(has_port)
                    || watch.provides.iter().any(|name| name.ends_with(&suffix))
            };
            // If no monitor matches the realserver's port, use host-wide monitors such as ping, but never monitors of other ports.
            let has_fitting = all.iter().any(|it| fits(&it));
            let is_general = |host: &Realserver| host.monitors.iter().all(|monitor| !monitor.has("port"));
            for (index, watch, host) in
                all.iter().filter(|it| if has_fitting { fits(it) } else { is_general(it.2) })
            {
                let new = host.monitors.iter().filter(|it| !realserver.monitors.contains(it));
                realserver.monitors.append(&mut new.cloned().collect());
                moved.insert((*index, address));
                if used.insert(index) {
                    if !has_fitting {
                        let advice = format!(
                            "no monitor is for the port of the service at {}, so this one decides about its realservers: check that",
                            service.at
                        );
                        notes.add(&watch.at, format!("service {}", watch.provides.concat()), advice);
                    }
                    service.alerts.extend_from_slice(&watch.alerts);
                    service.provides.extend_from_slice(&watch.provides);
                    service.depends.extend_from_slice(&watch.depends);
                    service.comments.extend_from_slice(&watch.comments);
                }
            }
        }
    }
    for (index, watch) in watched.iter_mut().enumerate() {
        watch.realservers.retain(|host| !moved.contains(&(index, host.endpoint.address())));
    }
}
