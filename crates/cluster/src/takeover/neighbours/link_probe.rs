//! Tests whether interfaces pass packets. A port of a switch can have a carrier for half a minute before it forwards anything, and keeps its
//! carrier when it loses its VLAN.
//!
//! Each second, the host that answered last is asked again. Only while that host is silent are all known hosts asked. An answer proves both
//! directions, which a frame that merely arrives does not.
//!
//! Directors notice the same failure up to a second apart. A network is therefore unknown for longer than that before it counts as silent
//! or as reached, so that a shared failure moves no VIP with any `dampen`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use config::Interface;
use failover::{BootTime, Network};
use ipnet::IpNet;
use kernel::neighbour::MacAddr;

use super::requests::ArpRequest;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a round of requests waits for its answer.
const RETRY: Duration = Duration::from_millis(250);
/// After so many rounds without an answer, the network is no longer reached. A single lost frame means nothing.
const DOUBT_AFTER: u32 = 2;
/// After so many rounds without an answer, or 2.5 s, the network is silent.
const SILENT_AFTER: u32 = 10;
/// After so many answered rounds, or 2 s, the network is reached.
const REACHED_AFTER: u32 = 3;
/// After about a minute of silence, an interface without an address sends only every tenth round. Its probes from the unspecified address
/// could make a host that starts give up its own address (RFC 5227, section 2.1.1).
const SPARING_AFTER: u32 = 70;
const SPARING_ROUNDS: u32 = 10;
/// How long a returning director waits for its first answer: the hosts may be silent although the interface works.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Whom to ask on an interface, and from which address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The gateways and ping hosts, which are expected to run.
    pub(crate) routers: BTreeSet<IpAddr>,
    /// The other nodes, some realservers, and the fallbacks of routed VIPs.
    pub(crate) others: BTreeSet<IpAddr>,
    /// The interface's addresses, without those of VIPs.
    pub(crate) sources: Vec<IpNet>,
    /// Whether a failover VIP uses the interface. Otherwise the interface only leads to a fallback.
    pub(crate) has_vip: bool,
}

impl Segment {
    fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.routers.union(&self.others).copied().filter(|host| self.source(*host).is_some())
    }

    fn link_local(&self) -> Option<IpAddr> {
        let mut sources = self.sources.iter().map(IpNet::addr);
        sources.find(|source| matches!(source, IpAddr::V6(source) if source.is_unicast_link_local()))
    }

    /// The source address of requests to `host`. `None` for an IPv6 host if the interface has no link-local address.
    fn source(&self, host: IpAddr) -> Option<IpAddr> {
        if host.is_ipv6() {
            return self.link_local();
        }

        let mut ipv4_sources = self.sources.iter().filter(|net| net.addr().is_ipv4());
        let in_same_network = ipv4_sources.clone().find(|net| net.contains(&host));
        let best = in_same_network.or_else(|| ipv4_sources.next());
        // The unspecified source is the last resort: a host that is just starting takes such a probe for an address conflict.
        Some(best.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpNet::addr))
    }
}

#[derive(Debug, Default)]
pub(super) struct LinkProbes {
    segments: BTreeMap<Interface, Segment>,
    /// The interfaces with a carrier.
    running: BTreeMap<Interface, LinkProbe>,
    /// The interfaces on which a host has ever answered, also before a loss of the carrier.
    answered: BTreeSet<Interface>,
}

#[derive(Debug, Default)]
struct LinkProbe {
    /// The host that has answered the last round first.
    responder: Option<(IpAddr, MacAddr)>,
    /// When the round that still lacks an answer began.
    waiting_since: Option<BootTime>,
    next_round: BootTime,
    /// The unanswered rounds since the last answer.
    misses: u32,
    /// The answered rounds since the last doubt.
    answers: u32,
    has_been_silent: bool,
    has_reached_router: bool,
    first_round: Option<BootTime>,
    /// Whether a host has answered since the interface gained its carrier, or `TIMEOUT` has passed.
    is_tested: bool,
}

