//! Takes over VIPs: probes whether another host has the addresses, waits for the SNAT rules, adds the addresses,
//! announces them, and checks that neighbours have learnt the new location.
//!
//! `Takeover` runs these steps on the `takeover` thread, since the kernel can delay address changes for seconds. The cluster thread sends
//! `Command`s and polls for each `Reply` through `TakeoverThread`.
//!
//! - `addresses` keeps the addresses on their interfaces while this node has the lease, and sends the announcements.
//! - `neighbours` uses ARP and neighbour discovery for probes, confirmations, and testing links. `hosts` chooses whom it asks.
//! - `phase` records how far the takeover of each VIP has come, and which other host prevents it.
//! - `retries` paces the attempts to add the addresses that a VIP still lacks.
//! - `interfaces` wraps the kernel in a trait that tests replace.
//! - `stale` and `adopt` run outside the thread. They handle addresses left by an earlier lvsd process or by another program.

pub(super) mod addresses;
pub(super) mod adopt;
mod hosts;
pub(super) mod interfaces;
pub(super) mod neighbours;
mod phase;
mod retries;
#[cfg(test)]
mod tests;
mod thread;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use config::Interface;
use failover::{BootTime, Evidence, NodeId, VipFault, VipId};
use kernel::InterfaceAddress;
use kernel::lease_filter::Lease;
use kernel::nat::{Outcome as RulesOutcome, Rules};
use kernel::neighbour::gateway::GatewayPath;
use kernel::neighbour::watch::AddressClaim;
use kernel::rtnetlink::Error;

use super::os;
use super::report::{Announced, ClusterEvent};
use super::settings::{TakeoverConfig, v4};
use addresses::{Acquisition, LinkChange, Outcome, VipAddresses};
use hosts::Hosts;
use interfaces::{Interfaces, Linux};
use neighbours::{ArpEvent, Neighbours, ProbeResult, Target};
use phase::{Phase, Purpose, VipTakeover};
use retries::{Attempt, Retries};

pub(super) use thread::{Command, Reply, Status, TakeoverThread};

