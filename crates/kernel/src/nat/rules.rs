//! The NAT rules of a configuration, and how they differ from those in the kernel.
//!
//! To add a kind of rule, extend [`Match`] or [`Action`], and [`RuleSet::new`]. Add it to `tests/lab/forwarding/saved_rules.toml`, too:
//! operators save their firewall with `nft list ruleset`, and nft cannot load all that it lists.

mod local_node;
mod lookup;
mod marks;
mod notrack;
mod primary_vips;
mod replies;
mod services;
mod standby;
pub(super) mod tracked;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;

use config::{Config, Marks, PortGroup, Traffic, Vip, VirtualService, port_text};
use failover::VipId;
use healthcheck::ProbeMark;
use ipvs::{Family, Protocol, ServiceId};
use sha2::{Digest, Sha256};
use support::format::listed;

use super::chain::{Branch, Chain};
use crate::KernelState;
use crate::lease_filter::FOR_LOCAL_NODE;
use notrack::Notrack;
use primary_vips::PrimaryVips;
use standby::Standby;
use tracked::Services;

pub(super) use lookup::layout;
pub use notrack::DirectPackets;
pub use services::Clients;
pub use services::ServiceSource;
pub use services::Source;

/// The group of `nfnetlink_log` that gets the new transfers of FTP: "lv" in ASCII.
pub(super) const FTP_LOG_GROUP: u16 = 0x6c76;

/// A rule of lvsd's nftables table. In the NAT chain, the first rule that matches a packet applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The part of the configuration that requires the rule: `vip web`, `service http`, `host`, `keep_source`, `cluster` or `checks`. Rules outside the
    /// NAT chain have the name of their chain instead.
    pub owner: String,
    pub(super) chain: Chain,
    pub matches: Match,
    pub action: Action,
}

/// The packets to which an nftables rule applies. The NAT chain sees only the first packet of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    Traffic(Family, Traffic),
    /// Packets from clients to a service.
    Service(ServiceId, Clients),
    /// Packets from clients to a service whose mark lvsd sets. The group has one protocol. If it has several ranges, the rule's text
    /// has no ports, and `layout` adds a map of the ranges.
    MarkedService(PortGroup, Clients),
    /// Packets to these ports that IPVS has not translated yet.
    Ports(PortGroup),
    /// Packets with one of these firewall marks.
    Marks(Vec<NonZeroU32>),
    /// TCP segments that begin no connection.
    TcpWithoutSyn,
    /// Packets that this machine has not sent itself.
    ForeignSource,
    /// ICMP errors about packets from this protocol, address and range of ports.
    ErrorsAbout(Protocol, IpAddr, RangeInclusive<u16>),
    /// Packets to services by direct routing or tunnel.
    Direct(DirectPackets),
    /// Matches cluster heartbeats to this address and port of another node.
    Heartbeat(IpAddr, u16),
    /// Matches arriving packets with a firewall mark reserved for health checks through VIPs. IPVS would take them for such checks.
    CheckMarks,
    /// Packets that are tagged for the local node, optionally only with the given firewall mark.
    ForLocalNode(Option<NonZeroU32>),
    /// All packets of this machine to a service whose VIP is also their source. No other realserver could answer them.
    OwnClient(PortGroup),
    /// Packets to those of these addresses that this machine does not have.
    ToAbsent(Family, Vec<IpAddr>),
    /// Packets to these VIPs, which this machine has only as a realserver.
    ToLoopback(Family, Vec<IpAddr>),
    /// Packets to these addresses whose route leaves this machine.
    Leaving(Family, Vec<IpAddr>),
    /// Packets after [`Action::TagMisrouted`].
    Misrouted,
    /// Packets of realservers to which IPVS has given one of these addresses as their source.
    Replies(Family, Vec<IpAddr>),
    /// The unanswered packets of TCP connections that a helper has expected.
    Expected,
}

