//! The rtnetlink messages for addresses, links and routes, and the notifications of their changes.
//!
//! This decodes only the attributes that lvsd needs. So a new kind of attribute or an interface with an unusual name does not hide
//! the rest.

#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsFd, BorrowedFd};

use config::Interface;
use ipnet::IpNet;
use netlink_packet_core::{DecodeError, Emitable, NlasIterator, parse_ip, parse_u32};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressHeader, AddressHeaderFlags, AddressMessage,
};
use netlink_packet_route::link::{
    InfoKind, LinkAttribute, LinkFlags, LinkHeader, LinkInfo, LinkLayerType, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use nix::libc;

use super::netlink::{Subscription, malformed, messages};

/// The protocol number of lvsd's routes, which is not in `/etc/iproute2/rt_protos`.
pub(super) const PROTOCOL: u8 = 108;
/// The metric of lvsd's routes. It must differ from 0, the metric of the kernel's own routes to the same addresses.
const PRIORITY: u32 = 108;
/// The loopback interface has this index in every network namespace.
const LOOPBACK: u32 = 1;

// These constants are in linux/rtnetlink.h, but not in libc.
const RTM_NEWNEXTHOP: u16 = 104;
const RTM_DELNEXTHOP: u16 = 105;
const RTM_DELCHAIN: u16 = 101;
/// The multicast group for nexthop objects. Group `n` is bit `n - 1` of the group mask.
const RTNLGRP_NEXTHOP: u32 = 32;

/// A network interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The interface index, which changes if the interface is created again.
    pub index: u32,
    /// The MAC address. `None` unless this is an Ethernet interface.
    pub mac: Option<[u8; 6]>,
    pub up: bool,
    /// Whether the interface is up and has a carrier (`IFF_LOWER_UP`).
    pub carrier: bool,
    pub loopback: bool,
    /// The MTU in bytes.
    pub mtu: u32,
    /// For a macvlan, the index of its parent, if that is in the same network namespace.
    pub macvlan_parent: Option<u32>,
}

impl Link {
    /// Whether this is a macvlan with the MAC address of a virtual router, which all routers of that group have (RFC 9568 section 7.3).
    #[must_use]
    pub const fn has_virtual_mac(&self) -> bool {
        self.macvlan_parent.is_some() && matches!(self.mac, Some([0x00, 0x00, 0x5e, 0x00, 0x01 | 0x02, _]))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Open,
    Listen,
    ListAddresses,
    ListLinks,
    ListRoutes,
    CreateLink(Interface),
    DeleteLink(Interface),
    GetRoute(IpAddr),
    /// A batch of route lookups, with the number of addresses.
    GetRoutes(usize),
    Add(IpNet, Interface),
    Remove(IpNet, Interface),
    Restore(IpNet, Interface),
    AddRoute(IpAddr),
    RemoveRoute(IpAddr),
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("open a netlink socket"),
            Self::Listen => f.write_str("listen for changes of addresses and links"),
            Self::ListAddresses => f.write_str("list the addresses of this machine"),
            Self::ListLinks => f.write_str("list the interfaces of this machine"),
            Self::ListRoutes => f.write_str("list the routes of this machine"),
            Self::CreateLink(interface) => write!(f, "create the interface {interface}"),
            Self::DeleteLink(interface) => write!(f, "delete the interface {interface}"),
            Self::GetRoutes(count) => write!(f, "look up the routes to {count} addresses"),
            Self::GetRoute(to) => write!(f, "look up the route to {to}"),
            Self::Add(address, interface) => write!(f, "add {address} to {interface}"),
            Self::Remove(address, interface) => write!(f, "remove {address} from {interface}"),
            Self::AddRoute(to) => write!(f, "add a local route to {to}"),
            Self::RemoveRoute(to) => write!(f, "remove the local route to {to}"),
            Self::Restore(address, interface) => write!(f, "put {address} back on {interface}"),
        }
    }
}

/// A failed rtnetlink operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {operation}")]
    Failed { operation: Operation, source: io::Error },
    #[error("cannot {operation}: this needs CAP_NET_ADMIN")]
    NotPermitted { operation: Operation, source: io::Error },
    #[error("cannot {operation}: there is no such interface; `ip link` lists the existing ones")]
    NoInterface { operation: Operation },
    #[error(
        "cannot {operation}: IPv6 is disabled there; `net/ipv6/conf/{interface}/disable_ipv6` should be 0"
    )]
    Ipv6Disabled { operation: Operation, interface: Interface, source: io::Error },
    #[error("cannot {operation}: the lease has expired")]
    LeaseExpired { operation: Operation },
}

