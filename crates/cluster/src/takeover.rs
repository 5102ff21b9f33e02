//! Takes over VIPs: probes whether another host has the addresses, waits for the SNAT rules, adds the addresses,
//! announces them, and checks that neighbours have learnt the new location.
//!
//! `Takeover` runs these steps on the `takeover` thread, since the kernel can delay address changes for seconds. The cluster thread sends
//! `Command`s and polls for each `Reply` through `TakeoverThread`.
//!
//! - `addresses` keeps the addresses on their interfaces while this node has the lease, and sends the announcements.
//! - `neighbours` uses ARP for probes before a takeover, confirmations, and testing links. `hosts` chooses whom it asks.
//! - `retries` paces the attempts to add the addresses that a VIP still lacks.
//! - `unheard` leaves VIPs to directors that answer for them, but that no node has ever heard.
//! - `interfaces` wraps the kernel in a trait that tests replace.
//! - `stale` and `adopt` run outside the thread. They handle addresses left by an earlier lvsd process or by another program.

pub(super) mod addresses;
pub(super) mod adopt;
mod hosts;
pub(super) mod interfaces;
pub(super) mod neighbours;
mod retries;
#[cfg(test)]
mod tests;
mod thread;
mod unheard;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use config::Interface;
use failover::{BootTime, NodeId, VipFault, VipId};
use ipnet::IpNet;
use kernel::InterfaceAddress;
use kernel::lease_filter::Lease;
use kernel::nat::{Outcome as RulesOutcome, Revision, Rules};
use kernel::neighbour::watch::Claim;
use kernel::rtnetlink::Error;

use super::os;
use super::report::{Announced, ClusterEvent};
use super::settings::{TakeoverConfig, v4};
use addresses::{Acquisition, LinkChange, Outcome, VipAddresses};
use hosts::Hosts;
use interfaces::{Interfaces, Linux};
use neighbours::{ArpEvent, Neighbours, ProbeResult};
use retries::{Attempt, Retries};
use unheard::{UnheardDirectors, Verdict};

pub(super) use thread::{Command, Reply, Status, TakeoverThread};

/// How long a VIP with an address that an unknown host uses is reported as faulty, before this node may try again.
const ADDRESS_IN_USE_HOLD: Duration = Duration::from_secs(30);
/// The bounds of the ARP probe timeout, which is 1/15 of the deadtime.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(5);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the result of an ARP probe for a VIP's addresses is valid.
const PROBE_VALID: Duration = Duration::from_secs(1);
/// How often the default gateways are looked up while addresses stay the same. Routes can change too often to follow each change.
const GATEWAY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Takeover<I = Linux> {
    addresses: VipAddresses<I>,
    neighbours: Neighbours,
    /// See [`TakeoverConfig::peers`].
    peers: BTreeSet<Ipv4Addr>,
    unheard: UnheardDirectors,
    probes: BTreeMap<VipId, ProbeState>,
    probe_timeout: Duration,
    rules: Rules,
    /// The latest request for the SNAT rules of each VIP that has any.
    rules_revisions: BTreeMap<VipId, Revision>,
    /// The VIPs whose addresses are added once their SNAT rules are in the kernel.
    awaiting_rules: BTreeSet<VipId>,
    retries: Retries,
    /// The VIPs that were last reported as serving.
    serving: BTreeSet<VipId>,
    /// See [`VipAddresses::vips_without_ipv6`].
    without_ipv6: BTreeSet<VipId>,
    /// The VIPs with an address that an unknown host uses.
    in_use: BTreeMap<VipId, AddressInUse>,
    hosts: Hosts,
    next_gateway_lookup: BootTime,
    /// See [`TakeoverConfig::unprobed`].
    unprobed: BTreeSet<IpAddr>,
    events: Vec<ClusterEvent>,
}

struct AddressInUse {
    /// The addresses of the VIP at the end of the probe.
    probed: Vec<InterfaceAddress>,
    /// The fault must last until the DC has taken the VIP away, since only a new grant starts another takeover.
    is_released: bool,
    /// The end of [`ADDRESS_IN_USE_HOLD`].
    until: BootTime,
}

/// The state of the ARP probe that precedes a VIP takeover.
#[derive(Clone, Copy, Debug)]
enum ProbeState {
    /// An ARP probe started before the lease is granted, because the VIP's owner is silent.
    Early,
    /// An ARP probe that started before the lease was granted has ended, at this time and with this result.
    Finished(BootTime, ProbeResult),
    /// An ARP probe whose result decides whether the VIP is acquired. `is_last` if this is the second probe, which is not repeated.
    Acquiring { is_last: bool },
}

