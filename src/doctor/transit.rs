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

use ipvs::{Family, Forward, Protocol};

use super::DoctorRun;
use crate::config::{Name, VirtualService};
use crate::kernel::client_connections;
use crate::kernel::host::next_hop;
use crate::kernel::nat::foreign_rules::{ForeignRules, has_legacy_table, has_word};
use crate::kernel::routing::HostRoute;
use crate::status::findings::Code;
use crate::status::{Diagnosis, Finding};
use crate::support::format::listed;
use crate::support::object::Object;
use explain::{Explainer, Explanation};
use table::Mode;
use targets::Target;
use tracer::{Attempt, Outcome, Tracer};

/// No connection begins after this time, which is well below the lifetime of the table.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The maximum number of connections to a target. The scheduler selects their realservers, which a firewall may treat differently.
const MAX_CONNECTIONS: usize = 4;

/// The services that were not examined completely, by reason.
#[derive(Default)]
struct Skipped<'a>(BTreeMap<String, BTreeSet<&'a Name>>);

impl<'a> Skipped<'a> {
    fn add(&mut self, service: &'a VirtualService, why: impl Into<String>) {
        self.0.entry(why.into()).or_default().insert(&service.name);
    }
}

impl DoctorRun {
    /// Traces the examined services. `diagnosis` has the other findings already, since they can explain a loss.
    pub(super) fn examine_transit(&self, diagnosis: &mut Diagnosis) {
        let mut skipped = Skipped::default();
        let attempts = self.trace_all(&mut skipped);
        diagnosis.notes.extend(missing_routes(&attempts));

        let works = |it: &(Target<'_>, Attempt)| {
            it.0.ingress.mode != Mode::Entry && matches!(it.1.outcome, Outcome::Passed)
        };
        let working: BTreeSet<_> =
            attempts.iter().filter(|it| works(it)).map(|(it, _)| &it.service.name).collect();
        diagnosis.findings.splice(0..0, self.vrfs(self.services().filter(|it| !working.contains(&it.name))));
        let findings = self.explain_all(&attempts, &diagnosis.findings, &mut skipped);

        let is_traced = |it: &&VirtualService| {
            !it.ids.is_empty() && skipped.0.values().all(|names| !names.contains(&it.name))
        };
        diagnosis.traced.extend(self.services().filter(is_traced).map(|it| it.name.to_string()));

        // The sockets of `paths` get their answers through `input`. Their finding only stands in for a trace of `forward`.
        let is_nat = |it: &&VirtualService| {
            !it.ids.is_empty() && it.servers().any(|(_, it)| it.forward == Forward::Masquerade)
        };
        let is_covered = !findings.is_empty() || self.services().filter(is_nat).all(|it| is_traced(&it));
        diagnosis.findings.retain(|it| !is_covered || it.code() != Some(Code::NatAnswersDropped));
        diagnosis.findings.splice(0..0, findings);
        for (why, services) in skipped.0 {
            let services = listed(&Vec::from_iter(services), usize::MAX);
            diagnosis.skipped.push(format!("the way through this director for service {services}: {why}"));
        }
    }

