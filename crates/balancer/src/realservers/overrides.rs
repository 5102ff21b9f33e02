//! Operators' overrides for realservers, which take precedence over the configuration and the health checks.
//!
//! A director merges the overrides in the cluster's committed [`document`] with its local overrides from the `state_file`. In a cluster,
//! a command goes to the state file if there is no majority, or if a node could not read it in the document.
//!
//! For each realserver, the latest override wins. An `enable` is therefore an override too, for as long as it cancels an earlier override
//! that is stored elsewhere.

pub mod bindings;
pub mod document;
pub(crate) mod state_file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use config::{Config, Realserver, VirtualService};
use jiff::{SignedDuration, Timestamp};
use model::Action;
use serde::{Deserialize, Serialize};
use support::format::instant;

/// An operator's command for a realserver. The order of the fields matters: overrides apply in the order of the derived `Ord`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Override {
    /// When the override was set. `None` if an earlier release has set it.
    pub at: Option<Timestamp>,
    /// The name of the realserver. Without a service, it can also be its address.
    pub realserver: String,
    /// The name of the service. `None` means all services, including services that get the realserver later.
    pub service: Option<String>,
    pub action: Action,
    pub until: Option<Timestamp>,
    /// The user who set the override.
    pub by: Option<String>,
    pub node: Option<String>,
    /// Whether the override is only for this director. Any other override in the state file still has to be added to the cluster's
    /// replicated document, see [`bindings`].
    pub is_local: bool,
    /// The names from which this director has carried the override over. The cluster's document does not have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_names: Vec<FormerName>,
}

/// How commands named a realserver before the file changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormerName {
    service: String,
    realserver: String,
    address: IpAddr,
    until: Timestamp,
}

/// Whether the names in a stored override select a realserver. Without the name of a service, `name` can be its address. All releases must
/// agree on this, so the director translates the [other forms](super::names::is_named) before it stores a command.
#[must_use]
pub fn selects(
    service_name: Option<&str>,
    name: &str,
    service: &VirtualService,
    realserver: &Realserver,
) -> bool {
    let has_name = name == realserver.name.as_str();
    match service_name {
        Some(service_name) => has_name && service_name == service.name.as_str(),
        None => has_name || name.parse() == Ok(realserver.endpoint.address()),
    }
}

/// The realservers that [`selects`] accepts. Only the named service is searched.
pub fn selected<'a>(
    config: &'a Config,
    service_name: Option<&str>,
    name: &str,
) -> impl Iterator<Item = (&'a VirtualService, &'a Realserver)> {
    let services = config
        .services
        .iter()
        .filter(move |service| service_name.is_none_or(|wanted| wanted == service.name.as_str()));
    let members =
        services.flat_map(|service| service.realservers.iter().map(move |realserver| (service, realserver)));
    members.filter(move |(service, realserver)| selects(service_name, name, service, realserver))
}

impl Override {
    #[must_use]
    pub(crate) fn applies_to(&self, service: &VirtualService, realserver: &Realserver) -> bool {
        selects(self.service.as_deref(), &self.realserver, service, realserver)
    }

    /// The realserver as commands name it: `SERVICE/NAME`, or `NAME` for all services.
    #[must_use]
    pub fn target(&self) -> String {
        match &self.service {
            Some(service) => format!("{service}/{}", self.realserver),
            None => self.realserver.clone(),
        }
    }

    /// The IP address by which the override names its realserver, if any. A discovered realserver is named after its address, with or
    /// without a port.
    fn address(&self) -> Option<IpAddr> {
        if let Ok(address) = self.realserver.parse() {
            return Some(address);
        }
        let with_port: SocketAddr = self.realserver.parse().ok()?;
        Some(with_port.ip())
    }

    /// Whether this override supersedes `earlier` for good, even after its own expiry.
    fn replaces(&self, earlier: &Self) -> bool {
        let ends_first = self.until.is_some_and(|end| !earlier.has_ended(end));
        self.action.replaces(earlier.action)
            && (self.service.is_none() || self.service == earlier.service)
            && (!ends_first || self.action == earlier.action)
    }

    #[must_use]
    pub fn has_ended(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }
}

/// Formats the override like `drained by alice on lb1 at 2026-01-31T12:00:00Z`.
impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.action {
            Action::Drain => f.write_str("drained")?,
            Action::Disable => f.write_str("disabled")?,
            Action::Enable => f.write_str("enabled")?,
            Action::Weight(weight) => write!(f, "set to weight {weight}")?,
        }
        write!(f, " by {}", self.by.as_deref().unwrap_or("an operator"))?;
        if let Some(node) = &self.node {
            write!(f, " on {node}")?;
        }
        if let Some(at) = self.at {
            write!(f, " at {}", instant(at))?;
        }
        if let Some(until) = self.until {
            write!(f, " until {}", instant(until))?;
        }
        Ok(())
    }
}

