//! Watches how many ports source NAT uses towards each realserver.
//!
//! A realserver's IPVS entries are a free upper bound. Only if they are many is conntrack sampled, in the background, and the more often
//! the more entries there are. With the kernel's default timeouts, that makes one lookup for ten short TCP connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use ipvs::{Endpoint, Protocol};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::config::{Config, PortGroup};
use crate::kernel::nat::ServiceSource;
use crate::kernel::nat::conntrack::ports::{PORTS, PortPool, shared_sources};
use crate::kernel::{Counters, KernelState};

/// Fewer IPVS entries are reported instead of a sample.
const MIN_ENTRIES: u32 = 1024;
/// Makes 1,024 lookups, with a standard error of at most 1.6 % of all ports.
const STEP: u16 = 63;
/// The shortest time between two samples of a realserver.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The most realservers in one run of the background task.
const MAX_REALSERVERS: usize = 64;
/// How many destination ports are sampled if one IPVS service has several.
const MAX_SERVICE_PORTS: usize = 8;

#[derive(Default)]
pub(crate) struct SourcePorts {
    loads: BTreeMap<Endpoint, Load>,
    samples: BTreeMap<Endpoint, Sample>,
    task: Option<JoinHandle<Vec<(Endpoint, Sample)>>>,
}

/// The flows that this director translates for a realserver, in all its services.
#[derive(Default)]
pub(crate) struct Load {
    entries: u32,
    pools: BTreeSet<PortPool>,
}

struct Sample {
    at: Instant,
    pools: BTreeSet<PortPool>,
    /// The used ports of the fullest pool that could be read.
    used: Option<u32>,
}

impl Sample {
    fn take(pools: BTreeSet<PortPool>) -> Self {
        let used = pools.iter().filter_map(|pool| pool.estimate_used(STEP).ok()).max();
        Self { at: Instant::now(), pools, used }
    }

    fn is_current(&self, now: Instant, load: &Load) -> bool {
        // IPVS keeps a closed connection about twice as long as conntrack.
        let capacity = u32::try_from(load.pools.len()).unwrap_or(u32::MAX).saturating_mul(2 * PORTS);
        // A high result must not outlast its flows.
        let flows = load.entries.max(self.used.unwrap_or_default()).max(MIN_ENTRIES);
        let interval = MIN_INTERVAL.max(MIN_INTERVAL * capacity / flows);
        self.pools == load.pools && now.saturating_duration_since(self.at) < interval
    }
}

impl SourcePorts {
    /// Collects finished samples, and starts those that are due in the blocking pool of `runtime`.
    pub(crate) fn update(&mut self, now: Instant, loads: BTreeMap<Endpoint, Load>, runtime: &Handle) {
        self.loads = loads;
        if let Some(task) = &mut self.task {
            let Some(samples) = task.now_or_never() else { return };
            self.samples.extend(samples.unwrap_or_default());
            self.task = None;
        }
        self.samples.retain(|server, _| self.loads.contains_key(server));
        let mut due = Vec::new();
        for (server, load) in self.loads.iter().filter(|(_, load)| load.entries >= MIN_ENTRIES) {
            if !self.samples.get(server).is_some_and(|sample| sample.is_current(now, load)) {
                due.push((*server, load.pools.clone()));
            }
        }
        if due.is_empty() {
            return;
        }
        due.sort_by_key(|(server, _)| self.samples.get(server).map(|sample| sample.at));
        let samples =
            due.into_iter().take(MAX_REALSERVERS).map(|(server, pools)| (server, Sample::take(pools)));
        self.task = Some(runtime.spawn_blocking(move || samples.collect()));
    }

    /// The used ports of the fullest source address towards a realserver. `None` if they are not known.
    pub(crate) fn used(&self, server: Endpoint) -> Option<u32> {
        let entries = self.loads.get(&server).map_or(0, |load| load.entries);
        if entries < MIN_ENTRIES { Some(entries) } else { self.samples.get(&server)?.used }
    }
}

/// The loads of the realservers with source NAT, without the copies that a standby has.
pub(crate) fn loads(
    config: &Config,
    sources: &[ServiceSource],
    kernel: &KernelState,
    counters: &Counters,
) -> BTreeMap<Endpoint, Load> {
    let sources = shared_sources(sources);
    let mut loads = BTreeMap::<Endpoint, Load>::new();
    for service in config.services.iter().filter(|service| service.source_nat) {
        for id in &service.ids {
            let Some((sources, counters)) = sources.get(id).zip(counters.get(id)) else { continue };
            let group = PortGroup::of(*id, &service.marks);
            if group.as_ref().is_some_and(|group| kernel.is_standby_for(config, group.address)) {
                continue;
            }
            for (destination, counters) in &counters.destinations {
                let load = loads.entry(service.server(*id, *destination)).or_default();
                load.entries = load.entries.saturating_add(counters.active).saturating_add(counters.inactive);
                load.add_pools(*destination, group.as_ref(), sources);
            }
        }
    }
    loads
}

impl Load {
    /// A service with a firewall mark of the operator has no `group`.
    fn add_pools(&mut self, destination: Endpoint, group: Option<&PortGroup>, sources: &[Option<IpAddr>]) {
        let protocols: &[Protocol] = match group {
            Some(group) => &group.ports.protocols,
            None => &Protocol::ALL,
        };
        let ports: Vec<u16> = match group {
            Some(group) if destination.port() == 0 => {
                group.ports.ranges.iter().flat_map(Clone::clone).take(MAX_SERVICE_PORTS).collect()
            }
            _ => vec![destination.port()],
        };
        for port in ports.into_iter().filter(|port| *port != 0) {
            let server = SocketAddr::new(destination.address(), port);
            for &protocol in protocols {
                self.pools.extend(sources.iter().map(|&source| PortPool { protocol, source, server }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busier_realserver_is_sampled_more_often() {
        let pool =
            PortPool { protocol: Protocol::Tcp, source: None, server: "192.0.2.1:80".parse().unwrap() };
        for (entries, used, seconds) in [(PORTS / 8, 0, 160), (4 * PORTS, 0, 10), (PORTS / 8, PORTS, 20)] {
            let load = Load { entries, pools: [pool].into() };
            let sample = Sample { at: Instant::now(), pools: [pool].into(), used: Some(used) };
            assert!(sample.is_current(sample.at + Duration::from_secs(seconds - 1), &load));
            assert!(!sample.is_current(sample.at + Duration::from_secs(seconds), &load));
        }
    }
}
