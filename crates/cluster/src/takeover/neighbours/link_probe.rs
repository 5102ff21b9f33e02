//! Tests whether interfaces pass packets. A port of a switch can have a carrier for half a minute before it forwards anything, and keeps its
//! carrier when it loses its VLAN.
//!
//! In each round, the host that answered last is asked again, if possible a router. Only while that host is silent are other hosts asked. An
//! answer proves both directions, which a frame that merely arrives does not. The owner of a VIP asks once per `keepalive`, and other
//! directors once per second.
//!
//! A loss counts at once if [`Evidence`] shows that the other directors do not share it:
//!
//! ```text
//!  lb1   request ... no answer   NoAnswer          request ... no answer   CutOff: the VIP moves
//!                                    \            /
//!  lb2                                request, answer   Gateway
//! ```
//!
//! Without such evidence, only time can tell. Directors notice the same failure up to a second apart, so a network is unknown for longer
//! than that before it counts as silent or as reached. A shared failure thus moves no VIP with any `dampen`.

mod rounds;
mod segment;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use config::Interface;
use failover::{BootTime, Evidence, Network};
use kernel::neighbour::MacAddr;

use super::requests::ArpRequest;
use rounds::{CUT_OFF_ROUNDS, INTERVAL, LinkProbe, MIN_INTERVAL, Peers, RETRY, SILENT_AFTER, Setting};

pub(crate) use segment::Segment;

#[derive(Debug, Default)]
pub(crate) struct LinkProbes {
    segments: BTreeMap<Interface, Segment>,
    /// The interfaces with a carrier.
    running: BTreeMap<Interface, LinkProbe>,
    /// The interfaces on which a host has ever answered, also before a loss of the carrier.
    answered: BTreeSet<Interface>,
    timers: Timers,
    /// What the other directors report about the network of each interface.
    peers: BTreeMap<Interface, BTreeSet<Evidence>>,
    claiming: Option<Claiming>,
}

/// The claims of a divided pair, which use most of the interface's budget of ARP packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claiming {
    pub(crate) interface: Interface,
    /// The gateway's answers renew leases, so no other request may cause one. These answers then test the interface.
    pub(crate) is_exclusive: bool,
}

#[derive(Clone, Copy, Debug)]
struct Timers {
    /// The interval of an owner's rounds.
    quick: Duration,
    /// How long a round waits for its answer.
    retry: Duration,
    /// For how long no host may answer before a director is cut off.
    tolerance: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        Self { quick: INTERVAL, retry: RETRY, tolerance: SILENT_AFTER }
    }
}

impl LinkProbes {
    pub(crate) fn set_segments(&mut self, segments: BTreeMap<Interface, Segment>) {
        self.answered.retain(|interface| segments.contains_key(interface));
        self.segments = segments;
    }

    pub(crate) fn set_timers(&mut self, keepalive: Duration, deadtime: Duration) {
        let quick = keepalive.clamp(MIN_INTERVAL, INTERVAL);
        // The rounds that must stay unanswered fit into the tolerance.
        let retry = quick.min(deadtime / 5).clamp(MIN_INTERVAL, RETRY);
        self.timers = Timers { quick, retry, tolerance: deadtime / 5 * CUT_OFF_ROUNDS };
    }

    pub(crate) fn set_claiming(&mut self, claiming: Option<Claiming>) {
        self.claiming = claiming;
    }

    /// Follows the evidence of the other directors.
    pub(crate) fn set_peers(&mut self, now: BootTime, evidence: BTreeMap<Interface, BTreeSet<Evidence>>) {
        for (interface, probe) in &mut self.running {
            probe.on_peers(now, Peers::of(self.peers.get(interface)), Peers::of(evidence.get(interface)));
        }
        self.peers = evidence;
    }

    /// Starts testing an interface that has gained a carrier.
    pub(super) fn start(&mut self, interface: Interface) {
        self.running.insert(interface, LinkProbe::default());
    }

    /// Ends the test of an interface that has lost its carrier, or has neither a VIP nor a fallback any more.
    pub(super) fn end(&mut self, interface: &Interface) {
        self.running.remove(interface);
    }