impl Error {
    pub(super) fn new(operation: Operation, source: io::Error) -> Self {
        match (source.raw_os_error(), &operation) {
            (Some(libc::EPERM), _) => Self::NotPermitted { operation, source },
            (Some(libc::ENODEV), Operation::Add(..) | Operation::Restore(..)) => {
                Self::NoInterface { operation }
            }
            (Some(libc::EACCES), Operation::Add(IpNet::V6(_), interface)) => {
                Self::Ipv6Disabled { interface: interface.clone(), operation, source }
            }
            _ => Self::Failed { operation, source },
        }
    }
}

/// An `RTM_NEWADDR` message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AddressEntry {
    /// The index of the interface.
    pub(super) interface: u32,
    pub(super) net: IpNet,
    /// The address's network prefix. For a point-to-point address, this is the peer's network.
    pub(super) network: IpNet,
    /// Whether this is a secondary IPv4 address: the interface already had an address in the same network.
    pub(super) secondary: bool,
    /// Whether the address has a limited lifetime, as those from DHCP and router advertisements have.
    pub(super) dynamic: bool,
}

/// Parses an `RTM_NEWADDR` message. Returns `None` for an address that is neither IPv4 nor IPv6.
pub(super) fn parse_address(body: &[u8]) -> io::Result<Option<AddressEntry>> {
    let header = AddressHeader::parse(body).map_err(malformed)?;
    if !matches!(header.family, AddressFamily::Inet | AddressFamily::Inet6) {
        return Ok(None);
    }
    let attributes = after(&header, body);
    let peer = attribute(attributes, libc::IFA_ADDRESS, parse_ip)?;
    let local = attribute(attributes, libc::IFA_LOCAL, parse_ip)?.or(peer);
    let Some(local) = local else {
        return Err(malformed("an address without its address"));
    };
    let flags =
        attribute(attributes, libc::IFA_FLAGS, parse_u32)?.unwrap_or_else(|| header.flags.bits().into());
    let net = IpNet::new(local, header.prefix_len).map_err(malformed)?;
    let network = IpNet::new(peer.unwrap_or(local), header.prefix_len).map_err(malformed)?.trunc();
    Ok(Some(AddressEntry {
        interface: header.index,
        net,
        network,
        secondary: local.is_ipv4() && flags & libc::IFA_F_SECONDARY != 0,
        dynamic: flags & libc::IFA_F_PERMANENT == 0,
    }))
}

/// The body of an `RTM_NEWADDR` or `RTM_DELADDR` message. The kernel removes the address after `lifetime` seconds.
pub(super) fn address_body(interface: u32, address: IpNet, lifetime: u32) -> Vec<u8> {
    let mut message = AddressMessage::default();
    message.header.family = family(address.addr());
    message.header.prefix_len = address.prefix_len();
    // Duplicate address detection would take a second, and the cluster knows better who has the address.
    message.header.flags = match address {
        IpNet::V4(_) => AddressHeaderFlags::empty(),
        IpNet::V6(_) => AddressHeaderFlags::NoDad,
    };
    message.header.index = interface;
    let ip = address.addr();
    message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
    let mut lifetimes = AddressCacheInfo::default();
    // The kernel uses the latest IPv6 address as source of its own connections, unless it is deprecated.
    lifetimes.ifa_preferred = if ip.is_ipv4() { lifetime } else { 0 };
    lifetimes.ifa_valid = lifetime;
    message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    bytes(&message)
}

/// The body of an `RTM_GETADDR` message for all addresses.
pub(super) fn addresses_body() -> Vec<u8> {
    bytes(&AddressHeader::default())
}

