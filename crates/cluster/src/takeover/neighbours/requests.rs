//! The ARP requests and neighbour solicitations that this node sends, their pacing, and the neighbours that have replied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use std::vec::IntoIter;

use config::Interface;
use failover::arp::Arp;
use failover::neighbour_discovery::solicitation;
use failover::{BootTime, VipId};
use kernel::neighbour::MacAddr;

use crate::report::Announced;

/// At most this many requests are sent within [`BURST_INTERVAL`], since switches limit the rate of ARP.
pub(super) const BURST: usize = 16;
pub(super) const BURST_INTERVAL: Duration = Duration::from_millis(10);
/// How often the MAC addresses of [`KnownHosts`] are requested.
const REFRESH: Duration = Duration::from_secs(60);

/// An ARP request to send, or a neighbour solicitation for IPv6. The variants are in the order of their priority: `Probe` delays a takeover.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ArpRequest {
    /// Asks whether any host has an address. The probes of several VIPs can share one request.
    Probe { interface: Interface, address: IpAddr },
    /// Asks a neighbour for its own address. The request comes from the address of a VIP, so the neighbour learns
    /// where that is, and its reply confirms it.
    Confirm { vip: VipId, interface: Interface, address: IpAddr, neighbour: IpAddr },
    /// Asks a host whether it hears this director. With the host's `mac`, the request disturbs nobody else.
    Test { interface: Interface, source: IpAddr, host: IpAddr, mac: Option<MacAddr> },
    /// Asks for the MAC address of another director or of a realserver.
    Resolve { interface: Interface, address: Ipv4Addr },
}

impl ArpRequest {
    pub(super) const fn interface(&self) -> &Interface {
        match self {
            Self::Probe { interface, .. }
            | Self::Confirm { interface, .. }
            | Self::Test { interface, .. }
            | Self::Resolve { interface, .. } => interface,
        }
    }

    /// Builds the request's frame for an interface with these addresses. `None` if the addresses of the request have different families,
    /// or if a probe for IPv6 lacks the link-local address that its answer needs.
    pub(super) fn frame(&self, own_mac: MacAddr, link_local: Option<IpAddr>) -> Option<Vec<u8>> {
        let (from, to, target_mac) = match *self {
            Self::Probe { address: IpAddr::V4(address), .. } | Self::Resolve { address, .. } => {
                return Some(Arp::probe(own_mac, address).broadcast());
            }
            Self::Probe { address, .. } => (link_local?, address, None),
            Self::Confirm { address, neighbour, .. } => (address, neighbour, None),
            Self::Test { source, host, mac, .. } => (source, host, mac),
        };
        match (from, to, target_mac) {
            (IpAddr::V4(from), IpAddr::V4(to), None) => Some(Arp::request(own_mac, from, to).broadcast()),
            (IpAddr::V4(from), IpAddr::V4(to), Some(target_mac)) => {
                Some(Arp { target_mac, ..Arp::request(own_mac, from, to) }.unicast())
            }
            (IpAddr::V6(from), IpAddr::V6(to), _) => Some(solicitation(from, own_mac, to)),
            _ => None,
        }
    }
}

/// The ARP requests that are still to be sent. If [`poll`](Self::poll) is called late, later requests are delayed as well, so that there is
/// no burst.
#[derive(Debug, Default)]
pub(super) struct ArpRequests {
    pending: BTreeMap<ArpRequest, Schedule>,
    /// When the latest ARP requests were sent, at most [`BURST`] of them, the oldest first.
    sent: VecDeque<BootTime>,
}

#[derive(Debug)]
struct Schedule {
    due: BootTime,
    /// The delay before each remaining retransmission of the ARP request.
    gaps: IntoIter<Duration>,
}

impl ArpRequests {
    /// Sends an ARP request now, and again after each of the delays in `gaps`.
    pub(super) fn start(&mut self, now: BootTime, request: ArpRequest, gaps: Vec<Duration>) {
        self.pending.insert(request, Schedule { due: now, gaps: gaps.into_iter() });
    }

    pub(super) fn stop(&mut self, request: &ArpRequest) {
        self.pending.remove(request);
    }

