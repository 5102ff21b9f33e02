//! Attaches mon's monitors to the virtual services imported from ipvsadm rules.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use crate::document::Value;
use crate::import::draft::{Realserver, Service};
use crate::import::monitor::Monitor;
use crate::import::source::Notes;

/// A host that mon checks.
struct WatchedHost<'a> {
    /// The position of `watch` among the watched services.
    index: usize,
    watch: &'a Service,
    host: &'a Realserver,
}

/// Moves the monitors of hosts that are realservers to their virtual services. All other hosts stay in `watched`.
pub(super) fn attach(watched: &mut [Service], services: &mut [Service], notes: &mut Notes) {
    let mut by_address: HashMap<IpAddr, Vec<WatchedHost<'_>>> = HashMap::new();
    for (index, watch) in watched.iter().enumerate() {
        for host in &watch.realservers {
            by_address.entry(host.endpoint.address()).or_default().push(WatchedHost { index, watch, host });
        }
    }

    let mut moved = HashSet::new();
    for service in services.iter_mut().filter(|service| service.id.is_some()) {
        let suffix = format!(":{}", service.derived_name());
        let mut used_watches = HashSet::new();
        for realserver in &mut service.realservers {
            let address = realserver.endpoint.address();
            let port = Value::from(realserver.endpoint.port());
            let candidates = by_address.get(&address).map_or(&[][..], Vec::as_slice);
            let has_port = |monitor: &Monitor| monitor.get("port") == Some(&port);
            let fits = |WatchedHost { watch, host, .. }: &WatchedHost<'_>| {
                host.monitors.iter().any(has_port)
                    || watch.provides.iter().any(|name| name.ends_with(&suffix))
            };
            // If no monitor matches the realserver's port, use host-wide monitors such as ping, but never monitors of other ports.
            let has_fitting = candidates.iter().any(fits);
            let is_general = |host: &Realserver| host.monitors.iter().all(|monitor| !monitor.has("port"));
            for candidate in candidates {
                let WatchedHost { index, watch, host } = *candidate;
                let applies = if has_fitting { fits(candidate) } else { is_general(host) };
                if !applies {
                    continue;
                }

                let new_monitors =
                    host.monitors.iter().filter(|monitor| !realserver.monitors.contains(monitor));
                realserver.monitors.append(&mut new_monitors.cloned().collect());
                moved.insert((index, address));
                let is_first_use = used_watches.insert(index);
                if is_first_use {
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
