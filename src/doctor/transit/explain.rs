//! Turns the trace of a failed connection into a finding.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use ipvs::{Forward, ServiceId};

use super::firewall::{BlockingRule, Packets, text};
use super::packet_trace::{Headers, PacketTrace};
use super::table::{self, Checkpoint, Mode};
use super::targets::Target;
use super::tracer::{Attempt, Outcome, Step};
use crate::config::text::{operand, shell_word};
use crate::doctor::DoctorRun;
use crate::kernel::host::next_hop;
use crate::kernel::nat::foreign_rules::{ForeignRules, has_legacy_table, has_word};
use crate::kernel::nat::ip_keyword;
use crate::kernel::sysctl::{Sysctl, Sysctls};
use crate::status::Finding;
use crate::status::findings::{Code, enable_host_key};
use crate::support::object::Object;

pub(super) enum Explanation {
    /// The cause is known.
    Cause(Finding),
    /// Only the place of the loss is known. Another finding may have the cause.
    Symptom(Finding),
    /// Why the probe says nothing about real clients.
    Inconclusive(String),
    /// The finding is corrected by this key of `[host]`.
    NeedsKey(Finding, Key),
}

/// A key of `[host]`. `Conntrack` implies `Notrack`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Key {
    Notrack,
    Conntrack,
}

pub(super) struct Explainer<'a> {
    pub(super) run: &'a DoctorRun,
    pub(super) rules: &'a ForeignRules,
    pub(super) target: Target<'a>,
    /// Whether the firewall would drop direct routing or tunnels if they bypassed conntrack.
    pub(super) drops_untracked: bool,
    /// Whether IPVS has connections of real clients to the target.
    pub(super) has_clients: bool,
}

