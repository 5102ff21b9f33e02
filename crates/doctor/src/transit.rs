//! Follows a client's connection through this director: its firewall, its routing and IPVS.
//!
//! A socket on the director passes neither `prerouting` nor `input`, and its answers are not forwarded. This probe is therefore injected at
//! the VIP's interface, and traced by nftables. It sends an ACK and a FIN too, since a stateful firewall can accept the SYN and drop those.
//!
//! `targets` selects the probes, `table` prepares nftables, and `tracer` sends the packets. `packet_trace` reads their events, `explain`
//! makes a finding of it, and `firewall` writes the command that corrects the fault.

mod explain;
mod firewall;
mod packet_trace;
mod table;
mod targets;
mod tracer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use config::{Name, VirtualService};
use ipvs::{Family, Forward, Protocol};
use kernel::client_connections;
use kernel::host::next_hop;
use kernel::nat::foreign_rules::{ForeignRules, has_word};
use kernel::routing::HostRoute;
use status::{Code, Diagnosis, Finding};
use support::format::listed;
use support::object::Object;

use super::DoctorRun;
use super::exposure::has_any_legacy_table;
use explain::{Explainer, Explanation};
use table::Mode;
use targets::{Ingress, Target};
use tracer::{Attempt, Tracer};

/// No connection begins after this time, which is well below the lifetime of the table.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The maximum number of connections to a target. The scheduler selects their realservers, which a firewall may treat differently.
const MAX_CONNECTIONS: usize = 4;
/// The faults that explain a lost probe, so that the loss needs no finding of its own.
const CAUSES_OF_LOSS: [Code; 6] = [
    Code::BackupOnly,
    Code::ForwardingOff,
    Code::RpFilter,
    Code::ConntrackFull,
    Code::InterfaceInVrf,
    Code::FlowtableBypassesIpvs,
];

/// The services that were not examined completely, by reason.
#[derive(Default)]
struct Skipped<'a> {
    by_reason: BTreeMap<String, BTreeSet<&'a Name>>,
}

impl<'a> Skipped<'a> {
    fn add(&mut self, service: &'a VirtualService, why: impl Into<String>) {
        self.by_reason.entry(why.into()).or_default().insert(&service.name);
    }

    fn contains(&self, service: &VirtualService) -> bool {
        self.by_reason.values().any(|names| names.contains(&service.name))
    }
}

impl DoctorRun {
    /// Traces the examined services. `diagnosis` has the other findings already, since they can explain a loss.
    pub(super) fn examine_transit(&self, diagnosis: &mut Diagnosis) {
        let mut skipped = Skipped::default();
        let attempts = self.trace_all(&mut skipped);
        diagnosis.notes.extend(missing_routes(&attempts));

        let mut working_services = BTreeSet::new();
        for (target, attempt) in &attempts {
            if target.ingress.mode != Mode::Entry && attempt.has_passed() {
                working_services.insert(&target.service.name);
            }
        }
        let other_services = self.services().filter(|service| !working_services.contains(&service.name));
        prepend(&mut diagnosis.findings, self.vrfs(other_services));
        let findings = self.explain_all(&attempts, &diagnosis.findings, &mut skipped);

        let mut is_all_nat_traced = true;
        for service in self.services().filter(|service| !service.ids.is_empty()) {
            if !skipped.contains(service) {
                diagnosis.traced.push(service.name.to_string());
            } else if service.servers().any(|(_, destination)| destination.forward == Forward::Masquerade) {
                is_all_nat_traced = false;
            }
        }

        // The probes of `paths` get their answers through the hook `input`, and only guess that `forward` drops them too. The trace
        // replaces that guess.
        if is_all_nat_traced || !findings.is_empty() {
            diagnosis.findings.retain(|finding| finding.code() != Some(Code::NatAnswersDropped));
        }
        prepend(&mut diagnosis.findings, findings);

        for (why, services) in skipped.by_reason {
            let services = listed(&Vec::from_iter(services), usize::MAX);
            diagnosis.skipped.push(format!(
                "the path through this director for service {services} was not tested, or only in part: \
                 {why}"
            ));
        }
    }