    /// Stops asking neighbours to confirm an address of a VIP.
    pub(super) fn stop_confirming(&mut self, source: IpAddr) {
        self.retain(|request| !matches!(request, ArpRequest::Confirm { address, .. } if *address == source));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&ArpRequest) -> bool) {
        self.pending.retain(|request, _| keep(request));
    }

    /// Returns the ARP requests to send now.
    pub(super) fn poll(&mut self, now: BootTime) -> Vec<ArpRequest> {
        self.sent.retain(|at| now < *at + BURST_INTERVAL);
        let mut requests = Vec::new();
        self.pending.retain(|request, schedule| {
            if self.sent.len() == BURST || now < schedule.due {
                return true;
            }
            self.sent.push_back(now);
            requests.push(request.clone());
            // A request stays pending while it has another retransmission.
            let gap = schedule.gaps.next();
            schedule.due = now + gap.unwrap_or_default();
            gap.is_some()
        });
        requests
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        let due = self.pending.values().map(|schedule| schedule.due).min()?;
        match self.sent.front() {
            Some(oldest) if self.sent.len() == BURST => Some(due.max(*oldest + BURST_INTERVAL)),
            _ => Some(due),
        }
    }
}

/// Which neighbours know the location of a VIP: for each neighbour, the addresses of the VIP from which it was sent ARP requests, and
/// whether it has replied.
#[derive(Debug, Default)]
pub(super) struct Confirmation(BTreeMap<IpAddr, BTreeMap<IpAddr, bool>>);

impl Confirmation {
    /// Replaces the neighbours that must confirm the new location of a VIP address.
    pub(super) fn start(&mut self, address: IpAddr, neighbours: &[IpAddr]) {
        self.remove_address(address);
        for neighbour in neighbours {
            self.0.entry(*neighbour).or_default().insert(address, false);
        }
    }

    pub(super) fn remove_address(&mut self, address: IpAddr) {
        self.0.retain(|_, replied| {
            replied.remove(&address);
            !replied.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a neighbour still has to reply to a request from `address`.
    pub(super) fn awaits(&self, address: IpAddr, neighbour: IpAddr) -> bool {
        self.0.get(&neighbour).is_some_and(|replied| replied.get(&address) == Some(&false))
    }

    /// Records an ARP reply that this confirmation [`awaits`](Self::awaits).
    pub(super) fn received(&mut self, address: IpAddr, neighbour: IpAddr) {
        if let Some(replied) = self.0.get_mut(&neighbour) {
            replied.insert(address, true);
        }
    }

    /// Whether a neighbour has confirmed all addresses of the VIP.
    pub(super) fn is_confirmed_by(&self, neighbour: IpAddr) -> bool {
        self.0.get(&neighbour).is_some_and(is_complete)
    }

    pub(super) fn announced(&self) -> Announced {
        let complete = self.0.iter().filter(|(_, replied)| is_complete(replied));
        Announced {
            asked: self.0.keys().copied().collect(),
            confirmed: complete.map(|(neighbour, _)| *neighbour).collect(),
            ..Announced::default()
        }
    }
}

fn is_complete(replied: &BTreeMap<IpAddr, bool>) -> bool {
    replied.values().all(|replied| *replied)
}

/// The MAC addresses of hosts whose IPv4 addresses are configured, used to tell which host has replied to a probe.
/// A host that does not reply any more stays known, since the host to be recognised is often one that has just
/// failed.
#[derive(Debug, Default)]
pub(super) struct KnownHosts {
    addresses: BTreeSet<Ipv4Addr>,
    macs: BTreeMap<(Interface, Ipv4Addr), MacAddr>,
    next_request: BootTime,
}

impl KnownHosts {
    pub(super) fn configure(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.macs.retain(|(_, address), _| addresses.contains(address));
        self.addresses = addresses;
        self.refresh();
    }

    /// Requests the known hosts' MAC addresses by ARP again at the next [`poll`](Self::poll).
    pub(super) const fn refresh(&mut self) {
        self.next_request = BootTime::from_origin(Duration::ZERO);
    }

    pub(super) fn received(&mut self, interface: &Interface, arp: &Arp) {
        if self.addresses.contains(&arp.sender) {
            self.macs.insert((interface.clone(), arp.sender), arp.sender_mac);
        }
    }

    pub(super) fn contains(&self, mac: MacAddr) -> bool {
        self.macs.values().any(|known| *known == mac)
    }

    /// Returns the ARP requests for the known hosts' MAC addresses on each interface, if a refresh is due.
    pub(super) fn poll<'a>(
        &mut self,
        now: BootTime,
        interfaces: impl Iterator<Item = &'a Interface>,
    ) -> Vec<ArpRequest> {
        if now < self.next_request {
            return Vec::new();
        }
        self.next_request = now + REFRESH;
        let requests = |interface: &'a Interface| {
            let addresses = self.addresses.iter();
            addresses.map(|address| ArpRequest::Resolve { interface: interface.clone(), address: *address })
        };
        interfaces.flat_map(requests).collect()
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        (!self.addresses.is_empty()).then_some(self.next_request)
    }
}
