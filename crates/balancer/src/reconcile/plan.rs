//! Computes the `KernelChange`s that lead from the observed kernel state to the `Desired` state. This module never changes the kernel.
//!
//! It also maintains the `State`, which lists what lvsd owns: `retarget` and `claim` take ownership before a change, `drain` starts drains,
//! and `disown` gives up objects that are gone. The state is saved before the kernel is changed, so that a crash in between leaves no
//! object without an owner.
//!
//! A `Plan` holds the changes for a new configuration, and `undo` computes their rollback. `lookup_table` adds the operations that the
//! scheduler `mh` needs, and `sysctls` sets and restores sysctls.

mod lookup_table;
mod sysctls;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use config::{Config, Interface, Name};
use failover::BootTime;
use ipvs::{Destination, Endpoint, Forward, Op, ServiceEntry, ServiceId, Table, Weight, diff};
use kernel::nat::RuleSet;
use kernel::{
    ADVERTISED_INTERFACE, InterfaceAddress, KernelChange, KernelState, Routes, Sysctl, is_path_check,
};

use super::desired::{Desired, ServiceInfo, members};
use super::paths::Paths;
use super::state::{OwnedService, State};
use super::{Observed, summary};

use lookup_table::LookupTables;

pub(super) use lookup_table::hash_weights;

/// What a configuration changes in the kernel.
pub struct Plan {
    pub(super) paths: Paths,
    pub(super) desired: Desired,
    /// The kernel objects that lvsd owns while the new configuration is applied.
    pub(super) state: State,
    /// The kernel's state before the new configuration is applied.
    pub(super) before: Arc<KernelState>,
    pub changes: Vec<KernelChange>,
    pub rules: RuleSet,
    /// Descriptions of the changes that wait for the first health checks of new realservers.
    pub later: Vec<String>,
    /// Whether the connections of removed realservers are ended instead of drained.
    pub(super) cut: bool,
}

impl Plan {
    /// Plans the changes from the observed to the desired kernel state. `state` is what lvsd owns now.
    #[must_use]
    pub fn new(
        desired: Desired,
        observed: Observed,
        mut state: State,
        mut rules: RuleSet,
        cut: bool,
    ) -> Self {
        let Observed { paths, kernel: before } = observed;
        let now = BootTime::now();
        retarget(&mut state, &desired, &before, now, cut);
        claim(&mut state, &desired, &before);
        adapt_rules(&mut rules, &desired, &state, &before);
        let changes = changes(&desired, &state, &before, now);
        let later = retiring(&desired, &state, &before)
            .map(|(id, endpoint)| format!("drain destination {endpoint} of {id} when others serve"))
            .collect();
        Self { paths, desired, state, before, changes, rules, later, cut }
    }

    /// The effects on the host and on other services of the sysctls that this plan sets.
    #[must_use]
    pub fn side_effects(&self) -> Vec<String> {
        let mut effects = Vec::new();
        for (sysctl, value) in &self.desired.sysctls {
            if self.before.sysctls.get(sysctl) != Some(value) {
                effects.extend(sysctl.side_effect(value));
            }
        }

        let tracking_ends_now =
            self.changes.contains(&KernelChange::Sysctl(Sysctl::IpvsConntrack, false.into()));
        let tracking_ends_later =
            self.desired.tracks_for_drains && self.state.sysctls.contains_key(&Sysctl::IpvsConntrack);
        if tracking_ends_now || tracking_ends_later {
            effects.extend(Sysctl::IpvsConntrack.side_effect(&false.into()));
        }
        effects.extend(self.scheduler_gaps());
        effects
    }

    /// `ip_vs_edit_service` leaves a service without a scheduler for an RCU grace period.
    fn scheduler_gaps(&self) -> impl Iterator<Item = String> {
        let changed = self.desired.table.iter().filter(|(id, new)| {
            self.before.table.get(id).is_some_and(|old| old.service.scheduler != new.service.scheduler)
        });
        changed.map(|(id, _)| format!("while the kernel changes the scheduler of {id}, it refuses new connections for some milliseconds"))
    }

    /// Summarises the planned changes to the kernel, with a count for each kind.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut parts = Vec::new();
        if !self.changes.is_empty() {
            parts.push(summary(&self.changes));
        }
        match self.route_changes().len() {
            0 => {}
            1 => parts.push("1 change of routing".to_owned()),
            count => parts.push(format!("{count} changes of routing")),
        }
        match self.later.len() {
            0 => {}
            1 => parts.push("1 change after the first checks".to_owned()),
            count => parts.push(format!("{count} changes after the first checks")),
        }
        if parts.is_empty() { summary(&self.changes) } else { parts.join(", ") }
    }

    /// Whether the plan changes nothing in the kernel, except perhaps NAT rules.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.later.is_empty() && self.route_changes().is_empty()
    }
}

