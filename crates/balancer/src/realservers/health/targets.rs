//! What a configuration requires to be checked.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use config::{
    Cluster, Config, Dependency, Name, Realserver, Vip, VipMonitor, VirtualService, describe_monitor,
};
use healthcheck::{Check, CheckTiming, Monitor, Origin, Target, Via};
use ipvs::{Endpoint, Forward, Protocol};
use support::object::Object;

use super::HealthTracker;

/// Identifies the target of a health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A realserver of a service.
    Realserver(Name, Name),
    /// A realserver that was deleted from a service, and drains.
    Draining(Name, Endpoint),
    /// A host that services or the cluster depend on.
    Ping(IpAddr),
    /// A monitor of `[cluster]` by its position, with a description.
    Monitor(usize, String),
    /// A monitor of a VIP. The description names both.
    VipMonitor { position: u8, required: bool, owner_only: bool, description: Box<str> },
}

/// Each realserver's monitors of the forwarding path through the VIP. They replace the configured monitors with `via = "vip"`.
pub type PathMonitors = BTreeMap<Key, Vec<Arc<Monitor>>>;

impl Key {
    pub(in crate::realservers) const fn service(&self) -> Option<&Name> {
        match self {
            Self::Realserver(service, _) | Self::Draining(service, _) => Some(service),
            Self::Ping(_) | Self::Monitor(..) | Self::VipMonitor { .. } => None,
        }
    }

    #[must_use]
    pub fn object(&self) -> Object {
        match self {
            Self::Realserver(service, name) => Object::Member(service.to_string(), name.to_string()),
            Self::Draining(service, endpoint) => Object::Member(service.to_string(), endpoint.to_string()),
            Self::Ping(address) => Object::Named(format!("ping {address}")),
            Self::Monitor(_, description) => Object::Named(description.clone()),
            Self::VipMonitor { description, .. } => Object::Named(description.to_string()),
        }
    }
}

/// The monitors of `[cluster]`, which check this director.
fn director_monitors(cluster: &Cluster) -> impl Iterator<Item = (Key, &Arc<Monitor>)> {
    cluster
        .monitors
        .iter()
        .enumerate()
        .map(|(index, monitor)| (Key::Monitor(index, describe_monitor(monitor)), monitor))
}

/// The monitors of a VIP, which check this director.
pub fn vip_monitors(vip: &Vip) -> impl Iterator<Item = (Key, &VipMonitor)> {
    (0..).zip(&vip.monitors).map(|(position, monitor)| {
        let description = format!("monitor {} of vip {}", monitor.name(), vip.name).into();
        let VipMonitor { required, owner_only, .. } = *monitor;
        (Key::VipMonitor { position, required, owner_only, description }, monitor)
    })
}

/// The target address for a director's monitors without an `address`.
const THIS_DIRECTOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The monitors of a realserver: its own, or the service's.
#[must_use]
pub fn monitors<'a>(service: &'a VirtualService, realserver: &'a Realserver) -> &'a [Arc<Monitor>] {
    realserver.monitors.as_ref().unwrap_or(&service.monitors)
}

/// The IPVS destination of a check through the VIP at `vip_port`. NAT translates the service's ports; in all other cases the port is 0 and
/// not translated.
#[must_use]
pub(crate) fn path_destination(service: &VirtualService, realserver: &Realserver, vip_port: u16) -> Endpoint {
    let is_translated = realserver.destination.forward == Forward::Masquerade
        && service
            .first_ids
            .iter()
            .any(|id| id.endpoint().is_none_or(|endpoint| endpoint.port() == vip_port));
    if is_translated { realserver.endpoint } else { realserver.endpoint.any_port() }
}

pub(super) fn is_checked(service: &VirtualService) -> bool {
    !service.monitors.is_empty() || service.realservers.iter().any(|realserver| realserver.monitors.is_some())
}

