//! What a configuration would change. Startup, reload and `lvsd plan` use the same function, which changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use failover::BootTime;
use healthcheck::{ProbeMark, Reason};
use jiff::Timestamp;

use super::RequestError;
use super::first_checks::Forecast;
use crate::config::{Config, Difference, Realserver, Vip};
use crate::kernel::nat::{self, nft};
use crate::kernel::{InterfaceAddress, KernelChange, KernelState, is_path_check, missing_interface};
use crate::realservers::checks::trial::Tried;
use crate::realservers::health::{HealthTracker, ServiceChange};
use crate::realservers::overrides::{Overrides, bindings};
use crate::reconcile::desired::{Desired, desired};
use crate::reconcile::path_checks::assign_slots;
use crate::reconcile::routed_vips::RoutedVips;
use crate::reconcile::state::State;
use crate::reconcile::{self, Observed};

/// What happens to the connections of the services and realservers that a configuration removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    Drain,
    /// `lvsd reload --now` ends the connections.
    Cut,
}

/// The current state that a new configuration depends on.
#[derive(Clone, Copy)]
pub struct Current<'a> {
    pub health: &'a HealthTracker,
    pub state: &'a State,
    /// The realserver overrides in the cluster's CIB.
    pub overrides: &'a Overrides,
    pub routed_vips: &'a RoutedVips,
    /// Whether to take over services and addresses of the configuration that other programs have added.
    pub adopt: bool,
}

/// The changes that a new configuration requires, and the director's state after them.
pub struct ReloadPlan {
    pub(super) overrides: Overrides,
    pub(super) override_changes: Vec<bindings::Change>,
    pub(super) health: HealthTracker,
    pub(super) service_changes: Vec<ServiceChange>,
    pub(super) routed_vips: RoutedVips,
    pub kernel: reconcile::Plan,
}

/// What a reload would change, as text for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    pub differences: Vec<Difference>,
    /// One line for each change of the reload, in order, and for each service whose clients get other realservers.
    pub changes: Vec<String>,
    /// How many changes of each kind the reload would make.
    pub summary: String,
    /// The effects of the changes on overrides, on the host and on other services.
    pub notes: Vec<String>,
    /// The results of the new and changed checks, if they were tried.
    pub tried: Option<Vec<Tried>>,
    /// After a trial: what would not be served.
    pub forecast: Forecast,
    /// After a trial: the warnings that the active file does not have.
    pub warnings: Vec<String>,
    /// Whether the file names another file with the keys of the cluster.
    pub changes_keys: bool,
    /// The VIPs whose interface this director does not have.
    pub without_interface: Vec<String>,
}

/// What a reload has changed, as text for the operator.
#[derive(Debug)]
pub struct Applied {
    pub differences: Vec<Difference>,
    /// Which clients get other realservers, which overrides change, and a summary.
    pub message: String,
}

/// The summary for a configuration that differs only in settings such as monitors and alerts.
pub(super) const ONLY_SETTINGS: &str = "the settings differ; the IPVS table stays the same";

impl ReloadPlan {
    /// Describes the planned reload for the operator. `rules` are the changes of NAT rules.
    #[must_use]
    pub fn preview(&self, rules: &[nat::Change]) -> Preview {
        let reconcile::Plan { changes, later, .. } = &self.kernel;
        let mut paragraphs: Vec<String> = changes.iter().map(ToString::to_string).collect();
        paragraphs.extend(rules.iter().map(ToString::to_string));
        paragraphs.extend(self.kernel.route_changes());
        paragraphs.extend(later.iter().cloned());
        paragraphs.extend(self.kernel.moved_clients());

        let summary = match nat::summary(rules) {
            Some(of_rules) if self.kernel.is_empty() => of_rules,
            Some(of_rules) => format!("{}, {of_rules}", self.kernel.summary()),
            None => self.kernel.summary(),
        };

        let mut notes: Vec<String> = self.override_changes.iter().map(ToString::to_string).collect();
        notes.extend(self.kernel.side_effects());
        notes.extend(self.kernel.untranslated_flows());
        notes.extend(explain_marks(changes));

        Preview {
            changes: paragraphs.iter().flat_map(|paragraph| paragraph.lines()).map(str::to_owned).collect(),
            summary,
            notes,
            ..Preview::default()
        }
    }
}

/// Explains the IPVS services among the changes that no line of the file asks for.
fn explain_marks(changes: &[KernelChange]) -> Option<String> {
    let has_path_check = |change: &KernelChange| match change {
        KernelChange::Table(ops) => ops.iter().any(|op| is_path_check(op.service())),
        _ => false,
    };
    changes.iter().any(has_path_check).then(|| format!(
        "the services with fwmark {} to {} are for checks through the VIP: each takes lvsd's own checks to one realserver, \
             and has no clients", ProbeMark::MARKS.start(), ProbeMark::MARKS.end()))
}

