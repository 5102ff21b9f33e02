//! Tracks the health of realservers, and decides from it which of them serve.
//!
//! `HealthTracker` keeps a `HealthRecord` for each checked realserver, ping host and cluster monitor (see `targets`), and a `ServingSet`
//! for each service that needs decisions. The director passes changes of health to `record`, and then calls `update`, which combines them
//! with overrides and agent reports into `Decisions`. `paths` decides beforehand which realservers fail open.
//!
//! The records also yield this director's `connectivity`, by which a cluster ranks its directors, and the `SavedHealth` for the next
//! daemon. `draining` keeps records of realservers that have left the configuration.

mod connectivity;
mod draining;
mod neighbours;
mod paths;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use config::{Config, Dependency, Name, Realserver, VirtualService};
use healthcheck::{
    AgentReport, Decision, FailureKind, Health, HealthChange, LastCheck, Member, MemberState, Override,
    PathHealth, Reason, Recheck, Reply, ServingSet, Status, Substitute, TableEntry,
};
use ipvs::{Endpoint, Flags, Forward, Protocol, ServiceId, Table};
use model::{ServiceReason, ServiceState};
use serde::{Deserialize, Serialize};

use super::overrides::{InForce, Overrides};

use targets::is_checked;

pub(super) use connectivity::share;
pub(crate) use neighbours::{neighbours, routers};
pub use targets::{Key, PathMonitors, monitors, vip_monitors};
pub(crate) use targets::{path_destination, targets};

/// The health that is saved for the next daemon, by service and realserver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedHealth {
    #[serde(rename = "kept")]
    pub up: BTreeMap<String, BTreeMap<String, bool>>,
    /// The state and weight that each realserver's agent has reported, in the text format of an agent's reply.
    #[serde(rename = "advice", default, skip_serializing_if = "BTreeMap::is_empty")]
    agent_report: BTreeMap<String, BTreeMap<String, String>>,
    /// The databases that are down only because of their role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    other_role: BTreeMap<String, BTreeSet<String>>,
}

/// Which realservers serve, by service. All realservers of a service that is missing here serve.
pub type Decisions = BTreeMap<Name, Decision<Name>>;

/// The health of a realserver or host.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct HealthRecord {
    pub health: Health,
    pub since: Instant,
    /// When the realserver last entered or left the state `held`, which needs no change of its health.
    pub hold_changed_at: Option<Instant>,
    /// The check that last changed the health of this realserver or host.
    pub cause: Option<LastCheck>,
    /// The state and weight that the realserver reports for itself.
    pub agent_report: AgentReport,
    /// The health of the forwarding path through the VIP to the realserver.
    pub path: Option<PathHealth>,
    /// Whether the realserver counts as up although its checks through the VIP fail, see [`HealthTracker::fail_open`].
    fails_open: bool,
    /// How the realserver has failed and when that was confirmed, if it is dead.
    failure: Option<(FailureKind, Instant)>,
    /// Whether the realserver has been dead for so long that its connections end, as far as this director's own checks can tell.
    pub(super) is_expiry_due: bool,
    /// Whether the realserver is dead because it refuses connections.
    pub(super) refuses: bool,
    /// Whether the realserver is a database that is down only because of its role.
    pub has_other_role: bool,
    pub(super) recheck: Option<Recheck>,
    /// The realserver's address, kept to reset the record when the address changes. `None` until it is first needed.
    endpoint: Option<Endpoint>,
    /// The [downtime](Self::downtime) until `updated_at`.
    past_downtime: Duration,
    updated_at: Instant,
}

impl HealthRecord {
    fn new(health: Health, since: Instant, endpoint: Option<Endpoint>) -> Self {
        Self {
            health,
            since,
            hold_changed_at: None,
            cause: None,
            agent_report: AgentReport::default(),
            path: None,
            fails_open: false,
            failure: None,
            is_expiry_due: false,
            refuses: false,
            has_other_role: false,
            recheck: None,
            endpoint,
            past_downtime: Duration::ZERO,
            updated_at: since,
        }
    }

