//! Finds other hosts that use the addresses of VIPs on this machine.
//!
//! The detector probes each address periodically, and also listens to the announcements of other hosts. Neither ARP nor neighbour discovery
//! is authenticated, so a conflict never causes the removal of an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::thread;

use failover::BootTime;
use failover::arp::Arp;
use failover::neighbour_discovery::{parse_advertisement, solicitation};
use failover::packet::{PacketError, PacketListener, PacketSocket};

use super::watch::{AddressWatch, BURST, SPACING};
use super::{MacAddr, messages};
use crate::config::Interface;
use crate::kernel::rtnetlink::Link;
use crate::kernel::state::{InterfaceAddress, KernelState};
use crate::kernel::wakeups::Wakeups;

#[derive(Debug, Default)]
pub(in crate::kernel) struct ConflictDetector {
    /// The addresses of VIPs, on this machine or not.
    vips: BTreeSet<InterfaceAddress>,
    /// The VIP addresses that this machine currently has on Ethernet interfaces.
    watched: AddressWatch,
    listeners: BTreeMap<Interface, Listener>,
    /// The VIPs, addresses or links have changed since `watched` was updated.
    outdated: bool,
}

/// Receives the ARP packets and neighbour advertisements on an interface.
#[derive(Debug)]
struct Listener {
    /// The index of the interface.
    index: u32,
    arp: PacketListener,
    /// The socket for neighbour advertisements. `None` on a machine without IPv6.
    advertisements: Option<PacketListener>,
}

impl Listener {
    fn open(interface: &Interface, index: u32) -> Result<Self, PacketError> {
        let advertisements = PacketListener::advertisements(interface.as_str()).ok();
        Ok(Self { index, arp: PacketListener::arp(index)?, advertisements })
    }

    /// The addresses that other hosts claim.
    fn advertised_addresses(&self) -> impl Iterator<Item = (IpAddr, MacAddr)> {
        let arp =
            messages(&self.arp, |frame| Arp::parse(frame).map(|arp| (arp.sender.into(), arp.sender_mac)));
        let advertisements = self.advertisements.iter().flat_map(|socket| {
            messages(socket, |message| {
                parse_advertisement(message).map(|(address, mac)| (address.into(), mac))
            })
        });
        arp.chain(advertisements)
    }
}

impl ConflictDetector {
    /// Looks for conflicts about these addresses from now on, while this machine has them.
    pub(in crate::kernel) fn set_vips(&mut self, vips: BTreeSet<InterfaceAddress>) {
        (self.vips, self.outdated) = (vips, true);
    }

    /// Notes that addresses or links have changed, so that the next poll updates the watched addresses.
    pub(in crate::kernel) fn follow_addresses(&mut self) {
        self.outdated = true;
    }

    /// Reads replies and sends the probes that are due. Returns the addresses in conflict, each with the other host's MAC address.
    pub(in crate::kernel) fn poll(
        &mut self,
        state: &KernelState,
        packets: &PacketSocket,
        wakeups: &Wakeups,
    ) -> BTreeMap<IpAddr, MacAddr> {
        let now = BootTime::now();
        let heard: Vec<_> = self
            .listeners
            .iter()
            .flat_map(|(interface, listener)| {
                listener.advertised_addresses().map(|claim| (interface.clone(), claim))
            })
            .collect();
        // Discard the claims after a change: an address that was added or removed meanwhile may have belonged to another director.
        let is_current = !std::mem::take(&mut self.outdated);
        if is_current {
            self.receive(now, heard, state);
        } else {
            self.watch(now, state, wakeups);
        }
        self.ask(now, state, packets);
        self.watched.conflicts()
    }

    fn receive(&mut self, now: BootTime, heard: Vec<(Interface, (IpAddr, MacAddr))>, state: &KernelState) {
        for (interface, (address, mac)) in heard {
            // Another interface of this machine in the same network answers, too.
            if state.links.values().all(|link| link.mac != Some(mac)) {
                self.watched.on_claim(now, &(interface, address), mac);
            }
        }
    }