    fn trace_all<'a>(&'a self, skipped: &mut Skipped<'a>) -> Vec<(Target<'a>, Attempt)> {
        // A daemon that has crashed during an examination may have left a route.
        for family in [Family::V4, Family::V6] {
            HostRoute::remove(table::client(family));
        }
        let mut by_ingress: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (service, id) in self.services().flat_map(|it| it.ids.iter().map(move |id| (it, *id))) {
            let targets = service.entry_points(id).map(|entry| self.targets(service, id, entry));
            for target in
                targets.flat_map(|it| it.inspect_err(|why| skipped.add(service, *why)).unwrap_or_default())
            {
                by_ingress.entry(target.ingress).or_default().push(target);
            }
        }
        let (deadline, mut attempts) = (Instant::now() + TIME_LIMIT, Vec::new());
        for (ingress, targets) in by_ingress {
            let mut tracer = None;
            for target in targets {
                if Instant::now() > deadline {
                    skipped.add(target.service, "the time ran out; examine single services");
                    continue;
                }
                match tracer
                    .get_or_insert_with(|| Tracer::open(ingress))
                    .as_mut()
                    .map(|it| trace(it, &target))
                {
                    Ok(Ok(attempt)) => attempts.push((target, attempt)),
                    Ok(Err(ref error)) | Err(&mut ref error) => {
                        skipped.add(target.service, format!("{error:#}"))
                    }
                }
            }
        }
        attempts
    }

    fn explain_all<'a>(
        &self,
        attempts: &[(Target<'a>, Attempt)],
        known: &[Finding],
        skipped: &mut Skipped<'a>,
    ) -> Vec<Finding> {
        let has_failed = attempts.iter().any(|(_, it)| !matches!(it.outcome, Outcome::Passed));
        // Without the listing, a finding still has the table, the chain and the rule's handle.
        let rules = has_failed.then(ForeignRules::read).and_then(Result::ok);
        let drops_untracked = self.drops_untracked(rules.as_ref());
        let rules = rules.unwrap_or_default();
        let with_clients = if has_failed { self.with_clients() } else { BTreeSet::new() };
        let causes = [
            Code::BackupOnly,
            Code::ForwardingOff,
            Code::RpFilter,
            Code::ConntrackFull,
            Code::InterfaceInVrf,
            Code::FlowtableBypassesIpvs,
        ];
        let has_cause = known.iter().filter_map(Finding::code).any(|it| causes.contains(&it));
        let (mut findings, mut keys) = (Vec::new(), BTreeMap::new());
        for &(target, ref attempt) in attempts {
            let has_clients = with_clients.contains(&target.server);
            match (Explainer { run: self, rules: &rules, target, drops_untracked, has_clients })
                .explain(attempt)
            {
                Some(Explanation::Symptom(it)) if has_cause || self.is_overloaded(&it.object, attempt) => {}
                Some(Explanation::Cause(it) | Explanation::Symptom(it)) => findings.push(it),
                Some(Explanation::NeedsKey(it, key)) => _ = keys.entry(key).or_insert(it),
                Some(Explanation::Inconclusive(why)) => skipped.add(target.service, why),
                None if target.ingress.mode != Mode::Entry => {}
                None if target.protocol == Protocol::Udp => {
                    skipped.add(target.service, "UDP is traced only up to IPVS")
                }
                None if target.serving == 0 => {
                    skipped.add(target.service, "traced only up to IPVS, since no realserver serves")
                }
                None if target.has_own_server && target.serving == 1 => {}
                None => skipped.add(
                    target.service,
                    "traced only up to IPVS, since this director has no address for the answers",
                ),
            }
        }
        // One key corrects all services, and the file may get it only once.
        findings.extend(keys.into_values().next_back());
        let mut seen = BTreeSet::new();
        findings.retain(|it| seen.insert((it.object.clone(), it.command.clone())));
        findings
    }

    /// Whether IPVS itself has refused the probe, and the status has a problem of the service that says why.
    fn is_overloaded(&self, service: &Object, attempt: &Attempt) -> bool {
        attempt.first.reached() == Some(table::Checkpoint::Ipvs)
            && self.status.problems.iter().any(|it| it.object == *service)
    }

    /// The addresses and ports at which IPVS has connections of real clients.
    fn with_clients(&self) -> BTreeSet<SocketAddr> {
        let is_probe = |source: IpAddr| source == table::client(source.into());
        client_connections(&self.kernel, |it| (!is_probe(it.source.address())).then(|| it.virtual_.into()))
            .collect()
    }

    /// Whether a rule may admit a service by direct routing or tunnel only with `ct state new`. That is assumed of rules that cannot be
    /// read. All services count, not only the examined services.
    pub(super) fn drops_untracked(&self, rules: Option<&ForeignRules>) -> bool {
        let is_direct = |it: &&VirtualService| it.servers().any(|(_, it)| it.forward != Forward::Masquerade);
        let ports: BTreeSet<_> = self
            .config
            .services
            .iter()
            .filter(is_direct)
            .flat_map(VirtualService::endpoints)
            .map(ipvs::Endpoint::port)
            .collect();
        let is_legacy = [true, false].into_iter().any(|is_ipv4| has_legacy_table(is_ipv4, "filter"));
        let Some(rules) = rules.filter(|_| !is_legacy) else { return !ports.is_empty() };
        let mut only_new = rules.rules().filter(|(chain, rule)| {
            let is_admitting = ["accept", "jump", "goto"].iter().any(|it| has_word(rule, it));
            // `ufw-track-output` and its siblings only repeat a policy that accepts.
            is_admitting
                && has_word(rule, "new")
                && !has_word(rule, "untracked")
                && !chain.name.contains("-track-")
        });
        only_new.any(|(_, rule)| {
            ports.iter().any(|port| {
                !rule.contains("dport") || rule.contains("dport @") || firewall::has_port(rule, *port)
            })
        })
    }
}

/// Connects up to once for each realserver. Returns the first failure, or else the connection that went furthest.
fn trace(tracer: &mut Tracer, target: &Target<'_>) -> anyhow::Result<Attempt> {
    let mut best = tracer.connect(target)?;
    let count = if target.ingress.mode == Mode::Entry { 1 } else { target.serving.min(MAX_CONNECTIONS) };
    let is_open = |it: &Attempt| matches!(it.outcome, Outcome::OtherServer | Outcome::Unanswered);
    for _ in 1..count {
        if !is_open(&best) && !matches!(best.outcome, Outcome::Passed) {
            break;
        }
        best = Some(tracer.connect(target)?).filter(|it| !is_open(it)).unwrap_or(best);
    }
    Ok(best)
}

/// Notes on the families in which NAT has no route to remote clients. That is no fault if all clients are in known networks.
fn missing_routes(attempts: &[(Target<'_>, Attempt)]) -> Vec<String> {
    let by_nat = attempts.iter().map(|(it, _)| it).filter(|it| matches!(it.ingress.mode, Mode::Nat(_)));
    let vips: BTreeSet<_> = by_nat.map(|it| it.server.ip()).collect();
    let unrouted =
        vips.into_iter().filter(|vip| next_hop(table::client((*vip).into()), Some(*vip)).is_none());
    unrouted.map(|vip| format!("without a default route, only clients in this director's known networks get answers from {vip}")).collect()
}