    /// For how long the checks have found the realserver down since the daemon started. A database in another role is not down.
    #[must_use]
    pub fn downtime(&self, now: Instant) -> Duration {
        if self.health == Health::Down && !self.has_other_role {
            self.past_downtime + now.saturating_duration_since(self.updated_at)
        } else {
            self.past_downtime
        }
    }

    /// The health that decides whether a realserver serves. A realserver that fails open counts as up.
    #[must_use]
    pub(crate) fn effective(&self) -> Health {
        if self.fails_open { Health::Up } else { self.health }
    }
}

/// The health of everything that is checked, and which realservers serve because of it.
#[derive(Clone, Debug, Default)]
pub struct HealthTracker {
    records: BTreeMap<Key, HealthRecord>,
    /// The deleted realservers that have a record, by service.
    draining: BTreeMap<Name, BTreeSet<Endpoint>>,
    serving_sets: BTreeMap<Name, ServingSet<Name>>,
    decisions: Decisions,
    /// When an operator or an agent last changed the state of a realserver, by service and realserver.
    overridden_at: BTreeMap<Name, BTreeMap<Name, Instant>>,
    services: BTreeMap<Name, ServiceHealth>,
    /// The realservers whose checks fail here because the owner of a VIP does not reach them through it.
    pub broken_at_owners: BTreeSet<Endpoint>,
    /// The realservers whose connections end according to the cluster. `None` if this director's own checks decide that.
    expired: Option<BTreeSet<Key>>,
    /// The addresses of this machine.
    pub own_addresses: BTreeSet<IpAddr>,
}

/// A realserver's requested state and weight. Operators' overrides take precedence over its agent report and the configuration.
fn requested_state(
    service: &VirtualService,
    realserver: &Realserver,
    record: Option<&HealthRecord>,
    overrides: &Overrides,
) -> (Option<Override>, u32) {
    let in_force = overrides.get(service, realserver);
    let agent_report = record.map_or_default(|record| record.agent_report);
    let weight =
        in_force.weight().unwrap_or_else(|| agent_report.weight(realserver.destination.weight.get()));
    let is_down = record.is_some_and(|record| record.health == Health::Down);
    let state = match in_force.state().or_else(|| agent_report.as_override()) {
        Some(Override::Maintenance) if !can_quiesce(service, is_down) => Some(Override::Disable),
        state => state,
    };
    (state, weight)
}

/// Whether some clients keep sending to a realserver with weight 0: a UDP flow never ends, and a persistent client returns to its
/// realserver, which matters once that is down.
fn strands_clients(service: &VirtualService, is_down: bool) -> bool {
    let is_udp = service.ports.protocols.contains(&Protocol::Udp)
        || service.ids.first().is_some_and(|id| has_udp(service, *id));
    is_udp || (is_down && service.definition.persistence.is_some())
}

/// Whether the IPVS service `id` of `service` forwards UDP.
#[must_use]
pub fn has_udp(service: &VirtualService, id: ServiceId) -> bool {
    match id {
        ServiceId::Address { protocol, .. } => protocol == Protocol::Udp,
        _ if service.marks.contains_key(&id) => service.ports.protocols.contains(&Protocol::Udp),
        // A service with `fwmark` has no protocol. Operators write `expire_after = "0s"` for UDP.
        ServiceId::Mark { .. } => service.policy.expiry.removed.is_some_and(|time| time.is_zero()),
    }
}

/// Whether all clients are served while a realserver stays in the IPVS table with weight 0.
fn can_quiesce(service: &VirtualService, is_down: bool) -> bool {
    let definition = &service.definition;
    let refuses_clients = match definition.scheduler.as_str() {
        "sh" | "mh" => !definition.flags.contains(Flags::FALLBACK),
        name => name == "dh",
    };
    !strands_clients(service, is_down) && !refuses_clients
}

