//! The rules that let direct routing and tunnels bypass conntrack.
//!
//! Conntrack never sees the replies of these realservers, and takes the client's ACK for invalid. A stateful firewall then drops the ACK.
//!
//! Conntrack runs before IPVS selects a realserver. A service therefore bypasses conntrack completely only if none of its packets needs
//! tracking. For the other services, such as one with a server on this director, only the packets that conntrack has found invalid become
//! untracked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;

use config::{Config, MAX_UNMARKED_PORTS, Marks, PortGroup};
use ipnet::IpNet;
use ipvs::{Destination, Endpoint, Family, Forward, ServiceId};
use support::format::listed;

use super::{Action, Match, Rule, ServiceSource, destination_text, ip_keyword, nfproto, set_text};
use crate::nat::chain::Chain;
use crate::{KernelState, is_path_check};

/// The packets that a bypass rule matches. These rules run for each packet, so their cheapest matches come first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectPackets {
    /// All packets to these services, unless this machine only routes them to the VIP's owner.
    All {
        family: Family,
        services: Vec<ServiceId>,
        /// Whether this machine always owns the addresses, which saves a route lookup.
        is_owner: bool,
    },
    /// Packets from these realservers with source NAT. They can go to the address and port of a service, and need conntrack.
    Replies(Family, Vec<Endpoint>),
    /// The packets to this service that conntrack has found invalid.
    Invalid(ServiceId, PortGroup),
    /// The same for a mark that an operator sets.
    InvalidWithMark(Family, NonZeroU32),
    /// ICMP errors to these addresses about untracked connections. IPVS passes them on, which path MTU discovery needs.
    Errors(Family, Vec<IpAddr>),
}

impl DirectPackets {
    pub(super) fn text(&self) -> String {
        match self {
            Self::All { family, services, is_owner } => {
                services_text(*family, services) + if *is_owner { "" } else { " fib daddr type local" }
            }
            Self::Replies(family, servers) => {
                let ports: BTreeSet<_> = servers.iter().map(|server| server.port()).collect();
                let servers: Vec<_> = servers
                    .iter()
                    .map(|server| format!("{} . {}", server.address(), server.port()))
                    .collect();
                format!(
                    "th sport {} {} saddr . th sport {{ {} }}",
                    set_text(ports.iter().map(ToString::to_string)),
                    ip_keyword(*family),
                    servers.join(", ")
                )
            }
            Self::Errors(family, vips) => {
                // Without `meta l4proto`, nft would test the address family first, which most packets pass.
                let icmp = if *family == Family::V4 {
                    "meta l4proto 1 icmp type destination-unreachable"
                } else {
                    "meta l4proto 58 icmpv6 type packet-too-big"
                };
                format!(
                    "{icmp} {} daddr {{ {} }} ct state invalid",
                    ip_keyword(*family),
                    listed(vips, usize::MAX)
                )
            }
            Self::InvalidWithMark(family, mark) => {
                format!("meta nfproto {} meta mark {mark} ct state invalid", nfproto(*family))
            }
            Self::Invalid(_, group) => {
                format!("{} ct state invalid", destination_text(group))
            }
        }
    }
}

/// The match for packets to any of these services. It needs at most one set lookup, which is cheaper if only the ports differ.
fn services_text(family: Family, services: &[ServiceId]) -> String {
    let ip = ip_keyword(family);
    let services = services.iter().filter_map(|id| match id {
        ServiceId::Address { protocol, endpoint } => {
            Some((protocol.name(), endpoint.address(), endpoint.port()))
        }
        ServiceId::Mark { .. } => None,
    });
    let targets: BTreeSet<_> = services.clone().map(|(protocol, address, _)| (protocol, address)).collect();
    if let [(protocol, address)] = Vec::from_iter(targets).as_slice() {
        let ports = set_text(services.map(|(.., port)| port.to_string()));
        return format!("{ip} daddr {address} {protocol} dport {ports}");
    }
    let elements: Vec<_> =
        services.map(|(protocol, address, port)| format!("{protocol} . {address} . {port}")).collect();
    format!("meta l4proto . {ip} daddr . th dport {{ {} }}", elements.join(", "))
}

