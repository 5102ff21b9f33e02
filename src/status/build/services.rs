//! Builds the status of services, their realservers and their checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use compact_str::{CompactString, CompactStringExt as _, ToCompactString as _, format_compact};
use healthcheck::{
    AgentReport, Audience, Contact, Counters, LastCheck, MemberState, PathHealth, Reason, TargetHealth,
};
use ipvs::{Destination, Endpoint, Forward, Protocol, Service, ServiceId, Statistics, Weight};
use rustc_hash::FxHashMap;

use super::snapshot::Snapshot;
use crate::config::{Name, PortGroup, Realserver, VirtualService, port_text};
use crate::kernel::{DestinationCounters, Overload};
use crate::model::Action;
use crate::realservers::health::{Key, monitors};
use crate::realservers::names::Deleted;
use crate::realservers::overrides::Override;
use crate::realservers::persistence::persistent_clients;
use crate::status::summary::Traffic;
use crate::status::wording::{CheckResult, health_reason};
use crate::status::{
    self, Check, CheckCounters, ForwardingMethod, Histogram, Persistence, RealserverState, ReasonKind,
    ServiceProtocol, ServiceState,
};
use crate::support::format::span;

/// The number of services and realservers whose status is built without a break. That takes a few milliseconds.
const SLICE: usize = 2000;

/// The destination of a removed realserver in one IPVS service.
struct LeavingEntry {
    service: ServiceId,
    endpoint: Endpoint,
    /// The remaining drain time. `None` if the realserver still serves.
    drain_left: Option<Duration>,
}

