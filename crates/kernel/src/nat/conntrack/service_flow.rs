//! The conntrack entry of a connection through a service, and its ctnetlink attributes.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use config::IpProtocol;
use netlink_packet_core::parse_u32_be;

use super::ftp::FtpFlow;
use super::{
    CTA_STATUS, CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, FlowKey, HEADER, NESTED, append_attribute, attribute,
    nested, parse_flow, tuple,
};
use crate::netlink::malformed;

const CTA_PROTOINFO: u16 = 4;
const CTA_NAT_SRC: u16 = 6;
const CTA_TIMEOUT: u16 = 7;
const CTA_NAT_DST: u16 = 13;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS: [u16; 2] = [4, 5];
const CTA_NAT_V4_MINIP: u16 = 1;
const CTA_NAT_V6_MINIP: u16 = 4;
const CTA_NAT_PROTO: u16 = 3;
const CTA_PROTONAT_PORTS: [u16; 2] = [1, 2];

/// `TCP_CONNTRACK_SYN_SENT` and `TCP_CONNTRACK_ESTABLISHED`
const TCP_SYN_SENT: u8 = 1;
const TCP_ESTABLISHED: u8 = 3;
/// `TCP_CONNTRACK_TIME_WAIT` and `TCP_CONNTRACK_CLOSE`
const TCP_TIME_WAIT: u8 = 7;
const TCP_CLOSE: u8 = 8;
/// `IP_CT_TCP_FLAG_CLOSE_INIT`: lets a SYN replace an entry in `TIME_WAIT`.
const CLOSE_INIT: u8 = 4;
/// `IP_CT_TCP_FLAG_BE_LIBERAL`: accepts all sequence numbers.
const LIBERAL: u8 = 8;

/// `IPS_SEEN_REPLY` and `IPS_ASSURED`
const SEEN_REPLY: u32 = 1 << 1;
const ASSURED: u32 = 1 << 2;

/// An entry that has not become a stream. All such entries of a protocol begin with the same timeout.
pub(super) struct Exchange {
    /// The remaining lifetime in seconds.
    pub(super) timeout: u32,
    pub(super) is_answered: bool,
}

impl Exchange {
    /// `None` for a stream.
    pub(super) fn parse(body: &[u8]) -> io::Result<Option<Self>> {
        let attributes = body.get(HEADER..).unwrap_or_default();
        let number = |kind| attribute(attributes, kind)?.map_or(Ok(0), parse_u32_be).map_err(malformed);
        let status = number(CTA_STATUS)?;
        if status & ASSURED != 0 {
            return Ok(None);
        }
        Ok(Some(Self { timeout: number(CTA_TIMEOUT)?, is_answered: status & SEEN_REPLY != 0 }))
    }
}

/// A flow from a client through a service with NAT. In an active transfer of FTP, client and realserver change roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceFlow {
    /// The IP protocol number of TCP or UDP.
    pub protocol: u8,
    pub client: SocketAddr,
    /// The address and port of the virtual service.
    pub service: SocketAddr,
    pub realserver: SocketAddr,
    /// The source after SNAT, which the realserver sees instead of the client.
    pub source: SocketAddr,
    /// The remaining lifetime of the conntrack entry, in seconds.
    pub timeout: u32,
    /// Whether a TCP connection has ended. Its entry still reserves the source port, but must give way if the client uses its port again:
    /// otherwise IPVS drops the first SYN.
    pub is_closed: bool,
    pub ftp: Option<FtpFlow>,
}

impl ServiceFlow {
    #[must_use]
    pub const fn key(&self) -> FlowKey {
        FlowKey { protocol: self.protocol, client: self.client, service: self.service }
    }

    /// The address of the service, which an active transfer of FTP need not have as its destination.
    #[must_use]
    pub fn virtual_address(&self) -> IpAddr {
        self.control_connection().map_or(self.service, |(_, service)| service).ip()
    }

    pub(super) const fn reply_key(&self) -> FlowKey {
        FlowKey { protocol: self.protocol, client: self.realserver, service: self.source }
    }

    /// Whether the packets of the flow end at this machine, as those do that arrive before the copy of their connection.
    #[must_use]
    pub fn is_untranslated(&self) -> bool {
        self.realserver == self.service && self.source == self.client
    }

    /// Whether the flow is plausible, and this director's addresses in it are in `vips`. Other addresses do not move with the VIP.
    #[must_use]
    pub fn is_valid(&self, vips: &BTreeSet<IpAddr>) -> bool {
        let Self { protocol, client, service, realserver, source, ftp, .. } = *self;
        let is_vip = |address: SocketAddr| vips.contains(&address.ip());
        let has_source = is_vip(source) || (ftp.is_some() && source.ip() == client.ip());
        let is_of_service = match self.control_connection() {
            Some((from, to)) => {
                is_vip(to) && from.is_ipv4() == to.is_ipv4() && (is_vip(service) || is_vip(source))
            }
            None => is_vip(service) && client != source && realserver != service,
        };
        let is_tcp_or_udp = protocol == IpProtocol::Tcp.number() || protocol == IpProtocol::Udp.number();
        let has_one_family =
            [client, realserver, source].iter().all(|address| address.is_ipv4() == service.is_ipv4());
        is_tcp_or_udp && has_one_family && has_source && is_of_service
    }