impl fmt::Display for DirectPackets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All { services, .. } => write!(f, "clients of {}", listed(services, 5)),
            Self::Replies(_, servers) => write!(f, "replies of {}", listed(servers, 5)),
            Self::Errors(_, vips) => {
                write!(f, "ICMP errors to {} that conntrack cannot follow", listed(vips, 5))
            }
            &Self::InvalidWithMark(family, mark) => {
                write!(f, "packets to {} that conntrack cannot follow", ServiceId::Mark { mark, family })
            }
            Self::Invalid(id, _) => write!(f, "packets to {id} that conntrack cannot follow"),
        }
    }
}

/// The bypass rules, and the parts of the configuration from which they are derived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Notrack {
    pub(super) rules: Vec<Rule>,
    /// The configured servers of each service. Empty if nothing bypasses conntrack.
    servers: BTreeMap<ServiceId, Vec<(Endpoint, Destination)>>,
    /// The services that can also get the replies to a VIP's `snat` rule, as NTP does between two ports 123.
    shared: BTreeSet<ServiceId>,
    /// The services with source NAT.
    translated: BTreeSet<ServiceId>,
    /// The addresses that never move to another director: those of `[[vip]]` without a cluster.
    permanent: BTreeSet<IpAddr>,
    marks: Marks,
}

impl Notrack {
    pub(super) fn new(config: &Config, sources: &[ServiceSource], marks: &Marks) -> Self {
        let mut notrack = Self::default();
        let translated: BTreeSet<_> =
            sources.iter().filter(|source| source.is_translated()).map(|source| source.id).collect();
        // A deleted service with source NAT keeps conntrack on while it drains.
        let is_still_needed = config.host.notrack.is_none() && !translated.is_empty();
        if !config.bypasses_conntrack() && !is_still_needed {
            return notrack;
        }

        for service in &config.services {
            for &id in &service.ids {
                let servers = service
                    .servers()
                    .map(|(server, destination)| (service.destination(id, server), destination));
                notrack.servers.insert(id, servers.collect());
            }
        }
        notrack.translated = translated;
        if config.cluster.is_none() {
            notrack.permanent = config.vips.iter().flat_map(|vip| &vip.addresses).map(IpNet::addr).collect();
        }
        notrack.marks.clone_from(marks);
        notrack.shared = notrack.servers.keys().copied().filter(|id| gets_replies(config, *id)).collect();
        notrack.observe([].into_iter(), &KernelState::default());
        notrack
    }

    /// The configured servers of a service, and the servers that it still has in the kernel.
    fn servers_of(
        &self,
        id: ServiceId,
        kernel: &KernelState,
    ) -> impl Iterator<Item = (Endpoint, Destination)> + Clone {
        let present = kernel.table.get(&id).into_iter().flat_map(|service| &service.destinations);
        let configured = self.servers.get(&id).into_iter().flatten().copied();
        configured.chain(present.map(|(server, destination)| (*server, *destination)))
    }

    /// The rules for the services of one family that bypass conntrack completely.
    fn complete_bypass(
        &self,
        family: Family,
        services: &[ServiceId],
        with_source_nat: &BTreeSet<Endpoint>,
    ) -> Vec<Rule> {
        let services: Vec<_> = services.iter().copied().filter(|id| id.family() == family).collect();
        if services.is_empty() {
            return Vec::new();
        }

        let mut rules = Vec::new();
        let servers: Vec<_> =
            with_source_nat.iter().copied().filter(|server| server.family() == family).collect();
        if !servers.is_empty() {
            let replies = Match::Direct(DirectPackets::Replies(family, servers));
            rules.push(Rule::new(Chain::BeforeConntrack, replies, Action::Track));
        }
        let is_permanent = |endpoint: Endpoint| self.permanent.contains(&endpoint.address());
        let is_owner = services.iter().all(|id| id.endpoint().is_some_and(is_permanent));
        rules.push(rule(Chain::BeforeConntrack, DirectPackets::All { family, services, is_owner }));
        rules
    }

