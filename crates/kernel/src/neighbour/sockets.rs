//! Builds probes and announcements, and receives the ARP packets and neighbour advertisements of other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSliceMut;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::{iter, thread};

use config::Interface;
use failover::announcement_frames::Announcement;
use failover::arp::{Arp, Operation};
use failover::neighbour_discovery::{parse_advertisement, solicitation};
use failover::packet::{PacketError, PacketListener, PacketSocket};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};

use super::MacAddr;
use super::watch::{AddressClaim, BURST, SPACING, Transmit};
use crate::rtnetlink::Link;
use crate::state::{InterfaceAddress, KernelState};
use crate::sysctl::{Sysctl, Sysctls};

/// How many ARP packets or neighbour advertisements are read at once, so that a flood cannot keep the caller busy. By default the kernel
/// queues fewer, so all replies to a probe are read before its result is determined.
const BATCH: usize = 512;
/// The size of the receive buffer: room for a frame with a pair's claim of all VIPs.
const MESSAGE_BYTES: usize = 512;

/// Receives ARP packets and neighbour advertisements on the interfaces of VIPs.
#[derive(Debug, Default)]
pub struct Listeners(BTreeMap<Interface, Listener>);

#[derive(Debug)]
struct Listener {
    index: u32,
    arp: PacketListener,
    /// The socket for neighbour advertisements. `None` on a machine without IPv6.
    advertisements: Option<PacketListener>,
}

impl Listener {
    fn open(interface: &Interface, index: u32) -> Result<Self, PacketError> {
        let advertisements = PacketListener::advertisements(interface.as_str()).ok();
        let advertisements =
            advertisements.filter(|socket| setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true).is_ok());
        Ok(Self { index, arp: PacketListener::arp(index)?, advertisements })
    }
}

impl Listeners {
    /// Listens for ARP and neighbour advertisements on exactly these interfaces, except those that do not exist or are not Ethernet.
    pub fn listen(&mut self, links: &BTreeMap<Interface, Link>, interfaces: &BTreeSet<Interface>) {
        let mut before = std::mem::take(&mut self.0);
        for (name, link) in
            links.iter().filter(|(name, link)| link.mac.is_some() && interfaces.contains(name))
        {
            let existing = before.remove(name).filter(|listener| listener.index == link.index);
            match existing.map_or_else(|| Listener::open(name, link.index), Ok) {
                Ok(listener) => {
                    self.0.insert(name.clone(), listener);
                }
                Err(error) => tracing::warn!(%error, interface = %name, "neighbours are not heard"),
            }
        }
    }

    pub fn sockets(&self) -> impl Iterator<Item = &PacketListener> {
        self.0.values().flat_map(|listener| listener.advertisements.iter().chain([&listener.arp]))
    }

    pub fn arp(&self) -> impl Iterator<Item = (Interface, Arp)> {
        self.0.iter().flat_map(|(name, listener)| {
            let frames = messages(&listener.arp, Arp::parse).take(BATCH);
            frames.flatten().map(|arp| (name.clone(), arp))
        })
    }

    /// The neighbour advertisements, each with the address to which it was sent.
    pub fn advertisements(&self) -> impl Iterator<Item = (AddressClaim, IpAddr)> {
        self.0.iter().flat_map(|(name, listener)| {
            let received =
                iter::from_fn(move || receive_advertisement(listener.advertisements.as_ref()?, name));
            received.take(BATCH).flatten()
        })
    }

    /// The address claims of other hosts, by ARP and neighbour discovery. Ignores this machine's further interfaces in the same network.
    pub(crate) fn claims(&self, links: &BTreeMap<Interface, Link>) -> impl Iterator<Item = AddressClaim> {
        let is_own = |mac| links.values().any(|link| link.mac == Some(mac));
        let arp = self.arp().map(move |(interface, arp)| {
            let is_solicited = arp.operation == Operation::Reply && is_own(arp.target_mac);
            AddressClaim { interface, address: arp.sender.into(), mac: arp.sender_mac, is_solicited }
        });
        arp.chain(self.advertisements().map(|(claim, _)| claim)).filter(move |claim| !is_own(claim.mac))
    }
}