impl<I: Interfaces> Takeover<I> {
    /// Resumes the VIPs whose leases are still valid, and removes the addresses of all others.
    pub(super) fn new(interfaces: I, config: &TakeoverConfig, rules: Rules) -> Result<Self, Error> {
        let mut takeover = Self {
            addresses: VipAddresses::new(
                interfaces,
                &config.vips,
                config.realservers.clone(),
                config.deadtime,
            )?,
            neighbours: Neighbours::default(),
            peers: BTreeSet::new(),
            unheard: UnheardDirectors::default(),
            probes: BTreeMap::new(),
            probe_timeout: Duration::ZERO,
            rules,
            rules_revisions: BTreeMap::new(),
            awaiting_rules: BTreeSet::new(),
            retries: Retries::default(),
            serving: BTreeSet::new(),
            without_ipv6: BTreeSet::new(),
            in_use: BTreeMap::new(),
            hosts: Hosts::default(),
            next_gateway_lookup: BootTime::default(),
            unprobed: BTreeSet::new(),
            events: Vec::new(),
        };
        takeover.set_config(config);

        for (vip, lease) in takeover.leases() {
            takeover.request_rules(vip);
            // The resumed lease can be that of another VIP, from which the file has moved an address here. Further addresses therefore wait
            // until the core has renewed or ended the lease.
            let renewed =
                if lease.end() == BootTime::MAX { os::now() + config.deadtime } else { lease.end() };
            takeover.retries.begin(vip, renewed);
            for address in takeover.addresses.present(vip) {
                takeover.neighbours.add_address(address.net.addr(), address.interface.clone());
            }
        }
        Ok(takeover)
    }

    /// The acquired VIPs with their leases.
    pub(super) fn leases(&self) -> Vec<(VipId, Lease)> {
        self.addresses.leases()
    }

    /// Applies a reloaded configuration.
    fn configure(&mut self, config: &TakeoverConfig) {
        self.addresses.set_yielded(config.yielded.clone());
        self.addresses.configure(&config.vips);
        self.addresses.set_tcx(config.tcx);
        self.unheard
            .retain(|vip, address| self.addresses.missing(vip).any(|missing| missing.net.addr() == address));
        self.forget_removed_addresses();
        self.set_config(config);
    }

    /// Ends the fault of a VIP after [`ADDRESS_IN_USE_HOLD`], or as soon as a reload has corrected its addresses.
    fn forget_conflicts(&mut self, now: BootTime) {
        self.in_use.retain(|vip, in_use| {
            let is_corrected = in_use.is_released && self.addresses.missing(*vip).ne(&in_use.probed);
            now < in_use.until && !is_corrected
        });
    }

    fn set_config(&mut self, config: &TakeoverConfig) {
        self.probe_timeout = (config.deadtime / 15).clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
        self.hosts.configure(config);
        self.update_segments();
        self.unprobed.clone_from(&config.unprobed);
        self.peers.clone_from(&config.peers);
        self.set_directors();
        self.neighbours.set_realservers(config.realservers.iter().filter_map(v4).collect());
        self.addresses.set_realservers(config.realservers.clone());
        self.listen();
    }

    /// Sets the link addresses of the directors that no node has ever heard.
    fn set_unheard(&mut self, links: BTreeMap<IpAddr, NodeId>) {
        self.unheard.links = links;
        self.set_directors();
    }

    /// Tells the ARP probes which hosts cannot prevent a takeover, since leases limit them.
    fn set_directors(&mut self) {
        let heard =
            self.peers.iter().copied().filter(|peer| !self.unheard.links.contains_key(&IpAddr::V4(*peer)));
        self.neighbours.set_directors(heard.collect());
    }

    fn listen(&mut self) {
        let mut interfaces = self.addresses.interfaces();
        interfaces.extend(self.hosts.fallback_interfaces().cloned());
        self.neighbours.listen(self.addresses.links(), &interfaces);
    }

    /// Chooses the interfaces to test, and the hosts to ask on each.
    fn update_segments(&mut self) {
        let own_addresses = self.addresses.own_addresses();
        let have_fallbacks_moved = self.hosts.locate_fallbacks(own_addresses);
        self.neighbours.set_segments(self.hosts.segments(own_addresses));
        if have_fallbacks_moved {
            self.listen();
        }
    }

