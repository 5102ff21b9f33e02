//! What the kernel holds, and how lvsd changes it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use config::{Config, Interface, Vip};
use healthcheck::ProbeMark;
use ipnet::IpNet;
use ipvs::{
    Destination, Endpoint, Forward, Listing, Op, Scheduler, Service, ServiceEntry, ServiceId, ServiceListing,
    Table,
};
use support::object::Object;

use super::rtnetlink::Link;
use super::sysctl::{Sysctl, Value};

/// The dummy interface whose addresses a routing daemon advertises. It exists while this director accepts packets for a routed VIP.
pub const ADVERTISED_INTERFACE: &str = "lvsd-vips";

/// Whether a service has a firewall mark that is reserved for checks through VIPs.
#[must_use]
pub fn is_path_check(id: ServiceId) -> bool {
    matches!(id, ServiceId::Mark { mark, .. } if ProbeMark::MARKS.contains(&mark.get()))
}

/// An address on an interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InterfaceAddress {
    pub interface: Interface,
    /// The address and its prefix length.
    pub net: IpNet,
}

impl InterfaceAddress {
    #[must_use]
    pub fn object(&self) -> Object {
        Object::Address(self.net, self.interface.to_string())
    }

    /// Whether the interface and the address are equal, ignoring the prefix length.
    #[must_use]
    pub fn is_same_address(&self, other: &Self) -> bool {
        self.interface == other.interface && self.net.addr() == other.net.addr()
    }

    /// Whether `addresses` contains this address. As in the kernel, the prefix length distinguishes IPv4 addresses, but not IPv6 addresses.
    #[must_use]
    pub fn is_in(&self, addresses: &BTreeSet<Self>) -> bool {
        match self.net {
            IpNet::V4(_) => addresses.contains(self),
            IpNet::V6(_) => self.is_in_with_any_prefix(addresses),
        }
    }

    /// Whether `addresses` contains this address on the same interface, with any prefix length.
    #[must_use]
    pub fn is_in_with_any_prefix(&self, addresses: &BTreeSet<Self>) -> bool {
        // Networks are ordered by their address first.
        let longest = Self { interface: self.interface.clone(), net: self.net.addr().into() };
        addresses.range(..=longest).next_back().is_some_and(|other| other.is_same_address(self))
    }
}

/// Returns the interface address that makes a routing daemon advertise a route to `address`.
#[must_use]
pub(crate) fn advertised(address: IpAddr) -> InterfaceAddress {
    let interface = Interface::new(ADVERTISED_INTERFACE).expect("a valid name");
    InterfaceAddress { interface, net: address.into() }
}

/// Formats the address like `192.0.2.10/24 on eth0`.
impl fmt::Display for InterfaceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.net, self.interface)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an address on an interface")]
pub struct ParseAddressError(String);

impl FromStr for InterfaceAddress {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let address = text.split_once(" on ").and_then(|(net, interface)| {
            Some(Self { net: net.parse().ok()?, interface: Interface::new(interface)? })
        });
        address.ok_or_else(|| ParseAddressError(text.to_owned()))
    }
}

/// How packets for routed VIPs get to IPVS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// The addresses that have a local route, so that their packets reach IPVS.
    pub accepted: BTreeSet<IpAddr>,
    /// The addresses on [`ADVERTISED_INTERFACE`], so that routers send packets for them.
    pub advertised: BTreeSet<IpAddr>,
}

impl Routes {
    #[must_use]
    pub fn without(&self, others: &Self) -> Self {
        let accepted = &self.accepted - &others.accepted;
        Self { accepted, advertised: &self.advertised - &others.advertised }
    }
}

/// A snapshot of the kernel's IPVS table, interfaces, addresses, local routes and sysctls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelState {
    /// The IPVS table, including services that lvsd does not own.
    pub table: Table,
    /// Each IPVS service's destinations in the order in which they were added. Omitted if that is the order of their addresses.
    pub orders: HashMap<ServiceId, Vec<Endpoint>>,
    /// The number of connections, active and inactive, of each destination that has any.
    pub connections: HashMap<(ServiceId, Endpoint), u32>,
    /// Descriptions of IPVS services and destinations that lvsd cannot represent.
    pub unknown: Vec<String>,
    pub links: BTreeMap<Interface, Link>,
    pub addresses: BTreeSet<InterfaceAddress>,
    /// The secondary IPv4 addresses. The kernel uses the primary address of their network as the source of its connections.
    pub secondary: BTreeSet<InterfaceAddress>,
    /// The destinations of lvsd's local routes.
    pub local_routes: BTreeSet<IpAddr>,
    /// A counter that grows when the kernel's routes change.
    pub routes: u64,
    /// The observed sysctls, without those that do not exist.
    pub sysctls: BTreeMap<Sysctl, Value>,
}

impl KernelState {
    /// Whether the interface has the address, compared [as the kernel does](InterfaceAddress::is_in).
    #[must_use]
    pub fn has_address(&self, address: &InterfaceAddress) -> bool {
        address.is_in(&self.addresses)
    }

