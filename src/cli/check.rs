//! `lvsd check`: validates a configuration file.

mod sources;

use std::collections::BTreeSet;
use std::env;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;

use failover::BootTime;
use failover::keys::ReadError;
use lvsd::cluster::not_enforced_text;
use lvsd::config::{Cluster, Config, Diagnostic, Place, Role, Severity, read_keys};
use lvsd::daemon;
use lvsd::kernel::address::Addresses;
use lvsd::kernel::ftp_modules::FtpModules;
use lvsd::kernel::nat::{RuleSet, nft};
use lvsd::kernel::{lease_filter, missing_interface};
use lvsd::realservers::discovery::Lookup;
use lvsd::reconcile::path_checks::{assign_slots, limit_warnings};
use lvsd::reconcile::paths::Paths;
use lvsd::reconcile::state::PathSlots;
use lvsd::support::format::{count, error_text};

use super::output::{JsonDiagnostic, exit_status, print_message, print_remark, print_text, print_validation};

/// Prints a summary or the configuration, and warnings; or the problems of the file. Does not change the system.
pub(super) fn check(path: &Path, print: bool, node: Option<&str>) -> ExitCode {
    match super::load_discovered(&super::this_node(node), path) {
        Ok((config, lookups)) => {
            // Ignore write errors: standard output may be closed.
            let _ = if print {
                print_text(&formats::print::print(&config))
            } else {
                print_message(format_args!("{}: {}", path.display(), summary(&config)))
            };
            let Diagnostics { errors, warnings } = examine(&config, &lookups);
            for warning in warnings {
                print_remark(format_args!("{}: warning: {warning}", path.display()));
            }
            for problem in &errors {
                print_remark(problem);
            }
            exit_status(is_valid(&config, &errors))
        }
        Err(report) => {
            print_remark(report.with_excerpts(super::colour(&io::stderr())));
            ExitCode::FAILURE
        }
    }
}

/// Prints the same result as [`check`] as JSON.
pub(super) fn check_json(path: &Path, node: Option<&str>) -> anyhow::Result<ExitCode> {
    match super::load_discovered(&super::this_node(node), path) {
        Ok((config, lookups)) => {
            let Diagnostics { errors, warnings } = examine(&config, &lookups);
            let diagnostics: Vec<_> = errors.iter().chain(&warnings).map(JsonDiagnostic::from).collect();
            print_validation(is_valid(&config, &errors), Some(&summary(&config)), &diagnostics)
        }
        Err(report) => {
            let error =
                |(line, message)| JsonDiagnostic::new(Severity::Error, (line > 0).then_some(line), message);
            let diagnostics: Vec<_> = report.by_line().into_iter().map(error).collect();
            print_validation(false, None, &diagnostics)
        }
    }
}

fn is_valid(config: &Config, errors: &[Diagnostic]) -> bool {
    errors.is_empty() && !config.cluster.as_ref().is_some_and(refuses_keys)
}

pub(super) struct Diagnostics {
    pub(super) errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
}

/// The errors and the warnings of a file that could be loaded.
pub(super) fn examine(config: &Config, lookups: &[Lookup]) -> Diagnostics {
    let (errors, source_warnings): (Vec<_>, Vec<_>) =
        sources::check(config, lookups).partition(Diagnostic::is_error);
    let lacks_nft = !RuleSet::new(config).is_empty() && !nft::is_installed();
    let host_warnings = host_warnings(config);
    let path_slots = assign_slots(config, &BTreeSet::new(), &PathSlots::new(), BootTime::now());

    let mut warnings = config.warnings();
    warnings.extend(source_warnings);
    warnings.extend(config.permission_warning());
    warnings.extend(limit_warnings(config, &path_slots));
    if lacks_nft {
        warnings.push(Diagnostic::warning(Place::File, nft::Error::NotInstalled.to_string(), ""));
    }
    if let Some(cluster) = &config.cluster {
        warnings.extend(key_warnings(cluster));
    }
    warnings.extend(lease_warning(config));
    warnings.extend(host_warnings);
    warnings.extend(config.sandbox_warnings());
    Diagnostics { errors, warnings }
}

