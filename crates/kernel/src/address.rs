//! The interfaces of this machine, their addresses, and the routes that lead out of them.
//!
//! The machine keeps accepting packets for an address while its prefix length or interface changes. For IPv6, a local route with a lifetime
//! of one second covers that change.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::ControlFlow;

use config::Interface;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE};
use nix::libc;
use rustc_hash::FxHashMap;

use super::lost_routes::LostRoutes;
use super::netlink::{NetlinkClient, is};
use super::rtnetlink::{self, AddressEntry, Error, Link, Operation, Route};
use super::state::{InterfaceAddress, KernelState};
use super::sysctl::{Sysctl, Sysctls, Value};

/// The lifetime of an address that the kernel does not remove by itself.
pub const FOREVER: u32 = u32::MAX;

/// How many seconds a temporary route or entry accepts the packets for an address that is being replaced. For IPv6, the route must outlast
/// the replacement, since the kernel adds the new address's own route later (`addrconf_dad_work` in `net/ipv6/addrconf.c`).
const REPLACEMENT_LIFETIME: u32 = 1;

/// The errors of a route lookup that mean that packets to the address do not leave this machine.
const UNROUTABLE: [i32; 6] =
    [libc::ENETUNREACH, libc::EHOSTUNREACH, libc::EACCES, libc::EINVAL, libc::EAFNOSUPPORT, libc::EOPNOTSUPP];

/// The maximum number of route and rule prefixes to dump. Beyond that, one route lookup per address is faster.
const MAX_PREFIXES: usize = 10_000;

/// The unspecified, multicast and broadcast ranges, which the kernel treats specially regardless of its routes.
const NOT_UNICAST: [IpNet; 5] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::BROADCAST, 32)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 128)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8)),
];

type Links = BTreeMap<Interface, Link>;

/// An rtnetlink client for the addresses, links and routes of the network namespace in which it was opened.
#[derive(Debug)]
pub struct Addresses {
    requests: NetlinkClient,
    lost_routes: LostRoutes,
    /// The addresses that may still have the local route of their replacement.
    replaced: BTreeSet<(Interface, Ipv6Addr)>,
}

impl Addresses {
    pub fn open() -> Result<Self, Error> {
        let requests =
            NetlinkClient::open(libc::NETLINK_ROUTE).map_err(|cause| Error::new(Operation::Open, cause))?;
        Ok(Self { requests, lost_routes: LostRoutes::default(), replaced: BTreeSet::new() })
    }

    /// The IPv4 and IPv6 addresses of all interfaces.
    pub fn list(&mut self) -> Result<BTreeSet<InterfaceAddress>, Error> {
        self.read().map(|state| state.addresses)
    }

    /// The addresses that have a limited lifetime.
    pub fn dynamic(&mut self) -> Result<BTreeSet<IpAddr>, Error> {
        let entries = self.entries()?.into_iter().map(|(entry, _)| entry);
        Ok(entries.filter(|entry| entry.dynamic).map(|entry| entry.net.addr()).collect())
    }

    /// Reads all interfaces and their IPv4 and IPv6 addresses into an otherwise empty `KernelState`.
    pub fn read(&mut self) -> Result<KernelState, Error> {
        let links = self.links()?;
        let entries = self.entries()?;
        let names: BTreeMap<u32, &Interface> = links.iter().map(|(name, link)| (link.index, name)).collect();
        let mut addresses = BTreeSet::new();
        let mut secondary = BTreeSet::new();
        for (entry, _) in entries {
            let Some(&interface) = names.get(&entry.interface) else { continue };
            let address = InterfaceAddress { interface: interface.clone(), net: entry.net };
            if entry.secondary {
                secondary.insert(address.clone());
            }
            addresses.insert(address);
        }
        Ok(KernelState { links, addresses, secondary, ..KernelState::default() })
    }

    pub fn links(&mut self) -> Result<Links, Error> {
        let bodies = self.requests.request(libc::RTM_GETLINK, NLM_F_DUMP, &rtnetlink::links_body());
        let links = bodies.and_then(|bodies| {
            let links = bodies.iter().map(|body| rtnetlink::parse_link(body));
            links.filter_map(Result::transpose).collect()
        });
        links.map_err(|cause| Error::new(Operation::ListLinks, cause))
    }

    /// Reads one interface, if it exists.
    pub fn link(&mut self, interface: &Interface) -> Result<Option<Link>, Error> {
        match self.read_link(interface) {
            Err(error) if is(&error, &[libc::ENODEV]) => Ok(None),
            link => link.map(Some).map_err(|cause| Error::new(Operation::ListLinks, cause)),
        }
    }

