//! `monitor` of `[cluster]` and of a `[[vip]]`: the checks that each director runs for itself.

use std::net::SocketAddr;
use std::sync::Arc;

use failover::MAX_MONITORS;
use failover::cib::DeclaredMonitor;
use healthcheck::{Check, Hosts, Monitor, Via};
use ipnet::IpNet;

use super::monitor::{MonitorContext, MonitorSpec, monitors};
use super::node::ClusterContext;
use crate::reading::section::{Section, collect_all};
use crate::report::Reported;

/// This many characters always fit into the 256 bytes of a value in the cluster's document.
const MAX_NAME: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipMonitor {
    pub monitor: Arc<Monitor>,
    /// Whether a director on which the monitor fails must not own the VIP.
    pub required: bool,
    /// Whether all directors on which this required monitor passes are equally good.
    pub stateless: bool,
    /// Whether the monitor watches a program that runs only on the owner of the VIP.
    pub owner_only: bool,
}

impl VipMonitor {
    /// What messages and the cluster's document call the monitor. It lacks a program's directory, which can differ between nodes.
    #[must_use]
    pub fn name(&self) -> String {
        let name = match &self.monitor.check {
            Check::Exec(exec) => {
                format!("exec {}", exec.program.file_name().unwrap_or_default().to_string_lossy())
            }
            _ => describe_monitor(&self.monitor),
        };
        name.chars().filter(|character| !character.is_control()).take(MAX_NAME).collect()
    }

    pub(crate) fn declared(&self) -> DeclaredMonitor {
        DeclaredMonitor { name: self.name(), required: self.required, stateless: self.stateless }
    }
}

/// What a monitor of a director checks. A program's arguments are left out, because they may contain secrets.
#[must_use]
pub fn describe_monitor(monitor: &Monitor) -> String {
    let kind = monitor.check.name();
    match (&monitor.check, monitor.address, monitor.port) {
        (Check::Exec(exec), ..) => exec.program.display().to_string(),
        (Check::Process(name) | Check::Systemd(name) | Check::Link(name), ..) => format!("{kind} {name}"),
        (_, Some(address), Some(port)) => format!("{kind} {}", SocketAddr::new(address, port)),
        (_, Some(address), None) => format!("{kind} {address}"),
        (_, None, _) => kind.to_owned(),
    }
}

pub(crate) fn of_cluster(
    section: &Section<'_>,
    context: &MonitorContext,
) -> Result<Vec<Arc<Monitor>>, Reported> {
    let specs = monitors(section, context)?.unwrap_or_default();
    collect_all(specs.into_iter().map(|spec| complete(section, spec, context)))
}

pub(crate) fn of_vip(
    section: &Section<'_>,
    addresses: &[IpNet],
    cluster: &ClusterContext,
    context: &MonitorContext,
) -> Result<Vec<VipMonitor>, Reported> {
    let specs = monitors(section, context)?.unwrap_or_default();
    if let Some(spec) = specs.get(MAX_MONITORS) {
        let what =
            format!("a VIP can have at most {MAX_MONITORS} monitors, but this one has {}", specs.len());
        return Err(section.problems.add(spec.span, what, "remove some, or combine them in one program"));
    }
    collect_all(specs.into_iter().map(|spec| {
        let MonitorSpec { ref monitor, span, required, stateless, owner_only, .. } = spec;
        let has_vip_address = addresses.iter().any(|net| monitor.address == Some(net.addr()));
        // A program that runs only on the owner often listens only at the VIP.
        if monitor.origin.via == Some(Via::Vip) || (has_vip_address && !owner_only) {
            let what = "a check of the VIP's address reaches only its owner, and says nothing about the other \
                        directors";
            return Err(section.problems.add(span, what, "use address = \"127.0.0.1\", without `via`"));
        }
        if required && !cluster.has_cluster()? {
            let what =
                "without a [cluster], the VIP stays on this director, so its monitor cannot be required";
            return Err(section.problems.add(
                span,
                what,
                "remove `required`, and add it after `lvsd cluster init`",
            ));
        }
        if required && matches!(monitor.check, Check::Idle | Check::Agent(_)) {
            let what = format!(
                "a monitor of type {:?} passes without an answer, so it cannot be required",
                monitor.check.name()
            );
            return Err(section.problems.add(span, what, "use type = \"tcp\", or remove `required`"));
        }
        if stateless && !required {
            let what = "`stateless` has no effect without required = true";
            return Err(section.problems.add(span, what, "add required = true, or remove `stateless`"));
        }
        if owner_only && !cluster.has_cluster()? {
            let what = "`owner_only` has no effect without a [cluster], because this director always owns the \
                        VIP";
            return Err(section.problems.add(span, what, "remove it, and add it after `lvsd cluster init`"));
        }
        if owner_only && required {
            let what = "a required monitor must pass before a director gets the VIP, so it cannot be \
                        `owner_only`";
            return Err(section.problems.add(span, what, "remove `required` or `owner_only`"));
        }
        Ok(VipMonitor { monitor: complete(section, spec, context)?, required, stateless, owner_only })
    }))
}

/// Completes a monitor that has no realserver from which to inherit an address and a port.
fn complete(
    section: &Section<'_>,
    spec: MonitorSpec,
    context: &MonitorContext,
) -> Result<Arc<Monitor>, Reported> {
    let mut monitor = spec.monitor;
    let kind = monitor.check.name();
    match &mut monitor.check {
        Check::Exec(exec) => {
            if monitor.address.is_none() {
                exec.hosts = Hosts::None;
            } else if exec.hosts != Hosts::None {
                exec.hosts = Hosts::Own;
            }
        }
        Check::Process(_) | Check::Systemd(_) | Check::Link(_) => {}
        Check::Ping => {
            if monitor.address.is_none() {
                let what = format!("a monitor of type {kind:?} needs an address here");
                let help = format!("write {{ type = \"{kind}\", address = \"192.0.2.1\" }}");
                return Err(section.problems.add(spec.span, what, help));
            }
        }
        _ => {
            if monitor.address.is_none() || monitor.port.is_none() {
                let what = format!("a monitor of type {kind:?} needs an address and a port here");
                let example = if section.schema.title == "[[vip]]" { "127.0.0.1" } else { "192.0.2.1" };
                let help = format!("write {{ type = \"{kind}\", address = \"{example}\", port = 80 }}");
                return Err(section.problems.add(spec.span, what, help));
            }
        }
    }
    Ok(context.share(&monitor))
}