    fn targets_by_ingress<'a>(&'a self, skipped: &mut Skipped<'a>) -> BTreeMap<Ingress, Vec<Target<'a>>> {
        let mut all_targets = Vec::new();
        for service in self.services() {
            for &id in &service.ids {
                for entry in service.entry_points(id) {
                    match self.targets(service, id, entry) {
                        Ok(targets) => all_targets.extend(targets),
                        Err(why) => skipped.add(service, why),
                    }
                }
            }
        }

        let mut by_ingress: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for target in all_targets {
            by_ingress.entry(target.ingress).or_default().push(target);
        }
        by_ingress
    }

    fn trace_all<'a>(&'a self, skipped: &mut Skipped<'a>) -> Vec<(Target<'a>, Attempt)> {
        // A daemon that has crashed during an examination may have left a route.
        for family in [Family::V4, Family::V6] {
            HostRoute::remove(table::client(family));
        }

        let by_ingress = self.targets_by_ingress(skipped);

        let deadline = Instant::now() + TIME_LIMIT;
        let mut attempts = Vec::new();
        for (ingress, targets) in by_ingress {
            // The targets of an ingress share one tracer, or the error of opening it. After the deadline, none is opened.
            let mut shared_tracer = None;
            for target in targets {
                if Instant::now() > deadline {
                    skipped.add(target.service, "the time ran out; examine single services");
                    continue;
                }
                let tracer = match shared_tracer.get_or_insert_with(|| Tracer::open(ingress)) {
                    Ok(tracer) => tracer,
                    Err(error) => {
                        skipped.add(target.service, format!("{error:#}"));
                        continue;
                    }
                };
                match trace(tracer, &target) {
                    Ok(attempt) => attempts.push((target, attempt)),
                    Err(error) => skipped.add(target.service, format!("{error:#}")),
                }
            }
        }
        attempts
    }

    fn explain_all<'a>(
        &self,
        attempts: &[(Target<'a>, Attempt)],
        other_findings: &[Finding],
        skipped: &mut Skipped<'a>,
    ) -> Vec<Finding> {
        let has_failed = attempts.iter().any(|(_, attempt)| !attempt.has_passed());
        // Without the listing, a finding still has the table, the chain and the rule's handle.
        let rules = if has_failed { ForeignRules::read().ok() } else { None };
        let drops_untracked = self.drops_untracked(rules.as_ref());
        let rules = rules.unwrap_or_default();
        let busy_endpoints = if has_failed { self.endpoints_with_clients() } else { BTreeSet::new() };
        let has_cause =
            other_findings.iter().filter_map(Finding::code).any(|code| CAUSES_OF_LOSS.contains(&code));

        let mut findings = Vec::new();
        let mut findings_by_key = BTreeMap::new();
        for (target, attempt) in attempts {
            let has_clients = busy_endpoints.contains(&target.server);
            let explainer =
                Explainer { run: self, rules: &rules, target: *target, drops_untracked, has_clients };
            match explainer.explain(attempt) {
                Some(Explanation::Cause(finding)) => findings.push(finding),
                Some(Explanation::Symptom(finding)) => {
                    if !has_cause && !self.is_overloaded(&finding.object, attempt) {
                        findings.push(finding);
                    }
                }
                Some(Explanation::NeedsKey(finding, key)) => {
                    findings_by_key.entry(key).or_insert(finding);
                }
                Some(Explanation::Inconclusive(why)) => skipped.add(target.service, why),
                None => {
                    if let Some(why) = why_incomplete(target) {
                        skipped.add(target.service, why);
                    }
                }
            }
        }

        // Report only one key of `[host]`: it corrects all services, and `Conntrack`, which sorts last, implies `Notrack`.
        if let Some((_, finding)) = findings_by_key.pop_last() {
            findings.push(finding);
        }
        let mut seen = BTreeSet::new();
        findings.retain(|finding| seen.insert((finding.object.clone(), finding.command.clone())));
        findings
    }

    /// Whether IPVS itself has refused the probe, and the status has a problem of the service that says why.
    fn is_overloaded(&self, service: &Object, attempt: &Attempt) -> bool {
        attempt.first.reached() == Some(table::Checkpoint::Ipvs)
            && self.status.problems.iter().any(|problem| problem.object == *service)
    }

    /// The addresses and ports at which IPVS has connections of real clients.
    fn endpoints_with_clients(&self) -> BTreeSet<SocketAddr> {
        let is_probe = |source: IpAddr| source == table::client(source.into());
        let endpoints = client_connections(&self.kernel, |entry| {
            if is_probe(entry.source.address()) { None } else { Some(entry.virtual_.into()) }
        });
        endpoints.collect()
    }

    /// Whether the firewall may drop untracked packets of direct routing or a tunnel, because a rule requires `ct state new`. That is
    /// assumed of rules that cannot be read. All services count, not only the examined services.
    pub(super) fn drops_untracked(&self, rules: Option<&ForeignRules>) -> bool {
        let mut ports = BTreeSet::new();
        for service in &self.config.services {
            if service.servers().any(|(_, destination)| destination.forward != Forward::Masquerade) {
                ports.extend(service.endpoints().map(ipvs::Endpoint::port));
            }
        }
        if ports.is_empty() {
            return false;
        }
        if has_any_legacy_table("filter") {
            return true;
        }
        let Some(rules) = rules else { return true };

        rules.rules().any(|(chain, rule)| {
            // `ufw-track-output` and its siblings only repeat a policy that accepts.
            let repeats_policy = chain.name.contains("-track-");
            !repeats_policy
                && admits_only_tracked(rule)
                && ports.iter().any(|port| may_match_port(rule, *port))
        })
    }
}

