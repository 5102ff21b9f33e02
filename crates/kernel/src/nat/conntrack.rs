//! Deletes tracked flows whose source address does not fit the NAT rules any more (ctnetlink,
//! `linux/netfilter/nfnetlink_conntrack.h`).
//!
//! Netfilter applies NAT rules only to the first packet of a flow. A flow that started before a rule was added keeps its
//! wrong source, and a flow that has the address of a VIP keeps it after the VIP has moved to another director. Such flows
//! are deleted, and their next packet starts a new flow. Connections of TCP and SCTP would not survive a new source, so
//! those that work are kept. `services` decides about the clients of services.

pub mod ftp;
pub(super) mod liberal;
pub mod ports;
mod service_flow;
mod services;
pub mod transfer;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;

use config::{Interface, IpProtocol, Traffic};
use netlink_packet_core::{NLA_TYPE_MASK, parse_ip, parse_u8, parse_u32_be};
use nix::libc;

use super::rules::tracked::Services;
use super::rules::{Action, Match, Rule};
use crate::address::Addresses;
use crate::netlink::malformed;
use crate::{KernelError, ctnetlink};
use services::Entry;

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_*`
const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
/// `NLM_F_CREATE | NLM_F_EXCL`
const CREATE: u16 = 0x600;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_ID: u16 = 12;
const CTA_TUPLE_MASTER: u16 = 14;
const CTA_ZONE: u16 = 18;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_IP_V6_DST: u16 = 4;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;

const IPS_SEEN_REPLY: u32 = 1 << 1;
const IPS_DST_NAT: u32 = 1 << 5;

/// The number of entries after which a pass through the table can give way to urgent work.
const BATCH: usize = 1024;

/// The size of `struct nfgenmsg`: address family, version and resource ID.
const HEADER: usize = 4;
/// `NLA_F_NESTED`
const NESTED: u16 = 1 << 15;
/// The size of `struct nlattr`.
const NLA_HEADER: usize = 4;
/// Enough bytes for a tuple of IPv6.
const ATTRIBUTE_CAPACITY: usize = 80;

/// A flow as netfilter tracks it. After NAT, the reply is not the reverse of the original direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The IP protocol number.
    pub protocol: u8,
    pub original: Tuple,
    pub reply: Tuple,
}

/// The addresses of one direction of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuple {
    /// The flow's source. The port is 0 for protocols without ports.
    pub source: SocketAddr,
    pub destination: SocketAddr,
}

/// The tuple by which conntrack finds an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlowKey {
    pub protocol: u8,
    pub client: SocketAddr,
    pub service: SocketAddr,
}

impl FlowKey {
    /// The body of a request about the entry that has this tuple in either direction.
    fn request(self, attributes: &[u8]) -> io::Result<Vec<u8>> {
        let tuple = tuple(CTA_TUPLE_ORIG, self.protocol, self.client, self.service)?;
        Ok([&header(self.client.ip())[..], &tuple, attributes].concat())
    }
}

/// Decides which conntrack entries have a source address that no longer fits the NAT rules.
#[derive(Clone, Debug, Default)]
pub struct StaleFlows {
    /// The NAT rules that are in the kernel.
    pub rules: Vec<Rule>,
    /// All addresses that SNAT rules have ever set as the source, except in place of masquerading.
    pub former_sources: BTreeSet<IpAddr>,
    /// The VIPs that removed rules of services have set in place of masquerading.
    pub former_primary_vips: BTreeSet<IpAddr>,
    /// The `former_primary_vips` that have lost their rule since the previous search. Later flows have such a source from masquerading.
    pub demoted_vips: BTreeSet<IpAddr>,
    /// The addresses of this node and of its services. The rules of VIPs and of the host do not apply to flows to them.
    pub local: BTreeSet<IpAddr>,
    pub services: Arc<Services>,
    /// The services at the previous search.
    pub former_services: Arc<Services>,
}

impl StaleFlows {
    /// Whether a flow's source no longer fits the NAT rules, given that its packets leave by the interface `egress`.
    #[must_use]
    pub(crate) fn contains(&self, flow: &Flow, egress: Option<&Interface>) -> bool {
        if self.local.contains(&flow.original.destination.ip()) {
            return false;
        }
        let source = flow.reply.destination.ip();
        let is_translated = source != flow.original.source.ip();
        let has_former_source = is_translated && self.former_sources.contains(&source);
        let sets_source = |rule: &Rule| {
            rule.action == Action::Snat(source)
                && !matches!(rule.matches, Match::Service(..) | Match::MarkedService(..))
        };
        if has_former_source && !self.rules.iter().any(sets_source) {
            return true;
        }

        // A connection would not survive a new source.
        if [IpProtocol::Tcp, IpProtocol::Sctp].iter().any(|protocol| protocol.number() == flow.protocol) {
            return false;
        }
        let Some(rule) = self.rules.iter().find(|rule| rule.matches.flow(flow, egress)) else {
            return has_former_source;
        };
        match rule.action {
            Action::Snat(address) => source != address,
            Action::Masquerade => !is_translated,
            _ => false,
        }
    }

    /// The outgoing interfaces on which NAT rules match.
    fn interfaces(&self) -> BTreeSet<Interface> {
        let interfaces = self.rules.iter().filter_map(|rule| match &rule.matches {
            Match::Traffic(_, traffic) => traffic.out.clone(),
            _ => None,
        });
        interfaces.collect()
    }
}

impl Match {
    fn flow(&self, flow: &Flow, egress: Option<&Interface>) -> bool {
        let source = flow.original.source.ip();
        let destination = flow.original.destination.ip();
        let port = flow.original.destination.port();
        match self {
            Self::Heartbeat(address, heartbeat_port) => {
                destination == *address
                    && port == *heartbeat_port
                    && flow.protocol == IpProtocol::Udp.number()
            }
            // These rules match no conntrack entry here: flows to services were already excluded, and entries do not show firewall marks.
            Self::Service(..)
            | Self::MarkedService(..)
            | Self::Ports(_)
            | Self::Marks(_)
            | Self::TcpWithoutSyn
            | Self::ForeignSource
            | Self::ErrorsAbout(..)
            | Self::Direct(_)
            | Self::CheckMarks
            | Self::ForLocalNode(_)
            | Self::ToAbsent(..)
            | Self::ToLoopback(..)
            | Self::Leaving(..)
            | Self::Replies(..)
            | Self::Misrouted
            | Self::Expected
            | Self::OwnClient(..) => false,
            Self::Traffic(family, traffic) => {
                let Traffic { out, source: from, destination: to, protocol, ports } = traffic;
                *family == destination.into()
                    && from.is_none_or(|net| net.contains(&source))
                    && to.is_none_or(|net| net.contains(&destination))
                    && protocol.is_none_or(|protocol| protocol.number() == flow.protocol)
                    && (ports.is_empty() || ports.iter().any(|ports| ports.contains(&port)))
                    && (out.is_none() || out.as_ref() == egress)
            }
        }
    }
}

/// Deletes the conntrack entries whose source no longer fits the NAT rules, and returns their number. Returns `None` if it has
/// stopped early because of `is_urgent`: a pass takes seconds with a million entries.
pub(crate) fn delete_flows(
    stale: &StaleFlows,
    is_urgent: &dyn Fn() -> bool,
) -> Result<Option<usize>, KernelError> {
    let during = KernelError::during::<io::Error>;
    let address_error = KernelError::during("find the flows");
    let mut addresses = Addresses::open().map_err(address_error)?;
    let mut stale = stale.clone();
    let own_addresses: BTreeSet<IpAddr> =
        addresses.list().map_err(address_error)?.iter().map(|address| address.net.addr()).collect();
    stale.local.extend(&own_addresses);
    let blocks_client = |flow: Flow, body: &[u8]| {
        entry_without_dnat(flow, body).is_some_and(|entry| stale.blocks_client(&entry, &own_addresses))
    };

    let mut requests = ctnetlink::open().map_err(during("open conntrack"))?;
    // Look up routes only for flows that would be stale with at least one of the possible egress interfaces.
    let interfaces: Vec<Option<Interface>> = stale.interfaces().into_iter().map(Some).chain([None]).collect();
    let may_be_stale =
        |flow: &Flow| interfaces.iter().any(|interface| stale.contains(flow, interface.as_ref()));
    let mut candidates: Vec<(Flow, Vec<u8>)> = Vec::new();
    let mut read = 0_usize;
    let mut must_stop = false;
    for family in [libc::AF_INET, libc::AF_INET6] {
        let header = [u8::try_from(family).unwrap_or_default(), 0, 0, 0];
        let mut add = |body: Vec<u8>| {
            // No NAT rule applies to a conntrack entry that cannot be parsed, or that a helper has expected.
            if let Ok(Some(flow)) = parse_flow(&body)
                && (may_be_stale(&flow) || blocks_client(flow, &body))
                && lacks_master(&body)
            {
                candidates.push((flow, body));
            }
            read += 1;
            must_stop = read.is_multiple_of(BATCH) && is_urgent();
            if must_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        requests.dump(GET, &header, &mut add).map_err(during("list the flows"))?;
        if must_stop {
            return Ok(None);
        }
    }

    let destinations: Vec<IpAddr> =
        candidates.iter().map(|(flow, _)| flow.original.destination.ip()).collect();
    let egress = addresses.egress_interfaces(&destinations).map_err(address_error)?;
    let mut deleted = 0;
    for (number, ((flow, body), egress)) in (1_usize..).zip(candidates.iter().zip(egress)) {
        if number.is_multiple_of(BATCH) && is_urgent() {
            return Ok(None);
        }
        let is_outdated = stale.contains(flow, egress.as_ref());
        if !is_outdated && !blocks_client(*flow, body) {
            continue;
        }
        let identifier = flow_identifier(body).map_err(during("describe a flow"))?;
        if !is_outdated {
            // A handshake may have been completed since the dump.
            let current = requests
                .request_each(GET, 0, std::slice::from_ref(&identifier))
                .map_err(during("read a flow"))?;
            if !current.iter().flatten().any(|entry| blocks_client(*flow, entry)) {
                continue;
            }
        }
        match requests.request(DELETE, 0, &identifier) {
            Ok(_) => deleted += 1,
            // The conntrack entry has expired since the dump.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            Err(error) => return Err(during("delete a flow")(error)),
        }
    }
    Ok(Some(deleted))
}

/// Only an entry that a helper has expected has a master.
fn lacks_master(body: &[u8]) -> bool {
    let attributes = body.get(HEADER..).unwrap_or_default();
    matches!(attribute(attributes, CTA_TUPLE_MASTER), Ok(None))
}

/// IPVS sets no `IPS_DST_NAT`, so that flag shows a flow of another program.
fn entry_without_dnat(flow: Flow, body: &[u8]) -> Option<Entry> {
    let status = parse_u32_be(attribute(body.get(HEADER..)?, CTA_STATUS).ok()??).ok()?;
    (status & IPS_DST_NAT == 0).then_some(Entry { flow, is_answered: status & IPS_SEEN_REPLY != 0 })
}

/// Parses a conntrack entry from the kernel. Returns `None` for protocols without IP addresses.
pub fn parse_flow(body: &[u8]) -> io::Result<Option<Flow>> {
    let attributes = body.get(HEADER..).ok_or_else(|| malformed("truncated flow"))?;
    let original = attribute(attributes, CTA_TUPLE_ORIG)?.map(parse_tuple).transpose()?.flatten();
    let reply = attribute(attributes, CTA_TUPLE_REPLY)?.map(parse_tuple).transpose()?.flatten();
    Ok(original.zip(reply).map(|((protocol, original), (_, reply))| Flow { protocol, original, reply }))
}

/// Parses a conntrack tuple into its protocol number and addresses.
fn parse_tuple(nested: &[u8]) -> io::Result<Option<(u8, Tuple)>> {
    let parts = attribute(nested, CTA_TUPLE_IP)?.zip(attribute(nested, CTA_TUPLE_PROTO)?);
    let Some((ip, transport)) = parts else { return Ok(None) };
    let address = |v4, v6| -> io::Result<Option<IpAddr>> {
        let value = match attribute(ip, v4)? {
            Some(value) => Some(value),
            None => attribute(ip, v6)?,
        };
        value.map(parse_ip).transpose().map_err(malformed)
    };
    let source = address(CTA_IP_V4_SRC, CTA_IP_V6_SRC)?;
    let destination = address(CTA_IP_V4_DST, CTA_IP_V6_DST)?;

    let protocol = attribute(transport, CTA_PROTO_NUM)?.map(parse_u8).transpose().map_err(malformed)?;
    let port = |kind| -> io::Result<u16> {
        let Some(value) = attribute(transport, kind)? else { return Ok(0) };
        let bytes = value.first_chunk().ok_or_else(|| malformed("truncated port"))?;
        Ok(u16::from_be_bytes(*bytes))
    };
    let source_port = port(CTA_PROTO_SRC_PORT)?;
    let destination_port = port(CTA_PROTO_DST_PORT)?;
    let tuple = source.zip(destination).map(|(source, destination)| Tuple {
        source: SocketAddr::new(source, source_port),
        destination: SocketAddr::new(destination, destination_port),
    });
    Ok(protocol.zip(tuple))
}

/// The attributes by which the kernel finds a flow again: its original tuple, ID and zone.
pub fn flow_identifier(body: &[u8]) -> io::Result<Vec<u8>> {
    let (header, attributes) = body.split_at_checked(HEADER).ok_or_else(|| malformed("truncated flow"))?;
    let mut identifier = header.to_vec();
    for kind in [CTA_TUPLE_ORIG, CTA_ID, CTA_ZONE] {
        let Some(value) = attribute(attributes, kind)? else { continue };
        let nested = if kind == CTA_TUPLE_ORIG { NESTED } else { 0 };
        append_attribute(&mut identifier, kind | nested, value)?;
    }
    Ok(identifier)
}

fn header(address: IpAddr) -> [u8; HEADER] {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    [u8::try_from(family).unwrap_or_default(), 0, 0, 0]
}

fn nested(kind: u16, parts: &[(u16, &[u8])]) -> io::Result<Vec<u8>> {
    let mut attribute = Vec::with_capacity(ATTRIBUTE_CAPACITY);
    append_nested(&mut attribute, kind, |inner| {
        parts.iter().try_for_each(|(kind, value)| append_attribute(inner, *kind, value))
    })?;
    Ok(attribute)
}

fn tuple(kind: u16, protocol: u8, from: SocketAddr, to: SocketAddr) -> io::Result<Vec<u8>> {
    let mut attribute = Vec::with_capacity(ATTRIBUTE_CAPACITY);
    append_nested(&mut attribute, kind, |tuple| {
        append_nested(tuple, CTA_TUPLE_IP, |ip| match (from.ip(), to.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                append_attribute(ip, CTA_IP_V4_SRC, &from.octets())?;
                append_attribute(ip, CTA_IP_V4_DST, &to.octets())
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                append_attribute(ip, CTA_IP_V6_SRC, &from.octets())?;
                append_attribute(ip, CTA_IP_V6_DST, &to.octets())
            }
            _ => Err(malformed("addresses of different families")),
        })?;
        append_nested(tuple, CTA_TUPLE_PROTO, |transport| {
            append_attribute(transport, CTA_PROTO_NUM, &[protocol])?;
            append_attribute(transport, CTA_PROTO_SRC_PORT, &from.port().to_be_bytes())?;
            append_attribute(transport, CTA_PROTO_DST_PORT, &to.port().to_be_bytes())
        })
    })?;
    Ok(attribute)
}

fn append_nested(
    attributes: &mut Vec<u8>,
    kind: u16,
    fill: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    let start = attributes.len();
    append_attribute(attributes, kind | NESTED, &[])?;
    fill(attributes)?;
    let length = u16::try_from(attributes.len() - start).map_err(malformed)?;
    if let Some(field) = attributes.get_mut(start..).and_then(<[u8]>::first_chunk_mut) {
        *field = length.to_ne_bytes();
    }
    Ok(())
}

#[inline]
fn append_attribute(attributes: &mut Vec<u8>, kind: u16, value: &[u8]) -> io::Result<()> {
    let length = u16::try_from(NLA_HEADER + value.len()).map_err(malformed)?;
    attributes.extend_from_slice(&length.to_ne_bytes());
    attributes.extend_from_slice(&kind.to_ne_bytes());
    attributes.extend_from_slice(value);
    attributes.resize(attributes.len().next_multiple_of(4), 0);
    Ok(())
}

/// Parsing an entry steps over about 60 attributes, for which `NlasIterator` is too slow without link-time optimisation.
fn attribute(mut attributes: &[u8], kind: u16) -> io::Result<Option<&[u8]>> {
    let truncated = || malformed("truncated attribute");
    while !attributes.is_empty() {
        let header: &[u8; NLA_HEADER] = attributes.first_chunk().ok_or_else(truncated)?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = attributes.get(NLA_HEADER..length).ok_or_else(truncated)?;
        if u16::from_ne_bytes([header[2], header[3]]) & NLA_TYPE_MASK == kind {
            return Ok(Some(value));
        }
        attributes = attributes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