    /// Creates a dummy interface for multicast and brings it up. Succeeds if it exists already.
    pub fn add_dummy(&mut self, interface: &Interface) -> Result<(), Error> {
        let created =
            self.requests.request(libc::RTM_NEWLINK, NLM_F_CREATE, &rtnetlink::dummy_body(interface));
        created.map(drop).map_err(|cause| Error::new(Operation::CreateLink(interface.clone()), cause))
    }

    /// Deletes an interface. Succeeds if it does not exist.
    pub fn remove_link(&mut self, interface: &Interface) -> Result<(), Error> {
        match self.requests.request(libc::RTM_DELLINK, 0, &rtnetlink::link_body(interface)) {
            Err(error) if !is(&error, &[libc::ENODEV]) => {
                Err(Error::new(Operation::DeleteLink(interface.clone()), error))
            }
            _ => Ok(()),
        }
    }

    /// Adds an address to an interface. Succeeds if the interface already has it.
    ///
    /// For the kernel, IPv6 addresses that differ only in their prefix length are the same. It does not check whether another host
    /// has the address.
    pub fn add(&mut self, interface: &Interface, address: IpNet) -> Result<(), Error> {
        self.add_with(interface, address, FOREVER, NLM_F_EXCL)
    }

    /// Adds an address like [`add`](Self::add), or changes its lifetime. The kernel removes the address after `lifetime` seconds.
    pub fn add_for(&mut self, interface: &Interface, address: IpNet, lifetime: u32) -> Result<(), Error> {
        self.add_with(interface, address, lifetime, NLM_F_REPLACE)
    }

    fn add_with(
        &mut self,
        interface: &Interface,
        address: IpNet,
        lifetime: u32,
        if_exists: u16,
    ) -> Result<(), Error> {
        let added = self.index(interface).and_then(|index| {
            self.create(&rtnetlink::address_body(index, address, lifetime), if_exists)?;
            self.lost_routes.restore(index, &mut self.requests);
            Ok(())
        });
        added.map_err(|cause| Error::new(Operation::Add(address, interface.clone()), cause))
    }

    /// Replaces the entries of an address that `is_former` selects, for example to change the prefix length. The machine accepts packets
    /// for the address throughout.
    ///
    /// Any step can be slow. `lifetime` is therefore called before each addition, and returns the argument for [`add_for`](Self::add_for).
    /// `None` means that the lease has expired: the replacement then fails, and removes its temporary route or entry.
    pub fn replace(
        &mut self,
        interface: &Interface,
        address: IpNet,
        lifetime: impl Fn() -> Option<u32>,
        is_former: impl Fn(IpNet) -> bool,
    ) -> Result<(), Error> {
        match address.addr() {
            IpAddr::V4(_) => self.replace_ipv4(interface, address, lifetime, is_former),
            // An interface cannot have an IPv6 address twice.
            IpAddr::V6(ip) => {
                lifetime().ok_or_else(|| lease_expired(interface, address))?;
                self.add_replacement_route(interface, ip);
                self.remove_matching(interface, address, is_former)?;
                let Some(seconds) = lifetime() else {
                    self.remove_replacement_route(interface, address);
                    return Err(lease_expired(interface, address));
                };
                self.add_for(interface, address, seconds)
            }
        }
    }

    fn replace_ipv4(
        &mut self,
        interface: &Interface,
        address: IpNet,
        lifetime: impl Fn() -> Option<u32>,
        is_former: impl Fn(IpNet) -> bool,
    ) -> Result<(), Error> {
        let operation = Operation::Add(address, interface.clone());
        let index = self.index(interface).map_err(|cause| Error::new(operation, cause))?;
        let entries = self.entries()?;
        let has = |net| entries.iter().any(|(entry, _)| entry.interface == index && entry.net == net);
        // An entry that replaces itself becomes the last of its network. An entry with the prefix length 32 accepts packets meanwhile.
        let host = IpNet::from(address.addr());
        let replaces_itself = address != host && is_former(address) && has(address);
        let adds_host = replaces_itself && !has(host);
        if adds_host {
            lifetime().ok_or_else(|| lease_expired(interface, address))?;
            self.add_for(interface, host, REPLACEMENT_LIFETIME)?;
        }
        if replaces_itself {
            self.remove(interface, address)?;
        }
        let Some(seconds) = lifetime() else {
            if adds_host {
                self.remove(interface, host)?;
            }
            return Err(lease_expired(interface, address));
        };
        self.add_for(interface, address, seconds)?;
        let is_unwanted = |net| is_former(net) || (adds_host && net == host);
        self.remove_matching(interface, address, |net| net != address && is_unwanted(net))
    }

