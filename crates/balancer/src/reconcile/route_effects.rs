//! Asks the kernel which routes it selects, and finds the routes and rules of a VIP that do not have the intended effect.
//!
//! A lookup concerns one destination. If a more specific route has that destination, the lookup proves nothing, and causes no warning.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use config::{Name, VipRoute, VipRule};
use ipnet::IpNet;
use kernel::host::REMOTE;
use kernel::{Kernel, RouteLookup, RoutingEntry};

use super::vip_routing::VipRouting;

/// How many entries of a VIP are examined. Each takes a request to the kernel at each poll, which also repairs the routes.
const MAX_ENTRIES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteWarning {
    pub vip: Name,
    pub effect: RouteEffect,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteEffect {
    /// The kernel selects another route for all destinations of this one.
    Hidden { route: VipRoute, selected: VipRoute },
    /// No rule leads to the table of this route.
    WithoutRule(VipRoute),
    /// A rule of the VIP leads the answers for its own network to this route, which has a gateway.
    Detour { network: IpNet, selected: VipRoute },
}

impl fmt::Display for RouteEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hidden { route, selected } => {
                let remedy = if route.table == selected.table {
                    "remove that route or raise its metric, or use another `table` with a rule"
                } else {
                    "change the `priority` of the rules, or the `table` of the route"
                };
                write!(
                    f,
                    "the kernel does not use the route {route}, because it prefers {selected}; {remedy}"
                )
            }
            Self::WithoutRule(route) => write!(
                f,
                "the kernel does not use the route {route}, because no rule selects its table; add one to `rules`"
            ),
            Self::Detour { network, selected } => write!(
                f,
                "answers to {network} go through a router, by the route {selected}; add {{ to = \"{network}\", table = {} }} to `routes`",
                selected.table
            ),
        }
    }
}

/// Examines a VIP that is on this director. `installed` are the entries of lvsd in the kernel.
pub(super) fn find(
    vip: &VipRouting,
    installed: &BTreeSet<RoutingEntry>,
    kernel: &mut dyn Kernel,
) -> Vec<RouteEffect> {
    let mut effects = Vec::new();
    for entry in vip.entries.iter().filter(|entry| installed.contains(entry)).take(MAX_ENTRIES) {
        if let RoutingEntry::Route(route) = entry {
            effects.extend(unused(vip, route, installed, kernel));
        }
    }
    effects.extend(vip.addresses.iter().filter_map(|address| detour(vip, address.net, kernel)));
    effects
}

fn unused(
    vip: &VipRouting,
    route: &VipRoute,
    installed: &BTreeSet<RoutingEntry>,
    kernel: &mut dyn Kernel,
) -> Option<RouteEffect> {
    let lookups: Vec<_> = if route.is_in_main_table() {
        vec![RouteLookup { to: destination(route.to), from: None, fwmark: None }]
    } else {
        let rules = vip.rules().filter(|rule| rule.table == route.table);
        // One rule that cannot be tested may be the one that uses the route.
        rules
            .filter(|rule| overlap(rule.to, route.to).is_some())
            .map(|rule| lookup(vip, rule, route))
            .collect::<Option<_>>()?
    };
    if lookups.is_empty() {
        let has_rule = kernel.has_rule_for(route).unwrap_or(true);
        return (!has_rule).then(|| RouteEffect::WithoutRule(route.clone()));
    }

    let mut hiding = None;
    for lookup in lookups {
        let selected = kernel.select_route(lookup)?;
        // This also spares a route that the file has as the fallback of another one.
        let is_own = installed.contains(&RoutingEntry::Route(selected.clone()));
        if is_own || selected.to.prefix_len() > route.to.prefix_len() {
            return None;
        }
        hiding = Some(selected);
    }
    Some(RouteEffect::Hidden { route: route.clone(), selected: hiding? })
}

/// A packet that matches both a rule and a route. `None` if the rule is for other sources than the VIP.
fn lookup(vip: &VipRouting, rule: &VipRule, route: &VipRoute) -> Option<RouteLookup> {
    let mut addresses = vip.addresses.iter().map(|address| address.net.addr());
    let is_for_all_sources = rule.from.prefix_len() == 0;
    let from =
        if is_for_all_sources { None } else { Some(addresses.find(|address| rule.from.contains(address))?) };
    Some(RouteLookup { to: destination(overlap(rule.to, route.to)?), from, fwmark: rule.fwmark })
}

fn detour(vip: &VipRouting, address: IpNet, kernel: &mut dyn Kernel) -> Option<RouteEffect> {
    if vip.rules().next().is_none() || address.prefix_len() == address.max_prefix_len() {
        return None;
    }
    // A host can be this machine, so a second one is tried.
    let mut neighbours = address.hosts().rev().filter(|host| *host != address.addr()).take(2);
    let selected = neighbours
        .find_map(|to| kernel.select_route(RouteLookup { to, from: Some(address.addr()), fwmark: None }))?;
    let is_by_rule = !selected.is_in_main_table() && vip.rules().any(|rule| rule.table == selected.table);
    let is_intended = selected.to.prefix_len() >= address.prefix_len();
    let is_detour = selected.via.is_some() && is_by_rule && !is_intended;
    is_detour.then(|| RouteEffect::Detour { network: address.trunc(), selected })
}

/// The addresses that two networks share.
fn overlap(one: IpNet, other: IpNet) -> Option<IpNet> {
    if one.contains(&other) { Some(other) } else { other.contains(&one).then_some(one) }
}

/// An address in a network, for which a more specific route is unlikely.
fn destination(network: IpNet) -> IpAddr {
    let remote = REMOTE.into_iter().find(|address| network.contains(address));
    remote.or_else(|| network.hosts().next_back()).unwrap_or_else(|| network.addr())
}