/// The operators' overrides that are in force for a realserver of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InForce<'a> {
    /// The operators' latest drain, disable or enable command for the realserver.
    pub state: Option<&'a Override>,
    pub weight: Option<&'a Override>,
}

impl<'a> InForce<'a> {
    #[must_use]
    pub fn state(self) -> Option<healthcheck::Override> {
        match self.state?.action {
            Action::Drain => Some(healthcheck::Override::Drain),
            Action::Disable => Some(healthcheck::Override::Disable),
            Action::Enable | Action::Weight(_) => None,
        }
    }

    #[must_use]
    pub fn weight(self) -> Option<u32> {
        match self.weight?.action {
            Action::Weight(weight) => Some(weight),
            _ => None,
        }
    }

    /// The overrides that make this director differ from its configuration or from its cluster.
    pub fn notable(self) -> impl Iterator<Item = &'a Override> {
        self.state
            .into_iter()
            .filter(|command| command.action != Action::Enable || command.is_local)
            .chain(self.weight)
    }
}

/// Operators' overrides (drain, disable, enable, weight), by realserver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides(BTreeMap<String, BTreeSet<Override>>);

impl FromIterator<Override> for Overrides {
    fn from_iter<I: IntoIterator<Item = Override>>(all: I) -> Self {
        let mut overrides = Self::default();
        for command in all {
            overrides.insert(command);
        }
        overrides
    }
}

impl Overrides {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Override> {
        self.0.values().flatten()
    }

    /// The union of these overrides and `others`, without expired overrides.
    #[must_use]
    pub fn with(&self, others: &Self, now: Timestamp) -> Self {
        self.iter().chain(others.iter()).filter(|command| !command.has_ended(now)).cloned().collect()
    }

