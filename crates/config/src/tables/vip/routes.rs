//! `routes` and `rules` of a `[[vip]]`: the routes and policy rules that exist while the VIP is on this director.

use std::collections::HashSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use ipvs::Family;
use toml::de::DeValue;

use crate::reading::name::Interface;
use crate::reading::section::{At, Schema, Section, Unique};
use crate::reading::value;
use crate::report::{Fault, Reported};
use crate::tables::nat::network;

const ROUTE: Schema = Schema {
    title: "a route",
    help: "write routes = [{ to = \"default\", via = \"192.0.2.1\" }]",
    keys: &["to", "via", "interface", "source", "metric", "table", "onlink"],
};

const RULE: Schema = Schema {
    title: "a routing rule",
    help: "write rules = [{ from = \"192.0.2.10\", table = 100 }]",
    keys: &["from", "to", "fwmark", "table", "priority"],
};

/// `RT_TABLE_MAIN` and `RT_TABLE_LOCAL`
const MAIN_TABLE: u32 = 254;
const LOCAL_TABLE: u32 = 255;
/// The metric that the kernel gives an IPv6 route without one: `IP6_RT_PRIO_USER`.
const IPV6_METRIC: u32 = 1024;

/// A unicast route. All values are explicit, so that a route equals what the kernel lists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRoute {
    /// The gateway. Routes without one sort first, since the kernel accepts a gateway only if it has a route to that gateway.
    pub via: Option<IpAddr>,
    pub to: IpNet,
    pub interface: Interface,
    /// The source address of this machine's own connections.
    pub source: Option<IpAddr>,
    pub metric: u32,
    pub table: u32,
    /// Whether the gateway is a neighbour although no route leads to it.
    pub onlink: bool,
}

/// A policy rule that selects a routing table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRule {
    pub priority: u32,
    /// `from` and `to` have the same family. An omitted key is the network of all addresses.
    pub from: IpNet,
    pub to: IpNet,
    pub fwmark: Option<u32>,
    pub table: u32,
}

impl VipRoute {
    #[must_use]
    pub const fn is_in_main_table(&self) -> bool {
        self.table == MAIN_TABLE
    }
}

impl VipRule {
    /// Midway between the kernel's rules for the tables `local` and `main`.
    pub const DEFAULT_PRIORITY: u32 = 16_384;
}

/// The network of all addresses of a family.
#[must_use]
pub fn all_addresses(is_ipv4: bool) -> IpNet {
    let address: IpAddr = if is_ipv4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    IpNet::new_assert(address, 0)
}

/// The arguments of `ip route`.
impl fmt::Display for VipRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to)?;
        if let Some(via) = self.via {
            write!(f, " via {via}")?;
        }
        write!(f, " dev {}", self.interface)?;
        if let Some(source) = self.source {
            write!(f, " src {source}")?;
        }
        if self.metric != 0 {
            write!(f, " metric {}", self.metric)?;
        }
        if self.table != MAIN_TABLE {
            write!(f, " table {}", self.table)?;
        }
        if self.onlink {
            f.write_str(" onlink")?;
        }
        Ok(())
    }
}

/// The arguments of `ip rule`.
impl fmt::Display for VipRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {}", self.from)?;
        if self.to.prefix_len() > 0 {
            write!(f, " to {}", self.to)?;
        }
        if let Some(mark) = self.fwmark {
            write!(f, " fwmark {mark}")?;
        }
        write!(f, " table {} priority {}", self.table, self.priority)
    }
}

pub(super) fn routes(
    section: &Section<'_>,
    interface: &Result<Interface, Reported>,
    addresses: &[IpNet],
) -> Result<Vec<VipRoute>, Reported> {
    let routes = section
        .each_table("routes", &ROUTE, |table| Ok(At { value: route(table, interface)?, span: table.span }))?;
    let networks: HashSet<IpNet> = addresses.iter().map(IpNet::trunc).collect();
    let mut places = Unique::new();
    for At { value: route, span } in &routes {
        if let Some((what, help)) = mistake(route, &networks) {
            section.problems.warn(*span, &what, help);
        }
        if let Err(earlier) = places.claim((route.to, route.table, route.metric), *span) {
            let what = format!("the VIP already has a route to {} with this table and metric", route.to);
            let help = "remove one of them, or give one a higher `metric`";
            return Err(section.problems.add_collision(*span, earlier, what, help));
        }
    }
    Ok(routes.into_iter().map(|route| route.value).collect())
}

/// Why a valid route will not do what it seems to, and the remedy. `networks` are those of the VIP's addresses.
fn mistake(route: &VipRoute, networks: &HashSet<IpNet>) -> Option<(String, String)> {
    let to = route.to;
    if to.addr().is_unspecified() && to.prefix_len() == to.max_prefix_len() {
        let what = format!("this route leads only to the address {}", to.addr());
        return Some((what, format!("for the default route, write \"{}/0\"", to.addr())));
    }
    // The kernel's IPv4 route to the network of an address has the metric 0, which no route of IPv6 has.
    if route.is_in_main_table() && route.metric == 0 && networks.contains(&to) {
        let mut halves = to.subnets(to.prefix_len() + 1).ok()?;
        let what = format!("the kernel usually has its own route to {to}, which lvsd does not replace");
        return Some((what, format!("write two routes, to {} and {}", halves.next()?, halves.next()?)));
    }
    None
}

