//! Turns the trace of a failed connection into a finding.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use config::text::{operand, shell_word};
use ipvs::{Forward, ServiceId};
use kernel::host::next_hop;
use kernel::nat::foreign_rules::{ForeignRules, has_legacy_table, has_word};
use kernel::nat::ip_keyword;
use kernel::sysctl::{Sysctl, Sysctls};
use status::{Code, Finding};
use support::object::Object;

use super::firewall::{BlockingRule, Packets, Remedy, text};
use super::packet_trace::{Headers, PacketTrace};
use super::table::{self, Checkpoint, Mode};
use super::targets::Target;
use super::tracer::{Attempt, Outcome, Step};
use crate::DoctorRun;
use crate::findings::enable_host_key;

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

/// The part of a firewall that has dropped a packet.
struct Blocker {
    description: String,
    /// Whether it has dropped the packet because conntrack does not know the connection.
    is_stateful: bool,
    remedy: Remedy,
}

impl Explainer<'_> {
    /// `None` if the connection has passed.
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
        let destination = first.headers_at(Checkpoint::Routing).map(|headers| headers.destination);
        let Some(to) = destination.filter(|destination| *destination != server) else {
            let (what, command) = match first.reached() {
                Some(Checkpoint::Forward) => (
                    "the kernel routes a client's packets onward, so they never reach IPVS",
                    self.show_routing(),
                ),
                _ => (
                    "IPVS does not forward a client's packets, so this machine gets them itself",
                    "lvsd ipvs -L -n".to_owned(),
                ),
            };
            return Explanation::Symptom(self.finding(Code::PacketsDiverted, what, command));
        };

        let packets = Packets { protocol: Some(protocol), are_answers: false, endpoints: [server].into() };
        let (by, command) = match self.blocking_rule(first, &["dnat", "redirect"]) {
            Some(rule) => (rule.describe(), rule.remedy(&packets, Some(Checkpoint::Prerouting)).command),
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
        let has_statement = |rule: &str| statements.iter().any(|word| has_word(rule, word));
        let events = trace.up_to(|event| has_statement(text(self.rules, event)))?;
        BlockingRule::new(events, self.rules)
    }

    fn lost(&self, step: Step, trace: &PacketTrace) -> Explanation {
        let hook = trace.reached();
        let server = self.target.server;
        let code = match step {
            Step::Answer => Code::NatAnswersDropped,
            Step::Fin => Code::FinsDropped,
            Step::First | Step::Ack => Code::PacketsDropped,
        };
        let packets = self.packets(step, trace);
        let hook_name = match hook {
            Some(Checkpoint::Departure) => "egress",
            Some(Checkpoint::Ipvs | Checkpoint::Delivery) => "input",
            hook => hook.map_or("ingress", Into::into),
        };

        let is_filter = matches!(hook, Some(Checkpoint::Input | Checkpoint::Forward | Checkpoint::Output));
        let blocking_rule = trace.dropped_in().and_then(|events| BlockingRule::new(events, self.rules));
        let Blocker { description, is_stateful, remedy } = match &blocking_rule {
            Some(rule) if rule.is_proxy() => {
                return Explanation::Inconclusive(format!("{} answers the handshake", rule.describe()));
            }
            Some(rule) => Blocker {
                description: rule.describe(),
                is_stateful: rule.is_stateful(),
                remedy: rule.remedy(&packets, hook),
            },
            None if is_filter && has_legacy_table(server.is_ipv4(), "filter") => Blocker {
                description: "iptables-legacy, whose rules cannot be traced".to_owned(),
                is_stateful: self.run.host.sysctl("netfilter/nf_conntrack_count") > Some(0),
                remedy: Remedy::new(packets.iptables("-legacy", "filter", &hook_name.to_uppercase())),
            },
            None => return self.lost_without_rule(code, step, trace),
        };

        let mut what = format!("{step} is dropped at {hook_name}, by {description}");
        if step == Step::First {
            let may_select_clients = blocking_rule.as_ref().is_none_or(BlockingRule::may_select_clients);
            let has_admitted_others = may_select_clients && self.has_clients;
            if has_admitted_others || blocking_rule.is_some_and(|rule| rule.selects_clients(server.port())) {
                let client = table::client(self.target.ingress.family);
                return Explanation::Inconclusive(format!(
                    "the firewall selects clients by address, and drops {client} in {description}"
                ));
            }
            if may_select_clients {
                what.push_str("; other rules may admit certain clients, but the command admits all");
            }
        } else if is_stateful && let Some(key) = self.missing_key() {
            let key_name: &str = key.into();
            let what =
                format!("{what}; a stateful firewall needs {key_name} = true in [host], on every director");
            let command = enable_host_key(&self.run.config, key_name);
            return Explanation::NeedsKey(self.finding(code, &what, command), key);
        }
        Explanation::Cause(self.finding(remedy.code.unwrap_or(code), &what, remedy.command))
    }

    /// The key that reconciles the service with a stateful firewall, unless it is set already or would harm another service.
    fn missing_key(&self) -> Option<Key> {
        if self.drops_untracked {
            return None;
        }
        match self.target.ingress.mode {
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
            .map_or_default(|name| shell_word(name.as_str()));
        let (place, command) = match trace.reached() {
            Some(Checkpoint::Routing) => {
                let disabled_sysctl = if step == Step::Answer { self.closed_interface(trace) } else { None };
                match disabled_sysctl {
                    Some(sysctl) => (
                        format!("in routing, because {sysctl} is 0"),
                        format!("sysctl -w {}=1", shell_word(&sysctl.to_string())),
                    ),
                    None => (
                        "in routing, by a route, a routing rule or rp_filter".to_owned(),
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
        let realserver = answer.headers_at(Checkpoint::Routing)?.source.ip();
        if !realserver.is_ipv4() {
            return None;
        }
        let hop = next_hop(realserver, None)?;
        let interface = self.run.kernel.interface(hop.interface)?;
        let sysctl = Sysctl::Ipv4Forwarding(interface.clone());
        let is_disabled = Sysctls::default().read(&sysctl).ok()? == Some(false.into());
        is_disabled.then_some(sysctl)
    }

    fn show_routing(&self) -> String {
        let family = if self.target.server.is_ipv4() { 4 } else { 6 };
        format!("ip -{family} rule; ip -{family} netconf; ip -{family} route show table all")
    }

    /// The packets of this service that look like the lost one at the place of the loss. They include those of the other realservers.
    fn packets(&self, step: Step, trace: &PacketTrace) -> Packets {
        let Target { service, server, protocol, .. } = self.target;
        let are_answers = step == Step::Answer;
        let vip_packets = || Packets { protocol: Some(protocol), are_answers, endpoints: [server].into() };
        let Some(last_headers) = trace.events.iter().rev().find_map(|event| Headers::parse(&event.headers))
        else {
            return vip_packets();
        };
        let traced_server = if are_answers { last_headers.source } else { last_headers.destination };
        if traced_server == server {
            return vip_packets();
        }

        // The packet has the address of a realserver, because of NAT or because it is the outer packet of a tunnel.
        let is_tunnel = last_headers.tcp.is_none();
        let mut endpoints = BTreeSet::new();
        for (realserver, destination) in service.servers() {
            let has_same_method = if is_tunnel {
                matches!(destination.forward, Forward::Tunnel(_))
            } else {
                destination.forward == Forward::Masquerade
            };
            if has_same_method && realserver.family() == traced_server.ip().into() {
                let port = if realserver.port() == 0 { traced_server.port() } else { realserver.port() };
                endpoints.insert(SocketAddr::new(realserver.address(), port));
            }
        }
        if endpoints.is_empty() {
            endpoints.insert(traced_server);
        }
        Packets { protocol: if is_tunnel { None } else { Some(protocol) }, are_answers, endpoints }
    }
}