/// Parses an `RTM_NEWLINK` message. Returns `None` if the interface has a name that is not allowed in a configuration.
pub(super) fn parse_link(body: &[u8]) -> io::Result<Option<(Interface, Link)>> {
    let header = LinkHeader::parse(body).map_err(malformed)?;
    let attributes = after(&header, body);
    let name = attribute(attributes, libc::IFLA_IFNAME, |name| Ok(name.to_vec()))?.unwrap_or_default();
    let name = name.strip_suffix(&[0]).unwrap_or(&name);
    let Some(name) = str::from_utf8(name).ok().and_then(Interface::new) else {
        return Ok(None);
    };
    let mac = attribute(attributes, libc::IFLA_ADDRESS, |mac| Ok(mac.try_into().ok()))?.flatten();
    let link = Link {
        index: header.index,
        mac: if header.link_layer_type == LinkLayerType::Ether { mac } else { None },
        up: header.flags.contains(LinkFlags::Up),
        carrier: header.flags.contains(LinkFlags::LowerUp),
        loopback: header.flags.contains(LinkFlags::Loopback),
        mtu: attribute(attributes, libc::IFLA_MTU, parse_u32)?.unwrap_or_default(),
        macvlan_parent: macvlan_parent(attributes),
    };
    Ok(Some((name, link)))
}

fn macvlan_parent(attributes: &[u8]) -> Option<u32> {
    let has_kind = |info: &[u8]| Ok(attribute(info, libc::IFLA_INFO_KIND, |kind| Ok(kind == b"macvlan\0")));
    let is_macvlan = attribute(attributes, libc::IFLA_LINKINFO, has_kind).ok()??.ok()??;
    if !is_macvlan || attribute(attributes, libc::IFLA_LINK_NETNSID, parse_u32).ok()?.is_some() {
        return None;
    }
    attribute(attributes, libc::IFLA_LINK, parse_u32).ok()?
}

/// The body of an `RTM_GETLINK` message for all interfaces.
pub(super) fn links_body() -> Vec<u8> {
    bytes(&LinkHeader::default())
}

/// The body of an `RTM_GETLINK` message for one interface.
pub(super) fn link_body(interface: &Interface) -> Vec<u8> {
    let mut message = LinkMessage::default();
    message.attributes = vec![LinkAttribute::IfName(interface.as_str().into())];
    bytes(&message)
}

/// The body of an `RTM_NEWLINK` message that creates a dummy interface for multicast and brings it up.
pub(super) fn dummy_body(interface: &Interface) -> Vec<u8> {
    let flags = LinkFlags::Up | LinkFlags::Multicast;
    let mut message = LinkMessage::default();
    message.header.flags = flags;
    message.header.change_mask = flags;
    message.attributes = vec![
        LinkAttribute::IfName(interface.as_str().into()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Dummy)]),
    ];
    bytes(&message)
}

/// The result of a route lookup. `I` identifies an interface, by name or by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route<I> {
    /// The address belongs to this machine.
    Local,
    Unreachable,
    /// Packets to the address leave by an interface.
    Egress {
        interface: I,
        /// The source address that the kernel selects.
        source: Option<IpAddr>,
        /// The router, unless the address is in a network of the interface.
        gateway: Option<IpAddr>,
    },
}

impl<I> Route<I> {
    pub(crate) fn interface(&self) -> Option<&I> {
        match self {
            Self::Egress { interface, .. } => Some(interface),
            Self::Local | Self::Unreachable => None,
        }
    }
}

/// Parses the `RTM_NEWROUTE` message that answers a lookup. The result identifies the interface by its index.
pub(super) fn parse_route(body: &[u8]) -> io::Result<Route<u32>> {
    let header = RouteHeader::parse(body).map_err(malformed)?;
    let attributes = after(&header, body);
    Ok(match (header.kind, attribute(attributes, libc::RTA_OIF, parse_u32)?) {
        (RouteType::Unicast, Some(interface)) => Route::Egress {
            interface,
            source: attribute(attributes, libc::RTA_PREFSRC, parse_ip)?,
            gateway: attribute(attributes, libc::RTA_GATEWAY, parse_ip)?,
        },
        (RouteType::Local, _) => Route::Local,
        _ => Route::Unreachable,
    })
}

/// The body of an `RTM_GETROUTE` message for the IPv4 routes through an interface.
pub(super) fn routes_through_body(interface: u32) -> Vec<u8> {
    let mut message = RouteMessage::default();
    message.header.address_family = AddressFamily::Inet;
    message.attributes = vec![RouteAttribute::Oif(interface)];
    bytes(&message)
}

