//! The routes and policy rules of VIPs. They have lvsd's protocol number, and each request to delete one names that number.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::{fmt, io};

use config::{VipRoute, VipRule, all_addresses};
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, parse_ip, parse_u8, parse_u32};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use nix::libc;

use super::KernelState;
use super::local_routes::NO_FAMILY;
use super::netlink::{NetlinkClient, is};
use super::rtnetlink::{PROTOCOL, after, attribute, bytes, family, route_header};

// The attributes of a rule, from linux/fib_rules.h.
const FRA_DST: u16 = 1;
const FRA_SRC: u16 = 2;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;
const FRA_L3MDEV: u16 = 19;
const FRA_PROTOCOL: u16 = 21;

/// Routes sort before rules, so that a table is complete before a rule selects it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoutingEntry {
    Route(VipRoute),
    Rule(VipRule),
}

/// The state file has this text, so it must not change.
impl fmt::Display for RoutingEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route(route) => write!(f, "route {route}"),
            Self::Rule(rule) => write!(f, "rule {rule}"),
        }
    }
}

/// The result of adding a [`RoutingEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addition {
    Added,
    /// Another program has added the same route.
    Foreign,
    /// A different route has the same destination, table and metric.
    Conflict,
}

/// A packet that this machine sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteLookup {
    pub to: IpAddr,
    /// An address of this machine, unless the kernel chooses one.
    pub from: Option<IpAddr>,
    pub fwmark: Option<u32>,
}

/// The route that the kernel selects for a packet, as `ip route get fibmatch` shows it. `None` if `routes` cannot describe the result.
pub(super) fn select(lookup: RouteLookup, state: &KernelState) -> Option<VipRoute> {
    let RouteLookup { to, from, fwmark } = lookup;
    let length = IpNet::from(to).prefix_len();
    let mut message = RouteMessage::default();
    message.header.address_family = family(to);
    message.header.destination_prefix_length = length;
    message.header.flags = RouteFlags::FibMatch | RouteFlags::LookupTable;
    message.attributes = vec![RouteAttribute::Destination(to.into())];
    if let Some(from) = from {
        message.header.source_prefix_length = length;
        message.attributes.push(RouteAttribute::Source(from.into()));
    }
    message.attributes.extend(fwmark.map(RouteAttribute::Mark));

    let mut requests = NetlinkClient::open(libc::NETLINK_ROUTE).ok()?;
    let answer = requests.request(libc::RTM_GETROUTE, 0, &bytes(&message)).ok()?.pop()?;
    parse_route(&answer, all_addresses(to.is_ipv4()), state)
}

/// Whether a rule of any program can select the table of this route.
pub(super) fn has_rule_for(route: &VipRoute) -> io::Result<bool> {
    let filter = route_header(route.to.addr());
    let rules = dump(&mut NetlinkClient::open(libc::NETLINK_ROUTE)?, libc::RTM_GETRULE, &bytes(&filter))?;
    let may_select = |body: &Vec<u8>| {
        let Ok(header) = RouteHeader::parse(body) else { return true };
        let attributes = after(&header, body);
        // The rule for VRFs selects the table of each VRF.
        let is_for_vrfs = attribute(attributes, FRA_L3MDEV, parse_u8).is_ok_and(|flag| flag.is_some());
        is_for_vrfs
            || attribute(attributes, FRA_TABLE, parse_u32).is_ok_and(|table| table == Some(route.table))
    };
    // A kernel without policy routing lists no rules, and has only one table.
    Ok(rules.is_empty() || rules.iter().any(may_select))
}