impl Explainer<'_> {
    pub(super) fn explain(&self, Attempt { first, outcome }: &Attempt) -> Option<Explanation> {
        Some(match outcome {
            Outcome::Passed => return None,
            Outcome::OtherServer => Explanation::Inconclusive(
                "the scheduler selected no realserver of one forwarding method".into(),
            ),
            Outcome::Unanswered => Explanation::Inconclusive(
                "the probe left this director, but no realserver accepted it".into(),
            ),
            Outcome::Unmarked => Explanation::Cause(self.unmarked()?),
            Outcome::Diverted => self.diverted(first),
            Outcome::Lost(step, trace) => self.lost(*step, trace),
        })
    }

    fn finding(&self, code: Code, what: &str, command: String) -> Finding {
        let Target { service, server, .. } = self.target;
        code.finding(Object::Service(service.name.to_string()), format!("{server}: {what}"), command)
    }

    fn unmarked(&self) -> Option<Finding> {
        let Target { id: ServiceId::Mark { mark, family }, server, protocol, .. } = self.target else {
            return None;
        };
        if !self.target.service.marks.is_empty() {
            let what = format!("a client's packets lack the mark {mark}, which lvsd's own table should set");
            return Some(self.finding(Code::PacketsDiverted, &what, "nft list ruleset".to_owned()));
        }
        let command = format!(
            "nft 'add table inet marks; add chain inet marks prerouting {{ type filter hook prerouting priority mangle; }}; \
             add rule inet marks prerouting {} daddr {} {} dport {} meta mark set {mark}'",
            ip_keyword(family),
            server.ip(),
            protocol.name(),
            server.port()
        );
        Some(self.finding(
            Code::PacketsDiverted,
            &format!("no rule gives a client's packets the mark {mark}"),
            command,
        ))
    }

    fn diverted(&self, first: &PacketTrace) -> Explanation {
        let Target { server, protocol, .. } = self.target;
        let Some(to) =
            first.headers_at(Checkpoint::Routing).map(|it| it.destination).filter(|to| *to != server)
        else {
            let (what, command) = match first.reached() {
                Some(Checkpoint::Forward) => {
                    ("routing forwards a client's packets past IPVS", self.show_routing())
                }
                _ => ("IPVS leaves a client's packets to this machine", "lvsd ipvs -L -n".to_owned()),
            };
            return Explanation::Symptom(self.finding(Code::PacketsDiverted, what, command));
        };
        let packets = Packets { protocol: Some(protocol), are_answers: false, endpoints: [server].into() };
        let (by, command) = match self.blocking_rule(first, &["dnat", "redirect"]) {
            Some(it) => (it.describe(), it.remedy(&packets, Some(Checkpoint::Prerouting)).1),
            None if has_legacy_table(server.is_ipv4(), "nat") => {
                ("iptables-legacy".into(), packets.iptables("-legacy", "nat", "PREROUTING"))
            }
            None => ("a rule".into(), "nft --handle list ruleset".into()),
        };
        let what = format!("a client's packets are redirected to {to} at prerouting, by {by}");
        Explanation::Cause(self.finding(Code::PacketsDiverted, &what, command))
    }

    /// The first rule with one of these statements that a packet has matched.
    fn blocking_rule<'a>(&'a self, trace: &'a PacketTrace, statements: &[&str]) -> Option<BlockingRule<'a>> {
        BlockingRule::new(
            trace.up_to(|it| statements.iter().any(|word| has_word(text(self.rules, it), word)))?,
            self.rules,
        )
    }

    fn lost(&self, step: Step, trace: &PacketTrace) -> Explanation {
        let (hook, server) = (trace.reached(), self.target.server);
        let code = match step {
            Step::Answer => Code::NatAnswersDropped,
            Step::Fin => Code::FinsDropped,
            Step::First | Step::Ack => Code::PacketsDropped,
        };
        let packets = self.packets(step, trace);
        let name = match hook {
            Some(Checkpoint::Departure) => "egress",
            Some(Checkpoint::Ipvs | Checkpoint::Delivery) => "input",
            hook => hook.map_or("ingress", Into::into),
        };
        let is_filter = matches!(hook, Some(Checkpoint::Input | Checkpoint::Forward | Checkpoint::Output));
        let blocking_rule = trace.dropped_in().and_then(|it| BlockingRule::new(it, self.rules));
        let (by, is_stateful, (own_code, command)) = match &blocking_rule {
            Some(it) if it.is_proxy() => {
                return Explanation::Inconclusive(format!("{} answers the handshake", it.describe()));
            }
            Some(it) => (it.describe(), it.is_stateful(), it.remedy(&packets, hook)),
            None if is_filter && has_legacy_table(server.is_ipv4(), "filter") => (
                "iptables-legacy, whose rules cannot be traced".to_owned(),
                self.run.host.sysctl("netfilter/nf_conntrack_count") > Some(0),
                (None, packets.iptables("-legacy", "filter", &name.to_uppercase())),
            ),
            None => return self.lost_without_rule(code, step, trace),
        };
        let mut what = format!("{step} is dropped at {name}, by {by}");
        if step == Step::First {
            let may_select = blocking_rule.as_ref().is_none_or(BlockingRule::may_select_clients);
            if may_select && self.has_clients
                || blocking_rule.is_some_and(|it| it.selects_clients(server.port()))
            {
                let client = table::client(self.target.ingress.family);
                return Explanation::Inconclusive(format!(
                    "the firewall selects clients by address, and drops {client} in {by}"
                ));
            }
            what.extend(
                may_select.then_some("; other rules may admit certain clients, and the command admits all"),
            );
        }
        match self.missing_key().filter(|_| is_stateful && step != Step::First) {
            Some(key) => {
                let what = format!(
                    "{what}; a stateful firewall needs {} = true in [host], on every director",
                    <&str>::from(key)
                );
                Explanation::NeedsKey(
                    self.finding(code, &what, enable_host_key(&self.run.config, key.into())),
                    key,
                )
            }
            None => Explanation::Cause(self.finding(own_code.unwrap_or(code), &what, command)),
        }
    }

    /// The key that reconciles the service with a stateful firewall, unless it is set already or would harm another service.
    fn missing_key(&self) -> Option<Key> {
        match self.target.ingress.mode {
            _ if self.drops_untracked => None,
            Mode::Nat(_) if self.run.host.sysctl("ipv4/vs/conntrack") == Some(0) => Some(Key::Conntrack),
            Mode::Direct(_) if !self.run.config.bypasses_conntrack() => Some(Key::Notrack),
            _ => None,
        }
    }

    fn lost_without_rule(&self, code: Code, step: Step, trace: &PacketTrace) -> Explanation {
        let interface = self
            .run
            .kernel
            .interface(self.target.ingress.interface)
            .map(|it| shell_word(it.as_str()))
            .unwrap_or_default();
        let (place, command) = match trace.reached() {
            Some(Checkpoint::Routing) => {
                match self.closed_interface(trace).filter(|_| step == Step::Answer) {
                    Some(sysctl) => (
                        format!("in routing, because {sysctl} is 0"),
                        format!("sysctl -w {}=1", shell_word(&sysctl.to_string())),
                    ),
                    None => (
                        "in routing: a route, a routing rule or rp_filter refuses it".to_owned(),
                        self.show_routing(),
                    ),
                }
            }
            None => (
                format!("at the ingress of {interface}, before prerouting"),
                format!("tc filter show dev {interface} ingress; nft --handle list ruleset netdev"),
            ),

            Some(Checkpoint::Ipvs) => (
                "in IPVS, which has no available realserver or no route to it".to_owned(),
                format!("lvsd explain service {}", operand(&self.target.service.name)),
            ),
            Some(Checkpoint::Departure) => (
                "because it leaves with another source than the service's".to_owned(),
                "nft --handle list ruleset".to_owned(),
            ),
            Some(hook) => (
                format!("at {}, but not by nftables", <&str>::from(hook)),
                "iptables-legacy-save; ip6tables-legacy-save; dmesg | tail".to_owned(),
            ),
        };
        Explanation::Symptom(self.finding(code, &format!("{step} is lost {place}"), command))
    }

    /// The sysctl that keeps the interface of a realserver's answer from forwarding. Only IPv4 has such a switch.
    fn closed_interface(&self, answer: &PacketTrace) -> Option<Sysctl> {
        let realserver = Some(answer.headers_at(Checkpoint::Routing)?.source.ip()).filter(IpAddr::is_ipv4)?;
        let sysctl =
            Sysctl::Ipv4Forwarding(self.run.kernel.interface(next_hop(realserver, None)?.interface)?.clone());
        (Sysctls::default().read(&sysctl).ok()? == Some(false.into())).then_some(sysctl)
    }

    fn show_routing(&self) -> String {
        let family = if self.target.server.is_ipv4() { 4 } else { 6 };
        format!("ip -{family} rule; ip -{family} netconf; ip -{family} route show table all")
    }

    /// The packets of this service that look like the lost one at the place of the loss. They include those of the other realservers.
    fn packets(&self, step: Step, trace: &PacketTrace) -> Packets {
        let Target { service, server, protocol, .. } = self.target;
        let are_answers = step == Step::Answer;
        let last = trace.events.iter().rev().find_map(|it| Headers::parse(&it.headers));
        let Some((last, seen)) = last
            .map(|it| (it, if are_answers { it.source } else { it.destination }))
            .filter(|(_, it)| *it != server)
        else {
            return Packets { protocol: Some(protocol), are_answers, endpoints: [server].into() };
        };
        let is_alike = |forward| {
            if last.tcp.is_some() {
                forward == Forward::Masquerade
            } else {
                matches!(forward, Forward::Tunnel(_))
            }
        };
        let alike = service
            .servers()
            .filter(|(it, destination)| is_alike(destination.forward) && it.family() == seen.ip().into());
        let endpoints: BTreeSet<_> = alike
            .map(|(it, _)| {
                SocketAddr::new(it.address(), if it.port() == 0 { seen.port() } else { it.port() })
            })
            .collect();
        Packets {
            protocol: last.tcp.map(|_| protocol),
            are_answers,
            endpoints: if endpoints.is_empty() { [seen].into() } else { endpoints },
        }
    }
}
