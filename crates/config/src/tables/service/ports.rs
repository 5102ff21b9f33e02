//! `port` and `protocol` of a service: single values, lists and ranges.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipvs::{Endpoint, Protocol, ServiceId};
use sha2::{Digest, Sha256};
use toml::de::DeValue;

use crate::diagnostic::Span;
use crate::names;
use crate::reading::section::{Section, one_or_many, read_all};
use crate::reading::value;
use crate::report::{Fault, Reported};
use crate::tables::nat::{self, port_text};

/// Up to this number, each port of a service without persistence gets an IPVS service of its own.
pub const MAX_UNMARKED_PORTS: usize = 16;

/// The firewall marks that lvsd chooses for services. They are apart from the marks of checks, and from the small numbers of operators.
const MARKS: RangeInclusive<u32> = 0x7000_0000..=0x7fff_ffff;

/// The packets that each of lvsd's own firewall marks stands for.
pub type Marks = BTreeMap<ServiceId, PortGroup>;

/// The protocols and ports of a service. Both lists are empty for `fwmark` and for a service without address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ports {
    /// TCP comes first, if the service has it.
    pub protocols: Vec<Protocol>,
    /// In the order of the file. The single port 0 stands for all ports.
    pub ranges: Vec<RangeInclusive<u16>>,
}

impl Ports {
    /// The port that monitors use by default.
    #[must_use]
    pub fn first(&self) -> u16 {
        self.ranges.first().map_or(0, |range| *range.start())
    }

    pub fn each(&self) -> impl Iterator<Item = u16> {
        self.ranges.iter().cloned().flatten()
    }

    pub(crate) fn has_several(&self) -> bool {
        self.each().nth(1).is_some()
    }

    pub(crate) fn needs_mark(&self, is_persistent: bool) -> bool {
        needs_mark(self.each().take(MAX_UNMARKED_PORTS + 1).count(), self.protocols.len(), is_persistent)
    }
}

/// IPVS keeps persistence for each of its services, and only a firewall mark joins several ports or protocols in one service.
const fn needs_mark(ports: usize, protocols: usize, is_persistent: bool) -> bool {
    ports > MAX_UNMARKED_PORTS || (is_persistent && ports * protocols > 1)
}

/// The number of IPVS services that each address of a `[[service]]` gets, before the table is validated.
pub(crate) fn services_per_address(service: &DeValue<'_>) -> usize {
    let list = |key| service.get(key).map_or_default(one_or_many);
    let count_ports = |value: &DeValue<'_>| range(value).map_or(1, |ports| ports.len());
    let ports = list("port").iter().map(|value| count_ports(value.get_ref())).sum();
    let protocols = list("protocol").len().max(1);
    if needs_mark(ports, protocols, service.get("persistent").is_some()) {
        1
    } else {
        ports.max(1) * protocols
    }
}

/// The ports of a service at one address. As text: `tcp,udp 192.0.2.1 80,8000-8099`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortGroup {
    pub address: IpAddr,
    pub ports: Ports,
}

impl PortGroup {
    /// The packets of an IPVS service. `None` for a firewall mark that an operator sets.
    #[must_use]
    pub fn of(id: ServiceId, marks: &Marks) -> Option<Self> {
        let ServiceId::Address { protocol, endpoint } = id else { return marks.get(&id).cloned() };
        Some(Self::single(protocol, endpoint))
    }

    #[must_use]
    pub fn single(protocol: Protocol, endpoint: Endpoint) -> Self {
        let ports = Ports { protocols: vec![protocol], ranges: vec![endpoint.port()..=endpoint.port()] };
        Self { address: endpoint.address(), ports }
    }

    #[must_use]
    pub fn contains(&self, protocol: Protocol, endpoint: Endpoint) -> bool {
        self.address == endpoint.address()
            && self.ports.protocols.contains(&protocol)
            && self.ports.ranges.iter().any(|range| range.contains(&endpoint.port()) || *range.end() == 0)
    }

    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.address == other.address && (self.starts_in(other) || other.starts_in(self))
    }

    /// Whether `other` has the first port of one of the ranges.
    fn starts_in(&self, other: &Self) -> bool {
        self.starts().any(|id| match id {
            ServiceId::Address { protocol, endpoint } => other.contains(protocol, endpoint),
            ServiceId::Mark { .. } => false,
        })
    }

    /// The first port of each range, with each protocol.
    pub fn starts(&self) -> impl Iterator<Item = ServiceId> {
        self.at(self.ports.ranges.iter().map(|range| *range.start()))
    }

    pub(crate) fn at(&self, ports: impl Iterator<Item = u16>) -> impl Iterator<Item = ServiceId> {
        let endpoints = ports.filter_map(|port| Endpoint::new(self.address, port).ok());
        endpoints.flat_map(|endpoint| {
            self.ports.protocols.iter().map(move |&protocol| ServiceId::Address { protocol, endpoint })
        })
    }

    /// The candidates for the group's mark, best first. All directors and releases must choose alike, because synchronised connections
    /// name the mark. A new name or a further port does not change it.
    pub(crate) fn marks(&self) -> impl Iterator<Item = ServiceId> + use<> {
        let protocol = self.ports.protocols.first().map_or("", |protocol| protocol.name());
        let [a, b, c, d, ..]: [u8; 32] =
            Sha256::digest(format!("{protocol} {} {}", self.address, self.ports.first())).into();
        let hash = u32::from_be_bytes([a, b, c, d]);
        // `MARKS` leaves 28 bits for the hash.
        let first = MARKS.start() | (hash >> 4);
        let family = self.address.into();
        (first..=*MARKS.end())
            .chain(MARKS)
            .filter_map(NonZeroU32::new)
            .map(move |mark| ServiceId::Mark { mark, family })
    }
}