    /// Notes a frame which shows that `host` has heard this director.
    pub(super) fn on_answer(&mut self, interface: &Interface, host: IpAddr, mac: MacAddr) {
        let is_suspended = self.is_suspended(interface);
        let Some(probe) = self.running.get_mut(interface) else { return };
        probe.on_frame(self.segments.get(interface), host, mac);
        if is_suspended {
            probe.set_reached();
        }
        if !self.answered.contains(interface) {
            self.answered.insert(interface.clone());
        }
    }

    /// Whether a VIP's interface that has gained a carrier is still waiting for its first answer. A node with IPv6 answers only on the
    /// interface that has the address, so nobody waits for such hosts alone.
    pub(crate) fn is_any_untested(&self) -> bool {
        let mut of_vips = self.active().filter(|(segment, _)| segment.has_vip);
        of_vips.any(|(segment, probe)| !probe.is_tested() && segment.hosts().any(|host| host.is_ipv4()))
    }

    /// Whether hosts have answered on an interface, and neither `host` nor another answers any more. Some networks have no ARP at all.
    pub(crate) fn has_fallen_silent(&self, interface: &Interface, host: IpAddr) -> bool {
        let is_silent = self.running.get(interface).is_some_and(LinkProbe::is_silent);
        let is_asked = |segment: &Segment| segment.hosts().any(|asked| asked == host);
        is_silent && self.answered.contains(interface) && self.segments.get(interface).is_some_and(is_asked)
    }

    /// The link-local address of an interface.
    pub(super) fn link_local(&self, interface: &Interface) -> Option<IpAddr> {
        self.segments.get(interface)?.link_local()
    }

    /// Whether an interface is tested only because it leads to a fallback.
    pub(super) fn lacks_vip(&self, interface: &Interface) -> bool {
        self.segments.get(interface).is_some_and(|segment| !segment.has_vip)
    }

    pub(crate) fn network(&self, interface: &Interface) -> (Network, Evidence) {
        let has_hosts = self.segments.get(interface).is_some_and(|segment| segment.hosts().next().is_some());
        match self.running.get(interface) {
            Some(probe) if has_hosts => {
                (probe.network(), probe.evidence(Peers::of(self.peers.get(interface))))
            }
            _ => (Network::Unknown, Evidence::None),
        }
    }

    /// Returns the requests that are due. `is_owner` says whether this director has a VIP on an interface.
    pub(super) fn poll(&mut self, now: BootTime, is_owner: impl Fn(&Interface) -> bool) -> Vec<ArpRequest> {
        let mut requests = Vec::new();
        for (interface, probe) in &mut self.running {
            let Some(segment) = self.segments.get(interface) else { continue };
            if now < probe.poll_timeout() || segment.hosts().next().is_none() {
                continue;
            }
            let claiming = self.claiming.as_ref().filter(|claiming| claiming.interface == *interface);
            if claiming.is_some_and(|claiming| claiming.is_exclusive) {
                probe.skip_round(now);
                continue;
            }

            let peers = Peers::of(self.peers.get(interface));
            let is_urgent = is_owner(interface) || peers.is_any_unanswered();
            let Timers { quick, retry, tolerance } = self.timers;
            let interval = if is_urgent && claiming.is_none() { quick } else { INTERVAL };
            let retry = if claiming.is_some() { INTERVAL } else { retry };
            for (host, mac) in probe.next_round(now, Setting { segment, interval, retry, tolerance, peers }) {
                let source = segment.source(host);
                requests.extend(source.map(|source| ArpRequest::Test {
                    interface: interface.clone(),
                    source,
                    host,
                    mac,
                }));
            }
        }
        requests
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        self.active().map(|(_, probe)| probe.poll_timeout()).min()
    }

    fn is_suspended(&self, interface: &Interface) -> bool {
        self.claiming
            .as_ref()
            .is_some_and(|claiming| claiming.is_exclusive && claiming.interface == *interface)
    }

    /// The running probes that have a host to ask.
    fn active(&self) -> impl Iterator<Item = (&Segment, &LinkProbe)> {
        let probes = self.running.iter().filter_map(|(name, probe)| Some((self.segments.get(name)?, probe)));
        probes.filter(|(segment, _)| segment.hosts().next().is_some())
    }
}
