//! The rules that decide which source address realservers see.
//!
//! With `net.ipv4.vs.conntrack`, the NAT chains see the packets of all services. Services without `source_nat` then need a rule that keeps
//! the client's address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use config::{Config, DirectServers, Marks, Name, PortGroup, Ports, VirtualService, port_text};
use failover::BootTime;
use ipvs::{Family, Forward, Protocol, ServiceId};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_with::{DisplayFromStr, serde_as};
use support::format::listed;

use super::{Action, Match, Rule, ip_keyword, nfproto, set_text};
use crate::InterfaceAddress;
use crate::nat::chain::Chain;

/// The priority of the first packet of a client on a standby. The number is arbitrary.
pub(super) const STANDBY_CLIENT: &str = "4c56:5343";
/// Only the rules for primary VIPs have this expression, which identifies them in the table of an earlier daemon.
pub(super) const NEXT_HOP: &str = "rt ip nexthop";

/// Which clients of a service a rule matches. By default, all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// Only UDP from ports below 1024.
    pub(super) has_low_port: bool,
    /// Only programs on this director, while another one has the VIP.
    pub(super) is_on_standby: bool,
    /// Only clients that IPVS forwards without NAT.
    is_direct: bool,
    /// Only one part of the clients, by a hash of their address.
    share: Option<Share>,
    /// Unless empty, only the clients of these servers.
    servers: Vec<IpAddr>,
    /// Only clients to which masquerading would give this address.
    pub(super) primary_vip: Option<InterfaceAddress>,
}

/// One of `count` equal parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Share {
    index: usize,
    count: usize,
}

impl Clients {
    pub(super) fn text(&self, id: ServiceId) -> String {
        match id {
            ServiceId::Address { protocol, endpoint } => self.text_at(&PortGroup::single(protocol, endpoint)),
            ServiceId::Mark { mark, family } => {
                self.restrict(vec![format!("meta nfproto {} meta mark {mark}", nfproto(family))], family)
            }
        }
    }

    /// The match for the clients of a group with one protocol. Several ranges are left to the map that jumps to this rule.
    pub(super) fn text_at(&self, PortGroup { address, ports }: &PortGroup) -> String {
        let family = Family::from(*address);
        let protocols = set_text(ports.protocols.iter().map(ToString::to_string));
        let mut matches =
            vec![format!("meta l4proto {protocols} ct original {} daddr {address}", ip_keyword(family))];
        if let [range] = ports.ranges.as_slice()
            && ports.first() != 0
        {
            matches.push(format!("ct original proto-dst {}", port_text(range)));
        }
        self.restrict(matches, family)
    }

    fn restrict(&self, mut matches: Vec<String>, family: Family) -> String {
        let ip = ip_keyword(family);
        if self.is_direct {
            matches.push("fib daddr type local".to_owned());
        }
        if self.has_low_port {
            // nft 1.0.6 omits `meta l4proto udp` before this match from its listing, and cannot read a `proto-dst` that follows no protocol.
            matches.insert(0, "udp sport < 1024".to_owned());
        }
        if self.is_on_standby {
            matches.insert(0, format!("meta priority {STANDBY_CLIENT}"));
        }
        if !self.servers.is_empty() {
            matches.push(destinations_text(family, &self.servers));
        }
        if let Some(vip) = &self.primary_vip {
            matches.push(format!("oifname \"{}\" {NEXT_HOP} {}", vip.interface, vip.net.trunc()));
        }
        // With a fixed seed, all directors give a client the same source.
        if let Some(Share { index, count }) = self.share {
            matches.push(format!("jhash {ip} saddr mod {count} seed 0x1 == {index}"));
        }
        matches.join(" ")
    }
}

impl fmt::Display for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_on_standby {
            f.write_str(" on this backup")?;
        }
        if self.is_direct {
            f.write_str(" by direct routing")?;
        }
        if self.has_low_port {
            f.write_str(" from low UDP ports")?;
        }
        if !self.servers.is_empty() {
            write!(f, " at {}", listed(&self.servers, 5))?;
        }
        if let Some(vip) = &self.primary_vip {
            write!(f, " to {} by {}", vip.net.trunc(), vip.interface)?;
        }
        if let Some(Share { index, count }) = self.share {
            write!(f, " (part {} of {count})", index + 1)?;
        }
        Ok(())
    }
}

