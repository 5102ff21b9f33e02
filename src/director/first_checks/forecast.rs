//! What the trial of a configuration says about its services and VIPs, before anything changes.

use std::collections::{BTreeMap, BTreeSet};

use healthcheck::Health;
use ipvs::Family;

use super::changed_services::{FormerPaths, Successor, candidates, fails, label, successors};
use super::lost_addresses::{LostAddresses, LostGateway};
use crate::config::{Config, Name, Vip, VirtualService};
use crate::kernel::KernelState;
use crate::realservers::checks::trial::{TrialVerdict, Tried};
use crate::realservers::health::{HealthTracker, Key, vip_monitors};

/// The harm that a configuration would do, as far as one director can tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The served services that would have no realserver.
    pub emptied: Vec<String>,
    /// The other outages that no further director could prevent, each with its cause.
    pub outages: Vec<String>,
    /// Why this director could not own a VIP, by the VIP's name.
    pub obstacles: BTreeMap<String, String>,
    /// The services that may not be served, although that prevents no change.
    pub warnings: Vec<String>,
}

/// A forecast that lacks the results of the trial.
pub(in crate::director) struct PendingForecast {
    forecast: Forecast,
    /// The services that differ from the served services that they continue, with the families that are judged separately.
    changed: BTreeMap<Name, Vec<Family>>,
    added: BTreeSet<Name>,
}

impl PendingForecast {
    pub(in crate::director) fn new(
        config: &Config,
        active: &Config,
        health: &HealthTracker,
        kernel: &KernelState,
    ) -> Self {
        let mut forecast = Forecast::default();
        let mut changed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut added: BTreeSet<_> = config.services.iter().map(|service| service.name.clone()).collect();
        for service in &active.services {
            added.remove(&service.name);
        }

        let lost = LostAddresses::new(config, active);
        forecast.outages.extend(lost.of_vips());
        for successor in successors(config, active, health) {
            let Successor { old, new, family } = successor;
            let name = label(&new.name, family);
            added.remove(&new.name);
            forecast.outages.extend(lost.of_service(&successor, health, kernel));
            match lost.gateway_of(&successor, health) {
                Some(LostGateway { address, is_only_one: true }) => forecast.outages.push(format!(
                    "the NAT realservers of service {name} would lose their likely gateway {address}, \
                     which no VIP has any more"
                )),
                Some(LostGateway { address, is_only_one: false }) => forecast.warnings.push(format!(
                    "no VIP has {address} any more; service {name} will stop if that is the gateway of \
                     its realservers"
                )),
                None => {}
            }
            if old == new {
                continue;
            }
            changed.entry(new.name.clone()).or_default().extend(family);
            if has_untested_paths(&successor, health) {
                forecast.warnings.push(format!(
                    "service {name} reaches its realservers in a new way, and no check through the VIP \
                     compares both ways, so lvsd cannot always tell whether its clients are served; test \
                     that with `lvsd doctor`"
                ));
            }
        }

        for vip in config.vips.iter().filter(|vip| !config.is_witness && !kernel.has_carrier(&vip.interface))
        {
            let why = format!("the interface {} is missing or has no carrier", vip.interface);
            if config.cluster.is_some() {
                forecast.obstacles.insert(vip.name.to_string(), why);
            } else if vip.predecessor(&active.vips).is_some_and(|old| kernel.has_carrier(&old.interface)) {
                // A bridge without ports has no carrier, but a router can send packets for the address by another interface.
                if kernel.links.get(&vip.interface).is_some_and(|link| link.up) {
                    forecast.warnings.push(format!("vip {} may be unreachable: {why}", vip.name));
                } else {
                    forecast.outages.push(format!("vip {} would be unreachable: {why}", vip.name));
                }
            }
        }
        Self { forecast, changed, added }
    }

    /// `planned` has the health of the realservers and monitors whose checks were not tried.
    pub(in crate::director) fn complete(
        self,
        config: &Config,
        planned: &HealthTracker,
        tried: &[Tried],
    ) -> Forecast {
        let Self { mut forecast, changed, added } = self;
        let verdicts: BTreeMap<_, _> = tried.iter().flat_map(Tried::verdicts).collect();
        let have_all_failed = |service: &VirtualService, family| {
            candidates(service, family, planned).all(|(realserver, status)| {
                match verdicts.get(&Key::Realserver(service.name.clone(), realserver.name.clone())) {
                    Some(verdict) => *verdict == TrialVerdict::Fail,
                    None => fails(status),
                }
            })
        };
        for service in &config.services {
            let name = &service.name;
            if let Some(families) = changed.get(name) {
                if have_all_failed(service, None) {
                    forecast.emptied.push(name.to_string());
                } else if let Some(family) =
                    families.iter().find(|family| have_all_failed(service, Some(**family)))
                {
                    forecast
                        .outages
                        .push(format!("service {} would have no realserver", label(name, Some(*family))));
                }
            } else if added.contains(name) && have_all_failed(service, None) {
                forecast
                    .warnings
                    .push(format!("the new service {name} has no realserver that passes its checks"));
            }
        }

        for vip in &config.vips {
            if let Some(monitor) = failing_required_monitor(vip, planned, &verdicts) {
                forecast
                    .obstacles
                    .insert(vip.name.to_string(), format!("the required monitor {monitor} fails"));
            }
        }
        forecast
    }
}

/// Whether all clients take new paths that no check can judge by itself.
fn has_untested_paths(successor: &Successor<'_>, health: &HealthTracker) -> bool {
    let new = successor.new;
    let has_automatic_checks =
        new.all_monitors().next().is_some() && new.all_monitors().all(|monitor| monitor.origin.via.is_none());
    successor.needs_preparation(health)
        && (!has_automatic_checks || successor.former_paths(health) == FormerPaths::UnprovenAndReplaced)
}

fn failing_required_monitor(
    vip: &Vip,
    planned: &HealthTracker,
    verdicts: &BTreeMap<&Key, TrialVerdict>,
) -> Option<String> {
    let is_failing = |key: &Key| match verdicts.get(key) {
        Some(verdict) => *verdict == TrialVerdict::Fail,
        None => planned.get(key).is_some_and(|record| record.health == Health::Down),
    };
    let (_, monitor) = vip_monitors(vip).find(|(key, monitor)| monitor.required && is_failing(key))?;
    Some(monitor.name())
}

#[cfg(test)]
mod tests;
