//! Keeps the `routes` and `rules` of VIPs in the kernel while an address of their VIP is on its interface.
//!
//! The entries are polled, since the kernel sends no notification when it drops a route together with an address or a link. They are no
//! `KernelChange`s: a route that the kernel refuses is a problem of one VIP, and must neither undo a reload nor make the director unready.
//!
//! lvsd deletes an entry only if it has lvsd's protocol number, and the state file names it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::Name;
use kernel::{Addition, InterfaceAddress, RoutingEntry};
use support::events::{Cause, Kind};
use support::faults::FaultKind;
use support::object::Object;
use support::pacer::Pacer;

use super::route_effects::{self, RouteWarning};
use super::state::State;
use super::vip_routing::VipRouting;
use super::{Plan, Reconciler};

/// The kernel walks all routes for a poll. With a large table, polls take at most 1/20 of the time.
const POLLS: Pacer = Pacer::new(20).at_least(Duration::from_millis(500));

#[derive(Default)]
pub(super) struct VipRoutes {
    /// The entries that the last comparison wanted, each with the first of its VIPs.
    wanted: BTreeMap<RoutingEntry, Name>,
    /// The entries that were in the kernel after the last comparison.
    installed: BTreeSet<RoutingEntry>,
    warnings: BTreeSet<RouteWarning>,
    pub(super) next_poll: Option<Instant>,
}

fn wanted(
    vips: &[VipRouting],
    is_present: impl Fn(&InterfaceAddress) -> bool,
) -> BTreeMap<RoutingEntry, Name> {
    let mut wanted = BTreeMap::new();
    for vip in vips.iter().filter(|vip| vip.addresses.iter().any(&is_present)) {
        for entry in &vip.entries {
            wanted.entry(entry.clone()).or_insert_with(|| vip.name.clone());
        }
    }
    wanted
}

impl State {
    /// Whether lvsd may have added an entry that has its protocol number.
    #[must_use]
    pub fn owns_route(&self, entry: &RoutingEntry) -> bool {
        let text = entry.to_string();
        self.vip_routes.contains(&text) || self.vip_routes.iter().any(|own| without_source(own) == text)
    }
}

/// The text of a route after its source address has left the machine. The kernel keeps such a route if it has IPv6.
fn without_source(text: &str) -> String {
    let mut words: Vec<_> = text.split(' ').collect();
    if let Some(position) = words.iter().rposition(|word| *word == "src") {
        words.drain(position..words.len().min(position + 2));
    }
    words.join(" ")
}

impl Plan {
    /// A line of text for each route or rule that this director gains or loses.
    #[must_use]
    pub fn route_changes(&self) -> Vec<String> {
        // The owner keeps a VIP that gets another interface.
        let owned: BTreeSet<_> =
            self.state.of_cluster(&self.before.addresses).map(|address| address.net.addr()).collect();
        let is_present = |address: &InterfaceAddress| {
            owned.contains(&address.net.addr())
                || address.is_in_with_any_prefix(&self.before.addresses)
                || self.desired.addresses.contains(address)
        };
        let wanted = wanted(&self.desired.vip_routing, is_present);
        let texts: BTreeSet<_> = wanted.keys().map(ToString::to_string).collect();
        let removed = self.state.vip_routes.difference(&texts).map(|entry| format!("remove {entry}"));
        let added = texts.difference(&self.state.vip_routes).map(|entry| format!("add {entry}"));
        removed.chain(added).collect()
    }
}

impl Reconciler {
    /// Whether any VIP has routes or rules, which must follow a move at once.
    #[must_use]
    pub fn has_vip_routes(&self) -> bool {
        !self.desired.vip_routing.is_empty()
    }

    /// Compares the entries with the kernel if other entries are wanted now, or if the next poll is due.
    pub(super) fn update_vip_routes(&mut self, now: Instant) {
        // In a cluster, another thread gives an address its new prefix length.
        let is_present = |address: &InterfaceAddress| address.is_in_with_any_prefix(&self.observed.addresses);
        let mut wanted = wanted(&self.desired.vip_routing, is_present);
        let waiting = self.vips_on_former_interfaces();
        for (entry, vip) in self.vip_routes.wanted.iter().filter(|(_, vip)| waiting.contains(vip)) {
            wanted.entry(entry.clone()).or_insert_with(|| vip.clone());
        }
        if wanted != self.vip_routes.wanted || self.vip_routes.next_poll.is_none_or(|due| due <= now) {
            self.set_vip_routes(wanted);
        }
    }

    /// The VIPs that a cluster has yet to move to their new interfaces. They keep their former entries until then.
    fn vips_on_former_interfaces(&self) -> BTreeSet<&Name> {
        if self.vip_routes.wanted.is_empty() {
            return BTreeSet::new();
        }
        let present = &self.observed.addresses;
        let former = self.state.cluster_addresses.difference(&self.desired.cluster_addresses);
        let remaining = former.filter(|address| address.is_in_with_any_prefix(present));
        let remaining: BTreeSet<_> = remaining.map(|address| address.net.addr()).collect();
        let is_waiting = |vip: &&VipRouting| {
            vip.addresses.iter().any(|address| remaining.contains(&address.net.addr()))
                && !vip.addresses.iter().any(|address| address.is_in_with_any_prefix(present))
        };
        self.desired.vip_routing.iter().filter(is_waiting).map(|vip| &vip.name).collect()
    }