/// The text of source NAT that may use any port. By default, netfilter maps a port below 512 only to another such port, which limits NTP to
/// 511 flows for each realserver. A client still keeps its own port if that is free.
pub(super) fn with_all_ports(action: Action) -> String {
    match action {
        Action::Snat(IpAddr::V6(address)) => format!("snat ip6 to [{address}]:1-65535"),
        Action::Masquerade => "masquerade to :1-65535".to_owned(),
        action => format!("{}:1-65535", action.text()),
    }
}

/// The source address that the realservers of a service see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// Source NAT to these addresses. Without any, the service is masqueraded.
    Translated(Vec<IpAddr>),
    /// The client's address. Tunnels would need no rule, since the NAT chains see only the outer packet.
    Client,
    /// The client's address with direct routing, and as `Unchanged` with NAT.
    ClientIfDirect,
    /// The client's address, unless a rule of another program changes it.
    Unchanged,
}

impl Source {
    fn of(config: &Config, service: &VirtualService, id: ServiceId) -> Self {
        let uses = |forward| service.servers().any(|(_, destination)| destination.forward == forward);
        if service.source_nat {
            Self::Translated(config.nat_sources(service, id))
        } else if config.keeps_source() || !uses(Forward::Masquerade) {
            Self::Client
        } else if uses(Forward::Route) {
            Self::ClientIfDirect
        } else {
            Self::Unchanged
        }
    }
}

/// A service that needs rules. The state file has these, since a deleted service needs its rules until its drain ends.
#[serde_as]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSource {
    #[serde_as(as = "DisplayFromStr")]
    pub id: ServiceId,
    #[serde(deserialize_with = "name")]
    name: String,
    pub source: Source,
    /// The servers that have the address of `source` themselves, and could not answer it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub masqueraded: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ftp: bool,
    /// If the service has lost `source_nat` or `ftp`: the end of the drain of its translated connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub translated_until: Option<BootTime>,
}

impl ServiceSource {
    /// The services of `config` that need rules, followed by the deleted services that are `draining`. An entry of `draining`
    /// for a configured service only passes on its deadline.
    #[must_use]
    pub fn list(config: &Config, draining: Vec<Self>) -> Vec<Self> {
        if !config.tracks_connections() && !config.keeps_source() && !draining.iter().any(Self::is_translated)
        {
            return Vec::new();
        }
        // The rule of a service for all ports would also match the other services of its address.
        let (all_ports, others): (Vec<_>, Vec<_>) =
            config.services.iter().partition(|service| service.ports.ranges == [0..=0]);

        let mut deadlines: BTreeMap<_, _> =
            draining.iter().map(|entry| (entry.id, entry.translated_until)).collect();
        let direct = DirectServers::new(config);
        let mut list = Vec::new();
        for service in others.into_iter().chain(all_ports) {
            for &id in &service.ids {
                let deadline = deadlines.remove(&id).flatten();
                list.push(Self::new(config, &direct, service, id, deadline));
            }
        }
        // Only the deleted services are left in `deadlines`.
        list.extend(draining.into_iter().filter(|entry| deadlines.contains_key(&entry.id)));
        list
    }

    fn new(
        config: &Config,
        direct: &DirectServers,
        service: &VirtualService,
        id: ServiceId,
        deadline: Option<BootTime>,
    ) -> Self {
        let translated_until = if service.source_nat || service.ftp { None } else { deadline };
        // Tracking that only a drain needs must not expose new connections to the source NAT of other programs.
        let source = if translated_until.is_some() && !config.tracks_connections() {
            Source::Client
        } else {
            Source::of(config, service, id)
        };
        let masqueraded = match &source {
            Source::Translated(addresses) => direct.masqueraded(service, addresses),
            _ => BTreeSet::new(),
        };
        Self { id, name: service.name.to_string(), source, masqueraded, ftp: service.ftp, translated_until }
    }

    /// The source that one server of the service sees.
    #[must_use]
    pub fn source_for(&self, server: IpAddr) -> &Source {
        static MASQUERADED: Source = Source::Translated(Vec::new());
        if self.masqueraded.contains(&server) { &MASQUERADED } else { &self.source }
    }