    /// The addresses and ports from which the realservers of services with source NAT reply.
    fn servers_with_source_nat(&self, kernel: &KernelState) -> BTreeSet<Endpoint> {
        let mut servers = BTreeSet::new();
        for id in &self.translated {
            for (server, _) in self.servers_of(*id, kernel) {
                if let Some(group) = self.marks.get(id) {
                    // The limit keeps the set small. Clients with a fixed source port, such as those of NTP, use no ranges.
                    let ports = group.ports.each().take(MAX_UNMARKED_PORTS);
                    servers.extend(ports.map(|port| server.with_port(port)));
                } else {
                    servers.insert(server);
                }
            }
        }
        servers
    }

    /// Derives the rules again, and returns whether they have changed.
    pub(super) fn observe(&mut self, owned: impl Iterator<Item = ServiceId>, kernel: &KernelState) -> bool {
        if self.servers.is_empty() && self.translated.is_empty() {
            return false;
        }
        let own_addresses = kernel.own_addresses();
        let is_own = |address: IpAddr| address.is_loopback() || own_addresses.contains(&address);
        let is_direct = |(server, destination): (Endpoint, Destination)| {
            matches!(destination.forward, Forward::Route | Forward::Tunnel(_)) && !is_own(server.address())
        };

        let ids: BTreeSet<_> =
            owned.filter(|id| !is_path_check(*id)).chain(self.servers.keys().copied()).collect();
        let mut complete = Vec::new();
        let mut partial = Vec::new();
        let mut vips = BTreeSet::new();
        for id in ids {
            let mut servers = self.servers_of(id, kernel);
            if !servers.clone().any(is_direct) {
                continue;
            }
            let group = PortGroup::of(id, &self.marks);
            if let Some(group) = &group {
                vips.insert(group.address);
            }
            // Firewall marks are set after conntrack, and a service for all ports overlaps other services.
            let has_port = id.endpoint().is_some_and(|endpoint| endpoint.port() != 0);
            let needs_tracking = self.shared.contains(&id) || self.translated.contains(&id);
            if has_port && !needs_tracking && servers.all(is_direct) {
                complete.push(id);
            } else if let Some(group) = group {
                partial.push(rule(Chain::AfterConntrack, DirectPackets::Invalid(id, group)));
            } else if let ServiceId::Mark { mark, family } = id {
                partial.push(rule(Chain::AfterConntrack, DirectPackets::InvalidWithMark(family, mark)));
            }
        }

        let with_source_nat = self.servers_with_source_nat(kernel);
        let mut rules = self.complete_bypass(Family::V4, &complete, &with_source_nat);
        rules.extend(self.complete_bypass(Family::V6, &complete, &with_source_nat));
        rules.extend(partial);
        for family in [Family::V4, Family::V6] {
            let addresses: Vec<_> = vips.iter().copied().filter(|vip| Family::from(*vip) == family).collect();
            if !addresses.is_empty() {
                rules.push(rule(Chain::AfterConntrack, DirectPackets::Errors(family, addresses)));
            }
        }

        let is_changed = rules != self.rules;
        self.rules = rules;
        is_changed
    }
}

fn rule(chain: Chain, packets: DirectPackets) -> Rule {
    Rule::new(chain, Match::Direct(packets), Action::Notrack)
}

/// Whether a VIP's `snat` rule can give a flow the address and port of this service. TCP clients do not use ports below 1024.
fn gets_replies(config: &Config, id: ServiceId) -> bool {
    let ServiceId::Address { protocol, endpoint } = id else { return false };
    if protocol != ipvs::Protocol::Udp && endpoint.port() < 1024 {
        return false;
    }
    config.vips.iter().flat_map(|vip| &vip.snat).any(|snat| {
        let has_protocol = snat.traffic.protocol.is_none_or(|only| only.name() == protocol.name());
        has_protocol && snat.to.contains(&endpoint.address())
    })
}