    /// Makes `wanted` the only entries of lvsd.
    pub(super) fn set_vip_routes(&mut self, wanted: BTreeMap<RoutingEntry, Name>) {
        if wanted.is_empty() && self.state.vip_routes.is_empty() {
            self.faults.replace(FaultKind::Route, [], Cause::Retry);
            *self.vip_routes = VipRoutes::default();
            return;
        }
        let start = Instant::now();
        let texts: BTreeSet<_> = wanted.keys().map(ToString::to_string).collect();
        // Own the new entries before the kernel gets them. The state file's copy on tmpfs has them at once, the disk only later.
        self.own_routes(&*self.state.vip_routes | &texts);

        let mut failures = Vec::new();
        let listed = self.kernel.lock().routing_entries();
        match listed {
            Ok(mut present) => {
                self.remove_entries(&wanted, &mut present, &mut failures);
                self.add_entries(&wanted, &mut present, &mut failures);

                // lvsd keeps the ownership of the entries that it could not remove.
                let remaining: BTreeSet<_> = present.iter().map(ToString::to_string).collect();
                let is_remaining =
                    |text: &&String| remaining.contains(*text) || remaining.contains(&without_source(text));
                let still_owned = self.state.vip_routes.iter().filter(is_remaining).cloned();
                self.own_routes(still_owned.chain(texts).collect());
                self.vip_routes.installed = present;
            }
            Err(error) => failures.push(("routes".into(), format!("lvsd cannot list the routes: {error}"))),
        }

        self.faults.replace(FaultKind::Route, failures, Cause::Retry);
        self.vip_routes.wanted = wanted;
        self.judge_routes();
        let pause = POLLS.pause_after(start.elapsed());
        self.vip_routes.next_poll = Some(Instant::now() + pause);
    }

    /// The routes and rules of this director's VIPs that do not have the intended effect.
    #[must_use]
    pub fn route_warnings(&self) -> &BTreeSet<RouteWarning> {
        &self.vip_routes.warnings
    }

    fn judge_routes(&mut self) {
        let mut warnings = BTreeSet::new();
        let is_present = |address: &InterfaceAddress| address.is_in_with_any_prefix(&self.observed.addresses);
        for vip in self.desired.vip_routing.iter().filter(|vip| vip.addresses.iter().any(is_present)) {
            let effects = route_effects::find(vip, &self.vip_routes.installed, &mut *self.kernel.lock());
            warnings.extend(effects.into_iter().map(|effect| RouteWarning { vip: vip.name.clone(), effect }));
        }
        let describe =
            |warning: &RouteWarning| (Object::Vip(warning.vip.to_string()), warning.effect.to_string());
        let new = warnings.difference(&self.vip_routes.warnings);
        self.events.record_all(Kind::Warned, new, describe, Cause::Drift);
        self.vip_routes.warnings = warnings;
    }

    fn own_routes(&mut self, entries: BTreeSet<String>) {
        if entries != *self.state.vip_routes {
            self.save(State { vip_routes: Arc::new(entries), ..self.state.clone() });
        }
    }

    fn remove_entries(
        &self,
        wanted: &BTreeMap<RoutingEntry, Name>,
        present: &mut BTreeSet<RoutingEntry>,
        failures: &mut Vec<(Object, String)>,
    ) {
        let is_outdated = |entry: &RoutingEntry| !wanted.contains_key(entry) && self.state.owns_route(entry);
        // The reverse order removes rules before the routes of the tables that they select.
        let outdated: Vec<_> = present.iter().rev().filter(|entry| is_outdated(entry)).cloned().collect();

        // The kernel lists an IPv6 route to which another program has added a next hop as a multipath route. So a route that is no longer
        // wanted can exist although `present` lacks it.
        for entry in self.vip_routes.wanted.keys() {
            let is_ipv6_route = matches!(entry, RoutingEntry::Route(route) if route.to.addr().is_ipv6());
            if is_ipv6_route && !wanted.contains_key(entry) && !present.contains(entry) {
                let _ = self.kernel.lock().remove_routing_entry(entry);
            }
        }
        for entry in &outdated {
            if let Err(error) = self.kernel.lock().remove_routing_entry(entry) {
                failures.push(("routes".into(), format!("lvsd cannot remove the {entry}: {error}")));
            }
        }

        // List the entries again: the kernel deletes the first entry that matches, and an omitted value matches anything.
        if !outdated.is_empty()
            && let Ok(listed) = self.kernel.lock().routing_entries()
        {
            *present = listed;
        }
    }

    fn add_entries(
        &self,
        wanted: &BTreeMap<RoutingEntry, Name>,
        present: &mut BTreeSet<RoutingEntry>,
        failures: &mut Vec<(Object, String)>,
    ) {
        for (entry, vip) in wanted {
            if present.contains(entry) {
                continue;
            }
            let object = Object::Vip(vip.to_string());
            let added = self.kernel.lock().add_routing_entry(entry);
            match added {
                Ok(Addition::Added) => {
                    if self.vip_routes.installed.contains(entry) {
                        self.events.record(
                            Kind::DriftRepaired,
                            object,
                            format!("the {entry} was missing, so lvsd added it again"),
                            Cause::Drift,
                        );
                    }
                    present.insert(entry.clone());
                }
                Ok(Addition::Foreign) => {}
                Ok(Addition::Conflict) => {
                    let remedy = "remove that one, or use a longer prefix, or another `metric` or `table`";
                    failures.push((
                        object,
                        format!("lvsd cannot add the {entry}, because another one has its place; {remedy}"),
                    ));
                }
                Err(error) => failures.push((object, format!("lvsd cannot add the {entry}: {error}"))),
            }
        }
    }
}