    #[must_use]
    pub fn has_destination(&self, (id, endpoint): (ServiceId, Endpoint)) -> bool {
        self.table.get(&id).is_some_and(|service| service.destinations.contains_key(&endpoint))
    }

    /// The name of the interface with this index.
    #[must_use]
    pub fn interface(&self, index: u32) -> Option<&Interface> {
        self.links.iter().find(|(_, link)| link.index == index).map(|(name, _)| name)
    }

    /// The addresses of all interfaces.
    #[must_use]
    pub fn own_addresses(&self) -> BTreeSet<IpAddr> {
        self.addresses.iter().map(|own| own.net.addr()).collect()
    }

    #[must_use]
    pub fn loopback(&self) -> Option<&Interface> {
        self.links.iter().find(|(_, link)| link.loopback).map(|(name, _)| name)
    }

    /// Whether any interface has the address.
    #[must_use]
    pub fn is_local(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.net.addr() == address)
    }

    /// Whether this director has a service's address. A cluster's VIP counts only on its own interface: a local node also has it on `lo`.
    #[must_use]
    pub fn owns(&self, config: &Config, address: IpAddr) -> bool {
        let vip = config.vips.iter().find(|vip| vip.addresses.iter().any(|net| net.addr() == address));
        match vip {
            Some(vip) if config.cluster.is_some() => self
                .addresses
                .iter()
                .any(|local| local.net.addr() == address && local.interface == vip.interface),
            _ => self.is_local(address),
        }
    }

    /// Whether the address belongs to a VIP that this director does not own, so that its connections are only copies.
    #[must_use]
    pub fn is_standby_for(&self, config: &Config, address: IpAddr) -> bool {
        let mut addresses = config.vips.iter().flat_map(|vip| &vip.addresses);
        addresses.any(|net| net.addr() == address) && !self.owns(config, address)
    }

    /// The addresses that were added to the loopback interface.
    pub fn on_loopback(&self) -> impl Iterator<Item = IpAddr> {
        let is_there =
            |own: &&InterfaceAddress| self.links.get(&own.interface).is_some_and(|link| link.loopback);
        self.addresses.iter().filter(is_there).map(|own| own.net.addr()).filter(|ip| !ip.is_loopback())
    }

    /// The VIP addresses in networks where a VIP is the primary address and the machine's own address a secondary, for example after a
    /// restart of the network. The kernel then uses the VIP as its source, and a realserver that also has the VIP replies to itself.
    #[must_use]
    pub fn misplaced(&self, vips: &BTreeSet<InterfaceAddress>) -> BTreeSet<InterfaceAddress> {
        let network = |address: &InterfaceAddress| (address.interface.clone(), address.net.trunc());
        let own_secondaries = self.secondary.iter().filter(|address| !vips.contains(address));
        let own_networks: BTreeSet<_> = own_secondaries.map(network).collect();
        if own_networks.is_empty() {
            return BTreeSet::new();
        }
        let present: Vec<_> = vips.iter().filter(|vip| self.addresses.contains(vip)).collect();
        let primaries = present.iter().filter(|vip| !self.secondary.contains(vip));
        let affected: BTreeSet<_> =
            primaries.map(|vip| network(vip)).filter(|network| own_networks.contains(network)).collect();
        present.into_iter().filter(|vip| affected.contains(&network(vip))).cloned().collect()
    }

    #[must_use]
    pub fn routes(&self) -> Routes {
        let is_host = |net: &IpNet| net.prefix_len() == net.max_prefix_len();
        let on_interface =
            self.addresses.iter().filter(|address| address.interface.as_str() == ADVERTISED_INTERFACE);
        let advertised = on_interface.map(|address| address.net).filter(is_host).map(|net| net.addr());
        Routes { accepted: self.local_routes.clone(), advertised: advertised.collect() }
    }

    #[must_use]
    pub fn has_carrier(&self, interface: &Interface) -> bool {
        self.links.get(interface).is_some_and(|link| link.carrier)
    }

    /// Whether everything except IPVS is equal.
    #[must_use]
    pub fn has_same_host(&self, other: &Self) -> bool {
        let Self {
            links,
            addresses,
            secondary,
            local_routes,
            routes,
            sysctls,
            table: _,
            orders: _,
            connections: _,
            unknown: _,
        } = self;
        *links == other.links
            && *addresses == other.addresses
            && *secondary == other.secondary
            && *local_routes == other.local_routes
            && *routes == other.routes
            && *sysctls == other.sysctls
    }

    pub(crate) fn set_listing(&mut self, listing: &Listing) {
        self.table = listing.table();
        self.unknown = listing.unknown.iter().map(ToString::to_string).collect();
        for unknown in &listing.unknown {
            if let Some(id) = unknown.service {
                self.insert_placeholder(id, unknown.endpoint);
            }
        }
        self.connections.clear();
        self.orders.clear();
        for service in &listing.services {
            self.count_connections(service);
            self.record_order(service);
        }
    }

    /// Replaces the recorded state of one service. `observed` is `None` if the service does not exist.
    pub(crate) fn set_service(&mut self, id: ServiceId, observed: Option<&ServiceListing>) {
        for endpoint in self.table.get(&id).into_iter().flat_map(|service| service.destinations.keys()) {
            self.connections.remove(&(id, *endpoint));
        }
        self.orders.remove(&id);
        match observed {
            Some(observed) => {
                self.table.insert(id, observed.entry());
                self.count_connections(observed);
                self.record_order(observed);
            }
            None => {
                self.table.remove(&id);
            }
        }
    }

    /// The destinations of an IPVS service, oldest first.
    pub fn by_age(&self, id: ServiceId) -> impl Iterator<Item = &Endpoint> {
        let order = self.orders.get(&id);
        let table = if order.is_none() { self.table.get(&id) } else { None };
        let sorted = table.into_iter().flat_map(|service| service.destinations.keys());
        order.into_iter().flatten().chain(sorted)
    }

    /// Inserts a placeholder for a service or destination that lvsd cannot represent. The placeholder matches no configuration, so lvsd
    /// edits the kernel's entry if it owns it, instead of adding it a second time.
    pub fn insert_placeholder(&mut self, id: ServiceId, endpoint: Option<Endpoint>) {
        let placeholder = || ServiceEntry::new(Service::new(Scheduler::none()));
        let entry = self.table.entry(id).or_insert_with(placeholder);
        if let Some(endpoint) = endpoint {
            entry.destinations.insert(endpoint, Destination::new(Forward::Bypass));
        }
    }

    fn record_order(&mut self, service: &ServiceListing) {
        let by_age = service.destinations.iter().rev().map(|destination| destination.endpoint);
        if !by_age.clone().is_sorted() {
            self.orders.insert(service.id, by_age.collect());
        }
    }

    fn count_connections(&mut self, service: &ServiceListing) {
        for destination in &service.destinations {
            let connections = destination.active.saturating_add(destination.inactive);
            if connections > 0 {
                self.connections.insert((service.id, destination.endpoint), connections);
            }
        }
    }
}