    /// Whether an interface has no carrier, or has lost the network of `host`.
    fn is_disconnected(&self, interface: &Interface, host: IpAddr) -> bool {
        let lacks_carrier = self.addresses.links().get(interface).is_some_and(|link| !link.carrier);
        lacks_carrier || self.neighbours.has_fallen_silent(interface, host)
    }

    /// Acquires a VIP while this node has the lease, after an ARP probe unless its previous owner has `released` it.
    fn acquire(&mut self, vip: VipId, now: BootTime, released: bool, lease: Lease) {
        self.addresses.set_lease(vip, lease);
        self.serving.remove(&vip);
        self.request_rules(vip);
        if self.unheard.links.is_empty() {
            self.continue_takeover(vip, now, released);
            return;
        }

        // Even a released VIP is probed: the DC can have moved it before its previous owner had the verdict.
        let probed =
            self.addresses.missing(vip).filter(|address| !self.unprobed.contains(&address.net.addr()));
        let addresses: Vec<_> =
            probed.map(|address| (address.interface.clone(), address.net.addr())).collect();
        let are_all_unprobed = addresses.is_empty() && self.addresses.missing(vip).next().is_some();
        if are_all_unprobed {
            self.continue_takeover(vip, now, released);
            return;
        }
        self.unheard.probe(vip, &addresses, released, self.probe_timeout);
    }

    /// Acquires a VIP for which no unheard director answers.
    fn continue_takeover(&mut self, vip: VipId, now: BootTime, released: bool) {
        let addresses = self.missing_ipv4(vip);
        if addresses.is_empty() || released {
            self.add_addresses(vip, now);
            return;
        }

        let earlier_probe = self.probes.insert(vip, ProbeState::Acquiring { is_last: false });
        match earlier_probe {
            Some(ProbeState::Finished(at, result)) if now < at + PROBE_VALID => {
                self.on_probed(vip, result, now)
            }
            // The result of the running probe will decide.
            Some(ProbeState::Early) => {}
            _ => self.neighbours.probe(now, vip, &addresses, self.probe_timeout),
        }
    }

    /// Probes the addresses of a VIP that this node may have to acquire soon, so that the takeover need not wait.
    fn probe(&mut self, vip: VipId, now: BootTime) {
        let addresses = self.missing_ipv4(vip);
        let is_probed = match self.probes.get(&vip) {
            Some(ProbeState::Finished(at, _)) => now < *at + PROBE_VALID,
            Some(ProbeState::Early | ProbeState::Acquiring { .. }) => true,
            None => false,
        };
        if !is_probed && !addresses.is_empty() {
            self.probes.insert(vip, ProbeState::Early);
            self.neighbours.probe(now, vip, &addresses, self.probe_timeout);
        }
    }

    /// Releases a VIP, or aborts its takeover.
    fn release(&mut self, vip: VipId, now: BootTime) {
        self.probes.remove(&vip);
        self.retries.cancel(vip);
        if let Some(in_use) = self.in_use.get_mut(&vip) {
            in_use.is_released = true;
        }
        self.awaiting_rules.remove(&vip);
        self.neighbours.cancel_probe(vip);
        self.unheard.cancel(vip);
        self.addresses.release(vip, now);
        self.forget_removed_addresses();
    }

    /// Stops asking neighbours by ARP to confirm VIP addresses that are not on this node any more.
    fn forget_removed_addresses(&mut self) {
        let present = self.addresses.acquired().flat_map(|vip| self.addresses.present(vip));
        let present: BTreeSet<IpAddr> = present.map(|address| address.net.addr()).collect();
        self.neighbours.retain_addresses(&present);
    }

