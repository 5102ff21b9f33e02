//! Finds other hosts that use the addresses of VIPs on this machine.
//!
//! The detector probes each address periodically, and also listens to the announcements of other hosts. Neither ARP nor neighbour discovery
//! is authenticated, so a conflict never causes the removal of an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::thread;
use std::time::{Duration, Instant};

use failover::arp::Arp;
use failover::neighbour_discovery::{parse_advertisement, solicitation};
use failover::packet::{PacketError, PacketListener, PacketSocket};

use crate::config::Interface;
use crate::kernel::rtnetlink::Link;
use crate::kernel::state::{InterfaceAddress, KernelState};
use crate::kernel::wakeups::Wakeups;

type Mac = [u8; 6];

/// The time between two probes for an address.
const INTERVAL: Duration = Duration::from_secs(10);
/// The minimum average time between any two probes. With many addresses, the interval grows to keep to ten probes per second.
const SPACING: Duration = Duration::from_millis(100);
/// The maximum number of probes in a burst, since switches rate-limit ARP.
const BURST: usize = 16;
/// The number of unanswered probes after which a conflict counts as over.
const MAX_LOST: u32 = 3;
/// How many messages are read at once, so that a flood cannot keep the caller busy.
const BATCH: usize = 512;
/// The length of an ARP frame without padding. A neighbour advertisement is shorter.
const MESSAGE_BYTES: usize = 42;

#[derive(Debug, Default)]
pub(in crate::kernel) struct ConflictDetector {
    /// The addresses of VIPs, on this machine or not.
    vips: BTreeSet<InterfaceAddress>,
    /// The VIP addresses that this machine currently has on Ethernet interfaces.
    watched: BTreeMap<(Interface, IpAddr), Watched>,
    listeners: BTreeMap<Interface, Listener>,
    /// The VIPs, addresses or links have changed since `watched` was updated.
    outdated: bool,
}

#[derive(Debug)]
struct Watched {
    next_probe: Instant,
    /// The MAC address of the conflicting host, and when any other host last claimed the address.
    other: Option<(Mac, Instant)>,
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
    fn advertised_addresses(&self) -> impl Iterator<Item = (IpAddr, Mac)> {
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

/// Reads messages. An error counts as silence: the socket returns one if the interface goes down.
fn messages<T>(socket: &PacketListener, parse: fn(&[u8]) -> Option<T>) -> impl Iterator<Item = T> {
    let mut buffer = [0; MESSAGE_BYTES];
    let messages = std::iter::from_fn(move || {
        let length = socket.receive(&mut buffer).ok().flatten()?;
        Some(buffer.get(..length).and_then(parse))
    });
    messages.take(BATCH).flatten()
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
    ) -> BTreeMap<IpAddr, Mac> {
        let now = Instant::now();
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
        self.watched.iter().filter_map(|((_, address), it)| Some((*address, it.other?.0))).collect()
    }

    fn receive(&mut self, now: Instant, heard: Vec<(Interface, (IpAddr, Mac))>, state: &KernelState) {
        for (interface, (address, mac)) in heard {
            let Some(it) = self.watched.get_mut(&(interface, address)) else { continue };
            // Another interface of this machine in the same network answers, too.
            if state.links.values().all(|link| link.mac != Some(mac)) {
                it.other = Some((it.other.map_or(mac, |(known, _)| known), now));
            }
        }
    }

    /// Updates the watched addresses and the listening sockets to match this machine's addresses and interfaces.
    fn watch(&mut self, now: Instant, state: &KernelState, wakeups: &Wakeups) {
        let mut before = std::mem::take(&mut self.watched);
        let mut ports = BTreeMap::new();
        for vip in self.vips.iter().filter(|vip| state.has_address(vip)) {
            if let Some(link) = state.links.get(&vip.interface).filter(|link| link.mac.is_some()) {
                let key = (vip.interface.clone(), vip.net.addr());
                let new = || Watched { next_probe: now, other: None };
                self.watched.insert(key.clone(), before.remove(&key).unwrap_or_else(new));
                ports.insert(&vip.interface, link.index);
            }
        }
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

    fn ask(&mut self, now: Instant, state: &KernelState, packets: &PacketSocket) {
        let count = self.watched.len().try_into().unwrap_or(u32::MAX);
        let interval = INTERVAL.max(SPACING.saturating_mul(count));
        let due = self.watched.iter_mut().filter(|(_, it)| it.next_probe <= now).take(BURST);
        for ((interface, address), it) in due {
            it.next_probe = now + interval;
            it.other = it.other.filter(|(_, heard)| now.duration_since(*heard) < interval * MAX_LOST);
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
) -> Result<BTreeSet<(IpAddr, Mac)>, PacketError> {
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
