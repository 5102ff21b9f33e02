//! Watches how many ports source NAT uses towards each realserver.
//!
//! A realserver's IPVS entries are a free upper bound. Only if they are many is conntrack sampled, in the background, and the more often
//! the more entries there are. With the kernel's default timeouts, that makes one lookup for ten short TCP connections.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use ipvs::{Endpoint, Protocol};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::config::SOURCE_PORTS;
use crate::config::{Config, PortGroup};
use crate::kernel::nat::ServiceSource;
use crate::kernel::nat::conntrack::ports::{FINE_STEP, PortPool, SharedSources};
use crate::kernel::{Counters, KernelState, connections};

/// A realserver with fewer IPVS entries is not sampled: the number of its entries is reported instead.
const MIN_ENTRIES: u32 = 1024;
/// The shortest time between two samples of a realserver.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The most realservers in one run of the background task.
const MAX_REALSERVERS: usize = 64;
/// How many destination ports are sampled if one IPVS service has several.
const BUSIEST_PORTS: usize = 3;
/// How many IPVS entries are read to find those ports.
const MAX_ENTRIES: usize = 2000;

#[derive(Default)]
pub(crate) struct SourcePorts {
    loads: BTreeMap<Endpoint, Load>,
    samples: BTreeMap<Endpoint, Sample>,
    task: Option<JoinHandle<Vec<(Endpoint, Sample)>>>,
}

/// The flows that this director translates for a realserver, in all its services.
#[derive(Clone, Default)]
pub(crate) struct Load {
    entries: u32,
    /// A server's port is 0 if the clients choose it.
    pools: BTreeSet<PortPool>,
    /// The ports among which the clients choose. Empty for a firewall mark of the operator.
    groups: Vec<PortGroup>,
}

/// An entry of the IPVS connection table.
struct Flow {
    service: Endpoint,
    server: Endpoint,
}

struct Sample {
    at: Instant,
    pools: BTreeSet<PortPool>,
    /// The used ports of the fullest pool that could be read.
    used: Option<u32>,
}

impl Sample {
    fn take(load: Load, flows: &[Flow]) -> Self {
        let pools = load.pools.iter().flat_map(|pool| load.with_busiest_ports(*pool, flows));
        let used = pools.filter_map(|pool| pool.estimate_used(FINE_STEP).ok()).max();
        Self { at: Instant::now(), pools: load.pools, used }
    }

    fn is_current(&self, now: Instant, load: &Load) -> bool {
        let pools = u32::try_from(load.pools.len()).unwrap_or(u32::MAX).max(1);
        // One pool can have all flows, and a high result must not outlast them.
        let flows = (load.entries / pools).max(self.used.unwrap_or_default()).max(1);
        // IPVS keeps a closed connection about twice as long as conntrack.
        let interval = MIN_INTERVAL.max(MIN_INTERVAL * 2 * SOURCE_PORTS / flows);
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
        self.samples
            .retain(|server, _| self.loads.get(server).is_some_and(|load| load.entries >= MIN_ENTRIES));

        let mut due = Vec::new();
        for (server, load) in self.loads.iter().filter(|(_, load)| load.entries >= MIN_ENTRIES) {
            if !self.samples.get(server).is_some_and(|sample| sample.is_current(now, load)) {
                due.push((*server, load.clone()));
            }
        }
        if due.is_empty() {
            return;
        }

        // Realservers without a sample come first, then those with the oldest one.
        due.sort_by_key(|(server, _)| self.samples.get(server).map(|sample| sample.at));
        due.truncate(MAX_REALSERVERS);
        self.task = Some(runtime.spawn_blocking(move || take_samples(due)));
    }

    /// The used ports of the fullest source address towards a realserver. `None` if they are not known.
    pub(crate) fn used(&self, server: Endpoint) -> Option<u32> {
        let entries = self.loads.get(&server).map_or(0, |load| load.entries);
        if entries < MIN_ENTRIES { Some(entries) } else { self.samples.get(&server)?.used }
    }
}

fn take_samples(loads: Vec<(Endpoint, Load)>) -> Vec<(Endpoint, Sample)> {
    let mut flows = Vec::new();
    if loads.iter().flat_map(|(_, load)| &load.pools).any(|pool| pool.server.port() == 0) {
        let table = connections(|entry| Some(Flow { service: entry.virtual_, server: entry.destination }));
        // The persistence templates of such services have no port.
        flows.extend(table.take(MAX_ENTRIES).filter(|flow| flow.server.port() != 0));
    }
    loads.into_iter().map(|(server, load)| (server, Sample::take(load, &flows))).collect()
}