/// What a rule does with a matching packet. Only `Snat` and `Masquerade` change the source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Snat(IpAddr),
    /// Replaces the source address by an address of the outgoing interface.
    Masquerade,
    /// Exempts the packet from lvsd's later source NAT rules.
    Accept,
    /// Translates the source address to itself. Unlike `Accept`, this also keeps the NAT chains of other programs from the flow.
    KeepSource(Family),
    /// Keeps the source address, and inverts the last bit of the port. The helper for FTP translates commands only in connections that
    /// netfilter itself has changed, and the next owner of the VIP must arrive at the same port.
    ChangePort(Family),
    /// Lets conntrack follow the commands of FTP.
    FtpHelper,
    /// Passes the conntrack entry to `FTP_LOG_GROUP`.
    LogTransfer,
    /// Exempts the packet from the later rules for marks.
    KeepMark,
    /// Saves the mark that another program has set, for `RestoreMark`.
    SaveMark(Family),
    SetMark(NonZeroU32),
    RestoreMark(Family),
    /// Exempts the packet from connection tracking.
    Notrack,
    /// Exempts the packet from the later `Notrack` rules of its chain.
    Track,
    /// Clears the firewall mark.
    ClearMark,
    /// Sets the priority that tags the packet as [for the local node](Match::ForLocalNode).
    ToLocalNode,
    /// Inverts the first 32 bits of a destination address of this family, which hides the packet from IPVS or restores it.
    Invert(Family),
    /// Sets the priority by which the NAT chain recognises a client on a standby.
    TagStandbyClient,
    /// Inverts the destination, and sets the priority for [`Match::Misrouted`].
    TagMisrouted(Family),
    /// Restores the destination, and tags the packet like `TagStandbyClient`.
    Reroute(Family),
}

impl Rule {
    /// A rule outside the NAT chain.
    fn new(chain: Chain, matches: Match, action: Action) -> Self {
        Self { owner: chain.owner().to_owned(), chain, matches, action }
    }

    /// A rule in the NAT chain.
    pub(super) fn nat(owner: impl Into<String>, matches: Match, action: Action) -> Self {
        Self { owner: owner.into(), chain: Chain::Nat, matches, action }
    }

    /// The rule in nft's syntax, without the comment and the timeouts.
    #[must_use]
    pub(crate) fn text(&self) -> String {
        self.body().to_string()
    }

    fn body(&self) -> Body {
        let mut matches = self.matches.text();
        if self.action == Action::LogTransfer {
            return Body::Logged { matches };
        }
        let action = match self.matches.clients() {
            Some(clients) if clients.has_low_port => services::with_all_ports(self.action),
            // The address often stays the same, and the helper for FTP works only in connections that netfilter has changed.
            Some(clients) if clients.is_on_standby => format!("{} random", self.action.text()),
            _ => self.action.text(),
        };
        let changes_source = matches!(self.action, Action::Snat(_) | Action::Masquerade);
        if changes_source && let Some(vip) = self.matches.service_address() {
            // Connections from before a change to NAT continue by direct routing, and need the client's address.
            matches = format!("{matches} {} daddr != {vip}", ip_keyword(vip.into()));
        }
        if changes_source && self.matches.includes_tcp_clients() {
            Body::Timed { matches, action }
        } else {
            Body::Plain(format!("{matches} {action}"))
        }
    }

    /// The comment that identifies the rule: its owner and a digest of its text. It has at most 82 bytes, and nft allows
    /// 128.
    #[must_use]
    pub(crate) fn tag(&self) -> String {
        match self.matches.scattered_ports() {
            // The text lacks these ports, but a change of them is a change of the rule.
            Some(group) => tag(&self.owner, &format!("{group} {}", self.text())),
            None => tag(&self.owner, &self.text()),
        }
    }
}

fn tag(owner: &str, text: &str) -> String {
    let start = Sha256::digest(text).first_chunk().map_or(0, |start| u32::from_be_bytes(*start));
    format!("{owner} {start:08x}")
}

