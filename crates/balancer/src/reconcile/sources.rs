//! Keeps the source NAT and the marks of a deleted service until its drain ends.
//!
//! Persistent clients open new connections meanwhile, and after a move of the VIP, all connections are new to conntrack.
//!
//! The translated connections of a service that loses its source NAT drain too. They need only tracking and the NAT chain.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use config::{Config, PortGroup};
use failover::BootTime;
use ipvs::{Op, Protocol, ServiceId};
use kernel::nat::{RuleSet, ServiceSource, Source};
use kernel::{KernelChange, KernelState, Sysctl, is_path_check};
use support::events::Cause;

use super::desired::{Desired, sysctls};
use super::state::State;
use super::{Plan, Reconciler};

/// Records the sources and marks of a new configuration in `state`, and returns its rules. `cut` ends connections instead of draining them.
pub fn plan_rules(
    config: &Config,
    desired: &mut Desired,
    state: &mut State,
    observed: &KernelState,
    cut: bool,
) -> RuleSet {
    let with_connections: BTreeSet<ServiceId> = observed.connections.keys().map(|(id, _)| *id).collect();
    let is_draining = |id: &ServiceId| {
        !cut && !desired.services.contains_key(id)
            && state.services.contains_key(id)
            && with_connections.contains(id)
    };

    let now = BootTime::now();
    let mut draining = Vec::new();
    for source in state.sources.iter() {
        if cut || !with_connections.contains(&source.id) {
            continue;
        }
        let mut source = source.clone();
        if let Some(service) = desired.services.get(&source.id)
            && source.is_translated()
        {
            // The service may lose its source NAT. An earlier deadline for its translated connections stays.
            let drain_end = now + service.drain_timeout;
            let deadline = source.translated_until.unwrap_or(drain_end);
            source.translated_until = Some(deadline.min(drain_end));
        }
        if source.translated_until.is_some_and(|deadline| deadline <= now) {
            source.translated_until = None;
        }
        let drains_translated =
            source.translated_until.is_some() && desired.services.contains_key(&source.id);
        if drains_translated || is_draining(&source.id) {
            draining.push(source);
        }
    }

    let marks = state.marks.iter().filter(|(id, _)| is_draining(id)).map(|(id, ports)| (*id, ports.clone()));
    state.marks = Arc::new(marks.chain(config.marks()).collect());
    state.sources = Arc::new(ServiceSource::list(config, draining));
    track_connections(desired, state);
    RuleSet::with_sources(config, &state.sources, &state.marks)
}

/// The services that would lose their source NAT or their mark without a drain, because they had no connections at the last reading.
/// The counters of a cached table can be seconds old, so these services must be read again before [`plan_rules`].
pub(super) fn seemingly_idle(config: &Config, state: &State, observed: &KernelState) -> Vec<ServiceId> {
    let translated: BTreeSet<ServiceId> =
        state.sources.iter().filter(|source| source.is_translated()).map(|source| source.id).collect();
    let mut affected: BTreeSet<ServiceId> = state.sources.iter().map(|source| source.id).collect();
    affected.extend(state.marks.keys());
    for service in &config.services {
        for id in &service.ids {
            if service.source_nat || service.ftp || !translated.contains(id) {
                affected.remove(id);
            }
        }
    }
    for (id, _) in observed.connections.keys() {
        affected.remove(id);
    }
    affected.into_iter().collect()
}

/// Adds the sysctl that source NAT needs.
pub(super) fn track_connections(desired: &mut Desired, state: &State) {
    desired.tracks_for_drains = false;
    if state.has_source_nat() {
        let configured_value = desired.sysctls.insert(Sysctl::IpvsConntrack, true.into());
        desired.tracks_for_drains = configured_value.is_none();
    }
}

impl Plan {
    /// A line of text for each service whose present UDP flows will not get its new source NAT.
    ///
    /// IPVS decides at the first packet whether conntrack sees a flow (`IP_VS_CONN_F_NFCT`), and can only end all flows of a realserver
    /// together. lvsd leaves that to the operator, since the flows that work would change their realserver.
    #[must_use]
    pub fn untranslated_flows(&self) -> Vec<String> {
        if !self.changes.contains(&KernelChange::Sysctl(Sysctl::IpvsConntrack, true.into())) {
            return Vec::new();
        }
        // Services that look idle are included, since their counters of connections can be outdated.
        let mut names = BTreeSet::new();
        for service in self.state.sources.iter().filter(|service| self.before.table.contains_key(&service.id))
        {
            let ports = PortGroup::of(service.id, &self.state.marks);
            // The protocols behind the firewall mark of another program are unknown.
            let may_have_udp = ports.is_none_or(|group| group.ports.protocols.contains(&Protocol::Udp));
            if may_have_udp
                && matches!(service.source, Source::Translated(_))
                && let Some(info) = self.desired.services.get(&service.id)
            {
                names.insert(&info.name);
            }
        }

        let line = |name| {
            format!(
                "service {name}: present UDP flows keep their client's address; if such clients get no answers, run \
                 `lvsd realserver disable` and `enable` for one realserver after the other"
            )
        };
        names.into_iter().map(line).collect()
    }
}

impl Reconciler {
    /// When this process has last turned `net.ipv4.vs.conntrack` on while IPVS could have connections. These connections stay untracked.
    #[must_use]
    pub const fn tracking_since(&self) -> Option<Instant> {
        self.tracking_since
    }

    pub(super) fn note_tracking(&mut self, changes: &[KernelChange], before: &KernelState) {
        let is_after_boot = !self.is_configured() && before.table.is_empty();
        if !is_after_boot && changes.contains(&KernelChange::Sysctl(Sysctl::IpvsConntrack, true.into())) {
            self.tracking_since = Some(Instant::now());
        }
    }

    /// Clients that have sent before their service was complete have conntrack entries without a translation.
    pub(super) fn check_flows_after(&self, changes: &[KernelChange]) {
        let adds_service = |op: &Op| matches!(op, Op::AddService(id, _) if !is_path_check(*id));
        let completes_service = |change: &KernelChange| match change {
            KernelChange::Table(ops) => ops.iter().any(adds_service),
            KernelChange::Sysctl(Sysctl::IpvsConntrack, _) => true,
            _ => false,
        };
        if changes.iter().any(completes_service) {
            self.nat.check_flows();
        }
    }

    /// The ends of the drains of services that have lost their source NAT.
    pub(super) fn translation_deadlines(&self) -> impl Iterator<Item = BootTime> {
        self.state.sources.iter().filter_map(|source| source.translated_until)
    }

    /// Whether a service has rules although its drain has ended.
    pub(super) fn has_drained_sources(&self) -> bool {
        let mut ids = self.state.sources.iter().map(|source| &source.id).chain(self.state.marks.keys());
        ids.any(|id| !self.state.services.contains_key(id))
            || self.translation_deadlines().any(|deadline| deadline <= BootTime::now())
    }

    /// Removes the rules of services whose drain has ended.
    pub(super) fn remove_drained_sources(&mut self, config: &Config) {
        let mut state = self.state.clone();
        self.desired.sysctls = sysctls(config, &self.paths);
        let mut rules = plan_rules(config, &mut self.desired, &mut state, &self.observed, false);
        self.save(state);
        // Tracking ends before the rules that contain it are removed.
        self.converge(Arc::clone(&self.observed), Cause::Reload);
        super::plan::adapt_rules(&mut rules, &self.desired, &self.state, &self.observed);
        self.rules = Some(rules);
        self.request_rules();
    }
}