/// Whether a rule admits new connections, but no untracked packets.
fn admits_only_tracked(rule: &str) -> bool {
    let is_admitting = ["accept", "jump", "goto"].iter().any(|verdict| has_word(rule, verdict));
    is_admitting && has_word(rule, "new") && !has_word(rule, "untracked")
}

/// Whether a rule applies to all destination ports, to a named set of ports, or to this port.
fn may_match_port(rule: &str, port: u16) -> bool {
    !rule.contains("dport") || rule.contains("dport @") || firewall::has_port(rule, port)
}

fn prepend(findings: &mut Vec<Finding>, first: Vec<Finding>) {
    findings.splice(0..0, first);
}

/// Why a probe that has passed does not cover the whole way of a client's packets.
/// `None` if it covers the whole way.
fn why_incomplete(target: &Target<'_>) -> Option<&'static str> {
    if target.ingress.mode != Mode::Entry {
        return None;
    }
    if target.protocol == Protocol::Udp {
        Some("lvsd traces UDP only up to IPVS")
    } else if target.serving == 0 {
        Some("lvsd traced it only up to IPVS, because no realserver serves")
    } else if target.has_own_server && target.serving == 1 {
        // The only realserver is this director, so no packet is forwarded.
        None
    } else {
        Some("lvsd traced it only up to IPVS, because this director has no address for the answers")
    }
}

/// Connects up to once for each realserver. Returns the first failure, or else the connection that went furthest.
fn trace(tracer: &mut Tracer, target: &Target<'_>) -> anyhow::Result<Attempt> {
    let mut best = tracer.connect(target)?;
    let count = if target.ingress.mode == Mode::Entry { 1 } else { target.serving.min(MAX_CONNECTIONS) };
    for _ in 1..count {
        let has_failed = best.is_conclusive() && !best.has_passed();
        if has_failed {
            break;
        }
        let attempt = tracer.connect(target)?;
        if attempt.is_conclusive() {
            best = attempt;
        }
    }
    Ok(best)
}

/// Notes on the families in which NAT has no route to remote clients. That is no fault if all clients are in known networks.
fn missing_routes(attempts: &[(Target<'_>, Attempt)]) -> Vec<String> {
    let nat_targets = attempts
        .iter()
        .map(|(target, _)| target)
        .filter(|target| matches!(target.ingress.mode, Mode::Nat(_)));
    let vips: BTreeSet<_> = nat_targets.map(|target| target.server.ip()).collect();
    let unrouted =
        vips.into_iter().filter(|vip| next_hop(table::client((*vip).into()), Some(*vip)).is_none());
    unrouted.map(|vip| format!("without a default route, only clients in this director's known networks get answers from {vip}")).collect()
}