impl Snapshot<'_> {
    /// Appends the next configured services to `services`, with about [`SLICE`] realservers. Returns whether further services remain.
    pub(crate) fn add_services(&self, services: &mut Vec<status::Service>) -> bool {
        let mut size = 0;
        for service in self.config.services.iter().skip(services.len()) {
            if size >= SLICE {
                return true;
            }
            size += 1 + service.realservers.len();
            services.push(self.service(service));
        }
        false
    }

    pub(super) fn destination(&self, id: ServiceId, endpoint: Endpoint) -> Option<&DestinationCounters> {
        self.counters.get(&id)?.destinations.get(&endpoint)
    }

    /// The persistent clients that return to a destination although its weight is 0.
    fn persistence(&self, id: ServiceId, endpoint: Endpoint, state: RealserverState) -> Option<Persistence> {
        let destination = self.kernel.table.get(&id)?.destinations.get(&endpoint)?;
        if destination.weight != Weight::QUIESCED || self.expires_quiescent_templates {
            return None;
        }
        let templates = self.destination(id, endpoint).map_or(0, |counters| counters.templates);
        // Clients that only other directors may know are worth a warning during a drain, but not beside each unused backup.
        if templates == 0 && state != RealserverState::Draining {
            return None;
        }
        persistent_clients(self.config, self.kernel, id, self.group(id), templates)
    }

    fn service(&self, service: &VirtualService) -> status::Service {
        let health = self.health.service(&service.name);
        let realservers: Vec<_> =
            service.realservers.iter().map(|realserver| self.realserver(service, realserver)).collect();
        let is_serving = |realserver: &&status::Realserver| {
            if service.ids.is_empty() {
                // lvsd only checks these realservers, so the kernel has no weights for them.
                realserver.state == RealserverState::Up
            } else {
                realserver.in_kernel && realserver.effective_weight > 0
            }
        };
        let serving = realservers.iter().filter(is_serving).count();
        let decision = self.health.decisions().get(&service.name);

        let (state, reason, since) = match health {
            Some(health) => {
                let reason = match self.suppressed_alerts.get(&service.name) {
                    Some(why) => format!("{}; alerts: {why}", health.reason),
                    None => health.reason.clone(),
                };
                (health.state, reason, self.timestamp(health.since))
            }
            None if serving == 0 => {
                (ServiceState::Down, "no realserver has a weight".to_owned(), self.file.loaded_at)
            }
            None => (ServiceState::Up, "not monitored".into(), self.file.loaded_at),
        };

        let syn_bursts = service.ids.iter().filter_map(|id| self.handshakes.burst_at(*id));
        let check_durations = self.checks.durations.get(service.name.as_str()).cloned().unwrap_or_default();
        let first_method = service.realservers.first().map(|realserver| forward(&realserver.destination));
        let mut status = status::Service {
            forward: first_method.map_or_default(|method| method.to_string()),
            state,
            reason,
            since,
            handshakes_fail: service.ids.iter().any(|id| self.handshakes.fail_at(*id)),
            recovered_at: health.and_then(|health| health.recovered_at).map(|at| self.timestamp(at)),
            syn_burst_connections: syn_bursts.reduce(u64::saturating_add),
            serving: saturating_u32(serving),
            min_serving: saturating_u32(decision.map_or(0, |decision| decision.min_serving)),
            check_duration: histogram(&check_durations),
            realservers,
            ..self.addresses_and_counters(service.name.as_str(), &service.ids, &service.definition)
        };
        self.apply_thresholds(&service.ids, &mut status);
        status
    }

    /// Builds a service's status with its addresses and counters, leaving its state and realservers to the caller.
    fn addresses_and_counters(&self, name: &str, ids: &[ServiceId], definition: &Service) -> status::Service {
        let sum = |count: fn(&Statistics) -> u64| -> u64 {
            ids.iter()
                .filter_map(|id| self.counters.get(id))
                .map(|counters| count(&counters.statistics))
                .sum()
        };
        let mut addresses: Vec<String> = ids.iter().map(|id| self.address(*id)).collect();
        addresses.dedup();
        let groups: Vec<_> = ids.iter().filter_map(|id| self.group(*id)).collect();
        let mut vips = self.vips_of(&groups).into_iter().map(ToString::to_string);
        status::Service {
            name: name.to_owned(),
            address: if addresses.is_empty() { "none".to_owned() } else { addresses.join(", ") },
            vip: vips.next(),
            other_vips: vips.collect(),
            protocol: service_protocol(ids, &groups),
            scheduler: definition.scheduler.to_string(),

            since: self.file.loaded_at,

            connections_total: sum(|stats| stats.connections),
            packets_in_total: sum(|stats| stats.packets_in),
            packets_out_total: sum(|stats| stats.packets_out),
            bytes_in_total: sum(|stats| stats.bytes_in),
            bytes_out_total: sum(|stats| stats.bytes_out),
            traffic: Traffic {
                connections_per_second: rate(sum(|stats| stats.connection_rate)),
                bytes_in_per_second: rate(sum(|stats| stats.byte_rate_in)),
                bytes_out_per_second: rate(sum(|stats| stats.byte_rate_out)),
            },
            ..status::Service::default()
        }
    }

    pub(super) fn group(&self, id: ServiceId) -> Option<PortGroup> {
        PortGroup::of(id, &self.owned.marks)
    }

    /// Where clients reach an IPVS service, such as `192.0.2.1:80, 192.0.2.1:8000-8099`.
    pub(super) fn address(&self, id: ServiceId) -> String {
        if let Some(PortGroup { address, ports }) = self.owned.marks.get(&id) {
            let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
            let ranges: Vec<_> =
                ports.ranges.iter().map(|range| format!("{host}:{}", port_text(range))).collect();
            return ranges.join(", ");
        }
        match id {
            ServiceId::Address { endpoint, .. } => endpoint.to_string(),
            ServiceId::Mark { mark, .. } => format!("fwmark {mark}"),
        }
    }

    /// The VIPs with the addresses of a service.
    fn vips_of(&self, groups: &[PortGroup]) -> Vec<&Name> {
        let has_address = |address| groups.iter().any(|group| group.address == address);
        let config = self.config;
        let owned = config.vips.iter();
        let owned = owned.filter(|vip| vip.addresses.iter().any(|net| has_address(net.addr())));
        let routed = config.routed_vips.iter();
        let routed = routed.filter(|vip| vip.addresses.iter().any(|address| has_address(*address)));
        owned.map(|vip| &vip.name).chain(routed.map(|vip| &vip.name)).collect()
    }

    /// Adds the realservers that left the configuration and still have connections, also those of deleted services.
    pub(super) fn add_leaving(&self, services: &mut Vec<status::Service>) {
        let mut leaving: BTreeMap<(&str, Deleted), Vec<LeavingEntry>> = BTreeMap::new();
        for &(id, endpoint, drain_left) in &self.leaving {
            if let Some(service) = self.owned.services.get(&id) {
                let server = Deleted::new(id, endpoint);
                let entry = LeavingEntry { service: id, endpoint, drain_left };
                leaving.entry((&service.name, server)).or_default().push(entry);
            }
        }

        let mut positions: FxHashMap<String, usize> =
            services.iter().enumerate().map(|(position, service)| (service.name.clone(), position)).collect();
        for ((name, server), entries) in leaving {
            let position = positions.get(name).copied();
            // `services` begins with the configured services, in the same order.
            let configured = position.and_then(|position| self.config.services.get(position));
            let mut ids = entries.iter().map(|entry| entry.service);
            let former = configured.and_then(|service| ids.find(|id| !service.ids.contains(id)));
            let Some(realserver) = self.leaving_realserver(server, &entries, former) else { continue };
            if let Some(service) = position.and_then(|position| services.get_mut(position)) {
                service.realservers.push(realserver);
            } else {
                positions.insert(name.to_owned(), services.len());
                services.extend(self.deleted_service(name, realserver));
            }
        }
    }

    /// A realserver that left the configuration, with its entry at each address of its service. `former` is an address that the service no
    /// longer has.
    fn leaving_realserver(
        &self,
        server: Deleted,
        entries: &[LeavingEntry],
        former: Option<ServiceId>,
    ) -> Option<status::Realserver> {
        let (name, cause) = match former {
            // The realserver may also still be configured, so make its name unique.
            Some(id) => (
                format_compact!("{} at {}", server.name(), self.address(id)),
                "the service has other addresses or ports now",
            ),
            None => (server.name().into(), "deleted from the configuration"),
        };
        let table = &self.kernel.table;
        let (endpoint, destination) = entries
            .iter()
            .find_map(|entry| table.get(&entry.service)?.destinations.get_key_value(&entry.endpoint))?;
        let all_counters =
            || entries.iter().filter_map(|entry| self.destination(entry.service, entry.endpoint));

        // The realserver can still serve at one address of the service while it drains at another address.
        let still_serves = entries.iter().any(|entry| entry.drain_left.is_none());
        let drain_left =
            if still_serves { None } else { entries.iter().filter_map(|entry| entry.drain_left).max() };
        let (state, mut reason) = match drain_left {
            None => (RealserverState::Up, format_compact!("{cause}; serves until enough others do")),
            Some(left) => {
                let left = span(left.as_secs());
                let reason = format_compact!("{cause}; removed after its last connection, or in {left}");
                (RealserverState::Draining, reason)
            }
        };
        let persistence = Persistence::total(
            entries.iter().filter_map(|entry| self.persistence(entry.service, entry.endpoint, state)),
        );
        if let Some(persistence) = persistence {
            reason = format_compact!("{reason}; meanwhile {persistence}");
        }
        Some(status::Realserver {
            name,
            address: (*endpoint).into(),
            forward: forward(destination),
            state,
            reason,
            reason_kind: ReasonKind::Other,
            since: self.file.loaded_at,
            weight: 0,
            effective_weight: destination.weight.get(),
            in_kernel: true,
            in_file: false,
            other_role: false,
            active: all_counters().map(|counters| counters.active).fold(0, u32::saturating_add),
            inactive: all_counters().map(|counters| counters.inactive).fold(0, u32::saturating_add),
            active_everywhere: 0,
            inactive_everywhere: 0,
            connections_total: all_counters().map(|counters| counters.total).sum(),
            figures: status::RowFigures {
                rate: all_counters().map(|counters| counters.rate).fold(0, u32::saturating_add),
                ..status::RowFigures::default()
            },
            source_ports_used: None,
            persistence,
            check: None,
            path: None,
            overrides: Vec::new(),
        })
    }

    /// Builds the status of a service that left the configuration, with its first realserver.
    fn deleted_service(&self, name: &str, realserver: status::Realserver) -> Option<status::Service> {
        let owned = self.owned.services.iter().filter(|(_, owned)| owned.name == name);
        let ids: Vec<ServiceId> = owned.map(|(id, _)| *id).collect();
        let entry = self.kernel.table.get(ids.first()?)?;
        Some(status::Service {
            forward: realserver.forward.to_string(),
            reason: "deleted from the configuration; gets no new clients".to_owned(),
            realservers: vec![realserver],
            ..self.addresses_and_counters(name, &ids, &entry.service)
        })
    }

    fn realserver(&self, service: &VirtualService, realserver: &Realserver) -> status::Realserver {
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        let member = self.health.realserver(&service.name, &realserver.name);
        let target = self.targets.get(&key);
        let last_check = target.and_then(|target| target.last_check.as_ref());
        let all_counters = || {
            service
                .destinations(realserver.endpoint)
                .filter_map(|(id, endpoint)| self.destination(id, endpoint))
        };
        let table = &self.kernel.table;
        let in_kernel = service
            .destinations(realserver.endpoint)
            .find_map(|(id, endpoint)| table.get(&id)?.destinations.get(&endpoint));
        let in_force = self.overrides.get(service, realserver);
        let path = target.and_then(|target| self.path(&key, target, realserver));
        let is_unmonitored = monitors(service, realserver).is_empty();
        let (state, health_reason, mut reason_kind) = realserver_state(member, target, is_unmonitored);

        let is_up = matches!(state, RealserverState::Up | RealserverState::Failing);
        let path_remark = match &path {
            Some(path) if is_up && !path.works => Some(format_compact!(
                "through the VIP, it fails with {} {}",
                path.check.code,
                path.check.detail
            )),
            _ => None,
        };
        let is_overloaded =
            all_counters().any(|counters| matches!(counters.overload, Overload::Reached { .. }));
        let overload_remark = is_overloaded.then(|| "it has reached upper_threshold".into());
        let override_remarks = in_force.notable().map(|entry| self.override_remark(entry));
        let destinations = service.destinations(realserver.endpoint);
        let persistence = Persistence::total(
            destinations.filter_map(|(id, endpoint)| self.persistence(id, endpoint, state)),
        );
        let mut remarks = path_remark
            .into_iter()
            .chain(overload_remark)
            .chain(override_remarks)
            .chain(self.agent_remark(&key))
            .chain(persistence.map(|persistence| persistence.to_compact_string()))
            .peekable();

        // Omit the generic reason for an overridden realserver, since the operator's name or the agent's report is more specific.
        let is_overridden = member.is_some_and(|member| member.reason == Reason::Overridden);
        let health_reason = if is_overridden { None } else { Some(health_reason) };
        let has_remarks = remarks.peek().is_some();
        if is_overridden || (reason_kind == ReasonKind::ChecksPass && has_remarks) {
            reason_kind = ReasonKind::Other;
        }
        let reason = health_reason.into_iter().chain(remarks).join_compact("; ");

        // The time of an operator's command also survives a restart.
        let commanded_at =
            in_force.state.filter(|entry| entry.action != Action::Enable).and_then(|entry| entry.at);
        let overridden_at = self.health.overridden_at(&service.name, &realserver.name);
        let mut changed_at = target.map(|target| target.since).max(overridden_at);
        if state == RealserverState::Failing {
            changed_at = changed_at.max(last_check.and_then(|check| check.failing_since));
        }
        let record = self.health.get(&key);
        let hold_changed_at = record.and_then(|record| record.hold_changed_at);
        let mut failed_at = None;
        if hold_changed_at > changed_at {
            failed_at = changed_at.map(|at| self.timestamp(at));
            changed_at = hold_changed_at;
        }

        status::Realserver {
            name: realserver.name.as_str().into(),
            address: realserver.endpoint.into(),
            forward: forward(&realserver.destination),
            state,
            reason,
            reason_kind,
            since: commanded_at
                .or_else(|| changed_at.map(|at| self.timestamp(at)))
                .unwrap_or(self.file.loaded_at),
            weight: realserver.destination.weight.get(),
            effective_weight: in_kernel.map_or(0, |destination| destination.weight.get()),
            in_kernel: in_kernel.is_some(),
            in_file: true,
            other_role: state == RealserverState::Down
                && self.health.has_other_role(&service.name, &realserver.name),
            active: all_counters().map(|counters| counters.active).fold(0, u32::saturating_add),
            inactive: all_counters().map(|counters| counters.inactive).fold(0, u32::saturating_add),
            active_everywhere: 0,
            inactive_everywhere: 0,
            connections_total: all_counters().map(|counters| counters.total).sum(),
            figures: status::RowFigures {
                rate: all_counters().map(|counters| counters.rate).fold(0, u32::saturating_add),
                rate_everywhere: None,
                downtime_seconds: record.map(|record| record.downtime(self.instant).as_secs()),
                failed_at,
            },
            source_ports_used: if service.source_nat {
                self.source_ports.used(realserver.endpoint)
            } else {
                None
            },
            persistence,
            check: last_check.map(|check| Box::new(self.check(check, realserver))),
            path,
            overrides: in_force.notable().map(override_status).collect(),
        }
    }

    /// The result of checking a realserver through the VIP.
    fn path(&self, key: &Key, target: &TargetHealth, realserver: &Realserver) -> Option<Box<status::Path>> {
        let last_check = target.path_check.as_ref()?;
        let works = self.health.get(key)?.path? == PathHealth::Works;
        let (vip, _mark) = last_check.monitor.origin.through()?;
        Some(Box::new(status::Path { works, vip, check: self.check(last_check, realserver) }))
    }

    fn override_remark(&self, entry: &Override) -> CompactString {
        let scope = if entry.is_local && self.cluster.is_some() { ", only on this director" } else { "" };
        format_compact!("{entry}{scope}")
    }

    fn agent_remark(&self, key: &Key) -> Option<CompactString> {
        let report = self.health.get(key)?.agent_report;
        (report != AgentReport::default()).then(|| format_compact!("it says {report}"))
    }

    fn check(&self, last: &LastCheck, realserver: &Realserver) -> Check {
        Check {
            code: last.outcome.code.name().to_owned(),
            detail: last.outcome.detail.clone(),
            seconds: last.outcome.took.as_secs_f64(),
            at: self.timestamp(last.at),
            request: (!last.streak.passed)
                .then(|| last.monitor.request_summary(realserver.endpoint.into(), Audience::Public).into()),
            timeout_seconds: Some(last.monitor.timeout.as_secs_f64()),
            is_answer: last.outcome.contact(&last.monitor) == Contact::Answers,
        }
    }
}