/// Adapts the rules to the addresses and the draining realservers in the kernel. Returns whether the rules change.
pub(super) fn adapt_rules(
    rules: &mut RuleSet,
    desired: &Desired,
    state: &State,
    observed: &KernelState,
) -> bool {
    let is_changed = rules.observe(state.services.keys().copied(), observed);
    let is_local_node_changed = rules.set_local_node(local_node(desired, state, observed).as_ref());
    is_changed || is_local_node_changed
}

/// The services of the local node, including services that it is still leaving. `None` unless this director is a realserver.
fn local_node(desired: &Desired, state: &State, observed: &KernelState) -> Option<BTreeSet<ServiceId>> {
    if desired.own_services.is_empty()
        && !state.addresses.iter().any(|address| desired.is_for_local_node(address))
    {
        return None;
    }

    let mut services = desired.own_services.clone();
    for (id, owned) in &state.services {
        let members = desired.services.get(id).map(|info| &info.members);
        if members == Some(&owned.realservers) {
            continue;
        }
        let is_deleted = |realserver: &&Endpoint| members.is_none_or(|members| !members.contains(realserver));
        let mut deleted = owned.realservers.iter().filter(is_deleted);
        if deleted.any(|realserver| is_local_node(desired, observed, *id, *realserver)) {
            services.insert(*id);
        }
    }
    Some(services)
}

/// Whether other directors may forward packets to this machine for a destination of its IPVS table.
fn is_local_node(desired: &Desired, observed: &KernelState, id: ServiceId, realserver: Endpoint) -> bool {
    let destination = observed.table.get(&id).and_then(|service| service.destinations.get(&realserver));
    let has_vip =
        |vip: &InterfaceAddress| id.endpoint().is_none_or(|endpoint| endpoint.address() == vip.net.addr());
    destination.is_some_and(|destination| destination.forward == Forward::Route)
        && desired.cluster_addresses.iter().any(has_vip)
        && !(is_path_check(id) || realserver.address().is_loopback())
        && observed.is_local(realserver.address())
}

/// The services in which realservers that have left the configuration still serve.
#[must_use]
pub fn services_with_retiring(config: &Config, state: &State, observed: &KernelState) -> BTreeSet<ServiceId> {
    let mut ids = BTreeSet::new();
    for service in &config.services {
        for &id in &service.ids {
            let Some(owned) = state.services.get(&id) else { continue };
            let Some(entry) = observed.table.get(&id) else { continue };
            let members = members(service, id);
            let has_retiring = entry.destinations.iter().any(|(endpoint, destination)| {
                destination.weight != Weight::QUIESCED && owned.has(*endpoint) && !members.contains(endpoint)
            });
            if has_retiring {
                ids.insert(id);
            }
        }
    }
    ids
}

/// The retiring realservers: they have left the configuration, but serve until enough configured realservers do.
pub(super) fn retiring<'a>(
    desired: &'a Desired,
    state: &'a State,
    observed: &'a KernelState,
) -> impl Iterator<Item = (ServiceId, Endpoint)> + use<'a> {
    let of_service = move |id: &ServiceId| {
        let id = *id;
        retiring_of(desired, state, observed, id).map(move |endpoint| (id, endpoint))
    };
    desired.understaffed.iter().flat_map(of_service)
}

/// The realservers of one service that have left the configuration, but still serve.
pub(super) fn retiring_of<'a>(
    desired: &'a Desired,
    state: &'a State,
    observed: &'a KernelState,
    id: ServiceId,
) -> impl Iterator<Item = Endpoint> + use<'a> {
    let entry = if desired.understaffed.contains(&id) { observed.table.get(&id) } else { None };
    let endpoints = entry.into_iter().flat_map(|entry| entry.destinations.keys().copied());
    endpoints.filter(move |endpoint| is_retiring(desired, state, id, *endpoint))
}

/// Whether a realserver left the configuration, and does not drain yet.
fn is_retiring(desired: &Desired, state: &State, id: ServiceId, realserver: Endpoint) -> bool {
    let is_member = || desired.services.get(&id).is_some_and(|info| info.members.contains(&realserver));
    state.services.get(&id).is_some_and(|owned| owned.has(realserver)) && !is_member()
}