impl fmt::Display for PortGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocols: Vec<_> = self.ports.protocols.iter().map(|protocol| protocol.name()).collect();
        let ranges: Vec<_> = self.ports.ranges.iter().map(port_text).collect();
        write!(f, "{} {} {}", protocols.join(","), self.address, ranges.join(","))
    }
}

impl FromStr for PortGroup {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_group(text).ok_or("not a group of ports")
    }
}

fn parse_group(text: &str) -> Option<PortGroup> {
    let words: Vec<_> = text.split(' ').collect();
    let [protocols, address, ranges] = words.as_slice() else { return None };
    let mut ports = Ports::default();
    for name in protocols.split(',') {
        ports.protocols.push(Protocol::ALL.into_iter().find(|protocol| protocol.name() == name)?);
    }
    for range in ranges.split(',') {
        ports.ranges.push(nat::port_range(&DeValue::String(range.into())).ok()?);
    }
    Some(PortGroup { address: address.parse().ok()?, ports })
}

/// The ranges of ports that services have taken, by their address, protocol and first port.
#[derive(Default)]
pub(crate) struct TakenPorts {
    ranges: BTreeMap<(IpAddr, Protocol, u16), TakenRange>,
}

struct TakenRange {
    first: u16,
    last: u16,
    span: Span,
}

/// A port or mark that the service at `earlier` has taken.
#[derive(Clone, Copy)]
pub(crate) struct Collision {
    pub(crate) id: ServiceId,
    pub(crate) earlier: Span,
}

impl TakenPorts {
    /// Takes the ports of a group, or returns a port that is taken, with the place of its service.
    pub(crate) fn claim(&mut self, group: &PortGroup, span: Span) -> Result<(), Collision> {
        for &protocol in &group.ports.protocols {
            let key = |port| (group.address, protocol, port);
            for range in &group.ports.ranges {
                let first = *range.start();
                let last = *range.end();
                // Taken ranges do not overlap. If any of them overlaps the new range, the highest one that begins up to `last` does.
                let candidate = self.ranges.range(key(0)..=key(last)).next_back();
                if let Some((_, taken)) = candidate
                    && taken.last >= first
                    && let Ok(endpoint) = Endpoint::new(group.address, taken.first.max(first))
                {
                    return Err(Collision {
                        id: ServiceId::Address { protocol, endpoint },
                        earlier: taken.span,
                    });
                }
                self.ranges.insert(key(first), TakenRange { first, last, span });
            }
        }
        Ok(())
    }
}

pub(crate) fn protocols(section: &Section<'_>) -> Result<Vec<Protocol>, Reported> {
    let Some(value) = section.get("protocol") else { return Ok(vec![Protocol::Tcp]) };
    let words = Protocol::ALL.map(|protocol| (protocol.name(), protocol));
    let mut protocols = read_all(section.problems, one_or_many(value), value::word(&words))?;
    protocols.sort_unstable();
    protocols.dedup();

    let refuse = |what, help| Err(section.problems.add(value.span().into(), what, help));
    if section.key_span("fwmark").is_some() {
        return refuse("a service with `fwmark` matches every protocol", "remove `protocol`");
    }
    if protocols.is_empty() {
        return refuse("this list has no protocol", "write protocol = [\"tcp\", \"udp\"], or remove it");
    }
    Ok(protocols)
}

/// Reads a service's ports. Port 0 matches all ports: it is allowed for persistent services, and implied by a firewall mark.
pub(crate) fn ranges(section: &Section<'_>, has_address: bool) -> Result<Vec<RangeInclusive<u16>>, Reported> {
    let by_mark = section.key_span("fwmark").is_some();
    let may_take_all = by_mark || !has_address || section.get("persistent").is_some();
    let Some(value) = section.get("port") else {
        let help = "add port = 80; only a persistent service can match every port";
        return if may_take_all { Ok(vec![0..=0]) } else { Err(section.missing("port", help)) };
    };
    let ranges = read_all(section.problems, one_or_many(value), range)?;
    let takes_all = ranges.contains(&(0..=0));

    let refuse = |what: &str, help| Err(section.problems.add(value.span().into(), what, help));
    if !has_address {
        return refuse(
            "a service without an address cannot have a port",
            "write it in `monitor`, or in each realserver",
        );
    }
    if by_mark && !takes_all {
        return refuse("a service with `fwmark` matches every port", "remove `port`");
    }
    if ranges.is_empty() {
        return refuse("this list has no port", "write port = [80, 443]");
    }
    if takes_all && ranges.len() > 1 {
        return refuse("port 0 means every port, so it cannot be part of a list", "remove it from the list");
    }
    if takes_all && !may_take_all {
        return refuse(
            "only a persistent service can match every port",
            "name the port, or add persistent = \"300s\"",
        );
    }
    if let Some(port) = repeated_port(ranges.clone()) {
        return refuse(&format!("this list has port {port} twice"), "remove one");
    }
    Ok(ranges)
}

fn repeated_port(mut ranges: Vec<RangeInclusive<u16>>) -> Option<u16> {
    ranges.sort_by_key(|range| *range.start());
    let mut neighbours = ranges.iter().zip(ranges.iter().skip(1));
    let (_, higher) = neighbours.find(|(lower, higher)| lower.end() >= higher.start())?;
    Some(*higher.start())
}

fn range(value: &DeValue<'_>) -> Result<RangeInclusive<u16>, Fault> {
    // Names such as "ftp-data" also have a hyphen.
    let is_range = |text: &str| text.contains(['-', ',', ':']) && names::port(text).is_none();
    match value.as_str() {
        Some(text) if is_range(text) => nat::port_range(&DeValue::String(text.replace(" - ", "-").into())),
        _ => value::port_or_zero(value).map(|port| port..=port),
    }
}
