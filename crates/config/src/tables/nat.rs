//! Source address translation: `snat` of a VIP and `masquerade` of the host.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use ipvs::Family;
use strum::{IntoStaticStr, VariantArray};
use toml::de::DeValue;

use crate::reading::name::Interface;
use crate::reading::section::{At, Schema, Section, one_or_many, read_all};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Reported, quoted};

const SNAT: Schema = Schema {
    title: "snat",
    help: "write snat = [ { destination = \"192.0.2.0/24\", protocol = \"udp\", port = 161 } ]",
    keys: &["out", "source", "destination", "protocol", "port", "to"],
};

const MASQUERADE: Schema = Schema {
    title: "masquerade",
    help: "write masquerade = [ { source = \"192.0.2.0/24\", out = \"eth0\" } ]",
    keys: &TRAFFIC_KEYS,
};

const TRAFFIC_KEYS: [&str; 5] = ["out", "source", "destination", "protocol", "port"];

const PORT_HELP: &str = "use a number from 1 to 65535, a range like \"6000-6010\", or a list of both";

/// The match of a NAT rule: packets must match all fields. At least one field is set, and all are of one address family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The interface by which the packets leave; `None` is any but the loopback.
    pub out: Option<Interface>,
    pub source: Option<IpNet>,
    pub destination: Option<IpNet>,
    pub protocol: Option<IpProtocol>,
    /// The destination ports in ascending order, without overlaps; empty for all. Only for TCP, UDP and SCTP.
    pub ports: Vec<RangeInclusive<u16>>,
}

/// The protocol of an IP packet. The discriminants are IANA's protocol numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum IpProtocol {
    Tcp = 6,
    Udp = 17,
    Sctp = 132,
    /// ICMP for IPv4.
    Icmp = 1,
    /// ICMP for IPv6.
    Icmpv6 = 58,
}

impl IpProtocol {
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the protocol's number in IP headers.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// Returns the address family of the protocol, or `None` if the protocol exists in both IPv4 and IPv6.
    #[must_use]
    pub const fn family(self) -> Option<Family> {
        match self {
            Self::Tcp | Self::Udp | Self::Sctp => None,
            Self::Icmp => Some(Family::V4),
            Self::Icmpv6 => Some(Family::V6),
        }
    }

    #[must_use]
    pub const fn has_ports(self) -> bool {
        matches!(self, Self::Tcp | Self::Udp | Self::Sctp)
    }
}

/// A source NAT rule that rewrites the source of matching traffic to an address of a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snat {
    pub traffic: Traffic,
    /// One source address for each address family of the rule.
    pub to: Vec<IpAddr>,
}

/// Describes the match in words, for example `udp to port 161 of 192.168.4.0/24 by eth0`.
impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.protocol.map_or("all", IpProtocol::name))?;
        if let Some(source) = self.source {
            write!(f, " from {source}")?;
        }
        let ports: Vec<String> = self.ports.iter().map(port_text).collect();
        match (ports.as_slice(), self.destination) {
            ([], None) => {}
            ([], Some(destination)) => write!(f, " to {destination}")?,
            (ports, None) => write!(f, " to port {}", ports.join(", "))?,
            (ports, Some(destination)) => write!(f, " to port {} of {destination}", ports.join(", "))?,
        }
        if let Some(out) = &self.out {
            write!(f, " by {out}")?;
        }
        Ok(())
    }
}