    #[must_use]
    pub fn get(&self, service: &VirtualService, realserver: &Realserver) -> InForce<'_> {
        let mut in_force = InForce::default();
        for command in self.history(service, realserver) {
            match command.action {
                Action::Drain | Action::Disable => in_force.state = Some(command),
                Action::Enable => in_force = InForce { state: Some(command), weight: None },
                Action::Weight(_) => in_force.weight = Some(command),
            }
        }
        in_force
    }

    /// Whether any of these overrides applies to a realserver.
    #[must_use]
    pub fn applies_to(&self, service: &VirtualService, realserver: &Realserver) -> bool {
        !self.history(service, realserver).is_empty()
    }

    /// Whether any of these overrides applies to a realserver of a service.
    #[must_use]
    pub fn affects(&self, service: &VirtualService) -> bool {
        service.realservers.iter().any(|realserver| self.applies_to(service, realserver))
    }

    /// The overrides that call their realserver by this name or address.
    fn named(&self, name: &str) -> impl Iterator<Item = &Override> + use<'_> {
        self.0.get(name).into_iter().flatten()
    }

    /// All overrides that apply to a realserver, oldest first.
    fn history(&self, service: &VirtualService, realserver: &Realserver) -> BTreeSet<&Override> {
        if self.is_empty() {
            return BTreeSet::new();
        }
        let address = realserver.endpoint.address().to_string();
        let candidates = self.named(realserver.name.as_str()).chain(self.named(&address));
        candidates.filter(|command| command.applies_to(service, realserver)).collect()
    }

    /// The timestamp for a new override: later than all existing overrides even if a clock is wrong, in whole milliseconds as the cluster
    /// stores it.
    #[must_use]
    pub fn next_time(&self, now: Timestamp) -> Timestamp {
        let latest =
            self.iter().filter_map(|command| command.at?.checked_add(SignedDuration::from_millis(1)).ok());
        let time = latest.fold(now, Timestamp::max);
        Timestamp::from_millisecond(time.as_millisecond()).unwrap_or(time)
    }

    /// Adds an override, and removes the earlier ones that it replaces completely.
    pub fn set(&mut self, new: Override) {
        let overrides = self.0.entry(new.realserver.clone()).or_default();
        overrides.retain(|old| old.at > new.at || !new.replaces(old));
        overrides.insert(new);
    }

    fn insert(&mut self, new: Override) {
        self.0.entry(new.realserver.clone()).or_default().insert(new);
    }

    fn remove(&mut self, old: &Override) {
        let Some(overrides) = self.0.get_mut(&old.realserver) else { return };
        let is_removed = overrides.remove(old);
        if is_removed && overrides.is_empty() {
            self.0.remove(&old.realserver);
        }
    }

    /// Whether the same command as `other`, or a later one that replaces it, applies to its realserver, which has this `address`.
    fn covers(&self, other: &Override, address: Option<IpAddr>) -> bool {
        self.covering(other, address).next().is_some()
    }

    fn covering(&self, other: &Override, address: Option<IpAddr>) -> impl Iterator<Item = &Override> {
        let by_address = address.and_then(|address| self.0.get(&address.to_string()));
        let by_address = by_address.into_iter().flatten().filter(|command| command.service.is_none());
        let by_name = self.named(&other.realserver);
        by_name.chain(by_address).filter(|command| command.at >= other.at && command.replaces(other))
    }

    /// Whether an `enable` has ended a carried override under a former name. A director that was stopped or cut off gets that command only
    /// after it has carried the override over.
    #[must_use]
    pub fn cancels(&self, carried: &Override) -> bool {
        let is_enabled = |name: &FormerName| {
            let service = Some(name.service.clone());
            let realserver = name.realserver.clone();
            let former = Override { realserver, service, ..carried.clone() };
            // A local override keeps its former names for good, and another realserver can get them later.
            self.covering(&former, Some(name.address)).any(|command| {
                command.action == Action::Enable && (!carried.is_local || command.at <= Some(name.until))
            })
        };
        carried.action != Action::Enable && carried.former_names.iter().any(is_enabled)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&Override) -> bool) {
        self.0.retain(|_, overrides| {
            overrides.retain(&mut keep);
            !overrides.is_empty()
        });
    }

    /// The overrides that have an effect now or may have one later: a realserver that is missing from a discovery lookup may return.
    #[must_use]
    pub fn needed(&self, config: &Config) -> BTreeSet<&Override> {
        if self.is_empty() {
            return BTreeSet::new();
        }
        let mut needed = BTreeSet::new();
        let mut applied = BTreeSet::new();
        for (service, realserver) in config.realservers() {
            let history = self.history(service, realserver);
            let last_enable = history.iter().rfind(|command| command.action == Action::Enable);
            if let Some(enable) = last_enable {
                needed.extend(history.iter().filter(|command| *command > enable));
                let cancels_any =
                    history.iter().any(|command| command < enable && command.action != Action::Enable);
                if cancels_any {
                    needed.insert(*enable);
                }
            } else {
                needed.extend(&history);
            }
            applied.extend(history);
        }

        let discovered_services: BTreeSet<&str> = config
            .services
            .iter()
            .filter(|service| service.is_discovered)
            .map(|service| service.name.as_str())
            .collect();
        for command in self.iter() {
            let may_apply_later = match &command.service {
                Some(service) => !applied.contains(command) && discovered_services.contains(service.as_str()),
                None => !discovered_services.is_empty() && command.address().is_some(),
            };
            if may_apply_later && self.would_have_effect(command) {
                needed.insert(command);
            }
        }
        needed
    }

    /// Whether `command` would have an effect if a lookup found its realserver.
    fn would_have_effect(&self, command: &Override) -> bool {
        let by_name = self.named(&command.realserver);
        let by_address = command.address().into_iter().flat_map(|address| self.named(&address.to_string()));
        let mut related = by_name.chain(by_address).filter(|other| {
            let has_same_target = other.service == command.service && other.realserver == command.realserver;
            has_same_target || other.service.is_none()
        });
        // An `enable` must cancel an earlier override. Any other override must not be cancelled by a later `enable`.
        match command.action {
            Action::Enable => related.any(|other| other < command && other.action != Action::Enable),
            _ => !related.any(|other| other > command && other.action == Action::Enable),
        }
    }

    /// Removes the local overrides that are not needed, given the cluster's overrides in `shared`.
    pub fn tidy(&mut self, shared: &Self, config: &Config, now: Timestamp) {
        self.retain(|command| {
            (command.is_local || !shared.covers(command, None)) && !shared.cancels(command)
        });
        // Two passes, since an `enable` is needed until the override that it cancels is gone.
        for _ in 0..2 {
            let all = self.with(shared, now);
            let needed = all.needed(config);
            // The other directors need a carried override even if a local `enable` cancels it here.
            let common: Self = all.iter().filter(|command| !command.is_local).cloned().collect();
            let needed_by_others = common.needed(config);
            self.retain(|command| needed.contains(command) || needed_by_others.contains(command));
        }
    }
}