/// Whether an `RTM_NEWROUTE` message describes a route through an interface that an operator or the network's configuration has
/// added. The kernel and routing daemons add theirs again by themselves.
pub(super) fn is_configured_route(body: &[u8], interface: u32) -> bool {
    const CONFIGURED: [RouteProtocol; 3] = [RouteProtocol::Boot, RouteProtocol::Static, RouteProtocol::Dhcp];
    let Ok(header) = RouteHeader::parse(body) else { return false };
    let through = attribute(after(&header, body), libc::RTA_OIF, parse_u32);
    CONFIGURED.contains(&header.protocol) && matches!(through, Ok(Some(index)) if index == interface)
}

/// The body of an `RTM_NEWROUTE` message that adds a route again which the kernel has described by `body`.
pub(super) fn added_route_body(mut body: Vec<u8>) -> Vec<u8> {
    /// The only flag of a next hop that does not describe its present state: `include/uapi/linux/rtnetlink.h`.
    const RTNH_F_ONLINK: u32 = 4;
    // The route's flags are the last field of `struct rtmsg`.
    if let Some(flags) = body.first_chunk_mut::<12>().and_then(|header| header.last_chunk_mut::<4>()) {
        *flags = (u32::from_ne_bytes(*flags) & RTNH_F_ONLINK).to_ne_bytes();
    }
    body
}

/// The body of an `RTM_GETROUTE` message that looks up the route to an address.
pub(super) fn route_body(to: IpAddr) -> Vec<u8> {
    let mut message = RouteMessage::default();
    message.header.address_family = family(to);
    message.header.destination_prefix_length = if to.is_ipv4() { 32 } else { 128 };
    message.attributes = vec![RouteAttribute::Destination(to.into())];
    bytes(&message)
}

/// The body of an `RTM_GETROUTE` message that looks up the route to `to` for packets from the local address `from`.
pub(super) fn route_from_body(to: IpAddr, from: IpAddr) -> Vec<u8> {
    let mut message = RouteMessage::default();
    let length = IpNet::from(to).prefix_len();
    message.header.address_family = family(to);
    message.header.destination_prefix_length = length;
    message.header.source_prefix_length = length;
    message.attributes = vec![RouteAttribute::Destination(to.into()), RouteAttribute::Source(from.into())];
    bytes(&message)
}

/// Like [`route_from_body`], for a packet that arrives on the interface with this index.
pub(super) fn transit_route_body(to: IpAddr, from: IpAddr, interface: u32) -> Vec<u8> {
    [route_from_body(to, from), bytes(&[RouteAttribute::Iif(interface)])].concat()
}

/// The MTU in an `RTM_NEWROUTE` message: that of the route, or one that the kernel has learned.
pub(super) fn parse_mtu(body: &[u8]) -> Option<u32> {
    const RTAX_MTU: u16 = 2;
    let attributes = after(&RouteHeader::parse(body).ok()?, body);
    attribute(attributes, libc::RTA_METRICS, |metrics| Ok(attribute(metrics, RTAX_MTU, parse_u32)))
        .ok()??
        .ok()?
}

/// The body of an `RTM_GETROUTE` or `RTM_GETRULE` message for all routes or rules of the family of `example`.
pub(super) fn routes_body(example: IpAddr) -> Vec<u8> {
    bytes(&route_header(example))
}

/// The body of an `RTM_GETROUTE` message for the local routes of lvsd in the family of `example`.
pub(super) fn local_routes_body(example: IpAddr) -> Vec<u8> {
    bytes(&local_route_header(example))
}

/// Describes a route of lvsd in the main table, to one address on a link.
pub(super) fn host_route_body(to: IpAddr, interface: Option<u32>) -> Vec<u8> {
    let mut message = RouteMessage::default();
    message.header = local_route_header(to);
    message.header.destination_prefix_length = IpNet::from(to).prefix_len();
    message.header.scope = RouteScope::Link;
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.kind = RouteType::Unicast;
    message.attributes = vec![RouteAttribute::Destination(to.into())];
    message.attributes.extend(interface.map(RouteAttribute::Oif));
    bytes(&message)
}

/// Parses a link that is in a VRF into its index and the VRF's index.
pub(super) fn parse_vrf_port(body: &[u8]) -> Option<(u32, u32)> {
    let header = LinkHeader::parse(body).ok()?;
    let attributes = after(&header, body);
    let info = attribute(attributes, libc::IFLA_LINKINFO, |info| Ok(info.to_vec())).ok()??;
    let is_port = attribute(&info, libc::IFLA_INFO_SLAVE_KIND, |kind| Ok(kind == b"vrf\0")).ok()??;
    is_port.then_some((header.index, attribute(attributes, libc::IFLA_MASTER, parse_u32).ok()??))
}