/// Formats ports as `161` or `1024-2048`.
#[must_use]
pub fn port_text(ports: &RangeInclusive<u16>) -> String {
    let first = ports.start();
    let last = ports.end();
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// Reads the source NAT rules (`snat`) of a VIP. `addresses` are the VIP's addresses.
pub(crate) fn snat(
    section: &Section<'_>,
    addresses: &Result<Vec<IpNet>, Reported>,
) -> Result<Vec<Snat>, Reported> {
    section.each_table("snat", &SNAT, |rule| {
        let to = rule.optional_at("to", value::address);
        let (traffic, family) = traffic(rule)?;
        let to = to?;
        let addresses = addresses.as_ref()?;
        let to = match to {
            Some(to) if !addresses.iter().any(|net| net.addr() == to.value) => {
                let what = format!("{} is not an address of this VIP", to.value);
                return Err(rule.problems.add(to.span, what, format!("it has {}", listed(addresses))));
            }
            Some(to) if family.is_some_and(|family| family != Family::from(to.value)) => {
                let what = format!("the packets of this rule cannot have the source {}", to.value);
                return Err(rule.problems.add(
                    to.span,
                    what,
                    "use an address of the same family as the rule's networks",
                ));
            }
            Some(to) => vec![to.value],
            None => default_sources(rule, addresses, family)?,
        };
        Ok(Snat { traffic, to })
    })
}

/// Returns the VIP's first address of each address family of the rule.
fn default_sources(
    rule: &Section<'_>,
    addresses: &[IpNet],
    family: Option<Family>,
) -> Result<Vec<IpAddr>, Reported> {
    let first = |family| addresses.iter().map(IpNet::addr).find(|address| Family::from(*address) == family);
    let Some(family) = family else {
        return Ok([Family::V4, Family::V6].into_iter().filter_map(first).collect());
    };
    first(family).map(|address| vec![address]).ok_or_else(|| {
        let name = if family == Family::V4 { "IPv4" } else { "IPv6" };
        let what = format!("this rule is for {name}, and the VIP has no {name} address");
        let help = format!("add one to `addresses`, or remove the rule; the VIP has {}", listed(addresses));
        rule.problems.add(rule.span, what, help)
    })
}

fn listed(addresses: &[IpNet]) -> String {
    addresses.iter().map(|net| net.addr().to_string()).collect::<Vec<_>>().join(", ")
}

/// Reads the `masquerade` rules of `[host]`.
pub(crate) fn masquerade(section: &Section<'_>) -> Result<Vec<Traffic>, Reported> {
    section.each_table("masquerade", &MASQUERADE, |rule| {
        let (traffic, _) = traffic(rule)?;
        if traffic.source.is_none() {
            let help = "add the network of the realservers: source = \"192.0.2.0/24\"";
            return Err(rule.missing("source", help));
        }
        Ok(traffic)
    })
}

/// Reads the match of a NAT rule ([`TRAFFIC_KEYS`]). Also returns the address family if the match is limited to IPv4 or IPv6.
fn traffic(section: &Section<'_>) -> Result<(Traffic, Option<Family>), Reported> {
    let out = section.optional("out", outgoing_interface);
    let source = section.optional_at("source", network);
    let destination = section.optional_at("destination", network);
    let protocol = section.optional_at("protocol", value::variant::<IpProtocol>);
    let ports = ports(section);

    let out = out?;
    let source = source?;
    let destination = destination?;
    let protocol = protocol?;
    let ports = ports?;

    if TRAFFIC_KEYS.iter().all(|key| section.get(key).is_none()) {
        let what = "this rule would match every packet of every connection";
        let help = "restrict it with out, source, destination, protocol or port";
        return Err(section.missing_one_of(&TRAFFIC_KEYS, what, help));
    }
    if let Some(span) = section.key_span("port")
        && !protocol.is_some_and(|protocol| protocol.value.has_ports())
    {
        let (what, help) = match protocol {
            None => ("`port` needs a `protocol`", "add protocol = \"udp\" or \"tcp\""),
            Some(_) => ("ICMP has no ports", "remove `port`"),
        };
        return Err(section.problems.add(span, what, help));
    }

    let families = [
        source.map(|at| At { value: Family::from(at.value.addr()), span: at.span }),
        destination.map(|at| At { value: Family::from(at.value.addr()), span: at.span }),
        protocol.and_then(|at| Some(At { value: at.value.family()?, span: at.span })),
    ];
    let family = common_family(section, families.into_iter().flatten())?;
    let traffic = Traffic {
        out,
        source: source.map(|at| at.value),
        destination: destination.map(|at| at.value),
        protocol: protocol.map(|at| at.value),
        ports,
    };
    Ok((traffic, family))
}

/// The address family on which the keys of a rule agree; `None` if no key implies one.
fn common_family(
    section: &Section<'_>,
    mut families: impl Iterator<Item = At<Family>>,
) -> Result<Option<Family>, Reported> {
    let Some(first) = families.next() else { return Ok(None) };
    if let Some(other) = families.find(|other| other.value != first.value) {
        let what = "this rule mixes IPv4 and IPv6, so no packet would match it";
        let earlier = first.span.min(other.span);
        let later = first.span.max(other.span);
        return Err(section.problems.add_collision(
            later,
            earlier,
            what,
            "write one rule for each address family",
        ));
    }
    Ok(Some(first.value))
}

/// Reads an interface whose name has no special meaning to nft.
fn outgoing_interface(value: &DeValue<'_>) -> Result<Interface, Fault> {
    let interface = value::interface(value)?;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
    if !interface.as_str().bytes().all(plain) {
        let what = format!("{} is not the name of one interface", quoted(interface.as_str()));
        return Err(Fault::new(what, "name an interface that `ip link` shows, without wildcards"));
    }
    if interface.as_str() == "lo" {
        return Err(Fault::new(
            "packets on lo never leave this machine",
            "name the interface that leads to the destination",
        ));
    }
    Ok(interface)
}

/// Reads a network or an address.
pub(crate) fn network(value: &DeValue<'_>) -> Result<IpNet, Fault> {
    const HELP: &str = "write an address or a network: \"192.0.2.0/24\", \"192.0.2.10\" or \"2001:db8::/64\"";
    let text = value::text(value, HELP)?;
    let net = crate::address::network(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let net = net.ok_or_else(|| Fault::new(format!("{} is not a network", quoted(text)), HELP))?;
    if net != net.trunc() {
        let what = format!("{net} has host bits set");
        let help =
            format!("write \"{}\" for the network, or \"{}\" for the address", net.trunc(), net.addr());
        return Err(Fault::new(what, help));
    }
    Ok(net)
}

/// Reads ports, sorts them and merges adjacent ranges.
fn ports(section: &Section<'_>) -> Result<Vec<RangeInclusive<u16>>, Reported> {
    let Some(value) = section.get("port") else { return Ok(Vec::new()) };
    let values = one_or_many(value);
    if values.is_empty() {
        return Err(section.problems.add(value.span().into(), "this is not a valid port", PORT_HELP));
    }
    let mut ranges = read_all(section.problems, values, port_range)?;

    ranges.sort_by_key(|ports| *ports.start());
    let mut merged: Vec<RangeInclusive<u16>> = Vec::new();
    for ports in ranges {
        if let Some(last) = merged.last_mut()
            && *ports.start() <= last.end().saturating_add(1)
        {
            let end = *last.end().max(ports.end());
            *last = *last.start()..=end;
        } else {
            merged.push(ports);
        }
    }
    Ok(merged)
}

pub(crate) fn port_range(value: &DeValue<'_>) -> Result<RangeInclusive<u16>, Fault> {
    let text = match value {
        DeValue::String(text) => text,
        DeValue::Integer(_) => return value::port(value).map(|port| port..=port),
        other => return Err(Fault::new(wrong_type("a port", other), PORT_HELP)),
    };
    let port = |text: &str| {
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        text.parse::<u16>().ok().filter(|port| *port > 0)
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (port(first), port(last)) {
        (Some(first), Some(last)) if first <= last => Ok(first..=last),
        (Some(_), Some(_)) => Err(Fault::new(
            format!("the range {} ends before it begins", quoted(text)),
            "write the lower port first",
        )),
        _ => Err(Fault::new(format!("{} is not a valid port", quoted(text)), PORT_HELP)),
    }
}