fn route(section: &Section<'_>, vip_interface: &Result<Interface, Reported>) -> Result<VipRoute, Reported> {
    let to = section.required_at("to", "add to = \"default\", or a network", destination);
    let via = section.optional_at("via", value::gateway);
    let source = section.optional_at("source", value::address);
    let interface = section.optional("interface", value::interface);
    let metric = section.optional("metric", value::integer(0..=u32::MAX));
    let table = section.optional("table", table);
    let onlink = section.optional("onlink", value::boolean);

    let to = to?;
    let via = via?;
    let source = source?;
    // `to.value` is `None` for "default", which takes its address family from the gateway.
    let network = match (to.value, &via) {
        (Some(network), _) => network,
        (None, Some(via)) => all_addresses(via.value.is_ipv4()),
        (None, None) => {
            let what = "without `via`, lvsd cannot tell whether this default route is for IPv4 or IPv6";
            return Err(section.problems.add(to.span, what, "add `via`, or write \"0.0.0.0/0\" or \"::/0\""));
        }
    };

    let is_ipv4 = network.addr().is_ipv4();
    if let Some(other) = via.iter().chain(&source).find(|address| address.value.is_ipv4() != is_ipv4) {
        let what = format!("a route to {network} cannot have the address {}", other.value);
        return Err(section.problems.add(other.span, what, "use an address of the same family"));
    }
    let onlink = onlink?.unwrap_or_default();
    if onlink && via.is_none() {
        let span = section.key_or_table_span("onlink");
        return Err(section.problems.add(span, "`onlink` needs a gateway", "add `via`, or remove `onlink`"));
    }

    let metric = match metric?.unwrap_or_default() {
        0 if !is_ipv4 => IPV6_METRIC,
        metric => metric,
    };
    Ok(VipRoute {
        via: via.map(|via| via.value),
        to: network,
        interface: match interface? {
            Some(interface) => interface,
            None => vip_interface.clone()?,
        },
        source: source.map(|source| source.value),
        metric,
        table: table?.unwrap_or(MAIN_TABLE),
        onlink,
    })
}

/// A rule without addresses applies to each family of the VIP.
pub(super) fn rules(
    section: &Section<'_>,
    addresses: &Result<Vec<IpNet>, Reported>,
) -> Result<Vec<VipRule>, Reported> {
    let rules = section.each_table("rules", &RULE, |rule| {
        let from = rule.optional("from", network);
        let to = rule.optional("to", network);
        let fwmark = rule.optional("fwmark", value::integer(1..=u32::MAX));
        let table = rule.required("table", "add table = 100, or the number of another routing table", table);
        // The kernel's rule for the table `local` has the priority 0.
        let priority = rule.optional("priority", value::integer(1..=u32::MAX));

        let from = from?;
        let to = to?;
        let fwmark = fwmark?;
        let table = table?;
        let priority = priority?.unwrap_or(VipRule::DEFAULT_PRIORITY);

        let mut families: Vec<_> = from.iter().chain(&to).map(|net| Family::from(net.addr())).collect();
        families.dedup();
        if families.len() > 1 {
            let what = "`from` and `to` have different address families";
            return Err(rule.problems.add(rule.span, what, "write one rule for each family"));
        }
        if families.is_empty() {
            let addresses = addresses.as_ref()?;
            families = vec![Family::V4, Family::V6];
            families.retain(|family| addresses.iter().any(|net| Family::from(net.addr()) == *family));
        }
        let rule_for = |family| {
            let all = all_addresses(family == Family::V4);
            VipRule { priority, from: from.unwrap_or(all), to: to.unwrap_or(all), fwmark, table }
        };
        Ok(families.into_iter().map(rule_for).collect::<Vec<_>>())
    })?;
    Ok(rules.concat())
}

/// `None` stands for `"default"`.
fn destination(value: &DeValue<'_>) -> Result<Option<IpNet>, Fault> {
    if value.as_str() == Some("default") {
        return Ok(None);
    }
    network(value).map(Some)
}

fn table(value: &DeValue<'_>) -> Result<u32, Fault> {
    const HELP: &str =
        "write \"main\" or the table's number; /etc/iproute2/rt_tables has the numbers of names";
    match value.as_str() {
        Some("main") => Ok(MAIN_TABLE),
        Some(text) if let Ok(number) = text.parse::<u32>() => Err(Fault::new(
            "quotes make this number a name",
            format!("write table = {number}, without quotes"),
        )),
        Some(_) => Err(Fault::new(
            "a table needs a number, because the names of tables can differ between directors",
            HELP,
        )),
        None => match value::integer(1..=u32::MAX)(value)? {
            LOCAL_TABLE => Err(Fault::new("the table `local` belongs to the kernel", HELP)),
            table => Ok(table),
        },
    }
}
