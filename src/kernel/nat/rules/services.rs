//! The rules that decide which source address realservers see.
//!
//! With `net.ipv4.vs.conntrack`, the NAT chains see the packets of all services. Services without `source_nat` then need a rule that keeps
//! the client's address.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Forward, Protocol, ServiceId};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_with::{DisplayFromStr, serde_as};

use super::{Action, Match, Rule, ip_keyword, nfproto};
use crate::config::{Config, Name, VirtualService};

/// Which clients of a service a rule matches. By default, all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// Only UDP from ports below 1024.
    pub(super) has_low_port: bool,
    /// Only clients that IPVS forwards without NAT.
    is_direct: bool,
    /// Only one part of the clients, by a hash of their address: the part's index, and the number of parts.
    share: Option<(usize, usize)>,
}

impl Clients {
    pub(super) fn text(self, id: ServiceId) -> String {
        let ip = ip_keyword(id.family());
        let mut matches = Vec::new();
        match id {
            ServiceId::Address { protocol, endpoint } => {
                let (address, port) = (endpoint.address(), endpoint.port());
                matches.push(format!("meta l4proto {} ct original {ip} daddr {address}", protocol.name()));
                matches.extend((port != 0).then(|| format!("ct original proto-dst {port}")));
            }
            ServiceId::Mark { mark, family } => {
                matches.push(format!("meta nfproto {} meta mark {mark}", nfproto(family)))
            }
        }
        matches.extend(self.is_direct.then(|| "fib daddr type local".to_owned()));
        matches.extend(self.has_low_port.then(|| "udp sport < 1024".to_owned()));
        // With a fixed seed, all directors give a client the same source.
        matches.extend(
            self.share.map(|(index, count)| format!("jhash {ip} saddr mod {count} seed 0x1 == {index}")),
        );
        matches.join(" ")
    }
}

impl fmt::Display for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_direct { " by direct routing" } else { "" })?;
        f.write_str(if self.has_low_port { " from low UDP ports" } else { "" })?;
        self.share.map_or(Ok(()), |(index, count)| write!(f, " (part {} of {count})", index + 1))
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
        let uses = |forward| service.servers().any(|(_, it)| it.forward == forward);
        if service.source_nat {
            let mut addresses: Vec<_> =
                service.source_addresses.iter().copied().filter(|it| id.family() == (*it).into()).collect();
            if addresses.is_empty() {
                addresses.extend(default_source(config, service, id));
            }
            Self::Translated(addresses)
        } else if config.keeps_source() || !uses(Forward::Masquerade) {
            Self::Client
        } else if uses(Forward::Route) {
            Self::ClientIfDirect
        } else {
            Self::Unchanged
        }
    }

    #[must_use]
    pub const fn is_translated(&self) -> bool {
        matches!(self, Self::Translated(_))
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
}

impl ServiceSource {
    /// The services of `config` that need rules, followed by the deleted services that are `draining`.
    #[must_use]
    pub fn list(config: &Config, draining: Vec<Self>) -> Vec<Self> {
        if !config.tracks_connections()
            && !config.keeps_source()
            && !draining.iter().any(|it| it.source.is_translated())
        {
            return Vec::new();
        }
        let ids = config.services.iter().flat_map(|service| service.ids.iter().map(move |id| (service, *id)));
        ids.map(|(service, id)| Self {
            id,
            name: service.name.to_string(),
            source: Source::of(config, service, id),
        })
        .chain(draining)
        .collect()
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = Rule> {
        let (all, keep) = (Clients::default(), Action::KeepSource(self.id.family()));
        let actions = match &self.source {
            Source::Translated(addresses) => translate(addresses, self.id),
            Source::Client => vec![(all, keep)],
            Source::ClientIfDirect => vec![(Clients { is_direct: true, ..all }, keep), (all, Action::Accept)],
            Source::Unchanged => vec![(all, Action::Accept)],
        };
        actions.into_iter().map(|(clients, action)| Rule {
            owner: format!("service {}", self.name),
            matches: Match::Service(self.id, clients),
            action,
        })
    }
}

/// Reads a name from the state file. It must be valid, since it becomes part of a script for `nft`.
fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Some(String::deserialize(deserializer)?)
        .filter(|it| Name::new(it).is_some())
        .ok_or_else(|| de::Error::custom("invalid name"))
}

/// The actions for a service with `source_nat`.
fn translate(addresses: &[IpAddr], id: ServiceId) -> Vec<(Clients, Action)> {
    let mut sources: Vec<Action> = addresses.iter().copied().map(Action::Snat).collect();
    if sources.is_empty() {
        sources.push(Action::Masquerade);
    }
    let has_udp = matches!(id, ServiceId::Mark { .. } | ServiceId::Address { protocol: Protocol::Udp, .. });
    let mut actions = Vec::new();
    for (index, &action) in sources.iter().enumerate() {
        let clients =
            Clients { share: (sources.len() > 1).then_some((index, sources.len())), ..Clients::default() };
        actions.extend(has_udp.then_some((Clients { has_low_port: true, ..clients }, action)));
        actions.push((clients, action));
    }
    actions
}

/// In a cluster, SNAT to an address of the VIP whose network has all realservers, so that their replies also reach the VIP's next owner.
/// Without such an address, the service is masqueraded.
fn default_source(config: &Config, service: &VirtualService, id: ServiceId) -> Option<IpAddr> {
    let endpoint = id.endpoint()?;
    let fallback = service.fallback.filter(|fallback| fallback.serves(id)).map(|fallback| fallback.endpoint);
    let servers = || service.realservers_of(id).map(|server| server.endpoint).chain(fallback);
    let is_reachable = |net: &&IpNet| servers().all(|server| net.contains(&server.address()));
    let vips = config.vips.iter().filter(|_| config.cluster.is_some());
    let mut vips = vips.filter(|vip| vip.addresses.iter().any(|net| net.addr() == endpoint.address()));
    let net = vips.next().and_then(|vip| vip.addresses.iter().find(is_reachable));
    net.map(IpNet::addr)
}