/// The loads of the realservers with source NAT, without the copies that a standby has.
pub(crate) fn loads(
    config: &Config,
    sources: &[ServiceSource],
    kernel: &KernelState,
    counters: &Counters,
) -> BTreeMap<Endpoint, Load> {
    let shared_sources = SharedSources::new(sources);
    let mut loads = BTreeMap::<Endpoint, Load>::new();
    for service in config.services.iter().filter(|service| service.source_nat) {
        for id in &service.ids {
            let Some(service_counters) = counters.get(id) else { continue };
            let group = PortGroup::of(*id, &service.marks);
            if group.as_ref().is_some_and(|group| kernel.is_standby_for(config, group.address)) {
                continue;
            }
            for (destination, counts) in &service_counters.destinations {
                let Some(sources) = shared_sources.towards(*id, destination.address()) else { continue };
                let load = loads.entry(service.server(*id, *destination)).or_default();
                load.entries = load.entries.saturating_add(counts.active).saturating_add(counts.inactive);
                load.add_pools(*destination, group.as_ref(), &sources);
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
        let server = SocketAddr::from(destination);
        for &protocol in protocols {
            self.pools.extend(sources.iter().map(|&source| PortPool { protocol, source, server }));
        }
        if server.port() == 0 {
            self.groups.extend(group.cloned());
        }
    }

    /// Replaces the port 0 by the ports that are most frequent in `flows`.
    fn with_busiest_ports(&self, pool: PortPool, flows: &[Flow]) -> Vec<PortPool> {
        if pool.server.port() != 0 {
            return vec![pool];
        }
        let mut counts = BTreeMap::<SocketAddr, u32>::new();
        for flow in flows.iter().filter(|flow| flow.server.address() == pool.server.ip()) {
            let is_of_service = self.groups.is_empty()
                || self.groups.iter().any(|group| group.contains(pool.protocol, flow.service));
            if is_of_service {
                *counts.entry(flow.server.into()).or_default() += 1;
            }
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| Reverse(*count));
        counts.into_iter().take(BUSIEST_PORTS).map(|(server, _)| PortPool { server, ..pool }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(host: u8, port: u16) -> Endpoint {
        Endpoint::new([192, 0, 2, host].into(), port).unwrap()
    }

    #[test]
    fn a_service_for_all_ports_is_sampled_at_its_busiest_ports() {
        let mut load = Load::default();
        load.add_pools(endpoint(9, 0), Some(&PortGroup::single(Protocol::Tcp, endpoint(1, 0))), &[None]);
        let flow = |vip, port| Flow { service: endpoint(vip, port), server: endpoint(9, port) };
        let flows = [flow(1, 80), flow(1, 443), flow(1, 443), flow(2, 25)];
        let pools = load.with_busiest_ports(*load.pools.first().unwrap(), &flows);
        let ports: Vec<_> = pools.iter().map(|pool| pool.server.port()).collect();
        assert_eq!(ports, [443, 80]);
    }

    #[test]
    fn idle_pools_do_not_delay_the_next_sample_of_a_full_one() {
        let mut load = Load { entries: SOURCE_PORTS, ..Load::default() };
        load.add_pools(endpoint(9, 80), None, &[None]);
        let sample = Sample { at: Instant::now(), pools: load.pools.clone(), used: Some(SOURCE_PORTS) };
        assert!(!sample.is_current(sample.at + 2 * MIN_INTERVAL, &load));
    }

    #[test]
    fn a_busier_realserver_is_sampled_more_often() {
        let pool =
            PortPool { protocol: Protocol::Tcp, source: None, server: "192.0.2.1:80".parse().unwrap() };
        for (entries, used, seconds) in
            [(SOURCE_PORTS / 8, 0, 160), (4 * SOURCE_PORTS, 0, 10), (SOURCE_PORTS / 8, SOURCE_PORTS, 20)]
        {
            let load = Load { entries, pools: [pool].into(), groups: Vec::new() };
            let sample = Sample { at: Instant::now(), pools: [pool].into(), used: Some(used) };
            assert!(sample.is_current(sample.at + Duration::from_secs(seconds - 1), &load));
            assert!(!sample.is_current(sample.at + Duration::from_secs(seconds), &load));
        }
    }
}