/// The bounds of the ARP probe timeout, which is 1/15 of the deadtime.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(5);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the result of an ARP probe for a VIP's addresses is valid.
const PROBE_VALID: Duration = Duration::from_secs(1);
/// The timeout of each probe for a VIP that an unheard director has.
const BLOCKED_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the default gateways are looked up while addresses stay the same. Routes can change too often to follow each change.
const GATEWAY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Takeover<I = Linux> {
    addresses: VipAddresses<I>,
    neighbours: Neighbours,
    /// See [`TakeoverConfig::peers`].
    peers: BTreeSet<Ipv4Addr>,
    vips: BTreeMap<VipId, VipTakeover>,
    probe_timeout: Duration,
    rules: Rules,
    retries: Retries,
    /// See [`VipAddresses::vips_without_ipv6`].
    without_ipv6: BTreeSet<VipId>,
    hosts: Hosts,
    claim_path: Option<GatewayPath>,
    next_gateway_lookup: BootTime,
    /// See [`TakeoverConfig::unprobed`].
    unprobed: BTreeSet<IpAddr>,
    events: Vec<ClusterEvent>,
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
            vips: BTreeMap::new(),
            probe_timeout: Duration::ZERO,
            rules,
            retries: Retries::default(),
            without_ipv6: BTreeSet::new(),
            hosts: Hosts::default(),
            claim_path: None,
            next_gateway_lookup: BootTime::default(),
            unprobed: BTreeSet::new(),
            events: Vec::new(),
        };
        // A restarted owner without its partner has less than a lease for its first claims.
        takeover.hosts.default_gateways = takeover.addresses.default_gateways();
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

    pub(super) fn claim_path(&self) -> Option<GatewayPath> {
        self.claim_path.clone()
    }

    /// Applies a reloaded configuration.
    fn configure(&mut self, config: &TakeoverConfig) {
        self.addresses.set_yielded(config.yielded.clone());
        self.addresses.configure(&config.vips);
        self.addresses.set_tcx(config.tcx);
        self.review_faults(VipTakeover::reconfigure);
        self.forget_removed_addresses();
        self.set_config(config);
    }

    fn vip(&mut self, vip: VipId) -> &mut VipTakeover {
        self.vips.entry(vip).or_default()
    }

    fn phase(&self, vip: VipId) -> Phase {
        self.vips.get(&vip).map_or_default(|record| record.phase)
    }

    /// Passes the missing addresses to the record of each VIP that another host uses.
    fn review_faults(&mut self, review: impl Fn(&mut VipTakeover, &[InterfaceAddress])) {
        for (vip, record) in self.vips.iter_mut().filter(|(_, record)| record.is_in_use()) {
            let missing: Vec<_> = self.addresses.missing(*vip).cloned().collect();
            review(record, &missing);
        }
    }

    fn set_config(&mut self, config: &TakeoverConfig) {
        self.probe_timeout = (config.deadtime / 15).clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
        self.hosts.configure(config);
        self.neighbours.link_probes.set_timers(config.keepalive, config.deadtime);
        self.unprobed.clone_from(&config.unprobed);
        self.peers.clone_from(&config.peers);
        self.set_directors();
        self.neighbours.set_realservers(config.realservers.iter().filter_map(v4).collect());
        self.addresses.set_realservers(config.realservers.clone());
        self.follow_networks();
    }

    /// Sets the link addresses of the directors that no node has ever heard.
    fn set_unheard(&mut self, links: BTreeMap<IpAddr, NodeId>) {
        self.neighbours.set_unheard(links);
        self.set_directors();
    }

    /// Passes the evidence of the other directors to the tests of the interfaces.
    fn set_peer_evidence(&mut self, evidence: &BTreeSet<(VipId, Evidence)>, now: BootTime) {
        let interfaces: BTreeMap<_, _> = self.addresses.vip_interfaces().collect();
        let mut by_interface = BTreeMap::<Interface, BTreeSet<Evidence>>::new();
        for (vip, evidence) in evidence {
            if let Some(&interface) = interfaces.get(vip) {
                by_interface.entry(interface.clone()).or_default().insert(*evidence);
            }
        }
        self.neighbours.link_probes.set_peers(now, by_interface);
    }

    /// Tells the ARP probes which hosts cannot prevent a takeover, since leases limit them.
    fn set_directors(&mut self) {
        let unheard = self.neighbours.unheard();
        let heard =
            self.peers.iter().copied().filter(|peer| !unheard.contains_key(&IpAddr::V4(*peer))).collect();
        self.neighbours.set_directors(heard);
    }

    /// Chooses the interfaces to test and to listen on, the hosts to ask on each, and the way of a pair's claims.
    fn follow_networks(&mut self) {
        let links = self.addresses.links();
        let own_addresses = self.addresses.own_addresses();
        self.hosts.locate_fallbacks(own_addresses);
        self.neighbours.link_probes.set_segments(self.hosts.segments(own_addresses));

        let mut interfaces = self.addresses.interfaces();
        interfaces.extend(self.hosts.fallback_interfaces().cloned());
        self.neighbours.listen(links, &interfaces);
        self.claim_path = self.hosts.claim_path(links, own_addresses);
    }

    /// Whether an interface has no carrier, or has lost the network of `host`.
    fn is_disconnected(&self, interface: &Interface, host: IpAddr) -> bool {
        let lacks_carrier = self.addresses.links().get(interface).is_some_and(|link| !link.carrier);
        lacks_carrier || self.neighbours.link_probes.has_fallen_silent(interface, host)
    }

    /// Acquires a VIP while this node has the lease, after a probe unless its previous owner has `released` it.
    fn acquire(&mut self, vip: VipId, now: BootTime, released: bool, lease: Lease) {
        self.addresses.set_lease(vip, lease);
        self.vip(vip).is_serving = false;
        self.request_rules(vip);
        if !released {
            self.begin_takeover(vip, now);
        } else if self.neighbours.unheard().is_empty() || self.targets(vip).is_empty() {
            self.add_addresses(vip, now);
        } else {
            self.start_probe(vip, Purpose::Handover, now);
        }
    }

    /// Probes the addresses of a VIP before they are added, unless an early probe has done that.
    fn begin_takeover(&mut self, vip: VipId, now: BootTime) {
        let purpose = Purpose::Takeover { is_last: false };
        match self.phase(vip) {
            _ if self.targets(vip).is_empty() => self.add_addresses(vip, now),
            _ if self.addresses.is_acquired(vip) => self.start_probe(vip, Purpose::Addition, now),
            // An unheard director can have reacted to the silence of the owner after an early probe.
            _ if !self.neighbours.unheard().is_empty() => self.start_probe(vip, purpose, now),
            Phase::Probed(at, result) if now < at + PROBE_VALID => {
                self.vip(vip).phase = Phase::Probing(purpose);
                self.on_probed(vip, result, now);
            }
            // The result of the running probe will decide.
            Phase::Probing(Purpose::Early) => self.vip(vip).phase = Phase::Probing(purpose),
            _ => self.start_probe(vip, purpose, now),
        }
    }

    /// Probes the addresses of a VIP that this node may have to acquire soon, so that the takeover need not wait.
    fn probe(&mut self, vip: VipId, now: BootTime) {
        let is_due = match self.phase(vip) {
            Phase::Idle => true,
            Phase::Probed(at, _) => at + PROBE_VALID <= now,
            Phase::Probing(_) | Phase::AwaitingRules | Phase::Blocked(_) | Phase::Joining(_) => false,
        };
        if is_due && !self.targets(vip).is_empty() {
            self.start_probe(vip, Purpose::Early, now);
        }
    }

    fn start_probe(&mut self, vip: VipId, purpose: Purpose, now: BootTime) {
        self.vip(vip).phase = Phase::Probing(purpose);
        self.neighbours.probe(now, vip, &self.targets(vip), self.probe_timeout);
    }

    /// Releases a VIP, or aborts its takeover.
    fn release(&mut self, vip: VipId, now: BootTime) {
        self.vip(vip).release();
        if self.phase(vip) == Phase::Idle {
            self.neighbours.cancel_probe(vip);
        }
        self.retries.cancel(vip);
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
        self.review_faults(|record, missing| record.forget_faults(now, missing));
        // Adding addresses can be slow, and the announcements of one VIP must not wait until all other VIPs are added.
        let start = Instant::now();

        self.process_arp_events(now, start);
        self.rules.clear_outcome_fd();
        let waiting = self.vips.iter().filter(|(_, record)| record.phase == Phase::AwaitingRules);
        let waiting: Vec<VipId> = waiting.map(|(vip, _)| *vip).collect();
        for vip in waiting {
            self.add_addresses(vip, now + start.elapsed());
        }

        // An error is returned only at the end, so that probes continue while the interfaces cannot be read.
        let links_changed = self.addresses.update(now);
        let is_lookup_due = self.addresses.take_read() || self.next_gateway_lookup <= now;
        if is_lookup_due {
            self.next_gateway_lookup = now + GATEWAY_INTERVAL;
            self.hosts.default_gateways = self.addresses.default_gateways();
            self.without_ipv6 = self.addresses.vips_without_ipv6();
        }
        if is_lookup_due || matches!(links_changed, Ok(LinkChange::Changed)) {
            self.follow_networks();
        }

        self.schedule_additions(now);
        for attempt in self.retries.take_due(now) {
            self.retry(attempt, now + start.elapsed());
        }
        for (index, frame) in self.neighbours.poll(now + start.elapsed()) {
            self.addresses.send(index, &frame);
        }
        links_changed?;
        Ok(())
    }

    fn retry(&mut self, Attempt { vip, needs_probe }: Attempt, now: BootTime) {
        if self.addresses.is_acquired(vip) {
            // The VIP has clients, so its rules stay. Its missing addresses may never have been probed.
            self.request_rules(vip);
            self.start_probe(vip, Purpose::Addition, now);
            return;
        }

        if matches!(self.rules_outcome(vip), RulesOutcome::Failed(_)) {
            // Only a new request makes the rules thread try again at once.
            self.rules.remove_vip(vip);
            self.request_rules(vip);
        }
        if needs_probe {
            self.begin_takeover(vip, now);
        } else {
            self.add_addresses(vip, now);
        }
    }

    /// Reads the sockets for ARP and neighbour discovery. `start` is the instant that corresponds to `now`.
    fn process_arp_events(&mut self, now: BootTime, start: Instant) {
        let events = self.neighbours.receive(now);

        // The network itself answers requests for unprobed addresses, which is no conflict.
        let is_expected = |claim: &AddressClaim| claim.is_solicited && self.unprobed.contains(&claim.address);
        let claims = events.iter().filter_map(|event| match event {
            ArpEvent::Claim(claim) if !is_expected(claim) => Some(claim),
            _ => None,
        });
        self.addresses.on_claims(now, claims);

        for event in events {
            if let ArpEvent::Probed(vip, result) = event {
                self.on_probed(vip, result, now + start.elapsed());
            }
        }
    }

    fn on_probed(&mut self, vip: VipId, result: ProbeResult, now: BootTime) {
        let purpose = match self.phase(vip) {
            Phase::Probing(purpose) => purpose,
            Phase::Blocked(node) => return self.on_block_probed(vip, node, result, now),
            Phase::Idle | Phase::Probed(..) | Phase::AwaitingRules | Phase::Joining(_) => return,
        };
        self.vip(vip).phase = Phase::Idle;
        let missing = || self.addresses.missing(vip).cloned().collect();
        match (purpose, result) {
            (Purpose::Early, _) => self.vip(vip).phase = Phase::Probed(now, result),
            (Purpose::Addition, _) => self.on_addition_probed(vip, result, now),
            (_, ProbeResult::Unheard(address, _, node)) => {
                let missing = missing();
                self.events.push(ClusterEvent::UnheardOwner(vip, address, node));
                self.vip(vip).block(node, missing);
                self.neighbours.probe(now, vip, &self.targets(vip), BLOCKED_PROBE_TIMEOUT);
            }
            // The host that answered may be a realserver whose MAC address is not known yet.
            (Purpose::Takeover { is_last: false }, ProbeResult::Unknown(..)) => {
                self.neighbours.resolve_realservers(now);
                self.start_probe(vip, Purpose::Takeover { is_last: true }, now);
            }
            (Purpose::Takeover { is_last: true }, ProbeResult::Unknown(address, mac)) => {
                let missing = missing();
                self.events.push(ClusterEvent::AddressInUse(vip, address, mac));
                self.vip(vip).begin_conflict(now, missing);
            }
            // The other director's lease has expired, so it should have released the address. If it still has not by the next probe, its
            // daemon probably hangs. The VIP is acquired then, since waiting longer would not help the clients.
            (Purpose::Takeover { is_last: false }, ProbeResult::Director(address, mac)) => {
                self.events.push(ClusterEvent::StaleOwner(vip, address, mac));
                self.start_probe(vip, Purpose::Takeover { is_last: true }, now);
            }
            (Purpose::Takeover { .. }, ProbeResult::Realserver(address, mac)) => {
                self.events.push(ClusterEvent::RealserverAnswers(vip, address, mac));
                self.add_addresses(vip, now);
            }
            (Purpose::Takeover { .. } | Purpose::Handover, _) => self.add_addresses(vip, now),
        }
    }

    /// Probes a VIP again and again while the unheard director `node` answers for it.
    fn on_block_probed(&mut self, vip: VipId, node: NodeId, result: ProbeResult, now: BootTime) {
        let is_unheard = self.neighbours.unheard().values().any(|unheard| *unheard == node);
        self.vip(vip).review_block(now, result, is_unheard);
        if self.phase(vip) == Phase::Blocked(node) {
            self.neighbours.probe(now, vip, &self.targets(vip), BLOCKED_PROBE_TIMEOUT);
        }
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
        let is_first_conflict = last_result.is_free();
        self.retries.schedule(vip, now);

        if matches!(result, ProbeResult::Unknown(..)) {
            // Resolve the realservers' MAC addresses, so that the next ARP probe can tell whether the unknown host is a realserver.
            self.neighbours.resolve_realservers(now);
        }
        match result {
            ProbeResult::Free | ProbeResult::UnheardRuns => self.add_addresses(vip, now),
            ProbeResult::Realserver(address, mac) => {
                if is_new {
                    self.events.push(ClusterEvent::RealserverAnswers(vip, address, mac));
                }
                self.add_addresses(vip, now);
            }
            ProbeResult::Director(address, mac)
            | ProbeResult::Unknown(address, mac)
            | ProbeResult::Unheard(address, mac, _) => {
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
            self.vip(vip).rules = Some(revision);
        }
    }

    fn rules_outcome(&self, vip: VipId) -> RulesOutcome {
        let revision = self.vips.get(&vip).and_then(|record| record.rules);
        revision.map_or(RulesOutcome::Done, |revision| self.rules.outcome(revision))
    }

    /// Adds the missing addresses of a VIP as soon as its SNAT rules are in the kernel.
    fn add_addresses(&mut self, vip: VipId, now: BootTime) {
        self.vip(vip).phase = Phase::Idle;
        match self.rules_outcome(vip) {
            RulesOutcome::Done => {}
            RulesOutcome::Pending => {
                self.vip(vip).phase = Phase::AwaitingRules;
                return;
            }
            // An acquired VIP stays, since it only lacks further addresses.
            RulesOutcome::Failed(_) if self.addresses.is_acquired(vip) => {
                self.addresses.leave_former_interface(vip, now);
                return;
            }
            RulesOutcome::Failed(error) => {
                if !self.retries.contains(vip) {
                    self.events.push(ClusterEvent::InterfaceError(format!(
                        "lvsd cannot set the NAT rules: {error}"
                    )));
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

    /// The missing addresses of a VIP that are probed. IPv6 addresses are probed only while a director is unheard.
    fn targets(&self, vip: VipId) -> Vec<Target> {
        let has_unheard = !self.neighbours.unheard().is_empty();
        let is_probed =
            |address: &IpAddr| (address.is_ipv4() || has_unheard) && !self.unprobed.contains(address);
        let missing =
            self.addresses.missing(vip).map(|address| (address.interface.clone(), address.net.addr()));
        missing.filter(|(_, address)| is_probed(address)).collect()
    }

    fn status(&self) -> Status {
        let in_use = self.vips.iter().filter(|(_, record)| record.is_in_use());
        let in_use = in_use.map(|(vip, _)| (*vip, VipFault::AddressInUse));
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
            networks: interfaces
                .map(|(vip, interface)| (vip, self.neighbours.link_probes.network(interface)))
                .collect(),
            unreachable_fallbacks: self
                .hosts
                .unreachable_fallbacks(|interface, host| self.is_disconnected(interface, host)),
            has_untested_link: self.neighbours.link_probes.is_any_untested(),
            claim_path: self.claim_path(),
        }
    }

    fn take_outcomes(&mut self) -> Vec<Outcome> {
        // The core must know that a VIP is served before it counts the failure of another address.
        let serving: BTreeSet<VipId> =
            self.addresses.acquired().filter(|vip| self.addresses.is_serving(*vip)).collect();
        for vip in &serving {
            self.vips.entry(*vip).or_default();
        }
        let mut outcomes = Vec::new();
        for (vip, record) in &mut self.vips {
            if record.is_serving != serving.contains(vip) {
                record.is_serving = serving.contains(vip);
                outcomes.push(Outcome::Serving(*vip, record.is_serving));
            }
        }

        for outcome in self.addresses.take_outcomes() {
            // A takeover that is tried again still needs its rules.
            if let Outcome::Released(vip) = outcome
                && !self.addresses.is_acquired(vip)
                && !self.retries.contains(vip)
            {
                self.vip(vip).rules = None;
                self.rules.remove_vip(vip);
            }
            outcomes.push(outcome);
        }
        self.vips.retain(|_, record| !record.is_empty());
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
            self.retries.poll_timeout(),
            self.vips.values().flat_map(VipTakeover::timeouts).min(),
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