    fn add_replacement_route(&mut self, interface: &Interface, ip: Ipv6Addr) {
        self.replaced.insert((interface.clone(), ip));
        let flags = NLM_F_CREATE | NLM_F_REPLACE;
        if let Err(error) = self.change_replacement_route(libc::RTM_NEWROUTE, flags, interface, ip) {
            tracing::warn!(%error, "cannot accept packets for {ip} while the address is replaced");
        }
    }

    fn remove_replacement_route(&mut self, interface: &Interface, address: IpNet) {
        if let IpAddr::V6(ip) = address.addr()
            && self.replaced.remove(&(interface.clone(), ip))
        {
            // The route has usually expired already, and otherwise expires in a moment.
            let _ = self.change_replacement_route(libc::RTM_DELROUTE, 0, interface, ip);
        }
    }

    fn change_replacement_route(
        &mut self,
        kind: u16,
        flags: u16,
        interface: &Interface,
        to: Ipv6Addr,
    ) -> io::Result<()> {
        let index = self.index(interface)?;
        let body = rtnetlink::expiring_local_route_body(to, index, REPLACEMENT_LIFETIME);
        self.requests.request(kind, flags, &body).map(drop)
    }

    /// Removes an address from an interface. Succeeds if the interface does not have it or does not exist.
    ///
    /// Removing a primary IPv4 address also removes its secondaries, unless `promote_secondaries` is set. This method therefore sets the
    /// sysctl temporarily or, if that is not permitted, adds the secondaries again.
    pub fn remove(&mut self, interface: &Interface, address: IpNet) -> Result<(), Error> {
        self.remove_replacement_route(interface, address);
        self.remove_matching(interface, address, |net| net == address)
    }

    /// Removes an address like [`remove`](Self::remove), but with any prefix length.
    pub fn remove_any_prefix(&mut self, interface: &Interface, address: IpNet) -> Result<(), Error> {
        self.remove_replacement_route(interface, address);
        self.remove_matching(interface, address, |net| net.addr() == address.addr())
    }

    fn remove_matching(
        &mut self,
        interface: &Interface,
        address: IpNet,
        matches: impl Fn(IpNet) -> bool,
    ) -> Result<(), Error> {
        let index = match self.index(interface) {
            Ok(index) => index,
            Err(error) if is(&error, &[libc::ENODEV]) => return Ok(()),
            Err(error) => return Err(Error::new(Operation::Remove(address, interface.clone()), error)),
        };
        let (entries, listed) = match self.entries() {
            Ok(entries) => (entries, Ok(())),
            Err(error) => (Vec::new(), Err(error)),
        };

        // The kernel removes an address only if the message has its prefix length.
        let matching = entries.iter().filter(|(entry, _)| entry.interface == index && matches(entry.net));
        let mut removed: Vec<(IpNet, Vec<u8>)> =
            matching.map(|(entry, body)| (entry.net, body.clone())).collect();
        // Without a listing, the given prefix length is the only one to try.
        if listed.is_err() && matches(address) {
            removed.push((address, rtnetlink::address_body(index, address, FOREVER)));
        }

        // Try to remove every matching address, and return the first error.
        let mut result = listed;
        for (net, body) in &removed {
            let dependents: Vec<_> = dependents(&entries, index, *net).collect();
            let promotion = if dependents.is_empty() { None } else { Some(Promotion::start(interface)) };
            let is_promoted = promotion.as_ref().is_some_and(Promotion::is_permitted);
            let lost_secondaries = if is_promoted { Vec::new() } else { dependents };

            // The kernel removes the routes of an interface together with its last IPv4 address, and each route whose `src` is lost.
            let is_remaining_ipv4 = |candidate: &(AddressEntry, Vec<u8>)| {
                let (entry, _) = candidate;
                let is_removed = matches(entry.net) || lost_secondaries.contains(&candidate);
                entry.interface == index && entry.net.addr().is_ipv4() && !is_removed
            };
            let is_last = net.addr().is_ipv4() && !entries.iter().any(is_remaining_ipv4);
            if is_last || !lost_secondaries.is_empty() {
                self.lost_routes.save(index, interface);
            }

            let outcome = match self.requests.request(libc::RTM_DELADDR, 0, body) {
                Ok(_) if lost_secondaries.is_empty() => Ok(()),
                Ok(_) => {
                    let restored = self.restore(interface, lost_secondaries.into_iter());
                    self.lost_routes.restore(index, &mut self.requests);
                    restored
                }
                Err(error) if is(&error, &[libc::EADDRNOTAVAIL, libc::ENODEV]) => Ok(()),
                Err(error) => Err(Error::new(Operation::Remove(*net, interface.clone()), error)),
            };
            result = result.and(outcome);
        }
        result
    }