/// The entries with lvsd's protocol number.
pub(super) fn list(state: &KernelState) -> io::Result<BTreeSet<RoutingEntry>> {
    // With strict checking, the kernel dumps only the requested routes. A director can have a million other routes.
    let mut requests = NetlinkClient::open_strict(libc::NETLINK_ROUTE)?;
    let mut entries = BTreeSet::new();
    for is_ipv4 in [true, false] {
        let whole_family = all_addresses(is_ipv4);
        let family_filter = route_header(whole_family.addr());
        let mut protocol_filter = family_filter.clone();
        protocol_filter.protocol = RouteProtocol::Other(PROTOCOL);
        for body in dump(&mut requests, libc::RTM_GETROUTE, &bytes(&protocol_filter))? {
            if RouteHeader::parse(&body).is_ok_and(|header| header.protocol == protocol_filter.protocol) {
                entries.extend(parse_route(&body, whole_family, state).map(RoutingEntry::Route));
            }
        }
        // The header of a rule has the same layout as that of a route.
        for body in dump(&mut requests, libc::RTM_GETRULE, &bytes(&family_filter))? {
            entries.extend(parse_own_rule(&body, whole_family).map(RoutingEntry::Rule));
        }
    }
    Ok(entries)
}

fn dump(requests: &mut NetlinkClient, kind: u16, body: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    match requests.request(kind, NLM_F_DUMP, body) {
        Err(error) if is(&error, &NO_FAMILY) => Ok(Vec::new()),
        result => result,
    }
}

/// Adds an entry that lvsd does not have yet, and never replaces another.
pub(super) fn add(entry: &RoutingEntry, state: &KernelState) -> io::Result<Addition> {
    let mut requests = NetlinkClient::open(libc::NETLINK_ROUTE)?;
    let route = match entry {
        RoutingEntry::Route(route) => route,
        // With `NLM_F_EXCL`, a more specific rule would count as the same rule.
        RoutingEntry::Rule(rule) => {
            return requests
                .request(libc::RTM_NEWRULE, NLM_F_CREATE, &rule_body(rule))
                .map(|_| Addition::Added);
        }
    };
    match requests.request(libc::RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, &route_body(route, state)?) {
        Ok(_) => Ok(Addition::Added),
        Err(error) if !is(&error, &[libc::EEXIST]) => Err(error),
        Err(_) if exists(route, state)? => Ok(Addition::Foreign),
        Err(_) => Ok(Addition::Conflict),
    }
}

/// Removes the selected entries of lvsd without a daemon.
pub fn remove_routing_entries(
    state: &KernelState,
    is_selected: impl Fn(&RoutingEntry) -> bool,
) -> io::Result<()> {
    // The reverse order removes the rules first, so that no rule selects an incomplete table.
    list(state)?.iter().rev().filter(|entry| is_selected(entry)).try_for_each(|entry| remove(entry, state))
}

/// Removes an entry of lvsd. Succeeds if it does not exist.
pub(super) fn remove(entry: &RoutingEntry, state: &KernelState) -> io::Result<()> {
    let (kind, body) = match entry {
        RoutingEntry::Route(route) => (libc::RTM_DELROUTE, route_body(route, state)?),
        RoutingEntry::Rule(rule) => (libc::RTM_DELRULE, rule_body(rule)),
    };
    match NetlinkClient::open(libc::NETLINK_ROUTE)?.request(kind, 0, &body) {
        Err(error) if !is(&error, &[libc::ESRCH, libc::ENOENT]) => Err(error),
        _ => Ok(()),
    }
}

/// Whether the kernel has this route with any protocol number.
fn exists(route: &VipRoute, state: &KernelState) -> io::Result<bool> {
    let mut filter = RouteMessage::default();
    filter.header.address_family = family(route.to.addr());
    filter.attributes = vec![RouteAttribute::Table(route.table), RouteAttribute::Oif(index(route, state)?)];
    let all = all_addresses(route.to.addr().is_ipv4());
    let mut is_found = false;
    NetlinkClient::open_strict(libc::NETLINK_ROUTE)?.dump(
        libc::RTM_GETROUTE,
        &bytes(&filter),
        &mut |body| {
            is_found = parse_route(&body, all, state).as_ref() == Some(route);
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        },
    )?;
    Ok(is_found)
}

fn index(route: &VipRoute, state: &KernelState) -> io::Result<u32> {
    let link = state.links.get(&route.interface);
    link.map(|link| link.index).ok_or_else(|| io::Error::from_raw_os_error(libc::ENODEV))
}