/// The body of an `RTM_NEWROUTE` or `RTM_DELROUTE` message for a local route of lvsd.
pub(super) fn local_route_body(to: IpAddr) -> Vec<u8> {
    let mut message = RouteMessage::default();
    message.header = local_route_header(to);
    message.header.destination_prefix_length = IpNet::from(to).prefix_len();
    message.header.scope = RouteScope::Host;
    message.attributes = vec![
        RouteAttribute::Destination(to.into()),
        RouteAttribute::Oif(LOOPBACK),
        RouteAttribute::Priority(PRIORITY),
    ];
    bytes(&message)
}

/// The body of an `RTM_NEWROUTE` message for a local route that expires after `lifetime` seconds, which only IPv6 supports. The route lacks
/// [`PROTOCOL`], since lvsd would remove it as the leftover of a routed VIP.
pub(super) fn expiring_local_route_body(to: Ipv6Addr, interface: u32, lifetime: u32) -> Vec<u8> {
    let to = IpAddr::V6(to);
    let mut message = RouteMessage::default();
    message.header = local_route_header(to);
    message.header.destination_prefix_length = IpNet::from(to).prefix_len();
    message.header.protocol = RouteProtocol::Static;
    message.attributes = vec![
        RouteAttribute::Destination(to.into()),
        RouteAttribute::Oif(interface),
        // With the same metric, this route would replace the route of a routed VIP.
        RouteAttribute::Priority(PRIORITY + 1),
        RouteAttribute::Expires(lifetime),
    ];
    bytes(&message)
}

/// A header that names only the family of `example`.
pub(super) fn route_header(example: IpAddr) -> RouteHeader {
    let mut header = RouteHeader::default();
    header.address_family = family(example);
    header
}

fn local_route_header(example: IpAddr) -> RouteHeader {
    let mut header = route_header(example);
    header.table = libc::RT_TABLE_LOCAL;
    header.protocol = RouteProtocol::Other(PROTOCOL);
    header.kind = RouteType::Local;
    header
}

/// Returns the destination if an `RTM_NEWROUTE` message describes a local route of lvsd.
pub(super) fn parse_local_route(body: &[u8]) -> Option<IpAddr> {
    let header = RouteHeader::parse(body).ok().filter(is_local_route)?;
    attribute(after(&header, body), libc::RTA_DST, parse_ip).ok().flatten()
}

fn is_local_route(header: &RouteHeader) -> bool {
    header.protocol == RouteProtocol::Other(PROTOCOL) && header.kind == RouteType::Local
}

/// Parses the destination of an `RTM_NEWROUTE` or `RTM_NEWRULE` message. Both have the same structure as far as it matters here.
/// Returns `None` if it applies to all addresses.
pub(super) fn parse_destination(body: &[u8]) -> io::Result<Option<IpNet>> {
    let header = RouteHeader::parse(body).map_err(malformed)?;
    let address = attribute(after(&header, body), libc::RTA_DST, parse_ip)?;
    let prefix = address.map(|address| IpNet::new(address, header.destination_prefix_length));
    prefix.transpose().map_err(malformed)
}

/// Whether an `RTM_NEWROUTE` message describes a route with several next hops.
pub(super) fn is_multipath(body: &[u8]) -> bool {
    /// The route attribute with the ID of a nexthop object, from Linux's `include/uapi/linux/rtnetlink.h`.
    const RTA_NH_ID: u16 = 30;
    let Ok(header) = RouteHeader::parse(body) else { return false };
    let has = |kind| matches!(attribute(after(&header, body), kind, |_| Ok(())), Ok(Some(())));
    // With `net.ipv4.nexthop_compat_mode=0`, the kernel lists only the identifier of the next hops.
    has(libc::RTA_MULTIPATH) || (has(RTA_NH_ID) && !has(libc::RTA_OIF))
}

pub(super) fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

/// The part of a message's body that precedes its attributes.
pub(super) trait Header {
    /// In bytes.
    const LENGTH: usize;
}

impl Header for AddressHeader {
    /// `struct ifaddrmsg`
    const LENGTH: usize = 8;
}

impl Header for LinkHeader {
    /// `struct ifinfomsg`
    const LENGTH: usize = 16;
}