    /// Tries to add all addresses again, and returns the first error.
    fn restore<'a>(
        &mut self,
        interface: &Interface,
        removed: impl Iterator<Item = &'a (AddressEntry, Vec<u8>)>,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        for (entry, body) in removed {
            let operation = Operation::Restore(entry.net, interface.clone());
            let created = self.create(body, NLM_F_EXCL).map_err(|cause| Error::new(operation, cause));
            result = result.and(created);
        }
        result
    }

    /// The egress interface for each address, in the same order. `None` for a local or unreachable address.
    pub(crate) fn egress_interfaces(
        &mut self,
        addresses: &[IpAddr],
    ) -> Result<Vec<Option<Interface>>, Error> {
        Ok(self.routes(addresses)?.iter().map(|route| route.interface().cloned()).collect())
    }

    /// Looks up the route to each address, and returns the routes in the same order.
    pub fn routes(&mut self, addresses: &[IpAddr]) -> Result<Vec<Route<Interface>>, Error> {
        let links = self.links()?;
        let external = links.iter().filter(|(_, link)| !link.loopback);
        let names: BTreeMap<u32, &Interface> = external.map(|(name, link)| (link.index, name)).collect();
        let prefixes = self.routed_prefixes(addresses)?;
        // If the routing table's prefixes cannot be used to group the addresses, look up the route to each address.
        let prefixes = prefixes.unwrap_or_else(|| addresses.iter().copied().map(IpNet::from).collect());
        let address_space = AddressRanges::new(&prefixes);

        // Addresses that match the same prefixes have the same route, so one lookup per address range is enough.
        let ranges: Vec<_> = addresses.iter().map(|&address| address_space.range(address)).collect();
        let example_by_range: FxHashMap<_, IpAddr> = ranges.iter().zip(addresses.iter().copied()).collect();
        let (distinct_ranges, examples): (Vec<&_>, Vec<_>) = example_by_range.into_iter().unzip();
        let routes = self.look_up(&examples)?.into_iter().map(|route| match route {
            Route::Egress { interface, source, gateway } => match names.get(&interface) {
                Some(&interface) => Route::Egress { interface: interface.clone(), source, gateway },
                None => Route::Unreachable,
            },
            Route::Local => Route::Local,
            Route::Unreachable => Route::Unreachable,
        });

        let route_by_range: FxHashMap<_, _> = distinct_ranges.into_iter().zip(routes).collect();
        let route = |range| route_by_range.get(range).cloned().unwrap_or(Route::Unreachable);
        Ok(ranges.iter().map(route).collect())
    }

    /// The destinations of all routes and rules for the families of `addresses`. `None` if there are too many, or if a route has
    /// several next hops, of which the kernel selects one by the address.
    fn routed_prefixes(&mut self, addresses: &[IpAddr]) -> Result<Option<Vec<IpNet>>, Error> {
        let mut prefixes = NOT_UNICAST.to_vec();
        let mut is_complete = true;
        let mut add = |body: Vec<u8>| match rtnetlink::parse_destination(&body) {
            Ok(prefix) if prefixes.len() < MAX_PREFIXES && !rtnetlink::is_multipath(&body) => {
                prefixes.extend(prefix);
                ControlFlow::Continue(())
            }
            _ => {
                is_complete = false;
                ControlFlow::Break(())
            }
        };

        for is_family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
            let Some(&example) = addresses.iter().find(|address| is_family(address)) else { continue };
            for kind in [libc::RTM_GETRULE, libc::RTM_GETROUTE] {
                match self.requests.dump(kind, &rtnetlink::routes_body(example), &mut add) {
                    // A kernel without policy routing has no rules.
                    Err(error) if kind == libc::RTM_GETRULE && is(&error, &UNROUTABLE) => {}
                    listed => listed.map_err(|cause| Error::new(Operation::ListRoutes, cause))?,
                }
            }
        }
        Ok(is_complete.then_some(prefixes))
    }

    fn look_up(&mut self, to: &[IpAddr]) -> Result<Vec<Route<u32>>, Error> {
        let bodies: Vec<_> = to.iter().copied().map(rtnetlink::route_body).collect();
        let answers = self.requests.request_each(libc::RTM_GETROUTE, 0, &bodies);
        let answers = answers.map_err(|cause| Error::new(Operation::GetRoutes(to.len()), cause))?;
        let routes = to.iter().zip(answers).map(|(&to, answer)| match answer {
            Err(error) if is(&error, &UNROUTABLE) => Ok(Route::Unreachable),
            answer => answer
                .and_then(|body| rtnetlink::parse_route(&body))
                .map_err(|cause| Error::new(Operation::GetRoute(to), cause)),
        });
        routes.collect()
    }

    /// The addresses of all interfaces, each with the rtnetlink message that describes it.
    fn entries(&mut self) -> Result<Vec<(AddressEntry, Vec<u8>)>, Error> {
        let bodies = self.requests.request(libc::RTM_GETADDR, NLM_F_DUMP, &rtnetlink::addresses_body());
        let entries = bodies.and_then(|bodies| {
            let entries = bodies
                .into_iter()
                .map(|body| Ok(rtnetlink::parse_address(&body)?.map(|entry| (entry, body))));
            entries.filter_map(Result::transpose).collect()
        });
        entries.map_err(|cause| Error::new(Operation::ListAddresses, cause))
    }

    /// `if_exists` is `NLM_F_EXCL` to keep an address as it is, or `NLM_F_REPLACE` to change it.
    fn create(&mut self, body: &[u8], if_exists: u16) -> io::Result<()> {
        match self.requests.request(libc::RTM_NEWADDR, NLM_F_CREATE | if_exists, body) {
            Err(error) if is(&error, &[libc::EEXIST]) => Ok(()),
            other => other.map(drop),
        }
    }

    fn index(&mut self, interface: &Interface) -> io::Result<u32> {
        Ok(self.read_link(interface)?.index)
    }

    fn read_link(&mut self, interface: &Interface) -> io::Result<Link> {
        let bodies = self.requests.request(libc::RTM_GETLINK, 0, &rtnetlink::link_body(interface))?;
        match bodies.first().map(|body| rtnetlink::parse_link(body)).transpose()?.flatten() {
            Some((name, link)) if name == *interface => Ok(link),
            // The kernel also finds an interface by its alternative names.
            _ => Err(io::Error::from_raw_os_error(libc::ENODEV)),
        }
    }
}

