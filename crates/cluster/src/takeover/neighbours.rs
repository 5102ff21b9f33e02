//! Uses ARP and neighbour discovery to find out whether the addresses of a VIP are free, whether neighbours have learnt a VIP's new
//! location, and whether its interface passes packets. Claims of other hosts are passed on to the `AddressWatch`.
//!
//! ARP is not authenticated. Its results may delay a takeover or lower a director's rank, but only a lease allows an address.
//!
//! `Neighbours` runs on the `takeover` thread and reports `ArpEvent`s. `requests` paces all requests, `probe` judges who has an
//! address, and `link_probe` tests interfaces.

pub(crate) mod link_probe;
mod probe;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::time::Duration;

use config::Interface;
use failover::arp::{Arp, Operation};
use failover::{BootTime, NodeId, VipId};
use kernel::Link;
use kernel::neighbour::MacAddr;
use kernel::neighbour::sockets::Listeners;
use kernel::neighbour::watch::AddressClaim;

use crate::report::Announced;

use link_probe::LinkProbes;
use probe::Probe;
use requests::{ArpRequest, ArpRequests, BURST_INTERVAL, Confirmation, KnownHosts};

pub(crate) use probe::{ProbeResult, Target};

/// The time between two ARP requests to a neighbour that does not reply. They are sent after 0, 100 ms, 300 ms, 1 s and 3 s.
const CONFIRM_GAPS: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(700),
    Duration::from_secs(2),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ArpEvent {
    /// The probe for a VIP's addresses has ended.
    Probed(VipId, ProbeResult),
    /// A neighbour has replied to ARP requests from all addresses of a VIP.
    Confirmed(VipId, IpAddr),
    /// Another host claims an address, which may belong to a VIP of this node.
    Claim(AddressClaim),
}

#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    interfaces: BTreeMap<Interface, Port>,
    listeners: Listeners,
    /// The MAC addresses of all interfaces of this machine, to ignore its own frames.
    own_macs: BTreeSet<MacAddr>,
    requests: ArpRequests,
    pub(super) link_probes: LinkProbes,
    directors: KnownHosts,
    /// The link addresses of the directors that no node has ever heard.
    unheard: BTreeMap<IpAddr, NodeId>,
    /// The MAC addresses of the realservers, resolved only on demand; see [`resolve_realservers`](Self::resolve_realservers).
    realservers: KnownHosts,
    probes: BTreeMap<VipId, Probe>,
    /// The addresses of VIPs on this node.
    own_addresses: BTreeMap<IpAddr, Interface>,
    confirmations: BTreeMap<VipId, Confirmation>,
}

/// An Ethernet interface to which VIPs are assigned, or which leads to the fallback of a routed VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Port {
    index: u32,
    mac: MacAddr,
    carrier: bool,
}

impl Neighbours {
    /// Listens for ARP on exactly these interfaces, except those that do not exist or are not Ethernet.
    pub(crate) fn listen(&mut self, links: &BTreeMap<Interface, Link>, interfaces: &BTreeSet<Interface>) {
        self.set_interfaces(links, interfaces);
        self.listeners.listen(links, interfaces);
    }

    fn set_interfaces(&mut self, links: &BTreeMap<Interface, Link>, interfaces: &BTreeSet<Interface>) {
        // A killed keepalived leaves its virtual MAC address behind, with which the master on another machine still answers.
        self.own_macs =
            links.values().filter(|link| !link.has_virtual_mac()).filter_map(|link| link.mac).collect();
        let ports = interfaces.iter().filter_map(|name| {
            let link = links.get(name)?;
            Some((name.clone(), Port { index: link.index, mac: link.mac?, carrier: link.carrier }))
        });
        let ports: BTreeMap<Interface, Port> = ports.collect();
        if self.interfaces == ports {
            return;
        }

        for (name, port) in &ports {
            let had_carrier = self.interfaces.get(name).is_some_and(|before| before.carrier);
            if !port.carrier {
                self.link_probes.end(name);
            } else if !had_carrier {
                self.link_probes.start(name.clone());
            }
        }
        for name in self.interfaces.keys() {
            if !ports.contains_key(name) {
                self.link_probes.end(name);
            }
        }

        self.interfaces = ports;
        self.directors.refresh();
        self.realservers.refresh();
    }

    /// Sets the addresses of the other directors on all links. They are resolved on every interface: a director
    /// replies on interfaces without heartbeats as well, unless `arp_ignore` forbids it.
    pub(crate) fn set_directors(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.directors.configure(addresses);
    }

    /// Sets the link addresses of the directors that no node has ever heard. Each further probe asks for them too.
    pub(crate) fn set_unheard(&mut self, links: BTreeMap<IpAddr, NodeId>) {
        self.unheard = links;
    }

    pub(crate) const fn unheard(&self) -> &BTreeMap<IpAddr, NodeId> {
        &self.unheard
    }

    pub(crate) fn set_realservers(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.realservers.configure(addresses);
    }