fn override_status(entry: &Override) -> status::Override {
    status::Override {
        action: entry.action.into(),
        weight: if let Action::Weight(weight) = entry.action { Some(weight) } else { None },
        by: entry.by.clone(),
        node: entry.node.clone(),
        at: entry.at,
        until: entry.until,
        local: entry.is_local,
    }
}

/// The state of a realserver, and the reason.
fn realserver_state(
    member: Option<&MemberState>,
    target: Option<&TargetHealth>,
    is_unmonitored: bool,
) -> (RealserverState, CompactString, ReasonKind) {
    let last_check = target.and_then(|target| target.last_check.as_ref());
    let failed_check = last_check.filter(|last_check| !last_check.streak.passed);
    let Some(member) = member else {
        return (RealserverState::Up, "not monitored".into(), ReasonKind::Other);
    };
    let state = match member.status {
        healthcheck::Status::Probing => RealserverState::Probing,
        healthcheck::Status::Up if failed_check.is_some() => RealserverState::Failing,
        healthcheck::Status::Up => RealserverState::Up,
        healthcheck::Status::Down => RealserverState::Down,
        healthcheck::Status::Draining => RealserverState::Draining,
        healthcheck::Status::Disabled => RealserverState::Disabled,
        healthcheck::Status::Held => RealserverState::Held,
    };

    if is_unmonitored && matches!(member.reason, Reason::Passing | Reason::SlowStart) {
        return (state, "not monitored".into(), ReasonKind::Other);
    }
    let result = last_check.map(|check| CheckResult {
        code: check.outcome.code,
        detail: &check.outcome.detail,
        streak: check.streak,
    });
    let (reason, kind) = health_reason(member.reason, result);
    (state, reason, kind)
}

