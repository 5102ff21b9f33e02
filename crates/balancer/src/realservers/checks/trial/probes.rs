//! Finds the checks that a new configuration adds or changes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use config::{Config, Realserver, VirtualService};
use healthcheck::{Monitor, Origin, Via};
use ipvs::Forward;

use crate::realservers::health::{HealthTracker, Key, PathMonitors, monitors, path_destination, targets};

/// One run of a monitor.
pub(super) struct Probe {
    pub(super) address: SocketAddr,
    pub(super) monitor: Arc<Monitor>,
    /// Whether silence or a refusal is a failure. Without NAT, a server that is checked through the VIP may listen only there.
    pub(super) is_conclusive: bool,
    /// Whether the active configuration has the same check for another target, as before a rename.
    pub(super) is_running: bool,
    /// The number of the configured monitor in [`MonitorNumbers`].
    number: usize,
}

/// Realservers share the probes with equal ids.
pub(super) type ProbeId = (SocketAddr, usize);

impl Probe {
    pub(super) const fn id(&self) -> ProbeId {
        (self.address, self.number)
    }
}

/// Gives equal monitors the same number. A monitor can contain the addresses of all its realservers, and is therefore compared only once.
#[derive(Default)]
struct MonitorNumbers {
    /// Each entry keeps its monitor, so that no other monitor gets the same pointer.
    by_pointer: HashMap<*const Monitor, (usize, Arc<Monitor>)>,
    by_value: HashMap<Arc<Monitor>, usize>,
}

impl MonitorNumbers {
    fn assign(&mut self, monitor: &Arc<Monitor>) -> usize {
        let pointer = Arc::as_ptr(monitor);
        if let Some((number, _)) = self.by_pointer.get(&pointer) {
            return *number;
        }
        let next_number = self.by_value.len();
        let number = *self.by_value.entry(Arc::clone(monitor)).or_insert(next_number);
        self.by_pointer.insert(pointer, (number, Arc::clone(monitor)));
        number
    }
}

pub(super) fn new_probes(config: &Config, active: &Config) -> BTreeMap<Key, Vec<Probe>> {
    let changed_files = config.files.changed_since(&active.files);
    let has_new_authorities = |probe: &Probe| {
        let ca_file = probe.monitor.check.tls().and_then(|tls| tls.trust.file());
        ca_file.is_some_and(|file| changed_files.contains(file))
    };
    let mut numbers = MonitorNumbers::default();
    let mut probes_by_target = all_probes(config, &mut numbers);
    let active_by_target = all_probes(active, &mut numbers);
    let running: HashSet<_> = active_by_target.values().flatten().map(Probe::id).collect();

    for (key, probes) in &mut probes_by_target {
        for probe in probes.iter_mut() {
            probe.is_running = running.contains(&probe.id()) && !has_new_authorities(probe);
        }
        let Some(active_probes) = active_by_target.get(key) else { continue };
        let is_active = |id| active_probes.iter().any(|probe| probe.id() == id);
        probes.retain(|probe| !is_active(probe.id()) || has_new_authorities(probe));
    }
    probes_by_target.retain(|_, probes| !probes.is_empty());
    probes_by_target
}

fn all_probes(config: &Config, numbers: &mut MonitorNumbers) -> BTreeMap<Key, Vec<Probe>> {
    let mut probes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, target) in targets(config, &HealthTracker::default(), &PathMonitors::new()) {
        let probe = |monitor: Arc<Monitor>| Probe {
            address: monitor.address_for(target.address),
            number: numbers.assign(&monitor),
            monitor,
            is_conclusive: true,
            is_running: false,
        };
        probes.insert(key, target.monitors.into_iter().map(probe).collect());
    }

    // Without `PathMonitors`, the targets lack the checks through a VIP.
    for (service, realserver) in config.realservers() {
        for monitor in
            monitors(service, realserver).iter().filter(|monitor| monitor.origin.via == Some(Via::Vip))
        {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let number = numbers.assign(monitor);
            probes.entry(key).or_default().push(without_vip(service, realserver, monitor, number));
        }
    }
    probes
}

/// A check through a VIP needs an IPVS service of its own. A trial goes directly to the port at which that check would arrive.
fn without_vip(service: &VirtualService, realserver: &Realserver, monitor: &Monitor, number: usize) -> Probe {
    let is_nat = realserver.destination.forward == Forward::Masquerade;
    let mut address = SocketAddr::from(realserver.endpoint);
    if let Some(port) = monitor.port
        && path_destination(service, realserver, port).port() == 0
    {
        address.set_port(port);
    }
    let origin = Origin { address: None, ..monitor.origin.clone() };
    Probe {
        address,
        monitor: Arc::new(Monitor { origin, ..monitor.clone() }),
        is_conclusive: is_nat,
        is_running: false,
        number,
    }
}