    /// Handles ARP frames, completed SNAT rules, interface changes and expired timers.
    fn update(&mut self, now: BootTime) -> Result<(), Error> {
        self.forget_conflicts(now);
        // Adding addresses can be slow, and the announcements of one VIP must not wait until all other VIPs are added.
        let start = Instant::now();

        self.process_arp_events(now, start);
        for (vip, verdict) in self.unheard.update(now) {
            match verdict {
                Verdict::Free { released } => self.continue_takeover(vip, now + start.elapsed(), released),
                Verdict::Blocked(node, address) => {
                    self.events.push(ClusterEvent::UnheardOwner(vip, address, node))
                }
            }
        }
        self.rules.clear_outcome_fd();
        for vip in std::mem::take(&mut self.awaiting_rules) {
            self.add_addresses(vip, now + start.elapsed());
        }

        // An error is returned only at the end, so that probes continue while the interfaces cannot be read.
        let links_changed = self.addresses.update(now);
        if let Ok(LinkChange::Changed) = links_changed {
            self.listen();
        }
        let has_read_addresses = self.addresses.take_read();
        if has_read_addresses || self.next_gateway_lookup <= now {
            self.next_gateway_lookup = now + GATEWAY_INTERVAL;
            self.hosts.default_gateways = self.addresses.default_gateways();
            self.update_segments();
            self.without_ipv6 = self.addresses.vips_without_ipv6();
        }

        self.schedule_additions(now);
        for attempt in self.retries.take_due(now) {
            self.retry(attempt, now + start.elapsed());
        }
        for (index, frame) in self.neighbours.poll(now + start.elapsed()) {
            self.addresses.send(index, &frame);
        }
        for (interface, address) in self.unheard.poll(now + start.elapsed()) {
            self.addresses.send_probe(&interface, address);
        }
        links_changed?;
        Ok(())
    }

    fn retry(&mut self, Attempt { vip, needs_probe }: Attempt, now: BootTime) {
        if self.addresses.is_acquired(vip) {
            // The VIP has clients, so its rules stay. Its missing addresses may never have been probed.
            self.request_rules(vip);
            let addresses = self.missing_ipv4(vip);
            self.neighbours.probe(now, vip, &addresses, self.probe_timeout);
            return;
        }

        let outcome = self.rules_revisions.get(&vip).map(|revision| self.rules.outcome(*revision));
        if matches!(outcome, Some(RulesOutcome::Failed(_))) {
            // Only a new request makes the rules thread try again at once.
            self.rules.remove_vip(vip);
            self.request_rules(vip);
        }
        self.continue_takeover(vip, now, !needs_probe);
    }

    /// Reads the sockets for ARP and neighbour discovery. `start` is the instant that corresponds to `now`.
    fn process_arp_events(&mut self, now: BootTime, start: Instant) {
        let events = self.neighbours.receive(now);

        // The network itself answers requests for unprobed addresses, which is no conflict.
        let is_expected = |claim: &Claim| claim.is_solicited && self.unprobed.contains(&claim.address);
        let claims = events.iter().filter_map(|event| match event {
            ArpEvent::Claim(claim) if !is_expected(claim) => Some(claim),
            _ => None,
        });
        self.addresses.on_claims(now, claims);

        for event in events {
            match event {
                ArpEvent::Probed(vip, result)
                    if self.addresses.is_acquired(vip) && self.retries.contains(vip) =>
                {
                    self.on_addition_probed(vip, result, now);
                }
                ArpEvent::Probed(vip, result) => self.on_probed(vip, result, now + start.elapsed()),
                ArpEvent::Claim(claim) | ArpEvent::Reply(claim) => self.unheard.receive(&claim),
                ArpEvent::Confirmed(..) => {}
            }
        }
    }

    fn on_probed(&mut self, vip: VipId, result: ProbeResult, now: BootTime) {
        let is_last = match self.probes.remove(&vip) {
            Some(ProbeState::Acquiring { is_last }) => is_last,
            Some(ProbeState::Early) => {
                self.probes.insert(vip, ProbeState::Finished(now, result));
                return;
            }
            Some(ProbeState::Finished(..)) | None => return,
        };
        match result {
            // The host that answered may be a realserver whose MAC address is not known yet.
            ProbeResult::Unknown(..) if !is_last => {
                self.neighbours.resolve_realservers(now);
                self.repeat_probe(vip, now);
            }
            ProbeResult::Unknown(address, mac) => {
                self.events.push(ClusterEvent::AddressInUse(vip, address, mac));
                let probed = self.addresses.missing(vip).cloned().collect();
                self.in_use.insert(
                    vip,
                    AddressInUse { probed, is_released: false, until: now + ADDRESS_IN_USE_HOLD },
                );
            }
            // The other director's lease has expired, so it should have released the address. If it still has not by the next probe, its
            // daemon probably hangs. The VIP is acquired then, since waiting longer would not help the clients.
            ProbeResult::Director(address, mac) if !is_last => {
                self.events.push(ClusterEvent::StaleOwner(vip, address, mac));
                self.repeat_probe(vip, now);
            }
            ProbeResult::Realserver(address, mac) => {
                self.events.push(ClusterEvent::RealserverAnswers(vip, address, mac));
                self.add_addresses(vip, now);
            }
            ProbeResult::Free | ProbeResult::Director(..) => self.add_addresses(vip, now),
        }
    }