/// Reads the waiting messages of a socket. `None` stands for a malformed one. An error counts as silence: the socket returns one if the
/// interface goes down.
pub(super) fn messages<T>(
    socket: &PacketListener,
    parse: fn(&[u8]) -> Option<T>,
) -> impl Iterator<Item = Option<T>> {
    let mut buffer = [0; MESSAGE_BYTES];
    iter::from_fn(move || {
        let length = socket.receive(&mut buffer).ok().flatten()?;
        Some(buffer.get(..length).and_then(parse))
    })
}

/// Reads one message. The outer `None` stands for silence, and the inner `None` for a message that is no advertisement.
#[expect(clippy::option_option, reason = "the caller flattens the items of an iterator")]
fn receive_advertisement(
    socket: &PacketListener,
    interface: &Interface,
) -> Option<Option<(AddressClaim, IpAddr)>> {
    let mut buffer = [0; MESSAGE_BYTES];
    let mut parts = [IoSliceMut::new(&mut buffer)];
    let mut control = nix::cmsg_space!(nix::libc::in6_pktinfo);
    let message =
        recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty()).ok()?;
    let length = message.bytes;
    let destination = message.cmsgs().into_iter().flatten().find_map(|item| match item {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    let claim = buffer.get(..length).and_then(parse_advertisement).map(|(address, mac, is_solicited)| {
        AddressClaim { interface: interface.clone(), address: address.into(), mac, is_solicited }
    });
    Some(claim.zip(destination))
}

/// The frames that announce or probe an address, and the index of their interface. `None` if the interface cannot send such frames.
#[must_use]
pub fn frames(
    (InterfaceAddress { interface, net }, transmit): &(InterfaceAddress, Transmit),
    links: &BTreeMap<Interface, Link>,
    own_addresses: &BTreeSet<InterfaceAddress>,
) -> Option<(u32, Vec<Vec<u8>>)> {
    let link = links.get(interface)?;
    let address = net.addr();
    if *transmit == Transmit::Probe {
        return Some((link.index, vec![probe_frame(address, interface, link, own_addresses)?]));
    }
    let forwards =
        || Sysctls::default().read(&Sysctl::Ipv6Forward).is_ok_and(|value| value == Some(true.into()));
    let router = address.is_ipv6() && forwards();
    Some((link.index, Announcement { address, mac: link.mac?, router }.frames()))
}

/// Probes for `addresses` on an interface, and returns the other hosts that claim them. Probing blocks for at least 300 ms.
pub fn who_has(
    interface: &Interface,
    addresses: &BTreeSet<IpAddr>,
    state: &KernelState,
) -> Result<BTreeSet<(IpAddr, MacAddr)>, PacketError> {
    let mut claims = BTreeSet::new();
    let Some(link) = state.links.get(interface).filter(|link| link.carrier) else { return Ok(claims) };
    let listeners = Listeners([(interface.clone(), Listener::open(interface, link.index)?)].into());
    let packets = PacketSocket::open()?;
    let probes: Vec<_> = addresses
        .iter()
        .filter_map(|address| probe_frame(*address, interface, link, &state.addresses))
        .collect();
    // Each probe is sent twice in case one is lost. The last round only waits for replies.
    let empty_burst: &[Vec<u8>] = &[];
    for burst in probes.chunks(BURST).chain(probes.chunks(BURST)).chain([empty_burst]) {
        burst.iter().try_for_each(|frame| packets.send(link.index, frame))?;
        thread::sleep(SPACING);
        let heard = listeners.claims(&state.links).filter(|claim| addresses.contains(&claim.address));
        claims.extend(heard.map(|claim| (claim.address, claim.mac)));
    }
    Ok(claims)
}

/// Builds an ARP probe or a neighbour solicitation for `address`. `None` without Ethernet, and for IPv6 on an interface without a
/// link-local address, which the reply needs.
#[must_use]
pub fn probe_frame(
    address: IpAddr,
    interface: &Interface,
    link: &Link,
    own: &BTreeSet<InterfaceAddress>,
) -> Option<Vec<u8>> {
    let address = match address {
        IpAddr::V4(address) => return Some(Arp::probe(link.mac?, address).broadcast()),
        IpAddr::V6(address) => address,
    };
    let link_local = |candidate: &InterfaceAddress| match candidate.net.addr() {
        IpAddr::V6(ip) if candidate.interface == *interface && ip.is_unicast_link_local() => Some(ip),
        _ => None,
    };
    let source: Ipv6Addr = own.iter().find_map(link_local)?;
    Some(solicitation(source, link.mac?, address))
}
