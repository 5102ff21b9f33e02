//! Which served services a configuration changes, and in which ways that change could stop them.
//!
//! A service that keeps a working realserver as it is cannot be stopped by the change. If such a service fails during the first checks,
//! the former file would fail too.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use healthcheck::{PathHealth, Status};
use ipvs::{Endpoint, Family, Forward, Protocol};

use crate::config::{Config, Name, Realserver, VirtualService};
use crate::realservers::health::{HealthTracker, Key};

/// What the first checks have to find out about a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceRisks {
    /// As in [`Successor`].
    pub(super) family: Option<Family>,
    /// No realserver that was up stays with the same monitors.
    pub(super) may_lose_realservers: bool,
    /// The routes of this director change, so that earlier results of unchanged checks prove nothing.
    pub(super) is_rerouted: bool,
    pub(super) paths: FormerPaths,
}

/// What the checks through the VIP have shown before the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FormerPaths {
    /// None has passed. A failure can then be due to this director's firewall, and need not affect clients.
    Unproven,
    /// None has passed, and all clients take new paths. Only their connections can show an outage.
    UnprovenAndReplaced,
    /// The change replaces or removes all paths that have worked.
    Replaced,
    /// A path that has worked stays. The best realserver with such a path has this `priority`.
    Kept(u16),
}

/// A service of the new configuration, and the served service that it continues.
pub(super) struct Successor<'a> {
    pub(super) old: &'a VirtualService,
    pub(super) new: &'a VirtualService,
    /// A service with IPv4 and IPv6 is judged once for each family that was served. `None` for other services.
    pub(super) family: Option<Family>,
}

/// A service continues the active service with its name, or with one of its addresses.
pub(super) fn successors<'a>(
    config: &'a Config,
    active: &'a Config,
    health: &HealthTracker,
) -> Vec<Successor<'a>> {
    let is_served =
        |service, family| candidates(service, family, health).any(|(_, status)| status == Status::Up);
    let mut by_name = BTreeMap::new();
    let mut by_id = BTreeMap::new();
    for service in &active.services {
        if is_served(service, None) {
            by_name.insert(&service.name, service);
            by_id.extend(service.ids.iter().map(|id| (id, service)));
        }
    }
    let mut successors = Vec::new();
    for new in &config.services {
        let old = by_name.get(&new.name).or_else(|| new.ids.iter().find_map(|id| by_id.get(id)));
        let Some(&old) = old else { continue };
        let former_families = families(old);
        let families = families(new);
        if families.len() < 2 {
            let was_down =
                families.intersection(&former_families).any(|family| !is_served(old, Some(*family)));
            if !was_down {
                successors.push(Successor { old, new, family: None });
            }
            continue;
        }
        let served = families.into_iter().map(Some).filter(|family| is_served(old, *family));
        successors.extend(served.map(|family| Successor { old, new, family }));
    }
    successors
}

/// The served services that differ in `config`, or whose packets may take another way.
pub(super) fn changed_services(
    config: &Config,
    active: &Config,
    health: &HealthTracker,
) -> BTreeMap<Name, Vec<ServiceRisks>> {
    let routing = |config: &Config| {
        let routes: BTreeSet<_> = config.vips.iter().flat_map(|vip| &vip.routes).cloned().collect();
        let rules: BTreeSet<_> = config.vips.iter().flat_map(|vip| &vip.rules).cloned().collect();
        (routes, rules)
    };
    let has_other_routes = routing(config) != routing(active);
    let addresses: BTreeSet<_> = config.vip_addresses().collect();
    let may_lose_gateway = active.vip_addresses().any(|address| !addresses.contains(&address));

    let mut changed: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for successor in successors(config, active, health) {
        let Successor { old, new, family } = successor;
        let is_rerouted =
            has_other_routes || (may_lose_gateway && needs_gateway(new) && new.checks_via_vip());
        if old == new && !is_rerouted {
            continue;
        }
        let paths = match successor.former_paths(health) {
            FormerPaths::Kept(_) if is_rerouted => FormerPaths::Replaced,
            paths => paths,
        };
        let may_lose_realservers = is_rerouted || !successor.keeps_realserver(health);
        let risks = ServiceRisks { family, may_lose_realservers, is_rerouted, paths };
        changed.entry(new.name.clone()).or_default().push(risks);
    }
    changed
}

