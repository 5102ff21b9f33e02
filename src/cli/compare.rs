//! `lvsd import --compare`: compares the IPVS table of the running load balancer with what lvsd would configure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use healthcheck::{Health, TargetHealth};
use ipvs::{Connection, Destination, Forward, Service, ServiceId, Table, Weight};
use lvsd::config::{Config, Purpose, Realserver, VirtualService};
use lvsd::kernel::{KernelState, is_path_check};
use lvsd::realservers::checks::Checks;
use lvsd::realservers::health::{HealthTracker, Key, monitors};
use lvsd::reconcile::path_checks::{Hops, path_monitors};
use lvsd::reconcile::state::{PathSlots, Store};
use lvsd::support::format::count;
use lvsd::support::watchdog::Watchdog;
use tokio::time::{Instant, sleep};

use super::client;
use super::output::{print_json, print_message};

/// The health of a realserver, and the outcome of its last check.
struct CheckResult {
    health: Health,
    detail: String,
}

type HealthByKey = BTreeMap<Key, CheckResult>;

/// Checks all realservers, and prints where the kernel's table differs from the file and from the results. Changes nothing.
/// The exit status is 2 if there are differences.
pub(super) fn compare(path: &Path, json: bool) -> anyhow::Result<ExitCode> {
    let config = super::load(&Purpose::Any, path)?;
    let health = client::block_on(check_realservers(&config))?;
    let listing =
        Connection::open().and_then(|mut ipvs| ipvs.list()).context("cannot read the IPVS table")?;
    let differences = differences(&config, &health, &listing.table());
    let services = config.services.len();
    let checked = health.len();
    if json {
        print_json(
            &serde_json::json!({ "differences": differences, "services": services, "checked_realservers": checked }),
        )?;
    } else if differences.is_empty() {
        let services = count(services, "service");
        print_message(format_args!("no differences: {services}, {}", count(checked, "checked realserver")))?;
    } else {
        print_message(differences.join("\n"))?;
    }
    Ok(if differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

/// Runs the monitors until there is a result for each realserver, but at most as long as the slowest may take.
async fn check_realservers(config: &Config) -> anyhow::Result<HealthByKey> {
    let checks =
        Checks::start(&Store::default_directory(), Watchdog::default()).context("cannot start the checks")?;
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

fn describe(target: &TargetHealth) -> CheckResult {
    let detail = match &target.last_check {
        Some(check) => format!("{} {}", check.outcome.code.name(), check.outcome.detail),
        None => "no result".to_owned(),
    };
    CheckResult { health: target.health, detail }
}

fn differences(config: &Config, health: &HealthByKey, kernel: &Table) -> Vec<String> {
    let mut differences = Vec::new();
    let mut configured_ids = Vec::new();
    for service in &config.services {
        for &id in &service.ids {
            configured_ids.push(id);
            let found = service_differences(service, id, health, kernel);
            differences
                .extend(found.into_iter().map(|what| format!("{id} (service {}): {what}", service.name)));
        }
    }
    let unknown = kernel.keys().filter(|id| !configured_ids.contains(id) && !is_path_check(**id));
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
        let check = health.get(&key);
        is_any_up |= is_up(check);
        let in_kernel = present.destinations.get(&endpoint).copied();
        for what in realserver_differences(service, realserver, check, in_kernel) {
            differences.push(format!("{endpoint}: {what}"));
        }
    }

    let is_active_fallback =
        |endpoint| service.fallback.is_some_and(|fallback| fallback.endpoint == endpoint && !is_any_up);
    let is_configured =
        |endpoint| service.realservers_of(id).any(|realserver| realserver.endpoint == endpoint);
    for &endpoint in present.destinations.keys() {
        let server = service.server(id, endpoint);
        if !is_configured(server) && !is_active_fallback(server) {
            differences.push(format!("{endpoint}: this realserver is not in the file"));
        }
    }
    differences
}

/// `check` is `None` if the realserver has no check, and `in_kernel` is `None` if it has no IPVS entry.
fn realserver_differences(
    service: &VirtualService,
    realserver: &Realserver,
    check: Option<&CheckResult>,
    mut in_kernel: Option<Destination>,
) -> Vec<String> {
    // A monitor that reports a weight makes the kernel's weight differ from the configured weight, so do not compare the two.
    let has_advice = monitors(service, realserver).iter().any(|monitor| monitor.check.gives_advice());
    let is_passing = check.is_some_and(|check| check.health == Health::Up);
    if has_advice
        && is_passing
        && let Some(destination) = &mut in_kernel
    {
        destination.weight = realserver.destination.weight;
    }

    if let Some(difference) = compare_health(realserver, check, in_kernel.as_ref()) {
        return vec![difference];
    }
    match in_kernel {
        Some(destination) if destination.weight != Weight::QUIESCED => compare_settings(
            &destination_settings(&destination),
            &destination_settings(&realserver.destination),
        ),
        _ => Vec::new(),
    }
}

/// A realserver without a check or without a result counts as up.
fn is_up(check: Option<&CheckResult>) -> bool {
    check.is_none_or(|check| check.health != Health::Down)
}

/// Returns any mismatch between the health of a realserver and its IPVS entry.
fn compare_health(
    realserver: &Realserver,
    check: Option<&CheckResult>,
    in_kernel: Option<&Destination>,
) -> Option<String> {
    let should_serve = is_up(check) && realserver.destination.weight != Weight::QUIESCED;
    let serves = in_kernel.is_some_and(|destination| destination.weight != Weight::QUIESCED);
    if serves == should_serve {
        return None;
    }

    let result = match check {
        None => "it has no check".to_owned(),
        Some(CheckResult { health: Health::Up, detail }) => format!("its check passes ({detail})"),
        Some(CheckResult { health: Health::Down, detail }) => format!("its check fails ({detail})"),
        Some(CheckResult { health: Health::Unknown, .. }) => "its check has no result yet".to_owned(),
    };
    let difference = if in_kernel.is_none() {
        format!("not in the kernel, but {result}")
    } else if !serves {
        format!("weight 0 in the kernel, but {result}")
    } else if is_up(check) {
        "weight 0 in the file, but the kernel sends connections".to_owned()
    } else {
        format!("the kernel sends connections, but {result}")
    };
    Some(difference)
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
    let persistence =
        service.persistence.as_ref().map(|persistence| format!("{} s", persistence.timeout.as_seconds()));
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
