//! Writes the `[[service]]` and `[[pool]]` tables of a draft.

use std::collections::HashMap;
use std::hash::Hash;

use config::Name;
use ipvs::{Destination, Endpoint, Family, Forward, Protocol, ServiceId, Thresholds, Weight};

use crate::document::ipvs_keys::{forwarding, scheduling};
use crate::document::{Keys, Section, Value};
use crate::import::draft::pools::Pool;
use crate::import::draft::service::{Realserver, Service, monitors};
use crate::import::monitor::Monitor;

pub(super) fn pool(name: &str, pool: &Pool<'_>) -> Section {
    let realservers = realservers(pool.first, pool.implied_port, &Common::of(pool.first));
    Section::of("[[pool]]", Keys::default().with("name", name).with("realservers", realservers))
}

pub(super) fn service(service: &Service, name: &str, vip: Option<&String>, pool: Option<&String>) -> Section {
    let mut keys = Keys::default().with("name", name);
    match service.id {
        None => keys.set("address", "none"),
        Some(ServiceId::Mark { mark, family }) => {
            keys.set("fwmark", mark.get());
            if family == Family::V6 {
                keys.set("family", "ipv6");
            }
        }
        Some(ServiceId::Address { protocol, endpoint }) => {
            match vip {
                Some(vip) => keys.set("vip", vip.as_str()),
                None => keys.set("address", endpoint.address().to_string()),
            }
            match service.more_ports.as_slice() {
                [] => keys.set("port", endpoint.port()),
                more => keys.set("port", [endpoint.port()].iter().chain(more).copied().collect::<Value>()),
            }
            if service.is_ftp_by_nat() {
                keys.set("ftp", true);
            }
            if protocol != Protocol::Tcp {
                keys.set("protocol", protocol.name());
            }
        }
    }

    let common = Common::of(service);
    if service.id.is_some() {
        scheduling(&mut keys, &service.settings);
        forwarding(&mut keys, common.forward);
    }
    if service.quiesces {
        keys.set("on_failure", "quiesce");
    }
    if let Some((endpoint, forward)) = service.fallback {
        let mut fallback_keys = Keys::default();
        // A loopback fallback needs no `forward`, because it defaults to local delivery.
        if forward != common.forward && !endpoint.address().is_loopback() {
            forwarding(&mut fallback_keys, forward);
        }
        keys.set("fallback", server(None, endpoint, Some(service.port()), &fallback_keys));
    }
    keys.set("monitor", monitors(common.monitors));
    match pool {
        Some(pool) => keys.set("pool", pool.as_str()),
        None => keys.set("realservers", realservers(service, Some(service.port()), &common)),
    }
    Section { header: "[[service]]", comments: service.comments.clone(), keys }
}

/// The settings that most realservers share, which are written in the service. The remaining realservers override them.
struct Common<'a> {
    forward: Forward,
    monitors: &'a [Monitor],
}

impl<'a> Common<'a> {
    fn of(Service { realservers, .. }: &'a Service) -> Self {
        Self {
            forward: most_frequent(realservers.iter().map(|realserver| realserver.destination.forward))
                .unwrap_or(Forward::Masquerade),
            monitors: most_frequent(realservers.iter().map(|realserver| realserver.monitors.as_slice()))
                .unwrap_or_default(),
        }
    }
}

/// Returns the most frequent value; in a tie, the value that occurs first.
fn most_frequent<T: Hash + Eq>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut counts = HashMap::new();
    for (index, value) in values.enumerate() {
        counts.entry(value).or_insert((0, std::cmp::Reverse(index))).0 += 1;
    }
    counts.into_iter().max_by_key(|(_, rank)| *rank).map(|(value, _)| value)
}

fn realservers(service: &Service, implied_port: Option<u16>, common: &Common<'_>) -> Value {
    let mut names = std::collections::HashSet::new();
    let realserver = |Realserver { name, endpoint, destination, monitors: own_monitors, .. }: &Realserver| {
        let Destination { forward, weight, thresholds } = *destination;
        let mut keys = Keys::default();
        keys.set_unless_default("weight", weight.get(), &Weight::ONE.get());
        if forward != common.forward {
            forwarding(&mut keys, forward);
        }
        keys.set_unless_default("upper_threshold", thresholds.upper(), &Thresholds::NONE.upper());
        keys.set_unless_default("lower_threshold", thresholds.lower(), &Thresholds::NONE.lower());
        if own_monitors != common.monitors {
            keys.set("monitor", monitors(own_monitors));
        }
        // A host can appear with several ports, but realserver names must be unique, so only the first entry gets the name.
        let is_first_use = match name.as_deref().and_then(Name::new) {
            Some(valid_name) => names.insert(valid_name),
            None => false,
        };
        let unique_name = if is_first_use { name.as_deref() } else { None };
        server(unique_name, *endpoint, implied_port, &keys)
    };
    service.realservers.iter().map(realserver).collect()
}

/// The TOML value for a realserver or fallback: a string, or a table if it has a name or settings of its own.
fn server(name: Option<&str>, endpoint: Endpoint, implied_port: Option<u16>, own: &Keys) -> Value {
    let port = Some(endpoint.port()).filter(|port| Some(*port) != implied_port && *port != 0);
    if name.is_none() && own.is_empty() {
        return if port.is_some() { endpoint.to_string() } else { endpoint.address().to_string() }.into();
    }
    let mut keys = Keys::default()
        .with_some("name", name)
        .with("address", endpoint.address().to_string())
        .with_some("port", port);
    keys.extend(own);
    keys.into()
}