/// Takes ownership of the services in `desired`, and drains owned realservers that are not in it.
pub(super) fn retarget(
    state: &mut State,
    desired: &Desired,
    observed: &KernelState,
    now: BootTime,
    cut: bool,
) {
    for (id, info) in &desired.services {
        claim_service(state, *id, info);
    }
    // Leftover IPVS services of checks through VIPs belong to lvsd, even without a state file.
    for id in observed.table.keys() {
        if is_path_check(*id) && !desired.services.contains_key(id) {
            claim_service(state, *id, &ServiceInfo::of_path_check(iter::empty()));
        }
    }
    drain(state, desired, observed, now, cut);
}

fn claim_service(state: &mut State, id: ServiceId, info: &ServiceInfo) {
    let owned = state.services.entry(id).or_insert_with(|| OwnedService {
        name: info.name.to_string(),
        drain_timeout: info.drain_timeout,
        realservers: Arc::default(),
        draining: BTreeMap::new(),
    });
    owned.name = info.name.to_string();
    owned.drain_timeout = info.drain_timeout;
}

/// Starts to drain owned realservers that are not in `desired` and not needed any more. With `cut`, all drains end at once.
pub(super) fn drain(state: &mut State, desired: &Desired, observed: &KernelState, now: BootTime, cut: bool) {
    for (id, owned) in &mut state.services {
        let members = desired.services.get(id).map(|info| &info.members);
        if owned.draining.is_empty() && members == Some(&owned.realservers) {
            continue;
        }

        let timeout = if cut { Duration::ZERO } else { owned.drain_timeout };
        let needs_retiring = !cut && desired.understaffed.contains(id);
        let is_serving = |realserver: &Endpoint| {
            let destination = observed.table.get(id).and_then(|entry| entry.destinations.get(realserver));
            destination.is_some_and(|destination| destination.weight != Weight::QUIESCED)
        };
        for realserver in owned.realservers.iter() {
            if members.is_some_and(|members| members.contains(realserver)) {
                continue;
            }
            if let Some(end) = owned.draining.get_mut(realserver) {
                // A running drain can become shorter, but never longer.
                *end = (*end).min(now + timeout);
            } else if !needs_retiring || !is_serving(realserver) {
                owned.draining.insert(*realserver, now + timeout);
            }
        }

        if let Some(members) = members {
            owned.draining.retain(|realserver, _| !members.contains(realserver));
            if owned.realservers.is_subset(members) {
                owned.realservers = Arc::clone(members);
            } else {
                Arc::make_mut(&mut owned.realservers).extend(members.iter());
            }
        }
    }
}

/// The changes that bring the kernel to the desired state. What lvsd does not own stays as it is.
#[must_use]
pub(super) fn changes(
    desired: &Desired,
    state: &State,
    observed: &KernelState,
    now: BootTime,
) -> Vec<KernelChange> {
    let target = target_table(desired, state, observed, now);
    let table = ipvs_changes(LookupTables { desired, state, observed }, &observed.table, &target);

    // Tracking ends before the rules that contain it are removed. While a service with source NAT drains, `desired` has the sysctl.
    let is_tracking =
        |change: &KernelChange| matches!(change, KernelChange::Sysctl(Sysctl::IpvsConntrack, _));
    let (restored_tracking, restored_sysctls): (Vec<_>, Vec<_>) =
        sysctls::restoration(state, desired, observed).into_iter().partition(is_tracking);
    // Draining connections still need the sysctls and the local node's addresses. `target` is a copy only if it has gained
    // draining or retiring realservers.
    let is_draining = matches!(target, Cow::Owned(_));

    // Remove primary addresses last, since the kernel promotes a secondary address in their place.
    let is_primary = |address: &InterfaceAddress| !observed.secondary.contains(address);
    let mut removed: Vec<_> = removed_addresses(desired, state, observed).into_iter().collect();
    if is_draining {
        removed.retain(|address| !desired.is_for_local_node(address));
    }
    removed.sort_by_key(is_primary);
    let mut misplaced: Vec<_> = misplaced_addresses(desired, state, observed).into_iter().collect();
    misplaced.sort_by_key(is_primary);
    let added = added_addresses(desired, state, observed);

    let present_routes = observed.routes();
    let desired_routes = desired.all_routes();
    let added_routes = desired_routes.without(&present_routes);
    let removed_routes = present_routes.without(&desired_routes);

    // Addresses are removed before the IPVS table changes, and added afterwards, so that no packet arrives that IPVS cannot forward.
    let mut changes = sysctls::changes(&desired.sysctls, &observed.sysctls);
    changes.extend(restored_tracking);
    changes.extend(removed.into_iter().map(KernelChange::RemoveAddress));
    changes.extend(removed_routes.advertised.into_iter().map(KernelChange::Withdraw));
    changes.extend(table);
    changes.extend(added_routes.accepted.into_iter().map(KernelChange::AddLocalRoute));
    for address in misplaced {
        changes.push(KernelChange::ReplaceAddress { old: address.clone(), new: address });
    }
    changes.extend(added.into_iter().map(KernelChange::AddAddress));
    changes.extend(added_routes.advertised.into_iter().map(KernelChange::Advertise));
    changes.extend(removed_routes.accepted.into_iter().map(KernelChange::RemoveLocalRoute));
    if desired.routes == Routes::default()
        && let Some(interface) = advertised_interface(observed)
    {
        changes.push(KernelChange::RemoveInterface(interface));
    }
    if !is_draining {
        changes.extend(restored_sysctls);
    }
    with_replacements(changes)
}