/// The highest weight of a server in the IPVS services of `service`. `None` if the server is in none of them.
fn weight_in_table(table: &Table, service: &VirtualService, server: Endpoint) -> Option<u32> {
    let destinations =
        service.destinations(server).filter_map(|(id, endpoint)| table.get(&id)?.destinations.get(&endpoint));
    destinations.map(|destination| destination.weight.get()).max()
}

/// Describes a realserver for its service's [`ServingSet`]. A realserver without checks has no `record`, and counts as up.
fn to_member(
    service: &VirtualService,
    realserver: &Realserver,
    record: Option<&HealthRecord>,
    overrides: &Overrides,
) -> Member {
    let (overridden, weight) = requested_state(service, realserver, record, overrides);
    let is_tunnel = matches!(realserver.destination.forward, Forward::Tunnel(_));
    Member {
        weight,
        priority: realserver.priority,
        is_ipv6: realserver.endpoint.address().is_ipv6() && !is_tunnel,
        overridden,
        health: record.map_or(Health::Up, HealthRecord::effective),
        since: record.map(|record| record.since),
        failure: record.filter(|record| !record.fails_open).and_then(|record| record.failure),
    }
}

/// The health of a virtual service as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceHealth {
    pub state: ServiceState,
    pub reason: String,
    pub since: Instant,
    /// When the service last left the states in which clients fail.
    pub recovered_at: Option<Instant>,
}

impl ServiceHealth {
    /// `other_roles` counts the realservers that are down without a fault, see [`HealthTracker::has_other_role`].
    fn of(service: &VirtualService, decision: &Decision<Name>, other_roles: usize, now: Instant) -> Self {
        let count = |test: &dyn Fn(&MemberState) -> bool| {
            decision.members.values().filter(|member| test(member)).count()
        };
        let serving = count(&|member| matches!(member.entry, TableEntry::Serving { .. }));
        let held = count(&|member| member.status == Status::Held);
        let failing_open = count(&|member| member.reason == Reason::NoPathWorks);
        let failing = count(&|member| matches!(member.status, Status::Down | Status::Held)) - other_roles;
        let waiting = count(&|member| member.status == Status::Probing && member.entry == TableEntry::Absent);
        let all = decision.members.len();
        let has_retiring = decision.substitute == Some(Substitute::Retiring);

        let reason = if serving == 0 && has_retiring {
            ServiceReason::Retiring
        } else if serving == 0
            && let Some(fallback) = &service.fallback
        {
            ServiceReason::Fallback(fallback.endpoint)
        } else if serving == 0 {
            ServiceReason::NoRealserver
        } else if failing_open > 0 {
            ServiceReason::NoPathWorks { held: failing_open, serving }
        } else if held > 0 {
            ServiceReason::Held { held, serving, min_serving: decision.min_serving }
        } else {
            ServiceReason::Serving { serving, all, failing, waiting }
        };
        Self { state: reason.state(), reason: reason.to_string(), since: now, recovered_at: None }
    }
}

/// A service whose state has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceChange {
    pub service: Name,
    /// The service's previous health. `None` if the service is new.
    pub before: Option<ServiceHealth>,
    pub after: ServiceHealth,
}

impl HealthTracker {
    /// Restores the health that an earlier daemon saved. `is_known` tells whether that daemon had a realserver with the given address in
    /// the service.
    pub fn restore(
        &mut self,
        saved: &SavedHealth,
        config: &Config,
        is_known: impl Fn(&VirtualService, Endpoint) -> bool,
        now: Instant,
    ) {
        for service in config.services.iter().filter(|service| is_checked(service)) {
            let agent_replies = saved.agent_report.get(service.name.as_str());
            let other_role = saved.other_role.get(service.name.as_str());
            let Some(up_by_name) = saved.up.get(service.name.as_str()) else { continue };
            for Realserver { name, endpoint, .. } in &service.realservers {
                let Some(&is_up) = up_by_name.get(name.as_str()) else { continue };
                if !is_known(service, *endpoint) {
                    continue;
                }

                let health = if is_up { Health::Up } else { Health::Down };
                let reply_text = agent_replies.and_then(|replies| replies.get(name.as_str()));
                let reply = reply_text.map(|text| Reply::parse(text));
                let agent_report = AgentReport::default().after(reply.unwrap_or_default());
                let has_other_role = !is_up && other_role.is_some_and(|names| names.contains(name.as_str()));
                let record = HealthRecord {
                    agent_report,
                    has_other_role,
                    ..HealthRecord::new(health, now, Some(*endpoint))
                };
                self.records.insert(Key::Realserver(service.name.clone(), name.clone()), record);
            }
        }
    }

