//! Finds the TCP services to which many clients connect while none completes its handshake, and those with a `burst` of SYNs.
//!
//! IPVS does not count handshakes. A half-open connection is "active" like an established one, and replies are counted only with NAT, even
//! if a firewall drops them afterwards. But a client without an answer repeats its SYN, unlike a scan or a flood. So the counters of a
//! service raise a suspicion if its packets look like repeated SYNs. Only then is the connection table sampled, whose states decide.
//!
//! The counters include no synchronised connections among the new ones, and checks through the VIP have IPVS services of their own.

mod burst;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use ipvs::{Endpoint, Protocol, ServiceId};

use crate::config::PortGroup;
use crate::kernel::{ConnectionSample, Counters, SampledConnections, ServiceCounters};
use burst::Burst;

/// The minimum time between two comparisons of the counters, which the kernel updates every two seconds.
const INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two samples because of bursts, during which the director has little time to spare.
const BURST_PAUSE: Duration = Duration::from_secs(30);
/// How long the new connections of a service are added up. IPVS keeps a half-open connection for this time.
const MAX_WINDOW: Duration = Duration::from_secs(60);
/// The minimum number of half-open connections for a report.
const MIN_CONNECTIONS: u64 = 10;
/// More SYNs than a client sends for one connection.
const MAX_SYNS: u64 = 16;
/// The largest SYN without data, in bytes: an IPv6 header, and a TCP header with all options.
const MAX_SYN_BYTES: u64 = 100;

/// Watches the handshakes of clients, for the status only.
#[derive(Default)]
pub(crate) struct Handshakes {
    updated: Option<Instant>,
    windows: BTreeMap<ServiceId, Window>,
    bursts: BTreeMap<ServiceId, Burst>,
    sampled_for_burst: Option<Instant>,
}

/// The period over which the counters of a service are compared.
#[derive(Clone, Copy)]
struct Window {
    start: Instant,
    at_start: Totals,
    /// Whether handshakes were failing at the start of the period.
    is_failing: bool,
}

/// The counters of a service, with the connections of all its destinations.
#[derive(Clone, Copy, Default)]
struct Totals {
    connections: u64,
    packets_in: u64,
    packets_out: u64,
    bytes_in: u64,
    active: u64,
    inactive: u64,
}

/// What the counters show about the recent packets of a service.
enum Packets {
    NotOnlySyns,
    TooFew,
    LikeRepeatedSyns,
}

impl Handshakes {
    /// Compares the counters of `services` with earlier values. Calls `sample` only if a service is suspected, failing, or has a burst.
    /// A service with an operator's firewall mark has no ports.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        services: impl Iterator<Item = (ServiceId, Option<PortGroup>)>,
        counters: &Counters,
        sample: impl FnOnce() -> ConnectionSample,
    ) {
        if self.updated.is_some_and(|updated| now < updated + INTERVAL) {
            return;
        }
        let elapsed = now.saturating_duration_since(self.updated.unwrap_or(now));
        let is_paused = self.sampled_for_burst.is_some_and(|sampled| now < sampled + BURST_PAUSE);

        let sample = LazyCell::new(sample);
        // Both maps are filled anew, which drops the services that no longer exist.
        let previous_windows = mem::take(&mut self.windows);
        let previous_bursts = mem::take(&mut self.bursts);
        let services: BTreeMap<_, _> = services.collect();
        let fwmark_sample = LazyCell::new(|| without_known_ports(&sample, &services));

        for (&id, ports) in &services {
            let Some(totals) = counters.get(&id).map(Totals::of) else { continue };
            let mut burst = previous_bursts.get(&id).copied().unwrap_or_default();
            burst.observe(totals, elapsed);
            if burst.needs_sample() && !is_paused {
                match ports {
                    Some(ports) => burst.judge(&sample, |endpoint| ports.contains(Protocol::Tcp, endpoint)),
                    None => burst.judge(&fwmark_sample, |endpoint| endpoint.family() == id.family()),
                }
                self.sampled_for_burst = Some(now);
            }
            self.bursts.insert(id, burst);

            let Some(ports) = ports else { continue };
            let Some(endpoint) = ports.starts().next().and_then(tcp_endpoint) else { continue };
            let window = match previous_windows.get(&id) {
                None => Window { start: now, at_start: totals, is_failing: false },
                // Together with the packets of real clients, a burst looks like repeated SYNs all the time.
                Some(window) if is_paused && burst.half_open.is_some() && !window.is_failing => *window,
                Some(window) => window.advance(now, totals, || sample.get(&endpoint).copied()),
            };
            self.windows.insert(id, window);
        }
        self.updated = Some(now);
    }

    /// The estimated number of half-open connections of a service with a burst of SYNs, unless failing handshakes explain them.
    pub(crate) fn burst_at(&self, id: ServiceId) -> Option<u64> {
        if self.fail_at(id) { None } else { self.bursts.get(&id)?.half_open }
    }

    pub(crate) fn fail_at(&self, id: ServiceId) -> bool {
        self.windows.get(&id).is_some_and(|window| window.is_failing)
    }
}