fn realserver_target(
    service: &VirtualService,
    realserver: &Realserver,
    paths: &PathMonitors,
) -> Option<(Key, Target)> {
    let configured = monitors(service, realserver);
    if configured.is_empty() {
        return None;
    }
    let key = Key::Realserver(service.name.clone(), realserver.name.clone());
    let direct = configured.iter().filter(|monitor| monitor.origin.via != Some(Via::Vip));
    let monitors = direct.chain(paths.get(&key).into_iter().flatten()).cloned().collect();
    Some((key, service_target(service, realserver.endpoint, monitors)))
}

fn service_target(service: &VirtualService, endpoint: Endpoint, monitors: Vec<Arc<Monitor>>) -> Target {
    let address = SocketAddr::from(endpoint);
    let is_tcp = service.ports.protocols == [Protocol::Tcp] && address.port() != 0;
    Target { group: Some(Arc::from(&service.name)), is_tcp, ..Target::new(address, monitors) }
}

/// A deleted realserver keeps those monitors of its service that can find it unreachable. Without any, it gets connections or pings.
fn draining_target(service: &VirtualService, endpoint: Endpoint) -> Target {
    let is_direct = |monitor: &&Arc<Monitor>| {
        monitor.origin.via != Some(Via::Vip)
            && monitor.address.is_none()
            && !matches!(monitor.check, Check::Exec(_) | Check::Agent(_))
    };
    let mut target =
        service_target(service, endpoint, service.monitors.iter().filter(is_direct).cloned().collect());
    if target.monitors.is_empty() {
        let check = if target.is_tcp && !service.checks_via_vip() { Check::Tcp } else { Check::Ping };
        target.monitors.push(Arc::new(Monitor { check, ..ping() }));
    }
    target
}

/// Everything that a configuration requires to be checked, with the health known so far.
#[must_use]
pub(crate) fn targets(config: &Config, health: &HealthTracker, paths: &PathMonitors) -> Vec<(Key, Target)> {
    let mut targets: Vec<_> = config
        .realservers()
        .filter_map(|(service, realserver)| realserver_target(service, realserver, paths))
        .collect();
    for service in &config.services {
        let draining = health.draining_of(&service.name);
        targets.extend(draining.map(|(key, endpoint, _)| (key.clone(), draining_target(service, endpoint))));
    }

    let ping = Arc::new(ping());
    for address in ping_hosts(config) {
        targets.push((Key::Ping(address), Target::new(SocketAddr::new(address, 0), vec![Arc::clone(&ping)])));
    }

    let local_target = |monitor| Target::new(THIS_DIRECTOR, vec![Arc::clone(monitor)]);
    for (key, monitor) in config.cluster.iter().flat_map(director_monitors) {
        targets.push((key, local_target(monitor)));
    }
    if !config.is_witness {
        for (key, vip_monitor) in config.vips.iter().flat_map(vip_monitors) {
            targets.push((key, local_target(&vip_monitor.monitor)));
        }
    }

    for (key, target) in &mut targets {
        if let Some(record) = health.records.get(key) {
            target.initial = record.effective();
            target.agent_report = record.agent_report;
        }
    }
    targets
}

/// The hosts that services or the cluster depend on.
fn ping_hosts(config: &Config) -> BTreeSet<IpAddr> {
    let mut hosts = BTreeSet::new();
    for dependency in config.services.iter().flat_map(|service| &service.depends) {
        if let Dependency::Ping(address) = dependency {
            hosts.insert(*address);
        }
    }
    if let Some(cluster) = &config.cluster
        && let Some(ping) = &cluster.ping
    {
        hosts.extend(&ping.hosts);
    }
    hosts
}

/// The monitor of hosts that services or the cluster depend on.
pub(super) fn ping() -> Monitor {
    let second = Duration::from_secs(1);
    Monitor {
        check: Check::Ping,
        address: None,
        port: None,
        origin: Origin::default(),
        timeout: second,
        pace: CheckTiming {
            interval: 2 * second,
            fast_interval: second,
            down_interval: 2 * second,
            rise: NonZeroU32::MIN,
            fall: NonZeroU32::MIN.saturating_add(2),
        },
    }
}