/// Merges the removal of an address into its later addition with another prefix length or interface, so that the address is never missing.
fn with_replacements(mut changes: Vec<KernelChange>) -> Vec<KernelChange> {
    let mut removed = BTreeMap::new();
    let mut replaced = BTreeSet::new();
    for change in &mut changes {
        match change {
            KernelChange::RemoveAddress(old) => {
                removed.insert(old.net.addr(), old.clone());
            }
            KernelChange::AddAddress(new) => {
                let Some(old) = removed.remove(&new.net.addr()) else { continue };
                replaced.insert(old.clone());
                *change = KernelChange::ReplaceAddress { old, new: new.clone() };
            }
            _ => {}
        }
    }
    changes.retain(|change| !matches!(change, KernelChange::RemoveAddress(old) if replaced.contains(old)));
    changes
}

/// Whether a service has neither retiring nor draining realservers, so that its health affects nothing but its own IPVS entries.
pub(super) fn is_self_contained(desired: &Desired, state: &State, id: ServiceId) -> bool {
    let Some(info) = desired.services.get(&id) else { return false };
    let Some(owned) = state.services.get(&id) else { return false };
    owned.draining.is_empty() && info.members == owned.realservers
}

/// The part of [`changes`] that concerns the given [self-contained](is_self_contained) services.
pub(super) fn service_changes(
    desired: &Desired,
    state: &State,
    observed: &KernelState,
    services: &[ServiceId],
) -> Vec<KernelChange> {
    let select = |table: &Table| {
        let mut selected = Table::new();
        selected.extend(services.iter().filter_map(|id| Some((*id, table.get(id)?.clone()))));
        selected
    };
    ipvs_changes(LookupTables { desired, state, observed }, &select(&observed.table), &select(&desired.table))
}

/// The changes from the services in `present` to `target`, with the operations that the scheduler `mh` needs.
fn ipvs_changes(lookup_tables: LookupTables<'_>, present: &Table, target: &Table) -> Vec<KernelChange> {
    let is_owned = |id: &ServiceId| lookup_tables.state.services.contains_key(id);
    let mut changes = table_changes(&lookup_tables.assumed_table(present, target), target, is_owned);
    for change in &mut changes {
        if let KernelChange::Table(ops) = change {
            *ops = mem::take(ops).into_iter().flat_map(|op| lookup_tables.complete(op)).collect();
        }
    }
    changes
}

fn advertised_interface(observed: &KernelState) -> Option<Interface> {
    observed.links.keys().find(|interface| interface.as_str() == ADVERTISED_INTERFACE).cloned()
}

/// The owned addresses that are no longer desired, with the prefix length that they have in the kernel.
fn removed_addresses(desired: &Desired, state: &State, observed: &KernelState) -> BTreeSet<InterfaceAddress> {
    let unwanted = observed.addresses.difference(&desired.addresses);
    unwanted.filter(|address| address.is_in(&state.addresses)).cloned().collect()
}

/// The VIP addresses that must be replaced to become secondaries of this machine's own address. VIPs that lvsd does not own
/// count as the machine's addresses, and stay.
fn misplaced_addresses(
    desired: &Desired,
    state: &State,
    observed: &KernelState,
) -> BTreeSet<InterfaceAddress> {
    observed.misplaced(&(&desired.addresses & &state.addresses))
}