/// Describes the rule, for example `udp to port 161 of 192.168.4.0/24 by eth0, source 192.168.71.205`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.matches {
            Match::Traffic(family, traffic) => {
                write!(f, "{traffic}")?;
                // All other rules show their family by an address or a protocol.
                if self.action == Action::Masquerade && traffic_family(traffic).is_none() {
                    f.write_str(if *family == Family::V4 { " (IPv4)" } else { " (IPv6)" })?;
                }
            }
            Match::Service(id, clients) => write!(f, "clients of {id}{clients}")?,
            Match::MarkedService(group, clients) => write!(f, "clients of {group}{clients}")?,
            Match::Ports(group) => write!(f, "packets to {group}")?,
            Match::Marks(marks) => write!(f, "packets with the mark {}", listed(marks, 5))?,
            Match::ForeignSource => f.write_str("packets of other hosts")?,
            Match::ErrorsAbout(protocol, address, ports) => {
                write!(f, "ICMP errors about {protocol} {address} {}", port_text(ports))?
            }
            Match::TcpWithoutSyn => f.write_str("open TCP connections")?,
            Match::Direct(packets) => packets.fmt(f)?,
            Match::Heartbeat(to, port) => write!(f, "heartbeats to {to} port {port}")?,
            Match::CheckMarks => f.write_str("arriving packets with the mark of a check")?,
            Match::ForLocalNode(None) => f.write_str("packets for this realserver")?,
            Match::ForLocalNode(Some(mark)) => write!(f, "packets for this realserver with the mark {mark}")?,
            Match::ToAbsent(_, vips) | Match::ToLoopback(_, vips) => {
                write!(f, "own packets to {} on another director", listed(vips, 5))?
            }
            Match::Leaving(_, servers) => {
                write!(f, "packets to {} that would leave this machine", listed(servers, 5))?
            }
            Match::Replies(_, vips) => write!(f, "replies from {}", listed(vips, 5))?,
            Match::Expected => f.write_str("new transfers of FTP")?,
            Match::Misrouted => f.write_str("packets with a wrong route")?,
            Match::OwnClient(group) => {
                write!(f, "clients of {} on this machine", listed(&group.starts().collect::<Vec<_>>(), 5))?
            }
        }
        match self.action {
            Action::Snat(address) => write!(f, ", source {address}"),
            Action::Masquerade => f.write_str(", masqueraded"),
            Action::Accept | Action::KeepSource(_) => f.write_str(", source unchanged"),
            Action::ChangePort(_) => f.write_str(", source address unchanged"),
            Action::FtpHelper => f.write_str(", followed as FTP"),
            Action::LogTransfer => f.write_str(", reported to lvsd"),
            Action::KeepMark => f.write_str(", mark unchanged"),
            Action::SaveMark(_) => f.write_str(", former mark saved"),
            Action::SetMark(mark) => write!(f, ", mark {mark}"),
            Action::RestoreMark(_) => f.write_str(", former mark restored"),
            Action::Notrack => f.write_str(", not tracked"),
            Action::Track => f.write_str(", tracked"),
            Action::ClearMark => f.write_str(", mark cleared"),
            Action::ToLocalNode => f.write_str(", for this realserver"),
            Action::TagStandbyClient => f.write_str(", tagged for masquerading"),
            Action::TagMisrouted(_) => f.write_str(", tagged for a new route"),
            Action::Reroute(Family::V4) => f.write_str(", routed again (IPv4)"),
            Action::Reroute(Family::V6) => f.write_str(", routed again (IPv6)"),
            Action::Invert(Family::V4) => f.write_str(", past IPVS (IPv4)"),
            Action::Invert(Family::V6) => f.write_str(", past IPVS (IPv6)"),
        }
    }
}

