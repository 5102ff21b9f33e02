//! Carries overrides over to a changed configuration, and finds those that end.
//!
//! An override has only names. So the state file records to which realserver each one applies, also for those of the cluster. After a
//! reload or a restart, an override whose realserver has another name, or whose cluster is gone, is copied into the state file. From
//! there, the director adds it to the cluster's document, unless it is local.

use std::collections::BTreeMap;
use std::fmt;

use ipvs::{Endpoint, ServiceId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

use super::{Action, Override, Overrides};
use crate::config::{Config, VirtualService};

/// The lowest [format level](failover::wire) of releases that update the bindings.
const FORMAT_LEVEL: u8 = 4;

/// An override, and a realserver to which it applies.
#[serde_as]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    pub service: String,
    #[serde_as(as = "Vec<DisplayFromStr>")]
    ids: Vec<ServiceId>,
    pub realserver: String,
    #[serde_as(as = "DisplayFromStr")]
    endpoint: Endpoint,
    command: Override,
    /// Whether the director had no cluster. The override was then local without the operator's choice.
    is_standalone: bool,
}

/// What a changed configuration does to an override.
#[derive(Clone, Debug)]
pub struct Change {
    pub before: Binding,
    /// The service and the realserver that have the override now, as `SERVICE/REALSERVER`. `None` if it has ended.
    pub carried_to: Option<String>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Binding { service, realserver, endpoint, command, .. } = &self.before;
        write!(f, "the override of {service}/{realserver} ({command}) ")?;
        match &self.carried_to {
            Some(name) => write!(f, "is carried over to {name}"),
            None => write!(f, "no longer applies to {endpoint}, because the file has changed"),
        }
    }
}

/// Binds the overrides in force to their realservers. Keeps the bindings in `before` whose realserver a lookup omits at the moment.
#[must_use]
pub fn bind(overrides: &Overrides, config: &Config, before: &[Binding]) -> Vec<Binding> {
    let needed = overrides.needed(config);
    if needed.is_empty() {
        return Vec::new();
    }
    let index = Index::new(config);
    let is_omitted = |it: &&Binding| {
        index.service(it).is_some_and(|service| service.is_discovered)
            && !index.endpoints.contains_key(&(&it.service, &it.realserver))
    };
    let omitted = before.iter().filter(is_omitted).filter(|it| needed.contains(&it.command));
    let mut bindings: Vec<_> = omitted.cloned().collect();
    for (service, realserver) in config.realservers() {
        let commands = overrides.history(service, realserver).into_iter().rev();
        bindings.extend(commands.take_while(|it| it.action != Action::Enable).map(|command| Binding {
            service: service.name.to_string(),
            ids: service.ids.clone(),
            realserver: realserver.name.to_string(),
            endpoint: realserver.endpoint,
            command: command.clone(),
            is_standalone: config.cluster.is_none(),
        }));
    }
    bindings
}

/// Removes the bindings of overrides that an earlier release may have ended after a downgrade. It keeps the bindings without reading them.
pub fn discard_outdated(
    bindings: &mut Vec<Binding>,
    all: &Overrides,
    config: &Config,
    cluster_format_level: u8,
) {
    // An override of the cluster is also missing if this director has lost its document, or no longer reads it.
    let trusts_shared = config.cluster.is_none() || cluster_format_level >= FORMAT_LEVEL;
    bindings.retain(|it| all.covers(&it.command, None) || !it.command.is_local && trusts_shared);
}

/// Adds the overrides to `local` that would otherwise stop applying with `config`, and updates their `bindings`.
pub fn carry_over(
    bindings: &mut [Binding],
    local: &mut Overrides,
    shared: &Overrides,
    config: &Config,
    now: Timestamp,
) -> Vec<Change> {
    if bindings.is_empty() {
        return Vec::new();
    }
    let (index, all, is_standalone) = (Index::new(config), local.with(shared, now), config.cluster.is_none());
    let mut changes = Vec::new();
    for binding in bindings.iter_mut().filter(|it| !it.command.has_ended(now)) {
        let before = binding.clone();
        let Some((service, realserver, endpoint)) = index.successor(&before) else {
            changes.push(Change { before, carried_to: None });
            continue;
        };
        let name = service.name.as_str();
        if endpoint != before.endpoint && index.names.contains_key(&(name, before.endpoint)) {
            // The override follows the name, while its former machine stays in the service under another one.
            changes.push(Change { before: before.clone(), carried_to: None });
        }
        let command = Override {
            service: Some(name.to_owned()),
            realserver: realserver.clone(),
            is_local: is_standalone || before.command.is_local && !before.is_standalone,
            ..before.command.clone()
        };
        if is_standalone != before.is_standalone {
            local.remove(&before.command);
        } else if all.covers(&command, Some(endpoint.address())) {
            continue;
        }
        local.insert(command.clone());
        changes.push(Change { before, carried_to: Some(format!("{name}/{realserver}")) });
        *binding = Binding {
            service: name.to_owned(),
            ids: service.ids.clone(),
            realserver,
            endpoint,
            command,
            is_standalone,
        };
    }
    changes
}

/// The services and realservers of a configuration, by name and by address.
#[derive(Default)]
struct Index<'a> {
    services: BTreeMap<&'a str, &'a VirtualService>,
    ids: BTreeMap<ServiceId, &'a VirtualService>,
    /// The endpoint of each realserver, by the names of its service and of itself.
    endpoints: BTreeMap<(&'a str, &'a str), Endpoint>,
    /// The name of each realserver, by the name of its service and its endpoint.
    names: BTreeMap<(&'a str, Endpoint), &'a str>,
}

impl<'a> Index<'a> {
    fn new(config: &'a Config) -> Self {
        let mut index = Self::default();
        for service in &config.services {
            index.services.insert(service.name.as_str(), service);
            index.ids.extend(service.ids.iter().map(|id| (*id, service)));
        }
        for (service, it) in config.realservers() {
            index.endpoints.insert((service.name.as_str(), it.name.as_str()), it.endpoint);
            index.names.insert((service.name.as_str(), it.endpoint), it.name.as_str());
        }
        index
    }

    fn service(&self, binding: &Binding) -> Option<&'a VirtualService> {
        let by_address = || binding.ids.iter().find_map(|id| self.ids.get(id));
        self.services.get(binding.service.as_str()).or_else(by_address).copied()
    }

    /// The service, name and endpoint that the realserver of a binding has now. An equal name counts before an equal address.
    fn successor(&self, binding: &Binding) -> Option<(&'a VirtualService, String, Endpoint)> {
        let (service, name) = (self.service(binding)?, binding.realserver.as_str());
        if let Some(endpoint) = self.endpoints.get(&(service.name.as_str(), name)) {
            return Some((service, name.to_owned(), *endpoint));
        }
        let renamed = self.names.get(&(service.name.as_str(), binding.endpoint)).copied();
        let name = renamed.or_else(|| service.is_discovered.then_some(name))?;
        Some((service, name.to_owned(), binding.endpoint))
    }
}