impl Successor<'_> {
    /// Whether a realserver that is up stays with the same checks.
    fn keeps_realserver(&self, health: &HealthTracker) -> bool {
        let Self { old, new, family } = *self;
        let checks_via_vip = new.checks_via_vip();
        let has_same_entry = old.first_ids == new.first_ids
            && old.source_nat == new.source_nat
            && old.source_addresses == new.source_addresses;
        if checks_via_vip && !has_same_entry {
            return false;
        }

        // A monitor can contain the addresses of all its realservers, and is therefore compared only once.
        let has_same_monitors = old.monitors == new.monitors;
        let up = candidates(old, family, health).filter(|(_, status)| *status == Status::Up);
        let up: HashMap<_, _> = up.map(|(realserver, _)| (realserver.endpoint, realserver)).collect();
        weighted(new, family).any(|realserver| {
            up.get(&realserver.endpoint).is_some_and(|former| {
                former.monitors == realserver.monitors
                    && (has_same_monitors || realserver.monitors.is_some())
                    && (!checks_via_vip || former.destination.forward == realserver.destination.forward)
            })
        })
    }

    pub(super) fn former_paths(&self, health: &HealthTracker) -> FormerPaths {
        let Self { old, new, family } = *self;
        let mut working = HashSet::new();
        for (realserver, _) in candidates(old, family, health) {
            let key = Key::Realserver(old.name.clone(), realserver.name.clone());
            if health.get(&key).is_some_and(|record| record.path == Some(PathHealth::Works)) {
                working.insert(path_to(realserver));
            }
        }
        if working.is_empty() {
            return if self.needs_preparation(health) {
                FormerPaths::UnprovenAndReplaced
            } else {
                FormerPaths::Unproven
            };
        }

        let keeps_entry = addresses(old, family).any(|address| new.has_address(address))
            && new.ports.ranges.iter().any(|ports| ports.contains(&old.ports.first()))
            && old.ports.protocols.iter().any(|protocol| new.ports.protocols.contains(protocol))
            && old.source_nat == new.source_nat;
        let kept = weighted(new, family).filter(|realserver| working.contains(&path_to(realserver)));
        match kept.map(|realserver| realserver.priority).min() {
            Some(priority) if keeps_entry => FormerPaths::Kept(priority),
            _ => FormerPaths::Replaced,
        }
    }

    /// Whether all clients take new paths that need something of the realservers, and that no monitor tests. Source NAT needs nothing.
    pub(super) fn needs_preparation(&self, health: &HealthTracker) -> bool {
        let Self { old, new, family } = *self;
        if new.ids.is_empty() || new.source_nat || new.checks_via_vip() {
            return false;
        }
        let up = candidates(old, family, health).filter(|(_, status)| *status == Status::Up);
        let up: HashSet<_> = up.map(|(realserver, _)| path_to(realserver)).collect();
        let kept = weighted(new, family).filter(|realserver| up.contains(&path_to(realserver)));
        let Some(kept_priority) = kept.map(|realserver| realserver.priority).min() else { return true };

        let former: HashSet<_> = weighted(old, family).map(path_to).collect();
        let mut added = weighted(new, family).filter(|realserver| !former.contains(&path_to(realserver)));
        old.source_nat || added.any(|realserver| realserver.priority < kept_priority)
    }
}

pub(super) fn families(service: &VirtualService) -> BTreeSet<Family> {
    service.first_ids.iter().map(|id| id.family()).collect()
}

pub(super) const fn family_name(family: Family) -> &'static str {
    match family {
        Family::V4 => "IPv4",
        Family::V6 => "IPv6",
    }
}

/// How messages name a service, or one of its two families.
pub(super) fn label(service: &Name, family: Option<Family>) -> String {
    match family {
        Some(family) => format!("{service} ({})", family_name(family)),
        None => service.to_string(),
    }
}

/// Only NAT changes the port of a packet.
fn path_to(realserver: &Realserver) -> (Endpoint, Forward) {
    match realserver.destination.forward {
        Forward::Masquerade => (realserver.endpoint, Forward::Masquerade),
        forward => (realserver.endpoint.any_port(), forward),
    }
}

/// Empty for a service with `fwmark`.
pub(super) fn addresses(service: &VirtualService, family: Option<Family>) -> impl Iterator<Item = IpAddr> {
    let ids = service.first_ids.iter().filter(move |id| family.is_none_or(|family| id.family() == family));
    ids.filter_map(|id| Some(id.endpoint()?.address()))
}

/// Whether only the checks of `lvsd doctor` can test the paths of a service. They use TCP, or the monitor of a UDP service.
pub(super) fn needs_examination(service: &VirtualService) -> bool {
    let mut at_own_port = service.monitors.iter().filter(|monitor| monitor.port.is_none());
    let is_testable = service.ports.protocols.contains(&Protocol::Tcp)
        || at_own_port.any(|monitor| monitor.check.uses_udp() && monitor.check.can_test_path());
    is_testable && needs_gateway(service) && !service.checks_via_vip()
}

/// Whether realservers must have the director as their gateway.
fn needs_gateway(service: &VirtualService) -> bool {
    !service.source_nat
        && weighted(service, None).any(|realserver| realserver.destination.forward == Forward::Masquerade)
}

fn realservers(service: &VirtualService, family: Option<Family>) -> impl Iterator<Item = &Realserver> {
    let id = service.first_ids.iter().find(|id| Some(id.family()) == family);
    let serves =
        move |realserver: &&Realserver| family.is_none() || id.is_some_and(|id| realserver.serves(*id));
    service.realservers.iter().filter(serves)
}

fn weighted(service: &VirtualService, family: Option<Family>) -> impl Iterator<Item = &Realserver> {
    realservers(service, family).filter(|realserver| realserver.destination.weight.get() > 0)
}

/// The realservers that get clients if their checks pass.
pub(super) fn candidates<'a>(
    service: &'a VirtualService,
    family: Option<Family>,
    health: &HealthTracker,
) -> impl Iterator<Item = (&'a Realserver, Status)> {
    realservers(service, family).filter_map(|realserver| {
        let (status, weight) = match health.realserver(&service.name, &realserver.name) {
            Some(member) => (member.status, member.full_weight),
            None => (Status::Up, realserver.destination.weight.get()),
        };
        if weight == 0 || matches!(status, Status::Draining | Status::Disabled) {
            return None;
        }
        Some((realserver, status))
    })
}

pub(super) const fn fails(status: Status) -> bool {
    matches!(status, Status::Down | Status::Held)
}