impl Match {
    const fn clients(&self) -> Option<&Clients> {
        match self {
            Self::Service(_, clients) | Self::MarkedService(_, clients) => Some(clients),
            _ => None,
        }
    }

    /// Whether this can match the TCP clients of a service.
    fn includes_tcp_clients(&self) -> bool {
        match self {
            Self::Service(ServiceId::Address { protocol, .. }, _) => *protocol == Protocol::Tcp,
            Self::Service(ServiceId::Mark { .. }, clients) => !clients.has_low_port,
            Self::MarkedService(group, _) => group.ports.protocols == [Protocol::Tcp],
            _ => false,
        }
    }

    /// The ports, if this matches the clients of a service with several ranges.
    fn scattered_ports(&self) -> Option<&PortGroup> {
        match self {
            Self::MarkedService(group, _) if group.ports.ranges.len() > 1 => Some(group),
            _ => None,
        }
    }

    /// The virtual address, if this matches the clients of a service that has one.
    pub(super) fn service_address(&self) -> Option<IpAddr> {
        match self {
            Self::Service(ServiceId::Address { endpoint, .. }, _) => Some(endpoint.address()),
            Self::MarkedService(group, _) => Some(group.address),
            _ => None,
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Traffic(family, traffic) => traffic_text(*family, traffic),
            Self::Service(id, clients) => clients.text(*id),
            Self::MarkedService(group, clients) => clients.text_at(group),
            Self::Ports(group) => destination_text(group),
            Self::Marks(marks) => format!("meta mark {{ {} }}", listed(marks, usize::MAX)),
            Self::ForeignSource => "fib saddr type != local".to_owned(),
            Self::ErrorsAbout(protocol, address, ports) => marks::errors_text(*protocol, *address, ports),
            Self::TcpWithoutSyn => "tcp flags & syn == 0".to_owned(),
            Self::Direct(packets) => packets.text(),
            Self::Heartbeat(to, port) => {
                format!("{} daddr {to} udp dport {port}", ip_keyword(Family::from(*to)))
            }
            Self::CheckMarks => {
                format!("meta mark {:#x}-{:#x}", ProbeMark::MARKS.start(), ProbeMark::MARKS.end())
            }
            // ICMP is left out: IPVS finds the connection of an ICMP message by its payload.
            Self::ForLocalNode(None) => {
                format!("meta priority {} meta l4proto {{ tcp, udp, sctp }}", priority())
            }
            Self::ForLocalNode(Some(mark)) => format!("meta priority {} meta mark {mark}", priority()),
            Self::ToAbsent(family, vips) => {
                format!("{} fib daddr type != local", services::destinations_text(*family, vips))
            }
            Self::ToLoopback(family, vips) => services::destinations_text(*family, vips),
            Self::Leaving(family, servers) => {
                format!("{} oifname != \"lo\"", services::destinations_text(*family, servers))
            }
            Self::Replies(family, vips) => replies::text(*family, vips),
            Self::Expected => "ct state related meta l4proto tcp".to_owned(),
            Self::Misrouted => format!("meta priority {}", standby::MISROUTED),
            Self::OwnClient(group) => format!(
                "{} saddr {} {}",
                ip_keyword(group.address.into()),
                group.address,
                destination_text(group)
            ),
        }
    }
}

/// The match for packets to a service's address and ports.
fn destination_text(PortGroup { address, ports }: &PortGroup) -> String {
    let to = format!("{} daddr {address}", ip_keyword((*address).into()));
    let ranges = set_text(ports.ranges.iter().map(port_text));
    match ports.protocols.as_slice() {
        [protocol] if ports.first() == 0 => format!("{to} meta l4proto {protocol}"),
        [protocol] => format!("{to} {protocol} dport {ranges}"),
        protocols => format!(
            "{to} meta l4proto {} th dport {ranges}",
            set_text(protocols.iter().map(ToString::to_string))
        ),
    }
}