/// An error message if the VIP's interface does not exist. The message lists the existing interfaces.
#[must_use]
pub fn missing_interface(vip: &Vip, links: &BTreeMap<Interface, Link>) -> Option<String> {
    let Vip { name, interface, .. } = vip;
    let present = || links.keys().map(Interface::as_str).collect::<Vec<_>>().join(", ");
    if links.contains_key(interface) {
        None
    } else if interface.is_auto() {
        Some(format!(
            "vip {name}: no interface of this machine has an address in its network; in place of \"auto\", name one of {}",
            present()
        ))
    } else {
        Some(format!("vip {name}: this machine has no interface {interface}; it has {}", present()))
    }
}

#[must_use]
pub fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// A change that lvsd makes to the kernel's network state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KernelChange {
    Sysctl(Sysctl, Value),
    RemoveAddress(InterfaceAddress),
    /// Withdraws the route to this address, by removing the address from `ADVERTISED_INTERFACE`.
    Withdraw(IpAddr),
    Table(Vec<Op>),
    /// Adds a local route, so that packets for this address reach IPVS.
    AddLocalRoute(IpAddr),
    RemoveLocalRoute(IpAddr),
    AddAddress(InterfaceAddress),
    /// Changes the prefix length or the interface of an address without interrupting its traffic. An IPv4 address that replaces itself
    /// becomes the last of its network.
    ReplaceAddress {
        old: InterfaceAddress,
        new: InterfaceAddress,
    },
    /// Advertises a route to this address until [`ADVERTISED_LIFETIME`](super::ADVERTISED_LIFETIME) has passed.
    Advertise(IpAddr),
    RemoveInterface(Interface),
}

impl KernelChange {
    /// The address that this change puts on an interface.
    #[must_use]
    pub const fn added_address(&self) -> Option<&InterfaceAddress> {
        match self {
            Self::AddAddress(address) | Self::ReplaceAddress { new: address, .. } => Some(address),
            _ => None,
        }
    }
}

impl fmt::Display for KernelChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sysctl(sysctl, value) => write!(f, "set {sysctl} = {value}"),
            Self::RemoveAddress(address) => write!(f, "remove address {address}"),
            Self::AddAddress(address) => write!(f, "add address {address}"),
            Self::ReplaceAddress { old, new } => write!(f, "remove address {old}\nadd address {new}"),
            Self::Withdraw(address) => write!(f, "withdraw the route to {address}"),
            Self::Advertise(address) => write!(f, "advertise a route to {address}"),
            Self::RemoveInterface(interface) => write!(f, "remove interface {interface}"),
            Self::AddLocalRoute(address) => write!(f, "accept packets for {address}"),
            Self::RemoveLocalRoute(address) => write!(f, "accept no more packets for {address}"),
            Self::Table(ops) => ops.iter().enumerate().try_for_each(|(index, op)| {
                let separator = if index == 0 { "" } else { "\n" };
                write!(f, "{separator}{op}")
            }),
        }
    }
}