    fn repeat_probe(&mut self, vip: VipId, now: BootTime) {
        let addresses = self.missing_ipv4(vip);
        self.probes.insert(vip, ProbeState::Acquiring { is_last: true });
        self.neighbours.probe(now, vip, &addresses, self.probe_timeout);
    }

    /// Schedules an attempt for each acquired VIP that lacks addresses, and ends the attempts for the others.
    fn schedule_additions(&mut self, now: BootTime) {
        for vip in self.addresses.acquired() {
            if self.addresses.missing(vip).next().is_some() {
                self.retries.begin(vip, now);
            } else {
                self.retries.cancel(vip);
            }
        }
    }

    /// Adds the addresses that an acquired VIP lacks, unless the ARP probe found one on another host. The VIP stays acquired in any case.
    fn on_addition_probed(&mut self, vip: VipId, result: ProbeResult, now: BootTime) {
        let last_result = self.retries.replace_probe(vip, result, now);
        let is_new = last_result != result;
        let is_first_conflict = last_result == ProbeResult::Free;
        self.retries.schedule(vip, now);

        if matches!(result, ProbeResult::Unknown(..)) {
            // Resolve the realservers' MAC addresses, so that the next ARP probe can tell whether the unknown host is a realserver.
            self.neighbours.resolve_realservers(now);
        }
        match result {
            ProbeResult::Free => self.add_addresses(vip, now),
            ProbeResult::Realserver(address, mac) => {
                if is_new {
                    self.events.push(ClusterEvent::RealserverAnswers(vip, address, mac));
                }
                self.add_addresses(vip, now);
            }
            ProbeResult::Director(address, mac) | ProbeResult::Unknown(address, mac) => {
                if is_new {
                    self.events.push(ClusterEvent::AddedAddressInUse(vip, address, mac));
                }
                // Only the second probe recognises a realserver.
                if !is_first_conflict {
                    self.addresses.leave_former_interface(vip, now);
                    self.forget_removed_addresses();
                    if self.addresses.retry_refused(vip, address, now) == Acquisition::Added {
                        self.on_added(vip, now);
                    }
                }
            }
        }
    }

    /// Requests the SNAT rules of a VIP, which must be in the kernel before its addresses: connections that start
    /// without them would keep their source address.
    fn request_rules(&mut self, vip: VipId) {
        if let Some(revision) = self.rules.add_vip(vip) {
            self.rules_revisions.insert(vip, revision);
        }
    }

    /// Adds the missing addresses of a VIP as soon as its SNAT rules are in the kernel.
    fn add_addresses(&mut self, vip: VipId, now: BootTime) {
        let revision = self.rules_revisions.get(&vip);
        match revision.map_or(RulesOutcome::Done, |revision| self.rules.outcome(*revision)) {
            RulesOutcome::Done => {}
            RulesOutcome::Pending => {
                self.awaiting_rules.insert(vip);
                return;
            }
            // An acquired VIP stays, since it only lacks further addresses.
            RulesOutcome::Failed(_) if self.addresses.is_acquired(vip) => {
                self.addresses.leave_former_interface(vip, now);
                return;
            }
            RulesOutcome::Failed(error) => {
                if !self.retries.contains(vip) {
                    self.events.push(ClusterEvent::InterfaceError(format!("rules: {error}")));
                }
                self.addresses.report_failure(vip);
                self.retries.schedule(vip, now);
                return;
            }
        }

        match self.addresses.acquire(vip, now) {
            Acquisition::Added if self.addresses.missing(vip).next().is_some() => {
                self.retries.schedule(vip, now)
            }
            Acquisition::Added => self.retries.cancel(vip),
            Acquisition::Unchanged => return,
            // The core usually releases a VIP whose lease has ended, which cancels the retry. With the policy `freeze`, it extends the lease.
            Acquisition::Refused | Acquisition::WithoutLease => return self.retries.schedule(vip, now),
        }
        self.on_added(vip, now);
    }