    /// Learns from the IPVS table which realservers serve. `retiring` lists the services in which retiring realservers still serve.
    pub fn observe(&mut self, config: &Config, table: &Table, retiring: &BTreeSet<ServiceId>) {
        for service in config.services.iter().filter(|service| is_checked(service)) {
            if !service.ids.iter().any(|id| table.contains_key(id)) {
                // The service is not in the IPVS table: it is new, or has a new address.
                if let Some(serving_set) = self.serving_sets.get_mut(&service.name) {
                    serving_set.forget_substitute();
                }
                continue;
            }

            let weight_of = |endpoint| weight_in_table(table, service, endpoint);
            let weights = service
                .realservers
                .iter()
                .filter_map(|realserver| {
                    let weight = weight_of(realserver.endpoint)?;
                    Some((realserver.name.clone(), weight))
                })
                .collect();
            let substitute = if service.ids.iter().any(|id| retiring.contains(id)) {
                Some(Substitute::Retiring)
            } else if let Some(fallback) = service.fallback
                && weight_of(fallback.endpoint).is_some_and(|weight| weight > 0)
            {
                Some(Substitute::Fallback)
            } else {
                None
            };
            self.serving_sets.entry(service.name.clone()).or_default().observe(&weights, substitute);
        }
    }

    #[must_use]
    pub fn to_saved(&self) -> SavedHealth {
        let mut saved = SavedHealth::default();
        for (key, record) in &self.records {
            let Key::Realserver(service, realserver) = key else { continue };
            // List a service even if it has no check result yet, so that its previously saved health is replaced.
            let realservers = saved.up.entry(service.to_string()).or_default();
            if record.health != Health::Unknown {
                realservers.insert(realserver.to_string(), record.effective() == Health::Up);
            }
            if record.has_other_role {
                saved.other_role.entry(service.to_string()).or_default().insert(realserver.to_string());
            }
            if record.agent_report != AgentReport::default() {
                let agent_report = saved.agent_report.entry(service.to_string()).or_default();
                agent_report.insert(realserver.to_string(), record.agent_report.to_string());
            }
        }
        saved
    }

    /// Records a change of health. [`Self::update`] then decides what follows from it.
    pub fn record(&mut self, change: &HealthChange<Key>, now: Instant) {
        if matches!(change.key, Key::Draining(..)) && !self.accepts_for_drain(change) {
            return;
        }
        let record =
            self.records.entry(change.key.clone()).or_insert_with(|| HealthRecord::new(change.to, now, None));
        record.past_downtime = record.downtime(now);
        record.updated_at = now;
        if change.from != change.to {
            record.health = change.to;
            record.since = now;
            record.cause.clone_from(&change.cause);
        }
        record.agent_report = change.findings.agent_report;
        record.path = change.findings.path;
        record.refuses = change.findings.refuses;
        record.recheck = change.findings.recheck;

        // A server that stays down can change between another role and a failure, and then needs the new cause.
        if let Some(has_other_role) = change.findings.has_other_role
            && (has_other_role != record.has_other_role || record.cause.is_none())
        {
            record.has_other_role = has_other_role;
            record.cause.clone_from(&change.cause);
        }
        let is_down = record.health == Health::Down;
        record.has_other_role &= is_down;
        record.fails_open &= is_down && record.path.is_some();

        // A failure keeps its time for as long as its kind stays the same.
        let failure = if is_down { change.findings.failure_kind } else { None };
        if failure != record.failure.map(|(kind, _)| kind) {
            record.failure = failure.map(|failure| (failure, now));
        }
        if matches!(change.key, Key::Draining(..)) {
            record.is_expiry_due = failure == Some(FailureKind::Unreachable);
        }
    }

