//! Links, addresses and routes of one namespace over rtnetlink. In an emulated guest, starting `ip` takes a tenth of a
//! second.

use std::{io, net::IpAddr, os::fd::AsRawFd, sync::Mutex};

use ipnet::IpNet;
use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_MULTIPART, NLM_F_REQUEST, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, Nla,
};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage as Message,
    address::{AddressAttribute, AddressHeaderFlags, AddressMessage},
    link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage},
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
        RouteType,
    },
};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::{NETLINK_ROUTE, NLMSG_DONE, NLMSG_ERROR};

use super::namespace::Namespace;

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// A netlink socket of one namespace. It panics on errors, since they are mistakes of the test.
pub struct Rtnl(Mutex<Socket>);

impl Rtnl {
    pub fn new() -> Self {
        let socket = Socket::new(NETLINK_ROUTE).expect("a netlink socket");
        socket.bind_auto().expect("a netlink address");
        socket.connect(&SocketAddr::new(0, 0)).expect("the kernel's netlink address");
        Self(Mutex::new(socket))
    }

    /// Adds a link of a kind without parameters: `bridge`, `dummy`, `ipip` or `gre`.
    pub fn add(&self, name: &str, kind: InfoKind) {
        let mut link = named(name);
        link.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(kind)]));
        self.must(&format!("add {name}"), CREATE, Message::NewLink(link));
        self.set_up(name);
    }

    /// Adds a veth pair: `name` in this namespace, connected to `bridge`, and `peer` in the other namespace.
    pub fn add_cable(&self, name: &str, bridge: &str, peer: &str, namespace: &Namespace) {
        let mut far = named(peer);
        far.attributes.push(LinkAttribute::NetNsFd(namespace.as_raw_fd()));
        let mut near = named(name);
        near.attributes.push(LinkAttribute::Controller(self.index(bridge)));
        near.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(far)])),
        ]));
        self.must(&format!("add {name}"), CREATE, Message::NewLink(near));
        self.set_up(name);
        namespace.rtnl.set_up(peer);
    }

    pub fn set_up(&self, name: &str) {
        self.set_flags(name, LinkFlags::Up);
    }

    pub fn set_down(&self, name: &str) {
        self.set_flags(name, LinkFlags::empty());
    }

    pub fn set_mac(&self, name: &str, mac: [u8; 6]) {
        let mut link = named(name);
        link.attributes.push(LinkAttribute::Address(mac.to_vec()));
        self.must(&format!("set the MAC address of {name}"), 0, Message::SetLink(link));
    }

    fn set_flags(&self, name: &str, flags: LinkFlags) {
        let mut link = named(name);
        link.header.flags = flags;
        link.header.change_mask = LinkFlags::Up;
        self.must(&format!("set {name} {flags:?}"), 0, Message::SetLink(link));
    }

    /// Adds an address without duplicate address detection, which would delay its use by a second or two.
    pub fn add_address(&self, link: &str, address: IpNet) {
        let mut message = AddressMessage::default();
        message.header.family = family(address.addr());
        message.header.prefix_len = address.prefix_len();
        message.header.index = self.index(link);
        message.header.flags = AddressHeaderFlags::NoDad;
        message.attributes.push(AddressAttribute::Local(address.addr()));
        message.attributes.push(AddressAttribute::Address(address.addr()));
        self.must(&format!("add {address} on {link}"), CREATE, Message::NewAddress(message));
    }

    pub fn add_route(&self, destination: IpNet, gateway: IpAddr) {
        let mut message = RouteMessage::default();
        message.header.address_family = family(gateway);
        message.header.destination_prefix_length = destination.prefix_len();
        message.header.table = RouteHeader::RT_TABLE_MAIN;
        message.header.protocol = RouteProtocol::Static;
        message.header.scope = RouteScope::Universe;
        message.header.kind = RouteType::Unicast;
        if destination.prefix_len() > 0 {
            let network = RouteAddress::from(destination.network());
            message.attributes.push(RouteAttribute::Destination(network));
        }
        message.attributes.push(RouteAttribute::Gateway(gateway.into()));
        self.must(&format!("add {destination} via {gateway}"), CREATE, Message::NewRoute(message));
    }

    /// Returns the number of gateways of the route to one address.
    pub fn next_hops(&self, destination: IpAddr) -> usize {
        let length = if destination.is_ipv4() { 32 } else { 128 };
        let mut question = RouteMessage::default();
        question.header.address_family = family(destination);
        question.header.destination_prefix_length = length;
        question.header.flags = RouteFlags::FibMatch;
        question.attributes.push(RouteAttribute::Destination(destination.into()));
        match self.request(0, Message::GetRoute(question)).as_deref() {
            // Without such a route, the kernel finds the route to a larger network or none.
            Ok([Message::NewRoute(route)]) if route.header.destination_prefix_length == length => {
                let gateways = route.attributes.iter().map(|attribute| match attribute {
                    RouteAttribute::Gateway(_) => 1,
                    RouteAttribute::MultiPath(next_hops) => next_hops.len(),
                    _ => 0,
                });
                gateways.sum()
            }
            _ => 0,
        }
    }

    /// Whether the interface with this index has the address. Tests ask that often, and `getifaddrs` would also describe all links.
    pub fn has_address(&self, index: u32, address: IpAddr) -> bool {
        let mut query = AddressMessage::default();
        query.header.family = family(address);
        // Tests call this a hundred times a second, and parsing all attributes would take most of their time. A message has a header of 16
        // bytes, then `ifaddrmsg` with the index in its last 4 of 8 bytes, and then attributes at multiples of 4.
        let wanted = AddressAttribute::Address(address);
        let mut attribute = Vec::new();
        wanted.emit(&mut attribute).expect("an attribute");
        let entries =
            self.exchange(NLM_F_DUMP, Message::GetAddress(query)).expect("the kernel lists addresses");
        entries.iter().any(|entry| {
            entry[20..24] == index.to_ne_bytes()
                && entry[24..].windows(attribute.len()).step_by(4).any(|it| it == attribute)
        })
    }

    fn index(&self, name: &str) -> u32 {
        match self.request(0, Message::GetLink(named(name))).as_deref() {
            Ok([Message::NewLink(link)]) => link.header.index,
            other => panic!("link {name}: {other:?}"),
        }
    }

    fn must(&self, what: &str, flags: u16, message: Message) {
        if let Err(error) = self.request(NLM_F_ACK | flags, message) {
            panic!("{what}: {error}");
        }
    }

    fn request(&self, flags: u16, message: Message) -> io::Result<Vec<Message>> {
        let parse =
            |bytes: &Vec<u8>| match NetlinkMessage::deserialize(bytes).map_err(io::Error::other)?.payload {
                NetlinkPayload::InnerMessage(message) => Ok(message),
                other => Err(io::Error::other(format!("{other:?}"))),
            };
        self.exchange(flags, message)?.iter().map(parse).collect()
    }

    /// Returns the messages of the answer without parsing them.
    fn exchange(&self, flags: u16, message: Message) -> io::Result<Vec<Vec<u8>>> {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | flags;
        let request = NetlinkMessage::new(header, NetlinkPayload::from(message));
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(io::Error::other)?;

        let socket = self.0.lock().expect("the lock is not poisoned");
        socket.send(&bytes, 0)?;
        let mut messages = Vec::new();
        loop {
            let (datagram, _) = socket.recv_from_full()?;
            let mut rest = &datagram[..];
            while !rest.is_empty() {
                let length = u32::from_ne_bytes(rest[..4].try_into().expect("four bytes"));
                let [kind, flags] = [4, 6].map(|at| u16::from_ne_bytes([rest[at], rest[at + 1]]));
                let answer;
                (answer, rest) = rest.split_at(length as usize);
                if [NLMSG_DONE, NLMSG_ERROR].contains(&kind.into()) {
                    // An acknowledgement and the end of a dump have the code 0.
                    let code = i32::from_ne_bytes(answer[16..20].try_into().expect("four bytes"));
                    return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(messages) };
                }
                messages.push(answer.to_vec());
                if flags & NLM_F_MULTIPART == 0 {
                    return Ok(messages);
                }
            }
        }
    }
}

fn named(name: &str) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(name.to_owned()));
    link
}

fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}