    /// Updates the watched addresses and the listening sockets to match this machine's addresses and interfaces.
    fn watch(&mut self, now: BootTime, state: &KernelState, wakeups: &Wakeups) {
        let mut present = BTreeSet::new();
        let mut ports = BTreeMap::new();
        for vip in self.vips.iter().filter(|vip| state.has_address(vip)) {
            if let Some(link) = state.links.get(&vip.interface).filter(|link| link.mac.is_some()) {
                let key = (vip.interface.clone(), vip.net.addr());
                self.watched.add(key.clone(), now);
                present.insert(key);
                ports.insert(&vip.interface, link.index);
            }
        }
        self.watched.retain(|address| present.contains(address));
        self.listeners.retain(|name, listener| ports.get(name) == Some(&listener.index));
        for (name, index) in ports {
            if !self.listeners.contains_key(name) {
                match Listener::open(name, index) {
                    Ok(listener) => {
                        listener
                            .advertisements
                            .iter()
                            .chain([&listener.arp])
                            .for_each(|socket| wakeups.add(socket));
                        self.listeners.insert(name.clone(), listener);
                    }
                    Err(error) => tracing::warn!(%error, interface = %name, "conflicts are not noticed"),
                }
            }
        }
    }

    fn ask(&mut self, now: BootTime, state: &KernelState, packets: &PacketSocket) {
        for (interface, address) in &self.watched.poll(now) {
            if let Some(link) = state.links.get(interface)
                && let Some(frame) = probe_frame(*address, interface, link, state)
                && let Err(error) = packets.send(link.index, &frame)
            {
                tracing::debug!(%error, "a conflict is noticed later");
            }
        }
    }
}

/// Probes for `addresses` on an interface, and returns the other hosts that claim them. Probing blocks for at least 300 ms.
pub fn who_has(
    interface: &Interface,
    addresses: &BTreeSet<IpAddr>,
    state: &KernelState,
) -> Result<BTreeSet<(IpAddr, MacAddr)>, PacketError> {
    let mut claims = BTreeSet::new();
    let Some(link) = state.links.get(interface).filter(|link| link.carrier) else { return Ok(claims) };
    let (listener, packets) = (Listener::open(interface, link.index)?, PacketSocket::open()?);
    let questions: Vec<_> =
        addresses.iter().filter_map(|it| probe_frame(*it, interface, link, state)).collect();
    // Each probe is sent twice in case one is lost. The last round only waits for replies.
    for burst in questions.chunks(BURST).chain(questions.chunks(BURST)).chain([&[][..]]) {
        burst.iter().try_for_each(|frame| packets.send(link.index, frame))?;
        thread::sleep(SPACING);
        claims.extend(listener.advertised_addresses().filter(|(address, _)| addresses.contains(address)));
    }
    claims.retain(|(_, mac)| state.links.values().all(|link| link.mac != Some(*mac)));
    Ok(claims)
}

/// Builds an ARP probe or a neighbour solicitation for `address`. `None` without Ethernet, and for IPv6 on an interface without a
/// link-local address, which the reply needs.
#[must_use]
pub fn probe_frame(
    address: IpAddr,
    interface: &Interface,
    link: &Link,
    state: &KernelState,
) -> Option<Vec<u8>> {
    let address = match address {
        IpAddr::V4(address) => return Some(Arp::probe(link.mac?, address).broadcast()),
        IpAddr::V6(address) => address,
    };
    let link_local = |it: &InterfaceAddress| match it.net.addr() {
        IpAddr::V6(own) if it.interface == *interface && own.is_unicast_link_local() => Some(own),
        _ => None,
    };
    let source: Ipv6Addr = state.addresses.iter().find_map(link_local)?;
    Some(solicitation(source, link.mac?, address))
}