/// A single value, or an anonymous set.
fn set_text(values: impl Iterator<Item = String>) -> String {
    match values.collect::<Vec<_>>().as_slice() {
        [one] => one.clone(),
        many => format!("{{ {} }}", many.join(", ")),
    }
}

fn traffic_text(family: Family, traffic: &Traffic) -> String {
    let ip = ip_keyword(family);
    let mut matches = vec![match &traffic.out {
        Some(out) => format!("oifname \"{out}\""),
        None => "oifname != \"lo\"".to_owned(),
    }];
    matches.push(format!("meta nfproto {}", nfproto(family)));
    matches.extend(traffic.source.map(|net| format!("{ip} saddr {net}")));
    matches.extend(traffic.destination.map(|net| format!("{ip} daddr {net}")));
    let ports: Vec<String> = traffic.ports.iter().map(port_text).collect();
    matches.extend(traffic.protocol.map(|protocol| match ports.as_slice() {
        [] => format!("meta l4proto {}", protocol.number()),
        ports => format!("{} dport {{ {} }}", protocol.name(), ports.join(", ")),
    }));
    matches.join(" ")
}

impl Action {
    pub(super) fn text(self) -> String {
        match self {
            Self::Snat(address) => format!("snat {} to {address}", ip_keyword(Family::from(address))),
            Self::Masquerade => "masquerade".to_owned(),
            Self::Accept | Self::KeepMark | Self::Track => "accept".to_owned(),
            Self::KeepSource(family) => format!("snat {0} to {0} saddr", ip_keyword(family)),
            Self::ChangePort(family) => format!("snat {0} to {0} saddr : tcp sport ^ 1", ip_keyword(family)),
            Self::FtpHelper => "ct helper set \"ftp\"".to_owned(),
            Self::LogTransfer => format!("log group {FTP_LOG_GROUP}"),
            Self::SaveMark(family) => {
                format!(
                    "meta mark != 0 update @saved_marks_{} {{ {} : meta mark }}",
                    ip_keyword(family),
                    marks::key(family)
                )
            }
            Self::SetMark(mark) => format!("meta mark set {mark} accept"),
            // Without an element in the map, the rule ends after its first statement.
            Self::RestoreMark(family) => {
                format!(
                    "meta mark set 0 meta mark set {} map @saved_marks_{}",
                    marks::key(family),
                    ip_keyword(family)
                )
            }
            Self::Notrack => "notrack".to_owned(),
            Self::ClearMark => "meta mark set 0".to_owned(),
            Self::ToLocalNode => format!("meta priority set {}", priority()),
            Self::TagStandbyClient => format!("meta priority set {}", services::STANDBY_CLIENT),
            Self::TagMisrouted(family) => {
                format!("meta priority set {} {}", standby::MISROUTED, Self::Invert(family).text())
            }
            Self::Reroute(family) => {
                format!("{} {}", Self::Invert(family).text(), Self::TagStandbyClient.text())
            }
            Self::Invert(Family::V4) => "ip daddr set ip daddr ^ 255.255.255.255".to_owned(),
            Self::Invert(Family::V6) => "ip6 daddr set ip6 daddr ^ ffff:ffff::".to_owned(),
        }
    }
}

fn priority() -> String {
    format!("{:x}:{:x}", FOR_LOCAL_NODE >> 16, FOR_LOCAL_NODE & 0xffff)
}

/// The address family to which a NAT rule's addresses or protocol restrict it.
fn traffic_family(traffic: &Traffic) -> Option<Family> {
    let net = traffic.source.or(traffic.destination);
    net.map(|net| Family::from(net.addr())).or_else(|| traffic.protocol?.family())
}

#[must_use]
pub fn ip_keyword(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip",
        Family::V6 => "ip6",
    }
}

fn nfproto(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4",
        Family::V6 => "ipv6",
    }
}

