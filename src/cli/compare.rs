//! `lvsd import --compare`: compares the IPVS table of the running load balancer with what lvsd would configure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use healthcheck::{Health, TargetHealth};
use ipvs::{Connection, Destination, Forward, Service, ServiceId, Table, Weight};
use tokio::time::{Instant, sleep};

use super::check::count;
use super::client;
use super::output::print_json;
use crate::config::{Config, Purpose, Realserver, VirtualService};
use crate::kernel::{KernelState, is_path_check};
use crate::realservers::checks::Checks;
use crate::realservers::health::{HealthTracker, Key, monitors};
use crate::reconcile::path_checks::{Hops, path_monitors};
use crate::reconcile::state::{PathSlots, Store};
use crate::support::watchdog::Watchdog;

/// The health of each realserver, and the result of its last check.
type HealthByKey = BTreeMap<Key, (Health, String)>;

/// Checks all realservers, and prints where the kernel's table differs from the file and from the results. Changes nothing.
pub(super) fn compare(path: &Path, json: bool) -> anyhow::Result<ExitCode> {
    let config = super::load(&Purpose::Any, path)?;
    let health = client::block_on(check_realservers(&config))?;
    let listing = Connection::open().and_then(|mut ipvs| ipvs.list()).context("read the IPVS table")?;
    let differences = differences(&config, &health, &listing.table());
    let (services, checked) = (config.services.len(), health.len());
    if json {
        print_json(
            &serde_json::json!({ "differences": differences, "services": services, "checked_realservers": checked }),
        )?;
    } else if differences.is_empty() {
        let (services, checked) = (count(services, "service"), count(checked, "checked realserver"));
        writeln!(io::stdout(), "no differences: {services}, {checked}")?;
    } else {
        writeln!(io::stdout(), "{}", differences.join("\n"))?;
    }
    Ok(if differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

/// Runs the monitors until there is a result for each realserver, but at most as long as the slowest may take.
async fn check_realservers(config: &Config) -> anyhow::Result<HealthByKey> {
    let checks =
        Checks::start(&Store::default_directory(), Watchdog::default()).context("start the checks")?;
    // Nothing may change in the kernel, so monitors with `via = "vip"` go to the realservers' own addresses.
    let kernel = KernelState::default();
    let paths =
        path_monitors(config, &BTreeSet::new(), &PathSlots::new(), &Hops::new(), &kernel, &BTreeSet::new());
    checks.watch(config, &HealthTracker::default(), &kernel, &paths).await;
    let grace = config.services.iter().map(|service| service.policy.first_check_grace).max();
    let deadline = Instant::now() + grace.unwrap_or_default() + Duration::from_secs(1);
    loop {
        let overview = checks.checker.overview().await.context("the checks have ended")?;
        let is_known = |health: &TargetHealth| health.health != Health::Unknown;
        if overview.targets.values().all(is_known) || Instant::now() > deadline {
            return Ok(overview.targets.into_iter().map(|(key, health)| (key, describe(&health))).collect());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

fn describe(target: &TargetHealth) -> (Health, String) {
    let result = target.last_check.as_ref().map_or_else(
        || "no result".to_owned(),
        |check| format!("{} {}", check.outcome.code.name(), check.outcome.detail),
    );
    (target.health, result)
}

fn differences(config: &Config, health: &HealthByKey, kernel: &Table) -> Vec<String> {
    let mut differences = Vec::new();
    let mut known = Vec::new();
    for service in &config.services {
        for &id in &service.ids {
            known.push(id);
            let found = service_differences(service, id, health, kernel);
            differences
                .extend(found.into_iter().map(|what| format!("{id} (service {}): {what}", service.name)));
        }
    }
    let unknown = kernel.keys().filter(|id| !known.contains(id) && !is_path_check(**id));
    differences.extend(unknown.map(|id| format!("{id}: this service is not in the file")));
    differences
}

fn service_differences(
    service: &VirtualService,
    id: ServiceId,
    health: &HealthByKey,
    kernel: &Table,
) -> Vec<String> {
    let Some(present) = kernel.get(&id) else {
        return vec!["the kernel has no such service".to_owned()];
    };
    let mut differences =
        compare_settings(&service_settings(&present.service), &service_settings(&service.definition_of(id)));
    let mut is_any_up = false;
    for realserver in service.realservers_of(id) {
        let endpoint = service.destination(id, realserver.endpoint);
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        let found = present.destinations.get(&endpoint);
        // A monitor that reports a weight makes the kernel's weight differ from the configured weight, so do not compare the two.
        let has_advice = monitors(service, realserver).iter().any(|monitor| monitor.check.gives_advice());
        let is_passing = health.get(&key).is_some_and(|(health, _)| *health == Health::Up);
        let advised = found
            .filter(|_| has_advice && is_passing)
            .map(|it| Destination { weight: realserver.destination.weight, ..*it });
        let found = advised.as_ref().or(found);
        let (is_up, difference) = compare_health(realserver, health.get(&key), found);
        is_any_up |= is_up;
        let settings =
            found.filter(|found| difference.is_none() && found.weight != Weight::QUIESCED).map(|found| {
                compare_settings(&destination_settings(found), &destination_settings(&realserver.destination))
            });
        let all = difference.into_iter().chain(settings.into_iter().flatten());
        differences.extend(all.map(|what| format!("{endpoint}: {what}")));
    }
    let is_fallback =
        |endpoint| service.fallback.is_some_and(|fallback| fallback.endpoint == endpoint && !is_any_up);
    let is_known = |endpoint| service.realservers_of(id).any(|realserver| realserver.endpoint == endpoint);
    let unknown = present.destinations.keys().filter(|endpoint| {
        let server = service.server(id, **endpoint);
        !is_known(server) && !is_fallback(server)
    });
    differences.extend(unknown.map(|endpoint| format!("{endpoint}: this realserver is not in the file")));
    differences
}

/// Returns whether a realserver is up, and any mismatch between its health and its IPVS entry.
fn compare_health(
    realserver: &Realserver,
    health: Option<&(Health, String)>,
    found: Option<&Destination>,
) -> (bool, Option<String>) {
    let is_up = health.is_none_or(|(health, _)| *health != Health::Down);
    let is_wanted = is_up && realserver.destination.weight != Weight::QUIESCED;
    let serves = found.is_some_and(|found| found.weight != Weight::QUIESCED);
    let result = match health {
        None => "it has no check".to_owned(),
        Some((Health::Up, result)) => format!("its check passes ({result})"),
        Some((Health::Down, result)) => format!("its check fails ({result})"),
        Some((Health::Unknown, _)) => "its check has no result yet".to_owned(),
    };
    let difference = match (is_wanted, serves) {
        (true, false) if found.is_none() => Some(format!("not in the kernel, but {result}")),
        (true, false) => Some(format!("weight 0 in the kernel, but {result}")),
        (false, true) if is_up => Some("weight 0 in the file, but the kernel sends connections".to_owned()),
        (false, true) => Some(format!("the kernel sends connections, but {result}")),
        _ => None,
    };
    (is_up, difference)
}

/// The settings of an IPVS service or realserver as names and values, for comparison.
type Settings = Vec<(&'static str, String)>;

fn compare_settings(kernel: &Settings, file: &Settings) -> Vec<String> {
    let pairs = kernel.iter().zip(file).filter(|(kernel, file)| kernel != file);
    pairs
        .map(|((name, kernel), (_, file))| format!("{name} {kernel} in the kernel, {file} in the file"))
        .collect()
}

fn service_settings(service: &Service) -> Settings {
    let persistence = service.persistence.as_ref().map(|it| format!("{} s", it.timeout.as_seconds()));
    let none = || "none".to_owned();
    let flags = service.flag_names().join(",");
    vec![
        ("scheduler", service.scheduler.to_string()),
        ("flags", if flags.is_empty() { none() } else { flags }),
        ("persistence", persistence.unwrap_or_else(none)),
        ("netmask", format!("{:?}", service.netmask)),
        ("one-packet scheduling", service.one_packet.to_string()),
    ]
}

fn destination_settings(destination: &Destination) -> Settings {
    let method = match destination.forward {
        Forward::Masquerade => "nat".to_owned(),
        Forward::Route | Forward::Local => "dr".to_owned(),
        Forward::Tunnel(encapsulation) => format!("tun ({encapsulation:?})"),
        Forward::Bypass => "bypass".to_owned(),
    };
    vec![
        ("forwarding method", method),
        ("weight", destination.weight.to_string()),
        ("upper threshold", destination.thresholds.upper().to_string()),
        ("lower threshold", destination.thresholds.lower().to_string()),
    ]
}