    #[must_use]
    pub const fn is_ftp_control(&self) -> bool {
        matches!(self.ftp, Some(FtpFlow::Control { .. }))
    }

    /// For a transfer of FTP, the client and the service of its control connection.
    #[must_use]
    pub const fn control_connection(&self) -> Option<(SocketAddr, SocketAddr)> {
        match self.ftp {
            Some(FtpFlow::Data { client, service }) => Some((client, service)),
            _ => None,
        }
    }

    /// `None` if the entry is not to be transferred.
    pub(super) fn parse(body: &[u8]) -> io::Result<Option<Self>> {
        let Some(flow) = parse_flow(body)? else { return Ok(None) };
        let attributes = body.get(HEADER..).unwrap_or_default();
        let timeout = attribute(attributes, CTA_TIMEOUT)?;
        let protocol_info = attribute(attributes, CTA_PROTOINFO)?.unwrap_or_default();
        let tcp = attribute(protocol_info, CTA_PROTOINFO_TCP)?;
        let state = attribute(tcp.unwrap_or_default(), CTA_PROTOINFO_TCP_STATE)?;
        let ftp = FtpFlow::parse(attributes)?;
        // The answer to a pending SYN is usually lost in the move, and the repeated SYN may get any realserver. An answer that is slower than
        // the move then also costs a repetition. A transfer of FTP has used up its expectation, and needs its entry.
        if matches!(state, Some([TCP_SYN_SENT])) && !matches!(ftp, Some(FtpFlow::Data { .. })) {
            return Ok(None);
        }
        Ok(Some(Self {
            is_closed: matches!(state, Some([TCP_TIME_WAIT | TCP_CLOSE])),
            protocol: flow.protocol,
            ftp,
            client: flow.original.source,
            service: flow.original.destination,
            realserver: flow.reply.source,
            source: flow.reply.destination,
            timeout: timeout.map(parse_u32_be).transpose().map_err(malformed)?.unwrap_or_default(),
        }))
    }

    /// The attributes of the ctnetlink request that creates this flow.
    pub(super) fn attributes(&self, status: u32) -> io::Result<Vec<u8>> {
        // The kernel itself puts the translated addresses into the conntrack entry's reply tuple.
        let mut attributes = tuple(CTA_TUPLE_ORIG, self.protocol, self.client, self.service)?;
        if self.control_connection().is_some() {
            attributes.extend(tuple(CTA_TUPLE_REPLY, self.protocol, self.service, self.client)?);
            attributes.extend(nat(CTA_NAT_DST, self.realserver)?);
        } else {
            attributes.extend(tuple(CTA_TUPLE_REPLY, self.protocol, self.realserver, self.client)?);
        }
        attributes.extend(nat(CTA_NAT_SRC, self.source)?);
        if let Some(ftp) = self.ftp {
            attributes.extend(ftp.attributes()?);
        }
        append_attribute(&mut attributes, CTA_STATUS, &status.to_be_bytes())?;
        attributes.extend(state(self.protocol, self.timeout, self.is_closed)?);
        Ok(attributes)
    }
}

/// The attributes that can also change in an existing entry.
pub(super) fn state(protocol: u8, timeout: u32, is_closed: bool) -> io::Result<Vec<u8>> {
    let mut attributes = Vec::new();
    append_attribute(&mut attributes, CTA_TIMEOUT, &timeout.to_be_bytes())?;
    if protocol == IpProtocol::Tcp.number() {
        let state = if is_closed { TCP_TIME_WAIT } else { TCP_ESTABLISHED };
        attributes.extend(liberal_tcp(Some(state))?);
    }
    Ok(attributes)
}

/// The attribute that translates the source or the destination of a flow to this address.
fn nat(kind: u16, to: SocketAddr) -> io::Result<Vec<u8>> {
    let mut parts = Vec::new();
    let mut attribute = Vec::new();
    let port = to.port().to_be_bytes();
    match to.ip() {
        IpAddr::V4(address) => append_attribute(&mut parts, CTA_NAT_V4_MINIP, &address.octets())?,
        IpAddr::V6(address) => append_attribute(&mut parts, CTA_NAT_V6_MINIP, &address.octets())?,
    }
    parts.extend(nested(CTA_NAT_PROTO, &CTA_PROTONAT_PORTS.map(|kind| (kind, &port[..])))?);
    append_attribute(&mut attribute, kind | NESTED, &parts)?;
    Ok(attribute)
}

/// The attribute that makes a TCP entry accept all sequence numbers, and optionally sets its state.
pub(super) fn liberal_tcp(state: Option<u8>) -> io::Result<Vec<u8>> {
    // The value of the flags, and a mask with the same bits.
    let flags = [if state == Some(TCP_TIME_WAIT) { LIBERAL | CLOSE_INIT } else { LIBERAL }; 2];
    let mut parts = CTA_PROTOINFO_TCP_FLAGS.map(|kind| (kind, &flags[..])).to_vec();
    if state.is_some() {
        parts.push((CTA_PROTOINFO_TCP_STATE, state.as_slice()));
    }
    let mut attribute = Vec::new();
    append_attribute(&mut attribute, CTA_PROTOINFO | NESTED, &nested(CTA_PROTOINFO_TCP, &parts)?)?;
    Ok(attribute)
}