/// Warns about modules, interfaces and routes of this machine. Returns nothing if the machine is probably not a director of this
/// configuration, for example because it lacks IPVS or shares no subnet with a realserver.
pub(super) fn host_warnings(config: &Config) -> Vec<Diagnostic> {
    if config.needs_ipvs() && !Path::new("/proc/net/ip_vs").exists() {
        return Vec::new();
    }
    if let Some(cluster) = &config.cluster
        && role_here(cluster) != Some(Role::Director)
    {
        return Vec::new();
    }

    let modules = FtpModules::read();
    let mut warnings = Vec::new();
    for service in &config.services {
        if let Some((what, command)) = modules.obstacle(service) {
            let place = Place::Named(format!("service {}", service.name));
            warnings.push(Diagnostic::warning(place, what, format!("run `{command}`")));
        }
    }
    warnings.extend(network_warnings(config));
    warnings
}

fn network_warnings(config: &Config) -> Vec<Diagnostic> {
    let Ok(mut addresses) = Addresses::open() else { return Vec::new() };
    let Ok(kernel) = addresses.read() else { return Vec::new() };
    let Ok(paths) = Paths::look_up(config, BTreeSet::new(), |to| addresses.routes(to)) else {
        return Vec::new();
    };

    let is_on_link = |address: IpAddr| kernel.addresses.iter().any(|local| local.net.contains(&address));
    let is_director = if config.services.is_empty() {
        config.vip_addresses().any(is_on_link)
    } else {
        config.realservers().any(|(_, realserver)| is_on_link(realserver.endpoint.address()))
    };
    if !is_director {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for vip in &config.vips {
        if let Some(message) = missing_interface(vip, &kernel.links) {
            warnings.push(Diagnostic::warning(Place::File, message, ""));
        }
    }
    for problem in &paths.routing_problems {
        let place = Place::Named(format!("service {}", problem.service));
        warnings.push(Diagnostic::warning(place, problem.to_string(), ""));
    }
    warnings
}

/// The cluster role of this machine, or `None` if it is not a node of the cluster.
fn role_here(cluster: &Cluster) -> Option<Role> {
    let name = daemon::node_name(None).ok()?;
    Some(cluster.node(&name)?.role)
}

/// Warns if this machine is a director of the cluster and its kernel cannot enforce leases. Only root can find out.
fn lease_warning(config: &Config) -> Option<Diagnostic> {
    let cluster = config.cluster.as_ref()?;
    if role_here(cluster)? == Role::Witness || !nix::unistd::geteuid().is_root() {
        return None;
    }
    let error = lease_filter::check_support().err()?;
    let message = not_enforced_text(&error_text(&error), cluster.deadtime);
    Some(Diagnostic::warning(Place::Named("leases".into()), message, ""))
}

/// Whether `lvsd run` would refuse the key file for its owner or mode. False on a machine outside the cluster, which may have test keys.
fn refuses_keys(cluster: &Cluster) -> bool {
    let keys = role_here(cluster).map(|role| read_keys(&cluster.keys, role));
    matches!(keys, Some(Err(ReadError::Owner(..) | ReadError::Mode(_))))
}

/// Warns about weak keys and about keys that are missing or unreadable on this machine.
fn key_warnings(cluster: &Cluster) -> Vec<Diagnostic> {
    let here = env::current_dir().unwrap_or_default();
    let shown = cluster.keys.strip_prefix(here).unwrap_or(&cluster.keys);
    let warnings = match read_keys(&cluster.keys, role_here(cluster).unwrap_or_default()) {
        Ok(keys) => keys.warnings(),
        Err(error @ (ReadError::Owner(..) | ReadError::Mode(_))) => {
            vec![format!("{error}, otherwise `lvsd run` fails")]
        }
        Err(error) => vec![format!("{error}; the keys were not checked, but `lvsd run` needs them")],
    };
    let place = Place::Named(format!("keys \"{}\"", shown.display()));
    warnings.into_iter().map(|message| Diagnostic::warning(place.clone(), message, "")).collect()
}

fn summary(config: &Config) -> String {
    let realservers = config.realservers().count();
    let mut counts = vec![count(config.services.len(), "service"), count(realservers, "realserver")];
    let vips = config.vips.len() + config.routed_vips.len();
    if config.services.is_empty() && vips > 0 {
        let monitors: usize = config.vips.iter().map(|vip| vip.monitors.len()).sum();
        counts.extend([count(vips, "VIP"), count(monitors, "monitor")]);
    }
    counts.join(", ")
}