/// All NAT rules of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleSet {
    notrack: Notrack,
    /// The marks of configured and of draining services.
    marks: Marks,
    marking: Vec<Rule>,
    checks: Option<Rule>,
    ftp_log: Option<Rule>,
    local_node: Vec<Rule>,
    standby: Standby,
    /// What the conntrack entries of clients must look like.
    pub(super) tracked: Arc<Services>,
    /// The rules that exempt cluster heartbeats from the source NAT of VIPs and of the host.
    heartbeats: Vec<Rule>,
    services: Vec<Rule>,
    primary_vips: PrimaryVips,
    replies: Vec<Rule>,
    vips: Vec<(VipId, Vec<Rule>)>,
    host: Vec<Rule>,
    /// The addresses of each VIP of the cluster.
    addresses: Vec<(VipId, IpAddr)>,
    /// Without a cluster, this node always has all VIPs.
    standalone: bool,
}

impl RuleSet {
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self::with_sources(config, &ServiceSource::list(config, Vec::new()), &config.marks())
    }

    /// The rules of a configuration, with those of the draining services in `sources` and `marks`.
    #[must_use]
    pub fn with_sources(config: &Config, sources: &[ServiceSource], marks: &Marks) -> Self {
        let vips = config.vips.iter().filter(|vip| !vip.snat.is_empty());
        let mut addresses = Vec::new();
        if config.cluster.is_some() && !config.is_witness {
            for vip in &config.vips {
                let id = VipId::of(vip.name.as_str());
                addresses.extend(vip.addresses.iter().map(|net| (id, net.addr())));
            }
        }

        let checks_via_vip = config.services.iter().any(VirtualService::checks_via_vip);
        let copies_ftp = config.syncs_connections() && sources.iter().any(|source| source.ftp);
        Self {
            ftp_log: copies_ftp.then(|| Rule::new(Chain::FtpTransfers, Match::Expected, Action::LogTransfer)),
            checks: checks_via_vip.then(|| Rule::new(Chain::Checks, Match::CheckMarks, Action::ClearMark)),
            notrack: Notrack::new(config, sources, marks),
            marks: marks.clone(),
            marking: marks::rules(config, marks),
            addresses,
            local_node: Vec::new(),
            standby: Standby::new(config, sources, marks),
            tracked: Arc::new(Services::new(config, sources, marks)),
            heartbeats: heartbeat_rules(config),
            services: sources.iter().flat_map(|source| source.rules(config, marks)).collect(),
            primary_vips: PrimaryVips::new(config),
            replies: replies::rules(config, sources, marks),
            vips: vips.map(|vip| (VipId::of(vip.name.as_str()), snat_rules(vip))).collect(),
            host: config.host.masquerade.iter().flat_map(masquerade_rules).collect(),
            standalone: config.cluster.is_none(),
        }
    }

    /// Sets the services of the local node; `None` if this machine is not a realserver. Returns whether the rules change.
    pub fn set_local_node(&mut self, services: Option<&BTreeSet<ServiceId>>) -> bool {
        let rules = services.map_or_default(|ids| local_node::rules(ids, &self.marks));
        let is_changed = rules != self.local_node;
        self.local_node = rules;
        is_changed
    }

    /// Adapts the rules to this machine's addresses, and to realservers that are still draining in the `owned` services. Returns
    /// whether the rules change.
    pub fn observe(&mut self, owned: impl Iterator<Item = ServiceId>, kernel: &KernelState) -> bool {
        let is_standby_changed = self.standby.observe(kernel);
        let is_notrack_changed = self.notrack.observe(owned, kernel);
        let are_primaries_changed = self.primary_vips.observe(&self.tracked.vips, kernel);
        is_standby_changed || is_notrack_changed || are_primaries_changed
    }

    /// The addresses of those VIPs of the cluster that `is_wanted` selects.
    pub(super) fn addresses(&self, is_wanted: impl Fn(VipId) -> bool) -> Vec<IpAddr> {
        self.addresses.iter().filter(|(vip, _)| is_wanted(*vip)).map(|(_, address)| *address).collect()
    }

    #[must_use]
    pub const fn has_local_node(&self) -> bool {
        !self.local_node.is_empty()
    }

    /// The NAT rules of a node that has these VIPs, in the order of the table.
    #[must_use]
    pub fn rules(&self, vips: &BTreeSet<VipId>) -> Vec<Rule> {
        let owned = self.vips.iter().filter(|(vip, _)| self.standalone || vips.contains(vip));
        let outgoing_nat: Vec<&Rule> = owned.flat_map(|(_, rules)| rules).chain(&self.host).collect();

        let mut rules = self.notrack.rules.clone();
        rules.extend(self.checks.clone());
        rules.extend(self.ftp_log.clone());
        rules.extend_from_slice(&self.local_node);
        rules.extend_from_slice(&self.marking);
        if !outgoing_nat.is_empty() {
            rules.extend_from_slice(&self.heartbeats);
        }
        for rule in &self.services {
            rules.extend(self.primary_vips.rules_before(rule));
            rules.push(rule.clone());
        }
        rules.extend_from_slice(&self.replies);
        rules.extend(outgoing_nat.into_iter().cloned());
        rules.extend(self.standby.rules());
        // The sort is stable, so the rules of each chain keep the order above.
        rules.sort_by_key(|rule| rule.chain);
        rules
    }

    /// The NAT rules that this node has only while it has the VIP.
    #[must_use]
    pub(crate) fn vip_rules(&self, vip: VipId) -> &[Rule] {
        self.vips.iter().find(|(id, _)| *id == vip).map_or_default(|(_, rules)| &rules[..])
    }

    /// The VIPs whose NAT rules are installed.
    #[must_use]
    pub fn installed_vips(&self, installed: &[InstalledRule]) -> BTreeSet<VipId> {
        let is_installed = |rule: &Rule| installed.iter().any(|other| other.owner() == Some(&rule.owner));
        let vips = self.vips.iter().filter(|(_, rules)| rules.first().is_some_and(is_installed));
        vips.map(|(vip, _)| *vip).collect()
    }

    /// Whether the configuration requires NAT rules even while this node owns no VIP of a cluster. Local-node rules do not count.
    #[must_use]
    pub fn has_permanent_rules(&self) -> bool {
        self.rules(&BTreeSet::new()).len() > self.local_node.len()
    }

    /// Whether the configuration requires no NAT rule on any node.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.notrack.rules.is_empty()
            && self.checks.is_none()
            && self.marking.is_empty()
            && self.services.is_empty()
            && self.vips.is_empty()
            && self.host.is_empty()
    }
}