/// Compares a configuration with the current state.
pub fn plan(
    config: &Config,
    current: Current<'_>,
    observed: Observed,
    removal: Removal,
) -> Result<ReloadPlan, RequestError> {
    let cut = removal == Removal::Cut;
    let mut health = current.health.clone();
    let mut state = current.state.clone();

    // Overrides and health decide which realservers serve, so they come before the desired state.
    let before = state.overrides.with(current.overrides, Timestamp::now());
    bindings::discard_outdated(&mut state.override_bindings, &before, config, state.cluster_format_level);
    let override_changes = bindings::carry_over(
        &mut state.override_bindings,
        &mut state.overrides,
        current.overrides,
        config,
        Timestamp::now(),
    );
    state.overrides.tidy(current.overrides, config, Timestamp::now());
    let overrides = state.overrides.with(current.overrides, Timestamp::now());
    state.override_bindings = bindings::bind(&overrides, config, &state.override_bindings);

    let now = Instant::now();
    let retiring = if cut {
        BTreeSet::new()
    } else {
        reconcile::services_with_retiring(config, &state, &observed.kernel)
    };
    health.observe(config, &observed.kernel.table, &retiring);
    health.own_addresses = observed.kernel.own_addresses();
    let service_changes = health.update(now, &config.services, &overrides);

    let mut routed_vips = current.routed_vips.clone();
    routed_vips.configure(config, &observed.kernel.routes().advertised, state.standby, now);
    state.path_slots =
        Arc::new(assign_slots(config, &observed.paths.examined, &state.path_slots, BootTime::now()));
    let mut desired =
        desired(config, &observed.paths, &state.path_slots, health.decisions(), routed_vips.routes());

    if current.adopt {
        state.addresses.extend(foreign_addresses(&desired, &observed.kernel).cloned());
    } else {
        check_conflicts(&desired, &state, &observed.kernel)?;
    }
    let rules = reconcile::plan_rules(config, &mut desired, &mut state, &observed.kernel, cut);
    if !rules.is_empty() && !nft::is_installed() {
        return Err(RequestError::NoNft);
    }

    let waiting = waiting_realservers(config, &health, &state);
    let mut kernel = reconcile::Plan::new(desired, observed, state, rules, cut);
    kernel.later.splice(0..0, waiting);
    Ok(ReloadPlan { overrides, override_changes, health, service_changes, routed_vips, kernel })
}

/// The new realservers that are added after their first successful check.
fn waiting_realservers(config: &Config, health: &HealthTracker, state: &State) -> Vec<String> {
    let mut lines = Vec::new();
    for service in &config.services {
        for &id in &service.ids {
            for Realserver { name, endpoint, .. } in service.realservers_of(id) {
                let Some(decision) = health.realserver(&service.name, name) else { continue };
                let endpoint = service.destination(id, *endpoint);
                let is_new = state.services.get(&id).is_none_or(|owned| !owned.has(endpoint));
                if is_new && decision.reason == Reason::AwaitingFirstChecks {
                    lines
                        .push(format!("add destination {endpoint} to {id} after its first successful check"));
                }
            }
        }
    }
    lines
}

/// Refuses a VIP on an interface that does not exist, unless it was there before: then the interface has failed, or comes later.
pub(super) fn check_interfaces(
    config: &Config,
    active: &Config,
    observed: &KernelState,
) -> Result<(), RequestError> {
    if config.cluster.is_some() {
        return Ok(());
    }
    let is_new = |vip: &Vip| active.vips.iter().all(|known| known.interface != vip.interface);
    let first = missing_interfaces(config, observed).into_iter().find(|missing| is_new(missing.vip));
    first.map_or(Ok(()), |missing| Err(RequestError::NoInterface(missing.message)))
}

/// A VIP whose interface this director lacks.
pub(super) struct MissingInterface<'a> {
    pub(super) vip: &'a Vip,
    pub(super) message: String,
}

pub(super) fn missing_interfaces<'a>(
    config: &'a Config,
    observed: &KernelState,
) -> Vec<MissingInterface<'a>> {
    if config.is_witness {
        return Vec::new();
    }
    let missing = |vip| Some(MissingInterface { vip, message: missing_interface(vip, &observed.links)? });
    config.vips.iter().filter_map(missing).collect()
}

/// The addresses of VIPs that another program has probably added: this machine has others on the same interface.
fn foreign_addresses<'a>(
    desired: &'a Desired,
    observed: &'a KernelState,
) -> impl Iterator<Item = &'a InterfaceAddress> {
    let is_own = |other: &InterfaceAddress| !other.is_in(&desired.addresses);
    desired.addresses.iter().filter(move |address| {
        let is_neighbour = |other: &InterfaceAddress| {
            other.interface == address.interface && other.net.addr().is_ipv4() == address.net.addr().is_ipv4()
        };
        address.is_in(&observed.addresses)
            && observed.addresses.iter().any(|other| is_neighbour(other) && is_own(other))
    })
}

fn check_conflicts(desired: &Desired, state: &State, observed: &KernelState) -> Result<(), RequestError> {
    let conflicts = reconcile::conflicts(desired, state, observed);
    let text = |(id, name)| format!("{id} (service {name})");
    if conflicts.is_empty() {
        Ok(())
    } else {
        Err(RequestError::Foreign(conflicts.into_iter().map(text).collect()))
    }
}