impl Window {
    /// Returns the next period, or this one if it has too few connections for a decision.
    fn advance(
        self,
        now: Instant,
        totals: Totals,
        sample: impl FnOnce() -> Option<SampledConnections>,
    ) -> Self {
        let length = now.saturating_duration_since(self.start).min(MAX_WINDOW);
        let is_suspected = match totals.since(&self.at_start) {
            Packets::LikeRepeatedSyns => true,
            Packets::TooFew if !self.is_failing && length < MAX_WINDOW => return self,
            Packets::TooFew | Packets::NotOnlySyns => self.is_failing,
        };

        let mut is_failing = false;
        if is_suspected && let Some(sampled) = sample() {
            let has_recent_client = sampled.idle.is_some_and(|idle| idle <= length);
            is_failing = sampled.half_open >= MIN_CONNECTIONS && !has_recent_client;
        }
        Self { start: now, at_start: totals, is_failing }
    }
}

/// The connection table shows no marks. The connections at the ports of no service stand for those with an operator's firewall mark.
fn without_known_ports(
    sample: &ConnectionSample,
    services: &BTreeMap<ServiceId, Option<PortGroup>>,
) -> ConnectionSample {
    let mut rest = sample.clone();
    rest.retain(|endpoint, _| {
        !services.values().flatten().any(|ports| ports.contains(Protocol::Tcp, *endpoint))
    });
    rest
}

/// The address of a TCP service with one port. The connection table does not show which entries belong to other kinds of services.
fn tcp_endpoint(id: ServiceId) -> Option<Endpoint> {
    match id {
        ServiceId::Address { protocol: Protocol::Tcp, endpoint } if endpoint.port() != 0 => Some(endpoint),
        _ => None,
    }
}

impl Totals {
    fn of(ServiceCounters { statistics, destinations }: &ServiceCounters) -> Self {
        Self {
            connections: statistics.connections,
            packets_in: statistics.packets_in,
            packets_out: statistics.packets_out,
            bytes_in: statistics.bytes_in,
            active: destinations.values().map(|destination| u64::from(destination.active)).sum(),
            inactive: destinations.values().map(|destination| u64::from(destination.inactive)).sum(),
        }
    }

    /// Classifies the packets that the service has received since its counters were `start`.
    fn since(&self, start: &Self) -> Packets {
        let growth = |counter: fn(&Self) -> u64| counter(self).saturating_sub(counter(start));
        let connections = growth(|totals| totals.connections);
        let packets = growth(|totals| totals.packets_in);
        let some_have_closed = self.inactive > start.inactive || self.active < connections;
        let bytes = growth(|totals| totals.bytes_in);
        if some_have_closed || packets > MAX_SYNS * connections || bytes > MAX_SYN_BYTES * packets {
            return Packets::NotOnlySyns;
        }

        // A scanner answers a SYN-ACK with a reset, after which a connection with NAT stays half-open.
        let resets = growth(|totals| totals.packets_out).min(connections);
        let repetitions = packets.saturating_sub(connections + resets);
        let has_many_repetitions = 2 * repetitions >= connections;
        if connections >= MIN_CONNECTIONS && has_many_repetitions {
            Packets::LikeRepeatedSyns
        } else {
            Packets::TooFew
        }
    }
}