fn heartbeat_rules(config: &Config) -> Vec<Rule> {
    let Some(cluster) = &config.cluster else { return Vec::new() };
    let rule = |to: &IpAddr| Rule::nat("cluster", Match::Heartbeat(*to, cluster.port), Action::Accept);
    cluster.nodes.iter().flat_map(|node| &node.links).map(rule).collect()
}

fn snat_rules(vip: &Vip) -> Vec<Rule> {
    let owner = format!("vip {}", vip.name);
    let rule = |to: IpAddr, traffic: &Traffic| {
        Rule::nat(&owner, Match::Traffic(to.into(), traffic.clone()), Action::Snat(to))
    };
    vip.snat.iter().flat_map(|snat| snat.to.iter().map(|to| rule(*to, &snat.traffic))).collect()
}

fn masquerade_rules(traffic: &Traffic) -> Vec<Rule> {
    let family = traffic_family(traffic);
    let families =
        [Family::V4, Family::V6].into_iter().filter(|other| family.is_none_or(|only| only == *other));
    let rule = |family| Rule::nat("host", Match::Traffic(family, traffic.clone()), Action::Masquerade);
    families.map(rule).collect()
}

/// A rule in nft's syntax, without the comment. The statements that a kernel can refuse are left open until the script is printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Plain(String),
    /// Source NAT for the TCP clients of a service. The timeouts belong between the two parts.
    Timed {
        matches: String,
        action: String,
    },
    /// A rule with [`Action::LogTransfer`].
    Logged {
        matches: String,
    },
}