    /// The health of a realserver or host, if any check of it has finished or been awaited.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&HealthRecord> {
        self.records.get(key)
    }

    /// The records of a service's realservers, including the deleted ones that drain.
    pub(super) fn records_of<'a>(
        &'a self,
        service: &'a VirtualService,
    ) -> impl Iterator<Item = (&'a Key, Endpoint, &'a HealthRecord)> {
        let configured = service.realservers.iter().filter_map(|realserver| {
            let (key, record) = self
                .records
                .get_key_value(&Key::Realserver(service.name.clone(), realserver.name.clone()))?;
            Some((key, realserver.endpoint, record))
        });
        configured.chain(self.draining_of(&service.name))
    }

    /// Sets the realservers whose connections end according to the cluster. Returns the services that need an [`update`](Self::update).
    pub fn set_expired(&mut self, expired: Option<BTreeSet<Key>>) -> BTreeSet<Name> {
        let before = std::mem::replace(&mut self.expired, expired);
        match (before, &self.expired) {
            (Some(before), Some(after)) => {
                before.symmetric_difference(after).filter_map(Key::service).cloned().collect()
            }
            (None, None) => BTreeSet::new(),
            _ => self.decisions.keys().cloned().collect(),
        }
    }

    /// Decides which realservers of `services` serve. Returns the services whose state changed.
    pub fn update<'a>(
        &mut self,
        now: Instant,
        services: impl IntoIterator<Item = &'a VirtualService>,
        overrides: &Overrides,
    ) -> Vec<ServiceChange> {
        let mut changes = Vec::new();
        for service in services {
            if !self.needs_decision(service, overrides) {
                continue;
            }
            if service.checks_via_vip() {
                self.fail_open(service, overrides);
            }
            let mut decision = self.decide(now, service, overrides);

            let name = &service.name;
            let last_decision = self.decisions.get(name);
            let mut other_roles = 0;
            for (realserver, member) in &mut decision.members {
                let key = Key::Realserver(name.clone(), realserver.clone());
                let Some(record) = self.records.get_mut(&key) else { continue };
                if record.has_other_role && member.status == Status::Down {
                    other_roles += 1;
                }
                let before = last_decision.and_then(|decision| decision.members.get(realserver));
                let was_held = before.is_some_and(|before| before.status == Status::Held);
                let is_held = member.status == Status::Held;
                if is_held != was_held {
                    record.hold_changed_at = Some(now);
                }
                // The record keeps this director's own verdict, even if the cluster decides when connections end.
                record.is_expiry_due = member.is_expired;
                if let Some(expired_in_cluster) = &self.expired {
                    member.is_expired = expired_in_cluster.contains(&key);
                }
            }

            let service_health = ServiceHealth::of(service, &decision, other_roles, now);
            let change = self.update_service(name, service_health);
            changes.extend(change);
            self.record_overrides(name, &decision, now);
            self.decisions.insert(name.clone(), decision);
        }
        changes
    }

    /// Whether anything can keep a service from simply using all its realservers.
    fn needs_decision(&self, service: &VirtualService, overrides: &Overrides) -> bool {
        let is_backup_or_overridden = |realserver: &Realserver| {
            realserver.priority != 0 || overrides.get(service, realserver) != InForce::default()
        };
        // A service without realservers needs a decision even if it has no checks, so that its fallback server takes over.
        is_checked(service)
            || service.realservers.is_empty()
            || self.serving_sets.contains_key(&service.name)
            || service.realservers.iter().any(is_backup_or_overridden)
    }

    /// Asks the service's [`ServingSet`] which realservers serve.
    fn decide(&mut self, now: Instant, service: &VirtualService, overrides: &Overrides) -> Decision<Name> {
        let mut members = Vec::with_capacity(service.realservers.len());
        let mut failing_open = Vec::new();
        for realserver in &service.realservers {
            let record = self.refresh_record(service, realserver, now);
            if record.is_some_and(|record| record.fails_open) {
                failing_open.push(&realserver.name);
            }
            members.push((realserver.name.clone(), to_member(service, realserver, record, overrides)));
        }
        let serving_set = self.serving_sets.entry(service.name.clone()).or_default();
        let mut decision = serving_set.decide(now, &service.policy, members);

        // The serving set was told that these realservers are up, so it does not know that they are only held in service.
        for name in failing_open {
            if let Some(member) = decision.members.get_mut(name)
                && matches!(member.entry, TableEntry::Serving { .. })
            {
                member.status = Status::Held;
                member.reason = Reason::NoPathWorks;
            }
        }
        decision
    }

    /// Records the time for each realserver that enters or leaves a state of an override with the decision `after`.
    fn record_overrides(&mut self, service: &Name, after: &Decision<Name>, now: Instant) {
        let overridden =
            |member: &MemberState| (member.reason == Reason::Overridden).then_some(member.status);
        for (name, member) in &after.members {
            if self.realserver(service, name).and_then(overridden) != overridden(member) {
                self.overridden_at.entry(service.clone()).or_default().insert(name.clone(), now);
            }
        }
        if let Some(times) = self.overridden_at.get_mut(service) {
            times.retain(|name, _| after.members.contains_key(name));
        }
    }

    /// When a realserver was last drained, disabled or enabled, by an operator or its agent.
    #[must_use]
    pub fn overridden_at(&self, service: &Name, realserver: &Name) -> Option<Instant> {
        self.overridden_at.get(service)?.get(realserver).copied()
    }

    fn update_service(&mut self, service: &Name, mut after: ServiceHealth) -> Option<ServiceChange> {
        let before = self.services.get(service).cloned();
        if let Some(before) = &before {
            let recovers = before.state >= ServiceState::Panic && after.state < ServiceState::Panic;
            after.recovered_at = if recovers { Some(after.since) } else { before.recovered_at };
        }
        let unchanged = before.as_ref().filter(|before| before.state == after.state);
        if let Some(before) = unchanged {
            after.since = before.since;
        }
        let is_changed = unchanged.is_none();
        self.services.insert(service.clone(), after.clone());
        is_changed.then(|| ServiceChange { service: service.clone(), before, after })
    }

    /// A realserver's health record, which is reset to unknown if the realserver is new or has a new address. `None` without checks.
    fn refresh_record(
        &mut self,
        service: &VirtualService,
        realserver: &Realserver,
        now: Instant,
    ) -> Option<&HealthRecord> {
        if monitors(service, realserver).is_empty() {
            return None;
        }
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        let endpoint = Some(realserver.endpoint);
        let unknown = || HealthRecord::new(Health::Unknown, now, endpoint);
        let record = self.records.entry(key).or_insert_with(unknown);
        let recorded_endpoint = *record.endpoint.get_or_insert(realserver.endpoint);
        if recorded_endpoint != realserver.endpoint {
            *record = unknown();
        }
        if record.has_other_role {
            // A reload may have removed `role`.
            record.has_other_role =
                monitors(service, realserver).iter().any(|monitor| monitor.check.demands_role());
        }
        Some(record)
    }

    /// A copy with all that [`Self::update`] needs to decide which realservers of these services serve.
    pub(super) fn restricted_to(&self, services: &[VirtualService]) -> Self {
        let mut copy = Self { own_addresses: self.own_addresses.clone(), ..Self::default() };
        for VirtualService { name, realservers, .. } in services {
            for realserver in realservers {
                let key = Key::Realserver(name.clone(), realserver.name.clone());
                if let Some(record) = self.records.get(&key) {
                    copy.records.insert(key, record.clone());
                }
            }
            if let Some(serving_set) = self.serving_sets.get(name) {
                copy.serving_sets.insert(name.clone(), serving_set.clone());
            }
            if let Some(decision) = self.decisions.get(name) {
                copy.decisions.insert(name.clone(), decision.clone());
            }
        }
        copy
    }

    /// Drops the health records and serving decisions of everything that is no longer configured.
    pub fn retain(&mut self, config: &Config) {
        let checked_keys: BTreeSet<Key> =
            targets(config, self, &PathMonitors::new()).into_iter().map(|(key, _)| key).collect();
        self.records.retain(|key, _| checked_keys.contains(key));
        let services: BTreeSet<&Name> = config.services.iter().map(|service| &service.name).collect();
        self.serving_sets.retain(|name, _| services.contains(name));
        self.decisions.retain(|name, _| services.contains(name));
        self.overridden_at.retain(|name, _| services.contains(name));
        self.services.retain(|name, _| services.contains(name));
    }

    #[must_use]
    pub fn has_checks(&self) -> bool {
        !self.records.is_empty()
    }

    #[must_use]
    pub fn decisions(&self) -> &Decisions {
        &self.decisions
    }

    /// The state of a service. `None` if nothing of it is checked and it has no overrides.
    #[must_use]
    pub fn service(&self, service: &Name) -> Option<&ServiceHealth> {
        self.services.get(service)
    }

    /// Whether the first checks of all realservers of a service have finished.
    #[must_use]
    pub fn is_known(&self, service: &Name) -> bool {
        let Some(decision) = self.decisions.get(service) else { return true };
        decision.members.values().all(|member| member.status != Status::Probing)
    }

    /// Whether and why a realserver serves. `None` if its service has neither checks nor overrides.
    #[must_use]
    pub fn realserver(&self, service: &Name, realserver: &Name) -> Option<&MemberState> {
        self.decisions.get(service)?.members.get(realserver)
    }

    /// Whether a realserver is a working database that gets no clients because of its role, such as a replica in a service for writers.
    #[must_use]
    pub fn has_other_role(&self, service: &Name, realserver: &Name) -> bool {
        let key = || Key::Realserver(service.clone(), realserver.clone());
        self.realserver(service, realserver).is_some_and(|member| member.status == Status::Down)
            && self.get(&key()).is_some_and(|record| record.has_other_role)
    }

    /// When a realserver's weight or state next changes without a change of health, for example because slow start proceeds.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.serving_sets.values().filter_map(ServingSet::poll_timeout).min()
    }

    /// The services that must be updated at `now` because a timer has expired, such as that of slow start.
    #[must_use]
    pub fn timed_out(&self, now: Instant) -> BTreeSet<Name> {
        let is_due = |set: &ServingSet<Name>| set.poll_timeout().is_some_and(|timeout| timeout <= now);
        self.serving_sets.iter().filter(|(_, set)| is_due(set)).map(|(name, _)| name.clone()).collect()
    }

    /// Why a failure of this service causes no alert: something that it depends on, directly or not, is down.
    #[must_use]
    pub(crate) fn suppressed_by(&self, config: &Config, service: &VirtualService) -> Option<String> {
        service.depends.iter().find_map(|dependency| match dependency {
            Dependency::Ping(address) => {
                let down = self.records.get(&Key::Ping(*address))?.health == Health::Down;
                down.then(|| format!("{address}, which it depends on, does not answer"))
            }
            Dependency::Service(name) => {
                let substitute = self.decisions.get(name).and_then(|decision| decision.substitute);
                if substitute == Some(Substitute::Fallback) {
                    return Some(format!("the service {name}, which it depends on, is down"));
                }
                // The recursion ends, since configurations with dependency cycles are invalid.
                let other = config.services.iter().find(|service| service.name == *name)?;
                self.suppressed_by(config, other)
            }
        })
    }
}