    /// Requests the MAC addresses of the realservers, so that the next probe recognises them. In direct routing
    /// they have the addresses of VIPs as well, and misconfigured ones answer ARP for them.
    pub(crate) fn resolve_realservers(&mut self, now: BootTime) {
        for request in self.realservers.poll(now, vip_interfaces(&self.interfaces, &self.link_probes)) {
            // Send each ARP request twice, since the first request can be lost.
            self.requests.start(now, request, vec![BURST_INTERVAL]);
        }
    }

    /// Asks twice who has each address of a VIP.
    ///
    /// [`ArpEvent::Probed`] follows after `timeout`, or later if the requests are delayed. An address on a missing
    /// interface counts as free.
    pub(crate) fn probe(&mut self, now: BootTime, vip: VipId, addresses: &[Target], timeout: Duration) {
        self.cancel_probe(vip);
        let probe = Probe::new(now, addresses, &self.unheard, timeout);
        for target in probe.targets() {
            // A shared request must not delay the other probes.
            let sharing = self.probes.values().filter(|other| other.awaits(target));
            let gap = sharing.map(Probe::gap).fold(probe.gap(), Duration::min);
            self.requests.start(now, probe_request(target), vec![gap]);
        }
        self.probes.insert(vip, probe);
    }

    /// Cancels a VIP's probe without reporting a result.
    pub(crate) fn cancel_probe(&mut self, vip: VipId) {
        let Some(probe) = self.probes.remove(&vip) else { return };
        for target in probe.targets() {
            if !self.probes.values().any(|other| other.awaits(target)) {
                self.requests.stop(&probe_request(target));
            }
        }
    }

    /// Notes that this node has an address of a VIP, which allows ARP requests from that address.
    pub(crate) fn add_address(&mut self, address: IpAddr, interface: Interface) {
        self.own_addresses.insert(address, interface);
    }

    /// Stops asking neighbours by ARP to confirm the VIP addresses that are not in `present`.
    pub(crate) fn retain_addresses(&mut self, present: &BTreeSet<IpAddr>) {
        let gone: Vec<IpAddr> =
            self.own_addresses.keys().copied().filter(|address| !present.contains(address)).collect();
        for address in gone {
            self.remove_address(address);
        }
    }

    fn remove_address(&mut self, removed: IpAddr) {
        self.own_addresses.remove(&removed);
        self.requests.stop_confirming(removed);
        for confirmation in self.confirmations.values_mut() {
            confirmation.remove_address(removed);
        }
        self.confirmations.retain(|_, confirmation| !confirmation.is_empty());
    }

    /// Sends ARP requests or neighbour solicitations from an address of a VIP to neighbours until each replies.
    ///
    /// Does nothing unless this node has the address, since all hosts that receive a request update their ARP tables.
    pub(crate) fn confirm(&mut self, now: BootTime, vip: VipId, address: IpAddr, neighbours: &[IpAddr]) {
        let Some(interface) = self.own_addresses.get(&address) else { return };
        self.confirmations.entry(vip).or_default().start(address, neighbours);
        self.requests.stop_confirming(address);
        for neighbour in neighbours.iter().copied() {
            let request = ArpRequest::Confirm { vip, interface: interface.clone(), address, neighbour };
            self.requests.start(now, request, CONFIRM_GAPS.to_vec());
        }
    }

    /// Which neighbours have confirmed a VIP's new location by an ARP reply. [`Announced::times`] is not set.
    pub(crate) fn confirmed(&self, vip: VipId) -> Announced {
        self.confirmations.get(&vip).map_or_default(Confirmation::announced)
    }

    /// Handles all frames that have arrived, and then the ARP probes that have ended.
    pub(crate) fn receive(&mut self, now: BootTime) -> Vec<ArpEvent> {
        let frames: Vec<(Interface, Arp)> = self.listeners.arp().collect();
        let mut events = Vec::new();
        for (interface, arp) in &frames {
            events.extend(self.handle(interface, arp));
        }

        let advertisements: Vec<_> = self.listeners.advertisements().collect();
        for (claim, destination) in advertisements {
            events.extend(self.handle_advertisement(claim, destination));
        }
        events.extend(self.finish_probes(now));
        events
    }

    pub(crate) fn handle(&mut self, interface: &Interface, arp: &Arp) -> Vec<ArpEvent> {
        if self.own_macs.contains(&arp.sender_mac) {
            return Vec::new();
        }
        // A request with this node's MAC address comes from the link probe of a director, which asks only a host that has just answered.
        if self.is_to_us(interface, arp) {
            self.link_probes.on_answer(interface, arp.sender.into(), arp.sender_mac);
        }
        self.directors.received(interface, arp);
        self.realservers.received(interface, arp);

        let address = arp.sender.into();
        let is_solicited = self.is_reply_to_us(interface, arp);
        let claim = AddressClaim { interface: interface.clone(), address, mac: arp.sender_mac, is_solicited };
        self.answer_probes(&claim);
        let mut events = Vec::new();
        if self.own_addresses.get(&address) == Some(interface) {
            events.push(ArpEvent::Claim(claim));
        }
        if is_solicited {
            events.extend(self.handle_confirmation(interface, arp.target.into(), address));
        }
        events
    }