    fn on_added(&mut self, vip: VipId, now: BootTime) {
        // Packets that this node has forwarded to the VIP have left conntrack entries without a realserver, and their
        // flows would get no answers.
        self.rules.check_flows();
        self.confirm_addresses(vip, now);
    }

    /// Asks the neighbours whether they have learnt the new location of a VIP's addresses.
    fn confirm_addresses(&mut self, vip: VipId, now: BootTime) {
        for address in self.addresses.present(vip) {
            self.neighbours.add_address(address.net.addr(), address.interface.clone());
            self.neighbours.confirm(now, vip, address.net.addr(), &self.hosts.confirming(address));
        }
    }

    /// The addresses of a VIP that are not on this node and can be probed.
    fn missing_ipv4(&self, vip: VipId) -> Vec<(Interface, Ipv4Addr)> {
        ipv4(self.addresses.missing(vip).filter(|address| !self.unprobed.contains(&address.net.addr())))
            .collect()
    }

    fn status(&self) -> Status {
        let claimed_vips = self.in_use.keys().copied().chain(self.unheard.blocked());
        let in_use = claimed_vips.map(|vip| (vip, VipFault::AddressInUse));
        let announced = self.addresses.acquired().map(|vip| {
            let times = self.addresses.announcements(vip);
            (vip, Announced { times, ..self.neighbours.confirmed(vip) })
        });
        let interfaces = self.addresses.vip_interfaces();
        Status {
            faults: in_use.chain(self.addresses.faults()).collect(),
            refused: self.addresses.refused().collect(),
            without_ipv6: self.without_ipv6.clone(),
            announced: announced.collect(),
            enforced: self.addresses.acquired().filter(|vip| self.addresses.is_enforced(*vip)).collect(),
            enforcement_error: self.addresses.enforcement_error().cloned(),
            networks: interfaces.map(|(vip, interface)| (vip, self.neighbours.network(interface))).collect(),
            unreachable_fallbacks: self
                .hosts
                .unreachable_fallbacks(|interface, host| self.is_disconnected(interface, host)),
            has_untested_link: self.neighbours.has_untested_link(),
        }
    }

    fn take_outcomes(&mut self) -> Vec<Outcome> {
        // The core must know that a VIP is served before it counts the failure of another address.
        let serving: BTreeSet<VipId> =
            self.addresses.acquired().filter(|vip| self.addresses.is_serving(*vip)).collect();
        let changed = serving.symmetric_difference(&self.serving);
        let mut outcomes: Vec<_> = changed.map(|vip| Outcome::Serving(*vip, serving.contains(vip))).collect();
        self.serving = serving;

        for outcome in self.addresses.take_outcomes() {
            // A takeover that is tried again still needs its rules.
            if let Outcome::Released(vip) = outcome
                && !self.addresses.is_acquired(vip)
                && !self.retries.contains(vip)
            {
                self.rules_revisions.remove(&vip);
                self.rules.remove_vip(vip);
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    fn take_events(&mut self) -> Vec<ClusterEvent> {
        let mut events = std::mem::take(&mut self.events);
        events.extend(self.addresses.take_events());
        events
    }

    /// The next timer deadline of the VIP takeovers, by which [`update`](Self::update) must be called.
    fn poll_timeout(&self) -> Option<BootTime> {
        let timeouts = [
            self.addresses.poll_timeout(),
            self.neighbours.poll_timeout(),
            self.unheard.poll_timeout(),
            self.retries.poll_timeout(),
            self.in_use.values().map(|in_use| in_use.until).min(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// The file descriptors that become readable when [`update`](Self::update) must be called.
    fn fds(&self) -> impl Iterator<Item = &dyn AsFd> {
        let rules: &dyn AsFd = &self.rules;
        self.neighbours.fds().chain(self.addresses.fds()).chain([rules])
    }

    /// Removes all VIP addresses and then the SNAT rules, since the daemon ends. Unmanaged and `staying` VIPs keep both.
    fn clear(&mut self, staying: BTreeSet<VipId>) {
        let remaining = self.addresses.clear(staying);
        self.rules.retain_vips(&remaining);
    }
}

fn ipv4<'a>(
    addresses: impl Iterator<Item = &'a InterfaceAddress>,
) -> impl Iterator<Item = (Interface, Ipv4Addr)> {
    addresses.filter_map(|address| match address.net {
        IpNet::V4(net) => Some((address.interface.clone(), net.addr())),
        IpNet::V6(_) => None,
    })
}