fn lease_expired(interface: &Interface, address: IpNet) -> Error {
    Error::LeaseExpired { operation: Operation::Add(address, interface.clone()) }
}

/// A guard that enables `promote_secondaries` on an interface, so that secondary addresses survive the removal of their primary.
struct Promotion {
    sysctl: Sysctl,
    /// The sysctl's previous value. `None` if writing it is not permitted, for example in a container.
    before: Option<Value>,
}

impl Promotion {
    fn start(interface: &Interface) -> Self {
        let sysctl = Sysctl::PromoteSecondaries(interface.clone());
        let before = Sysctls::default().write(&sysctl, &true.into()).ok();
        Self { sysctl, before }
    }

    fn is_permitted(&self) -> bool {
        self.before.is_some()
    }
}

impl Drop for Promotion {
    fn drop(&mut self) {
        let Some(before) = self.before.take() else { return };
        if let Err(error) = Sysctls::default().write(&self.sysctl, &before) {
            tracing::warn!(%error, "the value before is not restored");
        }
    }
}

/// The secondary addresses that the kernel removes together with `address`: see `__inet_del_ifa` in `net/ipv4/devinet.c`.
fn dependents(
    entries: &[(AddressEntry, Vec<u8>)],
    interface: u32,
    address: IpNet,
) -> impl Iterator<Item = &(AddressEntry, Vec<u8>)> {
    let entries = entries.iter().filter(move |(entry, _)| entry.interface == interface);
    let primary = entries.clone().find(|(entry, _)| entry.net == address && !entry.secondary);
    let network = primary.map(|(entry, _)| entry.network);
    entries.filter(move |(entry, _)| entry.secondary && Some(entry.network) == network)
}

/// Divides the IP address space into ranges, so that each route prefix contains either all addresses of a range or none.
struct AddressRanges {
    /// The first address of each route prefix, sorted.
    starts: Vec<IpAddr>,
    /// The last address of each route prefix, sorted.
    ends: Vec<IpAddr>,
}

impl AddressRanges {
    fn new(prefixes: &[IpNet]) -> Self {
        let mut starts: Vec<IpAddr> = prefixes.iter().map(IpNet::network).collect();
        let mut ends: Vec<IpAddr> = prefixes.iter().map(IpNet::broadcast).collect();
        starts.sort_unstable();
        ends.sort_unstable();
        Self { starts, ends }
    }

    /// A key for the range that contains `address`. Addresses with equal keys match the same route prefixes.
    fn range(&self, address: IpAddr) -> (bool, usize, usize) {
        let starts = self.starts.partition_point(|start| *start <= address);
        (address.is_ipv4(), starts, self.ends.partition_point(|end| *end < address))
    }
}