/// The desired addresses that are missing and whose interface exists, including owned addresses that get another prefix length.
fn added_addresses(desired: &Desired, state: &State, observed: &KernelState) -> BTreeSet<InterfaceAddress> {
    let staying = &observed.addresses - &removed_addresses(desired, state, observed);
    let missing = desired.addresses.iter().filter(|address| !address.is_in(&staying));
    missing.filter(|address| observed.links.contains_key(&address.interface)).cloned().collect()
}

/// Whether an IPVS operation is the expected deletion at the end of a drain.
#[must_use]
pub(super) fn ends_drain(op: &Op, desired: &Desired, state: &State) -> bool {
    match op {
        Op::DeleteService(id) => !desired.table.contains_key(id),
        Op::DeleteDestination { service, endpoint } => {
            state.services.get(service).is_some_and(|owned| owned.draining.contains_key(endpoint))
        }
        _ => false,
    }
}

/// The changes that roll the kernel back to `before`. Objects of other programs stay as they are.
#[must_use]
pub(super) fn undo(
    desired: &Desired,
    state: &State,
    before: &KernelState,
    after: &KernelState,
) -> Vec<KernelChange> {
    let is_owned = |id: &ServiceId| desired.table.contains_key(id) || state.services.contains_key(id);
    let mut former = before.table.clone();
    former.retain(|id, _| is_owned(id));
    let is_touched =
        |address: &&InterfaceAddress| desired.addresses.contains(address) || address.is_in(&state.addresses);

    let former_routes = before.routes();
    let routes = after.routes();
    let added_routes = routes.without(&former_routes);
    let removed_routes = former_routes.without(&routes);

    let added = after.addresses.difference(&before.addresses).filter(is_touched);
    let removed = before.addresses.difference(&after.addresses).filter(is_touched);
    let changes = added
        .cloned()
        .map(KernelChange::RemoveAddress)
        .chain(added_routes.advertised.into_iter().map(KernelChange::Withdraw))
        .chain(added_routes.accepted.into_iter().map(KernelChange::RemoveLocalRoute))
        .chain(table_changes(&after.table, &former, is_owned))
        .chain(removed.cloned().map(KernelChange::AddAddress))
        .chain(removed_routes.accepted.into_iter().map(KernelChange::AddLocalRoute))
        .chain(removed_routes.advertised.into_iter().map(KernelChange::Advertise))
        .chain(sysctls::changes(&before.sysctls, &after.sysctls));
    with_replacements(changes.collect())
}

/// The changes from the IPVS table `present` to `target`. Deletions are a separate, last change, so that a rejected addition costs nothing.
/// Services that are not in `target` are only deleted if lvsd owns them.
fn table_changes(
    present: &Table,
    target: &Table,
    is_owned: impl Fn(&ServiceId) -> bool,
) -> Vec<KernelChange> {
    let is_deletion = |op: &Op| matches!(op, Op::DeleteService(_) | Op::DeleteDestination { .. });
    let mut rest = diff(present, target);
    // The diff of two IPVS tables has its deletions last.
    let first_deletion = rest.iter().position(is_deletion).unwrap_or(rest.len());
    let mut deletions = rest.split_off(first_deletion);
    deletions.retain(|op| target.contains_key(&op.service()) || is_owned(&op.service()));
    let changes = [rest, deletions].into_iter().filter(|ops| !ops.is_empty());
    changes.map(KernelChange::Table).collect()
}

/// The desired IPVS table plus the retiring and the draining realservers.
fn target_table<'a>(
    desired: &'a Desired,
    state: &State,
    observed: &KernelState,
    now: BootTime,
) -> Cow<'a, Table> {
    let mut target = Cow::Borrowed(&desired.table);
    for (id, owned) in &state.services {
        if owned.draining.is_empty() && !desired.understaffed.contains(id) {
            continue;
        }
        let Some(present) = observed.table.get(id) else { continue };
        for (realserver, destination) in &present.destinations {
            let weight = if is_retiring(desired, state, *id, *realserver) {
                destination.weight
            } else if is_draining(desired, owned, *realserver, observed, *id, now) {
                Weight::QUIESCED
            } else {
                continue;
            };
            let service =
                target.to_mut().entry(*id).or_insert_with(|| ServiceEntry::new(present.service.clone()));
            service.destinations.entry(*realserver).or_insert(Destination { weight, ..*destination });
        }
    }
    add_shared_drains(&mut target, state, observed, now);
    target
}

