//! Which served services a configuration changes, and in which ways that change could stop them.
//!
//! A service that keeps a working realserver as it is cannot be stopped by the change. If such a service fails during the first checks,
//! the former file would fail too.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use healthcheck::{PathHealth, Status};
use ipvs::{Forward, Protocol};

use crate::config::{Config, Name, Realserver, VirtualService};
use crate::realservers::health::{HealthTracker, Key};

/// What the first checks have to find out about a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceRisks {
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
    /// The change replaces or removes all paths that have worked.
    Replaced,
    /// A path that has worked stays. The best realserver with such a path has this `priority`.
    Kept(u16),
}

/// A service of the new configuration, and the served service that it continues.
pub(super) struct Successor<'a> {
    pub(super) old: &'a VirtualService,
    pub(super) new: &'a VirtualService,
}

/// A service continues the active service with its name, or with one of its addresses.
pub(super) fn successors<'a>(
    config: &'a Config,
    active: &'a Config,
    health: &HealthTracker,
) -> Vec<Successor<'a>> {
    let mut by_name = BTreeMap::new();
    let mut by_id = BTreeMap::new();
    for service in &active.services {
        if candidates(service, health).any(|(_, status)| status == Status::Up) {
            by_name.insert(&service.name, service);
            by_id.extend(service.ids.iter().map(|id| (id, service)));
        }
    }
    let successors = config.services.iter().filter_map(|new| {
        let old = by_name.get(&new.name).or_else(|| new.ids.iter().find_map(|id| by_id.get(id)))?;
        Some(Successor { old, new })
    });
    successors.collect()
}

/// The served services that differ in `config`, or whose packets may take another way.
pub(super) fn changed_services(
    config: &Config,
    active: &Config,
    health: &HealthTracker,
) -> BTreeMap<Name, ServiceRisks> {
    let routing = |config: &Config| {
        let routes: BTreeSet<_> = config.vips.iter().flat_map(|vip| &vip.routes).cloned().collect();
        let rules: BTreeSet<_> = config.vips.iter().flat_map(|vip| &vip.rules).cloned().collect();
        (routes, rules)
    };
    let has_other_routes = routing(config) != routing(active);
    let addresses: BTreeSet<_> = config.vip_addresses().collect();
    let may_lose_gateway = active.vip_addresses().any(|address| !addresses.contains(&address));

    let mut changed = BTreeMap::new();
    for successor in successors(config, active, health) {
        let Successor { old, new } = successor;
        let is_rerouted =
            has_other_routes || (may_lose_gateway && needs_gateway(new) && new.checks_via_vip());
        if is_rerouted {
            let paths = match successor.former_paths(health) {
                FormerPaths::Unproven => FormerPaths::Unproven,
                FormerPaths::Replaced | FormerPaths::Kept(_) => FormerPaths::Replaced,
            };
            changed.insert(new.name.clone(), ServiceRisks { may_lose_realservers: true, is_rerouted, paths });
        } else if old != new {
            let may_lose_realservers = !successor.keeps_realserver(health);
            let paths = successor.former_paths(health);
            changed.insert(new.name.clone(), ServiceRisks { may_lose_realservers, is_rerouted, paths });
        }
    }
    changed
}

impl Successor<'_> {
    /// Whether a realserver that is up stays with the same checks.
    fn keeps_realserver(&self, health: &HealthTracker) -> bool {
        let Self { old, new } = self;
        let checks_via_vip = new.checks_via_vip();
        let has_same_entry = old.first_ids == new.first_ids
            && old.source_nat == new.source_nat
            && old.source_addresses == new.source_addresses;
        if checks_via_vip && !has_same_entry {
            return false;
        }

        // A monitor can contain the addresses of all its realservers, and is therefore compared only once.
        let has_same_monitors = old.monitors == new.monitors;
        let up = candidates(old, health).filter(|(_, status)| *status == Status::Up);
        let up: HashMap<_, _> = up.map(|(realserver, _)| (realserver.endpoint, realserver)).collect();
        weighted(new).any(|realserver| {
            up.get(&realserver.endpoint).is_some_and(|former| {
                former.monitors == realserver.monitors
                    && (has_same_monitors || realserver.monitors.is_some())
                    && (!checks_via_vip || former.destination.forward == realserver.destination.forward)
            })
        })
    }

    pub(super) fn former_paths(&self, health: &HealthTracker) -> FormerPaths {
        let Self { old, new } = self;
        let mut working = HashSet::new();
        for (realserver, _) in candidates(old, health) {
            let key = Key::Realserver(old.name.clone(), realserver.name.clone());
            if health.get(&key).is_some_and(|record| record.path == Some(PathHealth::Works)) {
                working.insert(path_to(realserver));
            }
        }
        if working.is_empty() {
            return FormerPaths::Unproven;
        }

        let keeps_entry = addresses(old).any(|address| new.has_address(address))
            && new.ports.ranges.iter().any(|ports| ports.contains(&old.ports.first()))
            && old.ports.protocols.iter().any(|protocol| new.ports.protocols.contains(protocol))
            && old.source_nat == new.source_nat;
        let kept = weighted(new).filter(|realserver| working.contains(&path_to(realserver)));
        match kept.map(|realserver| realserver.priority).min() {
            Some(priority) if keeps_entry => FormerPaths::Kept(priority),
            _ => FormerPaths::Replaced,
        }
    }
}

pub(super) fn path_to(realserver: &Realserver) -> (IpAddr, Forward) {
    (realserver.endpoint.address(), realserver.destination.forward)
}

/// Empty for a service with `fwmark`.
pub(super) fn addresses(service: &VirtualService) -> impl Iterator<Item = IpAddr> {
    service.first_ids.iter().filter_map(|id| Some(id.endpoint()?.address()))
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
        && weighted(service).any(|realserver| realserver.destination.forward == Forward::Masquerade)
}

fn weighted(service: &VirtualService) -> impl Iterator<Item = &Realserver> {
    service.realservers.iter().filter(|realserver| realserver.destination.weight.get() > 0)
}

/// The realservers that get clients if their checks pass.
pub(super) fn candidates<'a>(
    service: &'a VirtualService,
    health: &HealthTracker,
) -> impl Iterator<Item = (&'a Realserver, Status)> {
    service.realservers.iter().filter_map(|realserver| {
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