    fn handle_advertisement(&mut self, claim: AddressClaim, destination: IpAddr) -> Vec<ArpEvent> {
        if self.own_macs.contains(&claim.mac) {
            return Vec::new();
        }
        self.answer_probes(&claim);
        let mut events = Vec::new();
        if claim.is_solicited {
            self.link_probes.on_answer(&claim.interface, claim.address, claim.mac);
            events.extend(self.handle_confirmation(&claim.interface, destination, claim.address));
        }
        events.push(ArpEvent::Claim(claim));
        events
    }

    fn answer_probes(&mut self, claim: &AddressClaim) {
        for probe in self.probes.values_mut() {
            probe.received(claim);
        }
    }

    /// Handles the reply of a `neighbour` to a request from `address`.
    fn handle_confirmation(
        &mut self,
        interface: &Interface,
        address: IpAddr,
        neighbour: IpAddr,
    ) -> Option<ArpEvent> {
        if self.own_addresses.get(&address) != Some(interface) {
            return None;
        }
        let (&vip, confirmation) = self
            .confirmations
            .iter_mut()
            .find(|(_, confirmation)| confirmation.awaits(address, neighbour))?;

        confirmation.received(address, neighbour);
        let interface = interface.clone();
        self.requests.stop(&ArpRequest::Confirm { vip, interface, address, neighbour });
        confirmation.is_confirmed_by(neighbour).then_some(ArpEvent::Confirmed(vip, neighbour))
    }

    fn is_to_us(&self, interface: &Interface, arp: &Arp) -> bool {
        self.interfaces.get(interface).is_some_and(|port| port.mac == arp.target_mac)
    }

    fn is_reply_to_us(&self, interface: &Interface, arp: &Arp) -> bool {
        self.is_to_us(interface, arp) && arp.operation == Operation::Reply
    }

    fn finish_probes(&mut self, now: BootTime) -> Vec<ArpEvent> {
        let mut events = Vec::new();
        self.probes.retain(|vip, probe| {
            let has_ended = probe.end().is_some_and(|at| at <= now);
            if has_ended {
                events.push(ArpEvent::Probed(*vip, probe.result(&self.directors, &self.realservers)));
            }
            !has_ended
        });
        events
    }

    /// Returns the ARP frames to send now, each with the index of its interface.
    pub(crate) fn poll(&mut self, now: BootTime) -> Vec<(u32, Vec<u8>)> {
        let is_owner = |interface: &Interface| self.own_addresses.values().any(|used| used == interface);
        let mut new_requests = self.link_probes.poll(now, is_owner);
        new_requests.extend(self.directors.poll(now, vip_interfaces(&self.interfaces, &self.link_probes)));
        for request in new_requests {
            self.requests.start(now, request, Vec::new());
        }

        let requests = self.requests.poll(now);
        for request in &requests {
            if let ArpRequest::Probe { interface, address } = request {
                let target = (interface.clone(), *address);
                self.probes.values_mut().for_each(|probe| probe.sent(now, &target));
            }
        }

        let frame = |request: &ArpRequest| {
            let interface = request.interface();
            // Sending on an interface that is down would cause an error event each time.
            let port = self.interfaces.get(interface).filter(|port| port.carrier)?;
            Some((port.index, request.frame(port.mac, self.link_probes.link_local(interface))?))
        };
        requests.iter().filter_map(frame).collect()
    }

    /// The next ARP timer deadline, by which [`receive`](Self::receive) and [`poll`](Self::poll) must be called.
    pub(crate) fn poll_timeout(&self) -> Option<BootTime> {
        let has_vips = vip_interfaces(&self.interfaces, &self.link_probes).next().is_some();
        let directors = if has_vips { self.directors.poll_timeout() } else { None };
        let probes = self.probes.values().filter_map(Probe::end);
        let timeouts = [self.requests.poll_timeout(), directors, self.link_probes.poll_timeout()];
        probes.chain(timeouts.into_iter().flatten()).min()
    }

    /// The ARP sockets, to poll for incoming frames.
    pub(crate) fn fds(&self) -> impl Iterator<Item = &dyn AsFd> {
        self.listeners.sockets().map(|listener| listener as &dyn AsFd)
    }
}

fn probe_request((interface, address): &Target) -> ArpRequest {
    ArpRequest::Probe { interface: interface.clone(), address: *address }
}

/// The interfaces on which takeovers need the MAC addresses of directors and realservers.
fn vip_interfaces<'a>(
    interfaces: &'a BTreeMap<Interface, Port>,
    link_probes: &'a LinkProbes,
) -> impl Iterator<Item = &'a Interface> {
    interfaces.keys().filter(|interface| !link_probes.lacks_vip(interface))
}