    /// Whether netfilter translates connections of the service, which then depend on their conntrack entries.
    #[must_use]
    pub const fn is_translated(&self) -> bool {
        self.ftp || self.translated_until.is_some() || matches!(self.source, Source::Translated(_))
    }

    /// Whether the realservers answer to an address that only the VIP's owner has.
    pub(super) fn needs_owner(&self, config: &Config) -> bool {
        config.cluster.is_some()
            && matches!(&self.source, Source::Translated(addresses) if !addresses.is_empty())
    }

    pub(super) fn rules(&self, config: &Config, marks: &Marks) -> Vec<Rule> {
        let rule = |matches, action| Rule::nat(owner(&self.name), matches, action);
        let mut rules = Vec::new();
        if let Some(group) = marks.get(&self.id) {
            // The packets have lost lvsd's mark by now.
            for part in parts(group) {
                for (clients, action) in self.actions(config, part.ports.protocols == [Protocol::Udp]) {
                    rules.push(rule(Match::MarkedService(part.clone(), clients), action));
                }
            }
        } else {
            let has_udp = matches!(
                self.id,
                ServiceId::Mark { .. } | ServiceId::Address { protocol: Protocol::Udp, .. }
            );
            for (clients, action) in self.actions(config, has_udp) {
                rules.push(rule(Match::Service(self.id, clients), action));
            }
        }
        if self.ftp
            && let Some(control_ports) = PortGroup::of(self.id, marks)
        {
            rules.push(Rule::new(Chain::Helpers, Match::Ports(control_ports), Action::FtpHelper));
        }
        rules
    }

    fn actions(&self, config: &Config, has_udp: bool) -> Vec<(Clients, Action)> {
        let all_clients = Clients::default();
        let keep_source = Action::KeepSource(self.id.family());
        match &self.source {
            Source::Translated(addresses) => {
                let mut actions = Vec::new();
                if self.needs_owner(config) {
                    actions.push((Clients { is_on_standby: true, ..Clients::default() }, Action::Masquerade));
                }
                if !self.masqueraded.is_empty() {
                    let servers = self.masqueraded.iter().copied().collect();
                    actions.extend(translate(&Clients { servers, ..Clients::default() }, &[], has_udp));
                }
                actions.extend(translate(&all_clients, addresses, has_udp));
                actions
            }
            _ if self.ftp => vec![(all_clients, Action::ChangePort(self.id.family()))],
            Source::Client => vec![(all_clients, keep_source)],
            Source::ClientIfDirect => {
                vec![
                    (Clients { is_direct: true, ..Clients::default() }, keep_source),
                    (all_clients, Action::Accept),
                ]
            }
            Source::Unchanged => vec![(all_clients, Action::Accept)],
        }
    }
}

/// The [`Rule::owner`] of a service's rules.
pub(super) fn owner(service: &str) -> String {
    format!("service {service}")
}

/// A group for each protocol.
fn parts(group: &PortGroup) -> impl Iterator<Item = PortGroup> {
    group.ports.protocols.iter().map(move |&protocol| PortGroup {
        address: group.address,
        ports: Ports { protocols: vec![protocol], ranges: group.ports.ranges.clone() },
    })
}

/// Reads a name from the state file. It must be valid, since it becomes part of a script for `nft`.
fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let name = String::deserialize(deserializer)?;
    if Name::new(&name).is_none() {
        return Err(de::Error::custom("invalid name"));
    }
    Ok(name)
}

/// The actions for a service with `source_nat`.
fn translate(selected: &Clients, addresses: &[IpAddr], has_udp: bool) -> Vec<(Clients, Action)> {
    let mut sources: Vec<Action> = addresses.iter().copied().map(Action::Snat).collect();
    if sources.is_empty() {
        sources.push(Action::Masquerade);
    }
    let mut actions = Vec::new();
    for (index, &action) in sources.iter().enumerate() {
        let share = if sources.len() > 1 { Some(Share { index, count: sources.len() }) } else { None };
        let clients = Clients { share, ..selected.clone() };
        if has_udp {
            actions.push((Clients { has_low_port: true, ..clients.clone() }, action));
        }
        actions.push((clients, action));
    }
    actions
}

/// The match for packets to any of these addresses.
pub(super) fn destinations_text(family: Family, addresses: &[IpAddr]) -> String {
    format!("{} daddr {}", ip_keyword(family), set_text(addresses.iter().map(ToString::to_string)))
}