impl Header for RouteHeader {
    /// `struct rtmsg`
    const LENGTH: usize = 12;
}

pub(super) fn after<'a, H: Header>(_header: &H, body: &'a [u8]) -> &'a [u8] {
    body.get(H::LENGTH..).unwrap_or_default()
}

pub(super) fn attribute<T>(
    attributes: &[u8],
    kind: u16,
    parse: impl Fn(&[u8]) -> Result<T, DecodeError>,
) -> io::Result<Option<T>> {
    for attribute in NlasIterator::new(attributes).map_err(malformed)? {
        if attribute.kind_bare() == kind {
            return parse(attribute.value()).map(Some).map_err(malformed);
        }
    }
    Ok(None)
}

pub(super) fn bytes(message: &impl Emitable) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Encoding fails for an attribute of more than 64 KiB, and for an invalid IP protocol, DSCP or flow label. lvsd sends none of these.
    message.emit(&mut bytes).expect("the attributes are numbers, addresses and short names");
    bytes
}

/// The kinds of kernel objects that may have changed, according to rtnetlink notifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Changes {
    pub addresses: bool,
    pub links: bool,
    /// Whether IPv4 routes, policy rules or nexthop objects may have changed. IPv6 routes are ignored.
    pub routes: bool,
    /// Whether lvsd's local routes may have changed.
    pub local_routes: bool,
    /// Whether `tc` filters may have changed.
    pub filters: bool,
}

impl Changes {
    const ALL: Self = Self { addresses: true, links: true, routes: true, local_routes: true, filters: true };

    fn add(&mut self, datagram: &[u8]) {
        for message in messages(datagram) {
            let Ok(message) = message else {
                *self = Self::ALL;
                return;
            };
            match message.message_type() {
                libc::RTM_NEWADDR | libc::RTM_DELADDR => self.addresses = true,
                libc::RTM_NEWLINK | libc::RTM_DELLINK => self.links = true,
                libc::RTM_NEWROUTE | libc::RTM_DELROUTE => match RouteHeader::parse(message.payload()) {
                    Ok(header) if is_local_route(&header) => self.local_routes = true,
                    Ok(header) if header.address_family == AddressFamily::Inet6 => {}
                    _ => self.routes = true,
                },
                libc::RTM_NEWRULE | libc::RTM_DELRULE | RTM_NEWNEXTHOP | RTM_DELNEXTHOP => self.routes = true,
                // A new qdisc removes no filter, and the kernel also sends `RTM_NEWQDISC` for each of lvsd's own queries.
                libc::RTM_DELQDISC | libc::RTM_NEWTFILTER | libc::RTM_DELTFILTER | RTM_DELCHAIN => {
                    self.filters = true
                }
                _ => {}
            }
        }
    }
}

/// Receives rtnetlink notifications. Its file descriptor is readable while notifications are pending.
#[derive(Debug)]
pub struct NetlinkMonitor(Subscription);

impl NetlinkMonitor {
    /// Listens for rtnetlink notifications in the network namespace of the calling thread.
    pub fn open() -> Result<Self, Error> {
        listen().map(Self).map_err(|cause| Error::new(Operation::Listen, cause))
    }

    /// Returns what has changed since the last call, without blocking.
    pub fn drain(&mut self) -> Result<Changes, Error> {
        let mut changes = Changes::default();
        let drained = self.0.drain(|datagram| match datagram {
            Some(datagram) => changes.add(datagram),
            None => changes = Changes::ALL,
        });
        drained.map(|()| changes).map_err(|cause| Error::new(Operation::Listen, cause))
    }
}

impl AsFd for NetlinkMonitor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.socket.as_fd()
    }
}

#[expect(clippy::cast_sign_loss, reason = "the groups are bits")]
fn listen() -> io::Result<Subscription> {
    let groups = libc::RTMGRP_LINK
        | libc::RTMGRP_IPV4_IFADDR
        | libc::RTMGRP_IPV6_IFADDR
        | libc::RTMGRP_IPV4_ROUTE
        | libc::RTMGRP_IPV6_ROUTE
        | libc::RTMGRP_IPV4_RULE
        | libc::RTMGRP_TC;
    Subscription::open(libc::NETLINK_ROUTE, groups as u32 | 1 << (RTNLGRP_NEXTHOP - 1))
}
