//! What a configuration requires to be checked.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use healthcheck::{Check, CheckTiming, Monitor, Origin, Target, Via};

use super::HealthTracker;
use crate::config::{Cluster, Config, Dependency, Name, Realserver, VirtualService};
use crate::support::object::Object;

/// Identifies the target of a health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A realserver of a service.
    Realserver(Name, Name),
    /// A host that services or the cluster depend on.
    Ping(IpAddr),
    /// A monitor of `[cluster]` by its position, with a description.
    Monitor(usize, String),
}

/// Each realserver's monitors of the forwarding path through the VIP. They replace the configured monitors with `via = "vip"`.
pub type PathMonitors = BTreeMap<Key, Vec<Arc<Monitor>>>;

impl Key {
    pub(crate) fn object(&self) -> Object {
        match self {
            Self::Realserver(service, name) => Object::Member(service.to_string(), name.to_string()),
            Self::Ping(address) => Object::Named(format!("ping {address}")),
            Self::Monitor(_, description) => Object::Named(description.clone()),
        }
    }
}

/// The monitors of `[cluster]`, which check this director.
fn director_monitors(cluster: &Cluster) -> impl Iterator<Item = (Key, &Arc<Monitor>)> {
    cluster.monitors.iter().enumerate().map(|(index, monitor)| {
        let description = match (&monitor.check, monitor.address, monitor.port) {
            // Omit the program's arguments, which may contain secrets.
            (Check::Exec(exec), ..) => exec.program.display().to_string(),
            (check, Some(address), Some(port)) => {
                format!("{} {}", check.name(), SocketAddr::new(address, port))
            }
            (check, address, _) => format!("{} {}", check.name(), address.unwrap_or(THIS_DIRECTOR.ip())),
        };
        (Key::Monitor(index, description), monitor)
    })
}

/// The target address for cluster monitors without an `address`.
const THIS_DIRECTOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The monitors of a realserver: its own, or the service's.
#[must_use]
pub fn monitors<'a>(service: &'a VirtualService, realserver: &'a Realserver) -> &'a [Arc<Monitor>] {
    realserver.monitors.as_ref().unwrap_or(&service.monitors)
}

pub(super) fn is_checked(service: &VirtualService) -> bool {
    !service.monitors.is_empty() || service.realservers.iter().any(|realserver| realserver.monitors.is_some())
}

fn realserver_target(
    service: &VirtualService,
    realserver: &Realserver,
    paths: &PathMonitors,
) -> Option<(Key, Target)> {
    let configured = Some(monitors(service, realserver)).filter(|monitors| !monitors.is_empty())?;
    let key = Key::Realserver(service.name.clone(), realserver.name.clone());
    let direct = configured.iter().filter(|monitor| monitor.origin.via != Some(Via::Vip));
    let monitors = direct.chain(paths.get(&key).into_iter().flatten()).cloned().collect();
    let address = SocketAddr::from(realserver.endpoint);
    Some((key, Target { group: Some(Arc::from(&service.name)), ..Target::new(address, monitors) }))
}

/// Everything that a configuration requires to be checked, with the health known so far.
#[must_use]
pub fn targets(config: &Config, health: &HealthTracker, paths: &PathMonitors) -> Vec<(Key, Target)> {
    let mut targets: Vec<_> =
        config.realservers().filter_map(|(service, it)| realserver_target(service, it, paths)).collect();
    let dependencies = config.services.iter().flat_map(|service| &service.depends);
    let dependencies = dependencies.filter_map(|dependency| match dependency {
        Dependency::Ping(address) => Some(*address),
        Dependency::Service(_) => None,
    });
    let ping_hosts =
        config.cluster.iter().flat_map(|cluster| &cluster.ping).flat_map(|ping| ping.hosts.clone());
    let hosts: BTreeSet<IpAddr> = dependencies.chain(ping_hosts).collect();
    let ping = Arc::new(ping());
    let host =
        |address| (Key::Ping(address), Target::new(SocketAddr::new(address, 0), vec![Arc::clone(&ping)]));
    targets.extend(hosts.into_iter().map(host));
    let monitors = config.cluster.iter().flat_map(director_monitors);
    targets
        .extend(monitors.map(|(key, monitor)| (key, Target::new(THIS_DIRECTOR, vec![Arc::clone(monitor)]))));
    for (key, target) in &mut targets {
        if let Some(record) = health.records.get(key) {
            (target.initial, target.agent_report) = (record.effective(), record.agent_report);
        }
    }
    targets
}

/// The monitor of hosts that services or the cluster depend on.
fn ping() -> Monitor {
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