/// The text that tags and messages use, which is the same on all hosts: with the log, and without timeouts.
impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(text) => f.write_str(text),
            Self::Timed { matches, action } => write!(f, "{matches} {action}"),
            Self::Logged { matches } => write!(f, "{matches} {}", Action::LogTransfer.text()),
        }
    }
}

/// An nftables rule in the kernel, possibly from another program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstalledRule {
    /// The rule's nftables comment, or an empty string. See `Rule::tag`.
    pub tag: String,
    pub(super) body: Body,
    /// The base chain that has the rule or leads to its branch.
    pub(super) chain: Chain,
    /// `None` for a rule in a base chain.
    pub(super) branch: Option<Branch>,
}

impl From<&Rule> for InstalledRule {
    fn from(rule: &Rule) -> Self {
        Self { tag: rule.tag(), body: rule.body(), chain: rule.chain, branch: None }
    }
}

impl InstalledRule {
    fn owner(&self) -> Option<&str> {
        self.tag.rsplit_once(' ').map(|(owner, _)| owner)
    }
}

/// A difference between the requested and the installed NAT rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A NAT rule is missing. Holds the part of the configuration that requires it, and its description.
    Add(String, String),
    /// An installed NAT rule was not requested. Holds the owner from its nftables comment, and its text.
    Remove(String, String),
    /// The right NAT rules are installed in the wrong order, or with the wrong verdict maps.
    Reorder,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(owner, rule) => write!(f, "add rule of {owner}: {rule}"),
            Self::Remove(owner, rule) => write!(f, "remove rule of {owner}: {rule}"),
            Self::Reorder => f.write_str("reorder the rules"),
        }
    }
}

/// The changes that lead from the installed to the requested NAT rules.
#[must_use]
pub fn changes(requested: &[Rule], installed: &[InstalledRule]) -> Vec<Change> {
    let table = layout(requested);
    let wanted_order = table.iter().map(|rule| (&rule.tag, rule.branch));
    let installed_order = installed.iter().map(|rule| (&rule.tag, rule.branch));
    if wanted_order.eq(installed_order) {
        return Vec::new();
    }

    let tags: Vec<String> = requested.iter().map(Rule::tag).collect();
    let wanted: BTreeSet<&String> = tags.iter().collect();
    let present: BTreeSet<&String> = installed.iter().map(|rule| &rule.tag).collect();
    let mut changes = Vec::new();
    for rule in installed {
        if !wanted.contains(&rule.tag) && rule.owner() != Some(lookup::OWNER) {
            let owner = rule.owner().unwrap_or("another program");
            changes.push(Change::Remove(owner.to_owned(), rule.body.to_string()));
        }
    }
    for (rule, tag) in requested.iter().zip(&tags) {
        if !present.contains(tag) {
            changes.push(Change::Add(rule.owner.clone(), rule.to_string()));
        }
    }
    if changes.is_empty() { vec![Change::Reorder] } else { changes }
}

/// The number of changes of each kind, such as `2 rules added, 1 rule removed`. `None` without changes.
#[must_use]
pub fn summary(changes: &[Change]) -> Option<String> {
    let count = |matches: fn(&Change) -> bool| changes.iter().filter(|change| matches(change)).count();
    let counts = [
        (count(|change| matches!(change, Change::Add(..))), "added"),
        (count(|change| matches!(change, Change::Remove(..))), "removed"),
        (count(|change| matches!(change, Change::Reorder)), "reordered"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = counts
        .map(|(count, verb)| format!("{count} {} {verb}", if count == 1 { "rule" } else { "rules" }))
        .collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
pub(super) mod tests;
