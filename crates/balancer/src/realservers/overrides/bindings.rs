//! Carries overrides over to a changed configuration, and finds those that end.
//!
//! An override has only names. So the state file records to which realserver each one applies, also for those of the cluster. After a
//! reload or a restart, an override whose realserver has another name, or whose cluster is gone, is copied into the state file. From
//! there, the director adds it to the cluster's document, unless it is local.

use std::collections::BTreeMap;
use std::fmt;

use config::{Config, VirtualService};
use failover::{Feature, FormatLevel};
use ipvs::{Endpoint, ServiceId};
use jiff::Timestamp;
use model::Action;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

use super::{FormerName, Override, Overrides};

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
    /// The names under which the realserver stays in the file without the override, as `SERVICE/REALSERVER`.
    stays_as: Option<String>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Binding { service, realserver, endpoint, command, .. } = &self.before;
        write!(f, "the override of {service}/{realserver} ({command}) ")?;
        match (&self.carried_to, &self.stays_as) {
            (Some(name), _) => write!(f, "is carried over to {name}"),
            (None, Some(name)) => {
                write!(f, "no longer applies to {name} at {endpoint}, because the file has changed")
            }
            (None, None) => write!(f, "no longer applies to {endpoint}, because the file has changed"),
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
    let is_omitted = |binding: &&Binding| {
        index.services(binding).first().is_some_and(|service| service.is_discovered)
            && !index.endpoints.contains_key(&(&binding.service, &binding.realserver))
    };
    // The cluster's document stores a carried override without its former names.
    let is_needed = |binding: &&Binding| {
        needed.contains(&binding.command)
            || needed.contains(&Override { former_names: Vec::new(), ..binding.command.clone() })
    };
    let omitted = before.iter().filter(is_omitted).filter(is_needed);
    let mut bindings: Vec<_> = omitted.cloned().collect();

    for (service, realserver) in config.realservers() {
        let history = overrides.history(service, realserver);
        // An `enable` matters while it cancels an override. What a local `enable` cancels still applies on the other directors.
        let last_shared_enable =
            history.iter().copied().rfind(|command| command.action == Action::Enable && !command.is_local);
        for command in history.into_iter().skip_while(|command| command.action == Action::Enable) {
            let is_cancelled = last_shared_enable.is_some_and(|enable| command < enable);
            if is_cancelled {
                continue;
            }
            bindings.push(Binding {
                service: service.name.to_string(),
                ids: service.ids.clone(),
                realserver: realserver.name.to_string(),
                endpoint: realserver.endpoint,
                command: command.clone(),
                is_standalone: config.cluster.is_none(),
            });
        }
    }
    bindings
}

/// Removes the bindings of overrides that an earlier release may have ended after a downgrade. It keeps the bindings without reading them.
pub fn discard_outdated(
    bindings: &mut Vec<Binding>,
    all: &Overrides,
    config: &Config,
    cluster_format_level: FormatLevel,
) {
    // An override of the cluster is also missing if this director has lost its document, or no longer reads it.
    let trusts_shared = config.cluster.is_none() || cluster_format_level.has(Feature::OverrideBindings);
    bindings
        .retain(|binding| all.covers(&binding.command, None) || (!binding.command.is_local && trusts_shared));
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
    let index = Index::new(config);
    let all_overrides = local.with(shared, now);
    let is_standalone = config.cluster.is_none();

    let mut changes = Vec::new();
    for binding in bindings.iter_mut().filter(|binding| !binding.command.has_ended(now)) {
        let before = binding.clone();
        let Some((service, realserver, endpoint)) = index.successor(&before) else {
            if before.command.action != Action::Enable {
                changes.push(Change { before, carried_to: None, stays_as: None });
            }
            continue;
        };
        let service_name = service.name.as_str();

        // The override follows the names, while its former machine can stay in the file under other names.
        for (other_service, other_name) in index.members(&before) {
            if other_service == service_name && other_name == realserver {
                continue;
            }
            let renamed_command = Override {
                service: Some(other_service.into()),
                realserver: other_name.into(),
                ..before.command.clone()
            };
            if !all_overrides.covers(&renamed_command, Some(before.endpoint.address())) {
                let stays_as = Some(format!("{other_service}/{other_name}"));
                changes.push(Change { before: before.clone(), carried_to: None, stays_as });
            }
        }

        let is_local_by_choice = before.command.is_local && !before.is_standalone;
        let mut command = Override {
            service: Some(service_name.to_owned()),
            realserver: realserver.clone(),
            is_local: is_standalone || is_local_by_choice,
            ..before.command.clone()
        };
        if is_standalone != before.is_standalone {
            // The director has joined or left a cluster, so the new command replaces the old one even under the same names.
            local.remove(&before.command);
        } else if all_overrides.covers(&command, Some(endpoint.address())) {
            continue;
        }

        command.former_names.push(FormerName {
            service: before.service.clone(),
            realserver: before.realserver.clone(),
            address: before.endpoint.address(),
            until: now,
        });
        local.insert(command.clone());
        let carried_to = Some(format!("{service_name}/{realserver}"));
        changes.push(Change { before, carried_to, stays_as: None });
        *binding = Binding {
            service: service_name.to_owned(),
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
        for (service, realserver) in config.realservers() {
            index.endpoints.insert((service.name.as_str(), realserver.name.as_str()), realserver.endpoint);
            index.names.insert((service.name.as_str(), realserver.endpoint), realserver.name.as_str());
        }
        index
    }

    /// The services that have the name or an address of a binding's service, in this order.
    fn services(&self, binding: &Binding) -> Vec<&'a VirtualService> {
        let by_address = binding.ids.iter().filter_map(|id| self.ids.get(id));
        let by_name = self.services.get(binding.service.as_str());
        let mut services: Vec<&VirtualService> = Vec::new();
        for service in by_name.into_iter().chain(by_address) {
            if !services.iter().any(|earlier| earlier.name == service.name) {
                services.push(service);
            }
        }
        services
    }

    /// The names of service and realserver under which the endpoint of a binding is in its [services](Self::services).
    fn members(&self, binding: &Binding) -> impl Iterator<Item = (&'a str, &'a str)> {
        let services = self.services(binding).into_iter().map(|service| service.name.as_str());
        services.filter_map(|service| Some((service, *self.names.get(&(service, binding.endpoint))?)))
    }

    /// The service, name and endpoint that the realserver of a binding has now. An equal name counts before an equal address.
    fn successor(&self, binding: &Binding) -> Option<(&'a VirtualService, String, Endpoint)> {
        let name = binding.realserver.as_str();
        for service in self.services(binding) {
            if let Some(endpoint) = self.endpoints.get(&(service.name.as_str(), name)) {
                return Some((service, name.to_owned(), *endpoint));
            }
            if let Some(&new_name) = self.names.get(&(service.name.as_str(), binding.endpoint)) {
                return Some((service, new_name.to_owned(), binding.endpoint));
            }
            // A realserver that a lookup omits may return.
            if service.is_discovered {
                return Some((service, name.to_owned(), binding.endpoint));
            }
        }
        None
    }
}