fn route_body(route: &VipRoute, state: &KernelState) -> io::Result<Vec<u8>> {
    let mut message = RouteMessage::default();
    message.header.address_family = family(route.to.addr());
    message.header.destination_prefix_length = route.to.prefix_len();
    message.header.protocol = RouteProtocol::Other(PROTOCOL);
    message.header.scope = if route.via.is_some() { RouteScope::Universe } else { RouteScope::Link };
    message.header.kind = RouteType::Unicast;
    message.header.flags = if route.onlink { RouteFlags::OnLink } else { RouteFlags::empty() };
    message.attributes = vec![
        RouteAttribute::Destination(route.to.addr().into()),
        RouteAttribute::Oif(index(route, state)?),
        RouteAttribute::Priority(route.metric),
        RouteAttribute::Table(route.table),
    ];
    message.attributes.extend(route.via.map(|via| RouteAttribute::Gateway(via.into())));
    message.attributes.extend(route.source.map(|source| RouteAttribute::PrefSource(source.into())));
    Ok(bytes(&message))
}

/// `None` for a route that `routes` cannot describe. `all` is the destination of a default route.
fn parse_route(body: &[u8], all: IpNet, state: &KernelState) -> Option<VipRoute> {
    let header = RouteHeader::parse(body).ok().filter(|header| header.kind == RouteType::Unicast)?;
    let attributes = after(&header, body);
    let address = |kind| attribute(attributes, kind, parse_ip).ok().flatten();
    let number = |kind| attribute(attributes, kind, parse_u32).ok().flatten();
    Some(VipRoute {
        via: address(libc::RTA_GATEWAY),
        to: network(address(libc::RTA_DST), header.destination_prefix_length, all)?,
        interface: state.interface(number(libc::RTA_OIF)?)?.clone(),
        source: address(libc::RTA_PREFSRC),
        metric: number(libc::RTA_PRIORITY).unwrap_or_default(),
        table: number(libc::RTA_TABLE)?,
        onlink: header.flags.contains(RouteFlags::OnLink),
    })
}

fn rule_body(rule: &VipRule) -> Vec<u8> {
    let mut message = RuleMessage::default();
    message.header.family = family(rule.from.addr());
    message.header.action = RuleAction::ToTable;
    message.header.src_len = rule.from.prefix_len();
    message.header.dst_len = rule.to.prefix_len();
    message.attributes = vec![
        RuleAttribute::Priority(rule.priority),
        RuleAttribute::Table(rule.table),
        RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL)),
    ];
    if rule.from.prefix_len() > 0 {
        message.attributes.push(RuleAttribute::Source(rule.from.addr()));
    }
    if rule.to.prefix_len() > 0 {
        message.attributes.push(RuleAttribute::Destination(rule.to.addr()));
    }
    message.attributes.extend(rule.fwmark.map(RuleAttribute::FwMark));
    bytes(&message)
}

fn parse_own_rule(body: &[u8], all: IpNet) -> Option<VipRule> {
    let header = RouteHeader::parse(body).ok()?;
    let attributes = after(&header, body);
    if attribute(attributes, FRA_PROTOCOL, parse_u8).ok()? != Some(PROTOCOL) {
        return None;
    }
    let address = |kind| attribute(attributes, kind, parse_ip).ok().flatten();
    let number = |kind| attribute(attributes, kind, parse_u32).ok().flatten();
    Some(VipRule {
        priority: number(FRA_PRIORITY)?,
        from: network(address(FRA_SRC), header.source_prefix_length, all)?,
        to: network(address(FRA_DST), header.destination_prefix_length, all)?,
        fwmark: number(FRA_FWMARK),
        table: number(FRA_TABLE)?,
    })
}

fn network(address: Option<IpAddr>, length: u8, all: IpNet) -> Option<IpNet> {
    address.map_or(Some(all), |address| IpNet::new(address, length).ok())
}