/// Adds the draining realservers that have connections on the owner of their VIP, also if the kernel lacks them or their connections.
fn add_shared_drains(target: &mut Cow<'_, Table>, state: &State, observed: &KernelState, now: BootTime) {
    for ((id, realserver), forward) in state.shared_drains.iter() {
        let end = state.services.get(id).and_then(|owned| owned.draining.get(realserver));
        if end.is_none_or(|end| *end <= now) {
            continue;
        }
        let present = observed.table.get(id).and_then(|service| service.destinations.get(realserver));
        let destination = present.copied().unwrap_or_else(|| Destination::new(*forward));
        let quiesced = Destination { weight: Weight::QUIESCED, ..destination };
        if let Some(service) = target.to_mut().get_mut(id) {
            service.destinations.entry(*realserver).or_insert(quiesced);
        }
    }
}

/// Whether a removed realserver is still draining. It is quiesced first, and its drain ends with its last connection or the timeout.
fn is_draining(
    desired: &Desired,
    owned: &OwnedService,
    realserver: Endpoint,
    observed: &KernelState,
    id: ServiceId,
    now: BootTime,
) -> bool {
    let Some(&end) = owned.draining.get(&realserver) else { return false };
    let present = observed.table.get(&id).and_then(|service| service.destinations.get(&realserver));
    let is_quiesced = present.is_some_and(|destination| destination.weight == Weight::QUIESCED);
    let has_connections = observed.connections.contains_key(&(id, realserver));
    // A local node drains until the timeout: only the VIP's owner knows all connections, and it may not have the new configuration yet.
    let is_used = has_connections || is_local_node(desired, observed, id, realserver);
    end.since(now) > Duration::ZERO && (is_used || !is_quiesced)
}

/// Takes ownership of the addresses and sysctls that are about to be changed.
pub(super) fn claim(state: &mut State, desired: &Desired, observed: &KernelState) {
    let added = added_addresses(desired, state, observed);
    state.addresses.extend(added);
    state.cluster_addresses.extend(desired.cluster_addresses.iter().cloned());
    sysctls::claim(state, desired, observed);
}

/// Gives up the ownership of kernel objects that are no longer desired and no longer exist.
pub(super) fn disown(state: &mut State, desired: &Desired, observed: &KernelState) {
    for (id, owned) in &mut state.services {
        let members = desired.services.get(id).map(|info| &info.members);
        let present = observed.table.get(id).map(|service| &service.destinations);
        let is_present =
            |realserver: &Endpoint| present.is_some_and(|present| present.contains_key(realserver));
        if members != Some(&owned.realservers) {
            Arc::make_mut(&mut owned.realservers).retain(|realserver| {
                members.is_some_and(|members| members.contains(realserver)) || is_present(realserver)
            });
        }
        owned.draining.retain(|realserver, _| is_present(realserver));
    }
    state.services.retain(|id, _| desired.table.contains_key(id) || observed.table.contains_key(id));

    let unwanted = &observed.addresses - &desired.addresses;
    state.addresses.retain(|address| desired.addresses.contains(address) || address.is_in(&unwanted));
    state.cluster_addresses.retain(|address| {
        // A former cluster VIP is no leftover if this director, now standalone, has the same address in its configuration.
        let is_left = address.is_in_with_any_prefix(&observed.addresses)
            && !address.is_in_with_any_prefix(&desired.addresses);
        desired.cluster_addresses.contains(address) || is_left
    });

    state.hash_weights = hash_weights(desired, observed);
    sysctls::disown(state, desired, observed);
}

/// The services of `desired` that the kernel has in another form and that lvsd does not own. Changing them would overwrite the
/// configuration of another program.
#[must_use]
pub fn conflicts<'a>(
    desired: &'a Desired,
    state: &State,
    observed: &KernelState,
) -> Vec<(ServiceId, &'a Name)> {
    let is_conflict = |(id, service): &(&ServiceId, &ServiceEntry)| {
        let is_foreign = !state.services.contains_key(id) && !is_path_check(**id);
        is_foreign && observed.table.get(id).is_some_and(|present| present != *service)
    };
    let name = |(id, _): (&ServiceId, _)| desired.services.get(id).map(|info| (*id, &info.name));
    desired.table.iter().filter(is_conflict).filter_map(name).collect()
}

#[cfg(test)]
pub(super) mod tests;
