//! The rules that decide which source address realservers see.
//!
//! With `net.ipv4.vs.conntrack`, the NAT chains see the packets of all services. Services without `source_nat` then need a rule that keeps
//! the client's address.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Forward, Protocol, ServiceId};

use super::{Action, Match, Rule, ip_keyword, nfproto};
use crate::config::{Config, VirtualService};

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

pub(super) fn rules(config: &Config) -> Vec<Rule> {
    let mut rules = Vec::new();
    if !config.tracks_connections() && !config.keeps_source() {
        return rules;
    }
    for service in &config.services {
        for &id in &service.ids {
            let actions =
                if service.source_nat { translate(config, service, id) } else { keep(config, service, id) };
            rules.extend(actions.into_iter().map(|(clients, action)| Rule {
                owner: format!("service {}", service.name),
                matches: Match::Service(id, clients),
                action,
            }));
        }
    }
    rules
}

/// The actions for a service without `source_nat`. Tunnels need none, since the NAT chains see only the outer packet.
fn keep(config: &Config, service: &VirtualService, id: ServiceId) -> Vec<(Clients, Action)> {
    let uses = |forward| service.servers().any(|(_, it)| it.forward == forward);
    let (all, keep) = (Clients::default(), Action::KeepSource(id.family()));
    if config.keeps_source() || !uses(Forward::Masquerade) {
        vec![(all, keep)]
    } else if uses(Forward::Route) {
        vec![(Clients { is_direct: true, ..all }, keep), (all, Action::Accept)]
    } else {
        vec![(all, Action::Accept)]
    }
}

/// The actions for a service with `source_nat`.
fn translate(config: &Config, service: &VirtualService, id: ServiceId) -> Vec<(Clients, Action)> {
    let addresses = service.source_addresses.iter().copied().filter(|it| id.family() == (*it).into());
    let mut sources: Vec<Action> = addresses.map(Action::Snat).collect();
    if sources.is_empty() {
        sources.push(default_source(config, service, id));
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
fn default_source(config: &Config, service: &VirtualService, id: ServiceId) -> Action {
    let ServiceId::Address { endpoint, .. } = id else { return Action::Masquerade };
    let fallback = service.fallback.filter(|fallback| fallback.serves(id)).map(|fallback| fallback.endpoint);
    let servers = || service.realservers_of(id).map(|server| server.endpoint).chain(fallback);
    let is_reachable = |net: &&IpNet| servers().all(|server| net.contains(&server.address()));
    let vips = config.vips.iter().filter(|_| config.cluster.is_some());
    let mut vips = vips.filter(|vip| vip.addresses.iter().any(|net| net.addr() == endpoint.address()));
    let net = vips.next().and_then(|vip| vip.addresses.iter().find(is_reachable));
    net.map_or(Action::Masquerade, |net| Action::Snat(net.addr()))
}
