//! Builds the status of services, their realservers and their checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use compact_str::{CompactString, CompactStringExt as _, ToCompactString as _, format_compact};
use healthcheck::{
    AgentReport, Audience, Counters, LastCheck, MemberState, PathHealth, Reason, TargetHealth,
};
use ipvs::{Destination, Endpoint, Forward, Service, ServiceId, Statistics};
use rustc_hash::FxHashMap;

use super::snapshot::Snapshot;
use crate::config::{Name, PortGroup, Realserver, VirtualService, port_text};
use crate::kernel::{DestinationCounters, Overload};
use crate::realservers::health::{Key, monitors};
use crate::realservers::names::Deleted;
use crate::realservers::overrides::{Action, Override};
use crate::status::summary::Traffic;
use crate::status::{self, Check, CheckCounters, Histogram, RealserverState, ReasonKind, ServiceState};
use crate::support::format::span;

/// The number of services and realservers whose status is built without a break. That takes a few milliseconds.
const SLICE: usize = 2000;

/// An IPVS service, its destination for a removed realserver, and the remaining drain time, or `None` if the realserver still serves.
type LeavingEntry = (ServiceId, Endpoint, Option<Duration>);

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

    fn service(&self, service: &VirtualService) -> status::Service {
        let health = self.health.service(&service.name);
        let realservers: Vec<_> = service.realservers.iter().map(|it| self.realserver(service, it)).collect();
        let is_serving = |it: &&status::Realserver| {
            if service.ids.is_empty() {
                it.state == RealserverState::Up
            } else {
                it.in_kernel && it.effective_weight > 0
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
        let mut status = status::Service {
            forward: service.realservers.first().map_or("", |it| forward(&it.destination)).to_owned(),
            state,
            reason,
            since,
            handshakes_fail: service.ids.iter().any(|id| self.handshakes.fail_at(*id)),
            syn_burst_connections: service
                .ids
                .iter()
                .filter_map(|id| self.handshakes.burst_at(*id))
                .reduce(u64::saturating_add),
            serving: number(serving),
            min_serving: number(decision.map_or(0, |decision| decision.min_serving)),
            check_duration: histogram(
                &self.checks.durations.get(service.name.as_str()).cloned().unwrap_or_default(),
            ),
            realservers,
            ..self.traffic(service.name.as_str(), &service.ids, &service.definition)
        };
        self.apply_thresholds(&service.ids, &mut status);
        status
    }

    /// Builds a service's status with its addresses and counters, leaving its state and realservers to the caller.
    fn traffic(&self, name: &str, ids: &[ServiceId], definition: &Service) -> status::Service {
        let sum = |count: fn(&Statistics) -> u64| -> u64 {
            ids.iter().filter_map(|id| self.counters.get(id)).map(|it| count(&it.statistics)).sum()
        };
        let mut addresses: Vec<String> = ids.iter().map(|id| self.address(*id)).collect();
        addresses.dedup();
        let groups: Vec<_> = ids.iter().filter_map(|id| self.group(*id)).collect();
        let protocols: BTreeSet<_> = groups.iter().flat_map(|it| &it.ports.protocols).collect();
        let mut vips = self.vips_of(&groups).into_iter().map(ToString::to_string);
        status::Service {
            name: name.to_owned(),
            address: if addresses.is_empty() { "none".to_owned() } else { addresses.join(", ") },
            vip: vips.next(),
            other_vips: vips.collect(),
            protocol: if protocols.is_empty() && !ids.is_empty() {
                "fwm".to_owned()
            } else {
                protocols.iter().map(|it| it.name()).collect::<Vec<_>>().join(",")
            },
            scheduler: definition.scheduler.to_string(),

            since: self.file.loaded_at,

            connections_total: sum(|it| it.connections),
            packets_in_total: sum(|it| it.packets_in),
            packets_out_total: sum(|it| it.packets_out),
            bytes_in_total: sum(|it| it.bytes_in),
            bytes_out_total: sum(|it| it.bytes_out),
            traffic: Traffic {
                connections_per_second: rate(sum(|it| it.connection_rate)),
                bytes_in_per_second: rate(sum(|it| it.byte_rate_in)),
                bytes_out_per_second: rate(sum(|it| it.byte_rate_out)),
            },
            ..status::Service::default()
        }
    }

    pub(super) fn group(&self, id: ServiceId) -> Option<PortGroup> {
        PortGroup::of(id, &self.owned.marks)
    }

    /// Where clients reach an IPVS service, such as `192.0.2.1:80, 192.0.2.1:8000-8099`.
    pub(super) fn address(&self, id: ServiceId) -> String {
        match (id, self.owned.marks.get(&id)) {
            (_, Some(PortGroup { address, ports })) => {
                let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
                ports
                    .ranges
                    .iter()
                    .map(|it| format!("{host}:{}", port_text(it)))
                    .collect::<Vec<_>>()
                    .join(", ")
            }
            (ServiceId::Address { endpoint, .. }, _) => endpoint.to_string(),
            (ServiceId::Mark { mark, .. }, _) => format!("fwmark {mark}"),
        }
    }

    /// The VIPs with the addresses of a service.
    fn vips_of(&self, groups: &[PortGroup]) -> Vec<&Name> {
        let has_address = |address| groups.iter().any(|it| it.address == address);
        let config = self.config;
        let owned = config.vips.iter();
        let owned = owned.filter(|vip| vip.addresses.iter().any(|net| has_address(net.addr())));
        let routed = config.routed_vips.iter();
        let routed = routed.filter(|vip| vip.addresses.iter().any(|it| has_address(*it)));
        owned.map(|vip| &vip.name).chain(routed.map(|vip| &vip.name)).collect()
    }

    /// Adds the realservers that left the configuration and still have connections, also those of deleted services.
    pub(super) fn add_leaving(&self, services: &mut Vec<status::Service>) {
        let mut leaving: BTreeMap<(&str, Deleted), Vec<LeavingEntry>> = BTreeMap::new();
        for &(id, endpoint, left) in &self.leaving {
            if let Some(service) = self.owned.services.get(&id) {
                let server = Deleted::new(id, endpoint);
                leaving.entry((&service.name, server)).or_default().push((id, endpoint, left));
            }
        }
        let mut positions: FxHashMap<String, usize> =
            services.iter().enumerate().map(|(position, service)| (service.name.clone(), position)).collect();
        for ((name, server), entries) in leaving {
            let position = positions.get(name).copied();
            let current = position.and_then(|it| self.config.services.get(it));
            let former =
                current.and_then(|it| entries.iter().map(|(id, ..)| *id).find(|id| !it.ids.contains(id)));
            let Some(realserver) = self.leaving_realserver(server, &entries, former) else { continue };
            if let Some(service) = position.and_then(|it| services.get_mut(it)) {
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
            None => (server.name().into(), "deleted from the file"),
        };
        let table = &self.kernel.table;
        let (endpoint, destination) =
            entries.iter().find_map(|(id, it, _)| table.get(id)?.destinations.get_key_value(it))?;
        let seen = || entries.iter().filter_map(|(id, it, _)| self.destination(*id, *it));
        // The realserver can still serve at one address of the service while it drains at another address.
        let left = entries.iter().map(|(.., left)| *left).collect::<Option<Vec<_>>>();
        let (state, reason) = match left.and_then(|left| left.into_iter().max()) {
            None => (RealserverState::Up, format_compact!("{cause}; serves until enough others do")),
            Some(left) => {
                let left = span(left.as_secs());
                let reason = format_compact!("{cause}; removed after its last connection, or in {left}");
                (RealserverState::Draining, reason)
            }
        };
        Some(status::Realserver {
            name,
            address: endpoint.to_compact_string(),
            forward: forward(destination).into(),
            state,
            reason,
            reason_kind: ReasonKind::Other,
            since: self.file.loaded_at,
            weight: 0,
            effective_weight: destination.weight.get(),
            in_kernel: true,
            in_file: false,
            other_role: false,
            active: seen().map(|it| it.active).fold(0, u32::saturating_add),
            inactive: seen().map(|it| it.inactive).fold(0, u32::saturating_add),
            active_everywhere: 0,
            inactive_everywhere: 0,
            connections_total: seen().map(|it| it.total).sum(),
            source_ports_used: None,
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
            reason: "deleted from the file; gets no new connections".to_owned(),
            realservers: vec![realserver],
            ..self.traffic(name, &ids, &entry.service)
        })
    }

    fn realserver(&self, service: &VirtualService, realserver: &Realserver) -> status::Realserver {
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        let member = self.health.realserver(&service.name, &realserver.name);
        let target = self.targets.get(&key);
        let last_check = target.and_then(|target| target.last_check.as_ref());
        let seen =
            || service.destinations(realserver.endpoint).filter_map(|(id, it)| self.destination(id, it));
        let table = &self.kernel.table;
        let held = service
            .destinations(realserver.endpoint)
            .find_map(|(id, it)| table.get(&id)?.destinations.get(&it));
        let (state, reason, mut reason_kind) =
            realserver_state(member, target, monitors(service, realserver).is_empty());
        let in_force = self.overrides.get(service, realserver);
        let set_by = in_force.notable().map(|it| {
            let scope = if it.is_local && self.cluster.is_some() { ", only on this director" } else { "" };
            format_compact!("{it}{scope}")
        });
        let agent_report = self
            .health
            .get(&key)
            .map(|record| record.agent_report)
            .filter(|it| *it != AgentReport::default());
        let agent_report = agent_report.map(|agent_report| format_compact!("it says {agent_report}"));
        let path = target.and_then(|target| target.path_check.as_ref()).and_then(|last| {
            let works = self.health.get(&key)?.path? == PathHealth::Works;
            Some(Box::new(status::Path {
                works,
                vip: last.monitor.origin.through()?.0,
                check: self.check(last, realserver),
            }))
        });
        let is_up = matches!(state, RealserverState::Up | RealserverState::Failing);
        let unreached = path.as_ref().filter(|path| is_up && !path.works);
        let unreached = unreached.map(|it| format_compact!("but {} {}", it.check.code, it.check.detail));
        // Omit the generic reason for an overridden realserver, since the operator's name or the agent's report is more specific.
        let reason = member.is_none_or(|member| member.reason != Reason::Overridden).then_some(reason);
        let is_overloaded = seen().any(|it| matches!(it.overload, Overload::Reached { .. }));
        let overload = is_overloaded.then(|| "has reached upper_threshold".into());
        let mut remarks = unreached.into_iter().chain(overload).chain(set_by).chain(agent_report).peekable();
        if reason.is_none() || reason_kind == ReasonKind::ChecksPass && remarks.peek().is_some() {
            reason_kind = ReasonKind::Other;
        }
        let reason = reason.into_iter().chain(remarks).join_compact("; ");
        // The time of an operator's command also survives a restart.
        let commanded_at = in_force.state.filter(|it| it.action != Action::Enable).and_then(|it| it.at);
        let changed_at =
            target.map(|it| it.since).max(self.health.overridden_at(&service.name, &realserver.name));
        status::Realserver {
            name: realserver.name.as_str().into(),
            address: realserver.endpoint.to_compact_string(),
            forward: forward(&realserver.destination).into(),
            state,
            reason,
            reason_kind,
            since: commanded_at
                .or_else(|| changed_at.map(|at| self.timestamp(at)))
                .unwrap_or(self.file.loaded_at),
            weight: realserver.destination.weight.get(),
            effective_weight: held.map_or(0, |destination| destination.weight.get()),
            in_kernel: held.is_some(),
            in_file: true,
            other_role: state == RealserverState::Down
                && self.health.has_other_role(&service.name, &realserver.name),
            active: seen().map(|it| it.active).fold(0, u32::saturating_add),
            inactive: seen().map(|it| it.inactive).fold(0, u32::saturating_add),
            active_everywhere: 0,
            inactive_everywhere: 0,
            connections_total: seen().map(|it| it.total).sum(),
            source_ports_used: if service.source_nat {
                self.source_ports.used(realserver.endpoint)
            } else {
                None
            },
            check: last_check.map(|it| Box::new(self.check(it, realserver))),
            path,
            overrides: in_force.notable().map(override_status).collect(),
        }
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
        }
    }
}

fn override_status(it: &Override) -> status::Override {
    status::Override {
        action: <&str>::from(it.action).to_owned(),
        weight: if let Action::Weight(weight) = it.action { Some(weight) } else { None },
        by: it.by.clone(),
        node: it.node.clone(),
        at: it.at,
        until: it.until,
        local: it.is_local,
    }
}

/// The state of a realserver, and the reason.
fn realserver_state(
    member: Option<&MemberState>,
    target: Option<&TargetHealth>,
    unwatched: bool,
) -> (RealserverState, CompactString, ReasonKind) {
    let last_check = target.and_then(|target| target.last_check.as_ref());
    let failing = last_check.filter(|last_check| !last_check.streak.passed);
    let Some(member) = member else {
        return (RealserverState::Up, "not monitored".into(), ReasonKind::Other);
    };
    let state = match member.status {
        healthcheck::Status::Probing => RealserverState::Probing,
        healthcheck::Status::Up if failing.is_some() => RealserverState::Failing,
        healthcheck::Status::Up => RealserverState::Up,
        healthcheck::Status::Down => RealserverState::Down,
        healthcheck::Status::Draining => RealserverState::Draining,
        healthcheck::Status::Disabled => RealserverState::Disabled,
        healthcheck::Status::Held => RealserverState::Held,
    };
    let (reason, kind) = match (state, failing) {
        (RealserverState::Failing | RealserverState::Down | RealserverState::Held, Some(last_check)) => {
            let outcome = &last_check.outcome;
            let reason = format_compact!(
                "{}: {} {} ({})",
                member.reason,
                outcome.code,
                outcome.detail,
                last_check.streak
            );
            (reason, ReasonKind::QuotesCheck)
        }
        (RealserverState::Up, _) if unwatched => ("not monitored".into(), ReasonKind::Other),
        _ if member.reason == Reason::Passing => (member.reason.to_compact_string(), ReasonKind::ChecksPass),
        _ => (member.reason.to_compact_string(), ReasonKind::Other),
    };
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

fn forward(destination: &Destination) -> &'static str {
    match destination.forward {
        Forward::Masquerade => "nat",
        Forward::Route => "dr",
        Forward::Tunnel(_) => "tun",
        Forward::Local | Forward::Bypass => "local",
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "an estimate of what happens in a second")]
fn rate(count: u64) -> f64 {
    count as f64
}
