//! The way of a pair's claims to its gateway: the interface and source address, and the sockets for claims and answers.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use config::Interface;
use failover::claim::{AddressDigest, Claim, SenderTag, Senders};
use failover::claim_frames::{Received, Request};
use failover::packet::{PacketError, PacketListener, PacketSocket};

use super::MacAddr;
use super::sockets::messages;
use crate::rtnetlink::Link;
use crate::state::InterfaceAddress;

/// How many frames of a socket are read at once, so that a flood cannot keep the caller busy.
pub const BATCH: usize = 64;
/// How often [`GatewayPath::is_answered`] asks, and how long it waits each time.
const TEST_ROUNDS: u32 = 10;
const TEST_PAUSE: Duration = Duration::from_millis(200);

/// How this machine asks for the MAC address of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayPath {
    pub interface: Interface,
    index: u32,
    pub request: Request,
}

/// What this machine knows about its networks.
#[derive(Clone, Copy, Debug)]
pub struct Networks<'a> {
    pub links: &'a BTreeMap<Interface, Link>,
    pub own_addresses: &'a BTreeSet<InterfaceAddress>,
    /// The addresses of the VIPs, which come and go, and so are no source.
    pub vips: &'a BTreeSet<IpAddr>,
    pub vip_interfaces: &'a BTreeSet<Interface>,
    /// The gateways of the default routes and of the VIPs' routes.
    pub gateways: &'a [(Interface, IpAddr)],
}

impl Networks<'_> {
    /// Chooses the interface that leads to `gateway`. `None` unless this machine has an Ethernet interface in that network, with an
    /// address of its own: a router that starts takes requests from the unspecified address for a conflict (RFC 5227, section 2.1.1).
    #[must_use]
    pub fn path_to(&self, gateway: IpAddr) -> Option<GatewayPath> {
        let mut paths = Vec::new();
        for (interface, link) in self.links {
            if let (Some(mac), Some(source)) = (link.mac, self.source(interface, gateway)) {
                let request = Request { mac, source, gateway };
                let rank = (link.carrier, self.vip_interfaces.contains(interface));
                paths.push((rank, GatewayPath { interface: interface.clone(), index: link.index, request }));
            }
        }
        // Of equal paths, `max_by_key` returns the last.
        paths.into_iter().rev().max_by_key(|(rank, _)| *rank).map(|(_, path)| path)
    }

    /// The source address of requests for `gateway` on an interface, if that interface is in the gateway's network.
    fn source(&self, interface: &Interface, gateway: IpAddr) -> Option<IpAddr> {
        let on_interface = self.own_addresses.iter().filter(|address| address.interface == *interface);
        let nets = on_interface.map(|address| address.net);
        let mut sources =
            nets.filter(|net| net.addr().is_ipv4() == gateway.is_ipv4() && !self.vips.contains(&net.addr()));
        let routes = || self.gateways.iter().filter(|(_, via)| *via == gateway);
        let is_routed = routes().any(|(through, _)| through == interface);
        let in_network = sources.clone().find(|net| net.contains(&gateway));

        if gateway.is_ipv4() {
            // With `onlink`, the gateway lies outside the networks of the interface.
            let source = in_network.or_else(|| sources.next().filter(|_| is_routed));
            return source.map(|net| net.addr());
        }
        let leads_there = if is_link_local(gateway) {
            // Each network can have another router with this address.
            is_routed || (routes().next().is_none() && self.vip_interfaces.iter().eq([interface]))
        } else {
            is_routed || in_network.is_some()
        };
        sources.map(|net| net.addr()).find(|source| leads_there && is_link_local(*source))
    }
}

const fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

impl GatewayPath {
    /// Whether the sockets of this path also serve the `other` one.
    #[must_use]
    pub fn shares_sockets_with(&self, other: &Self) -> bool {
        self.index == other.index && self.request.gateway == other.request.gateway
    }

    /// Whether a frame is the gateway's answer to a request of this path.
    #[must_use]
    pub fn is_answer(&self, received: &Received) -> bool {
        let Received::Answer { host, to } = received else { return false };
        *host == self.request.gateway && to.is_none_or(|to| to == self.request.source)
    }

    /// Tests whether the gateway answers a claim of no cluster. Blocks for up to two seconds.
    pub fn is_answered(&self) -> Result<bool, PacketError> {
        let sockets = ClaimSockets::open(self, &Senders::default())?;
        let claim = Claim {
            lease: Duration::ZERO,
            addresses: AddressDigest(0),
            is_unicast: false,
            hears_broadcasts: false,
            is_enforced: false,
            vips: Vec::new(),
        };
        for _ in 0..TEST_ROUNDS {
            sockets.send(self, SenderTag(1), &claim, None);
            thread::sleep(TEST_PAUSE);
            if sockets.receive().iter().flatten().any(|received| self.is_answer(received)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Sends claims, and receives those of the partner and the answers of the gateway. The frames of one family keep their order.
#[derive(Debug)]
pub struct ClaimSockets {
    sender: PacketSocket,
    arp: PacketListener,
    /// `None` on a machine without IPv6.
    neighbour_discovery: Option<PacketListener>,
}

impl ClaimSockets {
    /// Listens for the claims of `senders` in both families, since two directors with ping hosts can choose different hosts.
    pub fn open(path: &GatewayPath, senders: &Senders) -> Result<Self, PacketError> {
        let gateway = path.request.gateway;
        let neighbour_discovery = match PacketListener::ipv6_claims(path.interface.as_str(), gateway, senders)
        {
            Err(error) if gateway.is_ipv6() => return Err(error),
            result => result.ok(),
        };
        let arp = PacketListener::ipv4_claims(path.index, gateway, senders)?;
        Ok(Self { sender: PacketSocket::open()?, arp, neighbour_discovery })
    }

    /// Sends a claim to all hosts, or to `receiver`. An error is ignored, like the loss of a frame in the network.
    pub fn send(&self, path: &GatewayPath, sender: SenderTag, claim: &Claim, receiver: Option<MacAddr>) {
        if let Some(frame) = path.request.frame(sender, claim, receiver) {
            let _ = self.sender.send(path.index, &frame);
        }
    }

    /// Reads up to a [`BATCH`] of frames from each socket. `None` stands for a malformed frame.
    #[must_use]
    pub fn receive(&self) -> Vec<Option<Received>> {
        let mut frames: Vec<_> = messages(&self.arp, Received::from_arp).take(BATCH).collect();
        if let Some(socket) = &self.neighbour_discovery {
            frames.extend(messages(socket, Received::from_icmpv6).take(BATCH));
        }
        frames
    }

    pub fn listeners(&self) -> impl Iterator<Item = &PacketListener> {
        self.neighbour_discovery.iter().chain([&self.arp])
    }
}