impl LinkProbes {
    pub(super) fn set_segments(&mut self, segments: BTreeMap<Interface, Segment>) {
        self.answered.retain(|interface| segments.contains_key(interface));
        self.segments = segments;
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
        let Some(probe) = self.running.get_mut(interface) else { return };
        probe.is_tested = true;
        if !self.answered.contains(interface) {
            self.answered.insert(interface.clone());
        }
        if let Some(start) = probe.waiting_since.take() {
            probe.next_round = start + INTERVAL;
            probe.misses = 0;
            probe.answers = probe.answers.saturating_add(1);
        }
        let Some(segment) = self.segments.get(interface) else { return };
        let is_router = segment.routers.contains(&host);
        probe.has_reached_router |= is_router;
        if is_router || segment.others.contains(&host) {
            probe.responder.get_or_insert((host, mac));
        }
    }

    /// Whether a VIP's interface that has gained a carrier is still waiting for its first answer. A node with IPv6 answers only on the
    /// interface that has the address, so nobody waits for such hosts alone.
    pub(super) fn is_any_untested(&self) -> bool {
        let mut of_vips = self.active().filter(|(segment, _)| segment.has_vip);
        of_vips.any(|(segment, probe)| !probe.is_tested && segment.hosts().any(|host| host.is_ipv4()))
    }

    /// Whether hosts have answered on an interface, and neither `host` nor another answers any more. Some networks have no ARP at all.
    pub(super) fn has_fallen_silent(&self, interface: &Interface, host: IpAddr) -> bool {
        let is_silent = matches!(self.network(interface), Network::Lost | Network::Silent);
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

    pub(super) fn network(&self, interface: &Interface) -> Network {
        let has_hosts = self.segments.get(interface).is_some_and(|segment| segment.hosts().next().is_some());
        match self.running.get(interface) {
            Some(probe) if has_hosts => probe.network(),
            _ => Network::Unknown,
        }
    }

    /// Returns the requests that are due.
    pub(super) fn poll(&mut self, now: BootTime) -> Vec<ArpRequest> {
        let mut requests = Vec::new();
        for (interface, probe) in &mut self.running {
            let Some(segment) = self.segments.get(interface) else { continue };
            if now < probe.next_round || segment.hosts().next().is_none() {
                continue;
            }
            probe.begin_round(now);

            let has_ipv4_source = segment.sources.iter().any(|net| net.addr().is_ipv4());
            let is_sparing = probe.misses >= SPARING_AFTER && !has_ipv4_source;
            if is_sparing && !probe.misses.is_multiple_of(SPARING_ROUNDS) {
                continue;
            }

            let request = |host, mac| {
                Some(ArpRequest::Test {
                    interface: interface.clone(),
                    source: segment.source(host)?,
                    host,
                    mac,
                })
            };
            match probe.responder {
                Some((host, mac)) => requests.extend(request(host, Some(mac))),
                None => requests.extend(segment.hosts().filter_map(|host| request(host, None))),
            }
        }
        requests
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        self.active().map(|(_, probe)| probe.next_round).min()
    }

    /// The running probes that have a host to ask.
    fn active(&self) -> impl Iterator<Item = (&Segment, &LinkProbe)> {
        let probes = self.running.iter().filter_map(|(name, probe)| Some((self.segments.get(name)?, probe)));
        probes.filter(|(segment, _)| segment.hosts().next().is_some())
    }
}

impl LinkProbe {
    /// Rounds are counted instead of time, since a thread that the kernel has delayed has asked nobody.
    fn begin_round(&mut self, now: BootTime) {
        let is_last_round_unanswered = self.waiting_since.is_some();
        self.waiting_since = Some(now);
        if is_last_round_unanswered {
            self.misses = self.misses.saturating_add(1);
            self.responder = None;
        }

        if self.misses >= DOUBT_AFTER {
            self.answers = 0;
        }
        if self.misses >= SILENT_AFTER {
            self.has_been_silent = true;
        } else if self.answers >= REACHED_AFTER {
            self.has_been_silent = false;
        }

        let first_round = *self.first_round.get_or_insert(now);
        self.is_tested |= now >= first_round + TIMEOUT;
        let pause = if self.misses < SILENT_AFTER { RETRY } else { INTERVAL };
        self.next_round = now + pause;
    }

    const fn network(&self) -> Network {
        if self.misses >= SILENT_AFTER {
            if self.has_reached_router { Network::Lost } else { Network::Silent }
        } else if self.answers >= REACHED_AFTER {
            Network::Reached
        } else if self.has_been_silent {
            Network::Recovering
        } else {
            Network::Unknown
        }
    }
}
