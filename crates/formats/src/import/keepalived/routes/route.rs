//! The lines of `virtual_routes`.
//!
//! keepalived puts an IPv4 route in front of those with the same destination, table and metric, whereas lvsd never displaces a route.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use config::all_addresses;
use indexmap::IndexMap;
use indexmap::map::Entry;
use ipnet::IpNet;
use itertools::Itertools;

use super::syntax::{MAIN_TABLE, network, table};
use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::draft::Address;
use crate::import::source::relative;

/// What the kernel has only one effective route for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Place {
    to: IpNet,
    table: u32,
    metric: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Route<'a> {
    place: Place,
    via: Option<IpAddr>,
    interface: &'a str,
    source: Option<IpAddr>,
    onlink: bool,
}

/// The routes of a group of addresses.
pub(super) struct Routes<'a> {
    addresses: BTreeSet<IpAddr>,
    /// The interface of each network of the addresses.
    networks: HashMap<IpNet, &'a str>,
    /// The interface of all addresses, if they have the same.
    common_interface: Option<&'a str>,
    by_place: IndexMap<Place, (Route<'a>, &'a Directive)>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(addresses: &'a [Address]) -> Self {
        // Collect in reverse, so that the first address of a network stays in the map.
        let networks =
            addresses.iter().rev().map(|address| (address.net.trunc(), address.interface.as_str()));
        Self {
            addresses: addresses.iter().map(|address| address.net.addr()).collect(),
            networks: networks.collect(),
            common_interface: addresses
                .iter()
                .map(|address| address.interface.as_str())
                .all_equal_value()
                .ok(),
            by_place: IndexMap::new(),
        }
    }

    /// Converts the arguments of `ip route`. Returns `None` if lvsd's keys cannot express the route.
    pub(super) fn parse(&self, words: &[&'a str]) -> Option<Route<'a>> {
        let mut to = None;
        let mut via: Option<IpAddr> = None;
        let mut interface = None;
        let mut source: Option<IpAddr> = None;
        let mut metric = 0;
        let mut table_number = MAIN_TABLE;
        let mut scope = "global";
        let mut onlink = false;
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            match word {
                "to" => {}
                "via" => via = Some(words.next()?.parse().ok()?),
                "dev" | "oif" => interface = Some(words.next()?),
                "src" => source = Some(words.next()?.parse().ok()?),
                "metric" | "priority" | "preference" => metric = words.next()?.parse().ok()?,
                "table" => table_number = table(words.next()?)?,
                "scope" => scope = words.next()?,
                "onlink" => onlink = true,
                _ if to.is_none() => to = Some(word),
                _ => return None,
            }
        }

        // lvsd chooses the scope by the gateway.
        if !matches!((scope, via), ("global", _) | ("link", None)) {
            return None;
        }
        let to = match to? {
            "default" | "any" | "all" => {
                all_addresses(via.or(source).is_none_or(|address| address.is_ipv4()))
            }
            "default6" => all_addresses(false),
            to => network(to)?,
        };
        // Without `dev`, the kernel finds the gateway's interface, whereas lvsd takes the VIP's.
        let interface = interface.or_else(|| self.interface_of(via?))?;
        Some(Route { place: Place { to, table: table_number, metric }, via, interface, source, onlink })
    }

    fn interface_of(&self, neighbour: IpAddr) -> Option<&'a str> {
        let mut networks = std::iter::successors(Some(IpNet::from(neighbour)), IpNet::supernet);
        networks.find_map(|network| self.networks.get(&network).copied())
    }

    pub(super) fn add(&mut self, route: Route<'a>, line: &'a Directive) {
        let mut occupied = match self.by_place.entry(route.place) {
            Entry::Vacant(vacant) => {
                vacant.insert((route, line));
                return;
            }
            Entry::Occupied(occupied) if occupied.get().0 == route => return,
            Entry::Occupied(occupied) => occupied,
        };
        let (winner, loser) = if route.place.to.addr().is_ipv4() {
            (line, occupied.insert((route, line)).1)
        } else {
            (occupied.get().1, line)
        };
        let place = relative(&winner.at, &loser.at);
        loser.leave_out(format!(
            "the route at {place} has the same destination; add this one with a higher `metric`"
        ));
    }

    /// The value of `routes`.
    pub(super) fn into_tables(self) -> Vec<Keys> {
        let mut tables = Vec::new();
        for (route, line) in self.by_place.values() {
            let Place { to, table, metric } = route.place;
            let has_first_place = table == MAIN_TABLE && metric == 0;
            if has_first_place && to.prefix_len() == 0 {
                line.note("lvsd does not displace a default route of the host: give that route a higher metric, if there is one");
            } else if has_first_place
                && self.is_connected(route)
                && let Ok(halves) = to.subnets(to.prefix_len() + 1)
            {
                line.inform("the result has the two halves of this network, which win against the kernel's own route as this one did");
                // A route of the file to one of the halves was more specific, and stays in force.
                let places = halves.map(|to| Place { to, ..route.place });
                let free_places = places.filter(|place| !self.by_place.contains_key(place));
                tables.extend(free_places.map(|place| self.keys(Route { place, ..*route })));
                continue;
            }
            tables.push(self.keys(*route));
        }
        tables
    }

    /// Whether the kernel probably has an IPv4 route to this network, because of the VIP or of the director's own address. The kernel's
    /// IPv6 routes have a lower metric, and won against those of keepalived too.
    fn is_connected(&self, route: &Route<'_>) -> bool {
        let to = route.place.to;
        let has_vip = || self.addresses.range(to.network()..=to.broadcast()).next().is_some();
        to.addr().is_ipv4() && (self.networks.contains_key(&to) || (route.via.is_none() && has_vip()))
    }

    fn keys(&self, Route { place, via, interface, source, onlink }: Route<'_>) -> Keys {
        let is_default = place.to.prefix_len() == 0 && via.is_some();
        Keys::default()
            .with("to", if is_default { "default".to_owned() } else { place.to.to_string() })
            .with_some("via", via.map(|via| via.to_string()))
            .with_some("interface", (self.common_interface != Some(interface)).then_some(interface))
            .with_some("source", source.map(|source| source.to_string()))
            .with_some("metric", (place.metric != 0).then_some(place.metric))
            .with_some("table", (place.table != MAIN_TABLE).then_some(place.table))
            .with_some("onlink", onlink.then_some(true))
    }
}