pub(super) fn check_counters(counters: &Counters) -> CheckCounters {
    let Counters { made, lateness, in_flight, held, durations: _, is_at_limit: _, last_shortage: _ } =
        counters;
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    CheckCounters {
        made: made.iter().map(|(code, made)| (code.name().to_owned(), *made)).collect(),
        in_flight: count(*in_flight),
        held: count(*held),
        lateness: histogram(lateness),
    }
}

fn histogram(times: &healthcheck::Histogram) -> Histogram {
    Histogram {
        count: times.count,
        sum_seconds: times.sum.as_secs_f64(),
        buckets: times.buckets().map(|(bound, count)| (bound.as_secs_f64(), count)).collect(),
    }
}

/// How a service selects its packets. `groups` has the ports of those `ids` that are not a firewall mark of the operator.
fn service_protocol(ids: &[ServiceId], groups: &[PortGroup]) -> ServiceProtocol {
    let protocols: BTreeSet<_> = groups.iter().flat_map(|group| &group.ports.protocols).copied().collect();
    if ids.is_empty() {
        ServiceProtocol::ChecksOnly
    } else if protocols.is_empty() {
        ServiceProtocol::FirewallMark
    } else {
        ServiceProtocol::Transport(protocols.into_iter().map(transport).collect())
    }
}

const fn transport(protocol: Protocol) -> status::Protocol {
    match protocol {
        Protocol::Tcp => status::Protocol::Tcp,
        Protocol::Udp => status::Protocol::Udp,
        Protocol::Sctp => status::Protocol::Sctp,
    }
}

const fn forward(destination: &Destination) -> ForwardingMethod {
    match destination.forward {
        Forward::Masquerade => ForwardingMethod::Nat,
        Forward::Route => ForwardingMethod::DirectRouting,
        Forward::Tunnel(_) => ForwardingMethod::Tunnel,
        Forward::Local | Forward::Bypass => ForwardingMethod::Local,
    }
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "an estimate of what happens in a second")]
fn rate(count: u64) -> f64 {
    count as f64
}
